//! Admin routes that list deliveries and sinks, retry deliveries, and pause and resume sinks.

use ankusa_actors::admin::SinkError;
use ankusa_actors::archive::{Fetched, HookLocation, LocalSearch};
use ankusa_actors::dispatch::{DeliveryFilter, DeliveryStatus, RetryStep, SinkSelection};
use ankusa_actors::history::{HookPlace, SelectedNames, UnknownName};
use ankusa_actors::model::ids::{HookId, Seq};
use axum::Json;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::names;
use super::query::{Fields, InvalidFilter, not_empty, tenant_name};
use super::refusal::Refusal;
use super::router::{Api, failed, unavailable};
use super::table::{GET, POST, Table};

/// Default and maximum number of rows in a listing.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/deliveries", list, "deliveries:read", &[200, 400, 503])
        .row(POST, "/v1/deliveries/retry", retry, "deliveries:write", &[200, 400, 404, 409, 503])
        .row(GET, "/v1/sinks", sinks, "sinks:read", &[200, 400, 404, 503])
        .row(POST, "/v1/sinks/pause", pause, "sinks:write", &[200, 400, 404, 409, 503])
        .row(POST, "/v1/sinks/resume", resume, "sinks:write", &[200, 400, 404, 409, 503])
}

impl From<SinkError> for Refusal {
    fn from(error: SinkError) -> Self {
        let name = error.to_string();
        match error {
            SinkError::SourceNotFound => Self::new(StatusCode::NOT_FOUND, &json!({"error": name})),
            SinkError::SinkNotFound(sinks) => {
                Self::new(StatusCode::NOT_FOUND, &json!({"error": name, "sinks": sinks}))
            }
            SinkError::Paused => {
                let message = "resume it with `ankusa ctl sinks resume` or POST /v1/sinks/resume";
                Self::new(StatusCode::CONFLICT, &json!({"error": name, "message": message}))
            }
            SinkError::Admin(error) => failed(error).into(),
        }
    }
}

/// Returns the result of a request about the sinks of a source. For an unknown source, it names the known ones.
fn respond(api: &Api, source_id: &str, result: Result<Value, SinkError>) -> Answer {
    match result {
        Err(error @ SinkError::SourceNotFound) => {
            let unknown = UnknownName::of_source(source_id, &api.admin.sources.table().now());
            let body = json!({"error": error.to_string(), "message": names::describe(&unknown)});
            Err(Refusal::new(StatusCode::NOT_FOUND, &body))
        }
        result => Ok(Json(result?)),
    }
}

/// Selects the sink in the field `sink`, or without it every sink of the source.
fn selection(fields: &Fields, source_id: Option<String>) -> Result<SinkSelection, InvalidFilter> {
    Ok(SinkSelection {
        source_id: source_id
            .ok_or_else(|| InvalidFilter::of("source_id").because("a source is required"))?,
        sink_id: fields.parsed("sink", not_empty)?.unwrap_or_default(),
    })
}

async fn list(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    let names = ["state", "source_id", "tenant_id", "sink", "limit", "cursor"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let filter = DeliveryFilter {
        state: fields.parsed("state", DeliveryStatus::parse)?,
        source_id: fields.parsed("source_id", not_empty)?,
        tenant_id: fields.parsed("tenant_id", tenant_name)?,
        sink_id: fields.parsed("sink", not_empty)?,
    };
    let cursor = fields.read_as("cursor")?;
    let limit = fields.limit(LIMIT, MAX_LIMIT)?;
    names::check_query(&api, &headers, &fields, HookPlace::Queue).await?;

    Ok(Json(api.admin.deliveries(filter, cursor, limit).await.map_err(failed)?))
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
    respond(&api, &source_id, api.admin.retry(step).await)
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

async fn sinks(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    let fields = Fields::read(query.as_deref(), &["source_id", "tenant_id"])?;
    let source = fields.parsed("source_id", not_empty)?;
    let tenant = fields.parsed("tenant_id", tenant_name)?;
    let of_tenant = SelectedNames { tenant_id: tenant.as_deref(), ..SelectedNames::default() };
    names::check(&api, &headers, of_tenant, HookPlace::Queue).await?;

    let listed = api.admin.sinks(source.as_deref(), tenant.as_deref()).await;
    respond(&api, &source.unwrap_or_default(), listed)
}

async fn pause(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let fields = Fields::read_without_body(query.as_deref(), &body, &["source_id", "sink"])?;
    let sinks = selection(&fields, fields.parsed("source_id", not_empty)?)?;
    respond(&api, &sinks.source_id, api.admin.set_paused(sinks.clone(), true).await)
}

async fn resume(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let fields = Fields::read_without_body(query.as_deref(), &body, &["source_id", "sink"])?;
    let sinks = selection(&fields, fields.parsed("source_id", not_empty)?)?;
    respond(&api, &sinks.source_id, api.admin.set_paused(sinks.clone(), false).await)
}
