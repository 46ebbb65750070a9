use ankusa_drills_brokers::{Broker, Certificates, Relay, Sqs};
use ankusa_drills_proxy::{Fault, Proxy};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    NOT_RETRIED, RETRIED, assert_delivers, assert_fails, assert_no_overtaking, dead_letter,
    dead_letters, ordered, post, start, start_in, with,
};
use crate::contract;

/// One test, because the server starts slowly.
#[tokio::test]
async fn messages_are_signed_batched_verified_and_ordered() {
    let mut sqs = Sqs::start().await.unwrap();
    requests_are_signed_and_use_tls(&mut sqs).await;
    responses_are_verified_and_classified(&mut sqs).await;

    sqs.use_queue("hooks.fifo").await.unwrap();
    let ipv6 = contract::over_ipv6(format!("127.0.0.1:{}", sqs.port())).await;
    let plain = with(sqs.sink(), json!({"endpoint": format!("http://{ipv6}")}));
    let node = start(json!({"keyed": ordered(sqs.sink()), "plain": plain})).await;
    let (id, message) = assert_delivers(&node, &mut sqs, "keyed").await;
    assert_eq!(message.key.as_deref(), Some("order-7"));
    assert_eq!(message.metadata["MessageDeduplicationId"], id);
    let (_, message) = assert_delivers(&node, &mut sqs, "plain").await;
    assert_eq!(message.key.as_deref(), Some("default/plain"));
    let sinks = [sqs.sink(), with(sqs.sink(), json!({"message_group_id": "audit"}))];
    contract::each_sink_stores_each_hook(&mut sqs, &sinks).await;

    let relay = Relay::start(sqs.port(), None).await.unwrap();
    let endpoint = format!("http://127.0.0.1:{}", relay.port());
    let sink = with(sqs.sink(), json!({"endpoint": endpoint, "timeout_ms": 1_000}));
    assert_no_overtaking(&mut sqs, &relay, sink).await;
    contract::run(&mut sqs, "The specified queue does not exist").await;
}

async fn requests_are_signed_and_use_tls(sqs: &mut Sqs) {
    let dir = TempDir::new().unwrap();
    let files = Certificates::create(dir.path()).unwrap();
    let relay = Relay::start(sqs.port(), Some(&files)).await.unwrap();
    let keys = sqs.user("sender", "sqs:SendMessage*").await.unwrap();
    let sender = with(sqs.sink(), keys.clone());
    let secure = |host: &str| {
        let endpoint = format!("https://{host}:{}", relay.port());
        with(sender.clone(), json!({"endpoint": endpoint, "tls": {"ca_file": files.ca}}))
    };
    let mut keyless = sqs.sink();
    keyless.as_object_mut().unwrap().retain(|key, _| !key.contains("access_key"));
    let variables = [
        ("AWS_ACCESS_KEY_ID", keys["access_key_id"].as_str().unwrap()),
        ("AWS_SECRET_ACCESS_KEY", keys["secret_access_key"].as_str().unwrap()),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    let sinks = json!({
        "tls": secure("localhost"),
        "environment": keyless,
        "other_name": secure("127.0.0.1"),
        "wrong": with(sender.clone(), json!({"secret_access_key": "wrong"})),
        "reader": with(sqs.sink(), sqs.user("reader", "sqs:ReceiveMessage").await.unwrap()),
        "missing": with(sqs.sink_without_destination(), keys.clone()),
    });
    let (node, _process) = start_in(&variables, sinks).await;

    sqs.authenticate(true).await.unwrap();
    for source in ["tls", "environment"] {
        assert_eq!(dead_letter(&node, &post(&node, source, &[], b"").await).await, None);
    }
    assert_fails(&node, "other_name", b"", RETRIED, "certificate").await;
    assert_fails(&node, "wrong", b"", NOT_RETRIED, "SignatureDoesNotMatch").await;
    assert_fails(&node, "reader", b"", NOT_RETRIED, "AccessDenied").await;
    assert_fails(&node, "missing", b"", NOT_RETRIED, "The specified queue does not exist").await;
    sqs.authenticate(false).await.unwrap();
    assert_eq!(sqs.receive().await.unwrap().len(), 2);
}

async fn responses_are_verified_and_classified(sqs: &mut Sqs) {
    let proxy = Proxy::start(([127, 0, 0, 1], sqs.port()).into()).await.unwrap();
    let endpoint = format!("http://{}", proxy.address());
    let sink = with(sqs.sink(), json!({"endpoint": endpoint, "batch_linger_ms": 200}));
    let node = start(json!({"demo": sink})).await;
    let respond = |status, body: Value| Fault::Answer {
        status,
        headers: Vec::new(),
        body: body.to_string().into_bytes(),
    };
    let error = |code: &str, message: &str| {
        respond(400, json!({"__type": format!("com.amazonaws.sqs#{code}"), "message": message}))
    };
    let entry = |code: &str| respond(200, json!({"Failed": [{"Id": "0", "Code": code}]}));
    let wrong_digest = json!({"Successful": [{"Id": "0", "MD5OfMessageBody": "0".repeat(32)}]});
    for (fault, attempts, reason) in [
        (respond(200, wrong_digest), RETRIED, "md5_mismatch: MD5OfMessageBody"),
        (respond(200, json!({})), RETRIED, "no result for the message"),
        (entry("InvalidMessageContents"), NOT_RETRIED, "InvalidMessageContents"),
        (entry("InternalError"), RETRIED, "InternalError"),
        (error("InvalidSignatureException", "Signature expired: 1"), RETRIED, "Signature expired"),
        (Fault::status(404), RETRIED, "HTTP 404"),
    ] {
        proxy.break_by([fault.always()]);
        assert_fails(&node, "demo", b"", attempts, reason).await;
    }
    proxy.break_by([error("RequestThrottled", "").times(1)]);
    super::guard::assert_throttled(&sink).await;
    assert_delivers(&node, sqs, "demo").await;

    drop(proxy.take_seen());
    let dead = dead_letters(&node).await.len();
    join_all((0..40).map(|_| post(&node, "demo", &[], b"{}"))).await;
    assert_eq!(dead_letters(&node).await.len(), dead);
    assert_eq!(sqs.receive().await.unwrap().len(), 40);
    assert!(proxy.take_seen().len() < 40);
}
