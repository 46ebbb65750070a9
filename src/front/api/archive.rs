//! Admin routes for one hook by id, and for the archive.

use ankusa_actors::archive::{
    ArchiveError, Fetched, FoundHook, HookLocation, LOCAL_SEARCH_MAX_BYTES, LocalSearch,
    NodeFilter, Prune,
};
use ankusa_actors::health::Probe;
use ankusa_actors::model::archive::{Day, node_name};
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::envelope::VerificationTerm;
use ankusa_actors::model::ids::HookId;
use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;
use tracing::warn;

use super::caller::acting;
use super::jobs;
use super::lines::{LineEditor, LineOptions};
use super::query::{Fields, InvalidFilter};
use super::queue::Answer;
use super::refusal::Refusal;
use super::router::{Api, Control, failed, unavailable};
use super::table::{GET, POST, Table};
use crate::blob::advice::what_to_do;

pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/archive", status, "archive:read", &[200, 400, 503])
        .row(GET, "/v1/hooks/{id}", hook, "hooks:read", &[200, 400, 404, 410, 500, 502, 503])
        .row(
            GET,
            "/v1/hooks/{id}/body",
            body,
            "payloads:read",
            &[200, 400, 404, 410, 500, 502, 503],
        )
}

/// Routes for jobs that can read or write the entire archive. They are served on the control socket only.
pub(super) fn control_routes() -> Table<Control> {
    Table::new()
        .local_row(POST, "/v1/archive/flush", acting(flush), &[200, 400, 409])
        .local_row(POST, "/v1/archive/prune", acting(prune), &[200, 400, 409])
        .local_row(POST, "/v1/archive/reconcile", acting(reconcile), &[200, 400, 409])
        .local_row(POST, "/v1/archive/verify", verify, &[200, 400, 409])
}

type IdInPath = Result<Path<String>, PathRejection>;

/// Returns the hook that a request addresses, from the store, the quarantine or the archive.
pub(super) async fn find(
    api: &Api,
    id: IdInPath,
    query: Option<String>,
) -> Result<FoundHook, Refusal> {
    find_with(api, id, &Fields::read(query.as_deref(), &["all_local"])?).await
}

/// Like [`find`], for a route that has further parameters.
async fn find_with(api: &Api, id: IdInPath, fields: &Fields) -> Result<FoundHook, Refusal> {
    let search = if fields.flag("all_local")? { LocalSearch::All } else { LocalSearch::Nearby };
    let Some(id) = hook_id(&id) else {
        let message = "a hook id is the UUIDv7 returned when the hook was accepted";
        let body = json!({"error": "invalid_id", "message": message});
        return Err(Refusal::new(StatusCode::BAD_REQUEST, &body));
    };

    match api.admin.archive.fetch(id, search).await {
        Ok(Fetched::Found(hook)) => Ok(*hook),
        Ok(Fetched::Gone) => {
            let message = "the hook's tenant has been erased";
            let body = json!({"error": "gone", "id": id.as_str(), "message": message});
            Err(Refusal::new(StatusCode::GONE, &body))
        }
        Ok(Fetched::NotFound { exhaustive }) => {
            let mut body = json!({"error": "hook_not_found", "id": id.as_str()});
            if let Some(message) = why_not_found(api, id, exhaustive).await {
                body["message"] = json!(message);
            }
            Err(Refusal::new(StatusCode::NOT_FOUND, &body))
        }
        Err(error) => Err(match explain(&error) {
            (StatusCode::SERVICE_UNAVAILABLE, body) => unavailable(&body).into(),
            (status, body) => Refusal::new(status, &body),
        }),
    }
}

fn hook_id(id: &IdInPath) -> Option<HookId> {
    let Ok(Path(id)) = id else { return None };
    HookId::parse_typed(id)
}

/// Returns the reason that a hook which was not found may nevertheless have arrived, if there is one.
async fn why_not_found(api: &Api, id: HookId, was_search_exhaustive: bool) -> Option<String> {
    if !was_search_exhaustive {
        return Some(format!(
            "only the {} MiB of local hooks nearest in time were searched, or not every segment of the day; if \
             the clock has stepped back, repeat with all_local=true (ctl: --all-local), or first run \
             `ankusa ctl archive reconcile` for the node that received the hook",
            LOCAL_SEARCH_MAX_BYTES >> 20
        ));
    }
    if let Ok(Some(_)) = api.admin.history_of(id).await {
        return Some(
            "the hook is in history, but its body is no longer stored or archived".to_owned(),
        );
    }
    let Ok(Some(why)) = api.admin.why_missing(id).await else { return None };
    Some(format!("it may have arrived, because hooks of its time are missing: {why}"))
}

async fn hook(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Json<Value>, Refusal> {
    let hook_id = hook_id(&id);
    let names = ["all_local", "as_provider", "explain", "with_credentials", "with_source_id"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let options = LineOptions::read(&api, &headers, &fields)?;
    // The response explains the waits whether or not the caller asks for that.
    fields.flag("explain")?;
    let refusal = match find_with(&api, id, &fields).await {
        Ok(found) => return describe(&api, found, options).await.map(Json),
        Err(refusal) => refusal,
    };

    // A hook that is no longer stored may still be in history.
    if refusal.status() == StatusCode::NOT_FOUND
        && let Some(id) = hook_id
        && let Some(entry) = api.admin.history_of(id).await.map_err(failed)?
    {
        let mut hook = from_history(&json!(entry));
        LineEditor::new(&api, options).edit_summary(&mut hook);
        return Ok(Json(hook));
    }
    Err(refusal)
}

/// Describes a hook that was found, with its history and its deliveries.
async fn describe(
    api: &Api,
    FoundHook { envelope, seq, location }: FoundHook,
    options: LineOptions,
) -> Result<Value, Refusal> {
    let mut hook = api.admin.describe_hook(&envelope, seq);

    // Corrupt history must not hide a hook that can be read.
    let history = json!(api.admin.history_of(envelope.id).await.unwrap_or_else(|error| {
        warn!(%error, hook = %envelope.id, "cannot read the history of a hook");
        None
    }));

    // History has the type that the hook had when it arrived.
    hook["event_type"] = history.get("event_type").cloned().unwrap_or_else(|| {
        let set = api.admin.sources.table().now();
        let source = set.sources.get(&envelope.source_id);
        json!(source.and_then(|source| source.selector().event_type(&envelope)))
    });

    hook["verification"] = match envelope.verification.as_deref().map(VerificationTerm::decode) {
        Some(Ok(term)) => json!({"status": term.status.as_str(), "reason": term.reason_text}),
        Some(Err(_)) | None => Value::Null,
    };

    // The seq of an archived hook may be another node's.
    hook["deliveries"] = match seq.filter(|_| matches!(location, HookLocation::Local)) {
        Some(seq) => json!(api.admin.deliveries_of(seq).await.map_err(failed)?),
        None => json!([]),
    };

    let (location, segment) = match location {
        HookLocation::Local => ("local", None),
        HookLocation::Quarantine => ("quarantine", None),
        HookLocation::Archive(key) => ("archive", Some(key)),
    };
    hook["location"] = json!(location);
    hook["segment"] = json!(segment);
    hook["history"] = history;
    LineEditor::new(api, options).edit(&mut hook, &envelope);
    Ok(hook)
}

/// Describes a hook that is no longer stored. It has the fields of a stored one.
fn from_history(entry: &Value) -> Value {
    let names = "seq id source_id tenant_id received_at method path content_type size query dedupe_key headers \
                 event_type verification deliveries location segment";
    let mut hook: Value = names.split(' ').map(|name| (name, entry[name].clone())).collect();
    hook["headers"] = json!([]);
    hook["deliveries"] = json!([]);
    hook["location"] = json!("history");
    hook["history"] = entry.clone();
    hook
}

/// A body is untrusted input, so it is never served under the content type that its sender chose.
async fn body(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
) -> Result<Response, Refusal> {
    let envelope = find(&api, id, query).await?.envelope;
    let attachment = format!("attachment; filename=\"{}.bin\"", envelope.id);
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, attachment.as_str()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'"),
        (CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, envelope.body).into_response())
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
            Err(error) => error_body(&error),
        }
    };
    jobs::stream(report, job, || error_body(&ArchiveError::Interrupted("the job failed")))
}

fn error_body(error: &ArchiveError) -> Value {
    let (_status, body) = explain(error);
    body
}

/// Returns the status and the body of the response to `error`.
fn explain(error: &ArchiveError) -> (StatusCode, Value) {
    let unavailable = |name: &str, message: String| {
        (StatusCode::SERVICE_UNAVAILABLE, json!({"error": name, "message": message}))
    };
    match error {
        ArchiveError::Corrupt { key, reason } => (
            StatusCode::BAD_GATEWAY,
            json!({"error": "archive_corrupt", "key": key, "reason": reason.as_str(), "message": reason.to_string()}),
        ),
        ArchiveError::CorruptRow { family, key, reason } => (
            StatusCode::INTERNAL_SERVER_ERROR,
            json!({"error": "corrupt_value", "family": family, "key": key, "reason": reason}),
        ),
        ArchiveError::UnknownCodec { .. } => unavailable("archive_unavailable", error.to_string()),
        ArchiveError::Bucket { error: cause, .. } => {
            unavailable("archive_unavailable", format!("{error}; {}", what_to_do(cause)))
        }
        ArchiveError::Interrupted(_) => unavailable("archive_unavailable", error.to_string()),
        ArchiveError::Store(_) => unavailable("store_unavailable", error.to_string()),
    }
}
