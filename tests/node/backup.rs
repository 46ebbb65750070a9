//! Backup and restore on the local file system, through the binary.

use std::fs;
use std::path::{Path, PathBuf};

use ankusa_actors::model::backup::{Manifest, SigningKeys};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::common::http::{Client, request};
use crate::common::node::{TestNode, Told, merge, run, sink};
use crate::common::until;
use crate::common::worker::{Answer, Worker};

const STORE: &str = "data/default/store";
const MARKER: &str = "data/default/store/RESTORE-IN-PROGRESS";
const KEY: &str = "0123456789abcdef0123456789abcdef";

fn local(node: &TestNode, name: &str) -> Value {
    fs::create_dir_all(node.path(name)).unwrap();
    json!({"type": "local", "local": {"root": node.path(name)}})
}

/// A node that keeps its hooks, because it does not deliver, and archives and backs up on request only.
async fn start(worker: &Worker, more: Value) -> TestNode {
    let source = json!({"sinks": [sink(worker)], "dedupe": {"header": "x-id"}});
    let mut node =
        TestNode::new(json!({"node": {"roles": ["edge", "storage"]}, "sources": {"demo": source}}));
    let mut config = json!({
        "storage": local(&node, "archive"),
        "intake": {"node_id": "old-host"},
        "backup": {"enabled": true, "interval_ms": 3_600_000, "store": local(&node, "primary")},
    });
    config["storage"]["roll_ms"] = json!(3_600_000);
    merge(&mut config, more);
    node.configure(config);
    node.boot().await;
    node
}

async fn send(node: &TestNode, key: &str) -> Value {
    node.ask(&request("POST", "/webhooks/demo", &[("x-id", key)], key.as_bytes()))
        .await
        .unwrap()
        .value()
}

async fn back_up(node: &TestNode) -> String {
    node.ctl(&["--json", "backup", "now"]).await.value()["id"].as_str().unwrap().to_owned()
}

fn lose_host(node: &mut TestNode) {
    node.kill();
    fs::remove_dir_all(node.path("data")).unwrap();
}

async fn offline(node: &TestNode, args: &[&str]) -> Told {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    run(command).await
}

/// Asserts that a boot fails with this reason.
async fn refuses(node: &mut TestNode, reason: &str) {
    let count = |node: &TestNode| {
        node.log()
            .lines()
            .filter(|line| line.contains("cannot start") && line.contains(reason))
            .count()
    };
    let before = count(node);
    node.spawn();
    assert_eq!(node.exit().await.code(), Some(1), "{}", node.log());
    until(reason, async || (count(node) > before).then_some(())).await;
}

fn manifest_path(node: &TestNode) -> PathBuf {
    let id = fs::read_to_string(node.path("primary/backup/LATEST")).unwrap();
    node.path(&format!("primary/backup/{id}/manifest.json"))
}

/// Corrupts all of them, because some belong only to earlier backups.
fn flip_shared_files(root: &Path) {
    for file in fs::read_dir(root.join("backup/sst")).unwrap().map(|it| it.unwrap().path()) {
        let mut bytes = fs::read(&file).unwrap();
        bytes[10] ^= 1;
        fs::write(file, bytes).unwrap();
    }
}

async fn incarnation(node: &TestNode) -> Option<Vec<u8>> {
    let mut rows = node.dump().await.rows.into_iter();
    rows.find(|(_, key, _)| key == b"m:incarnation").map(|(_, _, value)| value)
}

#[tokio::test]
async fn a_lost_host_is_replaced_by_booting_on_an_empty_disk() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node =
        start(&worker, json!({"backup": {"signing_key": KEY, "max_age_ms": 3_600_000}})).await;
    node.logged("started took_ms").await;
    assert_eq!(
        node.log().matches("on the same disk as the store").count(),
        ["backups", "archive"].len()
    );
    assert_eq!((node.restarts("backup").await, incarnation(&node).await), (0, None));
    let backed_up = send(&node, "backed up").await;
    back_up(&node).await;
    let archived = send(&node, "only archived").await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    send(&node, "lost").await;
    lose_host(&mut node);

    node.configure(json!({"intake": {"node_id": "new-host"}}));
    node.boot().await;
    assert_eq!((node.hooks().await.len(), node.counter("archive_pending").await), (2, 0));
    assert_eq!(send(&node, "only archived").await["id"], archived["id"]);
    assert_eq!(node.status().await["restore"]["hooks_from_archive"], 1);
    node.logged("Have the providers resend their hooks from 2").await;
    assert_eq!(send(&node, "backed up").await["id"], backed_up["id"], "the dedupe key is back");
    let fetched = node.ctl(&["--json", "hook", archived["id"].as_str().unwrap()]).await.value();
    assert_eq!((&fetched["seq"], &node.status().await["next_seq"]), (&json!(2), &json!(3)));
    assert!(incarnation(&node).await.is_some() && !node.path(MARKER).exists());
    assert_eq!(node.get("/ready").await.value()["backup"], "ok");
    node.assert_sound().await;

    // A clean stop is a backup, and the replacement has inherited the store id.
    send(&node, "before the stop").await;
    assert_eq!(node.stop().await, Some(0));
    fs::remove_dir_all(node.path("data")).unwrap();
    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}, "backup": {"signing_key": ["x".repeat(32), KEY]}}));
    node.boot().await;
    node.drained().await;
    let mut bodies: Vec<_> = worker.seen().into_iter().map(|seen| seen.body).collect();
    bodies.sort();
    assert_eq!(bodies, [&b"backed up"[..], b"before the stop", b"only archived"]);
}

#[tokio::test]
async fn a_scheduled_backup_with_its_new_hooks_in_the_wal_has_three_files_and_is_restored() {
    let worker = Worker::start(Answer::status(200)).await;
    let backup = json!({"interval_ms": 200, "keep_days": 1});
    let mut node = start(&worker, json!({"backup": backup})).await;
    back_up(&node).await;
    let next_seq = until("a backup has a hook in its WAL", async || {
        // Only one hook per backup. Hooks that arrive during a flush leave several WALs, so the next backup flushes too.
        let previous = manifest_path(&node);
        send(&node, &format!("unflushed {}", rand::random::<u64>())).await;
        let next = async || Some(manifest_path(&node)).filter(|path| *path != previous);
        let path = until("another backup is complete", next).await;

        let manifest = Manifest::decode(&fs::read(&path).ok()?, None).unwrap().manifest;
        let own: Vec<_> = manifest.files.iter().filter(|it| !it.key.contains("/sst/")).collect();
        let [wal, _current, _manifest] = own[..] else { return None };
        let wal = fs::read(path.with_file_name(&wal.name)).ok()?;
        manifest.next_seq.filter(|_| String::from_utf8_lossy(&wal).contains("unflushed"))
    })
    .await;

    lose_host(&mut node);
    node.configure(json!({"backup": {"interval_ms": 3_600_000}}));
    node.boot().await;
    assert!(node.counter("pending").await.unsigned_abs() >= next_seq - 1);
    node.assert_sound().await;
}

#[tokio::test]
async fn an_unusable_backup_refuses_the_boot_and_never_becomes_an_empty_store() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    send(&node, "one").await;
    back_up(&node).await;
    lose_host(&mut node);
    let files = |node: &TestNode| fs::read_dir(node.path(STORE)).unwrap().count();

    fs::rename(node.path("primary"), node.path("unmounted")).unwrap();
    refuses(&mut node, "backup_unreachable").await;
    fs::rename(node.path("unmounted"), node.path("primary")).unwrap();

    let (path, original) = (manifest_path(&node), fs::read(manifest_path(&node)).unwrap());
    let rewrite = |change: fn(&mut Manifest)| {
        let mut manifest = Manifest::decode(&original, None).unwrap().manifest;
        change(&mut manifest);
        fs::write(&path, manifest.encode(&SigningKeys::default())).unwrap();
    };
    rewrite(|manifest| manifest.files[0].size += 1);
    refuses(&mut node, "size_mismatch").await;
    rewrite(|manifest| manifest.format_version = Some(99));
    refuses(&mut node, "store_format_newer").await;
    assert_eq!(files(&node), 0);

    fs::write(node.path(STORE).join("000099.sst"), "of a corrupt store").unwrap();
    refuses(&mut node, "unrecognized_store_files: 000099.sst").await;
    fs::remove_file(node.path(STORE).join("000099.sst")).unwrap();

    rewrite(|manifest| manifest.next_seq = Some(99));
    refuses(&mut node, "checkpoint_incomplete").await;
    assert!(node.path(MARKER).exists() && !node.path(STORE).join("CURRENT").exists());
    node.configure(json!({"backup": {"enabled": false}}));
    refuses(&mut node, "restore_interrupted").await;
    node.configure(json!({"backup": {"enabled": true}}));

    rewrite(|_| {});
    fs::remove_dir_all(node.path("archive")).unwrap();
    fs::write(node.path("archive"), "not a directory").unwrap();
    node.boot().await;
    assert_eq!(node.admin("/v1/backup").await.value()["restore"]["archive"], "pending");
    assert_eq!(node.hooks().await.len(), 1);
}

#[tokio::test]
async fn a_corrupt_primary_falls_back_to_the_secondary() {
    let worker = Worker::start(Answer::status(200)).await;
    let secondary = tempfile::tempdir().unwrap();
    let store = json!({"type": "local", "local": {"root": secondary.path()}});
    let mut node = start(&worker, json!({"backup": {"secondary": store}})).await;
    send(&node, "one").await;
    back_up(&node).await;
    flip_shared_files(&node.path("primary"));
    let verified = node.ctl(&["backup", "verify"]).await;
    assert!(
        verified.code == Some(1) && verified.err.contains("primary: checksum_mismatch"),
        "{verified:?}"
    );
    let metrics = node.admin("/metrics").await.text();
    assert!(metrics.contains(
        "ankusa_backup_verify_failed_total{instance=\"default\",target=\"primary\"} 1\n"
    ));
    lose_host(&mut node);
    node.boot().await;
    node.logged("restored from the SECONDARY backup").await;
    assert_eq!(node.hooks().await.len(), 1);

    // The next backups repair the primary, and a purge leaves no empty directory behind.
    for _ in 0..4 {
        back_up(&node).await;
    }
    assert_eq!(node.ctl(&["backup", "verify"]).await.code, Some(0));
    assert_eq!(
        fs::read_dir(node.path("primary/backup")).unwrap().count(),
        3 + ["sst", "LATEST"].len()
    );
}

#[tokio::test]
async fn health_checks_are_served_during_a_restore_and_sigterm_interrupts_it() {
    // A bucket that accepts connections and never responds.
    let bucket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", bucket.local_addr().unwrap());
    let s3 = json!({"bucket": "backups", "endpoint": endpoint, "access_key_id": "a", "secret_access_key": "b", "timeout_ms": 100_000});
    let store = json!({"type": "s3", "probe": false, "s3": s3});
    let mut node = TestNode::new(json!({"backup": {"enabled": true, "store": store}}));
    node.spawn();
    let ready =
        until("the control socket responds", async || node.control("GET", "/ready").await.ok())
            .await;
    assert_eq!((ready.status, &ready.value()["startup"]["phase"]), (503, &json!("restoring")));
    assert_eq!((node.get("/health").await.status, node.admin("/health").await.status), (200, 200));
    let hook = node.post("/webhooks/demo", b"early").await;
    assert_eq!((hook.status, hook.header("retry-after")), (503, Some("1")));
    let waiting = b"POST /webhooks/demo HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\ncontent-length: 5\r\n\r\n";
    assert_eq!(node.ask(waiting).await.unwrap().status, 503, "no 100 Continue");
    node.signal(Signal::TERM);
    assert_eq!(node.exit().await.code(), Some(0));
    assert!(!node.path(STORE).join("CURRENT").exists());
}

#[tokio::test]
async fn health_checks_are_served_while_the_store_opens() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::demo(&worker).await;
    node.accepted(b"in the WAL").await;
    node.kill();
    // The open blocks on this pipe until the test writes to it.
    let seal = node.path(STORE).join("SEAL");
    let content = fs::read(&seal).unwrap();
    fs::remove_file(&seal).unwrap();
    mkfifoat(CWD, &seal, Mode::RWXU).unwrap();
    node.spawn();
    let port = node.http_port;
    until("the ingest port is bound", async || Client::try_tcp(port).await.ok()).await;
    let startup = node.get("/ready").await.value()["startup"].clone();
    assert!(startup["phase"] == "opening" && startup["wal_bytes"].as_u64() > Some(0), "{startup}");
    assert_eq!(node.get("/health").await.status, 200);
    fs::write(&seal, content).unwrap();
    assert_eq!(node.control("GET", "/ready").await.unwrap().status, 200);
    node.accepted(b"after the handover").await;
}

#[tokio::test]
async fn the_commands_list_verify_rehearse_restore_and_inspect() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    let mut unused = TestNode::new(json!({}));
    unused.configure(json!({"backup": {"store": local(&unused, "empty")}}));
    let none = offline(&unused, &["backup", "rehearse"]).await;
    assert!(none.code == Some(1) && none.err.contains("no_backup"), "{none:?}");
    send(&node, "one").await;
    let older = back_up(&node).await;
    send(&node, "two").await;
    let newer = back_up(&node).await;

    assert_eq!(node.admin("/v1/backup").await.value()["last"]["id"], newer);
    assert!(node.ctl(&["backup", "status"]).await.out.contains(&newer));
    let listed = offline(&node, &["backup", "list", "--json"]).await.value();
    assert_eq!(listed, node.ctl(&["--json", "backup", "list"]).await.value());
    assert_eq!(
        (&listed["backups"][0]["latest"], &listed["backups"][1]["id"]),
        (&json!(true), &json!(older))
    );
    assert_eq!(
        offline(&node, &["backup", "verify", "--json"]).await.value()["targets"][0]["id"],
        newer
    );
    let rehearsed = offline(&node, &["backup", "rehearse", "--json"]).await.value();
    assert_eq!((&rehearsed["next_seq"], &rehearsed["wrong_counters"]), (&json!(3), &json!(0)));
    assert!(rehearsed["warnings"][0].as_str().unwrap().contains("same disk"), "{rehearsed}");
    assert_eq!(
        fs::read_dir(node.path("data")).unwrap().count(),
        1,
        "the scratch directory is gone"
    );
    node.configure(json!({"store": {"resume_free_bytes": 1_u64 << 40}}));
    let too_large = offline(&node, &["backup", "rehearse"]).await;
    assert!(too_large.err.contains("write_failed: the restore needs"), "{too_large:?}");
    node.configure(json!({"store": {"resume_free_bytes": 1_u64 << 30}}));
    let mut inspect = node.command();
    inspect.arg("inspect").arg(manifest_path(&node)).arg("--json");
    assert_eq!(run(inspect).await.value()["id"], newer);

    let refused = offline(&node, &["restore"]).await;
    assert!(
        refused.code == Some(1) && refused.err.contains("already contains a database"),
        "{refused:?}"
    );
    lose_host(&mut node);
    assert_eq!(offline(&node, &["restore", "--backup", &older]).await.code, Some(0));
    node.boot().await;
    assert!(node.hooks().await.len() == 1 && incarnation(&node).await.is_some());

    // RocksDB now issues the newer backup's file numbers again. That backup must stay intact.
    send(&node, "another two").await;
    back_up(&node).await;
    let elsewhere = node.path("elsewhere");
    let restored =
        offline(&node, &["restore", "--backup", &newer, "--to", elsewhere.to_str().unwrap()]).await;
    assert_eq!(restored.code, Some(0), "{restored:?}");
    assert_eq!(node.ctl(&["backup", "verify"]).await.code, Some(0));
}

#[tokio::test]
async fn an_old_volume_is_not_current_and_its_hooks_are_drained() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    let swap = |node: &TestNode, away: &str, back: &str| {
        fs::rename(node.path("data"), node.path(away)).unwrap();
        let _ = fs::rename(node.path(back), node.path("data"));
    };
    let delivered = |body: &str| worker.seen().iter().any(|seen| seen.body == body.as_bytes());
    back_up(&node).await;
    send(&node, "only on the old volume").await;
    node.kill();
    swap(&node, "old", "none");
    node.boot().await;
    send(&node, "only in the newer backup").await;
    back_up(&node).await;
    // Unlike a kill, a stop leaves no backup half published.
    assert_eq!(node.stop().await, Some(0));
    let newer = fs::read_to_string(node.path("primary/backup/LATEST")).unwrap();

    swap(&node, "new", "old");
    node.spawn();
    let ready = until("the store is found to be stale", async || {
        let ready = node.control("GET", "/ready").await.ok()?;
        (ready.value()["reasons"]["backup"] == "not_current").then_some(ready)
    })
    .await;
    assert_eq!((ready.status, &node.status().await["backup"]["current"]), (503, &json!(false)));
    let running = offline(&node, &["drain"]).await;
    assert!(running.code == Some(1) && running.err.contains("stop it first"), "{running:?}");
    assert_eq!(node.stop().await, Some(0));
    let drained = offline(&node, &["drain", "--json"]).await;
    let nothing = json!({"deliveries": 0, "dead": 0, "unarchived": 0, "quarantined": 0, "skipped_deliveries": 0});
    assert_eq!((drained.code, drained.value()), (Some(0), nothing), "{drained:?}");
    assert!(delivered("only on the old volume"));
    assert_eq!(fs::read_to_string(node.path("primary/backup/LATEST")).unwrap(), newer);

    node.spawn();
    until("the takeover succeeds", async || {
        (node.ctl(&["backup", "take-over"]).await.code == Some(0)).then_some(())
    })
    .await;
    assert_eq!(node.get("/ready").await.status, 200);
    assert_eq!(offline(&node, &["drain", "--backup", &newer]).await.code, Some(0));
    assert!(delivered("only in the newer backup"));
    let own = back_up(&node).await;
    assert_eq!(node.ctl(&["backup", "discard", &newer, &own]).await.code, Some(1));
    let discarded = node.ctl(&["--json", "backup", "discard", &newer]).await.value();
    assert_eq!(discarded, json!({"discarded": [{"target": "primary", "id": newer}]}));
}

#[tokio::test]
async fn a_hook_that_the_disk_damaged_is_set_aside_and_returns_with_a_restore() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"backup": {"keep": 1}})).await;
    for _ in 0..5 {
        let body: Vec<u8> = (0..16 << 10).map(|_| rand::random()).collect();
        node.ask(&request("POST", "/webhooks/demo", &[], &body)).await.unwrap();
    }
    assert_eq!(node.ctl(&["backup", "now", "--keep", "1h"]).await.code, Some(0));
    assert_eq!(node.stop().await, Some(0));
    let mut files = fs::read_dir(node.path(STORE)).unwrap().map(|it| it.unwrap().path());
    let path = files.find(|path| path.extension() == Some("blob".as_ref())).unwrap();
    let mut bytes = fs::read(&path).unwrap();
    bytes[20_000] ^= 1;
    fs::write(path, bytes).unwrap();

    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    node.boot().await;
    until("the damage is reported", async || {
        let status = node.ctl(&["status"]).await.out;
        let is_shown = status.contains("1 damaged hook") && status.contains("corrupt file");
        (is_shown && worker.seen().len() == 4).then_some(())
    })
    .await;
    back_up(&node).await;
    assert_eq!(node.ctl(&["backup", "verify"]).await.code, Some(0));
    assert!(node.ctl(&["backup", "list"]).await.out.contains("scheduled, until 2"));

    fs::rename(node.path("primary"), node.path("away")).unwrap();
    let stopped = node.ctl(&["--json", "stop", "--wait"]).await;
    assert!(stopped.value()["final_backup_error"].is_string(), "{stopped:?}");
    fs::rename(node.path("away"), node.path("primary")).unwrap();
    assert_eq!(node.exit().await.code(), Some(0));
    fs::remove_dir_all(node.path(STORE)).unwrap();
    node.boot().await;
    assert_eq!(node.ctl(&["dlq", "replay", "--source", "demo"]).await.code, Some(0));
    until("the hook is delivered", async || {
        let seen = worker.seen().into_iter().map(|seen| seen.body);
        (seen.collect::<std::collections::BTreeSet<_>>().len() == 5).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_broken_backup_store_shows_in_the_list_the_status_and_the_audit_trail() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    back_up(&node).await;
    let listed_error = async |node: &TestNode| {
        let list = node.admin("/v1/backup/list").await.value();
        assert_eq!(list["backups"], json!([]));
        list["errors"][0]["error"].clone()
    };

    fs::rename(node.path("primary/backup"), node.path("moved")).unwrap();
    assert_eq!(listed_error(&node).await, "backups_missing");

    fs::write(node.path("primary/backup"), "").unwrap();
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(1));
    let status = node.admin("/v1/backup").await.value();
    assert!(status["failures"] != 0 && status["last_error"].is_string(), "{status}");
    let audit = node.admin("/v1/audit?action=backup.request").await.value();
    assert_eq!([&audit["entries"][0]["result"], &audit["entries"][1]["result"]], ["failed", "ok"]);

    // A new process has written no backup, but its own fail.
    node.kill();
    node.boot().await;
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(1));
    assert_eq!(listed_error(&node).await, "backup_failing");
}
