//! The OpenAPI documents of the admin API, and the operations that serve them.

use std::sync::LazyLock;

use ankusa_actors::api::documents::{GetOpenApi, GetRoutesOpenApi};
use serde_json::Value;

use super::openapi;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::route_guard::{self, RoutesApi};
use super::router::{self, Api};
use crate::front::http::listener::Origin;

const ADMIN_PORT: &str = "Health, metrics, the queue and the sources of one node. The control socket serves the same API, plus \
    operations that are restricted to the host's owner. Without `admin.tokens`, an operation with a scope admits only root, the node's \
    user and a verified client certificate. For a token without `sources:read` or `credentials:read`, each response hides the random \
    part of a secret source id. The parameter `source_id` also accepts that form.";

const ROUTES_PORT: &str = "Manages the route guard, the allowlist of requests on the ingest port. The port `routes.admin.port` serves \
    this API with the admin tokens, and so does the control socket. A change is durable and applies to every request by the time its \
    response is sent.";

const CONTROL_SOCKET: &str = "The operations that only the host's owner may use. The control socket needs no token. It also serves the \
    admin API and the route guard's API, and its `GET /openapi.json` describes all three. The route guard's operations return 409 \
    `routes_disabled` unless `routes.enabled` is true. On a node without a store, an operation that needs one returns 409 \
    `store_disabled`.";

const EVERY_API: &str = "On any path, a malformed or oversized request head gets 400, 414 or 431. An operation that describes no body \
    rejects one. A later release can add fields to any response, and codes to its errors.";

#[derive(Clone, Copy, Debug)]
pub enum ApiDocument {
    AdminPort,
    RoutesPort,
    /// Everything that the control socket serves.
    ControlSocket,
    /// The operations that no port serves.
    OnlyControlSocket,
}

impl ApiDocument {
    pub fn generate(self) -> Value {
        let (title, description, operations) = match self {
            Self::AdminPort => ("admin", ADMIN_PORT, router::admin_table().operations),
            Self::RoutesPort => ("routes", ROUTES_PORT, route_guard::port_table().operations),
            Self::ControlSocket => {
                let tables = [
                    router::admin_table().operations,
                    router::local_table().operations,
                    route_guard::guarded().operations,
                ];
                ("control socket", CONTROL_SOCKET, tables.concat())
            }
            Self::OnlyControlSocket => {
                ("control socket", CONTROL_SOCKET, router::local_table().operations)
            }
        };
        openapi::document(title, &format!("{description} {EVERY_API}"), &operations)
    }
}

pub(super) async fn get(_: Api, request: ApiRequest<GetOpenApi>) -> Handled<GetOpenApi> {
    static OF_PORT: LazyLock<String> =
        LazyLock::new(|| ApiDocument::AdminPort.generate().to_string());
    static OF_SOCKET: LazyLock<String> =
        LazyLock::new(|| ApiDocument::ControlSocket.generate().to_string());

    let is_on_socket =
        request.head.extensions.get::<Origin>().is_some_and(|origin| origin.remote.is_none());
    let text = if is_on_socket { OF_SOCKET.as_str() } else { OF_PORT.as_str() };
    Ok(Reply::of_body(text.into()))
}

pub(super) async fn get_of_routes(
    _: RoutesApi,
    _: ApiRequest<GetRoutesOpenApi>,
) -> Handled<GetRoutesOpenApi> {
    static TEXT: LazyLock<String> =
        LazyLock::new(|| ApiDocument::RoutesPort.generate().to_string());
    Ok(Reply::of_body(TEXT.as_str().into()))
}
