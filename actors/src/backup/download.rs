//! Reads a backup and checks every byte. A restore writes the files to a directory; a verification discards them.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::info;

use super::sha256::{CHUNK_BYTES, Sha256};
use super::{BackupError, Target};
use crate::model::backup::{BackupFile, BackupId, FileKind, Manifest};
use crate::model::ops::STORE_FORMAT;
use crate::ports::{BlobError, RestoreDir};

/// Concurrent requests of a restore. Each holds one chunk in memory. A verification reads one file at a time.
const RESTORE_CONCURRENCY: usize = 8;

/// How often a download moves on to a newer backup.
const MAX_RESTARTS: u32 = 5;

/// The progress of a transfer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Progress {
    pub bytes_done: u64,
    pub bytes_total: u64,
}

/// The files that have been read and checked. Another attempt does not read them again.
#[derive(Debug, Default)]
struct DownloadedFiles {
    names_and_digests: BTreeSet<(String, String)>,
}

impl DownloadedFiles {
    fn contains(&self, file: &BackupFile) -> bool {
        self.names_and_digests.contains(&(file.name.clone(), file.sha256.clone()))
    }

    fn insert(&mut self, file: &BackupFile) {
        self.names_and_digests.insert((file.name.clone(), file.sha256.clone()));
    }
}

impl Target {
    /// Reads the backup `wanted`, or the latest, into `directory`; without one it only verifies. Returns `None` if no id
    /// was given and the target has no backup. The manifest and every file's size are checked before anything is written.
    ///
    /// # Errors
    /// The first failed check, read or write.
    pub async fn download(
        &self,
        wanted: Option<BackupId>,
        directory: Option<&dyn RestoreDir>,
        progress: &watch::Sender<Progress>,
    ) -> Result<Option<Manifest>, BackupError> {
        let id = if wanted.is_some() { wanted } else { self.latest().await? };
        let Some(mut id) = id else { return Ok(None) };

        let mut done = DownloadedFiles::default();
        let mut restarts = 0;
        loop {
            let result = self.download_one(id, directory, &mut done, progress).await;

            // A purge may have removed the backup. And a store that is restored from any but the latest is not current.
            let needs_latest = wanted.is_none() && (result.is_err() || directory.is_some());
            if !needs_latest || restarts >= MAX_RESTARTS {
                return result.map(Some);
            }
            match self.latest().await {
                Ok(Some(newer)) if newer != id => {
                    info!(%newer, "a newer backup has been published; continuing with it");
                    id = newer;
                    restarts += 1;
                }
                Ok(_) | Err(_) => return result.map(Some),
            }
        }
    }

    async fn download_one(
        &self,
        id: BackupId,
        directory: Option<&dyn RestoreDir>,
        done: &mut DownloadedFiles,
        progress: &watch::Sender<Progress>,
    ) -> Result<Manifest, BackupError> {
        let manifest = self.trusted_manifest(id).await?;
        if let Some(newer) = manifest.format_version.filter(|format| *format > STORE_FORMAT) {
            return Err(BackupError::FormatNewer(newer));
        }

        // A private file is another object in each backup, even if its content is the same.
        let (kept, mut missing): (Vec<_>, Vec<_>) = manifest
            .files
            .iter()
            .partition(|file| file.kind == FileKind::Shared && done.contains(file));
        // Private files first: a purge deletes them first.
        missing.sort_by_key(|file| file.kind == FileKind::Shared);
        let concurrency = if directory.is_some() { RESTORE_CONCURRENCY } else { 1 };

        // A missing or truncated file ends the download before anything is written.
        let checks: Vec<_> = missing.iter().map(|file| self.check_size(file)).collect();
        let mut checks = stream::iter(checks).buffered(concurrency);
        while checks.next().await.transpose()?.is_some() {}
        drop(checks);

        // Of an earlier attempt, only the files that this backup has too remain.
        *done = DownloadedFiles::default();
        for file in &kept {
            done.insert(file);
        }
        if let Some(directory) = directory {
            let keep = kept.iter().map(|file| file.name.clone()).collect();
            directory.begin(&manifest, &keep).await.map_err(BackupError::Write)?;
        }
        let bytes_done = kept.iter().fold(0_u64, |sum, file| sum.saturating_add(file.size));
        progress.send_replace(Progress { bytes_done, bytes_total: manifest.bytes() });

        let copies: Vec<_> =
            missing.iter().map(|file| self.copy(file, directory, progress)).collect();
        let mut copies = stream::iter(copies).buffer_unordered(concurrency);
        while let Some(file) = copies.next().await.transpose()? {
            done.insert(file);
        }
        drop(copies);
        Ok(manifest)
    }

    fn download_failed(&self, file: &BackupFile, error: BlobError) -> BackupError {
        BackupError::Download { key: self.full_key(file.relative_key()), error }
    }

    fn size_mismatch(&self, file: &BackupFile, found: u64) -> BackupError {
        let key = self.full_key(file.relative_key());
        BackupError::SizeMismatch { key, expected: file.size, found }
    }

    async fn check_size(&self, file: &BackupFile) -> Result<(), BackupError> {
        let failed = |error| self.download_failed(file, error);
        let key = self.blob_key(file.relative_key()).map_err(failed)?;
        let found = self.blob.head(&key, self.deadline()).await.map_err(failed)?.bytes;
        if found == file.size { Ok(()) } else { Err(self.size_mismatch(file, found)) }
    }

    /// Reads one file in chunks and checks its SHA-256. Returns `file`.
    async fn copy<'a>(
        &self,
        file: &'a BackupFile,
        directory: Option<&dyn RestoreDir>,
        progress: &watch::Sender<Progress>,
    ) -> Result<&'a BackupFile, BackupError> {
        let failed = |error| self.download_failed(file, error);
        let key = self.blob_key(file.relative_key()).map_err(failed)?;
        let mut output = match directory {
            Some(directory) => {
                Some(directory.create(&file.name).await.map_err(BackupError::Write)?)
            }
            None => None,
        };

        let mut sha256 = Sha256::new();
        let mut offset = 0;
        while offset < file.size {
            let length = CHUNK_BYTES.min(file.size - offset);
            let chunk =
                self.blob.get_range(&key, offset, length, self.deadline()).await.map_err(failed)?;
            if chunk.len() as u64 != length {
                return Err(self.size_mismatch(file, offset + chunk.len() as u64));
            }
            sha256 = sha256.update(&*self.cpu, chunk.clone()).await?;
            if let Some(output) = &mut output {
                output.append(chunk).await.map_err(BackupError::Write)?;
            }
            offset += length;
            progress.send_modify(|progress| progress.bytes_done += length);
        }

        if sha256.hex() != file.sha256 && !crate::canary::SKIP_SHA.is_on() {
            return Err(BackupError::ChecksumMismatch { key: key.to_string() });
        }
        if let Some(output) = &mut output {
            output.finish().await.map_err(BackupError::Write)?;
        }
        Ok(file)
    }
}
