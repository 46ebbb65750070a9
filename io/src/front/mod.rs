//! The [`ingest`] listener, and the [`http`] transport that every listener uses.

pub mod http;
pub mod ingest;
pub mod inherited;

use ankusa_actors::health::ReadyReader;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use serde::Serialize;

/// Returns a response with a JSON body.
pub fn json(status: StatusCode, body: &impl Serialize) -> Response<Full<Bytes>> {
    // Every body has only text as its keys, and therefore serializes.
    let body = serde_json::to_vec(body).unwrap_or_default();
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Handles `/ready`, on the ports that have no table of operations.
pub async fn ready(reader: &ReadyReader) -> Response<Full<Bytes>> {
    let report = reader.read().await;
    if report.is_ready() { json(StatusCode::OK, &report) } else { unavailable(&report) }
}

/// Returns a 503 that asks for a retry.
pub fn unavailable(body: &impl Serialize) -> Response<Full<Bytes>> {
    let mut response = json(StatusCode::SERVICE_UNAVAILABLE, body);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}
