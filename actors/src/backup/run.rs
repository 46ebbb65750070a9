//! One backup run.
//!
//! 1. Check that the primary belongs to this store and this process.
//! 2. Take a checkpoint, and hash the files that have not been hashed before.
//! 3. For each target, primary first: upload the shared files that it lacks, the private files, the manifest and
//!    `LATEST`; then purge.
//!
//! The secondary is first contacted after the primary has its backup, so a secondary that is down cannot prevent it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::time::Instant;
use tracing::warn;

use super::actor::BackupArgs;
use super::inventory::{Inventory, Owner};
use super::sha256::{CHUNK_BYTES, Sha256};
use super::target::manifest_key;
use super::{BackupError, Progress, RunReport, Target, TargetName};
use crate::model::backup::{BackupFile, BackupId, FileKind, LATEST_KEY, Manifest};
use crate::model::ops::STORE_FORMAT;
use crate::ports::{BackupEvent, BlobBody, BlobSource, Checkpoint, Event};
use crate::spans;

/// Performs runs, and remembers what makes the next one cheaper. A run can be cancelled at any await.
pub(super) struct Uploader {
    args: BackupArgs,
    /// The SHA-256 of shared files by name and size. RocksDB does not reuse a live file's name while the node runs.
    digests: BTreeMap<(String, u64), String>,
    /// The digests of the shared keys written since each target's last manifest, so that a failed run is resumed.
    uploaded: BTreeMap<TargetName, BTreeMap<String, String>>,
    /// Full keys that must be uploaded again. `None` stands for every key of the target.
    pub(super) corrupt: BTreeSet<(TargetName, Option<String>)>,
}

impl Uploader {
    pub(super) fn new(args: BackupArgs) -> Self {
        Self { args, digests: BTreeMap::new(), uploaded: BTreeMap::new(), corrupt: BTreeSet::new() }
    }

    pub(super) async fn run(&mut self) -> Result<RunReport, BackupError> {
        spans::run(spans::backup(), self.back_up()).await
    }

    async fn back_up(&mut self) -> Result<RunReport, BackupError> {
        let BackupArgs { source, entropy, clock, handle, archive_node, writer, .. } =
            self.args.clone();
        let Some(primary) = handle.targets().first() else {
            return Err(BackupError::Interrupted("backups are disabled"));
        };
        handle.progress.send_replace(Progress::default());
        let store_id = source.store_id(&*entropy).await?;
        let inventory = self.inventory(primary, &store_id).await?;
        let (taken_at, created_at_ms) = (Instant::now(), clock.now_ms());
        let intake_offset = source.intake_offset()?;
        let (checkpoint, next_seq) = source.take().await?;
        let mut manifest = Manifest {
            id: BackupId::after(inventory.latest, created_at_ms, entropy.bits()),
            created_at_ms,
            store_id: Some(store_id.clone()),
            writer: Some(writer),
            format_version: Some(STORE_FORMAT),
            intake_offset,
            next_seq: Some(next_seq),
            archive_node,
            files: Vec::new(),
        };
        let checkpoint_bytes = checkpoint.values().map(|file| file.bytes()).sum();
        let upload = async {
            manifest.files = self.describe(primary, &checkpoint).await?;
            let mut bytes = self.publish(primary, inventory, &manifest, &checkpoint).await?;
            for target in handle.targets().iter().skip(1) {
                let published = async {
                    let inventory = self.inventory(target, &store_id).await?;
                    self.publish(target, inventory, &manifest, &checkpoint).await
                };
                bytes += published.await.map_err(|it| BackupError::Secondary(it.into()))?;
            }
            Ok(bytes)
        };
        let uploaded_bytes = tokio::select! {
            biased;
            uploaded = upload => uploaded,
            () = source.must_release(checkpoint_bytes) => Err(BackupError::Interrupted(
                "the store's disk is nearly full, so the checkpoint was released",
            )),
        }?;
        let (id, files, bytes) = (manifest.id, manifest.files.len(), manifest.bytes());
        spans::describe(|span| {
            span.text("ankusa.backup.id", id);
            span.count("ankusa.bytes", uploaded_bytes);
        });
        Ok(RunReport { id, files, bytes, uploaded_bytes, taken_at, took: taken_at.elapsed() })
    }

    async fn inventory(&self, target: &Target, store_id: &str) -> Result<Inventory, BackupError> {
        let has_published = self.args.handle.status().published.contains(&target.name);
        Inventory::read(target, &Owner { store_id, writer: &self.args.writer, has_published }).await
    }

    /// Lists the files of a checkpoint in manifest order, without their keys.
    async fn describe(
        &mut self,
        target: &Target,
        checkpoint: &Checkpoint,
    ) -> Result<Vec<BackupFile>, BackupError> {
        self.digests.retain(|(name, _), _| checkpoint.contains_key(name));
        let mut files = Vec::new();
        for (name, source) in checkpoint {
            let unknown = || BackupError::CheckpointIncomplete(format!("unknown file {name:?}"));
            let (kind, size) = (FileKind::of(name).ok_or_else(unknown)?, source.bytes());
            let sha256 = match self.digests.get(&(name.clone(), size)) {
                Some(known) => known.clone(),
                None => hash(target, &**source).await?,
            };
            if kind == FileKind::Shared {
                self.digests.insert((name.clone(), size), sha256.clone());
            }
            files.push(BackupFile { kind, name: name.clone(), key: String::new(), sha256, size });
        }
        files.sort_by_key(|file| file.kind);
        Ok(files)
    }

    /// Step 3 for one target. Returns the bytes uploaded.
    async fn publish(
        &mut self,
        target: &Target,
        inventory: Inventory,
        manifest: &Manifest,
        checkpoint: &Checkpoint,
    ) -> Result<u64, BackupError> {
        let (mut manifest, id) = (manifest.clone(), manifest.id);
        let missing = self.assign_keys(target, &inventory, &mut manifest);
        let object = manifest.encode(&target.keys);
        // A manifest that a restore would reject is never published.
        let decoded = Manifest::decode(&object, Some(id));
        decoded.map_err(|why| BackupError::CheckpointIncomplete(why.to_string()))?;

        let bytes = missing.iter().map(|file| file.size).sum::<u64>() + object.len() as u64;
        self.args.handle.progress.send_modify(|progress| progress.bytes_total += bytes);
        let mut remaining = bytes;
        for (file, source) in missing.iter().filter_map(|it| Some((it, checkpoint.get(&it.name)?)))
        {
            self.args.source.check_space(target.name, remaining).await?;
            remaining -= file.size;
            self.put(target, file.relative_key(), BlobBody::of_source(Arc::clone(source))).await?;
            if file.kind == FileKind::Shared {
                let uploaded = self.uploaded.entry(target.name).or_default();
                uploaded.insert(file.relative_key().to_owned(), file.sha256.clone());
                self.corrupt.remove(&(target.name, Some(file.key.clone())));
            }
        }
        // The upload may have taken long, and another node that has published since may also have purged these files. The
        // write of a cancelled run of this process can land late, and is harmless.
        if let Some(latest) = target.latest().await?.filter(|now| Some(*now) != inventory.latest)
            && target.manifest(latest).await?.manifest.writer != manifest.writer
        {
            return Err(BackupError::PrefixShared { root: target.root.clone(), latest });
        }
        self.put(target, &manifest_key(id), object.into()).await?;
        target.put(LATEST_KEY, id.to_string().into_bytes().into()).await?;
        self.args.handle.status.send_modify(|status| status.published.extend([target.name]));
        self.uploaded.remove(&target.name);
        self.corrupt.retain(|(name, _)| *name != target.name);

        if let Err(error) = inventory.purge(target, &manifest, self.args.settings.keep).await {
            let target = target.name.as_str();
            warn!(%error, target, "cannot purge old backups; the next backup tries again");
            self.args.events.emit(&Event::Backup(BackupEvent::PurgeFailed { target }));
        }
        Ok(bytes)
    }

    /// Sets the key of each file in this target, and returns the files to upload.
    fn assign_keys(
        &mut self,
        target: &Target,
        inventory: &Inventory,
        manifest: &mut Manifest,
    ) -> Vec<BackupFile> {
        let (uploaded, mut missing) = (self.uploaded.entry(target.name).or_default(), Vec::new());
        for file in &mut manifest.files {
            let (key, is_present) = match file.kind {
                FileKind::Shared => {
                    inventory.place((&file.name, file.size, &file.sha256), uploaded)
                }
                FileKind::Private => (format!("{}/{}", manifest.id, file.name), false),
            };
            file.key = target.full_key(&key);
            let is_suspect =
                self.corrupt.contains(&(target.name, None)) && !uploaded.contains_key(&key);
            if !is_present
                || is_suspect
                || self.corrupt.contains(&(target.name, Some(file.key.clone())))
            {
                missing.push(file.clone());
            }
        }
        missing
    }

    async fn put(&self, target: &Target, key: &str, body: BlobBody) -> Result<(), BackupError> {
        let bytes = body.bytes();
        target.put(key, body).await?;
        self.args.handle.progress.send_modify(|progress| progress.bytes_done += bytes);
        let uploaded = BackupEvent::Uploaded { target: target.name.as_str(), bytes };
        self.args.events.emit(&Event::Backup(uploaded));
        Ok(())
    }
}

async fn hash(target: &Target, source: &dyn BlobSource) -> Result<String, BackupError> {
    let (mut sha256, mut offset) = (Sha256::new(), 0);
    while offset < source.bytes() {
        let end = source.bytes().min(offset + CHUNK_BYTES);
        let chunk = source.read(offset..end).await;
        let chunk = chunk.map_err(|error| BackupError::Checkpoint(error.to_string()))?;
        (sha256, offset) = (sha256.update(&*target.cpu, chunk).await?, end);
    }
    Ok(sha256.hex())
}
