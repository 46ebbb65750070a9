//! The warnings about a change that gives a source other dedupe keys, or another sink as its handler.

use serde_json::{Value, json};

use crate::as_provider::cli;
use crate::common::{Client, TestNode, until};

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
        write_source(&mut node, before);
        let reloaded = cli(&node, &["ctl", "reload", "--force"]).await;
        assert_eq!(reloaded.code, Some(0), "{before}: {reloaded:?}");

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

#[tokio::test]
async fn a_change_that_moves_the_handlers_role_is_reported() {
    let telegram = |sinks: &[&str]| {
        format!("{{provider: telegram, verify: {{secret: s}}, sinks: [{}]}}", sinks.join(", "))
    };
    let bearer = |keys| {
        format!("{{provider: bearer, verify: {{secret: s}}, sinks: [{}]}}", sink("app", keys))
    };
    let (app, worker) = (&sink("app", "name: app"), &sink("new", "name: worker"));
    let (unnamed, audit) = (&sink("app", ""), &sink("audit", "name: audit"));
    let chosen = &sink("app", "name: app, as_provider: true");
    let plain = &sink("app", "name: app, as_provider: false");
    let moved =
        "sources.a.sinks[0]: after this change, this sink no longer has as_provider, and sinks[1]";

    assert_changes(&[
        (telegram(&[app]), telegram(&[app, worker]), moved),
        (telegram(&[unnamed]), telegram(&[unnamed, worker]), moved),
        (telegram(&[&sink("app", "name: worker")]), telegram(&[app, worker]), moved),
        (telegram(&[worker, audit]), telegram(&[audit]), "write as_provider: false"),
        (telegram(&[plain]), telegram(&[plain, worker]), "reply.sink"),
        (bearer(""), bearer("headers: {authorization: a}"), "no longer has as_provider. "),
        (telegram(&[app]), telegram(&[chosen, worker]), ""),
        (telegram(&[worker]), telegram(&[audit, worker]), ""),
        (telegram(&[worker]), telegram(&[&sink("corrected", "name: worker")]), ""),
        (telegram(&[app]), telegram(&[worker]), ""),
    ])
    .await;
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
async fn a_runtime_source_gets_the_warnings_when_it_is_written() {
    let node = TestNode::start(json!({"source_store": {"type": "persistent"}})).await;
    let warnings = async |method: &str, name: &str, keys: String| {
        let target = format!("/v1/tenants/acme/sources{name}");
        let body = parsed(&format!("{{name: shop, provider: none, {keys}}}")).to_string();
        let answer = Client::once(node.admin_port, method, &target, &[], &body).await;
        assert!(answer.status < 300, "{answer:?}");
        answer.value()["warnings"].to_string()
    };
    let (app, worker) = (sink("app", "name: app"), sink("new", "name: worker"));

    let created = warnings("POST", "", format!("sinks: [{app}]")).await;
    assert!(created.contains("\"subpaths: the source verifies nothing"), "{created}");

    let replaced =
        warnings("PUT", "/shop", format!("subpaths: false, sinks: [{app}, {worker}]")).await;
    assert!(replaced.contains("\"sinks[0]: after this change"), "{replaced}");
    assert!(!replaced.contains("subpaths:"), "{replaced}");
}
