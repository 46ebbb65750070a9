//! Sinks with `latest`: of the hooks of one lane and event type, the newest is delivered last.

mod delays;
mod sequences;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::admin::{Admin, RedeliveryOptions};
use ankusa_actors::archive::{Fetched, FoundHook, LocalSearch};
use ankusa_actors::dispatch::{ReplayOptions, ReplayStep, RetryConfig, SinkSelection};
use ankusa_actors::edge::{Answer, RequestHead, Routing};
use ankusa_actors::health::Severity;
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::intake::recovery::{RecoveryRequest, ReplayFrom};
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::pull::{PullPolicy, QueueName};
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::ports::sim::{SimDisk, SimLog, SimSink};
use ankusa_actors::ports::{Delivery, Lane, Outcome, Sink};
use ankusa_actors::sources::{LaneRules, Source, Sources};
use async_trait::async_trait;
use futures_util::future::join_all;
use serde_json::{Value, from_slice, from_value, json};
use tokio::task::JoinHandle;

use crate::common::{Bench, HTTP, attention, millis, secs};
use crate::process::Process;

const HOUR_MS: u64 = 3_600_000;

/// Takes `took_ms` for a hook. It fails one whose `commit` starts with `broken`, and rejects one that starts with `invalid`.
#[derive(Default)]
struct Worker {
    is_down: AtomicBool,
    /// The body of each run, at its start.
    runs: Mutex<Vec<Value>>,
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

    fn policy(&self) -> SinkPolicy {
        let mut policy = SinkPolicy::default();
        policy.concurrency = self.concurrency;
        policy
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        if self.is_down.load(Ordering::Relaxed) {
            return Outcome::Retry("connection refused by worker:80".to_owned());
        }
        let body: Value = from_slice(&delivery.envelope.body).unwrap();
        self.runs.lock().unwrap().push(body.clone());
        millis(body["took_ms"].as_u64().unwrap_or(0)).await;

        match body["commit"].as_str().unwrap() {
            commit if commit.starts_with("broken") => {
                Outcome::Retry("worker answered 500".to_owned())
            }
            commit if commit.starts_with("invalid") => {
                Outcome::Permanent("worker answered 422".to_owned())
            }
            _ => Outcome::Ok,
        }
    }
}

/// Returns the source `git`, whose lanes are branches. `keys` replace its own.
fn sources(sink: Arc<dyn Sink>, keys: Value) -> Arc<Sources> {
    let mut spec = json!({
        "event_type": {"json": "type"},
        "sinks": [{"type": "log", "ordered": {"by": {"json": "ref"}, "latest": true}}],
    });
    spec.as_object_mut().unwrap().extend(from_value::<serde_json::Map<_, _>>(keys).unwrap());

    let spec: SourceSpec = from_value(spec).unwrap();
    let protocol = spec.protocol().unwrap();
    let source = Source {
        verifier: protocol.verifier,
        answers: protocol.answers,
        on_verify_failure: spec.on_verify_failure,
        lanes: LaneRules::of(&spec.sinks),
        trust_url_tenant: true,
        ..Source::new("git", vec![sink])
    };
    Arc::new([source].into_iter().collect())
}

fn add_intake_log(bench: &mut Bench) {
    let settings = IntakeSettings::new("node-a");
    bench.options.intake = Some(IntakeSetup { log: Arc::<SimLog>::default(), settings });
}

fn push(commit: &str) -> Value {
    json!({"type": "push", "ref": "main", "commit": commit})
}

fn with(mut body: Value, key: &str, value: impl Into<Value>) -> Value {
    body[key] = value.into();
    body
}

/// The status of a response, and the id in it. Neither exists if the connection was closed.
type Response = (Option<u16>, Option<HookId>);

struct World {
    bench: Bench,
    worker: Arc<Worker>,
    process: Process,
}

impl World {
    async fn new() -> Self {
        Self::of(Worker::default(), |_| {}).await
    }

    /// A failed delivery waits for an hour.
    async fn of(worker: Worker, configure: impl FnOnce(&mut Bench)) -> Self {
        let worker = Arc::new(worker);
        let mut bench = Bench::default();
        bench.sources = sources(worker.clone(), json!({}));
        bench.settings.roles.dispatch = true;
        bench.settings.ingest.routing = Routing::TenantPath;
        bench.settings.dispatch.retry = RetryConfig {
            base_ms: HOUR_MS,
            max_ms: HOUR_MS,
            max_attempts: 100,
            jitter: false,
            ..RetryConfig::plain_backoff()
        };
        bench.options.history = Some(HistoryConfig::default());
        configure(&mut bench);

        let mut process = Process::new(&bench);
        process.boot_with_recovery(&bench).await;
        Self { bench, worker, process }
    }

    async fn with_intake_log() -> Self {
        Self::of(Worker::default(), add_intake_log).await
    }

    /// Loses the host, and starts another from `backup` and the intake log after `downtime_ms`.
    async fn replace_host(&mut self, backup: &SimDisk, downtime_ms: u64) {
        self.process.end(&self.bench, SimDisk::cut_power).await;
        millis(downtime_ms).await;
        self.bench.disk = backup.copy();
        self.process.boot_with_recovery(&self.bench).await;
    }

    async fn restart(&mut self, how: impl FnOnce(&SimDisk)) {
        self.process.end(&self.bench, how).await;
        self.bench.disk.heal();
        self.process.boot_with_recovery(&self.bench).await;
    }

    fn admin(&self) -> Admin {
        self.process.node().handles().admin.clone()
    }

    fn reload(&self, keys: Value) {
        self.admin()
            .reconfigure(&sources(self.worker.clone(), keys), &self.bench.settings.rate_limits);
    }

    /// The request has the `query` of `body`.
    fn posting(&self, tenant: &str, body: &Value) -> JoinHandle<Response> {
        let addresses = self.process.node().addresses().clone();
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{tenant}/git"),
            query: body["query"].as_str().map(str::to_owned),
            headers: Vec::new(),
            content_length: None,
            remote: None,
            peer: None,
        };
        let body = body.to_string();
        tokio::spawn(async move {
            let answer = match addresses.ingest.begin(&head) {
                Ok(admitted) => {
                    addresses.receiver().receive(admitted, head, body.into()).await.answer
                }
                Err(rejected) => rejected.answer,
            };
            let Answer::Send { status, body, .. } = answer else { return (None, None) };
            (Some(status), body.parse::<Value>().unwrap()["id"].as_str().and_then(HookId::parse))
        })
    }

    /// Sends a hook, and lets dispatch work for a second.
    async fn post(&self, body: Value) -> HookId {
        let (_, id) = self.posting("acme", &body).await.unwrap();
        secs(1).await;
        id.unwrap()
    }

    fn runs(&self) -> Vec<String> {
        let runs = self.worker.runs.lock().unwrap();
        runs.iter().map(|body| body["commit"].as_str().unwrap().to_owned()).collect()
    }

    async fn successor_of(&self, id: HookId) -> Option<HookId> {
        let entry = json!(self.admin().history_of(id).await.unwrap());
        let successor = HookId::parse(entry["deliveries"][0]["superseded_by"].as_str()?);
        assert_eq!(entry["deliveries"][0]["outcome"], "superseded");
        successor
    }

    fn set_down(&self, is_down: bool) {
        self.worker.is_down.store(is_down, Ordering::Relaxed);
    }

    async fn set_paused(&self, is_paused: bool) {
        let sinks = SinkSelection { source_id: "git".to_owned(), sink_id: String::new() };
        self.admin().set_paused(sinks, is_paused).await.unwrap();
    }

    async fn replay(&self, id: Option<HookId>) {
        let ids = Vec::from_iter(id.map(|id| id.to_string()));
        self.admin()
            .replay(ReplayStep::of(Selection { ids, ..Selection::default() }))
            .await
            .unwrap();
        secs(1).await;
    }

    async fn stored_copy(&self, id: HookId) -> FoundHook {
        let fetched = self.process.node().addresses().archive.fetch(id, LocalSearch::All).await;
        let Ok(Fetched::Found(copy)) = fetched else { panic!("a dead letter is stored") };
        *copy
    }

    async fn resend_in_bulk(&self, id: HookId) {
        self.admin()
            .redeliver(
                &self.stored_copy(id).await,
                RedeliveryOptions { is_one_of_many: true, ..RedeliveryOptions::default() },
            )
            .await
            .unwrap();
        secs(1).await;
    }

    /// Removes the fields that release 0.6.0 did not write from the records that `earlier` lacks.
    async fn store_records_as_released(&self, earlier: &SimDisk) {
        let mut batch = Batch::default();
        for (key, value) in self.bench.disk.rows(Cf::Default) {
            let is_new = earlier.rows(Cf::Default).iter().all(|(old_key, _)| *old_key != key);
            if key.starts_with(b"m:newest:") && is_new {
                let mut record: serde_json::Map<_, _> = from_slice(&value).unwrap();
                record.remove("any_query_ms").unwrap();
                record.remove("in_order").unwrap();
                batch.put(Cf::Default, &key, json!(record).to_string().as_bytes());
            }
        }
        self.process.node().addresses().store.apply(batch, Lane::Background).await.unwrap();
    }

    fn records(&self) -> usize {
        self.bench
            .disk
            .rows(Cf::Default)
            .iter()
            .filter(|(key, _)| key.starts_with(b"m:newest:"))
            .count()
    }
}

#[tokio::test(start_paused = true)]
async fn one_runs_and_one_waits_for_each_branch_and_event_type() {
    let world = World::new().await;
    let running = world.post(with(push("running"), "took_ms", 20_000)).await;
    let older = world.post(push("older")).await;
    world.post(with(push("deleted"), "type", "delete")).await;
    world.post(with(push("preview"), "ref", "docs")).await;
    let newest = world.post(push("newest")).await;
    assert_eq!(world.successor_of(older).await, Some(newest));

    secs(20).await;
    assert_eq!(world.runs(), ["running", "preview", "deleted", "newest"]);
    assert_eq!(world.successor_of(running).await, None);
    assert_eq!(world.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn a_failed_hook_gives_way_whether_its_repair_arrives_after_or_during_its_attempt() {
    for took_ms in [0, 3_000] {
        let world = World::new().await;
        let broken = world.post(with(push("broken"), "took_ms", took_ms)).await;
        let repair = world.post(push("repair")).await;
        secs(3).await;
        assert_eq!(world.successor_of(broken).await, Some(repair));
        assert_eq!(world.runs(), ["broken", "repair"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_head_is_superseded_while_it_waits_for_a_slot_a_pause_or_its_worker() {
    let world = World::of(Worker { concurrency: Some(1), ..Worker::default() }, |_| {}).await;
    let supersedes = async |commit: &str| {
        let older = world.post(push("older")).await;
        let newer = world.post(push(commit)).await;
        assert_eq!(world.successor_of(older).await, Some(newer), "{commit}");
    };

    world.post(json!({"ref": "docs", "commit": "slow", "took_ms": 5_000})).await;
    supersedes("after a slot").await;
    secs(5).await;

    world.set_paused(true).await;
    supersedes("after a pause").await;
    world.set_paused(false).await;
    secs(5).await;

    world.set_down(true);
    supersedes("after an outage").await;
    world.set_down(false);
    millis(2 * HOUR_MS).await;
    assert_eq!(world.runs(), ["slow", "after a slot", "after a pause", "after an outage"]);
}

#[tokio::test(start_paused = true)]
async fn a_consumer_gets_only_the_newest_hook_and_keeps_its_lease() {
    let policy = PullPolicy { visibility_timeout_ms: 30_000, expire_after_ms: None };
    let pulled = sources(Arc::new(SimSink::pull("deploy", policy)), json!({}));
    let world = World::of(Worker::default(), |bench| bench.sources = pulled).await;
    let receive = async || {
        let dispatch = &world.process.node().addresses().dispatch;
        let queue = QueueName::parse("git/deploy").unwrap();
        let received = dispatch.receive(queue, 10, Duration::ZERO, None).await.unwrap();
        received.messages.iter().map(|message| message.delivery.envelope.id).collect::<Vec<_>>()
    };

    world.post(push("older")).await;
    let leased = world.post(push("leased")).await;
    assert_eq!(receive().await, [leased]);

    let newest = world.post(push("newest")).await;
    assert_eq!((receive().await, world.successor_of(leased).await), (vec![], None));
    secs(31).await;
    assert_eq!(receive().await, [newest]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_without_a_branch_or_a_valid_signature_supersedes_nothing() {
    let world = World::new().await;
    world.set_paused(true).await;
    world.post(push("verified")).await;
    for commit in ["no branch", "none either"] {
        world.post(json!({"type": "push", "commit": commit})).await;
    }
    world.reload(
        json!({"verify": {"type": "github", "secret": "s"}, "on_verify_failure": "accept_flag"}),
    );
    world.post(push("forged")).await;

    world.set_paused(false).await;
    secs(60).await;
    assert_eq!(world.runs().len(), 4);
}

#[tokio::test(start_paused = true)]
async fn adding_latest_frees_a_blocked_lane_and_keeps_its_branches_apart() {
    let world = World::new().await;
    world.reload(json!({"sinks": [{"type": "log", "ordered": true}]}));
    for body in
        [push("broken"), with(push("preview"), "ref", "docs"), push("older"), push("repair")]
    {
        world.post(body).await;
    }

    world.reload(json!({}));
    secs(5).await;
    assert_eq!(world.runs(), ["broken", "preview", "repair"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_resend_by_id_rolls_back() {
    let mut world = World::new().await;
    let first = world.post(push("invalid first")).await;
    let second = world.post(push("invalid second")).await;
    let selected = world.post(push("invalid selected")).await;
    world.post(push("delivered")).await;
    world.restart(SimDisk::kill).await;

    world.resend_in_bulk(first).await;
    let selection = Selection { ids: vec![selected.to_string()], ..Selection::default() };
    let options = ReplayOptions { is_one_of_many: true, ..ReplayOptions::default() };
    world.admin().replay(ReplayStep::new(selection, options)).await.unwrap();
    secs(1).await;
    assert_eq!(world.runs().len(), 4);

    // A rollback does not wait for a newer hook's retry, which must not undo it either.
    let broken = world.post(push("broken")).await;
    world.replay(Some(second)).await;
    assert_eq!(world.successor_of(broken).await, Some(second));
    world
        .admin()
        .redeliver(&world.stored_copy(first).await, RedeliveryOptions::default())
        .await
        .unwrap();
    secs(1).await;
    assert_eq!(world.runs()[4..], ["broken", "invalid second", "invalid first"]);

    let newest = world.post(push("newest")).await;
    world.replay(None).await;
    assert_eq!(world.successor_of(second).await, Some(newest));
    assert_eq!((&world.runs()[7..], world.bench.stored()), (&["newest".to_owned()][..], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_discards_no_new_hook() {
    let world = World::new().await;
    world.post(push("broken")).await;
    world.bench.clock.step_ms(-3_600_000);
    world.post(push("repair")).await;
    assert_eq!(world.runs(), ["broken", "repair"]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_from_before_a_correction_of_the_clock_returns_only_as_a_rollback() {
    // The second resend happens when the clock has passed the time of the old hook again.
    for wait_ms in [0, HOUR_MS] {
        let world = World::new().await;
        let old = world.post(push("invalid old")).await;
        world.bench.clock.step_ms(-600_000);
        world.post(push("delivered")).await;
        world.set_paused(true).await;
        world.post(push("newest")).await;

        millis(wait_ms).await;
        world.resend_in_bulk(old).await;
        world.set_paused(false).await;
        secs(5).await;
        assert_eq!(world.runs(), ["invalid old", "delivered", "newest"], "{wait_ms}");
    }

    let world = World::new().await;
    let old = world.post(push("invalid old")).await;
    world.post(push("delivered")).await;
    world.bench.clock.step_ms(-600_000);
    world.replay(Some(old)).await;
    assert_eq!(world.runs(), ["invalid old", "delivered", "invalid old"]);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_keeps_the_order_of_arrival_across_a_correction_of_the_clock() {
    let mut world = World::with_intake_log().await;
    let backup = world.bench.disk.copy();
    world.post(push("old")).await;
    world.bench.clock.step_ms(-600_000);
    world.post(push("newest")).await;

    // The clock passes the time of the old hook meanwhile.
    world.replace_host(&backup, HOUR_MS).await;
    secs(5).await;
    assert_eq!(world.runs(), ["old", "newest", "newest"]);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_does_not_count_a_release_from_the_quarantine_as_an_arrival() {
    // An offline recovery may precede that of the boot.
    for offline in [None, Some(ReplayFrom::Stored), Some(ReplayFrom::Earliest)] {
        for is_in_backup in [false, true] {
            let mut world = World::with_intake_log().await;
            let mut backup = world.bench.disk.copy();
            world.reload(json!({"verify": {"type": "github", "secret": "s"}, "on_verify_failure": "quarantine"}));
            let (status, _) = world.posting("acme", &push("old")).await.unwrap();
            assert_eq!(status, Some(202));
            secs(1).await;
            if is_in_backup {
                backup = world.bench.disk.copy();
            }

            world.reload(json!({}));
            world.post(push("newest")).await;
            world.admin().release_quarantine().await.unwrap();
            secs(5).await;

            world.process.end(&world.bench, SimDisk::cut_power).await;
            world.bench.disk = backup.copy();
            if let Some(from) = offline {
                let request = RecoveryRequest { from, ..RecoveryRequest::default() };
                world.process.recover(&world.bench, request).await;
            }
            world.process.boot_with_recovery(&world.bench).await;
            secs(5).await;
            assert_eq!(world.runs(), ["newest", "newest"], "{offline:?}, {is_in_backup}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_query_has_its_own_newest_hook() {
    let world = World::new().await;
    world.set_paused(true).await;
    for (commit, query) in [
        ("older", "site=shop&retry=1"),
        ("admin", "site=admin"),
        ("shop", "site=shop"),
        ("plain", "retry=1"),
    ] {
        world.post(with(push(commit), "query", query)).await;
    }

    world.set_paused(false).await;
    secs(5).await;
    assert_eq!(world.runs(), ["admin", "shop", "plain"]);
}

#[tokio::test(start_paused = true)]
async fn only_a_record_of_0_6_0_stands_for_every_query() {
    for is_released in [true, false] {
        // Without `latest`, the dead letter gets no record of its own.
        let world = World::new().await;
        world.reload(json!({"sinks": [{"type": "log", "ordered": {"by": {"json": "ref"}}}]}));
        let dead = world.post(with(push("invalid"), "query", "site=shop")).await;
        world.reload(json!({}));
        let earlier = world.bench.disk.copy();
        world.post(push("delivered")).await;
        if is_released {
            world.store_records_as_released(&earlier).await;
        }

        let newest = world.post(push("newest")).await;
        world.replay(None).await;
        assert_eq!(world.successor_of(dead).await, is_released.then_some(newest));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_0_6_0_has_delivered_during_a_rollback_outdates_the_record_of_a_query() {
    let world = World::new().await;
    let dead = world.post(with(push("invalid"), "query", "site=shop")).await;
    let earlier = world.bench.disk.copy();
    let delivered = world.post(push("delivered")).await;
    world.store_records_as_released(&earlier).await;

    world.replay(None).await;
    assert_eq!(world.successor_of(dead).await, Some(delivered));

    world.post(with(push("newest"), "query", "site=shop")).await;
    assert_eq!(world.runs(), ["invalid", "delivered", "newest"]);
}

#[tokio::test(start_paused = true)]
async fn frequent_pushes_do_not_hide_that_none_is_deployed() {
    let mut world = World::of(Worker::default(), |bench| {
        bench.is_monitored = true;
        bench.options.health.late_after = Duration::from_secs(300);
        bench.options.health.critical_from = 1;
    })
    .await;
    let is_late = async |world: &World| {
        let items = attention(&world.admin()).await;
        items.iter().any(|item| item.kind == "sinks_late" && item.severity == Severity::Critical)
    };

    for _ in 0..6 {
        world.post(push("broken")).await;
        secs(60).await;
        world.restart(SimDisk::kill).await;
    }
    // After a start, a late backlog gets time to drain before it pages.
    secs(150).await;
    assert!(is_late(&world).await, "{:?}", attention(&world.admin()).await);

    world.post(push("repair")).await;
    secs(120).await;
    assert!(!is_late(&world).await);
}

#[tokio::test(start_paused = true)]
async fn the_record_of_a_branch_is_kept_for_90_days_and_while_an_older_dead_letter_is() {
    let mut world = World::new().await;
    let records_after_days = async |world: &mut World, days: i64| {
        world.bench.clock.step_ms(days * 24 * 3_600_000);
        world.restart(SimDisk::kill).await;
        millis(2 * HOUR_MS).await;
        world.records()
    };

    world.post(with(push("preview"), "ref", "docs")).await;
    assert_eq!(records_after_days(&mut world, 89).await, 1);

    world.post(push("invalid")).await;
    world.post(push("delivered")).await;
    assert_eq!(records_after_days(&mut world, 100).await, 1);

    world.replay(None).await;
    assert_eq!(records_after_days(&mut world, 0).await, 0);
}

/// Returns the store's reads and writes for a lane in which this many hooks wait at a start.
async fn cost_of_backlog(hooks: u64) -> u64 {
    let mut world =
        World::of(Worker::default(), |bench| bench.settings.roles.dispatch = false).await;
    for chunk in 0..hooks / 100 {
        let post = |number| world.posting("acme", &push(&format!("{chunk}.{number}")));
        join_all((0..100).map(post)).await;
    }
    world.post(push("newest")).await;

    let before = world.bench.disk.counts();
    world.bench.settings.roles.dispatch = true;
    world.restart(SimDisk::kill).await;
    secs(5).await;
    assert_eq!((world.runs(), world.bench.stored()), (vec!["newest".to_owned()], vec![]));

    let after = world.bench.disk.counts();
    after.reads + after.applies - before.reads - before.applies
}

#[tokio::test(start_paused = true)]
async fn a_long_lane_costs_no_more_per_hook() {
    assert!(cost_of_backlog(5_000).await <= 5 * cost_of_backlog(1_000).await);
}
