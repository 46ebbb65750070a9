//! The label values of ingest events, and the report of a rejected hook.

use std::net::IpAddr;

/// A request that was rejected, or a hook that was stored although it failed verification.
#[derive(Clone, Copy, Debug)]
pub struct Rejection<'a> {
    /// Empty if the request names no known source.
    pub source_id: &'a str,
    /// The verification failure, or the error code of the response.
    pub reason: &'static str,
    /// A further fact, which may be text from the request.
    pub detail: Option<&'a str>,
    /// `None` if no response is sent.
    pub status: Option<u16>,
    /// The address of the connection's peer.
    pub remote: Option<IpAddr>,
    /// `quarantined` or `flagged` if the hook was stored, and `discarded` if it was acknowledged but no sink selected it.
    pub stored_as: Option<&'static str>,
}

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
    TenantErasing,
    IntakeUnavailable,
    IntakePending,
    /// The hook is acknowledged but not kept: its source has `unmatched: discard`.
    Discarded,
    /// The public key that the hook needs has not been fetched.
    KeysUnavailable,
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
            Self::TenantErasing => "tenant_erasing",
            Self::IntakeUnavailable => "intake_unavailable",
            Self::IntakePending => "intake_pending",
            Self::Discarded => "discarded",
            Self::KeysUnavailable => "keys_unavailable",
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
    /// The path below a source is not a valid subpath.
    InvalidPath,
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
            Self::InvalidPath => "invalid_path",
            Self::StoreUnavailable => "store_unavailable",
            Self::NoRoute => "no_route",
            Self::RouteMethod => "method",
            Self::IpDenied => "ip_denied",
        }
    }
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
