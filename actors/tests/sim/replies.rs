//! Replies: a request gets the worker's response to its own hook, and only once that hook is durable.

mod backlog;
mod interactive;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::direct::DirectConfig;
use ankusa_actors::dispatch::{DispatchMsg, SinkSelection};
use ankusa_actors::edge::{Answer, RequestHead};
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::handshake::Response;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::reply::{ReplyContent, ReplyRule};
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::node::Mode;
use ankusa_actors::ports::sim::{SimDisk, SimEntropy, SimLog, SimOp};
use ankusa_actors::ports::{AttemptTerms, Attempted, Delivery, Entropy, Outcome, Sink};
use ankusa_actors::sources::{Answers, Source};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use serde_json::{Value, from_value, json};
use tokio::task::JoinHandle;
use tokio::time::Instant;

pub use self::interactive::interactive_source;
use crate::common::{Bench, HTTP, attention, filtering, millis, open_source, secs, seeds};
use crate::process::Process;

pub const WITHIN_MS: u64 = 2_500;
const TIMEOUT_MS: u64 = 300_000;

/// A body is `NAME:MILLISECONDS`. The worker takes that long, and replies with the body. It fails a hook named `fail` once,
/// and only acknowledges one whose name starts with `quiet`.
#[derive(Default)]
struct Worker {
    is_down: AtomicBool,
    accepted: Mutex<Vec<(HookId, String)>>,
    /// The body and the start of each run.
    runs: Mutex<Vec<(String, Instant)>>,
    concurrency: Option<usize>,
}

#[async_trait]
impl Sink for Worker {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    /// That of a sink with `as_provider`.
    fn policy(&self) -> SinkPolicy {
        let mut policy = SinkPolicy::default();
        policy.slow_start_ms = Some(30_000);
        policy.timeout_ms = Some(TIMEOUT_MS);
        policy.concurrency = self.concurrency;
        policy
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        if self.is_down.load(Ordering::Relaxed) {
            return Outcome::Retry("connection refused by worker:80".to_owned());
        }
        let body = String::from_utf8(delivery.envelope.body.to_vec()).unwrap();
        let (name, took_ms) = body.split_once(':').unwrap();
        self.runs.lock().unwrap().push((body.clone(), Instant::now()));
        millis(took_ms.parse().unwrap()).await;
        if name.ends_with("fail") && delivery.attempt == 1 {
            return Outcome::Retry("worker answered 500".to_owned());
        }
        self.accepted.lock().unwrap().push((delivery.envelope.id, body));
        Outcome::Ok
    }

    async fn attempt(&self, delivery: &Delivery, terms: AttemptTerms<'_>) -> Attempted {
        let mut attempted = Attempted::from((self.deliver(delivery).await, None));
        let body = &delivery.envelope.body;
        let body = if body.starts_with(b"quiet") { Bytes::new() } else { body.clone() };
        let response = Response { status: 200, content_type: Bytes::new(), body };
        let reply = ReplyContent { response, cookies: Vec::new() };
        let is_reply = terms.reply.is_some() && attempted.outcome == Outcome::Ok;
        attempted.reply = is_reply.then(|| Box::new(Ok(reply)));
        attempted
    }
}

/// A provider's view of one request.
#[derive(Debug)]
struct Exchange {
    status: Option<u16>,
    is_success: bool,
    reply: Option<String>,
    /// In simulated time.
    waited_ms: u128,
}

/// A node whose sources reply. `chat` and `other` deduplicate, `flagged` verifies no hook, and `filtered` selects none.
/// A hook of `app` is interactive if its body starts with a slash.
struct World {
    bench: Bench,
    worker: Arc<Worker>,
    process: Process,
}

impl World {
    async fn new() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(configure: impl FnOnce(&mut Bench)) -> Self {
        Self::of(Worker::default(), json!({}), configure).await
    }

    /// `app_keys` replace those of the source `app`.
    async fn of(worker: Worker, app_keys: Value, configure: impl FnOnce(&mut Bench)) -> Self {
        let worker = Arc::new(worker);
        let reply = Some(ReplyRule { sink: 0, within: Duration::from_millis(WITHIN_MS) });
        let dedupe: DedupeSpec = from_value(json!({"json": "."})).unwrap();
        let source = |id: &str| Source {
            sinks: vec![worker.clone()],
            answers: Answers { reply, ..Answers::default() },
            dedupe: Some(dedupe.build().unwrap()),
            ..open_source(id, "default", &[HTTP])
        };
        let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
        let flagged = Source {
            verifier: verify.build().unwrap(),
            on_verify_failure: OnVerifyFailure::AcceptFlag,
            ..source("flagged")
        };
        let selects_none = filtering(&[json!({"tenant": "nobody"})], "discard");
        let filtered = Source { answers: Answers { reply, ..selects_none }, ..source("filtered") };
        let app = interactive_source("app", worker.clone(), app_keys);

        let mut bench = Bench::default();
        bench.sources = Arc::new(
            [source("chat"), source("other"), flagged, filtered, app].into_iter().collect(),
        );
        bench.settings.roles.dispatch = true;
        bench.options.longest_attempt_ms = Some(TIMEOUT_MS);
        bench.options.history = Some(HistoryConfig::default());
        configure(&mut bench);

        let mut world = Self { process: Process::new(&bench), bench, worker };
        world.boot().await;
        world
    }

    async fn boot(&mut self) {
        self.process.boot_with_recovery(&self.bench).await;
    }

    fn admin(&self) -> Admin {
        self.process.node().handles().admin.clone()
    }

    fn posting(&self, source: &str, body: &str) -> JoinHandle<Exchange> {
        let addresses = self.process.node().addresses().clone();
        let body = Bytes::from(body.to_owned());
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{source}"),
            query: body.starts_with(b"/").then(|| "command=1".to_owned()),
            headers: Vec::new(),
            content_length: None,
            remote: None,
            peer: None,
        };
        tokio::spawn(async move {
            let began = Instant::now();
            let admitted = addresses.ingest.admit(&head).unwrap();
            let answer = addresses.receiver().receive(admitted, head, body).await.answer;
            let reply = match &answer {
                Answer::Said { body, .. } => Some(String::from_utf8(body.to_vec()).unwrap()),
                Answer::Send { .. } | Answer::CloseUnanswered => None,
            };
            let is_success = answer.status().is_some_and(|status| status < 300);
            Exchange {
                status: answer.status(),
                is_success,
                reply,
                waited_ms: began.elapsed().as_millis(),
            }
        })
    }

    async fn post(&self, source: &str, body: &str) -> Exchange {
        self.posting(source, body).await.unwrap()
    }

    fn accepted(&self, body: &str) -> Vec<HookId> {
        let accepted = self.worker.accepted.lock().unwrap();
        accepted.iter().filter(|(_, other)| other == body).map(|(id, _)| *id).collect()
    }

    fn starts(&self, body: &str) -> Vec<Instant> {
        let runs = self.worker.runs.lock().unwrap();
        runs.iter().filter(|(other, _)| other == body).map(|(_, at)| *at).collect()
    }

    fn set_down(&self, is_down: bool) {
        self.worker.is_down.store(is_down, Ordering::Relaxed);
    }

    /// Returns the member `reply` of each attempt of a hook that the worker has accepted once.
    async fn history(&self, body: &str) -> Value {
        let [id] = self.accepted(body)[..] else { panic!("{body} was not accepted once") };
        let entry = json!(self.admin().history_of(id).await.unwrap());
        let attempts = entry["deliveries"][0]["attempts"].as_array().unwrap();
        attempts.iter().map(|attempt| attempt["reply"].clone()).collect()
    }

    async fn warns(&self) -> bool {
        json!(attention(&self.admin()).await).to_string().contains("replies_dropped")
    }
}

/// Asserts the usual success response, long before the wait for a reply would have ended.
#[track_caller]
fn assert_unwaited(exchange: &Exchange) {
    let is_early = exchange.waited_ms < 1_000;
    assert!(exchange.is_success && exchange.reply.is_none() && is_early, "{exchange:?}");
}

#[tokio::test(start_paused = true)]
async fn only_a_success_in_time_is_passed_on_and_history_records_it() {
    let world = World::new().await;
    assert_eq!(world.post("chat", "quick:100").await.reply.as_deref(), Some("quick:100"));
    assert_unwaited(&world.post("chat", "fail:100").await);
    let slow = world.post("chat", "slow:4000").await;
    assert_eq!((slow.is_success, slow.reply, slow.waited_ms), (true, None, WITHIN_MS.into()));

    let leaving = world.posting("chat", "left:500");
    millis(200).await;
    leaving.abort();

    secs(60).await;
    assert_eq!(world.history("quick:100").await, json!(["passed_on"]));
    assert_eq!(world.history("fail:100").await, json!([null, "late"]));
    assert_eq!(world.history("slow:4000").await, json!(["late"]));
    assert_eq!(world.history("left:500").await, json!(["late"]));
}

#[tokio::test(start_paused = true)]
async fn nothing_waits_if_no_reply_can_come() {
    let world = World::new().await;
    let first = world.posting("chat", "twice:2000");
    millis(100).await;
    assert_unwaited(&world.post("chat", "twice:2000").await);
    assert!(first.await.unwrap().reply.is_some());

    assert_unwaited(&world.post("flagged", "forged:0").await);
    assert_unwaited(&world.post("filtered", "skipped:0").await);

    let sink = SinkSelection { source_id: "chat".to_owned(), sink_id: String::new() };
    world.admin().set_paused(sink, true).await.unwrap();
    assert_unwaited(&world.post("chat", "paused:0").await);

    let crashed = world.posting("other", "crashed:2000");
    millis(100).await;
    world.process.node().addresses().dispatch.slot().cast(DispatchMsg::Crash);
    assert_unwaited(&crashed.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_stop_passes_on_the_replies_of_running_attempts_and_waits_for_no_other() {
    let world = World::new().await;
    let running = world.posting("chat", "running:2000");
    millis(100).await;
    let during_stop = async {
        millis(100).await;
        world.post("chat", "new:0").await
    };
    let ((), new) = tokio::join!(world.process.node().wind_down(), during_stop);
    assert_unwaited(&new);
    assert!(running.await.unwrap().reply.is_some());
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_the_waits_and_the_first_hook_after_it_gets_its_reply() {
    let world = World::new().await;
    world.set_down(true);
    for number in 0..10 {
        assert_unwaited(&world.post("chat", &format!("during{number}:10")).await);
        secs(60).await;
    }

    world.set_down(false);
    assert_eq!(world.post("chat", "after:10").await.reply.as_deref(), Some("after:10"));
    assert_eq!(world.worker.accepted.lock().unwrap()[0].1, "during0:10");
    secs(5).await;
    assert!(world.warns().await, "ten senders got no answer");
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_do_not_wait_for_a_slow_start() {
    let world = World::new().await;
    let requests = (0..16).map(|number| world.posting("chat", &format!("user{number}:2000")));
    for exchange in join_all(requests).await {
        assert!(exchange.unwrap().reply.is_some());
    }

    // Nor do they wait for earlier hooks that are still running.
    secs(3_600).await;
    join_all((0..8).map(|number| world.posting("chat", &format!("slow{number}:20000")))).await;
    assert!(world.post("chat", "quick:10").await.reply.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_requests_for_a_hanging_worker_are_bounded_and_delay_no_other_source() {
    for (max_connections, max_waiting) in [(10_000, 256), (80, 10)] {
        let world =
            World::with(|bench| bench.options.max_connections = Some(max_connections)).await;
        let post = |number| world.posting("chat", &format!("hangs{number}:20000"));
        let requests: Vec<_> = (0..1_000).map(post).collect();
        millis(1_200).await;
        assert_eq!(requests.iter().filter(|request| !request.is_finished()).count(), max_waiting);
        assert!(world.post("other", "quick:10").await.reply.is_some());

        for exchange in join_all(requests).await {
            let exchange = exchange.unwrap();
            assert!(exchange.is_success && exchange.waited_ms <= WITHIN_MS.into(), "{exchange:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn replies_that_keep_coming_too_late_are_a_warning_until_they_come_in_time() {
    let world = World::new().await;
    let mut warned_after = Vec::new();
    for number in 0..20 {
        let took_ms = if [0, 4, 8].contains(&number) { 3_000 } else { 10 };
        world.post("chat", &format!("hook{number}:{took_ms}")).await;
        secs(5).await;
        warned_after.extend(world.warns().await.then_some(number));
    }
    assert_eq!(warned_after, Vec::from_iter(8..18));
}

#[tokio::test(start_paused = true)]
async fn direct_mode_passes_the_reply_on_once_the_sinks_have_confirmed() {
    let world =
        World::with(|bench| bench.options.mode = Mode::Direct(DirectConfig::default())).await;
    assert_eq!(world.post("chat", "quick:100").await.reply.as_deref(), Some("quick:100"));
    assert_unwaited(&world.post("flagged", "forged:0").await);
    assert!(!world.post("chat", "fail:0").await.is_success);
}

/// Sends overlapping hooks to a node with a slow disk and a slow intake log, and cuts its power. Returns the broken rules.
async fn violations_of(seed: u64) -> Vec<String> {
    let entropy = SimEntropy::seeded(seed);
    let below = |end: u64| u64::try_from(entropy.bits() % u128::from(end)).unwrap();
    let log = Arc::<SimLog>::default();
    let intake = IntakeSetup { log: log.clone(), settings: IntakeSettings::new("node-a") };
    let mut world = World::with(|bench| bench.options.intake = Some(intake)).await;

    let fsync_ms = below(300);
    let log_ms = below(1_500);
    world.bench.disk.slow(SimOp::Sync, Duration::from_millis(fsync_ms));
    log.set_latency(Duration::from_millis(log_ms));

    let mut requests = Vec::new();
    for number in 0..30 {
        let body = format!("hook{number}:{}", below(3_000));
        requests.push((world.posting("chat", &body), body));
        millis(below(400)).await;
    }
    world.process.end(&world.bench, SimDisk::cut_power).await;
    world.bench.disk.heal();
    log.heal();
    world.boot().await;
    secs(120).await;

    let mut violations = Vec::new();
    let mut replies = 0;
    for (request, body) in requests {
        let exchange = request.await.unwrap();
        replies += usize::from(exchange.reply.is_some());
        if exchange.is_success && exchange.waited_ms < fsync_ms.max(log_ms).into() {
            violations.push(format!("{body} got a response before it was durable"));
        }
        if exchange.is_success && world.accepted(&body).is_empty() {
            violations.push(format!("{body} got a response, and is lost"));
        }
        if let Some(other) = exchange.reply.filter(|reply| *reply != body) {
            violations.push(format!("{body} got the reply to {other}"));
        }
    }
    assert!(replies > 0, "no request got a reply");
    violations
}

#[test]
fn no_reply_precedes_its_ack_or_reaches_another_request() {
    let mut failed = Vec::new();
    seeds::for_each(24, async |seed| {
        let violations = violations_of(seed).await;
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    });
    assert!(failed.is_empty(), "the seeds that failed: {failed:?}");
}
