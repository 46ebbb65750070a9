//! The series of backups.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use ankusa_actors::backup::BackupHandle;
use ankusa_actors::ports::BackupEvent;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;
use crate::config::BackupConfig;

#[derive(Debug)]
pub struct BackupSeries {
    runs: Family<Counter>,
    failures: Counter,
    uploaded: Family<Counter>,
    purge_failures: Family<Counter>,
    verified: Family<Counter>,
    verify_failed: Family<Counter>,
    age: Gauge<f64, AtomicU64>,
    current: Family<Gauge>,
    diverged: Family<Gauge>,
    duration: Gauge<f64, AtomicU64>,
    size: Gauge<u64, AtomicU64>,
}

impl BackupSeries {
    pub(super) fn new(to: &mut Registrar, config: &BackupConfig) -> Self {
        let series = Self {
            runs: to.counters("ankusa_backup_runs", "Backup runs: `ok` or `error`"),
            failures: to.counter("ankusa_backup_failures", "Failed backup runs"),
            uploaded: to.counters("ankusa_backup_uploaded_bytes", "Bytes uploaded to a backup target"),
            purge_failures: to.counters("ankusa_backup_purge_failures", "Failed attempts to delete old backups"),
            verified: to.counters("ankusa_backup_verified", "Successful verifications of the latest backup"),
            verify_failed: to.counters("ankusa_backup_verify_failed", "Failed verifications of the latest backup"),
            age: to.gauge(
                "ankusa_backup_age_seconds",
                "Age of the data in the last successful backup, also across restarts; 0 if backups are disabled",
            ),
            current: to.gauges("ankusa_backup_current", "0 if the backups in the target belong to another store, or to another copy of this one; otherwise 1"),
            diverged: to.gauges("ankusa_backup_diverged", "Backups in the target that this store does not descend from, as of the last backup"),
            duration: to.gauge("ankusa_backup_duration_seconds", "Duration of the last successful backup"),
            size: to.gauge("ankusa_backup_size_bytes", "Size of the last successful backup"),
        };

        // An alert on an increase needs the series before its first failure.
        if config.enabled {
            for result in ["ok", "error"] {
                series.runs.of([("result", result)]).inc_by(0);
            }
            let targets: &[&str] =
                if config.secondary.is_some() { &["primary", "secondary"] } else { &["primary"] };
            for &target in targets {
                series.verify_failed.of([("target", target)]).inc_by(0);
                series.purge_failures.of([("target", target)]).inc_by(0);
            }
        }
        series
    }

    pub(crate) fn set_age(&self, age: Duration) {
        self.age.set(age.as_secs_f64());
    }

    pub(crate) fn sample(&self, backup: &BackupHandle) {
        for name in backup.targets().iter().map(|target| target.name) {
            let is_current = backup.is_current_in(name) != Some(false);
            self.set_age(backup.status().age());
            self.set_standing(name.as_str(), is_current, backup.diverged_in(name));
        }
    }

    pub(super) fn set_standing(&self, target: &'static str, is_current: bool, diverged: usize) {
        self.current.of([("target", target)]).set(is_current.into());
        self.diverged.of([("target", target)]).set(diverged.try_into().unwrap_or(i64::MAX));
    }

    pub(super) fn emit(&self, event: BackupEvent) {
        match event {
            BackupEvent::Succeeded { bytes, took } => {
                self.size.set(bytes);
                self.duration.set(took.as_secs_f64());
                self.set_age(took);
                self.runs.of([("result", "ok")]).inc()
            }
            BackupEvent::Failed => {
                self.failures.inc();
                self.runs.of([("result", "error")]).inc()
            }
            BackupEvent::Uploaded { target, bytes } => {
                self.uploaded.of([("target", target)]).inc_by(bytes)
            }
            BackupEvent::PurgeFailed { target } => {
                self.purge_failures.of([("target", target)]).inc()
            }
            BackupEvent::Verified { target, ok } => {
                let family = if ok { &self.verified } else { &self.verify_failed };
                family.of([("target", target)]).inc()
            }
        };
    }
}
