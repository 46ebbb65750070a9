//! Counts the unfinished rows of one source, and makes its scheduled retries due now.
//!
//! Rows are indexed by tenant, so both operations scan all rows of the tenant, a page at a time.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::ids::TenantOrd;
use crate::model::keys::{ClaimedKey, DeliveryKey, DueKey, DueValue, HookKey, LaneMemberKey};
use crate::model::ops::Ops;
use crate::ports::{KvError, Moment};
use crate::store::{RowWriter, StoreHandle, after, scan};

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

/// Rows of a source that are not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// Rows waiting for a first attempt or a retry, including lane members.
    pub pending: u64,
    /// Claimed by dispatch.
    pub inflight: u64,
}

/// Counts a source's rows in a tenant's queue. Reads the tenant's entire queue.
///
/// # Errors
/// The store cannot be read.
pub async fn waiting_of(
    store: &StoreHandle,
    tenant: TenantOrd,
    source_id: &str,
) -> Result<Waiting, KvError> {
    let source_id = source_id.to_owned();
    let due = |key: &[u8]| DueKey::decode(key).map(|key| key.row());
    let member = |key: &[u8]| LaneMemberKey::decode(key).map(|key| key.row());
    let claimed = |key: &[u8]| ClaimedKey::decode(key).map(|key| key.row());
    // One snapshot: a row that moves from one state to another between two scans would be missed.
    let waiting = move |store: &dyn Moment| {
        Ok(Waiting {
            pending: count(store, DueKey::of_tenant(tenant), &source_id, due)?
                + count(store, LaneMemberKey::of_tenant(tenant), &source_id, member)?,
            inflight: count(store, ClaimedKey::of_tenant(tenant), &source_id, claimed)?,
        })
    };
    store.read_snapshot(waiting).await
}

fn count(
    store: &dyn Moment,
    range: Range<Vec<u8>>,
    source_id: &str,
    row: impl Fn(&[u8]) -> Option<DeliveryKey>,
) -> Result<u64, KvError> {
    let (mut range, mut counted) = (range, 0_u64);
    loop {
        let page = store.scan(scan(Cf::Index, range.clone(), CHUNK))?;
        let rows: Vec<_> = page.pairs.iter().filter_map(|(key, _)| row(key)).collect();
        let ids = source_ids(store, &rows)?;
        let own = ids.values().filter(|id| id.as_str() == source_id).count();
        counted = counted.saturating_add(u64::try_from(own).unwrap_or(u64::MAX));
        match page.pairs.last() {
            Some((last, _)) if page.more => range.start = after(last),
            Some(_) | None => return Ok(counted),
        }
    }
}

/// The source id of each row for which it can be read.
fn source_ids(
    store: &dyn Moment,
    rows: &[DeliveryKey],
) -> Result<BTreeMap<DeliveryKey, String>, KvError> {
    let keys: Vec<_> = rows.iter().map(|row| row.encode().to_vec()).collect();
    let mut ids = BTreeMap::new();
    for (row, value) in rows.iter().zip(store.multi_get(Cf::Deliveries, &keys)?) {
        let Some(value) = value else { continue };
        let stored_id = DeliveryRow::decode(&value).ok().and_then(|row| row.source_id);
        let id = match stored_id {
            Some(id) => Some(id),
            // The row is in an older format or undecodable: read the source id from its hook.
            None => {
                let hook = store.get(Cf::Hooks, &HookKey(row.seq).encode())?;
                let envelope = hook.and_then(|hook| Envelope::decode(&hook).ok());
                envelope.map(|envelope| envelope.source_id)
            }
        };
        ids.extend(id.map(|id| (*row, id)));
    }
    Ok(ids)
}

/// Processes one chunk. Returns the start of the next, and whether any row was made due.
pub(crate) async fn expedite(
    writer: &mut RowWriter,
    step: &PullStep,
    now_ms: u64,
) -> Result<(Option<Vec<u8>>, bool), KvError> {
    let mut range = DueKey::of_tenant(step.tenant);
    if let Some(from) = &step.from {
        range.start = range.start.max(from.clone());
    }
    let page = writer.store().scan(scan(Cf::Index, range, CHUNK)).await?;
    let later = page.pairs.iter().filter_map(|(key, value)| {
        let (key, value) = (DueKey::decode(key)?, DueValue::decode(value)?);
        (key.at_ms > now_ms).then_some((key, value))
    });
    let later: Vec<(DueKey, DueValue)> = later.collect();
    let rows: Vec<DeliveryKey> = later.iter().map(|(key, _)| key.row()).collect();
    let ids = writer.store().read_live(move |store| source_ids(store, &rows)).await?;
    let mut ops = Ops::default();
    for (key, value) in &later {
        if ids.get(&key.row()) == Some(&step.source_id) {
            ops.move_due(key, *value, now_ms);
        }
    }
    let moves = !ops.is_empty();
    if moves {
        writer.apply(ops.finish()).await?;
    }
    let next = page.pairs.last().filter(|_| page.more).map(|(last, _)| after(last));
    Ok((next, moves))
}
