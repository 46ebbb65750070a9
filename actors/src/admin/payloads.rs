//! Search in payloads, and export.
//!
//! A [`PayloadScan`] returns *hits*: the hooks that may match by their metadata and payload. This module checks each hit's
//! event type and deliveries against history, and fills the page.

mod follow;

use std::sync::Arc;

pub use self::follow::FollowedPage;
use super::Admin;
use crate::api::ApiError;
use crate::archive::ArchiveError;
use crate::history::read::QueuedRows;
use crate::history::{
    HistoryEntry, HistoryQuery, Outcome, PayloadCursor, PayloadHit, PayloadPage, PayloadScan,
    SearchScope, Unreadable,
};
use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::model::history::Summary;
use crate::sources::SourceSet;

/// The stored bytes of a page's hooks, after which it is full.
const MAX_PAGE_BYTES: usize = 16 << 20;

/// The most sources that a page names as discarding.
const MAX_DISCARDING: usize = 20;

/// The most delivery rows that are read for the hooks without history.
const MAX_QUEUED_ROWS: usize = 10_000;

impl Admin {
    /// Scans the synced local hooks and the catalogued segments for up to `limit` hooks that match `query` and `filter`.
    /// The caller bounds the number of concurrent scans.
    ///
    /// # Errors
    /// The store or its runtime sources cannot be read, or `cursor` is from before a restore.
    pub async fn search_payloads(
        &self,
        mut query: HistoryQuery,
        filter: Option<HookFilter>,
        cursor: Option<PayloadCursor>,
        limit: usize,
    ) -> Result<PayloadPage, ApiError> {
        let sources = self.loaded_sources()?;
        let now_ms = self.clock.now_ms();

        let history_since_ms = self.health.coverage().history_since_ms;
        if query.inherited_only {
            query.since_ms = query.since_ms.max(history_since_ms);
        }

        // A resend of the matches must not copy a hook that is still queued, even if history lacks it.
        let reads_payloads = query.text.is_some() || filter.is_some();
        let reads_queue = query.needs_queued_rows || query.wants_unfinished() || reads_payloads;

        let warnings = filter.iter().flat_map(HookFilter::warnings).collect();
        let archive = &self.archive;
        let scan = PayloadScan::start(
            archive,
            Arc::clone(&sources),
            query.clone(),
            filter,
            cursor,
            now_ms,
        )
        .await?;
        let restored = "the store was restored during the search; search again without a cursor";
        let mut scan = scan.ok_or_else(|| ApiError::invalid_because("cursor", restored))?;

        let mut checker =
            HitChecker { query: &query, sources: &sources, history_since_ms, queued: None };
        let mut page = PageBuilder { limit: limit.max(1), ..PageBuilder::default() };

        // The event type and the outcome can reject hits, so a page can take several rounds.
        while page.wants_more() {
            let hits = page.next_hits(&mut scan).await?;
            let entries = self.entries_of(&hits, &mut page.unreadable_history).await;
            if reads_queue && checker.needs_queued_rows(&entries) {
                // If the read fails, the hooks without history are undecided.
                checker.queued = Some(self.oldest_queued_rows(MAX_QUEUED_ROWS).await);
            }

            for (hit, entry) in hits.into_iter().zip(entries) {
                page.add(&checker, checker.candidate(hit, entry));
            }
        }

        let scanned = PayloadPage { warnings, history_since: history_since_ms, ..scan.finish() };
        self.add_gaps(&query, page.finish(&query, scanned)).await
    }

    /// A scan must wait for the sources, because only its source knows a hook's event type and its credential headers.
    fn loaded_sources(&self) -> Result<Arc<SourceSet>, ApiError> {
        let sources = self.sources.table().now();
        if sources.is_loading {
            return Err(ApiError::store_unavailable("the sources are still loading"));
        }
        Ok(sources)
    }

    /// Adds the time ranges and the sources whose hooks the search cannot find. Runs after the scan, so that it includes the
    /// hooks that were deleted ahead of it.
    async fn add_gaps(
        &self,
        query: &HistoryQuery,
        mut page: PayloadPage,
    ) -> Result<PayloadPage, ApiError> {
        // A search for one id is complete once it has found that hook.
        if page.hooks.iter().any(|(entry, _)| query.names(entry.id)) {
            return Ok(PayloadPage { next_cursor: None, ..page });
        }
        // The search of history that it completes has reported the gaps.
        if query.inherited_only {
            return Ok(page);
        }

        let scope = if query.archived_only {
            SearchScope::Archive
        } else if query.wants_unfinished() {
            SearchScope::Unfinished
        } else {
            SearchScope::Payloads
        };
        let coverage = self.health.coverage();
        page.missing = coverage.gaps(scope, query.times()).await?;
        page.fleet = coverage.of_fleet(scope, query.times(), &mut page.missing).await?;

        let set = self.sources.table().now();
        let discarding = set.sources.iter().filter(|source| {
            source.selector().discards()
                && query.source_id.as_ref().is_none_or(|id| *id == source.id)
        });
        page.discarding_sources =
            discarding.take(MAX_DISCARDING).map(|source| source.id.clone()).collect();
        Ok(page)
    }

    /// Returns the history of each hit. If it cannot be read, no hit has any, and `gap` grows to include them.
    async fn entries_of(
        &self,
        hits: &[PayloadHit],
        gap: &mut Option<Unreadable>,
    ) -> Vec<Option<HistoryEntry>> {
        let why = match self.history_of_all(hits.iter().map(PayloadHit::id).collect()).await {
            Ok(entries) => return entries,
            Err(ApiError::StoreUnavailable { message: why }) => why,
            Err(error) => error.to_string(),
        };

        for hit in hits {
            let at_ms = hit.id().at_ms();
            let gap = gap.get_or_insert_with(|| {
                Unreadable::new(at_ms, at_ms, format!("their history cannot be read: {why}"))
            });
            gap.from = gap.from.min(at_ms);
            gap.to = gap.to.max(at_ms);
        }
        hits.iter().map(|_| None).collect()
    }
}

/// A hit, with what the node knows of its deliveries.
struct Candidate {
    hit: PayloadHit,
    entry: HistoryEntry,
    /// If false, `entry` was built from the hook itself and its rows in the queue.
    has_history: bool,
}

/// Whether a candidate matches the search.
enum Match {
    Yes,
    No,
    Unknown(UndecidedCause),
}

/// The reason that a hook can be neither listed nor ruled out.
enum UndecidedCause {
    /// The filter or the text cannot be applied to its payload.
    Payload,
    /// Its event type or its outcome is unknown.
    HistoryMissing,
    /// The same, for a hook that is older than the retention of history.
    HistoryExpired,
}

/// Applies the parts of a query that depend on history.
struct HitChecker<'a> {
    query: &'a HistoryQuery,
    sources: &'a SourceSet,
    /// The start of the retention of history; `None` while history is off.
    history_since_ms: Option<u64>,
    /// The oldest delivery rows. They are read at most once, and only if a hit needs them.
    queued: Option<QueuedRows>,
}

impl HitChecker<'_> {
    /// An unfinished delivery has a row in the queue, which can decide a hook without history.
    fn needs_queued_rows(&self, entries: &[Option<HistoryEntry>]) -> bool {
        self.queued.is_none() && entries.iter().any(Option::is_none)
    }

    fn candidate(&self, hit: PayloadHit, recorded: Option<HistoryEntry>) -> Candidate {
        if let Some(entry) = recorded {
            return Candidate { hit, entry, has_history: true };
        }

        let summary = Summary::of(&hit.hook, hit.event_type.as_deref());
        let mut entry = HistoryEntry::without_history(hit.id(), &summary);
        let rows = self.queued.as_ref().and_then(|queued| queued.by_hook.get(&entry.id));
        entry.add_rows(rows.map_or(&[], Vec::as_slice), self.sources);
        Candidate { hit, entry, has_history: false }
    }

    /// One failed test rules a hook out, even if the others are undecided (`None`).
    fn check(&self, candidate: &Candidate) -> Match {
        let payload = candidate.hit.payload_matches;
        let event_type = self.event_type_matches(candidate);
        let deliveries = self.deliveries_match(candidate);

        if [payload, event_type, deliveries].contains(&Some(false)) {
            Match::No
        } else if event_type.is_none() || deliveries.is_none() {
            Match::Unknown(self.why_history_is_unknown(candidate))
        } else if payload.is_none() {
            Match::Unknown(UndecidedCause::Payload)
        } else {
            Match::Yes
        }
    }

    /// Tests the event type that history recorded, or else the one that the source defines now. `None` if there is neither.
    fn event_type_matches(&self, candidate: &Candidate) -> Option<bool> {
        let Some(wanted) = self.query.event_type.as_deref() else { return Some(true) };
        if candidate.has_history {
            Some(candidate.entry.event_type.as_deref() == Some(wanted))
        } else if candidate.hit.defines_event_type {
            Some(candidate.hit.event_type.as_deref() == Some(wanted))
        } else {
            None
        }
    }

    /// Tests the outcome, the sink and the statuses. `None` if a delivery that the node does not know could match.
    fn deliveries_match(&self, candidate: &Candidate) -> Option<bool> {
        if candidate.entry.has_deliveries(self.query, self.sources) {
            Some(true)
        } else if self.knows_deliveries(candidate) {
            Some(false)
        } else {
            None
        }
    }

    /// Whether the entry has everything that the query asks about the hook's deliveries.
    fn knows_deliveries(&self, candidate: &Candidate) -> bool {
        if candidate.has_history {
            return candidate.entry.outcome != Outcome::Unknown;
        }
        let Some(queued) = &self.queued else { return false };
        // A row does not have the statuses of its attempts.
        let lacks_statuses =
            self.query.statuses.is_some() && queued.by_hook.contains_key(&candidate.entry.id);
        self.query.wants_unfinished() && queued.is_complete && !lacks_statuses
    }

    fn why_history_is_unknown(&self, candidate: &Candidate) -> UndecidedCause {
        let received_ms = candidate.entry.id.at_ms();
        let is_expired = self.history_since_ms.is_some_and(|since_ms| received_ms < since_ms);
        // Delivery rows outlast history, so a search for them does not blame the retention.
        if is_expired && !(self.query.wants_unfinished() && self.queued.is_some()) {
            UndecidedCause::HistoryExpired
        } else {
            UndecidedCause::HistoryMissing
        }
    }
}

/// Collects the matches of one page, and counts its undecided hooks.
#[derive(Default)]
struct PageBuilder {
    limit: usize,
    hooks: Vec<(HistoryEntry, Envelope)>,
    /// The stored size of `hooks`.
    bytes: usize,
    /// The scan has reached its end, or has spent the budget of this request.
    is_scan_over: bool,
    undecided: u64,
    history_missing: u64,
    history_expired: u64,
    /// The first advice of a hit that was not ruled out.
    advice: Option<String>,
    /// The receive times of the hits whose history cannot be read.
    unreadable_history: Option<Unreadable>,
}

impl PageBuilder {
    fn wants_more(&self) -> bool {
        !self.is_scan_over && self.has_room(self.hooks.len(), self.bytes)
    }

    fn has_room(&self, hooks: usize, bytes: usize) -> bool {
        hooks < self.limit && bytes < MAX_PAGE_BYTES
    }

    /// Returns as many hits as would fill the page if they all matched, or fewer if the scan is over.
    async fn next_hits(&mut self, scan: &mut PayloadScan) -> Result<Vec<PayloadHit>, ApiError> {
        let failed = |error: ArchiveError| ApiError::store_unavailable(error);
        let mut hits = Vec::new();
        let mut hooks = self.hooks.len();
        let mut bytes = self.bytes;
        while self.has_room(hooks, bytes) {
            let Some(hit) = scan.next(hooks, self.limit).await.map_err(failed)? else {
                self.is_scan_over = true;
                break;
            };
            hooks += 1;
            bytes += hit.bytes;
            hits.push(hit);
        }
        Ok(hits)
    }

    fn add(&mut self, checker: &HitChecker<'_>, candidate: Candidate) {
        match checker.check(&candidate) {
            Match::Yes => self.push(candidate),
            Match::No => {}
            Match::Unknown(cause) => self.count_undecided(candidate, cause),
        }
    }

    fn push(&mut self, candidate: Candidate) {
        self.keep_first_advice(candidate.hit.advice);
        self.bytes += candidate.hit.bytes;
        self.hooks.push((candidate.entry, candidate.hit.hook));
    }

    fn count_undecided(&mut self, candidate: Candidate, cause: UndecidedCause) {
        self.keep_first_advice(candidate.hit.advice);
        self.undecided += 1;
        match cause {
            UndecidedCause::Payload => {}
            UndecidedCause::HistoryMissing => self.history_missing += 1,
            UndecidedCause::HistoryExpired => self.history_expired += 1,
        }
    }

    fn keep_first_advice(&mut self, advice: Option<String>) {
        if self.advice.is_none() {
            self.advice = advice;
        }
    }

    /// Adds the results to the page that the scan has returned.
    fn finish(self, query: &HistoryQuery, mut scanned: PayloadPage) -> PayloadPage {
        if query.tests_deliveries() {
            scanned.unreadable.extend(self.unreadable_history);
        }
        scanned.warnings.extend(self.advice);
        PayloadPage {
            hooks: self.hooks,
            undecided: self.undecided,
            history_missing: self.history_missing,
            history_expired: self.history_expired,
            ..scanned
        }
    }
}
