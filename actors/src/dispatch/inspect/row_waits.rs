//! Measures the time for which unfinished rows have waited, for the health.
//!
//! A row stores only its next due time. So the wait is the longest of these lower bounds:
//!
//! * The time since a row was due. That is exact until something reschedules the row.
//! * The time since the first failure of a replayed row, or since the arrival of the oldest hook if its row was rescheduled
//!   and is not replayed. A replayed hook can be months old without having waited.
//! * The time since the arrival of the oldest hook that a row has superseded.
//! * The time since the counts first saw the oldest row. It still grows if the wall clock is set back.
//!
//! A sink's delay is no part of the wait, so each bound starts at the end of that delay instead.

use tokio::time::Instant;

use crate::dispatch::rows::stored::read_hook;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::Seq;
use crate::model::pull::PULL_MODULE;
use crate::model::units::millis;
use crate::ports::Moment;

/// The number of some unfinished rows of one stored sink, and the bounds of their wait.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowWaits {
    pub(super) rows: u64,
    /// The sink's present delay, or 0.
    delay_ms: u64,
    first: FirstRow,
    /// The time at which the first row's hook was received, if it is readable.
    pub(super) oldest_ms: Option<u64>,
    /// The earliest time since which a row is known to have waited.
    since_ms: u64,
    /// The earliest time in a row that has no record of a delay.
    undelayed_at_ms: u64,
}

/// The row with the lowest seq.
#[derive(Clone, Copy, Debug)]
struct FirstRow {
    seq: Seq,
    /// The first count at which it was the lowest. This age does not depend on the wall clock.
    seen_at: Instant,
    /// Whether its wait must be taken from its hook, because its due time no longer shows it.
    waits_since_arrival: bool,
    /// See [`DeliveryRow::delay_end_ms`].
    delay_end_ms: Option<u64>,
}

/// An attempt or a pause leaves an error on the row. A lane or a lease changes the due time without one.
fn may_be_rescheduled(row: &DeliveryRow) -> bool {
    let is_pulled = row.module.as_deref() == Some(PULL_MODULE);
    row.attempts > 0 || row.error.is_some() || row.lane.is_some() || is_pulled
}

impl RowWaits {
    pub(super) const fn new(seq: Seq, delay_ms: u64, now: Instant) -> Self {
        let first = FirstRow { seq, seen_at: now, waits_since_arrival: false, delay_end_ms: None };
        Self {
            rows: 0,
            delay_ms,
            first,
            oldest_ms: None,
            since_ms: u64::MAX,
            undelayed_at_ms: u64::MAX,
        }
    }

    pub(super) fn add(&mut self, seq: Seq, row: &DeliveryRow) {
        self.rows += 1;

        let stored_end_ms = row.delay_end_ms();
        if seq <= self.first.seq {
            let waits_since_arrival = row.replay.is_none() && may_be_rescheduled(row);
            self.first =
                FirstRow { seq, waits_since_arrival, delay_end_ms: stored_end_ms, ..self.first };
        }

        match stored_end_ms {
            Some(end_ms) => self.since_ms = self.since_ms.min(end_ms),
            None => self.undelayed_at_ms = self.undelayed_at_ms.min(row.at_ms),
        }
        self.since_ms = self.since_ms.min(row.waiting_since_ms.unwrap_or(u64::MAX));

        // The age of a replayed row that keeps failing must survive a restart.
        if row.replay.is_some()
            && let Some(failed_ms) = row.first_failure_ms()
        {
            self.since_ms = self.since_ms.min(failed_ms);
        }
    }

    /// Completes the age after all rows are added, from the first row's hook and from the same rows at the last count.
    pub(super) fn finish(&mut self, store: &dyn Moment, last: Option<&Self>) {
        // An unreadable hook is exactly what a count must still show.
        if let Ok(Some(hook)) = read_hook(store, self.first.seq) {
            self.oldest_ms = Some(hook.received_at_ms);
            if self.first.waits_since_arrival {
                self.since_ms =
                    self.since_ms.min(hook.received_at_ms.saturating_add(self.delay_of_first_ms()));
            }
        }

        // Those rows may be in the lane of the first, and then wait for its delay too.
        let delay_ms = self.delay_ms.max(self.delay_of_first_ms());
        self.since_ms = self.since_ms.min(self.undelayed_at_ms.saturating_add(delay_ms));

        if let Some(last) = last
            && last.first.seq == self.first.seq
        {
            self.first.seen_at = last.first.seen_at;
        }
    }

    /// A row keeps the delay that it was given, even if the sink's has changed since.
    fn delay_of_first_ms(&self) -> u64 {
        match self.first.delay_end_ms.zip(self.oldest_ms) {
            Some((end_ms, received_ms)) if end_ms >= received_ms => end_ms - received_ms,
            // The clock was set back before the row was delayed, or its hook is unreadable.
            Some(_) | None => self.delay_ms,
        }
    }

    /// The longest wait at this time, which is given on the wall clock and on the monotonic one.
    pub(super) fn waited_ms(&self, now_ms: u64, now: Instant) -> u64 {
        let by_wall_clock_ms = now_ms.saturating_sub(self.since_ms);
        let seen_ms = millis(now.duration_since(self.first.seen_at));
        by_wall_clock_ms.max(seen_ms.saturating_sub(self.delay_of_first_ms()))
    }
}
