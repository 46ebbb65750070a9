//! Admin routes for backups.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::backup::{
    BackUpNow, BackupDiscardLine, BackupRun, BackupRunLine, BackupVerifyLine, DiscardBackups,
    GetBackup, ListBackups, MAX_KEEP_MS, TakeOverBackups, VerifyBackups,
};
use ankusa_actors::backup::{BackupError, BackupVerifications, Progress, RunReport};
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::backup::BackupId;
use serde_json::json;
use tokio::sync::watch;

use super::jobs::{self, JobSnapshot};
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::{Api, Control};
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(status).add(list)
}

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(now).add(take_over).add(discard).add(verify)
}

async fn status(api: Api, _: ApiRequest<GetBackup>) -> Handled<GetBackup> {
    Ok(Reply::json(api.admin.backup_status()))
}

async fn list(api: Api, _: ApiRequest<ListBackups>) -> Handled<ListBackups> {
    Ok(Reply::json(api.admin.enabled_backup()?.list().await))
}

async fn now(Control { api, .. }: Control, request: ApiRequest<BackUpNow>) -> Handled<BackUpNow> {
    let keep_ms = request.query.keep_ms;
    if keep_ms.is_some_and(|ms| !(1..=MAX_KEEP_MS).contains(&ms)) {
        return Err(ApiError::invalid("keep_ms"));
    }
    let backup = api.admin.enabled_backup()?.clone();

    let mut entry = Entry::new("backup.request", "backup");
    if keep_ms.is_some() {
        entry = entry.detail(json!({"keep_ms": keep_ms}));
    }

    let progress = backup.progress();
    let job = async move {
        match keep_ms {
            Some(keep_ms) => backup.run_and_keep(Duration::from_millis(keep_ms)).await,
            None => backup.run_now().await,
        }
    };
    Ok(jobs::stream(progress, audited(api, entry, job), panicked, run_line))
}

async fn take_over(
    Control { api, .. }: Control,
    _: ApiRequest<TakeOverBackups>,
) -> Handled<TakeOverBackups> {
    let backup = api.admin.enabled_backup()?.clone();
    let entry = Entry::new("backup.take_over", "backup");

    let progress = backup.progress();
    let job = audited(api, entry, async move { backup.take_over().await });
    Ok(jobs::stream(progress, job, panicked, run_line))
}

fn run_line(
    JobSnapshot { progress, output, end }: JobSnapshot<Progress, RunReport>,
) -> BackupRunLine {
    BackupRunLine { progress, run: output.map(BackupRun::from), end }
}

async fn discard(
    Control { api, .. }: Control,
    request: ApiRequest<DiscardBackups>,
) -> Handled<DiscardBackups> {
    let text = request.query.ids;
    let ids: Result<Vec<BackupId>, _> =
        if text == "all" { Ok(Vec::new()) } else { text.split(',').map(str::parse).collect() };
    let ids = ids.map_err(|_| ApiError::invalid("ids"))?;
    let backup = api.admin.enabled_backup()?.clone();

    let entry = Entry::new("backup.discard", "backup").detail(json!({"ids": text}));

    let progress = backup.progress();
    let job = audited(api, entry, async move { backup.discard(&ids).await });
    Ok(jobs::stream(progress, job, panicked, |JobSnapshot { progress, output, end }| {
        BackupDiscardLine { progress, discarded: output, end }
    }))
}

async fn verify(
    Control { api, .. }: Control,
    _: ApiRequest<VerifyBackups>,
) -> Handled<VerifyBackups> {
    let backup = api.admin.enabled_backup()?.clone();

    let (report, progress) = watch::channel(Progress::default());
    let job = async move { Ok(BackupVerifications::of(&backup.verify(&report).await)) };
    Ok(jobs::stream(progress, job, panicked, |JobSnapshot { progress, output, end }| {
        BackupVerifyLine { progress, results: output, end }
    }))
}

/// Runs a job that creates a backup, and records its result in the audit trail.
async fn audited<T>(
    api: Api,
    entry: Entry,
    job: impl Future<Output = Result<T, BackupError>>,
) -> Result<T, BackupError> {
    api.admin.audit.run_without_pending_row(entry, job).await
}

fn panicked() -> BackupError {
    BackupError::Interrupted("the job failed")
}
