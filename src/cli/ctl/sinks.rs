//! `ankusa ctl sinks`, and the table of sinks in `ankusa ctl status`.

use std::cmp::Reverse;
use std::process::ExitCode;

use ankusa_actors::api::TenantName;
use ankusa_actors::api::deliveries::{
    ListSinks, PauseQuery, PauseSinks, ResumeSinks, SinkEntry, SinksQuery,
};
use ankusa_actors::api::destinations::{
    DestinationPath, ListDestinations, PauseDestination, ResumeDestination,
};
use ankusa_actors::health::SinkState;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::json;

use super::super::print_result;
use super::call::{ApiCall, LONG_TIMEOUT};
use super::client::NodeClient;
use super::error::CtlError;
use super::named::SelectedNames;
use super::node_results::{NodeResults, NodeRow};
use super::render::{self, OutputShape, printable};

/// The fields that the table always has. `--json` has all of them.
const SINK_COLUMNS: [&str; 12] = [
    "source_id",
    "sink",
    "destination",
    "state",
    "breaker",
    "success",
    "p50",
    "backlog",
    "oldest",
    "dead",
    "last_success_at",
    "last_error",
];

/// The columns of `ctl sinks destinations`.
const DESTINATION_COLUMNS: [&str; 10] = [
    "destination_name",
    "destination",
    "state",
    "sinks",
    "failing_sinks",
    "backlog",
    "oldest_age_ms",
    "dead",
    "last_success_at",
    "last_error",
];

/// The states of a sink that needs attention, the worst first. The console's `views/sinks.js` has the same order.
const TROUBLE: [SinkState; 7] = [
    SinkState::Failing,
    SinkState::Late,
    SinkState::Stalled,
    SinkState::Unpolled,
    SinkState::Unknown,
    SinkState::Impaired,
    SinkState::Paused,
];

#[derive(Debug, Args)]
pub(super) struct SinksArgs {
    #[command(flatten)]
    filter: SinkFilter,
    #[command(subcommand)]
    verb: Option<SinksVerb>,
}

#[derive(Debug, Args)]
struct SinkFilter {
    /// Show only this source's sinks
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Show only the sinks of this tenant's sources
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
}

#[derive(Debug, Subcommand)]
enum SinksVerb {
    /// Show each sink's state, success rate, latency, backlog and last error, the worst first. The default
    List(SinkFilter),
    /// Show each destination's state, backlog and last error
    Destinations,
    /// Hold deliveries, without using attempts, until they are resumed. Hooks are still accepted. Survives restarts
    Pause(SinkSelection),
    /// End a pause, and attempt the held deliveries now
    Resume(SinkSelection),
}

#[derive(Debug, Args)]
struct SinkSelection {
    /// The source whose sinks are selected
    #[arg(long, value_name = "ID", required_unless_present = "destination")]
    source: Option<String>,
    /// Select only this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID")]
    sink: Option<String>,
    /// Select the sinks of all sources that refer to this destination, now or later
    #[arg(long, value_name = "NAME", conflicts_with_all = ["source", "sink"])]
    destination: Option<String>,
}

enum SinksCall {
    List(ApiCall<ListSinks>),
    Pause(ApiCall<PauseSinks>),
    Resume(ApiCall<ResumeSinks>),
    Destinations(ApiCall<ListDestinations>),
    PauseDestination(ApiCall<PauseDestination>),
    ResumeDestination(ApiCall<ResumeDestination>),
}

impl SinksArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        let filter = match &self.verb {
            None => &self.filter,
            Some(SinksVerb::List(filter)) => filter,
            Some(SinksVerb::Destinations | SinksVerb::Pause(_) | SinksVerb::Resume(_)) => {
                // The node's error names the known ones, and the pause of a removed source can still be ended.
                return SelectedNames::default();
            }
        };
        SelectedNames::of_hooks(filter.source.as_deref(), filter.tenant.as_deref(), None)
    }

    fn call(&self) -> Result<SinksCall, CtlError> {
        if self.verb.is_some() && (self.filter.source.is_some() || self.filter.tenant.is_some()) {
            return Err("put --source and --tenant after list, pause or resume".into());
        }
        Ok(match &self.verb {
            None => SinksCall::List(ApiCall::<ListSinks>::new().query(&self.filter.query())),
            Some(SinksVerb::List(filter)) => {
                SinksCall::List(ApiCall::<ListSinks>::new().query(&filter.query()))
            }
            Some(SinksVerb::Destinations) => SinksCall::Destinations(ApiCall::new()),
            Some(SinksVerb::Pause(only)) if let Some(path) = only.destination() => {
                SinksCall::PauseDestination(ApiCall::at(&path).timeout(LONG_TIMEOUT))
            }
            Some(SinksVerb::Resume(only)) if let Some(path) = only.destination() => {
                SinksCall::ResumeDestination(ApiCall::at(&path).timeout(LONG_TIMEOUT))
            }
            Some(SinksVerb::Pause(only)) => SinksCall::Pause(
                ApiCall::<PauseSinks>::new().query(&only.query()).timeout(LONG_TIMEOUT),
            ),
            Some(SinksVerb::Resume(only)) => SinksCall::Resume(
                ApiCall::<ResumeSinks>::new().query(&only.query()).timeout(LONG_TIMEOUT),
            ),
        })
    }
}

impl SinkFilter {
    fn query(&self) -> SinksQuery {
        SinksQuery {
            source_id: self.source.clone(),
            tenant_id: self.tenant.clone().map(TenantName),
        }
    }
}

impl SinkSelection {
    fn query(&self) -> PauseQuery {
        PauseQuery { source_id: self.source.clone().unwrap_or_default(), sink: self.sink.clone() }
    }

    fn destination(&self) -> Option<DestinationPath> {
        self.destination.clone().map(|name| DestinationPath { name })
    }
}

pub(super) async fn run(
    client: &NodeClient,
    args: &SinksArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match args.call()? {
        SinksCall::Pause(call) => call.show(client, OutputShape::Facts, json).await,
        SinksCall::Resume(call) => call.show(client, OutputShape::Facts, json).await,
        SinksCall::PauseDestination(call) => call.show(client, OutputShape::Facts, json).await,
        SinksCall::ResumeDestination(call) => call.show(client, OutputShape::Facts, json).await,
        SinksCall::Destinations(call) if json => call.show(client, OutputShape::Facts, json).await,
        SinksCall::Destinations(call) => {
            let listed = call.fetch(client).await?;
            Ok(print_result(&render::table_of(
                "destinations",
                &listed.destinations,
                &DESTINATION_COLUMNS,
            )))
        }
        SinksCall::List(call) if json => call.show(client, OutputShape::Facts, json).await,
        SinksCall::List(call) => {
            let listed = call.fetch(client).await?;
            let table = table(listed.sinks.iter().map(SinkRow::of).collect(), usize::MAX);
            // The count of a large backlog can be older than the other columns.
            let counted = super::facts(&json!({"backlog_counted_at": listed.backlog_counted_at}));
            Ok(print_result(&(table + &counted)))
        }
    }
}

pub(super) async fn run_on_all(
    nodes: &[NodeClient],
    args: &SinksArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    Ok(match args.call()? {
        SinksCall::Pause(call) => {
            NodeResults::of_call(nodes, &call).await.show(json, NodeResults::sections)
        }
        SinksCall::Resume(call) => {
            NodeResults::of_call(nodes, &call).await.show(json, NodeResults::sections)
        }
        SinksCall::PauseDestination(call) => {
            NodeResults::of_call(nodes, &call).await.show(json, NodeResults::sections)
        }
        SinksCall::ResumeDestination(call) => {
            NodeResults::of_call(nodes, &call).await.show(json, NodeResults::sections)
        }
        SinksCall::Destinations(call) => {
            NodeResults::of_call(nodes, &call).await.show(json, |all| {
                let rows = all.rows(|listed| listed.destinations.as_slice());
                render::table_of(
                    "destinations",
                    &rows,
                    &[&["node"][..], &DESTINATION_COLUMNS].concat(),
                )
            })
        }
        SinksCall::List(call) => NodeResults::of_call(nodes, &call).await.show(json, |all| {
            let rows = all.rows(|listed| listed.sinks.as_slice()).into_iter();
            let rows =
                rows.map(|NodeRow { node, row }| SinkRow { node: Some(node), ..SinkRow::of(row) });
            table(rows.collect(), usize::MAX)
        }),
    })
}

/// A sink, with the columns that the node does not send in this form.
#[derive(Serialize)]
pub(super) struct SinkRow<'a> {
    /// Set in a table of several nodes.
    node: Option<String>,
    #[serde(flatten)]
    sink: &'a SinkEntry,
    success: Option<String>,
    p50: Option<String>,
    oldest: Option<String>,
    leases: Option<u64>,
    last_poll_at: Option<u64>,
}

impl<'a> SinkRow<'a> {
    pub(super) fn of(sink: &'a SinkEntry) -> Self {
        let success_percent =
            sink.recent.map(|recent| 100 * recent.succeeded / recent.attempts.max(1));
        Self {
            node: None,
            sink,
            success: success_percent.map(|percent| format!("{percent}%")),
            p50: sink.recent.map(|recent| render::age(recent.p50_ms.into())),
            oldest: sink.oldest_age_ms.map(render::age),
            leases: sink.pull.map(|queue| queue.leases),
            last_poll_at: sink.pull.and_then(|queue| queue.last_poll_at),
        }
    }

    /// The line with the worker's last response, if the sink is failing.
    fn last_response(&self) -> Option<String> {
        let SinkEntry { source_id, sink, state, last_response, .. } = self.sink;
        let response = last_response.as_ref().filter(|_| *state == SinkState::Failing)?;
        let node = self.node.as_ref().map_or_default(|node| format!("{node}: "));
        Some(printable(&format!("{node}last response to {source_id} {sink}: {response}")) + "\n")
    }
}

/// Formats the `limit` worst sinks, followed by the last response of each failing one.
pub(super) fn table(mut rows: Vec<SinkRow<'_>>, limit: usize) -> String {
    rows.sort_by_key(|row| severity(row.sink));
    rows.truncate(limit);

    let mut text = render::table_of("sinks", &rows, &columns(&rows));
    text.extend(rows.iter().filter_map(SinkRow::last_response));
    text
}

/// Returns the key that sorts the worst sink first.
fn severity(sink: &SinkEntry) -> impl Ord + use<> {
    let state = TROUBLE.iter().position(|state| sink.state == *state).unwrap_or(TROUBLE.len());
    let failed_percent = sink.recent.map_or(0, |recent| {
        recent.attempts.saturating_sub(recent.succeeded) * 100 / recent.attempts.max(1)
    });
    (state, Reverse((sink.dead.unwrap_or(0), failed_percent, sink.backlog.unwrap_or(0))))
}

/// Returns [`SINK_COLUMNS`], and the optional columns that one of the sinks needs.
fn columns(rows: &[SinkRow<'_>]) -> Vec<&'static str> {
    let mut columns = Vec::new();
    if rows.iter().any(|row| row.node.is_some()) {
        columns.push("node");
    }
    columns.extend(SINK_COLUMNS);
    if rows.iter().any(|row| row.sink.selected.is_some()) {
        columns.push("selected");
    }
    if rows.iter().any(|row| row.sink.kind == "pull") {
        columns.extend(["leases", "last_poll_at"]);
    }
    if rows.iter().any(|row| row.sink.reduced_concurrency.is_some()) {
        columns.push("reduced_concurrency");
    }
    columns
}
