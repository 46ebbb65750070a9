//! Several nodes on one bucket, and `ctl` with several URLs.

use std::collections::BTreeSet;
use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::node::{demo, run};
use crate::common::worker::{Answer, Worker, nobody};
use crate::common::{TestNode, Told, until};

fn member(bucket: &Path, name: &str, prefix: &str) -> TestNode {
    TestNode::new(json!({
        "intake": {"node_id": name},
        "storage": {"type": "local", "local": {"root": bucket}, "key_prefix": prefix},
        "backup": {"enabled": true, "interval_ms": 3_600_000, "keep": 1},
        // These tests start a refused node again.
        "store": {"confirm_replacement": false},
        "sources": {"demo": {"sinks": [{"type": "log"}]}},
    }))
}

async fn exits_with(node: &mut TestNode, reason: &str) {
    assert_eq!(node.exit().await.code(), Some(1));
    let log = node.log();
    assert!(log.contains(reason) && log.contains("node_collision"), "{log}");
}

async fn succeeds(node: &TestNode, args: &[&str]) -> Told {
    let told = node.ctl(args).await;
    assert_eq!(told.code, Some(0), "{told:?}");
    told
}

fn files(directory: &Path) -> BTreeSet<String> {
    let paths = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths
        .flat_map(|it| if it.is_dir() { files(&it) } else { [it.display().to_string()].into() })
        .collect()
}

async fn ctl(node: &TestNode, urls: &[String], args: &[&str]) -> Told {
    let mut command = node.command();
    command.arg("ctl").args(urls.iter().flat_map(|url| ["--url", url])).args(args);
    run(command).await
}

fn url(node: &TestNode) -> String {
    format!("http://127.0.0.1:{}", node.admin_port)
}

#[tokio::test]
async fn nodes_keep_to_their_own_keys_and_fetch_each_others_hooks() {
    let bucket = tempfile::tempdir().unwrap();
    let (mut a, mut b) = (member(bucket.path(), "a", "a/"), member(bucket.path(), "b", "b/"));
    tokio::join!(a.boot(), b.boot());
    let id = a.accepted(b"from a").await;
    succeeds(&a, &["archive", "flush"]).await;
    succeeds(&a, &["backup", "now"]).await;
    let of_a = files(&bucket.path().join("a"));
    b.accepted(b"from b").await;
    for args in [["archive", "flush"], ["backup", "now"], ["backup", "now"]] {
        succeeds(&b, &args).await;
    }
    assert_eq!(files(&bucket.path().join("a")), of_a);
    a.kill();
    assert_eq!(succeeds(&b, &["hook", &id, "--body"]).await.out, "from a");

    // The predecessor is known to have exited.
    let mut replacement = member(bucket.path(), "a", "a/");
    replacement.boot().await;
    assert!(!replacement.log().contains("previous holder"));
    assert_eq!(replacement.status().await["next_seq"], 2);
}

#[tokio::test]
async fn a_node_that_would_collide_with_a_live_one_is_refused_before_it_restores() {
    let bucket = tempfile::tempdir().unwrap();
    let mut a = member(bucket.path(), "a", "");
    a.boot().await;
    succeeds(&a, &["backup", "now"]).await;
    let mut same_name = member(bucket.path(), "a", "");
    same_name.configure(json!({"backup": {"enabled": false}}));
    let mut same_prefix = member(bucket.path(), "b", "");
    same_name.spawn();
    same_prefix.spawn();
    exits_with(&mut same_name, "give each node its own intake.node_id").await;
    exits_with(&mut same_prefix, "give each node its own storage.key_prefix").await;
    assert!(!same_prefix.path("data/default/store/CURRENT").exists());
    succeeds(&a, &["backup", "now"]).await;

    // Without backups, a name is enough.
    same_prefix.configure(json!({"backup": {"enabled": false}}));
    same_prefix.boot().await;
    a.accepted(b"still running").await;
}

#[tokio::test]
async fn a_replacement_takes_over_from_a_silent_node_which_stops_when_it_returns() {
    let bucket = tempfile::tempdir().unwrap();
    let (mut old, mut new) = (member(bucket.path(), "a", "a/"), member(bucket.path(), "a", "a/"));
    old.boot().await;
    succeeds(&old, &["backup", "now"]).await;
    old.signal(Signal::STOP);
    new.boot().await;
    succeeds(&new, &["backup", "now"]).await;
    old.signal(Signal::CONT);
    exits_with(&mut old, "stopping: node_collision").await;
    old.spawn();
    exits_with(&mut old, "cannot start: node_collision").await;
    succeeds(&new, &["backup", "now"]).await;
}

#[tokio::test]
async fn sinks_retries_and_dry_runs_cover_several_nodes() {
    let worker = Worker::start(Answer::status(200)).await;
    let (a, b) = tokio::join!(TestNode::demo(&worker), TestNode::demo(&worker));
    let urls = [url(&a), url(&b)];
    assert_eq!(ctl(&a, &urls, &["sinks", "pause", "--source", "demo"]).await.code, Some(0));
    let table = ctl(&a, &urls, &["sinks"]).await.out;
    for url in &urls {
        assert!(table.lines().any(|it| it.starts_with(url) && it.contains("paused")), "{table}");
    }
    assert_eq!(ctl(&a, &urls, &["sinks", "resume", "--source", "demo"]).await.code, Some(0));
    for (args, field) in [
        (&["--json", "retry", "--source", "demo"][..], "made_due"),
        (&["--json", "dlq", "replay", "--dry-run"], "matched"),
        (&["--json", "replays", "start", "dlq", "--dry-run"], "matched"),
    ] {
        let nodes = ctl(&a, &urls, args).await.value()["nodes"].take();
        assert_eq!([0, 1].map(|at| nodes[at]["result"][field].clone()), [0, 0], "{args:?}");
    }

    b.signal(Signal::STOP);
    let paused = ctl(&a, &urls, &["sinks", "pause", "--source", "demo"]).await;
    b.signal(Signal::CONT);
    assert!(paused.code == Some(1) && paused.out.contains(&urls[0]), "{paused:?}");
    let table = b.ctl(&["sinks"]).await.out;
    assert!(!table.contains("paused"), "the frozen node was not sent the request: {table}");
}

#[tokio::test]
async fn ctl_combines_the_results_of_several_nodes_and_reports_one_that_is_down() {
    let worker = Worker::start(Answer::status(500)).await;
    let config = json!({"sources": demo(&worker), "dispatch": {"retry": {"max_attempts": 1}}});
    let (a, b) = tokio::join!(TestNode::start(config.clone()), TestNode::start(config));
    let ids = [a.accepted(b"on a").await, b.accepted(b"on b").await];
    let dead = async |count| {
        let both =
            async || (a.counter("dead").await + b.counter("dead").await == count).then_some(());
        until("the dead letters", both).await;
    };
    dead(2).await;
    let down = nobody();
    let all = [url(&a), format!("http://{}", down.address), url(&b)];
    let live = [url(&a), url(&b)];

    let status = ctl(&a, &all, &["--json", "status"]).await;
    let nodes = status.value()["nodes"].take();
    assert_eq!((status.code, &nodes[2]["url"]), (Some(1), &json!(all[2])));
    assert_eq!([0, 2].map(|at| nodes[at]["result"]["queue"]["dead"].clone()), [1, 1]);
    assert!(nodes[1]["error"].as_str().unwrap().starts_with("cannot connect"));
    assert_eq!(ctl(&a, &live[..1], &["--json", "status"]).await.value()["queue"]["dead"], 1);

    let text = ctl(&a, &all, &["status"]).await.out;
    let attention = text.split("== ").next().unwrap();
    assert!(live.iter().all(|url| attention.contains(&format!("{url}: The worker at"))), "{text}");
    assert_eq!(attention.matches("1 dead letter").count(), 2, "{text}");
    assert!(attention.contains(&format!("unchecked  {}", all[1])), "{text}");

    let list = ctl(&a, &all, &["dlq", "list"]).await;
    for (url, id) in live.iter().zip(&ids) {
        assert!(
            list.out.lines().any(|line| line.starts_with(url) && line.contains(id)),
            "{list:?}"
        );
    }
    assert!(list.out.contains("total: 2") && list.err.contains(&all[1]), "{list:?}");
    assert_eq!(ctl(&a, &live[..1], &["dlq", "list"]).await, a.ctl(&["dlq", "list"]).await);

    let body = ctl(&a, &all, &["hook", &ids[1], "--body"]).await;
    assert_eq!((body.code, body.out.as_str()), (Some(0), "on b"));
    assert!(ctl(&a, &live, &["hook", &ids[1]]).await.out.starts_with(&format!("== {}\n", live[1])));
    let unknown = ctl(&a, &all, &["hook", "0190a1b2-c3d4-7000-8000-000000000000"]).await;
    assert!(unknown.code == Some(1) && unknown.err.contains("nodes that responded"), "{unknown:?}");

    let attempts = async |count| {
        until("the attempts", async || (worker.seen().len() == count).then_some(())).await;
        until("they are settled", async || {
            (a.counter("inflight").await + b.counter("inflight").await == 0).then_some(())
        })
        .await;
        dead(2).await;
    };
    assert_eq!(ctl(&a, &all, &["dlq", "replay"]).await.code, Some(1));
    attempts(4).await;
    assert_eq!(ctl(&a, &live, &["replays", "start", "dlq"]).await.code, Some(0));
    attempts(6).await;
    let jobs: Value = ctl(&a, &live, &["--json", "replays", "list"]).await.value();
    assert_eq!(jobs["nodes"][1]["result"]["replays"][0]["kind"], "dlq");
    let again = ctl(&a, &live, &["hook", &ids[0], "--redeliver"]).await;
    assert_eq!((again.code, again.out.matches("== ").count()), (Some(0), 1), "{again:?}");

    let twice = [url(&a), url(&a) + "/"];
    for (urls, args, reason) in [
        (&live, &["dlq", "purge"][..], "takes one --url"),
        (&live, &["dlq", "list", "--cursor", "x"], "a cursor belongs to one node"),
        (&live, &["replays", "start", "dlq", "--watch"], "need a single --url"),
        (&twice, &["status"], "is given twice"),
    ] {
        let refused = ctl(&a, urls, args).await;
        assert!(refused.code == Some(2) && refused.err.contains(reason), "{refused:?}");
    }
}
