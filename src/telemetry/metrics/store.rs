//! The series of the store's failures, reopens and maintenance.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{ReopenResult, StoreEvent};

use super::Registrar;
use super::series::count;

const REOPENS: [ReopenResult; 3] = [ReopenResult::Ok, ReopenResult::Error, ReopenResult::Deferred];

type Float = Gauge<f64, AtomicU64>;

#[derive(Debug)]
pub(super) struct StoreSeries {
    pub(super) write_failures: BTreeMap<FailureClass, Counter>,
    reopens: BTreeMap<ReopenResult, Counter>,
    wal_replay: Float,
    pub(super) unavailable: Float,
    pub(super) counters_repaired: Counter,
    pub(super) dedupe_pruned: Counter,
    pub(super) clock_jumps: Counter,
    pub(super) scrub_bytes: Counter,
    pub(super) scrub_findings: Counter,
    pub(super) scrub_rounds: Counter,
    reclaim_steps: Counter,
    reclaimed_bytes: Counter,
}

impl StoreSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let write_failures =
            to.counters("ankusa_store_write_failures", "Failed store writes, by class; no_space also counts each time the disk becomes too full for new hooks");
        let reopens = to.counters(
            "ankusa_store_reopen",
            "Reopens of the store after a failure: `ok`, `error` or `deferred`",
        );
        Self {
            write_failures: FailureClass::ALL
                .map(|class| (class, write_failures.of([("class", class.as_str())])))
                .into(),
            reopens: REOPENS
                .map(|result| (result, reopens.of([("result", reopen_result(result))])))
                .into(),
            wal_replay: to.gauge(
                "ankusa_store_wal_replay_seconds",
                "Duration of the last reopen of the store, from close to open",
            ),
            unavailable: to.gauge(
                "ankusa_store_unavailable_seconds",
                "Time since the store closed; 0 while it is open",
            ),
            counters_repaired: to.counter(
                "ankusa_store_counters_repaired",
                "Counters corrected by a recount, after an unclean stop or on an operator's request",
            ),
            dedupe_pruned: to.counter("ankusa_dedupe_pruned", "Expired dedupe keys deleted"),
            clock_jumps: to.counter("ankusa_clock_jumps", "Jumps of the system clock"),
            scrub_bytes: to.counter(
                "ankusa_store_scrub_bytes",
                "Bytes of keys and values read by the background scrub",
            ),
            scrub_findings: to.counter(
                "ankusa_store_scrub_findings",
                "Corrupt files found by the background scrub",
            ),
            scrub_rounds: to.counter(
                "ankusa_store_scrub_rounds",
                "Completed background scrubs of the store",
            ),
            reclaim_steps: to.counter(
                "ankusa_store_reclaim_steps",
                "Flushes and compactions run to return the disk space of deleted hooks",
            ),
            reclaimed_bytes: to.counter(
                "ankusa_store_reclaimed_bytes",
                "Disk space of deleted hooks that flushes and compactions returned, in bytes",
            ),
        }
    }

    pub(super) fn emit(&self, event: StoreEvent) {
        match event {
            StoreEvent::Reclaimed { bytes } => {
                self.reclaim_steps.inc();
                self.reclaimed_bytes.inc_by(bytes);
            }
        }
    }

    pub(super) fn reopened(&self, result: ReopenResult, took: Duration) {
        count(&self.reopens, &result);
        if result == ReopenResult::Ok {
            self.wal_replay.set(took.as_secs_f64());
        }
    }
}

const fn reopen_result(result: ReopenResult) -> &'static str {
    match result {
        ReopenResult::Ok => "ok",
        ReopenResult::Error => "error",
        ReopenResult::Deferred => "deferred",
    }
}
