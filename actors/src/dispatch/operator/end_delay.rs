//! Finds the delays of one hook, which an operator has named in a retry or a resend.

use crate::dispatch::rows::delay::{BothClocks, delay_left_ms, is_in_delay};
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::indexed::{IndexedAs, indexed_as};
use crate::dispatch::rows::sink_ref::SinkRef;
use crate::dispatch::rows::stored::{read_hook, tenant_of};
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{DeliveryKey, DueKey, DueValue};
use crate::ports::{KvError, Moment};

#[derive(Clone, Copy)]
pub(crate) struct DelayFinder {
    pub(crate) seq: Seq,
    pub(crate) now: BothClocks,
}

/// The index entry of a row that has a delay left.
pub(crate) struct DelayedRow {
    pub(crate) tenant: TenantOrd,
    /// `None` for a member of a lane, which keeps its place there.
    pub(crate) due: Option<DueRow>,
}

impl DelayFinder {
    /// Returns `None` unless the row is one of the hook's, and has a delay left.
    pub(crate) fn find(
        &self,
        store: &dyn Moment,
        key: DeliveryKey,
        row: &DeliveryRow,
        sink: Option<SinkRef<'_>>,
    ) -> Result<Option<DelayedRow>, KvError> {
        if key.seq != self.seq || row.state != RowState::Pending || row.attempts > 0 {
            return Ok(None);
        }
        let Some(hook) = read_hook(store, key.seq)? else { return Ok(None) };
        let Some(tenant) = tenant_of(store, &hook)? else { return Ok(None) };

        // A row behind the head of its lane has not been claimed, so it has no record of its delay yet.
        let delay_ms = sink.and_then(|sink| sink.sink.policy().delay_ms);
        let left_ms = |delay_ms| delay_left_ms(delay_ms, row, hook.received_at_ms, self.now);
        if !is_in_delay(row, self.now.steady_ms) && delay_ms.and_then(left_ms).is_none() {
            return Ok(None);
        }

        Ok(match indexed_as(store, tenant, key, row)? {
            IndexedAs::Due => {
                let key = DueKey { tenant, at_ms: row.at_ms, seq: key.seq, sink: key.sink };
                let value = store.get(Cf::Index, &key.encode())?;
                let value = value.as_deref().and_then(DueValue::decode);
                value.map(|value| DelayedRow { tenant, due: Some(DueRow { key, value }) })
            }
            IndexedAs::Member => Some(DelayedRow { tenant, due: None }),
            IndexedAs::Claimed | IndexedAs::Queued | IndexedAs::Moved => None,
        })
    }
}
