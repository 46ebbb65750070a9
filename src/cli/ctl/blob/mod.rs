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

use ankusa_actors::api::blob::{DeleteObject, ObjectQuery, StatObject, StoredObject};
use ankusa_actors::api::{ApiError, BlobFailure};
use clap::{Args, Subcommand};
use hyper::{Response, StatusCode};
use reqwest::Body;
use serde_json::json;

use super::super::http::read_body;
use super::super::{print_error, print_remark};
use super::call::ApiCall;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::{ClientError, CtlError};
use super::render::OutputShape;
use super::reply::Reply;
use super::with_newline;

/// The timeout for the start of a response. It is long because the node enforces the store's configured deadline.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(86_400);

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

impl ObjectArgs {
    fn query(&self) -> ObjectQuery {
        ObjectQuery { store: self.of.store.clone(), key: self.key.clone() }
    }

    fn stat(&self) -> ApiCall<StatObject> {
        ApiCall::new().query(&self.query()).timeout(RESPONSE_TIMEOUT)
    }
}

/// Runs the subcommand, and prints its result or its error.
pub(super) async fn run(client: &NodeClient, verb: &BlobVerb, json: bool) -> ExitCode {
    let result = match verb {
        BlobVerb::Ls(args) => list::run(client, args, json).await,
        BlobVerb::Put(args) => put::run(client, args, json).await,
        BlobVerb::Get(args) => get::run(client, args, json).await,
        BlobVerb::Stat(object) => object.stat().show(client, OutputShape::Facts, json).await,
        BlobVerb::Rm { object, confirm } => remove(client, object, confirm, json).await,
    };
    result.unwrap_or_else(|error| report(&error, json))
}

async fn remove(
    client: &NodeClient,
    object: &ObjectArgs,
    confirm: &ConfirmArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if confirm.needs_plan() {
        let bytes = match object.stat().fetch(client).await {
            Ok(found) => Some(found.bytes),
            Err(error) if matches!(error.api(), Some(ApiError::NotFound { .. })) => None,
            Err(error) => return Err(error.into()),
        };

        let ObjectQuery { store, key } = object.query();
        let size = bytes.map_or("no such object".to_owned(), |bytes| counted(bytes, "byte"));
        let action = format!("permanently delete {key} ({size}) from the {store} store");
        let plan = ActionPlan::new(action, json!({"store": store, "key": key, "bytes": bytes}));
        if let Some(code) = confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let call = ApiCall::<DeleteObject>::new().query(&object.query()).timeout(RESPONSE_TIMEOUT);
    call.show(client, OutputShape::Facts, json).await
}

async fn read_description(response: Response<Body>) -> Result<Reply<StoredObject>, ClientError> {
    let (_, body) = read_body(response).await?;
    Ok(serde_json::from_slice(&body)?)
}

/// Prints the error, with its advice if it is one of the object store, and returns the exit code.
fn report(error: &CtlError, json: bool) -> ExitCode {
    let CtlError::Client(ClientError::Rejected { status, body, .. }) = error else {
        return super::report(error, json);
    };

    if let Some(rejection) = error.api()
        && let Some((exit_code, BlobFailure { message, advice })) = store_failure(rejection)
    {
        if json {
            print_remark(&with_newline(&String::from_utf8_lossy(body)));
        }
        let message = message.as_ref().map(|message| format!(": {message}")).unwrap_or_default();
        print_error(format_args!("{}{message}\n{advice}", rejection.code()));
        return exit_code.into();
    }

    let failed = super::report(error, json);
    if *status == StatusCode::BAD_REQUEST { EXIT_INVALID_REQUEST.into() } else { failed }
}

/// Returns the exit code and the details of an error of the object store.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other errors are the node's own")]
fn store_failure(error: &ApiError) -> Option<(u8, &BlobFailure)> {
    Some(match error {
        ApiError::NotFound { failure: Some(failure) } => (10, failure),
        ApiError::AlreadyExists(failure) => (11, failure),
        ApiError::Integrity(failure) => (12, failure),
        ApiError::Throttled { failure, .. } => (13, failure),
        ApiError::Deadline(failure) => (14, failure),
        ApiError::BreakerOpen(failure) => (15, failure),
        ApiError::AccessDenied(failure) => (16, failure),
        ApiError::ClockSkew(failure) => (17, failure),
        ApiError::WrongRegion(failure) => (18, failure),
        ApiError::Misconfigured(failure) => (19, failure),
        ApiError::Transport(failure) => (20, failure),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn every_error_of_a_store_has_its_documented_exit_code() {
        let names = "not_found already_exists integrity throttled deadline breaker_open access_denied clock_skew wrong_region \
                     misconfigured transport";
        for (name, expected) in names.split(' ').zip(10..) {
            let body = json!({"error": name, "message": null, "advice": "do this"});
            let error = serde_json::from_value(body).unwrap();
            assert_eq!(store_failure(&error).map(|(code, _)| code), Some(expected), "{name}");
        }
    }
}
