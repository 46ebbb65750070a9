//! The message that the Syncer sends to its subscribers after each fsync.
//!
//! Its contents travel in the groups of the ledger, so a fenced group is never reported. They are hints: the store holds
//! the same facts, and a subscriber that misses a message, which shows as a gap in the seqs, reads them there.

use std::sync::Arc;

use crate::model::ids::Seq;
use crate::model::keys::{DueKey, LaneKey};

/// The hooks that one fsync made durable. The synced mark has been raised to `last` before it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    /// Above `last` if the fsync covered no hook.
    pub first: Seq,
    pub last: Seq,
    pub hints: Hints,
}

/// Facts about committed hooks that save Dispatch a read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// Their due keys; cut short once there are more than [`super::Arrivals`] keeps.
    pub due: Vec<DueKey>,
    /// The ordering lanes they joined.
    pub lanes: Vec<LaneKey>,
    /// The hooks whose only obligation is one delivery row, ascending.
    pub sole_rows: Vec<Seq>,
}

impl Hints {
    /// Moves the hints of a later group into these.
    pub(super) fn append(&mut self, later: &mut Self) {
        self.due.append(&mut later.due);
        self.lanes.append(&mut later.lanes);
        self.sole_rows.append(&mut later.sole_rows);
    }
}

/// Called by the Syncer on the ack path: it must not wait, and must bound what it queues.
pub(crate) type Subscriber = Arc<dyn Fn(&Arc<Synced>) + Send + Sync>;
