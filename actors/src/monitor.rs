//! The settings of the [health monitor](crate::health), its memory, and the messages that other actors send to it.
//!
//! Only the monitor writes its memory. Other actors send a [`MonitorReport`] to an inbox, which the monitor empties at each tick.
//! A mailbox would not do: it ends with a crash, and the monitor may be waiting for the store, or absent, as in a drain.
//!
//! Invariants:
//!
//! 1. The inbox and the memory outlive the monitor, and a report moves from one to the other atomically.
//! 2. A reading includes the reports in the inbox, so it never waits for the monitor.
//! 3. The inbox has at most one report of each subject.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::ports::lock;
use crate::store::losses::Loss;
use crate::store::uptime::Uptime;

/// The settings of the health.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthSettings {
    /// The delivery target: the age at which unfinished work is late.
    pub late_after: Duration,
    /// The number of a source's or a sink's missing or undelivered hooks, older than the target, from which they are critical.
    #[doc(hidden)]
    pub critical_from: u64,
    #[doc(hidden)]
    pub places: Places,
    /// False for a simulation in which the monitor's writes would take the faults that are meant for others.
    pub(crate) is_monitored: bool,
}

impl Default for HealthSettings {
    fn default() -> Self {
        Self {
            late_after: Duration::from_secs(900),
            critical_from: 1,
            places: Places::default(),
            is_monitored: true,
        }
    }
}

/// The names of the object stores, such as `the bucket s3://hooks`. `None` is the store's disk, or a log in a broker.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    pub archive: Option<String>,
    pub backups: Option<String>,
    pub claims: Option<String>,
    pub log: Option<String>,
}

/// The timer of each unfinished piece of work, by a name.
pub(crate) type WorkTimers = BTreeMap<String, WorkTimer>;

/// The position of a piece of work, and the time since which it has been there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorkTimer {
    pub(crate) position: u64,
    pub(crate) since: Instant,
}

/// The state of the checks of `http.public_url`.
#[derive(Clone, Debug)]
pub(crate) struct PublicUrlHealth {
    pub(crate) address: String,
    /// The error of the last check, while the checks keep failing.
    pub(crate) error: Option<String>,
    /// The last success, in Unix milliseconds, if no provider's hook has shown that the failures are the check's own.
    pub(crate) failing_since_ms: Option<u64>,
    /// The last outage that has ended, and the number of all.
    pub(crate) outage: Option<Loss>,
}

/// The facts that a single reading of the node cannot show.
#[derive(Clone, Debug, Default)]
pub(crate) struct MonitorMemory {
    /// The end of the monitor's last check; `None` if it has never run.
    pub(crate) checked: Option<Instant>,
    pub(crate) timers: Arc<WorkTimers>,
    /// The reason that the stored tallies have not been read.
    pub(crate) load_error: Option<String>,
    pub(crate) has_loaded: bool,
    pub(crate) has_reload_failed: bool,
    /// The number of panics in the process, and the time at which it last grew.
    pub(crate) panic_count: u64,
    pub(crate) panicked_at: Option<Instant>,
    pub(crate) unused_sockets: Vec<String>,
    /// The last error of each failing URL of the notifier, by its key in the configuration.
    pub(crate) notify_failures: BTreeMap<String, String>,
    /// The wrong response in the last probe of each object store, by its purposes: `segments, backup`.
    pub(crate) object_store_faults: BTreeMap<String, String>,
    /// The notifier's checks of `http.public_url`.
    pub(crate) public_url: Option<PublicUrlHealth>,
    pub(crate) uptime: Option<Uptime>,
}

/// A message to the monitor. It has the complete state of its subject, so it replaces any earlier one.
#[derive(Clone, Debug)]
pub(crate) enum MonitorReport {
    Reloaded {
        is_ok: bool,
    },
    /// The number of panics in the process has grown to `total`.
    Panicked {
        total: u64,
        at: Instant,
    },
    /// The addresses of the inherited sockets that no listener serves.
    UnusedSockets(Vec<String>),
    /// The wrong response, if any, in the last probe of the object store with these purposes.
    ObjectStoreProbed {
        purposes: String,
        fault: Option<String>,
    },
    /// The notifier's failing URLs, and its checks of `http.public_url`.
    Notifier {
        failures: BTreeMap<String, String>,
        public_url: Option<PublicUrlHealth>,
    },
}

impl MonitorReport {
    /// Each object store is a subject, and so is each other kind of report.
    fn has_same_subject(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::ObjectStoreProbed { purposes, .. },
                Self::ObjectStoreProbed { purposes: other_purposes, .. },
            ) => purposes == other_purposes,
            (_, _) => discriminant(self) == discriminant(other),
        }
    }
}

impl MonitorMemory {
    fn apply(&mut self, report: MonitorReport) {
        match report {
            MonitorReport::Reloaded { is_ok } => self.has_reload_failed = !is_ok,
            MonitorReport::Panicked { total, at } => {
                self.panic_count = total;
                self.panicked_at = Some(at);
            }
            MonitorReport::UnusedSockets(addresses) => self.unused_sockets = addresses,
            MonitorReport::ObjectStoreProbed { purposes, fault: Some(fault) } => {
                self.object_store_faults.insert(purposes, fault);
            }
            MonitorReport::ObjectStoreProbed { purposes, fault: None } => {
                self.object_store_faults.remove(&purposes);
            }
            MonitorReport::Notifier { failures, public_url } => {
                self.notify_failures = failures;
                self.public_url = public_url;
            }
        }
    }
}

/// The reports that the monitor has not applied yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportInbox(Arc<Mutex<Vec<MonitorReport>>>);

/// Cheap to clone; survives restarts.
#[derive(Clone, Debug, Default)]
pub(crate) struct MonitorHandle {
    pub(crate) settings: HealthSettings,
    /// The monitor's status. Other actors use [`Self::send`] and [`Self::read`].
    pub(crate) memory: watch::Sender<MonitorMemory>,
    pub(crate) inbox: ReportInbox,
}

impl MonitorHandle {
    /// Never waits or fails. The next [`Self::read`] includes the report.
    pub(crate) fn send(&self, report: MonitorReport) {
        let mut reports = lock(&self.inbox.0);
        reports.retain(|earlier| !earlier.has_same_subject(&report));
        reports.push(report);
    }

    /// Returns the memory as it will be once the monitor has applied its inbox.
    pub(crate) fn read(&self) -> MonitorMemory {
        let reports = lock(&self.inbox.0);
        let mut memory = self.memory.borrow().clone();
        reports.iter().for_each(|report| memory.apply(report.clone()));
        memory
    }

    /// Moves the reports from the inbox into the memory. Only the monitor calls it.
    pub(crate) fn apply_reports(&self) {
        // The inbox stays locked, so that a reading finds each report in one of the two.
        let mut reports = lock(&self.inbox.0);
        self.memory.send_modify(|memory| reports.drain(..).for_each(|report| memory.apply(report)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_reports_leaves_the_last_of_each_subject() {
        let monitor = MonitorHandle::default();
        for round in 0..=1_000 {
            monitor.send(MonitorReport::Reloaded { is_ok: round < 1_000 });
            for purposes in ["backup", "segments"] {
                let fault = Some(round.to_string());
                monitor.send(MonitorReport::ObjectStoreProbed { purposes: purposes.into(), fault });
            }
        }
        assert_eq!(lock(&monitor.inbox.0).len(), 3);

        monitor.apply_reports();
        assert_eq!(lock(&monitor.inbox.0).len(), 0);
        let memory = monitor.read();
        assert!(memory.has_reload_failed);
        assert_eq!(Vec::from_iter(memory.object_store_faults.values()), ["1000", "1000"]);
    }
}
