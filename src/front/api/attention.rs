//! Admin routes for the list of problems that `ctl status` and the console show.

use std::collections::BTreeSet;

use ankusa_actors::admin::DismissError;
use ankusa_actors::health::{Kind, Probe};
use axum::Json;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::deliveries::{not_empty, of_post};
use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::router::{Api, failed};
use super::table::{GET, POST, Table};

type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    let table = Table::new().row(GET, "/v1/attention", list, "node:read", &[200, 400]);
    table.row(POST, "/v1/attention/dismiss", dismiss, "attention:write", &[200, 400, 404, 409, 503])
}

/// `unchecked` has the reasons that the list may be incomplete, so that an empty list is not mistaken for a healthy node.
async fn list(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let health = api.admin.check(Probe::Write).await;
    let mut missing: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.scope()).collect();
    missing.retain(|scope| api.admin.has_store() && api.authorizer.check(&headers, scope).is_err());
    let is_shown = |kind: Kind| !missing.contains(kind.scope());
    let (items, incidents) = (health.findings.items(is_shown), health.findings.incidents(is_shown));
    let scopes = missing.iter().map(|scope| format!("Missing scope {scope}"));
    let unchecked: BTreeSet<_> = scopes.chain(health.unknown).collect();
    Ok(Json(json!({"items": items, "incidents": incidents, "unchecked": unchecked})))
}

async fn dismiss(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let id = of_post(query.as_deref(), &body, &["id"])?.parsed("id", not_empty)?;
    let id = id.ok_or_else(|| InvalidFilter::of("id").because("the id of an item is required"))?;
    Ok(Json(api.admin.dismiss(&id).await?))
}

impl From<DismissError> for Refusal {
    fn from(error: DismissError) -> Self {
        let name = error.to_string();
        let (status, message) = match error {
            DismissError::NotFound => (
                StatusCode::NOT_FOUND,
                "no item has this id or kind; `ankusa ctl attention` lists them",
            ),
            DismissError::NotDismissible => {
                (StatusCode::CONFLICT, "this item ends only when its cause does")
            }
            DismissError::Admin(error) => return failed(error).into(),
        };
        Self::new(status, &json!({"error": name, "message": message}))
    }
}
