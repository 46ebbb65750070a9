//! The operations that show the traffic of the last hour and of the last week.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{HistoryDisabled, StoreUnavailable};
use super::{Json, Method, Operation, Route};

/// Show the acks, the delivery attempts and the backlog of the last hour.
///
/// The node samples every `admin.gauge_interval_ms`, but at most every 5 seconds, and keeps the samples in memory. The samples
/// begin again at a restart.
#[derive(JsonSchema)]
pub struct GetTraffic;

impl Operation for GetTraffic {
    const ROUTE: Route = Route::new(Method::Get, "/v1/traffic").scope("metrics:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<TrafficIntervals>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct TrafficIntervals {
    /// Consecutive intervals, oldest first. The last one ends now.
    pub intervals: Vec<TrafficInterval>,
}

#[derive(Debug, PartialEq, Serialize, JsonSchema)]
pub struct TrafficInterval {
    /// Unix milliseconds.
    pub from: u64,
    /// Unix milliseconds.
    pub to: u64,
    /// Hooks that were acknowledged, including duplicates and discarded hooks.
    pub acks: u64,
    /// The median latency of those acks, estimated from a histogram. Null without acks.
    pub p50_ms: Option<f64>,
    /// The same for the 99th percentile.
    pub p99_ms: Option<f64>,
    /// Delivery attempts that succeeded.
    pub delivered: u64,
    /// Delivery attempts that failed or timed out.
    pub failed: u64,
    /// Unfinished deliveries at the end, or in direct mode hooks in flight. Null if the store could not be read.
    pub backlog: Option<u64>,
}

/// Count the requests and the delivery attempts of each hour of the last week.
///
/// Requires history. The node stores the counts that have changed every `admin.gauge_interval_ms`, and when it stops.
#[derive(JsonSchema)]
pub struct GetTrafficHours;

impl Operation for GetTrafficHours {
    const ROUTE: Route = Route::new(Method::Get, "/v1/traffic/hours")
        .scope("metrics:read")
        .errors(&[HistoryDisabled, StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<TrafficHours>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct TrafficHours {
    /// 168 hours of UTC, oldest first. The last one is in progress.
    pub hours: Vec<TrafficHour>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct TrafficHour {
    /// Unix milliseconds.
    pub from: u64,
    /// Unix milliseconds, exclusive.
    pub to: u64,
    #[serde(flatten)]
    pub counts: TrafficCounts,
    /// The counts may be too low: hooks were stored without being counted, for example just before a crash or while history was
    /// off, or a fast clock put them into another hour.
    pub partial: bool,
}

// This is also a stored format: the row of each hour has it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficCounts {
    /// Hooks that were acknowledged, including duplicates and discarded hooks.
    pub acks: u64,
    /// Hooks that were quarantined.
    pub quarantined: u64,
    /// Requests to a source that got an error or no response, and were not quarantined. GET, HEAD and OPTIONS are not counted if
    /// the source does not accept them.
    pub refused: u64,
    /// POST requests that named no known source, and requests that the route guard denied.
    pub no_source: u64,
    /// Delivery attempts that succeeded.
    pub delivered: u64,
    /// Delivery attempts that failed or timed out.
    pub failed: u64,
}
