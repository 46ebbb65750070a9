//! Events of dual mode.

use std::time::Duration;

use crate::ports::IntakeClass;

#[derive(Clone, Copy, Debug)]
pub enum IntakeEvent {
    /// One attempt to publish a group has ended.
    Published { failure: Option<IntakeClass>, took: Duration },
    /// A half that had failed is complete for these records.
    Reconciled { half: IntakeHalf, records: u64 },
    /// A hook got 503 before either half started.
    Refused(IntakeRefusal),
    /// The gate and the pending set, every second.
    Sampled {
        is_ready: bool,
        records: usize,
        bytes: usize,
        stuck: usize,
        oldest_carried: Duration,
        offset_lag: Duration,
    },
}

/// The risks to a recovery from the intake log, every second.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct IntakeRisks {
    /// The Unix time in milliseconds of the store's latest gap in the log.
    pub last_gap_ms: Option<u64>,
    /// Retention has deleted, or will soon delete, records that the latest backup needs.
    pub is_retention_at_risk: bool,
    /// The time since the node had last accounted for every record of its partition.
    pub read_lag: Duration,
    /// The Unix time in milliseconds since which acknowledged hooks may be only on this host.
    pub only_local_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntakeHalf {
    Local,
    Log,
}

impl IntakeHalf {
    pub const ALL: [Self; 2] = [Self::Local, Self::Log];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Log => "log",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntakeRefusal {
    /// The gate is open.
    Breaker,
    /// The pending set is full.
    Backlog,
    /// The hook repeats one of which a half has failed and is not complete yet.
    PendingDedupe,
    RecordTooLarge,
}

impl IntakeRefusal {
    pub const ALL: [Self; 4] =
        [Self::Breaker, Self::Backlog, Self::PendingDedupe, Self::RecordTooLarge];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Breaker => "breaker",
            Self::Backlog => "backlog",
            Self::PendingDedupe => "pending_dedupe",
            Self::RecordTooLarge => "record_too_large",
        }
    }
}
