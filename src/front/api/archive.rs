//! Admin routes for the archive.

use ankusa_actors::api::archive::{
    ArchiveFlushLine, ArchivePruneLine, ArchiveReconcileLine, ArchiveVerifyLine, FlushArchive,
    GetArchive, PruneArchive, PruneQuery, ReconcileArchive, ReconcileQuery, VerifyArchive,
};
use ankusa_actors::api::{ApiError, Lines, parse_field};
use ankusa_actors::archive::{ArchiveError, NodeFilter, Prune, ReconcileReport};
use ankusa_actors::health::Probe;
use ankusa_actors::model::archive::node_name;
use ankusa_actors::model::audit::Entry;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::jobs::{self, JobSnapshot};
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::{Api, Control};
use super::table::Table;
use crate::blob::advice::what_to_do;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(status)
}

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(flush).add(prune).add(reconcile).add(verify)
}

async fn status(api: Api, _: ApiRequest<GetArchive>) -> Handled<GetArchive> {
    Ok(Reply::json(api.admin.archive_status()?))
}

async fn flush(Control { api, .. }: Control, _: ApiRequest<FlushArchive>) -> Handled<FlushArchive> {
    api.admin.writable_archive()?;

    let job = |report| async move {
        let entry = Entry::new("archive.flush", "archive");
        api.admin.audit.run(entry, api.admin.archive.flush(&report)).await
    };
    Ok(stream_job(job, |JobSnapshot { progress, end, .. }| ArchiveFlushLine {
        totals: progress,
        end,
    }))
}

async fn prune(
    Control { api, .. }: Control,
    request: ApiRequest<PruneArchive>,
) -> Handled<PruneArchive> {
    let PruneQuery { until, dry_run: is_dry_run } = request.query;
    let until_ms = until.resolve("until", request.now_ms)?;
    // `until` is inclusive.
    let before_ms = until_ms.saturating_add(1);

    // A prune cannot be undone, so reject one that may delete a segment that is still needed.
    api.admin.writable_archive()?;
    if api.admin.backup.is_superseded() {
        let message =
            "this store does not know which segments the current one needs; prune on that node";
        return Err(ApiError::NotCurrent { message: message.to_owned() });
    }
    if api.admin.check(Probe::Write).await.needs_archive_before(before_ms) {
        let message = "the archive has the only copy of evicted dead letters, of skipped deliveries, or of hooks that a filter \
                       does not fit; resend them, or dismiss their item in `ankusa ctl attention`";
        return Err(ApiError::OnlyCopy { message: message.to_owned() });
    }

    let job = |report| async move {
        let pruned = api.admin.archive.prune(Prune { before_ms, is_dry_run, report });
        let entry = Entry::new("archive.prune", "archive").detail(json!({"until": until_ms}));
        if is_dry_run { pruned.await } else { api.admin.audit.run(entry, pruned).await }
    };
    Ok(stream_job(job, |JobSnapshot { progress, end, .. }| ArchivePruneLine {
        totals: progress,
        end,
    }))
}

async fn reconcile(
    Control { api, .. }: Control,
    request: ApiRequest<ReconcileArchive>,
) -> Handled<ReconcileArchive> {
    let ReconcileQuery { node, all } = request.query;
    let filter = match (&node, all) {
        (None, false) => NodeFilter::Own,
        (None, true) => NodeFilter::All,
        // An alternate directory, `<node>~2`, belongs to its node.
        (Some(node), false) => NodeFilter::Named(node_name(node.split('~').next().unwrap_or(node))),
        (Some(_), true) => return Err(ApiError::invalid("node")),
    };
    let archive = api.admin.writable_archive()?.clone();

    let entry =
        Entry::new("archive.reconcile", "archive").detail(json!({"node": node, "all": all}));
    let job = |report: watch::Sender<ReconcileReport>| async move {
        let pending = api.admin.audit.begin(entry).await;
        let reconciled = async {
            archive.reconcile(&api.admin.archive, &filter, &report).await?;
            match filter {
                NodeFilter::Own | NodeFilter::All => archive.check_complete(&report).await,
                NodeFilter::Named(_) => Ok(()),
            }
        };
        let result = reconciled.await;

        // The job reports the segments that it lacks in its totals, and not as an error.
        let ReconcileReport { skipped, missing, .. } = *report.borrow();
        pending.finish(result.is_ok() && skipped + missing == 0, Value::Null).await;
        result
    };
    Ok(stream_job(job, |JobSnapshot { progress, end, .. }| {
        let bad = end.is_last_line().then(|| progress.bad.clone());
        ArchiveReconcileLine { totals: progress, bad, end }
    }))
}

async fn verify(
    Control { api, .. }: Control,
    request: ApiRequest<VerifyArchive>,
) -> Handled<VerifyArchive> {
    let day = parse_field("day", request.query.day.as_deref())?;
    let archive = api.admin.archive()?.clone();

    let job = |report| async move { archive.verify(day, &report).await };
    Ok(stream_job(job, |JobSnapshot { progress, end, .. }| {
        let bad = end.is_last_line().then(|| progress.bad.clone());
        ArchiveVerifyLine { totals: progress, bad, end }
    }))
}

/// Runs a job and streams its report.
fn stream_job<Report, Job, Line>(
    job: impl FnOnce(watch::Sender<Report>) -> Job,
    line: fn(JobSnapshot<Report, ()>) -> Line,
) -> Reply<Lines<Line>>
where
    Report: Clone + Default + Send + Sync + 'static,
    Job: Future<Output = Result<(), ArchiveError>> + Send + 'static,
    Line: Serialize + JsonSchema + 'static,
{
    let (report, progress) = watch::channel(Report::default());
    let job = job(report);
    let panicked = || archive_error(ArchiveError::Interrupted("the job failed"));
    jobs::stream(progress, async { job.await.map_err(archive_error) }, panicked, line)
}

/// This is not a `From`, because the advice belongs to the adapters of the object stores.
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
