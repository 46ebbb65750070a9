//! Admin routes for the archive.

use ankusa_actors::api::ApiError;
use ankusa_actors::archive::{ArchiveError, NodeFilter, Prune};
use ankusa_actors::health::Probe;
use ankusa_actors::model::archive::{Day, node_name};
use ankusa_actors::model::audit::Entry;
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::caller::acting;
use super::jobs;
use super::query::{Fields, InvalidFilter};
use super::queue::Answer;
use super::refusal::Refusal;
use super::router::{Api, Control, failed};
use super::table::{GET, POST, Table};
use crate::blob::advice::what_to_do;

pub(super) fn routes() -> Table<Api> {
    Table::new().row(GET, "/v1/archive", status, "archive:read", &[200, 400, 503])
}

/// Routes for jobs that can read or write the entire archive. They are served on the control socket only.
pub(super) fn control_routes() -> Table<Control> {
    Table::new()
        .local_row(POST, "/v1/archive/flush", acting(flush), &[200, 400, 409])
        .local_row(POST, "/v1/archive/prune", acting(prune), &[200, 400, 409])
        .local_row(POST, "/v1/archive/reconcile", acting(reconcile), &[200, 400, 409])
        .local_row(POST, "/v1/archive/verify", verify, &[200, 400, 409])
}

async fn status(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.archive_status().map_err(failed)?))
}

async fn flush(
    State(Control { api, .. }): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    api.admin.writable_archive().map_err(failed)?;
    Ok(stream_job(|report| async move {
        let admin = &api.admin;
        let entry = Entry::new("archive.flush", "archive");
        admin.audit.run(entry, admin.archive.flush(&report)).await
    }))
}

async fn prune(
    State(Control { api, .. }): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let fields = Fields::read(query.as_deref(), &["until", "dry_run"])?;
    let until_ms = fields.instant("until")?.ok_or_else(|| InvalidFilter::of("until"))?;
    let is_dry_run = fields.flag("dry_run")?;
    // `until` is inclusive.
    let before_ms = until_ms.saturating_add(1);

    // A prune cannot be undone, so reject one that may delete a segment that is still needed.
    api.admin.writable_archive().map_err(failed)?;
    if api.admin.backup.is_superseded() {
        let message =
            "this store does not know which segments the current one needs; prune on that node";
        let body = json!({"error": "not_current", "message": message});
        return Err(Refusal::new(StatusCode::CONFLICT, &body));
    }
    let health = api.admin.check(Probe::Write).await;
    if health.needs_archive_before(before_ms) {
        let message = "the archive has the only copy of evicted dead letters, of skipped deliveries, or of hooks that a filter \
                       does not fit; resend them, or dismiss their item in `ankusa ctl attention`";
        let body = json!({"error": "only_copy", "message": message});
        return Err(Refusal::new(StatusCode::CONFLICT, &body));
    }

    Ok(stream_job(|report| async move {
        let admin = &api.admin;
        let pruned = admin.archive.prune(Prune { before_ms, is_dry_run, report });
        let entry = Entry::new("archive.prune", "archive").detail(json!({"until": until_ms}));
        if is_dry_run { pruned.await } else { admin.audit.run(entry, pruned).await }
    }))
}

async fn reconcile(
    State(Control { api, .. }): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let fields = Fields::read(query.as_deref(), &["node", "all"])?;
    let filter = match (fields.text("node"), fields.flag("all")?) {
        (None, false) => NodeFilter::Own,
        (None, true) => NodeFilter::All,
        // An alternate directory, `<node>~2`, belongs to its node.
        (Some(node), false) if !node.is_empty() => {
            NodeFilter::Named(node_name(node.split('~').next().unwrap_or(node)))
        }
        (Some(_), _) => return Err(InvalidFilter::of("node").into()),
    };

    let archive = api.admin.writable_archive().map_err(failed)?.clone();
    let detail = json!({"node": fields.text("node"), "all": matches!(filter, NodeFilter::All)});
    let entry = Entry::new("archive.reconcile", "archive").detail(detail);
    Ok(stream_job(|report| async move {
        let admin = &api.admin;
        let job = async {
            archive.reconcile(&admin.archive, &filter, &report).await?;
            match filter {
                NodeFilter::Own | NodeFilter::All => archive.check_complete(&report).await,
                NodeFilter::Named(_) => Ok(()),
            }
        };
        admin.audit.run(entry, job).await
    }))
}

async fn verify(
    State(Control { api, .. }): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let day: Option<Day> = Fields::read(query.as_deref(), &["day"])?.read_as("day")?;
    let archive = api.admin.archive().map_err(failed)?.clone();
    Ok(stream_job(|report| async move { archive.verify(day, &report).await }))
}

/// Runs a job and streams its report.
fn stream_job<R, F>(job: impl FnOnce(watch::Sender<R>) -> F) -> Response
where
    R: Default + Serialize + Send + Sync + 'static,
    F: Future<Output = Result<(), ArchiveError>> + Send + 'static,
{
    let (sender, report) = watch::channel(R::default());
    let job = job(sender);
    let job = async {
        match job.await {
            Ok(()) => json!({"done": true}),
            Err(error) => json!(archive_error(error)),
        }
    };
    jobs::stream(report, job, || json!(archive_error(ArchiveError::Interrupted("the job failed"))))
}

pub(super) fn archive_error(error: ArchiveError) -> ApiError {
    let text = error.to_string();
    match error {
        ArchiveError::Corrupt { key, reason } => ApiError::ArchiveCorrupt {
            key,
            reason: reason.as_str().to_owned(),
            message: reason.to_string(),
        },
        ArchiveError::CorruptRow { family, key, reason } => {
            ApiError::CorruptValue { family: family.to_owned(), key, reason }
        }
        ArchiveError::Bucket { error, .. } => {
            ApiError::ArchiveUnavailable { message: format!("{text}; {}", what_to_do(&error)) }
        }
        ArchiveError::UnknownCodec { .. } | ArchiveError::Interrupted(_) => {
            ApiError::ArchiveUnavailable { message: text }
        }
        ArchiveError::Store(_) => ApiError::store_unavailable(text),
    }
}
