//! The series of a node with `intake.peers`. Every node exports those of all nodes.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

use ankusa_actors::admin::{FleetReport, NodeState};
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
    /// The fleet's label and this node's name.
    names: OnceLock<(String, String)>,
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
        let report = report.filter(|it| it.nodes.iter().any(|node| node.is_self));
        let id = report.map(|it| label(&it.id)).unwrap_or_default();
        if let Some(own) = report.and_then(|it| it.nodes.iter().find(|node| node.is_self)) {
            self.names.get_or_init(|| (id.clone(), own.node.clone()));
        }
        let fleet = ("fleet", id.as_str());
        let nodes =
            report.iter().flat_map(|it| &it.nodes).filter(|it| it.state != NodeState::Retired);
        let nodes: Vec<_> = nodes.map(|it| (label(&it.node), it)).collect();
        let nodes = nodes.iter().map(|(name, it)| (("node", name.as_str()), it));
        let ready = nodes.clone().map(|(_, it)| !it.is_self && it.state == NodeState::Ready);
        set(&self.peers_ready, ready.map(|is_ready| ([fleet], is_ready.into())));
        set(
            &self.node,
            nodes.clone().map(|(node, it)| ([fleet, node, ("state", it.state.name())], 1)),
        );
        set(
            &self.backlog,
            nodes.filter_map(|(node, it)| Some(([fleet, node], it.backlog?.deliveries))),
        );

        let mut critical = BTreeSet::new();
        let incidents = report.into_iter().flat_map(FleetReport::current);
        for (node, it) in incidents.filter(|it| it.1.severity == Severity::Critical) {
            critical
                .extend(it.kinds().map(|kind| (identify(&node.node, it), label(kind), &node.node)));
        }
        let critical = critical.iter().map(|((thing, id), kind, _)| {
            ([fleet, ("thing", thing.as_str()), ("id", id.as_str()), ("kind", kind.as_str())], 1)
        });
        set(&self.critical, critical);
    }

    /// An overdue sample is one more incident, and shows no node as ready. The rules still page for the fleet.
    pub(super) fn set_overdue(&self) {
        let Some((id, node)) = self.names.get() else { return };
        let (fleet, name) = (("fleet", id.as_str()), format!("node {node}"));
        let (thing, id, kind) = (label(&name), hash(&name), Kind::HealthUnknown.name());
        set(&self.peers_ready, std::iter::once(([fleet], 0)));
        set::<3>(&self.node, std::iter::empty());
        self.critical
            .of([fleet, ("thing", thing.as_str()), ("id", id.as_str()), ("kind", kind)])
            .set(1);
    }
}

fn set<'a, const N: usize>(
    family: &Counts,
    samples: impl Iterator<Item = ([(&'static str, &'a str); N], u64)>,
) {
    family.set_all(samples, u64::saturating_add, |gauge, sum| _ = gauge.set(sum));
}

/// Returns the type of an incident's thing, and a hash of its name. The name can have an address, which needs another scope.
fn identify(node: &str, incident: &Incident) -> (String, String) {
    let name = incident.thing.trim_start_matches("the ");
    let thing = match name.split_once(' ') {
        None if incident.is_local() && name == "node" => format!("node {node}"),
        None if incident.is_local() => format!("{name} of {node}"),
        None | Some(("node" | "intake" | "ingest", _)) => name.to_owned(),
        Some((noun, _)) => noun.to_owned(),
    };
    let full = if incident.is_local() { &thing } else { name };
    (label(&thing), hash(full))
}

fn hash(name: &str) -> String {
    format!("{:08x}", crc32c::crc32c(name.as_bytes()))
}

/// The encoder does not escape a label, and a notification may render it as markup.
fn label(text: &str) -> String {
    let plain = |it: char| if it.is_ascii_alphanumeric() || " ._-".contains(it) { it } else { '_' };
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
