//! The operations that retry and purge deliveries, and the parameters of every operation that continues at a cursor.

use std::ops::Not;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    DispatchUnavailable, HookNotFound, InvalidTenant, RoleNotEnabled, SinkNotFound, SinkPaused,
    SourceNotFound, StoreUnavailable, TenantNotFound,
};
use super::queue::QueueCounters;
use super::{ApiError, CommaList, Json, Method, Operation, Route, TenantPath, parse_field};
use crate::bulk::{BulkOptions, BulkStep};
use crate::model::bulk::{Purgeable, Selection};
use crate::model::ids::HookId;

/// Hooks or dead letters that one `DELETE` removes by default, and at most.
const DELETE_LIMIT: i64 = 1_000;
pub const MAX_DELETE_LIMIT: i64 = 10_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StepQuery {
    /// `next_cursor` of the previous response.
    pub cursor: Option<String>,
    /// Return the counts that the request would have now, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

impl StepQuery {
    /// # Errors
    /// The cursor is not one of this operation.
    pub fn step<O>(&self, selection: Selection, options: O) -> Result<BulkStep<O>, ApiError>
    where
        O: BulkOptions<Cursor: FromStr>,
    {
        let cursor = parse_field("cursor", self.cursor.as_deref())?;
        Ok(BulkStep { cursor, is_dry_run: self.dry_run, ..BulkStep::new(selection, options) })
    }
}

/// Returns the limit of a `DELETE`, within its bounds.
pub fn delete_limit(requested: Option<i64>) -> usize {
    usize::try_from(requested.unwrap_or(DELETE_LIMIT).clamp(1, MAX_DELETE_LIMIT)).unwrap_or(1)
}

/// Close circuit breakers and make waiting deliveries due now.
///
/// Needs `source_id` or `id`. While `next_cursor` is not null, call again with it and the same filter. A request body is rejected.
/// For a dry run, the scope `deliveries:read` suffices.
#[derive(JsonSchema)]
pub struct RetryDeliveries;

impl Operation for RetryDeliveries {
    const ROUTE: Route = Route::new(Method::Post, "/v1/deliveries/retry")
        .scope("deliveries:write")
        .dry_run_scope("deliveries:read")
        .statuses(&[(200, "The counts of this call. Paused and dead deliveries are not retried.")])
        .errors(&[
            SourceNotFound,
            SinkNotFound,
            HookNotFound,
            RoleNotEnabled,
            SinkPaused,
            StoreUnavailable,
            DispatchUnavailable,
        ]);

    type Path = ();
    type Query = RetryQuery;
    type Body = ();
    type Response = Json<RetriedDeliveries>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RetryQuery {
    /// The source.
    pub source_id: Option<String>,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
    /// Only this hook.
    #[schemars(with = "Option<HookId>")]
    pub id: Option<String>,
    #[serde(flatten)]
    pub step: StepQuery,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RetriedDeliveries {
    /// Sinks whose circuit breaker was open.
    pub breakers_closed: u64,
    /// Deliveries that were waiting.
    pub made_due: u64,
    /// Deliveries that keep waiting, because their sinks are paused.
    pub paused: u64,
    /// Dead letters, which only a replay delivers.
    pub dead: u64,
    pub next_cursor: Option<String>,
    /// Present if nothing was changed because of `dry_run`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// Permanently delete a tenant's deliveries.
///
/// Each call processes one chunk. While `next_cursor` is not null, call again with it and the same filter. `sink` needs `source_id`.
/// For a dry run, the scope `queue:read` suffices.
#[derive(JsonSchema)]
#[schemars(rename = "purge")]
pub struct PurgeDeliveries;

impl Operation for PurgeDeliveries {
    const ROUTE: Route = Route::new(Method::Post, "/v1/tenants/{tenant}/purge")
        .scope("queue:write")
        .dry_run_scope("queue:read")
        .statuses(&[(200, "The numbers of deleted and remaining deliveries.")])
        .errors(&[
            InvalidTenant,
            TenantNotFound,
            RoleNotEnabled,
            StoreUnavailable,
            DispatchUnavailable,
        ]);

    type Path = TenantPath;
    type Query = PurgeQuery;
    type Body = ();
    type Response = Json<PurgedDeliveries>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PurgeQuery {
    /// Comma-separated states to delete: `pending`, `inflight`, `dead`.
    #[schemars(extend("pattern" = "^(pending|inflight|dead)(,(pending|inflight|dead)){0,2}$"))]
    pub state: CommaList<Purgeable>,
    /// Only this source.
    pub source_id: Option<String>,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
    /// Only this hook. With history, also its replayed copies.
    pub id: Option<HookId>,
    #[serde(flatten)]
    pub step: StepQuery,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PurgedDeliveries {
    pub tenant_id: String,
    pub purged: DeliveriesByState,
    /// The tenant's counters after the call.
    pub left: QueueCounters,
    pub next_cursor: Option<String>,
    /// Present if nothing was deleted because of `dry_run`.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub dry_run: bool,
}

/// A number of deliveries for each state of the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeliveriesByState {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inflight: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dead: Option<u64>,
}

impl DeliveriesByState {
    pub fn from_fn(count: impl Fn(Purgeable) -> Option<u64>) -> Self {
        let [pending, inflight, dead] = Purgeable::ALL.map(count);
        Self { pending, inflight, dead }
    }

    pub const fn of(&self, state: Purgeable) -> Option<u64> {
        match state {
            Purgeable::Pending => self.pending,
            Purgeable::Inflight => self.inflight,
            Purgeable::Dead => self.dead,
        }
    }

    pub fn total(&self) -> u64 {
        Purgeable::ALL.into_iter().filter_map(|state| self.of(state)).sum()
    }
}
