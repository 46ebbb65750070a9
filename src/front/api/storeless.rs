//! Rejects the routes that need a store, on a claim gateway that runs without one.

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ApiError;
use axum::Router;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;

use super::reply::error_response;

/// The path segments after `/v1/` whose routes need no store.
const SERVED: [&str; 7] = ["attention", "config", "status", "tree", "blob", "crash", "stop"];

pub(super) fn guard(routes: Router, admin: &Admin) -> Router {
    if admin.has_store() { routes } else { routes.route_layer(middleware::from_fn(reject)) }
}

async fn reject(request: Request, next: Next) -> Response {
    let resource =
        request.uri().path().strip_prefix("/v1/").and_then(|rest| rest.split('/').next());
    if resource.is_none_or(|resource| SERVED.contains(&resource)) {
        return next.run(request).await;
    }

    let message = "this node has only the role claim_check, and opens no store";
    error_response(&ApiError::StoreDisabled { message: message.to_owned() })
}
