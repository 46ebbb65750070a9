//! Starts a job, after its dry run, its warnings or its confirmation.

use std::io::{self, IsTerminal};
use std::process::ExitCode;

use ankusa_actors::api::config::GetConfig;
use ankusa_actors::api::history::{SearchHistory, SearchQuery};
use ankusa_actors::api::hooks::{GetHook, HookQuery};
use ankusa_actors::api::replays::{CreateReplay, Replay, ReplayOrPlan};
use ankusa_actors::api::sources::{GetSource, SourcePath};
use ankusa_actors::api::{HookPath, TenantPath};
use ankusa_actors::history::CoveredNodes;
use ankusa_actors::model::bulk::Unit;
use ankusa_actors::model::input::format_instant;
use ankusa_actors::model::replay::{JobKind, JobRequest};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::args::{JobArgs, StartArgs};
use super::preview::{ReplayCount, count, criteria_of, warn_of_rejection};
use super::show_or_follow;
use crate::cli::ctl::call::ApiCall;
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::{ActionPlan, ConfirmArgs, counted};
use crate::cli::ctl::error::CtlError;
use crate::cli::ctl::named::LOOKUP_TIMEOUT;
use crate::cli::ctl::node_results::NodeResults;
use crate::cli::ctl::render::printable;
use crate::cli::ctl::reply::Reply;
use crate::cli::ctl::{gaps, other_nodes, usage};
use crate::cli::print_error;

/// The result of a dry run on one node.
#[derive(Serialize)]
struct NodePlan {
    matched: Option<u64>,
    unit: Unit,
    dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    fleet: Option<CoveredNodes>,
}

/// The part of a sink's definition that a forced release depends on.
#[derive(Deserialize)]
struct SinkSigning {
    #[serde(default)]
    as_provider: bool,
}

pub(super) async fn run(
    client: &NodeClient,
    args: &StartArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if !args.is_search() {
        return start(client, &args.request(), &args.job.confirm, args.watch.watch, json).await;
    }
    match args.search_replay() {
        Ok(replay) => replay.run(client, json).await,
        Err(why) => Ok(usage(why)),
    }
}

/// Runs `ctl quarantine release`.
pub(in crate::cli::ctl) async fn release(
    client: &NodeClient,
    job: &JobArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    start(client, &job.request(JobKind::Quarantine), &job.confirm, true, json).await
}

/// Starts the job of `request`, unless this is a dry run or the user declines.
async fn start(
    client: &NodeClient,
    request: &JobRequest,
    confirm: &ConfirmArgs,
    watch: bool,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if confirm.is_dry_run() {
        warn_of_rejection(client, request).await;
    } else if request.filter.is_some() {
        warn_of_filter(client, request).await;
    }

    let is_forced = request.force == Some(true);
    if is_forced && may_sign_as_provider(client, request).await {
        print_error(
            "warning: a sink with as_provider signs a forced hook only if the source's `verify` accepts it. A handler that \
             checks signatures rejects every other hook, and the node retries it. If the secret is wrong, correct it, and \
             release without --force",
        );
    }

    // Only a forced release needs a confirmation, because it can deliver forgeries.
    if confirm.is_dry_run() || (is_forced && confirm.needs_plan()) {
        let plan = start_plan(client, request).await;
        if let Some(code) = confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let job = create(client, request).await?;
    report_gaps(&job);
    let code = show_or_follow(client, job, watch, json).await?;
    if !watch && !json && code == ExitCode::SUCCESS && io::stderr().is_terminal() {
        print_error(
            "note: to see whether the job matches anything, run: ankusa ctl replays show ID --watch",
        );
    }
    Ok(code)
}

pub(in crate::cli::ctl) async fn start_on_all(
    nodes: &[NodeClient],
    args: &StartArgs,
    json: bool,
) -> ExitCode {
    if args.watch.watch || args.job.force {
        return usage("--watch and --force need a single --url");
    }
    if args.is_search() {
        return usage("the kind search and its options need a single --url");
    }

    let request = args.request();
    if args.job.confirm.is_dry_run() {
        let plan = async |node: &NodeClient| {
            warn_of_rejection(node, &request).await;
            let ReplayCount { matched, fleet } = count(node, &request).await?;
            Ok(NodePlan { matched, unit: request.kind.unit(), dry_run: true, fleet })
        };
        let plans = NodeResults::of(nodes, plan).await;
        other_nodes::report(&Vec::from_iter(
            plans.results().filter_map(|(_, plan)| plan.fleet.clone()),
        ));
        return plans.show(json, NodeResults::sections);
    }

    let jobs = NodeResults::of(nodes, async |node| create(node, &request).await).await;
    other_nodes::report(&Vec::from_iter(jobs.results().filter_map(|(_, job)| job.fleet.clone())));
    jobs.show(json, NodeResults::sections)
}

/// Creates a job. The node returns a live job with the same filter instead of a new one.
pub(in crate::cli::ctl) async fn create(
    client: &NodeClient,
    request: &JobRequest,
) -> Result<Reply<Replay>, CtlError> {
    let (status, created) =
        ApiCall::<CreateReplay>::new().body(request).fetch_with_status(client).await?;
    let job = created.narrow(ReplayOrPlan::into_job).ok_or("the node has returned no job")?;

    if status == StatusCode::OK {
        // No job extends past its creation.
        let ends = [job.filter.to, job.filter.until].into_iter().flatten();
        let end = format_instant(ends.fold(job.created_at, u64::min));
        let (id, state) = (printable(&job.id), job.state.as_str());
        print_error(format_args!(
            "warning: no job was started, because the existing job {id} has the same filter. It is {state}, and its range \
             ends at {end}"
        ));
    }
    Ok(job)
}

/// Only the response that creates a job has its gaps.
fn report_gaps(job: &Replay) {
    gaps::report(job.missing.iter().map(|gap| (String::new(), gap)));
    other_nodes::report(job.fleet.as_slice());
}

/// Whether the source of a release has a sink with `as_provider`. Also true if that is unknown: the token may lack a scope.
async fn may_sign_as_provider(client: &NodeClient, request: &JobRequest) -> bool {
    let sinks = released_sinks(client, request).await;
    sinks.is_none_or(|sinks| sinks.iter().any(|sink| sink.as_provider))
}

/// Returns the sinks of the source that a release names, or else of its hook's source.
async fn released_sinks(client: &NodeClient, request: &JobRequest) -> Option<Vec<SinkSigning>> {
    let source_id = match &request.source_id {
        Some(id) => id.clone(),
        None => {
            let query = HookQuery { with_source_id: true, ..HookQuery::default() };
            let call = ApiCall::<GetHook>::at(&HookPath::new(request.id.as_deref()?)).query(&query);
            call.timeout(LOOKUP_TIMEOUT).fetch(client).await.ok()?.into_typed().metadata.source_id
        }
    };

    // Only a source of the API has a dot in its id.
    if let Some((tenant, name)) = source_id.split_once('.') {
        let path = SourcePath { tenant: TenantPath::new(tenant), name: name.to_owned() };
        let source =
            ApiCall::<GetSource>::at(&path).timeout(LOOKUP_TIMEOUT).fetch(client).await.ok()?;
        return Vec::deserialize(source.settings.get("sinks")?).ok();
    }
    let config = ApiCall::<GetConfig>::new().timeout(LOOKUP_TIMEOUT).fetch(client).await.ok()?;
    Vec::deserialize(config.0.get("sources")?.get(&source_id)?.get("sinks")?).ok()
}

async fn start_plan(client: &NodeClient, request: &JobRequest) -> ActionPlan {
    // The count needs a read scope, which the job does not.
    let ReplayCount { matched, fleet } = count(client, request).await.unwrap_or_else(|why| {
        print_error(format_args!("warning: cannot count the matches: {why}"));
        ReplayCount::default()
    });
    other_nodes::report(fleet.as_slice());

    let mut facts = json!(request);
    let mut action = format!("start the replay job {facts}");
    if let Some(matched) = matched {
        let noun = if request.kind == JobKind::Dlq { "dead letter" } else { "hook" };
        action += &format!(" for {}", counted(matched, noun));
    }
    if request.force == Some(true) {
        action += ", which delivers hooks that failed verification";
    }

    facts["matched"] = json!(matched);
    facts["unit"] = json!(request.kind.unit());
    ActionPlan::new(action, facts)
}

/// Prints the warnings of the first page of a search with the job's filter. It needs a read scope, which the job does not.
async fn warn_of_filter(client: &NodeClient, request: &JobRequest) {
    let criteria = criteria_of(request);
    let call =
        ApiCall::<SearchHistory>::new().query(&SearchQuery { criteria, ..SearchQuery::default() });
    let Ok(page) = call.fetch(client).await else { return };
    for warning in page.report.scan.iter().flat_map(|scan| &scan.warnings) {
        print_error(format_args!("warning: {}", printable(warning)));
    }
}
