//! `GET /v1/history`, and the history of one hook.

mod names;
mod traffic;

use super::Admin;
use crate::api::ApiError;
use crate::history::read::{HistoryView, QueuedRows};
use crate::history::{
    Coverage, CoveredNodes, EntryPage, HistoryCursor, HistoryEntry, HistoryQuery, HistoryValues,
    SearchScope, Unreadable,
};
use crate::model::cf::Cf;
use crate::model::erase_job::LastErased;
use crate::model::history::{FAMILY, HistoryKey};
use crate::model::ids::HookId;
use crate::ports::{KvError, Moment};
use crate::queue::read_erased;
use crate::store::scan;
use crate::store::skipped::SkippedDelivery;

/// The hooks of a selection that this node's history may lack.
struct HistoryGaps {
    missing: Vec<Unreadable>,
    fleet: Option<CoveredNodes>,
}

impl Admin {
    pub fn keeps_history(&self) -> bool {
        self.store.keeps_history
    }

    /// Returns up to `limit` matching hooks. A page examines a bounded number of hooks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn history(
        &self,
        query: HistoryQuery,
        cursor: Option<HistoryCursor>,
        limit: usize,
    ) -> Result<EntryPage, ApiError> {
        let owned_query = query.clone();
        let mut page = self
            .read_history(move |view, store| view.page(store, &owned_query, cursor, limit.max(1)))
            .await?;
        page.oldest_at = self.history_start().await?;

        // A search for one id is complete once it has found that hook.
        if !page.hooks.iter().any(|hook| query.names(hook.id)) {
            let HistoryGaps { missing, fleet } = self.history_gaps(&query).await?;
            page = EntryPage { missing, fleet, ..page };
        }
        Ok(page)
    }

    /// Returns `None` if history is empty.
    async fn history_start(&self) -> Result<Option<u64>, KvError> {
        let known_ms = *self.history_oldest_ms.borrow();
        let oldest_ms = match known_ms {
            Some(oldest_ms) => Some(oldest_ms),
            // The sweeper has not seen the first hook yet.
            None => self.store.read_live(first_hook_ms).await?,
        };

        let Some(oldest_ms) = oldest_ms else { return Ok(None) };
        self.health.coverage().history_start(oldest_ms).await.map(Some)
    }

    async fn history_gaps(&self, query: &HistoryQuery) -> Result<HistoryGaps, KvError> {
        let coverage = self.health.coverage();
        let mut missing = coverage.gaps(SearchScope::History, query.times()).await?;
        for gap in missing.iter_mut().filter(|gap| gap.retained_since.is_some()) {
            gap.hooks_remain = Some(self.may_still_have_hooks(query, &coverage, gap).await?);
        }

        // No archive has the unfinished deliveries of a peer that is gone.
        let scope =
            if query.wants_unfinished() { SearchScope::Unfinished } else { SearchScope::History };
        let fleet = coverage.of_fleet(scope, query.times(), &mut missing).await?;
        Ok(HistoryGaps { missing, fleet })
    }

    /// Whether the node may still have hooks that the query wants, although their history has expired.
    async fn may_still_have_hooks(
        &self,
        query: &HistoryQuery,
        coverage: &Coverage,
        gap: &Unreadable,
    ) -> Result<bool, KvError> {
        if !query.wants_unfinished() {
            return coverage.may_be_archived(gap).await;
        }
        let oldest = self.oldest_queued_rows(1).await;
        Ok(match oldest.by_hook.keys().next() {
            Some(id) => id.at_ms() <= gap.to,
            None => !oldest.is_complete,
        })
    }

    /// Reads up to `limit` of the oldest delivery rows. After a failure the result is empty and incomplete.
    pub(super) async fn oldest_queued_rows(&self, limit: usize) -> QueuedRows {
        let rows = self.read_history(move |view, store| view.queued_rows(store, limit));
        rows.await.unwrap_or_default()
    }

    /// Returns the reason that a hook with this id may have arrived, although no lookup finds it.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn why_missing(&self, id: HookId) -> Result<Option<String>, ApiError> {
        let coverage = self.health.coverage();
        let at_ms = id.at_ms();

        // If history is complete for that time, the hook did not arrive at this node.
        let history_gap = coverage.gaps(SearchScope::History, at_ms..=at_ms).await?.pop();
        if history_gap.is_none() && self.keeps_history() {
            return Ok(self.unarchived_on_peers(at_ms));
        }

        Ok(match coverage.gaps(SearchScope::Payloads, at_ms..=at_ms).await?.pop() {
            Some(gap) => Some(gap.reason),
            None => self.unarchived_on_peers(at_ms),
        })
    }

    /// Returns `None` if history is off, or does not have the hook.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn history_of(&self, id: HookId) -> Result<Option<HistoryEntry>, ApiError> {
        Ok(self.history_of_all(vec![id]).await?.pop().flatten())
    }

    pub(crate) async fn history_of_all(
        &self,
        ids: Vec<HookId>,
    ) -> Result<Vec<Option<HistoryEntry>>, ApiError> {
        if !self.keeps_history() {
            return Ok(ids.iter().map(|_| None).collect());
        }
        self.read_history(move |view, store| view.hooks(store, &ids)).await
    }

    /// Lists the sources, tenants and event types of the newest hooks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn history_values(&self) -> Result<HistoryValues, ApiError> {
        self.read_history(|view, store| view.values(store)).await
    }

    /// Reads from a snapshot, in which a delivery has either its row in the queue or its end in history.
    pub(super) async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&HistoryView, &dyn Moment) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let store = &self.store;
        let mark = self.mark.get();
        let sources = self.sources.table().now();
        let erased = read_erased(store).await?;
        let read = move |store: &dyn Moment| {
            let has_skips = SkippedDelivery::is_any_listed(store)?;
            let last_erased =
                LastErased::decode(store.get(Cf::Default, LastErased::KEY)?.as_deref());
            read(&HistoryView { mark, erased, last_erased, sources, has_skips }, store)
        };
        Ok(store.read_snapshot(read).await?)
    }
}

/// Returns the receive time of the first hook in history.
fn first_hook_ms(store: &dyn Moment) -> Result<Option<u64>, KvError> {
    let first = store.scan(scan(FAMILY, HistoryKey::all(), 1))?.pairs.pop();
    Ok(first.and_then(|(key, _)| HistoryKey::decode(&key)).map(|key| key.id.at_ms()))
}
