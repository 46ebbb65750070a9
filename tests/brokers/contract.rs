//! The behaviour that every broker sink has, checked on a running node with an independent consumer.

use std::collections::BTreeMap;

use ankusa_drills_brokers::{Broker, Message};
use ankusa_sdk::decode_message;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};

use crate::common::node::merge;
use crate::common::{Client, TestNode, request, until};

/// A timeout of a sink that a busy machine does not reach.
pub const PATIENT_MS: u64 = 20_000;

/// Runs every check. `missing` is part of the failure reason if the destination does not exist.
pub async fn run(broker: &mut impl Broker, missing: &str) {
    the_published_client_decodes_the_message(broker).await;
    a_lane_stays_in_order_across_a_timeout(broker).await;
    a_restart_under_load_loses_nothing(broker).await;
    let sink = broker.sink_without_destination();
    let prefix = format!("{}: ", sink["type"].as_str().unwrap());
    let reason = failure_reason(sink).await;
    assert!(reason.starts_with(&prefix) && reason.contains(missing), "{reason}");
}

/// Starts a node whose source `demo` has this sink and deduplicates on `x-event`. It never stops retrying.
pub async fn node(sink: Value) -> TestNode {
    let source = json!({"tenant": "acme", "dedupe": {"header": "x-event"}, "dedupe_per_endpoint": false, "sinks": [sink]});
    let dispatch = json!({"retry": {"max_ms": 500, "max_attempts": 100_000}});
    TestNode::start(json!({"dispatch": dispatch, "sources": {"demo": source}})).await
}

/// Returns `sink` with more keys.
pub fn with(mut sink: Value, keys: Value) -> Value {
    merge(&mut sink, keys);
    sink
}

/// Gives `sink` a timeout for each attempt, unless it has one.
pub fn with_timeout(sink: Value, ms: u64) -> Value {
    let is_http = sink["type"] == "sqs" || sink["type"] == "google_pubsub";
    let key = if is_http { "timeout_ms" } else { "publish_timeout_ms" };
    with(json!({key: ms}), sink)
}

/// Delivers one hook with one attempt, and returns the reason of its dead letter.
pub async fn failure_reason(sink: Value) -> String {
    let sink = with_timeout(sink, PATIENT_MS);
    let node = node(with(sink, json!({"retry": {"max_attempts": 1}}))).await;
    node.accepted(b"{}").await;
    let reason = async || {
        node.admin("/v1/dlq").await.value()["entries"][0]["reason"].as_str().map(str::to_owned)
    };
    until("the delivery is dead-lettered", reason).await
}

/// Waits for at least `count` messages.
pub async fn receive(broker: &mut impl Broker, count: usize) -> Vec<Message> {
    let mut messages = Vec::new();
    until("the consumer has the messages", async || {
        messages.extend(broker.receive().await.unwrap());
        (messages.len() >= count).then_some(())
    })
    .await;
    messages
}

/// Waits until each hook has arrived with its exact body, and returns the ids of all messages in their order.
async fn receive_all(broker: &mut impl Broker, hooks: &[(String, Vec<u8>)]) -> Vec<String> {
    let (mut missing, mut order) = (hooks.iter().cloned().collect::<BTreeMap<_, _>>(), Vec::new());
    while !missing.is_empty() {
        for message in receive(broker, 1).await {
            let message = decode_message(&message.payload).unwrap();
            if let Some(body) = missing.remove(&message.id) {
                assert_eq!(message.body, Some(body));
            }
            order.push(message.id);
        }
        assert!(order.len() < 100 * hooks.len(), "only repeats arrive");
    }
    order
}

/// Forwards a port on `::1` to `upstream`, and returns its address.
pub async fn over_ipv6(upstream: String) -> String {
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&upstream).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    address
}

/// Checks that a broker that deduplicates stores one message for each sink, hook and redelivery.
pub async fn each_sink_stores_each_hook(broker: &mut impl Broker, sinks: &[Value]) {
    let node = TestNode::start(json!({"sources": {"demo": {"sinks": sinks}}})).await;
    // The pause keeps the hook in the store for its redelivery.
    node.ctl(&["sinks", "pause", "--source", "demo"]).await;
    let hooks = send(&node, 2).await;
    let redelivered = node.ctl(&["hook", &hooks[0].0, "--redeliver"]).await;
    assert_eq!(redelivered.code, Some(0), "{}", redelivered.err);
    node.ctl(&["sinks", "resume", "--source", "demo"]).await;
    node.drained().await;
    assert_eq!(broker.receive().await.unwrap().len(), 3 * sinks.len());
}

/// Sends hooks one after another, and returns their ids and bodies.
async fn send(node: &TestNode, count: usize) -> Vec<(String, Vec<u8>)> {
    let (mut client, mut hooks) = (node.client().await, Vec::new());
    for number in 0..count {
        let body = format!("{number}\0{}", "x".repeat(number * 7)).into_bytes();
        let answer = client.ask(&request("POST", "/webhooks/demo", &[], &body)).await.unwrap();
        assert_eq!(answer.status, 201, "{}", answer.text());
        hooks.push((answer.id(), body));
    }
    hooks
}

async fn has_failed(node: &TestNode) {
    let is_error = |line: &str| {
        line.starts_with("ankusa_dispatch_deliveries_total") && line.contains("result=\"error\"")
    };
    until("an attempt has failed", async || {
        node.admin("/metrics").await.text().lines().any(is_error).then_some(())
    })
    .await;
}

async fn the_published_client_decodes_the_message(broker: &mut impl Broker) {
    let sink = broker.sink();
    let node = node(with_timeout(sink.clone(), PATIENT_MS)).await;
    let body: Vec<u8> = (0..=255).collect();
    let headers = [("content-type", "application/x-test"), ("x-event", "evt 1"), ("x-note", "é")];
    let id = node.ask(&request("POST", "/webhooks/demo", &headers, &body)).await.unwrap().id();
    let received = receive(broker, 1).await.remove(0);
    node.drained().await;

    let message = decode_message(&received.payload).unwrap();
    assert_eq!((&message.id, message.v, message.body.as_ref()), (&id, 1, Some(&body)));
    assert_eq!((&*message.source_id, message.tenant_id.as_deref()), ("demo", Some("acme")));
    assert_eq!(message.content_type.as_deref(), Some("application/x-test"));
    assert_eq!(message.idempotency_key(false), "acme:demo:evt 1");
    assert_eq!((&*message.headers["x-note"], message.instance.as_deref()), ("é", Some("default")));
    let all = [
        ("ankusa_idempotency_key", "acme:demo:evt 1"),
        ("ankusa_dedupe_key", "evt 1"),
        ("ankusa_id", &id),
        ("ankusa_source_id", "demo"),
        ("ankusa_tenant_id", "acme"),
        ("ankusa_message_version", "1"),
        ("content_type", "application/json"),
    ];
    let count = match sink["type"].as_str().unwrap() {
        "redis" => 0,
        "rabbitmq" => 2,
        _other => all.len(),
    };
    for (name, value) in &all[..count] {
        assert_eq!(received.metadata.get(*name).map(String::as_str), Some(*value), "{name}");
    }
}

/// The attempt that times out while the broker is frozen may still arrive, but never after the next hook.
async fn a_lane_stays_in_order_across_a_timeout(broker: &mut impl Broker) {
    let sink = broker.sink();
    // A standard SQS queue has no order.
    if sink["queue_url"].as_str().is_some_and(|url| !url.ends_with(".fifo")) {
        return;
    }
    let node = node(with(with_timeout(sink, 1_500), json!({"ordered": true}))).await;
    let mut hooks = send(&node, 3).await;
    node.drained().await;
    broker.pause().await.unwrap();
    hooks.extend(send(&node, 7).await);
    has_failed(&node).await;
    broker.resume().await.unwrap();
    node.drained().await;

    let ids: Vec<_> = hooks.iter().map(|(id, _)| id.clone()).collect();
    let mut order = receive_all(broker, &hooks).await;
    order.retain(|id| ids.contains(id));
    order.dedup();
    assert_eq!(order, ids);
}

async fn a_restart_under_load_loses_nothing(broker: &mut impl Broker) {
    let node = node(broker.sink()).await;
    let mut before = send(&node, 20).await;
    node.drained().await;
    let kill = async {
        let hooks = send(&node, 20).await;
        broker.kill().await.unwrap();
        hooks
    };
    let (first, second, third) = tokio::join!(send(&node, 100), send(&node, 100), kill);
    before.extend([first, second, third].concat());
    let mut expected = send(&node, 50).await;
    has_failed(&node).await;
    let (during, restarted) = tokio::join!(send(&node, 100), broker.restart());
    restarted.unwrap();
    expected.extend(during);
    if broker.is_durable() {
        expected.extend(before);
    }
    receive_all(broker, &expected).await;
    node.drained().await;
    assert_eq!(node.counter("dead").await, 0);
}

/// Sends a request with a JSON body to the admin port.
pub async fn admin(node: &TestNode, method: &str, target: &str, body: &Value) -> (u16, Value) {
    let answer = Client::once(node.admin_port, method, target, &[], &body.to_string()).await;
    (answer.status, answer.value())
}
