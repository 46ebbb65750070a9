//! Admin routes that list deliveries and sinks, retry deliveries, and pause and resume sinks.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::deliveries::{
    DeliveriesQuery, ListDeliveries, ListSinks, PauseQuery, PauseSinks, PausedSinks, ResumeSinks,
    SinksQuery,
};
use ankusa_actors::archive::{Fetched, HookLocation, LocalSearch};
use ankusa_actors::dispatch::{DeliveryFilter, RetryStep, SinkSelection};
use ankusa_actors::history::{HookPlace, SelectedNames, UnknownName};
use ankusa_actors::model::ids::{HookId, Seq};
use axum::Json;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::names;
use super::query::{Fields, InvalidFilter, not_empty};
use super::refusal::Refusal;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::{Api, unavailable};
use super::table::{POST, Table};

type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(sinks).add(pause).add(resume).row(
        POST,
        "/v1/deliveries/retry",
        retry,
        "deliveries:write",
        &[200, 400, 404, 409, 503],
    )
}

/// Adds the names of the known sources to the error for an unknown one.
pub(super) fn with_known_sources(api: &Api, source_id: &str, mut error: ApiError) -> ApiError {
    if let ApiError::SourceNotFound { message } = &mut error {
        let unknown = UnknownName::of_source(source_id, &api.admin.sources.table().now());
        *message = Some(names::describe(&unknown));
    }
    error
}

/// Selects the sink in the field `sink`, or without it every sink of the source.
fn selection(fields: &Fields, source_id: Option<String>) -> Result<SinkSelection, InvalidFilter> {
    Ok(SinkSelection {
        source_id: source_id
            .ok_or_else(|| InvalidFilter::of("source_id").because("a source is required"))?,
        sink_id: fields.parsed("sink", not_empty)?.unwrap_or_default(),
    })
}

async fn list(api: Api, request: ApiRequest<ListDeliveries>) -> Handled<ListDeliveries> {
    let DeliveriesQuery { state, source_id, tenant_id, sink, page } = request.query;
    let tenant_id = tenant_id.map(|tenant| tenant.0);
    let cursor = page.cursor()?;

    if cursor.is_none() {
        let selected = SelectedNames {
            source_id: source_id.as_deref(),
            tenant_id: tenant_id.as_deref(),
            sink: sink.as_deref(),
            to_sink: None,
        };
        names::check_names(&api, &request.head.headers, selected, HookPlace::Queue).await?;
    }

    let filter = DeliveryFilter { state, source_id, tenant_id, sink_id: sink };
    Ok(Reply::json(api.admin.deliveries(filter, cursor, page.limit()).await?))
}

async fn retry(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let fields =
        Fields::read_without_body(query.as_deref(), &body, &["source_id", "sink", "id", "cursor"])?;
    let mut source_id = fields.parsed("source_id", not_empty)?;
    let cursor = fields.read_as("cursor")?;

    // An id limits the retry to one hook, and implies its source.
    let mut hook = None;
    if let Some(id) = fields.parsed("id", HookId::parse_typed)? {
        // A history that cannot be read must not prevent a retry.
        let retrying = api.admin.retrying_copy(id, fields.text("sink")).await.unwrap_or_default();
        let (seq, source_of_hook) = match retrying {
            Some((seq, actual)) if source_id.as_ref().is_none_or(|wanted| *wanted == actual) => {
                (seq, actual)
            }
            Some(_) | None => local_hook(&api, id, source_id.as_deref()).await?,
        };
        hook = Some(seq);
        source_id = Some(source_of_hook);
    }

    let step = RetryStep { sinks: selection(&fields, source_id)?, hook, cursor };
    let source_id = step.sinks.source_id.clone();
    Ok(Json(
        api.admin.retry(step).await.map_err(|error| with_known_sources(&api, &source_id, error))?,
    ))
}

/// Finds the seq and the source of a hook in the local store.
async fn local_hook(
    api: &Api,
    id: HookId,
    source_id: Option<&str>,
) -> Result<(Seq, String), Refusal> {
    let fetched = api.admin.archive.fetch(id, LocalSearch::Nearby).await.map_err(|error| {
        unavailable(&json!({"error": "store_unavailable", "message": error.to_string()}))
    })?;
    let not_found = |message: &str| {
        let body = json!({"error": "hook_not_found", "id": id.as_str(), "message": message});
        Refusal::new(StatusCode::NOT_FOUND, &body)
    };

    if let Fetched::Found(hook) = fetched
        && let (HookLocation::Local, Some(seq)) = (&hook.location, hook.seq)
    {
        let actual = hook.envelope.source_id;
        if source_id.is_some_and(|wanted| wanted != actual) {
            return Err(not_found(&format!("the hook belongs to the source {actual}")));
        }
        return Ok((seq, actual));
    }
    Err(not_found("the hook is unknown, or has no unfinished delivery"))
}

async fn sinks(api: Api, request: ApiRequest<ListSinks>) -> Handled<ListSinks> {
    let SinksQuery { source_id, tenant_id } = &request.query;
    let source_id = source_id.as_deref();
    let tenant_id = tenant_id.as_ref().map(|tenant| tenant.0.as_str());
    let of_tenant = SelectedNames { tenant_id, ..SelectedNames::default() };
    names::check_names(&api, &request.head.headers, of_tenant, HookPlace::Queue).await?;

    let explained = |error| with_known_sources(&api, source_id.unwrap_or_default(), error);
    Ok(Reply::json(api.admin.sinks(source_id, tenant_id).await.map_err(explained)?))
}

async fn pause(api: Api, request: ApiRequest<PauseSinks>) -> Handled<PauseSinks> {
    Ok(Reply::json(set_paused(&api, request.query, true).await?))
}

async fn resume(api: Api, request: ApiRequest<ResumeSinks>) -> Handled<ResumeSinks> {
    Ok(Reply::json(set_paused(&api, request.query, false).await?))
}

async fn set_paused(
    api: &Api,
    query: PauseQuery,
    is_paused: bool,
) -> Result<PausedSinks, ApiError> {
    let PauseQuery { source_id, sink } = query;
    let sinks = SinkSelection { source_id: source_id.clone(), sink_id: sink.unwrap_or_default() };
    let result = api.admin.set_paused(sinks, is_paused).await;
    result.map_err(|error| with_known_sources(api, &source_id, error))
}
