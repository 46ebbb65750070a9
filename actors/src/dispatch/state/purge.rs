//! Runs the steps of a tenant's purge between the other turns of dispatch.

use std::collections::BTreeSet;

use super::DispatchState;
use crate::bulk::{BulkCounts, BulkPage, BulkStages, Decision, run_stages};
use crate::dispatch::operator::purge::{IndexedRow, RowDeletion, select_rows, tenant_id};
use crate::dispatch::rows::outcome::SettledRow;
use crate::dispatch::{PurgeChunk, PurgeCursor, PurgeStep};
use crate::model::bulk::Purgeable;
use crate::model::erase::Erased;
use crate::model::ids::HookId;
use crate::ports::{Event, KvError};
use crate::queue::closed_through;

/// One step of a purge. Every outcome must have been written first.
struct PurgeStages<'a> {
    state: &'a mut DispatchState,
    step: &'a PurgeStep,
}

impl BulkStages for PurgeStages<'_> {
    type Found = IndexedRow;
    type Cursor = PurgeCursor;
    type Error = KvError;

    async fn select(&mut self) -> Result<BulkPage<IndexedRow, PurgeCursor>, KvError> {
        let DispatchState { writer, args, clock, .. } = &*self.state;
        let sources = args.sources.now();
        select_rows(writer.store(), sources, self.step, args.mark.get(), clock.now_ms()).await
    }

    fn decide(&self, found: &IndexedRow) -> Decision {
        found.decide()
    }

    /// After an error, claims that were dropped from memory but are still stored become due again when dispatch resynchronizes
    /// with the store.
    async fn apply(
        &mut self,
        decided: Vec<(Decision, IndexedRow)>,
        counts: &mut BulkCounts,
    ) -> Result<(), KvError> {
        let Self { state, step } = self;
        let rows: Vec<IndexedRow> = decided.into_iter().map(|(_, row)| row).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let store = state.writer.store();
        let mut deletion = RowDeletion::build(store, step.options.tenant, &rows).await?;

        // An erase deletes the history too.
        let tenant_id = tenant_id(store, step.options.tenant)?;
        if store.keeps_history && closed_through(store, &tenant_id)? != Some(Erased::EVERYTHING) {
            deletion.record_ends(store, state.clock.shown_ms(state.clock.now_ms())).await?;
        }

        // Drop the claims before the write, so that no result of theirs is settled from here on.
        state.drop_claims(&rows);
        let RowDeletion { ops, obligations, lanes, .. } = deletion;
        let entries = vec![step.entry(&tenant_id, counts)];
        state.writer.commit_or_apply(state.audit.as_ref(), ops.finish(), entries).await?;
        obligations.recheck(&mut state.writer).await;
        state.lanes.queue_check(lanes);
        Ok(())
    }
}

impl DispatchState {
    /// Removes a chunk of a tenant's rows.
    pub(in crate::dispatch) async fn purge(
        &mut self,
        step: &PurgeStep,
    ) -> Result<PurgeChunk, KvError> {
        // Every claimed row is then either queued or being attempted.
        self.write_outcomes().await?;
        if !step.is_dry_run {
            self.claims.recent.clear();
            // Only an erase closes a tenant.
            self.health.erase(&self.closed.borrow());
        }

        let result = run_stages(&mut PurgeStages { state: self, step }, step.is_dry_run).await;
        let chunk = result.inspect_err(|_| self.pull.is_loaded = false)?;
        if !step.is_dry_run {
            self.follow_purge(step, &chunk);
        }
        Ok(chunk)
    }

    /// See [`DispatchMsg::Withdraw`](crate::dispatch::DispatchMsg::Withdraw).
    pub(in crate::dispatch) async fn withdraw(
        &mut self,
        hooks: &BTreeSet<HookId>,
    ) -> Result<(), KvError> {
        let queued = self.attempts.take_queued(&self.inflight.claims_of(hooks));
        self.outcomes.extend(queued.into_iter().map(SettledRow::of_erased));

        // An outcome that is still buffered would bring its response back.
        let written = self.write_outcomes().await;
        self.health.erase_hooks(hooks);
        written
    }

    fn drop_claims(&mut self, rows: &[IndexedRow]) {
        let mut keys = BTreeSet::new();
        for row in rows {
            if let IndexedRow::Claimed(claimed) = row {
                keys.insert(claimed.key());
                self.inflight.remove(claimed);
                self.pull.leases.remove(claimed.row());
            }
        }
        self.attempts.take_queued(&keys);
    }

    /// Adapts the schedule and the pull queues to the deleted rows, and reports them.
    fn follow_purge(&mut self, step: &PurgeStep, chunk: &PurgeChunk) {
        // A purged lease never ends, and it may have been a probe.
        if chunk.counts.deleted(Purgeable::Inflight) > 0 && self.pull.breakers_open > 0 {
            for queue in self.pull.by_id.values_mut() {
                queue.governor.breakers.shared.abandon_probes();
            }
        }

        self.schedule.rows_purged(chunk.next.is_none());
        if chunk.next.is_none() {
            self.pull.purged(step.options.tenant);
        }
        // The purge may have left a lane to advance.
        if self.lanes.has_more() {
            self.schedule.request_scan();
        }

        for state in Purgeable::ALL {
            let rows = chunk.counts.deleted(state);
            if rows > 0 {
                self.args.events.emit(&Event::Purged { state: state.as_str(), rows });
            }
        }
    }
}
