//! The findings about the other nodes of a fleet. A live peer reports its own incidents.

use super::dependencies::Dependency;
use super::findings::{Finder, Severity, Subject};
use super::words::{about, count, list_nodes, shell_word};
use super::{Health, Kind};
use crate::fleet::{Fleet, Member, Problem, State};
use crate::last_error::LastError;
use crate::model::fleet::{Outcome, Rescue};
use crate::model::input::format_instant;
use crate::model::units::millis;

/// A silent peer may be cut off from the bucket and the workers, and still accept hooks. After this time, a person must check.
const UNEXPLAINED_MS: u64 = 3_600_000;

const DRAIN_VOLUME: &str = "If its volume still exists, run `ankusa drain` on its host before you replace or delete that volume.";

const MISSING_SINK: &str = "This node lacks a sink of those hooks. Unless that sink was renamed, add it to the file, and omit its \
                            --renamed-sink OLD=NEW from the following command.";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    let Some(fleet) = &health.fleet else { return };
    for peer in fleet.peers().filter(|peer| peer.state == State::Silent) {
        let is_late = peer.silent_ms >= millis(health.settings.late_after)
            || was_critical(peer, Kind::SinksLate);
        silent(health, peer, is_late, finder);
        left(health, peer, is_late, finder);
    }

    // If the node's own requests fail, so do its reads.
    let own = fleet.problems.iter().find(|problem| problem.subject.is_empty());
    for problem in fleet
        .problems
        .iter()
        .filter(|problem| own.is_none_or(|own| own == *problem || !problem.is_of_store))
    {
        unknown(health, fleet, problem, finder);
    }

    let is_alone = fleet.peers().all(|peer| peer.state == State::Retired);
    if is_alone && fleet.is_settled && own.is_none() {
        alone(fleet, finder);
    }
}

fn alone(fleet: &Fleet, finder: &mut Finder<'_>) {
    let stopped = fleet.peers().filter(|peer| peer.has_left_unconfirmed());
    let stopped: Vec<_> = stopped.map(|peer| peer.node.as_str()).collect();
    let next = if stopped.is_empty() {
        "Start another node with the same file and secrets.".to_owned()
    } else {
        format!(
            "Start {}. If a node is running there, it cannot reach the bucket: run `ankusa ctl status` on its host.",
            list_nodes(&stopped)
        )
    };

    let last_ms = fleet.peers().map(|peer| peer.written_ms).max().unwrap_or(0);
    finder
        .add(Kind::PeersUnknown, Severity::Warning, Subject::Node)
        .title("No other node is known to be running")
        .detail("If this host fails, no peer delivers its backlog.")
        .next(next)
        .dismissible(1, last_ms);
}

fn was_critical(peer: &Member, kind: Kind) -> bool {
    peer.incidents.iter().any(|incident| {
        incident.is_critical && incident.kinds.iter().any(|name| name == kind.name())
    })
}

fn silent(health: &Health, peer: &Member, is_late: bool, finder: &mut Finder<'_>) {
    let rescue = peer.rescue.clone().unwrap_or_default();
    let outcome = rescue.outcome.as_ref();
    let waiting = outcome.map(|outcome| outcome.failing.saturating_add(outcome.held));
    let waiting = waiting.or(peer.backlog.map(|backlog| backlog.deliveries)).unwrap_or(0);

    // A delayed hook is not late.
    let has_none_due = |outcome: &Outcome| outcome.retrying() == 0 && outcome.held == 0;
    let is_done = rescue.error.is_none() && outcome.is_some_and(has_none_due);

    let (detail, next) = describe_rescue(peer, &rescue);

    // The peer may have accepted hooks while it was cut off from the bucket. Only the status of a stop rules that out.
    let may_accept =
        !peer.is_stopped && health.intake.as_ref().is_some_and(|intake| intake.is_optional);
    let next = if may_accept || peer.only_local_since_ms.is_some() {
        format!("{DRAIN_VOLUME} {next}")
    } else {
        next
    };

    // One failed check of a finished rescue leaves no known hook waiting.
    let subject = Subject::Part(&peer.node);
    let is_check = !is_done && outcome.is_some_and(Outcome::is_finished);
    let finding = if is_check {
        finder.add_escalating(Kind::PeerSilent, subject, health.settings.late_after)
    } else if is_done {
        let is_unexplained = may_accept && is_late && peer.silent_ms >= UNEXPLAINED_MS;
        finder
            .add(Kind::PeerSilent, Severity::critical_if(is_unexplained), subject)
            .dismissible(1, peer.written_ms)
    } else {
        finder.add(Kind::PeerSilent, Severity::critical_if(is_late), subject)
    };
    finding.title(format!("Node {} has been silent for {}", peer.node, about(peer.silent_ms)));
    finding.detail(detail).next(next).affects(waiting, 0);
}

/// Returns the detail and the next step for a silent peer.
fn describe_rescue(peer: &Member, rescue: &Rescue) -> (String, String) {
    let name = shell_word(&peer.node);
    let by = &rescue.by;
    let by_hand = Kind::PeerSilent.next_step().replace("{name}", &name);
    match (&rescue.error, rescue.outcome.as_ref()) {
        (Some(error), _) => (format!("Node {by} cannot deliver its backlog: {error}"), by_hand),
        (None, None) if rescue.is_running => {
            (format!("Node {by} is delivering its backlog."), by_hand)
        }
        (None, None) => ("A peer will deliver its backlog, unless it returns.".to_owned(), by_hand),
        (None, Some(outcome)) if outcome.retrying() > 0 => (
            format!("Node {by} is retrying {} of its deliveries.", outcome.retrying()),
            format!("Repair the worker. The log of node {by} has the errors."),
        ),
        (None, Some(outcome)) if outcome.held > 0 => (
            format!("A pause on node {by} holds back {} of its deliveries.", outcome.held),
            format!("Resume the sinks on node {by}."),
        ),
        (None, Some(outcome)) if outcome.delayed > 0 => (
            format!(
                "Node {by} makes {} of its deliveries once their delay_ms has passed.",
                outcome.delayed
            ),
            "Start the node, or replace its host.".to_owned(),
        ),
        // The hooks that are left have their own steps.
        (None, Some(outcome))
            if outcome.left() > 0
                || outcome.gap.is_some()
                || peer.only_local_since_ms.is_some() =>
        {
            (
                delivered(peer, outcome),
                format!(
                    "If the node does not return, finish with `ankusa ctl peers retire {name} --force`."
                ),
            )
        }
        (None, Some(outcome)) => (
            delivered(peer, outcome),
            format!(
                "Start the node, or replace its host. If it is gone for good, or no longer has intake.peers, run `ankusa ctl peers retire {name}`."
            ),
        ),
    }
}

/// A peer cannot know of hooks that the node accepted while it was cut off from the bucket.
fn delivered(peer: &Member, outcome: &Outcome) -> String {
    let until = format_instant(peer.only_local_since_ms.unwrap_or(peer.written_ms));
    let unarchived = match outcome.unarchived {
        0 => String::new(),
        hooks => {
            format!(
                " The archive may lack {} until the node or its replacement runs.",
                count(hooks, "hook")
            )
        }
    };
    format!(
        "A peer has made the waiting deliveries in its backup and log. If it ran without its log after {until}, those hooks \
         are only on its volume.{unarchived}"
    )
}

fn left(health: &Health, peer: &Member, is_late: bool, finder: &mut Finder<'_>) {
    let Some(outcome) = peer.rescue.as_ref().and_then(|rescue| rescue.outcome.as_ref()) else {
        return;
    };
    let counts = [
        (outcome.dead, "dead letter"),
        (outcome.quarantined, "quarantined hook"),
        (outcome.paused, "paused hook"),
        (outcome.to_pull, "pull message"),
    ];
    let counts: Vec<_> = counts
        .iter()
        .filter(|(hooks, _)| *hooks > 0)
        .map(|(hooks, noun)| count(*hooks, noun))
        .collect();

    let mut details = Vec::new();
    let mut steps = Vec::new();
    let name = shell_word(&peer.node);
    if !counts.is_empty() {
        let port = if outcome.to_pull > 0 { " --pull-port 4006" } else { "" };
        let rename = |sinks: &String| format!(" --renamed-sink {}", shell_word(sinks));
        let renames: String = outcome.renamed_sinks.iter().map(rename).collect();
        details.push(format!("Its backup and log have {}.", counts.join(", ")));
        steps.push(format!(
            "Run `ankusa drain --node {name} --all{port}{renames}` with the service's variables."
        ));
        if !renames.is_empty() {
            steps.insert(0, MISSING_SINK.to_owned());
        }
    }

    let local = peer.only_local_since_ms.map(format_instant);
    let local = local.map(|since| format!("The hooks since {since} are only on its volume."));
    let lacking: Vec<_> = local.into_iter().chain(outcome.gap.clone()).collect();
    if !lacking.is_empty() {
        let step = "If its volume still exists, start the node on it or run `ankusa drain` there. Otherwise have the providers resend those hooks.";
        steps.insert(0, step.to_owned());
    } else if counts.is_empty() {
        return;
    }

    let expiring = if do_all_queues_expire(health) { outcome.to_pull } else { 0 };
    // Anyone can put a request into the quarantine, so that counts only if it paged the node itself.
    let needs_operator = outcome.left() > outcome.quarantined.saturating_add(expiring)
        || !lacking.is_empty()
        || was_critical(peer, Kind::QuarantinedHooks);
    let extent = outcome.left().saturating_add(lacking.len() as u64);
    details.extend(lacking);
    finder
        .add(
            Kind::PeerHooksLeft,
            Severity::critical_if(is_late && needs_operator),
            Subject::Part(&peer.node),
        )
        .title(format!("Node {} has hooks that no peer delivers", peer.node))
        .detail(details.join(" "))
        .next(steps.join(" "))
        .affects(outcome.left(), 0)
        .dismissible(extent, peer.written_ms);
}

/// Whether a peer with the same file may lose all its pull messages, as those for a laptop.
fn do_all_queues_expire(health: &Health) -> bool {
    let mut queues = health.sinks.sinks.iter().filter(|sink| sink.kind == "pull").peekable();
    queues.peek().is_some() && queues.all(|queue| queue.expires)
}

fn unknown(health: &Health, fleet: &Fleet, problem: &Problem, finder: &mut Finder<'_>) {
    let Problem { subject, step, error, is_of_store, bucket_error } = problem;
    let kind = Kind::PeersUnknown;
    let part = Subject::Part(subject);

    // Another program may own a prefix that never had a valid status.
    let is_known = fleet.peers().any(|peer| peer.node == *subject);
    let finding = if subject.is_empty() || is_known {
        finder.add_escalating(kind, part, health.settings.late_after)
    } else if *is_of_store && fleet.peers().all(|peer| peer.state != State::Alive) {
        finder.add_escalating(kind, part, health.settings.late_after).dismissible(1, 0)
    } else {
        finder.add(kind, Severity::Warning, part).dismissible(1, 0)
    };

    finding.title(format!("Cannot {step}, so a lost node may go unnoticed"));
    if *is_of_store {
        finding
            .about(Dependency::Backups)
            .error(Some(&LastError::new(error, bucket_error.as_ref())));
    } else {
        let name =
            subject.trim_end_matches('/').rsplit('/').next().map(shell_word).unwrap_or_default();
        let retire =
            format!(" Once it is gone and empty, run `ankusa ctl peers retire {name} --force`.");
        let retire = if is_known { retire.as_str() } else { "" };
        finding.detail(format!("No rescue starts, because {error}.")).next(format!(
            "Give all nodes the same file and secrets. If that node is gone with a backlog, run `ankusa drain --node {name}`.{retire}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::{from_value, json};

    use super::*;
    use crate::health::SinkStatus;
    use crate::health::copies::IntakeHealth;
    use crate::model::fleet::Rescue;

    fn with_silent_peer(minutes: u64, outcome: Option<Outcome>) -> Health {
        let peer = json!({"node": "a", "prefix": "a/", "is_self": false, "state": "silent", "is_ready": false, "written_ms": 0,
            "silent_ms": minutes * 60_000, "incidents": [], "rescue": Rescue { outcome, ..Rescue::default() }});
        let fleet = Fleet { nodes: vec![from_value(peer).unwrap()], ..Fleet::default() };
        let intake = Some(IntakeHealth { is_optional: true, ..IntakeHealth::default() });
        Health { fleet: Some(Arc::new(fleet)), intake, ..Health::default() }
    }

    #[test]
    fn the_advice_for_a_peer_that_may_be_cut_off_begins_with_its_volume() {
        for outcome in [None, Some(Outcome::default())] {
            let found = with_silent_peer(15, outcome).find(&[find]).open;
            assert!(found[0].step().starts_with(DRAIN_VOLUME), "{found:?}");
        }
    }

    #[test]
    fn the_pull_messages_of_a_silent_peer_page_unless_every_queue_expires() {
        let cases: [(&[bool], _); 3] = [(&[], 1), (&[true, false], 1), (&[true], 0)];
        for (queues, expected) in cases {
            let mut health =
                with_silent_peer(15, Some(Outcome { to_pull: 1, ..Outcome::default() }));
            let queue =
                |&expires: &bool| SinkStatus { kind: "pull", expires, ..SinkStatus::default() };
            health.sinks.sinks = queues.iter().map(queue).collect();
            let pages = health.find(&[find]).count(Kind::PeerHooksLeft, Severity::Critical);
            assert_eq!(pages, expected, "{queues:?}");
        }
    }

    #[test]
    fn a_silent_peer_pages_only_for_late_hooks_or_after_an_unexplained_hour() {
        let done = Outcome::default;
        let cases = [
            (14, None, ""),
            (15, None, "peer_silent"),
            (15, Some(Outcome { failing: 1, ..done() }), "peer_silent"),
            (15, Some(Outcome { dead: 1, ..done() }), "peer_hooks_left"),
            (15, Some(Outcome { gap: Some(String::new()), ..done() }), "peer_hooks_left"),
            (59, Some(Outcome { quarantined: 1, ..done() }), ""),
            (60, Some(done()), "peer_silent"),
        ];
        for (minutes, outcome, expected) in cases {
            let found = with_silent_peer(minutes, outcome).find(&[find]).open;
            let critical = found.iter().filter(|finding| finding.severity == Severity::Critical);
            assert_eq!(
                critical.map(|finding| finding.kind.name()).collect::<String>(),
                expected,
                "{found:?}"
            );
        }
    }
}
