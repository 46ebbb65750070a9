//! The retries and the rate limit of one URL. It has at most one request in flight.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::entries::DueMessage;
use super::message::MessageEvent;
use super::periods::Periods;
use super::setup::NotifyFailure;
use crate::health::Severity;

/// The number of messages that a URL gets without a wait. Critical entries have more, so that a flood of warnings does not
/// delay them.
const BURST: u32 = 20;
const CRITICAL_BURST: u32 = 30;

/// A URL is listed as failing from this many failures on. A single one is common, and costs only a retry.
pub(super) const LISTED_FROM_FAILURES: u32 = 2;

/// A longer `Retry-After` is cut to this, so that one response cannot silence a URL for days.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(15);

/// The order of a URL's messages.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Critical,
    /// It precedes new warnings. Otherwise a flood would fill the record with entries that wait for their end.
    FollowUp,
    Warning,
    /// The end of an entry whose beginning the URL has not confirmed.
    Missed,
}

impl Urgency {
    const fn of(due: &DueMessage) -> Self {
        match due.shows {
            Some(Severity::Critical) => Self::Critical,
            Some(Severity::Warning) | None if due.is_follow_up => Self::FollowUp,
            Some(Severity::Warning) => Self::Warning,
            None => Self::Missed,
        }
    }
}

pub(super) struct Recipient {
    pub(super) is_sending: bool,
    retry_at: Instant,
    failures_in_a_row: u32,
    /// The failures since the last confirmed message of each entry, by the entry's key.
    pub(super) failures: BTreeMap<String, u32>,
    last_error: String,
    /// The time at which the burst is complete again.
    rested_at: Instant,
}

impl Recipient {
    pub(super) fn new() -> Self {
        Self {
            is_sending: false,
            retry_at: Instant::now(),
            failures_in_a_row: 0,
            failures: BTreeMap::new(),
            last_error: String::new(),
            rested_at: Instant::now(),
        }
    }

    /// Returns the message to send now, if any. One that has failed less often goes first, and then the most urgent.
    pub(super) fn choose(&self, due: Vec<DueMessage>, periods: &Periods) -> Option<DueMessage> {
        let now = Instant::now();
        if self.is_sending || now < self.retry_at {
            return None;
        }

        let is_within_rate = |due: &DueMessage| {
            let is_critical = due.message.event == MessageEvent::Critical;
            let burst = if is_critical { CRITICAL_BURST } else { BURST };
            self.rested_at <= now + periods.spacing * (burst - 1)
        };
        due.into_iter().filter(is_within_rate).min_by_key(|due| {
            let failures = self.failures.get(&due.key).copied().unwrap_or(0);
            (failures, Urgency::of(due))
        })
    }

    pub(super) fn succeeded(&mut self, key: &str, periods: &Periods) {
        self.failures.remove(key);
        self.failures_in_a_row = 0;
        self.rested_at = self.rested_at.max(Instant::now()) + periods.spacing;
    }

    /// A pager processes its events in the background, so the end of an alert gets a head start over the new one.
    pub(super) fn wait_for_restart(&mut self, periods: &Periods) {
        self.retry_at = Instant::now() + periods.read_every;
    }

    pub(super) fn failed(&mut self, key: &str, failure: NotifyFailure, periods: &Periods) {
        // A long wait delays the message as much as repeated failures do.
        let retry_after = failure.retry_after.min(MAX_RETRY_AFTER);
        let weight = if retry_after > periods.max_retry { LISTED_FROM_FAILURES } else { 1 };
        let of_entry = self.failures.entry(key.to_owned()).or_default();
        *of_entry = of_entry.saturating_add(weight);

        let backoff =
            periods.read_every.saturating_mul(2_u32.saturating_pow(self.failures_in_a_row));
        self.retry_at = Instant::now() + backoff.min(periods.max_retry).max(retry_after);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.last_error = failure.reason;
    }

    /// Returns the last error, while the URL lacks a message that has failed.
    pub(super) fn error(&self) -> Option<&str> {
        let failures = self.failures.values().copied().fold(0, u32::saturating_add);
        (failures >= LISTED_FROM_FAILURES).then_some(&self.last_error)
    }
}
