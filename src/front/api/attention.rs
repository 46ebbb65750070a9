//! Admin routes for the list of problems that `ctl status` and the console show, and for the nodes of the fleet.

use std::collections::BTreeSet;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::attention::{
    AttentionList, DismissAttention, ListAttention, ListPeers, RetirePeer, RetireQuery,
};
use ankusa_actors::health::{Health, Kind, Probe};
use axum::http::HeaderMap;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(dismiss).add(peers).add(retire)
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

async fn list(api: Api, request: ApiRequest<ListAttention>) -> Handled<ListAttention> {
    let health = api.admin.check(Probe::Write).await;
    let visibility = Visibility::of(&api, &request.head.headers, &health);
    let is_shown = |kind: Kind| visibility.shows(kind);

    Ok(Reply::json(AttentionList {
        items: health.findings.items(is_shown),
        incidents: health.findings.incidents(is_shown),
        fleet: api.admin.health.fleet_report(&health, is_shown),
        unchecked: visibility.unchecked,
    }))
}

async fn dismiss(api: Api, request: ApiRequest<DismissAttention>) -> Handled<DismissAttention> {
    Ok(Reply::json(api.admin.dismiss(&request.query.id).await?))
}

async fn peers(api: Api, request: ApiRequest<ListPeers>) -> Handled<ListPeers> {
    let health = api.admin.check(Probe::Skip).await;
    let visibility = Visibility::of(&api, &request.head.headers, &health);

    let fleet = api.admin.health.fleet_report(&health, |kind| visibility.shows(kind));
    let mut fleet = fleet.ok_or_else(no_peers)?;
    fleet.unchecked.extend(visibility.unchecked);
    Ok(Reply::json(fleet))
}

async fn retire(api: Api, request: ApiRequest<RetirePeer>) -> Handled<RetirePeer> {
    let RetireQuery { node, force } = request.query;
    api.admin.fleet.now().ok_or_else(no_peers)?;
    Ok(Reply::json(api.admin.retire_peer(&node, force).await?))
}

fn no_peers() -> ApiError {
    ApiError::PeersDisabled { message: "this node does not have intake.peers: true".to_owned() }
}
