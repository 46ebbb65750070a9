//! Timeouts reduce the concurrency of a small worker, and of no other.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::node::Node;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use serde_json::json;
use tokio::time::{Instant, sleep_until, timeout};

use crate::dispatch::sinks::{admin, retry_step};
use crate::dispatch::world::{HTTP, World, millis, retry, secs, stop};

const NO_ANSWER: &str = "no answer from the worker";

/// A prefork server: its processes take requests from one queue, and finish those whose clients have left.
struct Server {
    /// The time at which each process has finished its requests.
    free_at: Vec<Instant>,
    /// The duration of a run, by its number.
    run_ms: fn(u64) -> u64,
    timeout_ms: u64,
    reason: &'static str,
    slow_start_ms: Option<u64>,
    is_down: bool,
    runs: u64,
    longest_wait: Duration,
    delivered: usize,
}

struct Worker(Mutex<Server>);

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
        policy.timeout_ms = Some(self.server().timeout_ms);
        policy.slow_start_ms = self.server().slow_start_ms;
        policy
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        if self.server().is_down {
            return retry("connection refused");
        }
        // Requests that begin together arrive out of order.
        millis(1 + u64::from(*delivery.envelope.body.last().unwrap()) * 7 % 5).await;
        let limit = Duration::from_millis(self.server().timeout_ms);
        let hangs = delivery.envelope.body.starts_with(b"hangs");
        let done_at = if hangs { Instant::now() + 2 * limit } else { self.enqueue() };
        if timeout(limit, sleep_until(done_at)).await.is_err() {
            return retry(self.server().reason);
        }
        self.server().delivered += 1;
        Outcome::Ok
    }
}

impl Worker {
    fn server(&self) -> MutexGuard<'_, Server> {
        self.0.lock().unwrap()
    }

    fn enqueue(&self) -> Instant {
        let mut server = self.server();
        server.runs += 1;
        let takes = Duration::from_millis((server.run_ms)(server.runs));
        let wait = *server.free_at.iter().min().unwrap() - Instant::now();
        server.longest_wait = server.longest_wait.max(wait);
        let free_at = server.free_at.iter_mut().min().unwrap();
        *free_at = Instant::now().max(*free_at) + takes;
        *free_at
    }
}

struct Rig {
    world: World,
    node: Node,
    worker: Arc<Worker>,
}

impl Rig {
    async fn new(processes: usize, run_ms: fn(u64) -> u64, timeout_ms: u64) -> Self {
        Self::with(processes, run_ms, timeout_ms, None).await
    }

    async fn with(
        processes: usize,
        run_ms: fn(u64) -> u64,
        timeout_ms: u64,
        slow_start_ms: Option<u64>,
    ) -> Self {
        let (mut world, free_at) = (World::new(&[1]), vec![Instant::now(); processes]);
        // As in the file of `init`, a handler with a slow start gets its complete timeout.
        world.options.longest_attempt_ms = slow_start_ms.and(Some(timeout_ms));
        let server = Server {
            free_at,
            run_ms,
            timeout_ms,
            reason: NO_ANSWER,
            slow_start_ms,
            is_down: false,
            runs: 0,
            longest_wait: Duration::ZERO,
            delivered: 0,
        };
        let worker = Arc::new(Worker(Mutex::new(server)));
        let source = Source::new("s0", vec![Arc::clone(&worker) as Arc<dyn Sink>]);
        world.sources = Arc::new([source].into_iter().collect());
        Self { node: world.start().await, world, worker }
    }

    /// Returns the runs and the seconds until this many hooks are delivered.
    async fn finish(&self, hooks: usize) -> (u64, u64) {
        let began = Instant::now();
        while self.worker.server().delivered < hooks {
            assert!(began.elapsed().as_secs() < 5_000);
            millis(100).await;
        }
        let mut server = self.worker.server();
        server.delivered = 0;
        (std::mem::take(&mut server.runs), began.elapsed().as_secs())
    }

    async fn burst(&self, hooks: usize) -> (u64, u64) {
        self.world.send_many(&self.node, 0, "acme", hooks).await;
        self.finish(hooks).await
    }

    /// Ends shortly before a probe.
    async fn outage(&self, hooks: usize) {
        self.worker.server().is_down = true;
        self.world.send_many(&self.node, 0, "acme", hooks).await;
        secs(30).await;
        self.worker.server().is_down = false;
    }

    async fn shown(&self, field: &str) -> serde_json::Value {
        json!(admin(&self.node).sinks(None, None).await.unwrap())["sinks"][0][field].take()
    }

    async fn limit(&self) -> Option<u64> {
        self.shown("reduced_concurrency").await.as_u64()
    }
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_timeout_keeps_a_burst_from_being_multiplied() {
    for (processes, run_ms, timeout_ms, reason) in [
        (1, (|_| 300) as fn(u64) -> u64, 5_000, NO_ANSWER),
        (1, |_| 300, 5_000, "worker answered 504"),
        (4, |_| 1_200, 5_000, NO_ANSWER),
        (1, |_| 7_000, 30_000, NO_ANSWER),
        (1, |_| 2_000, 60_000, "the attempt timeout comes first"),
    ] {
        let rig = Rig::new(processes, run_ms, timeout_ms).await;
        rig.worker.server().reason = reason;
        let (runs, seconds) = rig.burst(300).await;
        assert!(runs <= 360, "{runs} runs of {} ms", run_ms(0));
        assert!(seconds <= 375 * run_ms(0) / 1_000 / processes as u64, "{seconds} s");
        assert!(rig.limit().await.is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_an_outage_is_not_multiplied_and_an_unused_limit_ends() {
    let rig = Rig::new(1, |_| 300, 5_000).await;
    rig.outage(300).await;
    let (runs, _) = rig.finish(300).await;
    assert!(runs <= 360 && rig.limit().await.is_some(), "{runs}");
    for _ in 0..60 {
        rig.burst(1).await;
    }
    assert_eq!(rig.limit().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_runs_each_hook_once_and_in_time_from_cold_idle_or_an_outage() {
    for (run_ms, within_ms) in
        [((|_| 7_000) as fn(u64) -> u64, 30_000), (|_| 300, 4_000), (|_| 2_000, 4_000)]
    {
        let rig = Rig::with(1, run_ms, 30_000, Some(within_ms)).await;
        assert_eq!((rig.burst(40).await.0, rig.limit().await), (40, None));
        for is_outage in [false, true] {
            secs(100).await;
            rig.worker.server().run_ms = |_| 10;
            rig.burst(100).await;
            rig.worker.server().run_ms = run_ms;
            if is_outage {
                rig.outage(40).await;
            } else {
                secs(100).await;
                rig.world.send_many(&rig.node, 0, "acme", 40).await;
            }
            assert_eq!(rig.finish(40).await.0, 40, "{is_outage}");
        }
        let wait = rig.worker.server().longest_wait;
        assert!(wait <= Duration::from_millis(within_ms), "{wait:?} at {} ms", run_ms(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_costs_a_parallel_worker_a_few_round_trips() {
    for run_ms in [|_| 500, |_| 20_000, |run| 5_000 + run * 7_919 % 15_000] {
        let full = Rig::new(100, run_ms, 30_000).await.burst(200).await.1;
        let slow = Rig::with(100, run_ms, 30_000, Some(30_000)).await.burst(200).await.1;
        assert!(slow <= full + 4 * run_ms(1) / 1_000, "{slow} s, not {full} s");
    }
}

#[tokio::test(start_paused = true)]
async fn neither_an_outage_nor_a_freeze_slows_a_large_worker() {
    let rig = Rig::new(100, |_| 10_000, 30_000).await;
    let before = rig.burst(100).await;
    rig.outage(6).await;
    rig.finish(6).await;
    assert_eq!(rig.limit().await, None);
    rig.worker.server().free_at.fill(Instant::now() + Duration::from_secs(35));
    rig.burst(10).await;
    assert!(rig.burst(100).await.1 <= before.1 + 3);
}

#[tokio::test(start_paused = true)]
async fn neither_one_timeout_nor_many_hooks_that_hang_limit_a_large_worker() {
    let rig = Rig::new(100, |_| 3_500, 5_000).await;
    for hooks in [&["slow", "hangs"][..], &["hangs"; 30]] {
        rig.world.send_all(&rig.node, hooks).await;
        secs(7).await;
        assert_eq!(rig.limit().await, None, "{hooks:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retries_do_not_swamp_a_small_worker_after_a_freeze() {
    let mut runs = Vec::new();
    for run_ms in [|_| 1_000, |_| 2_000, |_| 3_000] {
        for hooks in [6, 10, 20] {
            let rig = Rig::new(1, run_ms, 5_000).await;
            rig.burst(1).await;
            rig.worker.server().free_at.fill(Instant::now() + Duration::from_secs(20));
            runs.push((hooks as u64, rig.burst(hooks).await.0));
        }
    }
    // The freeze and the probes after it repeat hooks. Without a limit, a hook runs up to 14 times.
    assert!(runs.iter().all(|(hooks, runs)| *runs <= 5 * hooks), "{runs:?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_hook_does_not_wait_for_retries_that_hang() {
    for slow_start_ms in [None, Some(30_000)] {
        let rig = Rig::with(900, |_| 7_000, 30_000, slow_start_ms).await;
        rig.burst(1).await;
        rig.world.send_all(&rig.node, &["hangs"; 20]).await;
        // A slow start makes their first attempts a few at a time.
        secs(if slow_start_ms.is_some() { 900 } else { 40 }).await;
        rig.burst(1).await;
        for pause_s in [20, 45, 100, 3, 70] {
            secs(pause_s).await;
            assert!(rig.burst(2).await.1 <= 8, "{slow_start_ms:?} {pause_s}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_backlog_at_a_restart_is_not_multiplied() {
    let mut rig = Rig::new(1, |_| 300, 5_000).await;
    rig.outage(300).await;
    stop(rig.node).await;
    rig.node = rig.world.start().await;
    assert!(rig.finish(300).await.0 <= 345);
}

#[tokio::test(start_paused = true)]
async fn the_limit_settles() {
    let uneven = |run: u64| if (run.pow(3) % 1_009).is_multiple_of(5) { 1_200 } else { 20 };
    for run_ms in [|_| 300, |_| 3_000, uneven] {
        let rig = Rig::new(1, run_ms, 5_000).await;
        rig.burst(500).await;
        let (runs, _) = rig.burst(500).await;
        assert!(runs <= 525, "{runs} runs of {} ms", run_ms(0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_grown_gets_its_concurrency_back_even_if_it_is_slow() {
    for run_ms in [|_| 10, |_| 4_000] {
        let rig = Rig::new(1, |_| 300, 5_000).await;
        rig.burst(50).await;
        assert!(rig.limit().await.is_some());
        rig.worker.server().free_at = vec![Instant::now(); 100];
        rig.worker.server().run_ms = run_ms;
        assert_eq!((rig.burst(900).await.0, rig.limit().await), (900, None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_parallel_worker_keeps_its_rate_despite_hooks_that_hang() {
    for run_ms in [|_| 50, |_| 4_000, |run| 500 + run * 977 % 4_000] {
        let rig = Rig::new(100, run_ms, 5_000).await;
        rig.world.send_all(&rig.node, &["hangs"; 4]).await;
        secs(20).await;
        assert_eq!(rig.burst(300).await.0, 300);
        assert!(!rig.world.events.lines().iter().any(|line| line.contains("ramp_up")));
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_that_hang_and_fill_the_limit_are_overtaken() {
    let rig = Rig::with(100, |_| 3_000, 30_000, Some(30_000)).await;
    rig.world.send_all(&rig.node, &["hangs"; 25]).await;
    assert!(rig.burst(1).await.1 < 25, "it waited for a timeout");
}

#[tokio::test(start_paused = true)]
async fn after_a_quarter_of_a_long_timeout_a_new_hook_passes_hooks_that_hang() {
    for (hanging, silent_s) in [(6, 75), (12, 85), (40, 99), (40, 400)] {
        let rig = Rig::with(100, |_| 50, 300_000, Some(30_000)).await;
        rig.world.send_all(&rig.node, &vec!["hangs"; hanging]).await;
        secs(silent_s).await;
        let (_, seconds) = rig.burst(1).await;
        assert!(seconds < 10, "{seconds} s behind {hanging} hooks, after {silent_s} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_process_that_needs_45_seconds_runs_each_hook_of_a_burst_once() {
    let rig = Rig::with(1, |_| 45_000, 300_000, Some(30_000)).await;
    assert_eq!(rig.burst(15).await.0, 15);
}

#[tokio::test(start_paused = true)]
async fn an_operator_can_end_the_limit() {
    let rig = Rig::new(1, |_| 300, 5_000).await;
    rig.burst(50).await;
    let step = retry_step("", None);
    assert!(rig.limit().await.is_some());
    admin(&rig.node).retry(step).await.unwrap();
    assert_eq!(rig.limit().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_sinks_timeout_applies_if_it_equals_the_attempt_timeout_and_a_stop_waits_for_it() {
    let rig = Rig::new(1, |_| 29_900, 30_000).await;
    rig.world.send(&rig.node, "hangs").await;
    secs(32).await;
    assert_eq!(rig.shown("last_error").await, NO_ANSWER);
    rig.world.send(&rig.node, "slow").await;
    millis(50).await;
    rig.node.wind_down().await;
    stop(rig.node).await;
    assert_eq!((rig.worker.server().delivered, rig.world.hooks()), (1, 1));
}
