//! The attention list of a real node: `ctl status --check`, dismissal, and the alerts on its scraped series.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::common::node::demo;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

/// Returns the ids of the critical items.
async fn critical(node: &TestNode) -> Vec<String> {
    let list = node.ctl(&["--json", "attention"]).await.value();
    let items = list["items"].as_array().unwrap().iter().filter(|it| it["severity"] == "critical");
    items.map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

/// Waits until `ankusa_attention` has these critical kinds. Then asserts that the shipped rules page once for each, and for
/// nothing else, if the node's series keep their values for half an hour.
async fn assert_pages(node: &TestNode, kinds: &[&str]) {
    let series = until("the gauges are sampled", async || {
        let text = node.ctl(&["metrics"]).await.out;
        let raised = text
            .lines()
            .filter(|line| line.contains(r#"severity="critical"}"#) && !line.ends_with(" 0"));
        let raised: Vec<_> = raised.filter_map(|line| line.split('"').nth(3)).collect();
        (raised == kinds && text.contains("ankusa_attention{")).then_some(text.clone())
    })
    .await;
    let samples =
        series.lines().filter(|line| !line.starts_with('#') && !line.contains("_bucket{"));
    let input = samples.filter_map(|line| line.rsplit_once("} ")).map(|(name, value)| {
        json!({"series": format!(r#"{name},job="ankusa"}}"#), "values": format!("{value}x30")})
    });
    let page = |kind| json!({"labels": format!(r#"{{alertname="AnkusaCritical",kind="{kind}"}}"#), "value": 1});
    let check = json!({
        "expr": r#"count by (alertname, kind) (ALERTS{severity="critical", alertstate="firing"})"#,
        "eval_time": "30m",
        "exp_samples": kinds.iter().map(page).collect::<Value>(),
    });
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/monitoring/alerts.yml");
    let test = json!({"interval": "1m", "input_series": input.collect::<Value>(), "promql_expr_test": [check]});
    let file = node.file("test.yml", &json!({"rule_files": [rules], "tests": [test]}).to_string());
    let output = Command::new("promtool").args(["test", "rules"]).arg(file).output().unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

#[tokio::test]
async fn losses_and_refusals_page_across_a_restart_until_they_are_dismissed() {
    let worker = Worker::start(Answer::status(422)).await;
    let mut node =
        TestNode::start(json!({"admin": {"gauge_interval_ms": 200}, "sources": demo(&worker)}))
            .await;
    for scanned in ["/webhooks/admin", "/.env", "/webhooks/demo/x"].repeat(4) {
        assert_eq!(node.post(scanned, b"{}").await.status, 404);
    }
    assert_eq!(node.ctl(&["status", "--check"]).await.code, Some(0));
    assert_pages(&node, &[]).await;

    for _ in 0..10 {
        node.accepted(b"{}").await;
    }
    until("the dead letters", async || (node.counter("dead").await == 10).then_some(())).await;
    assert_eq!(node.stop().await, Some(0));
    node.configure(json!({"http": {"prefix": "/moved"}}));
    node.boot().await;
    for _ in 0..3 {
        assert_eq!(node.post("/webhooks/demo", b"{}").await.status, 404);
    }
    let ids = ["path_rejecting:/webhooks/demo", "dead_letters:demo/http:0"];
    assert_eq!(critical(&node).await, ids);
    let checked = node.ctl(&["status", "--check"]).await;
    assert_eq!((checked.code, node.ctl(&["status"]).await.code), (Some(1), Some(0)));
    for text in ["attention dismiss dead_letters:demo/http:0\n", " rejecting ", " impaired "] {
        assert!(checked.out.contains(text), "{}", checked.out);
    }
    assert_pages(&node, &["dead_letters", "path_rejecting"]).await;

    for id in ids {
        assert_eq!(node.ctl(&["attention", "dismiss", id]).await.code, Some(0));
        assert!(node.ctl(&["attention", "dismiss", id]).await.err.contains("item_not_found"));
    }
    let audit = node.ctl(&["--json", "audit", "--action", "attention.dismiss"]).await.value();
    assert_eq!(audit["entries"][0]["resource"], ids[1]);
    node.kill();
    node.boot().await;
    assert_eq!(node.ctl(&["status", "--check"]).await.code, Some(0));
    assert_pages(&node, &[]).await;
}

#[tokio::test]
async fn a_delivery_is_late_after_the_configured_target() {
    let worker = Worker::start(Answer::never()).await;
    let node =
        TestNode::start(json!({"health": {"late_after_ms": "100ms"}, "sources": demo(&worker)}))
            .await;
    node.accepted(b"{}").await;
    until("it is late", async || {
        (critical(&node).await == ["sinks_late:demo/http:0"]).then_some(())
    })
    .await;
}
