//! `GET /v1/archive`, and the role checks of the archive's jobs.

use super::Admin;
use crate::api::ApiError;
use crate::api::archive::{ArchiveStatus, LastSegment};
use crate::archive::{Archive, ArchiveTrim};
use crate::model::counters::Field;
use crate::model::units::millis;

impl Admin {
    /// The archive, for reading.
    ///
    /// # Errors
    /// `role_not_enabled` on a node without an object store.
    pub fn archive(&self) -> Result<&Archive, ApiError> {
        self.archive.archive().ok_or(ApiError::role_not_enabled("storage"))
    }

    /// The archive, for a job that needs the Compactor.
    ///
    /// # Errors
    /// `role_not_enabled` without the role `storage`.
    pub fn writable_archive(&self) -> Result<&Archive, ApiError> {
        if !self.settings.roles.storage {
            return Err(ApiError::role_not_enabled("storage"));
        }
        self.archive()
    }

    /// Age of the oldest hook that waits to be archived, in milliseconds.
    pub(crate) fn oldest_unarchived_age_ms(&self) -> Option<u64> {
        let received_at_ms = self.archive.status().oldest_unarchived_ms?;
        Some(self.clock.now_ms().saturating_sub(received_at_ms))
    }

    /// The hooks that the archive has deleted for disk space. `None` if there are none, or while the store is closed.
    pub(super) fn archive_trim(&self) -> Option<ArchiveTrim> {
        self.archive().ok()?.trim_report().ok().flatten()
    }

    /// The backlog, the last segment and the last error. It sends no request to the object store.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn archive_status(&self) -> Result<ArchiveStatus, ApiError> {
        let status = self.archive.status();
        let config = self.archive().ok().map(Archive::config);
        let last_segment = status.last_segment.map(|(row, at)| LastSegment {
            key: row.key,
            hooks: row.count,
            bytes: row.bytes,
            ago_ms: millis(at.elapsed()),
        });

        Ok(ArchiveStatus {
            enabled: self.writable_archive().is_ok(),
            node: config.map(|config| config.node.clone()),
            key_prefix: config.map(|config| config.key_prefix.clone()),
            pending: self.counter(Field::ArchivePending)?,
            oldest_unarchived_age_ms: self.oldest_unarchived_age_ms(),
            last_segment,
            failures: status.failures,
            last_error: status.last_error,
            trimmed: self.archive_trim(),
        })
    }
}
