//! `ankusa ctl status`: what needs attention, and the health of the sources and sinks.

use std::process::ExitCode;

use ankusa_actors::api::attention::{AttentionList, FleetReport, ListAttention};
use ankusa_actors::api::deliveries::{ListSinks, SinkEntry};
use ankusa_actors::api::source_health::{ListSourceHealth, SourceHealthList, SourceHealthQuery};
use ankusa_actors::api::status::{GetNode, GetStatus};
use clap::Args;
use serde::{Deserialize, Serialize};

use super::super::http::read_body;
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::node_results::{NodeResults, NodesOutput, error_text, heading};
use super::render::{self, OutputShape, printable};
use super::reply::Reply;
use super::sinks::{self, SinkRow};
use super::{attention, peers, source_health};

/// The number of sources shown, and of sinks. Those with problems come first.
const SHOWN: usize = 20;

#[derive(Debug, Args)]
pub(super) struct StatusArgs {
    /// Exit 1 if an item of the node or of a peer is critical, or if a check could not run
    #[arg(long)]
    check: bool,
    /// Also show the node's roles, store state, queue counters, backups and last restore
    #[arg(long, short)]
    verbose: bool,
}

impl StatusArgs {
    /// Returns `printed`, unless `--check` fails for one of the reports.
    fn exit_code<'a>(
        &self,
        reports: impl IntoIterator<Item = &'a StatusReport>,
        printed: ExitCode,
    ) -> ExitCode {
        let passes = reports.into_iter().all(|report| attention::passes(&report.attention));
        if passes || !self.check { printed } else { ExitCode::FAILURE }
    }
}

/// The members of a node's status that are shown also without `--verbose`. The others are only printed, so that the status of any
/// release can be read.
#[derive(Deserialize)]
struct StatusNotices {
    new_store: Option<Notice>,
    archive_move: Option<Notice>,
    archive_trimmed: Option<Notice>,
}

#[derive(Deserialize)]
struct Notice {
    message: Option<String>,
}

impl StatusNotices {
    async fn fetch(client: &NodeClient) -> Result<Reply<Self>, ClientError> {
        let response = match client {
            NodeClient::Socket(_) => ApiCall::<GetStatus>::new().send(client).await?,
            NodeClient::Remote(_) => ApiCall::<GetNode>::new().send(client).await?,
        };
        Ok(serde_json::from_slice(&read_body(response).await?.1)?)
    }

    fn text(&self) -> String {
        let notices = [&self.new_store, &self.archive_move, &self.archive_trimmed];
        let messages = notices.into_iter().flatten().filter_map(|notice| notice.message.as_deref());
        messages.map(|message| printable(message) + "\n").collect()
    }
}

/// A node's status, with the members that `ctl` adds.
#[derive(Serialize)]
struct StatusReport {
    #[serde(flatten)]
    status: Reply<StatusNotices>,
    attention: Reply<AttentionList>,
    source_health: Option<Reply<SourceHealthList>>,
    /// They are read only for the text.
    #[serde(skip)]
    sinks: Vec<SinkEntry>,
}

impl StatusReport {
    /// Only the status must be readable. It is still useful without the other parts, for which the token may lack a scope.
    async fn fetch(client: &NodeClient, json: bool) -> Result<Self, CtlError> {
        let status = StatusNotices::fetch(client).await?;

        let list = ApiCall::<ListAttention>::new();
        let query = SourceHealthQuery { limit: Some(SHOWN as i64), ..SourceHealthQuery::default() };
        let sources = ApiCall::<ListSourceHealth>::new().query(&query);
        let sinks = async {
            if json { None } else { ApiCall::<ListSinks>::new().fetch(client).await.ok() }
        };
        let (list, sources, sinks) = tokio::join!(list.fetch(client), sources.fetch(client), sinks);

        let unread = |error: ClientError| Reply::substitute(attention::unread(&error.to_string()));
        Ok(Self {
            status,
            attention: list.unwrap_or_else(unread),
            source_health: sources.ok(),
            sinks: sinks.map_or_default(|listed| listed.into_typed().sinks),
        })
    }

    /// Formats everything but the attention list.
    fn details(&self, args: &StatusArgs) -> String {
        let internals =
            if args.verbose { self.status.render(OutputShape::Facts) } else { self.status.text() };
        let sources = self.source_health.as_deref().map_or_default(source_health::table);
        (internals + &sources + &self.sink_table()).trim_start().to_owned()
    }

    /// Formats the worst sinks as a table that follows a blank line. Empty if there are none.
    fn sink_table(&self) -> String {
        let shown = sinks::table(self.sinks.iter().map(SinkRow::of).collect(), SHOWN);
        match self.sinks.len() {
            0 => String::new(),
            1..=SHOWN => format!("\n{shown}"),
            total => format!("\n{shown}{SHOWN} of {total} sinks, those with problems first\n"),
        }
    }
}

pub(super) async fn run(
    client: &NodeClient,
    args: &StatusArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let report = StatusReport::fetch(client, json).await?;
    let printed = if json {
        render::print(&report, OutputShape::Facts, json)
    } else {
        let list = attention::text(&[(String::new(), &*report.attention)]);
        let nodes = peers::summary(&attention::fleets([&*report.attention]));
        attention::print(&(list + "\n" + &nodes + &report.details(args)))
    };
    Ok(args.exit_code([&report], printed))
}

/// The output for several nodes with `--json`.
#[derive(Serialize)]
struct StatusesOutput<'a> {
    #[serde(flatten)]
    nodes: NodesOutput<'a, StatusReport>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    fleets: &'a [FleetReport],
}

/// Prints one attention list for all nodes, and then a section for each.
pub(super) async fn run_on_all(nodes: &[NodeClient], args: &StatusArgs, json: bool) -> ExitCode {
    let all = NodeResults::of(nodes, async |node| StatusReport::fetch(node, json).await).await;
    let fleets = attention::fleets(all.results().map(|(_, report)| &*report.attention));

    let output = json.then(|| StatusesOutput { nodes: all.output(), fleets: &fleets });
    let printed = all.show_with(output, |all| {
        let sections = all.results().map(|(node, report)| heading(node) + &report.details(args));
        attention_of_all(all)
            + "\n"
            + &peers::summary(&fleets)
            + &Vec::from_iter(sections).join("\n")
    });
    args.exit_code(all.results().map(|(_, report)| report), printed)
}

/// A node that has failed appears in the list as unchecked.
fn attention_of_all(all: &NodeResults<'_, StatusReport>) -> String {
    let failed =
        all.errors().map(|(node, error)| (node, attention::unread(&error_text(node, error))));
    let failed = Vec::from_iter(failed);

    let lists = all.results().map(|(node, report)| (node, &*report.attention));
    let lists = lists.chain(failed.iter().map(|(node, list)| (*node, list)));
    attention::text(&Vec::from_iter(lists.map(|(node, list)| (format!("{node}: "), list))))
}
