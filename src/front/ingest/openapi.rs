//! The description of the ingest port: its OpenAPI document and the endpoints that the document must list.

use ankusa_actors::edge::{IngestConfig, Routing};

use crate::front::api::table::Endpoint;

/// The OpenAPI document of the ingest port.
pub const OPENAPI: &str = include_str!("../../../openapi/ingest.v1.json");

/// The default of `http.prefix`, the path prefix of catch URLs.
const PREFIX: &str = "/webhooks";
const CATCH: &str = "/webhooks/{source_id}";
const CATCH_OF_TENANT: &str = "/webhooks/{tenant_id}/{source_id}";
/// The error statuses of a catch URL. Any 2xx is possible too, because a source configures its success response.
const CATCH_ERROR_STATUSES: [u16; 11] = [400, 401, 403, 404, 413, 414, 429, 431, 502, 503, 508];
/// The statuses of a provider's GET handshake.
const GET_CATCH_STATUSES: [u16; 5] = [200, 400, 403, 404, 503];

/// Returns the OpenAPI document of the ingest port, with this node's catch URLs.
pub(super) fn document(config: &IngestConfig) -> serde_json::Value {
    // The document is embedded, and a test checks that it parses.
    let mut document: serde_json::Value = serde_json::from_str(OPENAPI).unwrap_or_default();
    if let Some(serde_json::Value::Object(paths)) = document.get_mut("paths") {
        let (served, unserved) = match config.routing {
            Routing::Path => (CATCH, CATCH_OF_TENANT),
            Routing::TenantPath => (CATCH_OF_TENANT, CATCH),
        };
        paths.shift_remove(unserved);

        // Move the served one to the configured prefix.
        if let Some(catch) = paths.shift_remove(served) {
            let path = served.trim_prefix(PREFIX);
            paths.insert(format!("{}{path}", config.prefix), catch);
        }
    }
    document
}

/// Lists the endpoints of the ingest port, for its documentation. A node serves one of the two catch URLs, under
/// `http.prefix`.
pub fn ingest_endpoints() -> Vec<Endpoint> {
    let endpoint =
        |path, method, statuses: &[u16]| Endpoint { path, method, statuses: statuses.to_vec() };
    let catch: Vec<u16> = (200..300).chain(CATCH_ERROR_STATUSES).collect();
    let mut endpoints = vec![
        endpoint("/health", "GET", &[200]),
        endpoint("/ready", "GET", &[200, 503]),
        endpoint("/openapi.json", "GET", &[200]),
        endpoint(CATCH, "GET", &GET_CATCH_STATUSES),
        endpoint(CATCH, "POST", &catch),
        endpoint(CATCH_OF_TENANT, "GET", &GET_CATCH_STATUSES),
        endpoint(CATCH_OF_TENANT, "POST", &catch),
    ];
    endpoints.sort();
    endpoints
}
