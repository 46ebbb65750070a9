//! The schedule of *rechecks*, which find the deliveries that GitHub has listed late.
//!
//! GitHub promises no time by which a delivery appears, and inserts it at the time of its attempt. So now and then a complete
//! listing continues into pages that were read before. A recheck is not stored, and moves no position. A restart may
//! interrupt it, so each start begins the deepest one.

use std::time::Duration;

use crate::model::catch_up::RETENTION_MS;

/// The least time between any page and one of a recheck. Rechecks then use at most 720 of GitHub's 5,000 requests per hour.
pub(super) const RECHECK_PACE: Duration = Duration::from_secs(5);

/// A kind of recheck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Recheck {
    every_ms: u64,
    /// The age of the oldest delivery that it reads.
    pub(super) depth_ms: u64,
}

/// The deepest comes first.
const RECHECKS: [Recheck; 2] = [
    Recheck { every_ms: 6 * 3_600_000, depth_ms: RETENTION_MS },
    Recheck { every_ms: 900_000, depth_ms: 2 * 3_600_000 },
];

/// Returns the rechecks that have become due between two listings. The times are by GitHub's clock.
pub(super) fn due_between(previous_ms: u64, now_ms: u64) -> impl Iterator<Item = Recheck> {
    RECHECKS
        .into_iter()
        .filter(move |recheck| previous_ms / recheck.every_ms < now_ms / recheck.every_ms)
}
