//! Checks the OpenAPI documents, and that a running node serves them and their operations.

use std::collections::BTreeSet;

use crate::common::node::TestNode;
use crate::common::{Client, request};
use ankusa_actors::api::SCOPES;
use ankusa_node::front::api::documents::ApiDocument;
use ankusa_node::front::ingest;
use serde_json::{Value, json};

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

fn documents() -> [Value; 5] {
    [
        read(ingest::OPENAPI),
        read(include_str!("../../openapi/claim_check.v1.json")),
        ApiDocument::AdminPort.generate(),
        ApiDocument::RoutesPort.generate(),
        ApiDocument::ControlSocket.generate(),
    ]
}

fn read(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

/// Collects the target of every `$ref` in a document.
fn references(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(to)) = fields.get("$ref") {
                found.insert(to.clone());
            }
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(values) => values.iter().for_each(|value| references(value, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn the_known_scopes_are_those_that_the_operations_name() {
    let text = ApiDocument::ControlSocket.generate().to_string();
    let is_scope = |word: &&str| word.ends_with(":read") || word.ends_with(":write");
    let named = BTreeSet::from_iter(text.split('`').filter(is_scope));
    assert_eq!(named, BTreeSet::from_iter(SCOPES.split_whitespace()));
}

/// Generators turn a boolean constant into invalid code. Two types with one name would get a number.
#[test]
fn every_document_has_the_version_no_boolean_constant_and_no_numbered_schema() {
    for document in documents() {
        assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));

        let text = document.to_string();
        assert!(!text.contains(r#""const":true"#) && !text.contains(r#""const":false"#));

        let mut names =
            document["components"]["schemas"].as_object().into_iter().flat_map(|all| all.keys());
        assert_eq!(names.find(|name| name.ends_with(['2', '3'])), None);
    }
}

/// Asserts that every reference resolves, that every component is used, and that no operations share an id.
fn assert_is_consistent(document: &Value) {
    let mut found = BTreeSet::new();
    references(document, &mut found);
    let mut named = BTreeSet::new();
    for kind in ["schemas", "responses", "parameters", "headers"] {
        let components = document["components"][kind].as_object().into_iter().flatten();
        named.extend(components.map(|(name, _)| format!("#/components/{kind}/{name}")));
    }
    assert_eq!(found, named);

    let operations = document["paths"].as_object().unwrap().values().flat_map(|methods| {
        let methods = methods.as_object().unwrap().values();
        methods.map(|operation| operation["operationId"].as_str().unwrap().to_owned())
    });
    let ids: Vec<String> = operations.collect();
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "{ids:?}");
}

#[test]
fn every_reference_of_a_document_resolves_and_every_component_is_used() {
    documents().iter().for_each(assert_is_consistent);
}

/// Whether `schema`, or a schema that it refers to, forbids fields that it does not name.
fn is_closed(schema: &Value, document: &Value) -> bool {
    match schema {
        Value::Object(fields) => fields.iter().any(|(name, value)| match (name.as_str(), value) {
            ("$ref", Value::String(target)) => {
                is_closed(document.pointer(&target[1..]).unwrap(), document)
            }
            ("additionalProperties" | "unevaluatedProperties", Value::Bool(false)) => true,
            _ => is_closed(value, document),
        }),
        Value::Array(values) => values.iter().any(|value| is_closed(value, document)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
    }
}

/// A generated client would reject the fields of a later release. `tests/clients/run.sh` finds undocumented fields.
#[test]
fn every_response_allows_further_fields() {
    for document in documents() {
        for (path, methods) in document["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                assert!(!is_closed(&operation["responses"], &document), "{method} {path}");
            }
        }
    }
}

/// Returns whether a port routes this method and path, even if it then rejects the request.
async fn is_routed(port: u16, method: &str, target: &str) -> bool {
    let mut client = Client::tcp(port).await;
    client.send(&request(method, target, &[], b"")).await.unwrap();
    let answer = client.answer_to(method).await.unwrap();
    answer.body != br#"{"error":"not_found"}"#
}

#[tokio::test]
async fn a_node_serves_its_documents_and_knows_the_methods_they_name_and_no_others() {
    // A source whose provider sends a GET handshake before any hook.
    let asked =
        json!({"handshake": {"type": "meta", "verify_token": "t"}, "sinks": [{"type": "log"}]});
    let every = json!({"id": "every", "path": "/*", "methods": ["POST", "GET"]});
    let config = json!({
        "source_store": {"type": "persistent"},
        "sources": {"asked": asked},
        "routes": {"enabled": true, "seed": [every, {"id": "orders", "path": "/orders"}]},
    });
    let node = TestNode::start(config).await;
    let admin = node.admin("/openapi.json").await.value();
    assert_eq!(admin, ApiDocument::AdminPort.generate());
    let socket = node.control("GET", "/openapi.json").await.unwrap().value();
    assert_eq!(socket, ApiDocument::ControlSocket.generate());

    let mut ingest = read(ingest::OPENAPI);
    let catch = "/webhooks/{tenant_id}/{source_id}";
    ingest["paths"].as_object_mut().unwrap().remove(catch).unwrap();
    assert_eq!(node.get("/openapi.json").await.value(), ingest);

    let guard = Client::once(node.routes_port, "GET", "/openapi.json", &[], "").await.value();
    assert_eq!(guard, ApiDocument::RoutesPort.generate());

    let documents = [(node.admin_port, admin), (node.http_port, ingest), (node.routes_port, guard)];
    for (port, document) in documents {
        for (path, methods) in document["paths"].as_object().unwrap() {
            let target = path.replace("{tenant}", "acme").replace("{name}", "orders");
            let target = target.replace("{source_id}", "asked").replace("{id}", "orders");
            // A valid request for the stream of events would never end.
            let target = target.replace("/v1/tail", "/v1/tail?unknown");
            for method in METHODS {
                let named = methods.get(method.to_lowercase()).is_some();
                // Any request to the ingest port may be a hook, and only a source with a handshake responds to GET.
                let asks = method == "GET" && path.contains('{');
                if port != node.http_port || (named && !asks) {
                    assert_eq!(is_routed(port, method, &target).await, named, "{method} {path}");
                }
            }
        }
    }
}

#[tokio::test]
async fn the_document_of_the_ingest_port_names_the_catch_urls_of_the_node() {
    let config = json!({"http": {"routing": "tenant_path", "prefix": "/in/hooks"}});
    let node = TestNode::start(config).await;
    let document = node.get("/openapi.json").await.value();
    let paths: Vec<&str> =
        document["paths"].as_object().unwrap().keys().map(String::as_str).collect();
    let expected = ["/health", "/ready", "/openapi.json", "/in/hooks/{tenant_id}/{source_id}"];
    assert_eq!(paths, expected);
}

#[tokio::test]
async fn nobody_is_asked_for_a_token_to_read_the_document() {
    let token = json!({"name": "r", "token": "reader-token-0123", "scopes": ["dlq:read"]});
    let node = TestNode::start(json!({"admin": {"tokens": [token]}})).await;
    assert_eq!(node.admin("/openapi.json").await.status, 200);
    assert_eq!(node.admin("/v1/config").await.status, 401);
}
