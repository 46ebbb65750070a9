//! Schedules the items of interactive hooks. Without the node, their workers would have these requests now.
//!
//! So such an item passes its sink's queue, circuit breaker and slow start, and runs without a slot, like a stalled attempt.
//! Only the limits of [`SinkState::interactive_hold`] make it wait.

use tokio::time::Instant;

use super::sink_state::SinkState;
use super::{Schedulable, Scheduler, StartedItem};
use crate::model::ids::TenantOrd;

#[derive(Debug)]
pub(super) struct InteractiveItem<K, T> {
    key: K,
    tenant: TenantOrd,
    pub(super) item: T,
}

impl<K: Clone + Ord, T: Schedulable> Scheduler<K, T> {
    pub(crate) fn push_interactive(&mut self, key: K, item: T, tenant: TenantOrd, now: Instant) {
        let sink =
            self.sinks.entry(key.clone()).or_insert_with(|| SinkState::new(item.policy(), now));
        sink.follow(&item, now);
        self.interactive.push(InteractiveItem { key, tenant, item });
        self.waiting += 1;
    }

    /// Starts the oldest item that its sink's limits allow.
    pub(crate) fn start_interactive(&mut self, now: Instant) -> Option<StartedItem<T>> {
        for (index, queued) in self.interactive.iter().enumerate() {
            let Some(sink) = self.sinks.get_mut(&queued.key) else { continue };
            if let Some(wait) = sink.interactive_hold(self.limits, now) {
                self.timers.extend(wait.until.map(|until| (until, queued.key.clone())));
                continue;
            }

            let InteractiveItem { tenant, item, .. } = self.interactive.remove(index);
            self.waiting -= 1;
            self.stalled += 1;
            return Some(sink.start_interactive(tenant, item, now));
        }
        None
    }

    /// Removes and returns the items that match `select`, which also gets the key of each one's sink.
    pub(crate) fn extract_interactive(&mut self, mut select: impl FnMut(&K, &T) -> bool) -> Vec<T> {
        let selected = self.interactive.extract_if(.., |queued| select(&queued.key, &queued.item));
        let items: Vec<T> = selected.map(|queued| queued.item).collect();
        self.waiting -= items.len();
        items
    }
}
