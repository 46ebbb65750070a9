//! `ankusa ctl erase` and `erases`.
//!
//! The command finds the hooks with a dry run, and then erases exactly their ids. So it erases no hook that arrives during its
//! question.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::erases::{
    EraseHooks, EraseHooksQuery, EraseMatches, EraseMatchesQuery, ErasePath, EraseResult,
    GetHookErase, HookErase, HookEraseState, HooksToErase, ListHookErases,
};
use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::model::ids::HookId;
use clap::Args;
use serde_json::json;
use tokio::time::sleep;

use super::super::{print_error, print_result};
use super::call::{ApiCall, JOB_TIMEOUT};
use super::client::NodeClient;
use super::confirm::{ConfirmArgs, counted};
use super::error::CtlError;
use super::node_results::{NodeResults, heading};
use super::render::{OutputShape, printable};
use super::scan::in_turn;
use super::search::HookSelection;
use super::{gaps, other_nodes, usage};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The command explains its wait after this many polls.
const SILENT_POLLS: u32 = 50;
const WAITING: &str = "note: the node no longer shows or sends the hooks. It waits for their running attempts and leases, and for a \
                       running backup, and then rewrites its files. It continues if you stop this command";

#[derive(Debug, Args)]
pub(super) struct EraseHooksArgs {
    /// The id of a hook. Any other id, as for --key, must belong to exactly one hook
    #[arg(value_name = "ID", conflicts_with_all = SEARCH_OPTIONS)]
    ids: Vec<String>,
    #[command(flatten)]
    pub(super) selection: HookSelection,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

const SEARCH_OPTIONS: [&str; 11] = [
    "since",
    "until",
    "source",
    "tenant",
    "sink",
    "event_type",
    "key",
    "outcome",
    "status",
    "text",
    "filter",
];

type Results<'a> = NodeResults<'a, EraseResult>;

pub(super) async fn list(
    client: &NodeClient,
    id: Option<&str>,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let Some(id) = id else {
        let columns = &["id", "state", "hooks", "started_at", "finished_at", "last_error"];
        let shape = OutputShape::Columns("erases", columns);
        return ApiCall::<ListHookErases>::new().show(client, shape, json).await;
    };
    let erase = erase_call(id).fetch(client).await?;
    Ok(if json { erase.print(OutputShape::Facts, json) } else { print_result(&describe(&erase)) })
}

pub(super) async fn run(
    nodes: &[NodeClient],
    args: &EraseHooksArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let criteria = args.selection.criteria()?;
    if args.ids.is_empty() && criteria == HookCriteria::default() {
        return Ok(usage("name the hooks to erase, by their ids or with options such as --text"));
    }
    if args.confirm.lacks_consent() {
        return Ok(usage(
            "an erase cannot be undone; without a terminal, add --yes, or --dry-run to see the hooks",
        ));
    }

    let mut results = if args.ids.is_empty() {
        search(nodes, criteria).await
    } else {
        let ids = complete_ids(nodes, &args.ids).await?;
        NodeResults::of(nodes, async |node| erase_ids(node, &ids, true).await).await
    };
    if nodes.len() == 1 && results.errors().next().is_some() {
        return results.0.swap_remove(0).1.map(|_| ExitCode::FAILURE);
    }

    let is_complete = report_omissions(&results, args.ids.is_empty());
    if !args.confirm.is_dry_run() {
        let asks = args.confirm.needs_plan() && count(&results) > 0;
        if asks && !ConfirmArgs::ask(&printable(&plan(&results))) {
            return Ok(ExitCode::FAILURE);
        }
        erase_found(&mut results).await;
    }

    let is_done = print(&results, args.confirm.is_dry_run(), json);
    Ok(if is_complete && is_done { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn search(nodes: &[NodeClient], criteria: HookCriteria) -> Results<'_> {
    let query = EraseMatchesQuery { criteria, dry_run: true };
    let call = ApiCall::<EraseMatches>::new().query(&query).timeout(JOB_TIMEOUT);
    NodeResults::of(nodes, async |node| Ok(in_turn(|| call.fetch(node)).await?.into_typed())).await
}

/// Replaces each id that is not a complete hook id by that of its only hook.
async fn complete_ids(nodes: &[NodeClient], typed: &[String]) -> Result<Vec<HookId>, CtlError> {
    let mut ids = Vec::new();
    for text in typed {
        if let Some(id) = HookId::parse_typed(text) {
            ids.push(id);
            continue;
        }

        let criteria = HookCriteria { key: Some(text.clone()), ..HookCriteria::default() };
        let mut found = BTreeSet::new();
        for (_, result) in search(nodes, criteria).await.0 {
            found.extend(result?.ids);
        }
        if found.len() != 1 {
            let hooks = counted(found.len() as u64, "hook");
            let advice = if found.is_empty() { "" } else { "; to erase them all, use --key" };
            return Err(format!(
                "{} is an id of {hooks}, so nothing was erased{advice}",
                printable(text)
            )
            .into());
        }
        ids.extend(found);
    }
    Ok(ids)
}

async fn erase_ids(
    node: &NodeClient,
    ids: &[HookId],
    dry_run: bool,
) -> Result<EraseResult, CtlError> {
    let body = HooksToErase { ids: ids.iter().map(HookId::to_string).collect() };
    let call = ApiCall::<EraseHooks>::new().query(&EraseHooksQuery { dry_run }).body(&body);
    Ok(call.timeout(JOB_TIMEOUT).fetch(node).await?.into_typed())
}

/// Begins the erase on every node, and then waits until it and the earlier ones are done, or have met an error.
async fn erase_found(results: &mut Results<'_>) {
    for (node, result) in &mut results.0 {
        let Some(found) = result.as_mut().ok().filter(|found| found.matched > 0) else { continue };
        match erase_ids(node, &found.ids, false).await {
            Ok(begun) => {
                // A hook that the search has found may be unreadable by now.
                gaps::report(begun.unsearched.iter().map(|gap| (String::new(), gap)));
                found.unsearched.extend(begun.unsearched);
                found.erase = begun.erase;
            }
            Err(error) => *result = Err(error),
        }
    }

    for (node, result) in &mut results.0 {
        let Ok(EraseResult { erase, unfinished, .. }) = result else { continue };
        if let Err(error) = wait_for_ends(node, erase.iter_mut().chain(unfinished)).await {
            let message =
                format!("{error}; the erase has begun and continues, see `ankusa ctl erases`");
            *result = Err(message.into());
        }
    }
}

fn erase_call(id: &str) -> ApiCall<GetHookErase> {
    ApiCall::at(&ErasePath { id: id.to_owned() })
}

async fn wait_for_ends(
    node: &NodeClient,
    erases: impl Iterator<Item = &mut HookErase>,
) -> Result<(), CtlError> {
    let mut polls = 0;
    for erase in erases {
        let call = erase_call(erase.id.as_str());
        while erase.state == HookEraseState::Running && erase.last_error.is_none() {
            polls += 1;
            if polls == SILENT_POLLS {
                print_error(WAITING);
            }
            sleep(POLL_INTERVAL).await;
            *erase = call.fetch(node).await?.into_typed();
        }
    }
    Ok(())
}

fn count(results: &Results<'_>) -> u64 {
    results.results().map(|(_, result)| result.matched).sum()
}

/// Completes the sentence "This will ...".
fn plan(results: &Results<'_>) -> String {
    let mut by_state = BTreeMap::<&str, u64>::new();
    for (state, hooks) in results.results().flat_map(|(_, result)| &result.matched_by) {
        *by_state.entry(state).or_default() += hooks;
    }
    let states: Vec<_> = by_state.iter().map(|(state, hooks)| format!("{hooks} {state}")).collect();

    let nodes = results
        .results()
        .filter(|(_, result)| result.matched > 0)
        .map(|(node, _)| node.to_string());
    let nodes = nodes.collect::<Vec<_>>().join(" and ");
    format!(
        "permanently erase {} ({}), on the node at {nodes}",
        counted(count(results), "hook"),
        states.join(", ")
    )
}

/// Prints what the search has left out, and returns whether that is nothing.
fn report_omissions(results: &Results<'_>, is_search: bool) -> bool {
    let has_several = results.0.len() > 1;
    let mut is_complete = true;
    for (node, result) in results.results() {
        let prefix = if has_several { format!("{node}: ") } else { String::new() };
        gaps::report(result.unsearched.iter().map(|gap| (prefix.clone(), gap)));
        gaps::report_undecided(result.undecided);
        is_complete &= result.undecided == 0;
    }

    // Each hook is on only one of the nodes.
    let is_found = |id: &&HookId| results.results().any(|(_, result)| result.ids.contains(id));
    let not_found = results.results().flat_map(|(_, result)| &result.not_found);
    let not_found: BTreeSet<_> = not_found.filter(|id| !is_found(id)).collect();
    for id in &not_found {
        print_error(format_args!("no hook of this node has the id {id}"));
    }

    if is_search || !not_found.is_empty() {
        let covered: Vec<_> =
            results.results().filter_map(|(_, result)| result.fleet.clone()).collect();
        other_nodes::report(&covered);
        is_complete &= other_nodes::notes(&covered).is_empty();
    }
    is_complete && not_found.is_empty()
}

/// Prints the results, and returns whether every node has searched everything, and has finished.
fn print(results: &Results<'_>, is_dry_run: bool, json: bool) -> bool {
    let text = match results.0.as_slice() {
        [(_, Ok(result))] if json => format!("{}\n", json!(result)),
        _ if json => format!("{}\n", json!(results.output())),
        _ if count(results) == 0 => {
            results.results().take(1).map(|_| "No hook matches.\n").collect()
        }
        _ if is_dry_run => {
            let ids = results.results().flat_map(|(_, result)| &result.ids);
            let lines: String = ids.map(|id| format!("{id}\n")).collect();
            format!("{lines}This would {}.\n", printable(&plan(results)))
        }
        all => {
            let erases =
                results.results().filter_map(|(node, result)| Some((node, result.erase.as_ref()?)));
            let title = |node| if all.len() > 1 { heading(node) } else { String::new() };
            erases.map(|(node, erase)| title(node) + &describe(erase)).collect()
        }
    };
    let is_printed = print_result(&text) == ExitCode::SUCCESS;

    let is_running = |erase: &HookErase| erase.state == HookEraseState::Running;
    let earlier = results.results().flat_map(|(_, result)| &result.unfinished);
    let earlier: Vec<_> = earlier.filter(|erase| is_running(erase)).collect();
    for erase in &earlier {
        print_error(format_args!("an earlier erase is not done. {}", describe(erase).trim_end()));
    }

    let is_finished =
        |result: &EraseResult| result.unsearched.is_empty() && !result.erase.iter().any(is_running);
    let are_finished = results.results().all(|(_, result)| is_finished(result));
    !results.report(|_| true) && is_printed && are_finished && (is_dry_run || earlier.is_empty())
}

fn describe(erase: &HookErase) -> String {
    let HookErase { id, state, last_error, copies, .. } = erase;
    let hooks = counted(erase.hooks, "hook");
    let mut lines = Vec::new();
    if *state == HookEraseState::Done {
        lines.push(format!("Erased {hooks} from the store and the archive."));
        lines.extend(copies.iter().map(|copy| copy.message.clone()));
    } else {
        lines.push(format!("The node no longer shows or sends {hooks}, but some bytes remain."));
        lines.extend(last_error.iter().map(|error| format!("The last attempt failed: {error}")));
        lines.push(format!("The erase continues by itself. See `ankusa ctl erases {id}`."));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}
