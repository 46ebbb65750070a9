//! Admin routes for the queue: its statistics, hooks and dead letters, and replay and purge.

use ankusa_actors::api::ApiError;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::ids::is_name;
use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};

use super::caller::acting;
use super::query::Fields;
use super::router::{Api, Control, failed, refuse};
use super::table::{GET, POST, Table};

/// Default and maximum number of rows in a listing.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

pub(super) type Answer = Result<Json<Value>, Response>;

/// Routes for authorized clients of the admin port.
pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/queue", queue, "queue:read", &[200, 400, 503])
        .row(GET, "/v1/queue/tenants", tenants, "queue:read", &[200, 400, 503])
        .row(GET, "/v1/tenants/{tenant}/queue", tenant_queue, "queue:read", &[200, 400, 404, 503])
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
