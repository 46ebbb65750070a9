//! `ankusa ctl hook` and `ankusa ctl archive`.

use std::fmt::Write;
use std::process::ExitCode;

use ankusa_actors::model::archive::Day;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use http_body_util::BodyExt;
use hyper::{Method, Response, StatusCode};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use reqwest::Body;
use serde_json::{Map, Value, json};

use super::super::{print_error, print_remark, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::export::line_options;
use super::jobs::{JOB_TIMEOUT, last_line, object, request, show, successful};
use super::render;
use super::render::OutputShape;
use super::reply::{elements, number};
use super::search::identify;
use super::time::TimeArg;
use super::untyped::{in_path, stream, with_query};

/// The facts that `ctl hook` prints first, in this order.
const LEADING_FACTS: [&str; 7] =
    ["outcome", "event_type", "event_id", "source_id", "received_at", "verification", "id"];

#[derive(Clone, Debug, Args)]
pub(super) struct HookArgs {
    /// The id returned when the hook was accepted. With history, also a short id, an event id or an idempotency key
    id: String,
    /// Print the exact bytes of the body and nothing else
    #[arg(long)]
    pub(super) body: bool,
    /// Print the hook as JSON with its body, for `ankusa send` and `ankusa check-config --hook`
    #[arg(long, conflicts_with_all = ["body", "redeliver"])]
    pub(super) with_body: bool,
    /// Do not mask signatures, tokens and a secret source id. Whoever reads the output can then send hooks
    #[arg(long, conflicts_with_all = ["body", "redeliver"])]
    with_credentials: bool,
    /// Send the hook again, to the current sinks of its source
    #[arg(long, conflicts_with = "body")]
    pub(super) redeliver: bool,
    /// With --redeliver, send it only to this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", requires = "redeliver")]
    sink: Option<String>,
    /// Search every local hook and every segment of the id's day. Needed only after the clock stepped back
    #[arg(long)]
    all_local: bool,
}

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

impl HookArgs {
    /// Returns the request target of the hook, or of a `part` such as `/body`.
    pub(super) fn target(&self, part: &str) -> String {
        let path = format!("/v1/hooks/{}{part}", in_path(&self.id));
        let all_local = self.all_local.then(|| "true".to_owned());
        let sink = if part == "/redeliver" { self.sink.clone() } else { None };
        let with_credentials =
            (self.with_credentials && part.is_empty()).then(|| "true".to_owned());
        with_query(
            &path,
            [("all_local", all_local), ("sink", sink), ("with_credentials", with_credentials)],
        )
    }

    /// Returns these arguments with a hook id, if the given id is of another kind and names one hook.
    pub(super) async fn identified(
        &self,
        nodes: &[NodeClient],
        json: bool,
    ) -> Result<Option<Self>, String> {
        let id = identify(nodes, &self.id, self.redeliver).await;
        let id = id.map_err(|why| why.report(json && !self.body))?;
        Ok(id.map(|id| Self { id, ..self.clone() }))
    }

    async fn send(&self, client: &NodeClient) -> Result<Response<Body>, String> {
        let (method, target) = if self.redeliver {
            (Method::POST, self.target("/redeliver"))
        } else if self.body {
            (Method::GET, self.target("/body"))
        } else if self.with_body {
            (Method::GET, line_options::of_one_hook(&self.target("")))
        } else {
            (Method::GET, self.target(""))
        };
        client.send_empty(method, &target, JOB_TIMEOUT).await
    }
}

pub(super) async fn hook(
    client: &NodeClient,
    args: &HookArgs,
    json: bool,
) -> Result<ExitCode, String> {
    // Try the id as a hook id first, and then as any other kind of id.
    let mut args = args.clone();
    let mut response = args.send(client).await?;
    if [StatusCode::BAD_REQUEST, StatusCode::NOT_FOUND].contains(&response.status())
        && let Some(identified) = args.identified(std::slice::from_ref(client), json).await?
    {
        args = identified;
        response = args.send(client).await?;
    }

    // With --body, standard output carries only the body, also after an error.
    let Some(response) = successful(response, json && !args.body).await? else {
        return Ok(ExitCode::FAILURE);
    };
    if args.body {
        return stream(response).await.map_err(|error| error.to_string());
    }

    let hook = object(response).await?;
    if args.with_body {
        show_with_body(client, &args, hook, json).await
    } else if json || args.redeliver {
        Ok(show(hook, json))
    } else {
        Ok(print_result(&hook_text(hook)))
    }
}

/// Fetches the body of `hook`, and prints both as JSON. `json` affects only an error.
async fn show_with_body(
    client: &NodeClient,
    args: &HookArgs,
    mut hook: Map<String, Value>,
    json: bool,
) -> Result<ExitCode, String> {
    let Some(response) = request(client, Method::GET, &args.target("/body"), json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    let body = response.into_body().collect().await.map_err(|error| error.to_string())?;

    let (key, body) = match String::from_utf8(body.to_bytes().into()) {
        Ok(text) => ("body", text),
        Err(binary) => ("body_base64", STANDARD.encode(binary.as_bytes())),
    };
    hook.insert(key.to_owned(), body.into());
    Ok(show(hook, true))
}

/// Formats what happened to a hook and its deliveries, followed by its other facts and its headers.
pub(super) fn hook_text(mut hook: Map<String, Value>) -> String {
    let headers = hook.shift_remove("headers").unwrap_or_default();
    let deliveries = hook.shift_remove("deliveries").unwrap_or_default();
    let mut history = hook.shift_remove("history").unwrap_or_default();
    let masked = hook.shift_remove("masked").unwrap_or_default();
    explain_skips(&mut history);
    if let Some(key) = hook.get("dedupe_key").filter(|key| !key.is_null()) {
        hook.insert("event_id".to_owned(), super::search::provider_event_id(key));
    }
    for name in ["idempotency_key", "outcome"] {
        if let Some(value) = history.get(name) {
            hook.insert(name.to_owned(), value.clone());
        }
    }

    let leading: Map<String, Value> =
        LEADING_FACTS.into_iter().filter_map(|name| hook.shift_remove_entry(name)).collect();
    let mut text = render::response(OutputShape::Facts, &leading.into()) + "\n";
    text += &super::deliveries::of_hook(&deliveries, &history);
    text += &(render::response(OutputShape::Facts, &hook.into()) + "\n");
    for header in elements(&headers) {
        let _ =
            writeln!(text, "{}: {}", render::cell(&header["name"]), render::cell(&header["value"]));
    }

    let masked: Vec<_> = elements(&masked).map(render::cell).collect();
    if !masked.is_empty() {
        let _ = writeln!(text, "\nMasked without --with-credentials: {}", masked.join(", "));
    }
    text
}

/// Replaces the mark of each skipped delivery that no resend has followed by its meaning.
fn explain_skips(history: &mut Value) {
    let Some(Value::Array(deliveries)) = history.get_mut("deliveries") else { return };
    for delivery in deliveries.iter_mut().filter(|delivery| delivery["skipped"] == true) {
        delivery["skipped"] = json!(
            "another copy of the store has made these attempts; if the worker lacks the hook, resend it"
        );
    }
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
