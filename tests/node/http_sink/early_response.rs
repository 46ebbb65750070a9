//! Workers that respond before they have read the request body.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::common::in_time;

/// Larger than the worker's receive buffer, but small enough for a send buffer that has no limit on unsent bytes.
const BODY_BYTES: usize = 1 << 20;

/// Delivers a large hook to a worker that sends `response` after the first byte of the request and then runs `then`.
async fn deliver<T>(response: &[u8], then: impl AsyncFnOnce(TcpStream) -> T) -> (Outcome, T) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    socket2::SockRef::from(&listener).set_recv_buffer_size(128 << 10).unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let sink = sink(&spec_with(url, |spec| spec.timeout_ms = 600_000));
    let delivery = delivery(hook_with(|hook| hook.body = vec![0; BODY_BYTES].into()));
    let worker = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream.write_all(response).await.unwrap();
        then(stream).await
    };
    in_time("the delivery", async { tokio::join!(sink.deliver(&delivery), worker) }).await
}

/// Reads until the body is complete or the connection ends, and returns the number of body bytes.
async fn read_body(mut stream: TcpStream) -> usize {
    let (mut buffer, mut body_bytes) = (vec![0; 64 << 10], 0);
    while body_bytes < BODY_BYTES
        && let Ok(read @ 1..) = stream.read(&mut buffer).await
    {
        body_bytes += buffer[..read].iter().filter(|byte| **byte == 0).count();
    }
    body_bytes
}

#[tokio::test]
async fn after_an_early_2xx_the_worker_still_receives_the_complete_body() {
    for (headers, response_bytes) in [
        ("", 0),
        ("connection: close\r\n", 0),
        ("connection: close\r\n", 6),
        // Above `max_response_bytes`.
        ("", 70_000),
        // The worker cannot start to read until the node has consumed this response.
        ("", 16 << 20),
    ] {
        let head = format!("HTTP/1.1 202 x\r\n{headers}content-length: {response_bytes}\r\n\r\n");
        let response = [head.as_bytes(), &vec![b'x'; response_bytes]].concat();
        assert_eq!(deliver(&response, read_body).await, (Outcome::Ok, BODY_BYTES), "{head}");
    }
}

#[tokio::test]
async fn an_upload_that_the_worker_cuts_off_after_a_2xx_is_retried() {
    let (outcome, ()) = deliver(b"HTTP/1.1 204 x\r\n\r\n", async |stream| drop(stream)).await;
    let reason = "worker answered 204, but did not read the complete request body";
    assert_eq!(outcome, Outcome::Retry(reason.into()));
}

#[tokio::test]
async fn an_early_rejection_counts_without_waiting_for_the_upload() {
    let response = b"HTTP/1.1 413 x\r\ncontent-length: 0\r\n\r\n";
    for stays_open in [false, true] {
        let (outcome, _) = deliver(response, async |stream| stays_open.then_some(stream)).await;
        assert_eq!(outcome, Outcome::Permanent("worker answered 413".into()));
    }
}
