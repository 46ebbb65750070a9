//! The node's listeners: [`ingest`] receives hooks, [`api`] serves operators, `claims` serves claims to
//! consumers, `pull` serves their queues, `console` serves the web console, and all use the [`http`] transport.

pub mod api;
pub(crate) mod claims;
mod console;
pub mod gauges;
pub mod http;
pub mod ingest;
pub(crate) mod inherited;
pub mod pull;
pub(crate) mod starting;

use ankusa_actors::health::ReadyReader;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use serde_json::Value;

use self::inherited::close_socket;

fn json(status: StatusCode, body: &Value) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Handles `/ready`, which is the same on every port.
async fn ready(reader: &ReadyReader) -> Response<Full<Bytes>> {
    let (ready, body) = reader.read().await;
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut response = json(status, &body);
    if !ready {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}
