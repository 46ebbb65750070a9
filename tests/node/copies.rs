//! A copied configuration file, and a volume that is older than the latest backup.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

const REFUSAL: &str = "data/default/name-in-use";

fn node_of(bucket: &Path, worker: &Worker) -> TestNode {
    TestNode::new(json!({
        "intake": {"node_id": "a"},
        "storage": {"type": "local", "local": {"root": bucket}, "key_prefix": "a/"},
        "backup": {"enabled": true},
        "sources": {"demo": {"sinks": [sink(worker)]}},
    }))
}

async fn ctl(node: &TestNode, args: &str) {
    let told = node.ctl(&args.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(told.code, Some(0), "{told:?}");
}

/// The number of hooks that the replacement in [`old_volume`] delivers.
const BY_REPLACEMENT: usize = 3;

/// Returns the bodies that the worker has received after those.
fn bodies(worker: &Worker) -> Vec<String> {
    worker.seen()[BY_REPLACEMENT..]
        .iter()
        .map(|seen| String::from_utf8_lossy(&seen.body).into_owned())
        .collect()
}

async fn is_refused(node: &mut TestNode) {
    node.spawn();
    assert_eq!(node.exit().await.code(), Some(78), "{}", node.log());
    assert!(node.log().contains(REFUSAL), "{}", node.log());
}

#[tokio::test]
async fn a_copied_file_stays_refused_until_it_is_confirmed_or_has_its_own_names() {
    let (bucket, worker) = (tempfile::tempdir().unwrap(), Worker::start(Answer::status(200)).await);
    let [mut production, mut staging, mut replacement] =
        [(); 3].map(|()| node_of(bucket.path(), &worker));
    production.boot().await;
    production.accepted(b"order").await;
    is_refused(&mut staging).await;
    is_refused(&mut replacement).await;
    assert_eq!(production.stop().await, Some(0));

    let presence = || std::fs::read(bucket.path().join("a/nodes/backup.json")).unwrap();
    let before = presence();
    is_refused(&mut staging).await;
    staging.configure(json!({"intake": {"node_id": "staging"}}));
    is_refused(&mut staging).await;
    assert_eq!(presence(), before);

    staging.configure(json!({"storage": {"key_prefix": "staging/"}}));
    staging.boot().await;
    assert_eq!(staging.status().await["next_seq"], 1);
    assert!(!staging.path(REFUSAL).exists());

    std::fs::remove_file(replacement.path(REFUSAL)).unwrap();
    replacement.boot().await;
    assert_eq!(replacement.status().await["next_seq"], 2);

    // A volume with a copy of that store is no copy of a file, so it may try again.
    production.spawn();
    assert_eq!(production.exit().await.code(), Some(1));
}

#[tokio::test]
async fn a_copied_file_stays_refused_on_a_host_that_has_a_store_of_its_own() {
    let worker = Worker::start(Answer::status(200)).await;
    let [own_bucket, bucket] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut staging = node_of(own_bucket.path(), &worker);
    staging.boot().await;
    staging.accepted(b"trial").await;
    assert_eq!(staging.stop().await, Some(0));

    let mut production = node_of(bucket.path(), &worker);
    production.boot().await;
    ctl(&production, "backup now").await;
    staging.configure(json!({"storage": {"local": {"root": bucket.path()}}}));
    is_refused(&mut staging).await;
    assert_eq!(production.stop().await, Some(0));
    is_refused(&mut staging).await;

    staging.configure(json!({"storage": {"local": {"root": own_bucket.path()}}}));
    staging.boot().await;
    assert_eq!(staging.status().await["next_seq"], 2);
}

/// A stopped node with a dead letter and a hook for a paused sink, both of which its replacement has delivered.
struct OldVolume {
    node: TestNode,
    worker: Worker,
    waiting_id: String,
    /// The last backup of this volume.
    backup_id: String,
    bucket: tempfile::TempDir,
}

async fn old_volume() -> OldVolume {
    let bucket = tempfile::tempdir().unwrap();
    let rejecting = Worker::start(Answer::status(410)).await;
    let mut node = node_of(bucket.path(), &rejecting);
    node.boot().await;
    node.accepted(b"dead").await;
    until("the dead letter", async || (node.counter("dead").await == 1).then_some(())).await;
    ctl(&node, "sinks pause --source demo").await;
    let waiting_id = node.accepted(b"waiting").await;
    assert_eq!(node.stop().await, Some(0));
    let backup_id = std::fs::read_to_string(bucket.path().join("a/backup/LATEST")).unwrap();

    let worker = Worker::start(Answer::status(200)).await;
    let mut replacement = node_of(bucket.path(), &worker);
    replacement.configure(json!({"backup": {"keep": 100}}));
    replacement.boot().await;
    ctl(&replacement, "sinks resume --source demo").await;
    ctl(&replacement, "dlq replay").await;
    replacement.accepted(b"later").await;
    until("the deliveries", async || (worker.seen().len() == BY_REPLACEMENT).then_some(())).await;
    ctl(&replacement, "archive flush").await;
    assert_eq!(replacement.stop().await, Some(0));

    node.configure(json!({"sources": {"demo": {"sinks": [sink(&worker)]}}}));
    OldVolume { node, worker, waiting_id, backup_id, bucket }
}

/// Starts a store that is not current, and therefore not ready.
async fn start(node: &mut TestNode) {
    node.spawn();
    let serves =
        async || node.control("GET", "/v1/status").await.ok().filter(|it| it.status == 200);
    until("the start", serves).await;
}

async fn skips(node: &TestNode, deliveries: u64) {
    until("the skips", async || {
        (node.status().await["skipped_deliveries"] == deliveries).then_some(())
    })
    .await;
}

fn offline(node: &TestNode, args: &[&str]) -> Command {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    command
}

#[tokio::test]
async fn an_old_volume_repeats_only_the_hooks_that_an_operator_resends() {
    let OldVolume { node, worker, waiting_id, .. } = &mut old_volume().await;
    start(node).await;
    skips(node, 2).await;
    node.logged("deliveries that a newer backup shows as done").await;
    assert_eq!(node.counter("dead").await, 0);
    assert!(!node.path("data/default/store.compared").exists());

    // The take-over finds the later hook in the archive.
    ctl(node, "sinks resume --source demo").await;
    ctl(node, "backup take-over").await;
    ctl(node, "archive reconcile").await;
    skips(node, 3).await;

    ctl(node, &format!("hook {waiting_id} --redeliver")).await;
    until("the resend", async || bodies(worker).pop()).await;
    assert_eq!(bodies(worker), ["waiting"]);
}

#[tokio::test]
async fn a_drain_delivers_only_the_hooks_that_the_latest_backup_lacks() {
    let OldVolume { node, worker, .. } = &mut old_volume().await;
    node.configure(json!({"store": {"skip_delivered": false}}));
    start(node).await;
    node.accepted(b"only here").await;
    assert!(node.status().await.get("skipped_deliveries").is_none());
    node.kill();

    node.configure(json!({"store": {"skip_delivered": true}}));
    let told = run(offline(node, &["drain", "--all", "--json"])).await;
    assert!(told.code == Some(0) && told.value()["skipped_deliveries"] == 2, "{told:?}");
    assert_eq!(bodies(worker), ["only here"]);
}

#[tokio::test]
async fn a_delivery_to_another_worker_does_not_count() {
    let OldVolume { node, worker, .. } = &mut old_volume().await;
    let mut other_path = sink(worker);
    other_path["url"] = worker.url("/production").into();
    node.configure(json!({"sources": {"demo": {"sinks": [other_path]}}}));

    let told = run(offline(node, &["drain", "--all", "--json"])).await;
    assert_eq!(bodies(worker).len(), 2, "{told:?}");
}

#[tokio::test]
async fn an_old_volume_delivers_if_the_latest_backup_cannot_be_read() {
    let OldVolume { node, worker, bucket, .. } = &mut old_volume().await;
    let backups = bucket.path().join("a/backup");
    let latest = std::fs::read_to_string(backups.join("LATEST")).unwrap();
    std::fs::write(backups.join(latest.trim()).join("manifest.json"), "{").unwrap();

    start(node).await;
    node.logged("deliveries may repeat").await;
    ctl(node, "sinks resume --source demo").await;
    node.drained().await;
    assert_eq!(bodies(worker), ["waiting"]);
}

#[tokio::test]
async fn the_restore_of_a_chosen_backup_repeats_the_later_deliveries() {
    let OldVolume { node, worker, backup_id, .. } = &mut old_volume().await;
    std::fs::remove_dir_all(node.path("data/default/store")).unwrap();
    let told = run(offline(node, &["restore", "--backup", backup_id])).await;
    assert_eq!(told.code, Some(0), "{told:?}");

    node.boot().await;
    ctl(node, "sinks resume --source demo").await;
    node.drained().await;
    assert_eq!(bodies(worker).len(), 2);
}
