//! The interface of backups for the admin API and for other actors.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ractor::RpcReplyPort;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::actor::BackupMsg;
use super::{
    BackupError, BackupSettings, BackupSetup, Progress, Target, TargetAccess, TargetName,
    TargetReply, Verification,
};
use crate::last_error::LastError;
use crate::model::backup::BackupId;
use crate::model::backup::lineage::Lineage;
use crate::ports::{BackupEvent, Cpu, Event, Events};
use crate::store::Schedule;
use crate::supervision::Slot;

/// The advice for a store that is not current. It names no bucket or backup, because `/ready` is public.
pub(crate) const NOT_CURRENT: &str = "Another copy of this store has taken over its backups. To continue with this store, run \
    `ankusa ctl backup take-over`. To continue with the other, stop this node and run `ankusa drain`";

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
    /// The time of the last success before the node started. Without one, the first start with backups.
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
    /// The age of the data in the last successful backup, also if an earlier process took it.
    pub fn age(&self) -> Duration {
        self.last.map_or(self.started, |last| last.taken_at).elapsed()
    }
}

/// The relation of the store to its targets, as the last runs found it.
#[derive(Clone, Debug)]
pub(super) struct StoreStanding {
    /// The target that a restore of this store reads.
    home: TargetName,
    /// Whether the store may publish to each target, once a run has found that out.
    is_current: BTreeMap<TargetName, bool>,
    /// The targets in which another copy of the store is current, and the advice.
    superseded: BTreeMap<TargetName, String>,
    diverged: BTreeMap<TargetName, usize>,
    /// The backups whose signature matches none of the keys. They stay listed after they expire, which can be within
    /// minutes, because the operator's copy of the key is still the wrong one.
    bad_signatures: BTreeSet<BackupId>,
    pub(super) denied: BTreeSet<(TargetName, TargetAccess)>,
    /// The store's files that the last run found corrupt.
    pub(super) corrupt: BTreeSet<String>,
    /// The last backup in the home contains one of them.
    is_damaged: bool,
    runs_begun: u64,
    /// The number of the last run that reached the home.
    last_secured_run: u64,
}

struct EnabledBackups {
    settings: BackupSettings,
    targets: Vec<Target>,
}

/// The result of [`BackupHandle::verify_one`].
pub(super) enum VerifyOutcome {
    /// The verification has passed or failed.
    Decided(Verification),
    /// The target could not be read, so the state of its backup is unknown.
    Outage(Verification),
}

/// The obstacles that the restore watcher last met.
#[derive(Debug, Default)]
pub(crate) struct RestoreObstacles {
    pub(crate) rollback_check_error: Option<LastError>,
    /// Whether the start of a search, or its next pass, waits for the erase markers.
    pub(crate) start_waits: bool,
    pub(crate) pass_waits: bool,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct BackupHandle {
    /// `None` if backups are disabled.
    enabled: Option<Arc<EnabledBackups>>,
    events: Arc<dyn Events>,
    pub(super) status: watch::Sender<BackupStatus>,
    /// The error in `status`, which cannot grow, with its cause.
    pub(crate) last_error: watch::Sender<Option<LastError>>,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) standing: watch::Sender<StoreStanding>,
    /// Published by the restore watcher.
    pub(crate) obstacles: watch::Sender<RestoreObstacles>,
    /// Notified after each administrative change.
    pub(super) changes: watch::Receiver<()>,
    slot: Slot<BackupMsg>,
    /// Set in the verifier's handle.
    pub(crate) verify_schedule: Option<Schedule>,
}

impl BackupHandle {
    pub(crate) fn new(
        setup: Option<&BackupSetup>,
        cpu: &Arc<dyn Cpu>,
        events: &Arc<dyn Events>,
        changes: watch::Receiver<()>,
    ) -> Self {
        let enabled = setup.map(|setup| EnabledBackups {
            settings: setup.settings.clone(),
            targets: setup.targets(cpu),
        });
        Self {
            enabled: enabled.map(Arc::new),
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
            last_error: watch::Sender::default(),
            progress: watch::Sender::default(),
            standing: watch::Sender::new(StoreStanding {
                home: TargetName::Primary,
                is_current: BTreeMap::new(),
                superseded: BTreeMap::new(),
                diverged: BTreeMap::new(),
                bad_signatures: BTreeSet::new(),
                denied: BTreeSet::new(),
                corrupt: BTreeSet::new(),
                is_damaged: false,
                runs_begun: 0,
                last_secured_run: 0,
            }),
            obstacles: watch::Sender::default(),
            changes,
            slot: Slot::default(),
            verify_schedule: None,
        }
    }

    pub fn slot(&self) -> &Slot<BackupMsg> {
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
        self.call(BackupMsg::Now).await
    }

    /// Like [`Self::run_now`], and keeps the backup for at least `keep`.
    #[doc(hidden)]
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
        let mut standing = self.standing.subscribe();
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
    pub fn superseded_in(&self) -> BTreeMap<TargetName, String> {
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
    #[doc(hidden)]
    pub fn is_damaged(&self) -> bool {
        self.standing.borrow().is_damaged
    }

    /// The store's files that the last backup found corrupt.
    pub(crate) fn corrupt_files(&self) -> BTreeSet<String> {
        self.standing.borrow().corrupt.clone()
    }

    /// The error of the last attempt to check the archive for a rollback of the volume, if it failed.
    pub fn rollback_check_error(&self) -> Option<String> {
        self.obstacles.borrow().rollback_check_error.clone().map(|error| error.text)
    }

    /// Whether the search for hooks that the store lacks waits until the erase markers are read and applied.
    pub fn awaits_erase_markers(&self) -> bool {
        let obstacles = self.obstacles.borrow();
        obstacles.start_waits || obstacles.pass_waits
    }

    /// Returns the number of the run.
    pub(super) fn begin_run(&self) -> u64 {
        self.standing.send_modify(|standing| standing.runs_begun += 1);
        self.standing.borrow().runs_begun
    }

    pub(super) fn published_in(&self, target: TargetName, run: u64, is_damaged: bool) {
        self.status.send_modify(|status| status.published.extend([target]));
        self.standing.send_modify(|standing| {
            if target == standing.home || target == TargetName::Primary {
                standing.last_secured_run = run;
                standing.is_damaged = is_damaged;
            }
        });
    }

    /// Continues from what the store remembers.
    pub(super) fn resume(&self, lineage: &Lineage) {
        self.standing.send_modify(|standing| {
            standing.home = lineage.home();
            let names = self.targets().iter().map(|target| target.name);
            for name in names.filter(|name| lineage.behind_in.contains(name.as_str())) {
                standing.is_current.insert(name, false);
                standing.superseded.entry(name).or_insert_with(|| NOT_CURRENT.to_owned());
            }
        });
    }

    pub(super) fn became_current_in(&self, target: TargetName) {
        self.standing.send_modify(|standing| {
            standing.is_current.insert(target, true);
            standing.superseded.remove(&target);
        });
    }

    /// Records that the store is not current in `target`, if `error` shows that.
    pub(super) fn failed_in(&self, target: TargetName, error: &BackupError) {
        let is_superseded = matches!(error, BackupError::PrefixShared { .. });
        let is_foreign =
            matches!(error, BackupError::Foreign { .. } | BackupError::OwnerUnknown(_));
        self.standing.send_modify(|standing| {
            if is_superseded {
                standing.superseded.insert(target, error.to_string());
            }
            if is_superseded || is_foreign {
                standing.is_current.insert(target, false);
            }
        });
    }

    pub(super) fn found_diverged(&self, target: TargetName, backups: usize) {
        if backups > self.diverged_in(target) {
            warn!(
                target = target.as_str(),
                backups,
                "diverged backups may hold hooks that this store never had. `ankusa backup list` shows them, \
                 `ankusa drain --backup ID` delivers their hooks, and `ankusa ctl backup discard` deletes them"
            );
        }
        self.standing.send_modify(|standing| standing.diverged.extend([(target, backups)]));
    }

    pub(super) fn found_bad_signatures(&self, backups: impl IntoIterator<Item = BackupId>) {
        self.standing.send_modify(|standing| standing.bad_signatures.extend(backups));
    }

    /// Makes the next run upload every file to a target, instead of reusing the files that it has.
    pub fn upload_again(&self, target: TargetName) {
        self.slot.cast(BackupMsg::Repair { target, key: None });
    }

    /// Verifies every target, in the caller's task. Failures are logged and counted, but an outage is only returned.
    pub async fn verify(&self, progress: &watch::Sender<Progress>) -> Vec<Verification> {
        let mut verifications = Vec::new();
        for target in self.targets() {
            let (VerifyOutcome::Decided(verification) | VerifyOutcome::Outage(verification)) =
                self.verify_one(target, progress).await;
            verifications.push(verification);
        }
        verifications
    }

    /// Verifies one target, and records the result unless an outage has prevented one.
    pub(super) async fn verify_one(
        &self,
        target: &Target,
        progress: &watch::Sender<Progress>,
    ) -> VerifyOutcome {
        let expects_backup = self.status.borrow().published.contains(&target.name);
        let mut verification = Verification::of(target, progress).await;

        // A store that serves `LATEST` and keeps rejecting another object, such as one in cold storage, fails every restore.
        let is_selective = verification.result.as_ref().is_err_and(BackupError::is_rejection)
            && target.latest().await.is_ok();
        if is_selective {
            verification = Verification::of(target, progress).await;
        }

        match &verification.result {
            Err(BackupError::NoBackup { .. }) if !expects_backup => {}
            Err(error) if error.is_outage() && !(is_selective && error.is_rejection()) => {
                warn!(target = target.name.as_str(), %error, "cannot read the backup to verify it");
                return VerifyOutcome::Outage(verification);
            }
            Ok(_) | Err(_) => self.record(&verification),
        }
        VerifyOutcome::Decided(verification)
    }

    /// Records an outage after which the caller tries again. A backup that was found corrupt stays so.
    pub(super) fn record_outage(&self, verification: &Verification) {
        let Err(error) = &verification.result else { return };
        let result = json!(TargetReply::failed(verification.target, error, true));
        self.status.send_modify(|status| {
            let last = status
                .verified
                .get(&verification.target)
                .and_then(|(_, last)| TargetReply::of(last));
            if !matches!(last, Some(TargetReply::Failed { outage: false, .. })) {
                status.verified.insert(verification.target, (Instant::now(), result));
            }
        });
    }

    /// Publishes the result of a verification, and requests the repair of a corrupt file.
    fn record(&self, verification: &Verification) {
        let target = verification.target.as_str();
        let ok = verification.result.is_ok();
        self.events.emit(&Event::Backup(BackupEvent::Verified { target, ok }));
        let reply = json!(verification.reply());
        self.status.send_modify(|status| {
            status.verified.insert(verification.target, (Instant::now(), reply));
        });

        match &verification.result {
            Ok(backup) => info!(target, id = %backup.id, "backup verified"),
            Err(error) => {
                error!(target, %error, "backup verification failed");
                if let Some(key) = error.bad_key() {
                    let key = Some(key.to_owned());
                    self.slot.cast(BackupMsg::Repair { target: verification.target, key });
                }
            }
        }
    }
}
