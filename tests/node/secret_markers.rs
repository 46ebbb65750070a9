//! Plants a marker in every kind of secret, takes hooks through a node's life, and searches every output for the markers.
//!
//! A new output is a row of [`ALLOWED`], and a new kind of secret a column.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use crate::common::bucket::{Bucket, Conditions};
use crate::common::collector::Collector;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, http, request, until};
use crate::providers::hmac_sha256;

const SOURCE_ID: &str = "9f3c1a7be2d04c58a6b17d20";
const QUERY_TOKEN: &str = "marker-of-the-query";
const PATH_TOKEN: &str = "marker-of-the-path-1";
const HEADER_TOKEN: &str = "marker-of-a-header";
const PROXY: &str = "marker-of-the-proxy";
const BEARER: &str = "marker-of-the-bearer";
const SOURCE_SECRET: &str = "marker-of-a-runtime-source";
const RESPONSE: &str = "marker-of-the-response";

const SUPPORT_TOKEN: &str = "support-token-0123456789";
const GITHUB_SECRET: &str = "the-secret-of-github";

/// The markers, in the order of the columns of [`ALLOWED`].
fn markers() -> [String; 9] {
    let signature = signature();
    [
        SOURCE_ID,
        QUERY_TOKEN,
        PATH_TOKEN,
        HEADER_TOKEN,
        &signature,
        PROXY,
        BEARER,
        SOURCE_SECRET,
        RESPONSE,
    ]
    .map(str::to_owned)
}

/// For each output, whether it must have a marker (`x`), may have it (`?`) or must not (`-`). The columns are the source's id, a
/// token in the query, the path and a header, the signature, the proxy's credential, the verified token, a runtime source's
/// secret, and the handler's response.
const ALLOWED: [(&str, &str); 16] = [
    ("handler", "xxxxxxx--"),
    ("second sink", "---------"),
    ("chat", "---------"),
    ("metrics", "---------"),
    ("spans", "---------"),
    ("log", "---------"),
    ("ctl hook", "--------x"),
    ("ctl export", "--------x"),
    ("ctl export --redact", "---------"),
    ("ctl export --with-credentials", "xxxxxx--x"),
    ("ctl hooks", "---------"),
    ("ctl search", "x-------x"),
    ("ctl status", "x-------x"),
    ("ctl audit", "?--------"),
    ("API without sources:read", "--------x"),
    ("bucket", "??????--?"),
];

fn signature() -> String {
    hex::encode(hmac_sha256(GITHUB_SECRET.as_bytes(), b"{}"))
}

struct Outside {
    handler: Worker,
    handler_status: Arc<AtomicU16>,
    second: Worker,
    chat: Worker,
    collector: Collector,
    bucket: Bucket,
}

impl Outside {
    async fn start() -> Self {
        let handler_status = Arc::new(AtomicU16::new(200));
        let status = Arc::clone(&handler_status);
        let answer = move |_: &_| Answer::status(status.load(Ordering::Relaxed)).body(RESPONSE);
        Self {
            handler: Worker::deciding(answer).await,
            handler_status,
            second: Worker::start(Answer::status(200)).await,
            chat: Worker::start(Answer::status(200)).await,
            collector: Collector::start().await,
            bucket: Bucket::start(Conditions::Enforced).await,
        }
    }

    async fn node(&self) -> TestNode {
        let sinks = json!([{"name": "worker", "url": self.handler.url("/")}, {"name": "second", "url": self.second.url("/"), "allow_unsigned": true}]);
        let scopes = [
            "hooks:read",
            "history:read",
            "payloads:read",
            "dlq:read",
            "quarantine:read",
            "sinks:read",
            "node:read",
            "audit:read",
            "metrics:read",
        ];
        TestNode::start(json!({
            "log": {"level": "debug"},
            "admin": {"tokens": [{"name": "support", "token": SUPPORT_TOKEN, "scopes": scopes}]},
            "health": {"late_after_ms": 1_000, "notify": [{"url": self.chat.url("/")}]},
            "tracing": self.collector.section(),
            "storage": self.bucket.storage(""),
            "backup": {"enabled": true},
            "source_store": {"type": "persistent"},
            "secrets": {"kek": "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="},
            "sources": {
                format!("shop_{SOURCE_ID}"): {"provider": "none", "reply": false, "dedupe": {"header": "x-github-delivery"}, "sinks": sinks},
                "github": {"provider": "github", "verify": {"secret": GITHUB_SECRET}, "sinks": sinks},
                "gitlab": {"provider": "gitlab", "verify": {"secret": BEARER}, "sinks": sinks},
            },
        }))
        .await
    }
}

/// Sends a hook with every secret of a request.
async fn send(node: &TestNode, source: &str, delivery: &str, body: &[u8]) -> http::Answer {
    let target = format!("/webhooks/{source}/{PATH_TOKEN}?token={QUERY_TOKEN}");
    let signature = format!("sha256={}", signature());
    let mut headers = vec![
        ("x-github-delivery", delivery),
        ("x-hub-signature-256", &signature),
        ("x-shop-secret", HEADER_TOKEN),
        ("cf-access-jwt-assertion", PROXY),
        ("x-original-uri", &target),
    ];
    headers.extend((source == "gitlab").then_some(("x-gitlab-token", BEARER)));
    node.ask(&request("POST", &target, &headers, body)).await.unwrap()
}

async fn ctl(node: &TestNode, command: &str) -> String {
    let done = node.ctl(&command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(done.code, Some(0), "{command}: {done:?}");
    done.out + &done.err
}

fn requests_of(worker: &Worker) -> String {
    let mut text = Vec::new();
    for seen in worker.seen() {
        text.extend(seen.target.bytes().chain(seen.body));
        text.extend(seen.headers.into_iter().flat_map(|(_, value)| value));
    }
    String::from_utf8_lossy(&text).into_owned()
}

async fn as_support(node: &TestNode, target: &str) -> http::Answer {
    let bearer = format!("Bearer {SUPPORT_TOKEN}");
    Client::once(node.admin_port, "GET", target, &[("authorization", &bearer)], "").await
}

/// Takes a hook of each source through a success, and another through a failure. Quarantines one more. Returns their ids.
async fn deliver_and_fail(node: &TestNode, outside: &Outside) -> Vec<String> {
    let sources = [format!("shop_{SOURCE_ID}"), "github".to_owned(), "gitlab".to_owned()];
    let mut ids = Vec::new();
    for (status, delivery) in [(200, "1"), (410, "2")] {
        outside.handler_status.store(status, Ordering::Relaxed);
        for source in &sources {
            ids.push(send(node, source, delivery, b"{}").await.id());
        }
        node.drained().await;
    }
    assert_eq!(send(node, "github", "3", b"not signed").await.status, 202);
    let quarantine = as_support(node, "/v1/quarantine").await.value();
    ids.push(quarantine["entries"][0]["id"].as_str().unwrap().to_owned());

    let has_message = async || requests_of(&outside.chat).contains("shop_HIDDEN").then_some(());
    until("the chat has a message", has_message).await;
    ids
}

/// Returns the outputs of `ctl` and the API.
async fn views(node: &TestNode, ids: &[String]) -> BTreeMap<&'static str, String> {
    let mut outputs = BTreeMap::<_, String>::new();
    let mut add = |name, text: String| outputs.entry(name).or_default().push_str(&text);

    for name in [
        "ctl export",
        "ctl export --redact",
        "ctl export --with-credentials",
        "ctl hooks",
        "ctl status",
        "ctl audit",
    ] {
        add(name, ctl(node, &name["ctl ".len()..]).await);
    }
    add("ctl search", ctl(node, "--json search").await);
    for id in ids {
        add(
            "ctl hook",
            ctl(node, &format!("hook {id}")).await
                + &ctl(node, &format!("hook {id} --with-body")).await,
        );
    }

    let lists = ["export", "history", "dlq", "quarantine", "sinks", "node", "audit"]
        .map(|name| format!("/v1/{name}"));
    for target in
        lists.into_iter().chain(ids.iter().map(|id| format!("/v1/hooks/{id}?with_source_id=true")))
    {
        let answer = as_support(node, &target).await;
        assert_eq!(answer.status, 200, "{target}");
        add("API without sources:read", answer.text());
    }
    assert_eq!(as_support(node, "/v1/export?with_credentials=true").await.status, 403);
    add("API without sources:read", as_support(node, "/v1/history?source_id=shop").await.text());
    add("metrics", as_support(node, "/metrics").await.text());
    outputs
}

#[tokio::test]
async fn each_output_has_only_the_secrets_that_its_reader_needs() {
    let outside = Outside::start().await;
    let mut node = outside.node().await;
    let source = json!({"provider": "github", "verify": {"secret": SOURCE_SECRET}, "sinks": [{"type": "log"}]});
    let file = node.file("source.json", &source.to_string());
    ctl(&node, &format!("sources put acme orders {}", file.display())).await;

    let ids = deliver_and_fail(&node, &outside).await;
    let mut outputs = views(&node, &ids).await;

    // The command of a message works with the hidden id.
    outside.handler_status.store(200, Ordering::Relaxed);
    let chat = requests_of(&outside.chat);
    let hidden_id = &chat[chat.find("shop_HIDDEN").unwrap()..][.."shop_HIDDEN".len() + 8];
    ctl(&node, &format!("resend --outcome dead --source {hidden_id} --sink worker --yes")).await;
    until("the resend", async || (outside.handler.seen().len() == 7).then_some(())).await;

    ctl(&node, "archive flush").await;
    ctl(&node, "backup now").await;
    assert_eq!(node.stop().await, Some(0));

    let objects = outside.bucket.contents().objects.values().flatten().copied().collect::<Vec<_>>();
    outputs.extend([
        ("handler", requests_of(&outside.handler)),
        ("second sink", requests_of(&outside.second)),
        ("chat", requests_of(&outside.chat)),
        ("spans", json!(outside.collector.spans()).to_string()),
        ("log", node.log()),
        ("bucket", String::from_utf8_lossy(&objects).into_owned()),
    ]);

    let mut faults = Vec::new();
    for (name, allowed) in ALLOWED {
        let output = &outputs[name];
        assert!(!output.is_empty(), "{name} is empty");
        for (marker, rule) in markers().iter().zip(allowed.chars()) {
            match (output.lines().find(|line| line.contains(marker)), rule) {
                (Some(line), '-') => faults.push(format!("{name} has {marker}: {line:.600}")),
                (None, 'x') => faults.push(format!("{name} lacks {marker}")),
                _ => {}
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}
