//! The questions of an incident, through `ctl`: the worst sink, a search and its replay, a template's result, and the
//! rejected requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::common::node::{merge, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

fn named(worker: &Worker, name: &str, more: Value) -> Value {
    let mut named = sink(worker);
    merge(&mut named, json!({"name": name, "permanent_statuses": [422, 500]}));
    merge(&mut named, more);
    named
}

async fn start(shop: Value) -> TestNode {
    TestNode::start(
        json!({"history": true, "storage": {"type": "local"}, "sources": {"shop": shop}}),
    )
    .await
}

async fn post(node: &TestNode, headers: &[(&str, &str)], body: &str) -> Value {
    let hook = request("POST", "/webhooks/shop", headers, body.as_bytes());
    node.ask(&hook).await.unwrap().value()["id"].clone()
}

/// Runs a command with `--json`. Spaces separate its arguments.
async fn ctl(node: &TestNode, command: &str) -> Value {
    node.ctl(&["--json"].into_iter().chain(command.split(' ')).collect::<Vec<_>>()).await.value()
}

async fn count(node: &TestNode, options: &str) -> usize {
    ctl(node, &format!("search {options}")).await["hooks"].as_array().unwrap().len()
}

#[tokio::test]
async fn an_erase_removes_the_last_response_to_the_tenants_hook() {
    let worker = Worker::start(Answer::status(422).body("no customer ada")).await;
    let sources = json!({"shop": {"trust_url_tenant": true, "sinks": [sink(&worker)]}});
    let node =
        TestNode::start(json!({"http": {"routing": "tenant_path"}, "sources": sources})).await;
    node.ask(&request("POST", "/webhooks/acme/shop", &[], b"a")).await.unwrap();
    let is_shown = async || node.ctl(&["sinks"]).await.out.contains("no customer ada");
    until("the response is shown", async || is_shown().await.then_some(())).await;
    assert_eq!(node.ctl(&["tenants", "erase", "acme", "--yes"]).await.code, Some(0));
    until("the response is gone", async || (!is_shown().await).then_some(())).await;
}

#[tokio::test]
async fn a_search_by_sink_status_and_text_is_sent_to_one_sink() {
    let is_repaired = Arc::new(AtomicBool::new(false));
    let repaired = Arc::clone(&is_repaired);
    let billing = Worker::deciding(move |seen| match &seen.body[..] {
        _any if repaired.load(Ordering::Relaxed) => Answer::status(200),
        b"invalid" => Answer::status(422),
        b"Crashes" => Answer::status(500),
        _valid => Answer::status(200),
    })
    .await;
    let audit = Worker::start(Answer::status(200)).await;
    let never = json!({"filter": {"header.x-never": "sent"}});
    let sinks = [
        named(&audit, "audit", json!({})),
        named(&billing, "billing", json!({})),
        named(&audit, "idle", never),
    ];
    let node = start(json!({"sinks": sinks})).await;
    post(
        &node,
        &[("content-type", "application/x-www-form-urlencoded")],
        "to=J%C3%96RG%40example.com",
    )
    .await;
    for body in ["invalid", "Crashes"] {
        post(&node, &[], body).await;
    }
    for (options, hooks) in [
        ("audit --outcome delivered", 3),
        ("billing --outcome dead", 2),
        ("billing --outcome delivered", 1),
    ] {
        until(options, async || {
            (count(&node, &format!("--sink {options}")).await == hooks).then_some(())
        })
        .await;
    }
    for (options, hooks) in [
        ("--sink idle", 0),
        ("--sink idle --outcome filtered", 3),
        ("--sink audit --outcome dead", 0),
        ("--status 422", 1),
        ("--status 5xx", 1),
        ("--sink audit --status 5xx", 0),
        ("--text cRASH", 1),
        ("--text jörg@example", 1),
        ("--text crash --status 422", 0),
    ] {
        assert_eq!(count(&node, options).await, hooks, "{options}");
    }
    assert_eq!(ctl(&node, "search --status 5x").await["field"], "status");

    let table = node.ctl(&["sinks"]).await.out;
    assert!(
        table.lines().nth(1).is_some_and(|it| it.contains("billing") && it.contains("33%")),
        "{table}"
    );
    let traffic = ctl(&node, "traffic").await;
    let sum = |name: &str| {
        traffic["intervals"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it[name].as_u64().unwrap())
            .sum::<u64>()
    };
    assert_eq!([sum("delivered"), sum("failed")], [4, 2]);

    // A second dead letter of one hook does not cause a second delivery.
    let id = ctl(&node, "search --status 422").await["hooks"][0]["id"].take();
    ctl(&node, &format!("hook {} --redeliver --sink billing", id.as_str().unwrap())).await;
    until("the copy is dead", async || (ctl(&node, "dlq list").await["total"] == 3).then_some(()))
        .await;

    is_repaired.store(true, Ordering::Relaxed);
    for wrong in
        [&["archive", "--since", "1h", "--status", "500"][..], &["search", "--status", "500"]]
    {
        assert_eq!(node.ctl(&[&["replays", "start"][..], wrong].concat()).await.code, Some(2));
    }
    let plan = ctl(&node, "replays start search --sink billing --dry-run").await;
    assert_eq!([&plan["matched"], &plan["already_delivered"]], [3, 1]);
    assert_eq!(ctl(&node, "replays start search --sink billing").await["queued"], 3);
    until("the replays", async || (billing.seen().len() == 7).then_some(())).await;
    assert_eq!((&ctl(&node, "dlq list").await["total"], audit.seen().len()), (&json!(1), 3));
    assert_eq!(ctl(&node, "replays start search --text crash --to-sink idle").await["skipped"], 1);

    assert_eq!(
        ctl(&node, "replays start search --text crash --to-sink http:1").await["skipped"],
        1
    );

    // A delivery that is still queued gets no copy.
    node.ctl(&["sinks", "pause", "--source", "shop"]).await;
    post(&node, &[], "waiting").await;
    assert_eq!(
        ctl(&node, "replays start search --sink audit --outcome pending").await["still_queued"],
        1
    );

    // Once it is purged, it is sent only on request.
    node.ctl(&["purge", "default", "--state", "pending", "--yes"]).await;
    for (option, queued) in [("", 0), (" --outcome purged", 1)] {
        let command = format!("replays start search --sink audit --text waiting{option}");
        assert_eq!(ctl(&node, &command).await["queued"], queued);
    }
}

#[tokio::test]
async fn a_search_job_sends_each_match_once_across_a_kill() {
    let is_repaired = Arc::new(AtomicBool::new(false));
    let repaired = Arc::clone(&is_repaired);
    let worker = Worker::deciding(move |seen| {
        let is_rejected = seen.body.ends_with(b"1") && !repaired.load(Ordering::Relaxed);
        Answer::status(if is_rejected { 422 } else { 200 })
    })
    .await;
    let mut node = start(json!({"sinks": [named(&worker, "worker", json!({}))]})).await;
    for body in ["ada 0", "ada 1", "grace", "ada 2", "ada 3"] {
        post(&node, &[], body).await;
    }
    until("the first attempts", async || {
        (count(&node, "--outcome delivered").await == 4).then_some(())
    })
    .await;
    until("the dead letter", async || (node.counter("dead").await == 1).then_some(())).await;
    is_repaired.store(true, Ordering::Relaxed);

    let job =
        ctl(&node, "replays start search --text ada --sink worker --job --rate 2 --yes").await;
    assert_eq!([&job["kind"], &job["filter"]["text"]], ["search", "ada"]);
    let id = job["id"].as_str().unwrap();

    // The sink is paused before the kill, so that no delivery is in flight, which the node would repeat.
    until("a dead letter is sent", async || {
        (count(&node, "--outcome dead").await == 0).then_some(())
    })
    .await;
    node.ctl(&["sinks", "pause", "--source", "shop"]).await;
    until("no attempt runs", async || (node.counter("inflight").await == 0).then_some(())).await;
    node.kill();
    node.boot().await;
    node.ctl(&["sinks", "resume", "--source", "shop"]).await;

    let done = ctl(&node, &format!("replays show {id} --watch")).await;
    assert_eq!([&done["moved"], &done["skipped"]], [4, 0], "{done}");
    until("the replays", async || (worker.seen().len() >= 9).then_some(())).await;
    let mut resent: Vec<_> = worker.seen()[5..].iter().map(|seen| seen.body.to_vec()).collect();
    resent.sort();
    assert_eq!(resent, [b"ada 0", b"ada 1", b"ada 2", b"ada 3"]);
    assert!(!ctl(&node, "audit").await.to_string().contains("\"ada\""));
}

#[tokio::test]
async fn a_search_job_leaves_a_queued_hook_alone_and_rejects_an_invalid_request() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = start(json!({"sinks": [named(&worker, "worker", json!({}))]})).await;
    node.ctl(&["sinks", "pause", "--source", "shop"]).await;
    post(&node, &[], "waiting").await;
    let job = ctl(&node, "replays start search --sink worker --job --watch --yes").await;
    assert_eq!(job["skipped_by"], json!({"still_queued": 1}));

    for (name, value) in [
        ("ids", json!([])),
        ("outcome", json!("lost")),
        ("status", json!("5x")),
        ("text", json!(" ")),
        ("sinks", json!([0])),
        ("to_sink", Value::Null),
        ("searched_at", json!("now")),
        ("undelivered_only", json!(1)),
    ] {
        let mut body = json!({"kind": "search", "to_sink": "worker"});
        body[name] = value;
        let body = body.to_string();
        let answer = Client::once(node.admin_port, "POST", "/v1/replays", &[], &body).await;
        assert_eq!((answer.status, &answer.value()["field"]), (400, &json!(name)));
    }
}

#[tokio::test]
async fn a_search_job_needs_the_scopes_of_its_search() {
    let tokens = json!([
        {"name": "writer", "token": "token-of-the-writer", "scopes": ["replays:write"]},
        {"name": "reader", "token": "token-of-the-reader", "scopes": ["replays:write", "history:read"]},
    ]);
    let node = TestNode::start(json!({"history": true, "admin": {"tokens": tokens}})).await;
    let body = r#"{"kind": "search", "sink": "worker", "text": "ada"}"#;
    for (name, scope) in [("writer", "history:read"), ("reader", "payloads:read")] {
        let token = format!("Bearer token-of-the-{name}");
        let headers = [("authorization", token.as_str())];
        let answer = Client::once(node.admin_port, "POST", "/v1/replays", &headers, body).await;
        assert_eq!((answer.status, &answer.value()["scope"]), (403, &json!(scope)));
    }
}

#[tokio::test]
async fn a_search_job_pauses_when_its_sink_is_renamed() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = start(json!({"sinks": [named(&worker, "old", json!({}))]})).await;
    for _ in 0..60 {
        post(&node, &[], "hook").await;
    }
    let job = ctl(&node, "replays start search --sink old --job --rate 1 --yes").await;

    node.configure(json!({"sources": {"shop": {"sinks": [named(&worker, "new", json!({}))]}}}));
    node.config_file();
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    let job = ctl(&node, &format!("replays show {} --watch", job["id"].as_str().unwrap())).await;
    assert_eq!(job["state"], "paused", "{job}");
}

#[tokio::test]
async fn a_search_for_a_word_that_is_no_id_names_the_search_of_the_bodies() {
    let node = start(json!({"sinks": [{"type": "log"}]})).await;
    let told = node.ctl(&["search", "cus_7"]).await;
    assert!(told.err.contains("ankusa ctl search --text cus_7"), "{told:?}");
}

#[tokio::test]
async fn an_attempt_belongs_to_the_sink_that_it_was_sent_to() {
    let (old, new) =
        (Worker::start(Answer::status(422)).await, Worker::start(Answer::status(204)).await);
    let never = json!({"filter": {"header.x-never": "sent"}});
    let node =
        start(json!({"sinks": [named(&old, "old", json!({})), named(&new, "new", never)]})).await;
    post(&node, &[], "hook").await;
    until("it is dead", async || (node.counter("dead").await == 1).then_some(())).await;
    ctl(&node, "dlq replay --source shop --to-sink new").await;
    let is_delivered = async || count(&node, "--sink new --outcome delivered").await == 1;
    until("it is delivered", async || is_delivered().await.then_some(())).await;
    for (options, hooks) in [
        ("old", 1),
        ("old --status 422", 1),
        ("old --status 204", 0),
        ("old --outcome delivered", 0),
        ("new --status 422", 0),
        ("new --status 204", 1),
    ] {
        assert_eq!(count(&node, &format!("--sink {options}")).await, hooks, "{options}");
    }
}

#[tokio::test]
async fn a_trial_renders_templates_and_hides_header_values() {
    let worker = Worker::start(Answer::status(200)).await;
    let headers = json!({"x-key": "secret-of-the-sink {{ json.name }}"});
    let transform = json!({"body": r#"{"text": "{{ json.text | default(header['x-note']) }}"}"#, "headers": headers});
    let node = start(json!({"forward_headers": ["x-note"], "sinks": [named(&worker, "chat", json!({"transform": transform}))]})).await;
    let id = post(&node, &[("x-note", "hello")], r#"{"name": "Ada"}"#).await;
    let told = node.ctl(&["try", id.as_str().unwrap()]).await;
    assert!(told.code == Some(0) && told.out.contains(r#"{"text": "hello"}"#), "{told:?}");
    assert!(
        told.out.contains("headers: x-key") && !format!("{told:?}").contains("secret-of"),
        "{told:?}"
    );

    // Only the header's template fails for this hook, and the API shows it redacted.
    let unnamed = post(&node, &[], r#"{"text": "hi"}"#).await;
    let told = node.ctl(&["try", unnamed.as_str().unwrap()]).await;
    assert!(told.code == Some(1) && told.out.contains("headers.x-key"), "{told:?}");
    assert!(!format!("{told:?}").contains("secret-of"), "{told:?}");

    let file = node.path("edited.json");
    let tried = async |body: &str| {
        let sink =
            json!({"type": "http", "transform": {"body": body, "content_type": "text/plain"}});
        std::fs::write(&file, json!({"sinks": [sink]}).to_string()).unwrap();
        let told = node.ctl(&["--json", "try", id.as_str().unwrap(), file.to_str().unwrap()]).await;
        told.value()["sinks"][0]["preview"].clone()
    };
    assert!(tried("{{ json.name | uper }}").await["error"].as_str().unwrap().contains("uper"));
    let long = tried("a{{ 'é' * 40000 }}").await;
    assert_eq!((long["body"].as_str().unwrap().len(), &long["truncated"]), (65_535, &json!(true)));

    let sinks = vec![json!({"type": "http", "transform": {"body": "1"}}); 21];
    std::fs::write(&file, json!({"sinks": sinks}).to_string()).unwrap();
    let many = ctl(&node, &format!("try {} {}", id.as_str().unwrap(), file.display())).await;
    assert_eq!(
        [&many["sinks"][19]["preview"]["body"], &many["sinks"][20]["preview"]],
        [&json!("1"), &Value::Null]
    );
    assert!(many["warnings"].to_string().contains("sinks[20].transform: was not tried"), "{many}");
}

#[tokio::test]
async fn rejected_requests_are_listed_and_quarantined_hooks_found_by_event_id() {
    let verify = json!({"type": "github", "secret": "s"});
    let shop = json!({"verify": verify, "on_verify_failure": "quarantine", "dedupe": {"header": "x-id"}, "sinks": [{"type": "log"}]});
    let token =
        json!({"name": "pen", "token": "only-the-pen-0123456789", "scopes": ["quarantine:read"]});
    let node =
        TestNode::start(json!({"admin": {"tokens": [token]}, "sources": {"shop": shop}})).await;
    for number in 0..21 {
        post(&node, &[("x-id", &format!("evt_{number}"))], "private").await;
    }
    post(
        &node,
        &[("x-id", "evt_3"), ("x-hub-signature-256", &format!("sha256={}", "0".repeat(64)))],
        "private",
    )
    .await;
    let listed = ctl(&node, "rejections shop").await["rejections"].clone();
    let newest = json!({"reason": "no_match", "status": 202, "at": listed[0]["at"], "peer": "127.0.0.1",
        "client": "127.0.0.1", "message": "the signature does not match the secret", "quarantined": true});
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]), (20, &newest));

    for (options, found, more) in
        [("evt_3", 2, false), ("evt_3 --limit 1", 1, true), ("evt_99", 0, false)]
    {
        let listed = ctl(&node, &format!("quarantine list --key {options}")).await;
        let entries = listed["entries"].as_array().unwrap();
        assert_eq!((entries.len(), listed["more"] == true), (found, more), "{listed}");
        assert!(entries.iter().all(|it| it["dedupe_key"] == "evt_3"), "{listed}");
        assert!(entries.iter().all(|it| it["message"] != it["reason"]), "{listed}");
    }
    let bearer = [("authorization", "Bearer only-the-pen-0123456789")];
    let listed = node.admin_with("GET", "/v1/quarantine", &bearer).await;
    assert!(listed.status == 200 && !listed.text().contains("evt_"), "{}", listed.text());
    let searched = node.admin_with("GET", "/v1/quarantine?key=evt_3", &bearer).await;
    assert_eq!(searched.value()["scope"], "history:read");
}
