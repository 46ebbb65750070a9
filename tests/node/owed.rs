//! The items about hooks that the node has kept, their dismissals, and the record of crashes.

use serde_json::{Value, json};

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, request, until};

async fn start(demo: Value) -> TestNode {
    let health = json!({"late_after_ms": 1_000, "critical_from": 1});
    TestNode::start(json!({"health": health, "sources": {"demo": demo}})).await
}

/// Returns the items whose kinds begin with `kind`, as their severity and their owed hooks.
async fn listed(node: &TestNode, kind: &str) -> Vec<String> {
    let list = node.control("GET", "/v1/attention").await.unwrap().value();
    let items = list["items"].as_array().unwrap().iter();
    let items = items.filter(|it| it["kind"].as_str().unwrap().starts_with(kind));
    items.map(|it| format!("{} {}", it["severity"].as_str().unwrap(), it["hooks"])).collect()
}

async fn shows(node: &TestNode, kind: &str, items: &[&str]) {
    let what = format!("{kind}: {items:?}");
    until(&what, async || (listed(node, kind).await == items).then_some(())).await;
}

async fn dismiss(node: &TestNode, id: &str) {
    let answer = node.control("POST", &format!("/v1/attention/dismiss?id={id}")).await.unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}

async fn crash(node: &mut TestNode) {
    node.kill();
    node.boot().await;
}

#[tokio::test]
async fn a_dismissal_covers_its_hooks_across_a_restart_and_not_after_their_replay() {
    let worker = Worker::deciding(|seen| {
        Answer::status(if seen.body.starts_with(b"dead") { 422 } else { 500 })
    })
    .await;
    let mut sink = sink(&worker);
    sink["permanent_statuses"] = json!([422]);
    let mut node = start(json!({"sinks": [sink]})).await;
    node.configure(json!({"dispatch": {"retry": {"base_ms": 600_000, "max_ms": 600_000}}}));
    crash(&mut node).await;
    node.accepted(b"dead").await;
    node.accepted(b"late").await;
    shows(&node, "sinks_", &["critical 1", "warning 0"]).await;
    shows(&node, "dead_letters", &["critical 1"]).await;
    for id in ["sinks_late", "sinks_failing", "dead_letters"] {
        dismiss(&node, id).await;
    }
    shows(&node, "sinks_", &[]).await;
    crash(&mut node).await;
    shows(&node, "sinks_", &[]).await;
    shows(&node, "dead_letters", &[]).await;

    node.ctl(&["dlq", "replay", "--source", "demo"]).await;
    shows(&node, "dead_letters", &["critical 1"]).await;
    node.accepted(b"another").await;
    shows(&node, "sinks_late", &["critical 1"]).await;
}

#[tokio::test]
async fn only_signed_hooks_in_the_quarantine_are_owed() {
    let verify = json!({"type": "github", "secret": "s"});
    let demo =
        json!({"verify": verify, "on_verify_failure": "quarantine", "sinks": [{"type": "log"}]});
    let (node, signature) = (start(demo).await, format!("sha256={}", "0".repeat(64)));
    let signed = request("POST", "/webhooks/demo", &[("x-hub-signature-256", &signature)], b"{}");
    node.post("/webhooks/demo", b"scan").await;
    shows(&node, "quarantined_hooks", &["warning 0"]).await;
    for _ in 0..2 {
        node.ask(&signed).await.unwrap();
        shows(&node, "quarantined_hooks", &["critical 1"]).await;
        dismiss(&node, "quarantined_hooks:demo").await;
        shows(&node, "quarantined_hooks", &[]).await;
    }
}

#[tokio::test]
async fn a_crash_loop_is_critical_and_a_clean_stop_is_no_crash() {
    let mut node = start(json!({"sinks": [{"type": "log"}]})).await;
    // With backups, a boot has further steps that open the store.
    node.configure(json!({"storage": {"type": "local"}, "backup": {"enabled": true}}));
    for _ in 0..3 {
        crash(&mut node).await;
    }
    assert_eq!(listed(&node, "node_unavailable").await, ["critical 0"]);
    dismiss(&node, "node_unavailable").await;
    node.stop().await;
    node.boot().await;
    assert!(listed(&node, "node_unavailable").await.is_empty());
}
