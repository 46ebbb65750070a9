//! The node's archive routes, called over its control socket.

use ankusa_drills_check::Digest;
use hyper::{Method, StatusCode};
use serde_json::Value;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::node::Node;

/// The result of fetching a hook's body by its id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    Body(Digest),
    /// 502 `archive_corrupt`.
    Corrupt {
        key: String,
        reason: String,
    },
    /// 503 `archive_unavailable`.
    Unavailable,
    /// Any other response, including 404: its status and body.
    Other(String),
}

/// Fetches a hook's body.
///
/// # Errors
/// The node does not respond.
pub async fn fetch(node: &Node, id: &str) -> Result<Fetched, CannotInject> {
    let answer = node.control(Method::GET, &format!("/v1/hooks/{id}/body")).await;
    let answer = answer.or_cannot("fetch a hook")?;
    let error: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    Ok(match (answer.status, text(&error, "error").as_str()) {
        (StatusCode::OK, _) => Fetched::Body(Digest::of(&answer.body)),
        (StatusCode::BAD_GATEWAY, "archive_corrupt") => {
            Fetched::Corrupt { key: text(&error, "key"), reason: text(&error, "reason") }
        }
        (StatusCode::SERVICE_UNAVAILABLE, "archive_unavailable") => Fetched::Unavailable,
        (status, _) => Fetched::Other(format!("{status} {error}")),
    })
}

/// Runs `POST /v1/archive/<job>`. Returns its last line: `Ok` if the job finished, `Err` if it reported an error.
///
/// # Errors
/// The node does not respond, or the last line is neither.
pub async fn job(node: &Node, job: &str) -> Result<Result<Value, Value>, CannotInject> {
    job_at(node, &format!("/v1/archive/{job}")).await
}

/// Like [`job`], for the job at any path.
///
/// # Errors
/// As [`job`].
pub async fn job_at(node: &Node, job: &str) -> Result<Result<Value, Value>, CannotInject> {
    let answer = node.control(Method::POST, job).await;
    let answer = answer.or_cannot(format_args!("run {job}"))?;
    let lines = String::from_utf8_lossy(&answer.body);
    let last: Value =
        serde_json::from_str(lines.lines().last().unwrap_or_default()).unwrap_or_default();
    if last.get("done") == Some(&Value::Bool(true)) {
        Ok(Ok(last))
    } else if last.get("error").is_some() && !answer.status.is_client_error() {
        Ok(Err(last))
    } else {
        Err(CannotInject(format!("cannot run {job}: {} {last}", answer.status)))
    }
}

/// Returns the key and the reason of each bad object in the result of `verify`.
#[must_use]
pub fn bad_objects(verified: &Value) -> Vec<(String, String)> {
    let bad = verified.get("bad").and_then(Value::as_array).into_iter().flatten();
    bad.map(|object| (text(object, "key"), text(object, "reason"))).collect()
}

fn text(object: &Value, name: &str) -> String {
    object.get(name).and_then(Value::as_str).unwrap_or_default().to_owned()
}
