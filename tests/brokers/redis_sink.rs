//! The Redis sink, and through it the behaviour that all broker sinks share.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::ports::{Delivery, Outcome};
use ankusa_drills_brokers::{
    Broker, Certificates, Redis, RedisOptions, RedisTls, Relay, free_port,
};
use ankusa_node::host::HostClock;
use ankusa_node::sinks::{self, Lookup, Outbound};
use ankusa_sdk::decode_message;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::common::node::run;
use crate::common::{TestNode, until};
use crate::contract::{self, admin, failure_reason, receive, with};

const PASSWORD: &str = "hunter2";
const SOURCES: &str = "/v1/tenants/acme/sources";

fn with_password() -> RedisOptions {
    RedisOptions { password: Some(PASSWORD.into()), ..RedisOptions::default() }
}

fn sink_at(port: u16) -> Value {
    json!({"type": "redis", "url": format!("redis://127.0.0.1:{port}"), "channel": Redis::CHANNEL})
}

async fn metric(node: &TestNode, name: &str) -> Option<String> {
    let metrics = node.admin("/metrics").await.text();
    Some(metrics.lines().find(|line| line.starts_with(name))?.rsplit(' ').next()?.to_owned())
}

#[tokio::test]
async fn redis_meets_the_contract() {
    contract::run(&mut Redis::start().await.unwrap(), "no_subscribers").await;
}

#[tokio::test]
async fn tls_a_client_certificate_and_an_acl_user_work_and_each_failure_has_its_reason() {
    let directory = tempfile::tempdir().unwrap();
    let files = Certificates::create(directory.path()).unwrap();
    let (ca_file, cert_file, key_file) =
        (files.ca.clone(), files.server.clone(), files.server_key.clone());
    let tls = Some(RedisTls { ca_file, cert_file, key_file, verifies_clients: true });
    let user = Some(("node".into(), "resetchannels &hooks +publish".into()));
    let mut redis = Redis::start_with(RedisOptions { user, tls, ..with_password() }).await.unwrap();
    let sink = with(redis.sink(), json!({"tls": files.sink_tls()}));
    let node = contract::node(sink.clone()).await;
    node.accepted(b"{}").await;
    receive(&mut redis, 1).await;

    for (keys, expected) in [
        (json!({"channel": "other"}), "permissions"),
        (json!({"url": redis.url().replace(PASSWORD, "hunter3")}), "WRONGPASS"),
        (json!({"tls": true}), "TLS handshake"),
        (json!({"max_message_bytes": 1, "inline_max_bytes": 2}), "message_too_large: 2 bytes"),
    ] {
        let reason = failure_reason(with(sink.clone(), keys)).await;
        assert!(reason.contains(expected) && !reason.contains("hunter"), "{reason}");
    }
}

/// Asserts that a sink on `first` delivers each hook once to the subscriber of `second`, and only while there is one.
async fn assert_reaches_the_other_server(first: &mut Redis, second: &mut Redis) {
    first.unsubscribe().await.unwrap();
    let node = contract::node(with(first.sink(), json!({"retry": {"max_attempts": 3}}))).await;
    let mut sent = Vec::new();
    for _ in 0..5 {
        sent.push(node.accepted(b"{}").await);
    }
    node.drained().await;
    let messages = receive(second, sent.len()).await;
    let mut ids: Vec<_> =
        messages.iter().map(|it| decode_message(&it.payload).unwrap().id).collect();
    ids.sort();
    sent.sort();
    assert_eq!((ids, node.counter("dead").await), (sent, 0));

    second.unsubscribe().await.unwrap();
    node.accepted(b"{}").await;
    node.drained().await;
    assert_eq!((second.receive().await.unwrap().len(), node.counter("dead").await), (0, 1));
}

#[tokio::test]
async fn a_subscriber_on_a_replica_gets_each_hook_once() {
    let (mut primary, mut replica) = (Redis::start().await.unwrap(), Redis::start().await.unwrap());
    replica.replicate(&primary).await.unwrap();
    // The primary starts to stream after the replica's first acknowledgement.
    primary.command::<()>(&["SET", "key", ""]).await.unwrap();
    until("the stream", async || replica.command::<Option<String>>(&["GET", "key"]).await.unwrap())
        .await;
    assert_reaches_the_other_server(&mut primary, &mut replica).await;

    // A replica that is detached keeps its subscriber, who receives nothing.
    let (host, port) = ("127.0.0.1", replica.port());
    let mut subscriber = TcpStream::connect((host, port)).await.unwrap();
    let sink = with(primary.sink(), json!({"channel": "detached", "retry": {"max_attempts": 3}}));
    subscriber.write_all(b"SUBSCRIBE detached\r\n").await.unwrap();
    subscriber.readable().await.unwrap();
    let node = contract::node(sink).await;
    for dead in [0, 1] {
        node.accepted(b"{}").await;
        node.drained().await;
        assert_eq!(node.counter("dead").await, dead);
        replica.command::<()>(&["REPLICAOF", "NO", "ONE"]).await.unwrap();
        until("the replica is gone", async || {
            let info = primary.command::<String>(&["INFO", "replication"]).await.unwrap();
            info.contains("connected_slaves:0").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_subscriber_on_another_node_of_a_cluster_gets_each_hook_once() {
    let start = |bus| {
        Redis::start_with(RedisOptions { cluster_port: Some(bus), ..RedisOptions::default() })
    };
    let bus = free_port();
    let (mut first, mut second) = (start(free_port()).await.unwrap(), start(bus).await.unwrap());
    let meet = ["CLUSTER", "MEET", "127.0.0.1", &second.port().to_string(), &bus.to_string()];
    first.command::<()>(&meet).await.unwrap();
    for server in [&first, &second] {
        until("the cluster has formed", async || {
            let nodes = server.command::<String>(&["CLUSTER", "NODES"]).await.unwrap();
            (nodes.matches(" connected").count() == 2 && !nodes.contains("handshake")).then_some(())
        })
        .await;
    }

    // A user who cannot list the nodes sends one copy, and reports the remedy.
    first.command::<()>(&["ACL", "SETUSER", "node", "on", ">p", "&*", "+publish"]).await.unwrap();
    let url = format!("redis://node:p@127.0.0.1:{}", first.port());
    first.unsubscribe().await.unwrap();
    let sink = with(first.sink(), json!({"url": url, "retry": {"max_attempts": 5}}));
    let node = contract::node(sink).await;
    node.accepted(b"{}").await;
    node.drained().await;
    assert!(node.admin("/v1/dlq").await.text().contains("+cluster|nodes"));
    assert_eq!(receive(&mut second, 1).await.len(), 1);

    assert_reaches_the_other_server(&mut first, &mut second).await;
}

#[tokio::test]
async fn sinks_and_the_source_store_follow_a_password_file() {
    let mut redis = Redis::start_with(with_password()).await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, PASSWORD).unwrap();
    let url = redis.url().replace(PASSWORD, &format!("${{file:{}}}", file.path().display()));
    let sinks = json!({"sinks": [with(redis.sink(), json!({"url": url}))]});
    let config =
        json!({"source_store": {"url": url}, "lifecycle": sinks, "sources": {"demo": sinks}});
    let node = TestNode::start(config).await;
    node.accepted(b"{}").await;
    receive(&mut redis, 1).await;

    std::fs::write(&file, "hunter3\n").unwrap();
    redis.command::<()>(&["ACL", "SETUSER", "default", "resetpass", ">hunter3"]).await.unwrap();
    redis.command::<()>(&["CLIENT", "KILL", "USER", "default"]).await.unwrap();
    node.accepted(b"{}").await;
    let source = json!({"name": "a", "sinks": [{"type": "log"}]});
    assert_eq!(admin(&node, "POST", SOURCES, &source).await.0, 201);
    receive(&mut redis, 2).await;

    let reloaded = node.control("POST", "/v1/config/reload").await.unwrap().value();
    let changed = json!(["sources.demo", "lifecycle.sinks[0].url", "source_store.url"]);
    assert_eq!(reloaded["changed"], changed, "{reloaded}");
    assert!(!node.log().contains("hunter"), "{}", node.log());
}

#[tokio::test]
async fn sinks_share_a_client_that_opens_on_first_use_survives_a_reload_and_closes_when_idle() {
    let mut redis = Redis::start().await.unwrap();
    let relay = Relay::start(redis.port(), None).await.unwrap();
    let source = |idle_ms: u64| json!({"sinks": [with(sink_at(relay.port()), json!({"idle_timeout_ms": idle_ms}))]});
    let mut node =
        TestNode::start(json!({"sources": {"demo": source(0), "other": source(0)}})).await;
    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    assert_eq!((run(check).await.code, relay.accepted()), (Some(0), 0));

    node.accepted(b"1").await;
    node.post("/webhooks/other", b"2").await;
    receive(&mut redis, 2).await;
    let reload = async |node: &mut TestNode, sources: Value| {
        node.configure(json!({"sources": sources}));
        node.config_file();
        assert_eq!(node.control("POST", "/v1/config/reload").await.unwrap().status, 200);
        node.accepted(b"3").await;
        node.drained().await;
    };
    reload(&mut node, json!({"demo": {"forward_headers": ["x-a"]}})).await;
    assert_eq!(
        (relay.accepted(), metric(&node, "ankusa_sink_clients").await.unwrap()),
        (1, "1".into())
    );

    reload(&mut node, json!({"demo": source(50)})).await;
    let is_closed = async || (metric(&node, "ankusa_sink_clients").await? == "1").then_some(());
    until("the new client is closed", is_closed).await;
    node.accepted(b"4").await;
    node.drained().await;
    assert_eq!(relay.accepted(), 3);
}

#[tokio::test]
async fn dispatch_concurrency_does_not_limit_a_broker() {
    let mut redis = Redis::start().await.unwrap();
    let sink = with(redis.sink(), json!({"publish_timeout_ms": 30_000}));
    let dispatch = json!({"concurrency": 1, "sink_concurrency": 1, "max_stalled": 1});
    let node =
        TestNode::start(json!({"dispatch": dispatch, "sources": {"demo": {"sinks": [sink]}}}))
            .await;
    redis.pause().await.unwrap();
    for _ in 0..20 {
        node.accepted(b"{}").await;
    }
    let all_wait =
        async || (metric(&node, "ankusa_sink_batch_queued{").await? == "20").then_some(());
    until("20 attempts wait for the connection", all_wait).await;
    redis.resume().await.unwrap();
    receive(&mut redis, 20).await;
}

#[tokio::test]
async fn an_api_source_delivers_keeps_its_password_secret_and_is_described_with_the_lifecycle_sink()
{
    let mut redis = Redis::start_with(with_password()).await.unwrap();
    let mut node = TestNode::start(json!({
        "source_store": {"type": "persistent"},
        "secrets": {"kek": "k1:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="},
        "lifecycle": {"sinks": [redis.sink()]},
    }))
    .await;
    let (status, shown) =
        admin(&node, "POST", SOURCES, &json!({"name": "a", "sinks": [redis.sink()]})).await;
    let redacted = format!("redis://[REDACTED]@127.0.0.1:{}", redis.port());
    assert_eq!((status, &shown["sinks"][0]["url"]), (201, &json!(redacted)), "{shown}");
    let event = decode_message(&receive(&mut redis, 1).await[0].payload).unwrap();
    let body: Value = serde_json::from_slice(&event.body.unwrap()).unwrap();
    assert_eq!(
        (&*event.source_id, &body["type"]),
        ("ankusa:lifecycle", &json!("io.ankusa.source.created"))
    );

    // The redacted form can be sent back, and the source works after a restart.
    assert_eq!(admin(&node, "PUT", &format!("{SOURCES}/a"), &shown).await.0, 200);
    assert_eq!(node.stop().await, Some(0));
    node.boot().await;
    let id = node.post("/webhooks/acme.a", b"{}").await.id();
    let has_hook = async || {
        let messages = redis.receive().await.unwrap();
        messages.iter().any(|it| decode_message(&it.payload).unwrap().id == id).then_some(())
    };
    until("the hook arrives", has_hook).await;

    let answer = node.admin("/asyncapi.json").await;
    assert_eq!(answer.header("content-type"), Some("application/asyncapi+json"));
    let document = answer.value();
    let server =
        json!({"redis-1": {"host": format!("127.0.0.1:{}", redis.port()), "protocol": "redis"}});
    assert_eq!(
        (&document["servers"], &document["channels"]["redis-1"]["address"]),
        (&server, &json!("hooks"))
    );
    let messages = document["operations"]["send-redis-1"]["messages"].as_array().unwrap();
    let resolve =
        |reference: &Value| document.pointer(&reference["$ref"].as_str().unwrap()[1..]).unwrap();
    let names: Vec<_> = messages.iter().map(|message| &resolve(resolve(message))["name"]).collect();
    assert_eq!(names, ["acme.a", "ankusa:lifecycle"]);
    assert!(
        resolve(&resolve(resolve(&messages[0]))["payload"]["allOf"][0])["properties"]["claim"]
            .is_object()
    );
    for text in [answer.text(), node.admin("/v1/config").await.text(), body.to_string(), node.log()]
    {
        assert!(!text.contains(PASSWORD), "{text}");
    }
}

#[tokio::test]
async fn the_api_rejects_a_denied_address_the_nodes_own_credentials_and_a_moved_secret() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let (own, url) = (format!("127.0.0.1:{port}"), format!("http://127.0.0.1:{port}"));
    let config = |allow_private| json!({"source_store": {"type": "persistent"}, "egress": {"allow_private": allow_private}});
    let (strict, open) =
        (TestNode::start(config(false)).await, TestNode::start(config(true)).await);
    let nats =
        json!({"type": "nats", "servers": [own], "subject": "s", "auth": {"token": PASSWORD}});
    let sqs = json!({"type": "sqs", "queue_url": format!("{url}/1/q"), "region": "r"});
    let pubsub = json!({"type": "google_pubsub", "endpoint": url, "project": "p", "topic": "t"});
    for (node, sink, expected) in [
        (&strict, sink_at(port), "sinks[0].url: egress denied"),
        (
            &strict,
            with(sink_at(port), json!({"url": format!("redis://0x7f.1:{port}")})),
            "egress denied",
        ),
        (&strict, nats.clone(), "sinks[0].servers[0]: egress denied"),
        (
            &strict,
            json!({"type": "kafka", "brokers": format!("localhost:{port}"), "topic": "t"}),
            "egress denied",
        ),
        (&open, sqs, "sinks[0].access_key_id: is required"),
        (&open, pubsub.clone(), "sinks[0].auth: must not be metadata"),
        (
            &open,
            with(pubsub, json!({"auth": "service_account"})),
            "sinks[0].service_account_key: is required: an API-managed source cannot",
        ),
        (
            &open,
            with(nats.clone(), json!({"tls": {"ca_file": open.path("ca.pem")}})),
            "egress.api_tls_dir",
        ),
    ] {
        let (status, error) =
            admin(node, "POST", SOURCES, &json!({"name": "a", "sinks": [sink]})).await;
        assert!(status == 400 && error.to_string().contains(expected), "{sink}: {error}");
    }

    let (status, mut shown) =
        admin(&open, "POST", SOURCES, &json!({"name": "a", "sinks": [nats]})).await;
    assert_eq!(
        (status, &shown["sinks"][0]["auth"]["token"]),
        (201, &json!("[REDACTED]")),
        "{shown}"
    );
    shown["sinks"][0]["subject"] = json!("changed");
    assert_eq!(admin(&open, "PUT", &format!("{SOURCES}/a"), &shown).await.0, 200);
    shown["sinks"][0]["servers"] = json!([format!("localhost:{port}")]);
    assert_eq!(admin(&open, "PUT", &format!("{SOURCES}/a"), &shown).await.0, 400);
}

struct Loopback;

#[async_trait::async_trait]
impl Lookup for Loopback {
    async fn lookup(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }
}

#[tokio::test]
async fn only_an_api_source_is_denied_a_name_that_resolves_to_a_private_address() {
    let redis = Redis::start().await.unwrap();
    let relay = Relay::start(redis.port(), None).await.unwrap();
    let outbound =
        Outbound::with_lookup(Egress::default(), Arc::new(HostClock), Arc::new(Loopback));
    let sink = with(redis.sink(), json!({"url": format!("redis://broker.test:{}", relay.port())}));
    let spec = serde_json::from_value(sink).unwrap();
    let envelope = Envelope {
        id: HookId::v7(1, 0),
        source_id: "demo".into(),
        tenant_id: None,
        received_at_ms: 1,
        method: "POST".into(),
        path: "/".into(),
        query: None,
        headers: Vec::new(),
        content_type: None,
        body: "{}".into(),
        dedupe_key: None,
        verification: None,
    };
    let delivery = Delivery {
        envelope: Arc::new(envelope),
        attempt: 1,
        replay_id: None,
        forwarded: Vec::new(),
    };

    // It stays alive, so that the guarded sink could wrongly share its client.
    let configured = sinks::build(&spec, &outbound).unwrap();
    assert_eq!(configured.deliver(&delivery).await, Outcome::Ok);
    let outcome = sinks::build_guarded(&spec, &outbound).unwrap().deliver(&delivery).await;
    let reason = "redis: egress denied: broker.test resolves only to 127.0.0.1 (loopback)";
    assert_eq!((outcome, relay.accepted()), (Outcome::Retry(reason.into()), 1));
}
