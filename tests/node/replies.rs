//! A worker's reply on the wire. The timing of replies is simulated in `actors/tests/sim/replies.rs`.

use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::common::worker::{Answer, RawWorker, Then, Worker, read_request};
use crate::common::{TestNode, request, until};

const MAX_REPLY_BYTES: usize = 1 << 20;

fn config(url: &str, within_ms: u64) -> Value {
    let sink = json!({"type": "http", "name": "app", "url": url, "allow_unsigned": true, "timeout_ms": 20_000});
    json!({"history": {}, "sources": {"demo": {"reply": {"within_ms": within_ms}, "sinks": [sink]}}})
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Waits for the hook's only attempt, and returns the fate of its reply.
async fn recorded_reply(node: &TestNode, id: &str) -> Value {
    node.drained().await;
    let hook = node.ctl(&["--json", "hook", id]).await.value();
    let attempts = hook["history"]["deliveries"][0]["attempts"].as_array().unwrap().clone();
    assert_eq!(attempts.len(), 1, "{hook}");
    attempts[0]["reply"].clone()
}

#[tokio::test]
async fn a_late_cookie_is_no_warning_if_the_provider_keeps_none() {
    let worker = Worker::start(Answer::status(200).header("set-cookie", "a=b").body("hi")).await;
    let mut node = TestNode::new(config(&worker.url("/in"), 20_000));
    node.boot().await;

    node.ctl(&["sinks", "pause", "--source", "demo"]).await;
    let id = node.accepted(b"{}").await;
    node.ctl(&["sinks", "resume", "--source", "demo"]).await;
    assert_eq!(recorded_reply(&node, &id).await, "late");

    let sinks = node.ctl(&["--json", "sinks"]).await.value();
    assert_eq!(sinks["sinks"][0]["attention"], json!([]));
}

#[tokio::test]
async fn the_provider_gets_the_status_the_content_type_and_the_body_in_both_modes() {
    let worker = Worker::deciding(|seen| match &*seen.body {
        b"typed" => Answer::status(202)
            .header("content-type", "text/xml")
            .header("set-cookie", "a=b")
            .body("<Say/>"),
        b"largest" => Answer::status(200).body(vec![b'x'; MAX_REPLY_BYTES]),
        _compressed => Answer::status(200).header("content-encoding", "gzip").body(gzip(b"plain")),
    })
    .await;

    for (mode, durability) in [("disk", "fsync"), ("none", "sinks")] {
        let mut node = TestNode::new(config(&worker.url("/in"), 20_000));
        node.configure(json!({"wal": {"type": mode}}));
        node.boot().await;

        let typed = node.post("/webhooks/demo", b"typed").await;
        assert_eq!((typed.status, typed.text()), (202, "<Say/>".to_owned()));
        let headers =
            ["content-type", "set-cookie", "ankusa-durability"].map(|name| typed.header(name));
        assert_eq!(headers, [Some("text/xml"), None, Some(durability)]);
        assert_eq!(typed.header("x-ankusa-reply"), worker.last().header("x-ankusa-id").as_deref());

        assert_eq!(node.post("/webhooks/demo", b"largest").await.text().len(), MAX_REPLY_BYTES);

        let accepts = [("accept-encoding", "br")];
        let inflated = node.ask(&request("POST", "/webhooks/demo", &accepts, b"{}")).await.unwrap();
        assert_eq!(inflated.text(), "plain");
        assert_eq!(
            ["content-type", "content-encoding"].map(|name| inflated.header(name)),
            [None; 2]
        );
        assert_eq!(worker.last().header("accept-encoding").unwrap(), "identity");
    }
}

#[tokio::test]
async fn cookies_pass_between_twilio_and_the_sink_that_replies_in_both_modes() {
    let answer = Answer::status(200)
        .header("set-cookie", "path=2; PATH=/in; Domain=app.internal; HttpOnly")
        .header("set-cookie", "name=ada");
    let sent = [
        ("content-type", "application/x-www-form-urlencoded"),
        ("x-twilio-signature", "HPuGdHOxSjkTyf7N2+J1RGWRCAI="),
        ("cookie", "path=1"),
        ("cookie", "name=ada"),
    ];

    for mode in ["disk", "none"] {
        let app = Worker::start(answer.clone()).await;
        let audit = Worker::start(Answer::status(200)).await;
        let sinks = [("audit", &audit), ("app", &app)].map(|(name, worker)| {
            json!({"type": "http", "name": name, "url": worker.url("/in"), "allow_unsigned": true})
        });
        let verify = json!({"type": "twilio", "secret": "token", "url": "https://hooks.example/webhooks/demo"});
        let demo = json!({"verify": verify, "reply": {"sink": "app", "within_ms": 20_000}, "sinks": sinks});
        let node = TestNode::start(json!({"wal": {"type": mode}, "sources": {"demo": demo}})).await;

        let reply = node.ask(&request("POST", "/webhooks/demo", &sent, b"Body=hi")).await.unwrap();
        let set = reply.headers.iter().filter(|(name, _)| name == "set-cookie");
        let set: Vec<_> = set.map(|(_, value)| value).collect();
        assert_eq!(set, ["path=2; HttpOnly; Path=/", "name=ada; Path=/"]);

        assert_eq!(app.last().header("cookie").unwrap(), "path=1; name=ada");
        let audited = until("the other sink has the hook", async || audit.seen().pop()).await;
        assert_eq!(audited.header("cookie"), None);
    }
}

#[tokio::test]
async fn a_reply_that_cannot_be_passed_on_leaves_the_usual_response_and_a_delivered_hook() {
    let worker = Worker::deciding(|seen| {
        let oversize = vec![b'x'; MAX_REPLY_BYTES + 1];
        match &*seen.body {
            b"oversize" => Answer::status(200).body(oversize),
            b"bomb" => Answer::status(200).header("content-encoding", "gzip").body(gzip(&oversize)),
            _unknown => Answer::status(200).header("content-encoding", "br").body("?"),
        }
    })
    .await;
    let node = TestNode::start(config(&worker.url("/in"), 20_000)).await;
    for (body, fate) in [("oversize", "too_large"), ("bomb", "too_large"), ("brotli", "unreadable")]
    {
        let id = node.accepted(body.as_bytes()).await;
        assert_eq!(recorded_reply(&node, &id).await, fate, "{body}");
    }
    let attention = node.ctl(&["attention"]).await.out;
    assert!(attention.contains("the provider did not get 3 replies"), "{attention}");

    let endless =
        b"HTTP/1.1 200 OK\r\n\r\nxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";
    let partial = b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf";
    for (says, then, fate) in
        [(&endless[..], Then::Repeat, "too_large"), (&partial[..], Then::Close, "unreadable")]
    {
        let worker = RawWorker::start(says, then).await;
        let node = TestNode::start(config(&format!("http://{}/in", worker.address), 20_000)).await;
        let id = node.accepted(b"{}").await;
        assert_eq!(recorded_reply(&node, &id).await, fate, "{then:?}");
    }
}

#[tokio::test]
async fn a_handler_streams_to_its_end_although_the_provider_no_longer_waits() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node =
        TestNode::start(config(&format!("http://{}/in", listener.local_addr().unwrap()), 1)).await;
    let id = node.accepted(b"{}").await;

    let (mut stream, _) = listener.accept().await.unwrap();
    read_request(&mut stream).await;
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\n").await.unwrap();
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_millis(200)).await;
        stream.write_all(b".").await.expect("the node has hung up");
    }
    assert_eq!(recorded_reply(&node, &id).await, "late");
}

#[tokio::test]
async fn a_hook_whose_request_waits_survives_a_kill() {
    let hanging = Worker::start(Answer::never()).await;
    let mut node = TestNode::start(config(&hanging.url("/in"), 20_000)).await;
    let mut client = node.client().await;
    client.send(&request("POST", "/webhooks/demo", &[], b"waiting")).await.unwrap();
    until("the attempt has started", async || hanging.seen().pop()).await;
    node.kill();

    let worker = Worker::start(Answer::status(200).body("reply")).await;
    node.configure(config(&worker.url("/in"), 20_000));
    node.boot().await;
    let seen = until("the hook is delivered", async || worker.seen().pop()).await;
    assert_eq!(recorded_reply(&node, &seen.header("x-ankusa-id").unwrap()).await, "late");
}

#[tokio::test]
async fn a_constant_reply_stands_in_for_a_failing_handler_also_after_a_restart() {
    let worker = Worker::deciding(|seen| match &*seen.body {
        b"fails" => Answer::status(500).body("error"),
        b"rejected" => Answer::status(403),
        _handled => Answer::status(200).header("content-type", "text/xml").body("<Ack/>"),
    })
    .await;
    let mut node = TestNode::new(config(&worker.url("/in"), 20_000));
    node.configure(json!({"sources": {"demo": {"dedupe": {"json": "."}}}}));
    node.boot().await;
    for body in ["1", "2", "3"] {
        node.post("/webhooks/demo", body.as_bytes()).await;
    }
    node.stop().await;
    node.boot().await;
    node.ctl(&["attention"]).await;

    assert_ne!(node.post("/webhooks/demo", b"rejected").await.text(), "<Ack/>");

    // The second request is a duplicate.
    for _ in 0..2 {
        let response = node.post("/webhooks/demo", b"fails").await;
        assert_eq!((response.status, response.text()), (200, "<Ack/>".to_owned()));
        let headers = ["content-type", "x-ankusa-reply"].map(|name| response.header(name));
        assert_eq!(headers, [Some("text/xml"), None]);
    }
}
