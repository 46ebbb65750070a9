//! The admin API: one set of routes over two transports, the admin port and the control socket.
//!
//! The control socket also serves node-local routes, which only the host's owner may use. It is authenticated by its file
//! mode. The admin port is authenticated by bearer tokens, or without them admits the users of the control socket.

use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ApiError;
use ankusa_actors::ports::BlobStores;
use axum::Router;
use axum::body::Body;
use axum::response::Response;
use hyper::body::Incoming;
use tokio::sync::watch;
use tower::ServiceExt;

use super::archive;
use super::audit;
use super::auth::Authorizer;
use super::backup;
use super::blob;
use super::deliveries;
use super::destinations;
use super::erase;
use super::limits;
use super::queue;
use super::reload;
use super::replays;
use super::reply::error_response;
use super::route_guard;
use super::secrets;
use super::sources::{self, SourcesApi};
use super::spool::Spool;
use super::storeless;
use super::table::Table;
use crate::front::console;
use crate::front::http::listener::{Origin, Serve};
use crate::telemetry::metrics::Metrics;

/// The state that all routes share.
#[derive(Clone)]
pub(crate) struct Api {
    pub admin: Admin,
    pub metrics: Arc<Metrics>,
    pub sources: SourcesApi,
    pub authorizer: Authorizer,
}

/// The state of the control socket's routes.
#[derive(Clone)]
pub(crate) struct Control {
    pub api: Api,
    pub allow_crash: bool,
    /// Set by `POST /v1/stop`.
    pub stop: Arc<watch::Sender<bool>>,
    pub stores: BlobStores,
    /// Temporary storage for objects that are being uploaded.
    pub spool: Spool,
}

/// Adapts a router to [`Serve`].
#[derive(Clone)]
pub(crate) struct Routes(pub Router);

impl Serve for Routes {
    type Body = Body;
    type Error = !;

    fn serve(
        &self,
        mut request: axum::http::Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = Result<Response, !>> + Send + 'static {
        request.extensions_mut().insert(origin);
        self.0.clone().oneshot(request.map(Body::new))
    }
}

/// The routes of the admin port.
pub(crate) fn admin_routes(api: Api) -> Router {
    let routes = admin_table().router(api.authorizer.clone());
    let routes = storeless::guard(routes.with_state(api.clone()), &api.admin);
    routes.merge(console::routes()).fallback(not_found).method_not_allowed_fallback(not_found)
}

pub(super) fn admin_table() -> Table<Api> {
    Table::new()
        .add(super::documents::get)
        .add(super::asyncapi::get)
        .merge(super::node::routes())
        .merge(reload::routes())
        .merge(queue::routes())
        .merge(deliveries::routes())
        .merge(destinations::routes())
        .merge(super::history::routes())
        .merge(super::hooks::routes())
        .merge(super::names::routes())
        .merge(archive::routes())
        .merge(replays::routes())
        .merge(super::catch_up::routes())
        .merge(super::payloads::routes())
        .merge(audit::routes())
        .merge(backup::routes())
        .merge(super::tail::routes())
        .merge(limits::routes())
        .merge(super::bulk::routes())
        .merge(super::dead_letters::routes())
        .merge(super::quarantine::routes())
        .merge(erase::routes())
        .merge(super::erase_hooks::routes())
        .merge(sources::routes())
        .merge(super::source_health::routes())
        .merge(super::trial::routes())
        .merge(super::providers::routes())
        .merge(super::traffic::routes())
        .merge(super::attention::routes())
}

/// The routes of the control socket: those of the admin port, plus the node-local ones.
pub(crate) fn control_routes(control: Control) -> Router {
    let local = local_table().router(control.api.authorizer.clone());
    let local = local.method_not_allowed_fallback(not_found).with_state(control.clone());
    let local = storeless::guard(local, &control.api.admin);

    let guard = route_guard::control_routes(control.api.admin.clone());
    admin_routes(control.api).merge(local).merge(guard)
}

/// The routes that only the control socket has.
pub(super) fn local_table() -> Table<Control> {
    Table::new()
        .merge(super::node::control_routes())
        .merge(super::store::control_routes())
        .merge(super::process::control_routes())
        .merge(archive::control_routes())
        .merge(backup::control_routes())
        .merge(secrets::control_routes())
        .merge(super::test_hook::control_routes())
        .merge(blob::control_routes())
}

pub(super) async fn not_found() -> Response {
    error_response(&ApiError::NOT_FOUND)
}
