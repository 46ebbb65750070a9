//! Limits the writer to one create per interval in the long run, because each create costs money. Unused intervals are saved
//! up, so that a burst waits only for the bucket. No I/O.

use std::time::Duration;

use tokio::time::Instant;

/// The most idle time that is saved up.
const MAX_SAVED: Duration = Duration::from_secs(600);

/// The savings of a new process. They are smaller, so that restarts add little to the bill.
const FIRST_SAVED: Duration = Duration::from_secs(60);

pub(super) struct CreatePace {
    interval: Duration,
    /// The time that no create had used at `counted_at`.
    saved: Duration,
    counted_at: Instant,
}

impl CreatePace {
    pub(super) const fn new(interval: Duration, now: Instant) -> Self {
        Self { interval, saved: FIRST_SAVED, counted_at: now }
    }

    /// The earliest start of the next create.
    pub(super) fn next_create(&self) -> Instant {
        self.counted_at + self.interval.saturating_sub(self.saved)
    }

    /// Counts a create that starts now. A full batch may start early, and leaves no debt.
    pub(super) fn count(&mut self, now: Instant) {
        let saved = self.saved + now.saturating_duration_since(self.counted_at);
        self.saved = saved.min(MAX_SAVED).saturating_sub(self.interval);
        self.counted_at = now;
    }
}
