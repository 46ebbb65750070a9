//! The attention list of a real node: `ctl status --check`, dismissal, and the alerts on its scraped series.

use std::collections::VecDeque;
use std::fs;
use std::process::Command;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::common::node::{demo, run, sink};
use crate::common::store::copy_files;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};
use crate::monitoring::MonitoringFiles;

/// Returns the ids of the critical items.
async fn critical(node: &TestNode) -> Vec<String> {
    let list = node.ctl(&["--json", "attention"]).await.value();
    let items = list["items"].as_array().unwrap().iter().filter(|it| it["severity"] == "critical");
    items.map(|item| item["id"].as_str().unwrap().to_owned()).collect()
}

/// Waits until `ankusa_attention` has these critical kinds. Then asserts that the rules of this release and of the earlier
/// ones page once for each, and for nothing else, if the node's series keep their values for half an hour.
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
    let test = json!({"interval": "1m", "input_series": input.collect::<Value>(), "promql_expr_test": [check]});

    for files in MonitoringFiles::of_each_release(node) {
        let tests = json!({"rule_files": [files.rules], "tests": [test]});
        let file = node.file("test.yml", &tests.to_string());
        let output = Command::new("promtool").args(["test", "rules"]).arg(file).output().unwrap();
        assert!(
            output.status.success(),
            "{}: {}",
            files.rules.display(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        );
    }
}

#[tokio::test]
async fn an_idle_standby_fails_the_check_but_has_no_series_that_pages() {
    let node = TestNode::start(json!({
        "admin": {"gauge_interval_ms": 200},
        "sources": {"shop": {"expect_every_ms": "1s", "sinks": [{"type": "log"}]}},
    }))
    .await;
    let series = r#"kind="source_silent",severity="warning"} 1"#;
    until(series, async || node.ctl(&["metrics"]).await.out.contains(series).then_some(())).await;

    assert_eq!(critical(&node).await, ["source_silent:shop"]);
    assert_eq!(node.ctl(&["status", "--check"]).await.code, Some(1));
    assert_pages(&node, &[]).await;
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
    for text in ["attention dismiss dead_letters:demo/http:0`\n", " rejecting ", " impaired "] {
        assert!(checked.out.contains(text), "{}", checked.out);
    }
    assert_pages(&node, &["dead_letters", "path_rejecting"]).await;

    // The tallies are written periodically, so an earlier kill would lose the rejections.
    until("the rejections are stored", async || {
        let rows = node.dump().await.rows;
        let (.., tally) = rows.iter().find(|(_, key, _)| key.ends_with(b"path:/webhooks/demo"))?;
        String::from_utf8_lossy(tally).contains(r#""failed_in_a_row":3"#).then_some(())
    })
    .await;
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
    // The source still exists, so its path is not retired.
    assert_eq!(node.post("/webhooks/demo", b"{}").await.status, 404);
    assert_eq!(critical(&node).await, [ids[0]]);
}

#[tokio::test]
async fn a_source_without_its_route_or_its_method_is_listed() {
    let worker = Worker::start(Answer::status(200)).await;
    let routes = json!({"enabled": true, "seed": [{"id": "demo", "path": "/webhooks/demo", "methods": ["GET"]}]});
    let sources = json!({"demo": {"methods": ["GET"], "sinks": [sink(&worker)]}, "new": {"sinks": [sink(&worker)]}});
    let mut node = TestNode::start(json!({"routes": routes, "sources": sources})).await;
    assert_eq!(node.get("/webhooks/demo").await.status, 201);
    node.configure(json!({"sources": {"demo": {"methods": ["POST"]}}}));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    for _ in 0..10 {
        assert_eq!(node.get("/webhooks/demo").await.status, 404);
        assert_eq!(node.post("/webhooks/new", b"{}").await.status, 404);
    }
    assert_eq!(
        critical(&node).await,
        ["path_rejecting:/webhooks/demo", "source_accepting_none:new"]
    );
}

#[tokio::test]
async fn a_client_that_waits_at_the_limit_on_connections_is_listed() {
    let http = json!({"max_connections": 1, "body_timeout_ms": 600_000});
    let worker = Worker::start(Answer::status(200)).await;
    let node = TestNode::start(json!({"http": http, "sources": demo(&worker)})).await;
    let (mut clients, head) =
        (VecDeque::new(), b"POST /webhooks/demo HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n{");
    until("it is listed", async || {
        // A slot frees in each round, but the queue never ends.
        while clients.len() < 4 {
            clients.push_back(node.client().await);
            clients.back_mut().unwrap().send(head).await.unwrap();
        }
        clients.pop_front();
        node.ctl(&["attention"]).await.out.contains("connections_failing:limit").then_some(())
    })
    .await;
}

async fn archive_one(node: &TestNode) {
    node.accepted(b"{}").await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
}

/// Waits for the item, checks that an export has a gap, and dismisses the item.
async fn assert_replaced(node: &TestNode) {
    until("it is listed", async || (critical(node).await == ["store_replaced"]).then_some(()))
        .await;
    let export = node.ctl(&["export"]).await;
    assert!(export.code == Some(1) && export.err.contains("lost or rolled back"), "{export:?}");
    assert_eq!(node.ctl(&["attention", "dismiss", "store_replaced"]).await.code, Some(0));
}

#[tokio::test]
async fn a_volume_that_was_rolled_back_or_lost_without_a_backup_is_a_loss_and_a_gap() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::new(json!({"sources": demo(&worker)}));
    let [data, snapshot, bucket, unmounted] =
        ["data", "snapshot", "bucket", "unmounted"].map(|it| node.path(it));
    fs::create_dir(&bucket).unwrap();
    node.configure(json!({"storage": {"type": "local", "local": {"root": bucket}}}));
    node.boot().await;
    archive_one(&node).await;
    assert_eq!((critical(&node).await, node.ctl(&["export"]).await.code), (vec![], Some(0)));
    for has_backups in [false, true] {
        node.stop().await;
        copy_files(&data, &snapshot);
        node.boot().await;
        archive_one(&node).await;
        assert_eq!(critical(&node).await, [""; 0]);
        node.stop().await;
        fs::remove_dir_all(&data).unwrap();
        fs::rename(&snapshot, &data).unwrap();
        if !has_backups {
            // The store passes the archive's last seq before it can check.
            fs::rename(&bucket, &unmounted).unwrap();
            node.configure(json!({"storage": {"interval_ms": 0}}));
            node.boot().await;
            node.accepted(b"{}").await;
            node.kill();
            let _ = fs::remove_dir_all(&bucket);
            fs::rename(&unmounted, &bucket).unwrap();
        }
        node.configure(json!({"backup": {"enabled": has_backups}}));
        node.boot().await;
        assert_replaced(&node).await;
    }
    // A reconcile waits for the check of the start, which must not report the rollback again.
    node.stop().await;
    node.boot().await;
    let reconciled = node.ctl(&["archive", "reconcile"]).await;
    assert_eq!(reconciled.code, Some(0), "{reconciled:?}");
    assert_eq!(critical(&node).await, [""; 0]);
    node.stop().await;
    fs::remove_dir_all(&data).unwrap();
    node.configure(json!({"backup": {"enabled": false}}));
    node.boot().await;
    assert_replaced(&node).await;
}

#[tokio::test]
async fn a_store_that_was_left_behind_is_reported_before_and_after_the_start() {
    let mut node = TestNode::demo(&Worker::start(Answer::status(200)).await).await;
    node.stop().await;
    fs::rename(node.path("data/default"), node.path("data/earlier")).unwrap();
    let mut check = node.command();
    check.arg("check-config").arg("--config").arg(node.config_file());
    assert!(run(check).await.err.contains("data/earlier has one"));
    node.boot().await;
    assert_replaced(&node).await;
}

#[tokio::test]
async fn a_clock_that_is_far_ahead_of_the_store_is_listed_until_it_is_confirmed() {
    let mut node = TestNode::demo(&Worker::start(Answer::status(200)).await).await;
    node.stop().await;
    let written = SystemTime::now() - Duration::from_secs(365 * 86_400);
    for file in fs::read_dir(node.path("data/default/store")).unwrap() {
        fs::File::open(file.unwrap().path()).unwrap().set_modified(written).unwrap();
    }
    for (is_listed, confirms) in [(true, false), (true, true), (false, false)] {
        node.boot().await;
        assert_eq!(node.ctl(&["attention"]).await.out.contains("clock_ahead"), is_listed);
        if confirms {
            assert_eq!(node.ctl(&["attention", "dismiss", "clock_ahead"]).await.code, Some(0));
            assert!(!node.path("data/default/clock-ahead").exists());
        }
        node.stop().await;
    }
}

#[tokio::test]
async fn a_rejected_head_counts_for_its_path() {
    let node = TestNode::demo(&Worker::start(Answer::status(200)).await).await;
    node.accepted(b"{}").await;
    let long = format!("x-long: {}\r\n", "a".repeat(200_000));
    for (failures, (header, status)) in
        (1..).zip([("host: b\r\n", 400), ("no colon\r\n", 400), (&long, 431)])
    {
        let head =
            format!("POST /webhooks/demo HTTP/1.1\r\nhost: a\r\n{header}content-length: 0\r\n\r\n");
        assert_eq!(node.ask(head.as_bytes()).await.unwrap().status, status);
        let expected = ["1 hook was refused", "2 hooks were", "3 hooks were"][failures - 1];
        until(expected, async || {
            node.ctl(&["attention"]).await.out.contains(expected).then_some(())
        })
        .await;
    }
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
