//! Direct mode on a complete node with scripted sinks.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::claim_check::{ClaimCheckSettings, ClaimStore, ClaimStores};
use ankusa_actors::direct::DirectConfig;
use ankusa_actors::edge::{Answer, RequestHead, Routing};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::node::{Mode, Node};
use ankusa_actors::ports::sim::{SimBlob, SimSink};
use ankusa_actors::ports::{AttemptTerms, Attempted, Delivery, Events, Outcome, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use bytes::Bytes;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::common::{Bench, HTTP, open_source};

const SECOND: Duration = Duration::from_secs(1);
const FOREVER: Duration = Duration::from_secs(3_600);

fn sinks<const N: usize>() -> [Arc<SimSink>; N] {
    std::array::from_fn(|_| Arc::new(SimSink::new(HTTP, "http")))
}

fn bench(config: DirectConfig, sources: Vec<(&str, Vec<Arc<dyn Sink>>)>) -> Bench {
    let mut bench = Bench::default();
    let source = |(id, sinks)| Source { sinks, ..open_source(id, "default", &[]) };
    bench.sources = Arc::new(sources.into_iter().map(source).collect());
    bench.settings.ingest.routing = Routing::TenantPath;
    bench.options.mode = Mode::Direct(config);
    bench
}

fn sending(node: &Node, source: &str, body: &'static str) -> JoinHandle<Answer> {
    let addresses = node.addresses().clone();
    let head = RequestHead {
        method: "POST".to_owned(),
        path: format!("/webhooks/acme/{source}"),
        query: None,
        headers: Vec::new(),
        content_length: None,
        remote: None,
        peer: None,
    };
    tokio::spawn(async move {
        let admitted = addresses.ingest.begin(&head).unwrap();
        addresses
            .receiver()
            .receive(admitted, head, Bytes::from_static(body.as_bytes()))
            .await
            .answer
    })
}

/// Returns the response to a hook, and the virtual time that it took.
async fn send(node: &Node, source: &str) -> (Answer, Duration) {
    let started = Instant::now();
    (sending(node, source, "hook").await.unwrap(), started.elapsed())
}

async fn status(node: &Node, source: &str) -> u16 {
    send(node, source).await.0.status().unwrap()
}

fn admin(node: &Node) -> Admin {
    node.handles().admin.clone()
}

fn count(bench: &Bench, event: &str) -> usize {
    bench.events.lines().iter().filter(|line| line.contains(event)).count()
}

fn refused() -> Outcome {
    Outcome::Retry("connection refused".to_owned())
}

#[tokio::test(start_paused = true)]
async fn the_ack_waits_for_every_sink_and_one_failure_is_a_503() {
    let [fast, slow] = sinks();
    fast.slow(SECOND * 2);
    slow.slow(SECOND * 3);
    let bench = bench(DirectConfig::default(), vec![("a", vec![fast.clone(), slow.clone()])]);
    let node = bench.start().await;

    let (answer, took) = send(&node, "a").await;
    assert_eq!((answer, took), (Answer::accepted(slow.deliveries()[0].envelope.id), SECOND * 3));
    assert_eq!((fast.journal(), bench.stored()), (slow.journal(), Vec::new()));

    slow.slow(Duration::ZERO);
    let later = Outcome::RetryAfter { ms: 6_500, reason: "busy".to_owned() };
    slow.answer([refused(), Outcome::Permanent("too large".to_owned()), later]);
    for retry_after_ms in [1_000, 1_000, 7_000] {
        assert_eq!(send(&node, "a").await.0, Answer::not_published(retry_after_ms));
    }
    assert_eq!((fast.deliveries().len(), slow.deliveries().len()), (4, 4), "nothing is retried");
    assert_eq!(count(&bench, "Partial"), 3);
}

#[tokio::test(start_paused = true)]
async fn a_silent_sink_costs_one_deadline_and_recovers_through_a_probe() {
    let [healthy, dead] = sinks();
    dead.slow(FOREVER);
    let bench = bench(DirectConfig::default(), vec![("a", vec![healthy.clone(), dead.clone()])]);
    let node = bench.start().await;
    let unavailable = Answer::unavailable("store_unavailable");

    assert_eq!(send(&node, "a").await, (unavailable.clone(), SECOND * 8));
    assert_eq!(send(&node, "a").await, (unavailable.clone(), Duration::ZERO));
    assert_eq!(dead.deliveries().len(), 1, "the breaker is open");

    sleep(SECOND).await;
    assert_eq!(send(&node, "a").await, (unavailable.clone(), SECOND), "a probe");
    assert_eq!(send(&node, "a").await, (unavailable, Duration::ZERO), "one probe at a time");
    assert_eq!((healthy.deliveries().len(), dead.deliveries().len()), (1, 2));

    dead.slow(Duration::ZERO);
    sleep(SECOND * 9).await;
    assert_eq!((status(&node, "a").await, status(&node, "a").await), (201, 201));
    assert_eq!((healthy.deliveries().len(), dead.deliveries().len()), (3, 4));
}

#[tokio::test(start_paused = true)]
async fn only_an_unreachable_sink_opens_its_breaker() {
    let throttle = Outcome::RetryAfter { ms: 1, reason: "busy".to_owned() };
    for (outcome, breaker_failures, calls) in [
        (refused(), 3, 3),
        (refused(), 0, 10),
        (throttle, 3, 10),
        (Outcome::Permanent("no".to_owned()), 3, 10),
    ] {
        let [sink] = sinks();
        sink.answer_otherwise(outcome.clone());
        let config = DirectConfig { breaker_failures, ..DirectConfig::default() };
        let bench = bench(config, vec![("a", vec![sink.clone()])]);
        let node = bench.start().await;
        for _ in 0..10 {
            assert_eq!(status(&node, "a").await, 503);
        }
        assert_eq!(sink.deliveries().len(), calls, "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn readiness_follows_the_sinks_and_not_the_disk() {
    let [sink] = sinks();
    let bench = bench(DirectConfig::default(), vec![("a", vec![sink.clone()])]);
    let node = bench.start().await;
    let admin = admin(&node);
    let ready = json!({"status": "ready", "instance": "test", "store": "none", "sinks": "ok"});
    let reason = async || json!(admin.ready().await)["reasons"]["sinks"].take();

    sink.answer([refused(), Outcome::Ok, refused()]);
    assert_eq!((status(&node, "a").await, reason().await), (503, json!("publish_failed")));
    assert_eq!((status(&node, "a").await, reason().await), (201, Value::Null));
    assert_eq!((status(&node, "a").await, admin.ready().await.is_ready()), (503, false));
    sleep(SECOND * 5).await;
    assert_eq!(crate::common::readiness(&admin).await, (true, ready.clone()));

    bench.disk.fail_writes(FailureClass::NoSpace);
    assert!(node.addresses().readiness.store_failure().await.is_some());
    assert_eq!(
        (status(&node, "a").await, crate::common::readiness(&admin).await),
        (201, (true, ready))
    );
}

#[tokio::test(start_paused = true)]
async fn a_failed_template_changes_neither_readiness_nor_the_breaker() {
    let [sink] = sinks();
    let config = DirectConfig { breaker_failures: 2, ..DirectConfig::default() };
    let bench = bench(config, vec![("a", vec![sink.clone()])]);
    let node = bench.start().await;
    let failed = || Outcome::Permanent("transform: body: line 1: undefined value".to_owned());

    sink.answer([failed(), refused(), refused(), failed(), refused()]);
    assert_eq!((status(&node, "a").await, admin(&node).ready().await.is_ready()), (503, true));
    assert_eq!((status(&node, "a").await, status(&node, "a").await), (503, 503));
    sleep(SECOND * 60).await;
    for _ in 0..3 {
        assert_eq!(status(&node, "a").await, 503);
    }
    assert_eq!(sink.deliveries().len(), 5, "the second probe opens the breaker again");
}

#[tokio::test(start_paused = true)]
async fn each_limit_rejects_a_hook_before_it_reaches_a_sink() {
    let default = DirectConfig::default;
    for (config, reason, of_other_source) in [
        (DirectConfig { max_inflight: 2, ..default() }, "(MaxInflight)", 503),
        (DirectConfig { max_inflight_bytes: 11, ..default() }, "(MaxInflightBytes)", 503),
        (DirectConfig { sink_concurrency: 2, ..default() }, "(SinkConcurrency)", 201),
    ] {
        let [slow, other] = sinks();
        slow.slow(SECOND * 2);
        let bench = bench(config, vec![("a", vec![slow.clone()]), ("b", vec![other])]);
        let node = bench.start().await;
        let (waiting, leaving) = (sending(&node, "a", "hook"), sending(&node, "a", "hook"));
        sleep(SECOND).await;
        // The publish of a client that has disconnected still counts.
        leaving.abort();
        assert_eq!(send(&node, "a").await, (Answer::unavailable("overload"), Duration::ZERO));
        assert_eq!((count(&bench, reason), slow.deliveries().len()), (1, 2));
        assert_eq!(status(&node, "b").await, of_other_source);
        assert_eq!(waiting.await.unwrap().status(), Some(201));
        assert_eq!(status(&node, "a").await, 201);
    }
}

/// Passes the claim of a body over four bytes to a [`SimSink`], as the delivery's replay id. Panics on the body `panic`.
struct Claiming(Arc<SimSink>);

#[async_trait]
impl Sink for Claiming {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "broker"
    }

    fn inline_max_bytes(&self) -> Option<usize> {
        Some(4)
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        assert_ne!(delivery.envelope.body, "panic");
        self.0.deliver(delivery).await
    }

    async fn attempt(&self, delivery: &Delivery, terms: AttemptTerms<'_>) -> Attempted {
        let delivery = Delivery { replay_id: terms.claim.map(str::to_owned), ..delivery.clone() };
        Attempted::from((self.deliver(&delivery).await, None))
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_body_is_checked_in_once_within_the_deadline() {
    let (blob, receivers) = (SimBlob::empty(), sinks::<2>());
    let claiming = receivers.iter().map(|sink| Arc::new(Claiming(sink.clone())) as Arc<dyn Sink>);
    let mut bench = bench(DirectConfig::default(), vec![("a", claiming.collect())]);
    let (stores, events) =
        (vec![ClaimStore::new("s", blob.clone(), false)], bench.events.clone() as Arc<dyn Events>);
    bench.options.claims = Some(ClaimStores::new(stores, ClaimCheckSettings::default(), &events));
    let node = bench.start().await;
    let claims = |sink: &Arc<SimSink>| -> Vec<_> {
        sink.deliveries().into_iter().map(|it| it.replay_id).collect()
    };

    assert_eq!(status(&node, "a").await, 201);
    assert_eq!(sending(&node, "a", "a large body").await.unwrap().status(), Some(201));
    let [first, second] = receivers.each_ref().map(claims);
    assert!(
        matches!(&first[..], [None, Some(claim)] if claim.starts_with("urn:ankusa:claim:")),
        "{first:?}"
    );
    assert_eq!((&first, blob.keys().len()), (&second, 1));

    blob.slow(FOREVER);
    let started = Instant::now();
    assert_eq!(sending(&node, "a", "a large body").await.unwrap().status(), Some(503));
    assert!(started.elapsed() <= SECOND * 8);
    assert_eq!((claims(&receivers[0]).len(), count(&bench, "Failed(CheckIn)")), (2, 1));
    assert_eq!(status(&node, "a").await, 201, "a small body needs no claim store");
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_sink_or_of_the_actor_is_a_503_and_frees_its_capacity() {
    let [sink] = sinks();
    let config = DirectConfig { max_inflight: 1, sink_concurrency: 1, ..DirectConfig::default() };
    let bench = bench(config, vec![("a", vec![Arc::new(Claiming(sink.clone()))])]);
    let node = bench.start().await;
    assert_eq!(sending(&node, "a", "panic").await.unwrap().status(), Some(503));
    assert_eq!(status(&node, "a").await, 201);

    sink.slow(SECOND * 5);
    let waiting = sending(&node, "a", "hook");
    sleep(SECOND).await;
    admin(&node).crash("direct").unwrap();
    assert_eq!(waiting.await.unwrap().status(), Some(503));
    sleep(SECOND).await;
    assert_eq!(status(&node, "a").await, 201);
}

#[tokio::test(start_paused = true)]
async fn an_erase_rejects_the_tenants_hooks_and_waits_for_those_in_flight() {
    let [sink] = sinks();
    sink.slow(SECOND * 5);
    let bench = bench(DirectConfig::default(), vec![("a", vec![sink.clone()])]);
    let node = bench.start().await;
    let is_erasing = || node.addresses().erases.erasing("acme").unwrap().is_some();
    let waiting = sending(&node, "a", "hook");
    sleep(SECOND).await;
    admin(&node).erase_tenant("acme").await.unwrap();
    sleep(SECOND * 3).await;
    assert_eq!((is_erasing(), send(&node, "a").await.0), (true, Answer::tenant_erasing()));
    assert_eq!(waiting.await.unwrap().status(), Some(201));
    sleep(SECOND).await;
    assert_eq!((is_erasing(), status(&node, "a").await), (false, 201));
}
