//! Deletes dead letters whose hooks are in the archive, for the DLQ reaper and for `DELETE /v1/dlq`.
//!
//! The caller chooses the rows and checks the archive, which can take long. Dispatch deletes them, because a replay or a
//! purge may have moved them since: it reads their keys and the counters again, so nothing is counted twice and no more is
//! evicted than the limits require.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::dlq::DeadIndexEntry;
use super::purge::{hook_size, tenant_id};
use crate::audit::AuditHandle;
use crate::dispatch::inspect::backlog::is_dismissed;
use crate::dispatch::rows::sink_ref::describe_sink;
use crate::dispatch::rows::stored::{decode_row, is_test_hook};
use crate::model::audit::Entry;
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::history::{End, Ending};
use crate::model::ids::{HookId, Seq, TenantOrd};
use crate::model::keys::{ClearedKey, DeadKey, DeadValue, DeliveryKey, HookKey};
use crate::model::ops::Ops;
use crate::model::sink_binding::RowSink;
use crate::ports::{DlqEviction, Event, Events, KvError};
use crate::queue::reclaim::Owed;
use crate::sources::SourceSet;
use crate::store::damage::or_empty;
use crate::store::losses::{DEAD, Dismissal, EVICTED, Loss, LossKey, Losses};
use crate::store::{RowWriter, StoreHandle};

/// A number of dead letters, and the stored size of their hooks, counted once per row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DlqSize {
    pub rows: u64,
    pub bytes: u64,
}

impl DlqSize {
    /// The size of the node's dead-letter queue, from its counters.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let counts = store.node_counters()?;
        let count = |field: Field| u64::try_from(counts[field.index()]).unwrap_or(0);
        Ok(Self { rows: count(Field::Dead), bytes: count(Field::DeadBytes) })
    }

    /// The amount by which this is above `other`.
    #[must_use]
    pub(crate) const fn above(self, other: Self) -> Self {
        Self {
            rows: self.rows.saturating_sub(other.rows),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub(crate) const fn exceeds(self, cap: Self) -> bool {
        self.rows > cap.rows || self.bytes > cap.bytes
    }

    pub(crate) const fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.bytes += other.bytes;
    }
}

/// The condition under which a row is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictRule {
    /// Always: an operator requested it.
    Purge,
    /// If it was dead-lettered at or before `expired_ms` (Unix milliseconds), or while the queue exceeds `cap`.
    Limits { expired_ms: u64, cap: DlqSize },
}

impl EvictRule {
    /// The reason to evict this row from a queue of `size`, if there is one.
    fn reason(self, key: DeadKey, size: DlqSize) -> Option<DlqEviction> {
        let Self::Limits { expired_ms, cap } = self else { return Some(DlqEviction::Purge) };
        if key.at_ms <= expired_ms {
            Some(DlqEviction::Retention)
        } else if size.rows > cap.rows {
            Some(DlqEviction::MaxRows)
        } else if size.bytes > cap.bytes {
            Some(DlqEviction::MaxBytes)
        } else {
            None
        }
    }
}

/// One batch of evictions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictStep {
    /// Distinct, oldest first. The caller has found each of their hooks in the archive.
    pub keys: Vec<DeadKey>,
    pub rule: EvictRule,
}

/// The dead letters of one tenant that a batch deletes for one reason.
#[derive(Default)]
struct EvictedGroup {
    size: DlqSize,
    seqs: BTreeSet<u64>,
    hook_ids: BTreeSet<String>,
}

impl EvictedGroup {
    fn entry(&self, tenant_id: &str, reason: DlqEviction) -> Entry {
        let action = if reason == DlqEviction::Purge { "dlq.purge" } else { "dlq.evict" };
        Entry::new(action, "dlq").tenant(tenant_id).detail(json!({
            "reason": reason.as_str(),
            "count": self.size.rows,
            "bytes": self.size.bytes,
            "seqs": [self.seqs.first(), self.seqs.last()],
            "ids": [self.hook_ids.first(), self.hook_ids.last()],
        }))
    }
}

/// Builds the batch of one step.
struct EvictionBatch<'a> {
    store: &'a StoreHandle,
    sources: &'a SourceSet,
    /// The time for the history, in Unix milliseconds.
    at_ms: u64,
    ops: Ops,
    evicted: DlqSize,
    deleted: BTreeSet<DeliveryKey>,
    markers: Vec<ClearedKey>,
    groups: BTreeMap<(TenantOrd, DlqEviction), EvictedGroup>,
    losses: Losses,
}

impl<'a> EvictionBatch<'a> {
    fn new(store: &'a StoreHandle, sources: &'a SourceSet, at_ms: u64) -> Self {
        Self {
            store,
            sources,
            at_ms,
            ops: Ops::default(),
            evicted: DlqSize::default(),
            deleted: BTreeSet::new(),
            markers: Vec::new(),
            groups: BTreeMap::new(),
            losses: Losses::default(),
        }
    }

    /// Deletes one dead letter, given its index entry and its stored row.
    fn add(
        &mut self,
        key: DeadKey,
        dead: DeadValue<'_>,
        row: Option<Vec<u8>>,
        reason: DlqEviction,
    ) -> Result<(), KvError> {
        let Some(tenant) = dead.tenant else { return Ok(()) };
        let is_purge = reason == DlqEviction::Purge;

        let mut size = DlqSize { rows: 1, bytes: 0 };
        if let Some(row) = row {
            if !is_purge {
                self.record_loss(key, dead.source_id, &row)?;
            }
            let bytes = stored_size(self.store, key, &row)?;
            self.markers.push(self.ops.purge_dead(&key, tenant, bytes));
            size.bytes = u64::from(bytes);
        } else {
            self.ops.drop_dead(&key, tenant);
        }

        if self.store.keeps_history
            && let Some(id) = HookId::parse(dead.hook_id)
        {
            let ending = if is_purge { Ending::Purged } else { Ending::Evicted };
            End { ending, at_ms: self.at_ms }.write(id, key.row(), self.ops.batch_mut());
        }

        self.evicted.add(size);
        self.deleted.insert(key.row());
        let group = self.groups.entry((tenant, reason)).or_default();
        group.size.add(size);
        group.seqs.insert(key.seq.0);
        group.hook_ids.insert(dead.hook_id.to_string());
        Ok(())
    }

    /// Records an eviction as a loss, unless an operator has already dismissed the dead letter, or its hook is a test.
    fn record_loss(&mut self, key: DeadKey, source_id: &str, row: &[u8]) -> Result<(), KvError> {
        let row = decode_row(row);
        let (sink_id, _) = describe_sink(self.sources, source_id, RowSink::of(key.sink, &row));

        // A dismissal is stored either for a sink up to a time, or as a set of hooks.
        let dismissal = Dismissal::read(self.store, &LossKey::new(source_id, DEAD, &sink_id))?;
        let is_dismissed_by_time =
            dismissal.is_some_and(|dismissal| key.at_ms <= dismissal.seen.last_ms);
        if is_dismissed_by_time || is_dismissed(self.store, key, source_id, &row)? {
            return Ok(());
        }

        let value = or_empty(self.store.get(Cf::Hooks, &HookKey(key.seq).encode()))?;
        let hook = value.and_then(|value| Envelope::decode_shared(&value.into()).ok());
        if !hook.as_ref().is_some_and(is_test_hook) {
            self.losses.add(LossKey::new(source_id, EVICTED, &sink_id), Loss::at(key.at_ms));
        }
        Ok(())
    }
}

/// The size of a dead letter's hook.
fn stored_size(store: &StoreHandle, key: DeadKey, row: &[u8]) -> Result<u32, KvError> {
    DeliveryRow::decode(row)
        .map_or_else(|_unreadable| hook_size(store, key.seq), |row| Ok(row.size))
}

/// The bytes that the eviction of each dead letter would report.
pub(crate) async fn dead_sizes(
    store: &StoreHandle,
    entries: &[DeadIndexEntry],
) -> Result<Vec<u64>, KvError> {
    let keys = || entries.iter().map(|dead| dead.key.row().encode().to_vec()).collect();
    let rows = store.read_each(Cf::Deliveries, keys).await?;
    let size = |(dead, row): (&DeadIndexEntry, Option<Vec<u8>>)| {
        row.map_or(Ok(0), |row| stored_size(store, dead.key, &row).map(u64::from))
    };
    entries.iter().zip(rows).map(size).collect()
}

/// Writes the batch, with an fsync only if it has a trail, and returns what it deleted.
pub(crate) async fn evict(
    writer: &mut RowWriter,
    audit: Option<&AuditHandle>,
    step: &EvictStep,
    sources: &SourceSet,
    at_ms: u64,
    events: &dyn Events,
) -> Result<DlqSize, KvError> {
    let store = writer.store();
    let index_keys = step.keys.iter().map(|key| key.encode().to_vec()).collect();
    let row_keys = || step.keys.iter().map(|key| key.row().encode().to_vec()).collect();
    let (listed, rows) = tokio::join!(
        store.multi_get(Cf::Index, index_keys),
        store.read_each(Cf::Deliveries, row_keys)
    );
    let size_before = DlqSize::read(store)?;

    let mut batch = EvictionBatch::new(store, sources, at_ms);
    for ((key, listed), row) in step.keys.iter().zip(listed?).zip(rows?) {
        // The keys are oldest first, so no later one has a reason if this one has none.
        let Some(reason) = step.rule.reason(*key, size_before.above(batch.evicted)) else { break };
        // A replay or a purge may have removed the dead letter since the caller chose it.
        if let Some(dead) = listed.as_deref().and_then(DeadValue::decode) {
            batch.add(*key, dead, row, reason)?;
        }
    }
    let EvictionBatch { mut ops, evicted, deleted, markers, groups, losses, .. } = batch;

    // A hook is deleted with its last obligation.
    let seqs: BTreeSet<Seq> = deleted.iter().map(|row| row.seq).collect();
    let obligations = Owed::look(store, &seqs).await?;
    obligations.clear(&deleted, markers, &mut ops);
    losses.write(store, ops.batch_mut())?;

    // Each group gets an audit entry in the batch, and an event after it.
    let mut named = Vec::new();
    for ((tenant, reason), group) in groups {
        named.push((tenant_id(store, tenant)?, reason, group));
    }
    let entries =
        named.iter().map(|(tenant_id, reason, group)| group.entry(tenant_id, *reason)).collect();
    writer.commit_or_apply(audit, ops.finish(), entries).await?;
    for (tenant_id, reason, group) in &named {
        events.emit(&Event::DlqEvicted { tenant_id, reason: *reason, rows: group.size.rows });
    }
    Ok(evicted)
}
