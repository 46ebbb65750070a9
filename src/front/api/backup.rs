//! Admin routes for backups.

use std::time::Duration;

use ankusa_actors::admin::describe_run;
use ankusa_actors::backup::{BackupError, BackupHandle, list_backups, verification_report};
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::backup::BackupId;
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::caller::acting;
use super::jobs;
use super::query::{Fields, InvalidFilter};
use super::queue::Answer;
use super::refusal::Refusal;
use super::router::{Api, Control};
use super::table::{GET, POST, Table};
use crate::config::sections::backup::MAX_KEEP_MS;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/backup", status, "backup:read", &[200, 400]).row(
        GET,
        "/v1/backup/list",
        list,
        "backup:read",
        &[200, 400, 409],
    )
}

/// Routes that transfer entire backups. They are served on the control socket only.
pub(super) fn control_routes() -> Table<Control> {
    Table::new()
        .local_row(POST, "/v1/backup/now", acting(now), &[200, 400, 409])
        .local_row(POST, "/v1/backup/take-over", acting(take_over), &[200, 400, 409])
        .local_row(POST, "/v1/backup/discard", acting(discard), &[200, 400, 409])
        .local_row(POST, "/v1/backup/verify", verify, &[200, 400, 409])
}

async fn status(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.backup_status()))
}

/// Returns the handle of the backups, unless they are disabled.
fn enabled(api: &Api) -> Result<BackupHandle, Refusal> {
    let backup = api.admin.backup.clone();
    if backup.settings().is_none() {
        let body = json!({"error": "backup_disabled", "message": "backup.enabled is false"});
        return Err(Refusal::new(StatusCode::CONFLICT, &body));
    }
    Ok(backup)
}

async fn now(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let parse = |text: &str| text.parse().ok().filter(|ms| (1..=MAX_KEEP_MS).contains(ms));
    let keep_ms = Fields::read(query.as_deref(), &["keep_ms"])?.parsed("keep_ms", parse)?;
    let backup = enabled(&control.api)?;

    // The audit row is not a pending one: the backup would contain it, and a restore would report it as interrupted.
    let mut entry = Entry::new("backup.request", "backup");
    if keep_ms.is_some() {
        entry = entry.detail(json!({"keep_ms": keep_ms}));
    }
    control.api.admin.audit.record(entry).await;

    let progress = backup.progress();
    let job = async move {
        let run = match keep_ms {
            Some(keep_ms) => backup.run_and_keep(Duration::from_millis(keep_ms)).await,
            None => backup.run_now().await,
        };
        match run {
            Ok(run) => done(describe_run(&run)),
            Err(error) => error.to_json(),
        }
    };
    Ok(jobs::stream(progress, job, panicked))
}

async fn take_over(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    let backup = enabled(&control.api)?;

    // Not pending, like `backup.request`.
    control.api.admin.audit.record(Entry::new("backup.take_over", "backup")).await;

    let progress = backup.progress();
    let job = async move {
        match backup.take_over().await {
            Ok(run) => done(describe_run(&run)),
            Err(error) => error.to_json(),
        }
    };
    Ok(jobs::stream(progress, job, panicked))
}

/// `ids` is `all`, or backup ids with commas between them.
async fn discard(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let parse = |text: &str| match text {
        "all" => Some(Vec::new()),
        ids => ids.split(',').map(|id| id.parse().ok()).collect::<Option<Vec<BackupId>>>(),
    };
    let fields = Fields::read(query.as_deref(), &["ids"])?;
    let ids = fields.text("ids").and_then(parse).ok_or_else(|| InvalidFilter::of("ids"))?;
    let backup = enabled(&control.api)?;

    let entry = Entry::new("backup.discard", "backup").detail(json!({"ids": fields.text("ids")}));
    control.api.admin.audit.record(entry).await;

    let progress = backup.progress();
    let job = async move {
        match backup.discard(&ids).await {
            Ok(rows) => done(json!({"discarded": rows})),
            Err(error) => error.to_json(),
        }
    };
    Ok(jobs::stream(progress, job, panicked))
}

async fn list(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Json<Value>, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(list_backups(enabled(&api)?.targets()).await))
}

async fn verify(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    let backup = enabled(&control.api)?;

    let progress = watch::Sender::default();
    let report = progress.subscribe();
    let job = async move { done(verification_report(&backup.verify(&progress).await)) };
    Ok(jobs::stream(report, job, panicked))
}

/// Marks the last line of a job that has succeeded.
fn done(mut report: Value) -> Value {
    report["done"] = json!(true);
    report
}

fn panicked() -> Value {
    BackupError::Interrupted("the job failed").to_json()
}
