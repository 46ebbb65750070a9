//! The last hour of traffic on a running node.

use serde_json::json;

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

#[tokio::test]
async fn acks_and_backlog_are_kept_across_a_restart_of_the_sampler() {
    let worker = Worker::start(Answer::status(200)).await;
    let signed = json!({"verify": {"type": "github", "secret": "s"}, "sinks": [{"type": "log"}]});
    let sources = json!({"shop": {"sinks": [sink(&worker)]}, "signed": signed});
    let node = TestNode::start(json!({"sources": sources})).await;
    assert_eq!(node.control("POST", "/v1/sinks/pause?source_id=shop").await.unwrap().status, 200);
    for _ in 0..3 {
        assert_eq!(node.post("/webhooks/shop", b"{}").await.status, 201);
    }
    assert_eq!(node.post("/webhooks/signed", b"{}").await.status, 401);
    assert_eq!(node.ctl(&["crash", "gauges"]).await.code, Some(0));
    until("the restart", async || (node.restarts("gauges").await == 1).then_some(())).await;

    let traffic = node.admin("/v1/traffic").await.value();
    let intervals = traffic["intervals"].as_array().unwrap();
    let acks: u64 = intervals.iter().map(|it| it["acks"].as_u64().unwrap()).sum();
    assert_eq!((acks, &intervals.last().unwrap()["backlog"]), (3, &json!(3)));
    assert!(intervals.iter().all(|it| it["p99_ms"].is_null() == (it["acks"] == 0)), "{traffic}");
    assert_eq!(node.admin("/v1/traffic?since=1h").await.status, 400);
}

#[tokio::test]
async fn the_hourly_counts_survive_a_restart_and_report_hooks_that_they_lack() {
    let signed = |failure| {
        let verify = json!({"type": "github", "secret": "s"});
        json!({"verify": verify, "on_verify_failure": failure, "sinks": [{"type": "log"}]})
    };
    let open = json!({"sinks": [{"type": "log"}]});
    let sources = json!({"shop": open, "strict": signed("reject"), "kept": signed("quarantine")});
    let admin = json!({"gauge_interval_ms": 3_600_000});
    let mut node =
        TestNode::start(json!({"history": true, "admin": admin, "sources": sources})).await;
    let totals = async |node: &TestNode| {
        let week = node.admin("/v1/traffic/hours").await.value();
        let hours = || week["hours"].as_array().unwrap().iter();
        let sum = |name: &str| hours().map(|it| it[name].as_u64().unwrap()).sum::<u64>();
        let is_partial = hours().any(|it| it["partial"] == true);
        (["acks", "refused", "quarantined", "no_source"].map(sum), is_partial)
    };
    for source in ["shop", "shop", "shop", "strict", "strict", "kept", "typo"] {
        node.post(&format!("/webhooks/{source}"), b"{}").await;
    }
    node.get("/webhooks/shop").await;
    assert_eq!(totals(&node).await, ([3, 2, 1, 1], false));
    assert_eq!(node.stop().await, Some(0));
    node.boot().await;
    assert_eq!(totals(&node).await, ([3, 2, 1, 1], false));

    for (history, status) in [(false, 409), (true, 200)] {
        node.kill();
        node.configure(json!({"history": history}));
        node.boot().await;
        assert_eq!(node.post("/webhooks/shop", b"{}").await.status, 201);
        assert_eq!(node.admin("/v1/traffic/hours").await.status, status);
    }
    assert_eq!(totals(&node).await, ([4, 2, 1, 1], true));
}
