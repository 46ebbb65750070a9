//! The series of replay jobs.

use std::sync::atomic::AtomicU64;

use ankusa_actors::model::replay::{JobKind, MAX_LIVE_JOBS, SkipReason};
use ankusa_actors::ports::{ReplayEvent, ReplayWait};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;

#[derive(Debug)]
pub(super) struct ReplaySeries {
    moved: Family<Counter>,
    skipped: Family<Counter>,
    throttled: Family<Counter>,
    auto_paused: Counter,
    jobs: Family<Gauge<u64, AtomicU64>>,
}

impl ReplaySeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let series = Self {
            moved: to.counters(
                "ankusa_replay_moved",
                "Dead letters made pending, and hooks committed, by replay jobs",
            ),
            skipped: to
                .counters("ankusa_replay_skipped", "Hooks that a replay job selected but skipped"),
            throttled: to.counters(
                "ankusa_replay_throttled",
                "Times that a running replay job had to wait instead of taking a step",
            ),
            auto_paused: to.counter(
                "ankusa_replay_auto_paused",
                "Replay jobs paused because most of their deliveries failed",
            ),
            jobs: to.add(
                "ankusa_replay_jobs",
                "Replay jobs that are `running` or `paused`",
                Family::new(Gauge::default),
            ),
        };

        let help = "Maximum number of running and paused replay jobs";
        to.add("ankusa_replay_jobs_max", help, Gauge::<u64, AtomicU64>::default())
            .set(MAX_LIVE_JOBS as u64);

        // Export each series at zero before its first event.
        for kind in JobKind::STORED {
            series.moved.of([("kind", kind.as_str())]);
        }
        for reason in SkipReason::ALL {
            series.skipped.of([("reason", reason.as_str())]);
        }
        for wait in ReplayWait::ALL {
            series.throttled.of([("reason", wait.as_str())]);
        }
        series.emit(ReplayEvent::Jobs { running: 0, paused: 0 });
        series
    }

    pub(super) fn emit(&self, event: ReplayEvent) {
        match event {
            ReplayEvent::Moved { kind, count } => {
                self.moved.of([("kind", kind.as_str())]).inc_by(count)
            }
            ReplayEvent::Skipped { reason, count } => {
                self.skipped.of([("reason", reason.as_str())]).inc_by(count)
            }
            ReplayEvent::Throttled(wait) => self.throttled.of([("reason", wait.as_str())]).inc(),
            ReplayEvent::AutoPaused => self.auto_paused.inc(),
            ReplayEvent::Jobs { running, paused } => {
                self.jobs.of([("state", "running")]).set(running);
                self.jobs.of([("state", "paused")]).set(paused)
            }
        };
    }
}
