//! The settings of the [health monitor](crate::health), its memory, and the reports of other actors.
//!
//! Each subject has one writer, and its own channel. A report is the complete state of its subject, and the channel outlives the
//! monitor. So a reading of the health has it immediately, also while the monitor is stuck, restarting or absent, as in a drain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::store::losses::Loss;
use crate::store::uptime::Uptime;

/// The settings of the health.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthSettings {
    /// The delivery target: the age at which unfinished work is late.
    pub late_after: Duration,
    /// The number of a source's or a sink's missing or undelivered hooks, older than the target, from which they are critical.
    pub critical_from: u64,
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
    pub(crate) uptime: Option<Uptime>,
}

/// The panics of the process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Panics {
    pub(crate) count: u64,
    /// The time at which the count last grew.
    pub(crate) last_at: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NotifierReport {
    /// The last error of each failing URL, by its key in the configuration.
    pub(crate) failures: BTreeMap<String, String>,
    /// The checks of `http.public_url`.
    pub(crate) public_url: Option<PublicUrlHealth>,
}

/// The latest report of each subject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports {
    pub(crate) has_reload_failed: bool,
    pub(crate) panics: Panics,
    /// The addresses of the inherited sockets that no listener serves.
    pub(crate) unused_sockets: Vec<String>,
    /// The wrong response in the last probe of each object store, by its purposes: `segments, backup`.
    pub(crate) object_store_faults: BTreeMap<String, String>,
    pub(crate) notifier: NotifierReport,
}

/// The channel of each field of [`Reports`].
#[derive(Clone, Debug, Default)]
pub struct ReportChannels {
    pub(crate) has_reload_failed: watch::Sender<bool>,
    pub(crate) panics: watch::Sender<Panics>,
    pub(crate) unused_sockets: watch::Sender<Vec<String>>,
    pub(crate) object_store_faults: watch::Sender<BTreeMap<String, String>>,
    pub(crate) notifier: watch::Sender<NotifierReport>,
}

impl ReportChannels {
    /// Records the result of a reload of the configuration.
    pub fn note_reload(&self, is_ok: bool) {
        self.has_reload_failed.send_replace(!is_ok);
    }

    /// Records the number of panics since the start of the process.
    pub fn note_panics(&self, total: u64) {
        self.panics.send_modify(|panics| {
            if panics.count < total {
                *panics = Panics { count: total, last_at: Some(Instant::now()) };
            }
        });
    }

    /// Records the addresses of the inherited sockets that no listener serves.
    pub fn note_unused_sockets(&self, addresses: Vec<String>) {
        self.unused_sockets.send_replace(addresses);
    }

    /// Records the wrong response, if any, that the last probe got from the object store with these purposes.
    pub fn note_object_store_fault(&self, purposes: &str, fault: Option<String>) {
        self.object_store_faults.send_modify(|faults| {
            faults.remove(purposes);
            faults.extend(fault.map(|fault| (purposes.to_owned(), fault)));
        });
    }

    pub(crate) fn latest(&self) -> Reports {
        Reports {
            has_reload_failed: *self.has_reload_failed.borrow(),
            panics: *self.panics.borrow(),
            unused_sockets: self.unused_sockets.borrow().clone(),
            object_store_faults: self.object_store_faults.borrow().clone(),
            notifier: self.notifier.borrow().clone(),
        }
    }
}
