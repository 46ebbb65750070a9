//! The admin route for the last hour of traffic.

use axum::Json;
use axum::extract::{RawQuery, State};
use serde_json::json;

use super::query::Fields;
use super::queue::Answer;
use super::router::Api;
use super::table::{GET, Table};
use crate::front::gauges::backlog;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/traffic", traffic, "metrics:read", &[200, 400])
}

async fn traffic(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let now_ms = api.admin.handles.ingest.clock.now_ms();
    Ok(Json(
        json!({"intervals": api.metrics.traffic.intervals(api.admin.off_runtime(backlog).await, now_ms)}),
    ))
}
