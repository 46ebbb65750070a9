//! `GET /v1/deliveries`, and the deliveries of one hook.

use super::Admin;
use crate::api::ApiError;
use crate::api::deliveries::DeliveryPage;
use crate::dispatch::inspect::deliveries::{DeliveryEntry, DeliveryListing};
use crate::dispatch::{DeliveryFilter, Pauses, RowCursor};
use crate::model::ids::Seq;

struct RowPage {
    entries: Vec<DeliveryEntry>,
    next: Option<RowCursor>,
}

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
    ) -> Result<DeliveryPage, ApiError> {
        let end = self.mark.get().plus(1);
        let cursor = match cursor {
            Some(cursor) => cursor.before(end),
            None => RowCursor::over(Seq::FIRST..end),
        };
        let RowPage { entries, next } = self.delivery_page(filter, cursor, limit).await?;
        Ok(DeliveryPage { deliveries: entries, next_cursor: next.map(|next| next.to_string()) })
    }

    pub(super) async fn delivery_entries(&self, seq: Seq) -> Result<Vec<DeliveryEntry>, ApiError> {
        let mut all = Vec::new();
        let mut next = Some(RowCursor::of_hook(seq));
        while let Some(cursor) = next {
            let page = self.delivery_page(DeliveryFilter::default(), cursor, usize::MAX).await?;
            all.extend(page.entries);
            next = page.next;
        }
        Ok(all)
    }

    async fn delivery_page(
        &self,
        filter: DeliveryFilter,
        cursor: RowCursor,
        limit: usize,
    ) -> Result<RowPage, ApiError> {
        let store = &self.store;
        let listing = DeliveryListing {
            filter,
            sources: self.sources.table().now(),
            pauses: Pauses::read(store).await?,
            now_ms: self.steady.now_ms(),
        };
        let (mut entries, next) =
            store.read_snapshot(move |store| listing.page(store, cursor, limit)).await?;

        // Rows have due times on the steady clock, and the response has wall-clock times.
        for at_ms in entries.iter_mut().filter_map(|entry| entry.next_attempt_at.as_mut()) {
            *at_ms = self.steady.shown_ms(*at_ms);
        }
        Ok(RowPage { entries, next })
    }
}
