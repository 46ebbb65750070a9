//! `ankusa ctl resend` with the options of a search: starts a job, and waits until it has queued every hook.

use std::process::ExitCode;
use std::slice::from_ref;

use ankusa_actors::api::TimeRange;
use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::api::quarantine::{QuarantineFilter, QuarantineQuery};
use ankusa_actors::api::replays::{CreateReplay, CreateReplayQuery, Replay};
use ankusa_actors::history::Outcome;
use ankusa_actors::model::replay::{JobKind, JobRequest, JobStatus, NumberOrText, SkipReason};
use ankusa_actors::replay::{ResendPlan, StillWaiting};
use serde::Serialize;
use serde_json::json;

use super::{ResendArgs, find_quarantined, warn_of_pause};
use crate::cli::ctl::call::{ApiCall, JOB_TIMEOUT};
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::{ActionPlan, counted};
use crate::cli::ctl::error::CtlError;
use crate::cli::ctl::node_results::NodeResults;
use crate::cli::ctl::render::printable;
use crate::cli::ctl::reply::Reply;
use crate::cli::ctl::{other_nodes, replays};
use crate::cli::{print_error, print_result};

/// The reasons for which a sink lacks a hook until somebody acts.
const HELD_REASONS: [&str; 3] = ["paused", "waits_for_other_sink", "filter"];

/// The result on one of several nodes.
#[derive(Serialize)]
#[serde(untagged)]
enum NodeResend {
    Started(Box<Reply<Replay>>),
    NoMatch(Box<ResendPlan>),
}

fn request(args: &ResendArgs, criteria: &HookCriteria) -> JobRequest {
    JobRequest {
        to_sink: args.to_sink.clone(),
        undelivered_only: Some(args.undelivered),
        skipped: Some(args.skipped),
        rate: args.rate,
        ..replays::job_of_search(JobKind::Resend, criteria)
    }
}

async fn plan(
    node: &NodeClient,
    args: &ResendArgs,
    criteria: &HookCriteria,
) -> Result<ResendPlan, CtlError> {
    let call = ApiCall::<CreateReplay>::new().query(&CreateReplayQuery { dry_run: true });
    let planned = call.body(&request(args, criteria)).timeout(JOB_TIMEOUT).fetch(node).await?;
    let plan = planned.into_typed().into_plan().ok_or("the node has returned no plan")?;
    if args.id.is_some() && plan.matched > 1 {
        return Err(format!(
            "ambiguous_id: {} hooks match; `ankusa ctl search` lists them, and --key resends them all",
            plan.matched
        ).into());
    }
    Ok(plan)
}

/// A search does not list quarantined hooks, but the worker lacks them too.
async fn report_quarantined(node: &NodeClient, criteria: &HookCriteria) {
    let HookCriteria { time, source_id, key, sink, .. } = criteria.clone();
    let shared = HookCriteria { time, source_id, key, sink, ..HookCriteria::default() };
    if shared != *criteria {
        return;
    }

    let TimeRange { since, until } = shared.time;
    let filter = QuarantineFilter { source_id: shared.source_id, since, until };
    let query = QuarantineQuery { filter, key: shared.key, limit: None };
    if find_quarantined(node, &query).await.is_some() {
        print_error(
            "warning: quarantined hooks match too, and are not sent. Correct the cause that `ankusa ctl quarantine list` shows, \
             and run: ankusa ctl quarantine release",
        );
    }
}

/// `pending` and `retrying` each select a part of the waiting hooks. Reports the other part, if it will not be delivered soon. Returns
/// whether a pause holds it.
async fn report_other_waiting(
    node: &NodeClient,
    args: &ResendArgs,
    criteria: &HookCriteria,
) -> bool {
    let other = match criteria.outcome {
        Some(Outcome::Pending) => Outcome::Retrying,
        Some(Outcome::Retrying) => Outcome::Pending,
        Some(_) | None => return false,
    };
    let criteria = HookCriteria { outcome: Some(other), ..criteria.clone() };
    let Ok(waiting) = plan(node, args, &criteria).await else { return false };

    if other == Outcome::Retrying && waiting.matched > 0 {
        print_error(
            "note: hooks whose attempts have failed are not pending; --outcome retrying attempts them now",
        );
    }
    waiting.paused
}

/// Starts the job of a plan. It sends no hook that has arrived since.
async fn start(
    node: &NodeClient,
    args: &ResendArgs,
    criteria: &HookCriteria,
    plan: &ResendPlan,
) -> Result<Reply<Replay>, CtlError> {
    let request = JobRequest {
        until: plan.until.map(NumberOrText::Number),
        searched_at: Some(plan.searched_at),
        ..request(args, criteria)
    };
    replays::create(node, &request).await
}

fn question(plan: &ResendPlan) -> ActionPlan {
    let ResendPlan { retried, replay, copy, repeats, .. } = *plan;
    let at_least = if plan.more { "at least " } else { "" };
    let mut action = format!(
        "retry {} now, replay the dead letters of {}, and send copies of {}, out of {at_least}{}",
        waiting_deliveries(retried),
        counted(replay, "hook"),
        counted(copy, "hook"),
        counted(plan.matched, "matching hook")
    );
    if repeats > 0 {
        action += &format!(
            " (a sink has, or may have, {repeats} of them; --undelivered leaves those out)"
        );
    }
    let skipped: Vec<_> =
        plan.skipped_by.iter().map(|(reason, hooks)| format!("{hooks} {reason}")).collect();
    if !skipped.is_empty() {
        action += &format!(" (hooks left out: {})", printable(&skipped.join(", ")));
    }
    if let Some(causes) = waiting_text(plan.still_waiting) {
        action += &format!(" (still waiting afterwards: {causes})");
    }
    if plan.unchecked > 0 {
        let unchecked = counted(plan.unchecked, "hook");
        action += &format!(" ({unchecked} could not be read in time, and may be left out)");
    }
    ActionPlan::new(action, json!(plan))
}

/// Returns the exit code, unless the job may start.
fn confirm(
    node: &NodeClient,
    args: &ResendArgs,
    plan: &ResendPlan,
    json: bool,
) -> Option<ExitCode> {
    let may_repeat = plan.copy > 0 || plan.repeats > 0;
    let asks = args.confirm.is_dry_run() || (may_repeat && args.confirm.needs_plan());
    asks.then(|| args.confirm.decide(node, json, question(plan))).flatten()
}

/// Starts a job on each node that has a match, and waits for none.
pub(super) async fn run_on_all(
    nodes: &[NodeClient],
    args: &ResendArgs,
    criteria: &HookCriteria,
    json: bool,
) -> ExitCode {
    if args.confirm.is_dry_run() {
        let plans = NodeResults::of(nodes, async |node| plan(node, args, criteria).await).await;
        return plans.show(json, NodeResults::sections);
    }

    let resend = async |node: &NodeClient| {
        let plan = plan(node, args, criteria).await?;
        if plan.matched == 0 {
            return Ok(NodeResend::NoMatch(Box::new(plan)));
        }
        if confirm(node, args, &plan, false).is_some() {
            return Err(CtlError::from("no job was started"));
        }
        Ok(NodeResend::Started(Box::new(start(node, args, criteria, &plan).await?)))
    };

    // One after the other, because each node can have a question.
    let mut results = Vec::new();
    for node in nodes {
        results.extend(NodeResults::of(from_ref(node), &resend).await.0);
    }
    NodeResults(results).show(json, NodeResults::sections)
}

/// Exits 1 if the search may have left out hooks, or a hook is not on its way to a sink that should get it.
pub(super) async fn run(
    node: &NodeClient,
    args: &ResendArgs,
    criteria: &HookCriteria,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let plan = plan(node, args, criteria).await?;
    other_nodes::report(plan.fleet.as_slice());
    if plan.incomplete {
        print_error(
            "warning: the search cannot cover or decide some hooks; `ankusa ctl search` lists the causes",
        );
    }
    if !args.skipped {
        report_quarantined(node, criteria).await;
    }
    let is_paused = report_other_waiting(node, args, criteria).await || plan.paused;
    if is_paused {
        warn_of_pause();
    }

    if let Some(code) = confirm(node, args, &plan, json) {
        return Ok(code);
    }
    if plan.matched == 0 {
        let nothing = "No hook matches, so nothing was sent.\n";
        let printed =
            print_result(&if json { format!("{}\n", json!(plan)) } else { nothing.to_owned() });
        let has_failed = plan.incomplete || is_paused || args.id.is_some();
        return Ok(if has_failed { ExitCode::FAILURE } else { printed });
    }

    let started = start(node, args, criteria, &plan).await?;
    let id = printable(&started.id);
    print_error(format_args!("the job {id} runs on the node, and continues after Ctrl-C"));
    let job = replays::wait_for_job(node, started, &id).await?;
    replays::explain(&job, &id);
    let text = if json { format!("{}\n", json!(job)) } else { result_text(&job) };
    let printed = print_result(&text);

    let has_skipped = SkipReason::ALL.into_iter().any(|reason| job.counts.skipped_for(reason) > 0);
    let is_held =
        is_paused || HELD_REASONS.iter().any(|why| job.counts.skipped_by.contains_key(*why));
    let is_done = job.state == JobStatus::Done && job.error.is_none();
    Ok(if is_done && !has_skipped && !is_held { printed } else { ExitCode::FAILURE })
}

fn result_text(job: &Replay) -> String {
    let waiting = job.still_waiting.and_then(waiting_text);
    let error = job.error.as_deref().map(printable);
    let mut queued = counted(job.counts.moved, "hook");
    if job.queued_deliveries > job.counts.moved {
        queued += &format!(" ({} deliveries)", job.queued_deliveries);
    }
    format!(
        "Retrying {} now, and queued {} again. For the results, run: ankusa ctl status\n{}{}",
        waiting_deliveries(job.retried.unwrap_or(0)),
        queued,
        waiting.map(|causes| format!("Still waiting: {causes}.\n")).unwrap_or_default(),
        error.map(|error| format!("The job reports: {error}\n")).unwrap_or_default()
    )
}

fn waiting_deliveries(count: u64) -> String {
    format!("{count} waiting {}", if count == 1 { "delivery" } else { "deliveries" })
}

/// Returns `None` if no hook waits.
fn waiting_text(waiting: StillWaiting) -> Option<String> {
    let StillWaiting { delay, pause, rate_limit } = waiting;
    let causes = [(delay, "delay_ms"), (pause, "pause"), (rate_limit, "rate_limit")];
    let parts: Vec<_> = causes
        .into_iter()
        .filter(|(hooks, _)| *hooks > 0)
        .map(|(hooks, cause)| format!("{} for a sink's {cause}", counted(hooks, "hook")))
        .collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}
