//! Listings and verifications of every target as JSON, the same with and without a running node.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::retention::Mark;
use super::{BackupError, ListedBackup, Progress, Target, TargetName};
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
            Ok(backup) => TargetReply::Verified {
                target: self.target.as_str().to_owned(),
                id: backup.id,
                files: backup.files.len(),
                bytes: backup.bytes(),
            },
            Err(error) => TargetReply::failed(self.target, error, false),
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

/// The result for one target, in a response and in [`BackupStatus::verified`](super::BackupStatus::verified).
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum TargetReply {
    Failed {
        error: String,
        message: String,
        target: String,
        /// The target could not be read, and the verifier tries again.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        outage: bool,
    },
    Verified {
        target: String,
        id: BackupId,
        files: usize,
        bytes: u64,
    },
}

impl TargetReply {
    pub(super) fn failed(target: TargetName, error: &BackupError, outage: bool) -> Self {
        let message = error.to_string();
        let code = message.split(':').next().unwrap_or_default().to_owned();
        Self::Failed { error: code, message, target: target.as_str().to_owned(), outage }
    }

    /// Reads a result that the status holds. Returns `None` for a verification that passed in an earlier process.
    pub(crate) fn of(result: &Value) -> Option<Self> {
        Self::deserialize(result).ok()
    }
}

pub fn verification_report(verifications: &[Verification]) -> Value {
    json!({"targets": verifications.iter().map(Verification::reply).collect::<Vec<_>>()})
}

/// The `backups` of every target, and the `errors` of the targets that cannot be listed.
pub async fn list_backups(targets: &[Target]) -> Value {
    let mut backups = Vec::new();
    let mut errors = Vec::new();
    for target in targets {
        match list(target).await {
            Ok(listed) => backups.extend(listed),
            Err(error) => errors.push(TargetReply::failed(target.name, &error, false)),
        }
    }
    json!({"backups": backups, "errors": errors})
}

async fn list(target: &Target) -> Result<Vec<Value>, BackupError> {
    let listed = target.list().await?;
    let (backups, diverged) = target.diverged().await?;
    let row = |backup: &ListedBackup| {
        let mut row = json!(backup);
        row["diverged"] = json!(diverged.contains(&backup.id));
        row["kept_as"] = json!(backups.describe(backup.id));
        row
    };
    Ok(listed.iter().map(row).collect())
}
