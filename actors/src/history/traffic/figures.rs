//! The counts and the percentiles of one row.

use hdrhistogram::Histogram;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::history::Outcome;
use crate::history::part::HookPart;

/// With two digits, a percentile is at most 0.8% too high, and exact below 256 ms.
const SIGNIFICANT_DIGITS: u8 = 2;

/// The five counts after `count` add up to it. A percentile is within 1% of a recorded time, and null without one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrafficFigures {
    pub count: u64,
    /// Delivered, by the first attempt at each sink.
    pub first_try: u64,
    /// Delivered, after a first attempt that failed.
    pub retried: u64,
    /// Pending or retrying.
    pub waiting: u64,
    /// Dead, purged, evicted or expired.
    pub undelivered: u64,
    /// Filtered, superseded, skipped, erased or unknown.
    pub other: u64,
    /// The median duration of the recorded attempts, including those that failed.
    pub handler_p50_ms: Option<u64>,
    /// Their 95th percentile.
    pub handler_p95_ms: Option<u64>,
    /// The 95th percentile of the time from a hook's arrival to the end of its first successful attempt at a sink.
    pub delay_p95_ms: Option<u64>,
}

/// The count of [`TrafficFigures`] that an outcome belongs to.
#[derive(Clone, Copy)]
pub(super) enum DeliveryProgress {
    FirstTry,
    Retried,
    Waiting,
    Undelivered,
    Other,
}

#[derive(Clone, Copy)]
pub(super) struct CountedAttempt {
    pub(super) status: Option<u16>,
    took_ms: u64,
    /// Only for the first success at a sink, so that a resend is no delay.
    delay_ms: Option<u64>,
}

/// What a hook, or its part for one sink, adds to a row.
pub(super) struct CountedPart {
    pub(super) progress: DeliveryProgress,
    pub(super) attempts: SmallVec<CountedAttempt, 4>,
}

impl CountedPart {
    pub(super) fn of(part: HookPart<'_>) -> Self {
        let mut attempts = SmallVec::new();
        let mut was_retried = false;
        for sink in part.of_each_sink() {
            let first = sink.attempts().min_by_key(|attempt| attempt.at);
            was_retried |= first.is_some_and(|first| !first.is_delivered || first.number > 1);

            let successes = sink.attempts().filter(|attempt| attempt.is_delivered);
            let mut delivered_at = successes.map(|attempt| attempt.ended_at()).min();
            for attempt in sink.attempts() {
                let success_at =
                    delivered_at.take_if(|at| attempt.is_delivered && attempt.ended_at() == *at);
                attempts.push(CountedAttempt {
                    status: attempt.status,
                    took_ms: attempt.took_ms,
                    delay_ms: success_at.map(|at| at.saturating_sub(part.hook.received_at)),
                });
            }
        }

        let progress = match part.outcome() {
            Outcome::Delivered if was_retried => DeliveryProgress::Retried,
            Outcome::Delivered => DeliveryProgress::FirstTry,
            Outcome::Pending | Outcome::Retrying => DeliveryProgress::Waiting,
            Outcome::Dead | Outcome::Purged | Outcome::Evicted | Outcome::Expired => {
                DeliveryProgress::Undelivered
            }
            Outcome::Filtered
            | Outcome::Superseded
            | Outcome::Skipped
            | Outcome::Erased
            | Outcome::Unknown => DeliveryProgress::Other,
        };
        Self { progress, attempts }
    }
}

/// The figures of a row that is still being counted.
#[derive(Default)]
pub(super) struct FigureSums {
    counts: TrafficFigures,
    handler: Durations,
    delay: Durations,
}

impl FigureSums {
    pub(super) fn add(&mut self, progress: DeliveryProgress, attempts: &[CountedAttempt]) {
        let counts = &mut self.counts;
        counts.count += 1;
        match progress {
            DeliveryProgress::FirstTry => counts.first_try += 1,
            DeliveryProgress::Retried => counts.retried += 1,
            DeliveryProgress::Waiting => counts.waiting += 1,
            DeliveryProgress::Undelivered => counts.undelivered += 1,
            DeliveryProgress::Other => counts.other += 1,
        }

        for attempt in attempts {
            self.handler.add(attempt.took_ms);
            if let Some(delay_ms) = attempt.delay_ms {
                self.delay.add(delay_ms);
            }
        }
    }

    pub(super) fn figures(&self) -> TrafficFigures {
        TrafficFigures {
            handler_p50_ms: self.handler.quantile(0.5),
            handler_p95_ms: self.handler.quantile(0.95),
            delay_p95_ms: self.delay.quantile(0.95),
            ..self.counts
        }
    }
}

/// Milliseconds. The histogram exists from the first duration on, and grows with the longest.
#[derive(Default)]
struct Durations(Option<Histogram<u32>>);

impl Durations {
    fn add(&mut self, ms: u64) {
        if self.0.is_none() {
            self.0 = Histogram::new(SIGNIFICANT_DIGITS).ok();
        }
        if let Some(histogram) = &mut self.0 {
            // Only a histogram that cannot grow rejects a value.
            let _ = histogram.record(ms);
        }
    }

    fn quantile(&self, quantile: f64) -> Option<u64> {
        self.0.as_ref().map(|histogram| histogram.value_at_quantile(quantile))
    }
}
