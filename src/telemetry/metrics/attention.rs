//! The series `ankusa_attention`: the number of problems of each kind and severity.

use std::mem;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use ankusa_actors::health::{Findings, Kind, Severity};
use ankusa_actors::ports::lock;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::fleet::FleetSeries;
use super::series::Family;
use crate::config::Config;

/// A sample is overdue this long after its interval has passed.
const OVERDUE: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct AttentionSeries {
    findings: Family<Gauge<u64, AtomicU64>>,
    pub(crate) fleet: FleetSeries,
    sampled_at: Mutex<Option<Instant>>,
    max_age: Duration,
}

impl AttentionSeries {
    pub(super) fn new(to: &mut Registrar, config: &Config) -> Self {
        let help = "Sources, sinks or other parts that need attention, by kind and severity. \
                    `health_unknown` is also critical if this series is a minute overdue";
        Self {
            findings: to.add("ankusa_attention", help, Family::new(Gauge::default)),
            fleet: FleetSeries::new(to),
            sampled_at: Mutex::default(),
            max_age: Duration::from_millis(config.admin.gauge_interval_ms) + OVERDUE,
        }
    }

    fn set_one(&self, kind: Kind, severity: Severity, findings: u64) {
        self.findings.of([("kind", kind.name()), ("severity", severity.name())]).set(findings);
    }

    /// Sets every series, so that an alert rule can distinguish a healthy node from one of an earlier release.
    pub(crate) fn set(&self, findings: &Findings) {
        for &kind in Kind::ALL {
            let mut critical = findings.count(kind, Severity::Critical);
            let mut warnings = findings.count(kind, Severity::Warning);

            // A standby behind a load balancer is always silent, and older alert rules page for every critical series.
            // `AnkusaSourceSilent` pages instead, because it compares the nodes.
            if kind == Kind::SourceSilent {
                warnings += mem::take(&mut critical);
            }

            self.set_one(kind, Severity::Critical, critical);
            self.set_one(kind, Severity::Warning, warnings);
        }
        *lock(&self.sampled_at) = Some(Instant::now());
    }

    /// A sampler that hangs would otherwise keep exporting its last zeros.
    pub(super) fn check_age(&self, now: Instant) {
        if lock(&self.sampled_at).is_some_and(|at| now.saturating_duration_since(at) > self.max_age)
        {
            self.set_one(Kind::HealthUnknown, Severity::Critical, 1);
            self.fleet.set_overdue();
        }
    }
}

#[cfg(test)]
#[test]
fn an_overdue_sample_is_critical() {
    let metrics = super::Metrics::new(&Config::default());
    let unknown = r#"kind="health_unknown",severity="critical"} 1"#;
    metrics.attention.set(&Findings::default());
    metrics.attention.fleet.set(Some(&super::fleet::example()));
    assert!(!metrics.encode().contains(unknown));
    metrics.attention.check_age(Instant::now() + 2 * metrics.attention.max_age);
    assert!(metrics.encode().contains(unknown));
    let series = ["ankusa_fleet_peers_ready{", r#"thing="node a""#, r#"state="ready""#];
    let exported = || series.map(|text| metrics.encode().contains(text));
    assert_eq!(exported(), [true, true, false]);
    metrics.attention.fleet.set(Some(&super::fleet::example()));
    assert_eq!(exported(), [true, false, true]);
}
