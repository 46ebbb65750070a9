//! Deletes diverged backups, which no purge does.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::head::TargetHead;
use super::retention::{Mark, MarkedBackups};
use super::target::manifest_key;
use super::{BackupError, BackupHandle, Target, TargetName};
use crate::model::backup::BackupId;

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DiscardedBackup {
    pub target: TargetName,
    pub id: BackupId,
}

impl Target {
    /// Returns every backup, and those that have diverged from the current store. The latest is never among these.
    pub(super) async fn diverged(
        &self,
    ) -> Result<(MarkedBackups, BTreeSet<BackupId>), BackupError> {
        // In this order, so that the record knows every listed backup of its store, except one that is being published.
        let backups = MarkedBackups::of(&self.objects().await?);
        let head = self.head(0).await?;

        let diverged = backups
            .ids()
            .filter(|id| Some(*id) != head.latest())
            .filter(|id| is_diverged_by_record(&head, *id) || backups.has(*id, Mark::Diverged))
            .collect();
        Ok((backups, diverged))
    }
}

/// Whether the highest record shows that the current store does not descend from the backup `id`.
fn is_diverged_by_record(head: &TargetHead, id: BackupId) -> bool {
    let Some(record) = &head.record else { return false };
    // A store that may not write records has descendants that the last record does not know.
    if head.unrecorded().is_some() && id > record.newest {
        return false;
    }
    !record.ancestors.contains(id) && id.writer_bits() != record.token.writer_bits()
}

impl BackupHandle {
    /// Deletes the diverged backups among `ids` from every target, or all of them if there are no `ids`.
    ///
    /// # Errors
    /// A backup or a delete failed. A store that is not current deletes nothing.
    pub async fn discard(&self, ids: &[BackupId]) -> Result<Vec<DiscardedBackup>, BackupError> {
        // Proves that this store is current, and puts its ancestors in the records.
        self.run_extra().await?;

        let mut discarded = Vec::new();
        for target in self.targets() {
            let (_, diverged) = target.diverged().await?;
            for id in diverged.into_iter().filter(|id| ids.is_empty() || ids.contains(id)) {
                target.delete(&manifest_key(id)).await?;
                warn!(target = target.name.as_str(), %id, "discarded a diverged backup");
                discarded.push(DiscardedBackup { target: target.name, id });
            }
        }

        if !discarded.is_empty() {
            // Its purge deletes their files.
            self.run_extra().await?;
        }
        Ok(discarded)
    }
}
