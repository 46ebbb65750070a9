//! Pauses and resumes sinks, and closes their circuit breakers.

use std::sync::Arc;

use serde_json::json;

use super::DispatchState;
use crate::dispatch::operator::retry::SelectedSinks;
use crate::dispatch::rows::pauses::Pauses;
use crate::dispatch::rows::sink_ref::SinkSelection;
use crate::dispatch::rows::stored::RowCursor;
use crate::dispatch::rows::targets::SinkTarget;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::bulk::Selection;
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

        let action = if is_paused { "sinks.pause" } else { "sinks.resume" };
        let entry = if key.source_id == PauseKey::DESTINATIONS {
            Entry::new(action, "destinations").detail(json!({"destination_name": key.sink_id}))
        } else {
            self.sinks_entry(action, &Selection::of_sink(key.source_id, key.sink_id))
        };
        self.writer.commit_or_apply(self.audit.as_ref(), batch, vec![entry]).await?;
        if !is_paused {
            let resumed = self.targets.all().filter(|target| sinks.has(target.sink_ref()));
            self.reset_breakers(&resumed.cloned().collect::<Vec<_>>());
        }
        self.adopt_pauses(pauses);
        Ok(())
    }

    /// Parks the queued rows of paused sinks, and restarts the walk for resumed ones. Attempts in progress finish.
    pub(super) fn adopt_pauses(&mut self, pauses: Pauses) {
        // A sink may have left a paused destination while the node was down.
        let needs_walk = pauses.has_resuming() || pauses.paused_destinations().next().is_some();
        self.resuming = if needs_walk { ResumeWalk::From(None) } else { ResumeWalk::Nothing };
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

        let (next, batch) = self.make_retries_due(SelectedSinks::Resumed, cursor).await?;
        self.writer.apply(batch).await?;
        if let Some(next) = next {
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
    pub(super) async fn write_outcomes(&mut self) -> Result<(), KvError> {
        self.require_resync().await?;
        self.flush().await
    }

    fn selected_targets(&self, selection: &Selection) -> Vec<Arc<SinkTarget>> {
        let of_source = self.targets.of_source(selection.source_id.as_deref().unwrap_or_default());
        of_source.iter().filter(|target| target.sink_ref().is_in(selection)).cloned().collect()
    }

    /// The number of the selected sinks whose circuit breaker is open.
    pub(super) fn open_breakers(&self, selection: &Selection) -> u64 {
        let targets = self.selected_targets(selection);
        targets.iter().filter(|target| self.governor_of(target).is_open).count() as u64
    }

    pub(super) fn close_breakers(&mut self, selection: &Selection) {
        self.reset_breakers(&self.selected_targets(selection));
    }

    fn reset_breakers(&mut self, targets: &[Arc<SinkTarget>]) {
        for target in targets {
            if !self.attempts.reset(target) {
                self.close_pull_breaker(target);
            }
        }

        // The rows that have waited for those breakers can move again.
        self.pull.wake_all();
        self.schedule.request_scan();
    }

    /// The audit entry of an action on the sinks of one source.
    pub(super) fn sinks_entry(&self, action: &'static str, selection: &Selection) -> Entry {
        let source_id = selection.source_id.as_deref().unwrap_or_default();
        let set = self.args.sources.now();
        let owner = set.sources.get(source_id).map(|source| &source.tenant);
        Entry::new(action, source_id)
            .tenant_if(owner)
            .detail(json!({"sink": selection.sinks.first()}))
    }
}
