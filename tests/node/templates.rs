//! A sink's `transform` on a running node.

use std::io::Write;

use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::sink_spec::HttpSinkSpec;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, from_value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, request, until};

const SECRET: &str = "a-signing-secret-of-enough-length-0123456789";

async fn dead(node: &TestNode, filter: &[&str]) -> Vec<Value> {
    let listed = node.ctl(&[&["--json", "dlq", "list"], filter].concat()).await.value();
    listed["entries"].as_array().unwrap().clone()
}

#[tokio::test]
async fn a_failed_template_is_a_dead_letter_that_a_replay_delivers_after_a_reload() {
    let (chat, rejecting) =
        (Worker::start(Answer::status(200)).await, Worker::start(Answer::status(400)).await);
    let config = |body: &str| {
        let mut templated = sink(&chat);
        templated["secret"] = json!(SECRET);
        templated["transform"] = json!({"body": body, "headers": {"x-title": "{{ json.title }}"}});
        let sinks = [templated, sink(&rejecting)];
        json!({"sources": {"demo": {"event_type": {"header": "x-kind"}, "sinks": sinks}}})
    };
    let mut node = TestNode::start(config("{\"text\":\n\"{{ json.titel }}\"}")).await;
    let mut body = GzEncoder::new(Vec::new(), Compression::fast());
    body.write_all(br#"{"title": "a \"b\"\nc"}"#).unwrap();
    let headers = [("x-kind", "push"), ("content-encoding", "gzip")];
    let hook = request("POST", "/webhooks/demo", &headers, &body.finish().unwrap());
    let id = node.ask(&hook).await.unwrap().id();

    until("both deliveries are dead", async || (dead(&node, &[]).await.len() == 2).then_some(()))
        .await;
    let failed = dead(&node, &["--reason", "transform", "--source", "demo"]).await;
    assert_eq!(failed.len(), 1);
    assert_eq!(failed[0]["reason"], "transform: body: line 2: undefined value: json.titel");
    assert_eq!(failed[0]["reason_class"], "transform");
    assert_eq!(dead(&node, &["--reason", "sink"]).await.len(), 1);
    assert!(dead(&node, &["--reason", "transform", "--until", "2020-01-01"]).await.is_empty());

    let printed = node.ctl(&["hook", &id, "--with-body"]).await.value().to_string();
    let mut check = node.command();
    check.args(["check-config", "--json", "--config"]).arg(node.config_file());
    check.arg("--hook").arg(node.file("hook.json", &printed));
    let tried: Value = serde_json::from_str(&run(check).await.out).unwrap();
    assert_eq!(tried["sinks"][0]["error"], failed[0]["reason"]);

    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    check.arg("--hook").arg(node.file("edited.json", &printed.replace("tenant_id", "tenant_di")));
    assert!(run(check).await.err.contains("missing field `tenant_id`"));

    node.configure(config(r#"{"text": "{{ event_type }}: ${{ json.title }}"}"#));
    node.config_file();
    assert_eq!(node.control("POST", "/v1/config/reload").await.unwrap().status, 200);
    let replay = node.ctl(&["--json", "dlq", "replay", "--reason", "transform"]).await;
    assert_eq!(replay.value()["replayed"]["moved"], 1);

    let seen = until("the message arrives", async || chat.seen().pop()).await;
    assert_eq!(seen.body, r#"{"text": "push: $a \"b\"\nc"}"#);
    let spec: HttpSinkSpec = from_value(json!({"url": "", "secret": SECRET})).unwrap();
    let sent_s = seen.header("webhook-timestamp").unwrap().parse().unwrap();
    let signature = spec.signer().unwrap().unwrap().sign(&id, sent_s, &seen.body);
    for (name, value) in [
        ("webhook-signature", Some(&*signature)),
        ("x-ankusa-body-sha256", Some(&*sha256_hex(&seen.body))),
        ("x-ankusa-event-type", Some("push")),
        ("content-type", Some("application/json")),
        ("x-title", Some(r#"a "b" c"#)),
        ("content-encoding", None),
        ("x-kind", None),
    ] {
        assert_eq!(seen.header(name).as_deref(), value, "{name}");
    }
    assert_eq!(rejecting.seen().len(), 1);
}
