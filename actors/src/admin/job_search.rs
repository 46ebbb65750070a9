//! The search of a replay job, which follows the pages of `GET /v1/history` to their end.

use std::ops::Range;

use async_trait::async_trait;

use super::Admin;
use crate::api::ApiError;
use crate::archive::FoundHook;
use crate::history::queued::QueuedPage;
use crate::history::{HistoryEntry, HistoryQuery};
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, Seq};
use crate::replay::{HookSearch, MatchVisitor, SearchFailed};

/// The most hooks of one page.
const PAGE_HOOKS: usize = 1_000;

impl From<ApiError> for SearchFailed {
    fn from(error: ApiError) -> Self {
        if let ApiError::StoreUnavailable { message } = error {
            return Self { cause: message };
        }
        Self { cause: error.to_string() }
    }
}

#[async_trait]
impl HookSearch for Admin {
    async fn each_match(
        &self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        visit: &mut MatchVisitor<'_>,
    ) -> Result<bool, SearchFailed> {
        if filter.is_none() && query.text.is_none() && self.keeps_history() {
            return self.each_in_history(query, visit).await;
        }
        self.each_in_payloads(HistoryQuery { needs_queued_rows: true, ..query }, filter, visit)
            .await
    }

    async fn queued_matches(
        &self,
        query: HistoryQuery,
        seqs: Range<Seq>,
        limit: usize,
    ) -> Result<QueuedPage, SearchFailed> {
        let page =
            self.read_history(move |view, store| view.queued_page(store, &query, seqs, limit));
        Ok(page.await?)
    }

    async fn state_of(&self, hook: &FoundHook) -> Result<HistoryEntry, SearchFailed> {
        Ok(self.deliveries_now(hook).await?)
    }

    async fn exceeds_deliveries(
        &self,
        hook: &FoundHook,
        known: usize,
    ) -> Result<bool, SearchFailed> {
        Ok(self.has_more_deliveries(hook, known).await?)
    }

    async fn current_entries(
        &self,
        ids: Vec<HookId>,
    ) -> Result<Vec<Option<HistoryEntry>>, SearchFailed> {
        Ok(self.history_of_all(ids).await?)
    }
}

impl Admin {
    async fn each_in_history(
        &self,
        query: HistoryQuery,
        visit: &mut MatchVisitor<'_>,
    ) -> Result<bool, SearchFailed> {
        let mut is_complete = true;
        let mut cursor = None;
        let has_inherited = loop {
            let page = self.history(query.clone(), cursor, PAGE_HOOKS).await?;
            is_complete &= page.unreadable.is_empty();
            if page.hooks.into_iter().try_for_each(&mut *visit).is_break() {
                return Ok(is_complete);
            }

            cursor = page.next_cursor;
            if cursor.is_none() {
                is_complete &= !page.missing.iter().any(|gap| gap.may_hide_match(false, true));
                break page.fleet.is_some_and(|nodes| !nodes.inherited.is_empty());
            }
        };

        // History lacks the hooks of a peer that is gone.
        if has_inherited {
            let query = HistoryQuery { inherited_only: true, ..query };
            is_complete &= self.each_in_payloads(query, None, visit).await?;
        }
        Ok(is_complete)
    }

    async fn each_in_payloads(
        &self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        visit: &mut MatchVisitor<'_>,
    ) -> Result<bool, SearchFailed> {
        let mut is_complete = true;
        let mut cursor = None;
        loop {
            let page =
                self.search_payloads(query.clone(), filter.clone(), cursor, PAGE_HOOKS).await?;
            is_complete &= page.unreadable.is_empty() && page.undecided == 0;
            if page.hooks.into_iter().try_for_each(|(entry, _)| visit(entry)).is_break() {
                return Ok(is_complete);
            }

            cursor = page.next_cursor;
            if cursor.is_none() {
                let has_gap = page.missing.iter().any(|gap| gap.may_hide_match(true, true));
                return Ok(is_complete && !has_gap);
            }
        }
    }
}
