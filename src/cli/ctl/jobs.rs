//! Requests that may take long, and jobs that stream their progress as JSON lines.

use std::process::ExitCode;

use hyper::{Method, Response};
use reqwest::Body;
use serde_json::{Map, Value};

use super::super::http::read_body;
use super::super::{print_remark, print_result};
use super::client::NodeClient;
use super::render::OutputShape;
use super::{render, with_newline};

pub(super) use super::call::JOB_TIMEOUT;

/// A request that has failed.
pub(super) struct RequestFailed {
    /// The field `error`, if the node has responded.
    pub(super) code: Option<String>,
    pub(super) text: String,
}

impl From<String> for RequestFailed {
    fn from(text: String) -> Self {
        Self { code: None, text }
    }
}

impl From<RequestFailed> for String {
    fn from(error: RequestFailed) -> Self {
        error.text
    }
}

/// Sends a request. An error response becomes `Err`, or with `json` is printed and becomes `None`.
pub(super) async fn request(
    client: &NodeClient,
    method: Method,
    target: &str,
    json: bool,
) -> Result<Option<Response<Body>>, RequestFailed> {
    successful(client.send_empty(method, target, JOB_TIMEOUT).await?, json).await
}

/// Handles an error response as [`request`] does.
pub(super) async fn successful(
    response: Response<Body>,
    json: bool,
) -> Result<Option<Response<Body>>, RequestFailed> {
    let status = response.status();
    if status.is_success() {
        return Ok(Some(response));
    }
    let error = object(response).await.unwrap_or_default();
    if !json {
        let code = error.get("error").and_then(Value::as_str).map(str::to_owned);
        return Err(RequestFailed { code, text: render::error_response(status, &error.into()) });
    }
    print_remark(&format!("{}\n", Value::Object(error)));
    Ok(None)
}

/// Reads the body of a response as a JSON object.
pub(super) async fn object(response: Response<Body>) -> Result<Map<String, Value>, String> {
    let (_, body) = read_body(response).await.map_err(|error| error.to_string())?;
    parse(&body)
}

fn parse(json: &[u8]) -> Result<Map<String, Value>, String> {
    serde_json::from_slice(json)
        .map_err(|error| format!("cannot read the node's response: {error}"))
}

pub(super) fn show(object: Map<String, Value>, json: bool) -> ExitCode {
    let value = Value::Object(object);
    print_result(&if json {
        with_newline(&value.to_string())
    } else {
        render::response(OutputShape::Facts, &value)
    })
}
