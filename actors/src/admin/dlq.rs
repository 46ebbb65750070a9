//! The dead-letter queue. `GET /v1/dlq` lists it newest first, without bodies. `POST /v1/dlq/replay` redelivers dead
//! letters. `DELETE /v1/dlq` deletes those whose hooks are archived.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::Admin;
use crate::api::ApiError;
use crate::dispatch::dlq::{DeadCursor, DeadEntry, DeadFilter, DeadRow, dead_with_rows};
use crate::dispatch::{
    DispatchError, EvictRule, ReplayChunk, ReplayScope, ReplayStep, describe_sink,
};
use crate::model::audit::Entry;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::reason::class_name;
use crate::model::sink_binding::RowSink;
use crate::replay::repair_dead_letters;
use crate::sources::SourceSet;
use crate::upkeep::EvictionWalk;
use crate::upkeep::Evictor;

/// Chunks after which a replay call responds, to keep each call short.
const CALL_CHUNKS: usize = 20;

/// Chunks after which a purge responds, if most of the rows it checks are not archived.
const PURGE_CHUNKS: usize = 40;

/// Time after which a purge starts no further chunk: checking the archive reads indexes from the object store.
const PURGE_TIME: Duration = Duration::from_secs(5);

impl Admin {
    /// Lists up to `limit` matching dead letters after `after`. The total is the node's, or that of the filter's tenant,
    /// read in O(1) from the counters. A page can be short or empty and still have a next cursor.
    ///
    /// # Errors
    /// `role_not_enabled` on a node that does not dispatch: an empty list would look like good news.
    pub async fn dlq(
        &self,
        filter: &DeadFilter,
        after: Option<DeadCursor>,
        limit: usize,
    ) -> Result<Value, ApiError> {
        self.must_dispatch()?;
        let store = &self.store;
        let sources = self.sources.table().now();
        let set = Arc::clone(&sources);
        let event_type =
            move |hook: &Envelope| set.sources.get(&hook.source_id)?.selector().event_type(hook);
        let (dead, rows) = dead_with_rows(store, filter, after, limit, event_type).await?;

        let entries = dead
            .entries
            .iter()
            .zip(&rows)
            .map(|(dead, row)| describe_dead_letter(dead, row, &sources));
        let entries: Vec<_> = entries.collect();
        let next = dead.next.map(|next| next.to_string());
        Ok(json!({"total": dead.total, "entries": entries, "next_cursor": next}))
    }

    /// Makes dead letters pending again, oldest first and several chunks per call. Call again with `next_cursor` and the
    /// same filter until it is null. The response waits for an fsync.
    ///
    /// # Errors
    /// `role_not_enabled`. After `dispatch_unavailable` or a store error, repeat the call to replay the rest.
    pub async fn replay(&self, step: ReplayStep) -> Result<Value, ApiError> {
        self.replay_matching(step, None).await
    }

    /// Like [`Self::replay`], and only for the dead letters of the hook `hook_id`, if it is given.
    ///
    /// # Errors
    /// As [`Self::replay`].
    pub async fn replay_matching(
        &self,
        step: ReplayStep,
        hook_id: Option<HookId>,
    ) -> Result<Value, ApiError> {
        self.replay_to(step, hook_id, None).await
    }

    /// Like [`Self::replay_matching`], and only for the dead letters of the sink `sink_id`, if it is given.
    ///
    /// # Errors
    /// As [`Self::replay`].
    pub async fn replay_to(
        &self,
        step: ReplayStep,
        hook_id: Option<HookId>,
        sink_id: Option<&str>,
    ) -> Result<Value, ApiError> {
        self.replay_as(step, hook_id, sink_id, None, true).await
    }

    /// Like [`Self::replay_to`]. With `to`, the dead letters go to the sink of their source that has this name. Without
    /// `is_by_hand`, the hook is one of many, so it supersedes no newer hook.
    pub async fn replay_as(
        &self,
        mut step: ReplayStep,
        hook_id: Option<HookId>,
        sink_id: Option<&str>,
        to: Option<&str>,
        is_by_hand: bool,
    ) -> Result<Value, ApiError> {
        self.must_dispatch()?;
        if let Some(to) = to {
            self.check_target_sink(&step.filter, to)?;
        }

        // Only the first call of a replay repairs corrupt hooks.
        if step.cursor.is_none() {
            repair_dead_letters(&self.store, self.archive.archive()).await;
        }

        let mut replay_id = String::new();
        let mut moved = 0;
        let mut skipped = 0;
        let generation = self.store.state().generation;
        for _ in 0..CALL_CHUNKS {
            let chunk = self.replay_chunk(step.clone(), hook_id, sink_id, to, is_by_hand).await?;
            replay_id = chunk.id.to_string();
            moved += chunk.moved;
            skipped += chunk.skipped;
            step.cursor = chunk.next;
            if step.cursor.is_none() {
                break;
            }
        }
        self.sync_since(generation).await?;

        Ok(json!({
            "replay_id": replay_id,
            "replayed": {"moved": moved, "skipped": skipped},
            "next_cursor": step.cursor.map(|cursor| cursor.to_string()),
        }))
    }

    /// Fails unless the filter selects an enabled source that has an enabled, durable sink named `to`.
    fn check_target_sink(&self, filter: &DeadFilter, to: &str) -> Result<(), ApiError> {
        let set = self.sources()?;
        let (source_id, _) = filter.source_and_class();
        let source = source_id.and_then(|id| set.sources.get(id));
        if let Some(source) = source
            && !source.switches.is_off
        {
            for (index, sink) in source.sinks.iter().enumerate() {
                let is_off = source.switches.sinks_off.contains(&index);
                if sink.name() == Some(to) && sink.is_durable() && !is_off {
                    return Ok(());
                }
            }
        }
        Err(ApiError::invalid("to_sink"))
    }

    /// Has Dispatch replay one chunk, with the request that fits the selection.
    async fn replay_chunk(
        &self,
        step: ReplayStep,
        hook_id: Option<HookId>,
        sink_id: Option<&str>,
        to: Option<&str>,
        is_by_hand: bool,
    ) -> Result<ReplayChunk, DispatchError> {
        let scope = ReplayScope {
            hook_id,
            sink_id: sink_id.map(str::to_owned),
            to_sink: to.map(str::to_owned),
            is_one_of_many: hook_id.is_some() && !is_by_hand,
            moves_unrouted: false,
        };
        self.dispatch.replay_within(step, scope).await
    }

    /// Deletes at most `limit` of the dead letters that match the filter and whose hooks are archived, oldest first. The
    /// others are counted in `unarchived`. While `more` is true, call again with `next_cursor`. The response waits for an
    /// fsync.
    ///
    /// # Errors
    /// `role_not_enabled`. After `dispatch_unavailable` or a store error, repeat the call.
    pub async fn purge_dlq(
        &self,
        filter: &DeadFilter,
        cursor: Option<DeadCursor>,
        limit: u64,
    ) -> Result<Value, ApiError> {
        self.must_dispatch()?;

        let evictor = Evictor {
            store: self.store.clone(),
            dispatch: self.dispatch.clone(),
            archive: self.archive.clone(),
        };
        let mut walk = EvictionWalk { cursor, ..EvictionWalk::default() };
        let generation = self.store.state().generation;
        let began = Instant::now();
        for _ in 0..PURGE_CHUNKS {
            let wanted = limit.saturating_sub(walk.evicted.rows).max(1);
            evictor.step(&mut walk, filter, EvictRule::Purge, wanted).await?;
            if walk.cursor.is_none() || walk.evicted.rows >= limit || began.elapsed() >= PURGE_TIME
            {
                break;
            }
        }
        self.sync_since(generation).await?;

        // A chunk that deletes rows commits its own audit row. This records a purge that found none.
        if cursor.is_none() && walk.evicted.rows == 0 {
            let entry = Entry::new("dlq.purge", "dlq").tenant_if(filter.tenant_id.as_ref());
            self.audit.record(entry.detail(json!({"count": 0, "bytes": 0}))).await;
        }
        Ok(json!({
            "deleted": walk.evicted.rows,
            "bytes": walk.evicted.bytes,
            "unarchived": walk.unarchived,
            "more": walk.cursor.is_some(),
            "next_cursor": walk.cursor.map(|cursor| cursor.to_string()),
        }))
    }
}

fn describe_dead_letter(dead: &DeadEntry, dead_row: &DeadRow, sources: &SourceSet) -> Value {
    let (index, row, event_type) = dead_row;
    let row = row.as_ref();
    let stored = match row {
        Some(row) => RowSink::of(*index, row),
        None => RowSink { index: *index, module: None, name: None, digest: None },
    };
    let (sink, destination) = describe_sink(sources, &dead.source_id, stored);
    let content_type = dead.content_type.as_ref().map(|value| String::from_utf8_lossy(value));
    json!({
        "id": dead.id,
        "source_id": dead.source_id,
        "tenant_id": dead.tenant_id,
        "seq": dead.seq.0,
        "received_at": dead.received_at_ms,
        "dead_lettered_at": dead.dead_lettered_at_ms,
        "size": dead.size,
        "content_type": content_type,
        "event_type": event_type,
        "sink": sink,
        "destination": destination,
        "attempts": row.map_or(0, |row| row.attempts),
        "reason_class": class_name(&dead.reason),
        "reason": dead.reason,
        "response": row.and_then(|row| row.response()),
    })
}
