//! The series of a node with `intake.peers`. Every node exports those of all nodes.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use ankusa_actors::api::attention::{FleetReport, NodeReport, NodeState};
use ankusa_actors::health::{Incident, Kind, Severity};
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;

type Counts = Family<Gauge<u64, AtomicU64>>;

const MAX_LABEL_CHARS: usize = 128;

#[derive(Debug)]
pub(crate) struct FleetSeries {
    peers_ready: Counts,
    node: Counts,
    backlog: Counts,
    critical: Counts,
    /// From the first report, for the series of an overdue sample.
    names: OnceLock<OwnNames>,
}

#[derive(Debug)]
struct OwnNames {
    fleet_label: String,
    node: String,
}

/// The labels that identify the dependency of an incident.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DependencyLabels {
    /// The label `thing`: the type of the dependency.
    category: String,
    /// The label `id`: a hash of its name. The name can have an address, which needs another scope.
    id: String,
}

/// One node's share of a series of `ankusa_fleet_critical`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CriticalItem<'a> {
    dependency: DependencyLabels,
    kind: String,
    node: &'a str,
}

impl FleetSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            names: OnceLock::new(),
            peers_ready: to.gauges("ankusa_fleet_peers_ready", "Peers that this node knows to be ready"),
            node: to.gauges("ankusa_fleet_node", "1 for the state of each node that is not retired"),
            backlog: to.gauges("ankusa_fleet_backlog", "Unfinished deliveries in each node's last status"),
            critical: to.gauges(
                "ankusa_fleet_critical",
                "Nodes that have a critical incident with an item of this kind. An incident has the same `id` on all nodes",
            ),
        }
    }

    /// Without a report that has this node's own incidents, no series remains, and the alert rules treat the node as a single one.
    pub(crate) fn set(&self, report: Option<&FleetReport>) {
        let own = report.and_then(|report| report.nodes.iter().find(|node| node.is_self));
        let (Some(report), Some(own)) = (report, own) else {
            for family in [&self.peers_ready, &self.node, &self.backlog, &self.critical] {
                family.clear();
            }
            return;
        };

        let fleet = label(&report.id);
        self.names.get_or_init(|| OwnNames { fleet_label: fleet.clone(), node: own.node.clone() });
        self.set_nodes(&fleet, &report.nodes);
        self.set_critical(&fleet, report);
    }

    fn set_nodes(&self, fleet: &str, nodes: &[NodeReport]) {
        let nodes = nodes.iter().filter(|node| node.state != NodeState::Retired);
        let labelled: Vec<_> = nodes.map(|node| (label(&node.node), node)).collect();

        let mut ready_peers = Vec::new();
        let mut states = Vec::new();
        let mut backlogs = Vec::new();
        for (name, node) in &labelled {
            let fleet = ("fleet", fleet);
            let name = ("node", name.as_str());
            let is_ready_peer = !node.is_self && node.state == NodeState::Ready;
            ready_peers.push(([fleet], u64::from(is_ready_peer)));
            states.push(([fleet, name, ("state", node.state.name())], 1));
            if let Some(backlog) = node.backlog {
                backlogs.push(([fleet, name], backlog.deliveries));
            }
        }

        self.peers_ready.set_sums(ready_peers);
        self.node.set_sums(states);
        self.backlog.set_sums(backlogs);
    }

    fn set_critical(&self, fleet: &str, report: &FleetReport) {
        // A set, so that a node counts once for each dependency and kind, however many items it has.
        let mut items = BTreeSet::new();
        for (node, incident) in report.current() {
            if incident.severity != Severity::Critical {
                continue;
            }
            for kind in incident.kinds() {
                let dependency = identify(&node.node, incident);
                items.insert(CriticalItem { dependency, kind: label(kind), node: &node.node });
            }
        }

        let samples =
            items.iter().map(|item| (critical_labels(fleet, &item.dependency, &item.kind), 1));
        self.critical.set_sums(samples);
    }

    /// An overdue sample is one more incident, and shows no node as ready. The rules still page for the fleet.
    pub(super) fn set_overdue(&self) {
        let Some(OwnNames { fleet_label, node }) = self.names.get() else { return };
        self.peers_ready.set_sums([([("fleet", fleet_label.as_str())], 0)]);
        self.node.clear();

        let name = format!("node {node}");
        let dependency = DependencyLabels { category: label(&name), id: hash(&name) };
        let labels = critical_labels(fleet_label, &dependency, Kind::HealthUnknown.name());
        self.critical.of(labels).set(1);
    }
}

fn critical_labels<'a>(
    fleet: &'a str,
    dependency: &'a DependencyLabels,
    kind: &'a str,
) -> [(&'static str, &'a str); 4] {
    [("fleet", fleet), ("thing", &dependency.category), ("id", &dependency.id), ("kind", kind)]
}

/// Labels the dependency of an incident of `node`. For example, "the disk" becomes "disk of a", and "the worker at w:80"
/// becomes "worker".
fn identify(node: &str, incident: &Incident) -> DependencyLabels {
    let name = incident.thing.trim_start_matches("the ");
    let category = match name.split_once(' ') {
        None if incident.is_local() && name == "node" => format!("node {node}"),
        None if incident.is_local() => format!("{name} of {node}"),
        None | Some(("node" | "intake" | "ingest", _)) => name.to_owned(),
        Some((noun, _)) => noun.to_owned(),
    };

    let full_name = if incident.is_local() { &category } else { name };
    DependencyLabels { category: label(&category), id: hash(full_name) }
}

fn hash(name: &str) -> String {
    format!("{:08x}", crc32c::crc32c(name.as_bytes()))
}

/// The encoder does not escape a label, and a notification may render it as markup.
fn label(text: &str) -> String {
    let plain = |character: char| {
        let is_safe = character.is_ascii_alphanumeric() || " ._-".contains(character);
        if is_safe { character } else { '_' }
    };
    text.chars().take(MAX_LABEL_CHARS).map(plain).collect()
}

/// Two nodes with a full disk each and a shared worker. The peer's name is not a valid label.
#[cfg(test)]
pub(super) fn example() -> FleetReport {
    use serde_json::json;
    let incidents = [("the disk", "not_ready"), ("the worker at w:80", "sinks_late:a/b")].map(|(thing, item)| {
        json!({"severity": "critical", "thing": thing, "title": "", "effects": [], "next": "", "items": [item], "dismiss": []})
    });
    let backlog = json!({"deliveries": 7, "dead": 0, "quarantined": 0, "unarchived": 0});
    let nodes = ["a", "b\"} 1\n"].map(|node| {
        json!({"node": node, "is_self": node == "a", "state": "ready", "backlog": backlog, "incidents": incidents})
    });
    serde_json::from_value(json!({"id": "f", "nodes": nodes, "incidents": [], "unchecked": []}))
        .unwrap()
}
