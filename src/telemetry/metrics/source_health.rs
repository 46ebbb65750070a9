//! The health of one source: the results of its requests since the node started, and the rule that classifies them.
//!
//! The counts are separate from the exported series, which `metrics.detail` may merge. The rule counts requests instead of
//! time, so it applies equally to a source with three hooks per day and to one with thousands per second. Only
//! `expect_every_ms` is a time, and `front::silence` keeps its state across restarts.

use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};

use ankusa_actors::model::expectation::Expectation;
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{IngestOutcome, Rejection};
use serde::Serialize;

use super::filters::FilterCounts;

/// The number of latest requests that count as recent.
const RECENT: u32 = 20;
/// A source is failing once this many requests in a row were not accepted. Fewer can be a scanner's.
const FAILURES_IN_A_ROW: u64 = 3;
/// A failing source accepts none if its last accepted hook is this old. A rate limit admits hooks between its rejections.
const ACCEPTED_WITHIN_MS: u64 = 60_000;
/// A hook can be accepted just after the clock was read, so a time is in the future only beyond this margin.
const FUTURE_AFTER_MS: u64 = 10_000;
/// A source that has accepted a hook since its last rejection recovers after this time, even without further hooks.
const RECOVERED_AFTER_MS: u64 = 3_600_000;
/// The number of hooks after which filters that have selected none need attention.
const MANY_UNMATCHED: u64 = 50;

/// The states of a source, most serious first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SourceState {
    AcceptingNone,
    Rejecting,
    Silent,
    MatchingNone,
    Ok,
    #[default]
    Idle,
    Disabled,
}

/// The last request that was rejected or quarantined.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct LastRejection {
    pub(crate) reason: &'static str,
    /// `None` if no response was sent.
    pub(crate) status: Option<u16>,
    pub(crate) at: u64,
}

/// A snapshot of a source's health, as the API returns it. Times are Unix milliseconds.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct SourceHealth {
    pub(crate) source_id: String,
    pub(crate) tenant_id: String,
    pub(crate) state: SourceState,
    pub(crate) accepted: u64,
    pub(crate) duplicate: u64,
    pub(crate) rejected: u64,
    pub(crate) quarantined: u64,
    pub(crate) last_accepted_at: Option<u64>,
    /// `None` if the node expects no hooks of the source.
    pub(crate) expect_every_ms: Option<u64>,
    /// The time at which it began to expect them.
    pub(crate) expected_since: Option<u64>,
    pub(crate) last_rejection: Option<LastRejection>,
    /// The requests that were rejected or quarantined since the last accepted one.
    pub(crate) failed_in_a_row: u64,
    pub(crate) recent: u64,
    pub(crate) recent_failed: u64,
    /// `None` if no sink has a filter.
    pub(crate) filters: Option<FilterCounts>,
}

/// The results of one source's requests. An accepted hook takes no lock.
#[derive(Debug, Default)]
pub(super) struct Results {
    accepted: AtomicU64,
    duplicate: AtomicU64,
    rejected: AtomicU64,
    quarantined: AtomicU64,
    /// 0 until a hook or a duplicate is accepted.
    last_accepted_ms: AtomicU64,
    /// 0 while no hooks are expected.
    expected_since_ms: AtomicU64,
    failed_in_a_row: AtomicU64,
    /// One bit per recent request, the latest lowest. It is set if the request was not accepted.
    recent: AtomicU32,
    last_rejection: Mutex<Option<LastRejection>>,
}

impl Results {
    /// Counts a request that got a 2xx. [`Self::rejected`] counts the others, some of which have no outcome.
    pub(super) fn answered(&self, outcome: IngestOutcome, now_ms: u64) {
        if matches!(outcome, IngestOutcome::Committed | IngestOutcome::Discarded) {
            self.succeeded(&self.accepted, now_ms);
        } else if outcome == IngestOutcome::Duplicate {
            self.succeeded(&self.duplicate, now_ms);
        } else if outcome == IngestOutcome::Quarantined {
            self.failed(&self.quarantined);
        }
    }

    pub(super) fn rejected(&self, rejection: &Rejection<'_>, at: u64) {
        let Rejection { reason, detail, status, stored_as, .. } = *rejection;
        let is_crawler =
            reason == "method_not_allowed" && matches!(detail, Some("GET" | "HEAD" | "OPTIONS"));
        match stored_as {
            None if !is_crawler => self.failed(&self.rejected),
            Some("quarantined") => {}
            None | Some(_) => return,
        }
        *lock(&self.last_rejection) = Some(LastRejection { reason, status, at });
    }

    fn succeeded(&self, count: &AtomicU64, now_ms: u64) {
        count.fetch_add(1, Relaxed);
        self.last_accepted_ms.store(now_ms, Relaxed);
        self.failed_in_a_row.store(0, Relaxed);
        self.push(false);
    }

    fn failed(&self, count: &AtomicU64) {
        count.fetch_add(1, Relaxed);
        self.failed_in_a_row.fetch_add(1, Relaxed);
        self.push(true);
    }

    fn push(&self, has_failed: bool) {
        // A healthy source's bits stay 0, which needs no write.
        let _ = self.recent.fetch_update(Relaxed, Relaxed, |bits| {
            let next = ((bits << 1) | u32::from(has_failed)) & ((1 << RECENT) - 1);
            (next != bits).then_some(next)
        });
    }

    /// Starts or continues to expect hooks, and returns the current times. `stored` supplies those that are not known yet.
    /// A time in the future is from a clock that was ahead, and becomes `now_ms`.
    pub(super) fn expect_hooks(&self, stored: Expectation, now_ms: u64) -> Expectation {
        let known_or = |time: &AtomicU64, stored_ms: u64| {
            let _ = time.compare_exchange(0, stored_ms, Relaxed, Relaxed);
            let is_future = |at_ms: u64| at_ms > now_ms.saturating_add(FUTURE_AFTER_MS);
            let _ = time.fetch_update(Relaxed, Relaxed, |at_ms| is_future(at_ms).then_some(now_ms));
            time.load(Relaxed)
        };
        let last_ms = known_or(&self.last_accepted_ms, stored.last_accepted_ms.unwrap_or(0));
        let since_ms = known_or(&self.expected_since_ms, stored.since_ms);
        Expectation::new(since_ms, (last_ms > 0).then_some(last_ms))
    }

    pub(super) fn expect_no_hooks(&self) {
        self.expected_since_ms.store(0, Relaxed);
    }

    /// Returns the counts and the state, without the source's names.
    pub(super) fn health(
        &self,
        filters: Option<FilterCounts>,
        expect_every_ms: Option<u64>,
        now_ms: u64,
    ) -> SourceHealth {
        let counts = [&self.accepted, &self.duplicate, &self.rejected, &self.quarantined]
            .map(|count| count.load(Relaxed));
        let [accepted, duplicate, rejected, quarantined] = counts;
        let health = SourceHealth {
            accepted,
            duplicate,
            rejected,
            quarantined,
            last_accepted_at: Some(self.last_accepted_ms.load(Relaxed)).filter(|at| *at > 0),
            expect_every_ms,
            expected_since: Some(self.expected_since_ms.load(Relaxed))
                .filter(|at| *at > 0 && expect_every_ms.is_some()),
            last_rejection: *lock(&self.last_rejection),
            failed_in_a_row: self.failed_in_a_row.load(Relaxed),
            recent: counts.iter().sum::<u64>().min(RECENT.into()),
            recent_failed: self.recent.load(Relaxed).count_ones().into(),
            filters,
            ..SourceHealth::default()
        };
        SourceHealth { state: health.classify(now_ms), ..health }
    }
}

impl SourceHealth {
    /// A time far in the future counts as old, so that a clock that was set back does not hide the silence.
    fn is_silent(&self, now_ms: u64) -> bool {
        self.expect_every_ms.zip(self.expected_since).is_some_and(|(every_ms, since)| {
            let is_old = |at: u64| now_ms.abs_diff(at) > every_ms;
            is_old(since) && self.last_accepted_at.is_none_or(is_old)
        })
    }

    fn classify(&self, now_ms: u64) -> SourceState {
        // A time far in the future means that the clock was set back. That must not end a state.
        let is_accepting =
            self.last_accepted_at.is_some_and(|at| now_ms.abs_diff(at) < ACCEPTED_WITHIN_MS);
        let is_failing = self.failed_in_a_row >= FAILURES_IN_A_ROW;
        let fails_most = self.recent_failed > 1 && self.recent_failed * 2 > self.recent;
        let has_recovered = self.failed_in_a_row == 0
            && self
                .last_rejection
                .is_none_or(|it| now_ms.saturating_sub(it.at) >= RECOVERED_AFTER_MS);
        if is_failing && !is_accepting {
            SourceState::AcceptingNone
        } else if is_failing || (fails_most && !has_recovered) {
            SourceState::Rejecting
        } else if self.is_silent(now_ms) {
            SourceState::Silent
        } else if self.filters.is_some_and(|it| it.without_match >= MANY_UNMATCHED) {
            SourceState::MatchingNone
        } else if self.last_accepted_at.is_some() {
            SourceState::Ok
        } else {
            SourceState::Idle
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SourceState::{AcceptingNone, Idle, MatchingNone, Ok, Rejecting, Silent};
    use super::*;

    const DAY_MS: u64 = 86_400_000;

    /// Records one request per letter at time 1, and returns the health `age_ms` later.
    fn after(requests: &str, age_ms: u64) -> SourceHealth {
        let results = Results::default();
        let reject = |reason, detail, stored_as| {
            let (source_id, status, remote) = ("a", Some(401), None);
            results
                .rejected(&Rejection { source_id, reason, detail, status, remote, stored_as }, 1);
        };
        for request in requests.chars() {
            match request {
                'a' => results.answered(IngestOutcome::Committed, 1),
                'd' => results.answered(IngestOutcome::Duplicate, 1),
                'x' => results.answered(IngestOutcome::Discarded, 1),
                'h' => results.answered(IngestOutcome::Handshake, 1),
                'q' => {
                    results.answered(IngestOutcome::Quarantined, 1);
                    reject("no_match", None, Some("quarantined"));
                }
                'f' => {
                    results.answered(IngestOutcome::Committed, 1);
                    reject("no_match", None, Some("flagged"));
                }
                'g' => reject("method_not_allowed", Some("GET"), None),
                _ => reject("payload_too_large", None, None),
            }
        }
        results.health(None, None, 1 + age_ms)
    }

    #[test]
    fn the_state_follows_the_latest_requests_and_outlasts_a_quiet_day() {
        for (requests, at_once, a_day_later) in [
            ("", Idle, Idle),
            ("r", Idle, Idle),
            ("gggh", Idle, Idle),
            ("ar", Ok, Ok),
            ("fff", Ok, Ok),
            ("rr", Rejecting, Rejecting),
            ("rrr", AcceptingNone, AcceptingNone),
            ("qqq", AcceptingNone, AcceptingNone),
            ("rhrgq", AcceptingNone, AcceptingNone),
            ("aaaaaaaaaaaaaaaaaaaarrr", Rejecting, AcceptingNone),
            ("rrarrarr", Rejecting, Rejecting),
            ("rrrx", Rejecting, Ok),
            ("rrrd", Rejecting, Ok),
            ("rrrrrrrrrrrrrrrrrrrrrrrrraaaaaaaaaa", Ok, Ok),
        ] {
            let states = [0, DAY_MS].map(|age_ms| after(requests, age_ms).state);
            assert_eq!(states, [at_once, a_day_later], "{requests}");
        }
    }

    #[test]
    fn a_clock_that_was_set_back_does_not_hide_a_failing_source() {
        let health = SourceHealth { last_accepted_at: Some(DAY_MS), ..after("arrr", 0) };
        assert_eq!(health.classify(1), AcceptingNone);
        // A hook can be accepted just after the clock was read.
        assert_eq!(health.classify(DAY_MS - 1), Rejecting);
    }

    #[test]
    fn a_source_is_silent_once_its_last_hook_and_the_expectation_are_both_old() {
        for (expected_since, last_accepted_at, state) in [
            (None, None, Idle),
            (Some(90), None, Idle),
            (Some(89), None, Silent),
            (Some(1), Some(90), Ok),
            (Some(1), Some(89), Silent),
            (Some(90), Some(1), Ok),
            // The clock was set back.
            (Some(500), Some(500), Silent),
            (Some(500), Some(100), Ok),
        ] {
            let health = SourceHealth {
                expect_every_ms: Some(10),
                expected_since,
                last_accepted_at,
                ..SourceHealth::default()
            };
            assert_eq!(health.classify(100), state, "{health:?}");
        }
    }

    #[test]
    fn each_request_is_counted_once() {
        let it = after("axfddqqqqrghg", 0);
        assert_eq!([it.accepted, it.duplicate, it.quarantined, it.rejected], [3, 2, 4, 1]);
        assert_eq!(it.last_rejection.map(|last| last.reason), Some("payload_too_large"));
    }

    #[test]
    fn filters_need_attention_only_after_many_hooks() {
        for (without_match, state) in [(MANY_UNMATCHED - 1, Ok), (MANY_UNMATCHED, MatchingNone)] {
            let filters = Some(FilterCounts { without_match, ..FilterCounts::default() });
            assert_eq!(SourceHealth { filters, ..after("x", 0) }.classify(1), state);
        }
    }
}
