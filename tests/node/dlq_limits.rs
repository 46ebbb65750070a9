//! A full dead-letter queue on a running node: the responses, the log, the metrics, and `ctl dlq purge`.

use crate::common::node::sink;
use crate::common::worker::{self, Worker};
use crate::common::{Answer, TestNode, until};
use serde_json::json;

#[tokio::test]
async fn a_full_queue_rejects_hooks_until_it_is_archived_and_a_purge_empties_it() {
    let worker = Worker::start(worker::Answer::status(410)).await;
    let node = TestNode::start(json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "admin": {"gauge_interval_ms": 100},
        "sources": {"demo": {"sinks": [sink(&worker)]}},
        "storage": {"roll_ms": 3_600_000},
        "queue": {"dlq": {"max_rows": 1}},
    }))
    .await;
    let evicted = node.accepted(b"first").await;
    until("it is dead", async || (node.counter("dead").await == 1).then_some(())).await;
    node.accepted(b"second").await;
    let has_metric = async |line: &str| {
        until(line, async || node.admin("/metrics").await.text().contains(line).then_some(()))
            .await;
    };
    has_metric(r#"ankusa_dlq_full{instance="default"} 1"#).await;

    let rejected = Answer::json(503, r#"{"error":"dlq_full"}"#, &[("retry-after", "60")]);
    assert_eq!(node.post("/webhooks/demo", b"third").await.sorted(), rejected.sorted());
    let ready = node.get("/ready").await;
    assert_eq!((ready.status, &ready.value()["reasons"]["dlq"]), (503, &json!("awaiting_archive")));
    let kept = node.ctl(&["dlq", "purge", "--json"]).await;
    assert_eq!(kept.value(), json!({"deleted": 0, "bytes": 0, "unarchived": 2}));
    assert!(kept.err.contains("ctl archive flush"), "{}", kept.err);
    node.logged("dead-letter queue is full").await;

    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    has_metric(r#"ankusa_dlq_full{instance="default"} 0"#).await;
    has_metric(
        r#"ankusa_dlq_evicted_total{instance="default",tenant_id="default",reason="max_rows"} 1"#,
    )
    .await;
    assert_eq!(node.ctl(&["hook", &evicted, "--body"]).await.out, "first");

    for (query, field) in [
        ("limit=x", "limit"),
        ("since=2&until=1", "until"),
        ("tenant=a&tenant_id=a", "tenant"),
        ("force=true", "force"),
    ] {
        let response = node.admin_with("DELETE", &format!("/v1/dlq?{query}"), &[]).await;
        assert_eq!((response.status, &response.value()["field"]), (400, &json!(field)));
    }
    let other = node
        .admin_with("DELETE", "/v1/dlq?tenant=other", &[("prefer", "handling=lenient")])
        .await
        .value();
    assert_eq!((&other["deleted"], &other["more"]), (&json!(0), &json!(false)));
    assert_eq!(node.ctl(&["dlq", "purge", "--json"]).await.value()["deleted"], 1);
    assert_eq!((node.counter("dead").await, node.hooks().await.len()), (0, 0));
    node.assert_sound().await;
}

#[tokio::test]
async fn a_listing_and_a_purge_select_one_sink_and_one_hook() {
    let worker = Worker::start(worker::Answer::status(410)).await;
    let mut named = sink(&worker);
    named["name"] = json!("audit");
    let node = TestNode::start(json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "sources": {"demo": {"sinks": [sink(&worker), named]}},
    }))
    .await;
    let first = node.accepted(b"1").await;
    node.accepted(b"2").await;
    node.accepted(b"3").await;
    until("all are dead", async || (node.counter("dead").await == 6).then_some(())).await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));

    for (query, total, sink) in [("sink=audit", 3, "audit"), ("sink=http:0", 3, "http:0")] {
        let page = node.admin(&format!("/v1/dlq?{query}&limit=1")).await.value();
        assert_eq!((&page["total"], &page["entries"][0]["sink"]), (&json!(total), &json!(sink)));
    }
    assert_eq!(node.admin("/v1/dlq?sink=audit&reason=timeout").await.value()["total"], 0);
    assert_eq!(node.admin("/v1/dlq?sink=typo").await.value()["field"], "sink");

    let one = node.admin_with("DELETE", &format!("/v1/dlq?sink=audit&id={first}"), &[]).await;
    assert_eq!(one.value()["deleted"], 1);
    assert_eq!(
        node.ctl(&["dlq", "purge", "--sink", "audit", "--json"]).await.value()["deleted"],
        2
    );
    let left = node.ctl(&["dlq", "list", "--sink", "http:0", "--json"]).await.value();
    assert_eq!((&left["total"], node.counter("dead").await), (&json!(3), 3));
    node.assert_sound().await;
}
