//! Lists, replays and deletes dead letters.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::Admin;
use crate::api::ApiError;
use crate::api::dead_letters::{
    DeadLetterEntry, DeadLetterPage, DlqReplayCounts, PurgedDeadLetters, ReplayedDeadLetters,
};
use crate::bulk::{BulkChunk, KeepReason, StepBudget};
use crate::dispatch::dlq::{DeadCursor, DeadEntry, DeadRow, dead_with_rows, sink_of_dead_row};
use crate::dispatch::{ReplayStep, SinkRef, describe_sink};
use crate::model::audit::Entry;
use crate::model::bulk::Selection;
use crate::model::reason::class_name;
use crate::replay::repair_dead_letters;
use crate::sources::SourceSet;
use crate::upkeep::{DlqPurgeStep, Evictor};

const REPLAY_BUDGET: StepBudget = StepBudget::of_steps(20);

/// A purge has a time too, because checking the archive reads indexes from the object store.
const PURGE_BUDGET: StepBudget = StepBudget { steps: 40, time: Duration::from_secs(5) };

impl Admin {
    /// Lists up to `limit` selected dead letters after `after`.
    ///
    /// # Errors
    /// `role_not_enabled` on a node that does not dispatch: an empty list would look like good news.
    pub async fn dlq(
        &self,
        selection: &Selection,
        after: Option<DeadCursor>,
        limit: usize,
    ) -> Result<DeadLetterPage, ApiError> {
        self.must_dispatch()?;
        let sources = self.sources_for(selection)?;
        let (dead, rows) =
            dead_with_rows(&self.store, selection, Some(Arc::clone(&sources)), after, limit)
                .await?;

        let entries = dead.entries.into_iter().zip(rows);
        Ok(DeadLetterPage {
            total: dead.total,
            total_is_partial: dead.is_total_partial,
            entries: entries.map(|(dead, row)| describe_dead_letter(dead, row, &sources)).collect(),
            next_cursor: dead.next.map(|next| next.to_string()),
        })
    }

    /// Fails for a selection of sinks until the sources are loaded, because their sinks would look as if they were gone.
    fn sources_for(&self, selection: &Selection) -> Result<Arc<SourceSet>, ApiError> {
        if selection.has_sinks() { self.sources() } else { Ok(self.sources.table().now()) }
    }

    /// Makes dead letters pending again, oldest first.
    ///
    /// # Errors
    /// `role_not_enabled`. After `dispatch_unavailable` or a store error, repeat the call to replay the rest.
    pub async fn replay(&self, step: ReplayStep) -> Result<ReplayedDeadLetters, ApiError> {
        self.must_dispatch()?;
        if let Some(name) = &step.options.to_sink {
            self.check_target_sink(&step.selection, name)?;
        }

        // Only the first call of a replay repairs corrupt hooks.
        let dry_run = step.is_dry_run;
        if step.cursor.is_none() && !dry_run {
            repair_dead_letters(&self.store, self.archive.archive()).await;
        }

        let BulkChunk { counts, replay_id, next } =
            self.run_steps(step, REPLAY_BUDGET, |step| self.dispatch.replay(step)).await?;
        Ok(ReplayedDeadLetters {
            replay_id: replay_id.map(|id| id.to_string()).unwrap_or_default(),
            replayed: DlqReplayCounts { moved: counts.revived(), skipped: counts.skipped() },
            interactive: Some(counts.kept(KeepReason::Interactive)).filter(|count| *count > 0),
            next_cursor: next.map(|cursor| cursor.to_string()),
            dry_run,
        })
    }

    /// Fails unless the selection has an enabled source that has an enabled, durable sink with this name.
    fn check_target_sink(&self, selection: &Selection, name: &str) -> Result<(), ApiError> {
        let set = self.sources()?;
        let source = selection.source_id.as_ref().and_then(|id| set.sources.get(id));
        let mut sinks = source.into_iter().flat_map(|source| SinkRef::all(source));
        if sinks.any(|to| to.sink.name() == Some(name) && to.sink.is_durable() && to.is_enabled()) {
            return Ok(());
        }
        let why = "must be the name of a sink of the given source that is enabled, and is not a log or redis sink";
        Err(ApiError::invalid_because("to_sink", why))
    }

    /// Deletes the selected dead letters whose hooks are archived, oldest first.
    ///
    /// # Errors
    /// `role_not_enabled`. After `dispatch_unavailable` or a store error, repeat the call.
    pub async fn purge_dlq(&self, step: DlqPurgeStep) -> Result<PurgedDeadLetters, ApiError> {
        self.must_dispatch()?;
        self.sources_for(&step.selection)?;
        let evictor = &Evictor {
            sources: self.sources.table().clone(),
            store: self.store.clone(),
            dispatch: self.dispatch.clone(),
            archive: self.archive.clone(),
        };
        let BulkChunk { counts, next, .. } =
            self.run_steps(step.clone(), PURGE_BUDGET, |step| evictor.step(step)).await?;

        // A step that deletes rows commits its own audit row. This records a purge that found none.
        if step.cursor.is_none() && !step.is_dry_run && counts.changed() == 0 {
            let entry =
                Entry::new("dlq.purge", "dlq").tenant_if(step.selection.tenant_id.as_deref());
            self.audit.record(entry.detail(json!({"count": 0, "bytes": 0}))).await;
        }
        Ok(PurgedDeadLetters {
            deleted: counts.changed(),
            bytes: counts.bytes,
            unarchived: counts.unarchived(),
            more: next.is_some(),
            next_cursor: next.map(|cursor| cursor.to_string()),
            dry_run: step.is_dry_run,
        })
    }
}

fn describe_dead_letter(
    dead: DeadEntry,
    dead_row: DeadRow,
    sources: &SourceSet,
) -> DeadLetterEntry {
    let (index, row, event_type) = dead_row;
    let row = row.as_ref();
    let stored = sink_of_dead_row(index, row);
    let (sink, destination) = describe_sink(sources, &dead.source_id, stored);
    DeadLetterEntry {
        id: dead.id,
        source_id: dead.source_id,
        tenant_id: dead.tenant_id,
        seq: dead.seq.0,
        received_at: dead.received_at_ms,
        dead_lettered_at: dead.dead_lettered_at_ms,
        size: dead.size,
        content_type: dead.content_type.map(|value| String::from_utf8_lossy(&value).into_owned()),
        event_type,
        sink,
        destination,
        attempts: row.map_or(0, |row| row.attempts),
        reason_class: class_name(&dead.reason).to_owned(),
        reason: dead.reason,
        response: row.and_then(|row| row.response()).map(str::to_owned),
    }
}
