//! Checks and hashes the files of a checkpoint, and keeps corrupt ones out of a backup.
//!
//! A SHA-256 only proves that a backup has what the disk had. Each file is therefore first checked against its own
//! checksums: when this process first sees it, and again before a later upload.

use std::collections::{BTreeMap, BTreeSet};

use super::BackupError;
use super::sha256::{CHUNK_BYTES, Sha256};
use crate::model::backup::{BackupFile, FileKind, Manifest};
use crate::ports::{BlobSource, Checkpoint, Cpu};

#[derive(Default)]
pub(super) struct Files {
    /// The SHA-256 of intact shared files by name and size. RocksDB does not reuse a live file's name while the node runs.
    digests: BTreeMap<(String, u64), String>,
    /// The files that the current run has checked, and those of them that are corrupt.
    checked: BTreeSet<String>,
    pub(super) corrupt: BTreeSet<String>,
    /// The files that pass their own check, but differ from an earlier backup's.
    changed: BTreeSet<String>,
}

pub(super) fn corrupt_file(name: &str) -> BackupError {
    BackupError::Checkpoint(format!("the store's file {name} is corrupt"))
}

impl Files {
    /// Lists the files in manifest order, without their keys. A corrupt file that cannot be read has an empty digest.
    pub(super) async fn describe(
        &mut self,
        cpu: &dyn Cpu,
        checkpoint: &Checkpoint,
    ) -> Result<Vec<BackupFile>, BackupError> {
        self.digests.retain(|(name, _), _| checkpoint.contains_key(name));
        self.changed.retain(|name| checkpoint.contains_key(name));
        (self.checked, self.corrupt) = (BTreeSet::new(), self.changed.clone());
        let mut files = Vec::new();
        for (name, source) in checkpoint {
            let unknown = || BackupError::CheckpointIncomplete(format!("unknown file {name:?}"));
            let (kind, size) = (FileKind::of(name).ok_or_else(unknown)?, source.bytes());
            let sha256 = match self.digests.get(&(name.clone(), size)).cloned() {
                Some(known) => known,
                None if self.check(name, &**source).await? => hash(cpu, &**source).await?,
                // No backup would open without it.
                None if kind == FileKind::Private => return Err(corrupt_file(name)),
                None => hash(cpu, &**source).await.unwrap_or_default(),
            };
            if kind == FileKind::Shared && !self.corrupt.contains(name) {
                self.digests.insert((name.clone(), size), sha256.clone());
            }
            files.push(BackupFile { kind, name: name.clone(), key: String::new(), sha256, size });
        }
        files.sort_by_key(|file| file.kind);
        Ok(files)
    }

    /// Marks the blob files as corrupt that have changed since `earlier`, because their headers have no checksum.
    pub(super) fn compare(&mut self, earlier: &Manifest, now: &Manifest) {
        let earlier: BTreeMap<_, _> =
            earlier.files.iter().map(|it| ((&it.name, it.size), &it.sha256)).collect();
        let is_same =
            |file: &BackupFile| earlier.get(&(&file.name, file.size)).map(|it| **it == file.sha256);
        let named = |suffix| now.files.iter().filter(move |file| file.name.ends_with(suffix));
        // A salvaged store issues the same names again. A table has its database's random id, so it shares none.
        if named(".sst").any(|file| is_same(file) == Some(true)) {
            for file in named(".blob").filter(|file| is_same(file) == Some(false)) {
                if self.corrupt.insert(file.name.clone()) {
                    self.changed.insert(file.name.clone());
                }
            }
        }
    }

    /// Fails if a file has become corrupt since an earlier run hashed it. The next run then treats it as corrupt.
    pub(super) async fn check_again(
        &mut self,
        name: &str,
        source: &dyn BlobSource,
    ) -> Result<(), BackupError> {
        if self.checked.contains(name) || self.check(name, source).await? {
            return Ok(());
        }
        self.digests.remove(&(name.to_owned(), source.bytes()));
        Err(corrupt_file(name))
    }

    async fn check(&mut self, name: &str, source: &dyn BlobSource) -> Result<bool, BackupError> {
        let is_intact =
            source.is_intact().await.map_err(|error| BackupError::Checkpoint(error.to_string()))?;
        self.checked.insert(name.to_owned());
        let is_intact = is_intact || crate::canary::PUBLISHES_CORRUPT.is_on();
        self.corrupt.extend((!is_intact).then(|| name.to_owned()));
        Ok(is_intact)
    }
}

async fn hash(cpu: &dyn Cpu, source: &dyn BlobSource) -> Result<String, BackupError> {
    let (mut sha256, mut offset) = (Sha256::new(), 0);
    while offset < source.bytes() {
        let end = source.bytes().min(offset + CHUNK_BYTES);
        let chunk = source.read(offset..end).await;
        let chunk = chunk.map_err(|error| BackupError::Checkpoint(error.to_string()))?;
        (sha256, offset) = (sha256.update(cpu, chunk).await?, end);
    }
    Ok(sha256.hex())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::backup::BackupId;

    fn manifest(table: &str, blob: &str) -> Manifest {
        let file = |(name, sha256): (&str, &str)| {
            let (name, sha256) = (name.to_owned(), sha256.to_owned());
            BackupFile { kind: FileKind::Shared, name, key: String::new(), sha256, size: 1 }
        };
        Manifest {
            id: BackupId::after(None, 0, 0),
            created_at_ms: 0,
            store_id: None,
            writer: None,
            format_version: None,
            intake_offset: None,
            next_seq: None,
            archive_node: None,
            files: [("1.sst", table), ("2.blob", blob)].map(file).into(),
        }
    }

    #[test]
    fn a_changed_blob_file_is_corrupt_unless_the_database_is_another() {
        for (table, blob, is_corrupt) in [("a", "b", false), ("a", "x", true), ("x", "x", false)] {
            let mut files = Files::default();
            files.compare(&manifest("a", "b"), &manifest(table, blob));
            assert_eq!(files.corrupt.contains("2.blob"), is_corrupt);
        }
    }
}
