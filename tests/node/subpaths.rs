//! Paths below a source. The rules for a valid subpath are tested in the model.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha1::Sha1;

use crate::common::worker::{Answer, Seen, Worker};
use crate::common::{TestNode, request, until};

fn handler(url: &str) -> Value {
    json!({"type": "http", "name": "app", "url": url, "as_provider": true})
}

async fn nth_request(worker: &Worker, index: usize) -> Seen {
    until("the worker has the request", async || worker.seen().get(index).cloned()).await
}

#[tokio::test]
async fn a_subpath_reaches_the_same_path_below_the_worker_also_from_the_archive() {
    let worker = Worker::start(Answer::status(200)).await;
    let sinks = [handler(&worker.url("/app/?own=1"))];
    let mut node = TestNode::start(json!({"storage": {"roll_ms": 0, "interval_ms": 20}, "history": {}, "sources": {
        "demo": {"subpaths": true, "dedupe": {"json": "."}, "dedupe_per_endpoint": true, "sinks": sinks},
        "plain": {"sinks": sinks},
    }}))
    .await;

    // All have the same event id, and a header with which the sender tries to choose the route.
    let forged = [("x-ankusa-subpath", "/demo")];
    let mut ids = Vec::new();
    for (path, target) in [
        ("/webhooks/demo/orders/paid", "/app/orders/paid?own=1"),
        ("/webhooks/demo//a%20b/?q=1", "/app/a%20b/?own=1&q=1"),
        ("/webhooks/demo/", "/app/?own=1"),
    ] {
        let id = node.ask(&request("POST", path, &forged, b"{}")).await.unwrap().id();
        assert_eq!(nth_request(&worker, ids.len()).await.target, target);
        ids.push(id);
    }
    assert_eq!(worker.last().header("x-ankusa-subpath"), None);
    assert_eq!(node.post("/webhooks/demo/orders/paid", b"{}").await.value()["duplicate"], true);

    let crafted = node.post("/webhooks/demo/%2e%2e/admin", b"{}").await;
    assert_eq!(
        (crafted.status, crafted.value()),
        (400, json!({"error": "invalid_path", "reason": "dot_segment"}))
    );
    node.logged("invalid_path").await;
    let metrics = node.admin("/metrics").await.text();
    assert!(metrics.contains(r#"reason="invalid_path"} 1"#), "{metrics}");
    assert_eq!(node.post("/webhooks/plain/orders", b"{}").await.status, 404);

    // The subpath belongs to the hook, whatever the node's URLs are later.
    until("the hooks are archived", async || node.hooks().await.is_empty().then_some(())).await;
    node.stop().await;
    node.configure(json!({"http": {"prefix": "/demo"}, "sources": {"demo": {"subpaths": false}}}));
    node.boot().await;
    node.ctl(&["hook", &ids[0], "--redeliver"]).await;
    assert_eq!(nth_request(&worker, 3).await.target, "/app/orders/paid?own=1");
    assert_eq!(
        node.ctl(&["--json", "hook", &ids[0]]).await.value()["history"]["subpath"],
        "/orders/paid"
    );
}

#[tokio::test]
async fn filters_templates_and_errors_have_the_subpath() {
    let app = Worker::start(Answer::status(404)).await;
    let chat = Worker::start(Answer::status(200)).await;
    let sinks = json!([handler(&app.url("/app")), {"type": "http", "url": chat.url("/chat"), "allow_unsigned": true,
        "filter": {"subpath": {"prefix": "/orders/"}}, "transform": {"body": "{{ subpath }}", "content_type": "text/plain"}}]);
    let node = TestNode::start(json!({"http": {"routing": "tenant_path"},
        "sources": {"demo": {"tenant": "acme", "subpaths": true, "sinks": sinks}}}))
    .await;

    for path in ["/webhooks/acme/demo/odrers/paid", "/webhooks/acme/demo/orders/paid"] {
        assert_eq!(node.post(path, b"{}").await.status, 201);
    }
    let seen = nth_request(&chat, 0).await;
    assert_eq!((seen.target.as_str(), &*seen.body), ("/chat", &b"/orders/paid"[..]));
    assert_eq!(seen.header("x-ankusa-subpath").unwrap(), "/orders/paid");

    until("the dead letter names the path", async || {
        let listed = node.ctl(&["--json", "dlq", "list"]).await.out;
        listed.contains("worker answered 404 for the subpath /odrers/paid").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_scheme_that_signs_the_url_verifies_and_signs_the_subpath_too() {
    let signature = |url: &str| {
        let mac = Hmac::<Sha1>::new_from_slice(b"token").unwrap().chain_update(format!("{url}a1"));
        STANDARD.encode(mac.finalize().into_bytes())
    };
    let worker = Worker::start(Answer::status(200)).await;
    let verify = json!({"type": "twilio", "secret": "token", "url": "https://hooks.example/in"});
    let source =
        json!({"verify": verify, "subpaths": true, "sinks": [handler(&worker.url("/app"))]});
    let node = TestNode::start(json!({"sources": {"demo": source}})).await;

    for (signed_url, status) in
        [("https://hooks.example/in", 401), ("https://hooks.example/in/voice", 200)]
    {
        let signature = signature(signed_url);
        let headers = [
            ("x-twilio-signature", &*signature),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let answer = node.ask(&request("POST", "/webhooks/demo/voice", &headers, b"a=1")).await;
        assert_eq!(answer.unwrap().status, status, "{signed_url}");
    }
    let sent = nth_request(&worker, 0).await.header("x-twilio-signature");
    assert_eq!(sent.unwrap(), signature(&worker.url("/app/voice")));

    crate::as_provider::send(&node, "demo/sms").await;
    assert!(nth_request(&worker, 1).await.target.starts_with("/app/sms"));
}
