//! The reason for which a delivery waits, in `ctl hook`, in `send` and on the route. The actors' tests have every reason.

use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};

async fn start(worker: &Worker, key: &str, value: Value) -> TestNode {
    let mut sink = sink(worker);
    sink[key] = value;
    let mut node = TestNode::new(json!({"history": true, "sources": {"demo": {"sinks": [sink]}}}));
    node.boot().await;
    node
}

#[tokio::test]
async fn ctl_hook_and_its_route_name_the_limit() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = start(&worker, "rate_limit", json!({"rate": 0.000_278})).await;
    node.accepted(b"first").await;
    let id = node.accepted(b"second").await;

    let reason = "minutes more for the sink's `rate_limit` of 1 per hour.";
    let text = until("the reason", async || {
        Some(node.ctl(&["hook", &id]).await.out).filter(|text| text.contains(reason))
    })
    .await;
    let after_sink = text.lines().skip_while(|line| !line.starts_with("sink ")).nth(1).unwrap();
    assert!(after_sink.starts_with("wait ") && after_sink.ends_with(reason), "{text}");

    let hook = node.admin(&format!("/v1/hooks/{id}")).await.value();
    let delivery = &hook["deliveries"][0];
    assert!(delivery["wait"].as_str().unwrap().ends_with(reason));
    assert!(delivery["wait_until"].as_u64() > hook["received_at"].as_u64());
}

#[tokio::test]
async fn send_reports_a_long_delay_with_a_command_that_ends_it() {
    let worker = Worker::start(Answer::status(200)).await;
    let node = start(&worker, "delay_ms", json!("1h")).await;

    let mut send = node.command();
    send.args(["send", "demo", "--config"]).arg(node.config_file());
    let note = run(send).await.err;
    assert!(note.contains("the delivery to sink http:0 waits at least "), "{note}");

    let command = note.split('`').find_map(|part| part.strip_prefix("ankusa ctl ")).unwrap();
    let retried = node.ctl(&command.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(retried.code, Some(0), "{retried:?}");
    node.drained().await;
    assert_eq!(worker.seen().len(), 1);
}
