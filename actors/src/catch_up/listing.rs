//! One pass over GitHub's deliveries, from the newest back to the position. It is pure: it only computes rows.
//!
//! A short listing is stored when it ends. A *long* one is stored after each page, and others begin while it continues.

use std::collections::BTreeMap;

use super::handle::RunOptions;
use super::rows::{Gap, Missing, OVERLAP_MS, Progress, Rows, Unfinished};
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
pub(super) struct Start {
    /// GitHub's clock, and the node's.
    pub(super) now_ms: u64,
    pub(super) node_ms: u64,
    /// The time for which GitHub keeps a delivery.
    pub(super) retention_ms: u64,
    /// The windows of the restore report, oldest first.
    pub(super) restores: Vec<Window>,
    /// `None` unless an operator has requested the listing.
    pub(super) options: Option<RunOptions>,
}

pub(super) struct Listing {
    start: Start,
    /// The progress with this listing's window of a restore, and its gap.
    progress: Progress,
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
    from_ms: u64,
    known_ms: Option<u64>,
    pages: u32,
    /// The number of hooks that are missing and have no row yet.
    found: usize,
    /// The next page; `None` once the listing is complete.
    pub(super) cursor: Option<String>,
    /// The failed requests for that page, not counting rate limits.
    pub(super) failures: u32,
    missing: BTreeMap<String, Missing>,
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

fn raise(times: &mut BTreeMap<String, u64>, delivery: &ListedDelivery) {
    let at_ms = times.entry(delivery.guid.clone()).or_default();
    *at_ms = delivery.at_ms.max(*at_ms);
}

/// Whether there is a delivery at `at_ms`, and it can be the result of the hook's last request.
fn follows_request(at_ms: Option<&u64>, hook: &Missing) -> bool {
    at_ms.is_some_and(|at_ms| at_ms.saturating_add(RESOLUTION_MS) > hook.requested_ms)
}

/// Keeps the later of two deliveries of a hook.
fn merge(missing: &mut BTreeMap<String, Missing>, guid: String, hook: Missing) {
    if missing.get(&guid).is_none_or(|known| known.at_ms < hook.at_ms) {
        missing.insert(guid, hook);
    }
}

impl Start {
    /// Returns the period of the restores that follow `covered`. Either clock may be the right one, so it spans both.
    fn new_restores(&self, covered: Option<Window>) -> Option<Window> {
        let shifted = |ms: u64| ms.saturating_add(self.now_ms).saturating_sub(self.node_ms);
        let new = self.restores.iter().rev().take_while(|window| Some(**window) != covered);
        // A node whose clock is ahead must not extend the period into GitHub's future.
        let end = |ms: u64| ms.min(self.now_ms).max(shifted(ms));
        new.map(|it| (it.from_ms.min(shifted(it.from_ms)), end(it.to_ms)))
            .filter(|(_, to_ms)| to_ms.saturating_add(RETENTION_MS) > self.now_ms)
            .reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
            .map(|(from_ms, to_ms)| Window { from_ms, to_ms })
    }
}

impl Listing {
    pub(super) fn new(rows: &Rows, mut start: Start) -> Self {
        let (mut progress, now_ms) = (rows.progress.clone(), start.now_ms);
        let oldest_ms = now_ms.saturating_sub(RETENTION_MS);
        // A position in the future does not show which deliveries were listed.
        let (continued, failed): (Vec<_>, Vec<_>) =
            rows.progress.unfinished.iter().partition(|it| it.cursor.is_some());
        let starts = continued
            .iter()
            .map(|it| it.began_ms)
            .chain(progress.latest_ms)
            .chain(progress.position_ms);
        let is_past = |at_ms: &u64| *at_ms <= now_ms.saturating_add(OVERLAP_MS);
        let position_ms = starts.filter(is_past).max();
        // A peer's time is no gap. It is still listed, because that peer's missing hooks may be lost with it.
        let checked_ms = position_ms.max(progress.relieved_ms.filter(is_past));
        let mut known_ms = failed.iter().filter_map(|it| it.known_ms).chain(checked_ms).min();
        let mut from_ms = position_ms.unwrap_or(oldest_ms);
        if let Some(window) = start.new_restores(progress.restore) {
            from_ms = from_ms.min(window.from_ms);
            known_ms = Some(known_ms.map_or(from_ms, |known_ms| known_ms.min(window.from_ms)));
            (progress.doubted, progress.doubted_ms) = (Some(window), now_ms);
        }
        progress.restore = start.restores.last().copied();
        progress.gap.take_if(|gap| gap.found_ms.saturating_add(REPORT_MS) < now_ms);
        let retry_ms = start.options.filter(|it| !it.is_dry_run).and_then(|it| it.since_ms);
        for run in failed.iter().filter(|it| it.since_ms.is_some()) {
            let options = start.options.get_or_insert_default();
            options.since_ms = options.since_ms.into_iter().chain(run.since_ms).min();
            options.includes_accepted |= run.includes_accepted;
        }
        let since_ms = start.options.and_then(|it| it.since_ms).unwrap_or(u64::MAX);
        if let Some(from_ms) = known_ms.filter(|at_ms| *at_ms < oldest_ms) {
            progress.gap = Some(Gap { from_ms, to_ms: oldest_ms, found_ms: now_ms });
        }
        let from_ms = from_ms.saturating_sub(OVERLAP_MS).max(oldest_ms).min(since_ms);
        let from_ms = failed.iter().map(|it| it.from_ms).fold(from_ms, u64::min);
        let has_new_gap = progress.gap != rows.progress.gap;
        Self { has_new_gap, known_ms, retry_ms, ..Self::empty(start, progress, from_ms) }
    }

    /// Continues a listing that another poller has stored.
    pub(super) fn resume(rows: &Rows, unfinished: &Unfinished, retention_ms: u64) -> Self {
        let Unfinished { began_ms: now_ms, from_ms, known_ms, cursor, since_ms, includes_accepted } =
            unfinished.clone();
        let options = Some(RunOptions { since_ms, includes_accepted, is_dry_run: false });
        let empty = Self::empty(
            Start { now_ms, retention_ms, options, ..Start::default() },
            rows.progress.clone(),
            from_ms,
        );
        Self { is_stored: true, known_ms, cursor, retry_ms: since_ms, ..empty }
    }

    fn empty(start: Start, progress: Progress, from_ms: u64) -> Self {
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
            failures: 0,
            missing: BTreeMap::new(),
            received: BTreeMap::new(),
            too_large: BTreeMap::new(),
            deferred: BTreeMap::new(),
        }
    }

    pub(super) const fn began_ms(&self) -> u64 {
        self.start.now_ms
    }

    /// Whether it shares the requests with redeliveries.
    pub(super) const fn is_long(&self) -> bool {
        self.is_stored || self.pages >= SHORT_PAGES
    }

    /// The start of the period that an operator has requested.
    pub(super) fn since_ms(&self) -> Option<u64> {
        self.start.options?.since_ms
    }

    fn retained_ms(&self) -> u64 {
        self.now_ms.saturating_sub(self.start.retention_ms)
    }

    pub(super) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Whether the delivery succeeded, and the node may have lost its hook since.
    pub(super) fn doubts(&self, delivery: &ListedDelivery) -> bool {
        let (at_ms, options) = (delivery.at_ms, self.start.options);
        let since_ms = options.filter(|it| it.includes_accepted).and_then(|it| it.since_ms);
        let Progress { doubted, doubted_ms, .. } = self.progress;
        let is_in_window = doubted.is_some_and(|it| (it.from_ms..=it.to_ms).contains(&at_ms))
            && (!delivery.is_redelivery || at_ms <= doubted_ms);
        is_success(delivery.status)
            && (is_in_window || since_ms.is_some_and(|since_ms| at_ms >= since_ms))
    }

    /// Adds a page. `is_lost` is true for a doubted delivery whose dedupe key does not exist.
    pub(super) fn add(
        &mut self,
        page: DeliveryPage,
        rows: &Rows,
        erased_ms: Option<u64>,
        is_lost: impl Fn(&ListedDelivery) -> bool,
    ) {
        (self.failures, self.pages, self.erased_ms) = (0, self.pages + 1, erased_ms);
        self.now_ms = page.now_ms.unwrap_or(self.now_ms);
        // GitHub does not promise that the times are in order.
        let newest_ms = page.deliveries.iter().map(|delivery| delivery.at_ms).max();
        let last_ms = page.deliveries.last().map(|delivery| delivery.at_ms);
        self.cursor = page.next.filter(|_| newest_ms.is_none_or(|at_ms| at_ms >= self.from_ms));
        for delivery in page.deliveries {
            if delivery.at_ms >= self.from_ms && Some(delivery.at_ms) > self.erased_ms {
                let is_lost = self.doubts(&delivery) && is_lost(&delivery);
                self.add_delivery(delivery, rows, is_lost);
            }
        }
        let missing = rows.missing.len() + self.found;
        let tracked = missing.max(self.received.len()).max(self.too_large.len());
        let oldest_ms = self.now_ms.saturating_sub(RETENTION_MS);
        if self.cursor.take_if(|_| tracked > MAX_TRACKED).is_some() {
            self.add_gap(rows, self.from_ms, last_ms.unwrap_or(self.now_ms));
        } else if let Some(known_ms) = self.known_ms.filter(|at_ms| *at_ms < oldest_ms)
            && self.is_stored
            && self.cursor.is_none()
        {
            // These deliveries have expired while the listing was on its way to them.
            self.add_gap(rows, known_ms, oldest_ms.min(self.began_ms()));
        } else if let Some((gap, since_ms)) = rows.progress.gap.zip(self.since_ms())
            && self.cursor.is_none()
            && !self.has_new_gap
            && gap.found_ms < self.began_ms()
            && since_ms.max(self.retained_ms()) <= gap.from_ms
        {
            // It has checked that period again.
            (self.progress.gap, self.has_new_gap) = (None, true);
        }
    }

    fn add_gap(&mut self, rows: &Rows, from_ms: u64, to_ms: u64) {
        let known = if self.has_new_gap { self.progress.gap } else { rows.progress.gap };
        let (from_ms, to_ms) =
            known.map_or((from_ms, to_ms), |it| (it.from_ms.min(from_ms), it.to_ms.max(to_ms)));
        (self.progress.gap, self.has_new_gap) =
            (Some(Gap { from_ms, to_ms, found_ms: self.now_ms }), true);
    }

    fn add_delivery(&mut self, delivery: ListedDelivery, rows: &Rows, is_lost: bool) {
        let has_row = rows.missing.contains_key(&delivery.guid);
        if delivery.status == PAYLOAD_TOO_LARGE {
            raise(&mut self.too_large, &delivery);
        } else if has_row && delivery.is_redelivery && TRY_LATER.contains(&delivery.status) {
            raise(&mut self.deferred, &delivery);
        }
        // A failed redelivery adds nothing: its hook has a row already, or had arrived.
        if is_lost || !(is_success(delivery.status) || delivery.is_redelivery) {
            let ListedDelivery { id: delivery_id, guid, event, at_ms, status, .. } = delivery;
            let is_known = self.missing.contains_key(&guid) || self.received.contains_key(&guid);
            self.found += usize::from(!has_row && !is_known);
            let hook = Missing { delivery_id, event, at_ms, status, ..Missing::default() };
            merge(&mut self.missing, guid, hook);
        } else if is_success(delivery.status) && delivery.is_redelivery {
            raise(&mut self.received, &delivery);
        }
    }

    /// The period that this listing had to cover and could not, or that another one has not reached yet.
    pub(super) fn unchecked(&self, rows: &Rows) -> Option<(u64, u64)> {
        let gap = self.progress.gap.filter(|gap| gap.found_ms >= self.start.now_ms);
        let unfinished = rows.progress.unfinished.iter().filter(|it| it.from_ms < self.from_ms);
        let periods = unfinished
            .map(|it| (it.from_ms, self.from_ms))
            .chain(gap.map(|it| (it.from_ms, it.to_ms)));
        periods.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    /// The time at which GitHub's list begins, if the operator has requested older deliveries.
    pub(super) fn retained_since(&self) -> Option<u64> {
        let since_ms = self.start.options?.since_ms?;
        Some(self.retained_ms()).filter(|at_ms| since_ms.saturating_add(OVERLAP_MS) < *at_ms)
    }

    /// Records that the result of a long listing was stored.
    pub(super) fn stored(&mut self) {
        (self.is_stored, self.has_new_gap) = (true, false);
        self.forget_found();
        // These only save requests, and a hook that is requested again is deduplicated.
        for times in [&mut self.received, &mut self.too_large] {
            if times.len() > MANY_MISSING {
                times.clear();
            }
        }
    }

    /// Forgets the hooks that have rows now.
    pub(super) fn forget_found(&mut self) {
        (self.missing, self.found) = (BTreeMap::new(), 0);
    }

    /// A short listing changes the progress only if it is complete.
    fn progress(&self, rows: &Rows) -> Progress {
        let (mut progress, began_ms) = (rows.progress.clone(), self.began_ms());
        if self.cursor.is_some() && !self.is_long() {
            return progress;
        }
        if !self.is_stored {
            let Progress { restore, doubted, doubted_ms, .. } = self.progress;
            progress = Progress { restore, doubted, doubted_ms, ..progress };
            progress.unfinished.retain(|it| it.cursor.is_some() || it.from_ms < self.from_ms);
        }
        if self.has_new_gap {
            progress.gap = self.progress.gap;
        }
        progress.unfinished.retain(|it| it.began_ms != began_ms);
        if self.cursor.is_some() {
            let Self { from_ms, known_ms, .. } = *self;
            let (cursor, RunOptions { since_ms, includes_accepted, .. }) =
                (self.cursor.clone(), self.start.options.unwrap_or_default());
            progress.unfinished.push(Unfinished {
                began_ms,
                from_ms,
                known_ms,
                cursor,
                since_ms,
                includes_accepted,
            });
            return progress;
        }
        progress.latest_ms = progress.latest_ms.filter(|_| self.is_stored).max(Some(began_ms));
        if progress.unfinished.is_empty() {
            progress.position_ms = progress.latest_ms.take();
        }
        progress
    }

    /// Returns the rows that result from the pages so far.
    pub(super) fn result(&self, rows: &Rows) -> Rows {
        let Self { received, too_large, deferred, .. } = self;
        let (now_ms, erased_ms, retry_ms) = (self.now_ms, self.erased_ms, self.retry_ms);
        // A later page may show the success of a hook.
        let judges_age = !self.is_long() || self.cursor.is_none();
        let mut missing = rows.missing.clone();
        missing.retain(|_, hook| Some(hook.at_ms) > erased_ms);
        for (guid, hook) in &mut missing {
            hook.is_deferred |= hook.tries > 0 && follows_request(deferred.get(guid), hook);
            if judges_age && hook.is_expired(now_ms) {
                hook.abandoned_ms.get_or_insert(now_ms);
            }
        }
        for (guid, hook) in &self.missing {
            merge(&mut missing, guid.clone(), hook.clone());
        }
        missing.retain(|guid, hook| {
            // The success whose hook was lost must not count for it.
            let after_ms = hook.at_ms.saturating_add(u64::from(is_success(hook.status)));
            let is_new = !self.is_stored || !rows.missing.contains_key(guid);
            if is_new && retry_ms.is_some_and(|since_ms| hook.at_ms >= since_ms) {
                (hook.tries, hook.requested_ms, hook.abandoned_ms) = (0, now_ms, None);
                hook.is_deferred = false;
            }
            // A 413 from before an operator's retry does not count.
            let is_too_large = (hook.tries > 0 || hook.requested_ms == 0)
                && follows_request(too_large.get(guid), hook);
            if is_too_large {
                hook.abandoned_ms.get_or_insert(now_ms);
            }
            received.get(guid).is_none_or(|at_ms| *at_ms < after_ms)
                && hook.abandoned_ms.is_none_or(|at_ms| now_ms <= at_ms.saturating_add(REPORT_MS))
        });
        Rows { progress: self.progress(rows), missing }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::model::catch_up::ApiResponse;

    #[test]
    fn only_a_hook_without_a_row_counts_toward_the_limit() {
        let missing = (0..MAX_TRACKED).map(|guid| (guid.to_string(), Missing::default())).collect();
        let rows = Rows { missing, ..Rows::default() };
        let now_ms = 1_700_000_000_000;
        for (guid, is_gap) in [("7", false), ("new", true)] {
            let body = json!([{"id": 1, "guid": guid, "delivered_at": "2023-11-14T22:00:00Z",
                "status_code": 502, "redelivery": false}]);
            let body = body.to_string().into_bytes();
            let mut page = ApiResponse { status: 200, headers: Vec::new(), body }.page().unwrap();
            page.next = Some("older".to_owned());
            let start = Start { now_ms, node_ms: now_ms, ..Start::default() };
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
        let (mut rows, now_ms) = (Rows::default(), 1_700_000_000_000);
        rows.missing.insert("a".into(), Missing { at_ms: now_ms, tries: 2, ..Missing::default() });
        let run = json!({"began_ms": now_ms, "from_ms": 1, "since_ms": 1});
        rows.progress.unfinished.push(serde_json::from_value(run).unwrap());
        let again = RunOptions { since_ms: Some(1), ..RunOptions::default() };
        for (options, tries) in [(None, 2), (Some(again), 0)] {
            let listing = Listing::new(&rows, Start { now_ms, options, ..Start::default() });
            assert_eq!(listing.result(&rows).missing["a"].tries, tries);
        }
    }
}
