//! The fence: rolls back groups that were applied but never acknowledged, so that their callers can be rejected.
//!
//! After a failed apply or fsync, or a crash between apply and ack, a group may or may not be in the store, but it is
//! never there in part. The fence deletes what it finds, reverses the counter updates and fsyncs. Only then are the
//! callers rejected. The stored rows determine what to delete, so the same code serves a Writer that knows nothing of its
//! predecessor.

use super::canary;
use super::dual::IntakeHandle;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::failure::FailureClass;
use crate::model::history::{FAMILY, HistoryKey, Part};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{
    ArchiveKey, DedupeKey, DeliveryKey, Held, HookKey, TenantNameKey, is_sentinel,
};
use crate::model::ops::{FencedHook, FencedRow, Ops, stored_size};
use crate::ports::{Direction, KvError, Lane, Scan};
use crate::store::{StoreHandle, scan};

/// Hooks deleted in one batch.
const CHUNK_HOOKS: usize = 512;

/// Bytes of hook values read at a time.
const CHUNK_BYTES: usize = 16 << 20;

/// Rows of one hook read at a time: a sink index has 16 bits.
const MAX_ROWS: usize = 1 << 16;

/// Durably deletes everything that the store holds for these seqs.
pub(super) async fn delete(
    store: &StoreHandle,
    spans: &[(Seq, Seq)],
    synced_through: Seq,
    intake: Option<&IntakeHandle>,
) -> Result<(), KvError> {
    if !spans.is_empty() {
        // A barrier. Batches land in submission order, so a batch that a killed predecessor left in flight has landed
        // once this one has, and cannot appear after the fence.
        let mut barrier = Ops::default();
        barrier.set_synced_through(synced_through);
        if let Some(intake) = intake {
            // Otherwise a recovery would take the deleted hooks for delivered ones.
            intake.note_written(synced_through, barrier.batch_mut());
        }
        store.apply(barrier.finish(), Lane::Commit).await?;
    }

    for &(first, last) in spans {
        while delete_chunk(store, first, last).await? {}
    }

    if canary::FENCE_UNSYNCED.is_on() {
        return Ok(());
    }
    store.sync().await
}

/// Deletes one chunk of hooks. Returns true if more may remain.
async fn delete_chunk(store: &StoreHandle, first: Seq, last: Seq) -> Result<bool, KvError> {
    let hooks = store
        .scan(Scan {
            cf: Cf::Hooks,
            range: HookKey::between(first, last.plus(1)),
            direction: Direction::Forward,
            max_rows: CHUNK_HOOKS,
            max_bytes: CHUNK_BYTES,
        })
        .await?;

    let mut ops = Ops::default();
    for (key, value) in &hooks.pairs {
        if is_sentinel(Cf::Hooks, key, value) {
            continue;
        }
        let HookKey(seq) =
            HookKey::decode(key).ok_or_else(|| corrupt("a key of the hooks column family"))?;
        fence_hook(store, seq, value, &mut ops).await?;
    }

    let batch = ops.finish();
    if !batch.is_empty() {
        store.apply(batch, Lane::Commit).await?;
    }
    Ok(hooks.more)
}

/// Adds the deletion of one hook to `ops`, with its rows, its summary and its dedupe key.
async fn fence_hook(
    store: &StoreHandle,
    seq: Seq,
    value: &[u8],
    ops: &mut Ops,
) -> Result<(), KvError> {
    let envelope = Envelope::decode(value).map_err(|error| corrupt(&error.to_string()))?;
    let tenant = ordinal(store, envelope.tenant())?;

    let rows = store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), MAX_ROWS)).await?;
    let mut fenced_rows = Vec::with_capacity(rows.pairs.len());
    let mut is_copy = false;
    for (key, row) in &rows.pairs {
        let key = DeliveryKey::decode(key)
            .ok_or_else(|| corrupt("a key of the deliveries column family"))?;
        let row = DeliveryRow::decode(row).map_err(|error| corrupt(&error.to_string()))?;
        is_copy |= row.is_of_copy;
        fenced_rows.push(FencedRow { sink: key.sink, at_ms: row.at_ms, lane: row.lane });
    }

    let archive = store.get(Cf::Index, &ArchiveKey(seq).encode())?.is_some();
    let size = stored_size(value);
    ops.fence_hook(&FencedHook { seq, tenant, size, rows: &fenced_rows, archive });
    if store.keeps_history {
        let summary = HistoryKey { id: envelope.id, seq, part: Part::Summary };
        ops.batch_mut().delete(FAMILY, &summary.encode());
    }

    // A copy has the id of its original, which holds the key.
    if is_copy { Ok(()) } else { release_key(store, &envelope, tenant, ops) }
}

/// Deletes the dedupe key if this hook holds it, so that the provider's retry is accepted as new.
fn release_key(
    store: &StoreHandle,
    envelope: &Envelope,
    tenant: TenantOrd,
    ops: &mut Ops,
) -> Result<(), KvError> {
    let Some(key) = envelope.dedupe_key.as_deref() else { return Ok(()) };
    let Some(key) = DedupeKey::new(envelope.tenant(), &envelope.source_id, key) else {
        return Ok(());
    };
    let value = store.get(Cf::Index, &key.encode())?;
    if let Held::By(value) = Held::read(value.as_deref())
        && value.original == envelope.id
    {
        ops.end_key(Some(tenant), key, value.expires_at_ms);
    }
    Ok(())
}

fn ordinal(store: &StoreHandle, tenant: &str) -> Result<TenantOrd, KvError> {
    let ord = store.get(Cf::Tenants, &TenantNameKey(tenant).encode())?;
    ord.as_deref()
        .and_then(TenantNameKey::read_value)
        .ok_or_else(|| corrupt("the ordinal of a committed hook's tenant"))
}

fn corrupt(what: &str) -> KvError {
    let detail = format!("cannot read {what}");
    KvError { class: FailureClass::Corruption, op: "fence", detail }
}
