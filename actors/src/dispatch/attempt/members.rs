//! The circuit breakers of the *members* of a destination: the sinks that refer to it. No I/O.
//!
//! A failure that shows that the worker is down counts against the destination's breaker, and holds every member. Any other
//! failure counts only against the member's own breaker, so one customer's bad hooks stop nobody else. At any time one of the
//! two decides for a row: the destination's during its outage, and otherwise the member's.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::breaker::{
    BreakerEffects, BreakerPolicy, CircuitBreaker, ObservedAttempt, Probe, SinkSignal,
};
use crate::dispatch::rows::failure::FailureKind;
use crate::model::ids::Seq;

/// The breaker of a sink or a destination, and those of the destination's members.
#[derive(Debug, Default)]
pub(crate) struct Breakers {
    pub(crate) shared: CircuitBreaker,
    /// Empty for a sink without a destination.
    pub(super) of_members: BTreeMap<usize, CircuitBreaker>,
    /// The successes of all members.
    successes: u64,
    /// For each member that has got 502 or 503 since its last success, the value of `successes` at the first such failure.
    rejected_since: BTreeMap<usize, u64>,
}

/// An attempt that tests whether an outage has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BreakerProbe {
    pub(crate) cause: Probe,
    pub(super) is_of_member: bool,
}

impl Breakers {
    /// Returns `member` if its own breaker decides for its rows.
    pub(super) fn deciding_member(&self, member: Option<usize>) -> Option<usize> {
        member.filter(|member| !self.shared.is_down() && self.of_members.contains_key(member))
    }

    /// Returns the breaker that decides for the rows of `member`.
    pub(super) fn deciding(&self, member: Option<usize>) -> &CircuitBreaker {
        let own = self.deciding_member(member).and_then(|member| self.of_members.get(&member));
        own.unwrap_or(&self.shared)
    }

    pub(super) fn deciding_mut(&mut self, member: Option<usize>) -> &mut CircuitBreaker {
        let own = self.deciding_member(member).and_then(|member| self.of_members.get_mut(&member));
        own.unwrap_or(&mut self.shared)
    }

    pub(super) fn remove_member(&mut self, member: usize) {
        self.of_members.remove(&member);
        self.rejected_since.remove(&member);
    }

    /// Blames a member for a 502 or 503, if it keeps getting those while the worker accepts other hooks.
    fn likely_kind(&mut self, member: usize, kind: FailureKind, seq: Seq) -> FailureKind {
        let Some(own) = self.of_members.get(&member).filter(|_| kind == FailureKind::Gateway)
        else {
            return kind;
        };
        let since = *self.rejected_since.entry(member).or_insert(self.successes);
        if self.shared.is_down() {
            kind
        } else if since < self.successes {
            FailureKind::Handler
        } else {
            own.likely_kind(kind, seq)
        }
    }

    pub(super) fn count_open(&self) -> usize {
        self.of_members.values().chain([&self.shared]).filter(|breaker| breaker.is_open()).count()
    }

    /// Gives the result of an attempt to the breakers that it concerns. Returns the effects on the shared one, and on the member's.
    pub(super) fn end(
        &mut self,
        probe: Option<BreakerProbe>,
        observed: ObservedAttempt,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> (BreakerEffects, BreakerEffects) {
        let probe_of = |is_of_member| {
            probe.filter(|probe| probe.is_of_member == is_of_member).map(|probe| probe.cause)
        };
        let Some(member) = observed.candidate.member else {
            return (
                self.shared.end(probe_of(false), observed, policy, now),
                BreakerEffects::default(),
            );
        };

        let (mut of_shared, mut of_member) = (observed, observed);
        match observed.signal {
            SinkSignal::Failed(kind) => {
                match self.likely_kind(member, kind, observed.candidate.seq) {
                    kind if kind.is_of_sink() => of_member.signal = SinkSignal::NotSent,
                    // The worker is up, which ends the destination's outage if this was its probe.
                    kind => {
                        of_shared.signal = SinkSignal::Permanent;
                        of_member.signal = SinkSignal::Failed(kind);
                    }
                }
            }
            // The member's other hooks wait as if its worker were down.
            SinkSignal::TenantThrottled => {
                of_member.signal = SinkSignal::Failed(FailureKind::Gateway)
            }
            SinkSignal::Ok => {
                self.successes += 1;
                self.rejected_since.remove(&member);
                // Members take turns, so the success of a newer hook says nothing about the older hooks of another.
                of_shared.candidate.seq = Seq(0);
            }
            SinkSignal::Permanent | SinkSignal::Throttled(_) | SinkSignal::NotSent => {}
        }
        let shared = self.shared.end(probe_of(false), of_shared, policy, now);

        // The definition of a member may have been replaced during its attempt.
        let mut retired = CircuitBreaker::default();
        let own = self.of_members.get_mut(&member).unwrap_or(&mut retired);
        let own = own.end(probe_of(true), of_member, policy, now);

        // A throttled hook keeps the wait that the worker has requested.
        let is_own_failure = matches!(observed.signal, SinkSignal::Failed(_))
            && of_member.signal != SinkSignal::NotSent;
        let plan = if is_own_failure { own.plan } else { shared.plan };
        (BreakerEffects { plan, ..shared }, own)
    }
}
