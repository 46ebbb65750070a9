//! Uploads the files of a checkpoint to one target.
//!
//! A shared file keeps the key that it has in the latest backup. Otherwise its key has a *tag*, made of two values:
//!
//! * Its digest. Two copies of a store issue the same file names, so a node that was paused during an upload could
//!   otherwise overwrite a file of its replacement.
//! * The number of the target's highest record. A purge deletes only keys that it listed before its own record, so a
//!   node that was paused during a purge cannot delete a file that a later backup has uploaded.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;

use super::actor::BackupArgs;
use super::files::{FileChecks, corrupt_file};
use super::purge::Purger;
use super::retention::{Mark, MarkedBackups};
use super::target::{ObjectSizes, manifest_key};
use super::{BackupError, Target};
use crate::model::backup::{BackupFile, BackupId, FileKind, Manifest, SHARED_DIRECTORY};
use crate::ports::{BackupEvent, BlobBody, Checkpoint, Event};

/// This process's knowledge of one target.
#[derive(Default)]
pub(super) struct Destination {
    /// The number of the highest record that has been seen.
    pub(super) record_number: u64,
    /// The last attempt to create a record failed. Only a record allows a purge, so no upload precedes the next attempt.
    pub(super) rejects_records: bool,
    /// The latest manifest, whose files the next backup can reuse.
    pub(super) previous: Option<Manifest>,
    /// The last attempt to read it failed.
    pub(super) has_missed_previous: bool,
    /// The shared keys written since then, so that a failed run is resumed.
    uploaded: BTreeSet<String>,
    pub(super) repairs: PendingRepairs,
    /// The backups that the target had after the last run.
    pub(super) backups: BTreeSet<BackupId>,
    /// The time of this process's last scheduled backup.
    pub(super) scheduled_at: Option<Instant>,
    /// The next time at which a backup's [`Mark::Until`] ends, in Unix milliseconds.
    pub(super) held_until_ms: Option<u64>,
    pub(super) purger: Purger,
}

/// The objects that must be uploaded again although the target lists them.
#[derive(Default)]
pub(super) struct PendingRepairs {
    every_object: bool,
    full_keys: BTreeSet<String>,
}

impl PendingRepairs {
    /// Without a key, every object is uploaded again.
    pub(super) fn add(&mut self, full_key: Option<String>) {
        if let Some(key) = full_key {
            self.full_keys.insert(key);
        } else {
            self.every_object = true;
        }
    }

    fn include(&self, file: &BackupFile) -> bool {
        self.every_object || self.full_keys.iter().any(|key| key.ends_with(file.relative_key()))
    }

    fn is_empty(&self) -> bool {
        !self.every_object && self.full_keys.is_empty()
    }
}

/// The result of [`Destination::upload`].
pub(super) struct FilesUploaded {
    /// The caller writes it.
    pub(super) encoded_manifest: Vec<u8>,
    /// The size of the uploaded files and of the manifest.
    pub(super) bytes: u64,
}

impl Destination {
    /// Makes `manifest` list the target's copy of each `corrupt` file. Returns whether all those copies are intact.
    ///
    /// # Errors
    /// A file can be neither read nor replaced.
    pub(super) fn replace_corrupt(
        &self,
        objects: &ObjectSizes,
        own: &MarkedBackups,
        corrupt: &BTreeSet<String>,
        manifest: &mut Manifest,
    ) -> Result<bool, BackupError> {
        let previous = self.previous.as_ref().filter(|previous| own.contains(previous.id));
        let mut is_intact = !previous.is_some_and(|previous| own.has(previous.id, Mark::Damaged));

        for file in manifest.files.iter_mut().filter(|file| corrupt.contains(&file.name)) {
            match previous.and_then(|previous| self.find_copy(file, previous, objects)) {
                // The copy has the same corruption.
                Some(copy) if copy.sha256 == file.sha256 => is_intact = false,
                // With this digest, the file gets the copy's key and is not uploaded.
                Some(copy) => file.sha256.clone_from(&copy.sha256),
                None if file.sha256.is_empty() => return Err(corrupt_file(&file.name)),
                None => is_intact = false,
            }
        }
        Ok(is_intact)
    }

    /// Returns the copy of `file` in the `previous` backup, if the target still has it and it needs no repair.
    fn find_copy<'a>(
        &self,
        file: &BackupFile,
        previous: &'a Manifest,
        objects: &ObjectSizes,
    ) -> Option<&'a BackupFile> {
        previous.files.iter().find(|copy| {
            copy.name == file.name
                && copy.size == file.size
                && objects.get(copy.relative_key()) == Some(&copy.size)
                && !self.repairs.include(copy)
        })
    }

    /// Sets the keys of `manifest`, and uploads the files that the target lacks. `objects` is `None` if the listing failed.
    pub(super) async fn upload(
        &mut self,
        args: &BackupArgs,
        target: &Target,
        objects: Option<&ObjectSizes>,
        manifest: &mut Manifest,
        checkpoint: &Checkpoint,
        files: &mut FileChecks,
    ) -> Result<FilesUploaded, BackupError> {
        let missing = self.assign_keys(target, objects, manifest);

        // A manifest that a restore would reject is never published.
        let encoded_manifest = manifest.encode(&target.keys);
        let decoded = Manifest::decode(&encoded_manifest, Some(manifest.id));
        decoded.map_err(|why| BackupError::CheckpointIncomplete(why.to_string()))?;

        let bytes =
            missing.iter().map(|file| file.size).sum::<u64>() + encoded_manifest.len() as u64;
        args.publisher.progress.send_modify(|progress| progress.bytes_total += bytes);

        let mut remaining = bytes;
        for file in &missing {
            let Some(source) = checkpoint.get(&file.name) else { continue };
            args.source.check_space(target.name, remaining).await?;
            remaining -= file.size;

            files.check_again(&file.name, &**source).await?;
            put(args, target, file.relative_key(), BlobBody::of_source(Arc::clone(source))).await?;
            if file.kind == FileKind::Shared {
                self.uploaded.insert(file.relative_key().to_owned());
                self.repairs.full_keys.remove(&file.key);
            }
        }
        Ok(FilesUploaded { encoded_manifest, bytes })
    }

    /// Sets the key of each file, and returns the files to upload.
    fn assign_keys(
        &self,
        target: &Target,
        objects: Option<&ObjectSizes>,
        manifest: &mut Manifest,
    ) -> Vec<BackupFile> {
        let previous_files = self.previous.iter().flat_map(|previous| &previous.files);
        let previous_keys: BTreeMap<_, _> =
            previous_files.map(|file| ((&file.name, &file.sha256), file.relative_key())).collect();

        let mut missing = Vec::new();
        for file in &mut manifest.files {
            let name = &file.name;
            let tag = self.tag(file);
            let reused = previous_keys.get(&(name, &file.sha256));
            let key = match (file.kind, reused) {
                (FileKind::Private, _) => format!("{}/{name}", manifest.id),
                (FileKind::Shared, Some(key)) => (*key).to_owned(),
                (FileKind::Shared, None) => format!("{SHARED_DIRECTORY}{tag:016x}-{name}"),
            };
            file.key = target.full_key(&key);

            let is_uploaded = self.uploaded.contains(&key);
            let is_present = match objects {
                Some(objects) => objects.get(&key) == Some(&file.size),
                None => reused.is_some() || is_uploaded,
            };
            let needs_repair = (self.repairs.every_object && !is_uploaded)
                || self.repairs.full_keys.contains(&file.key);
            if file.kind == FileKind::Private || !is_present || needs_repair {
                missing.push(file.clone());
            }
        }
        missing
    }

    /// Combines the first 64 bits of the file's digest with the number of the highest record.
    fn tag(&self, file: &BackupFile) -> u64 {
        let digest = file.sha256.get(..16).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        digest.unwrap_or_default() ^ self.record_number
    }

    pub(super) fn published(&mut self, manifest: &Manifest) {
        self.previous = Some(manifest.clone());
        self.uploaded.clear();
        self.repairs = PendingRepairs::default();
    }

    /// Whether the backup `id` is the latest, and `objects` has all of it.
    pub(super) fn is_intact(&self, id: BackupId, objects: &ObjectSizes) -> bool {
        let is_listed = |file: &BackupFile| objects.get(file.relative_key()) == Some(&file.size);
        let previous = self.previous.as_ref().filter(|previous| previous.id == id);
        self.repairs.is_empty()
            && objects.contains_key(&manifest_key(id))
            && previous.is_some_and(|previous| previous.files.iter().all(is_listed))
    }
}

/// Uploads an object, and counts it in the progress and the metrics.
pub(super) async fn put(
    args: &BackupArgs,
    target: &Target,
    key: &str,
    body: BlobBody,
) -> Result<(), BackupError> {
    let bytes = body.bytes();
    target.put(key, body).await?;
    args.publisher.progress.send_modify(|progress| progress.bytes_done += bytes);
    args.events.emit(&Event::Backup(BackupEvent::Uploaded { target: target.name.as_str(), bytes }));
    Ok(())
}
