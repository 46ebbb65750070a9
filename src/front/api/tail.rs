//! `GET /v1/tail`: hook events as they happen, one line of JSON each.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde_json::json;

use super::query::Fields;
use super::router::{Api, unavailable};
use super::table::{GET, Table};
use crate::telemetry::tail::MAX_READERS;

/// An idle stream sends an empty line this often, so that proxies keep it open and a vanished reader is detected.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/tail", tail, "hooks:read", &[200, 400, 503])
}

/// The stream ends when the node begins to stop, so that it does not delay the drain.
async fn tail(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Response, Response> {
    let fields = Fields::read(query.as_deref(), &["source_id", "details"])?;
    let source_id = fields.text("source_id").map(str::to_owned);
    // The lines have their details whether or not the caller asks for them.
    fields.flag("details")?;
    let reader = api.metrics.tail.read(source_id).ok_or_else(|| {
        let message = format!("the node already streams to {MAX_READERS} readers");
        unavailable(&json!({"error": "too_many_readers", "message": message}))
    })?;

    let stopping = api.admin.stopping.clone();
    let lines = stream::unfold((reader, stopping), |(mut reader, mut stopping)| async move {
        let line = tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => None,
            event = reader.next() => event.map(|event| format!("{event}\n")),
            () = tokio::time::sleep(HEARTBEAT) => Some("\n".to_owned()),
        };
        Some((Ok::<_, !>(line?), (reader, stopping)))
    });

    let headers = [(CONTENT_TYPE, "application/x-ndjson"), (CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(lines)).into_response())
}
