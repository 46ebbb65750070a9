//! Deletes dead letters whose hooks are in the archive, for the DLQ reaper and for `DELETE /v1/dlq`.
//!
//! The caller chooses the rows and checks the archive, which can take long. Dispatch deletes them, because a replay or a
//! purge may have moved them since: it reads their keys and the counters again, so nothing is counted twice and no more is
//! evicted than the limits require.

use std::collections::{BTreeMap, BTreeSet};

use super::purge::hook_size;
use crate::model::cf::Cf;
use crate::model::counters::{self, Field};
use crate::model::delivery::DeliveryRow;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{CounterKey, DeadKey, DeadValue, TenantKey};
use crate::model::ops::Ops;
use crate::ports::{DlqEviction, Event, Events, KvError};
use crate::queue::reclaim::Owed;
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
        let counter = |field| {
            let key = CounterKey { tenant: TenantOrd::NODE, field }.encode();
            let count = store.get(Cf::Counters, &key)?.as_deref().and_then(counters::read);
            Ok(count.and_then(|count| u64::try_from(count).ok()).unwrap_or(0))
        };
        Ok(Self { rows: counter(Field::Dead)?, bytes: counter(Field::DeadBytes)? })
    }

    /// The amount by which this is above `other`.
    #[must_use]
    pub const fn above(self, other: Self) -> Self {
        Self {
            rows: self.rows.saturating_sub(other.rows),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }

    pub const fn exceeds(self, cap: Self) -> bool {
        self.rows > cap.rows || self.bytes > cap.bytes
    }

    pub const fn add(&mut self, other: Self) {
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
    fn reason(self, key: DeadKey, size: DlqSize) -> Option<DlqEviction> {
        let Self::Limits { expired_ms, cap } = self else { return Some(DlqEviction::Purge) };
        let reasons = [
            (key.at_ms <= expired_ms, DlqEviction::Retention),
            (size.rows > cap.rows, DlqEviction::MaxRows),
            (size.bytes > cap.bytes, DlqEviction::MaxBytes),
        ];
        reasons.into_iter().find_map(|(applies, reason)| applies.then_some(reason))
    }
}

/// One batch of evictions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictStep {
    /// Distinct, oldest first. The caller has found each of their hooks in the archive.
    pub keys: Vec<DeadKey>,
    pub rule: EvictRule,
}

/// Writes the batch without an fsync, and returns what it deleted.
pub(crate) async fn evict(
    writer: &mut RowWriter,
    step: &EvictStep,
    events: &dyn Events,
) -> Result<DlqSize, KvError> {
    let store = writer.store();
    let listed = step.keys.iter().map(|key| key.encode().to_vec()).collect();
    let rows = step.keys.iter().map(|key| key.row().encode().to_vec()).collect();
    let (listed, rows) =
        tokio::join!(store.multi_get(Cf::Index, listed), store.multi_get(Cf::Deliveries, rows));
    let (before, mut evicted) = (DlqSize::read(store)?, DlqSize::default());
    let (mut ops, mut deleted, mut markers) = (Ops::default(), BTreeSet::new(), Vec::new());
    let mut counts = BTreeMap::<(TenantOrd, DlqEviction), u64>::new();
    for ((key, listed), row) in step.keys.iter().zip(listed?).zip(rows?) {
        let Some(reason) = step.rule.reason(*key, before.above(evicted)) else { break };
        let tenant = listed.as_deref().and_then(DeadValue::decode).and_then(|dead| dead.tenant);
        let Some(tenant) = tenant else { continue };
        if let Some(row) = row {
            let size = DeliveryRow::decode(&row).map(|row| row.size);
            let size = size.or_else(|_unreadable| hook_size(store, key.seq))?;
            markers.push(ops.purge_dead(key, tenant, size));
            evicted.bytes += u64::from(size);
        } else {
            ops.drop_dead(key, tenant);
        }
        evicted.rows += 1;
        deleted.insert(key.row());
        *counts.entry((tenant, reason)).or_default() += 1;
    }
    let seqs: BTreeSet<Seq> = deleted.iter().map(|row| row.seq).collect();
    let owed = Owed::look(store, &seqs).await?;
    owed.clear(&deleted, markers, &mut ops);
    writer.apply(ops.finish()).await?;
    for ((tenant, reason), rows) in counts {
        let name = writer.store().get(Cf::Tenants, &TenantKey(tenant).encode());
        let name = name.ok().flatten().unwrap_or_default();
        let tenant_id = &String::from_utf8_lossy(&name);
        events.emit(&Event::DlqEvicted { tenant_id, reason, rows });
    }
    Ok(evicted)
}
