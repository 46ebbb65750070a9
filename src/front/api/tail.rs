//! `GET /v1/tail`: hook events as they happen, one line of JSON each.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::tail::TailEvents;
use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::CACHE_CONTROL;
use futures_util::stream;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;
use crate::telemetry::tail::MAX_READERS;

/// An idle stream sends an empty line this often, so that proxies keep it open and a vanished reader is detected.
const HEARTBEAT: Duration = Duration::from_secs(10);

pub(super) fn routes() -> Table<Api> {
    Table::new().add(tail)
}

/// The stream ends when the node begins to stop, so that it does not delay the drain.
async fn tail(api: Api, request: ApiRequest<TailEvents>) -> Handled<TailEvents> {
    let reader = api.metrics.tail.read(request.query.source_id).ok_or_else(|| {
        let message = format!("the node already streams to {MAX_READERS} readers");
        ApiError::TooManyReaders { message }
    })?;

    let stopping = api.admin.stopping.clone();
    let lines = stream::unfold((reader, stopping), |(mut reader, mut stopping)| async move {
        let line = tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => None,
            event = reader.next() => event.map(|event| serde_json::to_string(&*event)),
            () = tokio::time::sleep(HEARTBEAT) => Some(Ok(String::new())),
        };
        Some((line?.map(|line| line + "\n"), (reader, stopping)))
    });
    Ok(Reply::lines(Body::from_stream(lines))
        .header(CACHE_CONTROL, HeaderValue::from_static("no-store")))
}
