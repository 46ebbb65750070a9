//! The trace context in a broker's message, and the span of a claim check-in.

use ankusa_drills_brokers::{Broker, Nats};
use serde_json::{Value, json};

use crate::common::collector::{Collector, traceparent};
use crate::common::{TestNode, request, until};

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[tokio::test]
async fn a_message_names_its_attempt_as_the_parent_in_queue_mode_and_direct_mode() {
    let mut broker = Nats::start().await.unwrap();
    for wal in ["disk", "none"] {
        let collector = Collector::start().await;
        let mut node = TestNode::start(json!({
            "wal": {"type": wal},
            "tracing": collector.section(),
            "sources": {"demo": {"sinks": [broker.sink()]}},
        }))
        .await;
        let parent = format!("00-{TRACE}-00f067aa0ba902b7-01");
        let headers = [("traceparent", parent.as_str()), ("tracestate", "a=1")];
        let hook = request("POST", "/webhooks/demo", &headers, &vec![b'x'; 100_000]);
        assert_eq!(node.ask(&hook).await.unwrap().status, 201);
        let message = until("it arrives", async || broker.receive().await.unwrap().pop()).await;
        assert_eq!(node.stop().await, Some(0));

        let attempt = collector.one("ankusa.dispatch.attempt");
        assert_eq!([&attempt["trace"], &attempt["attributes"]["ankusa.sink"]], [TRACE, "nats"]);
        assert_eq!(attempt["parent"], collector.one("ankusa.ingest")["id"]);
        let document: Value = serde_json::from_slice(&message.payload).unwrap();
        assert_eq!(message.metadata["traceparent"], traceparent(&attempt));
        assert_eq!(document["traceparent"], traceparent(&attempt));
        assert_eq!(document["tracestate"], "a=1");
        let (check_in, commit) =
            (collector.one("ankusa.claim_check"), collector.one("ankusa.commit"));
        assert_eq!(commit["attributes"]["ankusa.wal"], wal);
        assert_eq!(check_in["attributes"]["ankusa.claims"], 1);
        assert_eq!(check_in["parent"] == commit["id"], wal == "none");
    }
}
