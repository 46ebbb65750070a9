//! The operations that list and delete quarantined hooks.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{RoleNotEnabled, StoreUnavailable};
use super::bulk::StepQuery;
use super::{ApiError, Json, Method, Operation, Route, TimeRange, TimeText};
use crate::model::bulk::Selection;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineFilter {
    /// Only this source.
    pub source_id: Option<String>,
    /// Received at or after this time.
    pub since: Option<TimeText>,
    /// Received at or before this time.
    pub until: Option<TimeText>,
}

impl QuarantineFilter {
    /// # Errors
    /// A time is invalid.
    pub fn selection(self, now_ms: u64) -> Result<Selection, ApiError> {
        let Self { source_id, since, until } = self;
        let (since_ms, until_ms) = TimeRange { since, until }.resolve(now_ms)?;
        Ok(Selection { source_id, since_ms, until_ms, ..Selection::default() })
    }
}

/// List hooks that were quarantined because they failed verification.
///
/// Newest first, without bodies. `key`, and the fields that come from the hook itself, also need the scope `history:read`.
#[derive(JsonSchema)]
#[schemars(rename = "listHeld")]
pub struct ListQuarantine;

impl Operation for ListQuarantine {
    const ROUTE: Route = Route::new(Method::Get, "/v1/quarantine")
        .scope("quarantine:read")
        .errors(&[RoleNotEnabled, StoreUnavailable]);

    type Path = ();
    type Query = QuarantineQuery;
    type Body = ();
    type Response = Json<QuarantineList>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineQuery {
    #[serde(flatten)]
    pub filter: QuarantineFilter,
    /// The provider's event id, the idempotency key, the hook id, or 6 or more characters of its start or end.
    pub key: Option<String>,
    /// The most hooks to return: 100 by default, and clamped to 0 to 1000.
    pub limit: Option<i64>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineList {
    pub entries: Vec<QuarantineEntry>,
    /// Present if the limit has left hooks that match.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub more: bool,
    /// Present if a search by `key` stopped after 10,000 hooks or 64 MiB. Repeat the request with this time as `until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineEntry {
    pub id: String,
    /// Null if the entry is corrupt.
    pub source_id: Option<String>,
    /// Null if the entry is corrupt.
    pub tenant_id: Option<String>,
    /// Unix milliseconds.
    pub received_at: u64,
    pub reason: String,
    /// The reason in words. The text may change.
    pub message: String,
    /// The hook's size in the quarantine, in bytes.
    pub size: u64,
    /// The unverified event id, by the source's current `dedupe`. Null if there is none, or the request has read 64 MiB of newer hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dedupe_key: Option<Option<String>>,
    /// By the source's current rule. Like the two headers, it is unverified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// The header `User-Agent`, or its last 256 bytes. It requires `hooks:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    /// The last header `X-Forwarded-For`, or its last 256 bytes. It requires `hooks:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_for: Option<String>,
}

/// Permanently delete quarantined hooks.
///
/// Oldest first. A request body is rejected. For a dry run, the scope `quarantine:read` suffices.
#[derive(JsonSchema)]
#[schemars(rename = "purgeHeld")]
pub struct PurgeQuarantine;

impl Operation for PurgeQuarantine {
    const ROUTE: Route = Route::new(Method::Delete, "/v1/quarantine")
        .scope("quarantine:write")
        .dry_run_scope("quarantine:read")
        .statuses(&[(200, "The number and total size of the deleted hooks.")])
        .errors(&[RoleNotEnabled, StoreUnavailable]);

    type Path = ();
    type Query = QuarantinePurgeQuery;
    type Body = ();
    type Response = Json<PurgedQuarantine>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct QuarantinePurgeQuery {
    #[serde(flatten)]
    pub filter: QuarantineFilter,
    /// Only the hook with this id.
    pub id: Option<String>,
    /// The most hooks to delete: 1000 by default, and clamped to 1 to 10000.
    pub limit: Option<i64>,
    #[serde(flatten)]
    pub step: StepQuery,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PurgedQuarantine {
    /// Hooks that were deleted.
    pub deleted: u64,
    pub bytes: u64,
    /// Present if the limit has left hooks that match.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub more: bool,
    /// Present with `more`. A dry run needs it to count the rest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Present if nothing was deleted because of `dry_run`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}
