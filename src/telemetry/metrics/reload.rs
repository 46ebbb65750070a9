//! The series of configuration reloads.

use std::sync::atomic::AtomicU64;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::{Metrics, Registrar};
use crate::config::Config;

#[derive(Debug)]
pub(super) struct ReloadSeries {
    ok: Counter,
    error: Counter,
    last_successful: Gauge<u64, AtomicU64>,
}

impl ReloadSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let reloads =
            to.counters("ankusa_config_reloads", "Configuration reloads: `ok` or `error`");
        let last_successful: Gauge<u64, AtomicU64> = to.gauge(
            "ankusa_config_last_reload_successful",
            "0 if the last configuration reload failed, otherwise 1",
        );
        last_successful.set(1);

        Self {
            ok: reloads.of([("result", "ok")]),
            error: reloads.of([("result", "error")]),
            last_successful,
        }
    }
}

impl Metrics {
    /// Counts a reload.
    pub(crate) fn reloaded(&self, is_ok: bool) {
        let series = &self.reloads;
        let counter = if is_ok { &series.ok } else { &series.error };
        counter.inc();
        series.last_successful.set(u64::from(is_ok));
    }

    /// Creates the series of the sources and tenants of a reloaded configuration, and drops those of removed sources.
    pub(crate) fn reconfigure(&self, config: &Config) {
        self.detail.set_owners(config);
        self.set_settings(config);
        self.ingest.keep_configured(config.sources.keys());
        let owners = config.sources.values().map(|source| &source.tenant);
        for tenant in owners.chain(config.rate_limits.tenants.keys()) {
            self.limits.named(tenant);
        }
    }
}
