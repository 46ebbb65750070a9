//! `ankusa ctl resend ID`.

use std::process::ExitCode;

use ankusa_actors::model::replay::SkipReason;
use ankusa_actors::replay::{ResendReport, SinkResult};
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::{ResendArgs, warn_of_pause};
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::ActionPlan;
use crate::cli::ctl::jobs::{JOB_TIMEOUT, object};
use crate::cli::ctl::named::look_up;
use crate::cli::ctl::render::{cell, error_response, printable};
use crate::cli::ctl::reply::{self, elements};
use crate::cli::ctl::search::identify;
use crate::cli::ctl::untyped::{in_path, with_query};
use crate::cli::{print_remark, print_result};

/// The reasons for sending nothing to a sink that are no failure.
const HARMLESS_REASONS: [&str; 3] = ["already_sent", "delivered", "filtered"];

/// The reason that a dead letter is not queued again, and the remedy.
const STRANDED: &str = "the sink is disabled or gone. Enable it, or if it was renamed, add --to-sink with its new name";

/// An error, in the form of a node's response.
struct ResendFailure(Value);

impl ResendFailure {
    fn of_text(text: String) -> Self {
        Self(json!({"error": "request_failed", "message": text}))
    }

    fn is_not_found(&self) -> bool {
        self.0["error"] == "hook_not_found" || self.0["error"] == "invalid_id"
    }

    fn quarantined(id: &str) -> Self {
        let message = format!(
            "the hook failed verification, and is in the quarantine. Correct the cause that `ankusa ctl quarantine list` shows, \
             and run: ankusa ctl quarantine release --id {id}"
        );
        Self(json!({"error": "not_redeliverable", "reason": "quarantined", "message": message}))
    }

    fn text(&self) -> String {
        match (self.0["error"].as_str(), self.0["message"].as_str()) {
            (Some("request_failed" | "hook_not_found" | "ambiguous_id"), Some(text)) => {
                text.to_owned()
            }
            (Some("not_redeliverable"), Some(text)) => printable(text),
            _other => error_response(StatusCode::OK, &self.0),
        }
    }
}

/// The parameters that the plan and the real request share.
struct HookRequest<'a> {
    args: &'a ResendArgs,
    sink: Option<String>,
}

impl HookRequest<'_> {
    /// Without a `plan`, this is the dry run.
    async fn post(
        &self,
        node: &NodeClient,
        id: &str,
        plan: Option<&ResendReport>,
    ) -> Result<ResendReport, ResendFailure> {
        // A repeat is sent only if the plan has shown one.
        let undelivered_only = self.args.undelivered || plan.is_some_and(|plan| !has_repeat(plan));
        let query = [
            ("sink", self.sink.clone()),
            ("to_sink", self.args.to_sink.clone()),
            ("undelivered_only", Some(undelivered_only.to_string())),
            ("searched_at", plan.map(|plan| plan.searched_at.to_string())),
            ("dry_run", Some(plan.is_none().to_string())),
        ];
        let target = with_query(&format!("/v1/hooks/{}/resend", in_path(id)), query);
        let response = node.send_empty(Method::POST, &target, JOB_TIMEOUT).await;
        let response = response.map_err(ResendFailure::of_text)?;

        let is_success = response.status().is_success();
        let body = Value::Object(object(response).await.map_err(ResendFailure::of_text)?);
        if is_success {
            reply::read(&body).map_err(ResendFailure::of_text)
        } else if body["reason"] == "quarantined" {
            Err(ResendFailure::quarantined(&printable(id)))
        } else {
            Err(ResendFailure(body))
        }
    }

    /// Returns the plan of the node that has the hook's deliveries. Any other node could only repeat it from the archive.
    async fn best_plan<'n>(
        &self,
        nodes: &'n [NodeClient],
        id: &str,
    ) -> Result<(&'n NodeClient, ResendReport), ResendFailure> {
        let mut repeat = None;
        let mut failure = None::<ResendFailure>;
        for node in nodes {
            match self.post(node, id, None).await {
                Ok(plan) if plan.sinks.iter().all(|sink| sink.repeats) => {
                    repeat = Some((node, plan))
                }
                Ok(plan) => return Ok((node, plan)),
                Err(new) => failure = failure.filter(|old| !old.is_not_found()).or(Some(new)),
            }
        }

        // A node that has failed may have a waiting delivery.
        match (repeat, failure) {
            (Some(repeat), failure) if failure.as_ref().is_none_or(ResendFailure::is_not_found) => {
                Ok(repeat)
            }
            (_, failure) => {
                Err(failure.unwrap_or(ResendFailure(json!({"error": "hook_not_found"}))))
            }
        }
    }

    /// Tries `typed_id` as a hook id, then as any other kind of id, and then as an event id in the quarantine.
    async fn plan<'n>(
        &self,
        nodes: &'n [NodeClient],
        typed_id: &str,
    ) -> Result<(&'n NodeClient, ResendReport), ResendFailure> {
        let not_found = match self.best_plan(nodes, typed_id).await {
            Err(failure) if failure.is_not_found() => failure,
            result => return result,
        };
        let failure = match identify(nodes, typed_id, true).await {
            Ok(Some(id)) => return self.best_plan(nodes, &id).await,
            Ok(None) => not_found,
            Err(why) => ResendFailure(json!(why)),
        };

        for node in nodes.iter().filter(|_| failure.is_not_found()) {
            let target = with_query("/v1/quarantine", [("key", Some(typed_id.to_owned()))]);
            let listed = look_up(node, target).await.unwrap_or_default();
            if let Some(entry) = elements(&listed["entries"]).next() {
                return Err(ResendFailure::quarantined(&cell(&entry["id"])));
            }
        }
        Err(failure)
    }

    fn result_text(&self, report: &ResendReport) -> String {
        if report.sinks.is_empty() {
            return "Nothing is sent, because the hook's source has no sinks.\n".to_owned();
        }

        // If the request names no sink, only the dead letter of a sink that is disabled or gone has this reason.
        let names_sink = self.sink.is_some() || self.args.to_sink.is_some();
        let is_stranded = |result: &SinkResult| {
            !names_sink && result.reason.as_deref() == Some(SkipReason::NoSink.as_str())
        };
        let stranded = report.sinks.iter().find(|result| is_stranded(result));

        // That dead letter keeps the other sinks from getting a copy. Their own reasons would mislead after a rename.
        let line = |result: &SinkResult| {
            let why = match (stranded, result.reason.as_deref()) {
                _ if is_stranded(result) => STRANDED.to_owned(),
                (Some(stranded), Some("delivered" | "filtered")) => {
                    format!("the hook's dead letter belongs to {}", stranded.sink)
                }
                _other => return sink_line(result),
            };
            printable(&format!("{}: nothing is sent, because {why}", result.sink))
        };

        let mut lines: Vec<_> = report.sinks.iter().map(line).collect();
        lines.push(format!("For the result, run: ankusa ctl hook {}\n", printable(&report.id)));
        lines.join("\n")
    }
}

fn has_repeat(report: &ResendReport) -> bool {
    report.sinks.iter().any(|sink| sink.repeats)
}

/// Exits 1 if the hook is not on its way to a sink that should get it.
pub(super) async fn run(
    nodes: &[NodeClient],
    args: &ResendArgs,
    typed_id: &str,
    sink: Option<String>,
    json: bool,
) -> Result<ExitCode, String> {
    let failed = |failure: ResendFailure| {
        if json {
            print_remark(&format!("{}\n", failure.0));
        }
        failure.text()
    };

    let request = HookRequest { args, sink };
    let (node, plan) = request.plan(nodes, typed_id).await.map_err(failed)?;
    if (args.confirm.is_dry_run() || (has_repeat(&plan) && args.confirm.needs_plan()))
        && let Some(code) = args.confirm.decide(node, json, question(&plan))
    {
        return Ok(code);
    }

    let report = request.post(node, &plan.id, Some(&plan)).await.map_err(failed)?;
    let text = if json { format!("{}\n", json!(report)) } else { request.result_text(&report) };
    let printed = print_result(&text);

    let is_harmless = |reason: &str| HARMLESS_REASONS.contains(&reason);
    let has_failed =
        report.sinks.iter().any(|sink| !sink.reason.as_deref().is_none_or(is_harmless));
    let is_filtered = report.sinks.iter().all(|sink| sink.reason.as_deref() == Some("filtered"));
    let is_paused = report.sinks.iter().any(|sink| sink.paused);
    if is_paused {
        warn_of_pause();
    }
    Ok(if has_failed || is_filtered || is_paused { ExitCode::FAILURE } else { printed })
}

fn question(plan: &ResendReport) -> ActionPlan {
    let sinks: Vec<_> = plan.sinks.iter().map(sink_line).collect();
    ActionPlan::new(format!("resend the hook {} ({})", plan.id, sinks.join("; ")), json!(plan))
}

fn sink_line(result: &SinkResult) -> String {
    let SinkResult { sink, message, reason, .. } = result;
    let nothing = if reason.is_some() { "nothing is sent, because " } else { "" };
    printable(&format!("{sink}: {nothing}{message}"))
}
