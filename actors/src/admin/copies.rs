//! Finds the unfinished deliveries of a hook and of its copies. Each redelivery queues a copy with a seq of its own.

use std::sync::Arc;

use super::Admin;
use crate::api::ApiError;
use crate::archive::{FoundHook, HookLocation};
use crate::dispatch::rows::sink_ref::is_of_sink;
use crate::dispatch::rows::stored::{RowCursor, read_hook};
use crate::history::HistoryEntry;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::model::sink_binding::RowSink;

/// The seq and the source of a hook in the queue.
type QueuedCopy = (Seq, String);

type RowFilter = Arc<dyn Fn(DeliveryKey, &DeliveryRow) -> bool + Send + Sync>;

impl Admin {
    /// Returns the seq and the source of the first copy of a hook that waits for a retry.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn retrying_copy(
        &self,
        id: HookId,
        sink: Option<&str>,
    ) -> Result<Option<QueuedCopy>, ApiError> {
        let sources = self.sources.table().now();
        let sink = sink.unwrap_or_default().to_owned();
        let is_retrying: RowFilter = Arc::new(move |key, row| {
            let source_id = row.source_id.as_deref().unwrap_or_default();
            row.state != RowState::Dead
                && row.error.is_some()
                && is_of_sink(&sources, source_id, RowSink::of(key.sink, row), &sink)
        });

        if let Some(hook) = self.history_of(id).await? {
            return self.recorded_copy(&hook, is_retrying).await;
        }

        // A corrupt hook near the original must not hide the copies.
        let original = self.archive.nearby_seq(id).await.unwrap_or_default();
        self.unrecorded_copy(id, original, is_retrying).await
    }

    /// Whether a hook has more than `known` deliveries in history. Without history, whether it has an unfinished one.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn has_more_deliveries(
        &self,
        hook: &FoundHook,
        known: usize,
    ) -> Result<bool, ApiError> {
        let id = hook.envelope.id;
        Ok(match self.history_of(id).await? {
            Some(entry) => entry.deliveries.len() > known,
            None => self.unrecorded_copy(id, hook.seq, Arc::new(|_, _| true)).await?.is_some(),
        })
    }

    /// Returns a hook's history. Without one, returns its rows in the queue, and those of its first waiting and its first
    /// dead copy.
    pub(super) async fn deliveries_now(&self, hook: &FoundHook) -> Result<HistoryEntry, ApiError> {
        let id = hook.envelope.id;
        if let Some(entry) = self.history_of(id).await? {
            return Ok(entry);
        }

        let mut seqs = Vec::from_iter(hook.seq.filter(|_| hook.location == HookLocation::Local));
        for state in [RowState::Pending, RowState::Dead] {
            let has_state: RowFilter = Arc::new(move |_, row| row.state == state);
            seqs.extend(self.unrecorded_copy(id, None, has_state).await?.map(|(seq, _)| seq));
        }

        let hook = hook.envelope.clone();
        let read = self.read_history(move |view, store| {
            let mut rows = Vec::new();
            for seq in seqs {
                rows.extend(RowCursor::of_hook(seq).read(store)?.0);
            }
            Ok(view.unrecorded(&hook, &rows))
        });
        read.await
    }

    /// Searches the copies that history lists.
    async fn recorded_copy(
        &self,
        hook: &HistoryEntry,
        filter: RowFilter,
    ) -> Result<Option<QueuedCopy>, ApiError> {
        for delivery in &hook.deliveries {
            let rows = RowCursor::of_hook(Seq(delivery.seq));
            if let Some(copy) = self.first_copy(hook.id, rows, &filter).await? {
                return Ok(Some(copy));
            }
        }
        Ok(None)
    }

    /// Searches the original hook, and then the whole queue, because only history leads from an id to its copies.
    async fn unrecorded_copy(
        &self,
        id: HookId,
        original: Option<Seq>,
        filter: RowFilter,
    ) -> Result<Option<QueuedCopy>, ApiError> {
        if let Some(seq) = original
            && let Some(found) = self.first_copy(id, RowCursor::of_hook(seq), &filter).await?
        {
            return Ok(Some(found));
        }

        let rows = RowCursor::over(Seq::FIRST..self.mark.get().plus(1));
        let of_replays: RowFilter =
            Arc::new(move |key, row| row.replay.is_some() && filter(key, row));
        self.first_copy(id, rows, &of_replays).await
    }

    /// Walks `rows` one chunk at a time. A row lacks its hook's id, so the hooks of the rows that pass `filter` are read.
    async fn first_copy(
        &self,
        id: HookId,
        mut rows: RowCursor,
        filter: &RowFilter,
    ) -> Result<Option<QueuedCopy>, ApiError> {
        loop {
            let filter = Arc::clone(filter);
            let search = self.store.read_live(move |store| {
                let (mut chunk, rest) = rows.read_past_damage(store)?;
                chunk.retain(|(key, row)| filter(*key, row));
                chunk.dedup_by_key(|(key, _)| key.seq);
                for (key, _) in chunk {
                    if let Some(hook) = read_hook(store, key.seq)?.filter(|hook| hook.id == id) {
                        return Ok((Some((key.seq, hook.source_id)), None));
                    }
                }
                Ok((None, rest))
            });
            match search.await? {
                (None, Some(rest)) => rows = rest,
                (found, _) => return Ok(found),
            }
        }
    }
}
