//! The series of the export of spans.

use std::sync::LazyLock;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;

/// Process-wide, because tracing starts before the node's registry exists.
pub(in crate::telemetry) static SERIES: LazyLock<TraceSeries> = LazyLock::new(|| {
    let dropped = Family::new(Counter::default);
    TraceSeries {
        exported: Counter::default(),
        overflowed: dropped.of([("reason", "queue_full")]),
        failed: dropped.of([("reason", "export_failed")]),
        rejected: dropped.of([("reason", "rejected")]),
        dropped,
        failures: Counter::default(),
        queued: Gauge::default(),
    }
});

pub(in crate::telemetry) struct TraceSeries {
    pub(in crate::telemetry) exported: Counter,
    pub(in crate::telemetry) overflowed: Counter,
    /// The spans of the batches in `failures`.
    pub(in crate::telemetry) failed: Counter,
    /// The spans that the collector rejected in a partial success.
    pub(in crate::telemetry) rejected: Counter,
    pub(in crate::telemetry) failures: Counter,
    pub(in crate::telemetry) queued: Gauge,
    dropped: Family<Counter>,
}

pub(super) fn register(to: &mut Registrar) {
    let TraceSeries { exported, dropped, failures, queued, .. } = &*SERIES;
    to.add("ankusa_trace_spans_exported", "Spans that the collector accepted", exported.clone());
    to.add(
        "ankusa_trace_spans_dropped",
        "Lost spans: `queue_full`, `export_failed`, or `rejected` by the collector",
        dropped.clone(),
    );
    to.add(
        "ankusa_trace_export_failures",
        "Batches of spans that failed, after their retries",
        failures.clone(),
    );
    to.add("ankusa_trace_queue_spans", "Spans that wait for their export", queued.clone());
}
