//! Applies the results of a sink's attempts to its circuit breaker, its pacer and its overload limit, for pushed and pulled
//! sinks. No I/O.

use std::time::Duration;

use tokio::time::Instant;

use super::breaker::{
    AttemptCandidate, BreakerEffects, BreakerPolicy, BreakerTransition, CircuitBreaker, HeldRows,
    ObservedAttempt, SinkSignal,
};
use super::members::{BreakerProbe, Breakers};
use super::overload::{AllowedStarts, AttemptStart, OverloadControl};
use super::pacer::Pacer;
use crate::model::ids::Seq;
use crate::model::sink_policy::SinkPolicy;

/// The changes of a sink's state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SinkChanges {
    pub(crate) breaker: BreakerEffects,
    /// The change of a member's own breaker. The other fields are then about its destination.
    pub(crate) of_member: Option<BreakerTransition>,
    /// The sink has started to throttle, and is paused for this long.
    pub(crate) pause: Option<Duration>,
    /// Timeouts have reduced the concurrency to this.
    pub(crate) reduced_to: Option<usize>,
    /// That reduction has ended.
    pub(crate) is_restored: bool,
}

/// The record of an attempt's start, which is returned at its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BegunAttempt {
    /// Set if the attempt is a probe of the circuit breaker.
    pub(crate) probe: Option<BreakerProbe>,
    pub(crate) is_breaker_open: bool,
    start: AttemptStart,
}

/// The concurrency of a sink at the end of an attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SinkLoad {
    /// The attempts in progress, including the one that ends.
    pub(crate) concurrent: usize,
    /// The sink's full concurrency, apart from its own `concurrency` setting.
    pub(crate) slots: usize,
}

/// The state of a sink's limits, as operators see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GovernorState {
    /// See [`CircuitBreaker::state`].
    pub(crate) breaker: &'static str,
    /// See [`CircuitBreaker::is_open`].
    pub(crate) is_open: bool,
    /// The concurrency, if timeouts have reduced it.
    pub(crate) reduced_concurrency: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct SinkGovernor {
    pub(crate) breakers: Breakers,
    pub(crate) pacer: Pacer,
    overload: OverloadControl,
    /// The reduced concurrency at the last report.
    reported_reduction: Option<usize>,
    /// A later hook is *new*: no attempt has passed it, and it is not in the backlog of an outage.
    new_after: Seq,
}

impl SinkGovernor {
    pub(crate) fn new(policy: SinkPolicy, now: Instant) -> Self {
        Self {
            breakers: Breakers::default(),
            pacer: Pacer::new(policy, now),
            overload: OverloadControl::new(policy.slow_start_ms.map(Duration::from_millis), now),
            reported_reduction: None,
            new_after: Seq(0),
        }
    }

    /// Applies the current settings of a destination. Its circuit breakers, and an unchanged rate limit, continue.
    pub(super) fn redefine(&mut self, policy: SinkPolicy, now: Instant) {
        let previous = std::mem::replace(self, Self::new(policy, now));
        self.pacer.continue_from(&previous.pacer);
        self.breakers = previous.breakers;
    }

    pub(crate) fn state(&self, member: Option<usize>, now: Instant) -> GovernorState {
        let breaker = self.breakers.deciding(member);
        GovernorState {
            breaker: breaker.state(),
            is_open: breaker.is_open(),
            reduced_concurrency: self.overload.reduced_concurrency(now),
        }
    }

    /// The rows that the overload limit allows in addition to `concurrent` attempts. It never delays a probe.
    pub(crate) fn allowed_starts(&self, concurrent: usize, now: Instant) -> AllowedStarts {
        if self.breakers.shared.held_rows() == HeldRows::All {
            return AllowedStarts::Any(1);
        }
        self.overload.allowed_starts(concurrent, now)
    }

    /// Whether this is the first attempt of a new hook.
    pub(super) fn is_new(&self, candidate: AttemptCandidate) -> bool {
        candidate.attempts == 0 && candidate.seq > self.new_after
    }

    /// See [`OverloadControl::newest_may_start_at`].
    pub(super) fn newest_may_start_at(&self, now: Instant) -> Option<Instant> {
        let timeout = Duration::from_millis(self.pacer.policy.timeout_ms.unwrap_or(0));
        self.overload.newest_may_start_at(timeout, now)
    }

    /// Records the start of one of `concurrent` attempts.
    pub(crate) fn begin(
        &mut self,
        candidate: AttemptCandidate,
        concurrent: usize,
        now: Instant,
    ) -> BegunAttempt {
        self.pacer.begin(now);
        self.new_after = self.new_after.max(candidate.seq);

        // A broker's sink paces its own queue.
        let start = if self.pacer.policy.is_pipelined {
            AttemptStart::default()
        } else {
            self.overload.begin(candidate.attempts == 0, concurrent, now)
        };

        let is_of_member = self.breakers.deciding_member(candidate.member).is_some();
        let breaker = self.breakers.deciding_mut(candidate.member);
        let probe = breaker.begin(candidate, now).map(|cause| BreakerProbe { cause, is_of_member });
        BegunAttempt { probe, is_breaker_open: breaker.is_open(), start }
    }

    /// Records the end of an attempt, which `took` this long.
    pub(crate) fn end(
        &mut self,
        begun: BegunAttempt,
        took: Duration,
        observed: ObservedAttempt,
        load: SinkLoad,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> SinkChanges {
        let full_concurrency = match self.pacer.policy.concurrency {
            Some(own) => own.min(load.slots),
            None => load.slots,
        };
        self.overload.end(begun.start, observed.signal, took, full_concurrency, now);

        let pause = self.update_pacer(observed, load, policy, now);

        // Only a probe ends an outage. Another success overlapped the failures, so there was no outage to recover from.
        let (breaker, own) = self.breakers.end(begun.probe, observed, policy, now);
        if breaker.has_ended_outage && begun.probe.is_some() {
            self.new_after = observed.mark;
            self.recovered(now);
        }

        let mut changes =
            SinkChanges { breaker, of_member: own.transition, pause, ..self.take_changes(now) };
        changes.breaker.has_ended_outage |= own.has_ended_outage;
        // A success lowers the limit only when it undoes growth, which is not reported.
        if observed.signal == SinkSignal::Ok {
            changes.reduced_to = None;
        }
        changes
    }

    /// Returns the pause, if this attempt shows that the sink has started to throttle.
    fn update_pacer(
        &mut self,
        observed: ObservedAttempt,
        load: SinkLoad,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> Option<Duration> {
        match observed.signal {
            SinkSignal::Ok => {
                self.pacer.succeeded(load.slots, now);
                None
            }
            // A throttled retry delays only itself. Otherwise one hook could pause the sink at each of its retries.
            SinkSignal::Throttled(requested)
                if observed.candidate.attempts == 0 && policy.is_enabled() =>
            {
                self.pacer.throttled(requested, load.concurrent, policy, now)
            }
            SinkSignal::Throttled(_)
            | SinkSignal::TenantThrottled
            | SinkSignal::Permanent
            | SinkSignal::Failed(_)
            | SinkSignal::NotSent => None,
        }
    }

    /// Returns the change of the overload limit since the last call.
    fn take_changes(&mut self, now: Instant) -> SinkChanges {
        let reduced = self.overload.reduced_concurrency(now);
        let before = std::mem::replace(&mut self.reported_reduction, reduced);

        let mut changes = SinkChanges::default();
        match (before, reduced) {
            (None, Some(limit)) => changes.reduced_to = Some(limit),
            (Some(before), Some(limit)) if limit < before => changes.reduced_to = Some(limit),
            (Some(_), None) => changes.is_restored = true,
            (Some(_), Some(_)) | (None, None) => {}
        }
        changes
    }

    fn recovered(&mut self, now: Instant) {
        self.pacer.recovered(now);
        self.overload.recovered();
    }

    /// Closes the circuit breaker and ends the pause after a throttle. If the worker is still down, the breaker opens again
    /// before the backlog uses up attempts. Outside an outage, it also ends the overload limit.
    pub(crate) fn reset(&mut self, member: Option<usize>, now: Instant) -> SinkChanges {
        let own = member.and_then(|member| self.breakers.of_members.get_mut(&member));
        let was_own_open = own.map(std::mem::take).as_ref().is_some_and(CircuitBreaker::is_open);

        let before = std::mem::take(&mut self.breakers.shared);
        self.pacer.end_pause(now);

        let has_ended_outage = before.held_rows() != HeldRows::None;
        if has_ended_outage {
            self.recovered(now);
        } else {
            self.overload.reset();
        }

        let transition = before.is_open().then_some(BreakerTransition::Closed);
        let breaker = BreakerEffects { transition, has_ended_outage, ..BreakerEffects::default() };
        let of_member = was_own_open.then_some(BreakerTransition::Closed);
        SinkChanges { breaker, of_member, ..self.take_changes(now) }
    }
}
