//! A change that gives a source other dedupe keys, or another sink as its handler.

use serde_json::{Value, json};

use crate::as_provider::cli;
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

/// Returns an HTTP sink with this path, and further keys in YAML. It gets no hook.
fn sink(path: &str, keys: &str) -> String {
    format!("{{url: 'http://127.0.0.1:9/{path}', allow_unsigned: true, {keys}}}")
}

fn parsed(yaml: &str) -> Value {
    serde_saphyr::from_str(yaml).unwrap()
}

/// Replaces the source `a` in the node's configuration.
fn write_source(node: &mut TestNode, source: &str) {
    node.configure(json!({"sources": {"a": {}}}));
    node.forget_source("a");
    node.configure(json!({"sources": {"a": parsed(source)}}));
}

/// Applies a source `a` that continues no earlier one.
async fn apply_new_source(node: &mut TestNode, source: &str) {
    for source in ["{sinks: [{type: log}]}", source] {
        write_source(node, source);
        let reloaded = cli(node, &["ctl", "reload", "--force"]).await;
        assert_eq!(reloaded.code, Some(0), "{source}: {reloaded:?}");
    }
}

/// Returns the lines of a command's output that describe such a change.
fn change_warnings(output: &str) -> Vec<&str> {
    let is_wanted =
        |line: &&str| line.contains("after this change") || line.contains("idempotency");
    output.lines().filter(is_wanted).collect()
}

/// Asserts that `check-config` and a reload have one warning with the expected text for each change, or none if that is empty.
async fn assert_changes(changes: &[(String, String, &str)]) {
    let mut node = TestNode::start(json!({})).await;
    for (before, after, expected) in changes {
        apply_new_source(&mut node, before).await;

        write_source(&mut node, after);
        for command in [&["check-config"][..], &["ctl", "reload", "--force"]] {
            let told = cli(&node, command).await;
            assert_eq!(told.code, Some(0), "{after}: {told:?}");
            let output = told.out + &told.err;
            let found = change_warnings(&output);
            assert_eq!(found.len(), usize::from(!expected.is_empty()), "{after}: {output}");
            assert!(found.iter().all(|line| line.contains(expected)), "{after}: {output}");
        }
    }
}

fn telegram(sinks: &[&str]) -> String {
    format!("{{provider: telegram, verify: {{secret: s}}, sinks: [{}]}}", sinks.join(", "))
}

#[tokio::test]
async fn a_change_that_keeps_or_names_the_handler_is_applied() {
    let bearer = |keys| {
        format!("{{provider: bearer, verify: {{secret: s}}, sinks: [{}]}}", sink("app", keys))
    };
    let (app, worker) = (&sink("app", "name: app"), &sink("new", "name: worker"));
    let audit = &sink("audit", "name: audit");
    let chosen = &sink("app", "name: app, as_provider: true");

    assert_changes(&[
        (bearer(""), bearer("headers: {authorization: a}"), "no longer has as_provider. "),
        (telegram(&[app]), telegram(&[chosen, worker]), ""),
        (telegram(&[worker]), telegram(&[chosen]), ""),
        (telegram(&[worker]), telegram(&[audit, worker]), ""),
        (telegram(&[worker]), telegram(&[&sink("corrected", "name: worker")]), ""),
        (telegram(&[app]), telegram(&[worker]), ""),
    ])
    .await;
}

#[tokio::test]
async fn a_reload_refuses_to_hand_the_token_or_the_reply_to_another_sink() {
    let (app, worker) = (&sink("app", "name: app"), &sink("new", "name: worker"));
    let (unnamed, audit) = (&sink("app", ""), &sink("audit", "name: audit"));
    let plain = &sink("app", "name: app, as_provider: false");
    let mut node = TestNode::start(json!({"sources": {}})).await;

    for (before, after, key) in [
        (telegram(&[app]), telegram(&[app, worker]), "sinks[1].as_provider"),
        (telegram(&[unnamed]), telegram(&[unnamed, worker]), "sinks[1].as_provider"),
        (telegram(&[worker, audit]), telegram(&[audit]), "sinks[0].as_provider"),
        (telegram(&[app, worker]), telegram(&[plain]), "reply.sink"),
    ] {
        apply_new_source(&mut node, &before).await;

        write_source(&mut node, &after);
        let expected = format!("sources.a.{key}: must be written");
        assert!(cli(&node, &["check-config"]).await.err.contains(&expected), "{after}");
        let refused = cli(&node, &["ctl", "reload", "--force"]).await;
        assert!(refused.code == Some(1) && refused.err.contains(&expected), "{after}: {refused:?}");
    }
}

#[tokio::test]
async fn each_start_withholds_the_token_until_the_file_names_its_sink() {
    let analytics = Worker::start(Answer::status(200)).await;
    let other = |keys| {
        format!("{{name: analytics, url: '{}', allow_unsigned: true, {keys}}}", analytics.url("/"))
    };
    let gitlab =
        |sinks: String| format!("{{provider: gitlab, verify: {{secret: s3}}, sinks: [{sinks}]}}");
    let sent_token = async |node: &TestNode| {
        let hook = request("POST", "/webhooks/a", &[("x-gitlab-token", "s3")], b"{}");
        node.ask(&hook).await.unwrap().id();
        node.drained().await;
        analytics.last().header("x-gitlab-token")
    };

    let mut node = TestNode::new(json!({}));
    write_source(&mut node, &gitlab(format!("{}, {}", sink("app", "name: worker"), other(""))));
    node.boot().await;
    write_source(&mut node, &gitlab(other("")));
    for _ in 0..2 {
        node.stop().await;
        node.boot().await;
        assert_eq!(sent_token(&node).await, None);
        let status = node.ctl(&["status", "--check"]).await;
        assert!(
            status.code != Some(0) && status.out.contains("as_provider: must be written"),
            "{status:?}"
        );
    }

    write_source(&mut node, &gitlab(other("as_provider: true")));
    assert_eq!(cli(&node, &["ctl", "reload"]).await.code, Some(0));
    assert_eq!(sent_token(&node).await.as_deref(), Some("s3"));
}

#[tokio::test]
async fn a_change_of_the_dedupe_keys_is_reported() {
    let stripe = |keys: &str| {
        format!("{{verify: {{type: stripe, secret: s}}, sinks: [{{type: log}}], {keys}}}")
    };
    let changes = [
        ("dedupe: stripe", "provider: stripe", ""),
        ("provider: stripe", "dedupe: stripe", ""),
        ("provider: stripe, dedupe: {json: a.b}", "provider: stripe", "instead of the field a.b"),
        ("dedupe: stripe", "provider: stripe, dedupe_per_endpoint: false", ""),
        ("dedupe: stripe", "dedupe: {json: /id, ttl_seconds: 9d}", ""),
        ("", "provider: stripe", ""),
    ];
    assert_changes(&changes.map(|(before, after, text)| (stripe(before), stripe(after), text)))
        .await;
}

#[tokio::test]
async fn the_first_start_after_a_change_logs_it() {
    let stripe =
        parsed("{verify: {type: stripe, secret: s}, dedupe: stripe, sinks: [{type: log}]}");
    let mut node = TestNode::start(json!({"sources": {"a": stripe}})).await;
    node.stop().await;

    node.configure(json!({"sources": {"a": {"dedupe": "svix"}}}));
    node.boot().await;
    let warning = "sources.a.dedupe: this change";
    until("the warning is logged", async || node.log().contains(warning).then_some(())).await;
    node.stop().await;
    assert!(!cli(&node, &["check-config"]).await.err.contains(warning));
}

#[tokio::test]
async fn a_runtime_source_gets_no_subpaths_under_a_plain_name_and_keeps_its_handler() {
    let node = TestNode::start(json!({"source_store": {"type": "persistent"}})).await;
    let write = async |method: &str, name: &str, sinks: String| {
        let target = format!("/v1/tenants/acme/sources{name}");
        let body = parsed(&format!("{{name: shop, provider: none, sinks: [{sinks}]}}")).to_string();
        Client::once(node.admin_port, method, &target, &[], &body).await
    };
    let (app, worker) = (sink("app", "name: app"), sink("new", "name: worker"));

    assert_eq!(write("POST", "", app.clone()).await.status, 201);
    assert_eq!(node.post("/webhooks/acme.shop/export", b"").await.status, 404);

    let refused = write("PUT", "/shop", format!("{app}, {worker}")).await;
    assert!(
        refused.status == 400 && refused.text().contains("as_provider: must be written"),
        "{refused:?}"
    );
}
