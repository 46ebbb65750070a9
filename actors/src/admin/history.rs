//! `GET /v1/history`, and the history of one hook.

use serde_json::Value;

use super::{Admin, AdminError};
use crate::history::read::View;
use crate::history::{HistoryCursor, HistoryEntry, HistoryPage, HistoryQuery, Reach};
use crate::model::history::{FAMILY, HistoryKey};
use crate::model::ids::HookId;
use crate::ports::{KvError, Moment};
use crate::queue::read_erased;
use crate::store::scan;

impl Admin {
    pub fn keeps_history(&self) -> bool {
        self.handles.store.keeps_history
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
    ) -> Result<HistoryPage, AdminError> {
        let oldest_ms = *self.handles.history_oldest_ms.borrow();
        let wanted = query.clone();
        let page = self.read_history(move |view, store| {
            let mut page = view.page(store, &query, cursor, limit.max(1))?;
            page.oldest_at = oldest_ms;
            // The sweeper has not seen the first hook yet.
            if oldest_ms.is_none() {
                let first = store.scan(scan(FAMILY, HistoryKey::all(), 1))?.pairs.pop();
                page.oldest_at = first.and_then(|it| Some(HistoryKey::decode(&it.0)?.id.at_ms()));
            }
            Ok(page)
        });
        let (mut page, coverage) = (page.await?, self.handles.coverage());
        if let Some(oldest_ms) = page.oldest_at {
            page.oldest_at = Some(coverage.history_start(oldest_ms).await?);
        }
        if !page.hooks.iter().any(|hook| wanted.names(hook.id)) {
            page.missing = coverage.gaps(Reach::History, wanted.times()).await?;
            for gap in page.missing.iter_mut().filter(|gap| gap.retained_since.is_some()) {
                gap.hooks_remain = Some(if wanted.wants_unfinished() {
                    let oldest = self.read_history(|view, store| view.queued_rows(store, 1));
                    let oldest = oldest.await.unwrap_or_default();
                    oldest
                        .by_hook
                        .keys()
                        .next()
                        .map_or(!oldest.is_complete, |id| id.at_ms() <= gap.to)
                } else {
                    coverage.may_be_archived(gap).await?
                });
            }
        }
        Ok(page)
    }

    /// Returns the reason that a hook with this id may have arrived, although no lookup finds it.
    ///
    /// # Errors
    /// The store cannot be read.
    #[doc(hidden)]
    pub async fn why_missing(&self, id: HookId) -> Result<Option<String>, AdminError> {
        let (coverage, at) = (self.handles.coverage(), id.at_ms());
        let history = coverage.gaps(Reach::History, at..=at).await?.pop();
        if history.is_none() && self.keeps_history() {
            return Ok(self.unarchived_on_peers(at));
        }
        let payloads = coverage.gaps(Reach::Payloads, at..=at).await?.pop();
        Ok(payloads.map(|gap| gap.reason).or_else(|| self.unarchived_on_peers(at)))
    }

    /// Returns `None` if history is off, or does not have the hook.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn history_of(&self, id: HookId) -> Result<Option<HistoryEntry>, AdminError> {
        Ok(self.history_of_all(vec![id]).await?.pop().flatten())
    }

    pub(crate) async fn history_of_all(
        &self,
        ids: Vec<HookId>,
    ) -> Result<Vec<Option<HistoryEntry>>, AdminError> {
        if !self.keeps_history() {
            return Ok(ids.iter().map(|_| None).collect());
        }
        self.read_history(move |view, store| ids.iter().map(|id| view.hook(store, *id)).collect())
            .await
    }

    /// Lists the sources, tenants and event types of the newest hooks.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn history_values(&self) -> Result<Value, AdminError> {
        self.read_history(|view, store| view.values(store)).await
    }

    /// Reads from a snapshot, in which a delivery has either its row in the queue or its end in history.
    pub(super) async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View, &dyn Moment) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, AdminError> {
        let (store, mark) = (&self.handles.store, self.handles.mark.get());
        let sources = self.handles.sources.table().now();
        let view = View { mark, erased: read_erased(store).await?, sources };
        Ok(store.read_snapshot(move |store| read(&view, store)).await?)
    }
}
