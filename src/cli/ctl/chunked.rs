//! `ankusa ctl purge` and `ctl dlq replay`: one call after the other until nothing is left, and how far it has come.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use serde_json::{Map, Value, json};

use super::super::http::{ask, whole};
use super::super::{complain, print};
use super::verbs::{Shape, Verb};
use super::{ended, render, socket};

/// What a work calls the rows it has been through.
#[derive(Clone, Copy)]
pub(super) struct Work {
    /// The member of an answer that counts them, by kind.
    counts: &'static str,
    /// For a person.
    done: &'static str,
}

pub(super) const PURGE: Work = Work { counts: "purged", done: "removed" };
pub(super) const REPLAY: Work = Work { counts: "replayed", done: "handled" };

/// Runs it to its end, and tells the last answer with the counts of all; `target` is the call that goes on at a cursor.
/// What was done until something went wrong is told too: it stays done, and the same command goes on.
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

/// One call: what the node says, or why it would not.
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
