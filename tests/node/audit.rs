//! The audit trail of a running node: every kind of change, through each transport, with its caller.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ankusa_sdk::{AdminClient, ListAuditParams};
use rustix::process::{Signal, geteuid};
use serde_json::{Value, json};

use crate::common::node::demo;
use crate::common::worker::{self, Worker};
use crate::common::{Answer, Client, TestNode, until};

const TOKEN: &str = "deploy-token-0123456789";
const SECRET: &str = "source-secret-0123456789";

async fn ask(port: u16, method: &str, target: &str, body: &str) -> Answer {
    let bearer = format!("Bearer {TOKEN}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("x-request-id", "change-7"),
        ("x-forwarded-for", "192.0.2.9"),
    ];
    Client::once(port, method, target, &headers, body).await
}

/// The trail, oldest first.
async fn entries(node: &TestNode) -> Vec<Value> {
    let page = node.ctl(&["audit", "--json"]).await.value();
    page["entries"].as_array().unwrap().iter().rev().cloned().collect()
}

fn lines(entries: &[Value], fields: &[&str]) -> Vec<String> {
    let line = |entry: &Value| {
        let words: Vec<_> =
            fields.iter().map(|name| entry[*name].as_str().unwrap_or("-")).collect();
        words.join(" ")
    };
    entries.iter().map(line).collect()
}

async fn node_with_a_dead_letter(worker: &Worker) -> (TestNode, String) {
    let node = TestNode::start(json!({
        "sources": demo(worker),
        "source_store": {"type": "persistent"},
        "admin": {"tokens": [{"name": "deploy", "token": TOKEN, "scopes": ["*"]}]},
        "routes": {
            "enabled": true,
            "trusted_proxies": ["127.0.0.1/32"],
            "seed": [{"id": "demo", "path": "/webhooks/demo"}],
        },
    }))
    .await;
    let id = node.accepted(b"rejected").await;
    let is_dead =
        async || (node.ctl(&["dlq", "list", "--json"]).await.value()["total"] == 1).then_some(());
    until("the hook is a dead letter", is_dead).await;
    (node, id)
}

#[tokio::test]
async fn every_change_through_the_ports_is_audited_with_its_token() {
    let worker = Worker::start(worker::Answer::status(410)).await;
    let (mut node, id) = node_with_a_dead_letter(&worker).await;
    let source = |secret: String| {
        json!({"name": "s", "verify": {"type": "github", "secret": secret}, "sinks": [{"type": "log"}]}).to_string()
    };
    let (first, second) = (source(format!("{SECRET}-1")), source(format!("{SECRET}-2")));
    let redeliver = format!("POST /v1/hooks/{id}/redeliver");
    let changes = [
        ("POST /v1/tenants/acme/sources", first.as_str(), "source.create acme"),
        ("PUT /v1/tenants/acme/sources/s", &second, "source.update acme"),
        ("DELETE /v1/tenants/acme/sources/s", "", "source.delete acme"),
        ("PUT /v1/tenants/acme/rate-limit", r#"{"rate":1,"burst":2}"#, "rate_limit.put acme"),
        ("DELETE /v1/tenants/acme/rate-limit", "", "rate_limit.delete acme"),
        ("POST /admin/routes", r#"{"id":"r","path":"/r"}"#, "route.create -"),
        ("PATCH /admin/routes/r", r#"{"enabled":false}"#, "route.update -"),
        ("DELETE /admin/routes/r", "", "route.delete -"),
        ("PUT /admin/ip-rules", r#"{"default":"allow","rules":[]}"#, "ip_rules.put -"),
        ("POST /v1/deliveries/retry?source_id=demo", "", "deliveries.retry default"),
        ("POST /v1/sinks/pause?source_id=demo", "", "sinks.pause default"),
        (&redeliver, "", "hook.redeliver default"),
        ("DELETE /v1/dlq", "", "dlq.purge -"),
        ("POST /v1/dlq/replay", "", "dlq.replay -"),
        ("POST /v1/replays", r#"{"kind":"dlq"}"#, "replay.create -"),
        ("POST /v1/tenants/default/purge?state=pending,inflight", "", "queue.purge default"),
        ("POST /v1/sinks/resume?source_id=demo", "", "sinks.resume default"),
        ("DELETE /v1/quarantine", "", "quarantine.purge -"),
        ("POST /v1/config/reload", "", "config.reload -"),
    ];
    for (request, body, expected) in changes {
        let (method, target) = request.split_once(' ').unwrap();
        let port = if target.starts_with("/admin") { node.routes_port } else { node.admin_port };
        let answer = ask(port, method, target, body).await;
        assert!(answer.status < 300, "{request}: {}", answer.text());
        assert_eq!(answer.header("x-request-id"), Some("change-7"), "{request}");
        let last = entries(&node).await.pop().unwrap();
        let fields = ["action", "tenant", "actor", "remote_ip", "request_id", "result"];
        let expected = format!("{expected} deploy 192.0.2.9 change-7 ok");
        assert_eq!(lines(std::slice::from_ref(&last), &fields), [expected]);
        if let Some(field) = [("dlq.replay", "replay_id"), ("replay.create", "id")]
            .iter()
            .find(|(action, _)| last["action"] == *action)
        {
            assert_eq!(last["resource"], answer.value()[field.1]);
        }
    }
    let before = entries(&node).await;
    assert_eq!(lines(&before[..1], &["action", "actor"]), ["route.create system"]);
    assert_eq!(before[1]["after_hash"], before[2]["before_hash"]);
    assert_ne!(before[2]["before_hash"], before[2]["after_hash"], "only the secret differs");
    let changed = before.iter().filter_map(|entry| entry["detail"].get("changed")).take(2);
    assert_eq!(Vec::from_iter(changed), [&json!(["verify.secret"]), &json!(["enabled"])]);
    let listed = node.ctl(&["audit", "--action", "source.update"]).await;
    assert!(listed.out.contains("verify.secret"), "{listed:?}");

    assert_eq!(ask(node.admin_port, "DELETE", "/v1/tenants/acme/sources/s", "").await.status, 404);
    assert_eq!(ask(node.admin_port, "DELETE", "/v1/quarantine?dry_run=true", "").await.status, 200);
    assert_eq!(node.admin_with("DELETE", "/v1/quarantine", &[]).await.status, 401);
    assert_eq!(node.admin("/v1/audit").await.status, 401);
    node.logged(r#"actor="deploy" action="queue.purge""#).await;
    node.kill();
    node.boot().await;
    assert_eq!(
        entries(&node).await,
        before,
        "a refused request leaves no row, and a kill loses none"
    );
    for (_, _, value) in node.dump().await.rows {
        let value = String::from_utf8_lossy(&value);
        assert!(!value.contains(SECRET) && !value.contains(TOKEN) && !node.log().contains(SECRET));
    }
    node.assert_sound().await;
}

#[tokio::test]
async fn control_verbs_are_audited_with_the_uid_and_sighup_by_name() {
    let config = json!({"storage": {"type": "local"}, "backup": {"enabled": true}});
    let mut node = TestNode::start(config).await;
    let verbs = [
        ("PUT /v1/blob/object?store=claims&key=claims/x", "blob.put claims/x"),
        ("DELETE /v1/blob/object?store=claims&key=claims/x", "blob.delete claims/x"),
        ("POST /v1/archive/flush", "archive.flush archive"),
        ("POST /v1/archive/reconcile", "archive.reconcile archive"),
        ("POST /v1/backup/now", "backup.request backup"),
        ("POST /v1/recount?repair=true", "counters.repair store"),
        ("POST /v1/scrub", "store.scrub store"),
        ("POST /v1/store/reopen", "store.reopen store"),
        ("POST /v1/crash?child=gauges", "node.crash gauges"),
    ];
    for (request, _) in verbs {
        let (method, target) = request.split_once(' ').unwrap();
        let answer = node.control(method, target).await.unwrap();
        assert_eq!(answer.status, 200, "{request}: {}", answer.text());
    }
    fs::write(node.config_file(), "not: [valid").unwrap();
    node.signal(Signal::HUP);
    until("the reload fails", async || node.log().contains("reload failed").then_some(())).await;
    node.control("POST", "/v1/stop").await.unwrap();
    assert!(node.exit().await.success());
    node.boot().await;

    let uid = format!("uid:{}", geteuid().as_raw());
    let mut expected: Vec<_> = verbs.iter().map(|(_, row)| format!("{row} {uid} ok")).collect();
    expected.extend([
        "config.reload config sighup failed".to_owned(),
        format!("node.stop node {uid} ok"),
    ]);
    assert_eq!(lines(&entries(&node).await, &["action", "resource", "actor", "result"]), expected);
    let table = node.ctl(&["audit", "--actor", "sighup", "--since", "1h"]).await.out;
    assert!(table.lines().count() == 2 && table.contains("config.reload"), "{table}");
}

#[tokio::test]
async fn the_published_client_pages_and_filters_the_audit_trail() {
    let node = TestNode::start(json!({})).await;
    for tenant in ["a", "b", "a"] {
        let (target, id) =
            (format!("/v1/tenants/{tenant}/rate-limit"), [("x-request-id", "no id")]);
        let answer =
            Client::once(node.admin_port, "PUT", &target, &id, r#"{"rate":1,"burst":2}"#).await;
        assert_eq!((answer.status, answer.header("x-request-id").map(str::len)), (200, Some(36)));
    }
    node.ctl(&["store", "reopen"]).await;
    let client = AdminClient::new(format!("http://127.0.0.1:{}", node.admin_port)).unwrap();
    assert_eq!(client.list_audit(&ListAuditParams::default()).await.unwrap().entries.len(), 4);
    let params = ListAuditParams {
        since: Some(0),
        tenant: Some("a".to_owned()),
        actor: Some(format!("uid:{}", geteuid().as_raw())),
        limit: Some(1),
        ..ListAuditParams::default()
    };
    let first = client.list_audit(&params).await.unwrap();
    let params = ListAuditParams { cursor: first.next_cursor, ..params };
    let second = client.list_audit(&params).await.unwrap();
    let (newer, older) = (&first.entries[0], &second.entries[0]);
    assert_eq!((newer.seq, older.seq, second.next_cursor.as_ref()), (3, 1, None));
    assert_eq!((&*older.remote_ip, &*older.before_hash), ("127.0.0.1", ""));
    assert_eq!((&newer.before_hash, &newer.detail["burst"]), (&older.after_hash, &json!(2)));
    for (query, field) in
        [("cursor=0", "cursor"), ("actor=", "actor"), ("tenant_id=a", "tenant_id")]
    {
        let answer = node.admin(&format!("/v1/audit?{query}")).await;
        assert_eq!((answer.status, &answer.value()["field"]), (400, &json!(field)));
    }
    let is_sampled = async || {
        let metrics = node.admin("/metrics").await.text();
        metrics.contains("ankusa_audit_rows{instance=\"default\"} 4\n").then_some(())
    };
    until("the rows are counted", is_sampled).await;
}

#[tokio::test]
async fn changes_are_refused_while_the_lifecycle_sinks_hold_the_audit_trail_back() {
    for limits in [json!({"outbox_max_backlog": 2}), json!({"max_rows": 1})] {
        let is_up = Arc::new(AtomicBool::new(false));
        let decide = Arc::clone(&is_up);
        let status = move || if decide.load(Ordering::Relaxed) { 200 } else { 503 };
        let worker = Worker::deciding(move |_| worker::Answer::status(status())).await;
        let node = TestNode::start(json!({
            "source_store": {"type": "persistent"},
            "lifecycle": {"sinks": [{"type": "http", "url": worker.url("/events"), "allow_unsigned": true}]},
            "dispatch": {"retry": {"max_attempts": 1_000}},
            "audit": limits,
        }))
        .await;
        let create = async |name: &str| {
            let source = json!({"name": name, "sinks": [{"type": "log"}]}).to_string();
            ask(node.admin_port, "POST", "/v1/tenants/acme/sources", &source).await
        };
        assert_eq!((create("a").await.status, create("b").await.status), (201, 201));
        let refused = create("c").await;
        assert_eq!((refused.status, refused.header("retry-after")), (503, Some("60")));
        assert_eq!(refused.value()["error"], "audit_backlog");
        assert_eq!(entries(&node).await.len(), 2, "an unpublished row is kept");
        for (method, target) in [
            ("POST", "/v1/config/reload"),
            ("DELETE", "/v1/quarantine?dry_run=true"),
            ("DELETE", "/v1/dlq?dry_run=true"),
            ("POST", "/v1/dlq/replay?dry_run=true"),
            ("POST", "/v1/deliveries/retry?source_id=acme.a&dry_run=true"),
        ] {
            assert_eq!(ask(node.admin_port, method, target, "").await.status, 200, "{target}");
        }
        is_up.store(true, Ordering::Relaxed);
        until("there is room", async || (create("c").await.status == 201).then_some(())).await;
    }
}
