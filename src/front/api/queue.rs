//! Admin routes for the queue: its statistics, hooks and dead letters, and replay and purge.

use std::collections::BTreeSet;

use ankusa_actors::api::ApiError;
use ankusa_actors::dispatch::dlq::DeadFilter;
use ankusa_actors::dispatch::{Purgeable, ReplayStep, SinkSelection};
use ankusa_actors::history::HookPlace;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::ids::{HookId, is_name};
use ankusa_actors::model::reason::ReasonClass;
use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use serde_json::{Value, json};

use super::caller::acting;
use super::names;
use super::query::{Fields, InvalidFilter, not_empty, tenant_name};
use super::replays::is_by_hand;
use super::router::{Api, Control, failed, refuse};
use super::table::{DELETE, GET, POST, Table};

/// Default and maximum number of rows in a listing.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

/// Dead letters that one `DELETE` removes by default, and at most.
const PURGE_LIMIT: i64 = 1_000;
const MAX_PURGE_LIMIT: i64 = 10_000;

pub(super) type Answer = Result<Json<Value>, Response>;

/// Routes for authorized clients of the admin port.
pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/dlq", dlq, "dlq:read", &[200, 400, 409, 503])
        .row(DELETE, "/v1/dlq", purge_dlq, "dlq:write", &[200, 400, 409, 503])
        .row(POST, "/v1/dlq/replay", replay, "dlq:write", &[200, 400, 409, 503])
        .row(GET, "/v1/queue", queue, "queue:read", &[200, 400, 503])
        .row(GET, "/v1/queue/tenants", tenants, "queue:read", &[200, 400, 503])
        .row(GET, "/v1/tenants/{tenant}/queue", tenant_queue, "queue:read", &[200, 400, 404, 503])
        .row(POST, "/v1/tenants/{tenant}/purge", purge, "queue:write", &[200, 400, 404, 409, 503])
}

/// Routes that read the entire store. They are served on the control socket only.
pub(super) fn control_routes() -> Table<Control> {
    Table::new().local_row(POST, "/v1/recount", acting(recount), &[200, 400, 503])
}

/// A path segment that is not a valid tenant name.
pub(super) struct InvalidTenant;

impl From<InvalidTenant> for Response {
    fn from(_: InvalidTenant) -> Self {
        refuse(StatusCode::BAD_REQUEST, &json!({"error": "invalid_tenant"}))
    }
}

/// Validates a tenant name from a path.
pub(super) fn tenant(name: String) -> Result<String, InvalidTenant> {
    if is_name(&name) { Ok(name) } else { Err(InvalidTenant) }
}

/// Validates the tenant name that the router extracted. A segment that is not UTF-8 is invalid too.
pub(super) fn tenant_of(
    path: Result<Path<String>, PathRejection>,
) -> Result<String, InvalidTenant> {
    path.map_err(|_| InvalidTenant).and_then(|Path(name)| tenant(name))
}

fn dead_filter(fields: &Fields) -> Result<DeadFilter, InvalidFilter> {
    let (since_ms, until_ms) = fields.time_range()?;
    let filter = DeadFilter {
        source_id: fields.text("source_id").map(str::to_owned),
        tenant_id: fields.parsed("tenant_id", tenant_name)?,
        since_ms,
        until_ms,
        class: None,
    };

    let Some(reason) = fields.text("reason") else { return Ok(filter) };
    filter.with_reason(reason).ok_or_else(|| {
        let reasons = ReasonClass::ALL.map(ReasonClass::as_str).join(", ");
        InvalidFilter::of("reason")
            .because(format!("write one of: {reasons}, transform, interactive"))
    })
}

async fn dlq(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    let names = ["source_id", "tenant_id", "since", "until", "reason", "limit", "cursor"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let filter = dead_filter(&fields)?;
    let after = fields.read_as("cursor")?;
    let limit = fields.limit(LIMIT, MAX_LIMIT)?;
    names::check_query(&api, &headers, &fields, HookPlace::Queue).await?;
    Ok(Json(api.admin.dlq(&filter, after, limit).await.map_err(failed)?))
}

async fn purge_dlq(
    State(api): State<Api>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    // A filter in the body would be ignored, and every dead letter deleted.
    if !body.is_end_stream() {
        return Err(InvalidFilter::of("body").into());
    }

    let names = ["source_id", "tenant_id", "tenant", "since", "until", "reason", "limit", "cursor"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let mut filter = dead_filter(&fields)?;

    // `tenant` is another name for `tenant_id`.
    if let Some(tenant) = fields.parsed("tenant", tenant_name)? {
        if filter.tenant_id.is_some() {
            return Err(InvalidFilter::of("tenant").into());
        }
        filter.tenant_id = Some(tenant);
    }

    let limit = fields.read_as("limit")?.unwrap_or(PURGE_LIMIT).clamp(1, MAX_PURGE_LIMIT);
    let cursor = fields.read_as("cursor")?;
    names::check_query(&api, &headers, &fields, HookPlace::Queue).await?;
    let purged = api.admin.purge_dlq(&filter, cursor, limit.unsigned_abs()).await;
    Ok(Json(purged.map_err(failed)?))
}

async fn replay(
    State(api): State<Api>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    // A filter in the body would be ignored, and every dead letter replayed.
    if !body.is_end_stream() {
        return Err(InvalidFilter::of("body").into());
    }

    let names =
        ["source_id", "tenant_id", "id", "sink", "to_sink", "since", "until", "reason", "cursor"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let step = ReplayStep { filter: dead_filter(&fields)?, cursor: fields.read_as("cursor")? };
    let hook_id = fields.parsed("id", HookId::parse_typed)?;
    let sink_id = fields.parsed("sink", not_empty)?;
    let to_sink = fields.parsed("to_sink", not_empty)?;
    names::check_query(&api, &headers, &fields, HookPlace::Queue).await?;

    let (sink_id, to_sink) = (sink_id.as_deref(), to_sink.as_deref());
    let replayed = api.admin.replay_as(step, hook_id, sink_id, to_sink, is_by_hand(&headers)).await;
    if replayed == Err(ApiError::invalid("to_sink")) {
        let why = "must be the name of a sink of the given source that is enabled, and is not a log or redis sink";
        return Err(InvalidFilter::of("to_sink").because(why).into());
    }
    Ok(Json(replayed.map_err(failed)?))
}

async fn queue(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.queue().await.map_err(failed)?))
}

async fn tenants(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["limit", "cursor"])?;
    let after = fields.read_as("cursor")?;
    let limit = fields.limit(LIMIT, MAX_LIMIT)?;
    Ok(Json(api.admin.tenants(after, limit).await.map_err(failed)?))
}

async fn tenant_queue(
    State(api): State<Api>,
    path: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.tenant_queue(&tenant_of(path)?).await.map_err(failed)?))
}

/// Parses a list such as `pending,dead`. The states to purge must always be explicit.
fn states(text: &str) -> Option<BTreeSet<Purgeable>> {
    text.split(',').map(Purgeable::parse).collect()
}

async fn purge(
    State(api): State<Api>,
    path: Result<Path<String>, PathRejection>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Answer {
    let tenant = tenant_of(path)?;
    let fields = Fields::read(query.as_deref(), &["state", "source_id", "sink", "id", "cursor"])?;
    let wanted = fields.parsed("state", states)?.unwrap_or_default();
    let cursor = fields.read_as("cursor")?;
    let source_id = fields.parsed("source_id", not_empty)?;
    let sink_id = fields.parsed("sink", not_empty)?;
    let hook_id = fields.parsed("id", HookId::parse_typed)?;

    let sinks = match (source_id, sink_id) {
        (Some(source_id), sink_id) => {
            Some(SinkSelection { source_id, sink_id: sink_id.unwrap_or_default() })
        }
        (None, Some(_)) => return Err(InvalidFilter::of("sink").because("needs source_id").into()),
        (None, None) => None,
    };

    names::check_query(&api, &headers, &fields, HookPlace::Queue).await?;
    let purged = api.admin.purge_selected(&tenant, &wanted, sinks, hook_id, cursor).await;
    Ok(Json(purged.map_err(failed)?))
}

async fn recount(State(control): State<Control>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["repair"])?;
    let repair = fields.flag("repair")?;
    let admin = &control.api.admin;
    let counted: Result<Value, ApiError> = if repair {
        admin.audit.run(Entry::new("counters.repair", "store"), admin.recount(true)).await
    } else {
        admin.recount(false).await
    };
    Ok(Json(counted.map_err(failed)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_are_named_one_by_one() {
        let all = Purgeable::ALL.into_iter().collect();
        assert_eq!(states("dead,pending,inflight"), Some(all));
        for none in ["", "all", "dead,", "dead, pending", "Dead"] {
            assert_eq!(states(none), None, "{none:?}");
        }
    }
}
