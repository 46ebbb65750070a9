//! The archive on the local file system, through the admin API, `ctl` and `inspect`.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::common::http::request;
use crate::common::node::{TestNode, Told, demo, merge, run};
use crate::common::store::copy_files;
use crate::common::until;
use crate::common::worker::{Answer, Worker};

/// Not UTF-8, and dangerous in a browser.
const BODY: &[u8] = b"<script>alert(1)</script>\xff\x00\n";

const UNKNOWN: &str = "01890a5d-ac96-774b-bcce-b302099a8057";

async fn start(worker: &Worker, more: Value) -> TestNode {
    let mut config = json!({"storage": {"roll_ms": 0, "interval_ms": 20}, "intake": {"node_id": "a"}, "sources": demo(worker)});
    merge(&mut config, more);
    TestNode::start(config).await
}

/// Sends [`BODY`], waits until it has left the local store, and returns its id and segment file.
async fn archived(node: &TestNode) -> (String, PathBuf) {
    let headers = [("content-type", "text/html"), ("x-event", "push")];
    let id = node.ask(&request("POST", "/webhooks/demo?k=v", &headers, BODY)).await.unwrap().id();
    until("the hook has left the local store", async || {
        node.hooks().await.is_empty().then_some(())
    })
    .await;
    let hook = node.ctl(&["--json", "hook", &id]).await.value();
    (id, node.path("data/default/segments").join(hook["segment"].as_str().unwrap()))
}

async fn inspect(node: &TestNode, path: &Path, args: &[&str]) -> Told {
    let mut command = node.command();
    command.arg("inspect").arg(path).args(args);
    run(command).await
}

fn stdout(mut command: std::process::Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[tokio::test]
async fn a_stop_archives_the_waiting_hooks() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"storage": {"roll_ms": "10m"}})).await;
    node.accepted(BODY).await;
    assert_eq!(node.stop().await, Some(0));
    assert!(node.path("data/default/segments/archive/v1").is_dir());
}

#[tokio::test]
async fn the_steps_of_a_move_by_hand_fail_until_the_copy_is_complete() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    let (id, oldest) = archived(&node).await;
    archived(&node).await;
    assert_eq!(node.stop().await, Some(0));

    let (old, new) = (node.path("data/default/segments"), node.path("copy"));
    let left_out = new.join(oldest.strip_prefix(&old).unwrap());
    copy_files(&old, &new);
    std::fs::remove_file(&left_out).unwrap();
    node.configure(json!({"storage": {"type": "local", "local": {"root": new}}}));
    node.boot().await;

    let steps = [["archive", "reconcile"], ["archive", "verify"], ["status", "--check"]];
    for step in steps {
        let told = node.ctl(&step).await;
        assert_eq!(told.code, Some(1), "{step:?}: {told:?}");
    }

    std::fs::copy(&oldest, &left_out).unwrap();
    for step in steps {
        let told = node.ctl(&step).await;
        assert_eq!(told.code, Some(0), "{step:?}: {told:?}");
    }
    std::fs::remove_dir_all(old).unwrap();
    assert_eq!(node.admin(&format!("/v1/hooks/{id}/body")).await.body, BODY);
}

#[tokio::test]
async fn a_prune_deletes_old_segments_except_those_with_deliveries() {
    let worker =
        Worker::deciding(|seen| Answer::status(if seen.body == BODY { 200 } else { 422 })).await;
    let node = start(&worker, json!({"history": false})).await;
    let (id, segment) = archived(&node).await;
    node.accepted(b"dead").await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    let prune = async |args: &[&str]| {
        node.ctl(&[&["--json", "archive", "prune", "--until"], args].concat()).await
    };
    assert!(prune(&["1h"]).await.err.contains("no segment matched"));
    for (args, is_kept) in [(&["now", "--dry-run"][..], true), (&["now"], false)] {
        let report = prune(args).await.value();
        assert_eq!([&report["segments"], &report["hooks"], &report["kept"]], [1, 1, 1], "{report}");
        assert_eq!(segment.exists(), is_kept);
    }
    assert!(node.ctl(&["hook", &id]).await.err.contains("hooks of its time are missing"));
    assert_eq!(node.ctl(&["archive", "verify"]).await.code, Some(0));
    assert!(
        node.ctl(&["archive", "reconcile", "--node", "b"])
            .await
            .err
            .contains("no segment of the node")
    );
}

#[tokio::test]
async fn a_prune_is_refused_while_the_archive_has_the_only_copy_of_a_dead_letter() {
    let worker = Worker::start(Answer::status(422)).await;
    let node = start(&worker, json!({"queue": {"dlq": {"max_rows": 2}}})).await;
    until("the prune is refused", async || {
        node.ask(&crate::common::request("POST", "/webhooks/demo", &[], b"dead")).await.unwrap();
        node.ctl(&["archive", "flush"]).await;
        let told = node.ctl(&["archive", "prune", "--until", "now", "--dry-run"]).await;
        told.err.contains("only copy of evicted dead letters").then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_hook_is_delivered_archived_deleted_and_fetched_by_its_id() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    let (id, _) = archived(&node).await;
    assert_eq!(worker.last().body, BODY);
    assert_eq!((node.restarts("compactor").await, node.restarts("catalogue_keeper").await), (0, 0));

    let hook = node.admin(&format!("/v1/hooks/{}", id.to_uppercase())).await.value();
    assert_eq!(
        (&hook["id"], &hook["seq"], &hook["location"]),
        (&json!(id), &json!(1), &json!("archive"))
    );
    assert_eq!(hook["query"], "k=v");
    assert!(
        hook["headers"].as_array().unwrap().contains(&json!({"name": "x-event", "value": "push"}))
    );
    assert!(node.ctl(&["hook", &id]).await.out.contains("\nx-event: push\n"));

    let body = node.admin(&format!("/v1/hooks/{id}/body")).await;
    assert_eq!(
        (&body.body[..], body.header("content-type")),
        (BODY, Some("application/octet-stream"))
    );
    assert_eq!(body.header("x-content-type-options"), Some("nosniff"));
    assert!(body.header("content-disposition").unwrap().starts_with("attachment;"));

    let status = node.ctl(&["--json", "archive", "status"]).await.value();
    assert_eq!((&status["pending"], &status["last_segment"]["hooks"]), (&json!(0), &json!(1)));
    assert!(
        node.admin("/metrics")
            .await
            .text()
            .contains("ankusa_compact_records_total{instance=\"default\"} 1\n")
    );

    // The volume is lost; the segments are not.
    assert_eq!(node.stop().await, Some(0));
    std::fs::remove_dir_all(node.path("data/default/store")).unwrap();
    node.boot().await;
    let mut ctl = node.command();
    ctl.args(["ctl", "--socket"]).arg(node.socket()).args(["hook", &id, "--body"]);
    assert_eq!(stdout(ctl), BODY);
    assert!(archived(&node).await.1.to_str().unwrap().ends_with("0002-00000000000000000002.seg"));
    let report = node.ctl(&["--json", "archive", "reconcile", "--all"]).await.value();
    assert_eq!(report["catalogued"].as_u64().unwrap() + report["present"].as_u64().unwrap(), 2);
}

#[tokio::test]
async fn a_corrupt_segment_is_named_by_fetch_verify_and_inspect() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = start(&worker, json!({})).await;
    let (id, file) = archived(&node).await;
    assert_eq!(node.ctl(&["archive", "verify"]).await.code, Some(0));
    let mut object = std::fs::read(&file).unwrap();
    object[40] ^= 1;
    std::fs::write(&file, object).unwrap();
    let name = file.file_name().unwrap().to_str().unwrap();

    let response = node.admin(&format!("/v1/hooks/{id}/body")).await;
    assert_eq!((response.status, &response.value()["reason"]), (502, &json!("crc_mismatch")));
    let fetched = node.ctl(&["--json", "hook", &id, "--body"]).await;
    assert!(
        fetched.code == Some(1) && fetched.out.is_empty() && fetched.err.contains(name),
        "{fetched:?}"
    );
    let verified = node.ctl(&["archive", "verify"]).await;
    assert!(
        verified.code == Some(1) && verified.out.contains(&format!("{name}: sha_mismatch")),
        "{verified:?}"
    );
    let inspected = inspect(&node, &file, &["--id", &id, "--body"]).await;
    assert_eq!((inspected.code, inspected.out.as_str()), (Some(1), ""));
    assert!(inspected.err.contains(&format!("{name}: sha_mismatch")), "{inspected:?}");
}

#[tokio::test]
async fn inspect_reads_objects_and_directories_without_a_node() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({})).await;
    let ((first, file), (second, _)) = (archived(&node).await, archived(&node).await);
    node.stop().await;
    let root = node.path("data/default/segments");

    let summary = inspect(&node, &root, &[]).await;
    assert!(
        summary.code == Some(0) && summary.out.ends_with("hooks: 2\nerrors: 0\n"),
        "{summary:?}"
    );
    let lines = inspect(&node, &root, &["--json"]).await.out;
    let hooks: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let hooks: Vec<_> =
        hooks.iter().map(|hook| (hook["seq"].as_u64(), hook["id"].as_str())).collect();
    assert_eq!(hooks, [(Some(1), Some(&*first)), (Some(2), Some(&*second))]);
    assert_eq!(
        inspect(&node, &file.with_extension("idx"), &["--json"]).await.value()["offset"],
        12
    );
    assert_eq!(
        inspect(&node, &file.with_file_name("_manifest.json"), &["--json"]).await.value()["node"],
        "a"
    );

    let download = node.path("download");
    std::fs::copy(&file, &download).unwrap();
    for (path, id) in [(&root, &second), (&download, &first)] {
        let mut command = node.command();
        command.arg("inspect").arg(path).args(["--id", id, "--body"]);
        assert_eq!(stdout(command), BODY);
    }
    let absent = inspect(&node, &root, &["--id", UNKNOWN]).await;
    assert!(absent.code == Some(1) && absent.err.contains("no hook"), "{absent:?}");
}

#[tokio::test]
async fn flush_writes_a_partial_segment_and_reports_a_failing_store() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"storage": {"interval_ms": 0}})).await;
    node.accepted(b"one").await;
    for roles in [json!(["edge"]), json!(["storage"])] {
        node.stop().await;
        node.configure(json!({"node": {"roles": roles}}));
        node.boot().await;
    }
    node.logged("hooks are waiting to be archived").await;
    assert_eq!(node.log().matches("hooks are waiting to be archived").count(), 1);
    let obstacle = node.path("data/default/segments/archive");
    std::fs::create_dir_all(obstacle.parent().unwrap()).unwrap();
    std::fs::write(&obstacle, "").unwrap();
    let failed = node.ctl(&["archive", "flush"]).await;
    assert!(failed.code == Some(1) && failed.err.starts_with("archive_unavailable"), "{failed:?}");
    assert_eq!(node.ctl(&["--json", "archive", "status"]).await.value()["failures"], 1);

    std::fs::remove_file(&obstacle).unwrap();
    let flushed = node.ctl(&["--json", "archive", "flush"]).await;
    assert_eq!((flushed.code, &flushed.value()["hooks"]), (Some(0), &json!(1)));
}

#[tokio::test]
async fn lookups_need_their_scope_and_work_without_the_storage_role() {
    let token = |name: &str| json!({"name": name, "token": format!("long-enough-token-{name}"), "scopes": [format!("{name}:read")]});
    let source = json!({"verify": {"type": "github", "secret": "s"}, "on_verify_failure": "quarantine", "sinks": [{"type": "log"}]});
    let config = json!({"archive": false, "admin": {"tokens": [token("payloads"), token("hooks")]}, "sources": {"held": source}});
    let node = TestNode::start(config).await;
    assert_eq!(node.post("/webhooks/held", b"unsigned").await.status, 202);
    let held = node.ctl(&["--json", "quarantine", "list"]).await.value();
    let id = held["entries"][0]["id"].as_str().unwrap();
    let get = async |scope: &str, target: String| {
        let bearer = format!("Bearer long-enough-token-{scope}");
        node.admin_with("GET", &target, &[("authorization", &bearer)]).await
    };
    assert_eq!(get("hooks", format!("/v1/hooks/{id}")).await.value()["location"], "quarantine");
    assert_eq!(
        get("hooks", format!("/v1/hooks/{id}/body")).await.value()["scope"],
        "payloads:read"
    );
    assert_eq!(get("payloads", format!("/v1/hooks/{id}/body")).await.text(), "unsigned");
    assert_eq!(get("payloads", format!("/v1/hooks/{id}")).await.status, 403);
    assert_eq!(
        get("hooks", format!("/v1/hooks/{UNKNOWN}")).await.value()["error"],
        "hook_not_found"
    );
    assert_eq!(get("hooks", "/v1/hooks/17".to_owned()).await.value()["error"], "invalid_id");

    let refused = node.ctl(&["archive", "flush"]).await;
    assert_eq!(
        (refused.code, refused.err.as_str()),
        (Some(1), "role_not_enabled (role=storage)\n")
    );
    node.logged("hooks are not archived").await;
}
