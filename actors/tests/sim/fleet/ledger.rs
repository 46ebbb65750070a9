//! What the providers, the worker and the operator have seen, and the rules that it must satisfy. It reads no node's state.
//!
//! A hook is *owed* from its ack to its first delivery, with these exemptions:
//!
//! * After an ack without the log, it is owed only once its node has had the time for a backup.
//! * An operator has erased its tenant on some node. An erase covers the receive times up to its end, so wrong clocks move that bound.
//! * An operator has retired its node by force.
//! * Its node has accepted it after a retirement or an empty stop, and has not written a status since. No peer watches such a node.
//!
//! An owed hook is delivered within the target. If the worker fails it, a pause holds it or it waits for a pull, it is counted instead.
//!
//! Two live nodes report a difference of their files or pauses once it has outlasted the target, and report no other.

use std::collections::{BTreeMap, BTreeSet};

use ankusa_actors::health::{Item, Severity};
use ankusa_actors::ports::{Delivery, Outcome};
use ankusa_drills_replacement::Host;

use super::files::SourceFile;
use crate::replies::WITHIN_MS;

/// The delivery target. It is a tenth of the default, and so are the intervals of backups, segments and retries.
pub const TARGET_MS: u64 = 90_000;

/// The time in which a live node backs up its store, and learns the state of a live peer.
pub const SETTLE_MS: u64 = TARGET_MS / 3;

/// The time in which a pause or an erase reaches a turn that is running.
const ORDER_MS: u64 = 1_000;

/// The longest slice of time, by which the ledger's clock can be behind.
const SLICE_MS: u64 = 250;

/// Only the first has dedupe keys.
pub const SOURCES: [&str; 2] = ["shop", "chat"];
pub const PULLED: &str = "feed";
/// It has both interactive hooks and events.
pub const APP: &str = "app";
pub const TENANTS: [&str; 2] = ["acme", "zeta"];

const ACCUSING: [&str; 2] = ["peer_silent", "peer_hooks_left"];

pub const DIFFERING: &str = "peers_differ";

pub fn name(host: Host) -> String {
    format!("node-{host:02}")
}

/// The result of a hook while the worker is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Succeeds,
    Fails,
    /// It becomes a dead letter.
    Rejected,
    /// It waits in a pull queue that has no consumer.
    Pulled,
    /// An event of [`APP`], which succeeds.
    AppEvent,
    /// An interactive hook of [`APP`]. It is never owed, and has at most one attempt, while its provider waits.
    Interactive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ack {
    None,
    /// Only the node's volume has the hook, until its next backup.
    Local,
    Protected,
}

#[derive(Debug)]
pub struct Hook {
    pub source: &'static str,
    pub tenant: &'static str,
    /// The nodes that have delivered it, once for each success.
    pub delivered_by: Vec<Host>,
    pub node: Host,
    fate: Fate,
    ack: Ack,
    acked_ms: u64,
    /// The time at which its node has read the request.
    arrived_ms: u64,
    key: Option<Vec<u8>>,
    /// On its node's clock.
    pub received_ms: i64,
    /// An operator has retired its node by force.
    is_waived: bool,
}

#[derive(Default)]
struct Node {
    /// It serves, has a working disk and reaches the bucket.
    is_live: bool,
    /// The time at which `is_live` changed.
    since_ms: u64,
    /// The peers that it has reason to accuse: they have failed, and have not been live together with it for long.
    suspects: BTreeSet<Host>,
    /// The sources that are certainly paused, with the time.
    paused: BTreeMap<&'static str, u64>,
    /// The sources that may be paused in its store, and in its latest backup.
    may_pause: BTreeSet<&'static str>,
    backup_may_pause: BTreeSet<&'static str>,
    resumed_ms: u64,
    /// The time of each erase, and the hooks that it covers.
    erased: Vec<(u64, Vec<usize>)>,
    /// The erases that may be in progress, with their starts.
    erasing: BTreeMap<&'static str, u64>,
    /// The error of its clock, and the largest so far.
    offset_ms: i64,
    max_offset_ms: i64,
    /// The number of the first hook after its retirement.
    unwatched_from: Option<usize>,
    file: SourceFile,
    /// The time of the last change to its file or pauses.
    changed_ms: u64,
    /// The start and the end of the latest period in which it may have differed from a peer.
    may_differ_ms: Option<(u64, u64)>,
}

impl Node {
    fn may_differ_from(&self, other: &Self) -> bool {
        let may_pause = |node: &Self| !node.may_pause.is_empty();
        !self.file.agrees_with(other.file) || may_pause(self) || may_pause(other)
    }

    fn has_pause_that_lacks_on(&self, other: &Self) -> bool {
        self.paused.keys().any(|source| !other.may_pause.contains(source))
    }
}

#[derive(Default)]
pub struct Ledger {
    pub now_ms: u64,
    pub last_step_ms: u64,
    /// `None` while the worker is down.
    pub worker_since_ms: Option<u64>,
    /// The `delay_ms` of the workers' sinks, from a node's next start or reload.
    pub delay_ms: Option<u64>,
    pub hooks: Vec<Hook>,
    pub covered: BTreeSet<&'static str>,
    /// The first violation of each rule.
    pub findings: BTreeMap<&'static str, String>,
    nodes: Vec<Node>,
    /// The last time at which a node that was live may have paused a source.
    held_ms: BTreeMap<&'static str, u64>,
    /// By tenant: the latest receive time that an erase may cover.
    erased_through_ms: BTreeMap<&'static str, i64>,
}

impl Ledger {
    pub fn new(nodes: usize) -> Self {
        let nodes = (0..nodes).map(|_| Node::default()).collect();
        Self { nodes, worker_since_ms: Some(0), ..Self::default() }
    }

    pub fn object(&mut self, rule: &'static str, detail: String) {
        self.findings.entry(rule).or_insert(format!("at {} ms: {detail}", self.now_ms));
    }

    pub fn cover(&mut self, situation: &'static str, is_reached: bool) {
        self.covered.extend(is_reached.then_some(situation));
    }

    /// Returns the hook's number, which is its body.
    pub fn send(&mut self, node: Host, fate: Fate) -> usize {
        let number = self.hooks.len();
        self.hooks.push(Hook {
            source: match fate {
                Fate::Pulled => PULLED,
                Fate::AppEvent | Fate::Interactive => APP,
                Fate::Succeeds | Fate::Fails | Fate::Rejected => SOURCES[number % 2],
            },
            tenant: TENANTS[number / 2 % 2],
            delivered_by: Vec::new(),
            node,
            fate,
            ack: Ack::None,
            acked_ms: 0,
            arrived_ms: 0,
            key: None,
            received_ms: self.now_ms.cast_signed() + self.nodes[node].offset_ms,
            is_waived: false,
        });
        number
    }

    pub fn arrived(&mut self, number: usize) {
        self.hooks[number].arrived_ms = self.now_ms;
    }

    pub fn acked(&mut self, number: usize, durability: &str) {
        let ack = if durability == "fsync+log" { Ack::Protected } else { Ack::Local };
        (self.hooks[number].ack, self.hooks[number].acked_ms) = (ack, self.now_ms);
        self.cover("local_ack", ack == Ack::Local);
    }

    /// The worker receives an attempt from the node `by`, or from its rescue.
    pub fn receive(&mut self, by: Host, number: usize, delivery: &Delivery) -> Outcome {
        let hook = &self.hooks[number];
        let is_first_in_time =
            hook.key.is_none() && by == hook.node && self.now_ms <= hook.arrived_ms + WITHIN_MS;
        if hook.fate == Fate::Interactive && !is_first_in_time {
            self.object("never_late", format!("node {by} attempts {hook:?}"));
        }

        let hook = &self.hooks[number];
        if self.delay_ms.is_some_and(|ms| self.now_ms + SLICE_MS < hook.arrived_ms + ms) {
            self.object("never_early", format!("node {by} attempts {hook:?}"));
        }

        let key = delivery.envelope.idempotency_key().to_vec();
        if *self.hooks[number].key.get_or_insert_with(|| key.clone()) != key {
            self.object("same_key", format!("hook {number} has another key from node {by}"));
        }
        let Hook { node, source, fate, .. } = self.hooks[number];
        let is_obeyed = |at_ms: &u64| at_ms + ORDER_MS < self.now_ms;
        let Node { paused, erased, .. } = &self.nodes[by];
        if paused.get(source).is_some_and(is_obeyed) {
            self.object("paused", format!("node {by} attempts hook {number} of node {node}"));
        } else if erased.iter().any(|(at_ms, hooks)| is_obeyed(at_ms) && hooks.contains(&number)) {
            self.object("erased", format!("node {by} attempts hook {number} of node {node}"));
        }
        if self.worker_since_ms.is_none() || fate == Fate::Fails {
            self.cover("rescue_meets_failing_hook", by != node && fate == Fate::Fails);
            return Outcome::Retry("the worker fails".to_owned());
        } else if fate == Fate::Rejected {
            return Outcome::Permanent("the worker rejects it".to_owned());
        }
        let is_duplicate = !self.hooks[number].delivered_by.is_empty();
        if is_duplicate && self.now_ms > self.last_step_ms + TARGET_MS {
            self.object("duplicates_end", format!("node {by} repeats {:?}", self.hooks[number]));
        }
        self.hooks[number].delivered_by.push(by);
        self.cover("duplicate", is_duplicate);
        self.cover("rescued", by != node && !is_duplicate);
        self.cover("app_rescued", by != node && source == APP);
        Outcome::Ok
    }

    pub fn pausing(&mut self, host: Host, source: &'static str) {
        self.nodes[host].may_pause.insert(source);
        self.nodes[host].backup_may_pause.insert(source);
    }

    pub fn paused(&mut self, host: Host, source: &'static str) {
        self.nodes[host].paused.entry(source).or_insert(self.now_ms);
        self.nodes[host].changed_ms = self.now_ms;
    }

    pub fn resuming(&mut self, host: Host) {
        self.nodes[host].paused.clear();
    }

    pub fn resumed(&mut self, host: Host) {
        self.nodes[host].may_pause.clear();
        self.nodes[host].resumed_ms = self.now_ms;
        self.nodes[host].changed_ms = self.now_ms;
    }

    pub fn reloaded(&mut self, host: Host, file: SourceFile) {
        self.nodes[host].file = file;
        self.nodes[host].changed_ms = self.now_ms;
    }

    pub fn set_clock(&mut self, host: Host, offset_ms: i64) {
        let node = &mut self.nodes[host];
        (node.offset_ms, node.max_offset_ms) = (offset_ms, node.max_offset_ms.max(offset_ms));
    }

    /// Returns the hooks that the erase certainly covers.
    pub fn erasing(&mut self, host: Host, tenant: &'static str) -> Vec<usize> {
        self.nodes[host].erasing.insert(tenant, self.now_ms);
        let through_ms = self.now_ms.cast_signed() + self.nodes[host].offset_ms;
        let is_covered =
            |it: &Hook| it.tenant == tenant && it.acked_ms > 0 && it.received_ms < through_ms;
        (0..self.hooks.len()).filter(|it| is_covered(&self.hooks[*it])).collect()
    }

    pub fn erased(&mut self, host: Host, hooks: Vec<usize>) {
        self.nodes[host].erased.push((self.now_ms, hooks));
    }

    /// Whether any node has begun to erase a tenant.
    pub fn has_erase(&self) -> bool {
        !self.erased_through_ms.is_empty() || self.nodes.iter().any(|node| !node.erasing.is_empty())
    }

    /// The node has written its status, in an orderly stop or otherwise.
    pub fn wrote_status(&mut self, host: Host, is_stopping: bool) {
        let is_empty = self.owed(host).next().is_none();
        self.nodes[host].unwatched_from = (is_stopping && is_empty).then_some(self.hooks.len());
    }

    pub fn lost_volume(&mut self, host: Host) {
        let node = &mut self.nodes[host];
        (node.paused, node.erased) = Default::default();
        node.may_pause.clone_from(&node.backup_may_pause);
        let local = self.hooks.iter_mut().filter(|it| it.node == host && it.ack == Ack::Local);
        local.for_each(|hook| hook.ack = Ack::None);
    }

    pub fn retired(&mut self, node: Host, is_forced: bool) {
        self.nodes[node].unwatched_from.get_or_insert(self.hooks.len());
        // Newer hooks stay owed, for a last turn.
        let owed = self.owed(node).filter(|it| it.1.acked_ms + TARGET_MS < self.now_ms).count();
        if is_forced {
            self.hooks.iter_mut().for_each(|it| it.is_waived |= it.node == node);
        } else if owed > 0 && !self.nodes[node].is_live {
            self.object("retired_empty", format!("node {node} is retired with {owed} hooks"));
        }
    }

    /// The hooks of a node that the fleet must still have, whether or not they are delivered.
    pub fn kept(&self, node: Host) -> impl Iterator<Item = (usize, &Hook)> {
        self.hooks.iter().enumerate().filter(move |(number, it)| {
            it.node == node
                && it.ack == Ack::Protected
                && self.erased_through_ms.get(it.tenant) < Some(&it.received_ms)
                && self.nodes[node].unwatched_from.is_none_or(|from| *number < from)
        })
    }

    fn owed(&self, node: Host) -> impl Iterator<Item = (usize, &Hook)> {
        self.kept(node).filter(|(_, hook)| !hook.is_waived && hook.delivered_by.is_empty())
    }

    /// The numbers of the hooks that the erases on a host certainly cover.
    pub fn erased_by(&self, host: Host) -> impl Iterator<Item = usize> {
        self.nodes[host].erased.iter().flat_map(|(_, hooks)| hooks).copied()
    }

    /// Both lists have an entry for each node. An outage of the bucket is no node's failure.
    pub fn observe(&mut self, is_running: &[bool], has_failed: &[bool], is_bucket_up: bool) {
        let now_ms = self.now_ms;
        for (node, has_failed) in self.nodes.iter_mut().zip(has_failed) {
            if node.is_live != (is_bucket_up && !has_failed) {
                (node.is_live, node.since_ms) = (!node.is_live, now_ms);
            }
        }
        let is_settled =
            |it: &Node, ms: u64| it.is_live && it.since_ms.max(ms) + SETTLE_MS <= now_ms;
        let settled: Vec<_> = self.nodes.iter().map(|it| is_settled(it, 0)).collect();
        let failed: Vec<_> = (0..has_failed.len()).filter(|it| has_failed[*it]).collect();
        for (host, node) in self.nodes.iter_mut().enumerate() {
            node.suspects.retain(|peer| !(settled[host] && settled[*peer]));
            node.suspects.extend(&failed);
            for tenant in node.erasing.keys().filter(|_| is_running[host]) {
                let through_ms = self.erased_through_ms.entry(*tenant).or_default();
                *through_ms = (now_ms.cast_signed() + node.max_offset_ms).max(*through_ms);
            }
            node.erasing
                .retain(|_, ms| !node.is_live || node.since_ms.max(*ms) + ORDER_MS > now_ms);
            if is_settled(node, node.resumed_ms) {
                node.backup_may_pause.clone_from(&node.may_pause);
            }
            self.held_ms
                .extend(node.may_pause.iter().filter(|_| node.is_live).map(|it| (*it, now_ms)));
        }
        for hook in &mut self.hooks {
            if hook.ack == Ack::Local && is_settled(&self.nodes[hook.node], hook.acked_ms) {
                hook.ack = Ack::Protected;
            }
        }
        self.observe_differences();
    }

    /// A period of differences ends once the node has been live without one for long enough to learn that.
    fn observe_differences(&mut self) {
        let now_ms = self.now_ms;
        for host in 0..self.nodes.len() {
            let own = &self.nodes[host];
            let may_differ = self.nodes.iter().any(|peer| own.may_differ_from(peer));

            let Node { may_differ_ms, is_live, since_ms, .. } = &mut self.nodes[host];
            if may_differ {
                may_differ_ms.get_or_insert((now_ms, now_ms)).1 = now_ms;
            } else if *is_live {
                may_differ_ms.take_if(|(_, end_ms)| (*end_ms).max(*since_ms) + SETTLE_MS < now_ms);
            }
        }
    }

    fn check_differences(&mut self, host: Host, items: &[Item]) {
        let own = &self.nodes[host];
        let listed = items.iter().find(|item| item.kind == DIFFERING);
        let is_justified = own
            .may_differ_ms
            .is_some_and(|(start_ms, _)| start_ms + TARGET_MS <= self.now_ms + SETTLE_MS / 3);

        let is_old = |node: &Node| {
            node.is_live && node.since_ms.max(node.changed_ms) + TARGET_MS + SETTLE_MS < self.now_ms
        };
        let peers = || self.nodes.iter().filter(|peer| is_old(own) && is_old(peer));
        let has_other_file = peers().any(|peer| !own.file.agrees_with(peer.file));
        let has_other_pause = peers()
            .any(|peer| own.has_pause_that_lacks_on(peer) || peer.has_pause_that_lacks_on(own));
        self.cover("file_differs", has_other_file);
        self.cover("pause_differs", has_other_pause);

        let is_critical = listed.is_some_and(|item| item.severity == Severity::Critical);
        if (has_other_file || has_other_pause) && !is_critical {
            self.object("difference_reported", format!("node {host} has {items:?}"));
        } else if listed.is_some() && !is_justified {
            self.object("no_false_difference", format!("node {host} has {listed:?}"));
        }
    }

    pub fn accuses(&mut self, host: Host, peer: Host, how: &str) {
        if !self.nodes[host].suspects.contains(&peer) {
            self.object("no_false_accusation", format!("node {host} about node {peer}: {how}"));
        }
    }

    /// The time since which a live node has been able to deliver the hook.
    fn deliverable_since(&self, hook: &Hook) -> Option<u64> {
        let owner = &self.nodes[hook.node];
        let (paused, free_ms) = if owner.is_live {
            (&owner.may_pause, owner.resumed_ms)
        } else {
            (&owner.backup_may_pause, self.held_ms.get(hook.source).copied().unwrap_or(0))
        };
        let live_ms = self.nodes.iter().filter(|it| it.is_live).map(|it| it.since_ms).min()?;
        let due_ms = hook.acked_ms + self.delay_ms.unwrap_or(0);
        let times = [due_ms, owner.since_ms, self.worker_since_ms?, live_ms, free_ms];
        let is_wanted =
            matches!(hook.fate, Fate::Succeeds | Fate::AppEvent) && !paused.contains(hook.source);
        times.into_iter().max().filter(|_| is_wanted)
    }

    pub fn check_deliveries(&mut self) {
        let is_late =
            |it: &Hook| self.deliverable_since(it).is_some_and(|ms| ms + TARGET_MS < self.now_ms);
        let late = (0..self.nodes.len()).flat_map(|it| self.owed(it)).find(|it| is_late(it.1));
        if let Some((number, hook)) = late {
            self.object("delivered_in_time", format!("hook {number}: {hook:?}"));
        }
    }

    /// Checks the attention list of a node.
    pub fn check_items(&mut self, host: Host, items: &[Item]) {
        self.check_differences(host, items);
        for peer in 0..self.nodes.len() {
            let is_about =
                |it: &&Item| ACCUSING.contains(&it.kind.as_str()) && it.id.contains(&name(peer));
            let about: Vec<_> = items.iter().filter(is_about).collect();
            about.iter().for_each(|it| self.accuses(host, peer, &it.title));
            let (own, other) = (&self.nodes[host], &self.nodes[peer]);
            let is_old = |ms: u64| ms + TARGET_MS < self.now_ms;
            if !own.is_live || other.is_live || !is_old(own.since_ms.max(other.since_ms)) {
                continue;
            }
            let owed = self.owed(peer).filter(|it| is_old(it.1.acked_ms)).count() as u64;
            self.cover("counted", owed > 0);
            if about.iter().map(|it| it.hooks).sum::<u64>() < owed {
                self.object(
                    "counted",
                    format!("node {peer} owes {owed}; node {host} has {about:?}"),
                );
            }
        }
    }
}
