//! The series of each sink, sampled every `admin.gauge_interval_ms`.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use ankusa_actors::admin::{Backlog, SinkReport, SinkStatus};
use ankusa_actors::ports::lock;

use super::Registrar;
use super::series::{Family, SampledAge};

type Count = Gauge<u64, AtomicU64>;

/// A sink's successful and failed attempts, by source id and sink id.
type Attempts = BTreeMap<(String, String), [u64; 2]>;

#[derive(Debug)]
pub struct SinkSeries {
    attempts: Family<Counter>,
    /// The totals at the last sample.
    sampled: Mutex<Attempts>,
    failing: Family<Count>,
    breaker_open: Family<Count>,
    paused: Family<Count>,
    backlog: Family<Count>,
    oldest_age: Family<Gauge<f64, AtomicU64>>,
    node_oldest_age: SampledAge,
    leases: Family<Count>,
    waiting_requests: Family<Count>,
    unpolled: Family<Count>,
}

/// The backlogs that can be late. Those of queues whose messages expire are meant to wait, for example for a laptop.
fn awaited(report: &SinkReport, total: Backlog) -> impl Iterator<Item = Backlog> {
    let expires =
        |sink: &&SinkStatus| sink.queue().is_some_and(|it| it.policy.expire_after_ms.is_some());
    let known: u64 = report.sinks.iter().filter_map(|sink| Some(sink.backlog?.rows)).sum();
    let others = report.sinks.iter().filter(move |sink| !expires(sink));
    // Only the total includes the rows that belong to no current sink.
    others.filter_map(|sink| sink.backlog).chain((known < total.rows).then_some(total))
}

fn labels(sink: &SinkStatus) -> [(&'static str, &str); 2] {
    [("source_id", &sink.source_id), ("sink_id", &sink.sink_id)]
}

impl SinkSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let attempts = to.counters(
            "ankusa_sink_attempts",
            "Delivery attempts: `ok`, or `error`, which includes timeouts",
        );
        Self {
            attempts,
            sampled: Mutex::default(),
            failing: to.gauges(
                "ankusa_sink_failing",
                "1 if the sink's last attempt failed, unless its hooks are dismissed",
            ),
            breaker_open: to.gauges(
                "ankusa_sink_breaker_open",
                "1 if the sink's circuit breaker is open or half-open",
            ),
            paused: to.gauges("ankusa_sink_paused", "1 if an operator has paused the sink"),
            backlog: to.gauges(
                "ankusa_sink_backlog",
                "Pending, scheduled and in-flight deliveries of the sink",
            ),
            oldest_age: to.gauges(
                "ankusa_sink_oldest_undelivered_age_seconds",
                "Age of the oldest hook with an unfinished delivery to the sink",
            ),
            node_oldest_age: to.gauge(
                "ankusa_queue_oldest_undelivered_age_seconds",
                "Age of the oldest hook with an unfinished delivery, or 0. Dead letters and \
                 pull queues with `expire_after_ms` do not count, and a replayed hook has its \
                 original age",
            ),
            leases: to.gauges("ankusa_pull_leases", "Messages of the queue that consumers hold"),
            waiting_requests: to
                .gauges("ankusa_pull_waiting_requests", "Long polls that wait for a message"),
            unpolled: to
                .gauges("ankusa_pull_unpolled", "1 if the queue has a backlog and no consumer"),
        }
    }

    /// Exports exactly the sinks of this report. A value that it lacks has no series.
    pub fn set(&self, report: &SinkReport) {
        let samples = |value: &dyn Fn(&SinkStatus) -> Option<u64>| {
            let sinks = report.sinks.iter();
            sinks.filter_map(|sink| Some((labels(sink), value(sink)?))).collect::<Vec<_>>()
        };
        let sum = |family: &Family<Count>, value: &dyn Fn(&SinkStatus) -> Option<u64>| {
            family.set_all(samples(value), u64::saturating_add, |gauge, sum| _ = gauge.set(sum));
        };
        sum(&self.failing, &|sink| sink.health.as_ref().map(|_| sink.is_failing().into()));
        sum(&self.breaker_open, &|sink| Some((sink.health.as_ref()?.breaker != "closed").into()));
        sum(&self.paused, &|sink| Some(sink.paused_at_ms.is_some().into()));
        sum(&self.backlog, &|sink| Some(sink.backlog?.rows));
        sum(&self.leases, &|sink| Some(sink.queue()?.leases));
        sum(&self.waiting_requests, &|sink| Some(sink.queue()?.waiting_requests));
        sum(&self.unpolled, &|sink| sink.queue().map(|_| sink.is_unpolled().into()));
        let age_ms = |it: Backlog| it.oldest_ms.map_or(0, |at| report.now_ms.saturating_sub(at));
        self.oldest_age.set_all(
            samples(&|sink| sink.backlog.map(age_ms)),
            u64::max,
            |gauge, ms| {
                gauge.set(Duration::from_millis(ms).as_secs_f64());
            },
        );
        if let Some(total) = report.backlog {
            self.node_oldest_age.set_ms(awaited(report, total).map(age_ms).max().unwrap_or(0));
        }
        self.count_attempts(&report.sinks);
    }

    /// Adds the attempts since the last sample. Dispatch's totals start again at 0 when it restarts.
    fn count_attempts(&self, sinks: &[SinkStatus]) {
        let mut sampled = lock(&self.sampled);
        let mut before = std::mem::take(&mut *sampled);
        for sink in sinks {
            let key = (sink.source_id.clone(), sink.sink_id.clone());
            let last = before.remove(&key).unwrap_or_default();
            let totals = sink.health.as_ref().map_or(last, |it| [it.succeeded, it.failed]);
            let [source_id, sink_id] = labels(sink);
            for (result, (total, last)) in
                ["ok", "error"].into_iter().zip(totals.into_iter().zip(last))
            {
                let counter = self.attempts.of([source_id, sink_id, ("result", result)]);
                counter.inc_by(total.checked_sub(last).unwrap_or(total));
            }
            sampled.insert(key, totals);
        }
        if !before.is_empty() {
            self.attempts.retain(sinks.iter().map(labels));
        }
    }
}
