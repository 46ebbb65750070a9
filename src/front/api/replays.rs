//! Admin routes for replay jobs, and for sending one hook again.

use ankusa_actors::admin::ReplayRequestError;
use ankusa_actors::history::{HookPlace, SelectedNames};
use ankusa_actors::model::replay::{InvalidField, JobKind, MAX_LIVE_JOBS};
use ankusa_actors::model::reply::SKIP_INTERACTIVE;
use ankusa_actors::replay::{ReplayError, ResendOptions};
use ankusa_actors::secret_ids;
use axum::Json;
use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::archive::find;
use super::names;
use super::payloads;
use super::query::{Fields, InvalidFilter, not_empty, prefers};
use super::refusal::Refusal;
use super::router::{Api, failed, refuse, unavailable};
use super::table::{GET, PATCH, POST, Table};

/// Maximum size of a request body, in bytes.
const MAX_BODY_BYTES: usize = 65_536;

type IdInPath = Result<Path<String>, PathRejection>;

pub(super) fn routes() -> Table<Api> {
    let job = "/v1/replays/{id}";
    let hook = "/v1/hooks/{id}/redeliver";
    let resent = [200, 202, 400, 404, 409, 410, 500, 502, 503];
    Table::new()
        .row(POST, "/v1/hooks/{id}/resend", resend, "replays:write", &resent)
        .row(POST, "/v1/replays", create, "replays:write", &[200, 202, 204, 400, 409, 503])
        .row(GET, "/v1/replays", list, "replays:read", &[200, 400, 409, 503])
        .row(GET, job, show, "replays:read", &[200, 400, 404, 409, 503])
        .row(PATCH, job, update, "replays:write", &[200, 400, 404, 409, 503])
        .row(POST, hook, redeliver, "replays:write", &[202, 400, 404, 409, 410, 500, 502, 503])
}

async fn create(State(api): State<Api>, parts: Parts, body: Body) -> Result<Response, Refusal> {
    let is_dry_run = Fields::read(parts.uri.query(), &["dry_run"])?.flag("dry_run")?;
    let mut request = read_json(body).await?;
    if let Some(Value::String(id)) = request.get_mut("source_id") {
        *id = secret_ids::reveal(id).into_owned();
    }

    // The job's counts reveal what a search finds.
    let kind = JobKind::of_request(&request);
    let is_resend = kind == Some(JobKind::Resend);
    if kind.is_some_and(JobKind::has_search) {
        api.authorizer.admit(&parts.uri, &parts.headers, "history:read")?;
    }
    if !request["text"].is_null() {
        api.authorizer.admit(&parts.uri, &parts.headers, payloads::SCOPE)?;
    }
    if let Some(filter) = request.get_mut("filter")
        && !filter.is_null()
    {
        api.authorizer.admit(&parts.uri, &parts.headers, payloads::SCOPE)?;
        if let Some(text) = filter.as_str() {
            *filter = payloads::read_filter(text)?;
        }
    }

    check_names(&api, &parts.headers, &request).await?;
    if is_dry_run && is_resend {
        let plan = api.admin.plan_resend(&request).await.map_err(rejected)?;
        return Ok(Json(plan).into_response());
    }
    if is_dry_run {
        api.admin.check_replay(&request).map_err(rejected)?;
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    let (job, is_new) = api.admin.create_replay(&request).await.map_err(rejected)?;
    let status = if is_new { StatusCode::ACCEPTED } else { StatusCode::OK };
    Ok((status, Json(job)).into_response())
}

/// Checks the names by which a job selects hooks. Lifecycle events have no sinks of a source, and outlive their source.
async fn check_names(api: &Api, headers: &HeaderMap, request: &Value) -> Result<(), InvalidFilter> {
    let text = |field: &str| request[field].as_str().filter(|name| !name.trim().is_empty());
    let place = match JobKind::of_request(request) {
        Some(JobKind::Resend | JobKind::Search | JobKind::Archive) => HookPlace::Archive,
        Some(JobKind::Dlq) => HookPlace::Queue,
        Some(JobKind::Quarantine) => HookPlace::Quarantine,
        Some(JobKind::Lifecycle) | None => return Ok(()),
    };
    let names = SelectedNames {
        source_id: text("source_id"),
        tenant_id: text("tenant_id"),
        sink: text("sink"),
        to_sink: text("to_sink"),
    };
    names::check(api, headers, names, place).await?;

    // Even a lenient request cannot send hooks to a sink that this node lacks.
    let receiver = SelectedNames { to_sink: names.to_sink, ..SelectedNames::default() };
    Ok(api.admin.check_names(receiver, place).await?)
}

async fn list(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Json<Value>, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.replays().map_err(rejected)?))
}

async fn show(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.replay_job(&job_id(id)).map_err(rejected)?))
}

async fn update(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
    body: Body,
) -> Result<Json<Value>, Refusal> {
    Fields::read(query.as_deref(), &[])?;
    let change = read_json(body).await?;
    Ok(Json(api.admin.update_replay(&job_id(id), &change).await.map_err(rejected)?))
}

async fn resend(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    // The lookup can take seconds, during which a retry can succeed.
    let arrived_at_ms = api.admin.ingest.clock.now_ms();

    let names = ["sink", "to_sink", "undelivered_only", "searched_at", "dry_run"];
    let fields = Fields::read_without_body(query.as_deref(), &body, &names)?;
    let options = ResendOptions {
        sink: fields.parsed("sink", not_empty)?,
        to_sink: fields.parsed("to_sink", not_empty)?,
        undelivered_only: fields.flag("undelivered_only")?,
        searched_at_ms: fields.read_as("searched_at")?.unwrap_or(arrived_at_ms),
        is_dry_run: fields.flag("dry_run")?,
    };
    let status = if options.is_dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };

    let hook = find(&api, id, None).await?;

    // The resend itself checks the sink that gets the hook.
    let sink = options.sink.as_deref().filter(|_| options.to_sink.is_some());
    let source_id = sink.map(|_| hook.envelope.source_id.as_str());
    let names = SelectedNames { source_id, sink, ..SelectedNames::default() };
    names::check(&api, &headers, names, HookPlace::History).await?;

    let report = api.admin.resend(hook, options).await.map_err(rejected)?;
    Ok((status, Json(report)).into_response())
}

async fn redeliver(
    State(api): State<Api>,
    id: IdInPath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Result<(StatusCode, Json<Value>), Refusal> {
    // A selection of sinks in the body would be ignored.
    if !body.is_end_stream() {
        return Err(InvalidFilter::of("body").because("must be empty").into());
    }
    let fields = Fields::read(query.as_deref(), &["all_local", "sink", "known_deliveries"])?;
    let known_deliveries = fields.read_as::<usize>("known_deliveries")?;

    // `find` takes a query of its own, and would reject `sink`.
    let lookup = fields.read_as::<bool>("all_local")?.map(|all| format!("all_local={all}"));
    let hook = find(&api, id, lookup).await?;

    let sink = fields.text("sink");
    let is_by_hand = is_by_hand(&headers);
    let queued = match known_deliveries {
        Some(known) => api.admin.redeliver_once(&hook, sink, is_by_hand, known).await,
        None => api.admin.redeliver_as(&hook, sink, is_by_hand).await,
    };
    Ok((StatusCode::ACCEPTED, Json(queued.map_err(rejected)?)))
}

/// A segment that is not UTF-8 is not the id of any job.
fn job_id(id: IdInPath) -> String {
    id.map(|Path(id)| id).unwrap_or_default()
}

async fn read_json(body: Body) -> Result<Value, InvalidFilter> {
    let invalid = |message: String| InvalidFilter::of("body").because(message);
    let bytes = to_bytes(body, MAX_BODY_BYTES).await;
    let bytes = bytes.map_err(|_| invalid(format!("must be at most {MAX_BODY_BYTES} bytes")))?;
    serde_json::from_slice(&bytes).map_err(|error| invalid(format!("must be JSON: {error}")))
}

fn rejected(error: ReplayRequestError) -> Response {
    let message = error.to_string();
    let conflict = |body: Value| refuse(StatusCode::CONFLICT, &body);
    match error {
        ReplayRequestError::Admin(error) => failed(error),
        ReplayRequestError::Invalid(InvalidField { field, message }) => {
            InvalidFilter::of(field).because(message).into()
        }
        ReplayRequestError::NotRedeliverable(reason, _) => {
            conflict(json!({"error": "not_redeliverable", "reason": reason, "message": message}))
        }
        ReplayRequestError::Job(ReplayError::NotFound) => {
            refuse(StatusCode::NOT_FOUND, &json!({"error": "replay_not_found"}))
        }
        ReplayRequestError::Job(ReplayError::Finished(state)) => {
            conflict(json!({"error": "replay_finished", "state": state.as_str()}))
        }
        ReplayRequestError::Job(ReplayError::TooMany) => {
            conflict(json!({"error": "too_many_replays", "max": MAX_LIVE_JOBS, "message": message}))
        }
        ReplayRequestError::Job(ReplayError::Unavailable(_)) => {
            unavailable(&json!({"error": "store_unavailable", "message": message}))
        }
    }
}

/// Whether a request is about one hook that an operator has named. A client that sends many hooks one by one says so in `Prefer`.
pub(super) fn is_by_hand(headers: &HeaderMap) -> bool {
    !prefers(headers, SKIP_INTERACTIVE)
}
