//! `GET /v1/backup`, and its parts in the node's status.

use super::Admin;
use crate::api::ApiError;
use crate::api::backup::{BackupOverview, BackupRun, BackupSummary, LastVerification};
use crate::backup::{BackupHandle, TargetReply};
use crate::health::BackupHealth;
use crate::model::units::millis;
use crate::store::delivered::ComparisonRecord;
use crate::store::new_store::NewStore;
use crate::store::{NewStoreReport, RestoreReport};

impl Admin {
    /// The backups, for an operation that uses their object stores.
    ///
    /// # Errors
    /// `backup_disabled`.
    pub fn enabled_backup(&self) -> Result<&BackupHandle, ApiError> {
        if self.backup.settings().is_none() {
            return Err(ApiError::BackupDisabled { message: "backup.enabled is false".to_owned() });
        }
        Ok(&self.backup)
    }

    /// The deliveries that were skipped since the store was compared with a newer backup; `None` if it was not.
    pub fn skipped_deliveries(&self) -> Option<u64> {
        Some(ComparisonRecord::read(&self.store).ok()??.skipped)
    }

    /// The report of the store's last restore. `None` if it was never restored and its intake log has no gap, or while it is
    /// closed.
    pub fn restore_report(&self) -> Option<RestoreReport> {
        crate::restore::report(&self.store).ok().flatten()
    }

    pub(super) fn new_store(&self) -> Option<NewStoreReport> {
        NewStore::report(&self.store, self.clock.now_ms())
    }

    /// The member `backup` of the node's status; `None` if backups are disabled.
    pub(super) fn backup_summary(&self) -> Option<BackupSummary> {
        self.backup.settings()?;
        let BackupHealth { status, is_current, advice, diverged, .. } =
            BackupHealth::read(&self.health);
        Some(BackupSummary {
            age_ms: millis(status.age()),
            current: is_current,
            advice,
            diverged,
            failures: status.failures,
        })
    }

    /// The last backup, failures and verifications since the node started. It sends no request to the object store.
    pub fn backup_status(&self) -> BackupOverview {
        let backup = &self.backup;
        let BackupHealth { status, is_fresh, is_current, advice, diverged, .. } =
            BackupHealth::read(&self.health);

        let verified = status.verified.iter().map(|(target, (verified_at, reply))| {
            let reply = reply.as_ref();
            let last = LastVerification {
                ago_ms: millis(verified_at.elapsed()),
                id: reply.and_then(TargetReply::verified).map(|backup| backup.id),
                error: reply.and_then(TargetReply::failure).map(|failure| failure.message.clone()),
            };
            (target.as_str(), last)
        });

        BackupOverview {
            enabled: backup.settings().is_some(),
            targets: backup.targets().iter().map(|target| target.name).collect(),
            age_ms: backup.settings().map(|_| millis(status.age())),
            fresh: is_fresh,
            current: is_current,
            advice,
            diverged,
            running: status.is_running,
            last: status.last.map(BackupRun::from),
            failures: status.failures,
            last_error: status.last_error().map(str::to_owned),
            restore: self.restore_report(),
            new_store: self.new_store(),
            verified: verified.collect(),
        }
    }
}
