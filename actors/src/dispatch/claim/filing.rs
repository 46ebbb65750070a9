//! Files due rows into the queues of their sinks: every row of a pull sink, and the rows of another sink that exceed its share
//! or that its circuit breaker holds.
//!
//! A tenant's due rows are in one index, so a claim reaches a sink's rows only by moving those before them. An *overflow queue*
//! takes them with one change of their keys. Like a [pull queue](crate::model::pull), it is a range of due keys at a time that
//! never comes. Its rows are claimed from there, oldest hook first, as the sink finishes others.

use std::collections::BTreeMap;

use super::ClaimContext;
use super::load::{ClaimResults, LoadedRow, ReadableRow, is_as_committed};
use crate::dispatch::attempt::breaker::AttemptCandidate;
use crate::dispatch::canary;
use crate::dispatch::hold::Hold;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::inflight::{InflightRows, SinkFlow};
use crate::dispatch::rows::job::gives_way;
use crate::dispatch::rows::targets::SinkTarget;
use crate::dispatch::rows::timing::Timing;
use crate::dispatch::rows::undecided::filter_failure;
use crate::dispatch::shares::RowsAndBytes;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::TenantOrd;
use crate::model::ops::Ops;
use crate::model::pull::QueueId;
use crate::model::sink_binding::RowSink;
use crate::ports::KvError;
use crate::store::StoreHandle;

/// Decides which rows of one page are filed instead of claimed.
pub(super) struct PageFiling<'a> {
    context: &'a ClaimContext<'a>,
    inflight: &'a InflightRows,
    /// The amount that each flow may still claim.
    allowances: BTreeMap<SinkFlow, RowsAndBytes>,
    /// The rows of this page that each tenant claims.
    taken: BTreeMap<TenantOrd, usize>,
}

impl<'a> PageFiling<'a> {
    pub(super) const fn new(context: &'a ClaimContext<'a>, inflight: &'a InflightRows) -> Self {
        Self { context, inflight, allowances: BTreeMap::new(), taken: BTreeMap::new() }
    }

    /// The tenants whose sinks have shares.
    pub(super) fn divided_tenants(self) -> Vec<TenantOrd> {
        self.allowances.into_keys().map(|flow| flow.tenant).collect()
    }

    /// Files the rows that overflow, without reading their hooks. Returns the others.
    pub(super) async fn file_unread(
        mut self,
        store: &StoreHandle,
        mut dues: Vec<DueRow>,
        ops: &mut Ops,
        results: &mut ClaimResults,
    ) -> Result<Vec<DueRow>, KvError> {
        // The extra read of the rows is worthwhile only while a sink overflows, and not for rows that come from a queue.
        if !self.context.overflow.has_rows()
            || dues.iter().all(|due| QueueId::of_due(&due.key).is_some())
        {
            return Ok(dues);
        }

        let keys = || dues.iter().map(|due| due.key.row().encode().to_vec()).collect();
        let mut values = store.read_each(Cf::Deliveries, keys).await?.into_iter();
        dues.retain(|due| {
            let value = values.next().flatten();
            let is_filed = value.is_some_and(|value| self.file_stored(due, &value, ops, results));
            !is_filed
        });
        Ok(dues)
    }

    /// Files a row by its stored value alone, if it overflows. Returns whether it did.
    fn file_stored(
        &mut self,
        due: &DueRow,
        value: &[u8],
        ops: &mut Ops,
        results: &mut ClaimResults,
    ) -> bool {
        let Ok(row) = DeliveryRow::decode(value) else { return false };
        let Some(source_id) = &row.source_id else { return false };
        let Some(target) = self.target(due, &row, source_id) else { return false };

        // A pull queue returns a row with an unreadable hook to the claim, which must not file it again. And only the
        // hook shows whether it is interactive, superseded, delayed or still undecided.
        let needs_hook =
            target.has_interactive() || target.is_latest() || target.policy.delay_ms.is_some();
        if target.queue.is_some() || needs_hook || row.is_undecided {
            return false;
        }
        self.file_for(target, due, &row, ops, results)
    }

    /// Files a row if it is for a pull sink or overflows. Returns whether it did.
    pub(super) fn file(
        &mut self,
        loaded: &LoadedRow,
        ops: &mut Ops,
        results: &mut ClaimResults,
    ) -> bool {
        let Some(ReadableRow { due, row, hook }) = loaded.readable() else { return false };
        let Some(target) = self.target(due, row, &hook.source_id) else { return false };
        let sink = target.sink_ref();
        if Timing::of(sink, row, hook) == Timing::Interactive
            || filter_failure(sink, row, hook).is_some()
        {
            return false;
        }
        self.file_for(target, due, row, ops, results)
    }

    fn target(&self, due: &DueRow, row: &DeliveryRow, source_id: &str) -> Option<&'a SinkTarget> {
        self.context.targets.bind(source_id, RowSink::of(due.key.sink, row)).ok().map(AsRef::as_ref)
    }

    fn file_for(
        &mut self,
        target: &SinkTarget,
        due: &DueRow,
        row: &DeliveryRow,
        ops: &mut Ops,
        results: &mut ClaimResults,
    ) -> bool {
        let gives_way = gives_way(row, due.value.kind.is_lane_head());
        let queue = target.queue.unwrap_or(target.overflows.of_row(gives_way));
        let flow = SinkFlow { queue, tenant: due.key.tenant };
        let member = target.member();
        let candidate =
            AttemptCandidate { seq: due.key.seq, attempts: row.attempts, gives_way, member };
        let Some(hold) = self.hold(target, flow, due, candidate) else { return false };

        self.context.attempts.report_hold(target, hold);
        if hold == Hold::Breaker {
            results.parked_replays.extend(row.replay.clone());
        }
        if is_as_committed(row, due.key.at_ms) {
            results.stamp_ms = results.stamp_ms.max(row.at_ms);
        }

        let key = queue.due(due.key.tenant, due.key.row());
        ops.move_due(&due.key, due.value, key.at_ms);
        results.filed.push(key);
        true
    }

    /// Returns the reason for which a row has to wait in the queue of its flow. Otherwise it counts the row as claimed.
    fn hold(
        &mut self,
        target: &SinkTarget,
        flow: SinkFlow,
        due: &DueRow,
        candidate: AttemptCandidate,
    ) -> Option<Hold> {
        let ClaimContext { targets, attempts, queues, .. } = self.context;
        if target.queue.is_some() {
            return Some(Hold::Consumer);
        }

        // A row that comes from the overflow queue was taken within the share, or as a probe.
        if QueueId::of_due(&due.key) == Some(flow.queue) {
            return None;
        }

        if attempts.with_breaker(target, |breaker| breaker.hold(candidate)) == Some(true) {
            return Some(Hold::Breaker);
        }

        // A tenant's only sink needs no share, unless interactive hooks have to pass its backlog.
        let has_overflow = queues.has_rows(flow);
        let needs_share = targets.has_siblings(target) || target.has_interactive();
        if !(has_overflow || needs_share) || canary::NO_SHARES.is_on() {
            return None;
        }

        let taken = self.taken.entry(flow.tenant).or_default();
        let allowance = self.allowances.entry(flow).or_insert_with(|| {
            let is_awaited = false;
            self.context.allowance(self.inflight, target, flow, *taken, is_awaited)
        });

        // A row within the share must still not overtake the rows that have exceeded it.
        if has_overflow || allowance.is_nothing() {
            return Some(Hold::SinkInflight);
        }

        // The row is claimed, and uses part of the share.
        *taken += 1;
        allowance.subtract(due.value.size);
        None
    }
}
