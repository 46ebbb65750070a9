//! Larger groups for a node whose deliveries fall behind for want of CPU. Pure.
//!
//! Hooks that come at an even pace make small groups, and each costs wake-ups, a write and an fsync. That is the best use
//! of a core that has nothing else to do. Once deliveries wait for it, it is the worst: their backlog outlives the
//! memtables, is flushed, compacted and read back, and so makes itself grow. Then dispatch asks the batchers to linger, a
//! millisecond more for as long as that lasts and a millisecond less from then on.

use std::time::Duration;

use tokio::time::Instant;

use crate::model::ids::Seq;

/// Between two judgements, at least.
const PERIOD: Duration = Duration::from_millis(25);

/// By how much one changes the linger: the resolution of a timer.
const STEP: Duration = Duration::from_millis(1);

/// A linger that is not renewed ends: acks do not depend on a dispatch that has died or stalls.
const LASTS: Duration = Duration::from_millis(200);

/// A row whose attempt begins so long after it was due is late, in milliseconds.
const LATE_MS: u64 = 40;

/// Fewer late deliveries in a period are not what a core is busy with.
const LATE_ROWS_MIN: u64 = 64;

/// Workers that are busy for less of the time wait for something else: a sink, or the linger itself.
const BUSY_PERCENT_MIN: u32 = 75;

/// With so many deliveries for a hundred acks a backlog goes by itself.
const GAINING_PERCENT: u64 = 125;

/// A larger group is no cheaper a hook, and only holds back senders that wait for each answer.
const GROUP_HOOKS_MAX: u128 = 128;

/// The beat at which all batchers hand over, so that their batches share a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Linger {
    /// > 0.
    every: Duration,
    /// A beat, at about the time it was asked for.
    since: Instant,
}

impl Linger {
    /// The longest a batch waits that begins at `now`: zero once the linger has ended.
    pub fn longest(&self, now: Instant) -> Duration {
        if now < self.since + LASTS { self.every } else { Duration::ZERO }
    }

    /// When such a batch is handed over.
    pub fn until(&self, now: Instant) -> Instant {
        now.max(self.last_beat(now) + self.longest(now))
    }

    fn last_beat(&self, now: Instant) -> Instant {
        let into_ns = now.saturating_duration_since(self.since).as_nanos() % self.every.as_nanos();
        now - Duration::from_nanos(u64::try_from(into_ns).unwrap_or(0))
    }
}

/// Running totals, as read at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    pub(super) at: Instant,
    /// [`crate::ports::Cpu::busy`].
    pub(super) busy: Duration,
    /// The last hook that was acked.
    pub(super) mark: Seq,
}

/// What has happened since the last judgement, and what came of that one.
#[derive(Debug)]
pub(super) struct Pressure {
    max_linger: Duration,
    last: Reading,
    late_rows: u64,
    linger: Option<Linger>,
}

impl Pressure {
    pub(super) fn new(max_linger: Duration, first: Reading) -> Self {
        Self { max_linger, last: first, late_rows: 0, linger: None }
    }

    /// A row was delivered, by an attempt that began so long after it was due.
    pub(super) fn delivered(&mut self, after_ms: u64) {
        self.late_rows += u64::from(after_ms >= LATE_MS);
    }

    pub(super) fn linger(&self) -> Option<Linger> {
        self.linger
    }

    /// Moves the linger by a step, if a period is over.
    pub(super) fn judge(&mut self, now: Reading) {
        let lasted = now.at.saturating_duration_since(self.last.at);
        if lasted < PERIOD {
            return;
        }
        let last = std::mem::replace(&mut self.last, now);
        let late_rows = std::mem::take(&mut self.late_rows);
        let acked = now.mark.0.saturating_sub(last.mark.0);
        let is_behind =
            late_rows >= LATE_ROWS_MIN && late_rows * 100 < acked.saturating_mul(GAINING_PERCENT);
        let is_busy = now.busy.saturating_sub(last.busy) * 100 >= lasted * BUSY_PERCENT_MIN;
        let (every, since) = match self.linger {
            Some(linger) => (linger.longest(now.at), linger.last_beat(now.at)),
            None => (Duration::ZERO, now.at),
        };
        let is_small = u128::from(acked) * every.as_nanos() < GROUP_HOOKS_MAX * lasted.as_nanos();
        let every = if is_behind && is_busy && is_small {
            every + STEP
        } else {
            every.saturating_sub(STEP)
        };
        let every = every.min(self.max_linger);
        self.linger = (!every.is_zero()).then_some(Linger { every, since });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn calm() -> Pressure {
        Pressure::new(3 * STEP, Reading { at: Instant::now(), busy: Duration::ZERO, mark: Seq(0) })
    }

    /// The linger after one more period, in milliseconds.
    fn after(pressure: &mut Pressure, busy_percent: u32, late_rows: u64, acked: u64) -> u128 {
        (0..late_rows).for_each(|_| pressure.delivered(LATE_MS));
        pressure.delivered(LATE_MS - 1);
        let Reading { at, busy, mark } = pressure.last;
        let (at, busy) = (at + PERIOD, busy + PERIOD * busy_percent / 100);
        pressure.judge(Reading { at, busy, mark: mark.plus(acked) });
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
