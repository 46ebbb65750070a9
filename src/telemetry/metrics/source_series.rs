//! Per-source series: request outcomes and durations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::ports::IngestOutcome;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;

use super::filters::FilterSeries;
use super::series::Family;
use super::series::count;
use super::{Registrar, histogram};

const OUTCOMES: [IngestOutcome; 20] = [
    IngestOutcome::Committed,
    IngestOutcome::Duplicate,
    IngestOutcome::Rejected,
    IngestOutcome::Overload,
    IngestOutcome::StoreUnavailable,
    IngestOutcome::Unknown,
    IngestOutcome::TenantLimit,
    IngestOutcome::RateLimited,
    IngestOutcome::TenantOverload,
    IngestOutcome::Quarantined,
    IngestOutcome::QuarantineRateLimited,
    IngestOutcome::QuarantineFull,
    IngestOutcome::Handshake,
    IngestOutcome::DedupeQuota,
    IngestOutcome::DlqFull,
    IngestOutcome::TenantErasing,
    IngestOutcome::IntakeUnavailable,
    IngestOutcome::IntakePending,
    IngestOutcome::Discarded,
    IngestOutcome::KeysUnavailable,
];

/// The series of one source.
#[derive(Debug)]
pub(super) struct SourceSeries {
    outcomes: BTreeMap<IngestOutcome, Counter>,
    quarantine_rate_limited: Counter,
    quarantine_full: Counter,
    duration: Histogram,
    pub(super) filters: FilterSeries,
}

impl SourceSeries {
    /// Creates series that are not registered, and so are never exported.
    pub(super) fn hidden() -> Self {
        Self {
            outcomes: OUTCOMES.map(|outcome| (outcome, Counter::default())).into(),
            quarantine_rate_limited: Counter::default(),
            quarantine_full: Counter::default(),
            duration: histogram(),
            filters: FilterSeries::default(),
        }
    }

    pub(super) fn answered(&self, outcome: IngestOutcome, took: Duration) {
        count(&self.outcomes, &outcome);
        if outcome == IngestOutcome::QuarantineRateLimited {
            self.quarantine_rate_limited.inc();
        } else if outcome == IngestOutcome::QuarantineFull {
            self.quarantine_full.inc();
        }
        self.duration.observe(took.as_secs_f64());
    }
}

/// The metric families that have a series for each source.
#[derive(Debug)]
pub(super) struct SourceFamilies {
    requests: Family<Counter>,
    durations: Family<Histogram>,
    quarantine_rate_limited: Family<Counter>,
    quarantine_full: Family<Counter>,
}

impl SourceFamilies {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            requests: to.counters(
                "ankusa_ingest_requests",
                "Requests to a known source: `committed`, `duplicate`, `discarded` (by \
                 filters), `handshake`, `quarantined`, `rejected` (401, or a failed handshake), \
                 `unknown` (no response), or the error code of a 429 or 503",
            ),
            durations: to
                .histograms("ankusa_ingest_duration_seconds", "Time from request to response"),
            quarantine_rate_limited: to.counters(
                "ankusa_quarantine_rate_limited",
                "Unverified hooks rejected by the quarantine rate limit",
            ),
            quarantine_full: to.counters(
                "ankusa_quarantine_full",
                "Unverified hooks rejected because the quarantine pen is full",
            ),
        }
    }

    pub(super) fn of(&self, id: &str) -> Arc<SourceSeries> {
        let count = |outcome: IngestOutcome| {
            (outcome, self.requests.of([("source_id", id), ("outcome", outcome.as_str())]))
        };
        Arc::new(SourceSeries {
            outcomes: OUTCOMES.map(count).into(),
            quarantine_rate_limited: self.quarantine_rate_limited.of([("source_id", id)]),
            quarantine_full: self.quarantine_full.of([("source_id", id)]),
            duration: self.durations.of([("source_id", id)]),
            filters: FilterSeries::default(),
        })
    }

    pub(super) fn forget(&self, id: &str) {
        let Self { requests, durations, quarantine_rate_limited, quarantine_full } = self;
        for counters in [requests, quarantine_rate_limited, quarantine_full] {
            counters.forget("source_id", id);
        }
        durations.forget("source_id", id);
    }
}
