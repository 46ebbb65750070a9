use ankusa_drills_brokers::async_nats::jetstream::{self, stream};
use ankusa_drills_brokers::async_nats::{self, AuthError, ConnectOptions};
use ankusa_drills_brokers::nkeys::KeyPair;
use ankusa_drills_brokers::{Broker, Certificates, Nats, Relay};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{
    NOT_RETRIED, RETRIED, assert_delivers, assert_fails, assert_no_overtaking, ordered, post,
    sources, start, with,
};
use crate::common::TestNode;
use crate::common::node::run;
use crate::contract;

#[tokio::test]
async fn the_sink_meets_the_contract() {
    contract::run(&mut Nats::start().await.unwrap(), "no_stream: no available JetStream stream")
        .await;
}

#[tokio::test]
async fn only_an_acknowledgement_of_a_stream_confirms_a_message() {
    let mut nats = Nats::start().await.unwrap();
    let impostor = async_nats::connect(format!("127.0.0.1:{}", nats.port())).await.unwrap();
    let subjects = vec!["unread".to_owned()];
    let retention = stream::RetentionPolicy::Interest;
    let unread =
        stream::Config { name: "unread".into(), subjects, retention, ..Default::default() };
    jetstream::new(impostor.clone()).create_stream(unread).await.unwrap();
    let mut requests = impostor.subscribe("core.in").await.unwrap();
    impostor.flush().await.unwrap();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            impostor.publish(request.reply.unwrap(), "{}".into()).await.unwrap();
        }
    });
    let mut stopped = Relay::start(nats.port(), None).await.unwrap();
    stopped.stop().await;
    let servers = [stopped.port(), nats.port()].map(|port| format!("127.0.0.1:{port}"));
    let large = json!({"inline_max_bytes": 4 << 20, "max_message_bytes": 8 << 20});
    let ipv6 = contract::over_ipv6(servers[1].clone()).await;
    let dir = TempDir::new().unwrap();
    let files = Certificates::create(dir.path()).unwrap();
    let terminator = Relay::start(nats.port(), Some(&files)).await.unwrap();
    let tls_first = json!({"servers": [format!("tls://localhost:{}", terminator.port())], "tls": {"ca_file": files.ca}});
    let node = start(json!({
        "ipv6": with(nats.sink(), json!({"servers": [ipv6]})),
        "tls_first": with(nats.sink(), tls_first),
        "unread": with(nats.sink(), json!({"subject": "unread"})),
        "keyed": ordered(nats.sink()),
        "second_server": with(nats.sink(), json!({"servers": servers})),
        "core": with(nats.sink(), json!({"subject": "core.in"})),
        "large": with(nats.sink(), large),
    }))
    .await;

    let (id, message) = assert_delivers(&node, &mut nats, "keyed").await;
    assert_eq!(message.metadata["Nats-Msg-Id"], id);
    assert_eq!(message.metadata["ankusa_ordering_key"], "order-7");
    for source in ["second_server", "ipv6", "tls_first"] {
        assert_delivers(&node, &mut nats, source).await;
    }
    post(&node, "unread", &[], b"").await;
    node.logged("its retention is interest and it has no consumer").await;
    assert_fails(&node, "core", b"", RETRIED, "not from JetStream").await;
    assert_fails(&node, "large", &vec![0; 500_000], NOT_RETRIED, "JetStream error 10054").await;
    assert_fails(&node, "large", &vec![0; 900_000], NOT_RETRIED, "max_payload_exceeded").await;
    assert_delivers(&node, &mut nats, "large").await;
    assert_eq!(node.log().matches("can discard delivered hooks").count(), 1);

    let on = |subject| with(nats.sink(), json!({"subject": subject}));
    let sinks = [nats.sink(), on("hooks.audit"), on("hooks.billing"), nats.sink()];
    contract::each_sink_stores_each_hook(&mut nats, &sinks).await;

    // Sinks of different streams cannot collide, and keep the plain id.
    let sinks = [nats.sink(), with(nats.sink(), json!({"subject": "unread"}))];
    let node = TestNode::start(json!({"sources": {"apart": {"sinks": sinks}}})).await;
    let (id, message) = assert_delivers(&node, &mut nats, "apart").await;
    assert_eq!(message.metadata["Nats-Msg-Id"], id);
}

#[tokio::test]
async fn tls_passwords_nkeys_and_permissions_apply() {
    let (dir, key) = (TempDir::new().unwrap(), KeyPair::new_user());
    let files = Certificates::create(dir.path()).unwrap();
    let Certificates { ca, server, server_key, client, client_key } = files.clone();
    let config = format!(
        r#"tls {{ ca_file: {ca:?}, cert_file: {server:?}, key_file: {server_key:?}, verify: true, timeout: 20 }}
        authorization {{ timeout: 20, users: [
            {{user: ann, password: hunter2}}
            {{nkey: {}}}
            {{user: mute, password: hunter2, permissions: {{publish: {{deny: ">"}}}}}}
            {{user: deaf, password: hunter2, permissions: {{subscribe: {{deny: ">"}}}}}}
        ] }}"#,
        key.public_key()
    );
    let login = ConnectOptions::with_user_and_password("ann".into(), "hunter2".into())
        .add_root_certificates(ca.clone())
        .add_client_certificate(client, client_key);
    let mut nats = Nats::start_with(&config, login).await.unwrap();
    let at = |host: &str| json!({"servers": [format!("tls://{host}:{}", nats.port())]});
    let anonymous = with(with(nats.sink(), at("localhost")), json!({"tls": files.sink_tls()}));
    let user = |name: &str, password: &str| {
        with(anonymous.clone(), json!({"auth": {"username": name, "password": password}}))
    };
    let mut without_certificate = user("ann", "hunter2");
    without_certificate["tls"] = json!({"ca_file": ca});
    let node = start(json!({
        "password": user("ann", "hunter2"),
        "nkey": with(anonymous.clone(), json!({"auth": {"nkey_seed": key.seed().unwrap()}})),
        "wrong": user("ann", "hunter3"),
        "mute": user("mute", "hunter2"),
        "deaf": user("deaf", "hunter2"),
        "other_name": with(user("ann", "hunter2"), at("127.0.0.1")),
        "no_certificate": without_certificate,
    }))
    .await;

    assert_delivers(&node, &mut nats, "password").await;
    assert_delivers(&node, &mut nats, "nkey").await;
    for (source, reason) in [
        ("wrong", "authorization violation"),
        ("mute", "Permissions Violation for Publish to \"hooks.in\""),
        ("deaf", "Permissions Violation for Subscription"),
        ("other_name", "is not valid for"),
        ("no_certificate", "cannot connect to localhost"),
    ] {
        assert_fails(&node, source, b"", RETRIED, reason).await;
    }
    assert!(!node.log().contains("hunter"), "{}", node.log());
}

fn jwt(issuer: &KeyPair, subject: &KeyPair, claims: Value) -> String {
    let header = json!({"typ": "JWT", "alg": "ed25519-nkey"});
    let (iss, sub) = (issuer.public_key(), subject.public_key());
    let body =
        json!({"iat": 1, "iss": iss, "sub": sub, "nats": with(claims, json!({"version": 2}))});
    let signed = [header, body].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(issuer.sign(signed.as_bytes()).unwrap()))
}

#[tokio::test]
async fn a_token_or_a_jwt_authenticates() {
    let login = ConnectOptions::with_token("hunter2".into());
    let config = "authorization { token: hunter2, timeout: 20 }";
    let mut by_token = Nats::start_with(config, login).await.unwrap();

    let (operator, user) = (KeyPair::new_operator(), KeyPair::new_user());
    let (system, account) = (KeyPair::new_account(), KeyPair::new_account());
    let limits = json!({"subs": -1, "data": -1, "payload": -1});
    let storage = json!({"conn": -1, "disk_storage": -1, "streams": -1, "consumer": -1});
    let account_claims = json!({"type": "account", "limits": with(limits.clone(), storage)});
    let (system_id, account_id) = (system.public_key(), account.public_key());
    let config = format!(
        "operator: {:?}\nsystem_account: {system_id}\nresolver: MEMORY\n\
         resolver_preload {{ {system_id}: {:?}, {account_id}: {:?} }}",
        jwt(&operator, &operator, json!({"type": "operator"})),
        jwt(&operator, &system, json!({"type": "account"})),
        jwt(&operator, &account, account_claims),
    );
    let token = jwt(&account, &user, with(limits, json!({"type": "user"})));
    let auth = json!({"auth": {"jwt": token, "nkey_seed": user.seed().unwrap()}});
    let sign = move |nonce: Vec<u8>| std::future::ready(user.sign(&nonce).map_err(AuthError::new));
    let mut by_jwt =
        Nats::start_with(&config, ConnectOptions::with_jwt(token, sign)).await.unwrap();

    let node = start(json!({
        "token": with(by_token.sink(), json!({"auth": {"token": "hunter2"}})),
        "jwt": with(by_jwt.sink(), auth),
    }))
    .await;
    assert_delivers(&node, &mut by_token, "token").await;
    assert_delivers(&node, &mut by_jwt, "jwt").await;

    let invalid = with(by_jwt.sink(), json!({"auth": {"nkey_seed": "hunter2"}}));
    let node = TestNode::new(sources(json!({"invalid": invalid})));
    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    let error = run(check).await.err;
    assert!(error.contains("auth.nkey_seed: is not an NKey seed"), "{error}");
}

#[tokio::test]
async fn a_message_that_timed_out_does_not_overtake_its_lane() {
    let mut nats = Nats::start().await.unwrap();
    let relay = Relay::start(nats.port(), None).await.unwrap();
    let servers = [format!("127.0.0.1:{}", relay.port())];
    let sink = with(nats.sink(), json!({"servers": servers, "publish_timeout_ms": 1_000}));
    assert_no_overtaking(&mut nats, &relay, sink).await;
}
