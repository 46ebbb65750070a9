//! `ctl tail` on a running node.

use std::fs::{self, File};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

#[tokio::test]
async fn tail_streams_each_step_of_a_hook_and_ends_when_the_node_stops() {
    let has_failed = AtomicBool::new(false);
    let worker = Worker::deciding(move |seen| {
        if seen.body.ends_with(br#""void"}"#) {
            return Answer::status(422);
        }
        Answer::status(if has_failed.swap(true, Ordering::SeqCst) { 200 } else { 500 })
    })
    .await;
    let mut sink = sink(&worker);
    sink["permanent_statuses"] = json!([422]);
    let mut node = TestNode::start(json!({"sources": {
        "demo": {"event_type": {"json": "type"}, "dedupe": {"json": "id"}, "sinks": [sink]},
        "signed": {"verify": {"type": "github", "secret": "secret"}, "sinks": [{"type": "log"}]},
    }}))
    .await;
    let tail = |file: &str, options: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ankusa"));
        command.args(["ctl", "tail", "--socket"]).arg(node.socket()).args(options);
        command.stdout(File::create(node.path(file)).unwrap()).spawn().unwrap()
    };
    let readers = [tail("all", &["--json"]), tail("signed", &["--source", "signed"])];
    let lines = async |file: &str, count: usize| {
        until("the events are printed", async || {
            let text = fs::read_to_string(node.path(file)).unwrap();
            (text.matches('\n').count() >= count).then_some(text)
        })
        .await
    };
    until("both readers are connected", async || {
        let metrics = node.admin("/metrics").await.text();
        metrics.contains(r#"ankusa_tail_readers{instance="default"} 2"#).then_some(())
    })
    .await;

    let id = node.accepted(br#"{"id": "evt_1", "type": "paid"}"#).await;
    lines("all", 3).await;
    assert_eq!(node.post("/webhooks/signed", b"{}").await.status, 401);

    let all = lines("all", 4).await;
    let events: Vec<Value> = all.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let event = |step: &str| events.iter().find(|event| event["event"] == step).expect(step);
    for step in ["accepted", "failed", "delivered"] {
        assert_eq!((&event(step)["id"], &event(step)["source_id"]), (&json!(id), &json!("demo")));
        let named = (&event(step)["event_type"], &event(step)["event_id"]);
        assert_eq!(named, (&json!("paid"), &json!("evt_1")), "{all}");
    }
    assert!(event("failed")["reason"].as_str().unwrap().contains("500"), "{all}");
    assert_eq!(event("delivered")["attempt"], 2);
    assert_eq!(
        (&event("failed")["status"], &event("delivered")["status"]),
        (&json!(500), &json!(200))
    );
    assert!(event("delivered")["duration_ms"].is_u64(), "{all}");
    let signed = lines("signed", 1).await;
    assert!(signed.ends_with("Z  rejected     signed  missing_signature\n"), "{signed}");
    assert_eq!(signed.lines().count(), 1, "{signed}");

    // A dead letter is reported later than its attempt, and has the same details.
    node.accepted(br#"{"type": "void"}"#).await;
    let all = lines("all", 6).await;
    let dead = all.lines().find(|line| line.contains(r#""event":"dead""#)).expect(&all);
    let dead: Value = serde_json::from_str(dead).unwrap();
    assert_eq!((&dead["event_type"], &dead["status"]), (&json!("void"), &json!(422)));

    assert_eq!(node.stop().await, Some(0));
    for mut reader in readers {
        assert!(reader.wait().unwrap().success());
    }
}
