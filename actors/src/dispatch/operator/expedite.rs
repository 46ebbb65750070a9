//! Counts the unfinished rows of one source, and makes its scheduled retries due now.
//!
//! Rows are indexed by tenant, so both operations scan all rows of the tenant, a page at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::stored::next_page_start;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::ids::TenantOrd;
use crate::model::keys::{ClaimedKey, DeliveryKey, DueKey, HookKey, LaneMemberKey};
use crate::model::ops::Ops;
use crate::model::pull::QueueId;
use crate::model::sink_binding::OwnedRowSink;
use crate::ports::{KvError, Moment};
use crate::store::damage::{or_empty, read_each};
use crate::store::{RowWriter, StoreHandle, scan};

/// Rows examined in one batch.
const CHUNK: usize = 512;

/// A request for one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullStep {
    pub tenant: TenantOrd,
    pub source_id: String,
    /// The position that the previous chunk returned.
    pub from: Option<Vec<u8>>,
}

/// The result of one chunk.
pub(crate) struct ExpeditedChunk {
    pub(crate) has_moved_rows: bool,
    /// The start of the next chunk; `None` after the last.
    pub(crate) next: Option<Vec<u8>>,
}

/// The number of rows for each stored sink.
type RowsBySink = BTreeMap<OwnedRowSink, u64>;

/// Counts a source's pending rows and its rows in flight, by sink. Reads the tenant's entire queue.
pub(crate) async fn rows_by_sink(
    store: &StoreHandle,
    tenant: TenantOrd,
    source_id: &str,
) -> Result<[RowsBySink; 2], KvError> {
    let source_id = source_id.to_owned();
    let due = |key: &[u8]| DueKey::decode(key).map(|key| key.row());
    let member = |key: &[u8]| LaneMemberKey::decode(key).map(|key| key.row());
    let claimed = |key: &[u8]| ClaimedKey::decode(key).map(|key| key.row());

    // One snapshot: a row that moves from one state to another between two scans would be missed.
    let waiting = move |store: &dyn Moment| {
        let mut pending = RowsBySink::new();
        let mut inflight = RowsBySink::new();
        count(store, DueKey::of_tenant(tenant), &source_id, due, &mut pending)?;
        count(store, LaneMemberKey::of_tenant(tenant), &source_id, member, &mut pending)?;
        count(store, ClaimedKey::of_tenant(tenant), &source_id, claimed, &mut inflight)?;
        Ok([pending, inflight])
    };
    store.read_snapshot(waiting).await
}

/// Adds the source's rows in a range of the index to `counts`. `row_of_key` decodes the keys of that range.
fn count(
    store: &dyn Moment,
    mut range: Range<Vec<u8>>,
    source_id: &str,
    row_of_key: impl Fn(&[u8]) -> Option<DeliveryKey>,
    counts: &mut RowsBySink,
) -> Result<(), KvError> {
    loop {
        let page = store.scan(scan(Cf::Index, range.clone(), CHUNK))?;
        let keys: Vec<_> = page.pairs.iter().filter_map(|(key, _)| row_of_key(key)).collect();
        for (key, row) in rows_of_source(store, &keys, source_id)? {
            let sink = row.map(|row| OwnedRowSink::of(key.sink, &row));
            *counts.entry(sink.unwrap_or_default()).or_default() += 1;
        }

        let Some(next) = next_page_start(&page) else { return Ok(()) };
        range.start = next;
    }
}

/// Reads those of `keys` that belong to the source. An undecodable row is `None`.
fn rows_of_source(
    store: &dyn Moment,
    keys: &[DeliveryKey],
    source_id: &str,
) -> Result<BTreeMap<DeliveryKey, Option<DeliveryRow>>, KvError> {
    let encoded: Vec<_> = keys.iter().map(|key| key.encode().to_vec()).collect();
    let mut rows = BTreeMap::new();
    for (key, value) in keys.iter().zip(read_each(store, Cf::Deliveries, &encoded)?) {
        let Some(value) = value else { continue };
        let row = DeliveryRow::decode(&value).ok();
        let is_own = match row.as_ref().and_then(|row| row.source_id.as_deref()) {
            Some(id) => id == source_id,
            // The row is in an older format or undecodable: read the source id from its hook.
            None => {
                let hook = or_empty(store.get(Cf::Hooks, &HookKey(key.seq).encode()))?;
                let envelope = hook.and_then(|hook| Envelope::decode(&hook).ok());
                envelope.is_some_and(|envelope| envelope.source_id == source_id)
            }
        };
        if is_own {
            rows.insert(*key, row);
        }
    }
    Ok(rows)
}

/// Makes the source's scheduled rows in one page of its tenant's due keys due now.
pub(crate) async fn expedite(
    writer: &mut RowWriter,
    step: &PullStep,
    now_ms: u64,
) -> Result<ExpeditedChunk, KvError> {
    let mut range = DueKey::of_tenant(step.tenant);
    if let Some(from) = &step.from {
        range.start = range.start.max(from.clone());
    }
    let page = writer.store().scan(scan(Cf::Index, range, CHUNK)).await?;

    // The rows of queues also have due times in the future, and stay where they are.
    let dues = page.pairs.iter().filter_map(|(key, value)| DueRow::decode(key, value));
    let scheduled: Vec<DueRow> =
        dues.filter(|due| due.key.at_ms > now_ms && QueueId::of_due(&due.key).is_none()).collect();

    let rows: Vec<DeliveryKey> = scheduled.iter().map(|due| due.key.row()).collect();
    let source_id = step.source_id.clone();
    let of_source =
        writer.store().read_live(move |store| rows_of_source(store, &rows, &source_id)).await?;

    let mut ops = Ops::default();
    for due in &scheduled {
        if of_source.contains_key(&due.key.row()) {
            ops.move_due(&due.key, due.value, now_ms);
        }
    }
    let has_moved_rows = !ops.is_empty();
    if has_moved_rows {
        writer.apply(ops.finish()).await?;
    }
    Ok(ExpeditedChunk { has_moved_rows, next: next_page_start(&page) })
}
