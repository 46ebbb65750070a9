//! Changes to the nodes of a fleet: a file that only one node has, a node that stays away, and the step from one node to two.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::common::node::{demo, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

const SECRET: &str = "a-guessable-secret-0123456789";

/// A node without peers, at the top of the bucket.
fn single(name: &str, bucket: &Path, worker: &Worker) -> TestNode {
    TestNode::new(json!({
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": name},
        "storage": {"type": "local", "local": {"root": bucket}},
        "backup": {"enabled": true, "signing_key": "k".repeat(32)},
        "health": {"late_after_ms": 2_000},
        "sources": demo(worker),
    }))
}

fn as_peer(name: &str) -> Value {
    json!({"intake": {"peers": true}, "storage": {"key_prefix": format!("{name}/")}})
}

async fn start_peer(name: &str, bucket: &Path, worker: &Worker, sources: Value) -> TestNode {
    let mut node = single(name, bucket, worker);
    node.configure(as_peer(name));
    node.configure(json!({"sources": sources}));
    node.boot().await;
    node
}

async fn ctl(node: &TestNode, words: &str) {
    let result = node.ctl(&words.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(result.code, Some(0), "{result:?}");
}

async fn items(node: &TestNode, kind: &str) -> Vec<Value> {
    let mut all = node.admin("/v1/attention").await.value()["items"].as_array().unwrap().clone();
    all.retain(|item| item["kind"] == kind);
    all
}

async fn await_differences(node: &TestNode, titles: &[&str]) {
    until(&format!("the differences are {titles:?}"), async || {
        let items = items(node, "peers_differ").await;
        let critical = items.iter().filter(|item| item["severity"] == "critical");
        critical
            .map(|item| item["title"].as_str().unwrap())
            .eq(titles.iter().copied())
            .then_some(())
    })
    .await;
}

async fn await_row(node: &TestNode, name: &str, holds: impl Fn(&Value) -> bool) -> Value {
    until("the row of a peer", async || {
        let fleet = node.ctl(&["peers", "--json"]).await.value();
        fleet["nodes"].as_array()?.iter().find(|row| row["node"] == name && holds(row)).cloned()
    })
    .await
}

#[tokio::test]
async fn both_nodes_name_a_source_and_a_pause_that_only_one_has_but_no_rotation_or_address() {
    let bucket = tempfile::tempdir().unwrap();
    let worker_of_a = Worker::start(Answer::status(200)).await;
    let worker_of_b = Worker::start(Answer::status(200)).await;
    let signed = |secret: Value, worker| json!({"verify": {"type": "github", "secret": secret}, "sinks": [sink(worker)]});

    let sources_of_a = json!({
        "code": signed(json!(["the-next-secret-0123456789", SECRET]), &worker_of_a),
        "shop": signed(json!(SECRET), &worker_of_a),
    });
    let sources_of_b = json!({"code": signed(json!(SECRET), &worker_of_b)});
    let a = start_peer("node-a", bucket.path(), &worker_of_a, sources_of_a).await;
    let b = start_peer("node-b", bucket.path(), &worker_of_b, sources_of_b).await;
    ctl(&b, "sinks pause --source demo").await;

    let paused = "The sink demo → http:0 is paused on node-b, but not on node-a";
    let missing = "The source shop is missing or disabled on node-b";
    await_differences(&a, &[paused, missing]).await;
    await_differences(&b, &[paused, missing]).await;
    let status = fs::read_to_string(bucket.path().join("node-a/nodes/status.json")).unwrap();
    assert!(status.contains("verify.secret") && !status.contains(SECRET), "{status}");

    ctl(&a, "attention dismiss peers_differ:shop").await;
    ctl(&a, "sinks pause --source demo --sink http:0").await;
    await_differences(&a, &[]).await;
    await_differences(&b, &[missing]).await;
    // The opposite difference is another item, which that dismissal would not hide.
    ctl(&b, "attention dismiss peers_differ:shop/absent").await;
}

#[tokio::test]
async fn a_single_node_gains_a_peer_without_a_gap_and_only_an_operator_confirms_its_removal() {
    let bucket = tempfile::tempdir().unwrap();
    let worker = Worker::start(Answer::status(200)).await;
    let mut a = single("node-a", bucket.path(), &worker);
    a.boot().await;
    a.accepted(b"before").await;
    ctl(&a, "archive flush").await;
    a.drained().await;
    a.stop().await;

    a.configure(as_peer("node-a"));
    a.boot().await;
    a.logged("the intake log has moved").await;
    let b = start_peer("node-b", bucket.path(), &worker, json!({})).await;
    await_row(&b, "node-a", |row| row["state"] == "ready").await;
    for kind in ["intake_gap", "restore_needs_resend"] {
        assert_eq!(items(&a, kind).await, Vec::<Value>::new());
    }

    // For its peer, a node that restarts without access to the bucket is one that has stopped.
    a.stop().await;
    let has_left = |row: &Value| {
        row["note"].as_str().is_some_and(|note| note.contains("without access to the bucket"))
    };
    await_row(&b, "node-a", |row| has_left(row) && row["state"] == "retired").await;
    let is_named = async || b.ctl(&["export"]).await.err.contains("node-a has been silent since");
    assert!(is_named().await);

    ctl(&b, "peers retire node-a").await;
    await_row(&b, "node-a", |row| !has_left(row) && row["state"] == "retired").await;
    assert!(!is_named().await);
}

#[tokio::test]
async fn a_new_prefix_is_a_gap_if_another_volume_has_added_to_the_earlier_log() {
    let bucket = tempfile::tempdir().unwrap();
    let worker = Worker::start(Answer::status(200)).await;
    let mut first = single("node-a", bucket.path(), &worker);
    first.boot().await;
    first.accepted(b"first").await;
    first.stop().await;

    let mut replacement = single("node-a", bucket.path(), &worker);
    replacement.boot().await;
    replacement.accepted(b"second").await;
    replacement.stop().await;

    first.configure(as_peer("node-a"));
    first.boot().await;
    until("the gap is listed", async || items(&first, "intake_gap").await.pop()).await;
}
