//! The children that maintain the store in the background.

use std::sync::Arc;
use std::time::Duration;

use super::Tree;
use crate::store::Schedule;
use crate::supervision::{ChildSpec, Shutdown, Slot};
use crate::upkeep::dedupe_sweeper::{DedupeSweeper, DedupeSweeperArgs};
use crate::upkeep::recounter::{Recounter, RecounterArgs};
use crate::upkeep::scrubber::{Scrubber, ScrubberArgs};

/// The time limit for the dedupe sweeper to finish its current chunk. If it is killed, a later sweep finds the chunk again.
const STOP_DEDUPE_SWEEPER: Duration = Duration::from_secs(1);

/// The time limit for the scrubber to read its current page.
const STOP_SCRUBBER: Duration = Duration::from_secs(5);

/// The time limit for the recounter to read its current page. If it is killed, it has made either all of its corrections or
/// none.
const STOP_RECOUNTER: Duration = Duration::from_secs(1);

impl Tree {
    pub(super) fn dedupe_sweeper(&self) -> ChildSpec {
        let slot = Slot::default();
        let args = DedupeSweeperArgs {
            config: self.settings.dedupe.clone(),
            clock: Arc::clone(&self.handles.steady),
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            writer: self.handles.writer.clone(),
        };
        let shutdown = Shutdown::Stop(STOP_DEDUPE_SWEEPER);
        ChildSpec::new("dedupe_sweeper", shutdown, &slot, move || (DedupeSweeper, args.clone()))
    }

    pub(super) fn scrubber(&self) -> ChildSpec {
        let mut handle = self.handles.scrub.clone();
        handle.schedule = Some(Schedule::new("scrub", &self.handles.store, &self.ports.clock));
        let args = ScrubberArgs {
            config: self.settings.store.clone(),
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            handle,
        };
        let slot = self.handles.scrub.slot().clone();
        ChildSpec::new("scrubber", Shutdown::Stop(STOP_SCRUBBER), &slot, move || {
            (Scrubber, args.clone())
        })
    }

    pub(super) fn recounter(&self) -> ChildSpec {
        let args = RecounterArgs {
            events: Arc::clone(&self.ports.events),
            store: self.handles.store.clone(),
            handle: self.handles.recount.clone(),
        };
        let slot = self.handles.recount.slot().clone();
        ChildSpec::new("recounter", Shutdown::Stop(STOP_RECOUNTER), &slot, move || {
            (Recounter, args.clone())
        })
    }
}
