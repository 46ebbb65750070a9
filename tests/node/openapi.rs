//! Checks the OpenAPI documents against the route tables and the responses of a running node.

use std::collections::BTreeSet;

use crate::common::node::TestNode;
use crate::common::{Client, request};
use ankusa_node::config::schema::{KEYS, Kind};
use ankusa_node::front::api::router::control_endpoints;
use ankusa_node::front::api::table::Endpoint;
use ankusa_node::front::api::{route_guard, router};
use ankusa_node::front::ingest;
use serde_json::{Value, json};

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

const DOCUMENTS: [&str; 5] = [
    ingest::OPENAPI,
    router::OPENAPI,
    route_guard::OPENAPI,
    include_str!("../../openapi/claim_check.v1.json"),
    include_str!("../../openapi/control.v1.json"),
];

/// Every method and status of a document, by path.
fn documented(document: &Value) -> BTreeSet<(String, String, Vec<u16>)> {
    let mut found = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let responses = operation["responses"].as_object().unwrap();
            let statuses: BTreeSet<u16> = responses
                .keys()
                .flat_map(|status| match status.strip_suffix("XX") {
                    Some(class) => {
                        let class: u16 = class.parse().unwrap();
                        class * 100..(class + 1) * 100
                    }
                    None => status.parse().unwrap()..status.parse::<u16>().unwrap() + 1,
                })
                .collect();
            let statuses = statuses.into_iter().collect();
            found.insert((path.clone(), method.to_uppercase(), statuses));
        }
    }
    found
}

fn known(endpoints: Vec<Endpoint>) -> BTreeSet<(String, String, Vec<u16>)> {
    let known = |endpoint: Endpoint| {
        (endpoint.path.to_owned(), endpoint.method.to_owned(), endpoint.statuses)
    };
    endpoints.into_iter().map(known).collect()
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
fn a_document_has_every_route_method_and_status_that_its_router_has_and_no_other() {
    for (name, text, endpoints) in [
        ("ingest", ingest::OPENAPI, ingest::ingest_endpoints()),
        ("admin", router::OPENAPI, router::admin_endpoints()),
        ("routes", route_guard::OPENAPI, route_guard::routes_endpoints()),
    ] {
        let document = read(text);
        assert_eq!(document["openapi"], "3.1.0", "{name}");
        assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"), "{name}");
        assert_eq!(documented(&document), known(endpoints), "{name}");
    }
}

#[test]
fn the_words_a_source_may_say_are_those_of_the_configuration() {
    let document = read(router::OPENAPI);
    let spec = &document["components"]["schemas"]["SourceSpec"]["properties"];
    for (key, words) in [
        ("sources.*.verify.type", &spec["verify"]["properties"]["type"]["enum"]),
        ("sources.*.on_verify_failure", &spec["on_verify_failure"]["enum"]),
    ] {
        let known = KEYS.iter().find(|(known, _)| *known == key).map(|(_, kind)| *kind);
        let Some(Kind::Word(known)) = known else { panic!("{key} takes no words") };
        assert_eq!(*words, json!(known), "{key}");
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
    for text in DOCUMENTS {
        assert_is_consistent(&read(text));
    }
}

#[tokio::test]
async fn the_document_of_the_control_socket_has_every_route_of_the_socket_and_no_other() {
    let node = TestNode::start(json!({})).await;
    let document = node.control("GET", "/openapi.json").await.unwrap().value();
    let (documented, known) = (documented(&document), known(control_endpoints()));
    let different = Vec::from_iter(documented.symmetric_difference(&known));
    assert!(different.is_empty(), "only in the document, or only in the router: {different:?}");

    assert_eq!(document["info"]["version"], env!("CARGO_PKG_VERSION"));
    assert_is_consistent(&document);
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
    for text in DOCUMENTS {
        let document = read(text);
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
    assert_eq!(admin, read(router::OPENAPI));
    let mut ingest = read(ingest::OPENAPI);
    let catch = "/webhooks/{tenant_id}/{source_id}";
    ingest["paths"].as_object_mut().unwrap().remove(catch).unwrap();
    assert_eq!(node.get("/openapi.json").await.value(), ingest);

    let guard = Client::once(node.routes_port, "GET", "/openapi.json", &[], "").await.value();
    assert_eq!(guard, read(route_guard::OPENAPI));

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
