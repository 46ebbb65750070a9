//! The egress guard for sinks of API-managed sources. Every address is a listener of the test.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ankusa_actors::model::egress::{Egress, EgressConfig};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_node::host::HostClock;
use ankusa_node::sinks::{Lookup, Outbound, build_guarded};
use async_trait::async_trait;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::common::in_time;

/// Resolves every name to loopback.
struct Loopback;

#[async_trait]
impl Lookup for Loopback {
    async fn lookup(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }
}

fn guarded(spec: &Value, allow_private: bool) -> Result<Arc<dyn Sink>, String> {
    let egress = Egress::new(&EgressConfig { allow_http: true, allow_private, allow: vec![] });
    let outbound = Outbound::with_lookup(egress.unwrap(), Arc::new(HostClock), Arc::new(Loopback));
    let spec = serde_json::from_value(spec.clone()).unwrap();
    build_guarded(&spec, &outbound).map_err(|error| error.to_string())
}

async fn deliver(sink: &dyn Sink) -> Outcome {
    let envelope = Arc::new(Envelope {
        id: HookId::parse("01890eb6-ac96-7000-8000-000000000000").unwrap(),
        source_id: "demo".into(),
        tenant_id: None,
        received_at_ms: 0,
        method: "POST".into(),
        path: "/".into(),
        query: None,
        headers: vec![],
        content_type: None,
        body: "{}".into(),
        dedupe_key: None,
        verification: None,
    });
    let delivery = Delivery { envelope, attempt: 1, replay_id: None, forwarded: vec![] };
    sink.deliver(&delivery).await
}

/// Asserts that the sink of `spec` is throttled on its first attempt.
pub(super) async fn assert_throttled(spec: &Value) {
    let outcome = deliver(&*guarded(spec, true).unwrap()).await;
    assert!(matches!(outcome, Outcome::RetryAfter { .. }), "{outcome:?}");
}

/// Returns the reason of a failed delivery.
async fn fail(sink: &dyn Sink) -> String {
    let outcome = deliver(sink).await;
    let Outcome::Retry(reason) = outcome else { panic!("{outcome:?}") };
    reason
}

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

fn assert_unvisited(listener: TcpListener) {
    let accepted = listener.into_std().unwrap().accept();
    assert_eq!(accepted.unwrap_err().kind(), io::ErrorKind::WouldBlock);
}

fn pubsub(endpoint: &str) -> Value {
    json!({"type": "google_pubsub", "project": "test-project", "topic": "hooks", "endpoint": endpoint})
}

#[tokio::test]
async fn a_sink_connects_only_to_the_address_that_the_guard_permits() {
    let specs: [fn(String) -> Value; 4] = [
        |at| json!({"type": "nats", "servers": [at], "subject": "hooks"}),
        |at| json!({"type": "rabbitmq", "url": format!("amqp://{at}"), "exchange": "hooks"}),
        |at| super::with(pubsub(&format!("http://{at}")), json!({"auth": "none"})),
        |at| {
            json!({"type": "sqs", "queue_url": format!("http://{at}/1/hooks"), "region": "test",
                   "access_key_id": "test", "secret_access_key": "test"})
        },
    ];
    for spec in specs {
        let (listener, port) = listen().await;
        let spec = spec(format!("broker.test:{port}"));
        let reason = fail(&*guarded(&spec, false).unwrap()).await;
        assert!(reason.contains("egress denied: broker.test resolves only to"), "{reason}");
        let listener = listener.into_std().unwrap();
        assert!(listener.accept().is_err(), "{spec}");

        let (listener, sink) =
            (TcpListener::from_std(listener).unwrap(), guarded(&spec, true).unwrap());
        let accept = async { drop(in_time("the sink connects", listener.accept()).await) };
        tokio::join!(fail(&*sink), accept);
    }
}

#[tokio::test]
async fn a_nats_client_neither_follows_announced_servers_nor_logs_in_again() {
    let ((server, port), (announced, announced_port)) = (listen().await, listen().await);
    let info = json!({
        "headers": true, "max_payload": 1 << 20, "connect_urls": [format!("127.0.0.1:{announced_port}")],
    });
    // Serves one connection until it publishes or closes, and returns the number of lines.
    let serve = async || {
        let mut stream = BufReader::new(server.accept().await.unwrap().0);
        stream.write_all(format!("INFO {info}\r\n").as_bytes()).await.unwrap();
        let (mut line, mut lines) = (String::new(), 0);
        while stream.read_line(&mut line).await.unwrap_or(0) > 0 && !line.starts_with("HPUB") {
            if line.starts_with("PING") {
                stream.write_all(b"PONG\r\n").await.unwrap();
            }
            (line, lines) = (String::new(), lines + 1);
        }
        lines
    };
    let spec =
        json!({"type": "nats", "servers": [format!("127.0.0.1:{port}")], "subject": "hooks"});
    let sink = guarded(&spec, true).unwrap();
    let twice = in_time("the client reconnects", async { (serve().await, serve().await) });
    let (reason, (first, second)) = tokio::join!(fail(&*sink), twice);
    assert!(reason.contains("closed before the acknowledgement"), "{reason}");
    assert!(first > 0 && second == 0, "{first} {second}");
    assert_unvisited(announced);
}

#[tokio::test]
async fn a_service_account_must_be_the_sources_own_and_get_tokens_from_google() {
    let (listener, port) = listen().await;
    let address = format!("http://127.0.0.1:{port}");
    let mut spec = super::with(pubsub(&address), json!({"auth": "service_account"}));
    let error = guarded(&spec, true).err().unwrap();
    assert!(error.contains("service_account_key: is required"), "{error}");

    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let key = json!({
        "type": "service_account", "client_email": "node@test-project",
        "private_key": pair.serialize_pem(), "token_uri": address,
    });
    spec["service_account_key"] = key.to_string().into();
    let error = guarded(&spec, true).err().unwrap();
    assert!(error.contains("must have Google's token_uri"), "{error}");
    assert_unvisited(listener);
}
