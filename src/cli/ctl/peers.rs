//! `ankusa ctl peers`, and the table of nodes in `ankusa ctl status`.

use std::process::ExitCode;

use ankusa_actors::api::attention::{FleetReport, ListPeers, NodeReport, RetirePeer, RetireQuery};
use ankusa_actors::health::Severity;
use clap::{Args, Subcommand};

use super::attention::{self, line};
use super::call::ApiCall;
use super::client::NodeClient;
use super::columns::fitted;
use super::error::CtlError;
use super::render::{OutputShape, printable};

/// The number of nodes in `ctl status`. Those with problems come first.
const SHOWN: usize = 10;

#[derive(Debug, Args)]
pub(super) struct PeersArgs {
    #[command(subcommand)]
    verb: Option<PeersVerb>,
}

#[derive(Debug, Subcommand)]
enum PeersVerb {
    /// Show every node with its state, backlog and incidents. This is the default
    List,
    /// End the rescue and the items of a node that will not return, on all nodes. Deletes nothing
    Retire {
        /// The node's name, as shown by `ctl peers`
        name: String,
        /// Retire the node although it may have undelivered hooks. No peer will deliver them
        #[arg(long)]
        force: bool,
    },
}

pub(super) async fn run(
    client: &NodeClient,
    args: &PeersArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let list = ApiCall::<ListPeers>::new();
    match &args.verb {
        Some(PeersVerb::Retire { name, force }) => {
            let query = RetireQuery { node: name.clone(), force: *force };
            ApiCall::<RetirePeer>::new().query(&query).show(client, OutputShape::Facts, json).await
        }
        Some(PeersVerb::List) | None if json => list.show(client, OutputShape::Facts, json).await,
        Some(PeersVerb::List) | None => {
            Ok(attention::print(&listing(&list.fetch(client).await?.into_typed())))
        }
    }
}

/// Formats the first nodes of each fleet, followed by a blank line.
pub(super) fn summary(fleets: &[FleetReport]) -> String {
    fleets.iter().map(|fleet| nodes(fleet, SHOWN) + "\n").collect()
}

/// Formats every node, and then each incident with the nodes that have it.
fn listing(fleet: &FleetReport) -> String {
    let mut text = nodes(fleet, usize::MAX);
    let width = attention::width();
    for group in fleet.by_thing() {
        let (_, incident) = &group[0];
        let names: Vec<_> = group.iter().map(|(node, _)| node.node.as_str()).collect();
        text += &line(incident.severity.name(), &incident.title, width);
        text += &line("", &format!("On {}.", names.join(", ")), width);
    }
    text.extend(fleet.unchecked.iter().map(|why| line("unchecked", why, width)));
    text
}

/// Formats the number of nodes in each state, a table of the first `limit` nodes, and their notes.
fn nodes(fleet: &FleetReport, limit: usize) -> String {
    let by_state = fleet.nodes.chunk_by(|a, b| a.state == b.state);
    let states: Vec<_> =
        by_state.map(|nodes| format!("{} {}", nodes.len(), nodes[0].state.name())).collect();

    let shown = &fleet.nodes[..fleet.nodes.len().min(limit)];
    let headings = ["NODE", "STATE", "BACKLOG", "DEAD", "QUARANTINED", "INCIDENTS"];
    let mut table = vec![headings.map(str::to_owned).to_vec()];
    table.extend(shown.iter().map(row));

    let mut text =
        format!("Fleet {}: {}\n{}", printable(&fleet.id), states.join(", "), fitted(&table));
    if fleet.nodes.len() > limit {
        text += &format!(
            "{limit} of {} nodes, those with problems first. `ankusa ctl peers` lists all\n",
            fleet.nodes.len()
        );
    }
    for node in shown {
        if let Some(note) = &node.note {
            text += &line("note", &format!("{}: {note}", node.node), attention::width());
        }
    }
    text
}

fn row(node: &NodeReport) -> Vec<String> {
    let name = printable(&node.node) + if node.is_self { " (self)" } else { "" };
    let [backlog, dead, quarantined] = match node.backlog {
        Some(counts) => [counts.deliveries, counts.dead, counts.quarantined].map(|n| n.to_string()),
        None => ["-"; 3].map(str::to_owned),
    };

    let critical = node.incidents.iter().filter(|incident| incident.severity == Severity::Critical);
    let incidents = match critical.count() {
        0 => node.incidents.len().to_string(),
        critical => format!("{} ({critical} critical)", node.incidents.len()),
    };
    vec![name, node.state.name().to_owned(), backlog, dead, quarantined, incidents]
}

#[cfg(test)]
#[test]
fn fifty_nodes_are_short_and_their_names_stay_text() {
    use serde_json::{Value, json};
    let incident = json!({"severity": "critical", "thing": "", "title": "\u{1b}[2J", "effects": [], "next": "", "items": [], "dismiss": []});
    let node = |n| json!({"node": format!("ankusa-{n}\u{1b}\n"), "is_self": n == 0, "state": "ready", "incidents": [incident]});
    let fleet = json!({"id": "\u{1b}", "nodes": (0..50).map(node).collect::<Value>(), "incidents": [], "unchecked": []});
    let fleet: FleetReport = serde_json::from_value(fleet).unwrap();
    let (all, short) = (listing(&fleet), summary(&[fleet]));
    assert!(all.contains("ankusa-49") && !all.contains('\u{1b}'), "{all}");
    assert!(short.contains(": 50 ready\n") && short.contains("\n10 of 50 nodes"), "{short}");
    assert!(short.lines().count() <= 15 && short.lines().all(|it| it.len() <= 80), "{short}");
}
