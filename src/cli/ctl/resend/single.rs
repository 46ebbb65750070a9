//! `ankusa ctl resend ID`.

use std::process::ExitCode;

use ankusa_actors::api::quarantine::QuarantineQuery;
use ankusa_actors::api::replays::{ResendHook, ResendQuery};
use ankusa_actors::api::{ApiError, HookPath};
use ankusa_actors::model::replay::SkipReason;
use ankusa_actors::replay::{ResendReport, SinkResult};
use serde_json::json;

use super::{ResendArgs, find_quarantined, warn_of_pause};
use crate::cli::ctl::call::{ApiCall, JOB_TIMEOUT};
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::ActionPlan;
use crate::cli::ctl::error::{ClientError, CtlError};
use crate::cli::ctl::render::printable;
use crate::cli::ctl::search::{Unidentified, identify};
use crate::cli::{print_remark, print_result};

/// The reasons for sending nothing to a sink that are no failure.
const HARMLESS_REASONS: [&str; 3] = ["already_sent", "delivered", "filtered"];

/// The reason that a dead letter is not queued again, and the remedy.
const STRANDED: &str = "the sink is disabled or gone. Enable it, or if it was renamed, add --to-sink with its new name";

const QUARANTINED: &str = "quarantined";

enum ResendFailure {
    Client(ClientError),
    Unidentified(Unidentified),
    /// The id of a hook in the quarantine.
    Quarantined(String),
}

impl ResendFailure {
    fn is_not_found(&self) -> bool {
        match self {
            Self::Client(error) => {
                matches!(
                    error.api(),
                    Some(ApiError::HookNotFound { .. } | ApiError::InvalidId { .. })
                )
            }
            Self::Unidentified(why) => matches!(why, Unidentified::HookNotFound { .. }),
            Self::Quarantined(_) => false,
        }
    }

    /// Reduces an error that explains itself to its message. With `json`, it is also printed as a node would send it.
    fn report(self, json: bool) -> CtlError {
        let (error, message) = match self {
            Self::Client(error) => match error.api() {
                Some(
                    api @ (ApiError::HookNotFound { message: Some(message), .. }
                    | ApiError::NotRedeliverable { message, .. }),
                ) => (json!(api), printable(message)),
                Some(_) | None => return error.into(),
            },
            Self::Unidentified(why) => {
                let (Unidentified::HookNotFound { message }
                | Unidentified::AmbiguousId { message }) = &why;
                (json!(why), message.clone())
            }
            Self::Quarantined(id) => {
                let message = format!(
                    "the hook failed verification, and is in the quarantine. Correct the cause that `ankusa ctl quarantine list` \
                     shows, and run: ankusa ctl quarantine release --id {}",
                    printable(&id)
                );
                let reason = QUARANTINED.to_owned();
                (json!(ApiError::NotRedeliverable { reason, message: message.clone() }), message)
            }
        };
        if json {
            print_remark(&format!("{error}\n"));
        }
        message.into()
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
        let query = ResendQuery {
            sink: self.sink.clone(),
            to_sink: self.args.to_sink.clone(),
            undelivered_only,
            searched_at: plan.map(|plan| plan.searched_at),
            dry_run: plan.is_none(),
        };
        let call = ApiCall::<ResendHook>::at(&HookPath::new(id)).query(&query).timeout(JOB_TIMEOUT);
        call.fetch(node).await.map(|report| report.into_typed()).map_err(|error| {
            match error.api() {
                Some(ApiError::NotRedeliverable { reason, .. }) if reason == QUARANTINED => {
                    ResendFailure::Quarantined(id.to_owned())
                }
                Some(_) | None => ResendFailure::Client(error),
            }
        })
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
                let message = "no node has this hook".to_owned();
                Err(failure
                    .unwrap_or(ResendFailure::Unidentified(Unidentified::HookNotFound { message })))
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
            Err(why) => ResendFailure::Unidentified(why),
        };

        let query =
            QuarantineQuery { key: Some(typed_id.to_owned()), ..QuarantineQuery::default() };
        for node in nodes.iter().filter(|_| failure.is_not_found()) {
            if let Some(id) = find_quarantined(node, &query).await {
                return Err(ResendFailure::Quarantined(id));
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
) -> Result<ExitCode, CtlError> {
    let failed = |failure: ResendFailure| failure.report(json);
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
