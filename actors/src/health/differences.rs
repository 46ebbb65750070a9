//! The findings about sources that differ between the nodes of a fleet.
//!
//! The load balancer then decides the result of a hook. Neither node sees a failure, so each finding is critical by itself. It
//! can be dismissed, because a difference may be intended.

use std::collections::BTreeSet;

use super::findings::{Finder, Severity, Subject};
use super::words::{list_nodes, shell_word};
use super::{Health, Kind};
use crate::model::fleet::{ComparedNode, MismatchedPart, SourceMismatch};

const OF_RUNTIME_SOURCE: &str = "Make the same change with `ankusa ctl sources` on each node, or keep the runtime sources in Redis.";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    let Some(fleet) = &health.fleet else { return };
    let Some(own) = fleet.nodes.iter().find(|member| member.is_self) else { return };

    for (mismatch, peers) in fleet.differences.mismatches.iter() {
        mismatched(mismatch, &NodeNames { own: &own.node, peers: &list(peers) }, finder);
    }

    if !fleet.differences.uncompared.is_empty() {
        let peers = list(&fleet.differences.uncompared);
        finder
            .add(Kind::PeersDiffer, Severity::Warning, Subject::Part("unnamed"))
            .title(format!("Some sources differ from those of {peers}, and cannot be named"))
            .detail("Too many sources differ for one status, or that node cannot read the status of this one.")
            .dismissible(1, 0);
    }
}

fn list(nodes: &BTreeSet<String>) -> String {
    list_nodes(&nodes.iter().map(String::as_str).collect::<Vec<_>>())
}

/// The two sides of a mismatch.
struct NodeNames<'a> {
    own: &'a str,
    peers: &'a str,
}

impl NodeNames<'_> {
    const fn of(&self, node: ComparedNode) -> &str {
        match node {
            ComparedNode::Own => self.own,
            ComparedNode::Peer => self.peers,
        }
    }

    const fn other_than(&self, node: ComparedNode) -> &str {
        match node {
            ComparedNode::Own => self.peers,
            ComparedNode::Peer => self.own,
        }
    }
}

fn mismatched(mismatch: &SourceMismatch, nodes: &NodeNames<'_>, finder: &mut Finder<'_>) {
    let SourceMismatch { source_id, part } = mismatch;

    // Each part is its own subject, and so is its opposite, so that the dismissal of one difference hides no other.
    let absent_here = |only_on: &ComparedNode| match only_on {
        ComparedNode::Own => "",
        ComparedNode::Peer => "/absent",
    };
    let subject = match part {
        MismatchedPart::Source { only_on } => format!("{source_id}{}", absent_here(only_on)),
        MismatchedPart::Sink { sink_id, only_on } => {
            format!("{source_id}/sinks.{sink_id}{}", absent_here(only_on))
        }
        MismatchedPart::Pause { sink_id, only_on } => {
            format!("{source_id}/sinks.{sink_id}.paused{}", absent_here(only_on))
        }
        MismatchedPart::Setting { key } => format!("{source_id}/{key}"),
    };
    let finding = finder.add(Kind::PeersDiffer, Severity::Critical, Subject::Part(&subject));
    finding.dismissible(1, 0);

    // Only the id of a runtime source contains a dot.
    if source_id.contains('.') {
        finding.next(OF_RUNTIME_SOURCE);
    }

    match part {
        MismatchedPart::Source { only_on } => {
            let lacking = nodes.other_than(*only_on);
            finding.title(format!("The source {source_id} is missing or disabled on {lacking}"));
            finding.detail(format!(
                "Its hooks are accepted on {}, and get 404 on {lacking}.",
                nodes.of(*only_on)
            ));
        }
        MismatchedPart::Sink { sink_id, only_on } => {
            let lacking = nodes.other_than(*only_on);
            finding.title(format!(
                "The sink {source_id} → {sink_id} is missing or disabled on {lacking}"
            ));
            finding.detail(format!(
                "It gets the hooks that arrive on {}, but not those on {lacking}.",
                nodes.of(*only_on)
            ));
            // The repair ends this finding, so it has to name the replay now.
            let repair = finding.step();
            finding.next(format!(
                "{repair} Then send the hooks that the sink has missed: on {lacking}, run `ankusa ctl resend \
                 --source {} --to-sink {}` with the period of the difference as --since and --until. Do not repeat that on a node \
                 that had the sink.",
                shell_word(source_id),
                shell_word(sink_id)
            ));
        }
        MismatchedPart::Pause { sink_id, only_on } => {
            let paused = nodes.of(*only_on);
            let running = nodes.other_than(*only_on);
            let sink = format!("--source {} --sink {}", shell_word(source_id), shell_word(sink_id));
            finding.title(format!(
                "The sink {source_id} → {sink_id} is paused on {paused}, but not on {running}"
            ));
            finding.next(format!(
                "Run `ankusa ctl sinks pause {sink}` on {running}, or `ankusa ctl sinks resume {sink}` on {paused}."
            ));
        }
        MismatchedPart::Setting { key } => {
            let NodeNames { own, peers } = nodes;
            finding.title(format!(
                "The source {source_id} has another {key} on {own} than on {peers}"
            ));
            finding.detail("The result of a hook depends on the node that receives it.");
        }
    }
}
