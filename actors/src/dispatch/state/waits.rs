//! Finds the hold of a row that is due or claimed, for an operator. It changes nothing.

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::attempt::breaker::BreakerGate;
use crate::dispatch::hold::{Hold, Wait};
use crate::dispatch::inspect::waits::PendingDelivery;
use crate::dispatch::rows::inflight::SinkFlow;
use crate::dispatch::rows::job::gives_way;
use crate::dispatch::rows::targets::SinkTarget;

impl DispatchState {
    /// Returns `None` if the row's attempt is in progress, or about to start.
    pub(in crate::dispatch) fn wait_of(&self, pending: &PendingDelivery) -> Option<Wait> {
        let key = pending.key;
        if self.pull.leases.get(key.row()).is_some() {
            return None;
        }
        let target = self.targets.bind(&pending.source_id, pending.stored_sink()).ok();

        // The rows in flight are attempted even while the store fails.
        if self.inflight.contains(&key) {
            if self.check_ins.as_ref().is_some_and(|check_ins| check_ins.has_job(key)) {
                return Some(Hold::CheckIn.into());
            }
            return self.attempts.wait_of_job(target?, key);
        }

        if self.store_error_logged || !self.writer.is_settled() {
            Some(Hold::DispatchUnavailable.into())
        } else if key.seq > self.args.mark.get() {
            Some(Hold::Unsynced.into())
        } else if self.closed.borrow().contains(&key.tenant) {
            Some(Hold::Erase.into())
        } else {
            self.wait_for_claim(target?, pending)
        }
    }

    /// A backlog fills the limits of the claims because its sink is slow. So the hold of the sink is reported if it has one, since
    /// a higher limit would not help.
    fn wait_for_claim(&self, target: &SinkTarget, pending: &PendingDelivery) -> Option<Wait> {
        let tenant = pending.key.tenant;
        let gives_way = gives_way(&pending.row, pending.row.lane.is_some());
        let pull_queue = target.queue.and_then(|id| self.pull.by_id.get(&id));
        let gate = match pull_queue {
            Some(queue) => queue.governor.breakers.shared.gate(gives_way, Instant::now()),
            None => self.attempts.gate(target, gives_way),
        };
        match gate {
            BreakerGate::Hold(until) => return Some(Wait { hold: Hold::Breaker, until }),
            // A probe of a pull queue needs a consumer too.
            _ if pull_queue.is_some() => return Some(Hold::Consumer.into()),
            BreakerGate::Probe(_) => return Some(Hold::Breaker.into()),
            BreakerGate::Run => {}
        }
        if let Some(wait) = self.attempts.wait_of_sink(target, tenant) {
            return Some(wait);
        }

        let flow = SinkFlow { queue: target.overflows.of_row(gives_way), tenant };
        if !self.has_capacity() {
            Some(Hold::NodeInflight.into())
        } else if self.pull.has_rows(flow) {
            Some(Hold::SinkInflight.into())
        } else {
            self.schedule.unclaimed().waits_for(tenant).then(|| Hold::TenantInflight.into())
        }
    }
}
