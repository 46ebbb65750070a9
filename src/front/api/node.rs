//! The routes that check the node, and that show its status.

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ApiError;
use ankusa_actors::api::node::{GetHealth, GetMetrics, GetReady, GetTree, GetWal};
use ankusa_actors::api::status::{GetNode, GetStatus};
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::{Api, Control};
use super::table::Table;

/// Prometheus selects its parser by the version.
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4";

pub(super) fn routes() -> Table<Api> {
    Table::new().add(health).add(ready).add(metrics).add(node).add(wal).add(tree)
}

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(status)
}

async fn health(api: Api, _: ApiRequest<GetHealth>) -> Handled<GetHealth> {
    Ok(Reply::json(api.admin.liveness()))
}

async fn ready(api: Api, _: ApiRequest<GetReady>) -> Handled<GetReady> {
    let report = api.admin.ready().await;
    if report.is_ready() {
        return Ok(Reply::json(report));
    }
    let reply = Reply::json(report).status(StatusCode::SERVICE_UNAVAILABLE);
    Ok(reply.header(RETRY_AFTER, HeaderValue::from_static("1")))
}

async fn metrics(api: Api, _: ApiRequest<GetMetrics>) -> Handled<GetMetrics> {
    Ok(Reply::text(api.metrics.encode())
        .header(CONTENT_TYPE, HeaderValue::from_static(PROMETHEUS_TEXT)))
}

async fn node(api: Api, _: ApiRequest<GetNode>) -> Handled<GetNode> {
    Ok(Reply::json(api.admin.off_runtime(Admin::status).await))
}

async fn status(control: Control, _: ApiRequest<GetStatus>) -> Handled<GetStatus> {
    Ok(Reply::json(control.api.admin.off_runtime(Admin::status).await))
}

async fn wal(api: Api, _: ApiRequest<GetWal>) -> Handled<GetWal> {
    if api.admin.direct.is_some() {
        return Err(ApiError::WalDisabled);
    }
    Ok(Reply::json(api.admin.wal().await))
}

async fn tree(api: Api, _: ApiRequest<GetTree>) -> Handled<GetTree> {
    Ok(Reply::json(api.admin.tree()))
}
