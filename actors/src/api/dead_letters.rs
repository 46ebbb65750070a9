//! The operations on the dead-letter queue.

use std::ops::Not;

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};

use super::ErrorCode::{DispatchUnavailable, RoleNotEnabled, StoreUnavailable};
use super::bulk::StepQuery;
use super::{
    ApiError, Header, Json, Method, Operation, Paging, Route, TenantName, TimeRange, TimeText,
};
use crate::model::bulk::Selection;
use crate::model::ids::HookId;
use crate::model::reason::class_names;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterFilter {
    /// Only this source.
    pub source_id: Option<String>,
    /// Only this tenant.
    pub tenant_id: Option<TenantName>,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
    /// Dead-lettered at or after this time.
    pub since: Option<TimeText>,
    /// Dead-lettered at or before this time.
    pub until: Option<TimeText>,
    /// Only this reason class.
    #[schemars(transform = list_reasons)]
    pub reason: Option<String>,
}

fn list_reasons(schema: &mut Schema) {
    schema.insert("enum".to_owned(), class_names().collect());
}

impl DeadLetterFilter {
    /// # Errors
    /// A time or the reason is invalid.
    pub fn selection(self, now_ms: u64) -> Result<Selection, ApiError> {
        let Self { source_id, tenant_id, sink, since, until, reason } = self;
        let (since_ms, until_ms) = TimeRange { since, until }.resolve(now_ms)?;

        let class = |typed: String| {
            class_names().find(|name| *name == typed).ok_or_else(|| {
                let names = Vec::from_iter(class_names()).join(", ");
                ApiError::invalid_because("reason", format!("write one of: {names}"))
            })
        };
        let reason = reason.map(class).transpose()?;
        let tenant_id = tenant_id.map(|tenant| tenant.0);
        let sinks = Vec::from_iter(sink);
        Ok(Selection {
            source_id,
            tenant_id,
            sinks,
            since_ms,
            until_ms,
            reason,
            ..Selection::default()
        })
    }
}

/// List dead letters, newest first, without bodies.
#[derive(JsonSchema)]
pub struct ListDeadLetters;

impl Operation for ListDeadLetters {
    const ROUTE: Route = Route::new(Method::Get, "/v1/dlq")
        .scope("dlq:read")
        .statuses(&[(200, "One page of results. It may have fewer entries than `limit`, or none.")])
        .errors(&[RoleNotEnabled, StoreUnavailable]);

    type Path = ();
    type Query = DeadLettersQuery;
    type Body = ();
    type Response = Json<DeadLetterPage>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeadLettersQuery {
    #[serde(flatten)]
    pub filter: DeadLetterFilter,
    #[serde(flatten)]
    pub page: Paging,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterPage {
    /// With `sink`, the dead letters that match all filters. Otherwise those of the node, or with `tenant_id` of that tenant, and the
    /// other parameters do not affect it.
    pub total: u64,
    /// Present if the count for `sink` has stopped after examining the newest 100,000 dead letters.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub total_is_partial: bool,
    pub entries: Vec<DeadLetterEntry>,
    pub next_cursor: Option<String>,
}

/// One delivery that has failed permanently.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetterEntry {
    /// The hook's id. Empty if the hook cannot be read.
    pub id: String,
    pub source_id: String,
    pub tenant_id: String,
    pub seq: u64,
    /// Unix milliseconds. Null if the hook cannot be read.
    pub received_at: Option<u64>,
    /// Unix milliseconds.
    pub dead_lettered_at: u64,
    /// The size of the body, in bytes.
    pub size: u64,
    pub content_type: Option<String>,
    /// The hook's event type, by the source's current `event_type`.
    pub event_type: Option<String>,
    /// The sink's name, or its type and position, such as `http:0`.
    pub sink: String,
    /// `host:port` of the sink's current URL.
    pub destination: Option<String>,
    pub attempts: u32,
    pub reason_class: String,
    pub reason: String,
    /// The start of the worker's last error response: one line of at most 512 bytes.
    pub response: Option<String>,
}

/// Replay dead letters, oldest first.
///
/// Each call processes one chunk. While `next_cursor` is not null, call again with it and the same filter. A request body is rejected.
/// For a dry run, the scope `dlq:read` suffices. It skips a corrupt hook, which the replay may still repair from the archive.
#[derive(JsonSchema)]
pub struct ReplayDeadLetters;

impl Operation for ReplayDeadLetters {
    const ROUTE: Route = Route::new(Method::Post, "/v1/dlq/replay")
        .scope("dlq:write")
        .dry_run_scope("dlq:read")
        .errors(&[RoleNotEnabled, StoreUnavailable, DispatchUnavailable])
        .request_headers(&[Header {
            name: "Prefer",
            description: "With `skip-interactive`, `id` names one of many hooks. An interactive hook then stays dead unless `reason` \
                          selects it, and a sink with `ordered.latest` does not roll back.",
        }]);

    type Path = ();
    type Query = DlqReplayQuery;
    type Body = ();
    type Response = Json<ReplayedDeadLetters>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DlqReplayQuery {
    #[serde(flatten)]
    pub filter: DeadLetterFilter,
    /// The name of the sink that gets the dead letters instead of the one that failed. Needs `source_id`. `sink` then also selects a
    /// sink that no longer exists.
    pub to_sink: Option<String>,
    /// Only this hook.
    pub id: Option<HookId>,
    #[serde(flatten)]
    pub step: StepQuery,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayedDeadLetters {
    /// The id that the deliveries carry.
    pub replay_id: String,
    pub replayed: DlqReplayCounts,
    /// Dead letters of interactive hooks that stay, because neither `id` nor `reason` names them. Absent if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interactive: Option<u64>,
    pub next_cursor: Option<String>,
    /// Present if nothing was changed because of `dry_run`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DlqReplayCounts {
    /// Dead letters that are pending again.
    pub moved: u64,
    /// Dead letters that are unreadable and, with `sink`, those whose sink was renamed or removed, or is `*`.
    pub skipped: u64,
}

/// Delete dead letters whose hooks are archived, oldest first.
///
/// A dead letter whose hook is not in the archive is kept and counted in `unarchived`. While `more` is true, call again with
/// `next_cursor` and the same filter. A request body is rejected. For a dry run, the scope `dlq:read` suffices.
#[derive(JsonSchema)]
pub struct PurgeDeadLetters;

impl Operation for PurgeDeadLetters {
    const ROUTE: Route = Route::new(Method::Delete, "/v1/dlq")
        .scope("dlq:write")
        .dry_run_scope("dlq:read")
        .statuses(&[(200, "The deletions are durable.")])
        .errors(&[RoleNotEnabled, StoreUnavailable, DispatchUnavailable]);

    type Path = ();
    type Query = DlqPurgeQuery;
    type Body = ();
    type Response = Json<PurgedDeadLetters>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DlqPurgeQuery {
    #[serde(flatten)]
    pub filter: DeadLetterFilter,
    /// Alias of `tenant_id`. Specify at most one of the two.
    pub tenant: Option<TenantName>,
    /// Only this hook.
    pub id: Option<HookId>,
    /// The most dead letters to delete: 1000 by default, and clamped to 1 to 10000.
    pub limit: Option<i64>,
    #[serde(flatten)]
    pub step: StepQuery,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PurgedDeadLetters {
    /// Dead letters that were deleted.
    pub deleted: u64,
    /// The stored size of their hooks, counted once for each dead letter.
    pub bytes: u64,
    /// Dead letters that were kept.
    pub unarchived: u64,
    pub more: bool,
    pub next_cursor: Option<String>,
    /// Present if nothing was deleted because of `dry_run`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}
