//! Pull queues: leases, receipts and limits, and the operations that apply to every delivery. On virtual time.

mod isolation;

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::dispatch::{
    LeaseError, PullError, Pulled, QueueStatus, Received, ReplayStep, Report, RetryConfig,
    SinkSelection, Verdict,
};
use ankusa_actors::edge::{Answer, RequestHead, Routing};
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::pull::{
    MAX_LEASE_MS, MAX_LEASES, MAX_MESSAGES, MAX_WAITING, PullPolicy, QueueName,
};
use ankusa_actors::node::{Node, Roles};
use ankusa_actors::ports::sim::{Fault, SimDisk, SimEntropy, SimOp, SimSink};
use ankusa_actors::ports::{Outcome, Sink};
use ankusa_actors::sources::{LaneRules, Source, Sources};
use futures_util::future::join_all;
use serde_json::{Value, json, to_value};
use tokio::task::JoinHandle;

use crate::common::jobs::JsonJobs;
use crate::common::{Bench, millis, of_tenant, secs};

const POLICY: PullPolicy = PullPolicy { visibility_timeout_ms: 30_000, expire_after_ms: None };
const RELEASE: Verdict = Verdict::Extend { ms: 0 };
const NONE: [&str; 0] = [];

/// The source `src`, which serves every tenant and has the pull sink `jobs`.
fn source(policy: PullPolicy) -> Source {
    let sink: Arc<dyn Sink> = Arc::new(SimSink::pull("jobs", policy));
    Source { trust_url_tenant: true, ..Source::new("src", vec![sink]) }
}

/// The first character of a body selects its lane.
fn ordered(policy: PullPolicy) -> Source {
    Source { lanes: LaneRules::new([Some(OrderBy::Header("lane".to_owned()))]), ..source(policy) }
}

fn queue() -> QueueName {
    QueueName::parse("src/jobs").unwrap()
}

/// A node with history. A delivery has three attempts, ten seconds apart.
fn bench(source: Source) -> Bench {
    let mut bench = Bench::default();
    bench.settings.roles = Roles { edge: true, dispatch: true, storage: false };
    bench.settings.ingest.routing = Routing::TenantPath;
    bench.settings.dispatch.retry = RetryConfig {
        base_ms: 10_000,
        max_ms: 10_000,
        max_attempts: 3,
        jitter: false,
        ..RetryConfig::plain_backoff()
    };
    bench.options.history = Some(HistoryConfig::default());
    bench.sources = Arc::new([source].into_iter().collect());
    bench
}

fn report(outcome: Outcome, status: u16, response: &str) -> Verdict {
    Verdict::Report(Report { outcome, status: Some(status), response: Some(response.to_owned()) })
}

/// Returns `<body> #<attempt>` for each message.
fn lines(messages: &[Pulled]) -> Vec<String> {
    let line = |message: &Pulled| {
        let body = String::from_utf8_lossy(&message.delivery.envelope.body);
        format!("{body} #{}", message.delivery.attempt)
    };
    messages.iter().map(line).collect()
}

struct Rig {
    node: Node,
    admin: Admin,
    bench: Bench,
}

impl Rig {
    async fn new() -> Self {
        Self::on(bench(source(POLICY))).await
    }

    async fn on(bench: Bench) -> Self {
        let node = bench.start().await;
        let admin = node.handles().admin.clone();
        Self { node, admin, bench }
    }

    async fn restart(self) -> Self {
        assert!(self.node.stop(Duration::from_secs(60)).await);
        Self::on(self.bench).await
    }

    /// Ends the process abruptly, and starts another.
    async fn crash(self, end: fn(&SimDisk)) -> Self {
        end(&self.bench.disk);
        self.node.stop(Duration::ZERO).await;
        millis(1).await;
        Self::on(self.bench).await
    }

    /// Returns the hook's id, or `None` after a 503.
    async fn try_send(&self, tenant: &str, body: &str) -> Option<HookId> {
        self.try_send_to(&format!("{tenant}/src"), body).await
    }

    async fn try_send_to(&self, path: &str, body: &str) -> Option<HookId> {
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{path}"),
            query: None,
            headers: vec![("lane".into(), body[..1].to_owned().into())],
            content_length: None,
            remote: None,
            peer: None,
        };
        let addresses = self.node.addresses();
        let admitted = addresses.ingest.begin(&head).unwrap();
        let outgoing = addresses.receiver().receive(admitted, head, body.to_owned().into()).await;
        let Answer::Send { body, .. } = outgoing.answer else { panic!("no response") };
        HookId::parse(body.parse::<Value>().unwrap()["id"].as_str()?)
    }

    async fn send(&self, tenant: &str, bodies: &[&str]) {
        for body in bodies {
            self.try_send(tenant, body).await.unwrap();
        }
    }

    /// Lets dispatch finish its work, and polls without waiting.
    async fn receive(&self, max: usize) -> Result<Received, PullError> {
        millis(100).await;
        self.node.addresses().dispatch.receive(queue(), max, Duration::ZERO, None).await
    }

    async fn poll(&self) -> Vec<Pulled> {
        self.receive(MAX_MESSAGES).await.unwrap().messages
    }

    async fn one(&self) -> Pulled {
        self.receive(1).await.unwrap().messages.remove(0)
    }

    /// Sends the hook `a`, and leases it.
    async fn leased(&self) -> Pulled {
        self.send("acme", &["a"]).await;
        self.one().await
    }

    fn long_poll(&self) -> JoinHandle<Result<Received, PullError>> {
        let dispatch = self.node.addresses().dispatch.clone();
        tokio::spawn(
            async move { dispatch.receive(queue(), 1, Duration::from_secs(20), None).await },
        )
    }

    async fn decide(&self, message: &Pulled, verdict: Verdict) -> Result<(), LeaseError> {
        let verdicts = vec![(message.receipt, verdict)];
        self.node.addresses().dispatch.decide(queue(), verdicts).await.unwrap().remove(0)
    }

    async fn status(&self) -> QueueStatus {
        self.node.addresses().dispatch.queue_status(queue()).await.unwrap()
    }

    async fn dead(&self) -> Vec<Value> {
        millis(100).await;
        let page = json!(self.admin.dlq(&Selection::default(), None, 100).await.unwrap());
        page["entries"].as_array().unwrap().clone()
    }

    async fn history(&self, id: HookId) -> Value {
        millis(100).await;
        to_value(self.admin.history_of(id).await.unwrap()).unwrap()
    }

    async fn assert_empty(&self) {
        secs(60).await;
        assert_eq!(lines(&self.poll().await), NONE);
        assert_eq!((self.bench.rows(Cf::Deliveries), self.bench.rows(Cf::Hooks)), (0, 0));
        assert_eq!(self.status().await.leases, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_wait_for_a_consumer_without_using_attempts() {
    let rig = Rig::new().await;
    rig.send("acme", &["a", "b"]).await;
    secs(7_200).await;
    let status = rig.status().await;
    assert_eq!((status.last_poll_ms, status.idle_ms / 3_600_000), (None, 2));
    let messages = rig.poll().await;
    assert_eq!(lines(&messages), ["a #1", "b #1"]);
    assert_eq!(
        (rig.status().await.leases, rig.node.addresses().dispatch.snapshot().claimed),
        (2, 0)
    );
    for message in &messages {
        rig.decide(message, Verdict::Delete).await.unwrap();
    }
    rig.assert_empty().await;
}

#[tokio::test(start_paused = true)]
async fn the_time_limit_of_retries_starts_with_the_first_failure() {
    let mut bench = bench(source(POLICY));
    bench.settings.dispatch.retry.max_elapsed_ms = Some(5_000);
    let rig = Rig::on(bench).await;
    rig.send("acme", &["a"]).await;
    for dead in [0, 1] {
        secs(60).await;
        rig.decide(&rig.one().await, RELEASE).await.unwrap();
        assert_eq!(rig.dead().await.len(), dead);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_ends_with_the_next_hook_and_one_that_was_dropped_gets_none() {
    let rig = Rig::new().await;
    let (dropped, served, empty) = (rig.long_poll(), rig.long_poll(), rig.long_poll());
    secs(1).await;
    dropped.abort();
    secs(1).await;
    assert_eq!(rig.status().await.waiting_requests, 2);
    rig.send("acme", &["a"]).await;
    millis(50).await;
    assert_eq!((served.is_finished(), empty.is_finished()), (true, false));
    assert_eq!(lines(&served.await.unwrap().unwrap().messages), ["a #1"]);
    assert_eq!(lines(&empty.await.unwrap().unwrap().messages), NONE);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_ends_while_its_lease_is_written_uses_no_attempt() {
    let rig = Rig::new().await;
    rig.send("acme", &["a"]).await;
    secs(60).await;
    rig.bench.disk.slow(SimOp::Apply, Duration::from_millis(200));
    let request = rig.long_poll();
    millis(100).await;
    request.abort();
    secs(2).await;
    assert_eq!(lines(&rig.poll().await), ["a #1"]);
}

#[tokio::test(start_paused = true)]
async fn an_ended_or_released_lease_is_a_failed_attempt_and_the_last_makes_a_dead_letter() {
    let rig = Rig::new().await;
    let first = rig.leased().await;
    for (wait, leases) in [(29, 1), (9, 0)] {
        secs(wait).await;
        assert_eq!((rig.poll().await.len(), rig.status().await.leases), (0, leases));
    }
    secs(3).await;
    let second = rig.one().await;
    for verdict in [RELEASE, Verdict::Extend { ms: 1 }, Verdict::Return] {
        assert_eq!(rig.decide(&first, verdict).await, Err(LeaseError::NotLeased));
    }
    rig.decide(&second, RELEASE).await.unwrap();
    secs(9).await;
    assert_eq!(lines(&rig.poll().await), NONE);
    secs(2).await;
    assert_eq!(lines(&rig.poll().await), ["a #3"]);
    secs(60).await;
    let dead = rig.dead().await;
    assert_eq!((&dead[0]["sink"], &dead[0]["attempts"]), (&json!("jobs"), &json!(3)));
    assert_eq!(lines(&rig.poll().await), NONE);
}

#[tokio::test(start_paused = true)]
async fn a_returned_message_keeps_its_attempts_and_its_position() {
    let rig = Rig::new().await;
    rig.send("acme", &["a", "b"]).await;
    for _ in 0..5 {
        rig.decide(&rig.one().await, Verdict::Return).await.unwrap();
    }
    assert_eq!(lines(&rig.poll().await), ["a #1", "b #1"]);
}

#[tokio::test(start_paused = true)]
async fn a_lease_can_be_extended_up_to_its_total_limit() {
    let rig = Rig::new().await;
    let message = rig.leased().await;
    rig.decide(&message, Verdict::Extend { ms: 120_000 }).await.unwrap();
    secs(100).await;
    assert_eq!(lines(&rig.poll().await), NONE);
    let too_long = rig.decide(&message, Verdict::Extend { ms: MAX_LEASE_MS - 99_000 }).await;
    assert_eq!(too_long, Err(LeaseError::TooLong));
    secs(31).await;
    assert_eq!(lines(&rig.poll().await), ["a #2"]);
}

#[tokio::test(start_paused = true)]
async fn a_late_delete_removes_the_row_in_every_state_and_advances_its_lane() {
    // In its backoff, visible again, leased to another consumer, and dead.
    for (wait, polls) in [(35, 0), (45, 0), (45, 1), (45, 2)] {
        let rig = Rig::on(bench(ordered(POLICY))).await;
        let late = rig.leased().await;
        rig.send("acme", &["a2"]).await;
        for _ in 0..polls {
            secs(wait).await;
            rig.one().await;
        }
        secs(if polls == 1 { 0 } else { wait }).await;
        assert_eq!(rig.dead().await.len(), usize::from(polls == 2));
        rig.decide(&late, Verdict::Delete).await.unwrap();
        let next = rig.poll().await;
        assert_eq!(lines(&next), ["a2 #1"], "{wait} s, {polls} polls");
        for message in [&next[0], &late] {
            rig.decide(message, Verdict::Delete).await.unwrap();
        }
        rig.assert_empty().await;
        assert_eq!(rig.history(late.delivery.envelope.id).await["outcome"], "delivered");
    }
}

#[tokio::test(start_paused = true)]
async fn a_receipt_is_valid_only_for_its_node_and_its_queue() {
    let (mut first, mut second) = (bench(source(POLICY)), bench(source(POLICY)));
    let sources = [source(POLICY), Source { id: "other".to_owned(), ..source(POLICY) }];
    first.sources = Arc::new(sources.into_iter().collect());
    second.entropy = Arc::new(SimEntropy::seeded(8));
    let (rig, other) = (Rig::on(first).await, Rig::on(second).await);
    let (own, foreign) = (rig.leased().await, other.leased().await);
    assert_eq!(rig.decide(&foreign, Verdict::Delete).await, Err(LeaseError::InvalidReceipt));
    for (name, expected) in [
        ("other/jobs", Ok(vec![Err(LeaseError::InvalidReceipt)])),
        ("src/missing", Err(PullError::NoQueue)),
    ] {
        let (name, delete) = (QueueName::parse(name).unwrap(), (own.receipt, Verdict::Delete));
        assert_eq!(rig.node.addresses().dispatch.decide(name, vec![delete]).await, expected);
    }
    secs(41).await;
    assert_eq!(lines(&rig.poll().await), ["a #2"]);
}

#[tokio::test(start_paused = true)]
async fn the_rows_of_a_removed_or_disabled_sink_become_dead_letters() {
    let mut disabled = source(POLICY);
    disabled.switches.sinks_off.insert(0);
    for (changed, reason) in
        [(Source::new("src", vec![]), "sink gone"), (disabled, "sink disabled")]
    {
        let rig = Rig::new().await;
        rig.leased().await;
        rig.send("acme", &["b"]).await;
        secs(1).await;
        let sources: Sources = [changed].into_iter().collect();
        rig.admin.reconfigure(&sources, &rig.bench.settings.rate_limits);
        assert_eq!(rig.receive(1).await.unwrap_err(), PullError::NoQueue);
        // The lease would last longer.
        secs(5).await;
        let dead = rig.dead().await;
        let has_reason = |dead: &&Value| dead["reason"].as_str().unwrap().starts_with(reason);
        assert_eq!(dead.iter().filter(has_reason).count(), 2, "{dead:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_expires_unless_it_is_leased() {
    let policy = PullPolicy { visibility_timeout_ms: 600_000, expire_after_ms: Some(60_000) };
    let rig = Rig::on(bench(source(policy))).await;
    let leased = rig.leased().await;
    let old = rig.try_send("acme", "b").await.unwrap();
    secs(50).await;
    rig.send("acme", &["c"]).await;
    assert_eq!(rig.status().await.expired, 0);
    secs(20).await;
    assert_eq!(lines(&rig.poll().await), ["c #1"]);
    assert_eq!((rig.status().await.expired, rig.dead().await.len()), (1, 0));
    assert_eq!(rig.history(old).await["outcome"], "expired");
    assert_eq!(rig.decide(&leased, Verdict::Return).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_messages_of_one_second_expire_together() {
    let rig = Rig::on(bench(source(PullPolicy { expire_after_ms: Some(2_000), ..POLICY }))).await;
    let mut counts = Vec::new();
    for _ in 0..60 {
        rig.send("acme", &["a"]).await;
        millis(100).await;
        counts.push(rig.status().await.expired);
    }
    counts.dedup();
    assert!((2..=10).contains(&counts.len()), "{counts:?}");
}

#[tokio::test(start_paused = true)]
async fn no_message_expires_during_a_pause_or_directly_after_it_or_a_restart() {
    let rig = Rig::on(bench(source(PullPolicy { expire_after_ms: Some(60_000), ..POLICY }))).await;
    let sinks = SinkSelection { source_id: "src".to_owned(), sink_id: "jobs".to_owned() };
    rig.send("acme", &["a", "b"]).await;
    rig.admin.set_paused(sinks.clone(), true).await.unwrap();
    secs(600).await;
    rig.admin.set_paused(sinks, false).await.unwrap();
    secs(50).await;
    let rig = rig.restart().await;
    secs(50).await;
    assert_eq!(lines(&[rig.one().await]), ["a #1"]);
    secs(20).await;
    assert_eq!(rig.status().await.expired, 1);
}

#[tokio::test(start_paused = true)]
async fn a_replay_does_not_wait_for_its_expired_messages() {
    let rig = Rig::on(bench(source(PullPolicy { expire_after_ms: Some(2_000), ..POLICY }))).await;
    // More than the job's first window.
    for _ in 0..150 {
        let never = report(Outcome::Permanent("no".to_owned()), 422, "");
        rig.decide(&rig.leased().await, never).await.unwrap();
    }
    let (job, _) = rig.admin.start_job(&json!({"kind": "dlq", "rate": 1_000})).await.unwrap();
    secs(20).await;
    assert_eq!(rig.admin.job(job["id"].as_str().unwrap()).unwrap()["state"], "done");
}

#[tokio::test(start_paused = true)]
async fn a_short_jump_of_the_clock_expires_no_message() {
    let policy = PullPolicy { expire_after_ms: Some(86_400_000), ..POLICY };
    let rig = Rig::on(bench(source(policy))).await;
    secs(3_700).await;
    rig.send("acme", &["a"]).await;
    secs(1).await;
    rig.bench.clock.jump_ms(2 * 86_400_000);
    secs(120).await;
    assert_eq!(lines(&rig.poll().await), ["a #1"]);
}

#[tokio::test(start_paused = true)]
async fn tenants_take_turns_and_each_gets_its_oldest_hook_first() {
    let rig = Rig::new().await;
    rig.send("acme", &["a1", "a2", "a3"]).await;
    rig.send("beta", &["b1", "b2"]).await;
    let messages = [vec![rig.one().await, rig.one().await], rig.poll().await].concat();
    assert_eq!(lines(&messages), ["a1 #1", "b1 #1", "a2 #1", "b2 #1", "a3 #1"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_head_of_a_lane_is_visible() {
    let rig = Rig::on(bench(ordered(POLICY))).await;
    rig.send("acme", &["a1", "b1", "a2", "b2"]).await;
    let heads = rig.poll().await;
    assert_eq!(lines(&heads), ["a1 #1", "b1 #1"]);
    rig.decide(&heads[0], RELEASE).await.unwrap();
    rig.decide(&heads[1], report(Outcome::Permanent("no".to_owned()), 400, "")).await.unwrap();
    assert_eq!(lines(&rig.poll().await), ["b2 #1"]);
    secs(11).await;
    let retried = rig.poll().await;
    assert_eq!(lines(&retried), ["a1 #2"]);
    rig.decide(&retried[0], Verdict::Delete).await.unwrap();
    assert_eq!(lines(&rig.poll().await), ["a2 #1"]);
}

#[tokio::test(start_paused = true)]
async fn a_queue_limits_its_leases_and_a_response_its_messages() {
    let mut bench = bench(source(PullPolicy { visibility_timeout_ms: 600_000, ..POLICY }));
    bench.options.history = None;
    let (rig, mut messages) = (Rig::on(bench).await, Vec::new());
    rig.send("acme", &["a"]).await;
    for _ in 0..MAX_LEASES / MAX_MESSAGES {
        let sent = join_all((0..MAX_MESSAGES).map(|_| rig.try_send("acme", "a"))).await;
        assert!(sent.iter().all(Option::is_some));
        messages = rig.receive(usize::MAX).await.unwrap().messages;
        assert_eq!(messages.len(), MAX_MESSAGES);
    }
    assert_eq!(rig.receive(1).await.unwrap_err(), PullError::TooManyLeases);
    let waiting = rig.long_poll();
    secs(1).await;
    assert!(!waiting.is_finished());
    rig.decide(&messages[0], Verdict::Delete).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().messages.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_node_limits_its_waiting_requests() {
    let rig = Rig::new().await;
    let waiting: Vec<_> = (0..MAX_WAITING).map(|_| rig.long_poll()).collect();
    secs(1).await;
    assert_eq!(rig.long_poll().await.unwrap().unwrap_err(), PullError::TooManyWaiting);
    assert_eq!(lines(&rig.poll().await), NONE);
    waiting[7].abort();
    millis(1).await;
    assert_eq!(lines(&rig.long_poll().await.unwrap().unwrap().messages), NONE);
}

#[tokio::test(start_paused = true)]
async fn a_response_is_limited_in_bytes_but_has_one_message() {
    let mut bench = bench(source(POLICY));
    bench.settings.ingest.max_body_bytes = 32 << 20;
    let rig = Rig::on(bench).await;
    for bytes in [1, 1, 25 << 20, 1] {
        rig.send("acme", &["a".repeat(bytes).as_str()]).await;
    }
    secs(1).await;
    for count in [2, 1, 1] {
        assert_eq!(rig.poll().await.len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_responses_delay_the_next_large_one_once_they_fill_the_memory_limit() {
    let mut bench = bench(source(POLICY));
    bench.settings.dispatch.max_inflight_bytes = 1 << 20;
    let rig = Rig::on(bench).await;
    rig.send("acme", &["a".repeat(600 << 10).as_str(); 3]).await;
    secs(1).await;
    let unsent = rig.receive(2).await.unwrap();
    rig.send("beta", &["small"]).await;
    assert_eq!(lines(&rig.poll().await), ["small #1"]);
    let waiting = rig.long_poll();
    secs(1).await;
    assert_eq!((unsent.messages.len(), waiting.is_finished()), (2, false));
    drop(unsent);
    assert_eq!(waiting.await.unwrap().unwrap().messages.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_paused_queue_returns_no_message_and_accepts_deletes() {
    let rig = Rig::new().await;
    let sinks = SinkSelection { source_id: "src".to_owned(), sink_id: "jobs".to_owned() };
    let leased = rig.leased().await;
    rig.send("acme", &["b"]).await;
    rig.admin.set_paused(sinks.clone(), true).await.unwrap();
    rig.send("acme", &["c"]).await;
    rig.decide(&leased, Verdict::Delete).await.unwrap();
    let rig = rig.restart().await;
    secs(60).await;
    let waiting = rig.long_poll();
    assert_eq!(lines(&rig.poll().await), NONE);
    rig.admin.set_paused(sinks, false).await.unwrap();
    assert_eq!(lines(&waiting.await.unwrap().unwrap().messages), ["b #1"]);
    assert_eq!(lines(&rig.poll().await), ["c #1"]);
}

#[tokio::test(start_paused = true)]
async fn a_purge_deletes_the_waiting_and_the_leased_messages_of_its_tenant() {
    let rig = Rig::new().await;
    let leased = rig.leased().await;
    rig.send("acme", &["b", "c"]).await;
    rig.send("beta", &["d"]).await;
    secs(1).await;
    let purged = rig.admin.purge(of_tenant("acme", Purgeable::ALL), None, false).await.unwrap();
    assert_eq!(json!(purged.purged), json!({"pending": 2, "inflight": 1, "dead": 0}));
    assert_eq!(rig.decide(&leased, RELEASE).await, Err(LeaseError::NotLeased));
    assert_eq!(rig.decide(&leased, Verdict::Delete).await, Ok(()));
    secs(60).await;
    rig.send("acme", &["e"]).await;
    let mut left = lines(&rig.poll().await);
    left.sort();
    assert_eq!(left, ["d #1", "e #1"]);
}

#[tokio::test(start_paused = true)]
async fn an_erase_hides_and_deletes_the_messages_of_its_tenant() {
    let rig = Rig::new().await;
    let leased = rig.leased().await;
    rig.send("acme", &["b"]).await;
    rig.send("beta", &["c"]).await;
    rig.admin.erase_tenant("acme").await.unwrap();
    let left = rig.poll().await;
    assert_eq!(lines(&left), ["c #1"]);
    rig.decide(&left[0], Verdict::Delete).await.unwrap();
    secs(120).await;
    assert_eq!(json!(rig.admin.erase_status("acme").unwrap())["state"], "erased");
    assert_eq!(rig.decide(&leased, Verdict::Delete).await, Ok(()));
    rig.assert_empty().await;
}

#[tokio::test(start_paused = true)]
async fn a_report_reaches_the_dead_letter_and_history_and_a_replay_makes_it_visible_again() {
    let rig = Rig::new().await;
    let first = rig.leased().await;
    let later = Outcome::RetryAfter { ms: 60_000, reason: "busy".to_owned() };
    rig.decide(&first, report(later, 429, "slow down")).await.unwrap();
    secs(59).await;
    assert_eq!(lines(&rig.poll().await), NONE);
    secs(2).await;
    let never = report(Outcome::Permanent("no".to_owned()), 422, "bad order");
    rig.decide(&rig.one().await, never).await.unwrap();
    let dead = rig.dead().await;
    assert_eq!((&dead[0]["reason"], &dead[0]["response"]), (&json!("no"), &json!("bad order")));
    let replay = rig.admin.replay(ReplayStep::default()).await.unwrap();
    let again = rig.one().await;
    assert_eq!(again.delivery.replay_id.as_deref(), Some(replay.replay_id.as_str()));
    assert_eq!(rig.decide(&first, RELEASE).await, Err(LeaseError::NotLeased));
    rig.decide(&again, report(Outcome::Ok, 200, "thanks")).await.unwrap();
    let hook = rig.history(first.delivery.envelope.id).await;
    let attempts = hook["deliveries"][0]["attempts"].as_array().unwrap().iter();
    let attempts: Value =
        attempts.map(|it| json!([it["number"], it["status"], it["response"]])).collect();
    assert_eq!(attempts, json!([[1, 429, "slow down"], [2, 422, "bad order"], [1, 200, "thanks"]]));
    assert_eq!(hook["outcome"], "delivered");
    rig.assert_empty().await;
}

#[tokio::test(start_paused = true)]
async fn leases_and_receipts_survive_a_stop_a_kill_and_a_crash_of_dispatch() {
    let rig = Rig::on(bench(ordered(POLICY))).await;
    rig.send("acme", &["a1", "b1", "a2", "c1"]).await;
    let leased = rig.receive(2).await.unwrap().messages;
    let rig = rig.restart().await;
    rig.decide(&leased[1], Verdict::Extend { ms: 100_000 }).await.unwrap();
    let rig = rig.crash(SimDisk::kill).await;
    assert!(rig.node.addresses().board.crash("dispatch"));
    secs(5).await;
    assert_eq!(rig.status().await.leases, 2);
    rig.decide(&leased[0], Verdict::Delete).await.unwrap();
    let others = rig.poll().await;
    assert_eq!(lines(&others), ["a2 #1", "c1 #1"]);
    for message in &others {
        rig.decide(message, Verdict::Delete).await.unwrap();
    }
    secs(90).await;
    assert_eq!(lines(&rig.poll().await), NONE);
    secs(20).await;
    assert_eq!(lines(&rig.poll().await), ["b1 #2"]);
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_can_bring_a_deleted_message_back_and_loses_none() {
    let rig = Rig::new().await;
    rig.send("acme", &["a", "b", "c"]).await;
    let leased = rig.receive(2).await.unwrap().messages;
    rig.decide(&leased[0], Verdict::Delete).await.unwrap();
    let rig = rig.crash(SimDisk::cut_power).await;
    secs(60).await;
    let messages = rig.poll().await;
    let bodies: Vec<_> = messages.iter().map(|it| it.delivery.envelope.body.clone()).collect();
    assert_eq!(bodies, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_is_visible_only_after_its_fsync_and_never_after_a_503() {
    let rig = Rig::new().await;
    rig.send("acme", &["a"]).await;
    rig.bench.disk.fail(Fault::sync_landed(FailureClass::Other));
    assert_eq!(rig.try_send("acme", "b").await, None);
    secs(10).await;
    rig.bench.disk.slow(SimOp::Sync, Duration::from_millis(500));
    let ((), early) = tokio::join!(rig.send("acme", &["c"]), rig.poll());
    assert_eq!(lines(&early), ["a #1"]);
    assert_eq!(lines(&rig.poll().await), ["c #1"]);
}

#[tokio::test(start_paused = true)]
async fn a_poll_that_the_store_fails_returns_an_error_and_loses_no_message() {
    let class = FailureClass::Other;
    for fault in [
        Fault::refuse(SimOp::Read, class),
        Fault::refuse(SimOp::Apply, class),
        Fault::apply_landed(class),
        Fault::apply_logged_unseen(class),
    ] {
        let rig = Rig::new().await;
        let id = rig.try_send("acme", "a").await.unwrap();
        secs(60).await;
        rig.bench.disk.fail(fault.until_healed());
        let failed = rig.long_poll().await.unwrap();
        assert!(matches!(failed, Err(PullError::Unavailable(_))), "{failed:?}");
        rig.bench.disk.heal();
        secs(120).await;
        let message = rig.one().await;
        assert_eq!(message.delivery.envelope.id, id);
        rig.decide(&message, Verdict::Delete).await.unwrap();
        rig.assert_empty().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_delete_whose_write_fails_is_written_after_the_store_recovers() {
    let rig = Rig::new().await;
    let message = rig.leased().await;
    rig.bench.disk.fail(Fault::refuse(SimOp::Apply, FailureClass::Other).times(3));
    rig.decide(&message, Verdict::Delete).await.unwrap();
    secs(60).await;
    rig.assert_empty().await;
}
