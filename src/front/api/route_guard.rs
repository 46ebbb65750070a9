//! The route guard's management API, on its own listener: listing and changing routes, IP rules, and the dry run.

use std::ops::Bound;
use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::route_guard::{
    CreateRoute, DeleteRoute, GetIpRules, GetRoute, GetRoutesHealth, ListRoutes, ReplaceIpRules,
    ReplaceRoute, RoutePage, RoutesHealth, TestRoute, UpdateRoute,
};
use ankusa_actors::api::{ApiError, Json};
use ankusa_actors::edge::{RouteChange, RouteStoreError, RoutesNow};
use ankusa_actors::model::route::{
    DRY_RUN_ID, Invalid, IpRules, RouteEntry, RouteFields, RoutePatch, RouteSpec, question,
};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::Response;
use serde_json::{Map, Value};

use super::auth::Authorizer;
use super::reply::{Handled, Reply, error_response};
use super::request::{ApiRequest, read_body};
use super::router::not_found;
use super::table::Table;
use crate::config::{DefinitionKind, json_object};

/// The state of the routes API.
#[derive(Clone)]
pub(crate) struct RoutesApi {
    pub admin: Admin,
    pub authorizer: Authorizer,
}

/// The routes of the listener.
pub(crate) fn listener_routes(api: RoutesApi) -> Router {
    let routes = port_table().router(api.authorizer.clone());
    routes.fallback(not_found).method_not_allowed_fallback(not_found).with_state(api)
}

/// The same routes for the control socket, which has its own `/health`.
pub(super) fn control_routes(admin: Admin) -> Router {
    let api = RoutesApi { admin, authorizer: Authorizer::default() };
    let if_enabled = middleware::from_fn_with_state(api.clone(), require_enabled);
    let routes = guarded().router(api.authorizer.clone());
    routes.layer(if_enabled).method_not_allowed_fallback(not_found).with_state(api)
}

pub(super) fn port_table() -> Table<RoutesApi> {
    Table::new().add(health).add(super::documents::get_of_routes).merge(guarded())
}

pub(super) fn guarded() -> Table<RoutesApi> {
    let routes = Table::new().add(list).add(create).add(show).add(replace).add(patch).add(delete);
    routes.add(dry_run).add(rules).add(replace_rules)
}

async fn require_enabled(State(api): State<RoutesApi>, request: Request, next: Next) -> Response {
    match api.admin.routes() {
        Ok(_) => next.run(request).await,
        Err(error) => error_response(&error),
    }
}

async fn health(api: RoutesApi, _: ApiRequest<GetRoutesHealth>) -> Handled<GetRoutesHealth> {
    let routes = api.admin.routes.table().now().set.routes().len();
    Ok(Reply::json(RoutesHealth { status: "ok", routes }))
}

async fn list(api: RoutesApi, request: ApiRequest<ListRoutes>) -> Handled<ListRoutes> {
    let query = request.query;
    let limit = query.limit()?;
    let start = query.cursor()?.map_or(Bound::Unbounded, Bound::Excluded);
    let now = current_routes(&api)?;

    let mut wanted = now
        .set
        .routes()
        .range::<str, _>((start, Bound::Unbounded))
        .map(|(_, route)| route.as_ref())
        .filter(|route| query.enabled.is_none_or(|enabled| route.spec.enabled == enabled));
    let routes = Vec::from_iter(wanted.by_ref().take(limit).map(RouteEntry::from));

    let has_more = wanted.next().is_some();
    let next_cursor = routes.last().filter(|_| has_more).map(|route| route.id.clone());
    Ok(Reply::json(RoutePage { routes, next_cursor }))
}

async fn create(api: RoutesApi, request: ApiRequest<CreateRoute>) -> Handled<CreateRoute> {
    let fields = read_definition(DefinitionKind::Route, request.body).await?;
    let fields = RouteFields::read(fields).map_err(invalid_route)?;
    let change = RouteChange::Create { id: fields.id.clone(), spec: spec(fields)? };
    Ok(apply(&api, change).await?.status(StatusCode::CREATED))
}

async fn show(api: RoutesApi, request: ApiRequest<GetRoute>) -> Handled<GetRoute> {
    let id = request.path.id;
    let now = current_routes(&api)?;
    if let Some(reason) = now.unreadable.get(&id).cloned() {
        return Err(RouteStoreError::Unreadable { id, reason }.into());
    }
    let route = now.set.routes().get(&id).ok_or(ApiError::NOT_FOUND)?;
    Ok(Reply::json(RouteEntry::from(route.as_ref())))
}

async fn replace(api: RoutesApi, request: ApiRequest<ReplaceRoute>) -> Handled<ReplaceRoute> {
    let id = request.path.id;
    let mut fields = read_definition(DefinitionKind::Route, request.body).await?;
    // The id in the path overrides one in the body.
    fields.insert("id".to_owned(), Value::from(id.as_str()));
    let spec = spec(RouteFields::read(fields).map_err(invalid_route)?)?;
    apply(&api, RouteChange::Put { id, spec }).await
}

async fn patch(api: RoutesApi, request: ApiRequest<UpdateRoute>) -> Handled<UpdateRoute> {
    let fields = read_definition(DefinitionKind::Route, request.body).await?;
    let patch = RoutePatch::read(fields).map_err(invalid_route)?;
    apply(&api, RouteChange::Patch { id: request.path.id, patch }).await
}

async fn delete(api: RoutesApi, request: ApiRequest<DeleteRoute>) -> Handled<DeleteRoute> {
    api.admin.routes.change(RouteChange::Delete { id: request.path.id }).await?;
    Ok(Reply::no_content())
}

async fn rules(api: RoutesApi, _: ApiRequest<GetIpRules>) -> Handled<GetIpRules> {
    let now = current_routes(&api)?;
    if let Some(reason) = now.rules_unreadable.clone() {
        return Err(RouteStoreError::Unreadable { id: "ip-rules".to_owned(), reason }.into());
    }
    Ok(Reply::json(IpRules::clone(now.set.rules())))
}

async fn replace_rules(
    api: RoutesApi,
    request: ApiRequest<ReplaceIpRules>,
) -> Handled<ReplaceIpRules> {
    let rules = IpRules::read(read_definition(DefinitionKind::IpRules, request.body).await?)
        .map_err(|Invalid { field, message }| ApiError::InvalidIpRules { field, message })?;
    api.admin.routes.change(RouteChange::Rules(rules.clone())).await?;
    Ok(Reply::json(rules))
}

async fn dry_run(api: RoutesApi, request: ApiRequest<TestRoute>) -> Handled<TestRoute> {
    let (method, path, client) = question(&read_object(request.body).await?)
        .map_err(|Invalid { field, message }| ApiError::InvalidRequest { field, message })?;
    let path = path.split_once('?').map_or(path.as_str(), |(path, _query)| path);

    let now = current_routes(&api)?;
    let decision = now.set.decide(&method, path, Some(client));
    if now.is_unsure(decision.reason) {
        return Err(ApiError::store_unavailable("some routes cannot be read"));
    }
    Ok(Reply::json(decision.report()))
}

/// Returns the current routes, or 503 while they are still loading.
fn current_routes(api: &RoutesApi) -> Result<Arc<RoutesNow>, ApiError> {
    let now = api.admin.routes.table().now();
    if now.is_loading {
        return Err(ApiError::store_unavailable("the routes have not been read yet"));
    }
    Ok(now)
}

/// Applies a change that stores a route, and responds with that route.
async fn apply(api: &RoutesApi, change: RouteChange) -> Result<Reply<Json<RouteEntry>>, ApiError> {
    let route = api.admin.routes.change(change).await?.ok_or(ApiError::NOT_FOUND)?;
    Ok(Reply::json(RouteEntry::from(route.as_ref())))
}

fn spec(fields: RouteFields) -> Result<Box<RouteSpec>, ApiError> {
    if fields.id.as_deref() == Some(DRY_RUN_ID) {
        return Err(invalid_route(Invalid::new("id", "this id is reserved")));
    }
    RouteSpec::new(fields).map(Box::new).map_err(invalid_route)
}

/// Reads the entire body, which must be a JSON object.
async fn read_object(body: Body) -> Result<Map<String, Value>, ApiError> {
    json_object(&read_body(body).await?)
        .ok_or_else(|| ApiError::InvalidBody { message: "body must be a JSON object".to_owned() })
}

/// Reads a body that may use the spellings of the configuration.
async fn read_definition(part: DefinitionKind, body: Body) -> Result<Map<String, Value>, ApiError> {
    let mut fields = read_object(body).await?;
    part.normalize(&mut fields);
    Ok(fields)
}

fn invalid_route(error: Invalid) -> ApiError {
    RouteStoreError::Invalid(error).into()
}
