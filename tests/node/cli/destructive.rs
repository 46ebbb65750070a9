//! The guards of destructive verbs: times that would be misread, `--dry-run` and the confirmation.

use ankusa_actors::model::input::format_instant;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::{on_terminal, spawn_on_terminal};
use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, in_time, until};

/// Starts a node with two dead letters and two quarantined hooks.
async fn filled(worker: &Worker) -> TestNode {
    let pen = json!({"verify": {"type": "github", "secret": "key"}, "on_verify_failure": "quarantine",
        "sinks": [sink(worker)]});
    let node = TestNode::start(json!({
        "sources": {"demo": {"sinks": [sink(worker)]}, "pen": pen},
        "source_store": {"type": "persistent"},
        "storage": {"type": "local", "roll_ms": 3_600_000},
    }))
    .await;
    for _ in 0..2 {
        node.accepted(b"{}").await;
        assert_eq!(node.post("/webhooks/pen", b"{}").await.status, 202);
    }
    until("both are dead", async || (node.counter("dead").await == 2).then_some(())).await;
    node
}

async fn ctl(node: &TestNode, line: &str) -> crate::common::Told {
    node.ctl(&line.split(' ').collect::<Vec<_>>()).await
}

async fn quarantined(node: &TestNode) -> Vec<Value> {
    node.admin("/v1/quarantine").await.value()["entries"].as_array().unwrap().clone()
}

#[tokio::test]
async fn times_are_read_as_meant_or_rejected_with_their_cause() {
    let worker = Worker::start(Answer::status(422)).await;
    let node = filled(&worker).await;
    for (time, matched) in [("1h", 2), ("-1h", 2), ("0", 2), ("1971-01-01", 2), ("2999-01-01", 0)] {
        let plan = ctl(&node, &format!("dlq purge --since {time} --dry-run --json")).await;
        assert_eq!(plan.value()["matched"], matched, "{time}");
    }
    for (query, matched) in [("since=1h", 2), ("until=1h", 0), ("until=2999-01-01T00:00:00Z", 2)] {
        let listed = node.admin(&format!("/v1/dlq?{query}")).await.value();
        assert_eq!(listed["entries"].as_array().unwrap().len(), matched, "{query}");
    }
    for (time, cause) in [("1798192800", "Unix seconds"), ("20261225", "a date"), ("60", "60s")] {
        for verb in ["quarantine purge", "dlq purge", "dlq replay"] {
            let result = ctl(&node, &format!("{verb} --since {time}")).await;
            assert!(result.code == Some(2) && result.err.contains(cause), "{result:?}");
        }
    }
    for path in ["/v1/quarantine", "/v1/dlq"] {
        let error =
            node.admin_with("DELETE", &format!("{path}?since=1798192800"), &[]).await.value();
        assert!(error["message"].as_str().unwrap().contains("Unix seconds"), "{error}");
    }
    let misplaced = Client::once(node.admin_port, "DELETE", "/v1/quarantine", &[], r#"{"id":"x"}"#);
    assert_eq!(misplaced.await.value()["field"], "body");
    let hooks = quarantined(&node).await;
    assert_eq!((hooks.len(), node.counter("dead").await), (2, 2));
    let received = format_instant(hooks[0]["received_at"].as_u64().unwrap());
    assert!(ctl(&node, "quarantine list").await.out.contains(&received));
}

#[tokio::test]
async fn a_dry_run_reports_the_effect_and_changes_nothing() {
    let worker = Worker::start(Answer::status(422)).await;
    let mut node = filled(&worker).await;
    node.configure(json!({"routes": {"enabled": true}}));
    node.stop().await;
    node.boot().await;
    let source = node.file("source.yml", "sinks: [{type: log}]");
    let route = node.file("route.yml", "path: /webhooks/demo");
    for line in [
        format!("sources put acme orders {}", source.display()),
        format!("routes put one {}", route.display()),
        format!("blob put notes/a {} --store segments", route.display()),
        "rate-limits set acme --bytes-rate 8MB --bytes-burst 64000000".to_owned(),
        "archive flush".to_owned(),
    ] {
        assert_eq!(ctl(&node, &line).await.code, Some(0), "{line}");
    }
    for (line, effect) in [
        ("dlq purge", "delete 2 dead letters"),
        ("dlq purge --source pen", "delete 0 dead letters"),
        ("purge default --state pending,dead", "(0 pending, 2 dead)"),
        ("quarantine purge --limit 1", "delete 1 quarantined hook,"),
        ("quarantine purge --source demo", "delete 0 quarantined hooks"),
        ("quarantine purge", "delete 2 quarantined hooks"),
        ("sources delete acme orders", "delete source acme.orders"),
        ("routes delete one", "delete route one (/webhooks/demo)"),
        ("blob rm notes/a --store segments", "notes/a (20 bytes)"),
        ("rate-limits unset acme", "override of tenant acme"),
    ] {
        // The second run would differ if the first had changed anything.
        for flags in ["--dry-run", "--dry-run --yes"] {
            let result = ctl(&node, &format!("{line} {flags}")).await;
            assert!(result.code == Some(0) && result.out.contains(effect), "{line}: {result:?}");
        }
    }
    for line in ["sources delete acme orders --revision 9", "purge default --state ded"] {
        assert_eq!(ctl(&node, &format!("{line} --dry-run")).await.code, Some(1), "{line}");
    }
    let plan = ctl(&node, "quarantine purge --dry-run --json").await.value();
    let done = ctl(&node, "quarantine purge --json").await.value();
    assert_eq!(plan, json!({"matched": done["deleted"], "bytes": done["bytes"], "dry_run": true}));
}

#[tokio::test]
async fn a_token_that_only_reads_gets_dry_runs_which_leave_no_audit_row() {
    const TOKEN: &str = "reader-0123456789abcdef0123456789abcdef";
    let worker = Worker::start(Answer::status(422)).await;
    let mut node = filled(&worker).await;
    assert_eq!(ctl(&node, "archive flush").await.code, Some(0));
    let scopes = ["audit:read", "deliveries:read", "dlq:read", "quarantine:read", "queue:read"];
    node.configure(
        json!({"admin": {"tokens": [{"name": "reader", "token": TOKEN, "scopes": scopes}]}}),
    );
    node.stop().await;
    node.boot().await;

    let bearer = format!("Bearer {TOKEN}");
    let ask = async |method: &str, target: &str| {
        node.admin_with(method, target, &[("authorization", &bearer)]).await
    };
    let trail = ask("GET", "/v1/audit").await.value();
    for (method, target, count) in [
        ("POST", "/v1/dlq/replay?source_id=demo", "/replayed/moved"),
        ("DELETE", "/v1/dlq?source_id=demo", "/deleted"),
        ("POST", "/v1/deliveries/retry?source_id=demo", "/dead"),
        ("POST", "/v1/tenants/default/purge?state=dead", "/purged/dead"),
        ("DELETE", "/v1/quarantine?source_id=pen", "/deleted"),
    ] {
        for (flags, status) in
            [("", 403), ("&dry_run=false", 403), ("&dry_run=true&dry_run=false", 400)]
        {
            assert_eq!(
                ask(method, &format!("{target}{flags}")).await.status,
                status,
                "{target}{flags}"
            );
        }
        let counted = ask(method, &format!("{target}&dry_run=true")).await.value();
        assert_eq!(
            (counted.pointer(count), &counted["dry_run"]),
            (Some(&json!(2)), &json!(true)),
            "{counted}"
        );
    }
    assert_eq!(ask("GET", "/v1/audit").await.value(), trail);

    // The error names the lesser of the two scopes.
    node.configure(json!({"admin": {"tokens": [{"name": "reader", "token": TOKEN, "scopes": ["audit:read"]}]}}));
    node.stop().await;
    node.boot().await;
    let refused =
        node.admin_with("DELETE", "/v1/dlq?dry_run=true", &[("authorization", &bearer)]).await;
    assert_eq!(refused.value(), json!({"error": "forbidden", "scope": "dlq:read"}));
}

#[tokio::test]
async fn a_terminal_is_asked_first() {
    let worker = Worker::start(Answer::status(422)).await;
    let node = filled(&worker).await;
    for (flags, reply, code, left) in [("", "\n", 1, 2), ("", "y\n", 0, 1), ("--yes", "", 0, 0)] {
        let line = format!("ctl quarantine purge --limit 1 {flags}");
        let (exit, screen) = on_terminal(&node, &line, reply).await;
        assert_eq!((exit, quarantined(&node).await.len()), (Some(code), left), "{screen}");
        let question = format!("1 quarantined hook, on the node at {}", node.socket().display());
        assert_eq!(screen.contains(&question), flags.is_empty(), "{screen}");
    }
}

#[tokio::test]
async fn what_arrives_during_the_question_is_spared() {
    let worker = Worker::start(Answer::status(422)).await;
    // The dead letters and the quarantined hooks that remain. A released hook becomes a dead letter.
    for (line, dead, held) in [
        ("dlq purge", 1, 3),
        ("quarantine purge", 3, 1),
        ("quarantine release --force --source pen", 5, 1),
        ("quarantine release --force --source pen --until now", 5, 1),
    ] {
        let node = filled(&worker).await;
        let mut child = spawn_on_terminal(&node, &format!("ctl {line}"));
        let (mut keyboard, mut question) = (child.stdin.take().unwrap(), Vec::new());
        let mut screen = BufReader::new(child.stdout.take().unwrap());
        in_time(line, screen.read_until(b'?', &mut question)).await.unwrap();
        node.accepted(b"{}").await;
        until("it is dead", async || (node.counter("dead").await == 3).then_some(())).await;
        assert_eq!(node.post("/webhooks/pen", b"{}").await.status, 202);
        ctl(&node, "archive flush").await;
        keyboard.write_all(b"y\n").await.unwrap();
        assert!(in_time(line, child.wait()).await.unwrap().success(), "{line}");
        assert_eq!(quarantined(&node).await.len(), held, "{line}");
        until(line, async || (node.counter("dead").await == dead).then_some(())).await;
    }
}
