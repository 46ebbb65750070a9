//! The interface of backups for the admin API and for other actors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::rpc::CallResult;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info};

use super::actor::BackupMsg;
use super::{BackupError, BackupSettings, BackupSetup, Progress, Target, TargetName, Verification};
use crate::model::backup::BackupId;
use crate::ports::{BackupEvent, Cpu, Event, Events};
use crate::supervision::Slot;

/// A successful run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunReport {
    pub id: BackupId,
    pub files: usize,
    /// The size of the backup.
    pub bytes: u64,
    /// The bytes sent, to all targets together.
    pub uploaded_bytes: u64,
    /// When the checkpoint began: the recovery point.
    pub taken_at: Instant,
    pub took: Duration,
}

/// The history of backups since the node started. It survives restarts of the actor.
#[derive(Clone, Debug)]
pub struct BackupStatus {
    pub started: Instant,
    pub is_running: bool,
    pub last: Option<RunReport>,
    /// Consecutive failed runs.
    pub failures: u32,
    /// The error of the last run, if it failed.
    pub last_error: Option<String>,
    /// The targets that this process has published a backup to.
    pub published: BTreeSet<TargetName>,
    /// When each target was last verified, and the result.
    pub verified: BTreeMap<TargetName, (Instant, Value)>,
}

impl BackupStatus {
    /// The age of the data in the last successful backup; before the first, the time since the node started.
    pub fn age(&self) -> Duration {
        self.last.map_or(self.started, |last| last.taken_at).elapsed()
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub struct BackupHandle {
    /// `None` if backups are disabled.
    enabled: Option<Arc<(BackupSettings, Vec<Target>)>>,
    events: Arc<dyn Events>,
    pub(super) status: watch::Sender<BackupStatus>,
    pub(super) progress: watch::Sender<Progress>,
    slot: Slot<BackupMsg>,
}

impl BackupHandle {
    pub(crate) fn new(
        setup: Option<&BackupSetup>,
        cpu: &Arc<dyn Cpu>,
        events: &Arc<dyn Events>,
    ) -> Self {
        Self {
            enabled: setup.map(|setup| Arc::new((setup.settings.clone(), setup.targets(cpu)))),
            events: Arc::clone(events),
            status: watch::Sender::new(BackupStatus {
                started: Instant::now(),
                is_running: false,
                last: None,
                failures: 0,
                last_error: None,
                published: BTreeSet::new(),
                verified: BTreeMap::new(),
            }),
            progress: watch::Sender::default(),
            slot: Slot::default(),
        }
    }

    pub fn slot(&self) -> &Slot<BackupMsg> {
        &self.slot
    }

    /// `None` if backups are disabled.
    pub fn settings(&self) -> Option<&BackupSettings> {
        self.enabled.as_deref().map(|(settings, _)| settings)
    }

    /// Primary first; empty if backups are disabled.
    pub fn targets(&self) -> &[Target] {
        self.enabled.as_deref().map_or(&[], |(_, targets)| targets)
    }

    pub fn status(&self) -> BackupStatus {
        self.status.borrow().clone()
    }

    /// The upload progress of the current or last run.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Whether the last backup is within `backup.max_age_ms` and the actor runs; `None` if no age is configured.
    pub fn is_fresh(&self) -> Option<bool> {
        let max_age = self.settings()?.max_age?;
        Some(self.slot.is_running() && self.status.borrow().age() <= max_age)
    }

    /// Takes a backup that contains every hook acknowledged before this call.
    ///
    /// # Errors
    /// The run's error.
    pub async fn run_now(&self) -> Result<RunReport, BackupError> {
        let not_running = || BackupError::Interrupted("the Backup actor is not running");
        match self.slot.get().ok_or_else(not_running)?.call(BackupMsg::Now, None).await {
            Ok(CallResult::Success(result)) => result,
            Ok(CallResult::Timeout | CallResult::SenderError) | Err(_) => Err(not_running()),
        }
    }

    /// Like [`Self::run_now`], but needs only the target that a restore reads.
    pub(crate) async fn secure(&self) -> Result<(), BackupError> {
        match self.run_now().await {
            Ok(_) | Err(BackupError::Secondary(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes the next run upload every file to a target, instead of reusing the files that it has.
    pub fn upload_again(&self, target: TargetName) {
        self.slot.cast(BackupMsg::Repair { target, key: None });
    }

    /// Verifies every target, in the caller's task. Failures are logged and counted.
    pub async fn verify(&self, progress: &watch::Sender<Progress>) -> Vec<Verification> {
        let mut verifications = Vec::new();
        for target in self.targets() {
            let expects_backup = self.status.borrow().published.contains(&target.name);
            let verification = Verification::of(target, progress).await;
            if expects_backup || !matches!(verification.result, Err(BackupError::NoBackup { .. })) {
                self.record(&verification);
            }
            verifications.push(verification);
        }
        verifications
    }

    fn record(&self, verification: &Verification) {
        let (target, ok) = (verification.target.as_str(), verification.result.is_ok());
        self.events.emit(&Event::Backup(BackupEvent::Verified { target, ok }));
        self.status.send_modify(|status| {
            status.verified.insert(verification.target, (Instant::now(), verification.to_json()));
        });
        match &verification.result {
            Ok(backup) => info!(target, id = %backup.id, "backup verified"),
            Err(error) => {
                error!(target, %error, "backup verification failed");
                if let key @ Some(_) = error.bad_key().map(str::to_owned) {
                    self.slot.cast(BackupMsg::Repair { target: verification.target, key });
                }
            }
        }
    }
}
