//! Deletes diverged backups, which no purge does.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tracing::warn;

use super::retention::{Backups, Mark};
use super::target::manifest_key;
use super::{BackupError, BackupHandle, Target};
use crate::model::backup::BackupId;

impl Target {
    /// Returns every backup, and those that have diverged from the current store. The latest is never among these.
    pub(super) async fn diverged(&self) -> Result<(Backups, BTreeSet<BackupId>), BackupError> {
        // In this order, so that the record knows every listed backup of its store, except one that is being published.
        let (backups, head) = (Backups::of(&self.objects().await?), self.head(0).await?);
        let is_diverged = |id: &BackupId| {
            let is_foreign = head.record.as_ref().is_some_and(|record| {
                !record.ancestors.contains(*id) && id.writer_bits() != record.token.writer_bits()
            });
            // A store that may not write records has descendants that the last record does not know.
            let is_unrecorded = head.unrecorded().is_some()
                && head.record.as_ref().is_some_and(|it| *id > it.newest);
            ((is_foreign && !is_unrecorded) || backups.has(*id, Mark::Diverged))
                && Some(*id) != head.latest()
        };
        let diverged = backups.0.keys().copied().filter(is_diverged).collect();
        Ok((backups, diverged))
    }
}

impl BackupHandle {
    /// Deletes the diverged backups among `ids` from every target, or all of them if there are no `ids`. Returns the
    /// `target` and `id` of each.
    ///
    /// # Errors
    /// A backup or a delete failed. A store that is not current deletes nothing.
    pub async fn discard(&self, ids: &[BackupId]) -> Result<Vec<Value>, BackupError> {
        // Proves that this store is current, and puts its ancestors in the records.
        self.run_extra().await?;
        let mut discarded = Vec::new();
        for target in self.targets() {
            let (_, diverged) = target.diverged().await?;
            for id in diverged.into_iter().filter(|id| ids.is_empty() || ids.contains(id)) {
                target.delete(&manifest_key(id)).await?;
                warn!(target = target.name.as_str(), %id, "discarded a diverged backup");
                discarded.push(json!({"target": target.name.as_str(), "id": id}));
            }
        }
        if !discarded.is_empty() {
            // Its purge deletes their files.
            self.run_extra().await?;
        }
        Ok(discarded)
    }
}
