//! The children that commit hooks.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::queue::batcher::{Batcher, BatcherArgs};
use crate::queue::syncer::{Syncer, SyncerArgs};
use crate::queue::writer::{Writer, WriterArgs};
use crate::supervision::{ChildSpec, Shutdown};

/// The time limit for the Writer and for the Syncer to drain its mailbox.
const DRAIN_QUEUE: Duration = Duration::from_secs(10);

/// The time limit for a batcher to hand over its buffered hooks.
const DRAIN_BATCHER: Duration = Duration::from_secs(5);

impl Tree {
    pub(super) fn syncer(&self) -> ChildSpec {
        let (dispatch, archive) = (self.handles.dispatch.clone(), self.handles.archive.clone());
        let args = SyncerArgs {
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            ledger: self.handles.ledger.clone(),
            mark: self.handles.mark.clone(),
            writer: self.handles.writer.clone(),
            subscribers: vec![
                Arc::new(move |synced| dispatch.synced(synced)),
                Arc::new(move |_| archive.synced()),
            ],
            handle: self.handles.syncer.clone(),
        };
        let slot = self.handles.syncer.slot().clone();
        ChildSpec::new("syncer", Shutdown::Drain(DRAIN_QUEUE), &slot, move || {
            (Syncer, args.clone())
        })
    }

    pub(super) fn writer(&self) -> ChildSpec {
        let args = WriterArgs {
            config: self.settings.batcher.clone(),
            tenants: self.settings.tenants.clone(),
            dedupe: self.settings.dedupe.clone(),
            store_config: self.settings.store.clone(),
            archive: self.settings.roles.storage,
            clock: Arc::clone(&self.handles.steady),
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            ledger: self.handles.ledger.clone(),
            mark: self.handles.mark.clone(),
            syncer: self.handles.syncer.clone(),
            handle: self.handles.writer.clone(),
        };
        let slot = self.handles.writer.slot().clone();
        ChildSpec::new("writer", Shutdown::Drain(DRAIN_QUEUE), &slot, move || {
            (Writer, args.clone())
        })
    }

    pub(super) fn batcher(&self, ix: usize) -> ChildSpec {
        let handle = &self.handles.batchers[ix];
        let args = BatcherArgs {
            config: self.settings.batcher.clone(),
            version: self.settings.value_version,
            handle: handle.clone(),
            dispatch: self.handles.dispatch.clone(),
            writer: self.handles.writer.clone(),
        };
        let id = format!("batcher-{}", ix + 1);
        ChildSpec::new(&id, Shutdown::Drain(DRAIN_BATCHER), handle.slot(), move || {
            (Batcher, args.clone())
        })
    }
}
