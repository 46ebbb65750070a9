//! Interactive hooks run now or by hand, and events however late. `fleet` has the same check for restores and rescues.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::dispatch::{DispatchMsg, ReplayStep, SinkSelection};
use ankusa_actors::drain::{Drain, DrainScope};
use ankusa_actors::health::Severity;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::ports::Sink;
use ankusa_actors::ports::sim::{SimDisk, SimOp};
use ankusa_actors::sources::{LaneRules, Source};
use ankusa_drills_replacement::Rng;
use futures_util::future::join_all;
use serde_json::{Value, from_value, json};
use tokio::time::Instant;

use super::{WITHIN_MS, Worker, World};
use crate::common::{attention, millis, secs, seeds};

/// Returns a source whose hooks are interactive if they have the parameter `command`. `keys` replace its own.
pub fn interactive_source(id: &str, worker: Arc<dyn Sink>, keys: Value) -> Source {
    let mut spec = json!({
        "reply": {"within_ms": WITHIN_MS, "interactive": {"query.command": {"exists": true}}},
        "sinks": [{"type": "http", "url": "http://worker.test"}],
    });
    spec.as_object_mut().unwrap().extend(from_value::<serde_json::Map<_, _>>(keys).unwrap());

    let spec: SourceSpec = from_value(spec).unwrap();
    let protocol = spec.protocol().unwrap();
    Source {
        verifier: protocol.verifier,
        answers: protocol.answers,
        on_verify_failure: spec.on_verify_failure,
        lanes: LaneRules::of(&spec.sinks),
        trust_url_tenant: true,
        ..Source::new(id, vec![worker])
    }
}

fn of_reason() -> Selection {
    Selection { reason: Some("interactive"), ..Selection::default() }
}

impl World {
    /// Returns one member of each dead letter of an interactive hook, newest first.
    async fn dead_interactions(&self, member: &str) -> Vec<String> {
        secs(2).await;
        let page = json!(self.admin().dlq(&of_reason(), None, 1_000).await.unwrap());
        let entries = page["entries"].as_array().unwrap().iter();
        entries.map(|entry| entry[member].as_str().unwrap().to_owned()).collect()
    }

    async fn set_paused(&self, is_paused: bool) {
        let sinks = SinkSelection { source_id: "app".to_owned(), sink_id: String::new() };
        self.admin().set_paused(sinks, is_paused).await.unwrap();
    }

    async fn restart(&mut self, how: impl FnOnce(&SimDisk)) {
        self.process.end(&self.bench, how).await;
        self.boot().await;
    }

    /// Returns the number of hooks that `ankusa drain --all` leaves.
    async fn drain(&self, patience_secs: u64) -> u64 {
        let admin = self.admin();
        let scope = DrainScope { is_all: true, ..DrainScope::default() };
        let mut drain = Drain::new(&admin, &scope, Some(Duration::from_secs(patience_secs)));
        drain.run().await.unwrap();
        drain.leftovers().await.unwrap().undelivered()
    }

    async fn severity_of_dead_letters(&self) -> Severity {
        secs(10).await;
        let items = attention(&self.admin()).await;
        items.iter().find(|item| item.kind == "dead_letters").unwrap().severity
    }
}

#[tokio::test(start_paused = true)]
async fn the_provider_gets_502_for_every_timely_result_other_than_a_2xx() {
    let world = World::new().await;
    assert_eq!(world.post("app", "/slow:4000").await.status, Some(201));
    assert_eq!(world.post("app", "/fail:0").await.status, Some(502));

    world.set_down(true);
    assert_eq!(world.post("app", "/down:0").await.status, Some(502));
    world.set_paused(true).await;
    assert_eq!(world.post("app", "/paused:0").await.status, Some(502));

    let reasons = ["sink paused", "connection refused by worker:80", "worker answered 500"];
    let reasons = reasons.map(|reason| format!("interactive: {reason}"));
    assert_eq!(world.dead_interactions("reason").await, reasons);
    assert_eq!(world.accepted("/slow:4000").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_provider_gets_502_if_a_restart_of_dispatch_cancels_the_attempt() {
    let world = World::new().await;
    let request = world.posting("app", "/cancelled:2000");
    millis(500).await;
    world.process.node().addresses().dispatch.slot().cast(DispatchMsg::Crash);
    assert_eq!(request.await.unwrap().status, Some(502));
}

#[tokio::test(start_paused = true)]
async fn a_written_body_replaces_the_502() {
    let world = World::of(Worker::default(), json!({"response": {"body": "sorry"}}), |_| {}).await;
    assert_eq!(world.post("app", "/fail:0").await.reply.as_deref(), Some("sorry"));
    world.set_down(true);
    assert_eq!(world.post("app", "/down:0").await.reply.as_deref(), Some("sorry"));
}

#[tokio::test(start_paused = true)]
async fn a_flagged_hook_runs_but_its_sender_gets_no_reply() {
    let keys =
        json!({"verify": {"type": "github", "secret": "s"}, "on_verify_failure": "accept_flag"});
    let world = World::of(Worker::default(), keys, |_| {}).await;
    assert_eq!(world.post("app", "/forged:0").await.status, Some(201));
    assert_eq!(world.accepted("/forged:0").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_sender_of_a_quarantined_one_sees_a_failure() {
    let keys =
        json!({"verify": {"type": "github", "secret": "s"}, "on_verify_failure": "quarantine"});
    let world = World::of(Worker::default(), keys, |_| {}).await;
    assert_eq!(world.post("app", "/unsigned:0").await.status, Some(401));
    assert_eq!(world.post("app", "event:0").await.status, Some(202));
}

#[tokio::test(start_paused = true)]
async fn it_runs_while_a_stop_waits_for_a_slow_delivery() {
    let world = World::new().await;
    world.post("other", "deploy:60000").await;

    let during_the_stop = async {
        secs(1).await;
        assert_eq!(world.post("app", "event:0").await.reply, None);
        assert!(world.post("app", "/command:10").await.reply.is_some());
    };
    tokio::join!(world.process.node().wind_down(), during_the_stop);
    assert_eq!(world.starts("event:0"), []);
}

#[tokio::test(start_paused = true)]
async fn it_passes_an_open_breaker_a_backlog_and_a_lane() {
    for is_ordered in [false, true] {
        let keys = json!({"sinks": [{"type": "http", "url": "http://worker.test", "ordered": is_ordered}]});
        let world = World::of(Worker::default(), keys, |bench| {
            bench.settings.dispatch.max_inflight = 64;
            bench.sources = Arc::new(bench.sources.get("app").cloned().into_iter().collect());
        })
        .await;
        let burst = || join_all((0..100).map(|_| world.posting("app", "event:200000")));

        burst().await;
        assert!(world.post("app", "/behind a backlog:10").await.reply.is_some());

        world.set_down(true);
        secs(300).await;
        world.set_down(false);
        assert!(world.post("app", "/after an outage:10").await.reply.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_concurrency_of_its_sink_while_its_provider_does() {
    let worker = Worker { concurrency: Some(1), ..Worker::default() };
    let world = World::of(worker, json!({}), |_| {}).await;
    for (event, command, status) in
        [("a:1000", "/a:0", 200), ("b:2700", "/b:0", 502), ("c:60000", "/c:0", 502)]
    {
        world.posting("app", event);
        millis(100).await;
        assert_eq!(world.post("app", command).await.status, Some(status));
        secs(1).await;
    }
    assert_eq!(world.dead_interactions("id").await.len(), 2);
    assert!(world.starts("/a:0")[0] >= world.starts("a:1000")[0] + Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn only_its_id_or_its_reason_sends_it_again_and_then_once() {
    let world = World::new().await;
    world.set_down(true);
    for body in ["/fail:0", "/older:0", "/newest:0"] {
        world.post("app", body).await;
    }
    world.set_down(false);

    let newest = HookId::parse(&world.dead_interactions("id").await[0]);
    for (filter, id, runs) in
        [(Selection::default(), None, 0), (Selection::default(), newest, 1), (of_reason(), None, 3)]
    {
        let ids = Vec::from_iter(id.map(|id: HookId| id.to_string()));
        world.admin().replay(ReplayStep::of(Selection { ids, ..filter })).await.unwrap();
        secs(60).await;
        assert_eq!(world.worker.runs.lock().unwrap().len(), runs);
    }
    assert_eq!(world.dead_interactions("reason").await, ["interactive: worker answered 500"]);
}

#[tokio::test(start_paused = true)]
async fn it_is_critical_after_the_target_unless_the_sink_has_succeeded_since() {
    let mut world = World::with(|bench| {
        bench.is_monitored = true;
        bench.options.health.late_after = Duration::from_secs(60);
        bench.options.health.critical_from = 1;
    })
    .await;
    world.set_down(true);

    // The newest is never as old as the target.
    let mut severities = Vec::new();
    for _ in 0..12 {
        world.post("app", "/again:0").await;
        severities.push(world.severity_of_dead_letters().await);
    }
    assert_eq!([severities[4], severities[11]], [Severity::Warning, Severity::Critical]);

    secs(60).await;
    world.restart(SimDisk::kill).await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Critical);
    world.post("app", "/again:0").await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Critical);

    world.set_down(false);
    world.post("app", "/works:0").await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Warning);
    world.restart(SimDisk::kill).await;
    secs(120).await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Warning);

    // A pause is intended, until it is forgotten.
    world.set_paused(true).await;
    world.post("app", "/paused:0").await;
    secs(120).await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Warning);
    world.bench.clock.step_ms(25 * 3_600_000);
    assert_eq!(world.severity_of_dead_letters().await, Severity::Critical);
}

#[tokio::test(start_paused = true)]
async fn one_that_a_kill_has_left_behind_stays_a_warning() {
    let mut world = World::with(|bench| {
        bench.is_monitored = true;
        bench.options.health.late_after = Duration::from_secs(60);
        bench.options.health.critical_from = 1;
    })
    .await;
    world.post("app", "/running:60000").await;
    world.restart(SimDisk::kill).await;

    secs(120).await;
    assert_eq!(world.severity_of_dead_letters().await, Severity::Warning);
}

/// Applies one fault, repair or command of an operator.
async fn disturb(world: &mut World, rng: &mut Rng) {
    match rng.below(12) {
        0 => world.restart(SimDisk::kill).await,
        1 => world.restart(SimDisk::cut_power).await,
        2 => {
            world.process.node().addresses().dispatch.slot().cast(DispatchMsg::Crash);
            secs(10).await;
        }
        3 => world.bench.clock.step_ms(rng.pick(&[-3_600_000, -5_000, 5_000])),
        4 => world.set_paused(rng.one_in(2)).await,
        5 => _ = world.drain(10).await,
        6 => world.bench.disk.slow(SimOp::Sync, Duration::from_millis(rng.pick(&[0, 50, 1_400]))),
        _ => world.set_down(rng.one_in(3)),
    }
}

/// Sends commands and events between disturbances. Returns the broken rules.
async fn violations_of(seed: u64) -> Vec<String> {
    let mut rng = Rng(seed);
    let worker = Worker { concurrency: rng.pick(&[None, None, Some(1)]), ..Worker::default() };
    let mut world = World::of(worker, json!({}), |_| {}).await;

    let mut requests = Vec::new();
    for number in 0..60 {
        let name = rng.pick(&["/command", "/command", "/fail", "event", "fail"]);
        // The leading zeros make each body unique.
        let body = format!("{name}:{:0>width$}", rng.pick(&[0, 300, 4_000]), width = 4 + number);
        requests.push((world.posting("app", &body), body, Instant::now()));
        millis(rng.pick(&[1, 5, 200, 3_000])).await;
        if rng.one_in(2) {
            disturb(&mut world, &mut rng).await;
        }
    }

    // Repair everything. After a restart, a clock that was set back delays events by that step.
    world.bench.clock.step_ms(24 * 3_600_000);
    world.bench.disk.heal();
    world.set_down(false);
    secs(10).await;
    let mut violations = Vec::new();
    if let left @ 1.. = world.drain(600).await {
        violations.push(format!("a drain leaves {left} hooks"));
    }

    for (request, body, sent_at) in requests {
        let exchange = request.await.unwrap();
        let starts = world.starts(&body);
        let is_late = starts.iter().any(|at| *at > sent_at + Duration::from_millis(WITHIN_MS));
        let is_wrong = match (body.starts_with('/'), exchange.status) {
            (true, Some(502)) if !world.accepted(&body).is_empty() => true,
            (true, _) => is_late || starts.len() > 1,
            (false, Some(502)) => true,
            (false, _) => exchange.is_success && world.accepted(&body).is_empty(),
        };
        if is_wrong {
            violations.push(format!("{body} ran {} times after {exchange:?}", starts.len()));
        }
    }
    violations
}

#[test]
fn no_command_starts_late_and_no_event_is_given_up() {
    let mut failed = Vec::new();
    seeds::for_each(16, async |seed| {
        let violations = violations_of(seed).await;
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    });
    assert!(failed.is_empty(), "the seeds that failed: {failed:?}");
}
