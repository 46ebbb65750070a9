//! `GET /v1/deliveries`, and the deliveries of one hook.

use serde_json::{Value, json};

use super::{Admin, AdminError};
use crate::dispatch::inspect::deliveries::{DeliveryEntry, Listing};
use crate::dispatch::{DeliveryFilter, Pauses, RowCursor};
use crate::model::ids::Seq;

impl Admin {
    /// Lists up to `limit` matching deliveries in seq order, and none past the synced mark. A page can be short or empty
    /// and still have a next cursor.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn deliveries(
        &self,
        filter: DeliveryFilter,
        cursor: Option<RowCursor>,
        limit: usize,
    ) -> Result<Value, AdminError> {
        let end = self.handles.mark.get().plus(1);
        let cursor = cursor.map_or(RowCursor::over(Seq::FIRST..end), |cursor| cursor.before(end));
        let (entries, next) = self.page(filter, cursor, limit).await?;
        Ok(json!({"deliveries": entries, "next_cursor": next.map(|next| next.to_string())}))
    }

    /// Lists the unfinished and dead deliveries of a local hook.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn deliveries_of(&self, seq: Seq) -> Result<Value, AdminError> {
        let (mut all, mut next) = (Vec::new(), Some(RowCursor::of_hook(seq)));
        while let Some(cursor) = next {
            let (entries, rest) = self.page(DeliveryFilter::default(), cursor, usize::MAX).await?;
            all.extend(entries);
            next = rest;
        }
        Ok(json!(all))
    }

    async fn page(
        &self,
        filter: DeliveryFilter,
        cursor: RowCursor,
        limit: usize,
    ) -> Result<(Vec<DeliveryEntry>, Option<RowCursor>), AdminError> {
        let store = &self.handles.store;
        let listing = Listing {
            filter,
            sources: self.handles.sources.table().now(),
            pauses: Pauses::read(store).await?,
            now_ms: self.handles.steady.now_ms(),
        };
        let (mut entries, next) =
            store.read_snapshot(move |store| listing.page(store, cursor, limit)).await?;
        for at_ms in entries.iter_mut().filter_map(|entry| entry.next_attempt_at.as_mut()) {
            *at_ms = self.handles.steady.shown_ms(*at_ms);
        }
        Ok((entries, next))
    }
}
