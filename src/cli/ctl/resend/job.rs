//! `ankusa ctl resend` with the options of a search: starts a job, and waits until it has queued every hook.

use std::process::ExitCode;

use ankusa_actors::api::replays::Replay;
use ankusa_actors::model::replay::{JobKind, JobStatus, SkipReason};
use ankusa_actors::replay::{ResendPlan, StillWaiting};
use serde_json::{Map, Value, json};

use super::{ResendArgs, warn_of_pause};
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::{ActionPlan, counted};
use crate::cli::ctl::jobs::JOB_TIMEOUT;
use crate::cli::ctl::named::look_up;
use crate::cli::ctl::render::printable;
use crate::cli::ctl::reply::{Reply, elements};
use crate::cli::ctl::untyped::{UntypedCall, with_query};
use crate::cli::ctl::{other_nodes, replays};
use crate::cli::{print_error, print_result};

/// The reasons for which a sink lacks a hook until somebody acts.
const HELD_REASONS: [&str; 3] = ["paused", "waits_for_other_sink", "filter"];

type SearchParameters = [(&'static str, String)];

fn request(args: &ResendArgs, parameters: &SearchParameters) -> Value {
    let mut request = json!({
        "kind": JobKind::Resend.as_str(), "to_sink": args.to_sink, "undelivered_only": args.undelivered, "rate": args.rate,
        "skipped": args.skipped,
    });
    for (name, value) in parameters {
        request[name] = json!(value);
    }
    request
}

pub(in crate::cli::ctl) async fn plan(
    node: &NodeClient,
    args: &ResendArgs,
    parameters: &SearchParameters,
) -> Result<ResendPlan, String> {
    let call = UntypedCall::post("/v1/replays?dry_run=true").body(request(args, parameters));
    let plan: ResendPlan = call.timeout(JOB_TIMEOUT).fetch(node).await?;
    if args.id.is_some() && plan.matched > 1 {
        return Err(format!(
            "ambiguous_id: {} hooks match; `ankusa ctl search` lists them, and --key resends them all",
            plan.matched
        ));
    }
    Ok(plan)
}

/// A search does not list quarantined hooks, but the worker lacks them too.
async fn report_quarantined(node: &NodeClient, parameters: &SearchParameters) {
    const OF_QUARANTINE: [&str; 4] = ["source_id", "key", "since", "until"];
    if parameters.iter().any(|(name, _)| *name != "sink" && !OF_QUARANTINE.contains(name)) {
        return;
    }

    let value_of = |name| parameters.iter().find(|(own, _)| *own == name).map(|own| own.1.clone());
    let target = with_query("/v1/quarantine", OF_QUARANTINE.map(|name| (name, value_of(name))));
    let listed = look_up(node, target).await.unwrap_or_default();
    if elements(&listed["entries"]).next().is_some() {
        print_error(
            "warning: quarantined hooks match too, and are not sent. Correct the cause that `ankusa ctl quarantine list` shows, \
             and run: ankusa ctl quarantine release",
        );
    }
}

/// Returns the request for the job of a plan. It sends no hook that has arrived since.
fn planned_job(args: &ResendArgs, parameters: &SearchParameters, plan: &ResendPlan) -> UntypedCall {
    let mut request = request(args, parameters);
    request["until"] = json!(plan.until);
    request["searched_at"] = json!(plan.searched_at);
    replays::create(request)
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

/// Starts the job on one of several nodes. Returns the job, or the plan if it has no match.
pub(in crate::cli::ctl) async fn start_unwatched(
    node: &NodeClient,
    args: &ResendArgs,
    parameters: &SearchParameters,
) -> Result<Map<String, Value>, String> {
    let plan = plan(node, args, parameters).await?;
    if plan.matched == 0 {
        return Ok(json!(plan).as_object().cloned().unwrap_or_default());
    }
    if confirm(node, args, &plan, false).is_some() {
        return Err("no job was started".to_owned());
    }
    planned_job(args, parameters, &plan).object(node).await
}

/// Exits 1 if the search may have left out hooks, or a hook is not on its way to a sink that should get it.
pub(super) async fn run(
    node: &NodeClient,
    args: &ResendArgs,
    parameters: &SearchParameters,
    json: bool,
) -> Result<ExitCode, String> {
    let plan = plan(node, args, parameters).await?;
    other_nodes::report(plan.fleet.as_slice());
    if plan.incomplete {
        print_error(
            "warning: the search cannot cover or decide some hooks; `ankusa ctl search` lists the causes",
        );
    }
    if !args.skipped {
        report_quarantined(node, parameters).await;
    }
    if plan.paused {
        warn_of_pause();
    }

    if let Some(code) = confirm(node, args, &plan, json) {
        return Ok(code);
    }
    if plan.matched == 0 {
        let nothing = "No hook matches, so nothing was sent.\n";
        let printed =
            print_result(&if json { format!("{}\n", json!(plan)) } else { nothing.to_owned() });
        return Ok(if plan.incomplete || args.id.is_some() { ExitCode::FAILURE } else { printed });
    }

    let started: Reply<Replay> = planned_job(args, parameters, &plan).fetch(node).await?;
    let id = printable(&started.id);
    print_error(format_args!("the job {id} runs on the node, and continues after Ctrl-C"));
    let job = replays::wait_for_job(node, started, &id).await?;
    replays::explain(&job, &id);
    let text = if json { format!("{}\n", job.json) } else { result_text(&job) };
    let printed = print_result(&text);

    let has_skipped = SkipReason::ALL.into_iter().any(|reason| job.counts.skipped_for(reason) > 0);
    let is_held =
        plan.paused || HELD_REASONS.iter().any(|why| job.counts.skipped_by.contains_key(*why));
    let is_done = job.state == JobStatus::Done && job.error.is_none();
    Ok(if is_done && !has_skipped && !is_held { printed } else { ExitCode::FAILURE })
}

fn result_text(job: &Replay) -> String {
    let waiting = job.still_waiting.and_then(waiting_text);
    let error = job.error.as_deref().map(printable);
    format!(
        "Retrying {} now, and queued {} again. For the results, run: ankusa ctl status\n{}{}",
        waiting_deliveries(job.retried.unwrap_or(0)),
        counted(job.counts.moved, "hook"),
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
