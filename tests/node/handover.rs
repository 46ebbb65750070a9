//! A node that follows another one with the same configuration file.

use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

fn node_of(bucket: &Path, sources: &Value) -> TestNode {
    TestNode::new(json!({
        "intake": {"node_id": "a"},
        "storage": {"type": "local", "local": {"root": bucket}, "key_prefix": "a/"},
        "backup": {"enabled": true},
        "sources": sources,
    }))
}

async fn ctl(node: &TestNode, args: &str) {
    let told = node.ctl(&args.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(told.code, Some(0), "{told:?}");
}

#[tokio::test]
async fn a_replacement_waits_for_a_stopping_node_until_that_is_killed() {
    let (bucket, worker) = (tempfile::tempdir().unwrap(), Worker::start(Answer::never()).await);
    let mut slow_sink = sink(&worker);
    slow_sink["timeout_ms"] = 120_000.into();
    let sources = json!({"demo": {"sinks": [slow_sink]}});
    let [mut old, mut replacement] = [(); 2].map(|()| node_of(bucket.path(), &sources));

    old.boot().await;
    old.accepted(b"slow").await;
    until("the delivery", async || worker.seen().pop()).await;
    ctl(&old, "backup now").await;
    old.signal(Signal::TERM);
    old.logged("shutdown requested").await;

    // A stop during the wait leaves no refusal.
    replacement.spawn();
    replacement.logged("waiting for the previous node to finish its stop").await;
    replacement.signal(Signal::TERM);
    assert_eq!(replacement.exit().await.code(), Some(0));

    replacement.spawn();
    until("the wait", async || {
        let ready = replacement.control("GET", "/ready").await.ok()?;
        (ready.value()["startup"]["waiting_for_previous_node"] == true).then_some(())
    })
    .await;

    old.kill();
    replacement.until_ready().await;
    assert_eq!(replacement.status().await["next_seq"], 2);
}

#[tokio::test]
async fn an_old_volume_keeps_the_newest_hook_of_each_sink_that_has_not_moved() {
    let (bucket, worker) = (tempfile::tempdir().unwrap(), Worker::start(Answer::status(200)).await);
    let sources = |moved_path: &str| {
        let sinks = [("kept", "/kept"), ("moved", moved_path)].map(|(name, path)| {
            let mut sink = sink(&worker);
            sink["name"] = name.into();
            sink["url"] = worker.url(path).into();
            sink["ordered"] = json!({"by": "source", "latest": true});
            sink
        });
        json!({"demo": {"sinks": sinks}})
    };
    let [mut old, mut replacement] = [(); 2].map(|()| node_of(bucket.path(), &sources("/staging")));

    old.boot().await;
    ctl(&old, "sinks pause --source demo").await;
    let older = old.accepted(b"v1").await;
    assert_eq!(old.stop().await, Some(0));

    replacement.boot().await;
    replacement.accepted(b"v2").await;
    until("v1 is superseded", async || {
        let history = replacement.admin("/v1/history?outcome=superseded").await.value();
        (history["hooks"][0]["id"] == older.as_str()).then_some(())
    })
    .await;
    ctl(&replacement, "sinks resume --source demo").await;
    replacement.drained().await;
    assert_eq!(replacement.stop().await, Some(0));

    old.configure(json!({"sources": sources("/production")}));
    let mut drain = old.command();
    drain.args(["drain", "--all", "--config"]).arg(old.config_file());
    let told = run(drain).await;

    let got_older = worker.seen().into_iter().filter(|seen| seen.body == "v1");
    assert_eq!(got_older.map(|seen| seen.target).collect::<Vec<_>>(), ["/production"], "{told:?}");
}
