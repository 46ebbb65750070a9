//! The contents of a target at the start of a run: its owner, the files that can be reused, and what to purge afterwards.

use std::collections::{BTreeMap, BTreeSet};

use super::target::{Objects, backup_ids, manifest_key};
use super::{BackupError, Target};
use crate::model::backup::{BackupFile, BackupId, FileKind, Manifest, SHARED_DIRECTORY};

/// The identity that a node writes into its manifests.
pub(super) struct Owner<'a> {
    pub(super) store_id: &'a str,
    pub(super) writer: &'a str,
    /// Whether this process has published a backup to the target. Until then it may take over from a predecessor.
    pub(super) has_published: bool,
}

pub(super) struct Inventory {
    pub(super) latest: Option<BackupId>,
    /// A failed listing prevents the purge, but not the backup.
    objects: Result<Objects, BackupError>,
    manifests: BTreeMap<BackupId, Result<Manifest, BackupError>>,
    /// The digests that the readable manifests list for each shared key.
    shared: BTreeMap<String, BTreeSet<String>>,
}

impl Inventory {
    /// Reads a target and checks its ownership.
    ///
    /// # Errors
    /// `foreign_backup` or `prefix_shared`. The check fails closed: an unreadable latest manifest is also an error.
    pub(super) async fn read(target: &Target, owner: &Owner<'_>) -> Result<Self, BackupError> {
        let unknown = |error| {
            let is_invalid = matches!(error, BackupError::ManifestInvalid { .. });
            if is_invalid { BackupError::OwnerUnknown(Box::new(error)) } else { error }
        };
        let (latest, mut manifests) = (target.latest().await.map_err(unknown)?, BTreeMap::new());
        if let Some(id) = latest {
            let manifest = target.manifest(id).await.map_err(unknown)?.manifest;
            check_owner(target, &manifest, owner)?;
            manifests.insert(id, Ok(manifest));
        }
        let objects = target.objects().await;
        let others = objects.iter().flat_map(backup_ids).filter(|id| Some(*id) != latest);
        for id in others.collect::<Vec<_>>() {
            manifests.insert(id, target.manifest(id).await.map(|parsed| parsed.manifest));
        }
        let mut shared = BTreeMap::<_, BTreeSet<_>>::new();
        for file in manifests.values().flatten().flat_map(shared_files) {
            shared.entry(file.relative_key().to_owned()).or_default().insert(file.sha256.clone());
        }
        Ok(Self { latest, objects, manifests, shared })
    }

    /// Chooses the relative key of a shared file, and returns whether the target already has this content there.
    /// `uploaded` holds the digests of keys that this process has written and no manifest lists yet.
    ///
    /// After a restore from an older backup, RocksDB issues file numbers again. If the plain key may hold other content,
    /// the key includes the start of the digest.
    pub(super) fn place(
        &self,
        (name, size, sha256): (&str, u64, &str),
        uploaded: &BTreeMap<String, String>,
    ) -> (String, bool) {
        let plain = format!("{SHARED_DIRECTORY}{name}");
        let tagged = format!("{SHARED_DIRECTORY}{}-{name}", sha256.get(..16).unwrap_or(sha256));
        let listed_size =
            |key: &str| self.objects.as_ref().map(|objects| objects.get(key).copied());
        for key in [&plain, &tagged] {
            let digests = self.shared.get(key).into_iter().flatten().chain(uploaded.get(key));
            let digests: Vec<_> = digests.collect();
            if !digests.is_empty() && digests.iter().all(|known| *known == sha256) {
                let is_lost = listed_size(key).is_ok_and(|listed| listed != Some(size));
                return (key.clone(), !is_lost);
            }
        }
        let is_free = !self.shared.contains_key(&plain) && matches!(listed_size(&plain), Ok(None));
        (if is_free { plain } else { tagged }, false)
    }

    /// Deletes the backups beyond `keep`, and every file that no kept backup lists. Only objects that were listed before
    /// `published` was written are candidates. Backups of another store are never deleted.
    ///
    /// # Errors
    /// The listing failed or a kept manifest is unreadable, and nothing was deleted; or a deletion failed.
    pub(super) async fn purge(
        self,
        target: &Target,
        published: &Manifest,
        keep: usize,
    ) -> Result<(), BackupError> {
        let objects = self.objects?;
        let (mut kept, mut own) = (vec![published], 1);
        for manifest in self.manifests.values().rev() {
            match manifest {
                Ok(other) if other.store_id.is_some() && other.store_id != published.store_id => {
                    kept.push(other);
                }
                Ok(_) | Err(BackupError::ManifestInvalid { .. }) if own >= keep => {}
                Ok(manifest) => {
                    kept.push(manifest);
                    own += 1;
                }
                Err(error) => return Err(error.clone()),
            }
        }
        let used: BTreeSet<_> =
            kept.iter().copied().flat_map(shared_files).map(BackupFile::relative_key).collect();
        let is_kept = |id: BackupId| kept.iter().any(|manifest| manifest.id == id);
        let is_garbage = |key: &&String| match key.split_once('/').map(|(first, _)| first.parse()) {
            Some(Ok(id)) => !is_kept(id),
            Some(Err(_)) | None => {
                key.starts_with(SHARED_DIRECTORY) && !used.contains(key.as_str())
            }
        };
        // Manifests first, so that an interrupted purge leaves no backup with missing files.
        let manifests: BTreeSet<_> = backup_ids(&objects).map(manifest_key).collect();
        let mut garbage: Vec<_> = objects.keys().filter(is_garbage).collect();
        garbage.sort_by_key(|key| !manifests.contains(*key));
        for key in garbage {
            target.delete(key).await?;
        }
        Ok(())
    }
}

fn shared_files(manifest: &Manifest) -> impl Iterator<Item = &BackupFile> {
    manifest.files.iter().filter(|file| file.kind == FileKind::Shared)
}

fn check_owner(target: &Target, latest: &Manifest, owner: &Owner<'_>) -> Result<(), BackupError> {
    let root = target.root.clone();
    match latest.store_id.as_deref() {
        Some(theirs) if theirs != owner.store_id => {
            let (theirs, ours) = (theirs.to_owned(), owner.store_id.to_owned());
            Err(BackupError::Foreign { root, theirs, ours })
        }
        _same if owner.has_published && latest.writer.as_deref() != Some(owner.writer) => {
            Err(BackupError::PrefixShared { root, latest: latest.id })
        }
        _same => Ok(()),
    }
}
