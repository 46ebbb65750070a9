//! Keeps one customer from occupying a destination that many tenants share. No I/O.
//!
//! Taking turns is not enough, because an attempt can last for minutes, and because a worker can throttle a single customer.

use std::collections::BTreeMap;

use tokio::time::Instant;

use super::breaker::SinkSignal;
use crate::dispatch::shares::{is_recent, remaining_share};
use crate::model::ids::TenantOrd;

/// The percentage that a customer may use of the concurrency that others leave.
const PERCENT: u32 = 50;

/// The attempts of the *customers* of one destination: the tenants whose items
/// [share its concurrency](super::sink_queue::Schedulable::shares_concurrency).
#[derive(Debug, Default)]
pub(super) struct TenantShares {
    running: BTreeMap<TenantOrd, usize>,
    /// The customer that was throttled last, and the time.
    last_throttled: Option<(TenantOrd, Instant)>,
    /// The time at which two different tenants were last throttled in quick succession.
    all_throttled_at: Option<Instant>,
}

impl TenantShares {
    pub(super) fn begin(&mut self, tenant: TenantOrd) {
        *self.running.entry(tenant).or_default() += 1;
    }

    /// Records the end of any tenant's attempt. Returns its signal, in which a throttle may now concern only that tenant.
    pub(super) fn end(
        &mut self,
        tenant: TenantOrd,
        signal: SinkSignal,
        now: Instant,
    ) -> SinkSignal {
        let Some(running) = self.running.get_mut(&tenant) else { return signal };
        *running -= 1;
        self.running.retain(|_, running| *running > 0);

        let SinkSignal::Throttled(_) = signal else { return signal };
        let previous = self.last_throttled.replace((tenant, now));
        if previous.is_some_and(|(other, at)| other != tenant && is_recent(Some(at), now)) {
            self.all_throttled_at = Some(now);
        }
        if is_recent(self.all_throttled_at, now) { signal } else { SinkSignal::TenantThrottled }
    }

    pub(super) fn is_idle(&self, tenant: TenantOrd) -> bool {
        !self.running.contains_key(&tenant)
    }

    /// Whether a tenant may add to the destination's `concurrent` attempts, of at most `max`.
    pub(super) fn has_share(&self, tenant: TenantOrd, concurrent: usize, max: usize) -> bool {
        self.running.get(&tenant).is_none_or(|&mine| {
            remaining_share(max, concurrent.saturating_sub(mine), mine, PERCENT) > 0
        })
    }

    /// Whether one customer has most of the `concurrent` attempts.
    pub(super) fn is_dominated(&self, concurrent: usize) -> bool {
        self.running.values().any(|running| 2 * running > concurrent)
    }
}
