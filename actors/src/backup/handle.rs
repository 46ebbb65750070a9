//! The interface of backups for the admin API and for other actors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ractor::RpcReplyPort;
use tokio::sync::watch;

use super::actor::BackupMsg;
use super::status::{BackupPublisher, BackupStatus, RunReport, StoreStanding};
use super::{BackupError, BackupSettings, BackupSetup, Progress, Target, TargetAccess, TargetName};
use crate::model::backup::BackupId;
use crate::ports::{Cpu, Events};
use crate::supervision::Slot;

/// The advice for a store that is not current. It names no bucket or backup, because `/ready` is public.
pub(crate) const NOT_CURRENT: &str = "Another copy of this store has taken over its backups. To continue with this store, run \
    `ankusa ctl backup take-over`. To continue with the other, stop this node and run `ankusa drain`";

struct EnabledBackups {
    settings: BackupSettings,
    targets: Vec<Target>,
}

/// The address of the Backup actor, and the receivers of its status. Cheap to clone.
#[derive(Clone)]
pub struct BackupHandle {
    /// `None` if backups are disabled.
    enabled: Option<Arc<EnabledBackups>>,
    pub(super) events: Arc<dyn Events>,
    pub(super) status: watch::Receiver<BackupStatus>,
    progress: watch::Receiver<Progress>,
    pub(super) standing: watch::Receiver<StoreStanding>,
    /// Written by whoever makes the request, because a recovery reads the erase markers before any actor runs.
    pub(super) denied: watch::Sender<BTreeSet<(TargetName, TargetAccess)>>,
    slot: Slot<BackupMsg>,
}

impl BackupHandle {
    pub(crate) fn new(
        setup: Option<&BackupSetup>,
        cpu: &Arc<dyn Cpu>,
        events: &Arc<dyn Events>,
        publisher: &BackupPublisher,
    ) -> Self {
        let enabled = setup.map(|setup| EnabledBackups {
            settings: setup.settings.clone(),
            targets: setup.targets(cpu),
        });
        Self {
            enabled: enabled.map(Arc::new),
            events: Arc::clone(events),
            status: publisher.status.subscribe(),
            progress: publisher.progress.subscribe(),
            standing: publisher.standing.subscribe(),
            denied: watch::Sender::default(),
            slot: Slot::default(),
        }
    }

    pub(crate) fn slot(&self) -> &Slot<BackupMsg> {
        &self.slot
    }

    /// `None` if backups are disabled.
    pub fn settings(&self) -> Option<&BackupSettings> {
        self.enabled.as_deref().map(|enabled| &enabled.settings)
    }

    /// Primary first; empty if backups are disabled.
    pub fn targets(&self) -> &[Target] {
        self.enabled.as_deref().map_or(&[], |enabled| &enabled.targets)
    }

    pub fn status(&self) -> BackupStatus {
        self.status.borrow().clone()
    }

    /// The upload progress of the current or last run.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.progress.clone()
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
        self.call(BackupMsg::Now).await
    }

    /// Like [`Self::run_now`], and keeps the backup for at least `keep`.
    pub async fn run_and_keep(&self, keep: Duration) -> Result<RunReport, BackupError> {
        self.call(|reply| BackupMsg::Keep(keep, reply)).await
    }

    /// Like [`Self::run_now`], but the backup replaces no scheduled one.
    pub(crate) async fn run_extra(&self) -> Result<RunReport, BackupError> {
        self.call(BackupMsg::Extra).await
    }

    /// Like [`Self::run_now`], but needs only the target that a restore reads, and replaces no scheduled backup.
    ///
    /// # Errors
    /// The run's error.
    pub async fn secure(&self) -> Result<(), BackupError> {
        let mut standing = self.standing.clone();
        // A run that has begun already may lack the latest hooks.
        let begun = standing.borrow().runs_begun;
        let reached_home = async {
            standing.wait_for(|standing| standing.last_secured_run > begun).await.map(drop)
        };
        tokio::select! {
            biased;
            Ok(()) = reached_home => Ok(()),
            result = self.run_extra() => result.map(drop),
        }
    }

    /// Waits up to `backup.final_timeout_ms` until every target has responded. The final backup leaves out the others.
    pub(crate) async fn await_targets(&self) {
        let Some(EnabledBackups { settings, targets }) = self.enabled.as_deref() else { return };
        let probes = targets.iter().map(|target| async {
            let responds = target.responds_within(settings.final_timeout).await;
            if responds { None } else { Some(target.name) }
        });
        let unresponsive = join_all(probes).await.into_iter().flatten().collect();
        self.slot.call(|reply| BackupMsg::Unresponsive(unresponsive, reply)).await;
    }

    /// Makes this store the current one in every target, and takes a backup. The other store's backups stay, as diverged.
    ///
    /// # Errors
    /// The run's error.
    pub async fn take_over(&self) -> Result<RunReport, BackupError> {
        self.call(BackupMsg::TakeOver).await
    }

    async fn call(
        &self,
        message: impl FnOnce(RpcReplyPort<Result<RunReport, BackupError>>) -> BackupMsg,
    ) -> Result<RunReport, BackupError> {
        let not_running = || BackupError::Interrupted("the Backup actor is not running");
        self.slot.call(message).await.ok_or_else(not_running)?
    }

    /// The targets in which another copy of this store is current, each with the error that names both remedies.
    pub(crate) fn superseded_in(&self) -> BTreeMap<TargetName, String> {
        self.standing.borrow().superseded.clone()
    }

    /// Whether another copy of this store has replaced it, so that it takes no backup at all.
    pub fn is_superseded(&self) -> bool {
        let standing = self.standing.borrow();
        standing.superseded.contains_key(&standing.home)
    }

    /// Whether the store may publish to a target; `None` until this process has created a record there or was refused.
    pub fn is_current_in(&self, target: TargetName) -> Option<bool> {
        self.standing.borrow().is_current.get(&target).copied()
    }

    /// False if a target refuses the store; otherwise as [`Self::is_current_in`] for the target that a restore reads.
    pub(crate) fn is_current(&self) -> Option<bool> {
        let standing = self.standing.borrow();
        let is_refused = standing.is_current.values().any(|is_current| !is_current);
        if is_refused { Some(false) } else { standing.is_current.get(&standing.home).copied() }
    }

    /// [`Self::is_current_in`] for the target that a restore reads.
    pub(crate) fn is_current_at_home(&self) -> Option<bool> {
        let standing = self.standing.borrow();
        standing.is_current.get(&standing.home).copied()
    }

    /// The number of diverged backups in a target, as of this process's last backup there.
    pub fn diverged_in(&self, target: TargetName) -> usize {
        self.standing.borrow().diverged.get(&target).copied().unwrap_or(0)
    }

    /// The backups found since the start whose signature matches none of the keys.
    pub(crate) fn bad_signatures(&self) -> BTreeSet<BackupId> {
        self.standing.borrow().bad_signatures.clone()
    }

    /// Whether the last backup contains a file that is corrupt.
    pub fn is_damaged(&self) -> bool {
        self.standing.borrow().is_damaged
    }

    /// The store's files that the last backup found corrupt.
    pub(crate) fn corrupt_files(&self) -> BTreeSet<String> {
        self.standing.borrow().corrupt.clone()
    }

    /// Makes the next run upload every file to a target, instead of reusing the files that it has.
    pub fn upload_again(&self, target: TargetName) {
        self.slot.cast(BackupMsg::Repair { target, key: None });
    }
}
