//! Two nodes that refuse hooks can both pass `/ready`, but neither may count as the other's
//! [ready peer](crate::tallies::ready_peer).

use crate::tallies::Tallies;

/// An overloaded node accepts some hooks, so a refusal interrupts the ready period for at least this long.
const SUSPENDED_MS: u64 = 3_000;

/// The last refusal that the node itself has caused.
#[derive(Default)]
pub(super) struct LastRefusal {
    /// Its time as the missing hooks had it at the last check.
    published_ms: Option<u64>,
    at_ms: Option<u64>,
    /// Neither an accepted hook nor a return to readiness has followed it.
    is_unrepaired: bool,
}

impl LastRefusal {
    /// Returns whether the node may report a ready period, if it is ready now. `was_ready` is the result of the previous check.
    pub(super) fn allows_ready_period(
        &mut self,
        tallies: &Tallies,
        was_ready: bool,
        now_ms: u64,
    ) -> bool {
        let new_ms = tallies.missing_hooks.last_unavailable_ms();
        if new_ms != std::mem::replace(&mut self.published_ms, new_ms) {
            self.at_ms = new_ms;
            self.is_unrepaired = true;
        }
        let Some(refused_ms) = self.at_ms else { return true };

        // The clock may have been set back.
        let refused_ms = refused_ms.min(now_ms);
        self.at_ms = Some(refused_ms);

        if self.is_unrepaired && (!was_ready || has_accepted_between(tallies, refused_ms, now_ms)) {
            self.is_unrepaired = false;
        }
        !self.is_unrepaired && now_ms - refused_ms > SUSPENDED_MS
    }
}

fn has_accepted_between(tallies: &Tallies, after_ms: u64, until_ms: u64) -> bool {
    let is_between = |at_ms: u64| after_ms < at_ms && at_ms <= until_ms;
    !tallies
        .sources
        .select(|tally| tally.requests.last_accepted_ms.is_some_and(is_between))
        .is_empty()
}

#[cfg(test)]
#[test]
fn a_refusal_suspends_the_cover_until_the_node_accepts_a_hook_or_becomes_ready() {
    use crate::tallies::missing_hooks::{FailedRequest, Origin, RequestFailure};
    use crate::tallies::ready_peer::ReadyPeerEvidence;

    for (accepted_ms, was_ready, expected) in [(4, true, false), (6, true, true), (4, false, true)]
    {
        let (tallies, mut refusals) = (Tallies::default(), LastRefusal::default());
        assert!(refusals.allows_ready_period(&tallies, true, 1));
        let (failure, origin) = (RequestFailure::Refused, Origin::Provider);
        let refused = FailedRequest {
            failure,
            origin,
            tenant: "",
            event_id: None,
            reason: "overload",
            at_ms: 5,
            bytes: None,
        };
        tallies.missing_hooks.check_ready_peers(true, &ReadyPeerEvidence::default());
        tallies.missing_hooks.add("a", "", refused);
        tallies.missing_hooks.apply_inbox(5);
        tallies.sources.update("a", |it| it.requests.accept(accepted_ms));
        assert!(!refusals.allows_ready_period(&tallies, was_ready, 10));
        assert_eq!(refusals.allows_ready_period(&tallies, true, 9_000_000), expected);
    }
}
