//! `ankusa ctl purge` and `ctl dlq replay`: repeat a request until no rows remain, and report progress.

use std::collections::BTreeMap;
use std::process::ExitCode;

use serde_json::{Map, Value, json};

use super::super::print_error;
use super::client::NodeClient;
use super::confirm::counted;
use super::jobs::show;
use super::untyped::UntypedCall;
use super::warn_of_no_effect;

/// The names under which an operation reports its processed rows.
#[derive(Clone, Copy)]
pub(super) struct ChunkedOperation {
    /// The response field that holds the row counts, by kind.
    counts: &'static str,
    /// The verb used in progress and error messages.
    done: &'static str,
    /// The noun for one row.
    row: &'static str,
}

pub(super) const PURGE: ChunkedOperation =
    ChunkedOperation { counts: "purged", done: "removed", row: "delivery" };
pub(super) const REPLAY: ChunkedOperation =
    ChunkedOperation { counts: "replayed", done: "handled", row: "dead letter" };

/// Runs the operation and prints its [`totals`].
pub(super) async fn run(
    client: &NodeClient,
    operation: ChunkedOperation,
    target: impl Fn(Option<String>) -> String,
    json: bool,
) -> Result<ExitCode, String> {
    Ok(show(totals(client, operation, target, "").await?, json))
}

/// Runs the operation to completion and returns the last response with the total counts. Progress lines start with `label`.
/// `target` builds the request that continues at a cursor.
///
/// An error includes the number of rows already processed: that work is not undone, and rerunning the command does the rest.
pub(super) async fn totals(
    client: &NodeClient,
    operation: ChunkedOperation,
    target: impl Fn(Option<String>) -> String,
    label: &str,
) -> Result<Map<String, Value>, String> {
    let ChunkedOperation { counts, done, row } = operation;
    let mut sums: BTreeMap<String, u64> = BTreeMap::new();
    let mut cursor: Option<String> = None;
    loop {
        let response = UntypedCall::post(target(cursor)).object(client).await;
        let mut response = response.map_err(|why| match sums.values().sum::<u64>() {
            0 => why,
            total => format!("{why}; {total} rows were {done} before"),
        })?;
        for (kind, rows) in response.get(counts).and_then(Value::as_object).into_iter().flatten() {
            *sums.entry(kind.clone()).or_default() += rows.as_u64().unwrap_or(0);
        }

        let next = response.shift_remove("next_cursor");
        cursor = next.as_ref().and_then(Value::as_str).map(str::to_owned);
        if cursor.is_none() {
            warn_of_totals(&sums, row, label);
            response.insert(counts.to_owned(), json!(sums));
            return Ok(response);
        }

        let so_far: Vec<String> =
            sums.iter().map(|(kind, rows)| format!("{rows} {kind}")).collect();
        print_error(format_args!("{label}{done} so far: {}", so_far.join(", ")));
    }
}

/// Warns if the operation found no row, came too late for some, or skipped some. `row` is the noun for one.
fn warn_of_totals(sums: &BTreeMap<String, u64>, row: &str, label: &str) {
    if sums.values().max() == Some(&0) {
        warn_of_no_effect(label, row);
    }
    if let Some(inflight @ 1..) = sums.get("inflight").copied() {
        print_error(format_args!(
            "warning: {label}{inflight} in flight may still have reached the sink"
        ));
    }
    if let Some(skipped @ 1..) = sums.get("skipped").copied() {
        print_error(format_args!(
            "warning: {label}skipped {}: unreadable, or with --sink, of a sink that was renamed or removed, \
             or of the sink `*`, which needs a replay without --sink; \
             see `ankusa ctl dlq list`",
            counted(skipped, row)
        ));
    }
}
