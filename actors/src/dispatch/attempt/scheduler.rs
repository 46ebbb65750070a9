//! Schedules claimed rows for attempts: one queue per sink, served round-robin, and within it one per tenant. No I/O.
//!
//! Runnable sinks form a ring, so finding the next row skips sinks that are empty, at their limit or paused by their
//! circuit breaker. No sink or tenant may take the last slots, so a fast sink finds one despite another's backlog. A slow
//! attempt is *stalled*: it releases its slot and keeps running, so a hanging sink costs memory but delays no others.

use std::collections::{BTreeMap, VecDeque};

use tokio::time::Instant;

use super::breaker::{Answer, Breaker, BreakerPolicy, Gate};
use crate::dispatch::shares::{Percents, is_recent, window};
use crate::model::ids::TenantOrd;

/// The concurrency limits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Attempts in slots.
    pub(crate) total: usize,
    /// Stalled attempts.
    pub(crate) stalled: usize,
    /// Attempts to one sink, stalled or not.
    pub(crate) per_key: usize,
    /// The share that one sink or tenant may use of the slots, and of the stalled limit, that others are not using.
    pub(crate) percents: Percents,
}

impl Limits {
    /// Whether a tenant that holds `mine` of `all` occupied slots may take another.
    fn may_take(self, all: usize, mine: usize) -> bool {
        window(self.total, all.saturating_sub(mine), mine, self.percents.share) > 0
    }

    /// The limit of one sink's stalled attempts while other sinks have `others`. Assumes that every sink may hang.
    fn may_stall(self, others: usize) -> usize {
        window(self.stalled, others, 0, self.percents.of(false, others))
    }
}

/// A tenant's turn, and the number of items left in it.
#[derive(Clone, Copy, Debug)]
struct Turn {
    tenant: TenantOrd,
    left: u32,
}

/// The queued items of one tenant, in order, and its number of items per turn.
#[derive(Debug)]
struct OfTenant<T> {
    items: VecDeque<T>,
    weight: u32,
}

/// The queued items of one sink. Tenants take turns.
#[derive(Debug)]
struct Waiting<T> {
    by_tenant: BTreeMap<TenantOrd, OfTenant<T>>,
    /// One entry for each tenant that has items.
    turns: VecDeque<Turn>,
    len: usize,
}

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self { by_tenant: BTreeMap::new(), turns: VecDeque::new(), len: 0 }
    }
}

impl<T> Waiting<T> {
    fn push(&mut self, item: T, tenant: TenantOrd, weight: u32) {
        let of_tenant = self.by_tenant.entry(tenant).or_insert_with(|| {
            self.turns.push_back(Turn { tenant, left: weight });
            OfTenant { items: VecDeque::new(), weight }
        });
        of_tenant.items.push_back(item);
        self.len += 1;
    }

    /// Removes the next item of the first tenant in turn that may take a slot.
    fn pop(&mut self, may: impl Fn(TenantOrd) -> bool) -> Option<(TenantOrd, T)> {
        let at = self.turns.iter().position(|turn| may(turn.tenant))?;
        let Turn { tenant, left } = self.turns.remove(at)?;
        let of_tenant = self.by_tenant.get_mut(&tenant)?;
        let item = of_tenant.items.pop_front()?;
        if of_tenant.items.is_empty() {
            self.by_tenant.remove(&tenant);
        } else if left > 1 {
            self.turns.push_front(Turn { tenant, left: left - 1 });
        } else {
            self.turns.push_back(Turn { tenant, left: of_tenant.weight });
        }
        self.len -= 1;
        Some((tenant, item))
    }

    fn forget(&mut self, is_gone: impl Fn(&T) -> bool) {
        self.by_tenant.retain(|_, of_tenant| {
            of_tenant.items.retain(|item| !is_gone(item));
            !of_tenant.items.is_empty()
        });
        self.turns.retain(|turn| self.by_tenant.contains_key(&turn.tenant));
        self.len = self.by_tenant.values().map(|of_tenant| of_tenant.items.len()).sum();
    }

    fn take(&mut self) -> Vec<T> {
        let by_tenant = std::mem::take(self).by_tenant.into_values();
        by_tenant.flat_map(|of_tenant| of_tenant.items).collect()
    }
}

#[derive(Debug)]
struct SinkQueue<T> {
    waiting: Waiting<T>,
    /// Attempts in slots.
    running: usize,
    /// Stalled attempts.
    stalled: usize,
    /// The time at which a fast attempt last ended.
    ended_at: Option<Instant>,
    breaker: Breaker,
    /// The sink is in the ring.
    in_ring: bool,
}

impl<T> Default for SinkQueue<T> {
    fn default() -> Self {
        let (waiting, breaker) = (Waiting::default(), Breaker::default());
        Self { waiting, running: 0, stalled: 0, ended_at: None, breaker, in_ring: false }
    }
}

impl<T> SinkQueue<T> {
    /// Whether the sink needs only a slot to start an attempt.
    fn is_runnable(&self, limits: Limits, now: Instant) -> bool {
        self.waiting.len > 0
            && self.running + self.stalled < limits.per_key
            && self.breaker.gate(now) == Gate::Run
    }

    /// Whether the sink may take another slot, given the totals of all sinks. A sink that may be hanging runs no more
    /// attempts than can stall, so that it holds no slot for long, but at least one, so that it can show progress.
    fn may_start(&self, limits: Limits, running: usize, stalled: usize, now: Instant) -> bool {
        let (others, is_progressing) =
            (running.saturating_sub(self.running), is_recent(self.ended_at, now));
        let percent = limits.percents.of(is_progressing, others);
        let is_quick = is_progressing && self.stalled == 0;
        let concurrent = self.running + self.stalled;
        window(limits.total, others, self.running, percent) > 0
            && (is_quick
                || concurrent < limits.may_stall(stalled.saturating_sub(self.stalled)).max(1))
    }
}

/// An item to queue.
#[derive(Debug)]
pub(crate) struct New<T> {
    pub(crate) item: T,
    pub(crate) tenant: TenantOrd,
    /// The tenant's items per turn, > 0.
    pub(crate) weight: u32,
}

/// Items returned without running, because the sink's circuit breaker is open.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parked<T> {
    pub(crate) items: Vec<T>,
    /// The time at which the sink may be attempted again.
    pub(crate) until: Instant,
}

/// The permit that a running item holds until it ends.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Permit {
    tenant: TenantOrd,
    /// This attempt is the circuit breaker's probe.
    pub(crate) probe: bool,
    /// The attempt has released its slot.
    stalled: bool,
    /// The attempt is slow, whether or not it could release its slot.
    slow: bool,
}

/// An item to run.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Started<T> {
    pub(crate) item: T,
    pub(crate) permit: Permit,
}

#[derive(Debug)]
pub(crate) struct Scheduler<K, T> {
    limits: Limits,
    policy: BreakerPolicy,
    sinks: BTreeMap<K, SinkQueue<T>>,
    /// Sinks that need only a slot.
    ring: VecDeque<K>,
    waiting: usize,
    running: usize,
    /// Occupied slots, by tenant.
    by_tenant: BTreeMap<TenantOrd, usize>,
    stalled: usize,
}

impl<K: Clone + Ord, T> Scheduler<K, T> {
    pub(crate) fn new(limits: Limits, policy: BreakerPolicy) -> Self {
        Self {
            limits,
            policy,
            sinks: BTreeMap::new(),
            ring: VecDeque::new(),
            waiting: 0,
            running: 0,
            by_tenant: BTreeMap::new(),
            stalled: 0,
        }
    }

    /// The decision of this sink's circuit breaker.
    pub(crate) fn gate(&self, key: &K, now: Instant) -> Gate {
        self.sinks.get(key).map_or(Gate::Run, |sink| sink.breaker.gate(now))
    }

    /// The time until which this sink's circuit breaker is open, if it is open.
    pub(crate) fn parked_until(&self, key: &K, now: Instant) -> Option<Instant> {
        match self.gate(key, now) {
            Gate::Park(until) => Some(until),
            Gate::Run | Gate::Wait => None,
        }
    }

    /// Queues an item, or returns it if the sink's circuit breaker is open.
    pub(crate) fn push(&mut self, key: &K, new: New<T>, now: Instant) -> Option<Parked<T>> {
        let New { item, tenant, weight } = new;
        if let Some(until) = self.parked_until(key, now) {
            return Some(Parked { items: vec![item], until });
        }
        self.sinks.entry(key.clone()).or_default().waiting.push(item, tenant, weight);
        self.waiting += 1;
        self.enter_ring(key, now);
        None
    }

    /// Starts the next item, if there is one that the limits allow.
    pub(crate) fn start(&mut self, now: Instant) -> Option<Started<T>> {
        if self.running >= self.limits.total {
            return None;
        }
        // One pass over the ring is enough: a skipped sink is at its share, and must wait for a slot to be released.
        for _ in 0..self.ring.len() {
            let key = self.ring.pop_front()?;
            if let Some(started) = self.start_of(&key, now) {
                return Some(started);
            }
        }
        None
    }

    fn start_of(&mut self, key: &K, now: Instant) -> Option<Started<T>> {
        let (limits, running, stalled) = (self.limits, self.running, self.stalled);
        let sink = self.sinks.get_mut(key)?;
        sink.in_ring = false;
        if !sink.is_runnable(limits, now) {
            return None;
        }
        let slots_of = |tenant| self.by_tenant.get(&tenant).copied().unwrap_or(0);
        let popped = if sink.may_start(limits, running, stalled, now) {
            sink.waiting.pop(|tenant| limits.may_take(running, slots_of(tenant)))
        } else {
            None
        };
        let started = popped.map(|(tenant, item)| {
            let probe = sink.breaker.begin();
            sink.running += 1;
            self.waiting -= 1;
            self.running += 1;
            *self.by_tenant.entry(tenant).or_default() += 1;
            Started { item, permit: Permit { tenant, probe, stalled: false, slow: false } }
        });
        self.enter_ring(key, now);
        started
    }

    /// Releases the slot of a slow item, if the stalled limit allows. Returns whether the item now runs without a slot.
    pub(crate) fn stall(&mut self, key: &K, permit: &mut Permit, now: Instant) -> bool {
        let Some(sink) = self.sinks.get_mut(key) else { return false };
        permit.slow = true;
        let may_stall =
            sink.stalled < self.limits.may_stall(self.stalled.saturating_sub(sink.stalled));
        if permit.stalled || !may_stall {
            return permit.stalled;
        }
        sink.running = sink.running.saturating_sub(1);
        sink.stalled += 1;
        self.stalled += 1;
        permit.stalled = true;
        self.leave_slot(permit.tenant);
        self.enter_ring(key, now);
        true
    }

    /// Records the end of an item. If that opens the sink's circuit breaker, returns the sink's queued items.
    pub(crate) fn end(
        &mut self,
        key: &K,
        permit: &Permit,
        answer: Answer,
        now: Instant,
    ) -> Option<Parked<T>> {
        let sink = self.sinks.get_mut(key)?;
        if permit.stalled {
            sink.stalled = sink.stalled.saturating_sub(1);
            self.stalled = self.stalled.saturating_sub(1);
        } else {
            sink.running = sink.running.saturating_sub(1);
        }
        if !permit.slow {
            sink.ended_at = Some(now);
        }
        let opened = sink.breaker.end(permit.probe, answer, &self.policy, now);
        let parked = opened.map(|until| Parked { items: sink.waiting.take(), until });
        self.waiting -= parked.as_ref().map_or(0, |parked| parked.items.len());
        if !permit.stalled {
            self.leave_slot(permit.tenant);
        }
        self.enter_ring(key, now);
        parked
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

    fn enter_ring(&mut self, key: &K, now: Instant) {
        let Some(sink) = self.sinks.get_mut(key) else { return };
        if !sink.in_ring && sink.is_runnable(self.limits, now) {
            sink.in_ring = true;
            self.ring.push_back(key.clone());
        }
    }

    /// Drops the queued items that match `is_gone`.
    pub(crate) fn forget(&mut self, is_gone: impl Fn(&T) -> bool) {
        for sink in self.sinks.values_mut() {
            let before = sink.waiting.len;
            sink.waiting.forget(&is_gone);
            self.waiting -= before - sink.waiting.len;
        }
    }

    /// Removes and returns the queued items of sinks that fail `stays`, and drops those sinks if they have nothing running.
    pub(crate) fn take_all_but(&mut self, stays: impl Fn(&K) -> bool) -> Vec<T> {
        let mut taken = Vec::new();
        self.sinks.retain(|key, sink| {
            if stays(key) {
                return true;
            }
            taken.extend(sink.waiting.take());
            sink.running + sink.stalled > 0
        });
        self.ring.retain(|key| stays(key));
        for (key, sink) in &mut self.sinks {
            sink.in_ring &= stays(key);
        }
        self.waiting -= taken.len();
        taken
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Attempts in slots, which are expected to end soon.
    pub(crate) fn running(&self) -> usize {
        self.running
    }

    /// Attempts that have released their slots.
    pub(crate) fn stalled(&self) -> usize {
        self.stalled
    }

    /// Sinks whose breaker is open.
    pub(crate) fn breakers_open(&self) -> usize {
        self.sinks.values().filter(|sink| sink.breaker.is_open()).count()
    }
}

#[cfg(test)]
mod tests;
