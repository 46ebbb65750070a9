//! Finds the holds that the store shows. Only the memory of dispatch shows the others.

use crate::dispatch::hold::Hold;
use crate::dispatch::rows::indexed::IndexedAs;
use crate::dispatch::rows::lane_index::heads_of;
use crate::dispatch::rows::outcome::SINK_LIMITED;
use crate::dispatch::rows::pauses::Pauses;
use crate::dispatch::rows::sink_ref::SinkRef;
use crate::dispatch::rows::stored::read_hook;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::HookId;
use crate::model::keys::{ClaimedKey, LaneKey};
use crate::model::sink_binding::RowSink;
use crate::ports::KvError;
use crate::sources::{Found, SourceSet};
use crate::store::StoreHandle;

/// A pending row, as a listing has read it.
#[derive(Clone, Debug)]
pub(crate) struct PendingDelivery {
    /// The key that its claim has, or will have.
    pub(crate) key: ClaimedKey,
    pub(crate) hook: HookId,
    pub(crate) source_id: String,
    pub(crate) row: DeliveryRow,
    pub(crate) indexed: IndexedAs,
}

impl PendingDelivery {
    pub(crate) fn stored_sink(&self) -> RowSink<'_> {
        RowSink::of(self.key.sink, &self.row)
    }

    pub(crate) fn sink<'a>(&self, sources: &'a SourceSet) -> Option<SinkRef<'a>> {
        SinkRef::of_row(sources, &self.source_id, self.stored_sink())
    }

    /// The row's due time on the steady clock, if it has one that has not come.
    pub(crate) fn future_due_ms(&self, now_ms: u64) -> Option<u64> {
        (self.indexed == IndexedAs::Due && self.row.at_ms > now_ms).then_some(self.row.at_ms)
    }

    /// Returns `None` if the row is due or claimed.
    pub(crate) fn stored_hold(
        &self,
        sources: &SourceSet,
        pauses: &Pauses,
        now_ms: u64,
    ) -> Option<Hold> {
        let sink = self.sink(sources);
        let is_paused = sink.is_some_and(|sink| pauses.paused_at(sink).is_some());
        let is_pulled = sink.is_none_or(|sink| sink.sink.pulled().is_some());
        match self.indexed {
            IndexedAs::Claimed => None,
            _ if is_paused => Some(Hold::Paused),
            IndexedAs::Member => Some(Hold::Lane),
            IndexedAs::Queued if is_pulled => Some(Hold::Consumer),
            IndexedAs::Queued | IndexedAs::Due | IndexedAs::Moved => {
                self.future_due_ms(now_ms).map(|_| self.cause_of_due_time(sources))
            }
        }
    }

    /// A parked row keeps the error of its last attempt, so after an attempt every wait counts as one for the retry.
    fn cause_of_due_time(&self, sources: &SourceSet) -> Hold {
        if matches!(sources.find(&self.source_id), Found::Unreadable) {
            return Hold::UnreadableSource;
        }
        let Some(sink) = self.sink(sources).filter(SinkRef::is_enabled) else {
            return Hold::SinkGone;
        };

        if sink.lacks_destination() {
            return Hold::MissingDestination;
        }

        let may_wait_for_check_in =
            self.row.error.is_some() && sink.sink.inline_max_bytes().is_some();
        if self.row.attempts > 0 {
            Hold::Retry
        } else if self.row.error.as_deref() == Some(SINK_LIMITED) {
            Hold::Deferred
        } else if may_wait_for_check_in {
            Hold::CheckIn
        } else if self.row.delay_end_ms().is_some() {
            Hold::Delay
        } else {
            Hold::Retry
        }
    }

    /// Returns the hook at the head of the row's lane, if that is readable.
    pub(crate) async fn head_of_lane(
        &self,
        store: &StoreHandle,
    ) -> Result<Option<HookId>, KvError> {
        let Some(lane) = self.row.lane else { return Ok(None) };
        let heads = heads_of(store, &[LaneKey { tenant: self.key.tenant, lane }]).await?;
        let Some(head) = heads.into_iter().next().flatten() else { return Ok(None) };
        store.read_live(move |store| Ok(read_hook(store, head.seq)?.map(|hook| hook.id))).await
    }
}
