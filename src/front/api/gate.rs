//! The steps around each operation that has a scope: who may call it, and what of its response that caller gets.

use std::sync::Arc;

use ankusa_actors::api::{ApiError, Route};
use ankusa_actors::secret_ids;
use axum::Extension;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::{StreamExt, TryStreamExt};

use super::auth::Authorizer;
use super::caller::Principal;
use super::lines::CREDENTIALS_SCOPE;
use super::local_user::TcpClient;
use super::reply::error_response;
use crate::front::http::listener::Origin;

const NOT_TRUSTED: &str =
    "without admin.tokens, this port admits only root and the node's own user";

/// The scopes that admit a request for an operation.
#[derive(Clone, Copy)]
pub(super) struct Access {
    pub(super) scope: &'static str,
    /// See [`Route::dry_run_scope`](ankusa_actors::api::Route::dry_run_scope).
    pub(super) dry_run_scope: Option<&'static str>,
}

impl Access {
    /// Returns `None` if the route needs no token.
    pub(super) fn of(route: &Route) -> Option<Self> {
        Some(Self { scope: route.scope?, dry_run_scope: route.dry_run_scope })
    }

    /// Returns `None` unless the request is a dry run. A second `dry_run` cannot undo that, because a repeated parameter is rejected.
    pub(super) fn scope_of_dry_run(self, uri: &Uri) -> Option<&'static str> {
        let mut pairs = uri.query().unwrap_or_default().split('&');
        self.dry_run_scope.filter(|_| pairs.any(|pair| pair == "dry_run=true"))
    }
}

pub(super) async fn guard(
    State(access): State<Access>,
    Extension(authorizer): Extension<Authorizer>,
    request: Request,
    next: Next,
) -> Response {
    // Either scope admits a dry run. An error names the one that only reads, so that nobody grants the other for it.
    let may_change = authorizer.check(request.headers(), access.scope).is_ok();
    let of_dry_run = access.scope_of_dry_run(request.uri()).filter(|_| !may_change);
    serve(of_dry_run.unwrap_or(access.scope), authorizer, request, next)
        .await
        .unwrap_or_else(|error| error_response(&error))
}

async fn serve(
    scope: &'static str,
    authorizer: Authorizer,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let token = authorizer.admit(request.uri(), request.headers(), scope)?;
    let principal = match &token {
        None if scope != "metrics:read" => admit_without_token(request.extensions()).await?,
        None | Some(_) => token.clone(),
    };
    if let Some(principal) = principal {
        request.extensions_mut().insert(principal);
    }

    let headers = request.headers().clone();
    let is_export = request.uri().path() == "/v1/export";
    let mut response = next.run(request).await;

    // A stream must not outlive its token.
    if response.body().size_hint().exact().is_none() {
        let revoked = authorizer.clone().until_revoked(headers.clone(), scope, token);
        response =
            response.map(|body| Body::from_stream(body.into_data_stream().take_until(revoked)));
    }

    // A secret id lets its reader send hooks. An export has hidden its own, because its bodies must stay.
    let may_know_ids = ["sources:read", CREDENTIALS_SCOPE]
        .iter()
        .any(|scope| authorizer.check(&headers, scope).is_ok());
    let has_bodies = is_export && response.status() == StatusCode::OK;
    if !may_know_ids && !has_bodies && is_json(&response) {
        response = response
            .map(|body| Body::from_stream(body.into_data_stream().map_ok(without_secret_ids)));
    }
    Ok(response)
}

/// Admits the users of the control socket, and a client whose certificate the port has verified.
async fn admit_without_token(
    extensions: &axum::http::Extensions,
) -> Result<Option<Principal>, ApiError> {
    let is_on_control_socket = |origin: &Origin| origin.remote.is_none();
    if extensions
        .get::<Origin>()
        .is_some_and(|origin| is_on_control_socket(origin) || origin.peer.is_some())
    {
        return Ok(None);
    }

    let refused = || ApiError::Unauthorized { message: Some(NOT_TRUSTED.to_owned()) };
    let client = extensions.get::<Arc<TcpClient>>().ok_or_else(refused)?;
    match client.trusted_user().await {
        Ok(Some(uid)) => Ok(Some(Principal::of_user(uid))),
        Ok(None) => Err(refused()),
        Err(error) => {
            let message = format!("cannot find the client's user, so set admin.tokens: {error}");
            Err(ApiError::UnknownUser { message })
        }
    }
}

fn is_json(response: &Response) -> bool {
    response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().ends_with(b"json"))
}

/// A chunk is a complete document, or a line of a stream.
fn without_secret_ids(chunk: Bytes) -> Bytes {
    secret_ids::hide(&String::from_utf8_lossy(&chunk)).into_owned().into()
}
