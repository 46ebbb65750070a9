//! The traffic of a running node: its last hour, its last week, and the counts from history.

use serde_json::{Value, json};

use crate::common::node::{run, sink};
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

#[tokio::test]
async fn ctl_prints_the_counts_of_the_api_and_names_what_it_cannot_count() {
    let worker = Worker::start(Answer::status(422)).await;
    let mut failing = sink(&worker);
    failing["permanent_statuses"] = json!([422]);
    let shop = json!({"event_type": {"json": "type"}, "sinks": [failing]});
    let node = TestNode::start(json!({"history": true, "sources": {"shop": shop}})).await;
    for body in [br#"{"type": "paid"}"#, br#"{"type": "sent"}"#, br#"{"type": "paid"}"#] {
        assert_eq!(node.post("/webhooks/shop", body).await.status, 201);
    }
    let counted = until("the dead letters", async || {
        let counted = node.admin("/v1/history/traffic?by=type").await.value();
        (counted["total"]["undelivered"] == 3).then_some(counted)
    })
    .await;

    let printed = node.ctl(&["--json", "traffic", "--by", "type"]).await.out;
    assert_eq!(printed.parse::<Value>().unwrap()["rows"], counted["rows"]);

    let mut command = node.command();
    command.env("TZ", "Asia/Tokyo").args(["ctl", "--socket"]).arg(node.socket());
    command.args(["traffic", "--since", "7d", "--by", "type,status"]);
    let told = run(command).await;
    let lines: Vec<Vec<_>> =
        told.out.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(lines[0][..3], ["TYPE", "STATUS", "ATTEMPTS"]);
    assert_eq!(lines[1][..8], ["paid", "422", "2", "0", "0", "0", "2", "0"]);
    assert_eq!((lines[3][0], lines[3].last()), ("3", Some(&"Asia/Tokyo")));
    assert!(told.code == Some(0) && told.err.contains("begins before the history"), "{}", told.err);

    for (option, value, cause) in [
        ("--by", "day,week", r#"unknown field "week""#),
        ("--source", "shpo", "known sources: shop"),
        ("--text", "paid", "no bodies"),
    ] {
        let told = node.ctl(&["traffic", option, value]).await;
        assert!(told.code != Some(0) && told.err.contains(cause), "{}", told.err);
    }
    for (zone, expected) in [("UTC", " (part) "), ("Europe/Berln", "is not a time zone")] {
        let mut command = node.command();
        command.env("TZ", zone).args(["ctl", "--socket"]).arg(node.socket());
        command.args(["traffic", "--since", "7d", "--until", "now", "--by", "day"]);
        let told = run(command).await;
        assert!(told.out.contains(expected) || told.err.contains(expected), "{told:?}");
    }
    assert_eq!(node.admin("/v1/history/traffic?text=paid").await.value()["field"], "text");
    assert!(node.ctl(&["--json", "traffic"]).await.out.contains("intervals"));
}
