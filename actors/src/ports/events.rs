//! Events for the metrics. An adapter counts them; no behaviour of the node depends on them.

use std::time::Duration;

use crate::model::failure::FailureClass;
use crate::model::forward::DropReason;

use super::{BlobScope, BlobVerb};

/// The outcome of an ingest request for a known source: the `outcome` label of `ankusa_ingest_requests_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IngestOutcome {
    Committed,
    /// The request repeats a hook that is or was stored.
    Duplicate,
    Rejected,
    Overload,
    StoreUnavailable,
    /// The connection was closed without a response, because the fence could not be made durable.
    Unknown,
    TenantLimit,
    RateLimited,
    TenantOverload,
    Quarantined,
    QuarantineRateLimited,
    QuarantineFull,
    /// The node responded to a provider's handshake and stored nothing.
    Handshake,
    DedupeQuota,
    DlqFull,
}

impl IngestOutcome {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Duplicate => "duplicate",
            Self::Rejected => "rejected",
            Self::Overload => "overload",
            Self::StoreUnavailable => "store_unavailable",
            Self::Unknown => "unknown",
            Self::TenantLimit => "tenant_limit",
            Self::RateLimited => "rate_limited",
            Self::TenantOverload => "tenant_overload",
            Self::Quarantined => "quarantined",
            Self::QuarantineRateLimited => "quarantine_rate_limited",
            Self::QuarantineFull => "quarantine_full",
            Self::Handshake => "handshake",
            Self::DedupeQuota => "dedupe_quota",
            Self::DlqFull => "dlq_full",
        }
    }
}

/// The reason that a request was rejected before its source was known. Never a per-source series.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RefusedReason {
    UnknownSource,
    PayloadTooLarge,
    BodyReadFailed,
    InvalidHeader,
    StoreUnavailable,
    /// The route guard has no route for this path.
    NoRoute,
    /// The route guard does not allow this method on the path.
    RouteMethod,
    /// The route guard does not allow this client address.
    IpDenied,
}

impl RefusedReason {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::UnknownSource => "unknown_source",
            Self::PayloadTooLarge => "payload_too_large",
            Self::BodyReadFailed => "body_read_failed",
            Self::InvalidHeader => "invalid_header",
            Self::StoreUnavailable => "store_unavailable",
            Self::NoRoute => "no_route",
            Self::RouteMethod => "method",
            Self::IpDenied => "ip_denied",
        }
    }
}

/// The result of reopening the store: the `result` label of `ankusa_store_reopen_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ReopenResult {
    Ok,
    Error,
    Deferred,
}

/// The result of one delivery attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeliveryResult {
    Ok,
    Error,
    Timeout,
}

/// The reason that quarantined hooks were deleted: the `reason` label of `ankusa_quarantine_deleted_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum QuarantineDeletion {
    Retention,
    Purge,
}

impl QuarantineDeletion {
    pub const ALL: [Self; 2] = [Self::Retention, Self::Purge];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Purge => "purge",
        }
    }
}

/// The reason that dead letters were evicted: the `reason` label of `ankusa_dlq_evicted_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DlqEviction {
    Retention,
    MaxRows,
    MaxBytes,
    Purge,
}

impl DlqEviction {
    pub const ALL: [Self; 4] = [Self::Retention, Self::MaxRows, Self::MaxBytes, Self::Purge];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::MaxRows => "max_rows",
            Self::MaxBytes => "max_bytes",
            Self::Purge => "purge",
        }
    }
}

/// An event of an object store.
#[derive(Clone, Copy, Debug)]
pub enum BlobEvent<'a> {
    /// An operation ended. `outcome` is `ok` or the error's name; `bytes` were sent or received.
    Done { scope: BlobScope, verb: BlobVerb, outcome: &'static str, bytes: u64, took: Duration },
    /// A request is retried.
    Retried { scope: BlobScope },
    /// A bucket's circuit breaker changed to `closed`, `open` or `half_open`.
    Breaker { endpoint: &'a str, bucket: &'a str, state: &'static str },
}

/// Progress of the archive.
#[derive(Clone, Copy, Debug)]
pub enum ArchiveEvent {
    /// A segment was written and catalogued.
    Compacted { hooks: u64, bytes: u64 },
    /// An attempt to write a segment or to apply retention failed.
    Failed,
    /// Obligations were dropped because their hooks are missing or undecodable.
    Skipped { hooks: u64 },
    /// Retention removed a segment from the catalogue.
    Pruned,
}

/// Progress of backups. A target is `primary` or `secondary`.
#[derive(Clone, Copy, Debug)]
pub enum BackupEvent {
    /// Every target has the new backup, which has this size.
    Succeeded {
        bytes: u64,
        took: Duration,
    },
    Failed,
    Uploaded {
        target: &'static str,
        bytes: u64,
    },
    PurgeFailed {
        target: &'static str,
    },
    Verified {
        target: &'static str,
        ok: bool,
    },
}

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
    /// A flush or a compaction that ran to free disk space has shrunk the store by this many bytes.
    StoreReclaimed {
        bytes: u64,
    },
    /// The store began rejecting new hooks for lack of disk space, or accepts them again.
    StoreAccepting {
        accepting: bool,
    },
    Delivered {
        sink: &'static str,
        result: DeliveryResult,
        took: Duration,
    },
    /// A delivery waited for a limit of its sink, or was `deferred` because too many were waiting.
    DeliveryLimited {
        sink: &'static str,
        reason: &'static str,
    },
    /// A sink's circuit breaker changed to `closed`, `open` or `half_open`.
    BreakerMoved {
        sink: &'static str,
        state: &'static str,
    },
    /// Headers of a provider's request do not reach the worker.
    HeadersDropped {
        reason: DropReason,
        headers: u64,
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
    /// An API-managed source was `created`, `updated` or `deleted`.
    SourceChanged {
        source_id: &'a str,
        what: &'static str,
    },
    /// Expired dedupe keys were deleted.
    DedupePruned {
        keys: u64,
    },
    Archive(ArchiveEvent),
    Backup(BackupEvent),
    Blob(BlobEvent<'a>),
    ChildRestarted {
        child: &'a str,
    },
    SubtreeDown {
        domain: &'a str,
    },
}

pub trait Events: Send + Sync + 'static {
    fn emit(&self, event: &Event<'_>);
}
