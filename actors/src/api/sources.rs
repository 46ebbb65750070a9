//! The operations on sources and their secrets.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ErrorCode::{
    BodyReadFailed, CorruptValue, DispatchUnavailable, InvalidHeader, InvalidSource, InvalidTenant,
    NoKek, NoRandomness, NotCompacted, PayloadTooLarge, RedirectsDeliveries,
    RetryExceedsClaimExpiry, RevisionMismatch, RoleNotEnabled, SourceExists, SourceHasDeliveries,
    SourceNotFound, SourceStoreReadOnly, StoreUnavailable, TooManySources, UndecryptableSource,
};
use super::parameters::NAME_PATTERN;
use super::{ApiError, Header, Json, Listener, Method, Operation, Paging, Route, TenantPath};
use crate::edge::SourceStoreError;
use crate::edge::source_store::{RewrapError, Rewrapped};

const SOURCES: &str = "/v1/tenants/{tenant}/sources";
const SOURCE: &str = "/v1/tenants/{tenant}/sources/{name}";

const ETAG: Header =
    Header { name: "etag", description: "The revision in quotes, for use in `if-match`." };
pub const IF_MATCH: Header = Header {
    name: "if-match",
    description: "The expected revision in quotes, or `*` for any. If the source is at another revision, the response is 412.",
};

/// List a tenant's sources, including those in the configuration.
#[derive(JsonSchema)]
pub struct ListSources;

impl Operation for ListSources {
    const ROUTE: Route = Route::new(Method::Get, SOURCES)
        .scope("sources:read")
        .statuses(&[(200, "The sources, by name.")])
        .errors(&[InvalidTenant, StoreUnavailable]);

    type Path = TenantPath;
    type Query = ();
    type Body = ();
    type Response = Json<SourceList>;
}

/// List the sources of all tenants, including those in the configuration.
#[derive(JsonSchema)]
pub struct ListAllSources;

impl Operation for ListAllSources {
    const ROUTE: Route = Route::new(Method::Get, "/v1/sources")
        .scope("sources:read")
        .statuses(&[(200, "One page of the sources, by id.")])
        .errors(&[StoreUnavailable]);

    type Path = ();
    type Query = SourcesQuery;
    type Body = ();
    type Response = Json<SourcePage>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SourcesQuery {
    /// Only the sources whose id or tenant contains this text, in any case.
    pub search: Option<String>,
    /// Only the sources with a sink that refers to this destination.
    pub destination_name: Option<String>,
    #[serde(flatten)]
    pub page: Paging,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SourcePage {
    pub entries: Vec<Source>,
    /// The number of matching entries on all pages.
    pub total: usize,
    /// Only on the first page, and whatever their destinations. Each `name` is a source id.
    pub unreadable: Vec<UnreadableSource>,
    pub next_cursor: Option<String>,
}

/// Create a source.
///
/// The body must have `name`. The source is durable and in effect by the time the response is sent.
#[derive(JsonSchema)]
pub struct CreateSource;

impl Operation for CreateSource {
    const ROUTE: Route = Route::new(Method::Post, SOURCES)
        .scope("sources:write")
        .dry_run_scope("sources:write")
        .statuses(&[
            (201, "The source was created."),
            (200, "With `dry_run`: the source as it would be."),
        ])
        .response_headers(&[ETAG])
        .errors(&[
            InvalidTenant,
            InvalidSource,
            BodyReadFailed,
            SourceExists,
            TooManySources,
            SourceStoreReadOnly,
            PayloadTooLarge,
            RetryExceedsClaimExpiry,
            StoreUnavailable,
        ]);

    type Path = TenantPath;
    type Query = CreateSourceQuery;
    type Body = Json<SourceSpec>;
    type Response = Json<Source>;
}

/// Get a source.
#[derive(JsonSchema)]
pub struct GetSource;

impl Operation for GetSource {
    const ROUTE: Route = Route::new(Method::Get, SOURCE)
        .scope("sources:read")
        .statuses(&[(200, "The source. One from the configuration has no `etag`.")])
        .response_headers(&[ETAG])
        .errors(&[InvalidTenant, InvalidSource, SourceNotFound, CorruptValue, StoreUnavailable]);

    type Path = SourcePath;
    type Query = ();
    type Body = ();
    type Response = Json<Source>;
}

/// The route of an operation that changes an existing source.
const fn change_route(method: Method) -> Route {
    Route::new(method, SOURCE)
        .scope("sources:write")
        .dry_run_scope("sources:write")
        .request_headers(&[IF_MATCH])
        .response_headers(&[ETAG])
        .errors(&[
            InvalidTenant,
            InvalidSource,
            InvalidHeader,
            BodyReadFailed,
            SourceNotFound,
            RedirectsDeliveries,
            SourceStoreReadOnly,
            RevisionMismatch,
            PayloadTooLarge,
            RetryExceedsClaimExpiry,
            StoreUnavailable,
        ])
}

/// Replace a source.
///
/// The change is durable and in effect by the time the response is sent. Hooks that were accepted earlier are delivered with the new
/// definition.
#[derive(JsonSchema)]
pub struct ReplaceSource;

impl Operation for ReplaceSource {
    const ROUTE: Route = change_route(Method::Put)
        .statuses(&[(200, "The source was replaced, or with `dry_run` it would be.")]);

    type Path = SourcePath;
    type Query = ChangeSourceQuery;
    type Body = Json<SourceSpec>;
    type Response = Json<Source>;
}

/// Change a part of a source.
///
/// The change is durable and in effect by the time the response is sent. It needs only the secrets that it changes.
#[derive(JsonSchema)]
pub struct PatchSource;

impl Operation for PatchSource {
    const ROUTE: Route = change_route(Method::Patch)
        .statuses(&[(200, "The source was changed, or with `dry_run` it would be.")]);

    type Path = SourcePath;
    type Query = ChangeSourceQuery;
    type Body = Json<SourcePatch>;
    type Response = Json<Source>;
}

/// A JSON Merge Patch (RFC 7396) with the keys of a source: a mapping is merged, `null` removes a key, and any other value replaces
/// the stored one. A list, such as `sinks`, is replaced completely. In a list of secrets, `[REDACTED]` keeps all stored ones.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SourcePatch(pub Map<String, Value>);

/// Delete a source.
///
/// Fails while the source has unfinished deliveries, unless `deliveries=dead_letter` is set.
#[derive(JsonSchema)]
pub struct DeleteSource;

impl Operation for DeleteSource {
    const ROUTE: Route = Route::new(Method::Delete, SOURCE)
        .scope("sources:write")
        .statuses(&[(204, "The source was deleted.")])
        .request_headers(&[IF_MATCH])
        .errors(&[
            InvalidTenant,
            InvalidSource,
            InvalidHeader,
            SourceNotFound,
            SourceHasDeliveries,
            SourceStoreReadOnly,
            RoleNotEnabled,
            RevisionMismatch,
            StoreUnavailable,
            DispatchUnavailable,
        ]);

    type Path = SourcePath;
    type Query = DeleteSourceQuery;
    type Body = ();
    type Response = ();
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SourcePath {
    #[serde(flatten)]
    pub tenant: TenantPath,
    /// The source's name.
    #[schemars(pattern(NAME_PATTERN))]
    pub name: String,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ChangeSourceQuery {
    /// Also apply a change that does not show whether a sink was removed or got a new URL. The pending deliveries of that sink become
    /// dead letters.
    #[serde(default)]
    pub force: bool,
    /// Make every check, and change nothing. The response has the source as it would be, with the revision that it still has. Its
    /// `warnings` leave out those that already apply to the stored source.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateSourceQuery {
    /// Make every check, and create nothing.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeleteSourceQuery {
    /// What happens to the source's pending deliveries.
    pub deliveries: Option<UnfinishedDeliveries>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UnfinishedDeliveries {
    /// They move to the dead-letter queue, with the reason `source_gone`. Requires the role `dispatch`.
    DeadLetter,
}

/// The same keys as under `sources.<id>` in the configuration, with secrets in plain text. References such as `${NAME}` are not
/// expanded, and are rejected in a secret. In a replacement, a value that is still `[REDACTED]` keeps the stored one, unless its section
/// has another `type` or its sink another URL. The node also accepts the other spellings of the configuration, such as `10s`, `8MB`
/// or `yes`, and ignores keys that start with `x-`.
// The table of keys defines the properties, so the generator of the documents adds them to this schema and to that of `Source`.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct SourceSpec(pub Map<String, Value>);

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SourceList {
    pub tenant: String,
    pub entries: Vec<Source>,
    pub unreadable: Vec<UnreadableSource>,
}

/// A stored source that the node cannot read. Replace it or delete it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnreadableSource {
    pub name: String,
    pub reason: String,
}

/// A source. Secrets, header values, the credentials and query values of URLs, and a sink URL's path from the first segment that may be
/// a credential are `[REDACTED]`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Source {
    pub tenant: String,
    pub name: String,
    pub source_id: String,
    /// The path on the ingest port to which the provider sends its hooks.
    pub ingest_path: String,
    pub origin: SourceOrigin,
    /// Null for a source from the configuration, and for the dry run of a creation.
    pub revision: Option<u64>,
    pub enabled: bool,
    #[serde(flatten)]
    pub settings: Map<String, Value>,
    /// Only in the response to a change: settings without effect, suspicious secrets, and pending deliveries that are dead-lettered or
    /// queued for a consumer. The change has been applied, unless the request has `dry_run`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SourceOrigin {
    /// It was created through this API.
    Api,
    /// It is in the configuration, and can be changed only there.
    Config,
}

impl Source {
    pub fn verify_type(&self) -> Option<&str> {
        self.settings.get("verify")?["type"].as_str()
    }

    /// Returns the type of each sink, or the name of its destination.
    pub fn sink_types(&self) -> Vec<&str> {
        let sinks = self.settings.get("sinks").and_then(Value::as_array).into_iter().flatten();
        sinks.filter_map(|sink| sink["type"].as_str().or(sink["destination"].as_str())).collect()
    }
}

/// List the providers of `ankusa init`, and show the source of one.
///
/// Changes nothing.
#[derive(JsonSchema)]
#[schemars(rename = "providers")]
pub struct ListProviders;

impl Operation for ListProviders {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/providers").scope("config:read").errors(&[NoRandomness]);

    type Path = ();
    type Query = ProviderQuery;
    type Body = ();
    type Response = Json<ProviderList>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ProviderQuery {
    /// One of `providers`.
    pub provider: Option<String>,
    /// The source's id. Default: the provider.
    pub id: Option<String>,
    /// The URL of the source's worker.
    pub worker: Option<String>,
    /// Has no effect.
    #[serde(default)]
    pub egress: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ProviderList {
    pub providers: &'static [&'static str],
    /// The node's configuration file.
    pub file: Option<String>,
    /// Only with `provider`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<SuggestedSource>,
}

/// The source that `ankusa init` writes for a provider.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SuggestedSource {
    /// The entry of `sources`, as YAML.
    pub text: String,
    /// The steps to take at the provider.
    pub instructions: Vec<String>,
    /// Whether the file already has a source with this id.
    pub exists: bool,
    /// The rules that the file must gain before `init --add` accepts the worker, as YAML. Host names are not resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub egress: Option<String>,
}

/// Encrypt the secrets of runtime sources with the current key.
#[derive(JsonSchema)]
pub struct RewrapSecrets;

impl Operation for RewrapSecrets {
    const ROUTE: Route = Route::new(Method::Post, "/v1/secrets/rewrap")
        .on(Listener::ControlSocket)
        .errors(&[NoKek, SourceStoreReadOnly, UndecryptableSource, StoreUnavailable, NotCompacted]);

    type Path = ();
    type Query = RewrapQuery;
    type Body = ();
    type Response = Json<Rewrapped>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RewrapQuery {
    /// Only count, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl From<SourceStoreError> for ApiError {
    fn from(error: SourceStoreError) -> Self {
        let read_only =
            "this node has no runtime sources: set source_store.type to persistent, and restart it";
        match error {
            SourceStoreError::ReadOnly => Self::SourceStoreReadOnly { message: read_only.into() },
            SourceStoreError::Exists => Self::SourceExists,
            SourceStoreError::NotFound => Self::SourceNotFound { message: None },
            SourceStoreError::RevisionMismatch { revision } => Self::RevisionMismatch { revision },
            SourceStoreError::TooMany { max_sources } => Self::TooManySources { max_sources },
            SourceStoreError::Invalid(message) => Self::InvalidSource { message },
            SourceStoreError::Unavailable(message) => Self::StoreUnavailable { message },
        }
    }
}

impl From<RewrapError> for ApiError {
    fn from(error: RewrapError) -> Self {
        let message = error.to_string();
        match error {
            RewrapError::NoKek => Self::NoKek { message },
            RewrapError::ReadOnly => Self::SourceStoreReadOnly { message },
            RewrapError::Undecryptable(_) => Self::UndecryptableSource { message },
            RewrapError::NotCompacted(_) => Self::NotCompacted { message },
            RewrapError::Unavailable(_) | RewrapError::Offline(_) => {
                Self::StoreUnavailable { message }
            }
        }
    }
}
