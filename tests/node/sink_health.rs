//! Following a failing delivery on a running node: `ctl hook`, `deliveries`, `sinks` and `retry`, the log and the metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker, nobody};
use crate::common::{Client, TestNode, until};

/// Starts a node that waits ten minutes between the attempts of a delivery.
async fn start(config: Value) -> TestNode {
    let mut node =
        TestNode::new(json!({"dispatch": {"retry": {"base_ms": 600_000, "max_ms": 600_000}}}));
    node.configure(config);
    node.boot().await;
    node
}

async fn ctl(node: &TestNode, args: &[&str]) -> Value {
    node.ctl(&[&["--json"], args].concat()).await.value()
}

async fn counted(node: &TestNode, name: &str, count: i64) {
    until(name, async || (node.counter(name).await == count).then_some(())).await;
}

/// Waits for a sample, given without its `instance` label, and returns all metrics.
async fn sampled(node: &TestNode, sample: &str) -> String {
    until(sample, async || {
        let text = node.admin("/metrics").await.text();
        let text = text.replace("instance=\"default\",", "").replace("{instance=\"default\"}", "");
        text.lines().any(|line| line == sample).then_some(text)
    })
    .await
}

#[tokio::test]
async fn a_failure_is_shown_with_its_sink_and_response_and_a_retry_delivers_it() {
    let status = Arc::new(AtomicU16::new(500));
    let body = format!("Cannot POST /in/s3cr3t?k=v\n\u{1b}[2J {}", "é".repeat(70_000));
    let answer = {
        let status = Arc::clone(&status);
        move |_: &_| Answer::status(status.load(Ordering::Relaxed)).body(body.clone())
    };
    let (flaky, strict) = (
        Worker::deciding(answer).await,
        Worker::start(Answer::status(422).body("no order_id")).await,
    );
    let billing = json!({"type": "http", "name": "billing", "url": flaky.url("/in/s3cr3t?k=v"), "allow_unsigned": true});
    let node = start(json!({"sources": {"demo": {"sinks": [billing, sink(&strict)]}}})).await;
    let id = node.accepted(b"first").await;
    for _ in 1..30 {
        node.accepted(b"more").await;
    }
    counted(&node, "scheduled", 30).await;
    counted(&node, "dead", 30).await;

    let hook = node.admin(&format!("/v1/hooks/{id}")).await.value();
    let (waiting, dead) = (&hook["deliveries"][0], &hook["deliveries"][1]);
    let facts =
        |row: &Value| json!(["sink", "state", "attempts", "last_error"].map(|name| &row[name]));
    assert_eq!(facts(waiting), json!(["billing", "scheduled", 1, "worker answered 500"]));
    assert_eq!(facts(dead), json!(["http:1", "dead", 1, "worker answered 422"]));
    assert!(waiting["next_attempt_at"].as_u64() > hook["received_at"].as_u64());
    let response = waiting["response"].as_str().unwrap();
    assert!(response.starts_with("Cannot POST [REDACTED]?[REDACTED] \u{fffd}[2J éé"), "{response}");
    assert!(response.ends_with("é...") && response.len() <= 512, "{response}");
    assert!(node.ctl(&["hook", &id]).await.out.contains("no order_id"));
    let letter = &ctl(&node, &["dlq", "list"]).await["entries"][0];
    assert_eq!(
        json!(["sink", "destination", "response"].map(|name| &letter[name])),
        json!(["http:1", strict.address.to_string(), "no order_id"])
    );
    let listed =
        ctl(&node, &["deliveries", "--state", "dead", "--source", "demo", "--limit", "7"]).await;
    // Only a hook's own route says what a delivery waits for.
    let mut dead = dead.clone();
    dead.as_object_mut().unwrap().retain(|field, _| !field.starts_with("wait"));
    assert_eq!(
        (&listed["deliveries"][0], listed["deliveries"].as_array().unwrap().len()),
        (&dead, 7)
    );
    assert!(node.ctl(&["sinks"]).await.out.contains("last response to demo http:1: no order_id"));
    sampled(&node, r#"ankusa_sink_backlog{source_id="demo",sink_id="billing"} 30"#).await;
    let metrics =
        sampled(&node, r#"ankusa_sink_failing{source_id="demo",sink_id="billing"} 1"#).await;
    let age = metrics
        .lines()
        .find_map(|it| it.strip_prefix("ankusa_queue_oldest_undelivered_age_seconds "));
    assert!(age.unwrap().parse::<f64>().unwrap() > 0.0);

    status.store(200, Ordering::Relaxed);
    assert_eq!(ctl(&node, &["retry", "--id", &id]).await["made_due"], 1);
    let retried = ctl(&node, &["retry", "--source", "demo"]).await;
    assert_eq!(retried, json!({"breakers_closed": 0, "made_due": 29, "paused": 0, "dead": 30}));
    node.drained().await;
    sampled(
        &node,
        r#"ankusa_sink_attempts_total{source_id="demo",sink_id="billing",result="ok"} 30"#,
    )
    .await;

    let log = until("the recovery is logged", async || {
        Some(node.log()).filter(|log| log.contains("sink recovered"))
    })
    .await;
    let lines = |text: &str| log.matches(text).count();
    assert!(
        (2..10).contains(&lines("delivery failed")) && lines("error=worker answered 500") > 0,
        "{log}"
    );
    assert!(lines("now a dead letter") >= 20, "{log}");
    assert_eq!([lines("s3cr3t"), lines("order_id"), lines("sink recovered")], [0, 0, 1], "{log}");
}

#[tokio::test]
async fn a_pause_survives_a_kill_and_invalid_requests_change_nothing() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::demo(&worker).await;
    for (target, body, status, error) in [
        ("/v1/sinks/pause", "", 400, "invalid_filter"),
        ("/v1/sinks/pause?source_id=demo&sink=", "", 400, "invalid_filter"),
        ("/v1/sinks/pause?source_id=demo", r#"{"sink":"a"}"#, 400, "invalid_filter"),
        ("/v1/sinks/pause?source_id=other", "", 404, "source_not_found"),
        ("/v1/sinks/pause?source_id=demo&sink=http:1", "", 404, "sink_not_found"),
        ("/v1/deliveries/retry?source_id=demo&cursor=1.2", "", 400, "invalid_filter"),
        ("/v1/deliveries/retry?id=01890a5d-ac96-774b-bcce-b302099a8057", "", 404, "hook_not_found"),
    ] {
        let answer = Client::once(node.admin_port, "POST", target, &[], body).await;
        assert_eq!((answer.status, &answer.value()["error"]), (status, &json!(error)), "{target}");
    }
    assert_eq!(ctl(&node, &["sinks"]).await["sinks"][0]["state"], "idle");

    assert_eq!(
        ctl(&node, &["sinks", "pause", "--source", "demo"]).await["paused"],
        json!(["http:0"])
    );
    node.kill();
    node.boot().await;
    node.accepted(b"held").await;
    let held = until("the delivery is parked", async || {
        let held = ctl(&node, &["deliveries"]).await["deliveries"][0].clone();
        (held["last_error"] == "sink paused").then_some(held)
    })
    .await;
    assert_eq!(
        (&held["state"], &held["held_by"], worker.seen().len()),
        (&json!("pending"), &json!("pause"), 0)
    );
    assert_eq!(ctl(&node, &["retry", "--source", "demo"]).await["error"], "sink_paused");
    sampled(&node, r#"ankusa_sink_paused{source_id="demo",sink_id="http:0"} 1"#).await;

    assert_eq!(ctl(&node, &["sinks", "resume", "--source", "demo"]).await["paused"], json!([]));
    node.drained().await;
    assert_eq!(worker.last().body, "held");
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn metrics_detail_merges_the_series_of_sources_and_tenants() {
    let down = nobody();
    let sinks = json!([{"type": "http", "url": format!("http://{}/", down.address), "allow_unsigned": true}]);
    let source = json!({"tenant": "acme", "sinks": sinks});
    for (detail, labels, absent) in [
        ("tenant", r#"{tenant_id="acme"}"#, &["source_id=", "sink_id="][..]),
        ("none", "", &["_id=", "tenant="]),
    ] {
        let node =
            start(json!({"metrics": {"detail": detail}, "sources": {"a": source, "b": source}}))
                .await;
        for target in ["/webhooks/a", "/webhooks/b"] {
            node.post(target, b"1").await.id();
        }
        sampled(&node, &format!("ankusa_ingest_duration_seconds_count{labels} 2")).await;
        sampled(&node, &format!("ankusa_sink_backlog{labels} 2")).await;
        let metrics = sampled(&node, &format!("ankusa_sink_failing{labels} 2")).await;
        assert!(!absent.iter().any(|label| metrics.contains(label)), "{metrics}");
    }
}

#[tokio::test]
async fn a_pull_sink_shows_its_queue() {
    let token = json!({"name": "ci", "token": "q7Zk2mV9xT4bN8cR1pL6wY3dH5sJ0fGa", "queues": ["*"]});
    let node = start(json!({
        "pull": {"port": 0, "tokens": [token]},
        "sources": {"demo": {"sinks": [{"type": "pull", "name": "builds"}]}},
    }))
    .await;
    node.accepted(b"first").await;
    sampled(&node, r#"ankusa_sink_backlog{source_id="demo",sink_id="builds"} 1"#).await;
    sampled(&node, r#"ankusa_pull_leases{source_id="demo",sink_id="builds"} 0"#).await;

    let sinks = ctl(&node, &["sinks"]).await;
    let queue = json!({"leases": 0, "waiting_requests": 0, "last_poll_at": null, "expired": 0});
    assert_eq!(sinks["sinks"][0]["pull"], queue);
    assert!(node.ctl(&["sinks"]).await.out.contains("LAST POLL AT"));
}
