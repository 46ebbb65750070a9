//! Runs an operator's requests for sinks: retry, pause and resume.

use std::sync::Arc;

use serde_json::json;

use super::DispatchState;
use crate::dispatch::operator::end_delay::DelayEnder;
use crate::dispatch::operator::retry::{
    RetryChunk, RetryFinder, RetryStep, SelectedSinks, SinkSelection, WaitingRow,
};
use crate::dispatch::rows::pauses::Pauses;
use crate::dispatch::rows::stored::RowCursor;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::Seq;
use crate::model::ops::Ops;
use crate::model::pause::PauseKey;
use crate::ports::KvError;

/// The walk that makes the rows of resumed sinks due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResumeWalk {
    Nothing,
    /// `None` before the first chunk.
    From(Option<RowCursor>),
}

impl DispatchState {
    /// Makes a chunk of waiting rows due now.
    pub(in crate::dispatch) async fn retry(
        &mut self,
        step: RetryStep,
    ) -> Result<RetryChunk, KvError> {
        self.write_outcomes().await?;
        self.adopt_sources();
        let RetryStep { sinks, hook, cursor } = step;
        let is_first_chunk = cursor.is_none();
        let breakers_closed = if is_first_chunk { self.close_breakers(&sinks) } else { 0 };

        let entry = self.audit_entry("deliveries.retry", &sinks);
        let delays_ended = match hook {
            Some(seq) => self.end_delays(seq, &sinks).await?,
            None => 0,
        };
        let cursor = cursor.or(hook.map(RowCursor::of_hook));
        let (mut chunk, batch) =
            self.make_retries_due(SelectedSinks::Requested(sinks), cursor).await?;
        chunk.made_due += delays_ended;

        // The audit trail gets the first chunk, and each later one that changes rows.
        let mut entries = Vec::new();
        if is_first_chunk || chunk.made_due > 0 {
            entries.push(entry.detail(json!({
                "hook_seq": hook.map(|seq| seq.0),
                "made_due": chunk.made_due,
                "breakers_closed": breakers_closed,
            })));
        }
        self.writer.commit_or_apply(self.audit.as_ref(), batch, entries).await?;
        Ok(RetryChunk { breakers_closed, ..chunk })
    }

    /// Ends the delays of a hook's rows, and returns their number. A retry of many hooks leaves delays alone, because it follows
    /// the repair of a worker, and the newest hooks must still not outrun what they wait for.
    async fn end_delays(&mut self, seq: Seq, sinks: &SinkSelection) -> Result<u64, KvError> {
        // A fence finds the due keys of an unsynced hook through its rows, and does not wait for this actor.
        if seq > self.args.mark.get() {
            return Ok(0);
        }
        let now = self.rules.both_clocks(self.clock.now_ms());
        let ender = DelayEnder {
            seq,
            sinks: sinks.clone(),
            sources: self.args.sources.now(),
            pauses: Arc::clone(&self.targets.pauses),
            now,
            version: self.rules.version,
        };
        let Some(ended) = self.writer.store().read_live(move |store| ender.end(store)).await?
        else {
            return Ok(0);
        };

        // Record this before the write: a write that fails may still have been applied. The copies of new rows are now outdated.
        self.claims.recent.clear();
        self.record_due_now([ended.tenant].into(), now.steady_ms);
        self.writer.apply(ended.ops.finish()).await?;
        Ok(ended.rows)
    }

    /// Pauses or resumes sinks.
    pub(in crate::dispatch) async fn set_paused(
        &mut self,
        sinks: &SinkSelection,
        is_paused: bool,
    ) -> Result<(), KvError> {
        self.write_outcomes().await?;
        self.adopt_sources();
        self.store_lineages().await?;

        // Change a copy, which takes effect only after the write.
        let key = PauseKey { source_id: &sinks.source_id, sink_id: &sinks.sink_id };
        let mut pauses = Pauses::clone(&self.targets.pauses);
        let mut batch = Batch::default();
        if is_paused {
            pauses.pause(key, self.clock.shown_ms(self.clock.now_ms()), &mut batch);
        } else {
            pauses.resume(key, self.targets.source(key.source_id), &mut batch);
        }
        if batch.is_empty() {
            return Ok(());
        }

        let entry = self.audit_entry(if is_paused { "sinks.pause" } else { "sinks.resume" }, sinks);
        self.writer.commit_or_apply(self.audit.as_ref(), batch, vec![entry]).await?;
        if !is_paused {
            self.close_breakers(sinks);
        }
        self.adopt_pauses(pauses);
        Ok(())
    }

    /// Parks the queued rows of paused sinks, and restarts the walk for resumed ones. Attempts in progress finish.
    pub(super) fn adopt_pauses(&mut self, pauses: Pauses) {
        self.resuming =
            if pauses.has_resuming() { ResumeWalk::From(None) } else { ResumeWalk::Nothing };
        self.targets.pauses = Arc::new(pauses);
        self.rebind_paused();
        self.pull.wake_all();
    }

    /// Makes a chunk of the rows of resumed sinks due, and deletes their pauses after the last chunk.
    pub(super) async fn continue_resuming(&mut self) -> Result<(), KvError> {
        let ResumeWalk::From(cursor) = self.resuming else { return Ok(()) };
        // Buffered outcomes may park rows for the pause, and the walk has to find those in the store.
        if cursor.is_none() {
            self.flush().await?;
        }

        let (chunk, batch) = self.make_retries_due(SelectedSinks::Resumed, cursor).await?;
        self.writer.apply(batch).await?;
        if let Some(next) = chunk.next {
            self.resuming = ResumeWalk::From(Some(next));
            return Ok(());
        }

        self.store_lineages().await?;
        let mut pauses = Pauses::clone(&self.targets.pauses);
        let mut batch = Batch::default();
        pauses.remove_resuming(&mut batch);
        self.writer.apply(batch).await?;
        self.targets.pauses = Arc::new(pauses);
        self.resuming = ResumeWalk::Nothing;
        Ok(())
    }

    /// Writes all outcomes, so that the store has the due time of every row that is not being attempted or queued.
    async fn write_outcomes(&mut self) -> Result<(), KvError> {
        self.require_resync().await?;
        self.flush().await
    }

    /// Returns the number of breakers that were open.
    fn close_breakers(&mut self, sinks: &SinkSelection) -> u64 {
        let targets = self.targets.of_source(&sinks.source_id).iter();
        let selected = targets.filter(|target| target.sink_ref().matches(&sinks.sink_id));
        let selected: Vec<_> = selected.map(Arc::clone).collect();
        let mut closed = 0;
        for target in &selected {
            if self.attempts.reset(target) || self.close_pull_breaker(target) {
                closed += 1;
            }
        }

        // The rows that have waited for those breakers can move again.
        self.pull.wake_all();
        self.schedule.request_scan();
        closed
    }

    fn audit_entry(&self, action: &'static str, sinks: &SinkSelection) -> Entry {
        let set = self.args.sources.now();
        let owner = set.sources.get(&sinks.source_id).map(|source| &source.tenant);
        let sink = Some(&sinks.sink_id).filter(|id| !id.is_empty());
        Entry::new(action, &sinks.source_id).tenant_if(owner).detail(json!({"sink": sink}))
    }

    /// Returns the batch that makes a chunk of the rows that wait for a retry due now. The caller writes it.
    pub(super) async fn make_retries_due(
        &mut self,
        sinks: SelectedSinks,
        cursor: Option<RowCursor>,
    ) -> Result<(RetryChunk, Batch), KvError> {
        let is_early_run = sinks.run_early();
        let (found, chunk) = self.waiting_for_retry(sinks, cursor).await?;
        let tenants = found.iter().map(|waiting| waiting.due.key.tenant).collect();

        let now_ms = self.clock.now_ms();
        let mut ops = Ops::default();
        for WaitingRow { due, row } in found {
            ops.move_due(&due.key, due.value, now_ms);
            if is_early_run {
                let row = DeliveryRow { regular_run_ms: Some(due.key.at_ms), ..row }
                    .encode(self.rules.version);
                ops.batch_mut().put(Cf::Deliveries, &due.key.row().encode(), &row);
            }
        }

        // Record this before the write: a write that fails may still have been applied.
        self.record_due_now(tenants, now_ms);
        Ok((chunk, ops.finish()))
    }

    /// Returns a chunk of the rows that wait for a retry.
    pub(super) async fn waiting_for_retry(
        &self,
        sinks: SelectedSinks,
        cursor: Option<RowCursor>,
    ) -> Result<(Vec<WaitingRow>, RetryChunk), KvError> {
        let finder = RetryFinder {
            sinks,
            now_ms: self.clock.now_ms(),
            pauses: Arc::clone(&self.targets.pauses),
            sources: Arc::clone(self.targets.set()),
        };
        self.writer.store().read_live(move |store| finder.find(store, cursor)).await
    }
}
