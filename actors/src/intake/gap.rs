//! A gap: a part of the log that the store can no longer read.
//!
//! The store has every hook that it acked itself. It cannot tell whether another store of its node id, such as a replaced
//! node or the original of a volume snapshot, acked hooks in the gap, so every gap is reported.

use serde_json::json;
use tracing::error;

use crate::model::audit::Entry;

const GAP_ACTION: &str = "intake.gap";
const ALLOW_GAP_ACTION: &str = "intake.recover.allow_gap";

#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    /// The first position that was not read.
    pub(super) wanted: u64,
    /// The position at which reading continues.
    pub(super) earliest: u64,
    pub(super) cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Expired,
    /// The positions are of two different logs.
    Replaced,
    Damaged(&'static str),
}

impl Gap {
    /// The size of the gap is unknown if the log was replaced.
    pub(super) fn lost_positions(self) -> Option<u64> {
        self.earliest.checked_sub(self.wanted).filter(|_| self.cause != Cause::Replaced)
    }

    /// Logs the gap, and returns its audit entry. `is_allowed` means that an operator has accepted it.
    pub(super) fn report(self, node: &str, is_allowed: bool) -> Entry {
        let (Self { wanted, earliest, cause }, lost_positions) = (self, self.lost_positions());
        let cause = match cause {
            Cause::Expired => "records expired unread",
            Cause::Replaced => "the log was replaced",
            Cause::Damaged(cause) => cause,
        };
        error!(
            wanted,
            earliest,
            lost_positions,
            cause,
            "intake_truncated: the intake log has a gap. If another volume of this node accepted hooks in it, only that \
             volume has them: run `ankusa drain` on it, or have the providers resend"
        );
        let detail = json!({"wanted": wanted, "earliest": earliest, "lost_positions": lost_positions, "node": node});
        Entry::new(if is_allowed { ALLOW_GAP_ACTION } else { GAP_ACTION }, node).detail(detail)
    }
}
