//! Sinks with `delay_ms`: bursts, resends and the health, and generated sequences with and without lanes and `latest`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::dispatch::{RetryOptions, RetryStep, SinkSelection};
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::ports::sim::SimDisk;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_actors::replay::ResendOptions;
use ankusa_drills_replacement::Rng;
use async_trait::async_trait;
use serde_json::{Value, from_slice, json};
use tokio::time::Instant;

use super::sequences::{check, disturb, generate_world, number};
use super::{Response, Worker, World, push, sources, with};
use crate::common::harsh::Harshness;
use crate::common::{HTTP, attention, millis, secs, seeds};

/// The first attempt of each hook that has a `number`, in the order of those attempts.
type Starts = Arc<Mutex<Vec<(u64, Instant)>>>;

fn retry_step(sinks: &SinkSelection, hook: Option<Seq>) -> RetryStep {
    RetryStep::new(Selection::of_sink(&sinks.source_id, &sinks.sink_id), RetryOptions { hook })
}

struct DelayedWorker {
    worker: Arc<Worker>,
    /// 0 for none.
    delay_ms: u64,
    starts: Starts,
}

#[async_trait]
impl Sink for DelayedWorker {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn policy(&self) -> SinkPolicy {
        let mut policy = self.worker.policy();
        policy.delay_ms = Some(self.delay_ms).filter(|ms| *ms > 0);
        policy
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        let body: Value = from_slice(&delivery.envelope.body).unwrap();
        if let Some(number) = body["number"].as_u64() {
            let mut starts = self.starts.lock().unwrap();
            if starts.iter().all(|(started, _)| *started != number) {
                starts.push((number, Instant::now()));
            }
        }
        self.worker.deliver(delivery).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    None,
    Lanes,
    Latest,
}

impl World {
    /// Changes the file, and reloads it.
    fn set_delay(&mut self, delay_ms: u64, order: Order, starts: &Starts) {
        let keys = match order {
            Order::None => json!({"sinks": [{"type": "log"}]}),
            Order::Lanes => json!({"sinks": [{"type": "log", "ordered": {"by": {"json": "ref"}}}]}),
            Order::Latest => json!({}),
        };
        let sink = DelayedWorker { worker: self.worker.clone(), delay_ms, starts: starts.clone() };
        self.bench.sources = sources(Arc::new(sink), keys);
        self.admin().reconfigure(&self.bench.sources, &self.bench.settings.rate_limits);
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_runs_once_after_its_last_hook_and_a_stream_after_five_delays() {
    let mut world = World::new().await;
    world.set_delay(10_000, Order::Latest, &Starts::default());
    for commit in ["first", "second", "last"] {
        world.post(push(commit)).await;
        secs(7).await;
    }
    secs(1).await;
    assert_eq!(world.runs(), [""; 0]);
    secs(2).await;
    assert_eq!(world.runs(), ["last"]);

    for second in (0..80).step_by(8) {
        world.post(push(&format!("at {second}"))).await;
        secs(7).await;
    }
    secs(3).await;
    assert_eq!(world.runs(), ["last", "at 48", "at 72"]);
}

#[tokio::test(start_paused = true)]
async fn a_burst_runs_once_although_it_supersedes_a_hook_that_has_waited_for_long() {
    let mut world = World::new().await;
    world.set_delay(10_000, Order::Latest, &Starts::default());
    world.set_paused(true).await;
    world.post(push("old")).await;
    secs(100).await;

    world.post(push("first")).await;
    world.set_paused(false).await;
    for commit in ["second", "last"] {
        secs(3).await;
        world.post(push(commit)).await;
    }
    secs(20).await;
    assert_eq!(world.runs(), ["last"]);
}

#[tokio::test(start_paused = true)]
async fn the_delays_of_a_lane_do_not_add_up_after_a_correction_of_the_clock_and_a_restart() {
    let mut world = World::new().await;
    world.set_delay(60_000, Order::Lanes, &Starts::default());
    world.bench.clock.step_ms(3_600_000);
    for commit in ["a", "b", "c", "d"] {
        world.post(push(commit)).await;
    }

    world.bench.clock.step_ms(-3_600_000);
    world.restart(SimDisk::cut_power).await;
    secs(50).await;
    assert_eq!(world.runs(), [] as [&str; 0]);
    secs(15).await;
    assert_eq!(world.runs(), ["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn a_resend_and_a_replay_do_not_wait() {
    let mut world = World::new().await;
    world.set_delay(600_000, Order::None, &Starts::default());
    let id = world.post(push("invalid")).await;
    world.admin().resend(world.stored_copy(id).await, ResendOptions::default()).await.unwrap();
    secs(1).await;
    assert_eq!(world.runs().len(), 1);

    world.replay(None).await;
    world.resend_in_bulk(id).await;
    assert_eq!(world.runs().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_hook_is_late_only_once_the_target_has_passed_since_the_end_of_its_delay() {
    for order in [Order::None, Order::Lanes, Order::Latest] {
        let mut world = World::of(Worker::default(), |bench| {
            bench.is_monitored = true;
            bench.options.health.late_after = Duration::from_secs(300);
        })
        .await;
        world.set_delay(1_000_000, order, &Starts::default());
        let kinds = async |world: &World| {
            let items = attention(&world.admin()).await;
            Vec::from_iter(
                items.into_iter().map(|item| item.kind).filter(|kind| kind.starts_with("sink")),
            )
        };

        world.post(push("broken first")).await;
        world.post(push("broken second")).await;
        for minute in 0..16 {
            secs(60).await;
            assert_eq!(kinds(&world).await, [""; 0], "{order:?}, minute {minute}");
            if minute == 8 {
                world.restart(SimDisk::kill).await;
            }
            // The hooks keep their time, also the one behind the head of a lane.
            if minute == 9 {
                world.set_delay(1_000, order, &Starts::default());
            }
        }

        secs(320).await;
        assert!(!kinds(&world).await.iter().any(|kind| kind == "sinks_late"), "{order:?}");
        secs(40).await;
        assert!(kinds(&world).await.iter().any(|kind| kind == "sinks_late"), "{order:?}");
    }
}

const DELAYS_MS: [u64; 4] = [0, 2_000, 10_000, 30_000];

/// No step is between a minute and an hour. After a restart, a retry from before such a step looks like a `Retry-After`.
const CLOCK_STEPS_MS: [i64; 6] = [-7_200_000, -20_000, -3_000, 3_000, 20_000, 7_200_000];

fn all_sinks() -> SinkSelection {
    SinkSelection { source_id: "git".to_owned(), sink_id: String::new() }
}

/// A hook, as its provider has sent it.
struct SentHook {
    body: Value,
    at: Instant,
}

/// The events of a sequence that decide when a hook may start. Its times do not depend on the wall clock.
struct Timeline {
    order: Order,
    hooks: Vec<SentHook>,
    starts: Starts,
    /// Each value of `delay_ms`, and the time from which it applies.
    delays_ms: Vec<(Instant, u64)>,
    forward_steps_ms: Vec<(Instant, u64)>,
    /// The hooks that an operator has retried by id.
    hastened: BTreeSet<u64>,
}

impl Timeline {
    fn reload(&mut self, world: &mut World, delay_ms: u64) {
        self.delays_ms.push((Instant::now(), delay_ms));
        world.set_delay(delay_ms, self.order, &self.starts);
    }

    /// A branch gets only a few hooks, so that its first hook is a close bound of the start of each burst.
    fn generate(&self, rng: &mut Rng, number: u64) -> Value {
        let event_type = match self.order {
            Order::Latest => rng.pick(&["push", "push", "push", "delete"]).to_owned(),
            Order::None | Order::Lanes => format!("event {number}"),
        };
        json!({
            "tenant": "acme",
            "type": event_type,
            "ref": format!("{} {}", rng.pick(&["main", "main", "docs"]), number / 12),
            "commit": rng.pick(&["good", "good", "good", "broken", "invalid"]),
            "number": number,
        })
    }

    /// Applies one change of the file or the clock, or a command. The commands fail while the store does.
    async fn change(&mut self, world: &mut World, rng: &mut Rng) {
        let sinks = all_sinks();
        match rng.below(6) {
            0 => self.reload(world, rng.pick(&DELAYS_MS)),
            1 | 2 => {
                let step_ms = rng.pick(&CLOCK_STEPS_MS);
                world.bench.clock.step_ms(step_ms);
                if let Ok(forward_ms) = u64::try_from(step_ms) {
                    self.forward_steps_ms.push((Instant::now(), forward_ms));
                }
            }
            3 => _ = world.admin().set_paused(sinks, rng.one_in(3)).await,
            4 => _ = world.admin().retry(retry_step(&sinks, None)).await,
            _ => {
                let stored = world.bench.durable();
                let Some((seq, body)) = stored.get(rng.below(stored.len())) else { return };
                self.hastened.insert(number(&body.parse().unwrap()));
                let step = retry_step(&sinks, Some(Seq(*seq)));
                _ = world.admin().retry(step).await;
            }
        }
    }

    /// Returns the earliest time at which the rules allow the start that was seen at `start`.
    fn earliest_start(&self, hook: &SentHook, start: Instant) -> Instant {
        let at_arrival = self.delays_ms.iter().rposition(|(from, _)| *from < hook.at).unwrap_or(0);
        let delays_ms = self.delays_ms[at_arrival..].iter().filter(|(from, _)| *from <= start);
        let delay = Duration::from_millis(delays_ms.map(|(_, ms)| *ms).min().unwrap());

        let is_of_series =
            |other: &&SentHook| ["ref", "type"].iter().all(|key| other.body[key] == hook.body[key]);
        let first = self.hooks.iter().find(is_of_series).unwrap();
        let steps_ms =
            self.forward_steps_ms.iter().filter(|(at, _)| (first.at..=start).contains(at));
        let skipped = Duration::from_millis(steps_ms.map(|(_, ms)| ms).sum());

        let wait = (hook.at + delay).min(first.at + 5 * delay).saturating_duration_since(hook.at);
        hook.at + wait.saturating_sub(skipped)
    }

    /// Checks the time of each first attempt, and the order of the acknowledged hooks in each lane.
    fn check_starts(&self, requests: &[(Value, Response)]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut last_of_lanes = BTreeMap::new();
        for (number, start) in self.starts.lock().unwrap().iter().copied() {
            let index = usize::try_from(number).unwrap();
            let hook = &self.hooks[index];
            let early = self.earliest_start(hook, start).saturating_duration_since(start);
            if !early.is_zero() && !self.hastened.contains(&number) {
                violations.push(format!("{} started {early:?} early", hook.body));
            }

            let (_, (_, id)) = &requests[index];
            if self.order == Order::Lanes && id.is_some() {
                let previous = last_of_lanes.insert(hook.body["ref"].to_string(), number);
                if previous > Some(number) {
                    violations.push(format!("{} started after {previous:?}", hook.body));
                }
            }
        }
        violations
    }
}

/// Broken hooks open the circuit breaker again and again, so this keeps closing it.
async fn settle(world: &World) {
    for _ in 0..15 {
        let step = retry_step(&all_sinks(), None);
        world.admin().retry(step).await.unwrap();
        secs(30).await;
    }
}

async fn violations_of(seed: u64) -> Vec<String> {
    let mut rng = Rng(seed);
    let has_log = seed.is_multiple_of(2);
    let mut world = generate_world(&mut rng, has_log).await;
    let mut timeline = Timeline {
        order: rng.pick(&[Order::None, Order::Lanes, Order::Latest]),
        hooks: Vec::new(),
        starts: Starts::default(),
        delays_ms: Vec::new(),
        forward_steps_ms: Vec::new(),
        hastened: BTreeSet::new(),
    };
    timeline.reload(&mut world, rng.pick(&DELAYS_MS[1..]));

    let mut backup = has_log.then(|| world.bench.disk.copy());
    let mut posted = Vec::new();
    let mut harshness = Harshness::of(seed);
    for number in 0..36 {
        harshness.disturb(&world.bench.disk, 8);
        let body =
            with(timeline.generate(&mut rng, number), "took_ms", rng.pick(&[0, 0, 300, 4_000]));
        posted.push(world.posting("acme", &body));
        timeline.hooks.push(SentHook { body, at: Instant::now() });

        millis(rng.pick(&[1, 50, 200, 3_000, 9_000])).await;
        match rng.below(4) {
            0 => disturb(&mut world, &mut rng, &mut backup).await,
            1 => timeline.change(&mut world, &mut rng).await,
            _ => {}
        }
    }

    // Repair everything. The replay sends the hooks whose attempts an outage has used up.
    harshness.heal(&world.bench.disk);
    world.set_down(false);
    secs(120).await;
    world.set_paused(false).await;
    settle(&world).await;
    world.replay(None).await;
    settle(&world).await;

    let mut requests = Vec::new();
    for (request, hook) in posted.into_iter().zip(&timeline.hooks) {
        requests.push((hook.body.clone(), request.await.unwrap()));
    }
    let mut violations = check(&world, &requests).await;
    violations.extend(timeline.check_starts(&requests));
    violations
}

#[test]
fn no_hook_starts_early_and_none_is_lost() {
    let mut failed = Vec::new();
    seeds::for_each(12, async |seed| {
        let violations = violations_of(seed).await;
        if !violations.is_empty() {
            failed.push((seed, violations));
        }
    });
    assert!(failed.is_empty(), "the seeds that failed: {failed:?}");
}
