//! Listings and verifications of every target as JSON, the same with and without a running node.

use serde_json::{Value, json};
use tokio::sync::watch;

use super::retention::Mark;
use super::{BackupError, ListedBackup, Progress, Target, TargetName};
use crate::model::backup::Manifest;

/// The result of reading one target back.
#[derive(Clone, Debug)]
pub struct Verification {
    pub target: TargetName,
    pub result: Result<Manifest, BackupError>,
}

impl Verification {
    /// Reads the latest backup of `target` and checks every byte. A target without a backup fails with `no_backup`.
    pub async fn of(target: &Target, progress: &watch::Sender<Progress>) -> Self {
        let verified = async {
            let backup = target.download(None, None, progress).await?;
            let backup = backup.ok_or_else(|| target.no_backup())?;
            if target.read(&Mark::Damaged.key(backup.id), 1).await?.is_some() {
                let why = format!("{} contains a file that was corrupt in the store", backup.id);
                return Err(BackupError::CheckpointIncomplete(why));
            }
            Ok(backup)
        };
        Self { target: target.name, result: verified.await }
    }

    pub(super) fn to_json(&self) -> Value {
        let target = self.target.as_str();
        match &self.result {
            Ok(backup) => {
                json!({"target": target, "id": backup.id, "files": backup.files.len(), "bytes": backup.bytes()})
            }
            Err(error) => target_error(self.target, error),
        }
    }
}

pub fn verification_report(verifications: &[Verification]) -> Value {
    json!({"targets": verifications.iter().map(Verification::to_json).collect::<Vec<_>>()})
}

/// The `backups` of every target, and the `errors` of the targets that cannot be listed.
pub async fn list_backups(targets: &[Target]) -> Value {
    let (mut backups, mut errors) = (Vec::new(), Vec::new());
    for target in targets {
        match list(target).await {
            Ok(listed) => backups.extend(listed),
            Err(error) => errors.push(target_error(target.name, &error)),
        }
    }
    json!({"backups": backups, "errors": errors})
}

async fn list(target: &Target) -> Result<Vec<Value>, BackupError> {
    let (listed, (backups, diverged)) = (target.list().await?, target.diverged().await?);
    let row = |backup: &ListedBackup| {
        let mut row = json!(backup);
        row["diverged"] = json!(diverged.contains(&backup.id));
        row["kept_as"] = json!(backups.describe(backup.id));
        row
    };
    Ok(listed.iter().map(row).collect())
}

fn target_error(target: TargetName, error: &BackupError) -> Value {
    let mut value = error.to_json();
    value["target"] = json!(target.as_str());
    value
}
