//! Deletes the backups that [retention](super::retention) has expired, and the files that no backup lists.
//!
//! A purge follows this store's record, and uses a listing from before it. Files that another store was uploading can
//! then be deleted, because that store can no longer publish them.

use std::collections::{BTreeMap, BTreeSet};

use super::target::{Objects, backup_ids, manifest_key};
use super::{BackupError, Target};
use crate::model::backup::{BackupId, FileKind, Manifest, ManifestError, SHARED_DIRECTORY};

/// The failed deletes after which a pass leaves the remaining manifests, or the remaining files, to later passes.
const MAX_FAILURES: usize = 4;

/// The memory of one target's purges. It keeps their cost constant in a bucket that forbids deletes.
#[derive(Default)]
pub(super) struct Purger {
    /// The manifests that are included in `users`.
    read: BTreeSet<BackupId>,
    /// The backups read since the caller emptied this list whose signature matches none of the keys. An unsigned backup is not among them.
    pub(super) bad_signatures: Vec<BackupId>,
    /// The oldest and the newest backup that list each shared key.
    users: BTreeMap<String, (BackupId, BackupId)>,
    /// The last pass in which each key could not be deleted.
    failed: BTreeMap<String, u64>,
    pass: u64,
    /// The first failure of the current pass.
    error: Option<BackupError>,
}

impl Purger {
    /// `objects` were listed before `published` was written.
    ///
    /// # Errors
    /// The first object that could not be read or deleted. The pass has continued without it.
    pub(super) async fn purge(
        &mut self,
        target: &Target,
        objects: &Objects,
        published: &Manifest,
        expired: &[BackupId],
    ) -> Result<(), BackupError> {
        let mut backups: BTreeSet<_> = backup_ids(objects).collect();
        (self.pass, self.error) = (self.pass + 1, None);
        self.read.retain(|id| backups.contains(id));
        self.users.retain(|key, _| objects.contains_key(key));
        self.failed.retain(|key, _| objects.contains_key(key));

        // Manifests first, so that an interrupted purge leaves no backup with missing files.
        let expired =
            expired.iter().filter(|id| **id != published.id).map(|id| manifest_key(*id)).collect();
        let deleted = self.delete(target, expired).await;
        backups.retain(|id| !deleted.contains(&manifest_key(*id)));

        self.note(published);
        backups.insert(published.id);
        let knows_users = self.read_manifests(target, &backups).await;
        let is_used = |key: &str| {
            let users = self.users.get(key);
            users.is_some_and(|(first, last)| backups.range(first..=last).next().is_some())
        };
        let is_garbage = |key: &&String| match key.split_once('/').map(|(first, _)| first.parse()) {
            Some(Ok(id)) => !backups.contains(&id) && !deleted.contains(*key),
            Some(Err(_)) | None => {
                key.starts_with(SHARED_DIRECTORY) && knows_users && !is_used(key)
            }
        };
        let garbage = objects.keys().filter(is_garbage).cloned().collect();
        self.delete(target, garbage).await;
        self.error.take().map_or(Ok(()), Err)
    }

    /// Returns whether all are known. A manifest that cannot be read may list any shared file.
    async fn read_manifests(&mut self, target: &Target, backups: &BTreeSet<BackupId>) -> bool {
        for id in backups.difference(&self.read).copied().collect::<Vec<_>>() {
            match target.manifest(id).await {
                Ok(parsed) => {
                    let checked = parsed.check_signature(&target.keys);
                    if matches!(checked, Err(ManifestError::BadSignature)) {
                        self.bad_signatures.push(id);
                    }
                    self.note(&parsed.manifest);
                }
                Err(error) => {
                    self.error.get_or_insert(error);
                    return false;
                }
            }
        }
        true
    }

    fn note(&mut self, Manifest { id, files, .. }: &Manifest) {
        for file in files.iter().filter(|file| file.kind == FileKind::Shared) {
            let users = self.users.entry(file.relative_key().to_owned()).or_insert((*id, *id));
            *users = (users.0.min(*id), users.1.max(*id));
        }
        self.read.insert(*id);
    }

    /// Returns the deleted keys. Those that have never failed are first, and then the others in turn.
    async fn delete(&mut self, target: &Target, mut keys: Vec<String>) -> BTreeSet<String> {
        keys.sort_by_cached_key(|key| (self.failed.get(key).copied(), key.clone()));
        let (mut deleted, mut failures) = (BTreeSet::new(), 0);
        for key in keys {
            let Err(error) = target.delete(&key).await else {
                deleted.insert(key);
                continue;
            };
            self.error.get_or_insert(error);
            self.failed.insert(key, self.pass);
            failures += 1;
            if failures == MAX_FAILURES {
                break;
            }
        }
        deleted
    }
}
