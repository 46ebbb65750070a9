//! The route table of an API. One row defines an operation: its method, path, handler, required scope and statuses. The
//! router, the authorization and the list that the OpenAPI document is tested against all derive from the rows.

use std::sync::{Arc, LazyLock};

use ankusa_actors::api::{Method, Operation, Route};
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::middleware;
use axum::response::Response;
use axum::routing::{MethodFilter, on};
use axum::{Extension, Router};
use futures_util::future::BoxFuture;

use super::auth::Authorizer;
use super::caller::{Acting, HasAdmin, acting};
use super::gate::{self, Access};
use super::openapi::Described;
use super::query_string::QueryReader;
use super::reply::{Handled, Reply, error_response};
use super::request::ApiRequest;

/// One operation of an API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// The path, with parameters in braces.
    pub path: &'static str,
    pub method: &'static str,
    /// Every status that the operation can return, in ascending order.
    pub statuses: Vec<u16>,
}

/// An HTTP method, by name and as the router's filter.
#[derive(Clone, Copy)]
pub(super) struct Verb {
    name: &'static str,
    filter: MethodFilter,
}

pub(super) const GET: Verb = Verb { name: "GET", filter: MethodFilter::GET };
pub(super) const POST: Verb = Verb { name: "POST", filter: MethodFilter::POST };
pub(super) const PUT: Verb = Verb { name: "PUT", filter: MethodFilter::PUT };
pub(super) const PATCH: Verb = Verb { name: "PATCH", filter: MethodFilter::PATCH };
pub(super) const DELETE: Verb = Verb { name: "DELETE", filter: MethodFilter::DELETE };

/// The scope of an operation that needs no token.
pub(super) const PUBLIC: &str = "";

pub(super) struct Table<S> {
    router: Router<S>,
    /// Each operation, and its scope.
    rows: Vec<(Endpoint, &'static str)>,
    pub(super) operations: Vec<Described>,
}

/// A handler without the types of its operation, so that the router's code is compiled once.
type Serve<S> = Arc<dyn Fn(S, Request) -> BoxFuture<'static, Response> + Send + Sync>;

impl<S: HasAdmin> Table<S> {
    pub(super) fn new() -> Self {
        Self { router: Router::new(), rows: Vec::new(), operations: Vec::new() }
    }

    /// Adds the operation that `handler` serves. A GET also serves HEAD.
    pub(super) fn add<O, F>(self, handler: fn(S, ApiRequest<O>) -> F) -> Self
    where
        O: Operation,
        F: Future<Output = Handled<O>> + Send + 'static,
    {
        let reader: LazyLock<QueryReader> = LazyLock::new(QueryReader::of::<O::Query>);
        let serve: Serve<S> = Arc::new(move |state, request: Request| {
            let (head, body) = request.into_parts();
            let handling =
                ApiRequest::read(head, body, &reader).map(|request| handler(state, request));
            Box::pin(async move {
                let handled = async { handling?.await }.await;
                handled.map_or_else(|error| error_response(&error), Reply::into_response)
            })
        });
        self.add_described(Described::of::<O>(), serve)
    }

    fn add_described(mut self, described: Described, serve: Serve<S>) -> Self {
        let route: Route = described.route;
        let verb = match route.method {
            Method::Get => GET,
            Method::Post => POST,
            Method::Put => PUT,
            Method::Patch => PATCH,
            Method::Delete => DELETE,
        };
        let handler = move |State(state): State<S>, request: Request| serve(state, request);

        let errors = route.all_errors().into_iter().map(|code| code.status());
        let mut statuses =
            Vec::from_iter(route.statuses.iter().map(|(status, _)| *status).chain(errors));
        statuses.retain(|status| route.scope.is_none() || ![401, 403].contains(status));
        statuses.sort_unstable();
        statuses.dedup();

        self.operations.push(described);
        match route.scope {
            Some(scope) => {
                let access = Access { scope, dry_run_scope: route.dry_run_scope };
                self.guarded_row(verb, route.path, handler, access, &statuses)
            }
            None if route.is_change() => {
                self.local_row(verb, route.path, acting(handler), &statuses)
            }
            None => self.local_row(verb, route.path, handler, &statuses),
        }
    }

    /// Adds an operation. A GET row also serves HEAD. `statuses` omits 401 and 403, which follow from `scope`.
    pub(super) fn row<T: 'static>(
        self,
        verb: Verb,
        path: &'static str,
        handler: impl Handler<T, S>,
        scope: &'static str,
        statuses: &[u16],
    ) -> Self {
        self.guarded_row(verb, path, handler, Access { scope, dry_run_scope: None }, statuses)
    }

    fn guarded_row<T: 'static>(
        mut self,
        Verb { name: method, filter }: Verb,
        path: &'static str,
        handler: impl Handler<T, S>,
        access: Access,
        statuses: &[u16],
    ) -> Self {
        let scope = access.scope;
        // An operation that changes something acts in its caller's name.
        let mut route = if method == "GET" || scope.ends_with(":read") {
            on(filter, handler)
        } else {
            on(filter, Acting::with_access(handler, access))
        };

        let mut statuses = statuses.to_vec();
        if scope != PUBLIC {
            route = route.route_layer(middleware::from_fn_with_state(access, gate::guard));
            statuses.extend([401, 403]);
            statuses.sort_unstable();
        }

        self.rows.push((Endpoint { path, method, statuses }, scope));
        self.router = self.router.route(path, route);
        self
    }

    /// Adds an operation of the control socket, which needs no token. A `handler` that changes something must be
    /// [`acting`](super::caller::acting).
    pub(super) fn local_row<T: 'static>(
        mut self,
        Verb { name: method, filter }: Verb,
        path: &'static str,
        handler: impl Handler<T, S>,
        statuses: &[u16],
    ) -> Self {
        self.rows.push((Endpoint { path, method, statuses: statuses.to_vec() }, PUBLIC));
        self.router = self.router.route(path, on(filter, handler));
        self
    }

    pub(super) fn merge(mut self, other: Self) -> Self {
        self.rows.extend(other.rows);
        self.operations.extend(other.operations);
        self.router = self.router.merge(other.router);
        self
    }

    pub(super) fn endpoints(self) -> Vec<Endpoint> {
        let mut endpoints: Vec<_> = self.rows.into_iter().map(|(endpoint, _)| endpoint).collect();
        endpoints.sort();
        endpoints
    }

    /// Returns the router, which checks the host and the token of each request whose row has a scope.
    pub(super) fn router(self, authorizer: Authorizer) -> Router<S> {
        self.router.layer(Extension(authorizer))
    }

    /// Asserts that each operation's description in the OpenAPI `document` names its scope.
    #[cfg(test)]
    pub(super) fn assert_scopes_are_documented(&self, document: &str) {
        let document: serde_json::Value = serde_json::from_str(document).unwrap();
        for (Endpoint { path, method, .. }, scope) in &self.rows {
            let description =
                document["paths"][path][method.to_lowercase()]["description"].to_string();
            let named =
                description.split_once("scope `").and_then(|(_, rest)| rest.split_once('`'));
            assert_eq!(named.map_or(PUBLIC, |(scope, _)| scope), *scope, "{method} {path}");
        }
    }
}
