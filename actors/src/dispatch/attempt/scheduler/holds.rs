//! Reports the rule that keeps the queued items of a sink from starting. It changes nothing.

use std::time::Duration;

use tokio::time::Instant;

use super::{Schedulable, Scheduler};
use crate::dispatch::hold::{Hold, Wait};
use crate::model::ids::TenantOrd;

impl<K: Clone + Ord, T: Schedulable> Scheduler<K, T> {
    /// Whether the sink's queue has an item that matches `is_wanted`.
    pub(crate) fn is_queued(&self, key: &K, is_wanted: impl Fn(&T) -> bool) -> bool {
        self.sinks.get(key).is_some_and(|sink| sink.queue.items().any(is_wanted))
    }

    /// Returns the wait of the interactive item that matches `is_wanted`, if that has not started.
    pub(crate) fn wait_of_interactive(
        &self,
        key: &K,
        is_wanted: impl Fn(&T) -> bool,
        now: Instant,
    ) -> Option<Wait> {
        let is_waiting = self.interactive.iter().any(|queued| is_wanted(&queued.item));
        self.sinks.get(key).filter(|_| is_waiting)?.interactive_hold(self.limits, now)
    }

    /// Returns the wait of a tenant's item at a sink that has queued items. It applies the rules in the order of [`Self::start`].
    /// If no queued item matches `is_wanted`, the wait is that of an item behind them.
    pub(crate) fn wait_of_queue(
        &self,
        key: &K,
        tenant: TenantOrd,
        is_wanted: impl Fn(&T) -> bool,
        now: Instant,
    ) -> Option<Wait> {
        let sink = self.sinks.get(key).filter(|sink| sink.queue.len() > 0)?;
        let own_wait = sink.hold(self.limits, now);

        // That wait ends for the next item only. The burst is used up, so each further item waits for one more interval.
        if let Some(Wait { hold: hold @ Hold::RateLimit, until: Some(next) }) = own_wait
            && let Some(limit) = sink.governor.pacer.policy.rate_limit
        {
            let earlier = sink.queue.count_before(tenant, is_wanted) as u64;
            return Some(
                hold.until(next + Duration::from_nanos(limit.one().saturating_mul(earlier))),
            );
        }
        if own_wait.is_some() || sink.is_pipelined {
            return own_wait;
        }

        if self.running >= self.limits.total {
            return Some(Hold::Slots.into());
        }
        if let Some(hold) = sink.slot_hold(self.limits, self.running, self.stalled, now) {
            return Some(hold.into());
        }
        let slots = self.by_tenant.get(&tenant).copied().unwrap_or(0);
        let may_take = self.limits.may_take(self.running, slots, sink.uses_reserve(now));
        (!may_take).then(|| Hold::TenantSlots.into())
    }
}
