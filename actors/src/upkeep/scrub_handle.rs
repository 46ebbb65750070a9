//! The handle for reading the scrub's progress and starting a round.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::scrubber::ScrubberMsg;
use crate::model::cf::Cf;
use crate::store::Schedule;
use crate::supervision::Slot;

/// Corruption in one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub family: Cf,
    /// The file name that RocksDB reports; empty if it reports none.
    pub file: String,
    pub detail: String,
}

/// A completed round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastScrub {
    pub took: Duration,
    pub rows: u64,
    pub bytes: u64,
    pub findings: usize,
}

/// The progress of the scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubSnapshot {
    /// The column family that is being read; `None` between rounds.
    pub reading: Option<Cf>,
    /// Rows and bytes, of keys and values, that this round has read.
    pub rows: u64,
    pub bytes: u64,
    /// The database's size on disk at the start of the round. Values are smaller on disk than when read.
    pub disk_bytes: u64,
    /// The findings of the current round, or else of the last one; one per file.
    pub findings: Vec<Finding>,
    pub last: Option<LastScrub>,
}

/// Cheap to clone; survives restarts.
#[derive(Clone)]
pub struct ScrubHandle {
    slot: Slot<ScrubberMsg>,
    pub(super) snapshot: Arc<watch::Sender<ScrubSnapshot>>,
    /// Set in the scrubber's handle.
    pub(crate) schedule: Option<Schedule>,
}

impl Default for ScrubHandle {
    fn default() -> Self {
        let snapshot = Arc::new(watch::channel(ScrubSnapshot::default()).0);
        Self { slot: Slot::default(), snapshot, schedule: None }
    }
}

impl ScrubHandle {
    pub(crate) fn slot(&self) -> &Slot<ScrubberMsg> {
        &self.slot
    }

    /// Never waits for the scrub.
    pub fn snapshot(&self) -> ScrubSnapshot {
        self.snapshot.borrow().clone()
    }

    /// Starts a round, unless one is in progress.
    pub fn begin(&self) {
        self.slot.cast(ScrubberMsg::Begin);
    }
}
