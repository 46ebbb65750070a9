//! The operations that list the stored hooks, and that read one hook by its id.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use super::ErrorCode::{
    ArchiveCorrupt, ArchiveUnavailable, CorruptValue, Gone, HookNotFound, InvalidId,
    StoreUnavailable,
};
use super::deliveries::ExplainedDelivery;
use super::{ErrorCode, HookPath, Json, Method, Operation, Paging, Raw, Route};
use crate::history::{HistoryEntry, HookVerification};
use crate::model::ids::HookId;

const LOOKUP_ERRORS: &[ErrorCode] = &[
    InvalidId,
    HookNotFound,
    Gone,
    CorruptValue,
    ArchiveCorrupt,
    StoreUnavailable,
    ArchiveUnavailable,
];

/// List stored hooks in seq order, without bodies.
#[derive(JsonSchema)]
pub struct ListHooks;

impl Operation for ListHooks {
    const ROUTE: Route = Route::new(Method::Get, "/v1/hooks")
        .scope("hooks:read")
        .statuses(&[(200, "One page of results.")])
        .errors(&[CorruptValue, StoreUnavailable]);

    type Path = ();
    type Query = HookListQuery;
    type Body = ();
    type Response = Json<HookList>;
}

/// Get the metadata, headers and deliveries of a hook, from the local store, the quarantine pen, the archive or history.
///
/// A location that cannot be read causes a 5xx, never 404.
#[derive(JsonSchema)]
pub struct GetHook;

impl Operation for GetHook {
    const ROUTE: Route = Route::new(Method::Get, "/v1/hooks/{id}")
        .scope("hooks:read")
        .statuses(&[(200, "The hook.")])
        .errors(LOOKUP_ERRORS);

    type Path = HookPath;
    type Query = HookQuery;
    type Body = ();
    type Response = Json<Hook>;
}

/// Get the exact body of a hook, as an attachment.
///
/// The content type is always `application/octet-stream`. A hook that only history has gets 404.
#[derive(JsonSchema)]
pub struct GetHookBody;

impl Operation for GetHookBody {
    const ROUTE: Route = Route::new(Method::Get, "/v1/hooks/{id}/body")
        .scope("payloads:read")
        .statuses(&[(200, "The body.")])
        .errors(LOOKUP_ERRORS);

    type Path = HookPath;
    type Query = HookLookup;
    type Body = ();
    type Response = Raw;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HookListQuery {
    /// Only hooks with a higher seq.
    pub after: Option<u64>,
    /// The most hooks to return: 100 by default, and at most 1000.
    pub limit: Option<i64>,
}

impl HookListQuery {
    pub fn limit(&self) -> usize {
        Paging { limit: self.limit, cursor: None }.limit()
    }
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HookLookup {
    /// Search every local hook, not only the 128 MiB nearest in time, and the segments of the id's day for 7 minutes instead of
    /// 10 seconds.
    #[serde(default)]
    pub all_local: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct HookQuery {
    #[serde(flatten)]
    pub lookup: HookLookup,
    /// Add the member `as_provider`, if the hook's source exists.
    #[serde(default)]
    pub as_provider: bool,
    /// Has no effect. Each of the hook's `deliveries` has the members `wait` and `wait_until`.
    #[serde(default)]
    pub explain: bool,
    /// Do not mask signatures, tokens and a secret source id. This needs the scope `credentials:read`.
    #[serde(default)]
    pub with_credentials: bool,
    /// Mask the signatures and tokens, but not the source's id.
    #[serde(default)]
    pub with_source_id: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct HookList {
    pub hooks: Vec<ListedHook>,
    /// Whether hooks with a higher seq follow.
    pub more: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ListedHook {
    pub seq: u64,
    pub id: HookId,
    pub source_id: String,
    pub tenant_id: String,
    /// Unix milliseconds.
    pub received_at: u64,
    pub method: String,
    pub path: String,
    pub content_type: Option<String>,
    /// The bytes of the body.
    pub size: u64,
}

/// A hook without its body.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Hook {
    #[serde(flatten)]
    pub metadata: HookMetadata,
    pub event_type: Option<String>,
    pub verification: Option<HookVerification>,
    /// The unfinished and dead deliveries. `history` also has the finished ones.
    pub deliveries: Vec<ExplainedDelivery>,
    pub location: HookStorage,
    /// The key of the archive's segment that has the hook.
    pub segment: Option<String>,
    /// Null if the node keeps no history, or if history lacks the hook.
    pub history: Option<HistoryEntry>,
    /// The places of the secrets that are masked: `header.NAME`, `query.NAME`, `subpath` and `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_provider: Option<AsProvider>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HookMetadata {
    pub seq: Option<u64>,
    pub id: HookId,
    pub source_id: String,
    pub tenant_id: String,
    /// Unix milliseconds.
    pub received_at: u64,
    pub method: Option<String>,
    pub path: Option<String>,
    pub content_type: Option<String>,
    /// The bytes of the body.
    pub size: u64,
    pub query: Option<String>,
    pub dedupe_key: Option<String>,
    pub headers: Vec<HookHeader>,
}

/// A header of a hook. Bytes that are not UTF-8 appear as U+FFFD.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HookHeader {
    pub name: String,
    pub value: String,
}

/// The place in which a hook was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HookStorage {
    Local,
    Quarantine,
    Archive,
    /// The hook is no longer stored: it has no body, headers, method or path.
    History,
}

/// The source's current settings, with which `ankusa send --to` repeats the provider's request. Only with `as_provider=true`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AsProvider {
    /// The way to sign the hook, without any secret. Null if the hook must not be signed.
    #[schemars(with = "Option<Map<String, Value>>")]
    pub scheme: Option<Box<RawValue>>,
    /// The header names that the provider spelled with capitals, separated by commas.
    pub header_names: Option<String>,
    pub forward_headers: Option<Vec<String>>,
}

/// Describes a hook that is no longer stored.
impl From<HistoryEntry> for Hook {
    fn from(entry: HistoryEntry) -> Self {
        Self {
            metadata: HookMetadata {
                seq: entry.seq,
                id: entry.id,
                source_id: entry.source_id.clone(),
                tenant_id: entry.tenant_id.clone(),
                received_at: entry.received_at,
                method: None,
                path: None,
                content_type: None,
                size: entry.size,
                query: None,
                dedupe_key: entry.dedupe_key.clone(),
                headers: Vec::new(),
            },
            event_type: entry.event_type.clone(),
            verification: entry.verification.clone(),
            deliveries: Vec::new(),
            location: HookStorage::History,
            segment: None,
            history: Some(entry),
            masked: None,
            as_provider: None,
        }
    }
}
