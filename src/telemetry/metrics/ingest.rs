//! The series of ingest requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use ankusa_actors::admin::SinkStatus;
use ankusa_actors::health::{SourceHealth, SourceState};
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{FilterEvent, IngestOutcome, KeysEvent, RefusedReason, Rejection};
use ankusa_actors::sources::Sources;

use super::filters::FilterFamilies;
use super::series::{Family, OTHER};
use super::shards::ShardedMap;
use super::source_series::{SourceFamilies, SourceSeries};
use super::{Metrics, Registrar};
use crate::config::Config;
use crate::sources::misconfigured;
use crate::telemetry::rejections::RejectionLog;

const REASONS: [RefusedReason; 9] = [
    RefusedReason::UnknownSource,
    RefusedReason::PayloadTooLarge,
    RefusedReason::BodyReadFailed,
    RefusedReason::InvalidHeader,
    RefusedReason::InvalidPath,
    RefusedReason::StoreUnavailable,
    RefusedReason::NoRoute,
    RefusedReason::RouteMethod,
    RefusedReason::IpDenied,
];

/// The series of ingest requests.
#[derive(Debug)]
pub(super) struct IngestSeries {
    families: SourceFamilies,
    /// Serializes the two writers of `sources`: the source store and the reloader.
    replacing: Mutex<()>,
    /// The sources of the configuration and of the API.
    sources: ShardedMap<SourceSeries>,
    /// Absorbs the events of unknown sources. It is not exported.
    other_source: Arc<SourceSeries>,
    pub(super) refused: BTreeMap<RefusedReason, Counter>,
    verify_failures: Family<Counter>,
    key_fetches: Family<Counter>,
    rejected: Family<Counter>,
    rejection_log: RejectionLog,
    pub(super) load_shed: Counter,
    filters: FilterFamilies,
    accepting_none: Family<Gauge<u64, AtomicU64>>,
}

impl IngestSeries {
    pub(super) fn new(to: &mut Registrar, config: &Config) -> Self {
        let families = SourceFamilies::new(to);
        let refused = to.counters(
            "ankusa_ingest_refused",
            "Requests rejected before verification: `unknown_source`, `invalid_header`, `invalid_path`, \
             `payload_too_large`, `body_read_failed`, `store_unavailable`, `no_route`, \
             `method` or `ip_denied`",
        );

        let sources = ShardedMap::new();
        for id in config.sources.keys() {
            sources.set(id, Some(&families.of(id)));
        }

        Self {
            families,
            sources,
            replacing: Mutex::default(),
            other_source: Arc::new(SourceSeries::hidden()),
            refused: REASONS
                .map(|reason| (reason, refused.of([("reason", reason.as_str())])))
                .into(),
            verify_failures: to
                .counters("ankusa_verify_failures", "Hooks that failed verification"),
            key_fetches: to.counters(
                "ankusa_key_fetches",
                "Fetches of public keys: `ok`, `failed`, or `not_found` if a request named a \
                 certificate that does not exist",
            ),
            rejected: to.counters(
                "ankusa_ingest_rejected",
                "Rejected requests to a known source. The reason is the verification failure, \
                 such as `no_match`, the error code, or `method_not_allowed`",
            ),
            rejection_log: RejectionLog::default(),
            load_shed: to.counter("ankusa_load_shed", "Hooks rejected with 503 overload"),
            filters: FilterFamilies::new(to),
            accepting_none: to.gauges(
                "ankusa_source_accepting_none",
                "1 if the source's latest requests were all rejected or quarantined",
            ),
        }
    }

    pub(super) fn answered(&self, source_id: &str, outcome: IngestOutcome, took: Duration) {
        let recorded = self.with(source_id, |source| source.answered(outcome, took));
        if recorded.is_none() {
            self.other_source.answered(outcome, took);
        }
    }

    /// Logs a rejection, and counts it if its source is known and the hook was not stored.
    pub(super) fn rejected(&self, rejection: &Rejection<'_>) {
        self.rejection_log.write(rejection);
        if !rejection.source_id.is_empty() && rejection.stored_as.is_none() {
            let source_id = self.label(rejection.source_id);
            self.rejected.of([("source_id", source_id), ("reason", rejection.reason)]).inc();
        }
    }

    pub(super) fn verify_failed(&self, source_id: &str, provider: &str, scheme: &str) {
        let source_id = self.label(source_id);
        let labels = [("source_id", source_id), ("provider", provider), ("scheme", scheme)];
        self.verify_failures.of(labels).inc();
    }

    pub(super) fn keys(&self, event: KeysEvent<'_>) {
        if let KeysEvent::Fetched { source_id, result } = event {
            self.key_fetches.of([("source_id", self.label(source_id)), ("result", result)]).inc();
        }
    }

    pub(super) fn filtered(&self, event: FilterEvent<'_>) {
        let families = &self.filters;
        if let FilterEvent::Selected { source_id, sink } = event {
            self.with(source_id, |source| source.filters.selected(families, source_id, sink));
        } else if let FilterEvent::Unmatched { source_id, is_discarded } = event {
            self.with(source_id, |source| {
                source.filters.unmatched(families, source_id, is_discarded)
            });
        } else if let FilterEvent::Undecided { source_id } = event {
            self.with(source_id, |source| source.filters.undecided(families, source_id));
        } else if let FilterEvent::Problem { source_id, sink, is_mismatch } = event {
            self.with(source_id, |source| {
                source.filters.problem(families, source_id, sink, is_mismatch)
            });
        }
    }

    /// Uses the series of a source, if it is known.
    pub(super) fn with<T>(
        &self,
        source_id: &str,
        work: impl FnOnce(&SourceSeries) -> T,
    ) -> Option<T> {
        self.sources.with(source_id, work)
    }

    /// Returns the label value of a source: its id if it is known, otherwise `other`.
    pub(super) fn label<'a>(&self, source_id: &'a str) -> &'a str {
        if self.sources.contains(source_id) { source_id } else { OTHER }
    }

    /// Replaces the set of API sources with `ids`, and drops the series of sources that no longer exist.
    pub(super) fn keep(&self, ids: &[String]) {
        // Only the id of an API source contains a dot.
        self.replace(|id| id.contains('.'), ids.iter());
    }

    /// Like [`Self::keep`], for the configured sources.
    pub(super) fn keep_configured<'a>(&self, ids: impl Iterator<Item = &'a String>) {
        self.replace(|id| !id.contains('.'), ids);
    }

    /// Among the sources whose id satisfies `is_replaced`, keeps exactly `ids`.
    fn replace<'a>(&self, is_replaced: fn(&str) -> bool, ids: impl Iterator<Item = &'a String>) {
        let _replacing = lock(&self.replacing);
        let ids: BTreeSet<&str> = ids.map(String::as_str).collect();
        self.sources.each(|id, _| {
            if is_replaced(id) && !ids.contains(id) {
                self.set(id, false);
            }
        });
        for id in ids {
            self.set(id, true);
        }
    }

    /// Creates or drops the series of one source. Returns whether anything changed.
    pub(super) fn keep_one(&self, id: &str, exists: bool) -> bool {
        let _replacing = lock(&self.replacing);
        self.set(id, exists)
    }

    /// The caller holds `replacing`.
    fn set(&self, id: &str, exists: bool) -> bool {
        if self.sources.contains(id) == exists {
            return false;
        }

        if exists {
            self.sources.set(id, Some(&self.families.of(id)));
        } else {
            self.sources.set(id, None);
            self.families.forget(id);
            self.verify_failures.forget("source_id", id);
            self.key_fetches.forget("source_id", id);
            self.rejected.forget("source_id", id);
            self.filters.forget(id);
            self.accepting_none.forget_one([("source_id", id)]);
        }
        true
    }
}

impl Metrics {
    /// Exports which of these sources accept no hooks, and how many are misconfigured.
    pub(crate) fn sample_sources(&self, sources: &Sources, health: &[SourceHealth]) {
        self.sources.misconfigured(misconfigured(sources).count());
        let samples = health.iter().map(|source| {
            let accepts_none = source.state == SourceState::AcceptingNone;
            ([("source_id", source.source_id.as_str())], u64::from(accepts_none))
        });
        self.ingest.accepting_none.set_sums(samples);
    }

    /// Drops the filter series of every sink but these.
    pub(crate) fn keep_sinks(&self, sinks: &[SinkStatus]) {
        let live: BTreeSet<_> =
            sinks.iter().map(|sink| (&*sink.source_id, &*sink.sink_id)).collect();
        self.ingest.sources.each(|id, series| {
            series.filters.retain(&self.ingest.filters, id, |sink| live.contains(&(id, sink)));
        });
    }
}
