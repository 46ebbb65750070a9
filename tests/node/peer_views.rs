//! `ctl status`, `ctl peers` and the metrics of two nodes with `intake.peers`.

use std::path::Path;

use serde_json::{Value, json};

use crate::common::node::{demo, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

const ADMIN: &str = "admin-0123456789abcdef0123456789abcdef";
const READER: &str = "reader-0123456789abcdef0123456789abcdef";

async fn start(name: &str, bucket: &Path, worker: &Worker) -> TestNode {
    let store = json!({"type": "local", "local": {"root": bucket}});
    TestNode::start(json!({
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": name, "peers": true},
        "storage": {"key_prefix": format!("{name}/")},
        "backup": {"enabled": true, "store": store, "signing_key": "k".repeat(32)},
        "health": {"late_after_ms": 45_000},
        "admin": {"gauge_interval_ms": 200, "tokens": [
            {"name": "admin", "token": ADMIN, "scopes": ["*"]},
            {"name": "reader", "token": READER, "scopes": ["node:read"]},
        ]},
        "sources": demo(worker),
    }))
    .await
}

async fn wait_for(node: &TestNode, name: &str, holds: impl Fn(&Value) -> bool) {
    until("the row of a peer", async || {
        let fleet = node.ctl(&["peers", "--json"]).await.value();
        fleet["nodes"].as_array()?.iter().any(|it| it["node"] == name && holds(it)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn any_node_shows_the_incident_of_a_peer_once_until_the_peer_is_retired() {
    let (worker, bucket) = (Worker::start(Answer::status(422)).await, tempfile::tempdir().unwrap());
    let a = start("node-a", bucket.path(), &worker).await;
    let mut b = start("node-b", bucket.path(), &worker).await;
    for _ in 0..10 {
        b.accepted(b"{}").await;
    }
    wait_for(&a, "node-b", |it| {
        it["backlog"]["dead"] == 10 && it["incidents"][0]["severity"] == "critical"
    })
    .await;
    let mut both = a.command();
    both.args(["ctl", "status", "--token-file"]).arg(a.file("token", ADMIN));
    both.args([&a, &b].map(|it| format!("--url=http://127.0.0.1:{}", it.admin_port)));
    for text in [a.ctl(&["status"]).await.out, run(both).await.out] {
        let counts = ["  critical ", "critical   node-b: ", "\nnode-a ", "\nnode-b "]
            .map(|it| text.matches(it).count());
        assert_eq!(counts, [1; 4], "{text}");
    }
    let series = async |node: &TestNode| {
        let text = node.ctl(&["metrics"]).await.out;
        text.lines().find(|it| it.contains(r#"thing="worker""#)).map(str::to_owned)
    };
    until("equal series", async || (series(&a).await? == series(&b).await?).then_some(())).await;

    let reader = format!("Bearer {READER}");
    let reader = [("authorization", reader.as_str())];
    for route in ["/v1/peers", "/v1/attention"] {
        let answer = a.admin_with("GET", route, &reader).await;
        let text = answer.text();
        assert!(
            text.contains("Missing scope queue:read") && !text.contains("dead_letters"),
            "{text}"
        );
    }
    assert_eq!(a.admin_with("POST", "/v1/peers/retire?node=node-b", &reader).await.status, 403);

    let refusal = async |name| a.ctl(&["peers", "retire", name]).await.err;
    assert!(refusal("node-a").await.contains("peer_alive"));
    assert!(refusal("node-c").await.contains("peer_not_found"));
    b.kill();
    wait_for(&a, "node-b", |it| it["state"] == "silent").await;
    assert!(refusal("node-b").await.contains("peer_has_hooks"));
    assert_eq!(a.ctl(&["peers", "retire", "node-b", "--force"]).await.code, Some(0));
    wait_for(&a, "node-b", |it| it["state"] == "retired").await;
    let audit = a.ctl(&["--json", "audit", "--action", "peer.retire"]).await.value();
    let row = &audit["entries"][0];
    assert_eq!(
        json!([row["resource"], row["result"], row["detail"]["force"]]),
        json!(["node-b", "ok", true])
    );
}

#[tokio::test]
async fn a_node_without_peers_shows_no_fleet() {
    let node = TestNode::start(json!({})).await;
    for verb in [&["status"][..], &["attention", "--json"], &["metrics"]] {
        assert!(!node.ctl(verb).await.out.to_lowercase().contains("fleet"), "{verb:?}");
    }
    assert!(node.ctl(&["peers"]).await.err.contains("peers_disabled"));
}
