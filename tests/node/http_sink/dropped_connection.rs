//! A handler that reads a request and closes its connection without a response, behind a running node.

use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker, read_request};
use crate::common::{TestNode, until};

const NO_CONTENT: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";

/// Returns the connection of the next request, which is `idle` or a new one.
async fn next_request(listener: &TcpListener, idle: Option<TcpStream>) -> TcpStream {
    if let Some(mut idle) = idle
        && !read_request(&mut idle).await.is_empty()
    {
        return idle;
    }
    let (mut stream, _) = listener.accept().await.unwrap();
    assert!(!read_request(&mut stream).await.is_empty());
    stream
}

#[tokio::test]
async fn history_has_each_request_that_the_handler_has_read() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let sink = json!({"type": "http", "url": url, "allow_unsigned": true, "concurrency": 1});
    let node =
        TestNode::start(json!({"history": true, "sources": {"demo": {"sinks": [sink]}}})).await;
    node.accepted(b"first").await;
    let id = node.accepted(b"second").await;

    let mut first = next_request(&listener, None).await;
    first.write_all(NO_CONTENT).await.unwrap();
    drop(next_request(&listener, Some(first)).await);
    let mut retry = next_request(&listener, None).await;
    retry.write_all(NO_CONTENT).await.unwrap();
    node.drained().await;

    let hook = node.admin(&format!("/v1/hooks/{id}")).await.value();
    let attempts = hook["history"]["deliveries"][0]["attempts"].as_array().unwrap();
    let statuses: Value = attempts.iter().map(|attempt| attempt["status"].clone()).collect();
    assert_eq!(statuses, json!([null, 204]), "{hook}");
}

#[tokio::test]
async fn a_last_attempt_and_the_retry_of_a_closed_connection_use_new_ones() {
    for (max_attempts, status, connections) in [(2, 500, [1, 2].as_slice()), (3, 408, &[1, 2, 3])] {
        let worker = Worker::start(Answer::status(status)).await;
        let mut sink = sink(&worker);
        sink["retry"] = json!({"max_attempts": max_attempts, "base_ms": 1});
        let retry = json!({"slow_repeats": false});
        let config = json!({"dispatch": {"retry": retry}, "sources": {"demo": {"sinks": [sink]}}});
        let node = TestNode::start(config).await;
        node.accepted(b"{}").await;

        until("the dead letter", async || (node.counter("dead").await == 1).then_some(())).await;
        assert_eq!(Vec::from_iter(worker.seen().iter().map(|seen| seen.connection)), connections);
    }
}
