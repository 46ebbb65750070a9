//! The operations that find the hooks that GitHub could not deliver.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{CatchUpConflict, CatchUpNotConfigured, CatchUpUnavailable, ProviderFailed};
use super::{Json, Method, Operation, Route, TimeText};
use crate::catch_up::{CatchUpResult, CatchUpStatus};

/// List the state of each source that has `catch_up`.
#[derive(JsonSchema)]
pub struct ListCatchUp;

impl Operation for ListCatchUp {
    const ROUTE: Route = Route::new(Method::Get, "/v1/catch-up").scope("sinks:read");

    type Path = ();
    type Query = ListCatchUpQuery;
    type Body = ();
    type Response = Json<CatchUpList>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListCatchUpQuery {
    /// Only this source.
    pub source_id: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct CatchUpList {
    /// In id order.
    pub sources: Vec<CatchUpStatus>,
}

/// Find the hooks that GitHub could not deliver, and request their redelivery.
///
/// Responds after the listing, which reads 100 deliveries per second. The redeliveries follow. A request body is rejected.
#[derive(JsonSchema)]
pub struct RunCatchUp;

impl Operation for RunCatchUp {
    const ROUTE: Route = Route::new(Method::Post, "/v1/catch-up").scope("replays:write").errors(&[
        CatchUpNotConfigured,
        CatchUpConflict,
        ProviderFailed,
        CatchUpUnavailable,
    ]);

    type Path = ();
    type Query = RunCatchUpQuery;
    type Body = ();
    type Response = Json<CatchUpResult>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RunCatchUpQuery {
    /// The source's id.
    pub source_id: String,
    /// Also check the deliveries since this time, and retry the abandoned ones among them.
    pub since: Option<TimeText>,
    /// Also request the hooks that got a 2xx and have no dedupe key on this node. Requires `since`.
    #[serde(default)]
    pub include_accepted: bool,
    /// Only list the missing hooks.
    #[serde(default)]
    pub dry_run: bool,
}
