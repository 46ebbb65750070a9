//! The intake log in a bucket, on a whole node whose backup store is a directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::common::node::{demo, run};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

/// Creates a node that delivers nothing, and takes backups only at a start and on request.
fn logging(worker: &Worker) -> TestNode {
    let mut node = TestNode::new(json!({
        "node": {"roles": ["edge"]},
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": "node-a", "publish_timeout_ms": 14_000},
        "sources": demo(worker),
    }));
    fs::create_dir(node.path("bucket")).unwrap();
    let (store, key) =
        (json!({"type": "local", "local": {"root": node.path("bucket")}}), "k".repeat(32));
    node.configure(json!({"backup": {"enabled": true, "interval_ms": 3_600_000, "keep": 1, "store": store, "signing_key": key}}));
    node
}

/// Returns the batches of records below `directory`, oldest first.
fn batches(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = entries.flat_map(|path| if path.is_dir() { batches(&path) } else { vec![path] });
    let files = files.filter(|path| path.iter().any(|part| part == "records"));
    files.collect::<BTreeSet<_>>().into_iter().collect()
}

async fn replace(node: &mut TestNode) {
    node.kill();
    start_empty(node).await;
}

async fn start_empty(node: &mut TestNode) {
    fs::remove_dir_all(node.path("data")).unwrap();
    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    node.boot().await;
    node.drained().await;
}

async fn check(node: &TestNode) -> Value {
    let mut check = node.command();
    check.args(["intake", "check", "--json", "--config"]).arg(node.config_file());
    run(check).await.value()
}

fn delivered(worker: &Worker) -> BTreeSet<Vec<u8>> {
    worker.seen().into_iter().map(|seen| seen.body.into()).collect()
}

#[tokio::test]
async fn a_replacement_delivers_every_hook_but_the_damaged_one_which_it_reports() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = logging(&worker);
    let checked = check(&node).await;
    assert_eq!((&checked["ok"], &checked["facts"]["type"]), (&json!(true), &json!("bucket")));

    node.boot().await;
    // The first backup must not have the hooks.
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    for body in ["before", "damaged", "after"] {
        let acked = node.post("/webhooks/demo", body.as_bytes()).await;
        assert_eq!((acked.status, acked.header("ankusa-durability")), (201, Some("fsync+log")));
    }
    let damaged = &batches(&node.path("bucket"))[1];
    fs::write(damaged, &fs::read(damaged).unwrap()[..200]).unwrap();
    let mut rehearse = node.command();
    rehearse.args(["backup", "rehearse", "--config"]).arg(node.config_file());
    let rehearsed = run(rehearse).await;
    assert!(
        rehearsed.code == Some(1) && rehearsed.err.contains("would lose the hooks"),
        "{}",
        rehearsed.err
    );
    replace(&mut node).await;
    assert_eq!(delivered(&worker), ["before", "after"].map(Into::into).into());
    let status = node.status().await;
    assert_eq!(
        (&status["intake"]["type"], &status["intake"]["gaps"]),
        (&json!("bucket"), &json!(1))
    );
    assert!(status["restore"]["resend"].is_object(), "{status}");
    assert!(node.admin("/v1/attention").await.text().contains("intake_gap"));

    // The running node reports an object that it did not write, and cannot trust.
    fs::copy(damaged.with_file_name("000"), damaged.with_file_name("003")).unwrap();
    until("the second gap", async || (node.status().await["intake"]["gaps"] == 2).then_some(()))
        .await;
    node.accepted(b"later").await;

    assert_eq!(node.stop().await, Some(0));
    assert!(!check(&node).await.to_string().contains("reports a gap"));
    fs::remove_file(node.path("bucket/intake/id")).unwrap();
    assert!(check(&node).await.to_string().contains("reports a gap"));
}

#[tokio::test]
async fn a_restore_of_an_older_backup_reports_the_records_that_a_later_one_has_read() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = logging(&worker);
    node.configure(json!({"backup": {"keep": 5}}));
    node.boot().await;
    let older = node.ctl(&["--json", "backup", "now"]).await.value()["id"].take();
    node.accepted(b"lost").await;
    assert_eq!(node.stop().await, Some(0));
    batches(&node.path("bucket")).into_iter().for_each(|batch| fs::remove_file(batch).unwrap());
    fs::remove_dir_all(node.path("data")).unwrap();
    let mut restore = node.command();
    restore
        .args(["restore", "--backup", older.as_str().unwrap(), "--config"])
        .arg(node.config_file());
    assert_eq!(run(restore).await.code, Some(0));
    node.boot().await;
    assert_eq!(node.status().await["intake"]["gaps"], 1);
}

#[tokio::test]
async fn a_corrupt_latest_backup_fails_a_rehearsal_but_not_a_replacement() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = logging(&worker);
    node.configure(json!({"backup": {"keep": 5}}));
    node.boot().await;
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    node.accepted(b"hook").await;
    let latest = node.ctl(&["--json", "backup", "now"]).await.value()["id"].take();
    node.kill();
    let manifest = format!("bucket/backup/{}/manifest.json", latest.as_str().unwrap());
    fs::write(node.path(&manifest), "{").unwrap();
    let rehearsal_fails_with = async |text: &str| {
        let mut rehearse = node.command();
        rehearse.args(["backup", "rehearse", "--config"]).arg(node.config_file());
        let rehearsed = run(rehearse).await;
        assert!(rehearsed.code == Some(1) && rehearsed.err.contains(text), "{}", rehearsed.err);
    };
    let batch = batches(&node.path("bucket")).pop().unwrap();
    let intact = fs::read(&batch).unwrap();
    fs::write(&batch, &intact[..200]).unwrap();
    rehearsal_fails_with("No earlier backup can replace it: the intake log has a gap").await;
    fs::write(&batch, intact).unwrap();
    rehearsal_fails_with("A replacement would start from backup").await;

    start_empty(&mut node).await;
    assert_eq!(delivered(&worker), [b"hook".into()].into());
    let report = node.status().await["restore"].take();
    assert_eq!((&report["corrupt_backup_id"], &report["resend"]), (&latest, &Value::Null));
    for verb in ["now", "verify"] {
        assert_eq!(node.ctl(&["backup", verb]).await.code, Some(0));
    }
}

#[tokio::test]
async fn a_trim_keeps_what_the_oldest_backup_needs() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = logging(&worker);
    node.configure(json!({"intake": {"bucket": {"keep_ms": 1}}, "backup": {"keep": 2}}));
    node.boot().await;
    let log = node.path("bucket/intake");
    for body in ["in both backups", "in the last one"] {
        node.accepted(body.as_bytes()).await;
        // The offset is stored a moment after the ack.
        let end = batches(&log).len() as u64 * 100_000 - 1;
        until("the offset is stored", async || {
            let row = node.dump().await.rows.into_iter().find(|row| row.1 == b"m:intake_offset");
            row.filter(|row| row.2 == end.to_be_bytes())
        })
        .await;
        assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    }
    node.accepted(b"in none").await;
    let left = until("the trim", async || Some(batches(&log)).filter(|left| left.len() < 3)).await;
    assert!(left[0].ends_with("001"), "{left:?}");
    assert!(!node.log().contains("retention has passed"), "{}", node.log());
    replace(&mut node).await;
    assert_eq!(delivered(&worker).len(), 3);
    assert_eq!(node.status().await["intake"]["gaps"], 0);

    // Without the backups, the trimmed records are a gap.
    node.kill();
    for directory in ["bucket/backup", "bucket/lineage"] {
        fs::remove_dir_all(node.path(directory)).unwrap();
    }
    start_empty(&mut node).await;
    assert_eq!(node.status().await["intake"]["gaps"], 1);
}
