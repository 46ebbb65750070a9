//! Deduplication, end to end: a provider's retries get the same id and produce one hook and one delivery.

use std::collections::BTreeSet;

use crate::common::node::sink;
use crate::common::worker::{self, Worker};
use crate::common::{Answer, TestNode, request, until};
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::task::JoinSet;

const DURABLE: (&str, &str) = ("ankusa-durability", "fsync");

async fn taking() -> Worker {
    Worker::start(worker::Answer::status(200)).await
}

/// Computes a GitHub signature.
fn signature(body: &[u8]) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(b"key").unwrap();
    mac.update(body);
    let bytes = mac.finalize().into_bytes();
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256={hex}")
}

fn duplicate_of(id: &str) -> Answer {
    let body = format!(r#"{{"id":"{id}","status":"accepted","duplicate":true}}"#);
    Answer::json(201, &body, &[DURABLE])
}

fn quota() -> Answer {
    Answer::json(503, r#"{"error":"dedupe_quota"}"#, &[("retry-after", "60")])
}

async fn send(node: &TestNode, target: &str, key: &str, body: &[u8]) -> Answer {
    node.ask(&request("POST", target, &[("X-Id", key)], body)).await.unwrap()
}

async fn series(node: &TestNode, line: &str) -> bool {
    node.admin("/metrics").await.text().lines().any(|found| found == line)
}

#[tokio::test]
async fn a_retry_gets_the_id_of_the_first_and_is_neither_stored_nor_delivered() {
    let worker = taking().await;
    let config = json!({
        "admin": {"gauge_interval_ms": 50},
        "sources": {"demo": {"dedupe": {"header": "x-id"}, "sinks": [sink(&worker)]}},
    });
    let node = TestNode::start(config).await;
    let first = send(&node, "/webhooks/demo", "evt-1", b"once").await.id();
    for body in [&b"once"[..], b"once&attempt=2"] {
        let again = send(&node, "/webhooks/demo", "evt-1", body).await;
        assert_eq!(again.sorted(), duplicate_of(&first));
    }
    let without = node.post("/webhooks/demo", b"no key").await;
    assert_eq!(without.status, 201);
    node.drained().await;
    let mut bodies: Vec<_> = worker.seen().iter().map(|seen| seen.body.clone()).collect();
    bodies.sort();
    assert_eq!(bodies, [&b"no key"[..], b"once"]);
    let delivered = worker.seen().into_iter().find(|seen| seen.body.as_ref() == b"once").unwrap();
    let key = delivered.header("x-ankusa-dedupe-key").unwrap();
    assert!(key.starts_with("evt-1@"), "{key}");
    let idempotency = delivered.header("x-ankusa-idempotency-key");
    assert_eq!(idempotency, Some(format!("default:demo:{key}")));
    assert_eq!(node.counter("dedupe").await, 1);
    let outcome = |word: &str, n: u64| {
        format!(
            "ankusa_ingest_requests_total{{instance=\"default\",source_id=\"demo\",outcome=\"{word}\"}} {n}"
        )
    };
    for line in [outcome("committed", 2), outcome("duplicate", 2)] {
        assert!(series(&node, &line).await, "{line}");
    }
    until("the gauge shows the key", async || {
        series(&node, "ankusa_dedupe_keys{instance=\"default\"} 1").await.then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_forged_or_flagged_hook_keeps_no_real_one_away() {
    let worker = taking().await;
    let source = |policy: &str| {
        json!({
            "verify": {"type": "github", "secret": "key"},
            "on_verify_failure": policy,
            "dedupe": "github",
            "sinks": [sink(&worker)],
        })
    };
    let sources = json!({"reject": source("reject"), "flag": source("accept_flag")});
    let node = TestNode::start(json!({"sources": sources})).await;
    let signed = signature(b"real");
    let real = |name: &str| {
        let headers = [("x-hub-signature-256", signed.as_str()), ("x-github-delivery", "d-1")];
        request("POST", &format!("/webhooks/{name}"), &headers, b"real")
    };
    for (name, status) in [("reject", 401), ("flag", 201)] {
        let forged = [("x-hub-signature-256", "sha256=00"), ("x-github-delivery", "d-1")];
        let forged = request("POST", &format!("/webhooks/{name}"), &forged, b"real");
        assert_eq!(node.ask(&forged).await.unwrap().status, status);
        let first = node.ask(&real(name)).await.unwrap();
        let id = first.id();
        let accepted = format!(r#"{{"id":"{id}","status":"accepted"}}"#);
        assert_eq!(first.sorted(), Answer::json(201, &accepted, &[DURABLE]), "{name}");
        assert_eq!(node.ask(&real(name)).await.unwrap().sorted(), duplicate_of(&id), "{name}");
        // A forged hook that repeats the key after the real one is not a duplicate either.
        assert_eq!(node.ask(&forged).await.unwrap().status, status);
    }
    node.drained().await;
    assert_eq!(worker.seen().len(), 4, "two that are real, and two that are flagged");
}

#[tokio::test]
async fn a_key_is_kept_apart_by_tenant_and_source() {
    let worker = taking().await;
    let source = json!({
        "dedupe": {"json": "event.id"},
        "dedupe_per_endpoint": false,
        "trust_url_tenant": true,
        "sinks": [sink(&worker)],
    });
    let node = TestNode::start(json!({
        "http": {"routing": "tenant_path"},
        "sources": {"one": source, "two": source},
    }))
    .await;
    let mut ids = BTreeSet::new();
    for target in ["/webhooks/acme/one", "/webhooks/acme/two", "/webhooks/blue/one"] {
        let id = node.post(target, br#"{"event":{"id":7}}"#).await.id();
        let again = node.post(target, br#" {"event": {"id": "7"}, "more": []}"#).await;
        assert_eq!(again.sorted(), duplicate_of(&id), "{target}: a number is its digits");
        ids.insert(id);
    }
    assert_eq!((ids.len(), node.counter("dedupe").await), (3, 3));
}

#[tokio::test]
async fn of_many_that_send_one_key_at_once_one_is_stored_and_all_are_told_its_id() {
    let worker = taking().await;
    let config =
        json!({"sources": {"demo": {"dedupe": {"header": "x-id"}, "sinks": [sink(&worker)]}}});
    let node = std::sync::Arc::new(TestNode::start(config).await);
    for round in 0..10 {
        let key = format!("evt-{round}");
        let mut sending = JoinSet::new();
        for n in 0..16 {
            let (node, key) = (std::sync::Arc::clone(&node), key.clone());
            sending.spawn(async move {
                let answer =
                    send(&node, "/webhooks/demo", &key, format!("attempt={n}").as_bytes()).await;
                (answer.id(), answer.text().contains("duplicate"))
            });
        }
        let answers = sending.join_all().await;
        let ids: BTreeSet<_> = answers.iter().map(|(id, _)| id).collect();
        let new = answers.iter().filter(|(_, is_duplicate)| !is_duplicate).count();
        assert_eq!((ids.len(), new), (1, 1));
    }
    node.drained().await;
    assert_eq!((worker.seen().len(), node.counter("dedupe").await), (10, 10));
}

#[tokio::test]
async fn past_the_cap_a_new_key_is_503_and_what_has_expired_makes_room() {
    let worker = taking().await;
    let config = json!({
        "dedupe": {"max_entries_per_tenant": 1, "sweep_interval_ms": 100},
        "sources": {
            "brief": {"dedupe": {"header": "x-id", "ttl_seconds": 1}, "sinks": [sink(&worker)]},
            "demo": {"dedupe": {"header": "x-id"}, "sinks": [sink(&worker)]},
        },
    });
    let node = TestNode::start(config).await;
    let first = send(&node, "/webhooks/brief", "a", b"a").await.id();
    let second = until("the first key has expired", async || {
        let answer = send(&node, "/webhooks/demo", "b", b"b").await;
        (answer.status == 201).then(|| answer.id())
    })
    .await;
    assert_ne!(second, first);
    assert_eq!(send(&node, "/webhooks/brief", "c", b"c").await.sorted(), quota());
    assert_eq!(send(&node, "/webhooks/demo", "b", b"b").await.sorted(), duplicate_of(&second));
    let pruned = "ankusa_dedupe_pruned_total{instance=\"default\"} 1";
    until("the sweep has told of it", async || series(&node, pruned).await.then_some(())).await;
    node.drained().await;
    let bodies: BTreeSet<_> = worker.seen().iter().map(|seen| seen.body.to_vec()).collect();
    assert_eq!(bodies, BTreeSet::from([b"a".to_vec(), b"b".to_vec()]));
}

#[tokio::test]
async fn a_key_outlives_a_kill_and_its_delivered_hook() {
    let worker = taking().await;
    let config = json!({"archive": false, "sources": {"demo": {"dedupe": {"header": "x-id"}, "sinks": [sink(&worker)]}}});
    let mut node = TestNode::start(config).await;
    let first = send(&node, "/webhooks/demo", "a", b"a").await.id();
    node.drained().await;
    node.kill();
    node.boot().await;
    let hooks: Vec<Value> = node.hooks().await;
    assert_eq!(hooks, Vec::<Value>::new());
    assert_eq!(send(&node, "/webhooks/demo", "a", b"a").await.sorted(), duplicate_of(&first));
}

#[tokio::test]
async fn a_key_that_different_events_share_is_listed_across_restarts_until_it_is_dismissed() {
    let worker = taking().await;
    let source = json!({"dedupe": {"header": "x-id"}, "dedupe_per_endpoint": false, "sinks": [sink(&worker)]});
    let config = json!({"health": {"critical_from": 1}, "sources": {"demo": source}});
    let mut node = TestNode::start(config).await;
    let listed = async |node: &TestNode| {
        let list = node.ctl(&["--json", "attention"]).await.value();
        let mut items = list["items"].as_array().unwrap().iter();
        let item = items.find(|it| it["kind"] == "dedupe_collision")?;
        assert_eq!(item["severity"], "warning");
        item["hooks"].as_u64()
    };
    for (body, expected) in
        [(r#"{"n":1}"#, None), (r#"{"n":1,"attempt":2}"#, None), (r#"{"n":2}"#, Some(1))]
    {
        assert_eq!(send(&node, "/webhooks/demo", "same", body.as_bytes()).await.status, 201);
        assert_eq!(node.stop().await, Some(0));
        node.boot().await;
        assert_eq!(listed(&node).await, expected, "{body}");
    }
    assert_eq!(node.ctl(&["attention", "dismiss", "dedupe_collision:demo"]).await.code, Some(0));
    assert_eq!(listed(&node).await, None);
    send(&node, "/webhooks/demo", "same", br#"{"n":3}"#).await;
    assert_eq!(listed(&node).await, Some(1));
}

#[tokio::test]
async fn the_copy_for_a_second_endpoint_is_delivered_or_else_reported() {
    let worker = taking().await;
    let source = |secret: &str| {
        json!({"verify": {"type": "github", "secret": secret}, "on_verify_failure": "quarantine",
            "dedupe": "github", "sinks": [sink(&worker)]})
    };
    let mut older = source("key");
    older["dedupe_per_endpoint"] = json!(false);
    let sources = json!({"demo": source("wrong"), "older": older});
    let mut node = TestNode::start(json!({"history": true, "sources": sources})).await;
    let post = async |node: &TestNode, target: &str| {
        let headers = [("x-github-delivery", "evt-1"), ("x-hub-signature-256", &signature(b"{}"))];
        let target = format!("/webhooks/{target}");
        node.ask(&request("POST", &target, &headers, b"{}")).await.unwrap()
    };

    // The first copy gets its key when it leaves the quarantine.
    assert_eq!(post(&node, "demo?app=1").await.status, 202);
    node.stop().await;
    node.configure(json!({"sources": {"demo": source("key")}}));
    node.boot().await;
    assert_eq!(node.ctl(&["quarantine", "release"]).await.code, Some(0));
    until("it is released", async || (worker.seen().len() == 1).then_some(())).await;

    for (target, is_new) in [
        ("demo?app=1", false),
        ("demo?app=2", true),
        ("demo?app=2", false),
        ("older?app=1", true),
        ("older?app=2", false),
    ] {
        let response = post(&node, target).await.value();
        assert_eq!(response["duplicate"] != true, is_new, "{target}");
    }
    node.drained().await;
    let key = |seen: &worker::Seen| seen.header("x-ankusa-idempotency-key").unwrap();
    let keys: BTreeSet<_> = worker.seen().iter().map(key).collect();
    assert_eq!((keys.len(), worker.seen().len()), (3, 3), "{keys:?}");
    assert!(keys.contains("default:older:evt-1"));

    let found = node.ctl(&["search", "--key", "evt-1", "--source", "demo", "--json"]).await;
    assert_eq!(found.out.matches("default:demo:evt-1").count(), 2, "{found:?}");
    let listed = node.ctl(&["--json", "attention"]).await.out;
    assert!(listed.contains("dedupe_collision:older") && !listed.contains("dedupe_collision:demo"));
}

#[tokio::test]
async fn the_copy_for_a_second_github_webhook_is_stored_or_else_reported() {
    let source = |is_per_endpoint: bool| {
        json!({"verify": {"type": "github", "secret": "key"}, "dedupe": "github",
            "dedupe_per_endpoint": is_per_endpoint, "sinks": [{"type": "log"}]})
    };
    let node =
        TestNode::start(json!({"sources": {"demo": source(true), "older": source(false)}})).await;

    for (source, webhook, is_new, is_reported) in [
        ("demo", "1", true, false),
        ("demo", "2", true, false),
        ("demo", "2", false, false),
        ("older", "1", true, false),
        ("older", "1", false, false),
        ("older", "2", false, true),
    ] {
        let headers = [
            ("X-GitHub-Delivery", "evt-1"),
            ("X-GitHub-Hook-ID", webhook),
            ("X-Hub-Signature-256", &signature(b"{}")),
        ];
        let hook = request("POST", &format!("/webhooks/{source}"), &headers, b"{}");
        let response = node.ask(&hook).await.unwrap().value();
        assert_eq!(response["duplicate"] != true, is_new, "{source} {webhook}");

        let listed = node.ctl(&["--json", "attention"]).await.out;
        assert_eq!(listed.contains("dedupe_collision"), is_reported, "{source} {webhook}");
    }
}

/// Posts an event, and returns whether the node has stored it.
async fn is_new(node: &TestNode, target: &str, id: &str, body: &str) -> bool {
    let headers = [("webhook-id", id), ("x-order", id)];
    let hook = request("POST", &format!("/webhooks/{target}"), &headers, body.as_bytes());
    node.ask(&hook).await.unwrap().value()["duplicate"] != true
}

#[tokio::test]
async fn other_events_of_an_order_and_copies_for_other_endpoints_are_delivered() {
    let worker = taking().await;
    let source = |dedupe: Value| json!({"dedupe": dedupe, "sinks": [sink(&worker)]});
    let sources =
        json!({"orders": source(json!({"header": "x-order"})), "svix": source(json!("svix"))});
    let node = TestNode::start(json!({"sources": sources})).await;

    // The first copy shows no endpoint, so its key is the plain id.
    let hooks = [("orders", "paid"), ("orders", "shipped"), ("svix", "a"), ("svix?app=2", "a")];
    for attempt in [1, 2] {
        for (target, event) in hooks {
            let body = json!({"event": event, "attempt": attempt}).to_string();
            assert_eq!(is_new(&node, target, "7", &body).await, attempt == 1, "{target} {body}");
        }
    }
    node.drained().await;
    let key = |seen: &worker::Seen| seen.header("x-ankusa-idempotency-key").unwrap();
    let keys: BTreeSet<_> = worker.seen().iter().map(key).collect();
    assert_eq!((keys.len(), worker.seen().len()), (4, 4), "{keys:?}");
}

/// With `dedupe_per_endpoint: false`, the node stores the keys that release 0.7.0 has stored by default.
#[tokio::test]
async fn a_stored_key_matches_after_the_form_of_the_keys_has_changed() {
    let sources = |is_per_endpoint: bool| {
        let source = |dedupe: Value| json!({"dedupe": dedupe, "dedupe_per_endpoint": is_per_endpoint, "sinks": [{"type": "log"}]});
        json!({"sources": {"orders": source(json!({"header": "x-order"})), "svix": source(json!("svix"))}})
    };
    let mut node = TestNode::start(sources(false)).await;

    for (id, is_per_endpoint_next) in [("1", true), ("2", false)] {
        for target in ["orders", "svix?app=1"] {
            assert!(is_new(&node, target, id, "{}").await, "{target} {id}");
        }
        node.stop().await;
        node.configure(sources(is_per_endpoint_next));
        node.boot().await;
        for target in ["orders", "svix?app=1"] {
            assert!(!is_new(&node, target, id, "{}").await, "{target} {id}");
        }
    }
}

#[tokio::test]
async fn a_release_from_the_quarantine_finds_the_retry_under_an_earlier_form_of_its_key() {
    let worker = taking().await;
    let source = json!({"verify": {"type": "github", "secret": "wrong"}, "on_verify_failure": "quarantine",
        "quarantine_status": 401, "dedupe": "github", "dedupe_per_endpoint": false, "sinks": [sink(&worker)]});
    let signed = signature(b"{}");
    let headers = [("x-github-delivery", "evt-1"), ("x-hub-signature-256", signed.as_str())];
    let hook = request("POST", "/webhooks/demo?app=1", &headers, b"{}");

    let mut node = TestNode::start(json!({"sources": {"demo": source}})).await;
    for (status, change) in
        [(401, json!({"verify": {"secret": "key"}})), (201, json!({"dedupe_per_endpoint": true}))]
    {
        assert_eq!(node.ask(&hook).await.unwrap().status, status);
        node.drained().await;
        node.stop().await;
        node.configure(json!({"sources": {"demo": change}}));
        node.boot().await;
    }

    for release in [
        &["quarantine", "release", "--force", "--source", "demo", "--yes"][..],
        &["quarantine", "release"],
    ] {
        let released = node.ctl(release).await;
        assert!(released.out.contains("duplicate"), "{released:?}");
    }
    node.drained().await;
    assert_eq!(worker.seen().len(), 1);
}
