//! Decides which rows leave the overflow queues, and when.
//!
//! A claim [files](super::claim) a row there if it exceeds its sink's share, or if the sink's circuit breaker holds it. The rows
//! of one tenant in one queue are a *flow*. A *refill* gives a turn to each flow that may be able to claim. After its turn, a flow
//! with rows left waits for one of these:
//!
//! | The flow | Its next turn |
//! | --- | --- |
//! | Has claimed rows, or is at its share | When one of its own rows finishes |
//! | Is *starved*: it has no share, and no row in flight | At every refill, before the other flows |
//! | Is *held* by a circuit breaker | At the next probe, or when an attempt of the sink ends |
//!
//! The lists of the rows are in [`StoredQueues`], because an overflow queue becomes a pull queue if its sink changes its type.
//! Everything here is safe to lose: each housekeeping gives all flows a turn.

pub(super) mod probes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;

use super::attempt::breaker::BreakerGate;
use super::attempt::runner::AttemptRunner;
use super::pull::queues::StoredQueues;
use super::rows::inflight::SinkFlow;
use super::rows::targets::{SinkTarget, SinkTargets, TargetChanges};
use crate::model::pull::QueueId;

#[derive(Default)]
pub(crate) struct Overflow {
    /// The overflow queues of the enabled sinks that are not pulled.
    targets: BTreeMap<QueueId, Arc<SinkTarget>>,
    /// Those with rows, and the Unix time in milliseconds since which their next rows have been due.
    due_since_ms: BTreeMap<QueueId, u64>,
    /// The flows that get a turn in the next refill.
    awake: BTreeSet<SinkFlow>,
    /// In the order of their turns.
    starved: Vec<SinkFlow>,
    /// The queues that a circuit breaker held at their last turn, by the [`SinkTarget::limits_key`] of their sinks.
    held: BTreeMap<usize, BTreeSet<QueueId>>,
    /// The position at which the next probe of a destination begins among the queues of its members.
    probed_queues: usize,
    /// The times of their next probes. An entry may be stale.
    probe_timers: BTreeSet<(Instant, QueueId)>,
}

/// The decision of a sink's circuit breaker for the rows in one of its queues.
fn gate_of_queue(attempts: &AttemptRunner, target: &SinkTarget, queue: QueueId) -> BreakerGate {
    let gives_way = queue == target.overflows.of_row(true);
    attempts.gate(target, gives_way)
}

impl Overflow {
    pub(crate) fn new(targets: &SinkTargets) -> Self {
        let mut overflow = Self::default();
        targets.all().for_each(|target| overflow.add_target(target));
        overflow
    }

    /// Adopts the sinks of the changed sources.
    pub(crate) fn follow(&mut self, changes: &TargetChanges, current: &SinkTargets) {
        for queue in changes.removed.iter().flat_map(|target| target.overflows.both()) {
            self.targets.remove(&queue);
        }
        changes.added.iter().for_each(|target| self.add_target(target));

        // A new definition has new breakers, so its queues get a turn. So do those of a destination, which may have moved.
        let removed =
            changes.removed.iter().filter_map(|target| self.held.remove(&target.limits_key));
        let held = removed.flatten().filter(|queue| current.has_queue(queue));
        let now = Instant::now();
        self.probe_timers.extend(held.map(|queue| (now, queue)));
    }

    fn add_target(&mut self, target: &Arc<SinkTarget>) {
        if target.is_enabled() && target.queue.is_none() {
            self.targets.extend(target.overflows.both().map(|queue| (queue, Arc::clone(target))));
        }
    }

    /// Returns the sink of a queue, if that is an overflow queue.
    pub(crate) fn target(&self, queue: QueueId) -> Option<&Arc<SinkTarget>> {
        self.targets.get(&queue)
    }

    pub(crate) fn has_rows(&self) -> bool {
        !self.due_since_ms.is_empty()
    }

    /// Records that a claim has filed a row of this flow.
    pub(crate) fn filed(&mut self, flow: SinkFlow, now_ms: u64) {
        self.due_since_ms.entry(flow.queue).or_insert(now_ms);
        self.awake.insert(flow);
    }

    /// Records the time in the last row that has left a queue, as the time since which its next rows have been due.
    pub(crate) fn row_left(&mut self, queue: QueueId, row_at_ms: u64, now_ms: u64) {
        if row_at_ms > now_ms {
            // A probe, a resume or a retry has made it due early, and has left no record of when.
            self.due_since_ms.entry(queue).or_insert(now_ms);
        } else {
            self.due_since_ms.insert(queue, row_at_ms);
        }
    }

    /// Forgets a queue, here and in `queues`, if it has no row left.
    pub(crate) fn drop_if_empty(&mut self, queue: QueueId, queues: &mut StoredQueues) {
        if queues.drop_if_empty(queue) {
            self.due_since_ms.remove(&queue);
        }
    }

    /// Forgets the queues in which a load from the store has found no row.
    pub(crate) fn follow_load(&mut self, queues: &StoredQueues) {
        self.due_since_ms.retain(|queue, _| queues.visible.contains_key(queue));
    }

    /// Gives these flows a turn in the next refill. Returns whether one did not have that already.
    pub(crate) fn wake(&mut self, flows: impl IntoIterator<Item = SinkFlow>) -> bool {
        let before = self.awake.len();
        self.awake.extend(flows);
        self.awake.len() > before
    }

    /// Like [`Self::wake`], for all flows of a queue.
    pub(crate) fn wake_queue(
        &mut self,
        queue: QueueId,
        queues: &StoredQueues,
        now_ms: u64,
    ) -> bool {
        let Some(rows) = queues.visible.get(&queue) else { return false };
        self.due_since_ms.entry(queue).or_insert(now_ms);
        self.wake(rows.tenants().map(|tenant| SinkFlow { queue, tenant }))
    }

    /// Like [`Self::wake`], for the flows of a sink or its destination that a circuit breaker has held.
    pub(crate) fn wake_held(&mut self, target: &SinkTarget, queues: &StoredQueues, now_ms: u64) {
        for queue in self.held.remove(&target.limits_key).unwrap_or_default() {
            self.wake_queue(queue, queues, now_ms);
        }
    }

    /// Starts a refill, and returns the flows that get a turn, in order.
    pub(crate) fn take_turns(
        &mut self,
        queues: &StoredQueues,
        now: Instant,
        now_ms: u64,
    ) -> Vec<SinkFlow> {
        while let Some(&(_, queue)) = self.probe_timers.first().filter(|(at, _)| *at <= now) {
            self.probe_timers.pop_first();
            self.wake_queue(queue, queues, now_ms);
        }

        // The starved flows go first, and no flow gets two turns.
        let mut turns = std::mem::take(&mut self.starved);
        for flow in &turns {
            self.awake.remove(flow);
        }
        turns.extend(std::mem::take(&mut self.awake));
        turns
    }

    /// Returns the decision of the circuit breaker for a turn of a queue, and remembers a hold.
    pub(crate) fn pass_gate(
        &mut self,
        attempts: &AttemptRunner,
        target: &SinkTarget,
        queue: QueueId,
    ) -> BreakerGate {
        let gate = gate_of_queue(attempts, target, queue);
        if gate != BreakerGate::Run {
            self.held.entry(target.limits_key).or_default().insert(queue);
        } else if let Some(held) = self.held.get_mut(&target.limits_key) {
            held.remove(&queue);
        }
        if let BreakerGate::Hold(Some(probe_at)) = gate {
            self.probe_timers.insert((probe_at, queue));
        }
        gate
    }

    pub(crate) fn starve(&mut self, flow: SinkFlow) {
        self.starved.push(flow);
    }

    pub(crate) fn next_probe(&self) -> Option<Instant> {
        self.probe_timers.first().map(|(at, _)| *at)
    }

    /// The Unix time in milliseconds since which the oldest row has been due. Rows that are paused or held are not due.
    pub(crate) fn oldest_due_ms(
        &self,
        targets: &SinkTargets,
        attempts: &AttemptRunner,
    ) -> Option<u64> {
        let is_moving = |queue: QueueId| {
            self.target(queue).is_some_and(|target| {
                !targets.is_held(target)
                    && gate_of_queue(attempts, target, queue) == BreakerGate::Run
            })
        };
        let moving = self.due_since_ms.iter().filter(|(queue, _)| is_moving(**queue));
        moving.map(|(_, since_ms)| *since_ms).min()
    }

    /// Counts the flows that a circuit breaker holds.
    pub(crate) fn held_flows(&self, queues: &StoredQueues) -> usize {
        let held = self.held.values().flatten().filter_map(|queue| queues.visible.get(queue));
        held.map(|rows| rows.tenants().len()).sum()
    }
}
