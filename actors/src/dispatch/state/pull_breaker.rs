//! The circuit breaker and the throttle of a pull queue. They follow the rules of an HTTP sink, for the attempts that a consumer reports.

use std::cmp::Reverse;

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::attempt::breaker::{BreakerGate, BreakerPolicy, ObservedAttempt, SinkSignal};
use crate::dispatch::attempt::governor::SinkLoad;
use crate::dispatch::overflow::probes::PROBED_TENANTS;
use crate::dispatch::pull::leases::PullLease;
use crate::dispatch::pull::visible::{QueueRows, TakenRows};
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::failure::{FailureKind, RetryPlan};
use crate::dispatch::rows::stored::decode_row;
use crate::dispatch::rows::targets::SinkTarget;
use crate::model::cf::Cf;
use crate::model::pull::QueueId;
use crate::ports::KvError;

impl DispatchState {
    /// Returns the row that may probe the worker now and is most likely to succeed: of those with the fewest failures, the newest.
    pub(super) async fn take_probe(
        &self,
        id: QueueId,
        max_failures: u32,
    ) -> Result<TakenRows, KvError> {
        let now = Instant::now();
        let (Some(queue), Some(visible)) = (self.pull.by_id.get(&id), self.pull.visible.get(&id))
        else {
            return Ok(TakenRows::default());
        };

        // Read nothing while no row may start.
        let may_run = |gives_way| {
            !matches!(queue.governor.breakers.shared.gate(gives_way, now), BreakerGate::Hold(_))
        };
        if !may_run(false) && !may_run(true) {
            return Ok(TakenRows::default());
        }

        let dues = self.newest_rows(visible).await?;
        let keys = || dues.iter().map(|due| due.key.row().encode().to_vec()).collect();
        let rows = self.writer.store().read_each(Cf::Deliveries, keys).await?;
        let candidates = dues.iter().zip(rows).map(|(due, row)| {
            let attempts = row.map_or(0, |row| decode_row(&row).attempts);
            (due, PullLease::candidate_of(due.key.seq, attempts))
        });

        let best = candidates
            .filter(|(_, candidate)| {
                candidate.attempts <= max_failures && may_run(candidate.gives_way)
            })
            .min_by_key(|(_, candidate)| (candidate.attempts, Reverse(candidate.seq)));
        Ok(match best {
            Some((due, _)) => TakenRows { dues: vec![*due], tenants: vec![due.key.tenant] },
            None => TakenRows::default(),
        })
    }

    /// Returns the newest rows of the first [`PROBED_TENANTS`] tenants that have any and are not closed.
    async fn newest_rows(&self, visible: &QueueRows) -> Result<Vec<DueRow>, KvError> {
        let closed = self.closed.borrow().clone();
        let tenants: Vec<_> = visible.tenants().filter(|tenant| !closed.contains(tenant)).collect();

        let mut by_tenant = Vec::new();
        for tenant in tenants {
            if by_tenant.len() == PROBED_TENANTS {
                break;
            }
            let newest = visible.newest(self.writer.store(), tenant).await?;
            if !newest.is_empty() {
                by_tenant.push(newest);
            }
        }
        Ok(by_tenant.concat())
    }

    /// Records the end of a lease, which the caller has removed from the leases.
    pub(super) fn observe_lease(&mut self, lease: &PullLease, signal: SinkSignal) -> RetryPlan {
        self.pull.awake.insert(lease.queue);
        let Some(queue) = self.pull.by_id.get_mut(&lease.queue) else { return RetryPlan::Backoff };

        // Each consumer can have its own worker, so one that is down must not stop the queue immediately.
        let signal = match signal {
            SinkSignal::Failed(kind) if kind.is_of_sink() => {
                SinkSignal::Failed(FailureKind::Unknown)
            }
            SinkSignal::Failed(_)
            | SinkSignal::Ok
            | SinkSignal::Permanent
            | SinkSignal::Throttled(_)
            | SinkSignal::TenantThrottled
            | SinkSignal::NotSent => signal,
        };
        let observed =
            ObservedAttempt { candidate: lease.candidate(), signal, mark: self.args.mark.get() };
        let policy = BreakerPolicy::new(&self.args.config);
        let load = SinkLoad {
            concurrent: self.pull.leases.count(lease.queue) + 1,
            slots: self.args.config.concurrency,
        };
        let took = lease.began.elapsed();
        let changes =
            queue.governor.end(lease.begun, took, observed, load, &policy, Instant::now());

        self.attempts.report(&queue.target, changes);
        if changes.breaker.transition.is_some() {
            self.pull.count_breakers();
        }
        changes.breaker.plan
    }

    /// Returns whether the sink is pulled, and its breaker was open.
    pub(super) fn close_pull_breaker(&mut self, target: &SinkTarget) -> bool {
        let queue = target.queue.and_then(|id| self.pull.by_id.get_mut(&id));
        let Some(queue) = queue else { return false };
        let changes = queue.governor.reset(None, Instant::now());
        self.attempts.report(target, changes);
        self.pull.count_breakers();
        changes.breaker.transition.is_some()
    }
}
