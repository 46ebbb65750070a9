//! One pass over GitHub's deliveries, from the newest back to the position. It is pure: it only computes rows.
//!
//! A short listing is stored when it ends. A *long* one is stored after each page, and others begin while it continues. Every
//! delivery on a page counts, even one from before the position, because GitHub may have [listed it late](super::recheck).

use std::collections::BTreeMap;

use super::handle::RunOptions;
use super::recheck::Recheck;
use super::rows::{
    CatchUpProgress, CatchUpRows, ListingGap, MissingHook, OVERLAP_MS, UnfinishedListing,
};
use crate::model::catch_up::{DeliveryPage, ListedDelivery, RETENTION_MS};
use crate::store::restore_record::Window;

/// The time for which the rows keep a gap or an abandoned hook. It then moves to the record of losses.
pub(super) const REPORT_MS: u64 = 86_400_000;

/// The pages after which a listing is long.
const SHORT_PAGES: u32 = 10;

/// The oldest listing waits while this many hooks are missing.
pub(super) const MANY_MISSING: usize = 100_000;

/// The limit on the hooks that are tracked for a source. Older deliveries are reported as a gap: at one request per second, they
/// could not be requested in GitHub's three days.
const MAX_TRACKED: usize = 300_000;

/// GitHub's times are cut to whole seconds.
const RESOLUTION_MS: u64 = 1_000;

const PAYLOAD_TOO_LARGE: u16 = 413;

/// The statuses with which the node asks a sender to try again later.
const TRY_LATER: [u16; 2] = [429, 503];

/// The state of the node at the start of a listing.
#[derive(Default)]
pub(super) struct ListingStart {
    /// GitHub's clock.
    pub(super) now_ms: u64,
    /// The node's clock.
    pub(super) node_ms: u64,
    /// The time for which GitHub keeps a delivery.
    pub(super) retention_ms: u64,
    /// The windows of the restore report, oldest first.
    pub(super) restores: Vec<Window>,
    /// `None` unless an operator has requested the listing.
    pub(super) options: Option<RunOptions>,
}

pub(super) struct Listing {
    start: ListingStart,
    /// The progress with this listing's window of a restore, and its gap.
    progress: CatchUpProgress,
    /// Whether it has changed that gap since it was last stored.
    has_new_gap: bool,
    /// Whether it has been stored as unfinished.
    is_stored: bool,
    /// The hooks from this time on get their tries again. A listing that only repeats a failed run has none.
    retry_ms: Option<u64>,
    /// GitHub's clock at the last page.
    now_ms: u64,
    /// The tenant's hooks up to this time were erased, and must not return.
    erased_ms: Option<u64>,
    /// The time of the oldest delivery to read.
    from_ms: u64,
    /// The time up to which the deliveries were known before this listing; `None` for a source's first listing.
    known_ms: Option<u64>,
    pages: u32,
    /// The number of hooks that are missing and have no row yet.
    found: usize,
    /// The next page; `None` once the listing is complete.
    pub(super) cursor: Option<String>,
    /// The page after the last one, and the time that the listing had reached there.
    rest: Option<(String, u64)>,
    /// Set once the complete listing continues as a recheck.
    pub(super) recheck: Option<Recheck>,
    /// The failed requests for that page, not counting rate limits.
    pub(super) failures: u32,
    /// The missing hooks that it has found since it was last stored. Like the maps below, by guid.
    missing: BTreeMap<String, MissingHook>,
    /// The time of each hook's latest successful redelivery.
    received: BTreeMap<String, u64>,
    /// The time of each hook's latest 413.
    too_large: BTreeMap<String, u64>,
    /// The time of each hook's latest redelivery that got a 429 or a 503. Only for hooks with a row.
    deferred: BTreeMap<String, u64>,
}

fn is_success(status: u16) -> bool {
    (200..300).contains(&status)
}

fn record_latest(times: &mut BTreeMap<String, u64>, delivery: &ListedDelivery) {
    let at_ms = times.entry(delivery.guid.clone()).or_default();
    *at_ms = delivery.at_ms.max(*at_ms);
}

/// Whether there is a delivery at `at_ms`, and it can be the result of the hook's last request.
fn follows_request(at_ms: Option<&u64>, hook: &MissingHook) -> bool {
    at_ms.is_some_and(|at_ms| at_ms.saturating_add(RESOLUTION_MS) > hook.requested_ms)
}

/// Keeps the later of two deliveries of a hook.
fn insert_if_later(missing: &mut BTreeMap<String, MissingHook>, guid: String, hook: MissingHook) {
    if missing.get(&guid).is_none_or(|known| known.at_ms < hook.at_ms) {
        missing.insert(guid, hook);
    }
}

/// The shortest period that contains both.
fn span(a: Window, b: Window) -> Window {
    Window { from_ms: a.from_ms.min(b.from_ms), to_ms: a.to_ms.max(b.to_ms) }
}

impl ListingStart {
    /// Returns the period of the restores that follow `covered`. Either clock may be the right one, so it spans both.
    fn new_restores(&self, covered: Option<Window>) -> Option<Window> {
        let on_github_clock = |ms: u64| ms.saturating_add(self.now_ms).saturating_sub(self.node_ms);
        let widen = |window: &Window| Window {
            from_ms: window.from_ms.min(on_github_clock(window.from_ms)),
            // A node whose clock is ahead must not extend the period into GitHub's future.
            to_ms: window.to_ms.min(self.now_ms).max(on_github_clock(window.to_ms)),
        };
        let is_retained = |window: &Window| window.to_ms.saturating_add(RETENTION_MS) > self.now_ms;

        let new = self.restores.iter().rev().take_while(|window| Some(**window) != covered);
        new.map(widen).filter(is_retained).reduce(span)
    }

    /// The start of the period that an operator has requested.
    fn since_ms(&self) -> Option<u64> {
        self.options?.since_ms
    }

    /// Widens the options to those of a failed listing, if it was of a run with a period.
    fn inherit_run(&mut self, failed: &UnfinishedListing) {
        let Some(failed_since_ms) = failed.since_ms else { return };
        let options = self.options.get_or_insert_default();
        options.since_ms = Some(failed_since_ms.min(options.since_ms.unwrap_or(u64::MAX)));
        options.includes_accepted |= failed.includes_accepted;
    }
}

impl Listing {
    /// Begins a listing. It goes back to the position, or further for a restore, an operator's run or a listing that failed.
    pub(super) fn new(rows: &CatchUpRows, mut start: ListingStart) -> Self {
        let now_ms = start.now_ms;
        let oldest_ms = now_ms.saturating_sub(RETENTION_MS);
        let mut progress = rows.progress.clone();
        let (continued, failed): (Vec<_>, Vec<_>) =
            rows.progress.unfinished.iter().partition(|listing| listing.cursor.is_some());

        // Go back to the start of the latest listing that is complete or continues. A position in the future does not show
        // which deliveries were listed.
        let is_past = |at_ms: &u64| *at_ms <= now_ms.saturating_add(OVERLAP_MS);
        let starts = continued.iter().map(|listing| listing.began_ms);
        let position_ms =
            starts.chain(progress.latest_ms).chain(progress.position_ms).filter(is_past).max();
        let mut from_ms = position_ms.unwrap_or(oldest_ms);

        // A peer's time is no gap. It is still listed, because that peer's missing hooks may be lost with it.
        let checked_ms = position_ms.max(progress.relieved_ms.filter(is_past));
        let mut known_ms =
            failed.iter().filter_map(|listing| listing.known_ms).chain(checked_ms).min();

        // A restore may have lost hooks that GitHub lists as delivered.
        if let Some(window) = start.new_restores(progress.restore) {
            from_ms = from_ms.min(window.from_ms);
            known_ms = Some(known_ms.map_or(from_ms, |known_ms| known_ms.min(window.from_ms)));
            progress.doubted = Some(window);
            progress.doubted_ms = now_ms;
        }
        progress.restore = start.restores.last().copied();

        // Unknown deliveries that GitHub no longer has are a gap.
        progress.gap.take_if(|gap| gap.found_ms.saturating_add(REPORT_MS) < now_ms);
        if let Some(known_ms) = known_ms
            && known_ms < oldest_ms
        {
            progress.gap =
                Some(ListingGap { from_ms: known_ms, to_ms: oldest_ms, found_ms: now_ms });
        }
        let has_new_gap = progress.gap != rows.progress.gap;

        // Before the failed runs are inherited, because repeating one gives no hook new tries.
        let retry_ms = match start.options {
            Some(options) if !options.is_dry_run => options.since_ms,
            Some(_) | None => None,
        };

        // Only a failed listing or an operator's period goes back beyond GitHub's usual retention.
        from_ms = from_ms.saturating_sub(OVERLAP_MS).max(oldest_ms);
        for listing in failed {
            start.inherit_run(listing);
            from_ms = from_ms.min(listing.from_ms);
        }
        from_ms = from_ms.min(start.since_ms().unwrap_or(u64::MAX));

        Self { has_new_gap, known_ms, retry_ms, ..Self::empty(start, progress, from_ms) }
    }

    /// Continues a listing that another poller has stored.
    pub(super) fn resume(
        rows: &CatchUpRows,
        unfinished: &UnfinishedListing,
        retention_ms: u64,
    ) -> Self {
        let UnfinishedListing {
            began_ms: now_ms,
            from_ms,
            known_ms,
            cursor,
            since_ms,
            includes_accepted,
        } = unfinished.clone();
        let options = Some(RunOptions { since_ms, includes_accepted, is_dry_run: false });
        let start = ListingStart { now_ms, retention_ms, options, ..ListingStart::default() };
        let empty = Self::empty(start, rows.progress.clone(), from_ms);
        Self { is_stored: true, known_ms, cursor, retry_ms: since_ms, ..empty }
    }

    fn empty(start: ListingStart, progress: CatchUpProgress, from_ms: u64) -> Self {
        Self {
            now_ms: start.now_ms,
            start,
            progress,
            has_new_gap: false,
            is_stored: false,
            retry_ms: None,
            erased_ms: None,
            from_ms,
            known_ms: None,
            pages: 0,
            found: 0,
            cursor: None,
            rest: None,
            recheck: None,
            failures: 0,
            missing: BTreeMap::new(),
            received: BTreeMap::new(),
            too_large: BTreeMap::new(),
            deferred: BTreeMap::new(),
        }
    }

    /// Continues a complete listing, whose result has been stored. Returns `None` if it has already gone back as far.
    pub(super) fn into_recheck(mut self, recheck: Recheck) -> Option<Self> {
        let (cursor, reached_ms) = self.rest.take()?;
        self.forget_found();
        self.start.options = None;
        let continued = Self {
            cursor: Some(cursor),
            recheck: Some(recheck),
            is_stored: true,
            retry_ms: None,
            ..self
        };
        (reached_ms >= continued.end_ms()).then_some(continued)
    }

    /// The time of the oldest delivery that it must read.
    fn end_ms(&self) -> u64 {
        self.recheck
            .map_or(self.from_ms, |recheck| self.began_ms().saturating_sub(recheck.depth_ms))
    }

    pub(super) const fn began_ms(&self) -> u64 {
        self.start.now_ms
    }

    /// GitHub's clock at the last page.
    pub(super) const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether it shares the requests with redeliveries.
    pub(super) const fn is_long(&self) -> bool {
        self.is_stored || self.pages >= SHORT_PAGES
    }

    /// The start of the period that an operator has requested.
    pub(super) fn since_ms(&self) -> Option<u64> {
        self.start.since_ms()
    }

    fn retained_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.start.retention_ms)
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Whether the delivery succeeded, and the node may have lost its hook since.
    pub(super) fn doubts(&self, delivery: &ListedDelivery) -> bool {
        let at_ms = delivery.at_ms;
        let CatchUpProgress { doubted, doubted_ms, .. } = self.progress;
        let is_in_restore = doubted
            .is_some_and(|window| (window.from_ms..=window.to_ms).contains(&at_ms))
            && (!delivery.is_redelivery || at_ms <= doubted_ms);
        let is_in_run = self.start.options.is_some_and(|options| {
            options.includes_accepted && options.since_ms.is_some_and(|since_ms| at_ms >= since_ms)
        });
        is_success(delivery.status) && at_ms >= self.from_ms && (is_in_restore || is_in_run)
    }

    /// Adds a page. `is_lost` is true for a doubted delivery whose dedupe key does not exist.
    pub(super) fn add(
        &mut self,
        page: DeliveryPage,
        rows: &CatchUpRows,
        erased_ms: Option<u64>,
        is_lost: impl Fn(&ListedDelivery) -> bool,
    ) {
        self.failures = 0;
        self.pages += 1;
        self.erased_ms = erased_ms;
        self.now_ms = page.now_ms.unwrap_or(self.now_ms);

        // GitHub does not promise that the times are in order, so only a page that is entirely too old ends the listing.
        let newest_ms = page.deliveries.iter().map(|delivery| delivery.at_ms).max();
        match newest_ms.filter(|newest_ms| *newest_ms < self.end_ms()) {
            Some(newest_ms) => (self.cursor, self.rest) = (None, page.next.zip(Some(newest_ms))),
            None => self.cursor = page.next,
        }

        let oldest_ms = self.from_ms.min(self.now_ms.saturating_sub(RETENTION_MS));
        let reached_ms = page.deliveries.last().map_or(self.now_ms, |delivery| delivery.at_ms);
        for delivery in page.deliveries {
            if delivery.at_ms >= oldest_ms && !self.is_erased(delivery.at_ms) {
                let is_lost = self.doubts(&delivery) && is_lost(&delivery);
                self.add_delivery(delivery, rows, is_lost);
            }
        }

        let missing = rows.missing.len() + self.found;
        let tracked = missing.max(self.received.len()).max(self.too_large.len());
        if self.recheck.is_some() {
            self.cursor.take_if(|_| tracked > MAX_TRACKED);
        } else if self.cursor.is_none() {
            self.update_gap_at_end(rows);
        } else if tracked > MAX_TRACKED {
            self.cursor = None;
            self.add_gap(rows, self.from_ms, reached_ms);
        }
    }

    /// Lets a recheck learn of the successful redeliveries on a page of another listing. They are newer than its own pages.
    pub(super) fn note_arrivals_on(&mut self, page: &DeliveryPage) {
        if self.recheck.is_none() {
            return;
        }
        let is_arrival =
            |delivery: &&ListedDelivery| delivery.is_redelivery && is_success(delivery.status);
        for delivery in page.deliveries.iter().filter(is_arrival) {
            record_latest(&mut self.received, delivery);
        }
    }

    fn is_erased(&self, at_ms: u64) -> bool {
        self.erased_ms.is_some_and(|erased_ms| at_ms <= erased_ms)
    }

    /// Adds or removes a gap, once the last page has been read.
    fn update_gap_at_end(&mut self, rows: &CatchUpRows) {
        // These deliveries have expired while the listing was on its way to them.
        let oldest_ms = self.now_ms.saturating_sub(RETENTION_MS);
        if self.is_stored
            && let Some(known_ms) = self.known_ms
            && known_ms < oldest_ms
        {
            self.add_gap(rows, known_ms, oldest_ms.min(self.began_ms()));
            return;
        }

        // An operator's run has checked the period of an earlier gap again.
        if !self.has_new_gap
            && let Some(gap) = rows.progress.gap
            && let Some(since_ms) = self.since_ms()
            && gap.found_ms < self.began_ms()
            && since_ms.max(self.retained_ms()) <= gap.from_ms
        {
            self.progress.gap = None;
            self.has_new_gap = true;
        }
    }

    /// A source has one gap, so this widens the known one.
    fn add_gap(&mut self, rows: &CatchUpRows, from_ms: u64, to_ms: u64) {
        let mut gap = ListingGap { from_ms, to_ms, found_ms: self.now_ms };
        let known = if self.has_new_gap { self.progress.gap } else { rows.progress.gap };
        if let Some(known) = known {
            gap.from_ms = known.from_ms.min(from_ms);
            gap.to_ms = known.to_ms.max(to_ms);
        }
        self.progress.gap = Some(gap);
        self.has_new_gap = true;
    }

    fn add_delivery(&mut self, delivery: ListedDelivery, rows: &CatchUpRows, is_lost: bool) {
        let has_row = rows.missing.contains_key(&delivery.guid);
        if delivery.status == PAYLOAD_TOO_LARGE {
            record_latest(&mut self.too_large, &delivery);
        } else if has_row && delivery.is_redelivery && TRY_LATER.contains(&delivery.status) {
            record_latest(&mut self.deferred, &delivery);
        }

        // A failed redelivery adds nothing: its hook has a row already, or had arrived.
        let is_first_failure = !is_success(delivery.status) && !delivery.is_redelivery;
        if is_lost || (is_first_failure && !self.was_reported(&delivery)) {
            let ListedDelivery { id: delivery_id, guid, event, at_ms, status, .. } = delivery;
            let is_known = self.missing.contains_key(&guid) || self.received.contains_key(&guid);
            if !has_row && !is_known {
                self.found += 1;
            }
            let hook = MissingHook { delivery_id, event, at_ms, status, ..MissingHook::default() };
            insert_if_later(&mut self.missing, guid, hook);
        } else if is_success(delivery.status) && delivery.is_redelivery {
            record_latest(&mut self.received, &delivery);
        }
    }

    /// Whether a delivery from before the position is of a hook that was abandoned for its size so long ago that its row is gone.
    fn was_reported(&self, delivery: &ListedDelivery) -> bool {
        let is_old = |at_ms: &u64| at_ms.saturating_add(REPORT_MS) < self.now_ms;
        delivery.at_ms < self.from_ms && self.too_large.get(&delivery.guid).is_some_and(is_old)
    }

    /// The period that this listing had to cover and could not, or that another one has not reached yet.
    pub(super) fn unchecked(&self, rows: &CatchUpRows) -> Option<Window> {
        let gap = self.progress.gap.filter(|gap| gap.found_ms >= self.began_ms());
        let gap = gap.map(|gap| Window { from_ms: gap.from_ms, to_ms: gap.to_ms });

        let further_back =
            rows.progress.unfinished.iter().filter(|other| other.from_ms < self.from_ms);
        let unreached =
            further_back.map(|other| Window { from_ms: other.from_ms, to_ms: self.from_ms });
        unreached.chain(gap).reduce(span)
    }

    /// The time at which GitHub's list begins, if the operator has requested older deliveries.
    pub(super) fn retained_since(&self) -> Option<u64> {
        let since_ms = self.since_ms()?;
        let retained_ms = self.retained_ms();
        (since_ms.saturating_add(OVERLAP_MS) < retained_ms).then_some(retained_ms)
    }

    /// Records that the result of a long listing was stored.
    pub(super) fn mark_stored(&mut self) {
        self.is_stored = true;
        self.has_new_gap = false;
        self.forget_found();

        // These only save requests, and a hook that is requested again is deduplicated. A recheck would repeat them each time.
        for times in [&mut self.received, &mut self.too_large] {
            if times.len() > MANY_MISSING && self.recheck.is_none() {
                times.clear();
            }
        }
    }

    /// Forgets the hooks that have rows now.
    pub(super) fn forget_found(&mut self) {
        self.missing.clear();
        self.found = 0;
    }

    /// Returns the progress that results from the pages so far. A short listing changes it only if it is complete.
    fn next_progress(&self, rows: &CatchUpRows) -> CatchUpProgress {
        let mut progress = rows.progress.clone();
        let is_complete = self.cursor.is_none();
        if self.recheck.is_some() || (!is_complete && !self.is_long()) {
            return progress;
        }

        // Its first write adds its window of a restore, and replaces the failed listings that it repeats.
        if !self.is_stored {
            progress.restore = self.progress.restore;
            progress.doubted = self.progress.doubted;
            progress.doubted_ms = self.progress.doubted_ms;
            progress
                .unfinished
                .retain(|other| other.cursor.is_some() || other.from_ms < self.from_ms);
        }
        if self.has_new_gap {
            progress.gap = self.progress.gap;
        }

        let began_ms = self.began_ms();
        progress.unfinished.retain(|listing| listing.began_ms != began_ms);
        if !is_complete {
            progress.unfinished.push(self.as_unfinished());
            return progress;
        }

        // A later listing can have ended while a long one was in progress. The position advances once none is unfinished.
        progress.latest_ms =
            if self.is_stored { progress.latest_ms.max(Some(began_ms)) } else { Some(began_ms) };
        if progress.unfinished.is_empty() {
            progress.position_ms = progress.latest_ms.take();
        }
        progress
    }

    fn as_unfinished(&self) -> UnfinishedListing {
        let options = self.start.options.unwrap_or_default();
        UnfinishedListing {
            began_ms: self.began_ms(),
            from_ms: self.from_ms,
            known_ms: self.known_ms,
            cursor: self.cursor.clone(),
            since_ms: options.since_ms,
            includes_accepted: options.includes_accepted,
        }
    }

    /// Returns the rows that result from the pages so far.
    pub(super) fn result(&self, rows: &CatchUpRows) -> CatchUpRows {
        let mut missing = rows.missing.clone();
        missing.retain(|_, hook| !self.is_erased(hook.at_ms));
        for (guid, hook) in &mut missing {
            self.update_stored_hook(guid, hook);
        }

        for (guid, hook) in &self.missing {
            insert_if_later(&mut missing, guid.clone(), hook.clone());
        }

        for (guid, hook) in &mut missing {
            // A stored listing has applied an operator's retry to the rows in an earlier write.
            let is_new = !self.is_stored || !rows.missing.contains_key(guid);
            if is_new && self.retry_ms.is_some_and(|since_ms| hook.at_ms >= since_ms) {
                hook.reset_tries(self.now_ms);
            }
            if self.is_too_large(guid, hook) {
                hook.abandoned_ms.get_or_insert(self.now_ms);
            }
        }

        missing.retain(|guid, hook| {
            let is_reported = hook
                .abandoned_ms
                .is_some_and(|at_ms| self.now_ms > at_ms.saturating_add(REPORT_MS));
            !self.has_arrived(guid, hook) && !is_reported
        });
        CatchUpRows { progress: self.next_progress(rows), missing }
    }

    /// Notes that the node has deferred the hook's last request, and abandons a hook that GitHub no longer has.
    fn update_stored_hook(&self, guid: &str, hook: &mut MissingHook) {
        if hook.tries > 0 && follows_request(self.deferred.get(guid), hook) {
            hook.is_deferred = true;
        }

        // A later page may show the success of a hook.
        let may_show_success = self.is_long() && self.cursor.is_some();
        if !may_show_success && hook.is_expired(self.now_ms) {
            hook.abandoned_ms.get_or_insert(self.now_ms);
        }
    }

    /// A 413 from before an operator's retry does not count.
    fn is_too_large(&self, guid: &str, hook: &MissingHook) -> bool {
        let awaits_retry = hook.tries == 0 && hook.requested_ms > 0;
        !awaits_retry && follows_request(self.too_large.get(guid), hook)
    }

    /// Whether a redelivery of the hook has succeeded.
    fn has_arrived(&self, guid: &str, hook: &MissingHook) -> bool {
        // The success whose hook was lost must not count for it.
        let from_ms =
            if is_success(hook.status) { hook.at_ms.saturating_add(1) } else { hook.at_ms };
        self.received.get(guid).is_some_and(|at_ms| *at_ms >= from_ms)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::catch_up::ApiResponse;

    #[test]
    fn only_a_hook_without_a_row_counts_toward_the_limit() {
        let missing =
            (0..MAX_TRACKED).map(|guid| (guid.to_string(), MissingHook::default())).collect();
        let rows = CatchUpRows { missing, ..CatchUpRows::default() };
        let now_ms = 1_700_000_000_000;
        for (guid, is_gap) in [("7", false), ("new", true)] {
            let body = json!([{"id": 1, "guid": guid, "delivered_at": "2023-11-14T22:00:00Z",
                "status_code": 502, "redelivery": false}]);
            let body = body.to_string().into_bytes();
            let mut page = ApiResponse { status: 200, headers: Vec::new(), body }.page().unwrap();
            page.next = Some("older".to_owned());
            let start = ListingStart { now_ms, node_ms: now_ms, ..ListingStart::default() };
            let mut listing = Listing::new(&rows, start);
            listing.add(page, &rows, None, |_| false);
            assert_eq!(
                (listing.cursor.is_none(), listing.progress.gap.is_some()),
                (is_gap, is_gap)
            );
        }
    }

    #[test]
    fn the_repetition_of_a_failed_run_keeps_the_tries() {
        let (mut rows, now_ms) = (CatchUpRows::default(), 1_700_000_000_000);
        rows.missing
            .insert("a".into(), MissingHook { at_ms: now_ms, tries: 2, ..MissingHook::default() });
        let run = json!({"began_ms": now_ms, "from_ms": 1, "since_ms": 1});
        rows.progress.unfinished.push(serde_json::from_value(run).unwrap());
        let again = RunOptions { since_ms: Some(1), ..RunOptions::default() };
        for (options, tries) in [(None, 2), (Some(again), 0)] {
            let listing =
                Listing::new(&rows, ListingStart { now_ms, options, ..ListingStart::default() });
            assert_eq!(listing.result(&rows).missing["a"].tries, tries);
        }
    }
}
