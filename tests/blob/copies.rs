//! A copy of another node's file, whose bucket fails during its first start.

use ankusa_drills_proxy::{Fault, Proxy, Rule, When};
use rustix::process::Signal;
use serde_json::json;

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};
use crate::support::s3_servers::{seaweedfs, spec};

fn node_at(bucket_port: u16, bucket: &str) -> TestNode {
    let mut s3 = spec(bucket_port, bucket);
    s3.transport.retries = 0;
    TestNode::new(json!({
        "storage": {"type": "s3", "s3": s3},
        "intake": {"node_id": "a"},
        "backup": {"enabled": true},
    }))
}

/// Starts a proxy for the buckets, which fails the first request for each presence record.
async fn proxy_that_fails_first_checks() -> Proxy {
    let proxy = Proxy::start(([127, 0, 0, 1], seaweedfs().port).into()).await.unwrap();
    proxy.break_by(["nodes/backup.json", "nodes/archive-a.json"].map(|record| Rule {
        when: When { holds: record.to_owned(), times: Some(1), ..When::default() },
        fault: Fault::status(500),
    }));
    proxy
}

#[tokio::test]
async fn a_copy_is_refused_although_its_first_checks_fail() {
    seaweedfs().spec("copies").await;
    let mut production = node_at(seaweedfs().port, "copies");
    production.boot().await;

    let proxy = proxy_that_fails_first_checks().await;
    let mut staging = node_at(proxy.address().port(), "copies");
    staging.spawn();

    assert_eq!(staging.exit().await.code(), Some(78), "{}", staging.log());
    assert_eq!(staging.log().matches("cannot check for another node").count(), 2);
    assert_eq!(production.ctl(&["backup", "now"]).await.code, Some(0));
}

/// Returns a node whose stop waits for `worker`, and its replacement, which reaches the bucket through `proxy`.
async fn stopping_node_and_replacement(
    bucket: &str,
    worker: &Worker,
    proxy: &Proxy,
) -> [TestNode; 2] {
    seaweedfs().spec(bucket).await;
    let mut slow_sink = sink(worker);
    slow_sink["timeout_ms"] = 120_000.into();
    let sources = json!({"sources": {"demo": {"sinks": [slow_sink]}}});

    let mut old = node_at(seaweedfs().port, bucket);
    old.configure(sources.clone());
    old.boot().await;
    old.accepted(b"slow").await;
    until("the delivery", async || worker.seen().pop()).await;
    assert_eq!(old.ctl(&["backup", "now"]).await.code, Some(0));
    old.signal(Signal::TERM);
    old.logged("shutdown requested").await;

    let mut replacement = node_at(proxy.address().port(), bucket);
    replacement.configure(sources);
    [old, replacement]
}

#[tokio::test]
async fn a_replacement_that_finds_a_stopping_node_only_after_its_restore_can_start_again() {
    let worker = Worker::start(Answer::never()).await;
    let proxy = proxy_that_fails_first_checks().await;
    let [mut old, mut replacement] =
        stopping_node_and_replacement("handover", &worker, &proxy).await;

    replacement.spawn();
    assert_eq!(replacement.exit().await.code(), Some(1), "{}", replacement.log());
    assert!(!replacement.path("data/default/store/CURRENT").exists());

    replacement.spawn();
    replacement.logged("waiting for the previous node to finish its stop").await;
    old.kill();
    replacement.until_ready().await;
    assert_eq!(replacement.status().await["next_seq"], 2);
}

#[tokio::test]
async fn a_stopping_node_never_causes_the_deletion_of_a_store_that_may_have_imported_files() {
    let worker = Worker::start(Answer::never()).await;
    let proxy = proxy_that_fails_first_checks().await;
    let [_old, mut replacement] = stopping_node_and_replacement("importing", &worker, &proxy).await;
    std::fs::create_dir_all(replacement.path("data/default")).unwrap();
    std::fs::write(replacement.path("data/default/rate_limits.json"), "{}").unwrap();

    replacement.spawn();
    assert_eq!(replacement.exit().await.code(), Some(78), "{}", replacement.log());
    assert!(replacement.path("data/default/store/CURRENT").exists());
}
