//! Handles changes to sources that have unfinished rows.

use std::sync::Arc;

use tracing::warn;

use super::DispatchState;
use super::sinks::ResumeWalk;
use crate::dispatch::addresses::SinkAddresses;
use crate::dispatch::rows::job::DeliveryJob;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::META_ADDRESSES;
use crate::model::sink_policy::timeout_conflict;
use crate::model::units::millis;
use crate::ports::KvError;
use crate::store::damage::or_empty;

impl DispatchState {
    /// Updates the [`SinkAddresses`]. That must precede the write of any attempt at those addresses.
    pub(super) async fn store_addresses(&mut self, since_ms: u64) -> Result<(), KvError> {
        let store = self.writer.store();
        if store.keeps_history {
            let row = or_empty(store.get(Cf::Default, META_ADDRESSES))?;
            let stored = SinkAddresses::decode(row.as_deref());
            let current = stored.followed_by(&self.args.sources.now().configured, since_ms);
            if current != stored {
                let mut batch = Batch::default();
                batch.put(Cf::Default, META_ADDRESSES, &current.encode());
                self.writer.apply(batch).await?;
            }
        }
        self.new_addresses_since_ms = None;
        Ok(())
    }

    /// Adopts the current sources. Queued rows of a changed sink are bound to its new definition; attempts in progress
    /// finish with the old one.
    pub(super) fn adopt_sources(&mut self) {
        let before = Arc::clone(self.targets.set());
        let Some(changes) = self.targets.follow(self.args.sources.now()) else {
            return;
        };
        self.follow_lineages(&changes.source_ids, &before);
        self.must_route = true;
        self.new_addresses_since_ms = Some(self.clock.shown_ms(self.clock.now_ms()));
        if changes.added.iter().any(|target| target.is_latest()) {
            // Hooks that already wait may now supersede others.
            self.lanes.begin();
        }
        if changes.removed.iter().any(|target| self.targets.is_paused(target)) {
            // The sink may have left a paused destination.
            self.resuming = ResumeWalk::From(None);
        }
        self.pull.follow(&changes);
        self.overflow.follow(&changes, &self.targets);
        self.recoveries.retain(|queue| self.targets.has_queue(queue));
        let waiting = self.attempts.retire(&changes.removed, &self.targets);
        self.rebind(waiting);
    }

    /// Binds the queued rows of paused sinks again, which parks them.
    pub(super) fn rebind_paused(&mut self) {
        let paused = self.targets.all().filter(|target| self.targets.is_paused(target));
        let waiting = self.attempts.suspend(paused);
        self.rebind(waiting);
    }

    /// Queues jobs again with the current definitions of their sinks, or settles them if they cannot be attempted.
    fn rebind(&mut self, waiting: Vec<DeliveryJob>) {
        let claimer = self.claimer(self.clock.now_ms());
        let rebound: Vec<_> = waiting.into_iter().map(|job| claimer.rebind(job)).collect();
        for job in rebound {
            match job {
                Ok(job) => self.queue(job),
                Err(settled) => self.outcomes.extend([*settled]),
            }
        }
        self.schedule.request_scan();
    }

    /// Warns about API-managed sinks whose timeout cannot take effect. The configuration warns about its own sinks.
    pub(super) fn check_timeouts(&mut self) {
        let timeouts = self.rules.timeouts;
        for target in self.targets.take_new_stored() {
            let attempt_timeout_ms = millis(timeouts.of(target.policy));
            if let Some(timeout_ms) = target.policy.timeout_ms
                && let Some(conflict) = timeout_conflict(timeout_ms, attempt_timeout_ms)
            {
                warn!(source = %target.source.id, "a sink's {conflict}");
            }
        }
    }
}
