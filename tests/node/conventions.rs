//! The HTTP around a signature: methods, URLs, header bytes, body sizes, success responses, handshakes and challenges.

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

use crate::common::http::{chunked, head};
use crate::common::http2::Http2Client;
use crate::common::node::{merge, sink};
use crate::common::worker::{self, Worker};
use crate::common::{Answer, Client, TestNode, request, until};

const KEY: &str = "key-of-these-tests";

/// An Ed25519 public key.
const PUBLIC_KEY: &str = "03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8";

/// Starts a node whose sources all deliver to the returned worker.
async fn start(mut config: Value) -> (TestNode, Worker) {
    let worker = Worker::start(worker::Answer::status(200)).await;
    for source in config["sources"].as_object_mut().unwrap().values_mut() {
        merge(source, json!({"sinks": [sink(&worker)]}));
    }
    (TestNode::start(config).await, worker)
}

fn preset(name: &str) -> Value {
    json!({"type": name, "secret": KEY})
}

/// Computes the `X-Hub-Signature-256` of GitHub and Meta.
fn hub_signature(body: &[u8]) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(KEY.as_bytes()).unwrap().chain_update(body);
    let hex: String = mac.finalize().into_bytes().iter().map(|b| format!("{b:02x}")).collect();
    format!("sha256={hex}")
}

async fn send(node: &TestNode, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let (method, source) = line.split_once(' ').unwrap();
    Client::once(node.http_port, method, &format!("/webhooks/{source}"), headers, body).await
}

/// Sends only the head of a POST that waits for `100 Continue`, and returns the first response.
async fn announce(
    node: &TestNode,
    source: &str,
    headers: &[(&str, &str)],
    length: usize,
) -> Answer {
    let mut bytes = head("POST", &format!("/webhooks/{source}"), headers);
    bytes.extend(format!("expect: 100-continue\r\ncontent-length: {length}\r\n\r\n").bytes());
    node.client().await.ask(&bytes).await.unwrap()
}

#[tokio::test]
async fn duplicates_and_quarantined_hooks_get_the_success_response_of_their_provider() {
    let held = |verify: Value| json!({"verify": verify, "on_verify_failure": "quarantine"});
    let mut own = held(preset("slack"));
    own["response"] = json!({"status": 202, "body": "ok"});
    let (node, _worker) = start(json!({"sources": {
        "meta": {"verify": preset("meta"), "dedupe": {"header": "x-id"}},
        "linear": held(preset("linear")),
        "slack": held(preset("slack")),
        "twilio": held(json!({"type": "twilio", "secret": KEY, "url": "https://hooks.example/in"})),
        "own": own,
        "trello": {"handshake": {"type": "trello"}},
    }}))
    .await;
    let signature = hub_signature(b"{}");
    let headers = [("x-hub-signature-256", signature.as_str()), ("x-id", "1")];
    let first = send(&node, "POST meta", &headers, "{}").await;
    let again = send(&node, "POST meta", &headers, "{}").await;
    assert_eq!((first.status, again.status), (200, 200));
    let duplicate = json!({"id": first.value()["id"], "status": "accepted", "duplicate": true});
    assert_eq!(again.value(), duplicate);
    assert_eq!(send(&node, "POST trello", &[], "{}").await.status, 200);
    for (source, status, body) in [
        ("linear", 200, r#"{"status":"quarantined","reason":":missing_signature"}"#),
        ("slack", 200, ""),
        ("twilio", 200, "<Response/>"),
        ("own", 202, "ok"),
    ] {
        let answer = send(&node, &format!("POST {source}"), &[], "{}").await;
        assert_eq!((answer.status, answer.text().as_str()), (status, body), "{source}");
        assert_eq!(answer.header("ankusa-durability"), Some("fsync"), "{source}");
    }
}

#[tokio::test]
async fn senders_that_depend_on_a_401_get_it_with_a_challenge_under_any_policy() {
    let lenient = |verify: Value| json!({"verify": verify, "on_verify_failure": "accept_flag"});
    let (node, _worker) = start(json!({"sources": {
        "discord": lenient(json!({"type": "discord", "public_key": PUBLIC_KEY})),
        "basic": lenient(json!({"type": "basic", "secret": "user:password"})),
        "zendesk": lenient(preset("zendesk")),
        "bearer": {"verify": preset("bearer")},
    }}))
    .await;
    for (line, scheme) in [
        ("POST discord", "Signature"),
        ("POST basic", "Basic"),
        ("GET zendesk", "Signature"),
        ("POST bearer", "Bearer"),
    ] {
        let answer = send(&node, line, &[], "").await;
        let challenge = answer.header("www-authenticate").and_then(|it| it.split(' ').next());
        assert_eq!((answer.status, challenge), (401, Some(scheme)), "{line}");
    }
    assert_eq!(node.status().await["next_seq"], 1);
    let token = format!("bEARER {KEY}");
    for (line, value) in [("POST basic", "bASIC dXNlcjpwYXNzd29yZA=="), ("POST bearer", &token)] {
        assert_eq!(send(&node, line, &[("authorization", value)], "").await.status, 201, "{line}");
    }
    assert_eq!(send(&node, "PUT zendesk", &[], "").await.status, 201);
}

#[tokio::test]
async fn a_head_that_cannot_verify_gets_401_instead_of_100_continue() {
    let (node, _worker) = start(json!({"sources": {
        "bearer": {"verify": preset("bearer")},
        "stripe": {"verify": preset("stripe")},
        "slack": {"verify": preset("slack")},
        "held": {"verify": preset("github"), "on_verify_failure": "quarantine"},
    }}))
    .await;
    let token = format!("Bearer {KEY}");
    type Headers<'a> = &'a [(&'a str, &'a str)];
    let table: [(&str, Headers<'_>, usize, u16); 8] = [
        ("bearer", &[("authorization", "Bearer wrong")], 5, 401),
        ("bearer", &[("authorization", &token)], 5, 100),
        ("stripe", &[], 5, 401),
        ("stripe", &[("stripe-signature", "v1=00")], 5, 401),
        // Only the body shows whether an old time is a forgery or a wrong clock.
        ("stripe", &[("stripe-signature", "t=1,v1=00")], 5, 100),
        // A short body may be the unsigned `ssl_check`.
        ("slack", &[], 5, 100),
        ("slack", &[], 5_000, 401),
        ("held", &[], 5, 100),
    ];
    for (source, headers, length, status) in table {
        let answer = announce(&node, source, headers, length).await;
        assert_eq!(answer.status, status, "{source} {headers:?} {length}");
        assert_eq!(answer.header("www-authenticate").is_some(), status == 401);
    }
}

#[tokio::test]
async fn handshakes_of_each_stage_get_their_headers_and_store_nothing() {
    let with = |kind: &str| json!({"verify": preset("github"), "handshake": {"type": kind}});
    let (node, _worker) = start(json!({"sources": {
        "asana": with("asana"),
        "cloudevents": with("cloudevents"),
        "intercom": {"verify": preset("intercom")},
        "slack": {"verify": preset("slack"), "on_verify_failure": "accept_flag"},
        "zoom": {
            "verify": {"type": "hmac", "secret": KEY, "signature_header": "x-zm-signature", "sig_prefix": "sha256="},
            "handshake": {"type": "zoom"},
        },
    }}))
    .await;
    let asana = send(&node, "POST asana", &[("x-hook-secret", "s3")], "").await;
    assert_eq!((asana.status, asana.header("x-hook-secret")), (200, Some("s3")));
    let options = send(&node, "OPTIONS cloudevents", &[("webhook-request-origin", "a")], "").await;
    assert_eq!((options.status, options.header("webhook-allowed-origin")), (200, Some("a")));
    assert_eq!(send(&node, "HEAD intercom", &[], "").await.status, 200);
    let check = send(&node, "POST slack", &[], "ssl_check=1&token=t").await;
    assert_eq!((check.status, check.header("ankusa-durability")), (200, None));
    let body = r#"{"event":"endpoint.url_validation","payload":{"plainToken":"t"}}"#;
    assert_eq!(send(&node, "POST zoom", &[], body).await.status, 401);
    let signature = hub_signature(body.as_bytes());
    let zoom = send(&node, "POST zoom", &[("x-zm-signature", &signature)], body).await;
    assert_eq!(zoom.value()["encryptedToken"], hub_signature(b"t")["sha256=".len()..]);
    assert_eq!(node.status().await["next_seq"], 1);
}

#[tokio::test]
async fn head_gets_the_headers_of_get_in_both_protocols() {
    let route = json!({"id": "all", "path": "/webhooks/dropbox", "methods": ["POST", "GET"]});
    let (node, _worker) = start(json!({
        "routes": {"enabled": true, "seed": [route]},
        "sources": {"dropbox": {"handshake": {"type": "dropbox"}}},
    }))
    .await;
    let mut http2 = Http2Client::tcp(node.http_port).await;
    for target in ["/health", "/ready", "/openapi.json", "/webhooks/dropbox?challenge=a", "/other"]
    {
        let expected = Answer { body: Vec::new(), ..node.get(target).await.sorted() };
        assert_eq!(expected.status == 200, target != "/other");
        let by_http1 = Client::once(node.http_port, "HEAD", target, &[], "").await;
        let by_http2 = http2.ask("HEAD", target, &[], b"").await.unwrap();
        assert_eq!(
            [by_http1.sorted(), by_http2.sorted()],
            [expected.clone(), expected],
            "{target}"
        );
    }
}

#[tokio::test]
async fn a_runtime_source_behind_the_guard_accepts_its_methods_a_trailing_slash_and_any_header_bytes()
 {
    let route =
        json!({"id": "all", "path": "/webhooks/:tenant/:id", "methods": ["POST", "PUT", "GET"]});
    let (node, worker) = start(json!({
        "http": {"routing": "tenant_path", "max_body_bytes": 4},
        "routes": {"enabled": true, "seed": [route]},
        "source_store": {"type": "persistent"},
        "sources": {},
    }))
    .await;
    let spec = json!({"name": "in", "methods": ["put", "GET"], "max_body_bytes": "8B", "sinks": [sink(&worker)]});
    let (port, spec) = (node.admin_port, spec.to_string());
    let created = Client::once(port, "POST", "/v1/tenants/acme/sources", &[], &spec).await.value();
    assert_eq!(
        (&created["methods"], &created["max_body_bytes"]),
        (&json!(["PUT", "GET"]), &json!(8))
    );

    let mut latin1 = head("PUT", "/webhooks/acme/acme.in/?a=1", &[("x-utf8", "G\u{e4}vle")]);
    latin1.extend_from_slice(b"x-latin1: G\xe4vle\r\ncontent-length: 8\r\n\r\n12345678");
    assert_eq!(node.ask(&latin1).await.unwrap().status, 201);
    node.drained().await;
    let seen = worker.last();
    assert!(seen.headers.contains(&("x-latin1".to_owned(), b"G\xe4vle".to_vec())));
    let headers =
        ["x-utf8", "x-ankusa-method", "x-ankusa-query"].map(|name| seen.header(name).unwrap());
    assert_eq!(headers, ["G\u{e4}vle", "PUT", "a=1"]);

    for (line, body, status) in [
        ("GET acme/acme.in", "", 201),
        ("HEAD acme/acme.in", "", 200),
        ("POST acme/acme.in", "", 404),
        ("PUT acme/acme.in//", "", 404),
        ("PUT acme/acme.in", "123456789", 413),
    ] {
        assert_eq!(send(&node, line, &[], body).await.status, status, "{line}");
    }
    assert_eq!(node.status().await["next_seq"], 3);
}

#[tokio::test]
async fn the_largest_github_hook_is_delivered_and_archived_despite_a_smaller_byte_burst() {
    let (node, worker) = start(json!({
        "storage": {"roll_ms": 0, "interval_ms": 20},
        "rate_limits": {"node": {"bytes_rate": 1_000, "bytes_burst": 8_000_000}},
        "sources": {"github": {"verify": preset("github")}},
    }))
    .await;
    let body = vec![b'x'; 25 << 20];
    let signature = hub_signature(&body);
    let hook = request("POST", "/webhooks/github", &[("x-hub-signature-256", &signature)], &body);
    let id = node.ask(&hook).await.unwrap().id();
    until("the hook has left the local store", async || {
        node.hooks().await.is_empty().then_some(())
    })
    .await;
    assert!(worker.last().body == body);
    assert!(node.admin(&format!("/v1/hooks/{id}/body")).await.body == body);
}

#[tokio::test]
async fn the_body_limit_is_that_of_the_source_then_an_explicit_global_one_then_the_preset() {
    let sources = json!({
        "github": {"verify": preset("github")},
        "own": {"verify": preset("github"), "max_body_bytes": 10},
        "open": {},
        "stripe": {"verify": preset("stripe")},
    });
    for (mut config, github, open) in [
        (json!({}), 25 << 20, 60 << 20),
        (json!({"http": {"max_body_bytes": 8_000_000}}), 8_000_000, 8_000_000),
        (json!({"batcher": {"max_queue_bytes": 9_000_000}}), 9_000_000, 9_000_000),
    ] {
        config["sources"] = sources.clone();
        let (node, _worker) = start(config).await;
        for (source, limit) in
            [("github", github), ("own", 10), ("open", open), ("stripe", 8_000_000)]
        {
            assert_eq!(
                announce(&node, source, &[], 1 << 30).await.value()["limit"],
                limit,
                "{source}"
            );
        }
        let streamed = node.ask(&chunked("/webhooks/own", &[], &[&[b'x'; 11]])).await.unwrap();
        assert_eq!((streamed.status, &streamed.value()["limit"]), (413, &json!(10)));
    }
}

#[tokio::test]
async fn rejections_are_logged_and_counted_by_source_and_reason() {
    let (node, _worker) = start(json!({"sources": {
        "shop": {"verify": preset("github"), "max_body_bytes": 4},
        "held": {"verify": preset("github"), "on_verify_failure": "quarantine"},
    }}))
    .await;
    let wrong = [("x-hub-signature-256", "sha256=00")];
    for (line, body) in [
        ("POST shop", "1"),
        ("POST shop", "2"),
        ("POST shop", "12345"),
        ("PUT shop", ""),
        ("POST held", ""),
        ("POST shpo/token", ""),
    ] {
        send(&node, line, &wrong, body).await;
    }
    let log = until("the last line is written", async || {
        Some(node.log()).filter(|log| log.contains("shpo"))
    })
    .await;
    for fields in [
        "hook rejected source=shop reason=no_match status=401 peer=127.0.0.1",
        r#"source=shop reason=payload_too_large status=413 detail="max_body_bytes is 4""#,
        r#"source=shop reason=method_not_allowed status=404 detail="PUT""#,
        "hook failed verification source=held reason=no_match status=202 stored_as=quarantined",
        r#"reason=unknown_source status=404 detail="shpo" "#,
    ] {
        assert!(log.contains(fields), "{fields} is not in {log}");
    }
    let metrics = node.admin("/metrics").await.text();
    let series = r#"ankusa_ingest_rejected_total{instance="default","#;
    let counted: Vec<_> = metrics.lines().filter_map(|line| line.strip_prefix(series)).collect();
    let expected = [
        r#"source_id="shop",reason="method_not_allowed"} 1"#,
        r#"source_id="shop",reason="no_match"} 2"#,
        r#"source_id="shop",reason="payload_too_large"} 1"#,
    ];
    assert_eq!(counted, expected);
}

#[tokio::test]
async fn a_probe_is_quarantined_and_gets_401() {
    let discord = json!({
        "verify": {"type": "discord", "public_key": PUBLIC_KEY}, "handshake": {"type": "discord"},
        "on_verify_failure": "quarantine",
    });
    let mut probed = discord.clone();
    probed["quarantine_status"] = json!(401);
    let (node, _worker) = start(json!({"sources": {"probed": probed, "unchanged": discord}})).await;
    for (source, is_kept, first_status) in [("probed", true, 100), ("unchanged", false, 401)] {
        let answer = send(&node, &format!("POST {source}"), &[], r#"{"type":1}"#).await;
        assert_eq!((answer.status, answer.text().is_empty()), (401, is_kept));
        assert!(answer.header("www-authenticate").is_some());
        assert_eq!(answer.header("ankusa-durability").is_some(), is_kept);
        assert_eq!(announce(&node, source, &[], 5).await.status, first_status);
    }
    node.logged("source=probed reason=missing_signature status=401 stored_as=quarantined").await;
}

#[tokio::test]
async fn a_retry_after_a_401_and_a_release_deliver_a_hook_once() {
    let (mut node, worker) = start(json!({"sources": {"graph": {
        "verify": {"type": "microsoft_graph", "secret": "mistyped"}, "dedupe": {"json": "."},
        "on_verify_failure": "quarantine", "quarantine_status": 401,
    }}}))
    .await;
    assert_eq!(send(&node, "POST graph?validationToken=a+b", &[], "").await.text(), "a b");
    let post = async |node: &TestNode, id: &str| {
        let body = json!({"value": [{"id": id, "clientState": KEY}]}).to_string();
        send(node, "POST graph", &[], &body).await
    };
    for id in ["released first", "released first", "retried first", "retried first"] {
        assert_eq!(post(&node, id).await.status, 401);
    }
    let pen = async |node: &TestNode| node.admin("/v1/quarantine").await.value()["entries"].clone();
    node.stop().await;
    node.configure(json!({"sources": {"graph": {"verify": {"secret": KEY}}}}));
    node.boot().await;
    assert_eq!(post(&node, "retried first").await.status, 201);
    let held = pen(&node).await;
    let newest = held[0]["id"].as_str().unwrap();
    node.ctl(&["quarantine", "release", "--id", newest, "--force"]).await;
    assert_eq!(pen(&node).await, held);
    node.ctl(&["quarantine", "release", "--source", "graph"]).await;
    assert_eq!(post(&node, "released first").await.value()["duplicate"], true);
    node.drained().await;
    assert_eq!((worker.seen().len(), pen(&node).await), (2, json!([])));
}
