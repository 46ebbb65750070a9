//! The series of ingest requests, group commits, the store and deliveries.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{DeliveryResult, IngestOutcome, RefusedReason, ReopenResult};

use super::series::{self, Family, SumCounter};
use super::source_series::{SourceFamilies, SourceSeries};
use super::{Registrar, histogram};
use crate::config::Config;

/// The label value for a source or tenant without its own series. It keeps label cardinality bounded.
pub(super) const OTHER: &str = "other";

const REASONS: [RefusedReason; 8] = [
    RefusedReason::UnknownSource,
    RefusedReason::PayloadTooLarge,
    RefusedReason::BodyReadFailed,
    RefusedReason::InvalidHeader,
    RefusedReason::StoreUnavailable,
    RefusedReason::NoRoute,
    RefusedReason::RouteMethod,
    RefusedReason::IpDenied,
];

/// The states of rows that can be purged.
const PURGED: [&str; 3] = ["pending", "inflight", "dead"];

const REOPENS: [ReopenResult; 3] = [ReopenResult::Ok, ReopenResult::Error, ReopenResult::Deferred];

type Float = Gauge<f64, AtomicU64>;

/// Cached series for each sink type and result, added at the first attempt with that result.
type SinkSeries = BTreeMap<(&'static str, DeliveryResult), (Counter, Histogram)>;

/// The series of ingest requests.
#[derive(Debug)]
pub(super) struct IngestSeries {
    families: SourceFamilies,
    configured: BTreeMap<String, Arc<SourceSeries>>,
    /// The sources of the configuration and of the API.
    sources: ArcSwap<BTreeMap<String, Arc<SourceSeries>>>,
    /// Absorbs the events of unknown sources. It is not exported.
    other_source: Arc<SourceSeries>,
    pub(super) refused: BTreeMap<RefusedReason, Counter>,
    pub(super) verify_failures: Family<Counter>,
    pub(super) load_shed: Counter,
}

impl IngestSeries {
    pub(super) fn new(to: &mut Registrar, config: &Config) -> Self {
        let families = SourceFamilies::new(to);
        let refused = to
            .counters("ankusa_ingest_refused", "Requests rejected before verification, by reason");
        let source = |id: &String| (id.clone(), families.of(id));
        let configured: BTreeMap<_, _> = config.sources.keys().map(source).collect();
        Self {
            families,
            sources: ArcSwap::from_pointee(configured.clone()),
            configured,
            other_source: Arc::new(SourceSeries::hidden()),
            refused: REASONS
                .map(|reason| (reason, refused.of([("reason", reason.as_str())])))
                .into(),
            verify_failures: to
                .counters("ankusa_verify_failures", "Hooks that failed verification"),
            load_shed: to.add(
                "ankusa_load_shed",
                "Hooks rejected with 503 overload",
                Counter::default(),
            ),
        }
    }

    pub(super) fn answered(&self, source_id: &str, outcome: IngestOutcome, took: Duration) {
        let sources = self.sources.load();
        let source = sources.get(source_id).map_or(&self.other_source, |source| source);
        source.answered(outcome, took);
    }

    /// Returns the label value of a source: its id if it is known, otherwise `other`.
    pub(super) fn label<'a>(&self, source_id: &'a str) -> &'a str {
        if self.sources.load().contains_key(source_id) { source_id } else { OTHER }
    }

    /// Replaces the set of API sources with `ids`, and drops the series of sources that no longer exist.
    pub(super) fn keep(&self, ids: &[String]) {
        let before = self.sources.load_full();
        let mut now = self.configured.clone();
        for id in ids {
            let known = before.get(id).map(Arc::clone);
            let series = known.unwrap_or_else(|| self.families.of(id));
            now.insert(id.clone(), series);
        }
        for gone in before.keys().filter(|id| !now.contains_key(*id)) {
            self.families.forget(gone);
            self.verify_failures.forget("source_id", gone);
        }
        self.sources.store(Arc::new(now));
    }
}

/// The series of group commits and WAL fsyncs.
#[derive(Debug)]
pub(super) struct WalSeries {
    pub(super) commit_duration: Histogram,
    pub(super) commit_batch_size: SumCounter,
    pub(super) commit_bytes: Counter,
    pub(super) sync_duration: Histogram,
    pub(super) synced_groups: Counter,
}

impl WalSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            commit_duration: to.add(
                "ankusa_wal_commit_duration_seconds",
                "Time to write a group to the WAL, without its fsync",
                histogram(),
            ),
            commit_batch_size: to.add(
                series::BATCH_SIZE,
                "Total hooks committed",
                SumCounter::default(),
            ),
            commit_bytes: to.add(
                "ankusa_wal_commit_bytes",
                "Bytes of hooks committed",
                Counter::default(),
            ),
            sync_duration: to.add(
                "ankusa_wal_sync_duration_seconds",
                "Duration of each WAL fsync",
                histogram(),
            ),
            synced_groups: to.add(
                "ankusa_wal_synced_groups",
                "Groups made durable by an fsync",
                Counter::default(),
            ),
        }
    }
}

/// The series of the store's failures, reopens and maintenance.
#[derive(Debug)]
pub(super) struct StoreSeries {
    pub(super) write_failures: BTreeMap<FailureClass, Counter>,
    reopens: BTreeMap<ReopenResult, Counter>,
    wal_replay: Float,
    pub(super) unavailable: Float,
    pub(super) counters_repaired: Counter,
    pub(super) dedupe_pruned: Counter,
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
        let reopens = to.counters("ankusa_store_reopen", "Reopens of the store after a failure");
        Self {
            write_failures: FailureClass::ALL
                .map(|class| (class, write_failures.of([("class", class.as_str())])))
                .into(),
            reopens: REOPENS
                .map(|result| (result, reopens.of([("result", reopen_result(result))])))
                .into(),
            wal_replay: to.add(
                "ankusa_store_wal_replay_seconds",
                "Duration of the last reopen of the store, from close to open",
                Float::default(),
            ),
            unavailable: to.add(
                "ankusa_store_unavailable_seconds",
                "Time since the store closed; 0 while it is open",
                Float::default(),
            ),
            counters_repaired: to.add(
                "ankusa_store_counters_repaired",
                "Counters corrected by a recount, after an unclean stop or on an operator's request",
                Counter::default(),
            ),
            dedupe_pruned: to.add(
                "ankusa_dedupe_pruned",
                "Expired dedupe keys deleted",
                Counter::default(),
            ),
            scrub_bytes: to.add(
                "ankusa_store_scrub_bytes",
                "Bytes of keys and values read by the background scrub",
                Counter::default(),
            ),
            scrub_findings: to.add(
                "ankusa_store_scrub_findings",
                "Corrupt files found by the background scrub",
                Counter::default(),
            ),
            scrub_rounds: to.add(
                "ankusa_store_scrub_rounds",
                "Completed background scrubs of the store",
                Counter::default(),
            ),
            reclaim_steps: to.add(
                "ankusa_store_reclaim_steps",
                "Flushes and compactions run to return the disk space of deleted hooks",
                Counter::default(),
            ),
            reclaimed_bytes: to.add(
                "ankusa_store_reclaimed_bytes",
                "Disk space returned by those flushes and compactions, in bytes",
                Counter::default(),
            ),
        }
    }

    pub(super) fn reclaimed(&self, bytes: u64) {
        self.reclaim_steps.inc();
        self.reclaimed_bytes.inc_by(bytes);
    }

    pub(super) fn reopened(&self, result: ReopenResult, took: Duration) {
        count(&self.reopens, &result);
        if result == ReopenResult::Ok {
            self.wal_replay.set(took.as_secs_f64());
        }
    }
}

/// The series of deliveries.
#[derive(Debug)]
pub(super) struct DispatchSeries {
    deliveries: Family<Counter>,
    attempts: Family<Histogram>,
    sinks: RwLock<SinkSeries>,
    breaker_transitions: Family<Counter>,
    limited: Family<Counter>,
    pub(super) dead_lettered: Family<Counter>,
    purged: BTreeMap<&'static str, Counter>,
    pub(super) replayed: Counter,
}

impl DispatchSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            deliveries: to.counters("ankusa_dispatch_deliveries", "Delivery attempts, by result"),
            attempts: to.histograms(
                "ankusa_dispatch_attempt_duration_seconds",
                "Duration of delivery attempts, by sink type and result",
            ),
            sinks: RwLock::default(),
            breaker_transitions: to.counters(
                "ankusa_dispatch_breaker_transitions",
                "Transitions of sink circuit breakers, by new state",
            ),
            limited: to.counters(
                "ankusa_dispatch_limited",
                "Deliveries delayed by a limit of their sink, by reason",
            ),
            dead_lettered: to.counters(
                "ankusa_dispatch_dead_lettered",
                "Deliveries moved to the dead-letter queue",
            ),
            purged: {
                let purged = to.counters(
                    "ankusa_dispatch_purged",
                    "Deliveries deleted by an operator's purge, by state",
                );
                PURGED.map(|state| (state, purged.of([("state", state)]))).into()
            },
            replayed: to.add(
                "ankusa_dispatch_replayed",
                "Dead letters replayed by an operator",
                Counter::default(),
            ),
        }
    }

    pub(super) fn limited(&self, sink: &str, reason: &str) {
        self.limited.of([("sink", sink), ("reason", reason)]).inc();
    }

    pub(super) fn breaker_moved(&self, sink: &str, state: &str) {
        self.breaker_transitions.of([("sink", sink), ("state", state)]).inc();
    }

    pub(super) fn purged(&self, state: &str, rows: u64) {
        // The map holds every state.
        if let Some(purged) = self.purged.get(state) {
            purged.inc_by(rows);
        }
    }

    pub(super) fn delivered(&self, sink: &'static str, result: DeliveryResult, took: Duration) {
        let known = self.sinks.read().unwrap_or_else(PoisonError::into_inner);
        if let Some((deliveries, attempts)) = known.get(&(sink, result)) {
            deliveries.inc();
            attempts.observe(took.as_secs_f64());
            return;
        }
        drop(known);
        let label = delivery_result(result);
        let deliveries = self.deliveries.of([("result", label), ("sink", sink)]);
        let attempts = self.attempts.of([("sink", sink), ("result", label)]);
        deliveries.inc();
        attempts.observe(took.as_secs_f64());
        let mut known = self.sinks.write().unwrap_or_else(PoisonError::into_inner);
        known.insert((sink, result), (deliveries, attempts));
    }
}

const fn reopen_result(result: ReopenResult) -> &'static str {
    match result {
        ReopenResult::Ok => "ok",
        ReopenResult::Error => "error",
        ReopenResult::Deferred => "deferred",
    }
}

const fn delivery_result(result: DeliveryResult) -> &'static str {
    match result {
        DeliveryResult::Ok => "ok",
        DeliveryResult::Error => "error",
        DeliveryResult::Timeout => "timeout",
    }
}

pub(super) fn count<K: Ord>(counters: &BTreeMap<K, Counter>, key: &K) {
    // The maps hold every variant.
    if let Some(counter) = counters.get(key) {
        counter.inc();
    }
}
