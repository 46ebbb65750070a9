//! The status of backups. Only the Backup actor and its runs write it, and its channels outlive that actor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::{BackupError, NOT_CURRENT, Progress, Target, TargetFailure, TargetName, TargetReply};
use crate::last_error::LastError;
use crate::model::backup::BackupId;
use crate::model::backup::lineage::Lineage;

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
    pub(crate) error: Option<LastError>,
    /// The targets that this process has published a backup to.
    pub published: BTreeSet<TargetName>,
    /// When each target was last verified, and the result. `None` if it has passed in an earlier process.
    pub verified: BTreeMap<TargetName, (Instant, Option<TargetReply>)>,
}

impl BackupStatus {
    /// The text of the last run's error.
    pub fn last_error(&self) -> Option<&str> {
        self.error.as_ref().map(|error| error.text.as_str())
    }

    /// The age of the data in the last successful backup, also if an earlier process took it.
    pub fn age(&self) -> Duration {
        self.last.map_or(self.started, |last| last.taken_at).elapsed()
    }
}

/// The relation of the store to its targets, as the last runs found it.
#[derive(Clone, Debug)]
pub(super) struct StoreStanding {
    /// The target that a restore of this store reads.
    pub(super) home: TargetName,
    /// Whether the store may publish to each target, once a run has found that out.
    pub(super) is_current: BTreeMap<TargetName, bool>,
    /// The targets in which another copy of the store is current, and the advice.
    pub(super) superseded: BTreeMap<TargetName, String>,
    pub(super) diverged: BTreeMap<TargetName, usize>,
    /// The backups whose signature matches none of the keys. They stay listed after they expire, which can be within
    /// minutes, because the operator's copy of the key is still the wrong one.
    pub(super) bad_signatures: BTreeSet<BackupId>,
    /// The store's files that the last run found corrupt.
    pub(super) corrupt: BTreeSet<String>,
    /// The last backup in the home contains one of them.
    pub(super) is_damaged: bool,
    pub(super) runs_begun: u64,
    /// The number of the last run that reached the home.
    pub(super) last_secured_run: u64,
}

/// The result of reading a target's latest backup back.
#[derive(Clone, Debug)]
pub(crate) enum VerificationResult {
    /// The backup has passed or failed.
    Decided(TargetReply),
    /// The target could not be read.
    Outage(TargetFailure),
    /// The backup has passed at this time, in an earlier process.
    PassedEarlier(Instant),
}

/// The sending side of the status. The tree gives it to the Backup actor alone.
#[derive(Clone)]
pub(crate) struct BackupPublisher {
    pub(super) status: watch::Sender<BackupStatus>,
    pub(super) progress: watch::Sender<Progress>,
    pub(super) standing: watch::Sender<StoreStanding>,
}

impl BackupPublisher {
    pub(crate) fn new() -> Self {
        Self {
            status: watch::Sender::new(BackupStatus {
                started: Instant::now(),
                is_running: false,
                last: None,
                failures: 0,
                error: None,
                published: BTreeSet::new(),
                verified: BTreeMap::new(),
            }),
            progress: watch::Sender::default(),
            standing: watch::Sender::new(StoreStanding {
                home: TargetName::Primary,
                is_current: BTreeMap::new(),
                superseded: BTreeMap::new(),
                diverged: BTreeMap::new(),
                bad_signatures: BTreeSet::new(),
                corrupt: BTreeSet::new(),
                is_damaged: false,
                runs_begun: 0,
                last_secured_run: 0,
            }),
        }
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
    pub(super) fn resume(&self, lineage: &Lineage, targets: &[Target]) {
        self.standing.send_modify(|standing| {
            standing.home = lineage.home();
            let names = targets.iter().map(|target| target.name);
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
        if backups > self.standing.borrow().diverged.get(&target).copied().unwrap_or(0) {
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

    /// A backup that was found corrupt stays so during an outage.
    pub(super) fn verified(&self, target: TargetName, result: VerificationResult) {
        self.status.send_modify(|status| {
            let last = status.verified.get(&target);
            let last_failure = last.and_then(|(_, reply)| reply.as_ref()?.failure());
            let is_corrupt = last_failure.is_some_and(|failure| !failure.is_outage);
            let latest = match result {
                VerificationResult::Outage(_) if is_corrupt => return,
                VerificationResult::PassedEarlier(_) if last.is_some() => return,
                VerificationResult::Decided(reply) => (Instant::now(), Some(reply)),
                VerificationResult::Outage(failure) => {
                    let outage = TargetFailure { is_outage: true, ..failure };
                    (Instant::now(), Some(TargetReply::Failed(outage)))
                }
                VerificationResult::PassedEarlier(at) => (at, None),
            };
            status.verified.insert(target, latest);
        });
    }
}
