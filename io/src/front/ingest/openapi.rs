//! The OpenAPI document of the ingest port.

use ankusa_actors::edge::{IngestConfig, Routing};

/// The OpenAPI document of the ingest port.
pub const OPENAPI: &str = include_str!("../../../../openapi/ingest.v1.json");

/// The default of `http.prefix`, the path prefix of catch URLs.
const PREFIX: &str = "/webhooks";
const CATCH: &str = "/webhooks/{source_id}";
const CATCH_OF_TENANT: &str = "/webhooks/{tenant_id}/{source_id}";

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
