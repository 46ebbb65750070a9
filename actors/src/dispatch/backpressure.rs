//! Requests larger commit groups when deliveries fall behind for lack of CPU. No I/O.
//!
//! Hooks that arrive at an even pace form small groups, and each group costs wake-ups, a write and an fsync. That is the
//! best use of an idle core, but the worst once deliveries compete for it: their backlog outlives the memtables, is
//! flushed, compacted and read back, and that work makes it grow further. Dispatch then requests that the batchers *linger*
//! (delay their batches). The delay grows by a millisecond per period while the overload lasts, and shrinks at the same
//! rate afterwards.

use std::time::Duration;

use tokio::time::Instant;

use crate::model::ids::Seq;

/// The minimum time between two adjustments.
const PERIOD: Duration = Duration::from_millis(25);

/// The size of one adjustment: the timer resolution.
const STEP: Duration = Duration::from_millis(1);

/// A linger expires unless it is renewed, so that acks do not depend on a dispatch that has crashed or is stuck.
const LIFETIME: Duration = Duration::from_millis(200);

/// A row is late if its attempt starts at least this long after its due time, in milliseconds.
const LATE_MS: u64 = 40;

/// Fewer late deliveries per period cannot be what keeps a core busy.
const LATE_ROWS_MIN: u64 = 64;

/// Below this utilization, the workers are waiting for something other than CPU: a sink, or the linger itself.
const BUSY_PERCENT_MIN: u32 = 75;

/// At this many deliveries per 100 acks, a backlog drains without help.
const GAINING_PERCENT: u64 = 125;

/// A larger group is no cheaper per hook, and only slows senders that wait for each response.
const GROUP_HOOKS_MAX: u128 = 128;

/// A common tick at which all batchers submit their batches, so that the batches share a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linger {
    /// The time between two ticks, > 0.
    every: Duration,
    /// The time of one tick, close to when the linger was requested.
    since: Instant,
}

impl Linger {
    /// The longest wait of a batch that starts at `now`; zero once the linger has expired.
    pub fn longest(&self, now: Instant) -> Duration {
        if now < self.since + LIFETIME { self.every } else { Duration::ZERO }
    }

    /// The time at which a batch that starts at `now` is submitted.
    pub(crate) fn until(&self, now: Instant) -> Instant {
        now.max(self.last_tick(now) + self.longest(now))
    }

    fn last_tick(&self, now: Instant) -> Instant {
        let into_ns = now.saturating_duration_since(self.since).as_nanos() % self.every.as_nanos();
        now - Duration::from_nanos(u64::try_from(into_ns).unwrap_or(0))
    }
}

/// Running totals, as read at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadReading {
    pub(crate) at: Instant,
    /// [`crate::ports::Cpu::busy`].
    pub(crate) busy: Duration,
    /// The seq of the last acked hook.
    pub(crate) mark: Seq,
}

/// The measurements since the last adjustment, and the current linger.
#[derive(Debug)]
pub(crate) struct Backpressure {
    max_linger: Duration,
    last: LoadReading,
    late_rows: u64,
    linger: Option<Linger>,
}

impl Backpressure {
    pub(crate) fn new(max_linger: Duration, first: LoadReading) -> Self {
        Self { max_linger, last: first, late_rows: 0, linger: None }
    }

    /// Records a delivery whose attempt started `after_ms` after its due time.
    pub(crate) fn delivered(&mut self, after_ms: u64) {
        if after_ms >= LATE_MS {
            self.late_rows += 1;
        }
    }

    pub(crate) fn linger(&self) -> Option<Linger> {
        self.linger
    }

    /// Adjusts the linger by one step, if a period has elapsed.
    pub(crate) fn adjust(&mut self, now: LoadReading) {
        let elapsed = now.at.saturating_duration_since(self.last.at);
        if elapsed < PERIOD {
            return;
        }

        let last = std::mem::replace(&mut self.last, now);
        let late_rows = std::mem::take(&mut self.late_rows);
        let acked = now.mark.0.saturating_sub(last.mark.0);
        let busy = now.busy.saturating_sub(last.busy);
        let is_gaining = late_rows * 100 >= acked.saturating_mul(GAINING_PERCENT);
        let is_behind = late_rows >= LATE_ROWS_MIN && !is_gaining;
        let is_busy = busy * 100 >= elapsed * BUSY_PERCENT_MIN;

        // The next linger continues from the last tick of the current one. An expired linger counts as zero.
        let current = self.linger.map_or(Duration::ZERO, |linger| linger.longest(now.at));
        let since = self.linger.map_or(now.at, |linger| linger.last_tick(now.at));

        // A group has the hooks that are acked during one linger: acked * current / elapsed.
        let is_group_small =
            u128::from(acked) * current.as_nanos() < GROUP_HOOKS_MAX * elapsed.as_nanos();
        let wanted = if is_behind && is_busy && is_group_small {
            current + STEP
        } else {
            current.saturating_sub(STEP)
        };
        let every = wanted.min(self.max_linger);
        self.linger = if every.is_zero() { None } else { Some(Linger { every, since }) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calm() -> Backpressure {
        Backpressure::new(
            3 * STEP,
            LoadReading { at: Instant::now(), busy: Duration::ZERO, mark: Seq(0) },
        )
    }

    /// The linger after one more period, in milliseconds.
    fn after(pressure: &mut Backpressure, busy_percent: u32, late_rows: u64, acked: u64) -> u128 {
        (0..late_rows).for_each(|_| pressure.delivered(LATE_MS));
        pressure.delivered(LATE_MS - 1);
        let LoadReading { at, busy, mark } = pressure.last;
        let (at, busy) = (at + PERIOD, busy + PERIOD * busy_percent / 100);
        pressure.adjust(LoadReading { at, busy, mark: mark.plus(acked) });
        pressure.linger().map_or(0, |linger| linger.longest(at).as_millis())
    }

    #[test]
    fn it_grows_to_its_bound_and_goes_step_by_step() {
        let mut pressure = calm();
        let lingers = [75, 75, 75, 75, 74, 74, 74].map(|busy| after(&mut pressure, busy, 64, 100));
        assert_eq!(lingers, [1, 2, 3, 3, 2, 1, 0]);
    }

    #[test]
    fn it_grows_no_further_than_makes_a_large_group() {
        let mut pressure = calm();
        assert_eq!([(); 4].map(|()| after(&mut pressure, 100, 64, 1_600)), [1, 2, 1, 2]);
    }

    #[test]
    fn few_late_rows_are_no_reason_and_neither_is_a_backlog_that_goes_by_itself() {
        let lingers = [63, 64, 124, 125].map(|late_rows| after(&mut calm(), 100, late_rows, 100));
        assert_eq!(lingers, [0, 1, 1, 0]);
    }

    #[test]
    fn batches_meet_on_the_beat_until_the_linger_runs_out() {
        let since = Instant::now();
        let linger = Linger { every: 10 * STEP, since };
        let until_ms = |ms: u32| (linger.until(since + ms * STEP) - since).as_millis();
        assert_eq!([1, 9, 10, 199, 200, 205].map(until_ms), [10, 10, 20, 200, 200, 205]);
    }
}
