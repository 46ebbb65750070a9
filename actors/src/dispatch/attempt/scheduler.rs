//! Schedules claimed rows for attempts: one queue per sink, served round-robin, and within it one per tenant. No I/O.
//!
//! Runnable sinks form a ring, so finding the next row skips sinks that are empty, at their limit or paused by their
//! pacer. No sink or tenant may take the last slots, so a fast sink finds one despite another's backlog. A slow
//! attempt is *stalled*: it releases its slot and keeps running, so a hanging sink costs memory but delays no others.
//!
//! A *pipelined* sink (a broker) confirms many attempts with one round trip. They take no slots, and it has its own ring.
//!
//! A destination counts as one sink. Its [members](super::members) differ only in their circuit breakers and arrival gaps.

mod holds;
mod interactive;
mod sink_state;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tokio::time::Instant;

use self::interactive::InteractiveItem;
use self::sink_state::SinkState;
use super::arrival_gaps::HookArrival;
use super::breaker::{BreakerGate, BreakerPolicy, CircuitBreaker, ObservedAttempt, ProbeChoice};
use super::governor::{BegunAttempt, GovernorState, SinkChanges};
use super::members::Breakers;
use super::sink_queue::Schedulable;
use crate::dispatch::hold::{Hold, Wait};
use crate::dispatch::shares::{SharePercents, SinkPace, remaining_share};
use crate::model::ids::TenantOrd;
use crate::model::sink_policy::SinkPolicy;

/// The concurrency limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotLimits {
    /// Attempts in slots.
    pub(crate) total: usize,
    /// Stalled attempts.
    pub(crate) stalled: usize,
    /// Attempts to one sink, stalled or not, if an operator has set a limit. Otherwise `total` applies.
    pub(crate) per_key: Option<usize>,
    /// The share that one sink or tenant may use of the slots, and of the stalled limit, that others are not using.
    pub(crate) percents: SharePercents,
}

impl SlotLimits {
    /// Whether a tenant that holds `mine` of `all` occupied slots may take another. With `uses_reserve`, it may also take half
    /// of those that its share leaves, so that its slow sinks do not hold up its others.
    fn may_take(self, all: usize, mine: usize, uses_reserve: bool) -> bool {
        let share = self.percents.share;
        let percent = if uses_reserve { share.midpoint(100) } else { share };
        remaining_share(self.total, all.saturating_sub(mine), mine, percent) > 0
    }

    /// The limit of one sink's stalled attempts while other sinks have `others`. Assumes that every sink may hang.
    fn max_stalled(self, others: usize) -> usize {
        let is_progressing = false;
        remaining_share(self.stalled, others, 0, self.percents.of(is_progressing, others))
    }
}

/// An item to queue.
#[derive(Debug)]
pub(crate) struct NewItem<T> {
    pub(crate) item: T,
    pub(crate) tenant: TenantOrd,
    /// The tenant's items per turn, > 0.
    pub(crate) weight: u32,
}

/// The effects of a finished attempt on its sink.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AttemptEffects<T> {
    pub(crate) changes: SinkChanges,
    /// The queued items that the circuit breaker has begun to hold.
    pub(crate) held: Vec<T>,
}

/// The permit that a running item holds until it ends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AttemptPermit {
    tenant: TenantOrd,
    pub(crate) begun: BegunAttempt,
    arrival: Option<HookArrival>,
    /// The sink's limit that this attempt had to wait for, if any.
    pub(crate) limited_by: Option<Hold>,
    /// The attempt has released its slot.
    stalled: bool,
    /// The attempt is slow, whether or not it could release its slot.
    slow: bool,
    began: Instant,
}

/// An item to run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StartedItem<T> {
    pub(crate) item: T,
    pub(crate) permit: AttemptPermit,
}

#[derive(Debug)]
pub(crate) struct Scheduler<K, T> {
    limits: SlotLimits,
    policy: BreakerPolicy,
    sinks: BTreeMap<K, SinkState<T>>,
    /// The replaced and deleted sinks that still have attempts, each with the key of its current definition.
    retired: BTreeMap<K, Option<K>>,
    /// Sinks that need only a slot. An entry may be stale.
    ring: VecDeque<K>,
    /// Pipelined sinks that can start an attempt.
    pipelined_ring: VecDeque<K>,
    /// The queued items of interactive hooks, oldest first.
    interactive: Vec<InteractiveItem<K, T>>,
    /// Sinks that their pacers hold until a known time. An entry may be stale.
    timers: BTreeSet<(Instant, K)>,
    /// Queued items.
    waiting: usize,
    /// Attempts in slots.
    running: usize,
    /// Occupied slots, by tenant.
    by_tenant: BTreeMap<TenantOrd, usize>,
    /// Attempts that have released their slots.
    stalled: usize,
    /// The attempts of pipelined sinks, which `running` and `stalled` do not include.
    pipelined_running: usize,
    pipelined_stalled: usize,
}

impl<K: Clone + Ord, T: Schedulable> Scheduler<K, T> {
    pub(crate) fn new(limits: SlotLimits, policy: BreakerPolicy) -> Self {
        Self {
            limits,
            policy,
            sinks: BTreeMap::new(),
            retired: BTreeMap::new(),
            ring: VecDeque::new(),
            pipelined_ring: VecDeque::new(),
            interactive: Vec::new(),
            timers: BTreeSet::new(),
            waiting: 0,
            running: 0,
            by_tenant: BTreeMap::new(),
            stalled: 0,
            pipelined_running: 0,
            pipelined_stalled: 0,
        }
    }

    /// The decision of this sink's circuit breaker for a row.
    pub(crate) fn gate(
        &self,
        key: &K,
        member: Option<usize>,
        gives_way: bool,
        now: Instant,
    ) -> BreakerGate {
        self.sinks.get(key).map_or(BreakerGate::Run, |sink| sink.gate(member, gives_way, now))
    }

    /// The circuit breaker that decides for the rows of a sink, if that has had any.
    pub(crate) fn breaker(
        &mut self,
        key: &K,
        member: Option<usize>,
    ) -> Option<&mut CircuitBreaker> {
        Some(self.sinks.get_mut(key)?.governor.breakers.deciding_mut(member))
    }

    /// See [`CircuitBreaker::is_down`].
    pub(crate) fn is_down(&self, key: &K) -> bool {
        self.sinks.get(key).is_some_and(|sink| sink.governor.breakers.shared.is_down())
    }

    /// The state of a sink's circuit breaker, and its overload limit.
    pub(crate) fn state(&self, key: &K, member: Option<usize>, now: Instant) -> GovernorState {
        match self.sinks.get(key) {
            Some(sink) => sink.governor.state(member, now),
            None => GovernorState { breaker: "closed", is_open: false, reduced_concurrency: None },
        }
    }

    /// Closes a sink's circuit breaker and ends its pause after a throttle.
    pub(crate) fn reset(&mut self, key: &K, member: Option<usize>, now: Instant) -> SinkChanges {
        let changes = self.sinks.get_mut(key).map(|sink| sink.governor.reset(member, now));
        self.enter_ring(key, now);
        changes.unwrap_or_default()
    }

    pub(crate) fn pace(&self, key: &K, now: Instant) -> SinkPace {
        self.sinks.get(key).map_or_else(SinkPace::default, |sink| sink.pace(now))
    }

    /// Queues an item, or returns it if the sink's circuit breaker holds it.
    pub(crate) fn push(&mut self, key: &K, new: NewItem<T>, now: Instant) -> Option<T> {
        let NewItem { item, tenant, weight } = new;
        let sink =
            self.sinks.entry(key.clone()).or_insert_with(|| SinkState::new(item.policy(), now));
        sink.follow(&item, now);

        let candidate = item.candidate();
        match sink.gate(candidate.member, candidate.gives_way, now) {
            BreakerGate::Hold(_) => return Some(item),
            BreakerGate::Probe(ProbeChoice::InTurn { .. }) => {
                sink.governor.breakers.deciding_mut(candidate.member).take_turn(candidate.seq);
            }
            BreakerGate::Probe(ProbeChoice::Oldest) | BreakerGate::Run => {}
        }

        sink.queue.push(item, tenant, weight);
        self.waiting += 1;
        self.enter_ring(key, now);
        None
    }

    /// Records that a provider waits for the reply to a queued item. See [`SinkState::allowed_by_load`].
    pub(crate) fn add_awaited(
        &mut self,
        key: &K,
        member: Option<usize>,
        until: Instant,
        now: Instant,
    ) {
        if let Some(sink) = self.sinks.get_mut(key) {
            // Items can leave the queue without starting.
            sink.awaited_starts = sink.queue.len().min(sink.awaited_starts + 1);
            if let Some(gaps) = sink.gaps.get_mut(&member) {
                gaps.add_awaited(until);
            }
        }
        self.enter_ring(key, now);
    }

    /// Records whether a provider would miss a sink's latest reply to an event.
    pub(crate) fn record_reply(&mut self, key: &K, member: Option<usize>, has_content: bool) {
        if let Some(gaps) = self.sinks.get_mut(key).and_then(|sink| sink.gaps.get_mut(&member)) {
            gaps.record_reply(has_content);
        }
    }

    /// The earliest time at which a pacer releases a sink.
    pub(crate) fn next_release(&self) -> Option<Instant> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Starts the next item, if there is one that the limits allow.
    pub(crate) fn start(&mut self, now: Instant) -> Option<StartedItem<T>> {
        // Return the sinks whose holds have ended to their rings.
        while self.next_release().is_some_and(|at| at <= now) {
            let (_, key) = self.timers.pop_first()?;
            self.enter_ring(&key, now);
        }

        // These need no slot, so they can start even if all are occupied.
        if let Some(started) = self.start_interactive(now).or_else(|| self.start_pipelined(now)) {
            return Some(started);
        }
        if self.running >= self.limits.total {
            return None;
        }

        // One pass over the ring is enough: a skipped sink is at its share, and must wait for a slot to be released.
        for _ in 0..self.ring.len() {
            let key = self.ring.pop_front()?;
            let started = self.start_in_slot(&key, now);
            self.enter_ring(&key, now);
            if started.is_some() {
                return started;
            }
        }
        None
    }

    fn start_pipelined(&mut self, now: Instant) -> Option<StartedItem<T>> {
        for _ in 0..self.pipelined_ring.len() {
            let key = self.pipelined_ring.pop_front()?;
            let Some(sink) = self.sinks.get_mut(&key) else { continue };
            sink.in_ring = false;
            let is_runnable = sink.is_runnable(self.limits, now);
            let started = if is_runnable { sink.start(self.limits, |_| true, now) } else { None };
            self.enter_ring(&key, now);
            if started.is_some() {
                self.waiting -= 1;
                self.pipelined_running += 1;
                return started;
            }
        }
        None
    }

    /// Starts an item of a sink that has just left the ring, if both the sink and a tenant are below their shares of the slots.
    fn start_in_slot(&mut self, key: &K, now: Instant) -> Option<StartedItem<T>> {
        let sink = self.sinks.get_mut(key)?;
        sink.in_ring = false;
        if !sink.is_runnable(self.limits, now)
            || sink.slot_hold(self.limits, self.running, self.stalled, now).is_some()
        {
            return None;
        }

        let uses_reserve = sink.uses_reserve(now);
        let may_take = |tenant| {
            let slots = self.by_tenant.get(&tenant).copied().unwrap_or(0);
            self.limits.may_take(self.running, slots, uses_reserve)
        };
        let started = sink.start(self.limits, may_take, now)?;

        self.waiting -= 1;
        self.running += 1;
        *self.by_tenant.entry(started.permit.tenant).or_default() += 1;
        Some(started)
    }

    /// Releases the slot of a slow item, if the stalled limit allows. Returns whether the item now runs without a slot.
    pub(crate) fn stall(&mut self, key: &K, permit: &mut AttemptPermit, now: Instant) -> bool {
        let Some(sink) = self.sinks.get_mut(key) else { return false };
        permit.slow = true;
        if permit.stalled {
            return true;
        }
        let stalled_of_others = self.stalled.saturating_sub(sink.stalled);
        if !sink.is_pipelined && sink.stalled >= self.limits.max_stalled(stalled_of_others) {
            return false;
        }

        permit.stalled = true;
        sink.running = sink.running.saturating_sub(1);
        sink.stalled += 1;
        if sink.is_pipelined {
            self.pipelined_running = self.pipelined_running.saturating_sub(1);
            self.pipelined_stalled += 1;
        } else {
            self.stalled += 1;
            self.leave_slot(permit.tenant);
        }

        self.enter_ring(key, now);
        true
    }

    /// Records the end of an item.
    pub(crate) fn end(
        &mut self,
        key: &K,
        permit: &AttemptPermit,
        observed: ObservedAttempt,
        now: Instant,
    ) -> AttemptEffects<T> {
        let Some(sink) = self.sinks.get_mut(key) else {
            return AttemptEffects { changes: SinkChanges::default(), held: Vec::new() };
        };
        let effects = sink.end(permit, observed, self.limits, &self.policy, now);
        let is_idle = sink.concurrent() == 0;

        self.waiting -= effects.held.len();
        match (sink.is_pipelined, permit.stalled) {
            (true, true) => self.pipelined_stalled = self.pipelined_stalled.saturating_sub(1),
            (true, false) => self.pipelined_running = self.pipelined_running.saturating_sub(1),
            (false, true) => self.stalled = self.stalled.saturating_sub(1),
            (false, false) => self.leave_slot(permit.tenant),
        }
        self.enter_ring(key, now);

        // The rest applies to an old definition of a sink. Its state goes with its last attempt.
        let Some(successor) = self.retired.get(key).cloned() else { return effects };
        if is_idle {
            self.retired.remove(key);
            self.sinks.remove(key);
        }

        // The attempt no longer counts toward the limits of the current definition.
        if let Some(successor) = successor
            && let Some(sink) = self.sinks.get_mut(&successor)
        {
            sink.inherited = sink.inherited.saturating_sub(1);
            self.enter_ring(&successor, now);
        }

        // A failure of an old definition is not reported as a change of the current one.
        let mut changes = SinkChanges::default();
        changes.breaker.plan = effects.changes.breaker.plan;
        AttemptEffects { changes, ..effects }
    }

    /// Ends the definition `old` of a sink, and returns its queued items. Its attempts count toward the limits of the next
    /// definition, if there is one.
    pub(crate) fn retire(
        &mut self,
        old: &K,
        next: Option<(K, SinkPolicy)>,
        now: Instant,
    ) -> Vec<T> {
        let queued = self.suspend(old);
        let Some(previous) = self.sinks.remove(old) else { return queued };

        let mut next_key = None;
        if let Some((key, policy)) = next {
            let mut sink = SinkState::new(policy, now);
            sink.governor.pacer.continue_from(&previous.governor.pacer);
            sink.inherited = previous.concurrent() + previous.inherited;
            self.sinks.insert(key.clone(), sink);
            next_key = Some(key);
        }

        // The attempts of still older definitions now count toward the next one.
        for successor in self.retired.values_mut() {
            if successor.as_ref() == Some(old) {
                successor.clone_from(&next_key);
            }
        }

        // Keep the old state until its attempts have ended.
        if previous.concurrent() > 0 {
            self.sinks.insert(old.clone(), previous);
            self.retired.insert(old.clone(), next_key);
        }
        queued
    }

    /// Removes and returns the queued items of a sink, and closes its circuit breaker. The state of its limits remains.
    pub(crate) fn suspend(&mut self, key: &K) -> Vec<T> {
        let Some(sink) = self.sinks.get_mut(key) else { return Vec::new() };
        sink.governor.breakers = Breakers::default();
        sink.governor.pacer.expect_backlog();
        let mut taken = sink.queue.extract(|_| true);
        self.waiting -= taken.len();
        taken.extend(self.extract_interactive(|of_item, _| of_item == key));
        taken
    }

    /// Like [`Self::suspend`], for some members of a destination.
    pub(crate) fn suspend_members(&mut self, key: &K, members: &BTreeSet<usize>) -> Vec<T> {
        let Some(sink) = self.sinks.get_mut(key) else { return Vec::new() };
        let mut taken = sink.remove_members(members);
        self.waiting -= taken.len();

        let is_of_members =
            |item: &T| item.candidate().member.is_some_and(|it| members.contains(&it));
        taken.extend(self.extract_interactive(|_, item| is_of_members(item)));
        taken
    }

    fn leave_slot(&mut self, tenant: TenantOrd) {
        self.running = self.running.saturating_sub(1);
        if let Some(running) = self.by_tenant.get_mut(&tenant) {
            *running = running.saturating_sub(1);
            if *running == 0 {
                self.by_tenant.remove(&tenant);
            }
        }
    }

    /// Puts a sink that can start an item into its ring. A sink that is held until a known time gets a timer instead.
    fn enter_ring(&mut self, key: &K, now: Instant) {
        let Some(sink) = self.sinks.get_mut(key) else { return };
        if sink.in_ring
            || sink.queue.len() == 0
            || sink.concurrency_hold(self.limits, now).is_some()
        {
            return;
        }

        if let Some(Wait { hold, until }) = sink.pacing_hold(now) {
            sink.limited_by = Some(hold);
            if let Some(until) = until {
                self.timers.insert((until, key.clone()));
            }
            return;
        }

        sink.in_ring = true;
        let ring = if sink.is_pipelined { &mut self.pipelined_ring } else { &mut self.ring };
        ring.push_back(key.clone());
    }

    /// Drops the queued items that match `is_gone`.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&T) -> bool) -> Vec<T> {
        let mut gone: Vec<T> =
            self.sinks.values_mut().flat_map(|sink| sink.queue.extract(&is_gone)).collect();
        self.waiting -= gone.len();
        gone.extend(self.extract_interactive(|_, item| is_gone(item)));
        gone
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Attempts that are expected to end soon.
    pub(crate) fn running(&self) -> usize {
        self.running + self.pipelined_running
    }

    /// Slow attempts that hold no slot.
    pub(crate) fn stalled(&self) -> usize {
        self.stalled + self.pipelined_stalled
    }

    /// Sinks whose breaker is open.
    pub(crate) fn breakers_open(&self) -> usize {
        let current = self.sinks.iter().filter(|(key, _)| !self.retired.contains_key(key));
        current.map(|(_, sink)| sink.governor.breakers.count_open()).sum()
    }
}

#[cfg(test)]
mod tests;
