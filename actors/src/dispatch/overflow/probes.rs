//! Chooses the row that probes a sink during an outage, among those that wait in its overflow queues.

use std::collections::BTreeSet;

use super::{Overflow, gate_of_queue};
use crate::dispatch::attempt::breaker::{BreakerGate, ProbeChoice};
use crate::dispatch::attempt::runner::AttemptRunner;
use crate::dispatch::pull::queues::StoredQueues;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::inflight::SinkFlow;
use crate::dispatch::rows::targets::{SinkTarget, SinkTargets};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::pull::QueueId;
use crate::ports::{Direction, KvError};
use crate::store::StoreHandle;

/// The tenants among whose rows a probe is chosen.
pub(crate) const PROBED_TENANTS: usize = 16;

/// A seq after that of every hook.
const END: Seq = Seq(u64::MAX);

impl Overflow {
    /// Returns the held queues among whose rows a probe for this sink is chosen. If its destination is down, they include some
    /// of the other members, and successive calls return all of those. Otherwise one poison hook could get every probe.
    pub(crate) fn probed_queues(
        &mut self,
        target: &SinkTarget,
        targets: &SinkTargets,
        attempts: &AttemptRunner,
    ) -> BTreeSet<QueueId> {
        let own = target.overflows.both().into_iter();
        let mut probed: BTreeSet<_> = own
            .filter(|queue| gate_of_queue(attempts, target, *queue) != BreakerGate::Run)
            .collect();

        if attempts.is_destination_down(target) {
            let is_member = |queue: &&QueueId| {
                self.target(**queue).is_some_and(|other| {
                    other.limits_key == target.limits_key && !targets.is_held(other)
                })
            };
            let waiting: Vec<_> = self.due_since_ms.keys().filter(is_member).collect();
            let first = self.probed_queues % waiting.len().max(1);
            probed.extend(waiting.into_iter().cycle().skip(first).take(PROBED_TENANTS));
            self.probed_queues = first + PROBED_TENANTS;
        }
        probed
    }
}

/// The flows among whose rows one probe is chosen.
pub(crate) struct ProbedFlows(pub(crate) Vec<SinkFlow>);

impl ProbedFlows {
    /// Returns some of the flows of the `probed` queues. Successive calls return all that are not `closed`.
    pub(crate) fn next_of(
        probed: BTreeSet<QueueId>,
        queues: &mut StoredQueues,
        closed: &BTreeSet<TenantOrd>,
    ) -> Self {
        let mut flows = Vec::new();
        for queue in probed {
            if let Some(rows) = queues.visible.get_mut(&queue) {
                let tenants = rows.probed_tenants(PROBED_TENANTS, closed);
                flows.extend(tenants.into_iter().map(|tenant| SinkFlow { queue, tenant }));
            }
        }
        Self(flows)
    }

    /// Returns the row that the circuit breaker asks for, or `None` if the store has no row of these flows.
    pub(crate) async fn choose(
        &self,
        choice: ProbeChoice,
        queues: &StoredQueues,
        store: &StoreHandle,
    ) -> Result<Option<DueRow>, KvError> {
        if let ProbeChoice::InTurn { before, except } = choice {
            for end in [before, END] {
                let rows = self.peek(queues, store, Direction::Reverse, end).await?.into_iter();
                let others = rows.filter(|due| Some(due.key.seq) != except);
                if let Some(newest) = others.max_by_key(|due| due.key.seq) {
                    return Ok(Some(newest));
                }
            }
        }

        let rows = self.peek(queues, store, Direction::Forward, END).await?;
        Ok(rows.into_iter().min_by_key(|due| due.key.seq))
    }

    async fn peek(
        &self,
        queues: &StoredQueues,
        store: &StoreHandle,
        direction: Direction,
        end: Seq,
    ) -> Result<Vec<DueRow>, KvError> {
        let mut found = Vec::new();
        for flow in &self.0 {
            if let Some(rows) = queues.visible.get(&flow.queue) {
                found.extend(rows.peek(store, flow.tenant, direction, end).await?);
            }
        }
        Ok(found)
    }
}
