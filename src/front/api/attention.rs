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

use super::query::{Fields, InvalidFilter, not_empty};
use super::refusal::Refusal;
use super::router::{Api, failed, unavailable};
use super::table::{GET, POST, Table};

type Answer = Result<Json<Value>, Refusal>;

pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/attention", list, "node:read", &[200, 400])
        .row(POST, "/v1/attention/dismiss", dismiss, "attention:write", &[200, 400, 404, 409, 503])
        .row(GET, "/v1/peers", peers, "node:read", &[200, 400, 409])
        .row(POST, "/v1/peers/retire", retire, "peers:write", &[200, 400, 404, 409, 503])
}

/// The part of the node's health that a caller may see.
struct Visibility {
    missing_scopes: BTreeSet<&'static str>,
    /// The reasons that a list may be incomplete, so that an empty list is not mistaken for a healthy node.
    unchecked: BTreeSet<String>,
}

impl Visibility {
    fn of(api: &Api, headers: &HeaderMap, health: &Health) -> Self {
        let mut missing_scopes: BTreeSet<_> = Kind::ALL.iter().map(|kind| kind.scope()).collect();
        missing_scopes
            .retain(|scope| api.admin.has_store() && api.authorizer.check(headers, scope).is_err());

        let scopes = missing_scopes.iter().map(|scope| format!("Missing scope {scope}"));
        let unchecked = scopes.chain(health.unknown.clone()).collect();
        Self { missing_scopes, unchecked }
    }

    fn shows(&self, kind: Kind) -> bool {
        !self.missing_scopes.contains(kind.scope())
    }
}

async fn list(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let health = api.admin.check(Probe::Write).await;
    let visibility = Visibility::of(&api, &headers, &health);
    let is_shown = |kind: Kind| visibility.shows(kind);

    let items = health.findings.items(is_shown);
    let incidents = health.findings.incidents(is_shown);
    let mut list =
        json!({"items": items, "incidents": incidents, "unchecked": visibility.unchecked});
    if let Some(fleet) = api.admin.health.fleet_report(&health, is_shown) {
        list["fleet"] = json!(fleet);
    }
    Ok(Json(list))
}

async fn peers(State(api): State<Api>, RawQuery(query): RawQuery, headers: HeaderMap) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let health = api.admin.check(Probe::Skip).await;
    let visibility = Visibility::of(&api, &headers, &health);

    let mut fleet = api
        .admin
        .health
        .fleet_report(&health, |kind| visibility.shows(kind))
        .ok_or_else(no_peers)?;
    fleet.unchecked.extend(visibility.unchecked);
    Ok(Json(json!(fleet)))
}

async fn retire(State(api): State<Api>, RawQuery(query): RawQuery, body: Body) -> Answer {
    let fields = Fields::read_without_body(query.as_deref(), &body, &["node", "force"])?;
    let node = fields.parsed("node", not_empty)?;
    let node =
        node.ok_or_else(|| InvalidFilter::of("node").because("the name of a node is required"))?;
    let is_forced = fields.flag("force")?;

    api.admin.fleet.now().ok_or_else(no_peers)?;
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
    let id =
        Fields::read_without_body(query.as_deref(), &body, &["id"])?.parsed("id", not_empty)?;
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
