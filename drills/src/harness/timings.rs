//! Client-side latencies and outcomes.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::StatusCode;

use crate::harness::http::{Answer, NoAnswer};

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Acked,
    Refused,
    /// The connection closed.
    Closed,
    /// The client timed out: the node never responded.
    LeftWaiting,
}

impl End {
    /// Classifies a response or its absence.
    #[must_use]
    pub fn of(answer: &Result<Answer, NoAnswer>) -> Self {
        match answer {
            Ok(answer) if answer.status == StatusCode::CREATED => Self::Acked,
            Ok(_) => Self::Refused,
            Err(NoAnswer::TimedOut(_)) => Self::LeftWaiting,
            Err(
                NoAnswer::NotConnected(_)
                | NoAnswer::NotSent(_)
                | NoAnswer::Broken(_)
                | NoAnswer::Unsendable(_),
            ) => Self::Closed,
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    ended: Instant,
    took: Duration,
    end: End,
}

/// The latency of every request, in order of completion.
#[derive(Debug, Default)]
pub struct Timings {
    waits: Mutex<Vec<Wait>>,
}

impl Timings {
    /// Records a request that has just finished.
    pub fn add(&self, took: Duration, end: End) {
        // Read the clock under the lock to keep the entries sorted.
        let mut waits = self.waits();
        waits.push(Wait { ended: Instant::now(), took, end });
    }

    /// Summarizes the requests that finished between `from` and `to`, inclusive.
    #[must_use]
    pub fn between(&self, from: Instant, to: Instant) -> Span {
        let waits = self.waits();
        let first = waits.partition_point(|wait| wait.ended < from);
        let mut span = Span::default();
        for wait in waits.iter().skip(first).take_while(|wait| wait.ended <= to) {
            span.slowest = span.slowest.max(wait.took);
            match wait.end {
                End::Acked => {
                    span.first_ack.get_or_insert(wait.ended);
                    span.acks.push(wait.took);
                }
                End::Refused => span.refused += 1,
                End::Closed => span.closed += 1,
                End::LeftWaiting => span.left_waiting += 1,
            }
        }
        span.acks.sort_unstable();
        span
    }

    /// Summarizes the requests that finished since `from`.
    #[must_use]
    pub fn since(&self, from: Instant) -> Span {
        self.between(from, Instant::now())
    }

    /// Drops every entry.
    pub fn clear(&self) {
        self.waits().clear();
    }

    fn waits(&self) -> MutexGuard<'_, Vec<Wait>> {
        self.waits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A summary of the requests in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Ack latencies in ascending order.
    acks: Vec<Duration>,
    pub first_ack: Option<Instant>,
    pub refused: usize,
    pub closed: usize,
    pub left_waiting: usize,
    /// The highest latency of any outcome.
    pub slowest: Duration,
}

impl Span {
    #[must_use]
    pub fn acked(&self) -> usize {
        self.acks.len()
    }

    /// Returns a percentile of the ack latency in milliseconds, or `None` if there were no acks.
    #[must_use]
    pub fn percentile_ms(&self, percent: usize) -> Option<u64> {
        let rank = (self.acks.len() * percent).div_ceil(100).max(1);
        self.acks.get(rank - 1).map(|took| millis(*took))
    }
}

/// Converts to milliseconds, rounding down.
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_sums_up_what_ended_in_it() {
        let timings = Timings::default();
        let began = Instant::now();
        for took in (1..=100).rev() {
            timings.add(Duration::from_millis(took), End::Acked);
        }
        timings.add(Duration::from_secs(9), End::Refused);
        timings.add(Duration::ZERO, End::Closed);
        timings.add(Duration::ZERO, End::LeftWaiting);
        let span = timings.since(began);
        assert_eq!([span.acked(), span.refused, span.closed, span.left_waiting], [100, 1, 1, 1]);
        assert_eq!(
            [1, 50, 99, 100].map(|percent| span.percentile_ms(percent)),
            [Some(1), Some(50), Some(99), Some(100)]
        );
        assert_eq!(span.slowest, Duration::from_secs(9));
        let later = Instant::now();
        assert_eq!(timings.since(later), Span::default());
        assert_eq!(timings.since(later).percentile_ms(50), None);
    }
}
