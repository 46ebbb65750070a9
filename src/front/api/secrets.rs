//! The route that rewraps the stored secrets. It is served on the control socket only.

use ankusa_actors::edge::source_store::RewrapError;
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::caller::acting;
use super::query::Fields;
use super::refusal::Refusal;
use super::router::{Control, unavailable};
use super::table::{POST, Table};

pub(super) fn control_routes() -> Table<Control> {
    Table::new().local_row(POST, "/v1/secrets/rewrap", acting(rewrap), &[200, 400, 409, 503])
}

async fn rewrap(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
) -> Result<Json<Value>, Refusal> {
    let is_dry_run = Fields::read(query.as_deref(), &["dry_run"])?.flag("dry_run")?;
    let admin = &control.api.admin;
    let report = admin.sources.rewrap(&admin.store, is_dry_run).await;
    Ok(Json(report.map_err(|error| refused(&error))?.to_json()))
}

fn refused(error: &RewrapError) -> Refusal {
    let body = |name: &str| json!({"error": name, "message": error.to_string()});
    let conflict = |name| Refusal::new(StatusCode::CONFLICT, &body(name));
    match error {
        RewrapError::NoKek => conflict("no_kek"),
        RewrapError::ReadOnly => conflict("source_store_read_only"),
        RewrapError::Undecryptable(_) => conflict("undecryptable_source"),
        RewrapError::NotCompacted(_) => unavailable(&body("not_compacted")).into(),
        RewrapError::Unavailable(_) | RewrapError::Offline(_) => {
            unavailable(&body("store_unavailable")).into()
        }
    }
}
