//! The operations that search hooks: in history, or in the stored and archived payloads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::JsonSchema;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use super::ErrorCode::{HistoryDisabled, StoreUnavailable, TooManyScans};
use super::hooks::{AsProvider, HookHeader};
use super::{ApiError, Json, Method, Operation, Paging, Route, TenantName, TimeRange};
use crate::history::{
    CoveredNodes, EntryPage, HistoryEntry, HistoryQuery, HistoryValues, Outcome, PayloadPage,
    SelectedNames, Unreadable, parse_statuses,
};

const ONE_PAGE: &[(u16, &str)] =
    &[(200, "One page of results. It may have fewer hooks than `limit`, or none.")];

/// Search hooks and their deliveries, newest first.
///
/// `since` and `until` are receive times. A range in `unreadable` or `missing` may have further matches. With `filter` or `text`,
/// the request scans payloads as `GET /v1/export` does, needs no history, and also needs `payloads:read`. With `key`, the first page
/// has the hooks that are found without a scan, and its cursor searches for older ones.
#[derive(JsonSchema)]
pub struct SearchHistory;

impl Operation for SearchHistory {
    const ROUTE: Route = Route::new(Method::Get, "/v1/history")
        .scope("history:read")
        .statuses(ONE_PAGE)
        .errors(&[HistoryDisabled, StoreUnavailable, TooManyScans]);

    type Path = ();
    type Query = SearchQuery;
    type Body = ();
    type Response = Json<HistoryPage>;
}

/// List the sources, tenants, event types and sinks of the newest hooks.
///
/// Reads the newest 10,000 hooks.
#[derive(JsonSchema)]
pub struct GetHistoryValues;

impl Operation for GetHistoryValues {
    const ROUTE: Route = Route::new(Method::Get, "/v1/history/values")
        .scope("history:read")
        .statuses(&[(200, "The distinct values, sorted.")])
        .errors(&[HistoryDisabled, StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<HistoryValues>;
}

/// Check the source, the tenant and the sinks of a selection.
///
/// For an unknown name, the `message` of `invalid_filter` lists the known ones. Every operation that selects hooks by these names
/// makes the same check, unless its request has `Prefer: handling=lenient`.
#[derive(JsonSchema)]
pub struct CheckNames;

impl Operation for CheckNames {
    const ROUTE: Route = Route::new(Method::Get, "/v1/names").scope("history:read").statuses(&[(
        204,
        "The configuration or a stored hook has each name, or the node cannot rule that out in time.",
    )]);

    type Path = ();
    type Query = NamesQuery;
    type Body = ();
    type Response = ();
}

/// Get stored and archived hooks with their headers and bodies, roughly newest first.
///
/// `since` and `until` are receive times. One request starts no further read after 64 MiB, 5 to 10 seconds, or 16 MiB of matches, but
/// reads at least one segment. Unarchived hooks come first, and then each segment, newest first. Hooks that arrive after the first
/// request are left out. Each hook appears once, unless more than 100 replayed hooks match that the archive lacks. The scan ends at a
/// hook whose complete id is `key`. A cursor survives a restart, but not a restore. `unreadable` reports segments that are reconciled
/// during the scan.
///
/// With `after`, the request returns new hooks instead, oldest first, and never waits. Open `GET /v1/tail` before the request, and
/// repeat the request at the tail's next event.
///
/// The headers and the history of a hook need `hooks:read` too.
#[derive(JsonSchema)]
pub struct ExportHooks;

impl Operation for ExportHooks {
    const ROUTE: Route = Route::new(Method::Get, "/v1/export")
        .scope("payloads:read")
        .statuses(ONE_PAGE)
        .errors(&[StoreUnavailable, TooManyScans]);

    type Path = ();
    type Query = ExportQuery;
    type Body = ();
    type Response = Json<ExportPage>;
}

/// Selects the hooks that match all of the given fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HookCriteria {
    #[serde(flatten)]
    pub time: TimeRange,
    /// Only this source.
    pub source_id: Option<String>,
    /// Only this tenant.
    pub tenant_id: Option<TenantName>,
    /// Only this event type.
    #[schemars(pattern(r"\S"))]
    pub event_type: Option<String>,
    /// A hook id, 6 or more characters of its start or end, the provider's event id or the idempotency key.
    #[schemars(pattern(r"\S"))]
    pub key: Option<String>,
    /// Only hooks with this outcome. One sink suffices, except for `delivered` and `filtered`.
    #[serde(default, deserialize_with = "known_outcome")]
    pub outcome: Option<Outcome>,
    /// Only hooks that this sink selected: its id, as in `GET /v1/sinks`. `outcome` and `status` then refer to this sink.
    #[schemars(pattern(r"\S"))]
    pub sink: Option<String>,
    /// Only hooks with a recorded attempt that got this response status, such as `503`, or one of a class, such as `5xx`.
    #[schemars(pattern("^[1-9]([0-9]{2}|[xX]{2})$"))]
    pub status: Option<String>,
    /// Only hooks whose decompressed body, or a decoded value of their form, has this text in any case.
    #[schemars(pattern(r"\S"))]
    pub text: Option<String>,
    /// A sink's filter, as JSON or YAML.
    #[schemars(pattern(r"\S"))]
    pub filter: Option<String>,
}

/// In a response, an outcome of a later release is read as `unknown`. In a request, that would hide a typo.
fn known_outcome<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Outcome>, D::Error> {
    let unknown = || {
        let all = Outcome::ALL.map(Outcome::as_str).join(", ");
        Error::custom(format!("must be one of {all}"))
    };
    let name = Option::<String>::deserialize(from)?;
    name.map(|name| Outcome::parse(&name).ok_or_else(unknown)).transpose()
}

impl HookCriteria {
    /// A filter or a text is matched against the payloads, which history does not have.
    pub const fn reads_payloads(&self) -> bool {
        self.filter.is_some() || self.text.is_some()
    }

    pub fn names(&self) -> SelectedNames<'_> {
        SelectedNames {
            source_id: self.source_id.as_deref(),
            tenant_id: self.tenant_id.as_ref().map(|TenantName(name)| name.as_str()),
            sink: self.sink.as_deref(),
            to_sink: None,
        }
    }

    /// Returns all criteria but `filter`.
    ///
    /// # Errors
    /// `invalid_filter`.
    pub fn resolve(&self, now_ms: u64) -> Result<HistoryQuery, ApiError> {
        // A blank value, such as two unset shell variables, would report that a hook did not arrive.
        let not_blank = |field: &str, text: &Option<String>| match text {
            Some(text) if text.trim().is_empty() => {
                Err(ApiError::invalid_because(field, "must not be empty"))
            }
            text => Ok(text.clone()),
        };
        let statuses = self.status.as_deref().map(parse_statuses).transpose();

        let (since_ms, until_ms) = self.time.resolve(now_ms)?;
        Ok(HistoryQuery {
            since_ms,
            until_ms,
            source_id: not_blank("source_id", &self.source_id)?,
            tenant_id: self.tenant_id.clone().map(|TenantName(name)| name),
            event_type: not_blank("event_type", &self.event_type)?,
            key: not_blank("key", &self.key)?,
            outcome: self.outcome,
            sink: not_blank("sink", &self.sink)?,
            statuses: statuses.map_err(|why| ApiError::invalid_because("status", why))?,
            text: not_blank("text", &self.text)?,
            ..HistoryQuery::default()
        })
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SearchQuery {
    #[serde(flatten)]
    pub criteria: HookCriteria,
    /// Scan the archived hooks of other nodes instead of history, back to the start of its retention. Their outcomes are unknown.
    #[serde(default)]
    pub inherited_only: bool,
    #[serde(flatten)]
    pub page: Paging,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct NamesQuery {
    /// A source.
    pub source_id: Option<String>,
    /// A tenant.
    pub tenant_id: Option<TenantName>,
    /// A sink of that source, or of any.
    pub sink: Option<String>,
    /// Like `sink`, but the configuration must have it.
    pub to_sink: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExportQuery {
    #[serde(flatten)]
    pub criteria: HookCriteria,
    /// Only the hooks that are archived or will be.
    #[serde(default)]
    pub archived_only: bool,
    /// Add the member `as_provider` to each hook whose source exists.
    #[serde(default)]
    pub as_provider: bool,
    /// Also remove the tokens in the body, any id of a source that accepts unverified hooks, and the deliveries. `warnings` names the
    /// sources whose signatures stay.
    #[serde(default)]
    pub redact: bool,
    /// Do not mask signatures, tokens and a secret source id. This needs the scope `credentials:read`.
    #[serde(default)]
    pub with_credentials: bool,
    /// Follows new hooks: `now`, or the `position` of the previous page. The page has the hooks after that position, oldest first. It
    /// cannot be combined with `cursor` or `archived_only`.
    #[schemars(pattern(r"^(now|f[0-9]+\.[0-9]+\.[0-9]+)$"))]
    pub after: Option<String>,
    /// The most hooks to return: 100 by default, and at most 50000.
    pub limit: Option<i64>,
    /// `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

impl ExportQuery {
    /// Enough for a segment of small hooks, so that the node reads it once.
    pub const MAX_LIMIT: u16 = 50_000;

    pub fn limit(&self) -> usize {
        let limit = self.limit.unwrap_or(100).clamp(1, Self::MAX_LIMIT.into());
        usize::try_from(limit).unwrap_or(1)
    }
}

/// One page of a search. It can be short or empty, and still have a `next_cursor`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HistoryPage {
    /// Newest first.
    pub hooks: Vec<HistoryEntry>,
    #[serde(flatten)]
    pub report: HistoryReport,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HistoryReport {
    #[serde(flatten)]
    pub coverage: SearchCoverage,
    #[serde(flatten)]
    pub scan: Option<ScanReport>,
    /// The node's time at the start of this request, for the field `searched_at` of a replay job.
    pub searched_at: u64,
}

/// One page of an export. It can be short or empty, and still have a `next_cursor`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ExportPage {
    pub hooks: Vec<ExportedHook>,
    #[serde(flatten)]
    pub report: ExportReport,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportReport {
    #[serde(flatten)]
    pub coverage: SearchCoverage,
    #[serde(flatten)]
    pub scan: ScanReport,
    #[serde(flatten)]
    pub follow: Option<FollowReport>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SearchCoverage {
    pub next_cursor: Option<String>,
    /// Ranges of receive times that this request could not read, and that may have matches.
    pub unreadable: Vec<Unreadable>,
    /// The gaps of the entire search, oldest first. Use those of the last page. In an export with `after`, each page has only the gaps
    /// that it has passed.
    pub missing: Vec<Unreadable>,
    /// The start of history: it has every later hook, except in the ranges of `missing`. Null in a scan of payloads.
    pub oldest_at: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScanReport {
    /// In a scan of payloads: up to 20 selected sources with `unmatched: discard`, whose discarded hooks were never stored.
    pub discarding_sources: Vec<String>,
    /// In a scan of payloads: the hooks that were left out because their body cannot be parsed for the filter, or because no source
    /// defines their event type.
    pub undecided: u64,
    pub without_history: WithoutHistory,
    /// In a scan of payloads: the likely mistakes of the filter, and the right spelling of a path that does not fit a hook.
    pub warnings: Vec<String>,
    /// In a scan of payloads: the bytes of hooks and indexes that this request read.
    pub scanned_bytes: u64,
}

/// In a scan of payloads: the undecided hooks of this page whose event type or outcome is unknown.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WithoutHistory {
    /// The hooks that are not expired.
    pub missing: u64,
    /// The hooks that are older than `retained_since`.
    pub expired: u64,
    /// The start of `history.retention_days`, in Unix milliseconds. Null without history.
    pub retained_since: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FollowReport {
    /// Only with `after`: its value for the next request. A position survives a restart. After a restore, the page has the newest
    /// position, and a gap in `missing`.
    pub position: String,
    /// Only with `after`: whether durable hooks follow `position` already.
    pub has_more: bool,
}

/// A hook with its history, its request and its body.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ExportedHook {
    #[serde(flatten)]
    pub entry: HistoryEntry,
    pub method: String,
    pub path: String,
    pub query: Option<String>,
    pub content_type: Option<String>,
    pub headers: Vec<HookHeader>,
    #[serde(flatten)]
    pub body: HookBody,
    /// The places of the secrets that are masked: `header.NAME`, `query.NAME`, `subpath` and `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub masked: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_provider: Option<AsProvider>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct HookBody {
    /// The body as it was received, if it is UTF-8.
    #[serde(rename = "body", skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// Any other body.
    #[serde(rename = "body_base64", skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
}

impl HookBody {
    pub fn of(bytes: &[u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self { text: Some(text.to_owned()), base64: None },
            Err(_) => Self { text: None, base64: Some(STANDARD.encode(bytes)) },
        }
    }
}

impl HistoryPage {
    pub fn of_history(page: EntryPage, searched_at: u64) -> Self {
        let EntryPage { hooks, next_cursor, unreadable, missing, oldest_at, fleet } = page;
        let next_cursor = next_cursor.map(|cursor| cursor.to_string());
        let coverage = SearchCoverage { next_cursor, unreadable, missing, oldest_at, fleet };
        Self { hooks, report: HistoryReport { coverage, scan: None, searched_at } }
    }

    pub fn of_scan(mut page: PayloadPage, searched_at: u64) -> Self {
        let hooks = page.hooks.drain(..).map(|(entry, _)| entry).collect();
        let ExportReport { coverage, scan, .. } = ExportReport::of(page);
        Self { hooks, report: HistoryReport { coverage, scan: Some(scan), searched_at } }
    }
}

impl ExportReport {
    /// Describes `page`, and drops its hooks.
    pub fn of(page: PayloadPage) -> Self {
        let coverage = SearchCoverage {
            next_cursor: page.next_cursor.map(|cursor| cursor.to_string()),
            unreadable: page.unreadable,
            missing: page.missing,
            oldest_at: None,
            fleet: page.fleet,
        };
        let scan = ScanReport {
            discarding_sources: page.discarding_sources,
            undecided: page.undecided,
            without_history: WithoutHistory {
                missing: page.history_missing,
                expired: page.history_expired,
                retained_since: page.history_since,
            },
            warnings: page.warnings,
            scanned_bytes: page.scanned_bytes,
        };
        Self { coverage, scan, follow: None }
    }
}
