//! Why a backup, a verification or a restore failed.

use crate::last_error::LastError;
use crate::model::backup::{BackupId, ManifestError};
use crate::model::ops::STORE_FORMAT;
use crate::ports::{BlobAdvice, BlobError, KvError};

/// Each message starts with a stable code.
#[derive(Clone, Debug, thiserror::Error)]
pub enum BackupError {
    #[error("backup_unreachable: {key}: {error}")]
    Unreachable { key: String, error: BlobError },
    #[error("no_backup: the object store has no {key}")]
    NoBackup { key: String },
    #[error(
        "backups_missing: the object store has no backup in {root}, although this node has written one there; check \
         the store, and run `ankusa ctl backup now`"
    )]
    Missing { root: String },
    #[error(
        "backup_failing: the object store has no backup in {root}, and the last backup failed: {error}"
    )]
    Failing { root: String, error: String },
    #[error("manifest_invalid: {why} ({key})")]
    ManifestInvalid { key: String, why: ManifestError },
    #[error(
        "store_format_newer: the backup has store format {0} and this release supports {STORE_FORMAT}; \
         use the release that wrote it"
    )]
    FormatNewer(u64),
    #[error("download_failed: {key}: {error}")]
    Download { key: String, error: BlobError },
    #[error("size_mismatch: {key} has {found} bytes, and the manifest lists {expected}")]
    SizeMismatch { key: String, expected: u64, found: u64 },
    #[error("checksum_mismatch: {key} is corrupt: its SHA-256 differs from the manifest's")]
    ChecksumMismatch { key: String },
    #[error("write_failed: {}", .0.detail)]
    Write(KvError),
    #[error("upload_failed: {key}: {error}")]
    Upload { key: String, error: BlobError },
    #[error(
        "foreign_backup: backup refused: {root} already holds backups of store {theirs}, and this is store \
         {ours}; give each node its own storage.key_prefix. If both are stores of one node, `ankusa drain` the one that \
         it no longer uses, and run `ankusa ctl backup take-over` on the other"
    )]
    Foreign { root: String, theirs: String, ours: String },
    #[error(
        "prefix_shared: this store is not current, so it takes no backup: another copy of it has taken over {root}, \
         where the latest backup is {latest}. To continue with this store, run `ankusa ctl backup take-over`. To \
         continue with the other, stop this node and run `ankusa drain`, which delivers the hooks on this volume"
    )]
    PrefixShared { root: String, latest: BackupId },
    #[error(
        "{0}; backup refused because the latest backup's owner is unknown. If the prefix is this node's, run \
         `ankusa ctl backup take-over`"
    )]
    OwnerUnknown(Box<Self>),
    #[error("checkpoint_failed: {0}")]
    Checkpoint(String),
    #[error(
        "no_space: the backup needs {bytes} more bytes on the store's volume, which would leave too little for \
         hooks; free some space, or move backups to another volume or a bucket"
    )]
    NoSpace { bytes: u64 },
    #[error("checkpoint_incomplete: {0}")]
    CheckpointIncomplete(String),
    #[error("interrupted: {0}")]
    Interrupted(&'static str),
    #[error("secondary: {0}")]
    Secondary(Box<Self>),
}

impl BackupError {
    pub fn code(&self) -> String {
        self.to_string().split(':').next().unwrap_or_default().to_owned()
    }

    pub(super) fn to_last_error(&self) -> LastError {
        LastError::new(self, self.bucket_error())
    }

    fn bucket_error(&self) -> Option<&BlobError> {
        if let Self::OwnerUnknown(cause) | Self::Secondary(cause) = self {
            return cause.bucket_error();
        }
        let (Self::Unreachable { error, .. }
        | Self::Download { error, .. }
        | Self::Upload { error, .. }) = self
        else {
            return None;
        };
        Some(error)
    }

    /// Whether a read ended without showing the state of the backup.
    pub(crate) const fn is_outage(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Download { .. } | Self::Interrupted(_))
            && !self.is_damage()
    }

    /// Whether a read fails until an operator acts.
    pub(super) fn is_rejection(&self) -> bool {
        let (Self::Unreachable { error, .. } | Self::Download { error, .. }) = self else {
            return false;
        };
        matches!(error.advice(), BlobAdvice::Operator)
    }

    /// Whether an object of the backup is missing or corrupt. A wrong signing key has the same effect.
    pub(crate) const fn is_damage(&self) -> bool {
        if let Self::ManifestInvalid { why, .. } = self {
            return !matches!(why, ManifestError::UnsupportedVersion(_));
        }
        matches!(
            self,
            Self::SizeMismatch { .. }
                | Self::ChecksumMismatch { .. }
                | Self::Download { error: BlobError::NotFound | BlobError::Integrity(_), .. }
                | Self::Unreachable { error: BlobError::Integrity(_), .. }
        )
    }

    /// The key of a file that is missing in the target or differs from its manifest, if that is the error.
    pub fn bad_key(&self) -> Option<&str> {
        if let Self::SizeMismatch { key, .. }
        | Self::ChecksumMismatch { key }
        | Self::Download { key, error: BlobError::NotFound } = self
        {
            return Some(key);
        }
        None
    }
}

impl From<KvError> for BackupError {
    fn from(error: KvError) -> Self {
        Self::Checkpoint(error.to_string())
    }
}
