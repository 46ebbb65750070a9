//! `ankusa ctl archive`.

use std::process::ExitCode;

use ankusa_actors::model::archive::Day;
use clap::Subcommand;
use hyper::{Method, Response, StatusCode};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use reqwest::Body;
use serde_json::{Map, Value, json};

use super::super::{print_error, print_remark};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::jobs::{last_line, object, request, show};
use super::render;
use super::reply::number;
use super::time::TimeArg;
use super::untyped::with_query;

#[derive(Debug, Subcommand)]
pub(super) enum ArchiveVerb {
    /// Show the unarchived backlog, the last segment and the last error
    Status,
    /// Archive every accepted hook now, without waiting for a segment to fill
    Flush,
    /// Permanently delete this node's old segments, except those that a delivery or a replay needs
    Prune {
        /// Delete the segments that have only hooks up to this time, such as 2026-12-25 or 7d
        #[arg(long, value_name = "TIME")]
        until: TimeArg,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Rebuild catalogue rows from the segments in the object store; by default this node's segments. Exits 1 if one of
    /// those is missing or short
    Reconcile {
        /// Catalogue this node's segments instead
        #[arg(long, value_name = "NAME")]
        node: Option<String>,
        /// Catalogue the segments of every node under this key prefix, and those of the peers
        #[arg(long, conflicts_with = "node")]
        all: bool,
    },
    /// Read the archive back, check every digest and list each bad object. Exits 1 if there is one
    Verify {
        /// Check only this UTC day
        #[arg(long, value_name = "YYYY-MM-DD")]
        day: Option<Day>,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &ArchiveVerb,
    json: bool,
) -> Result<ExitCode, String> {
    match verb {
        ArchiveVerb::Status => match request(client, Method::GET, "/v1/archive", json).await? {
            Some(response) => Ok(show(object(response).await?, json)),
            None => Ok(ExitCode::FAILURE),
        },
        ArchiveVerb::Flush => {
            // The number of pending hooks is the length of the progress bar.
            let mut pending = None;
            if let Some(status) = request(client, Method::GET, "/v1/archive", false).await? {
                pending = object(status).await?.get("pending").and_then(Value::as_u64);
            }
            run_job(client, "/v1/archive/flush", pending, json, |_| {}).await
        }
        ArchiveVerb::Prune { until, confirm } => {
            let target = with_query("/v1/archive/prune", [("until", Some(until.to_string()))]);
            let plan = async || prune_plan(client, &target).await;
            if let Some(code) = confirm.check(client, json, plan).await? {
                return Ok(code);
            }
            run_job(client, &target, None, json, warn_after_prune).await
        }
        ArchiveVerb::Reconcile { node, all } => {
            let fields = [("node", node.clone()), ("all", Some(all.to_string()))];
            let target = with_query("/v1/archive/reconcile", fields);
            let warn = |report: &Map<String, Value>| warn_after_reconcile(report, node.as_deref());
            run_job(client, &target, None, json, warn).await
        }
        ArchiveVerb::Verify { day } => {
            let target =
                with_query("/v1/archive/verify", [("day", day.map(|day| day.to_string()))]);
            run_job(client, &target, None, json, |_| {}).await
        }
    }
}

/// Starts a job, [follows](follow) it, and prints its report after passing that to `warn`.
async fn run_job(
    client: &NodeClient,
    target: &str,
    pending: Option<u64>,
    json: bool,
    warn: impl FnOnce(&Map<String, Value>),
) -> Result<ExitCode, String> {
    let Some(response) = request(client, Method::POST, target, json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    let report = follow(response, pending).await?;
    warn(&report);
    Ok(finish(report, json))
}

/// Whether the job has finished, and each of these counts is 0.
fn has_found_none(report: &Map<String, Value>, counts: &[&str]) -> bool {
    report.contains_key("done") && counts.iter().all(|name| report.get(*name) == Some(&json!(0)))
}

fn warn_after_reconcile(report: &Map<String, Value>, node: Option<&str>) {
    if let Some(node) = node
        && has_found_none(report, &["catalogued", "present", "conflicts", "skipped"])
    {
        print_error(format_args!(
            "warning: the archive has no segment of the node {node:?}; its name is its intake.node_id, or else its host name"
        ));
    }
}

fn warn_after_prune(report: &Map<String, Value>) {
    if has_found_none(report, &["segments", "kept"]) {
        super::warn_of_no_effect("", "segment");
    } else if let Some(kept) = kept_segments(report) {
        print_error(format_args!(
            "warning: deliveries or replays still need {kept}; `ankusa ctl resend --outcome dead` and `dlq purge` end dead letters"
        ));
    }
}

fn kept_segments(report: &Map<String, Value>) -> Option<String> {
    match number(report, "kept") {
        0 => None,
        kept => Some(counted(kept, "segment")),
    }
}

async fn prune_plan(client: &NodeClient, target: &str) -> Result<ActionPlan, String> {
    let response = request(client, Method::POST, &format!("{target}&dry_run=true"), false).await?;
    let mut report = follow(response.ok_or("cannot count the segments")?, None).await?;
    // A last line without `done` is an error.
    if report.shift_remove("done").is_none() {
        return Err(render::error_response(StatusCode::OK, &report.into()));
    }

    let segments = counted(number(&report, "segments"), "archive segment");
    let hooks = counted(number(&report, "hooks"), "hook");
    let bytes = number(&report, "bytes");
    let mut action = format!("permanently delete {segments} of {bytes} bytes, with {hooks}");
    if let Some(kept) = kept_segments(&report) {
        action += &format!(", and keep {kept} that deliveries or replays need");
    }
    Ok(ActionPlan::new(action, report.into()))
}

/// Reads a job's progress lines, draws a bar if standard error is a terminal, and returns the last line. A flush counts
/// hooks up to `pending`; the other jobs count days.
async fn follow(
    response: Response<Body>,
    pending: Option<u64>,
) -> Result<Map<String, Value>, String> {
    let unit = if pending.is_some() { "hooks" } else { "days" };
    let position_field = if pending.is_some() { "hooks" } else { "days_done" };
    let template = format!("[{{bar:30}}] {{pos}}/{{len}} {unit}, {{msg}} {{elapsed}}");
    let style = ProgressStyle::with_template(&template).map_err(|error| error.to_string())?;
    let bar = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);

    let draw = |line: &Map<String, Value>| {
        // The jobs count their segments under different names.
        let counts = ["segments", "catalogued", "present", "conflicts", "skipped"];
        let segments: u64 = counts.iter().map(|name| number(line, name)).sum();
        bar.set_length(pending.unwrap_or_else(|| number(line, "days")));
        bar.set_position(number(line, position_field));
        bar.set_message(format!("{segments} segments"));
    };
    last_line(response, draw).await
}

/// Prints a job's last line. An error, a bad object or a skipped segment is a failure.
fn finish(mut report: Map<String, Value>, json: bool) -> ExitCode {
    let bad = report.get("bad").and_then(Value::as_array).cloned().unwrap_or_default();
    let skipped = number(&report, "skipped");
    let succeeded = report.contains_key("done") && bad.is_empty() && skipped == 0;

    if !json {
        // Print the problems separately, and leave only the counts in the report.
        let error =
            ["error", "key", "reason", "message"].map(|name| report.shift_remove_entry(name));
        let error: Map<String, Value> = error.into_iter().flatten().collect();
        if !error.is_empty() {
            print_error(render::error_response(StatusCode::OK, &error.into()));
        }
        if skipped > 0 {
            print_error(
                "some segments are unreadable; `ctl archive verify` lists them. If it lists none, they wait for the search that follows a restore or `ctl backup take-over`",
            );
        }
        for object in &bad {
            print_remark(&format!(
                "bad: {}: {}\n",
                render::cell(&object["key"]),
                render::cell(&object["reason"])
            ));
        }
        if let missing @ 1.. = number(&report, "missing") {
            print_error(format_args!(
                "the configured place of the archive lacks {} of its catalogue. Keep the originals, copy them there, and repeat this command",
                counted(missing, "segment")
            ));
        }

        // A reconcile names only the first of its `missing` segments.
        if report.contains_key("missing") {
            report.shift_remove("bad");
        }
        report.retain(|name, _| name != "done" && name != "days_done");
        report.entry("bad").and_modify(|list| *list = bad.len().into());
    }

    let printed = show(report, json);
    if succeeded { printed } else { ExitCode::FAILURE }
}
