//! The operations that check the node, and that show its queue and its actors.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::WalDisabled;
use super::status::{IntakeReport, StoreReport};
use super::{Header, Json, Method, Operation, Route, Text};
use crate::health::{LivenessStatus, ReadyReport};

/// Check that the process is listening.
#[derive(JsonSchema)]
#[schemars(rename = "health")]
pub struct GetHealth;

impl Operation for GetHealth {
    const ROUTE: Route = Route::new(Method::Get, "/health").statuses(&[(200, "The check passed.")]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<LivenessReport>;
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct LivenessReport {
    pub status: LivenessStatus,
    pub instance: String,
    pub version: &'static str,
    pub roles: Vec<&'static str>,
}

/// Check whether the node is ready to accept hooks.
#[derive(JsonSchema)]
#[schemars(rename = "ready")]
pub struct GetReady;

impl Operation for GetReady {
    const ROUTE: Route = Route::new(Method::Get, "/ready")
        .statuses(&[
            (200, "The check passed."),
            (503, "The node is not ready, for the listed reasons."),
        ])
        .response_headers(&[Header {
            name: "retry-after",
            description: "With 503: the seconds to wait before a retry.",
        }]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<ReadyReport>;
}

/// Get the metrics in the Prometheus text format.
#[derive(JsonSchema)]
#[schemars(rename = "metrics")]
pub struct GetMetrics;

impl Operation for GetMetrics {
    const ROUTE: Route = Route::new(Method::Get, "/metrics")
        .scope("metrics:read")
        .statuses(&[(200, "All metrics.")]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Text;
}

/// Get the sizes of the queue.
///
/// With `wal.type: dual`, the member `intake` has the state of the intake log, as in `ankusa ctl status --json`.
#[derive(JsonSchema)]
#[schemars(rename = "wal")]
pub struct GetWal;

impl Operation for GetWal {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/wal").scope("wal:read").errors(&[WalDisabled]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<WalReport>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct WalReport {
    pub instance: String,
    pub wal: WalSizes,
    /// Present with `wal.type: dual`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intake: Option<IntakeReport>,
}

/// The sizes of the local store. It is empty while the store cannot be read.
#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct WalSizes {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_seq: Option<u64>,
    /// An estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hooks: Option<u64>,
    /// An estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_bytes: Option<u64>,
}

/// Get the supervision tree, with the state and restart count of each child.
#[derive(JsonSchema)]
pub struct GetTree;

impl Operation for GetTree {
    const ROUTE: Route = Route::new(Method::Get, "/v1/tree").scope("node:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<SupervisionTree>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SupervisionTree {
    pub instance: String,
    /// Supervisors come before their children.
    pub children: Vec<TreeChild>,
    pub store: StoreReport,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TreeChild {
    pub id: String,
    pub parent: String,
    /// Null unless the child is a supervisor.
    pub strategy: Option<String>,
    pub state: String,
    /// The time in this state.
    pub for_ms: u64,
    pub restarts: u64,
    pub downs: u64,
    pub last_failure: Option<String>,
}
