//! Sinks with `as_provider`. The providers' own libraries are in `tests/clients`.

mod send_to;

use std::fs;
use std::path::Path;

use ankusa_actors::model::standard_webhooks::Signer;
use ankusa_actors::model::verify::{Judge, Request, verdict};
use serde_json::{Value, from_value, json};

use crate::common::node::{Told, merge, run};
use crate::common::worker::{Answer, RawWorker, Seen, Then, Worker};
use crate::common::{TestNode, request, until};

const OLD: &str = "whsec_b2xkIG9sZCBvbGQgb2xkIG9s";
const NEW: &str = "whsec_bmV3IG5ldyBuZXcgbmV3IG5l";
const OWN: &str = "whsec_b3duIG93biBvd24gb3duIG93";

fn sink(url: &str, more: Value) -> Value {
    let mut sink = json!({"type": "http", "name": "handler", "url": url, "as_provider": true});
    merge(&mut sink, more);
    sink
}

pub async fn cli(node: &TestNode, args: &[&str]) -> Told {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    run(command).await
}

pub async fn send(node: &TestNode, source: &str) {
    let sent = cli(node, &["send", source]).await;
    assert_eq!(sent.code, Some(0), "{}{}", sent.out, sent.err);
}

/// Checks the Standard Webhooks headers that start with `prefix`.
pub fn is_signed(seen: &Seen, prefix: &str, secret: &str) -> bool {
    let [id, time, signatures] = ["id", "timestamp", "signature"]
        .map(|it| seen.header(&format!("{prefix}-{it}")).unwrap_or_default());
    let expected = Signer::new(&[secret]).unwrap().sign(&id, time.parse().unwrap_or(0), &seen.body);
    signatures.split(' ').any(|it| it == expected)
}

#[tokio::test]
async fn only_verified_hooks_are_signed_also_from_the_archive_after_a_rotation() {
    for (kind, prefix) in [("standard_webhooks", "webhook"), ("svix", "svix")] {
        let worker = Worker::start(Answer::status(200)).await;
        let sinks = [sink(&worker.url("/in"), json!({"secret": OWN}))];
        let storage = json!({"roll_ms": 0, "interval_ms": 20});
        let mut node =
            TestNode::start(json!({"storage": storage, "sources": {"demo": {"sinks": sinks}}}))
                .await;
        node.accepted(b"forged").await;
        node.configure(json!({"sources": {"demo": {"verify": {"type": kind, "secret": OLD}, "on_verify_failure": "accept_flag"}}}));
        assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));
        node.accepted(b"forged").await;
        send(&node, "demo").await;
        until("the hooks are archived", async || node.hooks().await.is_empty().then_some(())).await;

        node.configure(json!({"sources": {"demo": {"verify": {"secret": NEW}}}}));
        assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));
        for seen in worker.seen() {
            node.ctl(&["hook", &seen.header("x-ankusa-id").unwrap(), "--redeliver"]).await;
        }
        let all =
            until("the replays", async || Some(worker.seen()).filter(|it| it.len() >= 6)).await;
        for seen in all {
            let secret = if seen.header("x-ankusa-replay-id").is_some() { NEW } else { OLD };
            let is_genuine = seen.body != "forged";
            assert_eq!(is_signed(&seen, prefix, secret), is_genuine, "{seen:?}");
            assert!(
                is_signed(&seen, "webhook", OWN)
                    && (secret == OLD || is_signed(&seen, prefix, OWN)),
                "{seen:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_token_reaches_only_its_sink_and_each_token_of_a_rotation_is_tried() {
    let handler = Worker::deciding(|seen| match seen.header("x-token").as_deref() {
        Some(OLD) => Answer::status(422).body(format!("no order for {OLD}")),
        _ => Answer::status(401),
    })
    .await;
    let other = Worker::start(Answer::status(200)).await;
    let node = TestNode::start(json!({"sources": {"demo": {
        "verify": {"type": "bearer", "secret": [NEW, OLD], "token_header": "x-token"},
        "on_verify_failure": "accept_flag",
        "methods": ["POST", "DELETE"],
        "sinks": [sink(&handler.url("/in?shop=1"), json!({"permanent_statuses": [401, 422]})), crate::common::node::sink(&other)],
    }}}))
    .await;
    let hook = request("DELETE", "/webhooks/demo?a=%2F&sh%6Fp[]=2", &[("x-token", NEW)], b"{}");
    let genuine = node.ask(&hook).await.unwrap().id();
    let dead = async |id: &str, text: &str| {
        until(text, async || {
            Some(node.ctl(&["--json", "hook", id]).await.out).filter(|it| it.contains(text))
        })
        .await
    };
    let shown = dead(&genuine, "no order for").await;
    let seen = handler.last();
    assert_eq!((&*seen.method, &*seen.target), ("DELETE", "/in?shop=1&a=%2F"));
    let elsewhere = until("the other sink", async || other.seen().pop()).await;
    assert_eq!(elsewhere.header("x-token"), None);
    assert!(!(shown + &node.log()).contains("whsec_"));

    let hook = request("POST", "/webhooks/demo", &[("x-token", OLD)], b"{}");
    dead(&node.ask(&hook).await.unwrap().id(), "no order for").await;
    let forged = node.accepted(b"forged").await;
    dead(&forged, "401; not signed as the provider, because the hook was not verified").await;
    let tokens: Vec<_> = handler.seen().iter().map(|it| it.header("x-token")).collect();
    assert_eq!(json!(tokens), json!([NEW, OLD, OLD, NEW, null]));
}

#[tokio::test]
async fn direct_mode_signs_the_url_that_the_handler_sees() {
    let worker = Worker::start(Answer::status(200)).await;
    let public = json!({"name": "public", "headers": {"Host": "shop.example", "x-forwarded-proto": "https"}});
    let twilio = |url: &str| json!({"type": "twilio", "secret": OLD, "url": url});
    let node = TestNode::start(json!({"wal": {"type": "none"}, "sources": {"demo": {
        "verify": twilio("https://node.example/webhooks/demo"),
        "sinks": [sink(&worker.url("/in?a=1"), json!({})), sink(&worker.url("/in"), public)],
    }}}))
    .await;
    cli(&node, &["send", "demo", "--header", "x-forwarded-proto: https"]).await;
    assert_eq!(worker.seen().len(), 2);
    for seen in worker.seen() {
        let scheme = seen.header("x-forwarded-proto").unwrap_or("http".to_owned());
        let spec = from_value(twilio(&format!("{scheme}://{}/in", seen.header("host").unwrap())));
        let query = seen.target.strip_prefix("/in?");
        let request = Request {
            method: "POST",
            path: "/in",
            query,
            headers: &seen.headers,
            body: &seen.body,
            peer: None,
        };
        let judge = Judge { now_unix_s: 0, max_inflated_bytes: 0 };
        assert_eq!(verdict(&spec.unwrap(), &request, &judge), Ok(Ok(())), "{seen:?}");
    }
}

#[tokio::test]
async fn check_config_rejects_conflicts_and_notes_what_cannot_be_signed() {
    let source = |kind: &str, more| json!({"verify": {"type": kind, "secret": OLD}, "sinks": [sink("https://worker.example/", more)]});
    let mut without_id = source("svix", json!({}));
    without_id["store_headers"] = json!({"hash": ["Svix-Id"]});
    let mut in_query = source("bearer", json!({"url": "https://worker.example/?Token=a"}));
    in_query["verify"]["token_query"] = json!("token");
    let mut with_choice = source("jwt", json!({}));
    with_choice["verify"]["audience"] = json!(["a", "b"]);
    for (source, is_valid, text) in [
        (with_choice, false, "needs one value for each claim"),
        (in_query, false, "url: cannot have the parameter Token"),
        (
            source("stripe", json!({"transform": {"body": "{}"}})),
            false,
            "as_provider: cannot be combined with transform",
        ),
        (
            source("svix", json!({"secret": [OWN, OLD]})),
            false,
            "secret: must differ from the provider's",
        ),
        (
            source("bearer", json!({"headers": {"Authorization": "a"}})),
            false,
            "cannot set the header authorization",
        ),
        (
            source("bearer", json!({"url": "https://a:b@worker.example/"})),
            false,
            "url: cannot set the header",
        ),
        (without_id, false, "needs the header svix-id"),
        (
            source("linear", json!({})),
            true,
            "note: sources.demo.sinks[0].as_provider: the signed time is in the body",
        ),
    ] {
        let checked =
            cli(&TestNode::new(json!({"sources": {"demo": source}})), &["check-config"]).await;
        assert!(
            (checked.code == Some(0)) == is_valid && checked.err.contains(text),
            "{text}: {}",
            checked.err
        );
    }
}

#[tokio::test]
async fn a_hook_that_a_wrong_token_quarantined_reaches_the_handler_after_the_correction() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::start(json!({"sources": {"demo": {
        "verify": {"type": "bearer", "secret": OLD, "token_header": "x-token"},
        "on_verify_failure": "quarantine",
        "sinks": [sink(&worker.url("/in"), json!({}))],
    }}}))
    .await;
    for (token, body) in [(OWN, "forged"), (NEW, "genuine")] {
        let hook = request("POST", "/webhooks/demo", &[("x-token", token)], body.as_bytes());
        assert_eq!(node.ask(&hook).await.unwrap().status, 202);
    }
    node.configure(json!({"sources": {"demo": {"verify": {"secret": NEW}}}}));
    cli(&node, &["ctl", "reload"]).await;
    node.ctl(&["quarantine", "release"]).await;
    node.drained().await;
    let seen: Vec<_> =
        worker.seen().into_iter().map(|it| (it.header("x-token"), it.body)).collect();
    assert_eq!(seen, [(Some(NEW.to_owned()), "genuine".into())]);
}

/// Starts a worker that keeps the bytes of each request.
pub async fn raw_worker() -> RawWorker {
    RawWorker::start(b"HTTP/1.1 204 x\r\nconnection: close\r\n\r\n", Then::Close).await
}

/// Waits for the worker's request with this index, and asserts that it has each of `names` in that spelling.
pub async fn assert_spelled(worker: &RawWorker, index: usize, names: &[&str]) {
    let request = until("the request", async || worker.requests().get(index).cloned()).await;
    let request = String::from_utf8(request).unwrap();
    for name in names {
        assert!(request.contains(&format!("\r\n{name}: ")), "{name}: {request}");
    }
    assert!(!request.contains("header-names"), "{request}");
}

#[tokio::test]
async fn header_names_are_spelled_as_they_arrived_also_from_the_archive() {
    let handler = raw_worker().await;
    let other = raw_worker().await;
    let url = |worker: &RawWorker| format!("http://{}/in", worker.address);
    let mut node = TestNode::start(json!({"storage": {"roll_ms": 0, "interval_ms": 20}, "sources": {"demo": {
        "keep_header_case": true,
        "verify": {"type": "bearer", "secret": OLD, "token_header": "x-gitlab-token"},
        "sinks": [sink(&url(&handler), json!({})), {"type": "http", "url": url(&other), "secret": OWN}],
    }}}))
    .await;
    let sent = [
        ("X-GITLAB-token", OLD),
        ("X-GitHub-Event", "a"),
        ("Content-Type", "a/b"),
        ("X-Ankusa-Id", "1"),
    ];
    let id = node.ask(&request("POST", "/webhooks/demo", &sent, b"{}")).await.unwrap().id();

    // The token's header is not stored, and the node writes it itself.
    let spelled = ["X-GITLAB-token", "X-GitHub-Event", "Content-Type", "host", "x-ankusa-id"];
    assert_spelled(&handler, 0, &spelled).await;
    assert_spelled(&other, 0, &["x-github-event", "content-type"]).await;

    until("the hook is archived", async || node.hooks().await.is_empty().then_some(())).await;
    let shown = node.ctl(&["--json", "hook", &id]).await.out;
    assert!(shown.contains("x-github-event") && !shown.contains("X-GitHub"), "{shown}");
    node.ctl(&["hook", &id, "--redeliver"]).await;
    assert_spelled(&handler, 1, &spelled).await;

    send(&node, "demo").await;
    assert_spelled(&handler, 2, &["X-Gitlab-Token", "Content-Type"]).await;

    // Turning the key off also applies to stored hooks.
    node.configure(json!({"sources": {"demo": {"keep_header_case": false}}}));
    cli(&node, &["ctl", "reload"]).await;
    node.ctl(&["hook", &id, "--redeliver"]).await;
    assert_spelled(&handler, 3, &["x-gitlab-token", "x-github-event"]).await;
}

#[tokio::test]
async fn by_default_header_names_are_in_lower_case_and_no_spelling_is_stored() {
    let handler = raw_worker().await;
    let node = TestNode::start(json!({"sources": {"demo": {
        "verify": {"type": "bearer", "secret": OLD, "token_header": "x-token"},
        "sinks": [sink(&format!("http://{}/in", handler.address), json!({}))],
    }}}))
    .await;

    let sent = [("X-Token", OLD), ("X-GitHub-Event", "a"), ("x-ankusa-header-names", "X-Token")];
    node.ask(&request("POST", "/webhooks/demo", &sent, b"{}")).await.unwrap();
    assert_spelled(&handler, 0, &["x-token", "x-github-event"]).await;

    assert!(is_on_disk(&node.path(""), "x-github-event"));
    assert!(!is_on_disk(&node.path(""), "X-GitHub-Event"));
}

/// Whether a file below `path` contains `text`. The store's WAL has each recent hook uncompressed.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_on_disk(&entry.path(), text)),
        Err(_) => fs::read(path).is_ok_and(|bytes| String::from_utf8_lossy(&bytes).contains(text)),
    }
}

#[tokio::test]
async fn a_rotation_tries_the_other_secret_only_if_that_can_help() {
    // The body has the handler's statuses for the old and for the new secret.
    let handler = Worker::deciding(|seen| {
        let statuses: [u16; 2] = serde_json::from_slice(&seen.body).unwrap();
        Answer::status(statuses[usize::from(seen.header("x-token").unwrap() == NEW)])
    })
    .await;
    let retry = json!({"retry": {"max_attempts": 2, "base_ms": 1, "max_ms": 1}});
    for (statuses, expected) in [
        ([200, 500], &[OLD][..]),
        ([500, 200], &[OLD, NEW]),
        ([404, 200], &[OLD, NEW]),
        ([302, 200], &[OLD, NEW]),
        ([422, 401], &[OLD, NEW]),
        ([404, 500], &[OLD, NEW, OLD, NEW]),
        ([500, 500], &[OLD, NEW, OLD]),
        ([503, 200], &[OLD, OLD]),
    ] {
        let node = TestNode::start(json!({"sources": {"demo": {
            "verify": {"type": "bearer", "secret": [NEW, OLD], "token_header": "x-token"},
            "sinks": [sink(&handler.url("/in"), retry.clone())],
        }}}))
        .await;
        let body = json!(statuses).to_string();
        node.ask(&request("POST", "/webhooks/demo", &[("x-token", OLD)], body.as_bytes()))
            .await
            .unwrap();
        until("the delivery has ended", async || {
            let dead = node.control("GET", "/v1/dlq").await.unwrap().value();
            (dead["total"] == 1 || node.hooks().await.is_empty()).then_some(())
        })
        .await;

        let seen = handler.seen().into_iter().filter(|seen| seen.body == body);
        let tokens: Vec<_> = seen.map(|seen| seen.header("x-token").unwrap()).collect();
        assert_eq!(tokens, expected, "{statuses:?}");
    }
}

#[tokio::test]
async fn a_handler_that_checks_its_public_url_works_behind_a_proxy_that_removes_a_prefix() {
    let square = json!({"type": "square", "secret": OLD, "url": "https://shop.example/api/in"});
    let spec = from_value(square.clone()).unwrap();
    let handler = Worker::deciding(move |seen| {
        let request = Request {
            method: "POST",
            path: "/in",
            query: None,
            headers: &seen.headers,
            body: &seen.body,
            peer: None,
        };
        let judge = Judge { now_unix_s: 0, max_inflated_bytes: 0 };
        Answer::status(if verdict(&spec, &request, &judge) == Ok(Ok(())) { 200 } else { 403 })
    })
    .await;

    // With these headers, the first request already has the right signature.
    let public =
        json!({"host": "shop.example", "x-forwarded-proto": "https", "x-forwarded-prefix": "/api"});
    for (headers, requests) in [(json!({}), 2), (public, 1)] {
        let before = handler.seen().len();
        let sinks = [sink(&handler.url("/in"), json!({"headers": headers}))];
        let node =
            TestNode::start(json!({"sources": {"demo": {"verify": square, "sinks": sinks}}})).await;
        send(&node, "demo").await;
        node.drained().await;
        assert_eq!(handler.seen().len() - before, requests);
    }
}

#[tokio::test]
async fn a_forced_release_warns_and_signs_only_a_hook_with_the_corrected_token() {
    let handler = Worker::deciding(|seen| {
        Answer::status(if seen.header("x-token").is_some() { 200 } else { 500 })
    })
    .await;
    let mut node = TestNode::start(json!({"sources": {
        "demo": {
            "verify": {"type": "bearer", "secret": OLD, "token_header": "x-token"},
            "on_verify_failure": "quarantine",
            "sinks": [sink(&handler.url("/in"), json!({}))],
        },
        "plain": {"verify": {"type": "bearer", "secret": OLD}, "on_verify_failure": "quarantine", "sinks": [{"type": "log"}]},
    }}))
    .await;
    let quarantined = async |source: &str, token: &str, body: &str| {
        let hook =
            request("POST", &format!("/webhooks/{source}"), &[("x-token", token)], body.as_bytes());
        assert_eq!(node.ask(&hook).await.unwrap().status, 202);
    };
    quarantined("demo", OWN, "forged").await;
    quarantined("demo", NEW, "genuine").await;
    quarantined("plain", NEW, "plain").await;
    node.configure(json!({"sources": {"demo": {"verify": {"secret": NEW}}}}));
    cli(&node, &["ctl", "reload"]).await;

    let listed = node.control("GET", "/v1/quarantine?source_id=plain").await.unwrap().value();
    let plain_id = listed["entries"][0]["id"].as_str().unwrap();
    for (option, value, warns) in [("--id", plain_id, false), ("--source", "demo", true)] {
        let released = node.ctl(&["quarantine", "release", "--force", option, value]).await;
        assert_eq!(
            released.err.contains("as_provider signs a forced hook only if"),
            warns,
            "{released:?}"
        );
    }
    let advice = until("the failure names its cause", async || {
        let items = node.ctl(&["--json", "attention"]).await.out;
        items.contains("500; not signed as the provider").then_some(items)
    })
    .await;
    assert!(advice.contains("a working handler") && !advice.contains("Repair the"), "{advice}");

    until("the genuine hook", async || {
        handler.seen().into_iter().find(|seen| seen.body == "genuine")
    })
    .await;
    for seen in handler.seen() {
        assert_eq!(seen.header("x-token").as_deref(), (seen.body == "genuine").then_some(NEW));
        assert_eq!(seen.header("x-ankusa-verification-flagged").unwrap(), "true");
    }
}

#[tokio::test]
async fn the_archive_has_nothing_to_test_guesses_of_a_token_with() {
    for policy in ["accept_flag", "quarantine"] {
        let handler = Worker::start(Answer::status(200)).await;
        let node = TestNode::start(
            json!({"storage": {"roll_ms": 0, "interval_ms": 20}, "sources": {"demo": {
                "verify": {"type": "bearer", "secret": OLD, "token_header": "x-token"},
                "on_verify_failure": policy,
                "sinks": [sink(&handler.url("/in"), json!({}))],
            }}}),
        )
        .await;
        let sent = [("x-token", NEW), ("x-kept", "1")];
        node.ask(&request("POST", "/webhooks/demo", &sent, b"{}")).await.unwrap();
        node.ctl(&["quarantine", "release", "--force", "--source", "demo"]).await;
        let seen = until("the delivery", async || handler.seen().pop()).await;
        until("the hook is archived", async || node.hooks().await.is_empty().then_some(())).await;

        // The API redacts the value of the evidence, but shows its name.
        let shown = node.ctl(&["--json", "hook", &seen.header("x-ankusa-id").unwrap()]).await.out;
        assert!(shown.contains("x-kept") && !shown.contains("token-evidence"), "{shown}");
    }
}
