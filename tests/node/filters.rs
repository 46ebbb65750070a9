//! Filters on a running node.

use serde_json::{Value, json};

use crate::common::http::request;
use crate::common::node::{TestNode, run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, until};

fn sources(worker: &Worker, event_type: &str) -> Value {
    let mut sink = sink(worker);
    sink["filter"] =
        json!({"all": [{"event_type": event_type}, {"json.ref": {"suffix": "/main"}}]});
    json!({"github": {"event_type": "github", "sinks": [sink]}})
}

#[tokio::test]
async fn a_replay_delivers_what_a_wrong_filter_missed() {
    let worker = Worker::start(Answer::status(200)).await;
    let storage = json!({"roll_ms": 0, "interval_ms": 20});
    let mut node =
        TestNode::start(json!({"storage": storage, "sources": sources(&worker, "psuh")})).await;
    let mut ids = Vec::new();
    for event in ["push", "ping"] {
        let headers = [("x-github-event", event), ("x-ankusa-event-type", "forged")];
        let hook = request("POST", "/webhooks/github", &headers, br#"{"ref":"refs/heads/main"}"#);
        let answer = node.ask(&hook).await.unwrap();
        assert_eq!((answer.status, &answer.value()["filtered"]), (201, &json!(true)));
        assert_eq!(answer.header("ankusa-durability"), Some("fsync"));
        ids.push(answer.value()["id"].as_str().unwrap().to_owned());
    }
    node.kill();
    node.boot().await;
    let archived = async || node.hooks().await.is_empty().then_some(());
    until("the hooks have left the local store", archived).await;
    assert!(worker.seen().is_empty());

    node.configure(json!({"sources": sources(&worker, "push")}));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    let last = node.ctl(&["--json", "hook", &ids[1]]).await.value()["received_at"].to_string();
    let replay =
        ["--json", "replays", "start", "archive", "--from", "1h", "--to", &last, "--watch"];
    let job = until("the range is old enough", async || {
        Some(node.ctl(&replay).await).filter(|told| told.code == Some(0))
    })
    .await;
    assert_eq!((&job.value()["moved"], &job.value()["skipped"]), (&json!(1), &json!(1)));
    node.drained().await;
    let seen = worker.seen();
    let seen: Vec<_> = seen
        .iter()
        .map(|it| ["x-ankusa-id", "x-ankusa-event-type"].map(|name| it.header(name).unwrap()))
        .collect();
    assert_eq!(seen, [[ids[0].clone(), "push".to_owned()]]);
    node.assert_sound().await;
}

#[tokio::test]
async fn a_filter_of_the_wrong_shape_is_reported_and_its_hooks_wait_for_the_correction() {
    let worker = Worker::start(Answer::status(200)).await;
    let with = |paths: [&str; 2]| {
        let [mut first, mut second] = [sink(&worker), sink(&worker)];
        first["filter"] = json!({paths[0]: "deploy"});
        second["filter"] = json!({paths[1]: "wip"});
        json!({"archive": false, "sources": {"s": {"unmatched": "discard", "sinks": [{"type": "log"}, first, second]}}})
    };
    let (wrong, right) = ("json.labels.name", "json.labels[*].name");
    let mut node = TestNode::start(with([wrong, wrong])).await;
    let bodies = ["deploy", "bug"].map(|name| json!({"labels": [{"name": name}]}).to_string());
    for body in &bodies {
        let answer = node.ask(&request("POST", "/webhooks/s", &[], body.as_bytes())).await.unwrap();
        assert_eq!((answer.status, answer.header("ankusa-durability")), (201, Some("fsync")));
    }
    let advice = "write json.labels[*].name";
    let is_reported = async |node: &TestNode| node.ctl(&["attention"]).await.out.contains(advice);
    until("the sink needs attention", async || is_reported(&node).await.then_some(())).await;
    node.kill();
    node.boot().await;
    until("both hooks are dead letters", async || {
        (node.ctl(&["--json", "dlq", "list"]).await.out.matches(advice).count() == 2).then_some(())
    })
    .await;

    for (filter, warning) in [("{json.labels.name: bug}", advice), ("{json.a: b*}", "use glob")] {
        let told = node.ctl(&["search", "--filter", filter]).await;
        assert!(told.err.contains(warning), "{told:?}");
    }

    let correct = async |node: &mut TestNode, paths| {
        node.configure(with(paths));
        node.config_file();
        assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
        assert_eq!(node.ctl(&["dlq", "replay", "--source", "s"]).await.code, Some(0));
    };
    correct(&mut node, [right, wrong]).await;
    until("both hooks wait for the other sink", async || {
        let dead = node.ctl(&["--json", "dlq", "list"]).await.out;
        (dead.matches("sinks[2].filter").count() == 2).then_some(())
    })
    .await;
    correct(&mut node, [right, right]).await;
    until("the hook is delivered", async || worker.seen().pop()).await;
    until("the other hook is a dead letter again", async || {
        node.ctl(&["--json", "dlq", "list"]).await.out.contains("no filter selects").then_some(())
    })
    .await;
    assert_eq!((worker.seen().len(), &worker.last().body[..]), (1, bodies[0].as_bytes()));
    node.ctl(&["purge", "--source", "s", "--state", "dead", "--sink", "*", "--yes"]).await;
    assert_eq!(node.counter("dead").await, 0);
    node.assert_sound().await;
}

#[tokio::test]
async fn a_path_that_has_fitted_skips_other_shapes_after_a_restart_and_a_reload() {
    let worker = Worker::start(Answer::status(200)).await;
    let with = |channel: &str, path: &str| {
        let [mut messages, mut created] = [sink(&worker), sink(&worker)];
        messages["filter"] = json!({"json.channel": channel});
        created["filter"] = json!({"all": [{path: "C2"}, {"json.type": "created"}]});
        json!({"archive": false, "sources": {"s": {"unmatched": "discard", "sinks": [messages, created]}}})
    };
    let mut node = TestNode::start(with("C1", "json.channel")).await;
    node.post("/webhooks/s", br#"{"type":"message","channel":"C9"}"#).await;
    assert_eq!(node.stop().await, Some(0));
    node.boot().await;
    let renamed = node.post("/webhooks/s", br#"{"type":"renamed","channel":{"id":"C2"}}"#).await;
    assert_eq!((renamed.status, renamed.header("ankusa-durability")), (201, Some("none")));

    // The same path has never fitted the event of the second sink.
    let body = br#"{"type":"created","channel":{"id":"C2"}}"#;
    let id = node.post("/webhooks/s", body).await.id();
    until("the hook waits for the second sink", async || {
        node.ctl(&["--json", "dlq", "list"]).await.out.contains("sinks[1].filter").then_some(())
    })
    .await;
    let tried = node.ctl(&["try", &id]).await.out;
    let told = ["another shape", "write json.channel.NAME", "would be kept"];
    assert_eq!(told.map(|text| tried.matches(text).count()), [1; 3], "{tried}");

    node.configure(with("C3", "json.channel.id"));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    assert_eq!(node.ctl(&["dlq", "replay", "--source", "s"]).await.code, Some(0));
    until("the hook is delivered", async || worker.seen().pop()).await;
    assert_eq!(&worker.last().body[..], body);
    node.assert_sound().await;
}

#[tokio::test]
async fn archived_hooks_that_a_filter_did_not_fit_need_attention_after_its_correction() {
    let worker = Worker::start(Answer::status(200)).await;
    let with = |name: &str, path: &str| {
        let mut sink = sink(&worker);
        (sink["name"], sink["filter"]) = (json!(name), json!({path: "a"}));
        let source = json!({"dedupe": {"header": "x-id"}, "sinks": [sink]});
        json!({"storage": {"type": "local"}, "sources": {"s": source}})
    };
    let post = async |node: &TestNode, id| {
        let hook = request("POST", "/webhooks/s", &[("x-id", id)], br#"{"labels":["a"]}"#);
        node.ask(&hook).await.unwrap().id()
    };
    let mut node = TestNode::start(with("old", "json.labels")).await;
    post(&node, "dismissed").await;
    assert!(
        !node.ctl(&["attention"]).await.out.contains("replays start"),
        "the period still grows"
    );
    assert_eq!(node.ctl(&["attention", "dismiss", "hooks_misfiltered"]).await.code, Some(0));
    let id = post(&node, "new").await;
    let at = node.ctl(&["--json", "hook", &id]).await.value()["received_at"].as_u64().unwrap();
    assert_eq!(post(&node, "new").await, id);
    node.kill();
    node.configure(with("renamed", "json.labels[*]"));
    node.boot().await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    let is_reported = async || {
        let items = node.ctl(&["attention"]).await.out;
        items.contains("missed 1 hook") && items.contains("--sink old") && !items.contains("write")
    };
    assert!(is_reported().await);
    let prune =
        async |until: &str| node.ctl(&["archive", "prune", "--until", until, "--dry-run"]).await;
    assert!(prune("now").await.err.contains("only copy"));
    assert_eq!(prune(&(at - 1).to_string()).await.code, Some(0), "the earlier hook is dismissed");

    let copy = node.ctl(&["hook", &id, "--redeliver"]).await;
    until("the copy is delivered", async || worker.seen().pop()).await;
    assert!(is_reported().await, "a copy is not counted again: {copy:?}");
    let replay = ["replays", "start", "archive", "--from", "1h", "--filter", "{json.labels: a}"];
    let told = node.ctl(&replay).await;
    assert!(told.err.contains("write json.labels[*]"), "{told:?}");
}

#[tokio::test]
async fn in_direct_mode_a_missed_hook_needs_attention_after_the_correction() {
    let worker = Worker::start(Answer::status(200)).await;
    let with = |path: &str| {
        let mut filtered = sink(&worker);
        filtered["filter"] = json!({path: "a"});
        json!({"wal": {"type": "none"}, "sources": {"s": {"sinks": [sink(&worker), filtered]}}})
    };
    let mut node = TestNode::start(with("json.labels")).await;
    assert_eq!(node.post("/webhooks/s", br#"{"labels":["a"]}"#).await.status, 201);
    assert_eq!(node.stop().await, Some(0));
    node.configure(with("json.labels[*]"));
    node.boot().await;
    until("the missed hook needs attention", async || {
        let items = node.ctl(&["attention"]).await.out;
        (items.contains("missed 1 hook") && items.contains("has no archive")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn filters_are_tried_on_a_stored_hook_without_any_effect() {
    let worker = Worker::start(Answer::status(200)).await;
    let token = |name: &str| json!({"name": name, "token": format!("long-enough-token-{name}"), "scopes": [format!("{name}:read")]});
    let admin = json!({"tokens": [token("payloads"), token("sources")]});
    let storage = json!({"type": "local"});
    let http = json!({"store_headers": {"drop": []}});
    let sources = sources(&worker, "psuh");
    let config = json!({"admin": admin, "storage": storage, "http": http, "sources": sources});
    let node = TestNode::start(config).await;
    let body = br#"{"ref":"refs/heads/main","home":"${HOME}"}"#;
    let headers = [("x-github-event", "push"), ("authorization", "Bearer of the provider")];
    let hook = request("POST", "/webhooks/github", &headers, body);
    let id = node.ask(&hook).await.unwrap().value()["id"].as_str().unwrap().to_owned();
    let target = format!("/v1/hooks/{id}/try-filters");
    let tried = async |scope: &str, source: &Value| {
        let (bearer, body) = (format!("Bearer long-enough-token-{scope}"), source.to_string());
        let headers = [("authorization", bearer.as_str())];
        Client::once(node.admin_port, "POST", &target, &headers, &body).await.value()
    };

    let mut source = node.ctl(&["--json", "sources", "get", "default", "github"]).await.value();
    assert_eq!(tried("sources", &source).await["scope"], "payloads:read");
    let missed = tried("payloads", &source).await;
    assert_eq!([&missed["event_type"], &missed["unmatched"]], ["push", "archived"]);
    assert_eq!(missed["sinks"][0]["selected"], false);
    let reason = missed["sinks"][0]["reason"].as_str().unwrap();
    assert!(reason.starts_with("sinks[0].filter.all[0].event_type: "), "{reason}");
    assert!(reason.ends_with(r#"fails: the value is "push""#), "{reason}");

    // A reference stays text, and the other settings of a sink are not read.
    source["sinks"][0]["filter"] = json!({"json.home": "${HOME}"});
    source["sinks"][0]["secret"] = json!("[REDACTED]");
    source["sinks"][0]["tls"] = json!({"ca_file": node.path("missing.pem")});
    let selected = tried("payloads", &source).await;
    let sink = json!({"index": 0, "name": null, "type": "http", "selected": true, "undecided": false, "reason": null});
    assert_eq!((&selected["sinks"], &selected["unmatched"]), (&json!([sink]), &Value::Null));

    source["sinks"][0]["filter"] = json!({"header.authorization": {"prefix": "Bearer"}});
    let hidden = tried("payloads", &source).await["sinks"][0]["reason"].to_string();
    assert!(hidden.contains("[REDACTED]"), "{hidden}");

    let odd = json!({"sinks": [{"type": "htp", "enabled": false, "filtre": {}}]});
    let odd = tried("payloads", &odd).await;
    assert_eq!(odd["sinks"][0]["selected"], false);
    let told = ["enabled: the sink is disabled", "type: must be one of", "filtre: unknown key"];
    assert!(told.iter().all(|text| odd.to_string().contains(text)), "{odd}");

    let gap = tried("payloads", &json!({"sinks": [null, {"type": "log", "filtre": {}}]})).await;
    assert_eq!((&gap["sinks"][0]["index"], &gap["sinks"][1]), (&json!(1), &Value::Null));
    assert!(gap.to_string().contains("sinks[1].filtre: unknown key"), "{gap}");

    source["sinks"][0]["filter"] = json!({"json.ref": {"ends": "main"}});
    let invalid = tried("payloads", &source).await;
    assert_eq!(invalid["error"], "invalid_source");
    assert!(invalid["message"].as_str().unwrap().starts_with("sinks[0].filter"), "{invalid}");
    assert!(worker.seen().is_empty());
}

#[tokio::test]
async fn send_and_try_report_that_a_source_without_sinks_only_archives() {
    let config = json!({"storage": {"type": "local"}, "sources": {"kept": {"sinks": []}}});
    let node = TestNode::start(config).await;
    let mut send = node.command();
    send.args(["send", "kept", "--config"]).arg(node.config_file());
    let sent = run(send).await;
    assert!(sent.err.contains("the hook is only archived"), "{sent:?}");

    let accepted = node.post("/webhooks/kept", b"{}").await.value();
    let tried = node.ctl(&["try", accepted["id"].as_str().unwrap()]).await;
    assert!(tried.out.contains("the hook would be archived"), "{tried:?}");
}
