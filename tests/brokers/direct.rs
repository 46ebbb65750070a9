//! Direct mode in front of a real broker.

use std::collections::BTreeMap;

use ankusa_drills_brokers::{Broker, Nats};
use serde_json::{Value, json};

use crate::common::{TestNode, until};

#[tokio::test]
async fn every_acked_hook_is_in_the_broker_across_its_outage() {
    let mut broker = Nats::start().await.unwrap();
    let node = TestNode::start(json!({
        "wal": {"type": "none", "breaker_failures": 1},
        "sources": {"demo": {"sinks": [broker.sink()]}},
    }))
    .await;
    let small = node.post("/webhooks/demo", b"{}").await;
    assert_eq!(small.header("ankusa-durability"), Some("sinks"));
    let large = node.accepted(&vec![b'x'; 2 << 20]).await;

    broker.kill().await.unwrap();
    until("the breaker rejects a hook", async || {
        assert_eq!(node.post("/webhooks/demo", b"{}").await.status, 503);
        let metrics = node.admin("/metrics").await.text();
        (!metrics.contains(r#"reason="breaker_open"} 0"#)).then_some(())
    })
    .await;
    broker.restart().await.unwrap();
    let later = until("hooks are accepted again", async || {
        let answer = node.post("/webhooks/demo", b"{}").await;
        (answer.status == 201).then(|| answer.id())
    })
    .await;
    assert_eq!(node.get("/ready").await.status, 200);

    let (acked, mut received) = ([small.id(), large.clone(), later], BTreeMap::new());
    until("the broker has every acked hook", async || {
        for message in broker.receive().await.unwrap() {
            let message: Value = serde_json::from_slice(&message.payload).unwrap();
            received.insert(message["id"].as_str().unwrap().to_owned(), message);
        }
        acked.iter().all(|id| received.contains_key(id)).then_some(())
    })
    .await;
    assert!(received[&large]["claim"].as_str().unwrap().starts_with("urn:ankusa:claim:"));
}
