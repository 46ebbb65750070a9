//! Claims the rows that [`Overflow`](crate::dispatch::overflow::Overflow) lets out of the overflow queues.

use std::sync::Arc;

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::attempt::breaker::{BreakerGate, CircuitBreaker, ProbeChoice};
use crate::dispatch::claim::{ClaimContext, ClaimReport};
use crate::dispatch::overflow::probes::ProbedFlows;
use crate::dispatch::pull::visible::TakenRows;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::inflight::SinkFlow;
use crate::dispatch::rows::targets::SinkTarget;
use crate::dispatch::shares::RowsAndBytes;
use crate::model::keys::DueKey;
use crate::model::ops::Ops;
use crate::model::pull::QueueId;
use crate::ports::KvError;

impl DispatchState {
    /// Records a row that a claim has filed.
    pub(super) fn record_filed(&mut self, key: DueKey, now_ms: u64) {
        let Some(queue) = QueueId::of_due(&key) else { return };
        if self.overflow.target(queue).is_some() {
            self.overflow.filed(SinkFlow { queue, tenant: key.tenant }, now_ms);
            self.pull.add(key);
        } else {
            self.pull.filed(key);
            self.add_to_early_expiry(queue);
        }
    }

    /// Claims a page for each flow that has room. Returns whether more can be claimed immediately.
    pub(super) async fn refill(&mut self) -> Result<bool, KvError> {
        self.overflow.wake(self.inflight.take_freed());

        let mut has_more = false;
        for flow in self.overflow.take_turns(&self.pull, Instant::now(), self.clock.now_ms()) {
            let Some(target) = self.overflow.target(flow.queue) else { continue };
            let may_claim = self.pull.has_rows(flow)
                && !self.targets.is_held(target)
                && !self.closed.borrow().contains(&flow.tenant);
            if !may_claim {
                continue;
            }

            let target = Arc::clone(target);
            match self.overflow.pass_gate(&self.attempts, &target, flow.queue) {
                BreakerGate::Run => has_more |= self.refill_flow(flow, &target).await?,
                BreakerGate::Probe(choice) => has_more |= self.claim_probe(&target, choice).await?,
                BreakerGate::Hold(_) => {}
            }
        }
        Ok(has_more)
    }

    /// Claims as many rows from a flow's overflow queue as its share allows. Returns whether it claimed and has more.
    async fn refill_flow(&mut self, flow: SinkFlow, target: &SinkTarget) -> Result<bool, KvError> {
        let share = self.share_of_flow(flow, target);
        if share.is_nothing() {
            if self.inflight.of_flow(flow).rows == 0 {
                self.overflow.starve(flow);
            }
            return Ok(false);
        }

        let Some(visible) = self.pull.visible.get_mut(&flow.queue) else { return Ok(false) };
        let max = RowsAndBytes { rows: share.rows.min(self.args.config.batch), ..share };
        let taken = visible.take_of(self.writer.store(), max, vec![flow.tenant]).await?;
        self.claim_taken(flow, taken).await?;

        self.overflow.wake([flow]);
        Ok(self.pull.has_rows(flow))
    }

    fn share_of_flow(&self, flow: SinkFlow, target: &SinkTarget) -> RowsAndBytes {
        let Self { args, targets, rules, attempts, pull: queues, overflow, .. } = self;
        let (now_ms, mark) = (self.clock.now_ms(), args.mark.get());
        let context = ClaimContext {
            config: &args.config,
            targets,
            rules,
            attempts,
            queues,
            overflow,
            now_ms,
            mark,
        };
        let is_awaited = self.schedule.unclaimed().is_at_share(flow.tenant);
        context.allowance(&self.inflight, target, flow, 0, is_awaited)
    }

    /// Claims the held row that the circuit breaker has chosen. Returns whether the sink's flows need another turn.
    async fn claim_probe(
        &mut self,
        target: &SinkTarget,
        choice: ProbeChoice,
    ) -> Result<bool, KvError> {
        if !self.has_capacity() {
            return Ok(false);
        }

        let closed = self.closed.borrow().clone();
        let probed = self.overflow.probed_queues(target, &self.targets, &self.attempts);
        let flows = ProbedFlows::next_of(probed, &mut self.pull, &closed);
        let Some(due) = flows.choose(choice, &self.pull, self.writer.store()).await? else {
            self.forget_empty(flows).await?;
            return Ok(false);
        };

        // Only the hook that has just failed is waiting. The next turn of its flow sets the timer of the next probe.
        if matches!(choice, ProbeChoice::InTurn { except, .. } if except == Some(due.key.seq)) {
            self.attempts.with_breaker(target, CircuitBreaker::skip_turn);
            self.overflow.wake(flows.0);
            return Ok(true);
        }

        let Some(queue) = QueueId::of_due(&due.key) else { return Ok(false) };
        let Some(rows) = self.pull.visible.get_mut(&queue) else { return Ok(false) };
        let taken = rows.take_peeked(due);
        self.claim_taken(SinkFlow { queue, tenant: due.key.tenant }, taken).await?;
        Ok(false)
    }

    /// Forgets flows that have no row in the store, as after a purge. A take that finds nothing does that.
    async fn forget_empty(&mut self, ProbedFlows(flows): ProbedFlows) -> Result<(), KvError> {
        for flow in flows {
            let Some(rows) = self.pull.visible.get_mut(&flow.queue) else { continue };
            rows.rescan(flow.tenant);
            let one = RowsAndBytes { rows: 1, bytes: usize::MAX };
            let taken = rows.take_of(self.writer.store(), one, vec![flow.tenant]).await?;
            self.claim_taken(flow, taken).await?;
        }
        Ok(())
    }

    /// Claims rows that have left a flow's list, and forgets the flow if they were its last.
    async fn claim_taken(&mut self, flow: SinkFlow, taken: TakenRows) -> Result<(), KvError> {
        let TakenRows { dues, tenants } = taken;
        let mut unmark = Ops::default();
        self.drop_empty(flow.queue, &tenants, &mut unmark);
        if let Some(last) = dues.last()
            && let Some(row) = self.read_row(last.key.row())?
        {
            self.overflow.row_left(flow.queue, row.at_ms, self.clock.now_ms());
        }

        self.claim_from_overflow(dues).await?;

        // The marker goes after its rows, unless the claim has filed one there again.
        if !unmark.is_empty() && !self.pull.has_rows(flow) {
            self.writer.apply(unmark.finish()).await?;
        }
        self.overflow.drop_if_empty(flow.queue, &mut self.pull);
        Ok(())
    }

    async fn claim_from_overflow(&mut self, dues: Vec<DueRow>) -> Result<(), KvError> {
        let Self {
            args,
            targets,
            rules,
            attempts,
            pull: queues,
            overflow,
            claims,
            writer,
            inflight,
            ..
        } = self;
        let (now_ms, mark) = (self.clock.now_ms(), args.mark.get());
        let context = ClaimContext {
            config: &args.config,
            targets,
            rules,
            attempts,
            queues,
            overflow,
            now_ms,
            mark,
        };

        // The report has what was claimed before an error, so it is adopted in either case.
        let mut report = ClaimReport::default();
        let claimed = claims.claim_taken(dues, &context, writer, inflight, &mut report).await;
        if let Some(next_ms) = report.next_ms {
            self.schedule.claim_by(next_ms);
        }
        self.adopt_claim(report, now_ms);
        claimed
    }
}
