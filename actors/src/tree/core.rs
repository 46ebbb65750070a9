//! The subtree `core`: the store, and the children that commit hooks.

use std::sync::Arc;
use std::time::Duration;

use tracing::warn;

use super::Tree;
use crate::backup::record_start;
use crate::intake::record_mode;
use crate::queue::syncer::{Syncer, SyncerArgs};
use crate::queue::writer::{Writer, WriterArgs};
use crate::store::gaps::note_predecessor;
use crate::store::{Store, StoreArgs};
use crate::supervision::{ChildSpec, Exhausted, Intensity, Shutdown, Strategy, SupervisorArgs};

/// The time limit for the store to close.
const STOP_STORE: Duration = Duration::from_secs(30);

/// The time limit for the Writer and for the Syncer to drain its mailbox.
const DRAIN_QUEUE: Duration = Duration::from_secs(10);

impl Tree {
    /// Each child depends on the earlier ones.
    pub(super) fn core(&self) -> SupervisorArgs {
        // Each `after_*` adds a step that runs before every start of the child. The step that is added last runs first.
        let queue = self.subtree("queue", Self::queue);
        let queue = self.after_fork(queue);
        let queue = self.after_evidence(queue);
        let queue = self.after_predecessor(queue);
        let queue = self.after_move_record(queue);
        let queue = self.after_coverage(queue);
        let services = self.after_mode(self.subtree("services", Self::services));
        let services = self.after_encryption(services);
        self.supervisor(
            "core",
            Strategy::RestForOne,
            Intensity { restarts: 5, within: Duration::from_secs(60) },
            Exhausted::Fail,
            vec![self.store(), queue, services],
        )
    }

    pub(super) fn store(&self) -> ChildSpec {
        let args = StoreArgs {
            config: self.settings.store.clone(),
            engine: Arc::clone(&self.ports.engine),
            entropy: Arc::clone(&self.ports.entropy),
            events: Arc::clone(&self.ports.events),
            handle: self.addresses.store.clone(),
        };
        let slot = self.addresses.store.slot().clone();
        ChildSpec::new("store", Shutdown::Stop(STOP_STORE), &slot, move || (Store, args.clone()))
    }

    /// When the store has lost writes, it stays closed to the running actors, and no hook is accepted until they have ended.
    /// They can finish nothing, so they end as in a power cut.
    pub(super) fn killed_after_loss(&self, child: ChildSpec) -> ChildSpec {
        let store = self.addresses.store.clone();
        child.killed_when(move || store.clone().until_restart_is_needed())
    }

    /// Records the point from which another copy of the store may have continued, before the Writer moves past it.
    fn after_fork(&self, queue: ChildSpec) -> ChildSpec {
        if !self.takes_backups() {
            return queue;
        }
        let store = self.addresses.store.clone();
        queue.after(move || {
            let store = store.clone();
            async move { drop(record_start(&store).await) }
        })
    }

    /// Lets a new store continue after its predecessor's seqs before `queue` starts.
    fn after_predecessor(&self, queue: ChildSpec) -> ChildSpec {
        match self.writable_archive() {
            Some(archive) => queue.after(move || archive.clone().continue_after_predecessor()),
            None => queue,
        }
    }

    /// Records a move of the archive before any backup or segment is written. After a failure, the catalogue keeper does.
    fn after_move_record(&self, queue: ChildSpec) -> ChildSpec {
        let Some(archive) = self.writable_archive() else { return queue };
        queue.after(move || {
            let archive = archive.clone();
            async move { drop(archive.record_move().await) }
        })
    }

    /// Records the other evidence of a predecessor. The store reports a failure.
    fn after_evidence(&self, queue: ChildSpec) -> ChildSpec {
        if !self.options.has_predecessor {
            return queue;
        }
        let store = self.addresses.store.clone();
        let now_ms = self.ports.clock.now_ms();
        queue.after(move || {
            let store = store.clone();
            async move { drop(note_predecessor(&store, now_ms).await) }
        })
    }

    /// Records whether history and the archive are on, before a new store gets its first seq. A drain accepts no hook.
    fn after_coverage(&self, queue: ChildSpec) -> ChildSpec {
        if !self.is_serving() {
            return queue;
        }
        let health = self.health_reader();
        let archives = self.writable_archive().is_some();
        queue.after(move || health.coverage().record_boot(archives))
    }

    /// Records the mode before `services` starts, and so before the first backup. A drain accepts no hook.
    fn after_mode(&self, services: ChildSpec) -> ChildSpec {
        if !self.takes_backups() {
            return services;
        }
        let store = self.addresses.store.clone();
        let is_dual = self.options.intake.is_some();
        services.after(move || record_mode(store.clone(), is_dual))
    }

    /// Encrypts the secrets of runtime sources before a backup can copy them.
    fn after_encryption(&self, services: ChildSpec) -> ChildSpec {
        if !self.is_serving() {
            return services;
        }
        let (sources, store) = (self.addresses.sources.clone(), self.addresses.store.clone());
        services.after(move || {
            let (sources, store) = (sources.clone(), store.clone());
            async move {
                if let Err(error) = sources.encrypt_plaintext(&store).await {
                    warn!(%error, "cannot encrypt the secrets of the runtime sources; run `ankusa ctl secrets rewrap`");
                }
            }
        })
    }

    /// The pair restarts together, because an unacknowledged group belongs to both.
    fn queue(&self) -> SupervisorArgs {
        self.supervisor(
            "queue",
            Strategy::OneForAll,
            Intensity { restarts: 5, within: Duration::from_secs(10) },
            Exhausted::Fail,
            vec![self.killed_after_loss(self.syncer()), self.killed_after_loss(self.writer())],
        )
    }

    pub(super) fn syncer(&self) -> ChildSpec {
        let dispatch = self.addresses.dispatch.clone();
        let archive = self.addresses.archive.clone();
        let mut handle = self.addresses.syncer.clone();
        // A lower budget means that memory is short. Two feeds and two receivers can each have other copies.
        if self.settings.dispatch.max_inflight_bytes >= 4 * crate::queue::MAX_COPIED_BYTES {
            handle = handle.feeding(&dispatch.feed).feeding(&archive.feed);
        }

        let args = SyncerArgs {
            events: Arc::clone(&self.ports.events),
            store: self.addresses.store.clone(),
            ledger: self.addresses.ledger.clone(),
            mark: self.addresses.mark.clone(),
            writer: self.addresses.writer.clone(),
            subscribers: vec![
                Arc::new(move |synced| dispatch.synced(synced)),
                Arc::new(move |_| archive.synced()),
            ],
            handle,
        };
        let slot = self.addresses.syncer.slot().clone();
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
            clock: Arc::clone(&self.addresses.steady),
            events: Arc::clone(&self.ports.events),
            store: self.addresses.store.clone(),
            ledger: self.addresses.ledger.clone(),
            mark: self.addresses.mark.clone(),
            syncer: self.addresses.syncer.clone(),
            handle: self.addresses.writer.clone(),
        };
        let slot = self.addresses.writer.slot().clone();
        ChildSpec::new("writer", Shutdown::Drain(DRAIN_QUEUE), &slot, move || {
            (Writer, args.clone())
        })
    }
}
