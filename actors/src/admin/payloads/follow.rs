//! An export that follows new hooks: each page has those after the position of the previous page, oldest first.

use std::sync::Arc;

use super::{HitChecker, PageBuilder};
use crate::admin::Admin;
use crate::api::ApiError;
use crate::history::{
    FollowPosition, FollowScan, HistoryQuery, PayloadHit, PayloadPage, Unreadable,
};
use crate::model::filter::HookFilter;
use crate::model::ids::Seq;
use crate::queue::BatcherHandle;
use crate::sources::SourceSet;

const NO_ARCHIVE: &str = "this node has no archive and deletes a hook with its last delivery, so a hook that is delivered \
                          quickly will be missed; configure `storage`";

/// One page of an export that follows new hooks.
#[derive(Debug)]
pub struct FollowedPage {
    /// Its hooks are oldest first, and its gaps are only those that it has passed.
    pub page: PayloadPage,
    pub position: FollowPosition,
    /// Durable hooks follow the position already.
    pub has_more: bool,
}

/// A page's hooks, and the seq of the first hit that did not fit.
struct FilledPage {
    builder: PageBuilder,
    left_out_from: Option<Seq>,
}

impl Admin {
    /// Returns up to `limit` hooks after the position `after` that match `query` and `filter`. Without a position, it returns
    /// no hook, but the newest position and the warnings for a new reader. The caller bounds the number of concurrent scans.
    ///
    /// # Errors
    /// The store, its runtime sources or the object store cannot be read.
    pub async fn follow_payloads(
        &self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        after: Option<FollowPosition>,
        limit: usize,
    ) -> Result<FollowedPage, ApiError> {
        let sources = self.loaded_sources()?;
        let archive = &self.archive;
        let newest = FollowPosition::newest(archive, self.clock.now_ms())?;
        let caught_up = |page| FollowedPage { page, position: newest, has_more: false };

        // Three cases need no read.
        let Some(after) = after else {
            return Ok(caught_up(self.page_for_new_reader(&query, filter.as_ref()).await?));
        };
        let unread = |reason: &str| {
            Unreadable::new(after.caught_up_ms, newest.caught_up_ms, reason.to_owned())
        };
        if !after.leads_to(newest) {
            let gap =
                Unreadable { lost: true, ..unread("the node's store was restored or replaced") };
            return Ok(caught_up(PayloadPage { missing: vec![gap], ..PayloadPage::default() }));
        }
        if after.seq == newest.seq {
            return Ok(caught_up(PayloadPage::default()));
        }

        let scan = FollowScan::new(
            archive,
            self.archives_new_hooks(),
            Arc::clone(&sources),
            query.clone(),
            filter,
        );
        let read = scan.read(after.seq, newest.seq).await;
        let read = read.map_err(ApiError::store_unavailable)?;
        let scanned = PayloadPage {
            unreadable: read.defect.iter().map(|defect| unread(defect)).collect(),
            scanned_bytes: read.scanned_bytes,
            ..PayloadPage::default()
        };

        let FilledPage { builder, left_out_from } =
            self.fill_page(&query, &sources, read.hits, limit).await;
        let mut page = builder.finish(&query, scanned);
        if read.has_holes {
            let since_ms = query.since_ms.max(Some(after.caught_up_ms));
            page = self.add_gaps(&HistoryQuery { since_ms, ..query }, page).await?;
        }

        let through = left_out_from.map_or(read.through, |seq| Seq(seq.0 - 1));
        Ok(FollowedPage {
            page,
            position: after.moved_to(through, newest),
            has_more: through < newest.seq,
        })
    }

    /// Returns a page without hooks, which names the hooks that the reader will not get.
    async fn page_for_new_reader(
        &self,
        query: &HistoryQuery,
        filter: Option<&HookFilter>,
    ) -> Result<PayloadPage, ApiError> {
        let mut page = self.add_gaps(query, PayloadPage::default()).await?;
        // These gaps are in the past.
        page.missing.clear();
        page.warnings.extend(filter.into_iter().flat_map(HookFilter::warnings));
        if !self.archives_new_hooks() {
            page.warnings.push(NO_ARCHIVE.to_owned());
        }
        Ok(page)
    }

    fn archives_new_hooks(&self) -> bool {
        self.ingest.batchers.iter().any(BatcherHandle::archives)
    }

    /// Checks the hits against history, in their order, until the page is full.
    async fn fill_page(
        &self,
        query: &HistoryQuery,
        sources: &SourceSet,
        hits: Vec<(Seq, PayloadHit)>,
        limit: usize,
    ) -> FilledPage {
        let history_since_ms = self.health.coverage().history_since_ms;
        let checker = HitChecker { query, sources, history_since_ms, queued: None };
        let mut builder = PageBuilder { limit: limit.max(1), ..PageBuilder::default() };

        let (seqs, hits): (Vec<_>, Vec<_>) = hits.into_iter().unzip();
        let entries = self.entries_of(&hits, &mut builder.unreadable_history).await;
        for ((seq, hit), entry) in seqs.into_iter().zip(hits).zip(entries) {
            if !builder.wants_more() {
                return FilledPage { builder, left_out_from: Some(seq) };
            }
            builder.add(&checker, checker.candidate(hit, entry));
        }
        FilledPage { builder, left_out_from: None }
    }
}
