//! `ankusa ctl export | ankusa send --to URL`, and `ankusa send` with a saved hook.

use std::io::{Seek, Write};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use ankusa_actors::model::verify::{Judge, Request, VerifyType};
use ankusa_node::config::{Config, Environment};
use aws_lc_rs::signature::KeyPair;
use serde_json::{Map, Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket};

use super::{cli, raw_worker, send};
use crate::common::node::{Told, merge, run};
use crate::common::worker::{Answer, Seen, Worker, nobody, read_request};
use crate::common::{TestNode, in_time, request, until};
use crate::providers::{Hook, Providers, ed25519, hex, hmac_sha256, now_ms};

/// Both are valid as text, as hex and as base64.
const PRODUCTION: &str = "aaaaaaaabbbbbbbbccccccccdddddddd";
const DEVELOPMENT: &str = "11111111222222223333333344444444";

/// Returns the command of a developer who has no configuration.
fn send_to(url: &str, secret: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ankusa"));
    command.env_clear().env("ANKUSA_PROVIDER_SECRET", secret).args(["send", "--to", url]);
    command
}

async fn piped(input: &str, mut command: Command) -> Told {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();
    command.stdin(file);
    run(command).await
}

async fn export(node: &TestNode, options: &[&str]) -> String {
    let exported = node.ctl(&[&["export"], options].concat()).await;
    assert_eq!(exported.code, Some(0), "{exported:?}");
    exported.out
}

fn lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn github_signature(secret: &str, body: &[u8]) -> String {
    format!("sha256={}", hex(hmac_sha256(secret.as_bytes(), body)))
}

/// Starts a node with the source `github`, which keeps its hooks in the archive.
async fn github_node(more: Value) -> TestNode {
    let mut source =
        json!({"provider": "github", "verify": {"secret": PRODUCTION}, "sinks": [{"type": "log"}]});
    merge(&mut source, more);
    TestNode::start(json!({"sources": {"github": source}})).await
}

async fn push(node: &TestNode, body: &str, secret: &str) -> String {
    let signature = github_signature(secret, body.as_bytes());
    let headers = [
        ("X-Hub-Signature-256", &*signature),
        ("X-GitHub-Event", "push"),
        ("X-GitHub-Delivery", body),
    ];
    let hook = request("POST", "/webhooks/github", &headers, body.as_bytes());
    node.ask(&hook).await.unwrap().id()
}

/// Returns the body of each request, and whether it has the developer's signature.
fn received(handler: &Worker) -> Value {
    let facts = |seen: Seen| {
        let expected = github_signature(DEVELOPMENT, &seen.body);
        json!([
            String::from_utf8_lossy(&seen.body),
            seen.header("x-hub-signature-256") == Some(expected)
        ])
    };
    handler.seen().into_iter().map(facts).collect()
}

/// Returns the source of `init` for each provider that has a secret, with a sink to `url`.
fn provider_sources(secret: &str, url: &str) -> Map<String, Value> {
    let mut blocks = include_str!("../../../src/sources/provider_block/providers.yml").to_owned();
    while let Some((before, rest)) = blocks.split_once("${") {
        let (variable, after) = rest.split_once('}').unwrap();
        let user = if variable.ends_with("_LOGIN") { "user:" } else { "" };
        blocks = format!("{before}{user}{secret}{after}");
    }

    let mut sources: Map<String, Value> = serde_saphyr::from_str(&blocks).unwrap();
    sources.retain(|_, source| !source["verify"]["secret"].is_null());
    for (id, source) in &mut sources {
        let sink = json!({"url": url, "as_provider": true, "keep_host": false});
        merge(source, json!({"provider": id, "sinks": [sink]}));
    }
    sources
}

/// Returns whether the source `id` with `secret` accepts the request at `url`.
fn is_verified(seen: &Seen, id: &str, secret: &str, url: &str) -> bool {
    let mut source = provider_sources(secret, "https://worker.example/").remove(id).unwrap();
    if let Some(signed) = source.pointer_mut("/verify/url") {
        *signed = json!(url);
    }
    let file = json!({"sources": {id: source}}).to_string();
    let config = Config::parse(&file, "the test", &Environment::default()).unwrap();

    let (path, query) = seen.target.split_once('?').unwrap_or((&seen.target, ""));
    let request = Request {
        method: &seen.method,
        path,
        query: Some(query).filter(|query| !query.is_empty()),
        headers: &seen.headers,
        body: &seen.body,
        peer: None,
    };
    let judge = Judge { now_unix_s: (now_ms() / 1_000).cast_signed(), max_inflated_bytes: 1 << 20 };
    config.sources[id].protocol().unwrap().verifier.check(&request, &judge).is_ok()
}

/// Returns the request as text, with only the length of the values that depend on the secret or the time.
fn comparable(mut seen: Seen) -> String {
    let words = ["signature", "hmac", "token", "authorization", "timestamp", "trello"];
    for (name, value) in &mut seen.headers {
        if words.iter().any(|word| name.contains(word)) {
            value.fill(b'x');
        }
    }
    seen.headers.sort();

    let header = |(name, value): &(String, Vec<u8>)| format!("{name}: {}", value.escape_ascii());
    let headers: Vec<_> = seen.headers.iter().map(header).collect();
    let target = seen.target.replace(DEVELOPMENT, PRODUCTION);
    format!("{} {target} {headers:?} {:?}", seen.method, seen.body)
}

#[tokio::test]
async fn for_every_provider_the_piped_request_equals_that_of_a_sink() {
    let handler = Worker::start(Answer::status(200)).await;
    let url = handler.url("/in");
    let sources = provider_sources(PRODUCTION, &url);
    let node = TestNode::start(json!({"sources": sources})).await;
    for id in sources.keys() {
        send(&node, id).await;
    }
    let has_all = |seen: &Vec<Seen>| seen.len() == sources.len();
    let of_sinks = until("every delivery", async || Some(handler.seen()).filter(has_all)).await;

    let complete = lines(&export(&node, &[]).await);
    let redacted = lines(&export(&node, &["--redact"]).await);
    assert!(sources.len() > 50 && complete.len() == sources.len());
    for (complete, redacted) in complete.iter().zip(&redacted) {
        let id = complete["source_id"].as_str().unwrap();
        let of_source = |seen: &&Seen| seen.header("x-ankusa-source").unwrap() == id;
        let of_sink = of_sinks.iter().find(of_source).unwrap();
        let kind =
            serde_json::from_value(complete["as_provider"]["scheme"]["verify"]["type"].clone());
        let kind: VerifyType = kind.unwrap();
        assert!(!redacted.to_string().contains(PRODUCTION), "{redacted}");

        let user = if kind == VerifyType::Basic { "user:" } else { "" };
        let pipe = async |line: &Value| {
            let sent =
                piped(&line.to_string(), send_to(&url, &format!("{user}{DEVELOPMENT}"))).await;
            assert_eq!(sent.code, Some(0), "{id}: {sent:?}");
            handler.last()
        };
        let seen = pipe(complete).await;
        assert_eq!(comparable(seen.clone()), comparable(of_sink.clone()), "{id}");

        // A proof in the body is production's, because no sender of a hook changes the body.
        if matches!(kind, VerifyType::Mailgun | VerifyType::MicrosoftGraph) {
            assert!(is_verified(&seen, id, PRODUCTION, &url), "{id}");
            continue;
        }
        assert!(is_verified(&seen, id, DEVELOPMENT, &url), "{id}: {seen:?}");
        assert_eq!(comparable(pipe(redacted).await), comparable(seen), "{id}");

        let mut edited = redacted.clone();
        edited["body"] = json!(edited["body"].as_str().unwrap().replacen('{', r#"{"a":1,"#, 1));
        assert!(is_verified(&pipe(&edited).await, id, DEVELOPMENT, &url), "{id}: {edited}");
    }
}

#[tokio::test]
async fn the_method_the_subpath_the_query_the_spelling_and_a_binary_body_arrive() {
    let handler = raw_worker().await;
    let url = format!("http://{}/in?own=1", handler.address);
    let node = github_node(json!({
        "methods": ["PUT"],
        "forward_headers": ["x-github-event", "x-twice"],
        "sinks": [{"url": url, "keep_host": false}],
    }))
    .await;
    let body = b"\x00\xff";
    let signature = github_signature(PRODUCTION, body);
    let headers = [
        ("X-Hub-Signature-256", &*signature),
        ("X-GitHub-Event", "push"),
        ("X-Twice", "é"),
        ("X-Twice", "b"),
        ("X-Omitted", "c"),
    ];
    let hook = request("PUT", "/webhooks/github/a/b?c=%2F", &headers, body);
    let id = node.ask(&hook).await.unwrap().id();
    let of_sink = until("the delivery", async || handler.requests().pop()).await;

    for recorded in [export(&node, &[]).await, node.ctl(&["hook", &id, "--with-body"]).await.out] {
        let sent = piped(&recorded, send_to(&url, PRODUCTION)).await;
        assert!(sent.out.contains(&format!(" {id} push delivered 204 in ")), "{sent:?}");
        let request = handler.requests().pop().unwrap();
        assert_eq!(request.escape_ascii().to_string(), of_sink.escape_ascii().to_string());
    }

    // The routes have the member only on request.
    for target in ["/v1/export".to_owned(), format!("/v1/hooks/{id}")] {
        assert!(!node.admin(&target).await.value().to_string().contains("as_provider"));
    }
}

#[tokio::test]
async fn hooks_go_oldest_first_and_once_and_only_verified_ones_are_signed() {
    let node = github_node(json!({"on_verify_failure": "accept_flag"})).await;
    for (body, secret) in [("first", PRODUCTION), ("forged", "another"), ("last", PRODUCTION)] {
        push(&node, body, secret).await;
    }
    let recorded = export(&node, &[]).await;
    let of_older_node = recorded.replace(r#""as_provider":"#, r#""unknown":"#);

    for (input, options) in [(&recorded, &[][..]), (&of_older_node, &["--provider", "GitHub"])] {
        let handler = Worker::deciding(|seen| {
            if seen.body == "first" {
                Answer::status(500).body("KeyError")
            } else {
                Answer::status(200)
            }
        })
        .await;
        let mut command = send_to(&handler.url("/in"), DEVELOPMENT);
        command.args(options);
        let sent = piped(input, command).await;

        assert_eq!(received(&handler), json!([["first", true], ["forged", false], ["last", true]]));
        assert_eq!(sent.code, Some(1));
        assert!(sent.err.contains("KeyError") && sent.err.contains("1 of 3 hooks"), "{sent:?}");
    }
}

#[tokio::test]
async fn a_file_that_cannot_be_sent_completely_sends_nothing() {
    let node = github_node(json!({})).await;
    push(&node, "a", PRODUCTION).await;
    let line = export(&node, &[]).await;
    let handler = Worker::start(Answer::status(200)).await;
    let url = handler.url("/in");
    let down = nobody();

    for (input, command, error) in [
        (String::new(), send_to(&url, DEVELOPMENT), "the input has no hook"),
        (format!("{line}{}", &line[..50]), send_to(&url, DEVELOPMENT), "line 2: the input ends"),
        (line.clone(), send_to(&url, ""), "line 1: signing needs the secret"),
        (line.replace("as_provider", "unknown"), send_to(&url, DEVELOPMENT), "with --provider"),
        (line.clone(), send_to(&format!("http://{}/", down.address), DEVELOPMENT), "cannot send"),
    ] {
        let sent = piped(&input, command).await;
        assert!(sent.code == Some(1) && sent.err.contains(error), "{error}: {sent:?}");
    }
    assert_eq!(handler.seen(), []);
}

/// A `send --to` whose input and output stay open.
struct FollowingSend {
    child: Child,
    errors: PathBuf,
}

impl FollowingSend {
    fn start(node: &TestNode, url: &str) -> Self {
        let errors = node.path("errors");
        let mut command = send_to(url, DEVELOPMENT);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(std::fs::File::create(&errors).unwrap());
        Self { child: command.spawn().unwrap(), errors }
    }

    /// Writes the node's newest hook, as `export --follow` does.
    async fn write_hook(&mut self, node: &TestNode) {
        let mut line = lines(&export(node, &[]).await).remove(0);
        line["follow"] = json!(true);
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    async fn until_waiting(&self) {
        let errors = || std::fs::read_to_string(&self.errors).unwrap();
        until("the note", async || errors().contains("is waiting for the handler").then_some(()))
            .await;
    }

    async fn exit_code(&mut self) -> Option<i32> {
        until("the exit", async || self.child.try_wait().unwrap()).await.code()
    }
}

impl Drop for FollowingSend {
    fn drop(&mut self) {
        let _ = self.child.kill();
    }
}

#[tokio::test]
async fn a_followed_hook_is_sent_before_the_input_ends_and_waits_for_the_handler() {
    let node = github_node(json!({})).await;
    push(&node, "a", PRODUCTION).await;

    // The port is reserved, but refuses connections.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let mut send =
        FollowingSend::start(&node, &format!("http://{}/", socket.local_addr().unwrap()));
    send.write_hook(&node).await;
    send.until_waiting().await;

    let handler = Worker::listen(socket.listen(1).unwrap(), Answer::status(200));
    until("the hook", async || handler.seen().pop()).await;
    send.child.stdin = None;
    assert_eq!((send.exit_code().await, received(&handler)), (Some(0), json!([["a", true]])));
}

#[tokio::test]
async fn a_followed_hook_waits_behind_a_forwarded_port_but_is_never_repeated() {
    let node = github_node(json!({})).await;
    push(&node, "first", PRODUCTION).await;
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let accept = async || in_time("a connection", port.accept()).await.unwrap().0;
    let mut send = FollowingSend::start(&node, &format!("http://{}/", port.local_addr().unwrap()));

    // While the handler is down, the port closes each connection.
    send.write_hook(&node).await;
    drop(accept().await);
    send.until_waiting().await;

    // The handler crashes after it has read the hook.
    assert!(read_request(&mut accept().await).await.ends_with(b"first"));

    push(&node, "second", PRODUCTION).await;
    send.write_hook(&node).await;
    let mut connection = accept().await;
    assert!(read_request(&mut connection).await.ends_with(b"second"));
    connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    send.child.stdin = None;
    assert_eq!(send.exit_code().await, Some(1));
}

#[tokio::test]
async fn the_command_ends_with_its_output_whatever_it_waits_for() {
    let node = github_node(json!({})).await;
    push(&node, "a", PRODUCTION).await;
    let (down, stalled) = (nobody(), Worker::start(Answer::never()).await);
    let down = format!("http://{}/", down.address);
    let ends_with_output = async |mut send: FollowingSend| {
        send.child.stdout = None;
        assert_eq!(send.exit_code().await, Some(1));
    };

    ends_with_output(FollowingSend::start(&node, &down)).await;

    let mut send = FollowingSend::start(&node, &down);
    send.write_hook(&node).await;
    send.until_waiting().await;
    ends_with_output(send).await;

    let mut send = FollowingSend::start(&node, &stalled.url("/"));
    send.write_hook(&node).await;
    until("the request", async || stalled.seen().pop()).await;
    ends_with_output(send).await;
}

#[tokio::test]
async fn a_line_without_a_verification_is_unsigned_and_one_note_names_the_remedy() {
    let handler = Worker::start(Answer::status(200)).await;
    let remedy = r#""verification": {"status": "ok"}"#;
    let unverified = r#"{"headers": [], "body": "a"}"#;
    let mut command = send_to(&handler.url("/in"), DEVELOPMENT);
    command.args(["--provider", "github"]);

    let input = format!(r#"{unverified} {unverified} {{"headers": [], "body": "b", {remedy}}}"#);
    let sent = piped(&input, command).await;
    assert_eq!((sent.code, sent.err.matches(remedy).count()), (Some(0), 1), "{sent:?}");
    assert_eq!(received(&handler), json!([["a", false], ["a", false], ["b", true]]));
}

#[tokio::test]
async fn every_provider_with_a_secret_gets_a_first_hook_and_an_error_names_the_remedy() {
    let handler = Worker::start(Answer::status(200)).await;
    let url = handler.url("/in");
    let first_hook = |provider: &str, secret: &str, options: &[&str]| {
        let mut command = send_to(&url, secret);
        command.args(["--provider", provider]).args(options).stdin(Stdio::null());
        command
    };

    for (id, source) in provider_sources(DEVELOPMENT, &url) {
        let secret = &source["verify"]["secret"];
        let secret = secret.as_str().unwrap_or(DEVELOPMENT);
        for options in [&[][..], &["--type", "a.b"]] {
            let sent = run(first_hook(&id, secret, options)).await;
            assert_eq!(sent.code, Some(0), "{id}: {sent:?}");
            assert!(is_verified(&handler.last(), &id, DEVELOPMENT, &url), "{id}");
        }
    }

    for (provider, code, text) in [
        ("dropbox", 0, "--type is ignored"),
        ("okta", 2, "must be user:password; set ANKUSA_PROVIDER_SECRET"),
        ("paypal", 1, "pipe a real hook from `ankusa ctl export`"),
    ] {
        let sent = run(first_hook(provider, DEVELOPMENT, &["--type", "a.b"])).await;
        assert!(sent.code == Some(code) && sent.err.contains(text), "{sent:?}");
    }

    // A failed export leaves an empty pipe.
    let mut command = first_hook("twilio", DEVELOPMENT, &[]);
    command.stdin(std::io::pipe().unwrap().0);
    let sent = run(command).await;
    assert!(sent.code == Some(1) && sent.err.contains("the input has no hook"), "{sent:?}");
}

#[tokio::test]
async fn an_empty_export_is_no_test_hook_however_it_is_given() {
    let handler = Worker::start(Answer::status(200)).await;
    let node = github_node(json!({})).await;
    let (file, url) = (node.path("hooks.jsonl"), handler.url("/in"));
    let file = file.to_str().unwrap();

    for text in ["", "\r\n", "\u{feff}", "[]\n", "null\n"] {
        node.file("hooks.jsonl", text);
        let mut results = Vec::new();
        for body in [file, "-", ""] {
            let mut command = send_to(&url, DEVELOPMENT);
            command.args(["--provider", "github", "--body", body]);
            results.push(piped(text, command).await);
        }
        results.push(cli(&node, &["send", "github", "--body", file]).await);
        results.push(
            cli(&node, &["send", "github", "--to", &url, "--type", "push", "--body", file]).await,
        );
        for sent in results {
            assert!(
                sent.code == Some(1) && sent.err.contains("the input has no hook"),
                "{text:?}: {sent:?}"
            );
        }

        let tried = cli(&node, &["check-config", "--source", "github", "--hook", file]).await;
        assert!(tried.code != Some(0) && tried.err.contains("the input has no hook"), "{tried:?}");
    }
    assert_eq!(handler.seen(), []);
}

#[tokio::test]
async fn a_rejection_is_not_blamed_on_a_signature_that_the_source_never_has() {
    let handler = Worker::start(Answer::status(400).body("the body is not JSON")).await;
    let sink = json!({"url": handler.url("/in")});
    let node = TestNode::start(
        json!({"sources": {"demo": {"provider": "none", "reply": false, "sinks": [sink]}}}),
    )
    .await;
    node.post("/webhooks/demo", b"{").await;

    let status = until("the status quotes the handler", async || {
        Some(node.ctl(&["status"]).await.out)
            .filter(|status| status.contains("the body is not JSON"))
    })
    .await;
    assert!(!status.contains("signed") && !status.contains("`verify`"), "{status}");

    let sent = piped(&export(&node, &[]).await, send_to(&handler.url("/in"), DEVELOPMENT)).await;
    assert!(sent.out.contains("400") && !sent.out.contains("signed"), "{sent:?}");
}

#[tokio::test]
async fn a_redacted_export_has_no_credential() {
    let open = json!({"provider": "none", "subpaths": true, "sinks": [{"type": "log"}]});
    let mut node = github_node(json!({})).await;
    node.configure(json!({"sources": {"shop_SECRET": open}}));
    cli(&node, &["ctl", "reload"]).await;

    let target = "/webhooks/shop_SECRET/a/0123456789SECRET?token=SECRET&shop=1";
    let headers = [("x-original-uri", target), ("x-shop-token", "SECRET"), ("x-shop", "kept")];
    let hook = request("POST", target, &headers, target.as_bytes());
    assert_eq!(node.ask(&hook).await.unwrap().status, 201);
    let signature = github_signature(PRODUCTION, b"b");
    let sha1 = format!("sha1=SECRET{}", "0".repeat(34));
    let headers = [("x-hub-signature-256", &*signature), ("x-hub-signature", &sha1)];
    node.ask(&request("POST", "/webhooks/github", &headers, b"b")).await.unwrap();

    let redacted = export(&node, &["--redact"]).await;
    assert!(!redacted.contains("SECRET") && !redacted.contains(&signature), "{redacted}");

    let handler = Worker::start(Answer::status(200)).await;
    assert_eq!(piped(&redacted, send_to(&handler.url("/in"), DEVELOPMENT)).await.code, Some(0));
    let quoted = "/webhooks/redacted/a/redacted?token=redacted&shop=1";
    assert_eq!(received(&handler), json!([[quoted, false], ["b", true]]));
    let first = &handler.seen()[0];
    assert_eq!(first.target, "/in/a/*?token=redacted&shop=1");
    assert_eq!(
        ["x-shop", "x-shop-token"].map(|name| first.header(name)),
        [Some("kept".into()), None]
    );
}

#[tokio::test]
async fn a_redacted_body_lacks_the_providers_tokens_and_is_signed_again() {
    let source =
        json!({"provider": "slack", "verify": {"secret": PRODUCTION}, "sinks": [{"type": "log"}]});
    let node = TestNode::start(json!({"sources": {"slack": source}})).await;
    let body = r#"{"token": "SECRET", "response_url": "https:\/\/a.example\/SECRET"}"#;
    cli(&node, &["send", "slack", "--body", body]).await;

    let handler = Worker::start(Answer::status(200)).await;
    let url = handler.url("/in");
    piped(&export(&node, &["--redact"]).await, send_to(&url, DEVELOPMENT)).await;
    assert_eq!(handler.last().body, r#"{"token": "redacted", "response_url": "redacted"}"#);
    assert!(is_verified(&handler.last(), "slack", DEVELOPMENT, &url));
}

#[tokio::test]
async fn a_signature_that_only_the_provider_can_create_stays_and_needs_no_secret() {
    let verify = json!({"type": "discord", "public_key": hex(ed25519(2).public_key())});
    let sources = json!({"discord": {"verify": verify, "sinks": [{"type": "log"}]}});
    let node = TestNode::start(json!({"sources": sources})).await;
    let Hook { target, headers, body } = Providers::new().hook("discord", "a", now_ms());
    let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
    node.ask(&request("POST", &target, &headers, &body)).await.unwrap();

    let redacted = node.ctl(&["export", "--redact"]).await;
    assert!(redacted.err.contains("discord keep their signature"), "{redacted:?}");

    let handler = Worker::start(Answer::status(200)).await;
    assert_eq!(piped(&redacted.out, send_to(&handler.url("/in"), "")).await.code, Some(0));
    for (name, value) in headers {
        assert_eq!(handler.last().header(&name.to_lowercase()).as_deref(), Some(value));
    }

    // The signature covers an interaction's token, which must go nevertheless.
    let (time, body) = ((now_ms() / 1_000).to_string(), r#"{"type":2,"id":"b","token":"SECRET"}"#);
    let signature = hex(ed25519(2).sign(format!("{time}{body}").as_bytes()));
    let headers = [("x-signature-ed25519", &*signature), ("x-signature-timestamp", &*time)];
    node.ask(&request("POST", &target, &headers, body.as_bytes())).await.unwrap();
    let redacted = node.ctl(&["export", "--redact"]).await;
    assert!(redacted.err.contains("may no longer match"), "{redacted:?}");
    assert!(!redacted.out.contains("SECRET"), "{redacted:?}");
}

#[tokio::test]
async fn a_test_hook_is_signed_with_the_secret_of_the_file_or_of_the_variable() {
    let handler = Worker::start(Answer::status(200)).await;
    let source = json!({"provider": "github", "verify": {"secret": [DEVELOPMENT, PRODUCTION]}, "sinks": [{"type": "log"}]});
    let stopped = TestNode::new(json!({"sources": {"shop": source}}));
    let file = stopped.config_file();
    let of_file = ["shop", "--config", file.to_str().unwrap()];

    for (secret, options, is_accepted) in [
        ("", &of_file[..], true),
        ("another", &of_file, false),
        (DEVELOPMENT, &["--provider", "github"], true),
    ] {
        let mut command = send_to(&handler.url("/in"), secret);
        command.args(options).args([
            "--type",
            "push",
            "--body",
            "{ }",
            "--header",
            "Host: a.example",
        ]);
        let sent = run(command).await;
        assert_eq!(sent.code, Some(0), "{sent:?}");

        assert_eq!(
            received(&handler).as_array().unwrap().last(),
            Some(&json!(["{ }", is_accepted]))
        );
        let headers = ["x-github-event", "host"].map(|name| handler.last().header(name).unwrap());
        assert_eq!(headers, ["push", "a.example"]);
    }
}

#[tokio::test]
async fn a_saved_hook_keeps_its_body_and_type_and_a_repeat_reports_no_delivery() {
    let production = github_node(json!({})).await;
    let id = push(&production, "saved", PRODUCTION).await;
    let handler = Worker::start(Answer::status(200)).await;
    let source = json!({"verify": {"secret": DEVELOPMENT}, "sinks": [{"url": handler.url("/in")}]});
    let laptop = github_node(source).await;

    let file = laptop.path("hook.json");
    let send_saved = async |options: &[&str]| {
        cli(&laptop, &[&["send", "github", "--body", file.to_str().unwrap()], options].concat())
            .await
    };
    std::fs::write(&file, production.ctl(&["hook", &id]).await.out).unwrap();
    assert!(send_saved(&[]).await.err.contains("--with-body"));
    std::fs::write(&file, production.ctl(&["hook", &id, "--with-body"]).await.out).unwrap();
    assert_eq!(send_saved(&[]).await.code, Some(0));

    let repeated = send_saved(&[]).await;
    assert_eq!(repeated.code, Some(0));
    assert!(repeated.err.contains("nothing was delivered"), "{repeated:?}");
    assert!(!repeated.err.contains("accepted the hook"), "{repeated:?}");

    send_saved(&["--key", "new"]).await;
    until("both hooks", async || (handler.seen().len() == 2).then_some(())).await;
    assert_eq!(received(&handler), json!([["saved", true], ["saved", true]]));
    assert_eq!(handler.last().header("x-github-event").unwrap(), "push");
}
