//! A sink's `delay_ms`, from the file to the worker and the consumer.

use serde_json::json;

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, until};
use crate::pull::{DELETE, TOKEN, call, ok, receipt, receive};

const DELAY_MS: u64 = 4_000;

#[tokio::test]
async fn a_kill_neither_loses_a_delayed_hook_nor_shortens_its_delay() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut pushed = sink(&worker);
    pushed["delay_ms"] = json!("4s");
    let pulled = json!({"type": "pull", "name": "work", "delay_ms": "4s"});
    let mut node =
        TestNode::new(json!({"history": true, "sources": {"demo": {"sinks": [pushed, pulled]}}}));
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    node.configure(json!({"pull": {"port": node.routes_port, "tokens": tokens}}));
    node.boot().await;

    let id = node.accepted(b"paid").await;
    node.kill();
    node.boot().await;

    let message = receive(&node).await;
    assert_eq!(message["MessageId"], id);
    ok(&call(&node, DELETE, receipt(&message)).await);
    let hook = until("both sinks have the hook", async || {
        let hook = node.control("GET", &format!("/v1/hooks/{id}")).await.unwrap().value();
        (hook["history"]["outcome"] == "delivered").then_some(hook)
    })
    .await;

    let due_at = hook["received_at"].as_u64().unwrap() + DELAY_MS;
    for sink in 0..2 {
        let started_at = hook["history"]["deliveries"][sink]["attempts"][0]["at"].as_u64().unwrap();
        assert!(started_at >= due_at, "sink {sink}: {hook}");
    }
    assert_eq!(worker.seen().len(), 1);

    let names = json!({"AttributeNames": ["DelaySeconds"]});
    let queue = ok(&call(&node, "AmazonSQS.GetQueueAttributes", names).await);
    assert_eq!(queue["Attributes"], json!({"DelaySeconds": "4"}));
}

#[tokio::test]
async fn a_queue_counts_a_hook_in_its_delay_as_delayed() {
    let pulled = json!({"type": "pull", "name": "work", "delay_ms": "1h", "ordered": true});
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [pulled]}}}));
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    node.configure(json!({"pull": {"port": node.routes_port, "tokens": tokens}}));
    node.boot().await;
    node.accepted(b"head").await;
    node.accepted(b"behind the head").await;

    let queue = until("both hooks are counted", async || {
        let all = json!({"AttributeNames": ["All"]});
        let queue =
            ok(&call(&node, "AmazonSQS.GetQueueAttributes", all).await)["Attributes"].take();
        (queue["ApproximateNumberOfMessagesDelayed"] == "2").then_some(queue)
    })
    .await;
    assert_eq!(queue["ApproximateNumberOfMessages"], "0");
}

#[tokio::test]
async fn a_queue_counts_a_message_once_if_it_is_received_again() {
    // The end of the lease would correct a wrong count.
    let pulled = json!({"type": "pull", "name": "work", "visibility_timeout_ms": "1h"});
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [pulled]}}}));
    let tokens = json!([{"name": "ci", "token": TOKEN, "queues": ["demo/*"]}]);
    node.configure(json!({"pull": {"port": node.routes_port, "tokens": tokens}}));
    node.boot().await;
    node.accepted(b"received twice").await;

    let mut release = receipt(&receive(&node).await);
    release["VisibilityTimeout"] = json!(0);
    ok(&call(&node, "AmazonSQS.ChangeMessageVisibility", release).await);
    assert_eq!(receive(&node).await["Attributes"]["ApproximateReceiveCount"], "2");
    node.accepted(b"waits").await;

    let queue = until("the waiting hook is counted", async || {
        let all = json!({"AttributeNames": ["All"]});
        let queue =
            ok(&call(&node, "AmazonSQS.GetQueueAttributes", all).await)["Attributes"].take();
        (queue["ApproximateNumberOfMessages"] == "1").then_some(queue)
    })
    .await;
    assert_eq!(queue["ApproximateNumberOfMessagesNotVisible"], "1");
}

#[tokio::test]
async fn a_resend_ends_the_delay_only_of_a_hook_that_it_names() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut sink = sink(&worker);
    sink["delay_ms"] = json!("1h");
    let mut node = TestNode::new(json!({"history": true, "sources": {"demo": {"sinks": [sink]}}}));
    node.boot().await;
    let id = node.accepted(b"paid").await;
    let is_delayed =
        async || node.ctl(&["hook", &id]).await.out.contains("for the sink's `delay_ms`");
    until("the hook is in its delay", async || is_delayed().await.then_some(())).await;

    // The alarm about a failing worker recommends this command.
    let of_search = node.ctl(&["resend", "--outcome", "retrying", "--source", "demo"]).await;
    assert_eq!(of_search.code, Some(0), "{of_search:?}");
    assert!(is_delayed().await, "{of_search:?}");

    assert_eq!(node.ctl(&["resend", &id]).await.code, Some(0));
    node.drained().await;
    assert_eq!(worker.seen().len(), 1);
}
