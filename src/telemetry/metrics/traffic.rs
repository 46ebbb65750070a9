//! The last hour of acks, delivery attempts and backlog, for the console's charts. It is kept in memory and is not exported to Prometheus.
//!
//! A *sample* holds cumulative counts, and an *interval* is the difference between two samples. The `gauges` actor is the
//! only writer of the samples, and of the [`Week`] that the same counters feed.

use std::array;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ankusa_actors::api::traffic::{TrafficCounts, TrafficHour, TrafficInterval};
use ankusa_actors::model::units::millis;
use ankusa_actors::ports::{DeliveryResult, IngestOutcome, RefusedReason, Rejection};
use prometheus_client::metrics::counter::Counter;
use tokio::sync::watch;

use super::BUCKETS_SECONDS;
use super::week::Week;

const WINDOW: Duration = Duration::from_secs(3600);

/// The minimum distance between samples, which bounds their number to about 720.
const MIN_STEP: Duration = Duration::from_secs(5);

/// The buckets of every histogram, and one for slower acks.
const BUCKETS: usize = BUCKETS_SECONDS.len() + 1;

#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// Acks by latency. The exported histograms cannot be read, and lose the counts of a deleted source.
    acks: [Counter; BUCKETS],
    delivered: Counter,
    failed: Counter,
    quarantined: Counter,
    refused: Counter,
    no_source: Counter,
    /// `None` without history, and until the stored rows have been read.
    pub(crate) week: watch::Sender<Option<Week>>,
    /// Oldest first.
    samples: watch::Sender<VecDeque<TrafficSample>>,
}

#[derive(Clone, Copy, Debug)]
struct TrafficSample {
    at: Instant,
    acks: [u64; BUCKETS],
    delivered: u64,
    failed: u64,
    backlog: Option<u64>,
}

impl Traffic {
    pub(super) fn answered(&self, outcome: IngestOutcome, took: Duration) {
        use IngestOutcome::{Committed, Discarded, Duplicate};
        if matches!(outcome, Committed | Duplicate | Discarded) {
            let seconds = took.as_secs_f64();
            let bucket = BUCKETS_SECONDS.partition_point(|bound| *bound < seconds);
            self.acks[bucket].inc();
        }
    }

    pub(super) fn rejected(&self, rejection: &Rejection<'_>) {
        let Rejection { source_id, reason, status, detail, stored_as, .. } = *rejection;
        let is_crawler =
            reason == "method_not_allowed" && matches!(detail, Some("GET" | "HEAD" | "OPTIONS"));
        let has_no_source = source_id.is_empty() && matches!(status, Some(404) | None);

        if stored_as == Some("quarantined") {
            self.quarantined.inc();
        } else if stored_as.is_none() && !is_crawler && !has_no_source {
            self.refused.inc();
        }
    }

    /// Counts the requests that reach no source separately, because scanners send most of them.
    pub(super) fn refused(&self, reason: RefusedReason) {
        use RefusedReason::{InvalidPath, IpDenied, NoRoute, RouteMethod, UnknownSource};
        if matches!(reason, UnknownSource | InvalidPath | NoRoute | RouteMethod | IpDenied) {
            self.no_source.inc();
        }
    }

    /// Returns the counts since the start of the process.
    pub(crate) fn totals(&self) -> TrafficCounts {
        TrafficCounts {
            acks: self.acks.iter().map(|count| count.get()).sum(),
            quarantined: self.quarantined.get(),
            refused: self.refused.get(),
            no_source: self.no_source.get(),
            delivered: self.delivered.get(),
            failed: self.failed.get(),
        }
    }

    /// Returns the hours of the last week, including the counts since the last sample.
    pub(crate) fn hours(&self, now_ms: u64) -> Option<Vec<TrafficHour>> {
        let mut week = self.week.borrow().clone()?;
        week.advance(self.totals(), None, now_ms);
        Some(week.hours(now_ms))
    }

    pub(super) fn attempted(&self, result: DeliveryResult) {
        let counter = if result == DeliveryResult::Ok { &self.delivered } else { &self.failed };
        counter.inc();
    }

    /// Adds a sample, unless the previous one is too recent.
    pub(crate) fn record(&self, backlog: Option<u64>) {
        self.record_at(Instant::now(), backlog);
    }

    /// Returns the intervals of the last hour, oldest first. The last one ends now.
    pub(crate) fn intervals(&self, backlog: Option<u64>, now_ms: u64) -> Vec<TrafficInterval> {
        self.intervals_at(Instant::now(), backlog, now_ms)
    }

    fn sample(&self, at: Instant, backlog: Option<u64>) -> TrafficSample {
        let acks = self.acks.each_ref().map(|count| count.get());
        TrafficSample {
            at,
            acks,
            delivered: self.delivered.get(),
            failed: self.failed.get(),
            backlog,
        }
    }

    fn record_at(&self, now: Instant, backlog: Option<u64>) {
        self.samples.send_modify(|samples| {
            if samples.back().is_none_or(|last| now - last.at >= MIN_STEP) {
                samples.push_back(self.sample(now, backlog));
            }
            // One older sample stays, as the start of the first interval.
            while samples.get(1).is_some_and(|second| now - second.at >= WINDOW) {
                samples.pop_front();
            }
        });
    }

    fn intervals_at(
        &self,
        now: Instant,
        backlog: Option<u64>,
        now_ms: u64,
    ) -> Vec<TrafficInterval> {
        let mut samples: Vec<TrafficSample> = self.samples.borrow().iter().copied().collect();
        // The rate of a very short interval would be noise, so the previous interval is extended instead.
        if let [_first, .., last] = samples.as_slice()
            && now - last.at < MIN_STEP
        {
            samples.pop();
        }
        samples.push(self.sample(now, backlog));

        // Times derive from ages, so they stay in order if the wall clock steps.
        let time = |sample: &TrafficSample| now_ms.saturating_sub(millis(now - sample.at));
        let intervals = samples.iter().zip(samples.iter().skip(1)).map(|(start, end)| {
            let acks = array::from_fn(|bucket| end.acks[bucket].saturating_sub(start.acks[bucket]));
            TrafficInterval {
                from: time(start),
                to: time(end),
                p50_ms: quantile_ms(0.5, &acks),
                p99_ms: quantile_ms(0.99, &acks),
                acks: acks.iter().sum(),
                delivered: end.delivered.saturating_sub(start.delivered),
                failed: end.failed.saturating_sub(start.failed),
                backlog: end.backlog,
            }
        });
        intervals.collect()
    }
}

/// Estimates a quantile by interpolating within its bucket, as Prometheus's `histogram_quantile` does.
fn quantile_ms(quantile: f64, acks: &[u64; BUCKETS]) -> Option<f64> {
    let total: u64 = acks.iter().sum();
    if total == 0 {
        return None;
    }

    // Skip complete buckets until the rank falls into one. A rank beyond the last bound yields that bound.
    let mut rank = quantile * total as f64;
    let mut seconds = 0.0;
    for (&count, upper_bound) in acks.iter().zip(BUCKETS_SECONDS) {
        let count = count as f64;
        if count > 0.0 && rank <= count {
            seconds += (upper_bound - seconds) * rank / count;
            break;
        }
        rank -= count;
        seconds = upper_bound;
    }

    let microseconds = (seconds * 1e6).round();
    Some(microseconds / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_700_000_000_000;

    #[test]
    fn an_interval_has_the_acks_between_two_samples() {
        let (traffic, start) = (Traffic::default(), Instant::now());
        let after = |seconds| start + Duration::from_secs(seconds);
        traffic.record_at(start, Some(0));
        for outcome in [IngestOutcome::Committed, IngestOutcome::Duplicate, IngestOutcome::Rejected]
        {
            traffic.answered(outcome, Duration::from_millis(2));
        }
        traffic.record_at(after(15), Some(7));
        traffic.answered(IngestOutcome::Discarded, Duration::from_secs(90));
        let interval =
            |from_s: u64, to_s: u64, acks, [p50, p99]: [f64; 2], backlog| TrafficInterval {
                from: NOW_MS - from_s * 1000,
                to: NOW_MS - to_s * 1000,
                acks,
                p50_ms: Some(p50),
                p99_ms: Some(p99),
                delivered: 0,
                failed: 0,
                backlog,
            };
        assert_eq!(
            traffic.intervals_at(after(25), None, NOW_MS),
            [interval(25, 10, 2, [3.0, 4.96], Some(7)), interval(10, 0, 1, [60_000.0; 2], None)]
        );
        assert_eq!(
            traffic.intervals_at(after(16), Some(1), NOW_MS),
            [interval(16, 0, 3, [4.0, 60_000.0], Some(1))]
        );
    }

    #[test]
    fn frequent_samples_are_thinned_and_old_ones_dropped() {
        let (traffic, start) = (Traffic::default(), Instant::now());
        for second in 0..=7200 {
            traffic.record_at(start + Duration::from_secs(second), None);
        }
        let intervals = traffic.intervals_at(start + 2 * WINDOW, None, NOW_MS);
        assert_eq!((intervals.len(), intervals[0].from), (720, NOW_MS - 3_600_000));
        assert!(intervals.iter().all(|it| it.to - it.from == 5000 && it.p50_ms.is_none()));
    }
}
