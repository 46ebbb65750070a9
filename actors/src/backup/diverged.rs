//! Deletes diverged backups, which no purge does.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tracing::warn;

use super::target::{backup_ids, manifest_key};
use super::{BackupError, BackupHandle, Target};
use crate::model::backup::BackupId;

impl Target {
    /// The backups that the current store does not descend from. The latest is never among them.
    pub(super) async fn diverged(&self) -> Result<BTreeSet<BackupId>, BackupError> {
        // In this order, so that the record knows every listed backup of its store, except one that is being published.
        let (objects, head) = (self.objects().await?, self.head(0).await?);
        let Some(record) = &head.record else { return Ok(BTreeSet::new()) };
        let is_diverged = |id: &BackupId| {
            let is_being_published = id.writer_bits() == record.token.writer_bits();
            !record.ancestors.contains(*id) && !is_being_published && Some(*id) != head.latest()
        };
        Ok(backup_ids(&objects).filter(is_diverged).collect())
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
        self.run_now().await?;
        let mut discarded = Vec::new();
        for target in self.targets() {
            let diverged = target.diverged().await?;
            for id in diverged.into_iter().filter(|id| ids.is_empty() || ids.contains(id)) {
                target.delete(&manifest_key(id)).await?;
                warn!(target = target.name.as_str(), %id, "discarded a diverged backup");
                discarded.push(json!({"target": target.name.as_str(), "id": id}));
            }
        }
        if !discarded.is_empty() {
            // Its purge deletes their files.
            self.run_now().await?;
        }
        Ok(discarded)
    }
}
