//! The operations on deliveries and sinks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    self, DispatchUnavailable, RoleNotEnabled, SinkNotFound, SourceNotFound, StoreUnavailable,
};
use super::{Json, Method, Operation, Paging, Route, TenantName};
use crate::dispatch::{DeliveryEntry, DeliveryStatus, RecentSummary};
use crate::health::SinkState;

/// List unfinished and dead deliveries, oldest hook first.
///
/// A page can be short or empty and still have a `next_cursor`. Following the cursors returns each delivery at most once.
#[derive(JsonSchema)]
pub struct ListDeliveries;

impl Operation for ListDeliveries {
    const ROUTE: Route = Route::new(Method::Get, "/v1/deliveries")
        .scope("deliveries:read")
        .errors(&[StoreUnavailable, DispatchUnavailable]);

    type Path = ();
    type Query = DeliveriesQuery;
    type Body = ();
    type Response = Json<DeliveryPage>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DeliveriesQuery {
    /// Only this state.
    pub state: Option<DeliveryStatus>,
    /// Only this source.
    pub source_id: Option<String>,
    /// Only this tenant.
    pub tenant_id: Option<TenantName>,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
    #[serde(flatten)]
    pub page: Paging,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeliveryPage {
    pub deliveries: Vec<DeliveryEntry>,
    pub next_cursor: Option<String>,
}

/// An unfinished or dead delivery, with the reason for its wait.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedDelivery {
    #[serde(flatten)]
    pub entry: DeliveryEntry,
    /// One sentence that says why the delivery waits. Its wording can change. Null for a dead letter, and while an attempt is in
    /// progress or about to start.
    pub wait: Option<String>,
    /// The end of the present wait, in Unix milliseconds, if it is known. Another wait can follow.
    pub wait_until: Option<u64>,
}

/// Show the health of each sink.
///
/// Results of attempts are kept in memory, since dispatch started.
#[derive(JsonSchema)]
pub struct ListSinks;

impl Operation for ListSinks {
    const ROUTE: Route = Route::new(Method::Get, "/v1/sinks").scope("sinks:read").errors(&[
        SourceNotFound,
        StoreUnavailable,
        DispatchUnavailable,
    ]);

    type Path = ();
    type Query = SinksQuery;
    type Body = ();
    type Response = Json<SinkList>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SinksQuery {
    /// Only this source.
    pub source_id: Option<String>,
    /// Only the sources that this tenant owns.
    pub tenant_id: Option<TenantName>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SinkList {
    /// By source id and position.
    pub sinks: Vec<SinkEntry>,
    /// The time of the count of the backlogs, in Unix milliseconds. Null until the first has finished.
    pub backlog_counted_at: Option<u64>,
}

/// The health of one sink. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SinkStatus")]
pub struct SinkEntry {
    pub source_id: String,
    pub tenant_id: String,
    /// The sink's name, or its type and position, such as `http:0`.
    pub sink: String,
    #[serde(rename = "type")]
    pub kind: String,
    /// `host:port` of the sink's current URL.
    pub destination: Option<String>,
    /// The destination that the sink refers to, if it does.
    pub destination_name: Option<String>,
    pub state: SinkState,
    pub paused_at: Option<u64>,
    /// The state of its circuit breaker.
    #[schemars(extend("enum" = ["closed", "open", "half_open", null]))]
    pub breaker: Option<String>,
    /// The limit of concurrent attempts that the node has set after timeouts. Null otherwise, including during a slow start.
    pub reduced_concurrency: Option<usize>,
    /// Unfinished deliveries. Null until the first count has finished.
    pub backlog: Option<u64>,
    pub oldest_age_ms: Option<u64>,
    pub consecutive_failures: Option<u64>,
    /// Null before the first attempt.
    pub recent: Option<RecentSummary>,
    pub last_success_at: Option<u64>,
    pub last_error_at: Option<u64>,
    pub last_error: Option<String>,
    /// The start of the worker's last error response: one line of at most 512 bytes.
    pub last_response: Option<String>,
    /// The queue of a pull sink. Null for other sinks, and while dispatch does not report it.
    pub pull: Option<PullQueueReport>,
    /// Hooks selected for this sink since the node started. Null if its source has no filters.
    pub selected: Option<u64>,
    /// Dead letters. Null until the first count has finished.
    pub dead: Option<u64>,
    /// The kinds of its items in the attention list.
    pub attention: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PullQueueReport {
    /// Messages that consumers hold. They are part of `backlog`.
    pub leases: u64,
    /// Long polls that wait for a message.
    pub waiting_requests: u64,
    /// Unix milliseconds. Null if the queue was not polled since the node started.
    pub last_poll_at: Option<u64>,
    /// Messages that `expire_after_ms` deleted since the node started.
    pub expired: u64,
}

/// The route of an operation that begins or ends a pause.
const fn pause_route(path: &'static str) -> Route {
    const ERRORS: &[ErrorCode] =
        &[SourceNotFound, SinkNotFound, RoleNotEnabled, StoreUnavailable, DispatchUnavailable];
    Route::new(Method::Post, path)
        .scope("sinks:write")
        .statuses(&[(200, "The change is durable.")])
        .errors(ERRORS)
}

/// Hold deliveries until they are resumed.
///
/// Hooks are still accepted, no attempt is used, and the pause survives restarts. A request body is rejected.
#[derive(JsonSchema)]
pub struct PauseSinks;

impl Operation for PauseSinks {
    const ROUTE: Route = pause_route("/v1/sinks/pause");

    type Path = ();
    type Query = PauseQuery;
    type Body = ();
    type Response = Json<PausedSinks>;
}

/// End a pause.
///
/// The held deliveries become due. A request body is rejected.
#[derive(JsonSchema)]
pub struct ResumeSinks;

impl Operation for ResumeSinks {
    const ROUTE: Route = pause_route("/v1/sinks/resume");

    type Path = ();
    type Query = PauseQuery;
    type Body = ();
    type Response = Json<PausedSinks>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PauseQuery {
    /// The source.
    pub source_id: String,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PausedSinks {
    pub source_id: String,
    /// The source's sinks that are paused now.
    pub paused: Vec<String>,
}
