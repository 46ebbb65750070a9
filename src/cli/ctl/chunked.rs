//! `ankusa ctl purge` and `ctl dlq replay`: repeat a request until no rows remain, and report progress.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use serde_json::{Map, Value, json};

use super::super::http::{ask, whole};
use super::super::{complain, print};
use super::verbs::{Shape, Verb};
use super::{ended, render, socket};

/// The names under which an operation reports its processed rows.
#[derive(Clone, Copy)]
pub(super) struct Work {
    /// The response field that holds the row counts, by kind.
    counts: &'static str,
    /// The verb used in progress and error messages.
    done: &'static str,
}

pub(super) const PURGE: Work = Work { counts: "purged", done: "removed" };
pub(super) const REPLAY: Work = Work { counts: "replayed", done: "handled" };

/// Runs the operation to completion and prints the last response with the total counts. `target` builds the request that
/// continues at a cursor. An error includes the number of rows already processed: that work is not undone, and rerunning
/// the command does the rest.
pub(super) async fn run(
    path: &Path,
    verb: &Verb,
    Work { counts, done }: Work,
    target: impl Fn(Option<&str>) -> String,
    json: bool,
) -> Result<ExitCode, String> {
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    let mut cursor: Option<String> = None;
    loop {
        let answer = call(path, verb, &target(cursor.as_deref())).await;
        let mut answer = answer.map_err(|why| match sums.values().sum::<u64>() {
            0 => why,
            total => format!("{why}; {total} rows were {done} before"),
        })?;
        for (kind, rows) in answer.get(counts).and_then(Value::as_object).into_iter().flatten() {
            *sums.entry(kind.clone()).or_default() += rows.as_u64().unwrap_or(0);
        }
        let next = answer.shift_remove("next_cursor");
        cursor = next.as_ref().and_then(Value::as_str).map(str::to_owned);
        if cursor.is_none() {
            answer.insert(counts.to_owned(), json!(sums));
            let told = Value::Object(answer);
            let text =
                if json { ended(&told.to_string()) } else { render::answer(Shape::Facts, &told) };
            return Ok(print(&text));
        }
        let so_far: Vec<String> =
            sums.iter().map(|(kind, rows)| format!("{rows} {kind}")).collect();
        complain(format_args!("{done} so far: {}", so_far.join(", ")));
    }
}

/// Sends one request and returns the response object or an error message.
pub(super) async fn call(
    path: &Path,
    verb: &Verb,
    target: &str,
) -> Result<Map<String, Value>, String> {
    let connection = socket::connect(path).await?;
    let asked = ask(connection, verb.method(), target, verb.limit()).await;
    let (status, body) = whole(asked.map_err(|error| error.to_string())?)
        .await
        .map_err(|error| error.to_string())?;
    if !status.is_success() {
        return Err(render::refusal(status, &serde_json::from_slice(&body).unwrap_or_default()));
    }
    serde_json::from_slice(&body).map_err(|error| format!("cannot read the node's answer: {error}"))
}
