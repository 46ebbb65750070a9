//! The options and the results of a recovery.

use std::fmt;

use serde::Serialize;

use crate::model::audit::Caller;
use crate::model::intake::NodeMismatch;
use crate::ports::{IntakeError, KvError};

/// The first position of a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplayFrom {
    /// The position after the store's offset.
    #[default]
    Stored,
    Earliest,
    Position(u64),
}

/// The default is `ankusa recover` without options.
#[derive(Clone, Debug, Default)]
pub struct RecoveryRequest {
    /// A boot waits for the log or starts without it, and obeys `intake.recover_on_boot`.
    pub is_boot: bool,
    pub from: ReplayFrom,
    /// Counts, and writes neither to the store nor to the log.
    pub dry_run: bool,
    /// The store was restored, but may have no pending incarnation: that of a dry run, or the copy of a peer's store.
    pub is_restored: bool,
    /// The operator who accepts the loss of the hooks in a gap.
    pub allow_gap: Option<Caller>,
}

impl RecoveryRequest {
    pub fn at_boot() -> Self {
        Self { is_boot: true, ..Self::default() }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecoverySummary {
    /// This node's records that were read: the sum of the next five fields.
    pub records: u64,
    /// Written under their seq.
    pub applied: u64,
    /// Already in the store.
    pub present: u64,
    /// Written under a new seq, because another hook has theirs.
    pub collided: u64,
    /// Their source does not exist or cannot be read.
    pub unroutable: u64,
    /// Unknown, malformed, or of an erased tenant.
    pub skipped: u64,
    /// Stored hooks that were published to the log.
    pub republished: u64,
    /// The size of a gap.
    pub lost_positions: u64,
}

impl fmt::Display for RecoverySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, applied, present, collided, unroutable, skipped, republished, .. } =
            self;
        write!(
            f,
            "records={records} applied={applied} present={present} collided={collided} \
             unroutable={unroutable} skipped={skipped} republished={republished}"
        )
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryProgress {
    /// The log is unreachable, or fails its check.
    pub is_waiting: bool,
    /// The next position to read.
    pub position: u64,
    /// The position at which the replay ends.
    pub end: u64,
    pub summary: RecoverySummary,
}

const ACCEPT_LOSS: &str = "To accept the loss of the hooks that were acknowledged since the backup, run `ankusa recover --allow-gap`";

#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    #[error("not_dual: only a node with wal.type: dual has an intake log")]
    NotDual,
    #[error("{0}")]
    Open(String),
    #[error(transparent)]
    NodeMismatch(#[from] NodeMismatch),
    #[error("intake_unverified: {0}. `ankusa intake check` shows every problem and its remedy")]
    Unverified(String),
    #[error(
        "intake_truncated: the restored store needs the log from position {wanted}, but the earliest is {earliest}. \
         {ACCEPT_LOSS}"
    )]
    Truncated { wanted: u64, earliest: u64 },
    #[error(
        "intake_truncated: the restored store needs the log from position {wanted}, but this is another log, or \
         it was created again; it ends at {end}. Check intake.type, and the topic or the bucket. If a bucket has only lost its object \
         intake/id, write the expected id from the previous log line into it. {ACCEPT_LOSS}"
    )]
    Recreated { wanted: u64, end: u64 },
    #[error("position {from} is outside the log, which starts at {earliest} and ends at {end}")]
    OutOfRange { from: u64, earliest: u64, end: u64 },
    #[error(
        "intake_not_replayed: the log has {0} hooks that this store lacks, and intake.recover_on_boot is false. \
         Run `ankusa recover`"
    )]
    NotReplayed(u64),
    #[error("the intake log failed: {0}")]
    Log(#[from] IntakeError),
    #[error(transparent)]
    Store(#[from] KvError),
    #[error("interrupted: a stop was requested")]
    Stopped,
}
