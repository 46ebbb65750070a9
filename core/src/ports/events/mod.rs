//! Events for the metrics. An adapter counts them; no behaviour of the node depends on them.
//!
//! Each area has a module. New events belong in the enum of their area, not directly in [`Event`].

mod archive;
mod audit;
mod backup;
mod blob;
mod claim;
mod claim_read;
mod direct;
mod dispatch;
mod erase;
mod filter;
mod history;
mod hook;
mod ingest;
mod intake;
mod keys;
mod lifecycle;
mod replay;
mod shared_sources;
mod store;

use std::time::Duration;

use crate::model::failure::FailureClass;
use crate::model::reply::ReplyOutcome;

pub use archive::ArchiveEvent;
pub use audit::AuditEvent;
pub use backup::BackupEvent;
pub use blob::BlobEvent;
pub use claim::ClaimEvent;
pub use claim_read::ClaimReadEvent;
pub use direct::{DirectEvent, DirectFailure};
pub use dispatch::{BrokerEvent, DeliveryResult, DispatchEvent, DlqEviction};
pub use erase::EraseEvent;
pub use filter::FilterEvent;
pub use history::HistoryEvent;
pub use hook::HookDetails;
pub use hook::{HookEvent, HookStep};
pub use ingest::{IngestOutcome, QuarantineDeletion, RefusedReason, Rejection};
pub use intake::{IntakeEvent, IntakeHalf, IntakeRefusal, IntakeRisks};
pub use keys::KeysEvent;
pub use lifecycle::LifecycleEvent;
pub use replay::{ReplayEvent, ReplayWait};
pub use shared_sources::SharedSourcesEvent;
pub use store::{ReopenResult, StoreEvent};

/// An event of the node.
#[derive(Clone, Debug)]
pub enum Event<'a> {
    IngestAnswered {
        source_id: &'a str,
        outcome: IngestOutcome,
        took: Duration,
    },
    IngestRefused {
        reason: RefusedReason,
    },
    VerifyFailed {
        source_id: &'a str,
        provider: &'a str,
        scheme: &'a str,
    },
    LoadShed,
    /// A verified hook exceeded one of its rate limits.
    RateLimited {
        tenant_id: &'a str,
    },
    /// An operator's rate limit is active for this tenant.
    TenantLimited {
        tenant_id: &'a str,
    },
    /// Quarantined hooks were deleted, by a purge or by retention.
    QuarantineDeleted {
        reason: QuarantineDeletion,
        entries: u64,
    },
    CommitApplied {
        hooks: u64,
        bytes: u64,
        took: Duration,
    },
    WalSynced {
        groups: u64,
        took: Duration,
    },
    StoreWriteFailed {
        class: FailureClass,
    },
    StoreReopened {
        result: ReopenResult,
        took: Duration,
    },
    /// The time that the store has been closed; zero once it is open.
    StoreUnavailable {
        for_: Duration,
    },
    /// Counters that did not match their rows after an unclean stop were repaired.
    CountersRepaired {
        counters: u64,
    },
    /// The scrub read this many bytes of keys and values.
    ScrubRead {
        bytes: u64,
    },
    /// The scrub found a corrupt file.
    ScrubFound,
    /// The scrub finished reading the entire store.
    ScrubFinished,
    /// The store began rejecting new hooks for lack of disk space, or accepts them again.
    StoreAccepting {
        accepting: bool,
    },
    Delivered {
        sink: &'static str,
        result: DeliveryResult,
        took: Duration,
    },
    /// A sink's circuit breaker changed to `closed`, `open` or `half_open`.
    BreakerMoved {
        sink: &'static str,
        state: &'static str,
    },
    DeadLettered {
        source_id: &'a str,
        sink: &'static str,
    },
    /// An operator purged delivery rows that were in this state.
    Purged {
        state: &'static str,
        rows: u64,
    },
    /// An operator replayed dead letters, which are pending again.
    Replayed {
        rows: u64,
    },
    /// Dead letters of archived hooks were deleted.
    DlqEvicted {
        tenant_id: &'a str,
        reason: DlqEviction,
        rows: u64,
    },
    /// The current API-managed sources, and the number of unreadable source rows.
    Sources {
        ids: &'a [String],
        unreadable: usize,
    },
    /// The number of API-managed sources with a secret in plaintext or under a previous key.
    SourcesNeedingRewrap {
        sources: usize,
    },
    /// An API-managed source was `created`, `updated` or `deleted`.
    SourceChanged {
        source_id: &'a str,
        what: &'static str,
    },
    SharedSources(SharedSourcesEvent),
    /// Expired dedupe keys were deleted.
    DedupePruned {
        keys: u64,
    },
    /// The sink of a source's `reply` has accepted a hook.
    Replied(ReplyOutcome),
    /// The wall clock changed by more than the time that passed.
    ClockJumped,
    Store(StoreEvent),
    Direct(DirectEvent),
    Dispatch(DispatchEvent),
    Erase(EraseEvent<'a>),
    Filter(FilterEvent<'a>),
    History(HistoryEvent),
    Keys(KeysEvent<'a>),
    Archive(ArchiveEvent),
    Claim(ClaimEvent),
    Replay(ReplayEvent),
    Audit(AuditEvent),
    Backup(BackupEvent),
    Intake(IntakeEvent),
    IntakeRisks(IntakeRisks),
    Blob(BlobEvent<'a>),
    ClaimRead(ClaimReadEvent<'a>),
    Lifecycle(LifecycleEvent<'a>),
    ChildRestarted {
        child: &'a str,
    },
    SubtreeDown {
        domain: &'a str,
    },
}

pub trait Events: Send + Sync + 'static {
    fn emit(&self, event: &Event<'_>);

    /// Counts and logs a rejected hook. Called at the rate of requests.
    fn rejected(&self, _rejection: &Rejection<'_>) {}

    /// Reports a step of one hook to live readers. Must not block.
    fn hook(&self, _event: &HookEvent<'_>) {}

    /// Whether a live reader wants [`HookDetails`] now. Called for every hook and every attempt.
    fn wants_hook_details(&self) -> bool {
        false
    }

    /// Like [`Self::hook`], with the details if they were wanted.
    fn hook_with_details(&self, event: &HookEvent<'_>, _details: Option<&HookDetails>) {
        self.hook(event);
    }

    /// Whether [`Event::SourceChanged`] is enough to follow the sources. [`Event::Sources`], which lists all of them, is
    /// then omitted after the change of one readable source.
    fn follows_source_changes(&self) -> bool {
        false
    }
}
