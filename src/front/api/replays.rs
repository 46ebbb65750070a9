//! Admin routes for replay jobs, and for sending one hook again.

use std::slice::from_mut;

use ankusa_actors::admin::{RedeliveryOptions, StartedReplay};
use ankusa_actors::api::ApiError;
use ankusa_actors::api::hooks::HookLookup;
use ankusa_actors::api::replays::{
    CreateReplay, GetReplay, ListReplays, RedeliverHook, RedeliverQuery, ReplayOrPlan, ResendHook,
    ResendQuery, UpdateReplay,
};
use ankusa_actors::history::{HookPlace, SelectedNames};
use ankusa_actors::model::replay::{JobChange, JobKind, JobRequest};
use ankusa_actors::model::reply::SKIP_INTERACTIVE;
use ankusa_actors::replay::ResendOptions;
use ankusa_actors::secret_ids;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use serde_json::Value;

use super::hooks::find;
use super::reply::{Handled, Reply};
use super::request::{ApiRequest, MAX_BODY_BYTES, prefers, read_body};
use super::router::Api;
use super::table::Table;
use super::{names, payloads};

pub(super) fn routes() -> Table<Api> {
    Table::new().add(resend).add(create).add(list).add(show).add(update).add(redeliver)
}

async fn create(api: Api, request: ApiRequest<CreateReplay>) -> Handled<CreateReplay> {
    let mut job = JobRequest::read(&read_json(request.body).await?)?;
    admit_search(&api, &request.head, &job)?;

    job.source_id = job.source_id.map(|id| secret_ids::reveal(&id).into_owned());
    if let Some(Value::String(text)) = &job.filter {
        job.filter = Some(payloads::read_filter(text)?);
    }
    check_names(&api, &request.head.headers, &job).await?;

    if request.query.dry_run && job.kind == JobKind::Resend {
        let plan = api.admin.plan_resend(&job).await?;
        return Ok(Reply::json(ReplayOrPlan::Plan(Box::new(plan))));
    }
    if request.query.dry_run {
        api.admin.check_replay(&job)?;
        return Ok(Reply::no_content());
    }

    let StartedReplay { job, is_new } = api.admin.create_replay(&job).await?;
    let status = if is_new { StatusCode::ACCEPTED } else { StatusCode::OK };
    Ok(Reply::json(ReplayOrPlan::Job(Box::new(job))).status(status))
}

/// Requires the scopes of the job's search, because its counts reveal what that search finds.
fn admit_search(api: &Api, head: &Parts, job: &JobRequest) -> Result<(), ApiError> {
    if job.kind.has_search() {
        api.authorizer.admit(&head.uri, &head.headers, "history:read")?;
    }
    if job.text.is_some() || job.filter.is_some() {
        api.authorizer.admit(&head.uri, &head.headers, payloads::SCOPE)?;
    }
    Ok(())
}

/// Checks the names by which a job selects hooks. Lifecycle events have no sinks of a source, and outlive their source.
async fn check_names(api: &Api, headers: &HeaderMap, job: &JobRequest) -> Result<(), ApiError> {
    let place = match job.kind {
        JobKind::Resend | JobKind::Search | JobKind::Archive => HookPlace::Archive,
        JobKind::Dlq => HookPlace::Queue,
        JobKind::Quarantine => HookPlace::Quarantine,
        JobKind::Lifecycle => return Ok(()),
    };
    let [source_id, tenant_id, sink, to_sink] =
        [&job.source_id, &job.tenant_id, &job.sink, &job.to_sink]
            .map(|name| name.as_deref().filter(|name| !name.trim().is_empty()));
    names::check_names(api, headers, SelectedNames { source_id, tenant_id, sink, to_sink }, place)
        .await?;

    // Even a lenient request cannot send hooks to a sink that this node lacks.
    let receiver = SelectedNames { to_sink, ..SelectedNames::default() };
    names::check_names(api, &HeaderMap::new(), receiver, place).await
}

async fn list(api: Api, _: ApiRequest<ListReplays>) -> Handled<ListReplays> {
    let mut list = api.admin.replays()?;
    api.admin.clear_ended_pauses(&mut list.replays).await;
    Ok(Reply::json(list))
}

async fn show(api: Api, request: ApiRequest<GetReplay>) -> Handled<GetReplay> {
    let mut job = api.admin.replay_job(&request.path.id)?;
    api.admin.clear_ended_pauses(from_mut(&mut job)).await;
    Ok(Reply::json(job))
}

async fn update(api: Api, request: ApiRequest<UpdateReplay>) -> Handled<UpdateReplay> {
    let change = JobChange::read(&read_json(request.body).await?)?;
    let mut job = api.admin.update_replay(&request.path.id, &change).await?;
    api.admin.clear_ended_pauses(from_mut(&mut job)).await;
    Ok(Reply::json(job))
}

async fn resend(api: Api, request: ApiRequest<ResendHook>) -> Handled<ResendHook> {
    let ResendQuery { sink, to_sink, undelivered_only, searched_at, dry_run } = request.query;
    let hook = find(&api, &request.path, HookLookup::default()).await?;

    // The resend itself checks the sink that gets the hook.
    let giver = sink.as_deref().filter(|_| to_sink.is_some());
    let source_id = giver.map(|_| hook.envelope.source_id.as_str());
    let names = SelectedNames { source_id, sink: giver, ..SelectedNames::default() };
    names::check_names(&api, &request.head.headers, names, HookPlace::History).await?;

    // The lookup can take seconds, during which a retry can succeed.
    let searched_at_ms = searched_at.unwrap_or(request.now_ms);
    let options =
        ResendOptions { sink, to_sink, undelivered_only, searched_at_ms, is_dry_run: dry_run };
    let status = if dry_run { StatusCode::OK } else { StatusCode::ACCEPTED };
    Ok(Reply::json(api.admin.resend(hook, options).await?).status(status))
}

async fn redeliver(api: Api, request: ApiRequest<RedeliverHook>) -> Handled<RedeliverHook> {
    let RedeliverQuery { all_local, sink, known_deliveries } = request.query;
    let hook = find(&api, &request.path, HookLookup { all_local }).await?;

    let is_one_of_many = !is_by_hand(&request.head.headers);
    let options = RedeliveryOptions { sink, known_deliveries, is_one_of_many };
    Ok(Reply::json(api.admin.redeliver(&hook, options).await?).status(StatusCode::ACCEPTED))
}

async fn read_json(body: Body) -> Result<Value, ApiError> {
    let invalid = |why: String| ApiError::invalid_because("body", why);
    let incomplete =
        |_| invalid(format!("must arrive completely, and be at most {MAX_BODY_BYTES} bytes"));
    let bytes = read_body(body).await.map_err(incomplete)?;
    serde_json::from_slice(&bytes).map_err(|error| invalid(format!("must be JSON: {error}")))
}

/// Whether a request is about one hook that an operator has named. A client that sends many hooks one by one says so in `Prefer`.
pub(super) fn is_by_hand(headers: &HeaderMap) -> bool {
    !prefers(headers, SKIP_INTERACTIVE)
}
