//! The admin routes for the traffic of the last hour and the last week.

use ankusa_actors::api::ApiError;
use axum::Json;
use axum::extract::{RawQuery, State};
use serde_json::json;

use super::history::{Answer, must_keep_history};
use super::query::Fields;
use super::router::{Api, failed};
use super::table::{GET, Table};
use crate::front::gauges::backlog;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/traffic", traffic, "metrics:read", &[200, 400]).row(
        GET,
        "/v1/traffic/hours",
        hours,
        "metrics:read",
        &[200, 400, 409, 503],
    )
}

async fn hours(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    must_keep_history(&api)?;
    let unread = || failed(ApiError::store_unavailable("the counts cannot be read"));
    let hours = api.metrics.traffic.hours(api.admin.ingest.clock.now_ms());
    Ok(Json(json!({"hours": hours.ok_or_else(unread)?})))
}

async fn traffic(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let now_ms = api.admin.ingest.clock.now_ms();
    let backlog = api.admin.off_runtime(backlog).await;
    Ok(Json(json!({"intervals": api.metrics.traffic.intervals(backlog, now_ms)})))
}
