//! The operations that stop the node or crash one of its actors. Only the control socket serves them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{CrashNotAllowed, NoSuchChild};
use super::{Json, Listener, Method, Operation, Route};

/// Start a graceful stop.
#[derive(JsonSchema)]
pub struct StopNode;

impl Operation for StopNode {
    const ROUTE: Route = Route::new(Method::Post, "/v1/stop")
        .on(Listener::ControlSocket)
        .statuses(&[(200, "The stop has begun.")]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<StopBegun>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct StopBegun {
    #[schemars(extend("enum" = ["stopping"]))]
    pub status: &'static str,
}

/// Crash an actor, for a drill.
///
/// Waits up to 5 seconds for the crash.
#[derive(JsonSchema)]
pub struct CrashActor;

impl Operation for CrashActor {
    const ROUTE: Route = Route::new(Method::Post, "/v1/crash")
        .on(Listener::ControlSocket)
        .errors(&[CrashNotAllowed, NoSuchChild]);

    type Path = ();
    type Query = CrashQuery;
    type Body = ();
    type Response = Json<ActorCrash>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CrashQuery {
    /// An id from `GET /v1/tree`, or `node` for the root. Case, `_`, `-` and spaces do not count.
    pub child: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ActorCrash {
    pub status: CrashStatus,
    /// The actor's id.
    pub child: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CrashStatus {
    /// The actor has crashed.
    Crashed,
    /// The actor crashes once it has finished its earlier work.
    Pending,
}
