//! Postpones the loaded rows whose sinks have a [delay](crate::dispatch::rows::delay).

use super::load::{ClaimResults, LoadedRow, ReadableRow, RowClaimer, is_as_committed};
use crate::dispatch::rows::delay::{BothClocks, delay_left_ms, delayed_by};
use crate::dispatch::rows::timing::Timing;
use crate::model::cf::Cf;
use crate::model::ops::Ops;
use crate::model::sink_binding::RowSink;

impl RowClaimer<'_> {
    fn now(&self) -> BothClocks {
        self.rules.both_clocks(self.attempts.steady_ms())
    }

    /// Returns the time for which a row must still be delayed, or `None` if its sink has no delay or that has ended.
    pub(super) fn delay_left_ms(&self, loaded: &LoadedRow) -> Option<u64> {
        if !self.targets.has_delay() {
            return None;
        }
        let ReadableRow { due, row, hook } = loaded.readable()?;
        let target = self.targets.bind(&hook.source_id, RowSink::of(due.key.sink, row)).ok()?;
        let delay_ms = target.policy.delay_ms?;

        // The provider of an interactive hook does not wait that long.
        if Timing::of(target.sink_ref(), row, hook) != Timing::Event {
            return None;
        }
        delay_left_ms(delay_ms, row, hook.received_at_ms, self.now())
    }

    /// Moves a row's due time. The row is not claimed, and keeps its state and its place in its lane.
    pub(super) fn delay(
        &self,
        loaded: &LoadedRow,
        left_ms: u64,
        ops: &mut Ops,
        results: &mut ClaimResults,
    ) {
        let Some(ReadableRow { due, row, .. }) = loaded.readable() else { return };
        if is_as_committed(row, due.key.at_ms) {
            results.stamp_ms = results.stamp_ms.max(row.at_ms);
        }

        let row = delayed_by(row.clone(), left_ms, self.now());
        ops.move_due(&due.key, due.value, row.at_ms);
        ops.batch_mut().put(
            Cf::Deliveries,
            &due.key.row().encode(),
            &row.encode(self.rules.version),
        );
        results.parked_until_ms.push(row.at_ms);
    }
}
