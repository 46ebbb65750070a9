//! Did a hook arrive, and was it delivered? `ctl search`, `ctl hook` and their routes on a running node.

use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::{Value, json};

use crate::common::node::{merge, run, sink};
use crate::common::worker::{Answer, Worker, nobody};
use crate::common::{TestNode, Told, request, until};

/// Starts a node whose source `demo` has the sinks `worker`, and `audit` for refunds.
async fn start(worker: &Worker, more: Value) -> TestNode {
    let mut named = sink(worker);
    named["name"] = json!("worker");
    let audit = json!({"type": "log", "name": "audit", "filter": {"event_type": "refund"}});
    let source = json!({
        "dedupe": {"header": "x-id"},
        "event_type": {"header": "x-type"},
        "sinks": [named, audit],
    });
    let mut config = json!({
        "history": true,
        "dispatch": {"retry": {"max_attempts": 2}},
        "sources": {"demo": source.clone(), "other": source},
    });
    merge(&mut config, more);
    TestNode::start(config).await
}

async fn post(node: &TestNode, source: &str, event_id: &str, event_type: &str) -> String {
    let headers = [("x-id", event_id), ("x-type", event_type)];
    let hook = request("POST", &format!("/webhooks/{source}"), &headers, event_id.as_bytes());
    node.ask(&hook).await.unwrap().value()["id"].as_str().unwrap().to_owned()
}

/// Returns the ids that a search lists.
async fn search(node: &TestNode, args: &[&str]) -> Vec<String> {
    let told = node.ctl(&[&["--json", "search"][..], args].concat()).await;
    assert_eq!(told.code, Some(0), "{told:?}");
    ids(&told)
}

fn ids(told: &Told) -> Vec<String> {
    let found = told.value();
    let hooks = found["hooks"].as_array().unwrap().iter();
    hooks.map(|hook| hook["id"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the hook has this outcome, and returns the hook.
async fn reaches(node: &TestNode, id: &str, outcome: &str) -> Value {
    until(outcome, async || {
        let hook = node.control("GET", &format!("/v1/hooks/{id}")).await.unwrap().value();
        (hook["history"]["outcome"] == outcome).then_some(hook)
    })
    .await
}

#[tokio::test]
async fn every_kind_of_id_finds_a_delivered_hook_after_a_restart() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"archive": false})).await;
    assert!(node.ctl(&["search"]).await.out.contains("History is empty."));
    let id = post(&node, "demo", "evt_1", "paid").await;
    reaches(&node, &id, "delivered").await;
    let key = worker.last().header("x-ankusa-idempotency-key").unwrap();
    // A provider's id in the form of a hook id.
    let uuid = "0190a1b2-c3d4-7000-8000-000000000000";
    let second = post(&node, "demo", uuid, "paid").await;
    node.stop().await;
    node.boot().await;

    for typed in [id.as_str(), &id.to_uppercase(), &id[28..], &id[..23], "evt_1", &key] {
        assert_eq!(search(&node, &[typed]).await, [id.as_str()], "{typed}");
        let hook = node.ctl(&["--json", "hook", typed]).await.value();
        assert_eq!([&hook["id"], &hook["location"]], [id.as_str(), "history"], "{typed}");
    }
    assert_eq!(node.ctl(&["--json", "hook", uuid]).await.value()["id"], second);
    let body = node.admin(&format!("/v1/hooks/{id}/body")).await;
    assert!(body.status == 404 && body.text().contains("is in history"), "{}", body.text());
    let table = node.ctl(&["search", "evt_1"]).await.out;
    assert!(table.contains("worker=delivered,audit=filtered"), "{table}");

    let none = node.ctl(&["search", "evt_2"]).await;
    assert_eq!(none.code, Some(0));
    assert!(none.out.starts_with("No hook matches.\nHistory begins at 2"), "{none:?}");
    let none = node.ctl(&["--json", "hook", "evt_2"]).await;
    assert_eq!((none.code, &none.value()["error"]), (Some(1), &json!("hook_not_found")));

    let twin = post(&node, "other", "evt_1", "paid").await;
    let both = node.ctl(&["hook", "evt_1", "--redeliver"]).await;
    assert!(both.code == Some(1) && both.err.contains(&id) && both.err.contains(&twin), "{both:?}");
    assert_eq!(search(&node, &["--key", "evt_1", "--source", "other"]).await, [twin]);
}

#[tokio::test]
async fn each_delivery_shows_its_attempts_and_how_it_ended() {
    let calls = AtomicU32::new(0);
    let worker = Worker::deciding(move |seen| match &seen.body[..] {
        b"flaky" if calls.fetch_add(1, Ordering::Relaxed) > 0 => Answer::status(200).body("thanks"),
        _failing => Answer::status(500).body("no database"),
    })
    .await;
    let node = start(&worker, json!({})).await;
    let flaky = post(&node, "demo", "flaky", "paid").await;
    let hook = reaches(&node, &flaky, "delivered").await;
    let attempts = hook["history"]["deliveries"][0]["attempts"].as_array().unwrap().iter();
    let attempts: Value = attempts.map(|it| json!([it["status"], it["response"]])).collect();
    assert_eq!(attempts, json!([[500, "no database"], [200, "thanks"]]));
    let text = node.ctl(&["hook", "flaky"]).await.out;
    assert!(["no database", "thanks", "filtered"].iter().all(|it| text.contains(it)), "{text}");
    assert!(text.starts_with("outcome ") && text.find("thanks") < text.find("\nseq "), "{text}");

    let broken = post(&node, "demo", "broken", "refund").await;
    let hook = reaches(&node, &broken, "dead").await;
    assert_eq!([&hook["event_type"], &hook["verification"]["status"]], ["refund", "skipped"]);
    assert_eq!(node.ctl(&["hook", "broken", "--body"]).await.out, "broken");
    for args in [["--outcome", "dead"], ["--type", "refund"]] {
        assert_eq!(search(&node, &args).await, [broken.as_str()]);
    }
    assert_eq!(node.ctl(&["purge", "default", "--state", "dead"]).await.code, Some(0));
    reaches(&node, &broken, "purged").await;
    assert_eq!(search(&node, &["--outcome", "delivered"]).await, [flaky]);

    assert_eq!(node.ctl(&["sinks", "pause", "--source", "demo"]).await.code, Some(0));
    reaches(&node, &post(&node, "demo", "held", "paid").await, "pending").await;
}

#[tokio::test]
async fn a_search_finds_filtered_and_retrying_hooks() {
    let worker = Worker::start(Answer::status(500)).await;
    let sinks = json!([{"type": "log", "filter": {"event_type": "refund"}}]);
    let config = json!({
        "storage": {"type": "local"},
        "dispatch": {"retry": {"base_ms": "1d", "max_ms": "1d"}},
        "sources": {"demo": {"sinks": sinks}},
    });
    let node = start(&worker, config).await;
    let id = post(&node, "demo", "evt_1", "paid").await;
    let failing = post(&node, "other", "evt_2", "paid").await;
    reaches(&node, &failing, "retrying").await;
    assert_eq!(search(&node, &["--outcome", "filtered"]).await, [id]);
    assert_eq!(search(&node, &["--outcome", "retrying"]).await, [failing]);
    assert!(node.ctl(&["hook", "evt_2"]).await.out.contains("\nnext_attempt_at "));
}

#[tokio::test]
async fn a_log_sink_does_not_make_a_filtered_hook_delivered() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut billing = sink(&worker);
    billing["filter"] = json!({"event_type": "refund"});
    let sinks = json!([{"type": "log"}, {"type": "log", "name": "audit"}, billing]);
    let config = json!({"storage": {"type": "local"}, "sources": {"demo": {"sinks": sinks}}});
    let node = start(&worker, config).await;
    reaches(&node, &post(&node, "demo", "evt_1", "paid").await, "filtered").await;
    reaches(&node, &post(&node, "demo", "evt_2", "refund").await, "delivered").await;
}

#[tokio::test]
async fn each_command_names_the_time_without_history_and_archive() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"history": false, "archive": false})).await;
    let lost = post(&node, "demo", "evt_1", "paid").await;
    until("it is delivered", async || node.hooks().await.is_empty().then_some(())).await;
    let export = node.ctl(&["export"]).await;
    assert!(export.code == Some(1) && export.err.contains("may be missing"), "{export:?}");
    node.stop().await;
    node.configure(
        json!({"history": {"retention_days": 7}, "archive": true, "storage": {"type": "local"}}),
    );
    node.boot().await;
    let kept = post(&node, "demo", "evt_2", "paid").await;
    for (line, code, is_incomplete) in [
        ("search".to_owned(), 0, true),
        ("search evt_1 --since 1h".to_owned(), 1, true),
        (r#"search --filter {"event_type":"refund"}"#.to_owned(), 1, true),
        ("export --since 1h".to_owned(), 1, true),
        (format!("export --key {kept}"), 0, false),
        ("export --outcome dead".to_owned(), 0, false),
        (format!("hook {lost}"), 1, true),
        ("replays start archive --from 1h --watch".to_owned(), 1, true),
    ] {
        let told = node.ctl(&line.split(' ').collect::<Vec<_>>()).await;
        assert_eq!(
            (told.code, told.err.contains("missing")),
            (Some(code), is_incomplete),
            "{told:?}"
        );
    }
    // The gap has no beginning, so a part of it is older than the retention of history or of the archive.
    for (command, days) in [
        ("search", 7),
        ("replays start search --sink worker --yes", 7),
        ("search --text evt", 365),
        ("export", 365),
        ("replays start archive --watch", 365),
    ] {
        let note = if days == 7 { "history begins at 2" } else { "data begins at 2" };
        for (until, code, text) in [(days + 1, 0, note), (days - 1, 1, "missing")] {
            let line = format!("--json {command} --since 400d --until {until}d");
            let result = node.ctl(&line.split(' ').collect::<Vec<_>>()).await;
            assert!(result.code == Some(code) && result.err.contains(text), "{line}: {result:?}");
        }
    }
}

#[tokio::test]
async fn a_search_merges_nodes_and_fails_if_one_is_down() {
    let worker = Worker::start(Answer::status(200)).await;
    let nodes = tokio::join!(start(&worker, json!({})), start(&worker, json!({})));
    let (nodes, down) = ([nodes.0, nodes.1], nobody());
    let mut all = Vec::new();
    for (n, node) in nodes.iter().cycle().take(5).enumerate() {
        all.push(post(node, "demo", &format!("evt_{n}"), "paid").await);
    }
    let of_second = all[1].clone();
    all.sort_by(|a, b| b.cmp(a));
    let ctl = async |args: &[&str]| {
        let mut command = nodes[0].command();
        command.args(["ctl", "--json"]).args(args);
        command.args(nodes.iter().map(|it| format!("--url=http://127.0.0.1:{}", it.admin_port)));
        run(command).await
    };
    let newest = ctl(&["search", "--limit", "3"]).await;
    assert_eq!((ids(&newest), &newest.value()["more"]), (all[..3].to_vec(), &json!(true)));
    let partial = ctl(&["search", "--all", &format!("--url=http://{}", down.address)]).await;
    assert_eq!((partial.code, ids(&partial)), (Some(1), all));
    assert!(partial.err.contains(&down.address.to_string()), "{partial:?}");
    assert_eq!(ctl(&["hook", "evt_1"]).await.value()["nodes"][1]["result"]["id"], of_second);
}

#[tokio::test]
async fn history_needs_its_scope_and_valid_parameters() {
    let worker = Worker::start(Answer::status(200)).await;
    let token = |scope: &str| json!({"name": scope, "token": scope.repeat(2), "scopes": [scope]});
    let tokens = json!([token("history:read"), token("hooks:read")]);
    let node = start(&worker, json!({"admin": {"tokens": tokens}})).await;
    post(&node, "demo", "evt_1", "paid").await;
    let get = async |scope: &str, path: &str| {
        let bearer = format!("Bearer {}", scope.repeat(2));
        node.admin_with("GET", &format!("/v1/history{path}"), &[("authorization", &bearer)]).await
    };
    let mut values = json!({"sources": ["demo"], "tenants": ["default"], "event_types": ["paid"]});
    values["sinks"] = json!(["audit", "worker"]);
    assert_eq!(get("history:read", "/values").await.value(), values);
    for path in ["", "/values"] {
        assert_eq!(get("hooks:read", path).await.value()["scope"], "history:read");
    }
    let scan = get("history:read", "?filter=%7Bevent_type:%20paid%7D").await;
    assert_eq!(scan.value()["scope"], "payloads:read");
    for (field, value) in [("key", ""), ("outcome", "lost"), ("cursor", "7"), ("source", "demo")] {
        assert_eq!(get("history:read", &format!("?{field}={value}")).await.value()["field"], field);
    }
}

#[tokio::test]
async fn without_history_a_search_names_the_remedy() {
    let worker = Worker::start(Answer::status(500)).await;
    let node = start(&worker, json!({"history": false})).await;
    let id = post(&node, "demo", "evt_1", "paid").await;
    assert_eq!(node.admin("/v1/history").await.status, 409);
    for verb in ["search", "hook"] {
        let told = node.ctl(&[verb, "evt_1"]).await;
        assert!(told.code == Some(1) && told.err.contains("history: true"), "{told:?}");
    }
    assert_eq!(node.ctl(&["--json", "search"]).await.value()["error"], "history_disabled");
    let hook = node.ctl(&["--json", "hook", &id]).await.value();
    assert_eq!((&hook["history"], &hook["event_type"]), (&Value::Null, &json!("paid")));
}

#[tokio::test]
async fn an_export_fails_if_the_outcome_of_an_archived_hook_is_unknown() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(&worker, json!({"history": false, "storage": {"type": "local"}})).await;
    post(&node, "demo", "evt_1", "paid").await;
    node.ctl(&["archive", "flush"]).await;
    until("it is delivered", async || node.hooks().await.is_empty().then_some(())).await;
    node.stop().await;
    node.configure(json!({"history": true}));
    node.boot().await;
    let export = node.ctl(&["export", "--outcome", "delivered"]).await;
    assert!(export.code == Some(1) && export.err.contains("left out 1 hook"), "{export:?}");
}
