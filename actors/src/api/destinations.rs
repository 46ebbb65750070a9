//! The operations on destinations.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    self, DestinationNotFound, DispatchUnavailable, RoleNotEnabled, StoreUnavailable,
};
use super::parameters::NAME_PATTERN;
use super::{Json, Method, Operation, Route};

/// Show the backlog and the pause of each destination.
#[derive(JsonSchema)]
pub struct ListDestinations;

impl Operation for ListDestinations {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/destinations").scope("sinks:read").errors(&[StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<DestinationList>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationList {
    /// By name.
    pub destinations: Vec<DestinationEntry>,
    /// The time of the count of the backlogs, in Unix milliseconds. Null until the first has finished.
    pub backlog_counted_at: Option<u64>,
}

/// A destination, with the sums of the sinks that refer to it. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DestinationStatus")]
pub struct DestinationEntry {
    pub destination_name: String,
    /// Null if the configuration lacks the destination.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// `host:port` of its current URL.
    pub destination: Option<String>,
    pub state: DestinationState,
    pub paused_at: Option<u64>,
    pub sinks: u64,
    /// The sinks whose last attempt failed.
    pub failing_sinks: u64,
    /// Unfinished deliveries. Null until the first count has finished.
    pub backlog: Option<u64>,
    pub oldest_age_ms: Option<u64>,
    /// Dead letters. Null until the first count has finished.
    pub dead: Option<u64>,
    pub last_success_at: Option<u64>,
    pub last_error_at: Option<u64>,
    pub last_error: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DestinationState {
    /// The configuration lacks it, or it does not suit a sink that refers to it.
    Missing,
    Paused,
    /// No attempt has succeeded since the last one failed.
    Failing,
    /// It accepts hooks, but a sink is failing, is late or has dead letters.
    Impaired,
    Ok,
    Idle,
    // A client also reads the state of a later release as this one.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The route of an operation that begins or ends a pause.
const fn pause_route(path: &'static str) -> Route {
    const ERRORS: &[ErrorCode] =
        &[DestinationNotFound, RoleNotEnabled, StoreUnavailable, DispatchUnavailable];
    Route::new(Method::Post, path)
        .scope("sinks:write")
        .statuses(&[(200, "The change is durable.")])
        .errors(ERRORS)
}

/// Hold the deliveries of every sink that refers to a destination.
///
/// Hooks are still accepted, and no attempt is used. The pause survives restarts, and also holds sources that are created later.
#[derive(JsonSchema)]
pub struct PauseDestination;

impl Operation for PauseDestination {
    const ROUTE: Route = pause_route("/v1/destinations/{name}/pause");

    type Path = DestinationPath;
    type Query = ();
    type Body = ();
    type Response = Json<DestinationPause>;
}

/// End the pause of a destination.
///
/// The held deliveries become due, except those of a sink that has a pause of its own.
#[derive(JsonSchema)]
pub struct ResumeDestination;

impl Operation for ResumeDestination {
    const ROUTE: Route = pause_route("/v1/destinations/{name}/resume");

    type Path = DestinationPath;
    type Query = ();
    type Body = ();
    type Response = Json<DestinationPause>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationPath {
    /// The destination's name.
    #[schemars(pattern(NAME_PATTERN))]
    pub name: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationPause {
    pub destination_name: String,
    pub paused: bool,
}
