//! Finds the place of a pending row in the index, which the row itself does not show.

use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::TenantOrd;
use crate::model::keys::{ClaimedKey, DeliveryKey, DueKey, LaneMemberKey};
use crate::model::pull::QueueId;
use crate::ports::{KvError, Moment};

/// The index key that a pending row has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexedAs {
    Claimed,
    Member,
    /// A due key in the queue of a named sink.
    Queued,
    /// A due key with the row's time.
    Due,
    /// A due key that was moved without rewriting the row. Such a row is due already.
    Moved,
}

pub(crate) fn indexed_as(
    store: &dyn Moment,
    tenant: TenantOrd,
    key: DeliveryKey,
    row: &DeliveryRow,
) -> Result<IndexedAs, KvError> {
    let DeliveryKey { seq, sink } = key;
    let has = |key: &[u8]| store.get(Cf::Index, key).map(|value| value.is_some());
    Ok(if has(&ClaimedKey { tenant, seq, sink }.encode())? {
        IndexedAs::Claimed
    } else if has(&DueKey { tenant, at_ms: row.at_ms, seq, sink }.encode())? {
        IndexedAs::Due
    } else if let Some(lane) = row.lane
        && has(&LaneMemberKey { tenant, lane, seq, sink }.encode())?
    {
        IndexedAs::Member
    } else if let (Some(source_id), Some(name)) = (&row.source_id, row.sink_name.as_deref())
        && has(&QueueId::of(source_id, name).due(tenant, key).encode())?
    {
        IndexedAs::Queued
    } else {
        IndexedAs::Moved
    })
}
