//! The route guard's management API, on its own listener: listing and changing routes, IP rules, and the dry run.

use std::ops::Bound;
use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ApiError;
use ankusa_actors::edge::{RouteChange, RouteStoreError, RoutesNow};
use ankusa_actors::model::route::{
    DRY_RUN_ID, Invalid, IpRules, Route, RouteFields, RoutePatch, RouteSpec, is_route_id, question,
};
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde_json::{Map, Value, json};

use super::auth::Authorizer;
use super::query::{Fields, InvalidFilter};
use super::refusal::Refusal;
use super::request::read_body;
use super::router::{failed, not_found, unavailable};
use super::table::{DELETE, Endpoint, GET, PATCH, POST, PUBLIC, PUT, Table};
use crate::config::{DefinitionKind, json_object};

/// The OpenAPI document of this listener.
pub const OPENAPI: &str = include_str!("../../../openapi/routes.v1.json");

/// Default and maximum number of routes per page.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 200;

/// The state of the routes API.
#[derive(Clone)]
pub(crate) struct RoutesApi {
    pub admin: Admin,
    pub authorizer: Authorizer,
}

type Answer = Result<Response, Refusal>;
type IdInPath = Result<Path<String>, PathRejection>;

/// The routes of the listener.
pub(crate) fn listener_routes(api: RoutesApi) -> Router {
    let routes = public().merge(guarded()).router(api.authorizer.clone());
    routes.fallback(not_found).method_not_allowed_fallback(not_found).with_state(api)
}

/// The same routes for the control socket, which has its own `/health`.
pub(super) fn control_routes(admin: Admin) -> Router {
    let api = RoutesApi { admin, authorizer: Authorizer::default() };
    let if_enabled = middleware::from_fn_with_state(api.clone(), require_enabled);
    let routes = guarded().router(api.authorizer.clone());
    routes.layer(if_enabled).method_not_allowed_fallback(not_found).with_state(api)
}

/// Lists the endpoints of this listener, for its documentation.
pub fn routes_endpoints() -> Vec<Endpoint> {
    public().merge(guarded()).endpoints()
}

fn public() -> Table<RoutesApi> {
    let health = Table::new().row(GET, "/health", health, PUBLIC, &[200]);
    health.row(GET, "/openapi.json", openapi, PUBLIC, &[200])
}

pub(super) fn guarded() -> Table<RoutesApi> {
    Table::new()
        .row(GET, "/admin/routes", list, "routes:read", &[200, 400, 503])
        .row(POST, "/admin/routes", create, "routes:write", &[201, 400, 409, 413, 503])
        .row(POST, "/admin/routes/test", dry_run, "routes:read", &[200, 400, 413, 503])
        .row(GET, "/admin/routes/{id}", show, "routes:read", &[200, 404, 500, 503])
        .row(PUT, "/admin/routes/{id}", replace, "routes:write", &[200, 400, 409, 413, 503])
        .row(
            PATCH,
            "/admin/routes/{id}",
            patch,
            "routes:write",
            &[200, 400, 404, 409, 413, 500, 503],
        )
        .row(DELETE, "/admin/routes/{id}", delete, "routes:write", &[204, 404, 503])
        .row(GET, "/admin/ip-rules", rules, "routes:read", &[200, 500, 503])
        .row(PUT, "/admin/ip-rules", replace_rules, "routes:write", &[200, 400, 413, 503])
}

async fn require_enabled(State(api): State<RoutesApi>, request: Request, next: Next) -> Response {
    match api.admin.routes() {
        Ok(_) => next.run(request).await,
        Err(error) => failed(error),
    }
}

async fn openapi() -> Response {
    ([(CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

async fn health(State(api): State<RoutesApi>) -> Json<Value> {
    let now = api.admin.routes.table().now();
    Json(json!({"status": "ok", "routes": now.set.routes().len()}))
}

struct ListQuery {
    limit: usize,
    enabled: Option<bool>,
    /// The id of the last route of the previous page.
    cursor: Option<String>,
}

impl ListQuery {
    fn read(query: Option<&str>) -> Result<Self, InvalidFilter> {
        let fields = Fields::read(query, &["enabled", "limit", "cursor"])?;
        let limit = |text: &str| text.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
        Ok(Self {
            limit: fields.parsed("limit", limit)?.unwrap_or(LIMIT),
            enabled: fields.read_as("enabled")?,
            cursor: fields.parsed("cursor", |text| is_route_id(text).then(|| text.to_owned()))?,
        })
    }
}

async fn list(State(api): State<RoutesApi>, RawQuery(query): RawQuery) -> Answer {
    let ListQuery { limit, enabled, cursor } =
        ListQuery::read(query.as_deref()).map_err(invalid_query)?;
    let now = current_routes(&api)?;

    let start = cursor.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let mut wanted = now
        .set
        .routes()
        .range::<str, _>((start, Bound::Unbounded))
        .map(|(_, route)| route)
        .filter(|route| enabled.is_none_or(|enabled| route.spec.enabled == enabled));
    let page: Vec<&Arc<Route>> = wanted.by_ref().take(limit).collect();

    let has_more = wanted.next().is_some();
    let next = if has_more { page.last().map(|route| route.id.as_str()) } else { None };
    let routes: Vec<Value> = page.iter().map(|route| route.to_json()).collect();
    Ok(Json(json!({"routes": routes, "next_cursor": next})).into_response())
}

async fn create(State(api): State<RoutesApi>, body: Body) -> Answer {
    let fields = RouteFields::read(read_definition(DefinitionKind::Route, body).await?)
        .map_err(invalid_route)?;
    let id = fields.id.clone();
    let spec = spec(fields, id.as_deref())?;
    apply(StatusCode::CREATED, &api, RouteChange::Create { id, spec }).await
}

async fn show(State(api): State<RoutesApi>, id: IdInPath) -> Answer {
    let id = route_id(id)?;
    let now = current_routes(&api)?;
    if let Some(reason) = now.unreadable.get(&id).cloned() {
        return Err(refuse(RouteStoreError::Unreadable { id, reason }));
    }
    let route = now.set.routes().get(&id).ok_or_else(|| refuse(RouteStoreError::NotFound))?;
    Ok(Json(route.to_json()).into_response())
}

async fn replace(State(api): State<RoutesApi>, id: IdInPath, body: Body) -> Answer {
    let id = route_id(id)?;
    let mut fields = read_definition(DefinitionKind::Route, body).await?;
    // The id in the path overrides one in the body.
    fields.insert("id".to_owned(), Value::from(id.as_str()));
    let fields = RouteFields::read(fields).map_err(invalid_route)?;
    let spec = spec(fields, Some(&id))?;
    apply(StatusCode::OK, &api, RouteChange::Put { id, spec }).await
}

async fn patch(State(api): State<RoutesApi>, id: IdInPath, body: Body) -> Answer {
    let id = route_id(id)?;
    let patch = RoutePatch::read(read_definition(DefinitionKind::Route, body).await?)
        .map_err(invalid_route)?;
    apply(StatusCode::OK, &api, RouteChange::Patch { id, patch }).await
}

async fn delete(State(api): State<RoutesApi>, id: IdInPath) -> Answer {
    let id = route_id(id)?;
    apply(StatusCode::NO_CONTENT, &api, RouteChange::Delete { id }).await
}

async fn rules(State(api): State<RoutesApi>) -> Answer {
    let now = current_routes(&api)?;
    if let Some(reason) = now.rules_unreadable.clone() {
        return Err(refuse(RouteStoreError::Unreadable { id: "ip-rules".to_owned(), reason }));
    }
    Ok(Json(now.set.rules().as_ref()).into_response())
}

async fn replace_rules(State(api): State<RoutesApi>, body: Body) -> Answer {
    let rules = IpRules::read(read_definition(DefinitionKind::IpRules, body).await?);
    let rules = rules.map_err(|error| bad_request("invalid_ip_rules", error))?;
    let shown = Json(json!(rules)).into_response();
    let store = &api.admin.routes;
    store.change(RouteChange::Rules(rules)).await.map_err(refuse)?;
    Ok(shown)
}

async fn dry_run(State(api): State<RoutesApi>, body: Body) -> Answer {
    let (method, path, client) = question(&read_object(body).await?)
        .map_err(|error| bad_request("invalid_request", error))?;
    let path = path.split_once('?').map_or(path.as_str(), |(path, _query)| path);

    let now = current_routes(&api)?;
    let decision = now.set.decide(&method, path, Some(client));
    if now.is_unsure(decision.reason) {
        return Err(refuse(RouteStoreError::Unavailable("some routes cannot be read".to_owned())));
    }
    Ok(Json(decision.to_json()).into_response())
}

/// Returns the current routes, or 503 while they are still loading.
fn current_routes(api: &RoutesApi) -> Result<Arc<RoutesNow>, Refusal> {
    let now = api.admin.routes.table().now();
    if now.is_loading {
        let why = "the routes have not been read yet";
        return Err(refuse(RouteStoreError::Unavailable(why.to_owned())));
    }
    Ok(now)
}

/// Applies a change, and responds with `status` and the resulting route, if there is one.
async fn apply(status: StatusCode, api: &RoutesApi, change: RouteChange) -> Answer {
    let changed = api.admin.routes.change(change).await.map_err(refuse)?;
    Ok(match changed {
        Some(route) => (status, Json(route.to_json())).into_response(),
        None => status.into_response(),
    })
}

fn route_id(id: IdInPath) -> Result<String, Refusal> {
    id.map(|Path(id)| id).map_err(|_| refuse(RouteStoreError::NotFound))
}

fn spec(fields: RouteFields, id: Option<&str>) -> Result<Box<RouteSpec>, Refusal> {
    if id == Some(DRY_RUN_ID) {
        return Err(invalid_route(Invalid::new("id", "this id is reserved")));
    }
    RouteSpec::new(fields).map(Box::new).map_err(invalid_route)
}

/// Reads the entire body, which must be a JSON object.
async fn read_object(body: Body) -> Result<Map<String, Value>, Refusal> {
    json_object(&read_body(body).await?).ok_or_else(|| {
        let body = json!({"error": "invalid_body", "message": "body must be a JSON object"});
        Refusal::new(StatusCode::BAD_REQUEST, &body)
    })
}

/// Reads a body that may use the spellings of the configuration.
async fn read_definition(part: DefinitionKind, body: Body) -> Result<Map<String, Value>, Refusal> {
    let mut fields = read_object(body).await?;
    part.normalize(&mut fields);
    Ok(fields)
}

fn invalid_query(InvalidFilter { field, .. }: InvalidFilter) -> Refusal {
    let body = json!({"error": "invalid_query", "field": field});
    Refusal::new(StatusCode::BAD_REQUEST, &body)
}

fn invalid_route(error: Invalid) -> Refusal {
    bad_request("invalid_route", error)
}

fn bad_request(name: &str, Invalid { field, message }: Invalid) -> Refusal {
    let body = json!({"error": name, "field": field, "message": message});
    Refusal::new(StatusCode::BAD_REQUEST, &body)
}

fn refuse(error: RouteStoreError) -> Refusal {
    let name = error.to_string();
    match error {
        RouteStoreError::NotFound => Refusal::new(StatusCode::NOT_FOUND, &json!({"error": name})),
        RouteStoreError::Duplicate { conflicting_id } => {
            let body = json!({"error": name, "conflicting_id": conflicting_id});
            Refusal::new(StatusCode::CONFLICT, &body)
        }
        RouteStoreError::TooMany { max_routes } => {
            Refusal::new(StatusCode::CONFLICT, &json!({"error": name, "max_routes": max_routes}))
        }
        RouteStoreError::Invalid(error) => invalid_route(error),
        RouteStoreError::Unreadable { id, reason } => {
            failed(ApiError::CorruptValue { family: "default".to_owned(), key: id, reason }).into()
        }
        RouteStoreError::Unavailable(message) => {
            unavailable(&json!({"error": name, "message": message})).into()
        }
    }
}

#[cfg(test)]
#[test]
fn the_openapi_document_names_each_scope() {
    public().merge(guarded()).assert_scopes_are_documented(OPENAPI);
}
