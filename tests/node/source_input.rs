//! Source files, route files and API bodies accept what the configuration accepts, and never store a placeholder.

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};

use crate::common::node::{Told, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, until};

const SOURCE: &str = "/v1/tenants/acme/sources/s";

async fn persistent() -> TestNode {
    TestNode::start(json!({"source_store": {"type": "persistent"}})).await
}

/// Runs `ctl sources put acme s` with `SECRET` set as a Kubernetes Secret made with `echo` would be.
async fn put(node: &TestNode, file: &[u8], flags: &[&str]) -> Told {
    std::fs::write(node.path("source"), file).unwrap();
    let mut command = node.command();
    command.env("SECRET", "hunter2\n").args(["ctl", "--socket"]).arg(node.socket());
    command.args(["sources", "put", "acme", "s"]).arg(node.path("source")).args(flags);
    run(command).await
}

/// Sends a hook that is signed with `secret`, and returns the status.
async fn send(node: &TestNode, secret: &str, body: &str) -> u16 {
    let mac = Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes()).unwrap();
    let digest = mac.chain_update(body).finalize().into_bytes();
    let signature: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    let headers = [("x-signature", signature.as_str())];
    Client::once(node.http_port, "POST", "/webhooks/acme.s", &headers, body).await.status
}

#[tokio::test]
async fn a_source_file_is_read_like_the_configuration() {
    let node = persistent().await;
    let text = "\u{feff}x-sink: &sink {type: LOG}\r\nsinks: [*sink]\r\ndedupe: {json: $.id, ttl_seconds: 1h}\r\n\
                verify: {type: hmac, signature_header: x-signature, secret: \"${SECRET}\",\r\n  \
                timestamp_json: /meta/at, tolerance_seconds: 1h}\r\n";
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let literal = put(&node, &utf16, &["--no-expand"]).await;
    assert!(literal.code == Some(1) && literal.err.contains("not expanded"), "{}", literal.err);
    let empty = put(&node, b"verify:\nsinks: [{type: log}]", &[]).await;
    assert!(empty.code == Some(1) && empty.err.contains("verify: is empty"), "{}", empty.err);

    let unasked = put(&node, &utf16, &[]).await;
    assert!(unasked.code == Some(1) && unasked.err.contains("--expand"), "{}", unasked.err);

    let created = put(&node, &utf16, &["--expand"]).await;
    assert!(created.err.contains("warning: verify.secret: starts or ends with"), "{}", created.err);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let body = json!({"id": "evt_1", "meta": {"at": now}}).to_string();
    assert_eq!(send(&node, "${SECRET}", &body).await, 401);
    assert_eq!(send(&node, "hunter2", r#"{"meta": {"at": 1}}"#).await, 401);
    assert_eq!(send(&node, "hunter2", &body).await, 201);
    assert_eq!(node.admin(SOURCE).await.value()["dedupe"]["ttl_seconds"], 3_600);
    assert!(!node.log().contains("hunter2"));
}

#[tokio::test]
async fn a_fetched_source_can_be_put_back_but_its_secrets_do_not_move() {
    let (worker, node) = (Worker::start(Answer::status(200)).await, persistent().await);
    let sink = |name: &str| {
        json!({"type": "http", "name": name, "url": worker.url(&format!("/hunter2-{name}")),
            "allow_unsigned": true, "headers": {"x-key": format!("hunter2-{name}")}})
    };
    let verify = json!({"type": "hmac", "signature_header": "x-signature", "secret": "hunter2"});
    let spec = json!({"verify": verify, "sinks": [sink("a"), sink("b")]});
    assert_eq!(put(&node, spec.to_string().as_bytes(), &[]).await.code, Some(0));
    let got = node.ctl(&["--json", "sources", "get", "acme", "s"]).await;
    assert!(!got.out.contains("hunter2"), "{}", got.out);

    let edited = |pointer: &str, value: Value| {
        let mut source = got.value();
        *source.pointer_mut(pointer).unwrap() = value;
        source.to_string().into_bytes()
    };
    for (pointer, value, error) in [
        ("/sinks/0/url", json!(worker.url("/other")), "sinks[0].headers.x-key: a new URL needs"),
        ("/sinks/0/name", json!("c"), "sinks[0].url: several stored sinks"),
        ("/verify/type", json!("bearer"), "verify.secret: a new type needs"),
    ] {
        let moved = put(&node, &edited(pointer, value), &[]).await;
        assert!(moved.err.contains(error), "{}", moved.err);
    }
    let only_b = put(&node, &edited("/sinks", json!([got.value()["sinks"][1]])), &[]).await;
    assert_eq!(only_b.code, Some(0), "{}", only_b.err);
    assert_eq!(send(&node, "[REDACTED]", "{}").await, 401);
    assert_eq!(send(&node, "hunter2", "{}").await, 201);
    let seen = until("the delivery", async || worker.seen().pop()).await;
    assert_eq!(
        (seen.target.as_str(), seen.header("x-key").as_deref()),
        ("/hunter2-b", Some("hunter2-b"))
    );
}

#[tokio::test]
async fn warnings_about_the_file_and_stored_sources_reach_the_boot_log() {
    let mut node = persistent().await;
    let stored =
        put(&node, b"{verify: {type: github, secret: $A_SECRET}, sinks: [{type: log}]}", &[]).await;
    assert!(stored.err.contains("warning: verify.secret: looks like a variable"), "{}", stored.err);
    node.stop().await;
    node.configure(json!({"sources": {"open": {"verify": null, "sinks": [{"type": "log"}]}}}));
    node.boot().await;
    until("both warnings", async || {
        let log = node.log();
        log.split_once("sources.open.verify: is empty")?
            .1
            .contains("looks like a variable")
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn routes_and_rate_limits_accept_the_spellings_of_the_configuration() {
    let node = TestNode::start(json!({"routes": {"enabled": true}})).await;
    let file = node.path("route.yml");
    std::fs::write(&file, "\u{feff}path: /a\nmethods: post, put\nenabled: no\n").unwrap();
    let route = node.ctl(&["--json", "routes", "put", "a", file.to_str().unwrap()]).await.value();
    assert_eq!((&route["methods"], &route["enabled"]), (&json!(["POST", "PUT"]), &json!(false)));
    let body = "\u{feff}{\"bytes_rate\": \"1MB/s\", \"bytes_burst\": \"1GB\"}";
    let limit =
        Client::once(node.admin_port, "PUT", "/v1/tenants/acme/rate-limit", &[], body).await;
    assert_eq!(limit.value()["bytes_rate"], 1_000_000);
}
