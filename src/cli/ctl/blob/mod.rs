//! `ankusa ctl blob`: lists, reads, writes and deletes objects in a node's object stores.
//!
//! Memory use is bounded for any object size: an upload is streamed, and an object larger than 8 MiB is downloaded in
//! ranges of that size.

mod get;
mod list;
mod progress;
mod put;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use hyper::{Method, Response, StatusCode};
use reqwest::Body;
use serde_json::{Value, json};

use super::super::http::read_body;
use super::super::{print_error, print_remark, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::untyped::with_query;
use super::{render, sources, with_newline};
use crate::front::api::blob::VERSION_HEADER;

/// The timeout for the start of a response. It is long because the node enforces the store's configured deadline.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(86_400);

/// The exit code for each object store error.
pub(super) const EXITS: [(&str, u8); 11] = [
    ("not_found", 10),
    ("already_exists", 11),
    ("integrity", 12),
    ("throttled", 13),
    ("deadline", 14),
    ("breaker_open", 15),
    ("forbidden", 16),
    ("clock_skew", 17),
    ("wrong_region", 18),
    ("misconfigured", 19),
    ("transport", 20),
];

/// The exit code if the node rejects the request as invalid. It is the same as for invalid arguments.
const EXIT_INVALID_REQUEST: u8 = 2;

#[derive(Debug, Subcommand)]
pub(super) enum BlobVerb {
    /// List objects in key order
    Ls(LsArgs),
    /// Upload an object, replacing any with that key
    Put(PutArgs),
    /// Download an object
    Get(GetArgs),
    /// Show an object's size
    Stat(ObjectArgs),
    /// Delete an object. Succeeds if the object does not exist
    Rm {
        #[command(flatten)]
        object: ObjectArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct StoreArgs {
    /// The object store: segments, backup or claims. Use claims[1] for the second of several
    #[arg(long, value_name = "STORE")]
    store: String,
}

#[derive(Debug, Args)]
pub(super) struct LsArgs {
    #[command(flatten)]
    of: StoreArgs,
    /// List only keys with this prefix
    #[arg(default_value = "")]
    prefix: String,
}

#[derive(Debug, Args)]
pub(super) struct ObjectArgs {
    #[command(flatten)]
    of: StoreArgs,
    /// The object's full key
    key: String,
}

#[derive(Debug, Args)]
pub(super) struct PutArgs {
    #[command(flatten)]
    object: ObjectArgs,
    /// The file to upload; `-` reads standard input
    file: PathBuf,
    /// Upload only if no object has this key
    #[arg(long)]
    if_absent: bool,
}

#[derive(Debug, Args)]
pub(super) struct GetArgs {
    #[command(flatten)]
    object: ObjectArgs,
    /// The file to write, which appears only when complete; `-` writes to standard output
    file: PathBuf,
}

struct ObjectStat {
    /// The node's response.
    description: Value,
    /// `None` if the store reports no version.
    version: Option<String>,
}

/// The reason that a subcommand failed.
enum BlobFailure {
    /// An error response from the node, which may carry an object store error.
    ErrorResponse(StatusCode, Value),
    /// Any other failure.
    Other(String),
}

impl From<String> for BlobFailure {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

impl BlobFailure {
    /// Prints the error and returns the exit code.
    fn report(self, json: bool) -> ExitCode {
        match self {
            Self::Other(why) => {
                print_error(why);
                ExitCode::FAILURE
            }
            Self::ErrorResponse(status, response) => {
                if json {
                    print_remark(&with_newline(&response.to_string()));
                } else {
                    print_error(error_with_advice(status, &response));
                }
                exit_of(status, &response)
            }
        }
    }
}

/// Formats the error code, its message and the advice.
fn error_with_advice(status: StatusCode, response: &Value) -> String {
    let text = |key: &str| response.get(key).and_then(Value::as_str);
    let (Some(error), Some(advice)) = (text("error"), text("advice")) else {
        return render::error_response(status, response);
    };
    let message = text("message").map(|message| format!(": {message}")).unwrap_or_default();
    format!("{error}{message}\n{advice}")
}

fn exit_of(status: StatusCode, response: &Value) -> ExitCode {
    let error = response.get("error").and_then(Value::as_str).unwrap_or_default();
    // Only an error of the object store has advice. The node's own errors can have the same codes.
    let known = EXITS.iter().find(|(word, _)| *word == error && response.get("advice").is_some());
    match known {
        Some((_, code)) => ExitCode::from(*code),
        None if status == StatusCode::BAD_REQUEST => ExitCode::from(EXIT_INVALID_REQUEST),
        None => ExitCode::FAILURE,
    }
}

/// Sends the subcommand's requests and prints the result.
pub(super) async fn run(
    client: &NodeClient,
    verb: &BlobVerb,
    json: bool,
) -> Result<ExitCode, String> {
    let done = match verb {
        BlobVerb::Ls(args) => list::run(client, args, json).await,
        BlobVerb::Put(args) => put::run(client, args, json).await,
        BlobVerb::Get(args) => get::run(client, args, json).await,
        BlobVerb::Stat(object) => {
            stat(client, object).await.map(|found| show(&found.description, json))
        }
        BlobVerb::Rm { object, confirm } => remove(client, object, confirm, json).await,
    };
    Ok(done.unwrap_or_else(|failed| failed.report(json)))
}

async fn remove(
    client: &NodeClient,
    object: &ObjectArgs,
    confirm: &ConfirmArgs,
    json: bool,
) -> Result<ExitCode, BlobFailure> {
    if confirm.needs_plan() {
        let bytes = match stat(client, object).await {
            Ok(found) => found.description["bytes"].as_u64(),
            Err(BlobFailure::ErrorResponse(_, error)) if error["error"] == "not_found" => None,
            Err(failure) => return Err(failure),
        };

        let store = &object.of.store;
        let key = &object.key;
        let size = bytes.map_or("no such object".to_owned(), |bytes| counted(bytes, "byte"));
        let action = format!("permanently delete {key} ({size}) from the {store} store");
        let plan = ActionPlan::new(action, json!({"store": store, "key": key, "bytes": bytes}));
        if let Some(code) = confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let removed = send_checked(client, Method::DELETE, &object.path_and_query([])).await?;
    Ok(show(&read_json(removed).await?, json))
}

fn show(value: &Value, json: bool) -> ExitCode {
    print_result(&sources::render_value(value, json))
}

impl ObjectArgs {
    /// Returns the request target of the object, with the extra query fields `more`.
    fn path_and_query<const N: usize>(&self, more: [(&str, Option<String>); N]) -> String {
        let object = with_query(
            "/v1/blob/object",
            [("store", Some(self.of.store.clone())), ("key", Some(self.key.clone()))],
        );
        let more = with_query("", more);
        match more.trim_start_matches('?') {
            "" => object,
            more => format!("{object}&{more}"),
        }
    }
}

async fn stat(client: &NodeClient, object: &ObjectArgs) -> Result<ObjectStat, BlobFailure> {
    let query = [("store", Some(object.of.store.clone())), ("key", Some(object.key.clone()))];
    let target = with_query("/v1/blob/stat", query);
    let response = send_checked(client, Method::GET, &target).await?;
    let version = response.headers().get(VERSION_HEADER).and_then(|version| version.to_str().ok());
    let version = version.map(str::to_owned);
    Ok(ObjectStat { description: read_json(response).await?, version })
}

/// Sends a request and returns the response if it is a success.
async fn send_checked(
    client: &NodeClient,
    method: Method,
    target: &str,
) -> Result<Response<Body>, BlobFailure> {
    check_status(client.send_empty(method, target, RESPONSE_TIMEOUT).await?).await
}

async fn check_status(response: Response<Body>) -> Result<Response<Body>, BlobFailure> {
    if response.status().is_success() {
        return Ok(response);
    }
    let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;
    let value = serde_json::from_slice(&body).unwrap_or_else(|_| json!({}));
    Err(BlobFailure::ErrorResponse(status, value))
}

async fn bytes(response: Response<Body>) -> Result<Bytes, BlobFailure> {
    let (_, body) = read_body(response).await.map_err(|error| error.to_string())?;
    Ok(body)
}

async fn read_json(response: Response<Body>) -> Result<Value, BlobFailure> {
    let body = bytes(response).await?;
    serde_json::from_slice(&body).map_err(|error| BlobFailure::Other(error.to_string()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ankusa_actors::ports::BlobError;

    use super::*;

    #[test]
    fn every_error_of_a_store_has_an_exit_code_of_its_own() {
        let text = String::new;
        let errors = [
            BlobError::NotFound,
            BlobError::AlreadyExists,
            BlobError::Integrity(text()),
            BlobError::Throttled { seconds: 1 },
            BlobError::Deadline,
            BlobError::BreakerOpen,
            BlobError::Forbidden(text()),
            BlobError::ClockSkew { ahead_s: 1 },
            BlobError::WrongRegion { region: text() },
            BlobError::Misconfigured(text()),
            BlobError::Transport(text()),
        ];
        assert_eq!(EXITS.map(|(word, _)| word), errors.map(|error| error.as_str()));
        assert_eq!(EXITS.iter().map(|(_, code)| code).collect::<BTreeSet<_>>().len(), 11);
    }

    #[test]
    fn a_refusal_says_what_happened_and_what_to_do() {
        let refused = |error: &str, message: Value| {
            let response = json!({"error": error, "message": message, "advice": "do this"});
            error_with_advice(StatusCode::BAD_GATEWAY, &response)
        };
        assert_eq!(refused("forbidden", json!("AccessDenied")), "forbidden: AccessDenied\ndo this");
        assert_eq!(refused("deadline", Value::Null), "deadline\ndo this");
        let other = json!({"error": "invalid_filter", "field": "key"});
        assert_eq!(
            error_with_advice(StatusCode::BAD_REQUEST, &other),
            "invalid_filter (field=key)"
        );
    }

    #[test]
    fn a_key_stays_one_field_whatever_is_in_it() {
        let of = StoreArgs { store: "claims[1]".to_owned() };
        let object = ObjectArgs { of, key: "a/b c&d=?%".to_owned() };
        let query = "/v1/blob/object?store=claims%5B1%5D&key=a%2Fb+c%26d%3D%3F%25";
        assert_eq!(object.path_and_query([]), query);
        let absent = [("if_absent", Some("true".to_owned())), ("other", None)];
        assert_eq!(object.path_and_query(absent), format!("{query}&if_absent=true"));
    }
}
