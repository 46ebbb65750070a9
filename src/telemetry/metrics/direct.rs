//! The series of direct mode.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use ankusa_actors::direct::DirectHandle;
use ankusa_actors::ports::{DirectEvent, DirectFailure};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::count;

#[derive(Debug)]
pub struct DirectSeries {
    failures: BTreeMap<DirectFailure, Counter>,
    partial: Counter,
    inflight: Gauge<u64, AtomicU64>,
    inflight_bytes: Gauge<u64, AtomicU64>,
}

impl DirectSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let failures = to.counters(
            "ankusa_direct_failures",
            "Hooks that got 503 in direct mode: `sink`, `check_in`, `breaker_open`, \
             `max_inflight`, `max_inflight_bytes`, `sink_concurrency`, `tenant_erasing` or \
             `not_running`",
        );
        Self {
            failures: DirectFailure::ALL
                .map(|reason| (reason, failures.of([("reason", reason.as_str())])))
                .into(),
            partial: to.counter(
                "ankusa_direct_partial",
                "Hooks that got 503 although a sink confirmed them. The provider's retry is a \
                 duplicate for that sink",
            ),
            inflight: to.gauge("ankusa_direct_inflight", "Hooks that are being published"),
            inflight_bytes: to.gauge(
                "ankusa_direct_inflight_bytes",
                "Body bytes of the hooks that are being published",
            ),
        }
    }

    pub(crate) fn sample(&self, direct: &DirectHandle) {
        self.inflight.set(direct.inflight() as u64);
        self.inflight_bytes.set(direct.inflight_bytes() as u64);
    }

    pub(super) fn emit(&self, event: DirectEvent) {
        match event {
            DirectEvent::Failed(reason) => count(&self.failures, &reason),
            DirectEvent::Partial => _ = self.partial.inc(),
        }
    }
}
