//! Identifies the caller of a request, so that its handler makes every change in that caller's name.

use std::pin::Pin;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::{ApiError, Route};
use ankusa_actors::model::audit::Caller;
use ankusa_actors::model::client_ip::client_ip;
use ankusa_actors::model::ids::HookId;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;

use super::gate::Access;
use super::reply::error_response;
use super::route_guard::RoutesApi;
use super::router::{Api, Control};
use crate::front::http::listener::Origin;

const REQUEST_ID: &str = "x-request-id";
const MAX_REQUEST_ID_BYTES: usize = 128;

/// A request extension: the name of the caller's token, or else its user id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Principal(pub(super) String);

impl Principal {
    pub(super) fn of_user(uid: u32) -> Self {
        Self(format!("uid:{uid}"))
    }
}

/// The state of a router, which makes its changes through an [`Admin`].
pub(super) trait HasAdmin: Clone + Send + Sync + 'static {
    fn admin(&mut self) -> &mut Admin;
}

impl HasAdmin for Api {
    fn admin(&mut self) -> &mut Admin {
        &mut self.admin
    }
}

impl HasAdmin for RoutesApi {
    fn admin(&mut self) -> &mut Admin {
        &mut self.admin
    }
}

impl HasAdmin for Control {
    fn admin(&mut self) -> &mut Admin {
        &mut self.api.admin
    }
}

/// A handler that changes something. Its state acts in the caller's name, and its response has the request's id.
#[derive(Clone)]
pub(super) struct Acting<H> {
    handler: H,
    route: Route,
}

impl<H> Acting<H> {
    pub(super) fn new(handler: H, route: Route) -> Self {
        Self { handler, route }
    }

    /// Whether the request must be rejected while the audit backlog is full. A dry run changes nothing.
    fn needs_audit_capacity(&self, request: &Request) -> bool {
        let dry_run_scope =
            Access::of(&self.route).and_then(|access| access.scope_of_dry_run(request.uri()));
        self.route.needs_audit_capacity() && dry_run_scope.is_none()
    }
}

impl<H: Handler<T, S>, T: 'static, S: HasAdmin> Handler<T, S> for Acting<H> {
    type Future = Pin<Box<dyn Future<Output = Response> + Send>>;

    fn call(self, request: Request, mut state: S) -> Self::Future {
        let caller = caller(&request, state.admin());
        let id = caller.request_id.as_deref().and_then(|id| HeaderValue::from_str(id).ok());
        let is_id_given = request.headers().get(REQUEST_ID) == id.as_ref();

        // The handler gets a state whose audit rows name this caller.
        let admin = state.admin().on_behalf_of(caller);
        let audit = self.needs_audit_capacity(&request).then(|| admin.audit.clone());
        *state.admin() = admin;

        Box::pin(async move {
            let has_capacity = match audit {
                Some(audit) => audit.admits().await,
                None => true,
            };
            let mut response = if has_capacity {
                self.handler.call(request, state).await
            } else {
                backlog_is_full()
            };

            // A generated id only serves to find rows, which a rejected request does not have.
            if let Some(id) = id
                && (is_id_given || !response.status().is_client_error())
            {
                response.headers_mut().insert(REQUEST_ID, id);
            }
            response
        })
    }
}

fn backlog_is_full() -> Response {
    let message = "the lifecycle sinks have not taken the earlier changes; nothing was changed";
    error_response(&ApiError::AuditBacklog { message: message.to_owned() })
}

fn caller(request: &Request, admin: &Admin) -> Caller {
    let headers = request.headers();
    let extensions = request.extensions();

    let forwarded: Vec<_> = headers.get_all("x-forwarded-for").iter().collect();
    let peer = extensions.get::<Origin>().and_then(|origin| origin.remote);
    let client =
        peer.map(|peer| client_ip(peer, &forwarded, admin.trusted_proxies()).unwrap_or(peer));

    let ingest = &admin.ingest;
    let new_id = || HookId::v7(ingest.clock.now_ms(), ingest.entropy.bits()).to_string();

    Caller {
        actor: extensions.get::<Principal>().map_or("anonymous", |name| &name.0).to_owned(),
        remote_ip: client.map(|client| client.to_string()),
        request_id: Some(given_request_id(headers).unwrap_or_else(new_id)),
    }
}

/// Returns the request id that the client has sent, if there is exactly one and it is valid.
fn given_request_id(headers: &HeaderMap) -> Option<String> {
    match headers.get_all(REQUEST_ID).iter().collect::<Vec<_>>().as_slice() {
        [only] => only.to_str().ok().filter(|id| is_request_id(id)).map(str::to_owned),
        _none_or_several => None,
    }
}

fn is_request_id(text: &str) -> bool {
    (1..=MAX_REQUEST_ID_BYTES).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._:-".contains(&byte))
}
