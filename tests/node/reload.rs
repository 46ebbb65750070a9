//! Configuration reloads: by signal, a changed file, `ctl` and the admin port.

use std::fs;
use std::io::Write;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{self, Worker};
use crate::common::{Answer, Client, TestNode, request, until};

const OLD_TOKEN: &str = "old-token-0123456789";
const NEW_TOKEN: &str = "new-token-0123456789";

fn logged() -> Value {
    json!({"sinks": [{"type": "log"}]})
}

fn tokens(token: &str, scope: &str) -> Value {
    json!([{"name": "operator", "token": token, "scopes": [scope]}])
}

/// Merges `change` into the node's file, and reloads it.
async fn reload(node: &mut TestNode, change: Value) -> Answer {
    node.configure(change);
    node.config_file();
    node.control("POST", "/v1/config/reload").await.unwrap()
}

async fn hook(node: &TestNode, source: &str, secret: &str) -> u16 {
    let (target, bearer) = (format!("/webhooks/{source}"), format!("Bearer {secret}"));
    Client::once(node.http_port, "POST", &target, &[("authorization", &bearer)], "{}").await.status
}

async fn with_token(port: u16, method: &str, target: &str, token: &str) -> u16 {
    let bearer = format!("Bearer {token}");
    Client::once(port, method, target, &[("authorization", &bearer)], "").await.status
}

async fn metrics(node: &TestNode) -> String {
    node.control("GET", "/metrics").await.unwrap().text()
}

async fn logs(node: &TestNode, text: &str) {
    until(text, async || node.log().contains(text).then_some(())).await;
}

#[tokio::test]
async fn sighup_rotates_a_secret_in_a_file() {
    let mut node = TestNode::new(json!({}));
    let file = node.path("secret");
    fs::write(&file, "old-secret-0123456789\n").unwrap();
    let verify = json!({"type": "bearer", "secret": format!("${{file:{}}}", file.display())});
    node.configure(json!({"sources": {"s": {"verify": verify, "sinks": [{"type": "log"}]}}}));
    node.boot().await;
    assert_eq!(hook(&node, "s", "old-secret-0123456789").await, 201);

    fs::write(&file, "new-secret-0123456789\n").unwrap();
    node.signal(Signal::HUP);
    logs(&node, r#"configuration reloaded changed=["sources.s"]"#).await;
    assert_eq!(hook(&node, "s", "old-secret-0123456789").await, 401);
    assert_eq!(hook(&node, "s", "new-secret-0123456789").await, 201);
    assert_eq!(node.ctl(&["reload", "--json"]).await.value()["status"], "unchanged");
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_watched_file_is_reloaded_after_each_change() {
    let mut node = TestNode::new(json!({}));
    let mut command = Command::new("/bin/sh");
    command.env_clear().stderr(Stdio::piped());
    command.args(["-c", r#"exec "$0" "$@" --watch"#, env!("CARGO_BIN_EXE_ankusa")]);
    let file = node.config_file();
    node.spawn_as(command);
    node.until_ready().await;
    let original = fs::read(&file).unwrap();

    fs::write(&file, "sources: [").unwrap();
    logs(&node, "configuration reload failed").await;

    // Kubernetes updates a volume by replacing a symbolic link.
    let mut config: Value = serde_json::from_slice(&original).unwrap();
    config["sources"]["new"] = logged();
    fs::write(node.path("next.yml"), config.to_string()).unwrap();
    symlink(node.path("next.yml"), node.path("link")).unwrap();
    fs::rename(node.path("link"), &file).unwrap();
    logs(&node, r#"configuration reloaded changed=["sources.new"]"#).await;
    assert_eq!(hook(&node, "new", "").await, 201);
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(node.log().matches("configuration reloaded").count(), 1);
}

#[tokio::test]
async fn sighup_during_the_boot_reloads_after_it() {
    let mut node = TestNode::new(json!({}));
    let (pipe, file) = (node.path("pipe"), node.path("level"));
    // The boot blocks on this pipe while it reads its configuration.
    mknodat(CWD, &pipe, FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
    fs::write(&file, "debug").unwrap();
    node.configure(json!({"log": {"level": format!("${{file:{}}}", pipe.display())}}));
    node.spawn();
    let mut writer = fs::File::options().write(true).open(&pipe).unwrap();
    node.signal(Signal::HUP);
    fs::rename(&file, &pipe).unwrap();
    writer.write_all(b"info").unwrap();
    drop(writer);
    logs(&node, r#"configuration reloaded changed=["log.level"]"#).await;
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_reload_applies_every_reloadable_key_and_survives_crashes() {
    let mut node = TestNode::start(json!({
        "log": {"level": "error"},
        "admin": {"tokens": tokens(OLD_TOKEN, "*")},
        "routes": {"enabled": true, "seed": [{"id": "all", "path": "/*", "methods": ["POST"]}]},
        "source_store": {"type": "persistent"},
        "sources": {"gone": logged()},
    }))
    .await;
    let mut control = Client::try_unix(&node.socket()).await.unwrap();
    let source = br#"{"name": "api", "sinks": [{"type": "log"}]}"#;
    let created = control.ask(&request("POST", "/v1/tenants/acme/sources", &[], source)).await;
    assert_eq!(created.unwrap().status, 201);

    node.forget_source("gone");
    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    assert!(run(check).await.err.contains("sources.gone was removed"));
    let change = json!({
        "log": {"level": "info"},
        "admin": {"tokens": tokens(NEW_TOKEN, "*")},
        "rate_limits": {"tenants": {"slow": {"rate": 0.0001, "burst": 1}}},
        "sources": {"new": logged(), "slow": {"tenant": "slow", "sinks": [{"type": "log"}]}},
    });
    let result = reload(&mut node, change).await.value();
    let changed =
        ["log.level", "admin.tokens", "rate_limits", "sources.gone", "sources.new", "sources.slow"];
    assert_eq!((&result["status"], &result["changed"]), (&json!("reloaded"), &json!(changed)));
    logs(&node, "configuration reloaded").await;
    logs(&node, "sources.gone was removed").await;
    assert_eq!(hook(&node, "slow", "").await, 201);

    for child in ["reloader", "source_store", "rate_limiter", "admin", "core", "front"] {
        // The response is lost if the crash takes the control socket with it.
        let _ = node.control("POST", &format!("/v1/crash?child={child}")).await;
        until("the node has recovered", async || {
            let tree = node.control("GET", "/v1/tree").await.ok()?.value();
            let children = tree["children"].as_array()?;
            let restarted = children.iter().any(|it| it["id"] == child && it["restarts"] == 1);
            (restarted && hook(&node, "new", "").await == 201).then_some(())
        })
        .await;
        for (source, status) in [("gone", 404), ("acme.api", 201), ("slow", 429)] {
            assert_eq!(hook(&node, source, "").await, status, "{source} after {child}");
        }
        for (port, target) in [(node.admin_port, "/v1/config"), (node.routes_port, "/admin/routes")]
        {
            assert_eq!(with_token(port, "GET", target, OLD_TOKEN).await, 401, "{child}");
            assert_eq!(with_token(port, "HEAD", target, NEW_TOKEN).await, 200, "{child}");
        }
    }
    let shown = node.control("GET", "/v1/config").await.unwrap().value();
    assert_eq!(shown["sources"]["slow"]["tenant"], "slow");
    let listed = node.control("GET", "/v1/tenants/default/sources").await.unwrap().value();
    assert_eq!(listed["entries"][0]["name"], "new");
    let metrics = metrics(&node).await;
    let series = [r#"source_id="new""#, r#"source_id="acme.api""#, r#"tenant_id="slow""#];
    assert!(series.iter().all(|label| metrics.contains(label)), "{metrics}");
    assert!(!metrics.contains(r#"source_id="gone""#));
    assert_eq!(with_token(node.admin_port, "POST", "/v1/config/reload", NEW_TOKEN).await, 200);
}

#[tokio::test]
async fn the_status_shows_which_secret_is_in_use_also_after_a_restart() {
    let (old, new) = ("old-secret-0123456789", "new-secret-0123456789");
    let with = |secret: Value| json!({"sources": {"s": {"verify": {"type": "bearer", "secret": secret}, "sinks": [{"type": "log"}]}}});
    let used = async |node: &TestNode| {
        let secrets = node.admin("/v1/source-health").await.value()["sources"][0]["secrets"].take();
        secrets.as_array().unwrap().iter().map(|it| it["last_used_at"].is_u64()).collect::<Vec<_>>()
    };
    let mut node = TestNode::start(with(json!(old))).await;
    assert_eq!(hook(&node, "s", old).await, 201);
    assert_eq!(
        reload(&mut node, with(json!([new, old, "third-secret-0123456789"]))).await.status,
        200
    );
    assert_eq!(hook(&node, "s", "wrong").await, 401);
    let mut send = node.command();
    send.args(["send", "s", "--config"]).arg(node.config_file());
    assert!(send.output().unwrap().status.success());
    assert_eq!(used(&node).await, [false, true, false]);
    assert_eq!(hook(&node, "s", new).await, 201);
    assert_eq!(node.stop().await, Some(0));
    node.boot().await;
    until("the times are loaded", async || {
        (used(&node).await == [true, true, false]).then_some(())
    })
    .await;
    assert!(node.ctl(&["status"]).await.out.contains(", [2] not used yet\n"));
}

#[tokio::test]
async fn egress_and_retries_follow_a_reload_for_every_kind_of_source() {
    let worker = Worker::start(worker::Answer::status(500)).await;
    let egress = |is_open: bool| json!({"egress": {"allow_private": is_open}});
    let mut node =
        TestNode::new(json!({"source_store": {"type": "persistent"}, "sources": {"s": logged()}}));
    node.configure(egress(false));
    node.boot().await;
    let source = json!({"name": "api", "sinks": [sink(&worker)]}).to_string();
    let port = node.admin_port;
    let create =
        async || Client::once(port, "POST", "/v1/tenants/acme/sources", &[], &source).await.status;
    assert_ne!(create().await, 201);

    node.configure(json!({"dispatch": {"retry": {"max_attempts": 2}}, "sources": {"s": {"sinks": [sink(&worker)]}}}));
    let changed = reload(&mut node, egress(true)).await.value()["changed"].take();
    assert_eq!(
        changed,
        json!([
            "egress",
            "dispatch.retry.max_attempts",
            "dispatch.retry.max_elapsed_ms",
            "sources.s"
        ])
    );
    assert_eq!(
        (create().await, hook(&node, "s", "").await, hook(&node, "acme.api", "").await),
        (201, 201, 201)
    );
    until("both are dead letters", async || (node.counter("dead").await == 2).then_some(())).await;
    assert_eq!(worker.seen().len(), 4);

    node.configure(json!({"sources": {"s": logged()}}));
    let rejected = reload(&mut node, egress(false)).await;
    assert!(rejected.status == 400 && rejected.text().contains("acme.api"), "{rejected:?}");
    assert_eq!(node.ctl(&["reload", "--force"]).await.code, Some(0));
    assert_eq!(hook(&node, "acme.api", "").await, 503);
    assert_eq!(reload(&mut node, egress(true)).await.status, 200);
    assert_eq!(hook(&node, "acme.api", "").await, 201);
}

#[tokio::test]
async fn retention_follows_a_reload() {
    let config = json!({"storage": {"type": "local"}, "history": {}, "backup": {"enabled": true, "keep": 5}});
    let mut node = TestNode::start(config).await;
    let days = json!({"retention_days": 2});
    let change = json!({
        "archive": days, "audit": days, "history": days, "quarantine": days, "queue": {"dlq": days}, "backup": {"keep": 1},
    });
    assert_eq!(reload(&mut node, change).await.value()["changed"].as_array().unwrap().len(), 6);
    let metrics = node.admin("/metrics").await.text();
    assert!(metrics.contains(r#"name="archive.retention_days"} 2"#), "{metrics}");

    for _ in 0..4 {
        assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    }
    let listed = node.ctl(&["--json", "backup", "list"]).await.out;
    assert_eq!(listed.matches("scheduled").count(), 1, "{listed}");
    assert_eq!(
        reload(&mut node, json!({"history": false})).await.value()["keys"],
        json!(["history"])
    );
}

#[tokio::test]
async fn the_methods_and_the_body_limit_of_a_source_follow_a_reload() {
    let mut node = TestNode::start(json!({"sources": {"s": logged()}})).await;
    let port = node.http_port;
    let put = async |body: &str| Client::once(port, "PUT", "/webhooks/s", &[], body).await.status;
    assert!(put("1234").await >= 400);
    let change = json!({"sources": {"s": {"methods": ["PUT"], "max_body_bytes": 4}}});
    assert_eq!(reload(&mut node, change).await.status, 200);
    assert_eq!((put("1234").await, put("12345").await), (201, 413));
}

#[tokio::test]
async fn only_a_changed_rate_limit_starts_with_a_full_burst() {
    let limit = |rate: f64| json!({"rate": rate, "burst": 1});
    let places: [fn(Value) -> Value; 4] = [
        |limit| json!({"rate_limits": {"node": limit}}),
        |limit| json!({"rate_limits": {"default": limit}}),
        |limit| json!({"rate_limits": {"client_ip": limit}}),
        |limit| json!({"sources": {"s": {"rate_limit": limit}}}),
    ];
    let mut node = TestNode::start(json!({"sources": {"s": logged()}})).await;
    for (at, place) in places.into_iter().enumerate() {
        for rate in [0.0001, 0.001] {
            assert_eq!(reload(&mut node, place(limit(rate))).await.status, 200);
            assert_eq!(hook(&node, "s", "").await, 201, "{at}");
            assert_eq!(reload(&mut node, json!({})).await.status, 200);
            assert_eq!(hook(&node, "s", "").await, 429, "{at}");
        }
        node.configure(place(Value::Null));
    }
}

#[tokio::test]
async fn a_failed_reload_changes_nothing_and_names_the_key() {
    let mut node = TestNode::start(json!({
        "admin": {"ip": "0.0.0.0", "tokens": tokens(OLD_TOKEN, "config:read")},
        "backup": {"signing_key": "a".repeat(32)},
    }))
    .await;
    assert_eq!(with_token(node.admin_port, "POST", "/v1/config/reload", OLD_TOKEN).await, 403);
    let active = node.control("GET", "/v1/config").await.unwrap().value();
    let original: Value = serde_json::from_slice(&fs::read(node.config_file()).unwrap()).unwrap();
    node.configure(json!({"sources": {"new": logged()}}));
    for (change, error, key) in [
        (json!({"log": {"level": "loud"}}), "invalid_config", "log.level"),
        (json!({"admin": {"tokens": []}}), "invalid_config", "admin.tokens"),
        (json!({"admin": {"tokens": [], "ip": "127.0.0.1"}}), "restart_required", "admin.ip"),
        (json!({"batcher": {"stall_ms": 5}}), "restart_required", "batcher.stall_ms"),
        (
            json!({"backup": {"signing_key": "b".repeat(32)}}),
            "restart_required",
            "backup.signing_key",
        ),
    ] {
        let result = reload(&mut node, change).await.value();
        assert_eq!(result["error"], error, "{result}");
        assert!(result["message"].as_str().unwrap().contains(key), "{result}");
        assert!(error != "restart_required" || result["keys"] == json!([key]), "{result}");
        assert_eq!(node.control("GET", "/v1/config").await.unwrap().value(), active);
        assert_eq!(hook(&node, "new", "").await, 404);
        assert_eq!(node.admin("/v1/config").await.status, 401);
        node.configure(original.clone());
        node.configure(json!({"log": {"level": "info"}}));
    }
    fs::write(node.config_file(), "").unwrap();
    let failed = node.ctl(&["reload"]).await;
    assert!(failed.code == Some(1) && failed.err.contains("is empty"), "{failed:?}");
    logs(&node, "configuration reload failed; nothing was changed: log.level").await;
    let last =
        |value| format!("ankusa_config_last_reload_successful{{instance=\"default\"}} {value}");
    let errors = r#"ankusa_config_reloads_total{instance="default",result="error"} 6"#;
    let text = metrics(&node).await;
    assert!(text.contains(&last(0)) && text.contains(errors), "{text}");

    assert_eq!(reload(&mut node, json!({})).await.status, 200);
    assert_eq!(hook(&node, "new", "").await, 201);
    assert!(metrics(&node).await.contains(&last(1)));
}

#[tokio::test]
async fn a_reload_refuses_only_an_ambiguous_change_of_sinks_that_have_pending_deliveries() {
    let up = async || Worker::start(worker::Answer::status(200)).await;
    let (down, other, repaired) =
        (Worker::start(worker::Answer::status(500)).await, up().await, up().await);
    let sinks = |workers: &[&Worker]| {
        let sinks: Vec<_> = workers.iter().map(|worker| sink(worker)).collect();
        json!({"sources": {"demo": {"sinks": sinks}}, "dispatch": {"retry": {"max_attempts": 10_000}}})
    };
    let mut node = TestNode::start(sinks(&[&repaired])).await;
    assert_eq!(reload(&mut node, sinks(&[&down, &other])).await.status, 200, "nothing is pending");

    let id = node.accepted(b"follows").await;
    assert_eq!(reload(&mut node, sinks(&[&other, &down])).await.status, 200);
    let ambiguous = reload(&mut node, sinks(&[&repaired, &other])).await;
    assert_eq!(ambiguous.value()["error"], "redirects_deliveries");
    assert!(ambiguous.text().contains("1 pending delivery of the previous sinks[1]"));

    assert_eq!(reload(&mut node, sinks(&[&other, &repaired])).await.status, 200);
    node.drained().await;
    assert_eq!((repaired.last().header("x-ankusa-id"), other.seen().len()), (Some(id), 1));

    assert_eq!(reload(&mut node, sinks(&[&other, &down])).await.status, 200);
    node.accepted(b"dies").await;
    assert_eq!(reload(&mut node, sinks(&[&repaired, &other])).await.status, 409);
    assert_eq!(node.ctl(&["reload", "--force"]).await.code, Some(0));
    node.drained().await;
    assert_eq!((node.counter("dead").await, repaired.seen().len(), other.seen().len()), (1, 1, 2));
}

#[tokio::test]
async fn an_unchanged_source_keeps_its_open_circuit_breaker() {
    let down = Worker::start(worker::Answer::status(500)).await;
    let mut node = TestNode::start(json!({
        "dispatch": {"breaker_failures": 2, "retry": {"base_ms": 3_600_000, "max_ms": 3_600_000}},
        "sources": {"demo": {"sinks": [sink(&down)]}},
    }))
    .await;
    node.accepted(b"one").await;
    node.accepted(b"two").await;
    let open = async |node: &TestNode| node.status().await["dispatch"]["breakers_open"] == 1;
    until("the breaker is open", async || open(&node).await.then_some(())).await;
    let up = Worker::start(worker::Answer::status(200)).await;
    let added = json!({"sources": {"added": {"sinks": [sink(&up)]}}});
    assert_eq!(reload(&mut node, added).await.status, 200);
    assert_eq!(hook(&node, "added", "").await, 201);
    until("dispatch uses the new sources", async || up.seen().pop()).await;
    assert!(open(&node).await);
}
