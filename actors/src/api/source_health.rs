//! The operation that shows the health of the sources.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{DispatchUnavailable, SourceNotFound, StoreUnavailable};
use super::{Json, Method, Operation, Route, TenantName};
use crate::health::{MissingHookRow, RecentRejection, SourceHealth};

/// Default and maximum number of sources in a response.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 10_000;

/// Show the health of each source.
///
/// Counts are kept in memory, since the node started. With `source_id`, the response also has the latest rejected and quarantined
/// requests, without headers or bodies.
#[derive(JsonSchema)]
pub struct ListSourceHealth;

impl Operation for ListSourceHealth {
    const ROUTE: Route = Route::new(Method::Get, "/v1/source-health")
        .scope("sinks:read")
        .errors(&[SourceNotFound, StoreUnavailable, DispatchUnavailable]);

    type Path = ();
    type Query = SourceHealthQuery;
    type Body = ();
    type Response = Json<SourceHealthList>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SourceHealthQuery {
    /// Only this source.
    pub source_id: Option<String>,
    /// Only the sources that this tenant owns.
    pub tenant_id: Option<TenantName>,
    /// The most sources to return: 100 by default, and at most 10000.
    pub limit: Option<i64>,
}

impl SourceHealthQuery {
    pub fn limit(&self) -> usize {
        let clamped = |limit: i64| usize::try_from(limit.max(0)).unwrap_or(MAX_LIMIT);
        self.limit.map_or(LIMIT, clamped).min(MAX_LIMIT)
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SourceHealthList {
    /// The most serious state first, then by id.
    pub sources: Vec<SourceHealth>,
    /// The number of matching sources, before the limit.
    pub total: usize,
    /// Only with `source_id`: the source's latest rejected and quarantined requests since the node started, newest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 20))]
    pub rejections: Option<Vec<RecentRejection>>,
    /// Only with `source_id`: the refused hooks that have not come again, oldest first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owed: Option<Vec<MissingHookRow>>,
}
