//! The scheduler's state for one sink, or for all sinks that share a destination.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::{AttemptEffects, AttemptPermit, SinkPace, SlotLimits, StartedItem};
use crate::dispatch::attempt::arrival_gaps::{ArrivalGaps, HookStart};
use crate::dispatch::attempt::breaker::{BreakerGate, BreakerPolicy, ObservedAttempt, SinkSignal};
use crate::dispatch::attempt::governor::{SinkGovernor, SinkLoad};
use crate::dispatch::attempt::overload::AllowedStarts;
use crate::dispatch::attempt::sink_queue::{QueueEnd, Schedulable, SinkQueue};
use crate::dispatch::attempt::tenant_shares::TenantShares;
use crate::dispatch::hold::{Hold, Wait};
use crate::dispatch::shares::{is_recent, remaining_share};
use crate::model::ids::TenantOrd;
use crate::model::sink_policy::SinkPolicy;

/// The default limit of a pipelined sink's concurrent attempts.
const PIPELINED_MAX: usize = 1_024;

/// The limit instead while no attempt has ended quickly, so that a broker that hangs costs few attempts and little memory.
const PIPELINED_START: usize = 32;

/// The limit of attempts in slots while the circuit breaker is open, and lets new hooks pass.
const OPEN_CONCURRENCY: usize = 4;

/// The attempts that interactive hooks can add to a sink's full concurrency.
const INTERACTIVE_RESERVE: usize = 32;

/// A sink is *quick* if its last attempt took less, and none is stalled.
const QUICK: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct SinkState<T> {
    pub(super) queue: SinkQueue<T>,
    /// Attempts in slots.
    pub(super) running: usize,
    /// Stalled attempts.
    pub(super) stalled: usize,
    /// Attempts under the sink's previous definitions. They count only toward the limits that an operator has set.
    pub(super) inherited: usize,
    /// The starts that the overload limit must still allow, one for each provider's request that waits for a reply.
    pub(super) awaited_starts: usize,
    /// The end of the last attempt that was not slow.
    progressed_at: Option<Instant>,
    /// The end and the duration of its last attempt.
    last_ended_at: Option<Instant>,
    last_took: Duration,
    pub(super) governor: SinkGovernor,
    /// By member. Only a sink with a slow start has them, because its handler is used to the provider's pace.
    pub(super) gaps: BTreeMap<Option<usize>, ArrivalGaps>,
    tenants: TenantShares,
    /// The limit that the next attempt has had to wait for.
    pub(super) limited_by: Option<Hold>,
    /// The sink is in the ring.
    pub(super) in_ring: bool,
    pub(super) is_pipelined: bool,
    /// The sink has its own `concurrency`, which the pacer applies.
    has_concurrency: bool,
}

impl<T: Schedulable> SinkState<T> {
    pub(super) fn new(policy: SinkPolicy, now: Instant) -> Self {
        Self {
            gaps: BTreeMap::new(),
            tenants: TenantShares::default(),
            queue: SinkQueue::new(),
            running: 0,
            stalled: 0,
            inherited: 0,
            awaited_starts: 0,
            progressed_at: None,
            last_ended_at: None,
            last_took: Duration::ZERO,
            governor: SinkGovernor::new(policy, now),
            limited_by: None,
            in_ring: false,
            is_pipelined: policy.is_pipelined,
            has_concurrency: policy.concurrency.is_some(),
        }
    }

    /// Prepares for an item. The members of a destination are replaced one by one, so its settings come with their items.
    pub(super) fn follow(&mut self, item: &T, now: Instant) {
        let (policy, member) = (item.policy(), item.candidate().member);
        if let Some(timeout_ms) = policy.slow_start_ms.and(policy.timeout_ms) {
            let timeout = Duration::from_millis(timeout_ms);
            self.gaps.entry(member).or_insert_with(|| ArrivalGaps::new(timeout));
        }

        let Some(member) = member else { return };
        self.governor.breakers.of_members.entry(member).or_default();
        if let Some(shared) = self.governor.pacer.policy.shared_with(policy) {
            self.governor.redefine(shared, now);
            self.has_concurrency = shared.concurrency.is_some();
        }
    }

    /// Forgets these members of a destination, and returns their queued items.
    pub(super) fn remove_members(&mut self, members: &BTreeSet<usize>) -> Vec<T> {
        for member in members {
            self.governor.breakers.remove_member(*member);
            self.gaps.remove(&Some(*member));
        }
        if self.governor.breakers.of_members.is_empty() {
            self.governor.pacer.expect_backlog();
        }
        self.queue.extract(|item| item.candidate().member.is_some_and(|it| members.contains(&it)))
    }

    /// The attempts in progress, stalled or not.
    pub(super) const fn concurrent(&self) -> usize {
        self.running + self.stalled
    }

    /// The limit of concurrent attempts, apart from the sink's own `concurrency`.
    fn max_concurrent(&self, limits: SlotLimits, now: Instant) -> usize {
        if !self.is_pipelined {
            return match limits.per_key {
                Some(limit) => limit.saturating_sub(self.inherited),
                None => limits.total,
            };
        }

        if self.has_concurrency {
            usize::MAX
        } else if is_recent(self.progressed_at, now) {
            PIPELINED_MAX
        } else {
            PIPELINED_START
        }
    }

    /// The circuit breaker's decision for a row. A probe that has not started yet holds back the next.
    pub(super) fn gate(&self, member: Option<usize>, gives_way: bool, now: Instant) -> BreakerGate {
        let breakers = &self.governor.breakers;
        let breaker = breakers.deciding(member);
        let is_probe = |item: &T| {
            breakers.deciding_member(item.candidate().member) == breakers.deciding_member(member)
                && breaker.held_rows().includes(item.gives_way())
        };
        match breaker.gate(gives_way, now) {
            BreakerGate::Probe(_) if self.queue.items().any(is_probe) => BreakerGate::Hold(None),
            gate @ (BreakerGate::Run | BreakerGate::Probe(_) | BreakerGate::Hold(_)) => gate,
        }
    }

    /// Returns the node's limit on the sink's concurrent attempts, if the sink has reached one.
    pub(super) fn concurrency_hold(&self, limits: SlotLimits, now: Instant) -> Option<Hold> {
        if self.concurrent() >= self.max_concurrent(limits, now) {
            return Some(Hold::SinkConcurrency);
        }
        let is_limited =
            self.running >= OPEN_CONCURRENCY && self.governor.breakers.shared.is_open();
        is_limited.then_some(Hold::OpenBreakerConcurrency)
    }

    /// Returns the reason for which the sink's own state lets no item start. Without one, an item needs only a slot.
    pub(super) fn hold(&self, limits: SlotLimits, now: Instant) -> Option<Wait> {
        self.concurrency_hold(limits, now).map(Wait::from).or_else(|| self.pacing_hold(now))
    }

    pub(super) fn is_runnable(&self, limits: SlotLimits, now: Instant) -> bool {
        self.queue.len() > 0 && self.hold(limits, now).is_none()
    }

    /// See [`SlotLimits::may_take`].
    pub(super) fn uses_reserve(&self, now: Instant) -> bool {
        self.concurrent() == 0 || self.is_quick(now)
    }

    fn is_quick(&self, now: Instant) -> bool {
        self.last_took < QUICK && self.stalled == 0 && is_recent(self.progressed_at, now)
    }

    pub(super) fn pace(&self, now: Instant) -> SinkPace {
        SinkPace {
            is_quick: self.is_quick(now) && !self.governor.pacer.is_limited(),
            is_slow: self.last_took >= QUICK && is_recent(self.last_ended_at, now),
            running: self.concurrent(),
        }
    }

    /// Returns the reason for which the pacer, the overload limit or the gap before the next hook prevents another attempt.
    pub(super) fn pacing_hold(&self, now: Instant) -> Option<Wait> {
        let without_slot = self.stalled + self.inherited;
        if let Some(wait) = self.governor.pacer.hold(self.running, without_slot, now) {
            return Some(wait);
        }

        match self.allowed_starts(now) {
            AllowedStarts::Any(_) => None,
            AllowedStarts::FirstAttempt => {
                let has_first_attempt = self.queue.items().any(Schedulable::is_first);
                (!has_first_attempt).then(|| Hold::Overload.into())
            }
            AllowedStarts::NoneUntil(until) => {
                let is_overloaded =
                    matches!(self.allowed_by_load(now), AllowedStarts::NoneUntil(_));
                let hold = if is_overloaded { Hold::Overload } else { Hold::ArrivalGap };
                let until = self.newest_may_start_at(now).map_or(until, |at| at.min(until));
                (now < until).then(|| hold.until(until))
            }
        }
    }

    /// Returns the limit that prevents the attempt of an interactive hook. It ignores those that only pace a backlog.
    pub(super) fn interactive_hold(&self, limits: SlotLimits, now: Instant) -> Option<Wait> {
        let concurrent = self.concurrent() + self.inherited;
        if concurrent >= limits.per_key.unwrap_or(limits.total + INTERACTIVE_RESERVE) {
            return Some(Hold::SinkConcurrency.into());
        }
        self.governor.pacer.configured_hold(concurrent, now)
    }

    /// The rows that both the overload limit and the gap before the next hook allow.
    fn allowed_starts(&self, now: Instant) -> AllowedStarts {
        let allowed = self.allowed_by_load(now);
        if self.gaps.is_empty() {
            return allowed;
        }

        let next = match allowed {
            AllowedStarts::Any(_) => self.queue.next_items().next(),
            AllowedStarts::FirstAttempt => self.queue.next_items().find(|item| item.is_first()),
            AllowedStarts::NoneUntil(_) => None,
        };
        let Some(until) = next.and_then(|item| gap_until(&self.gaps, item, now)) else {
            return allowed;
        };

        // The gaps of one member of a destination do not hold the other tenants.
        let may_pass = |(_, item): (TenantOrd, &T)| {
            item.candidate().member.is_some() && gap_until(&self.gaps, item, now).is_none()
        };
        if self.queue.first_items().any(may_pass) {
            allowed
        } else {
            AllowedStarts::NoneUntil(until)
        }
    }

    /// The rows that the overload limit allows. Each request that waits for a reply adds a first attempt: without the node,
    /// the worker would have that request now. The oldest hook makes that attempt, so that a backlog keeps its order.
    fn allowed_by_load(&self, now: Instant) -> AllowedStarts {
        let is_awaited =
            || self.awaited_starts > 0 && self.queue.items().any(Schedulable::is_first);
        match self.governor.allowed_starts(self.concurrent(), now) {
            AllowedStarts::NoneUntil(_) if is_awaited() || self.may_idle_tenant_pass(now) => {
                AllowedStarts::FirstAttempt
            }
            allowed @ (AllowedStarts::Any(_)
            | AllowedStarts::FirstAttempt
            | AllowedStarts::NoneUntil(_)) => allowed,
        }
    }

    /// Whether a tenant without a running attempt may exceed a slow start that one customer has filled. That at most doubles it.
    fn may_idle_tenant_pass(&self, now: Instant) -> bool {
        let mut first_items = self.queue.first_items();
        self.tenants.is_dominated(self.concurrent())
            && self.governor.state(None, now).reduced_concurrency.is_none()
            && first_items.any(|(tenant, item)| self.tenants.is_idle(tenant) && item.is_first())
    }

    /// The time from which a new hook may start first, if one is waiting.
    fn newest_may_start_at(&self, now: Instant) -> Option<Instant> {
        let has_new = self.queue.items().any(|item| self.governor.is_new(item.candidate()));
        if has_new { self.governor.newest_may_start_at(now) } else { None }
    }

    /// Returns the reason for which the sink may not take a free slot, given the totals of all sinks.
    pub(super) fn slot_hold(
        &self,
        limits: SlotLimits,
        all_running: usize,
        all_stalled: usize,
        now: Instant,
    ) -> Option<Hold> {
        let running_of_others = all_running.saturating_sub(self.running);
        let is_progressing = is_recent(self.progressed_at, now);
        let percent = limits.percents.of(is_progressing, running_of_others);
        if remaining_share(limits.total, running_of_others, self.running, percent) == 0 {
            return Some(Hold::SinkSlots);
        }
        if is_progressing && self.stalled == 0 {
            return None;
        }

        // The sink may be hanging. It runs no more attempts than can stall, so that it holds no slot for long, but at least
        // one, so that it can show progress.
        let stalled_of_others = all_stalled.saturating_sub(self.stalled);
        let max_attempts = limits.max_stalled(stalled_of_others).max(1);
        (self.concurrent() >= max_attempts).then_some(Hold::StalledLimit)
    }

    /// Starts an item of a tenant that may take a slot.
    pub(super) fn start(
        &mut self,
        limits: SlotLimits,
        may_take: impl Fn(TenantOrd) -> bool,
        now: Instant,
    ) -> Option<StartedItem<T>> {
        let (tenant, item) = self.pop_next(limits, may_take, now)?;
        self.awaited_starts = self.awaited_starts.saturating_sub(item.is_first().into());

        self.running += 1;
        let permit =
            AttemptPermit { limited_by: self.limited_by.take(), ..self.begin(tenant, &item, now) };
        Some(StartedItem { item, permit })
    }

    /// Starts the item of an interactive hook, which takes no slot.
    pub(super) fn start_interactive(
        &mut self,
        tenant: TenantOrd,
        item: T,
        now: Instant,
    ) -> StartedItem<T> {
        self.stalled += 1;
        let permit = AttemptPermit { stalled: true, ..self.begin(tenant, &item, now) };
        StartedItem { item, permit }
    }

    /// Records the start of an attempt that is already counted.
    fn begin(&mut self, tenant: TenantOrd, item: &T, now: Instant) -> AttemptPermit {
        let arrival = item.arrival();
        if let Some((gaps, arrival)) = self.gaps.get_mut(&item.candidate().member).zip(arrival) {
            gaps.begin(HookStart { arrival, at: now });
        }
        if item.shares_concurrency() {
            self.tenants.begin(tenant);
        }

        AttemptPermit {
            tenant,
            begun: self.governor.begin(item.candidate(), self.concurrent(), now),
            arrival,
            limited_by: None,
            stalled: false,
            slow: false,
            began: now,
        }
    }

    /// Removes the item that the overload limit selects.
    fn pop_next(
        &mut self,
        limits: SlotLimits,
        may_take: impl Fn(TenantOrd) -> bool,
        now: Instant,
    ) -> Option<(TenantOrd, T)> {
        let allowed = self.allowed_starts(now);
        let may_start_newest = !matches!(allowed, AllowedStarts::Any(_))
            && self.newest_may_start_at(now).is_some_and(|at| at <= now);

        let concurrent = self.concurrent();
        let is_passing =
            matches!(self.governor.allowed_starts(concurrent, now), AllowedStarts::NoneUntil(_))
                && self.may_idle_tenant_pass(now);
        let own_limit = self.governor.pacer.policy.concurrency.unwrap_or(usize::MAX);
        let max_concurrent = self.max_concurrent(limits, now).min(own_limit);
        let may_start = |tenant, item: &T| {
            let has_share = if is_passing {
                self.tenants.is_idle(tenant)
            } else {
                self.tenants.has_share(tenant, concurrent, max_concurrent)
            };
            let waits_for_gap = !may_start_newest
                && item.candidate().member.is_some()
                && gap_until(&self.gaps, item, now).is_some();
            may_take(tenant) && has_share && !waits_for_gap
        };

        match allowed {
            AllowedStarts::Any(_) => self.queue.pop(may_start),
            _ if may_start_newest => self.queue.pop_first_attempt(may_start, QueueEnd::Newest),
            AllowedStarts::FirstAttempt => {
                self.queue.pop_first_attempt(may_start, QueueEnd::Oldest)
            }
            AllowedStarts::NoneUntil(_) => None,
        }
    }

    /// Records the end of an attempt.
    pub(super) fn end(
        &mut self,
        permit: &AttemptPermit,
        observed: ObservedAttempt,
        limits: SlotLimits,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> AttemptEffects<T> {
        // The load includes this attempt, so read it before the counts change.
        let slots = if self.is_pipelined { PIPELINED_MAX } else { limits.total };
        let load = SinkLoad { concurrent: self.concurrent(), slots };
        let count = if permit.stalled { &mut self.stalled } else { &mut self.running };
        *count = count.saturating_sub(1);
        let signal = self.tenants.end(permit.tenant, observed.signal, now);
        let observed = ObservedAttempt { signal, ..observed };

        self.last_ended_at = Some(now);
        self.last_took = now.saturating_duration_since(permit.began);
        if !permit.slow {
            self.progressed_at = Some(now);
        }
        let member = observed.candidate.member;
        if let Some((gaps, arrival)) = self.gaps.get_mut(&member).zip(permit.arrival) {
            let response_time = (observed.signal == SinkSignal::Ok).then_some(self.last_took);
            gaps.end(HookStart { arrival, at: permit.began }, response_time);
        }

        let breakers = &self.governor.breakers;
        let held_before = (breakers.deciding_member(member), breakers.deciding(member).held_rows());
        let changes = self.governor.end(permit.begun, self.last_took, observed, load, policy, now);

        // The queued items that a breaker now holds must wait in the store.
        let breakers = &self.governor.breakers;
        let (deciding, held_rows) =
            (breakers.deciding_member(member), breakers.deciding(member).held_rows());
        let mut held = Vec::new();
        if held_rows > held_before.1 || deciding != held_before.0 {
            held = self.queue.extract(|item| {
                breakers.deciding_member(item.candidate().member) == deciding
                    && held_rows.includes(item.gives_way())
            });
        }
        AttemptEffects { changes, held }
    }
}

/// Returns the end of the gap that an item has to keep from the previous hook of its sink, if that has not passed.
fn gap_until<T: Schedulable>(
    gaps: &BTreeMap<Option<usize>, ArrivalGaps>,
    item: &T,
    now: Instant,
) -> Option<Instant> {
    let gaps = gaps.get(&item.candidate().member).filter(|gaps| gaps.apply_at(now))?;
    gaps.wait_until(item.arrival()?).filter(|until| now < *until)
}
