//! Every error of the API.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Defines [`ApiError`], and [`ErrorCode`] with the same variants, from one list with the status of each.
macro_rules! errors {
    ($(
        $(#[doc = $doc:literal])+
        $status:literal $name:ident $({ $($fields:tt)* })? $(($inner:ty))?,
    )*) => {
        /// The body of an error response. The member `error` has its code.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(tag = "error", rename_all = "snake_case")]
        pub enum ApiError {
            $($(#[doc = $doc])+ $name $({ $($fields)* })? $(($inner))?,)*
        }

        /// The kind of an [`ApiError`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "snake_case")]
        pub enum ErrorCode {
            $($name,)*
        }

        impl ApiError {
            pub const fn code(&self) -> ErrorCode {
                match self {
                    $(Self::$name { .. } => ErrorCode::$name,)*
                }
            }
        }

        impl ErrorCode {
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status,)*
                }
            }
        }
    };
}

errors! {
    /// The parameter or field in `field` is unknown, repeated, empty or invalid.
    400 InvalidFilter {
        field: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
    },
    /// The query parameter in `field` is unknown, repeated, empty or invalid.
    400 InvalidQuery { field: String },
    /// The header in `header` is invalid.
    400 InvalidHeader { header: String },
    /// The path does not have the id of a hook.
    400 InvalidId { message: String },
    /// The path does not have a valid name of a tenant.
    400 InvalidTenant,
    /// The source or its name is invalid.
    400 InvalidSource { message: String },
    /// The rate limit is invalid.
    400 InvalidRateLimit { message: String },
    /// The configuration file is invalid. Nothing was changed.
    400 InvalidConfig { message: String },
    /// The body is not a JSON object.
    400 InvalidBody { message: String },
    /// The route is invalid.
    400 InvalidRoute { field: String, message: String },
    /// The IP rules are invalid.
    400 InvalidIpRules { field: String, message: String },
    /// `method`, `path` or `ip` is missing or invalid.
    400 InvalidRequest { field: String, message: String },
    /// The request's body did not arrive completely.
    400 BodyReadFailed {
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
    },
    /// `confirm` is not the tenant's name.
    400 ConfirmMismatch { message: String },

    /// The token is missing or unknown, or the port has no tokens and does not admit the client's user.
    401 Unauthorized {
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
    },

    /// The token lacks the scope in `scope`.
    403 Forbidden { scope: String },
    /// `admin.allowed_hosts` does not allow the `Host`.
    403 ForbiddenHost { message: String },
    /// `admin.allowed_hosts` does not allow the `Origin`.
    403 ForbiddenOrigin { message: String },
    /// `control.allow_crash` is false.
    403 CrashNotAllowed { message: String },

    /// The path, the route or the object does not exist.
    404 NotFound {
        #[serde(flatten)]
        failure: Option<BlobFailure>,
    },
    /// No hook has this id. `message` is present if the search was not exhaustive, or if the id's time is in a gap.
    404 HookNotFound {
        id: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
    },
    /// The source does not exist.
    404 SourceNotFound {
        #[serde(skip_serializing_if = "Option::is_none")]
        message: Option<String>,
    },
    /// The source has no such sink. `sinks` has those that exist.
    404 SinkNotFound { sinks: Vec<String> },
    /// The configuration has no such destination. `destinations` has those that exist.
    404 DestinationNotFound { destinations: Vec<String> },
    /// This node has never committed a hook for the tenant.
    404 TenantNotFound { tenant_id: String },
    /// The tenant has never been erased on this node, or no erase has this id.
    404 EraseNotFound,
    /// The tenant has no override.
    404 RateLimitNotFound,
    /// No job has this id.
    404 ReplayNotFound,
    /// No item has this id or kind.
    404 ItemNotFound { message: String },
    /// No node has this name.
    404 PeerNotFound { message: String },
    /// No source with this id has `catch_up`.
    404 CatchUpNotConfigured { message: String },
    /// The node has no such actor, or the actor is not running.
    404 NoSuchChild { child: String },

    /// The node does not run the role in `role`. In direct mode, it does not run `dispatch`.
    409 RoleNotEnabled { role: String },
    /// The node has only the role `claim_check`, and opens no store.
    409 StoreDisabled { message: String },
    /// The node runs in direct mode, which has no queue.
    409 WalDisabled,
    /// The node keeps no history.
    409 HistoryDisabled { message: String },
    /// `backup.enabled` is false.
    409 BackupDisabled { message: String },
    /// `store.scrub_bytes_per_s` is 0.
    409 ScrubDisabled { message: String },
    /// `routes.enabled` is false.
    409 RoutesDisabled { message: String },
    /// `intake.peers` is off.
    409 PeersDisabled { message: String },
    /// The node is alive.
    409 PeerAlive { message: String },
    /// The node may have undelivered hooks.
    409 PeerHasHooks { message: String },
    /// The item ends only when its cause does.
    409 NotDismissible { message: String },
    /// The node has no configuration file.
    409 NoConfigFile { message: String },
    /// The keys in `keys` need a restart. Nothing was changed.
    409 RestartRequired { message: String, keys: Vec<String> },
    /// A change does not show whether a sink was removed or got a new URL. Nothing was changed.
    409 RedirectsDeliveries { message: String },
    /// The source already exists.
    409 SourceExists,
    /// The source is defined in the configuration, or `source_store.type` is `static`.
    409 SourceStoreReadOnly { message: String },
    /// The source has unfinished deliveries.
    409 SourceHasDeliveries { pending: u64, inflight: u64 },
    /// `source_store.max_sources` is reached.
    409 TooManySources { max_sources: usize },
    /// No key is configured for the secrets.
    409 NoKek { message: String },
    /// No key decrypts a source.
    409 UndecryptableSource { message: String },
    /// The node cannot sign a hook for this source.
    409 CannotSign { message: String },
    /// Every selected sink is paused.
    409 SinkPaused { message: String },
    /// The hook cannot be sent again, for the `reason`.
    409 NotRedeliverable { reason: String, message: String },
    /// The job has finished.
    409 ReplayFinished { state: String },
    /// `max` jobs are running or paused.
    409 TooManyReplays { max: usize, message: String },
    /// `max` tenants already have an override.
    409 TooManyRateLimits { max: usize },
    /// The tenant `default` cannot be erased.
    409 DefaultTenant { message: String },
    /// The configuration gives the tenant the sources in `sources`.
    409 TenantHasConfiguredSources { message: String, sources: Vec<String> },
    /// This node does not poll for the source, or another run is waiting.
    409 CatchUpConflict { message: String },
    /// The node's store is not the current one.
    409 NotCurrent { message: String },
    /// The archive has the only copy of undelivered hooks.
    409 OnlyCopy { message: String },
    /// Another route has the same id, or the same path and one of the same methods.
    409 DuplicateRoute { conflicting_id: String },
    /// `routes.max_routes` is reached.
    409 TooManyRoutes { max_routes: usize },
    /// The object exists.
    409 AlreadyExists(BlobFailure),

    /// The hook's tenant has been erased, or is being erased.
    410 Gone { id: String, message: String },
    /// The source's revision does not match `if-match`.
    412 RevisionMismatch { revision: u64 },
    /// The body is larger than `limit` bytes.
    413 PayloadTooLarge { limit: usize },
    /// A sink that uses claims retries for longer than `claim_check.bucket_expiry_days` allows.
    422 RetryExceedsClaimExpiry { message: String },

    /// A row of the local store is corrupt.
    500 CorruptValue { family: String, key: String, reason: String },
    /// The node cannot write the upload to its disk.
    500 IoError { message: String },

    /// An archive object that may hold the hook is corrupt, missing or of a newer format.
    502 ArchiveCorrupt { key: String, reason: String, message: String },
    /// The request to GitHub failed, or its rate limit is exceeded.
    502 ProviderFailed { message: String },
    /// The object store has returned corrupt data.
    502 Integrity(BlobFailure),
    /// The object store has rejected the node's credentials.
    502 AccessDenied(BlobFailure),
    /// The object store has rejected the node's time.
    502 ClockSkew(BlobFailure),
    /// The bucket is in another region.
    502 WrongRegion(BlobFailure),
    /// The configuration of the object store is wrong.
    502 Misconfigured(BlobFailure),
    /// The object store cannot be reached.
    502 Transport(BlobFailure),

    /// The local store is closed or failing.
    503 StoreUnavailable { message: String },
    /// Dispatch is restarting, or stopped during the request.
    503 DispatchUnavailable,
    /// The object store of the archive cannot be read.
    503 ArchiveUnavailable { message: String },
    /// The lifecycle sinks are too far behind. Nothing was changed.
    503 AuditBacklog { message: String },
    /// The node cannot apply a reload now.
    503 ReloadUnavailable { message: String },
    /// The node is not ready, or the source was changed.
    503 CatchUpUnavailable { message: String },
    /// The retirement could not be published.
    503 PeersUnavailable { message: String },
    /// The secrets have the current key, but the store's files still have older copies.
    503 NotCompacted { message: String },
    /// The request has waited for 20 seconds behind other searches in payloads, exports or counts of traffic.
    503 TooManyScans { message: String },
    /// The node already streams to 16 readers.
    503 TooManyReaders { message: String },
    /// The host provides no random bytes.
    503 NoRandomness,
    /// The port has no tokens, and the node cannot find the client's user.
    503 UnknownUser { message: String },
    /// The object store throttles requests.
    503 Throttled {
        #[serde(flatten)]
        failure: BlobFailure,
        /// The pause that the object store requires. It is sent as `Retry-After`.
        #[serde(skip)]
        retry_after_s: u64,
    },
    /// The circuit breaker of the object store is open.
    503 BreakerOpen(BlobFailure),

    /// The object store has not responded in time.
    504 Deadline(BlobFailure),
    /// The node's disk has no space for the upload.
    507 NoSpace { message: String },
}

/// The failure of a request to an object store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlobFailure {
    pub message: Option<String>,
    /// What the operator can do.
    pub advice: String,
}

impl ApiError {
    /// A path or a route that does not exist.
    pub const NOT_FOUND: Self = Self::NotFound { failure: None };

    /// An invalid parameter or field, whose name makes the cause evident.
    pub fn invalid(field: impl Into<String>) -> Self {
        Self::InvalidFilter { field: field.into(), message: None }
    }

    pub fn invalid_because(field: impl Into<String>, why: impl ToString) -> Self {
        Self::InvalidFilter { field: field.into(), message: Some(why.to_string()) }
    }

    pub fn store_unavailable(why: impl ToString) -> Self {
        Self::StoreUnavailable { message: why.to_string() }
    }

    pub fn role_not_enabled(role: &str) -> Self {
        Self::RoleNotEnabled { role: role.to_owned() }
    }
}

/// Writes the code, as in the member `error`.
impl fmt::Display for ErrorCode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.code().fmt(formatter)
    }
}

impl std::error::Error for ApiError {}
