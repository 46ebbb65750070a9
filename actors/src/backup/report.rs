//! Listings and verifications of every target, the same with and without a running node.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::retention::Mark;
use super::{BackupError, BackupHandle, BackupStatus, ListedBackup, Progress, Target, TargetName};
use crate::model::backup::{BackupId, Manifest};

/// The result of reading one target back.
#[derive(Clone, Debug)]
pub struct Verification {
    pub target: TargetName,
    pub result: Result<Manifest, BackupError>,
}

impl Verification {
    /// Reads the latest backup of `target` and checks every byte. A target without a backup fails with `no_backup`.
    pub async fn of(target: &Target, progress: &watch::Sender<Progress>) -> Self {
        Self { target: target.name, result: verify_latest(target, progress).await }
    }

    pub(super) fn reply(&self) -> TargetReply {
        match &self.result {
            Ok(backup) => TargetReply::Verified(VerifiedBackup {
                target: self.target,
                id: backup.id,
                files: backup.files.len(),
                bytes: backup.bytes(),
            }),
            Err(error) => TargetReply::Failed(TargetFailure::new(self.target, error)),
        }
    }
}

async fn verify_latest(
    target: &Target,
    progress: &watch::Sender<Progress>,
) -> Result<Manifest, BackupError> {
    let backup = target.download(None, None, progress).await?;
    let backup = backup.ok_or_else(|| target.no_backup())?;

    // Such a file matches its digest, so only the mark shows it.
    if target.read(&Mark::Damaged.key(backup.id), 1).await?.is_some() {
        let why = format!("{} contains a file that was corrupt in the store", backup.id);
        return Err(BackupError::CheckpointIncomplete(why));
    }
    Ok(backup)
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupVerifications {
    /// The result for each backup store.
    pub targets: Vec<TargetReply>,
}

impl BackupVerifications {
    pub fn of(verifications: &[Verification]) -> Self {
        Self { targets: verifications.iter().map(Verification::reply).collect() }
    }
}

/// The result of the verification of one backup store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum TargetReply {
    Failed(TargetFailure),
    Verified(VerifiedBackup),
}

impl TargetReply {
    pub const fn failure(&self) -> Option<&TargetFailure> {
        if let Self::Failed(failure) = self { Some(failure) } else { None }
    }

    pub const fn verified(&self) -> Option<&VerifiedBackup> {
        if let Self::Verified(backup) = self { Some(backup) } else { None }
    }
}

/// A backup whose signature and checksums are correct.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerifiedBackup {
    pub target: TargetName,
    pub id: BackupId,
    pub files: usize,
    pub bytes: u64,
}

/// The failure of a listing or a verification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BackupTargetFailure")]
pub struct TargetFailure {
    /// A code, such as `no_backup`.
    pub error: String,
    pub message: String,
    pub target: TargetName,
    /// The target could not be read, and the verifier tries again.
    #[serde(skip)]
    pub(crate) is_outage: bool,
}

impl TargetFailure {
    pub(super) fn new(target: TargetName, error: &BackupError) -> Self {
        Self { error: error.code(), message: error.to_string(), target, is_outage: false }
    }
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackupList {
    /// The backups of each backup store, newest first.
    pub backups: Vec<ListedBackup>,
    /// The backup stores that could not be listed, and those that are empty because their backups have vanished or fail.
    pub errors: Vec<TargetFailure>,
}

/// Lists the targets without a running node.
pub async fn list_backups(targets: &[Target]) -> BackupList {
    list_all(targets, None).await
}

impl BackupHandle {
    /// Lists the targets.
    pub async fn list(&self) -> BackupList {
        // The status is read first, so the listing must contain each backup that it knows.
        list_all(self.targets(), Some(&self.status())).await
    }
}

async fn list_all(targets: &[Target], status: Option<&BackupStatus>) -> BackupList {
    let mut all = BackupList::default();
    for target in targets {
        let error = match list(target).await {
            Ok(listed) if listed.is_empty() => status.and_then(|it| cause_of_emptiness(target, it)),
            Ok(listed) => {
                all.backups.extend(listed);
                None
            }
            Err(error) => Some(error),
        };
        all.errors.extend(error.map(|error| TargetFailure::new(target.name, &error)));
    }
    all
}

/// An object store lists a directory that is deleted, unmounted or replaced by a file as empty. Only the node's status shows that
/// this is a failure.
fn cause_of_emptiness(target: &Target, status: &BackupStatus) -> Option<BackupError> {
    let root = target.root.clone();
    if status.published.contains(&target.name) {
        return Some(BackupError::Missing { root });
    }
    status.last_error().map(|error| BackupError::Failing { root, error: error.to_owned() })
}

async fn list(target: &Target) -> Result<Vec<ListedBackup>, BackupError> {
    let mut listed = target.list().await?;
    let (backups, diverged) = target.diverged().await?;
    for backup in &mut listed {
        backup.diverged = diverged.contains(&backup.id);
        backup.kept_as = backups.describe(backup.id);
    }
    Ok(listed)
}
