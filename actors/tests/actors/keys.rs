//! The key fetcher: shared and limited fetches, outages, rotations, subscriptions and the release of quarantined hooks.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::edge::RequestHead;
use ankusa_actors::model::source::{Protocol, SourceSpec};
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimSink;
use ankusa_actors::ports::{KeyClient, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::common::jobs::JsonJobs;
use crate::common::{Bench, HTTP};

const TOPIC: &str = "arn:aws:sns:us-east-1:123456789012:orders";

fn vector(pointer: &str) -> Value {
    let file =
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/remote_keys.json"));
    serde_json::from_str::<Value>(file).unwrap().pointer(pointer).unwrap().clone()
}

fn text(pointer: &str) -> String {
    vector(pointer).as_str().unwrap().to_owned()
}

/// Gives every request the same response after a delay, except that it has no certificate named `absent`.
#[derive(Debug, Default)]
struct Provider {
    response: Mutex<(u16, String, Duration)>,
    requests: Mutex<Vec<String>>,
}

impl Provider {
    fn respond(&self, status: u16, body: String, delay_ms: u64) {
        *self.response.lock().unwrap() = (status, body, Duration::from_millis(delay_ms));
    }

    /// Serves a key set with the key of the RS256 token (0) or of the ES256 token (1).
    fn publish(&self, key: usize) {
        self.respond(200, json!({"keys": [vector(&format!("/jwks/keys/{key}"))]}).to_string(), 100);
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

#[async_trait]
impl KeyClient for Provider {
    async fn get(&self, url: &str, _max_bytes: usize) -> Result<(u16, Vec<u8>), String> {
        self.requests.lock().unwrap().push(url.to_owned());
        let (status, body, delay) = self.response.lock().unwrap().clone();
        sleep(delay).await;
        Ok((if url.contains("absent") { 404 } else { status }, body.into_bytes()))
    }
}

/// Returns a bench whose only source quarantines the hooks that fail this `verify` block.
fn bench(verify: Value) -> (Bench, Arc<Provider>) {
    let (mut bench, provider) = (Bench::default(), Arc::<Provider>::default());
    bench.options.key_client = Some(Arc::clone(&provider) as Arc<dyn KeyClient>);
    configure(&mut bench, verify);
    (bench, provider)
}

fn configure(bench: &mut Bench, verify: Value) {
    let spec = json!({"verify": verify, "on_verify_failure": "quarantine"});
    let spec: SourceSpec = serde_json::from_value(spec).unwrap();
    let Protocol { verifier, answers } = spec.protocol().unwrap();
    let sink: Arc<dyn Sink> = Arc::new(SimSink::new(HTTP, "http"));
    let on_verify_failure = spec.on_verify_failure;
    let source = Source { verifier, answers, on_verify_failure, ..Source::new("a", vec![sink]) };
    bench.sources = Arc::new([source].into_iter().collect());
}

fn jwt() -> Value {
    json!({"type": "jwt", "jwks_url": "https://issuer.test/keys", "issuer": "https://issuer.test", "audience": "hooks"})
}

fn sns(topic: &str) -> Value {
    json!({"type": "aws_sns", "topic_arns": topic, "endpoint": "https://sns.test"})
}

/// Posts as a client that waits for `100 Continue`, and returns the status.
async fn post(node: &Node, authorization: String, body: String) -> u16 {
    let head = RequestHead {
        method: "POST".to_owned(),
        path: "/webhooks/a".to_owned(),
        query: None,
        headers: vec![
            (Bytes::from("authorization"), Bytes::from(authorization)),
            (Bytes::from("expect"), Bytes::from("100-continue")),
        ],
        content_length: None,
        remote: None,
        peer: None,
    };
    let admitted = node.addresses().ingest.begin(&head).unwrap();
    node.handles().receive(admitted, head, body.into()).await.answer.status().unwrap()
}

async fn token(node: &Node, algorithm: &str) -> u16 {
    post(node, format!("Bearer {}", text(&format!("/tokens/{algorithm}"))), String::new()).await
}

async fn message(node: &Node, name: &str) -> u16 {
    post(node, String::new(), text(&format!("/sns/{name}"))).await
}

/// Posts an SNS message that names a certificate that does not exist.
async fn absent(node: &Node, number: u32) -> u16 {
    let body = text("/sns/version_1").replace("0123abcd", &format!("absent{number}"));
    post(node, String::new(), body).await
}

async fn seconds(count: u64) {
    sleep(Duration::from_secs(count)).await;
}

#[tokio::test(start_paused = true)]
async fn requests_share_a_fetch_and_only_a_later_one_can_fail_a_token() {
    let (bench, provider) = bench(jwt());
    provider.publish(0);
    let node = bench.start().await;
    seconds(30).await;
    assert_eq!(provider.requests().len(), 0);
    let statuses = join_all(["RS256", "RS256", "ES256"].map(|it| token(&node, it))).await;
    assert_eq!(statuses, [201, 201, 503]);
    assert_eq!((token(&node, "ES256").await, provider.requests().len()), (503, 1));
    seconds(10).await;
    assert_eq!((token(&node, "ES256").await, provider.requests().len()), (202, 2));
    provider.publish(1);
    seconds(10).await;
    assert_eq!(token(&node, "ES256").await, 201);
    assert_eq!(bench.durable().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn keys_outlast_an_outage_and_a_crash_until_the_issuer_withdraws_them() {
    let (bench, provider) = bench(jwt());
    provider.publish(0);
    let node = bench.start().await;
    assert_eq!(token(&node, "RS256").await, 201);
    assert!(node.addresses().board.crash("key_fetcher"));
    for (status, body, delay_ms, error) in [
        (500, String::new(), 0, "returned 500"),
        (404, String::new(), 0, "returned 404"),
        (302, String::new(), 0, "redirects are not followed"),
        (200, "{}".to_owned(), 0, "is not a JSON Web Key Set"),
        (200, " ".repeat(5 << 20), 0, "exceeds 4194304 bytes"),
        (200, String::new(), 60_000, "no response within 8 seconds"),
    ] {
        provider.respond(status, body, delay_ms);
        seconds(700).await;
        let failures = node.addresses().keys.failures();
        assert!(failures[0].1.contains(error), "{failures:?}");
        assert_eq!(
            [token(&node, "RS256").await, token(&node, "ES256").await],
            [201, 503],
            "{error}"
        );
    }
    provider.publish(1);
    seconds(100).await;
    assert!(node.addresses().keys.failures().is_empty());
    assert_ne!(token(&node, "RS256").await, 201);
}

#[tokio::test(start_paused = true)]
async fn a_slow_fetch_continues_for_the_retry() {
    let (bench, provider) = bench(sns(TOPIC));
    provider.respond(200, text("/certificate"), 5_000);
    let node = bench.start().await;
    assert_eq!(message(&node, "version_1").await, 503);
    seconds(3_600).await;
    assert_eq!((message(&node, "version_1").await, provider.requests().len()), (201, 1));
}

#[tokio::test(start_paused = true)]
async fn a_subscription_is_acknowledged_only_once_it_is_verified_and_confirmed() {
    let (bench, provider) = bench(sns(TOPIC));
    provider.respond(200, text("/certificate"), 0);
    let node = bench.start().await;
    let forged = text("/sns/subscription").replace("abc\"", "xyz\"");
    assert_eq!(post(&node, String::new(), forged).await, 202);
    assert_eq!((message(&node, "unsubscription").await, provider.requests().len()), (200, 1));
    seconds(60).await;
    assert_eq!(node.addresses().keys.unsubscribed(), [("a".to_owned(), TOPIC.to_owned())]);
    for (status, expected) in [(500, 503), (200, 200)] {
        provider.respond(status, String::new(), 0);
        assert_eq!(message(&node, "subscription").await, expected);
    }
    let url = format!("https://sns.test/?Action=ConfirmSubscription&TopicArn={TOPIC}&Token=abc");
    assert_eq!(provider.requests()[1..], [url.clone(), url]);
    assert_eq!(bench.stored().len(), 0);
    seconds(1).await;
    assert!(node.addresses().keys.unsubscribed().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_its_keys_and_skips_a_certificate_that_does_not_exist() {
    let (mut bench, provider) = bench(sns(&TOPIC.replace("orders", "typo")));
    bench.settings.roles.dispatch = true;
    let node = bench.start().await;
    let forged = text("/sns/version_2").replace("0123abcd", "absent");
    for body in [forged, text("/sns/version_1"), text("/sns/subscription")] {
        assert_eq!(post(&node, String::new(), body).await, 202);
        seconds(1).await;
    }
    let limit = node.stop_limit();
    node.stop(limit).await;

    configure(&mut bench, sns(TOPIC));
    provider.respond(500, String::new(), 0);
    // The hooks are verified for the time at which they arrived.
    bench.clock.step_ms(2 * 86_400_000);
    let node = bench.start().await;
    let admin = node.handles().admin.clone();
    let (job, _) = admin.start_job(&json!({"kind": "quarantine"})).await.unwrap();
    let progress = || {
        let job = admin.job(job["id"].as_str().unwrap()).unwrap();
        json!([job["state"], job["moved"], job["skipped"]])
    };
    seconds(60).await;
    assert_eq!(progress(), json!(["running", 0, 1]));
    provider.respond(200, text("/certificate"), 0);
    seconds(60).await;
    assert_eq!(progress(), json!(["done", 1, 2]));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_changes_under_its_id_is_fetched_once_per_interval() {
    let (bench, provider) = bench(jwt());
    let mut other = vector("/jwks/keys/1");
    other["kid"] = vector("/jwks/keys/0/kid");
    provider.respond(200, json!({"keys": [other]}).to_string(), 100);
    let node = bench.start().await;
    assert_eq!([token(&node, "RS256").await, token(&node, "RS256").await], [202, 202]);
    seconds(10).await;
    assert_eq!(join_all(["RS256"; 2].map(|it| token(&node, it))).await, [202, 202]);
    assert_eq!(provider.requests().len(), 2);
    provider.respond(500, String::new(), 0);
    seconds(10).await;
    assert_eq!(token(&node, "RS256").await, 503);
    provider.publish(0);
    seconds(10).await;
    assert_eq!(token(&node, "RS256").await, 201);
}

#[tokio::test(start_paused = true)]
async fn an_empty_key_set_withdraws_the_last_key() {
    let (bench, provider) = bench(jwt());
    provider.publish(0);
    let node = bench.start().await;
    assert_eq!(token(&node, "RS256").await, 201);
    provider.respond(200, json!({"keys": []}).to_string(), 0);
    seconds(700).await;
    assert_eq!(token(&node, "RS256").await, 503);
    assert!(node.addresses().keys.failures()[0].1.contains("has no signing key"));
    provider.publish(0);
    seconds(100).await;
    assert!(node.addresses().keys.failures().is_empty());
}

#[tokio::test(start_paused = true)]
async fn forged_names_delay_a_new_certificate_by_one_retry_and_a_proven_one_not_at_all() {
    let (bench, provider) = bench(sns(TOPIC));
    provider.respond(200, text("/certificate"), 0);
    for (name, statuses) in [("version_1", vec![503, 201]), ("version_2", vec![201])] {
        let node = bench.start().await;
        for (round, expected) in (0..).zip(statuses) {
            let before = provider.requests().len();
            join_all((0..50).map(|number| absent(&node, round * 50 + number))).await;
            assert_eq!(provider.requests().len() - before, 16);
            assert_eq!(message(&node, name).await, expected);
            seconds(20).await;
        }
        let limit = node.stop_limit();
        node.stop(limit).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_certificate_keeps_its_failure_whatever_other_requests_name() {
    for (status, fetches) in [(500, 3), (403, 2)] {
        let (bench, provider) = bench(sns(TOPIC));
        provider.respond(status, String::new(), 0);
        let node = bench.start().await;
        assert_eq!([message(&node, "version_1").await, absent(&node, 0).await], [503, 503]);
        assert!(node.addresses().keys.failures()[0].1.contains(&status.to_string()));
        provider.respond(200, text("/certificate"), 0);
        seconds(700).await;
        assert_eq!(
            (node.addresses().keys.failures().len(), provider.requests().len()),
            (0, fetches)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_certificate_is_dropped_ten_minutes_after_its_last_request() {
    let (bench, provider) = bench(sns(TOPIC));
    provider.respond(302, String::new(), 0);
    let node = bench.start().await;
    for _ in 0..2 {
        assert_eq!(message(&node, "version_1").await, 503);
        seconds(455).await;
        assert_eq!(node.addresses().keys.failures().len(), 1);
    }
    seconds(200).await;
    assert_eq!(node.addresses().keys.failures().len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_release_fetches_a_key_that_was_published_after_its_hooks_arrived() {
    let (mut bench, provider) = bench(jwt());
    bench.settings.roles.dispatch = true;
    provider.publish(0);
    let node = bench.start().await;
    for _ in 0..2 {
        assert_eq!(token(&node, "ES256").await, 202);
        seconds(11).await;
    }
    provider.publish(1);
    let admin = node.handles().admin.clone();
    let (job, _) = admin.start_job(&json!({"kind": "quarantine"})).await.unwrap();
    seconds(60).await;
    let job = admin.job(job["id"].as_str().unwrap()).unwrap();
    assert_eq!(json!([job["state"], job["moved"]]), json!(["done", 2]));
}

#[tokio::test(start_paused = true)]
async fn one_fetch_decides_every_quarantined_token_with_an_unknown_key() {
    let (mut bench, provider) = bench(jwt());
    let mut verify = jwt();
    verify["audience"] = json!("typo");
    configure(&mut bench, verify);
    bench.settings.roles.dispatch = true;
    let node = bench.start().await;
    for _ in 0..3 {
        assert_eq!(token(&node, "ES256").await, 202);
        seconds(1).await;
    }
    let limit = node.stop_limit();
    node.stop(limit).await;

    configure(&mut bench, jwt());
    provider.publish(0);
    let node = bench.start().await;
    let admin = node.handles().admin.clone();
    let (job, _) = admin.start_job(&json!({"kind": "quarantine"})).await.unwrap();
    seconds(60).await;
    let job = admin.job(job["id"].as_str().unwrap()).unwrap();
    assert_eq!(
        json!([job["state"], job["skipped"], provider.requests().len()]),
        json!(["done", 3, 1])
    );
}
