//! Decides how many entries a running job may send now, and whether it must pause. No I/O.
//!
//! The lag of dispatch alone is a poor limit: it shows a backlog only after the job has built it, and never shows rows that
//! wait in a lane. So a job also has a *window*: it may have as many deliveries waiting as dispatch handled for it during
//! the last `max_lag_ms`. Its backlog then drains within that time.
//!
//! Live deliveries overtake only those that dispatch has claimed, because claims are in order of due time. So the windows
//! together also stay well within its in-flight limit.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::dispatch::{ReplayOutcomes, ReplayReport};
use crate::model::replay::ReplayJob;
use crate::ports::ReplayWait;

/// The most entries in one step.
const MAX_STEP_ENTRIES: u64 = 1_000;

/// Credit for one entry. A job earns `rate` units per microsecond.
const CREDIT_PER_ENTRY: u64 = 1_000_000;

/// Unused credit is kept for this long, in microseconds, which bounds the burst after a wait.
const BURST_US: u64 = 150_000;

/// The smallest window, in deliveries, unless `dispatch.concurrency` is larger.
const MIN_WINDOW: u64 = 128;

/// The windows of all jobs share `dispatch.max_inflight` divided by this.
const INFLIGHT_DIVISOR: usize = 4;

/// After this long without an outcome, the window is emptied: its deliveries may have been purged, or their outcomes lost.
const STALLED: Duration = Duration::from_secs(30);

/// The least number of dead and parked deliveries that pauses a job.
const AUTO_PAUSE_FAILURES: u64 = 100;

/// The limits of a job's window, in deliveries. If they conflict, `min` applies.
#[derive(Clone, Copy, Debug)]
pub(super) struct WindowLimits {
    min: u64,
    max: u64,
}

impl WindowLimits {
    pub(super) fn new(concurrency: usize, max_inflight: usize, jobs: usize) -> Self {
        let max = max_inflight / INFLIGHT_DIVISOR / jobs.max(1);
        Self { min: MIN_WINDOW.max(concurrency as u64), max: max as u64 }
    }
}

/// The pace of one job since it was started or resumed.
#[derive(Debug)]
pub(super) struct Pace {
    credit: u64,
    credited_at: Instant,
    /// Deliveries queued and not yet handled.
    waiting: u64,
    /// The deliveries handled recently, oldest first, and their sum.
    recent: VecDeque<(Instant, u64)>,
    recent_sum: u64,
    progressed_at: Instant,
    delivered: u64,
    failed: u64,
}

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            credit: CREDIT_PER_ENTRY,
            credited_at: now,
            waiting: 0,
            recent: VecDeque::new(),
            recent_sum: 0,
            progressed_at: now,
            delivered: 0,
            failed: 0,
        }
    }

    /// Returns the number of entries that the job may send now. It is 0 while the job is ahead of its rate.
    pub(super) fn allowance(
        &mut self,
        job: &ReplayJob,
        load: &ReplayReport,
        limits: WindowLimits,
        now: Instant,
    ) -> Result<usize, ReplayWait> {
        self.earn_credit(job.rate, now);
        self.forget_outcomes_older_than(Duration::from_millis(job.max_lag_ms), now);
        if now - self.progressed_at > STALLED {
            self.waiting = 0;
        }

        let window = self.recent_sum.min(limits.max).max(limits.min);
        if load.lag_ms > job.max_lag_ms {
            Err(ReplayWait::Lag)
        } else if !load.has_capacity {
            Err(ReplayWait::WindowFull)
        } else if self.waiting >= window {
            Err(ReplayWait::Backlog)
        } else {
            let entries =
                (self.credit / CREDIT_PER_ENTRY).min(window - self.waiting).min(MAX_STEP_ENTRIES);
            Ok(usize::try_from(entries).unwrap_or(0))
        }
    }

    fn earn_credit(&mut self, rate: u64, now: Instant) {
        let elapsed = now.saturating_duration_since(self.credited_at);
        let elapsed_us = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
        let max_credit = rate.saturating_mul(BURST_US).saturating_add(CREDIT_PER_ENTRY);
        self.credit = self.credit.saturating_add(rate.saturating_mul(elapsed_us)).min(max_credit);
        self.credited_at = self.credited_at.max(now);
    }

    fn forget_outcomes_older_than(&mut self, max_age: Duration, now: Instant) {
        while let Some(&(at, handled)) = self.recent.front()
            && now - at > max_age
        {
            self.recent.pop_front();
            self.recent_sum -= handled;
        }
    }

    pub(super) const fn has_waiting(&self) -> bool {
        self.waiting > 0
    }

    /// Records a step that handled `entries` and queued `deliveries`.
    pub(super) fn stepped(&mut self, entries: u64, deliveries: u64, now: Instant) {
        self.credit = self.credit.saturating_sub(entries.saturating_mul(CREDIT_PER_ENTRY));
        self.waiting += deliveries;
        if deliveries > 0 {
            self.progressed_at = now;
        }
    }

    /// Records outcomes of the job's deliveries. Returns the reason to pause the job, if they mostly fail.
    pub(super) fn observe(&mut self, outcomes: ReplayOutcomes, now: Instant) -> Option<String> {
        let ReplayOutcomes { delivered, dead, parked, handled } = outcomes;
        self.waiting = self.waiting.saturating_sub(handled);
        self.recent.push_back((now, handled));
        self.recent_sum += handled;
        self.progressed_at = now;

        self.delivered += delivered;
        self.failed += dead + parked;
        let Self { delivered, failed, .. } = *self;
        if failed < AUTO_PAUSE_FAILURES || failed <= delivered {
            return None;
        }
        Some(format!(
            "paused automatically: {failed} deliveries were dead-lettered or parked by a circuit breaker, and \
             {delivered} succeeded; fix the sink, then resume the job"
        ))
    }
}
