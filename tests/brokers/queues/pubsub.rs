use std::collections::BTreeSet;

use ankusa_drills_brokers::{Broker, Certificates, PubSub, Relay};
use futures_util::future::join_all;
use serde_json::json;
use tempfile::TempDir;

use super::{
    NOT_RETRIED, RETRIED, assert_delivers, assert_fails, assert_no_overtaking, dead_letters, id_of,
    ordered, post, start, start_in, with,
};
use crate::common::report_skip;
use crate::contract;

#[tokio::test]
async fn the_sink_meets_the_contract() {
    contract::run(&mut PubSub::start().await.unwrap(), "NOT_FOUND").await;
}

#[tokio::test]
async fn the_emulator_of_google_accepts_the_requests() {
    let Some(mut pubsub) = PubSub::start_emulator().await.unwrap() else {
        return report_skip("pubsub-emulator", "google-cloud-cli-pubsub-emulator is not installed");
    };
    let sinks =
        json!({"keyed": ordered(pubsub.sink()), "missing": pubsub.sink_without_destination()});
    let node = start(sinks).await;
    let (id, message) = assert_delivers(&node, &mut pubsub, "keyed").await;
    assert_eq!((message.key.as_deref(), &message.metadata["ankusa_id"]), (Some("order-7"), &id));
    assert_fails(&node, "missing", b"", NOT_RETRIED, "NOT_FOUND").await;
}

#[tokio::test]
async fn tokens_come_from_the_configuration_a_key_or_the_metadata_server() {
    let (mut pubsub, dir) = (PubSub::start().await.unwrap(), TempDir::new().unwrap());
    let (port, files) = (pubsub.fake().unwrap().port(), Certificates::create(dir.path()).unwrap());
    let relay = Relay::start(port, Some(&files)).await.unwrap();
    let token = json!({
        "auth": "token", "token": "first", "endpoint": format!("https://localhost:{}", relay.port()),
        "tls": {"ca_file": files.ca},
    });
    let key = json!({
        "type": "service_account", "client_email": "node@test-project",
        "private_key": rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem(),
        "token_uri": format!("http://127.0.0.1:{port}/token"),
    });
    let (key_file, token_file) = (dir.path().join("key.json"), dir.path().join("token"));
    std::fs::write(&key_file, key.to_string()).unwrap();
    std::fs::write(&token_file, "first\n").unwrap();
    let rotated = json!({"auth": "token", "token": format!("${{file:{}}}", token_file.display())});
    let key = json!({"auth": "service_account", "service_account_key": key.to_string()});
    let sinks = json!({
        "token": with(pubsub.sink(), token),
        "key": with(pubsub.sink(), key),
        "variable": with(pubsub.sink(), json!({"auth": "service_account"})),
        "rotated": with(pubsub.sink(), rotated),
        "metadata": with(pubsub.sink(), json!({"auth": "metadata"})),
    });
    let variables = [
        ("GCE_METADATA_HOST", &*format!("127.0.0.1:{port}")),
        ("GOOGLE_APPLICATION_CREDENTIALS", key_file.to_str().unwrap()),
    ];
    let (node, _process) = start_in(&variables, sinks).await;

    pubsub.fake().unwrap().state().token = Some("first".into());
    for source in ["token", "key", "variable", "rotated", "metadata"] {
        assert_delivers(&node, &mut pubsub, source).await;
    }
    // A revoked token is replaced, if it can be.
    pubsub.fake().unwrap().state().token = Some("second".into());
    std::fs::write(&token_file, "second\n").unwrap();
    for source in ["key", "variable", "rotated", "metadata"] {
        assert_delivers(&node, &mut pubsub, source).await;
    }
    assert_fails(&node, "token", b"", NOT_RETRIED, "UNAUTHENTICATED").await;
}

#[tokio::test]
async fn errors_are_classified_by_their_status_name() {
    let mut pubsub = PubSub::start().await.unwrap();
    let node = start(json!({"demo": pubsub.sink()})).await;
    for (rejection, attempts, reason) in [
        ((403, "PERMISSION_DENIED", "Not authorized."), NOT_RETRIED, "DENIED: Not authorized."),
        ((500, "INTERNAL", ""), RETRIED, "HTTP 500: INTERNAL"),
        ((403, "", ""), RETRIED, "HTTP 403"),
        ((200, "", ""), RETRIED, "0 ids for 1 messages"),
    ] {
        pubsub.fake().unwrap().state().rejections = [rejection; 2].into();
        assert_fails(&node, "demo", b"", attempts, reason).await;
    }
    pubsub.fake().unwrap().state().rejections = [(429, "RESOURCE_EXHAUSTED", "")].into();
    super::guard::assert_throttled(&pubsub.sink()).await;
    assert_delivers(&node, &mut pubsub, "demo").await;
}

#[tokio::test]
async fn an_invalid_message_fails_alone_in_batches_with_and_without_keys() {
    let mut pubsub = PubSub::start().await.unwrap();
    pubsub.fake().unwrap().state().invalid_text = Some("text/invalid".into());
    let sink = with(pubsub.sink(), json!({"batch_linger_ms": 200, "retry": {"max_attempts": 20}}));
    let fixed = |key: &str| with(sink.clone(), json!({"ordering_key": key}));
    let node = start(json!({"plain": sink, "a": fixed("a"), "b": fixed("b")})).await;
    let mut invalid = BTreeSet::new();
    for sources in [&["plain"][..], &["plain", "a", "b"]] {
        let hook = async |n: usize| {
            let content_type = if n == 20 { "text/invalid" } else { "text/plain" };
            post(&node, sources[n % sources.len()], &[("content-type", content_type)], b"").await
        };
        let mut ids = join_all((0..40).map(hook)).await;
        invalid.insert(ids.remove(20));
        let dead = dead_letters(&node).await;
        let dead: BTreeSet<_> =
            dead.iter().map(|it| it["id"].as_str().unwrap().to_owned()).collect();
        assert_eq!(dead, invalid);
        let received = pubsub.receive().await.unwrap();
        assert_eq!(received.iter().map(id_of).collect::<BTreeSet<_>>(), BTreeSet::from_iter(ids));
        for message in received {
            let source = message.metadata["ankusa_source_id"].as_str();
            assert_eq!(message.key.as_deref(), Some(source).filter(|it| *it != "plain"));
        }
    }
    assert!(pubsub.fake().unwrap().state().batches.iter().any(|&messages| messages > 1));
}

#[tokio::test]
async fn a_message_that_timed_out_does_not_overtake_its_lane() {
    let mut pubsub = PubSub::start().await.unwrap();
    let relay = Relay::start(pubsub.fake().unwrap().port(), None).await.unwrap();
    let endpoint = format!("http://127.0.0.1:{}", relay.port());
    let sink = with(pubsub.sink(), json!({"endpoint": endpoint, "timeout_ms": 1_000}));
    assert_no_overtaking(&mut pubsub, &relay, sink).await;
}
