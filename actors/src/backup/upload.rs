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
use super::files::{Files, corrupt_file};
use super::purge::Purger;
use super::retention::{Backups, Mark};
use super::target::{Objects, manifest_key};
use super::{BackupError, Target};
use crate::model::backup::{BackupFile, BackupId, FileKind, Manifest, SHARED_DIRECTORY};
use crate::ports::{BackupEvent, BlobBody, Checkpoint, Event};

/// This process's knowledge of one target.
#[derive(Default)]
pub(super) struct Destination {
    /// The highest record that has been seen.
    pub(super) number: u64,
    /// The last attempt to create a record failed. Only a record allows a purge, so no upload precedes the next attempt.
    pub(super) rejects_records: bool,
    /// The latest manifest, whose files the next backup can reuse.
    pub(super) previous: Option<Manifest>,
    /// The last attempt to read it failed.
    pub(super) has_missed_previous: bool,
    /// The shared keys written since then, so that a failed run is resumed.
    uploaded: BTreeSet<String>,
    /// Full keys that must be uploaded again. `None` stands for every key.
    pub(super) corrupt: BTreeSet<Option<String>>,
    /// The backups that the target had after the last run.
    pub(super) backups: BTreeSet<BackupId>,
    /// The time of this process's last scheduled backup.
    pub(super) scheduled_at: Option<Instant>,
    /// The next time at which a backup's [`Mark::Until`] ends, in Unix milliseconds.
    pub(super) held_until_ms: Option<u64>,
    pub(super) purger: Purger,
}

impl Destination {
    /// Makes `manifest` list the target's copy of each `corrupt` file. Returns whether all those copies are intact.
    ///
    /// # Errors
    /// A file can be neither read nor replaced.
    pub(super) fn replace_corrupt(
        &self,
        (objects, own): (&Objects, &Backups),
        corrupt: &BTreeSet<String>,
        manifest: &mut Manifest,
    ) -> Result<bool, BackupError> {
        let previous = self.previous.as_ref().filter(|previous| own.0.contains_key(&previous.id));
        let mut is_intact = !previous.is_some_and(|previous| own.has(previous.id, Mark::Damaged));
        for file in manifest.files.iter_mut().filter(|file| corrupt.contains(&file.name)) {
            let copy = previous.into_iter().flat_map(|previous| &previous.files).find(|copy| {
                (&copy.name, copy.size) == (&file.name, file.size)
                    && objects.get(copy.relative_key()) == Some(&copy.size)
                    && !self.corrupt.contains(&None)
                    && !self.corrupt.iter().flatten().any(|key| key.ends_with(copy.relative_key()))
            });
            is_intact &= copy.is_some_and(|copy| copy.sha256 != file.sha256);
            match copy {
                Some(copy) => file.sha256.clone_from(&copy.sha256),
                None if file.sha256.is_empty() => return Err(corrupt_file(&file.name)),
                None => {}
            }
        }
        Ok(is_intact)
    }

    /// Sets the keys of `manifest`, and uploads the files that the target lacks. `objects` is `None` if the listing failed.
    /// Returns the encoded manifest, and the bytes of the upload including it.
    pub(super) async fn upload(
        &mut self,
        (args, target): (&BackupArgs, &Target),
        objects: Option<&Objects>,
        manifest: &mut Manifest,
        (checkpoint, files): (&Checkpoint, &mut Files),
    ) -> Result<(Vec<u8>, u64), BackupError> {
        let missing = self.assign_keys(target, objects, manifest);
        let object = manifest.encode(&target.keys);
        // A manifest that a restore would reject is never published.
        let decoded = Manifest::decode(&object, Some(manifest.id));
        decoded.map_err(|why| BackupError::CheckpointIncomplete(why.to_string()))?;

        let bytes = missing.iter().map(|file| file.size).sum::<u64>() + object.len() as u64;
        args.handle.progress.send_modify(|progress| progress.bytes_total += bytes);
        let mut remaining = bytes;
        for (file, source) in missing.iter().filter_map(|it| Some((it, checkpoint.get(&it.name)?)))
        {
            args.source.check_space(target.name, remaining).await?;
            remaining -= file.size;
            files.check_again(&file.name, &**source).await?;
            put(args, target, file.relative_key(), BlobBody::of_source(Arc::clone(source))).await?;
            if file.kind == FileKind::Shared {
                self.uploaded.insert(file.relative_key().to_owned());
                self.corrupt.remove(&Some(file.key.clone()));
            }
        }
        Ok((object, bytes))
    }

    /// Returns the files to upload.
    fn assign_keys(
        &self,
        target: &Target,
        objects: Option<&Objects>,
        manifest: &mut Manifest,
    ) -> Vec<BackupFile> {
        let previous = self.previous.iter().flat_map(|previous| &previous.files);
        let previous: BTreeMap<_, _> =
            previous.map(|file| ((&file.name, &file.sha256), file.relative_key())).collect();
        let mut missing = Vec::new();
        for file in &mut manifest.files {
            let (name, tag) = (&file.name, self.tag(file));
            let reused = previous.get(&(name, &file.sha256));
            let key = match (file.kind, reused) {
                (FileKind::Private, _) => format!("{}/{name}", manifest.id),
                (FileKind::Shared, Some(key)) => (*key).to_owned(),
                (FileKind::Shared, None) => format!("{SHARED_DIRECTORY}{tag:016x}-{name}"),
            };
            let is_uploaded = self.uploaded.contains(&key);
            let is_present = objects.map_or(reused.is_some() || is_uploaded, |objects| {
                objects.get(&key) == Some(&file.size)
            });
            file.key = target.full_key(&key);
            let is_corrupt = (self.corrupt.contains(&None) && !is_uploaded)
                || self.corrupt.contains(&Some(file.key.clone()));
            if file.kind == FileKind::Private || !is_present || is_corrupt {
                missing.push(file.clone());
            }
        }
        missing
    }

    fn tag(&self, file: &BackupFile) -> u64 {
        let digest = file.sha256.get(..16).and_then(|hex| u64::from_str_radix(hex, 16).ok());
        digest.unwrap_or_default() ^ self.number
    }

    pub(super) fn published(&mut self, manifest: &Manifest, scheduled_at: Option<Instant>) {
        self.scheduled_at = scheduled_at.or(self.scheduled_at);
        self.previous = Some(manifest.clone());
        self.uploaded.clear();
        self.corrupt.clear();
    }

    /// Whether the backup `id` is the latest, and `objects` has all of it.
    pub(super) fn is_intact(&self, id: BackupId, objects: &Objects) -> bool {
        let is_listed = |file: &BackupFile| objects.get(file.relative_key()) == Some(&file.size);
        let previous = self.previous.as_ref().filter(|previous| previous.id == id);
        self.corrupt.is_empty()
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
    args.handle.progress.send_modify(|progress| progress.bytes_done += bytes);
    args.events.emit(&Event::Backup(BackupEvent::Uploaded { target: target.name.as_str(), bytes }));
    Ok(())
}
