//! Admin routes for the list of problems that `ctl status` and the console show, and for the nodes of the fleet.

use std::collections::BTreeSet;

use ankusa_actors::admin::DismissError;
use ankusa_actors::fleet::RetireError;
use ankusa_actors::health::{Health, Kind, Probe};
use axum::Json;
use axum::body::Body;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::deliveries::{not_empty, of_post};
use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::router::{Api, failed, unavailable};
use super::table::{GET, POST, Table};

type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    let table = Table::new().row(GET, "/v1/attention", list, "node:read", &[200, 400]);
    table
        .row(POST, "/v1/attention/dismiss", dismiss, "attention:write", &[200, 400, 404, 409, 503])
        .row(GET, "/v1/peers", peers, "node:read", &[200, 400, 409])
        .row(POST, "/v1/peers/retire", retire, "peers:write", &[200, 400, 404, 409, 503])
}

/// Returns a test for the kinds that the caller may see, and the reasons that a list may be incomplete, so that an empty list
/// is not mistaken for a healthy node.
fn visible(
    api: &Api,
    headers: &HeaderMap,
    health: &Health,
) -> (impl Fn(Kind) -> bool, BTreeSet<String>) {
    let mut missing: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.scope()).collect();
    missing.retain(|scope| api.admin.has_store() && api.authorizer.check(headers, scope).is_err());
    let scopes = missing.iter().map(|scope| format!("Missing scope {scope}"));
    let unchecked = scopes.chain(health.unknown.clone()).collect();
    (move |kind: Kind| !missing.contains(kind.scope()), unchecked)
}

async fn list(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let health = api.admin.check(Probe::Write).await;
    let (is_shown, unchecked) = visible(&api, &headers, &health);
    let (items, incidents) =
        (health.findings.items(&is_shown), health.findings.incidents(&is_shown));
    let mut list = json!({"items": items, "incidents": incidents, "unchecked": unchecked});
    if let Some(fleet) = api.admin.fleet(&health, is_shown) {
        list["fleet"] = json!(fleet);
    }
    Ok(Json(list))
}

async fn peers(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let health = api.admin.check(Probe::Skip).await;
    let (is_shown, unchecked) = visible(&api, &headers, &health);
    let mut fleet = api.admin.fleet(&health, is_shown).ok_or_else(no_peers)?;
    fleet.unchecked.extend(unchecked);
    Ok(Json(json!(fleet)))
}

async fn retire(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let fields = of_post(query.as_deref(), &body, &["node", "force"])?;
    let node = fields.parsed("node", not_empty)?;
    let node =
        node.ok_or_else(|| InvalidFilter::of("node").because("the name of a node is required"))?;
    let is_forced = fields.read_as("force")?.unwrap_or(false);
    api.admin.handles.fleet.now().ok_or_else(no_peers)?;
    Ok(Json(api.admin.retire_peer(&node, is_forced).await?))
}

fn no_peers() -> Refusal {
    let body =
        json!({"error": "peers_disabled", "message": "this node does not have intake.peers: true"});
    Refusal::new(StatusCode::CONFLICT, &body)
}

impl From<RetireError> for Refusal {
    fn from(error: RetireError) -> Self {
        let body = |name: &str| json!({"error": name, "message": error.to_string()});
        match error {
            RetireError::NotFound => Self::new(StatusCode::NOT_FOUND, &body("peer_not_found")),
            RetireError::Alive => Self::new(StatusCode::CONFLICT, &body("peer_alive")),
            RetireError::HasHooks => Self::new(StatusCode::CONFLICT, &body("peer_has_hooks")),
            RetireError::Unavailable(_) => unavailable(&body("peers_unavailable")).into(),
        }
    }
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
