//! `ctl peers`: the fleet as `ctl status`, the console and the metrics show it.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Admin;
use crate::fleet::{Fleet, Member, RetireError, State};
use crate::health::{Health, Incident, Kind, Severity, about, count};
use crate::model::audit::Entry;
use crate::model::fleet::{self, Backlog, Rescue};

/// The limit on the entries that only peers have, and on the names in a sentence.
const LISTED: usize = 10;
const NAMED: usize = 3;

/// The view is stale once this node's own status is this many intervals old, but no sooner than [`MIN_STALE_MS`].
const STALE_INTERVALS: u64 = 6;
const MIN_STALE_MS: u64 = 5_000;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FleetReport {
    /// `intake.fleet`, with a suffix that tells fleets of one name apart.
    pub id: String,
    /// Those with problems first.
    pub nodes: Vec<NodeReport>,
    /// The current incidents of all nodes, each once.
    pub incidents: Vec<Incident>,
    /// The reasons that the report is partial or stale.
    pub unchecked: BTreeSet<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub node: String,
    /// The node has given this report itself.
    pub is_self: bool,
    pub state: NodeState,
    /// The time of its status, on its own clock.
    pub status_at: Option<u64>,
    pub backlog: Option<Backlog>,
    /// The `items` of a peer's incident are kinds, without subjects.
    pub incidents: Vec<Incident>,
    /// Sentences about its absence and its rescue.
    pub note: Option<String>,
}

/// The most serious is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Silent,
    Unready,
    Unknown,
    Stopped,
    Ready,
    Retired,
}

impl NodeState {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Silent => "silent",
            Self::Unready => "unready",
            Self::Unknown => "unknown",
            Self::Stopped => "stopped",
            Self::Ready => "ready",
            Self::Retired => "retired",
        }
    }
}

impl Admin {
    /// Returns `None` without `intake.peers`. A peer's incident appears only if `is_shown` selects all of its kinds.
    #[doc(hidden)]
    pub fn fleet(&self, health: &Health, is_shown: impl Fn(Kind) -> bool) -> Option<FleetReport> {
        let (view, own) = (health.fleet.as_ref()?, health.findings.incidents(&is_shown));
        let report = FleetReport::new(view, &own, health.now_ms, &is_shown);
        Some(FleetReport { id: self.handles.fleet_id.to_string(), ..report })
    }

    /// Names the peers that may have a hook of this time, and may not have archived it by their last status.
    pub(super) fn unarchived_on_peers(&self, at_ms: u64) -> Option<String> {
        let (view, config) = (self.handles.fleet.now()?, self.handles.archive.archive()?.config());
        let due_ms = at_ms.saturating_add(config.roll_ms).saturating_add(config.interval_ms);
        let peers = view.peers().filter(|it| {
            let is_archived = it.is_stopped && it.backlog.is_some_and(|it| it.unarchived == 0);
            it.written_ms <= due_ms && !is_archived
        });
        let names: Vec<_> = peers.map(|it| it.node.as_str()).collect();
        (!names.is_empty())
            .then(|| format!("{} may not have archived them yet", names.join(" or ")))
    }

    /// # Errors
    /// See [`RetireError`].
    #[doc(hidden)]
    pub async fn retire_peer(&self, node: &str, is_forced: bool) -> Result<Value, RetireError> {
        let view = self.handles.fleet.now().unwrap_or_default();
        let member = view.nodes.iter().find(|it| it.node == node).ok_or(RetireError::NotFound)?;
        if member.is_self {
            return Err(RetireError::Alive);
        }
        let rescued = member.rescue.as_ref().and_then(|it| Some(it.outcome.as_ref()?.unarchived));
        let unarchived = rescued.or(member.backlog.map(|it| it.unarchived));
        let detail =
            json!({"force": is_forced, "backlog": member.backlog, "unarchived": unarchived});
        let entry = Entry::new("peer.retire", node).detail(detail);
        self.handles.audit.run(entry, self.handles.fleet.retire(node, is_forced)).await?;
        Ok(json!({"retired": node, "unarchived": unarchived}))
    }
}

impl Incident {
    /// Returns the kinds of its items, with repetitions.
    pub fn kinds(&self) -> impl Iterator<Item = &str> {
        let named = self.items.iter().filter_map(|id| id.split(':').next());
        named.chain(self.all_kinds.iter().map(|it| -> &str { it.name() }))
    }

    /// The peer whose silence this incident reports. No status has such an incident, because every node finds it by itself.
    fn silent_node(&self) -> Option<&str> {
        let is_silent = self.kinds().any(|it| it == Kind::PeerSilent.name());
        self.thing.strip_prefix("the node ").filter(|_| is_silent)
    }

    /// Whether each node has its own thing of this name. The nodes share any other thing, such as a worker.
    pub fn is_local(&self) -> bool {
        ["the node", "the disk", "the restore"].contains(&self.thing.as_str())
    }
}

impl FleetReport {
    fn new(view: &Fleet, own: &[Incident], now_ms: u64, is_shown: &dyn Fn(Kind) -> bool) -> Self {
        let me = view.nodes.iter().find(|it| it.is_self);
        let name = me.map_or("This node", |it| &it.node);
        let age_ms =
            me.filter(|it| it.written_ms > 0).map_or(0, |it| now_ms.saturating_sub(it.written_ms));
        let is_stale = age_ms > MIN_STALE_MS.max(STALE_INTERVALS * view.every_ms);
        let mut report = Self::default();
        for member in &view.nodes {
            let mut node = NodeReport::new(member, now_ms, is_shown);
            if member.is_self {
                node.incidents.clear();
            }
            let is_here = |it: &&Incident| it.silent_node().unwrap_or(name) == member.node;
            node.incidents.extend(own.iter().filter(is_here).cloned());
            if is_stale && member.state == State::Alive {
                node.state = NodeState::Unknown;
            }
            report.nodes.push(node);
        }
        let unknown = view.peers().filter(|it| it.state == State::Unknown);
        let unknown: Vec<_> = unknown.map(|it| it.node.as_str()).collect();
        report.unchecked.extend(if is_stale {
            Some(format!("The view of {name} has not been updated for {}", about(age_ms)))
        } else if !unknown.is_empty() {
            Some(format!("{name} has no current status of {}", names(&unknown)))
        } else if let Some(problem) = view.problems.first() {
            Some(format!("{name} cannot {}, so the list of nodes may be incomplete", problem.step))
        } else {
            (!view.is_settled && view.peers().next().is_none())
                .then(|| format!("{name} has just started, and may not know every node yet"))
        });
        report.summarize();
        if me.is_none() {
            report.incidents.splice(..0, own.iter().cloned());
        }
        report
    }

    /// Combines the reports of several nodes into one for each fleet. A node's own row is preferred, and then the newest.
    pub fn merge(reports: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut fleets = BTreeMap::<String, Self>::new();
        for Self { id, nodes, unchecked, .. } in reports {
            let fleet = fleets.entry(id.clone()).or_insert_with(|| Self { id, ..Self::default() });
            fleet.nodes.extend(nodes);
            fleet.unchecked.extend(unchecked);
        }
        for fleet in fleets.values_mut() {
            fleet.nodes.sort_by_cached_key(|it| {
                let is_unknown = it.state == NodeState::Unknown;
                (it.node.clone(), !it.is_self, Reverse(it.status_at), is_unknown, it.state)
            });
            fleet.nodes.dedup_by(|other, kept| {
                if other.node == kept.node {
                    kept.take_silence(other);
                }
                other.node == kept.node
            });
            fleet.summarize();
        }
        fleets.into_values().collect()
    }

    /// Returns each node's incidents.
    pub fn current(&self) -> impl Iterator<Item = (&NodeReport, &Incident)> {
        self.nodes.iter().flat_map(|node| node.incidents.iter().map(move |it| (node, it)))
    }

    /// Groups the incidents that are one entry. Each group has its most serious incident first.
    pub fn by_thing(&self) -> Vec<Vec<(&NodeReport, &Incident)>> {
        let mut things = BTreeMap::<_, Vec<_>>::new();
        for (node, it) in self.current() {
            let thing = (&it.thing, it.is_local().then_some(&it.title));
            things.entry(thing).or_default().push((node, it));
        }
        let mut things: Vec<_> = things.into_values().collect();
        things.iter_mut().for_each(|all| all.sort_by_key(|it| it.1.severity));
        things.sort_by_key(|all| all[0].1.severity);
        things
    }

    fn summarize(&mut self) {
        self.nodes.sort_by_key(|node| {
            let worst = node.incidents.iter().map(|it| it.severity).min();
            (node.state, worst.is_none(), worst, !node.is_self)
        });
        let (own, others): (Vec<_>, Vec<_>) =
            self.by_thing().into_iter().partition(|all| all.iter().any(is_own));
        let mut others: Vec<_> = others.into_iter().map(combine).collect();
        if others.len() > LISTED {
            let rest = others.split_off(LISTED - 1);
            let title = format!("{} more incidents on other nodes", rest.len());
            let next = "Run `ankusa ctl peers`.".to_owned();
            others.push(Incident { next, ..brief(rest[0].severity, "others", &title, &[]) });
        }
        self.incidents = own.into_iter().map(combine).chain(others).collect();
        self.incidents.sort_by_key(|it| it.severity);
    }
}

/// Whether a reporting node has found the incident itself. Only such an incident has its effects and its next step.
fn is_own((node, incident): &(&NodeReport, &Incident)) -> bool {
    node.is_self || incident.silent_node().is_some()
}

/// Combines the incidents of one thing, which are not empty.
fn combine(mut all: Vec<(&NodeReport, &Incident)>) -> Incident {
    all.sort_by_key(|&it| (!is_own(&it), it.1.severity, &it.0.node));
    let (first, mut entry) = (all[0].0, all[0].1.clone());
    if let Some(at) = all.iter().position(|it| it.1.severity < entry.severity) {
        let (node, worse) = all.remove(at);
        entry.severity = worse.severity;
        entry.effects.push(format!("Critical on {}: {}", node.node, worse.title));
    }
    if entry.silent_node().is_none() {
        entry.title = format!("{}: {}", first.node, entry.title);
        let others: Vec<_> = all[1..].iter().map(|it| it.0.node.as_str()).collect();
        entry.effects.extend((!others.is_empty()).then(|| format!("Also on {}.", names(&others))));
    }
    if !is_own(&all[0]) {
        entry.next = format!("Run `ankusa ctl status` on {}.", first.node);
        entry.items.clear();
    }
    entry
}

fn brief(severity: Severity, thing: &str, title: &str, kinds: &[String]) -> Incident {
    let (effects, next, view, dismiss, all_kinds) = Default::default();
    let (thing, title, items) = (thing.to_owned(), title.to_owned(), kinds.to_vec());
    Incident { severity, thing, title, effects, next, view, items, dismiss, all_kinds }
}

fn names(all: &[&str]) -> String {
    match all.split_at(all.len().min(NAMED)) {
        (named, []) => named.join(", "),
        (named, rest) => {
            format!("{} and {}", named.join(", "), count(rest.len() as u64, "more node"))
        }
    }
}

impl NodeReport {
    /// Keeps the most serious report of this node's silence. A node that responds itself can still be silent for its peers.
    fn take_silence(&mut self, other: &mut Self) {
        let rows = [&mut self.incidents, &mut other.incidents].into_iter();
        let silences = rows.flat_map(|all| all.extract_if(.., |it| it.silent_node().is_some()));
        let worst = silences.min_by_key(|it| it.severity);
        self.incidents.extend(worst);
    }

    fn new(member: &Member, now_ms: u64, is_shown: &dyn Fn(Kind) -> bool) -> Self {
        // A kind of a later release could need any scope.
        let is_allowed = |name: &String| match Kind::ALL.iter().find(|it| it.name() == name) {
            Some(kind) => is_shown(*kind),
            None => Kind::ALL.iter().copied().all(is_shown),
        };
        let shown = member.incidents.iter().filter(|it| it.kinds.iter().all(is_allowed));
        let incident = |it: &fleet::Incident| {
            let severity = if it.is_critical { Severity::Critical } else { Severity::Warning };
            brief(severity, &it.thing, &it.title, &it.kinds)
        };
        let state = match member.state {
            State::Alive if member.is_ready => NodeState::Ready,
            State::Alive => NodeState::Unready,
            State::Stopped => NodeState::Stopped,
            State::Silent => NodeState::Silent,
            State::Retired => NodeState::Retired,
            State::Unknown => NodeState::Unknown,
        };
        let note = (state == NodeState::Silent).then(|| {
            let (time, rescue) = (about(member.silent_ms), member.rescue.as_ref().map(rescued));
            format!(
                "Silent for {time}; the counts are from its last status.{}",
                rescue.unwrap_or_default()
            )
        });
        let is_present = state != NodeState::Retired;
        // The incident about a lost node replaces that node's own. But a node whose store is down is silent, and still writes.
        let is_lost = state == NodeState::Silent
            && now_ms.abs_diff(member.written_ms) >= member.silent_ms / 2;
        Self {
            node: member.node.clone(),
            is_self: member.is_self,
            state,
            status_at: Some(member.written_ms).filter(|at| *at > 0),
            backlog: member.backlog.filter(|_| is_present),
            incidents: shown.filter(|_| is_present && !is_lost).map(incident).collect(),
            note,
        }
    }
}

fn rescued(Rescue { by, error, outcome, is_running, .. }: &Rescue) -> String {
    match outcome {
        _ if error.is_some() => format!(" The rescue by {by} has failed, and will be repeated."),
        Some(it) => {
            let rest = it.left().saturating_add(it.failing).saturating_add(it.held);
            format!(" Rescue by {by}: {} delivered, {rest} left.", it.delivered)
        }
        None if *is_running => format!(" The rescue by {by} is running."),
        None => String::new(),
    }
}
