//! A small handler that is not idempotent, behind the settings of `ankusa init`: its repeats, its order, and its bad hooks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::model::counters::Field;
use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::model::sink_policy::{MAX_COUNT, SinkPolicy};
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimEntropy;
use ankusa_actors::ports::{Delivery, Entropy, Outcome, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use tokio::time::Instant;

use crate::dispatch::sinks::{admin, of_s0};
use crate::dispatch::world::{HTTP, REFUSED, World, for_each_seed, millis, retry, secs, stop};

const HOUR_S: u64 = 3_600;
const TIMEOUT_MS: u64 = 300_000;

/// The time within which a good hook must reach a working handler.
const PROMPTLY: Duration = Duration::from_secs(10);

#[derive(Default)]
struct HandlerState {
    /// The reason with which every request fails without a run.
    down: Option<String>,
    /// Every run fails with 500.
    is_broken: bool,
    run_ms: u64,
    /// The `Retry-After` of each failed run.
    retry_after_ms: Option<u64>,
    /// The body and the start of each run.
    runs: Vec<(String, Instant)>,
}

/// A body such as `500 a` always gets that status after its run.
#[derive(Default)]
struct Handler(Mutex<HandlerState>);

impl Handler {
    fn state(&self) -> MutexGuard<'_, HandlerState> {
        self.0.lock().unwrap()
    }

    /// The good hooks in the order of their runs.
    fn good_runs(&self) -> Vec<String> {
        let bodies = self.state().runs.clone().into_iter().map(|(body, _)| body);
        bodies.filter(|body| body.starts_with("good")).collect()
    }

    fn last_runs(&self) -> Vec<(String, Duration)> {
        let runs = self.state().runs.clone().into_iter().rev().take(40);
        runs.map(|(body, at)| (body, at.elapsed())).collect()
    }

    fn starts_of(&self, body: &str) -> Vec<Instant> {
        self.state().runs.iter().filter(|run| run.0 == body).map(|run| run.1).collect()
    }

    /// The start of each run, in seconds after the first.
    fn schedule_of(&self, body: &str) -> Vec<u64> {
        let starts = self.starts_of(body);
        starts.iter().map(|start| (*start - starts[0]).as_secs()).collect()
    }
}

#[async_trait]
impl Sink for Handler {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn policy(&self) -> SinkPolicy {
        let mut policy = SinkPolicy::default();
        policy.timeout_ms = Some(TIMEOUT_MS);
        policy.slow_start_ms = Some(30_000);
        policy
    }

    /// As for an HTTP sink, a 500 or a 502 with `Retry-After` is a failure.
    fn is_throttle(&self, _outcome: &Outcome) -> bool {
        false
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        // Requests that begin together arrive out of order.
        let body = String::from_utf8_lossy(&delivery.envelope.body).into_owned();
        millis(1 + u64::from(*delivery.envelope.body.last().unwrap()) * 7 % 5).await;
        if let Some(reason) = &self.state().down {
            return retry(reason);
        }

        self.state().runs.push((body.clone(), Instant::now()));
        let run_ms = self.state().run_ms;
        millis(run_ms).await;
        let retry_after_ms = self.state().retry_after_ms;
        match body[..3].parse() {
            Ok(status) => match retry_after_ms {
                Some(ms) => Outcome::RetryAfter { ms, reason: status_reason(status) },
                None => retry(&status_reason(status)),
            },
            Err(_) if self.state().is_broken => retry(&status_reason(500)),
            Err(_) => Outcome::Ok,
        }
    }
}

struct Rig {
    world: World,
    node: Node,
    handler: Arc<Handler>,
    /// The good hooks in the order of their arrival.
    good: Vec<String>,
}

impl Rig {
    async fn new() -> Self {
        Self::with_max_attempts(MAX_COUNT).await
    }

    async fn with_max_attempts(max_attempts: u32) -> Self {
        let mut world = World::new(&[1]);
        world.dispatch.retry.slow_repeats = true;
        world.options.longest_attempt_ms = Some(TIMEOUT_MS);
        world.dispatch.retry.max_elapsed_ms = Some(72 * HOUR_S * 1_000);
        world.dispatch.retry.max_attempts = max_attempts;

        let handler = Arc::new(Handler::default());
        let source = Source::new("s0", vec![Arc::clone(&handler) as Arc<dyn Sink>]);
        world.sources = Arc::new([source].into_iter().collect());
        Self { node: world.start().await, world, handler, good: Vec::new() }
    }

    async fn send_good(&mut self) -> String {
        let body = format!("good {}", self.good.len());
        self.world.send(&self.node, &body).await;
        self.good.push(body.clone());
        body
    }

    async fn send_bad(&self, status: u16, name: &str, count: u64) {
        let bodies: Vec<_> = (0..count).map(|number| format!("{status} {name} {number}")).collect();
        self.world.send_all(&self.node, &bodies).await;
    }

    async fn expect_promptly(&self, body: &str) {
        let began = Instant::now();
        while self.handler.starts_of(body).is_empty() {
            assert!(
                began.elapsed() < PROMPTLY,
                "{body} is late, after {:?}",
                self.handler.last_runs()
            );
            millis(50).await;
        }
    }

    async fn restart_after(mut self, seconds: u64) -> Self {
        stop(self.node).await;
        secs(seconds).await;
        self.node = self.world.start().await;
        self
    }

    /// Lets the time of all retries pass. The node runs only for a moment of each hour, which is much cheaper to simulate.
    async fn pass_three_days(mut self) -> Self {
        for _ in 0..76 {
            self = self.restart_after(HOUR_S).await;
            secs(5).await;
        }
        self
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_always_fails_waits_longer_each_time_whatever_outages_it_meets() {
    let rig = Rig::new().await;
    rig.handler.state().down = Some(REFUSED.to_owned());
    rig.send_bad(500, "a", 1).await;
    secs(20).await;
    rig.handler.state().down = None;
    secs(900).await;

    let starts = rig.handler.starts_of("500 a 0");
    let waits: Vec<_> = starts.windows(2).map(|pair| (pair[1] - pair[0]).as_secs()).collect();
    assert_eq!(waits, [5, 30, 120, 600]);

    let rig = rig.pass_three_days().await;
    assert_eq!(rig.world.count(Field::Dead), 1);
    assert!((17..=19).contains(&rig.handler.starts_of("500 a 0").len()));
}

#[tokio::test(start_paused = true)]
async fn a_success_after_a_failing_period_makes_each_hook_due_once() {
    let mut rig = Rig::new().await;
    rig.handler.state().is_broken = true;
    rig.send_bad(500, "a", 1).await;
    let waiting = rig.send_good().await;
    secs(200).await;
    World::reload_to(&rig.node, Source::new("s0", vec![Arc::clone(&rig.handler) as Arc<dyn Sink>]));

    rig.handler.state().is_broken = false;
    for _ in 0..3 {
        rig.send_good().await;
        secs(60).await;
        let runs = [&waiting, "500 a 0"].map(|body| rig.handler.starts_of(body).len());
        assert_eq!((runs, rig.world.hooks()), ([5, 5], 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_period_outlasts_a_restart_and_its_end_does_too() {
    let mut rig = Rig::new().await;
    rig.send_bad(500, "a", 1).await;
    secs(200).await;

    for _ in 0..2 {
        rig = rig.restart_after(10).await;
        rig.send_good().await;
        secs(5).await;
        assert_eq!(rig.handler.starts_of("500 a 0").len(), 5);
    }
    rig.world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn a_failed_early_run_uses_neither_a_step_nor_an_attempt_even_across_a_restart() {
    let mut rig = Rig::with_max_attempts(5).await;
    rig.send_bad(500, "a", 1).await;
    secs(100).await;
    rig.send_good().await;
    secs(10).await;

    let rig = rig.restart_after(10).await;
    secs(900).await;
    assert_eq!(rig.handler.schedule_of("500 a 0"), [0, 5, 35, 100, 155, 755]);
    assert_eq!(rig.world.count(Field::Dead), 1);
    rig.world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn the_run_after_an_early_one_waits_for_its_duration_and_its_retry_after() {
    for (run_ms, retry_after_ms, next_run_s) in [(20_000, None, 180), (0, Some(90_000), 230)] {
        let mut rig = Rig::new().await;
        rig.send_bad(500, "a", 1).await;
        millis(140_000 - run_ms).await;

        rig.handler.state().run_ms = run_ms;
        rig.handler.state().retry_after_ms = retry_after_ms;
        rig.send_good().await;
        secs(200).await;
        assert_eq!(rig.handler.schedule_of("500 a 0"), [0, 5, 35, 140, next_run_s]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_gets_no_second_early_run_in_the_failing_period_of_an_older_hook() {
    // The handler does not run the older hook until its `Retry-After` has passed.
    let mut rig = Rig::new().await;
    rig.handler.state().retry_after_ms = Some(300_000);
    rig.send_bad(502, "older", 1).await;
    secs(10).await;
    rig.handler.state().retry_after_ms = None;
    rig.send_bad(500, "a", 1).await;
    secs(100).await;
    rig.send_good().await;
    secs(100).await;

    // A slow 502 counts as a run.
    let mut rig = rig.restart_after(10).await;
    rig.handler.state().run_ms = 2_000;
    secs(180).await;
    let older_runs = rig.handler.starts_of("502 older 0").len();
    rig.send_good().await;
    secs(10).await;
    assert_eq!(rig.handler.starts_of("502 older 0").len(), older_runs + 1);
    assert_eq!(rig.handler.schedule_of("500 a 0"), [0, 5, 35, 100, 155]);
}

#[tokio::test(start_paused = true)]
async fn a_backlog_arrives_in_order_even_at_a_slow_handler() {
    for (hooks, run_ms) in [(2, 0), (4, 300), (200, 0), (200, 50), (12, 25_000)] {
        for reason in [REFUSED.to_owned(), status_reason(502)] {
            let mut rig = Rig::new().await;
            *rig.handler.state() =
                HandlerState { down: Some(reason), run_ms, ..HandlerState::default() };
            for _ in 0..hooks {
                rig.send_good().await;
                millis(20_000 / hooks).await;
            }

            rig.handler.state().down = None;
            millis(35_000 + hooks * run_ms).await;
            assert_eq!(rig.handler.good_runs(), rig.good, "{hooks} hooks of {run_ms} ms");
            assert_eq!(rig.world.index(), "");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_reaches_a_slow_handler_in_order() {
    let mut rig = Rig::new().await;
    rig.handler.state().run_ms = 45_000;
    for _ in 0..30 {
        rig.send_good().await;
    }
    secs(400).await;
    assert_eq!(rig.handler.good_runs(), rig.good);
}

#[tokio::test(start_paused = true)]
async fn a_new_hook_waits_for_a_small_backlog_only_if_that_would_have_ended_before_it() {
    for (outage_s, wait_s) in [(5, 0), (60, 29)] {
        let mut rig = Rig::new().await;
        rig.handler.state().down = Some(REFUSED.to_owned());
        rig.send_bad(500, "slow", 2).await;
        secs(outage_s).await;

        *rig.handler.state() = HandlerState { run_ms: 29_000, ..HandlerState::default() };
        let good = rig.send_good().await;
        secs(wait_s).await;
        assert_eq!(rig.handler.starts_of(&good), []);
        rig.expect_promptly(&good).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_was_blamed_for_its_502_keeps_the_slow_waits_after_a_restart() {
    let mut rig = Rig::new().await;
    rig.send_bad(502, "a", 1).await;
    rig.send_good().await;
    secs(3).await;
    let runs = rig.handler.starts_of("502 a 0").len();

    let rig = rig.restart_after(0).await;
    secs(30).await;
    assert_eq!(rig.handler.starts_of("502 a 0").len(), runs + 1);
}

#[tokio::test(start_paused = true)]
async fn a_restart_probes_a_handler_that_returns_502_with_only_a_few_of_the_waiting_hooks() {
    let rig = Rig::new().await;
    rig.send_bad(502, "a", 10).await;
    secs(20).await;
    rig.handler.state().runs.clear();

    let rig = rig.restart_after(0).await;
    millis(400).await;
    let probes: Vec<_> = rig.handler.state().runs.iter().map(|run| run.0.clone()).collect();
    assert_eq!(probes, ["502 a 0", "502 a 9"]);
}

#[tokio::test(start_paused = true)]
async fn a_long_outage_uses_up_no_attempts_of_the_oldest_hook() {
    let mut rig = Rig::new().await;
    rig.world.dispatch.retry.max_attempts = 3;
    let mut rig = rig.restart_after(0).await;
    rig.handler.state().down = Some(REFUSED.to_owned());
    rig.world.send_many(&rig.node, 0, "acme", 10).await;
    secs(600).await;
    assert_eq!(rig.world.count(Field::Dead), 0);

    rig.handler.state().down = None;
    let new = rig.send_good().await;
    rig.expect_promptly(&new).await;
    assert_eq!(rig.handler.state().runs.len(), 11, "it follows the backlog");
}

#[tokio::test(start_paused = true)]
async fn a_good_hook_does_not_wait_for_the_bad_hooks_around_it() {
    for (status, before, after) in [(500, 12, 6), (500, 1_000, 1_000), (502, 1, 0), (502, 100, 40)]
    {
        let mut rig = Rig::new().await;
        for round in ["a", "b", "c"] {
            rig.send_bad(status, &format!("{round} before"), before).await;
            let good = rig.send_good().await;
            rig.send_bad(status, &format!("{round} after"), after).await;
            rig.expect_promptly(&good).await;
            secs(40).await;
        }
    }
}

#[test]
fn generated_sequences_keep_the_order_the_limit_of_runs_and_the_time_of_good_hooks() {
    for_each_seed(async |seed| {
        let entropy = SimEntropy::seeded(seed);
        let pick = |choices: &[u64]| choices[(entropy.bits() % choices.len() as u128) as usize];
        let mut rig = Rig::new().await;
        rig.handler.state().run_ms = pick(&[0, 5, 50]);
        let mut resumes = 0;

        for step in 0..30 {
            let is_up = rig.handler.state().down.is_none();
            match pick(&[0, 0, 0, 1, 1, 2, 3, 4]) {
                0 => {
                    let good = rig.send_good().await;
                    if is_up {
                        rig.expect_promptly(&good).await;
                    }
                }
                1 => rig.send_bad(500, &step.to_string(), pick(&[1, 3, 12])).await,
                2 => rig.handler.state().down = is_up.then(|| REFUSED.to_owned()),
                3 => rig = rig.restart_after(pick(&[0, 60])).await,
                _ => {
                    admin(&rig.node).set_paused(of_s0(""), true).await.unwrap();
                    rig.send_good().await;
                    secs(pick(&[1, 30])).await;
                    admin(&rig.node).set_paused(of_s0(""), false).await.unwrap();
                    resumes += 1;
                }
            }
            secs(pick(&[3, 10, 40])).await;
        }

        rig.handler.state().down = None;
        let rig = rig.pass_three_days().await;
        assert_eq!(rig.handler.good_runs(), rig.good, "seed {seed}");

        // A resume makes every waiting hook due, as `ctl retry` does.
        let mut runs = BTreeMap::<String, usize>::new();
        for (body, _) in rig.handler.state().runs.clone() {
            *runs.entry(body).or_default() += 1;
        }
        assert!(runs.values().all(|runs| *runs <= 20 + resumes), "seed {seed}: {runs:?}");
        rig.world.is_sound();
    });
}
