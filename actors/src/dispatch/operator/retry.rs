//! Selects the waiting rows that a retry request, a resume or the removal of a sink makes due now, and decides for each.
//!
//! The walk is in seq order. In order of due time it would meet a row again after that row has failed, and use up its
//! attempts.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::end_delay::{DelayFinder, DelayedRow};
use crate::bulk::{BulkChunk, BulkOptions, BulkPage, BulkStep, Decision, KeepReason};
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::outcome::SINK_PAUSED;
use crate::dispatch::rows::pauses::Pauses;
use crate::dispatch::rows::sink_ref::{SinkRef, is_of_removed_sink};
use crate::dispatch::rows::stored::{RowCursor, next_seq, read_hook, source_of, tenant_of};
use crate::model::bulk::{Action, Place, Selection};
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{DeliveryKey, DueKey, DueValue};
use crate::model::sink_binding::RowSink;
use crate::ports::{KvError, Moment};
use crate::sources::SourceSet;

/// The size of the hooks after which a chunk ends early, in bytes. A hook is read only to learn its tenant.
const CHUNK_HOOK_BYTES: u64 = 16 << 20;

/// Its selection needs a source. The first step closes the circuit breakers of the selected sinks.
pub type RetryStep = BulkStep<RetryOptions>;
pub type RetryChunk = BulkChunk<RowCursor>;

#[derive(Clone, Debug, Default)]
pub struct RetryOptions {
    /// Only the rows of this hook, whose delays end too. A retry of many hooks leaves delays alone, because it follows the repair
    /// of a worker, and the newest hooks must still not outrun what they wait for.
    pub hook: Option<Seq>,
}

impl BulkOptions for RetryOptions {
    const PLACE: Place = Place::Queue;
    const ACTION: Action = Action::Retry;
    type Cursor = RowCursor;
}

/// The sinks whose rows become due.
#[derive(Clone)]
pub(crate) enum SelectedSinks {
    Requested(Selection),
    /// A sink that works again. Its rows that wait for a slow repeat get their early run, unless they have had it.
    Recovered(Selection),
    /// Those whose pauses have ended, or that have left a paused destination.
    Resumed,
    /// Those that no longer exist. Their claim makes the rows dead letters.
    Removed,
    /// These queues, by source id and sink id, also if they are paused.
    Expiring(BTreeSet<(String, String)>),
}

impl SelectedSinks {
    /// Whether the rows get an additional attempt. Otherwise their next regular attempt becomes due.
    pub(crate) const fn run_early(&self) -> bool {
        matches!(self, Self::Recovered(_))
    }
}

/// A row of a selected sink.
pub(crate) struct FoundDelivery {
    pub(crate) key: DeliveryKey,
    pub(crate) row: DeliveryRow,
    is_paused: bool,
    /// Its due key, if it waits for a retry.
    pub(crate) retry: Option<DueRow>,
    /// Set if it has a delay left, and the request names its hook.
    pub(crate) delay: Option<DelayedRow>,
}

impl FoundDelivery {
    pub(crate) fn decide(&self) -> Decision {
        if self.row.state == RowState::Dead {
            Decision::Keep(KeepReason::Dead)
        } else if self.is_paused {
            Decision::Keep(KeepReason::Paused)
        } else if self.delay.is_some() {
            Decision::EndDelay
        } else if self.retry.is_some() {
            Decision::MakeDue
        } else {
            Decision::Keep(KeepReason::NotWaiting)
        }
    }
}

/// The inputs of a chunk.
pub(crate) struct RetryFinder {
    pub(crate) sinks: SelectedSinks,
    pub(crate) sources: Arc<SourceSet>,
    pub(crate) pauses: Arc<Pauses>,
    pub(crate) now_ms: u64,
    pub(crate) delays: Option<DelayFinder>,
}

impl RetryFinder {
    /// Without a cursor it starts at the first row.
    pub(crate) fn find(
        &self,
        store: &dyn Moment,
        cursor: Option<RowCursor>,
    ) -> Result<BulkPage<FoundDelivery, RowCursor>, KvError> {
        let cursor = cursor.unwrap_or(RowCursor::over(Seq::FIRST..next_seq(store)?));
        let (rows, next) = cursor.read_past_damage(store)?;

        let mut found = Vec::new();
        let mut keys = DueKeyFinder::default();
        for (key, row) in rows {
            if keys.hook_bytes >= CHUNK_HOOK_BYTES {
                return Ok(BulkPage { found, next: Some(cursor.at(key)) });
            }
            let source_id = source_of(store, key.seq, &row)?;
            let stored = RowSink::of(key.sink, &row);
            let sink = SinkRef::of_row(&self.sources, &source_id, stored);
            let may_run_early = row.runs() > 0 && row.regular_run_ms().is_none();
            let is_selected = self.selects(&source_id, stored, sink, &row);
            if !is_selected || (self.sinks.run_early() && !may_run_early) {
                continue;
            }

            // The lookups are spared for a row that stays in any case.
            let is_paused = self.is_held_by_pause(sink);
            let (mut retry, mut delay) = (None, None);
            if row.state != RowState::Dead && !is_paused {
                if self.waits(&row) {
                    retry = keys.find(store, key, &row)?;
                }
                if let Some(delays) = &self.delays {
                    delay = delays.find(store, key, &row, sink)?;
                }
            }
            found.push(FoundDelivery { key, row, is_paused, retry, delay });
        }
        Ok(BulkPage { found, next })
    }

    /// Only dispatch writes an error or the end of a delay, so a row that has one is synced.
    fn waits(&self, row: &DeliveryRow) -> bool {
        let ends_delay =
            matches!(self.sinks, SelectedSinks::Removed) && row.delay_end_ms().is_some();
        row.at_ms > self.now_ms && (row.error.is_some() || ends_delay)
    }

    fn is_held_by_pause(&self, sink: Option<SinkRef<'_>>) -> bool {
        let ignores_pauses = matches!(self.sinks, SelectedSinks::Expiring(_));
        !ignores_pauses && sink.is_some_and(|sink| self.pauses.paused_at(sink).is_some())
    }

    fn selects(
        &self,
        source_id: &str,
        stored: RowSink<'_>,
        sink: Option<SinkRef<'_>>,
        row: &DeliveryRow,
    ) -> bool {
        match &self.sinks {
            SelectedSinks::Requested(only) | SelectedSinks::Recovered(only) => {
                only.admits_source(source_id)
                    && sink.map_or(!only.has_sinks(), |sink| sink.is_in(only))
            }
            SelectedSinks::Resumed => {
                // Nothing stores that a sink has left a destination, so only the row shows that the pause has postponed it.
                let was_paused = sink.is_some() && row.error.as_deref() == Some(SINK_PAUSED);
                was_paused || self.pauses.is_resuming(source_id, sink)
            }
            SelectedSinks::Removed => is_of_removed_sink(&self.sources, source_id, stored),
            SelectedSinks::Expiring(queues) => {
                sink.is_some_and(|sink| queues.contains(&(source_id.to_owned(), sink.id())))
            }
        }
    }
}

/// Finds the due keys of rows. A due key contains the tenant, which the row does not have.
#[derive(Default)]
struct DueKeyFinder {
    /// The tenant of the last hook that was read.
    tenant: Option<TenantOrd>,
    /// The size of the hooks that were read.
    hook_bytes: u64,
}

impl DueKeyFinder {
    fn find(
        &mut self,
        store: &dyn Moment,
        key: DeliveryKey,
        row: &DeliveryRow,
    ) -> Result<Option<DueRow>, KvError> {
        // Most rows have the tenant of the previous one, which saves the read of the hook.
        if let Some(due) = self.read_due(store, key, row.at_ms)? {
            return Ok(Some(due));
        }

        self.hook_bytes += u64::from(row.size);
        let Some(hook) = read_hook(store, key.seq)? else { return Ok(None) };
        self.tenant = tenant_of(store, &hook)?;
        self.read_due(store, key, row.at_ms)
    }

    /// A row that is due in the future has the time of its due key, because every other move of that key makes it due now.
    fn read_due(
        &self,
        store: &dyn Moment,
        row: DeliveryKey,
        at_ms: u64,
    ) -> Result<Option<DueRow>, KvError> {
        let Some(tenant) = self.tenant else { return Ok(None) };
        let key = DueKey { tenant, at_ms, seq: row.seq, sink: row.sink };
        let value = store.get(Cf::Index, &key.encode())?;
        Ok(value.as_deref().and_then(DueValue::decode).map(|value| DueRow { key, value }))
    }
}
