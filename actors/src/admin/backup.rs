//! `GET /v1/backup`.

use serde_json::{Value, json};

use super::Admin;
use crate::backup::{RunReport, TargetReply};
use crate::health::BackupHealth;
use crate::model::units::millis;
use crate::store::delivered::ComparisonRecord;
use crate::store::new_store::NewStore;

/// The result of a run, as `POST /v1/backup/now` and the status show it.
pub fn describe_run(run: &RunReport) -> Value {
    json!({
        "id": run.id,
        "files": run.files,
        "bytes": run.bytes,
        "uploaded_bytes": run.uploaded_bytes,
        "took_ms": millis(run.took),
    })
}

impl Admin {
    /// The deliveries that were skipped since the store was compared with a newer backup; `None` if it was not.
    pub fn skipped_deliveries(&self) -> Option<u64> {
        Some(ComparisonRecord::read(&self.store).ok()??.skipped)
    }

    pub(super) fn new_store(&self) -> Option<Value> {
        NewStore::report(&self.store, self.clock.now_ms())
    }

    /// The member `backup` of `ctl status`; `None` if backups are disabled.
    pub(super) fn backup_summary(&self) -> Option<Value> {
        self.backup.settings()?;
        let all = self.backup_status();
        let shown = ["age_ms", "current", "advice", "diverged", "failures"];
        Some(shown.into_iter().map(|name| (name.to_owned(), all[name].clone())).collect())
    }

    /// The last backup, failures and verifications since the node started. It sends no request to the object store.
    pub fn backup_status(&self) -> Value {
        let backup = &self.backup;
        let BackupHealth { status, is_fresh, is_current, advice, diverged, .. } =
            BackupHealth::read(&self.health);

        let verified = status.verified.iter().map(|(target, (verified_at, result))| {
            let (id, error) = match TargetReply::of(result) {
                Some(TargetReply::Verified { id, .. }) => (Some(id), None),
                Some(TargetReply::Failed { message, .. }) => (None, Some(message)),
                None => (None, None),
            };
            let shown = json!({"ago_ms": millis(verified_at.elapsed()), "id": id, "error": error});
            (target.as_str().to_owned(), shown)
        });
        json!({
            "enabled": backup.settings().is_some(),
            "targets": backup.targets().iter().map(|target| target.name.as_str()).collect::<Vec<_>>(),
            "age_ms": backup.settings().map(|_| millis(status.age())),
            "fresh": is_fresh,
            "current": is_current,
            "advice": advice,
            "diverged": diverged,
            "running": status.is_running,
            "last": status.last.as_ref().map(describe_run),
            "failures": status.failures,
            "last_error": status.last_error(),
            "restore": self.restore_report(),
            "new_store": self.new_store(),
            "verified": Value::Object(verified.collect()),
        })
    }
}
