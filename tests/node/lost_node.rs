//! The successors of a lost node with an intake log: a drain, a replacement that is misconfigured, and one that waits.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::net::UnixDatagram;

use crate::common::node::{Told, demo, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, in_time, until};

/// Returns a node without its volume. One undelivered hook is in its backup, and one only in its log.
async fn lost() -> (TestNode, Worker) {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::new(json!({
        "node": {"roles": ["edge"]},
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": "a", "publish_timeout_ms": 14_000},
        "backup": {"enabled": true, "interval_ms": 3_600_000, "signing_key": "k".repeat(32)},
        "sources": demo(&worker),
    }));
    let root = node.path("bucket");
    fs::create_dir(&root).unwrap();
    node.configure(
        json!({"storage": {"type": "local", "local": {"root": root}, "key_prefix": "a/"}}),
    );
    node.boot().await;
    node.accepted(b"in the backup").await;
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    node.accepted(b"in the log").await;
    lose(&mut node);
    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    (node, worker)
}

fn lose(node: &mut TestNode) {
    node.kill();
    fs::remove_dir_all(node.path("data")).unwrap();
}

async fn offline(node: &TestNode, args: &[&str], code: i32) -> Told {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    let told = run(command).await;
    assert_eq!(told.code, Some(code), "{told:?}");
    told
}

fn delivered(worker: &Worker) -> usize {
    worker.seen().into_iter().map(|seen| seen.body).collect::<BTreeSet<_>>().len()
}

fn files(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), fs::read(path).unwrap())].into(),
    }
}

/// Returns the item `store_replaced`.
async fn item(node: &TestNode) -> Option<Value> {
    let list = node.admin("/v1/attention").await.value();
    list["items"].as_array().unwrap().iter().find(|it| it["kind"] == "store_replaced").cloned()
}

async fn assert_evidence(node: &TestNode, evidence: &str) {
    let item = until("it is listed", async || item(node).await).await;
    assert!(
        item["severity"] == "critical" && item["detail"].as_str().unwrap().contains(evidence),
        "{item}"
    );
}

#[tokio::test]
async fn a_drain_after_a_restore_fails_until_it_has_delivered_the_log() {
    let (node, worker) = lost().await;
    offline(&node, &["restore"], 0).await;
    let (log, away) = (node.path("bucket/a/intake"), node.path("away"));
    fs::rename(&log, &away).unwrap();
    assert!(offline(&node, &["drain"], 1).await.err.contains("still has to replay the intake log"));
    offline(&node, &["drain", "--all", "--abandon"], 0).await;
    assert_eq!((delivered(&worker), log.exists()), (1, false));
    fs::rename(&away, &log).unwrap();
    offline(&node, &["drain"], 0).await;
    assert_eq!(delivered(&worker), 2);
    // A store that lacks nothing does not need its log.
    fs::rename(&log, &away).unwrap();
    offline(&node, &["drain"], 0).await;
}

#[tokio::test]
async fn a_drain_does_not_pass_records_that_it_cannot_read() {
    let (node, worker) = lost().await;
    offline(&node, &["restore"], 0).await;
    let mut objects = files(&node.path("bucket/a/intake")).into_iter();
    let (last, intact) = objects.rfind(|(path, _)| path.iter().any(|it| it == "records")).unwrap();
    fs::write(&last, "corrupt").unwrap();
    assert!(offline(&node, &["drain"], 1).await.err.contains("recover --allow-gap"));
    fs::write(&last, intact).unwrap();
    offline(&node, &["drain"], 0).await;
    assert_eq!(delivered(&worker), 2);
}

#[tokio::test]
async fn the_drain_of_a_snapshot_fails_at_a_corrupt_object_and_the_advice_delivers_the_rest() {
    let (mut node, worker) = lost().await;
    node.configure(json!({"node": {"roles": ["edge"]}}));
    node.boot().await;
    node.stop().await;
    let snapshot = files(&node.path("data/default/store"));
    node.boot().await;
    node.accepted(b"corrupted").await;
    let mut objects = files(&node.path("bucket/a/intake")).into_keys();
    let object = objects.rfind(|path| path.iter().any(|it| it == "records")).unwrap();
    node.accepted(b"behind it").await;
    lose(&mut node);
    for (path, bytes) in snapshot {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    fs::write(object, "corrupt").unwrap();
    assert!(offline(&node, &["drain"], 1).await.err.contains("still has to replay the intake log"));
    offline(&node, &["drain", "--all", "--abandon"], 0).await;
    assert_eq!(delivered(&worker), 2);
    offline(&node, &["recover", "--allow-gap"], 0).await;
    offline(&node, &["drain"], 0).await;
    assert_eq!(delivered(&worker), 3);
}

#[tokio::test]
async fn a_restore_that_ran_in_disk_mode_drains_in_dual_mode_and_writes_to_no_backup_or_log() {
    let (mut node, worker) = lost().await;
    node.configure(json!({"wal": {"type": "disk"}}));
    node.boot().await;
    node.stop().await;
    assert!(offline(&node, &["drain"], 1).await.err.contains("with wal.type dual"));
    node.configure(json!({"node": {"roles": ["edge"]}}));
    node.boot().await;
    node.accepted(b"only on the volume").await;
    node.stop().await;
    node.configure(json!({"wal": {"type": "dual"}}));
    let before = files(&node.path("bucket"));
    offline(&node, &["drain"], 0).await;
    assert_eq!(delivered(&worker), 3);
    assert!(files(&node.path("bucket")) == before);
}

#[tokio::test]
async fn a_mistyped_prefix_is_critical_and_the_advice_recovers_every_hook() {
    let (mut node, worker) = lost().await;
    node.configure(json!({"storage": {"key_prefix": "typo/"}}));
    node.boot().await;
    assert_evidence(&node, r#"backups of node a under the prefix "a/""#).await;
    node.accepted(b"meanwhile").await;
    node.stop().await;
    offline(&node, &["drain"], 0).await;
    fs::rename(node.path("data"), node.path("away")).unwrap();
    node.configure(json!({"storage": {"key_prefix": "a/"}}));
    node.boot().await;
    node.drained().await;
    assert_eq!((delivered(&worker), item(&node).await), (3, None));
    assert_eq!(node.status().await["new_store"], Value::Null);
}

#[tokio::test]
async fn the_log_and_the_archive_are_evidence_of_an_earlier_store() {
    let (mut node, _worker) = lost().await;
    for directory in ["bucket/a/backup", "bucket/a/lineage"] {
        fs::remove_dir_all(node.path(directory)).unwrap();
    }
    node.configure(json!({"node": {"roles": ["edge", "storage"]}}));
    node.boot().await;
    assert_evidence(&node, "The intake log has earlier hooks of node a").await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    lose(&mut node);
    let root = node.path("wrong");
    fs::create_dir(&root).unwrap();
    node.configure(json!({"backup": {"store": {"type": "local", "local": {"root": root}}}}));
    node.boot().await;
    assert_evidence(&node, "The archive has hooks of this node").await;
}

#[tokio::test]
async fn a_node_with_another_id_or_signing_key_is_new_and_raises_no_item() {
    let (mut node, _worker) = lost().await;
    for (prefix, id, key) in [("b/", "b", "k"), ("", "a", "o")] {
        node.configure(json!({"storage": {"key_prefix": prefix}, "intake": {"node_id": id}, "backup": {"signing_key": key.repeat(32)}}));
        node.boot().await;
        let (text, new) =
            (node.ctl(&["status"]).await.out, node.status().await["new_store"].take());
        let place = format!("local {} under {prefix}backup/", node.path("bucket").display());
        assert_eq!((item(&node).await, &new["searched"]), (None, &json!([place])));
        assert!(
            ["This store is new", &place, r#""a/""#].iter().all(|it| text.contains(it)),
            "{text}"
        );
        lose(&mut node);
    }
}

#[tokio::test]
async fn a_start_that_waits_shows_its_error_to_ctl_and_systemd_and_on_no_port() {
    const CAUSE: &str = "waiting for the intake log: intake_unverified";
    let (mut node, _worker) = lost().await;
    // A link to itself cannot be read.
    let id = node.path("bucket/a/intake/id");
    fs::remove_file(&id).unwrap();
    std::os::unix::fs::symlink(&id, &id).unwrap();
    let systemd = UnixDatagram::bind(node.path("notify.sock")).unwrap();
    node.variables.push(("NOTIFY_SOCKET", node.path("notify.sock").display().to_string()));
    node.spawn();
    in_time("systemd has the cause", async {
        let mut message = [0; 4_096];
        while !String::from_utf8_lossy(&message).contains(CAUSE) {
            systemd.recv(&mut message).await.unwrap();
        }
    })
    .await;
    let status = node.ctl(&["status"]).await;
    assert!(status.code == Some(1) && status.err.contains(CAUSE), "{status:?}");
    for public in
        [node.get("/ready").await, node.admin("/ready").await, node.admin("/v1/node").await]
    {
        assert!(public.status == 503 && !public.text().contains("last_error"), "{}", public.text());
    }
}
