use std::collections::BTreeSet;

use ankusa_drills_brokers::{Broker, RabbitMq, Relay};
use futures_util::future::join_all;
use serde_json::json;

use super::{
    NOT_RETRIED, RETRIED, assert_delivers, assert_fails, assert_no_overtaking, dead_letters, id_of,
    ordered, post, start, with,
};
use crate::contract;

/// One test, because the server starts slowly.
#[tokio::test]
async fn messages_are_routed_confirmed_authenticated_and_ordered() {
    let mut rabbit = RabbitMq::start().await.unwrap();
    only_a_routed_message_is_confirmed(&mut rabbit).await;
    a_return_fails_its_own_message_among_others(&mut rabbit).await;
    tls_and_permissions_apply(&mut rabbit).await;
    messages_wait_for_a_channel(&mut rabbit).await;

    let relay = Relay::start(rabbit.port(), None).await.unwrap();
    let url = format!("amqp://ankusa:secret@127.0.0.1:{}", relay.port());
    let sink = with(rabbit.sink(), json!({"url": url, "publish_timeout_ms": 1_000}));
    assert_no_overtaking(&mut rabbit, &relay, sink).await;
    contract::run(&mut rabbit, "unroutable").await;
}

async fn only_a_routed_message_is_confirmed(rabbit: &mut RabbitMq) {
    let node = start(json!({
        "keyed": ordered(rabbit.sink()),
        "missing": rabbit.sink_without_destination(),
        "default": with(rabbit.sink(), json!({"exchange": "", "routing_key": "hooks"})),
        "no_queue": with(rabbit.sink(), json!({"exchange": "amq.default"})),
        "full": with(rabbit.sink(), json!({"routing_key": "full"})),
        "large": with(rabbit.sink(), json!({"inline_max_bytes": 1 << 20})),
    }))
    .await;
    let (id, message) = assert_delivers(&node, rabbit, "keyed").await;
    assert_eq!(message.key.as_deref(), Some("ankusa.keyed"));
    let expected = json!({
        "message_id": id, "content_type": "application/json", "delivery_mode": "2",
        "ankusa_idempotency_key": id, "ankusa_ordering_key": "order-7",
    });
    assert_eq!(json!(message.metadata), expected);
    let unroutable = "no queue is bound to the exchange missing for the routing key ankusa.missing";
    assert_fails(&node, "missing", b"", RETRIED, unroutable).await;
    assert_delivers(&node, rabbit, "default").await;
    assert_fails(&node, "no_queue", b"", RETRIED, "no queue is named ankusa.no_queue").await;
    assert_fails(&node, "full", b"", RETRIED, "nack").await;
    assert_fails(&node, "large", &vec![0; 500_000], NOT_RETRIED, "message size").await;
    assert_delivers(&node, rabbit, "large").await;
    assert!(!node.log().contains("BasicReturnMessage"), "a body was logged: {}", node.log());
}

async fn a_return_fails_its_own_message_among_others(rabbit: &mut RabbitMq) {
    let unbound = with(rabbit.sink(), json!({"routing_key": "unbound"}));
    let node = start(json!({"routed": rabbit.sink(), "returned": unbound})).await;
    let burst = |source| join_all((0..40).map(|_| post(&node, source, &[], b"{}")));
    let (routed, returned) = tokio::join!(burst("routed"), burst("returned"));
    let dead = dead_letters(&node).await;
    let dead: BTreeSet<_> = dead.iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect();
    assert_eq!(dead, BTreeSet::from_iter(returned));
    let received: BTreeSet<_> = rabbit.receive().await.unwrap().iter().map(id_of).collect();
    assert_eq!(received, BTreeSet::from_iter(routed));
}

/// The limit that is negotiated is the lower of the server's and the URL's.
async fn messages_wait_for_a_channel(rabbit: &mut RabbitMq) {
    let url = format!("amqp://ankusa:secret@127.0.0.1:{}?channel_max=2", rabbit.port());
    let sink = with(rabbit.sink(), json!({"url": url, "retry": {"max_attempts": 1}}));
    let sink = with(sink, json!({"inline_max_bytes": 1 << 20}));
    let fresh = with(sink.clone(), json!({"exchange": "fresh"}));
    let node = start(json!({"narrow": sink, "fresh": fresh})).await;
    let mut sent = join_all((0..40).map(|_| post(&node, "narrow", &[], b"{}"))).await;
    assert_eq!(dead_letters(&node).await.len(), 0);
    let mut received: Vec<_> = rabbit.receive().await.unwrap().iter().map(id_of).collect();
    sent.sort();
    received.sort();
    assert_eq!(received, sent);

    // Each of these errors closes a channel.
    for _ in 0..2 {
        assert_fails(&node, "narrow", &vec![0; 500_000], NOT_RETRIED, "message size").await;
    }
    assert_delivers(&node, rabbit, "narrow").await;
    assert_fails(&node, "fresh", b"", NOT_RETRIED, "no queue is bound to the exchange fresh").await;
}

async fn tls_and_permissions_apply(rabbit: &mut RabbitMq) {
    let (port, tls_port, tls) =
        (rabbit.port(), rabbit.tls_port(), rabbit.certificates().sink_tls());
    let plain = |url: String| with(rabbit.sink(), json!({"url": url}));
    let secure = |url: String| with(plain(url), json!({"tls": tls}));
    let node = start(json!({
        "password": secure(format!("amqps://ankusa:secret@localhost:{tls_port}/")),
        "certificate": secure(format!("amqps://localhost:{tls_port}/%2f?auth_mechanism=external")),
        "other_name": secure(format!("amqps://ankusa:secret@127.0.0.1:{tls_port}")),
        "wrong": plain(format!("amqp://ankusa:hunter2@127.0.0.1:{port}")),
        "reader": plain(format!("amqp://reader:secret@127.0.0.1:{port}")),
        "undeclared": with(plain(format!("amqp://client:secret@127.0.0.1:{port}")), json!({"exchange": "new"})),
        "vhost": plain(format!("amqp://ankusa:secret@127.0.0.1:{port}/other")),
    }))
    .await;
    assert_delivers(&node, rabbit, "password").await;
    assert_delivers(&node, rabbit, "certificate").await;
    for (source, reason) in [
        ("other_name", "TLS handshake failed"),
        ("wrong", "ACCESS_REFUSED - Login was refused"),
        ("reader", "access to exchange 'hooks' in vhost '/' refused for user 'reader'"),
        ("undeclared", "access to exchange 'new' in vhost '/' refused for user 'client'"),
        ("vhost", "vhost other not found"),
    ] {
        assert_fails(&node, source, b"", RETRIED, reason).await;
    }
    assert!(!node.log().contains("hunter2"), "{}", node.log());
}
