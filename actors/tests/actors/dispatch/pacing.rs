//! A sink's own limits and retry schedule, throttles, and the ramp-up after an outage.

use std::time::Duration;

use ankusa_actors::model::counters::Field;
use ankusa_actors::model::gcra::{Gcra, Rate};
use ankusa_actors::ports::Outcome;

use crate::dispatch::sinks::{admin, of_s0};
use crate::dispatch::world::{World, millis, retry, secs, stop};

fn throttle(ms: u64) -> Outcome {
    Outcome::RetryAfter { ms, reason: "429".to_owned() }
}

fn limit_rate(world: &World, rate: u64, burst: u64) {
    world.probe().policy.lock().unwrap().rate_limit =
        Gcra::of_ones(Rate::whole(rate).unwrap(), burst);
}

fn limited(world: &World, reason: &str) -> usize {
    let event = format!("Dispatch(Limited {{ sink: \"http\", reason: \"{reason}\" }})");
    world.events.lines().iter().filter(|line| **line == event).count()
}

#[tokio::test(start_paused = true)]
async fn a_rate_limit_spaces_attempts_including_retries_even_while_they_are_slow() {
    let world = World::new(&[1]);
    limit_rate(&world, 5, 2);
    world.probe().script.answer([retry("once")]);
    world.probe().script.slow(Duration::from_millis(700));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 7).await;
    secs(5).await;
    assert_eq!(world.probe().times(), [0, 0, 200, 400, 600, 800, 1_000, 1_200]);
    assert_eq!((world.hooks(), limited(&world, "rate_limit")), (0, 6));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_concurrency_limit_counts_stalled_attempts_and_applies_to_one_sink() {
    let world = World::new(&[2]);
    world.probe().policy.lock().unwrap().concurrency = Some(3);
    world.probes.iter().for_each(|probe| probe.script.slow(Duration::from_secs(3)));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 12).await;
    secs(13).await;
    let most = |sink: usize| world.probes[sink].script.in_flight_max();
    assert_eq!((most(0), most(1) > 3, world.hooks()), (3, true, 0));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn attempts_from_before_a_reload_count_toward_the_limits_of_their_sink() {
    for has_rate_limit in [false, true] {
        let world = World::new(&[1]);
        if has_rate_limit {
            limit_rate(&world, 1, 1);
        } else {
            world.probe().policy.lock().unwrap().concurrency = Some(1);
            world.probe().script.slow(Duration::from_secs(1));
        }
        let node = world.start().await;
        world.send_many(&node, 0, "acme", 3).await;
        for _ in 0..4 {
            millis(300).await;
            world.reload(&node);
        }
        secs(5).await;
        assert_eq!((world.probe().times(), world.hooks()), (vec![0, 1_000, 2_000], 0));
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_and_a_resume_do_not_refill_the_rate_limit() {
    let world = World::new(&[1]);
    limit_rate(&world, 1, 1);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 3).await;
    for is_paused in [true, false, true, false] {
        millis(200).await;
        admin(&node).set_paused(of_s0(""), is_paused).await.unwrap();
    }
    secs(5).await;
    assert_eq!((world.probe().times(), world.hooks()), (vec![0, 1_000, 2_000], 0));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_limited_sink_does_not_block_another_and_drains_at_its_rate() {
    let mut world = World::new(&[1, 1]);
    world.dispatch.max_inflight = 160;
    limit_rate(&world, 10, 1);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 600).await;
    secs(2).await;
    world.send_to(&node, 1, "acme", "other").await;
    millis(100).await;
    assert_eq!(world.probes[1].attempts(), ["other #1"]);
    world.is_sound();
    secs(38).await;
    assert!(world.probe().attempts().len() >= 395, "{}", world.probe().attempts().len());
    secs(60).await;
    assert_eq!((world.hooks(), world.probe().attempts().len()), (0, 600));
    assert!(world.probe().attempts().iter().all(|attempt| attempt.ends_with("#1")));
    assert!((500..=600).contains(&limited(&world, "deferred")), "{}", limited(&world, "deferred"));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn throttles_pause_the_sink_for_the_requested_time_and_open_no_breaker() {
    let world = World::new(&[1]);
    world.probe().script.answer(vec![throttle(2_000); 8]);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 8).await;
    millis(500).await;
    world.send(&node, "later").await;
    secs(2).await;
    assert_eq!(world.probe().times(), [vec![0; 8], vec![2_000; 9]].concat());
    assert!(!world.events.lines().iter().any(|line| line.starts_with("BreakerMoved")));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_always_throttled_pauses_the_sink_once() {
    let world = World::new(&[1]);
    *world.probe().poison.lock().unwrap() = Some(throttle(60_000));
    let node = world.start().await;
    world.send(&node, "poison").await;
    secs(1).await;
    world.send(&node, "a").await;
    secs(60).await;
    world.send(&node, "b").await;
    secs(1).await;
    assert_eq!(
        world.probe().asked(),
        ["0 poison #1", "5000 a #1", "60000 poison #2", "61000 b #1"]
    );
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn after_an_outage_the_backlog_ramps_up_to_full_concurrency() {
    let world = World::new(&[1]);
    world.probe().script.answer_otherwise(retry("down"));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 200).await;
    millis(500).await;
    let failed = world.probe().times().len();
    world.probe().script.answer_otherwise(Outcome::Ok);
    world.probe().script.slow(Duration::from_millis(300));
    secs(10).await;
    let times = world.probe().times();
    let waves: Vec<usize> = times[failed..].chunk_by(u64::eq).map(<[u64]>::len).collect();
    assert_eq!(waves[..6], [1, 2, 4, 8, 16, 28]);
    assert_eq!(world.hooks(), 0);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_sink_has_its_own_retry_schedule_which_survives_a_restart() {
    let world = World::new(&[2]);
    world.probes.iter().for_each(|probe| probe.script.answer([retry("a"), retry("b")]));
    {
        let own = &mut world.probe().policy.lock().unwrap().retry;
        (own.base_ms, own.max_attempts, own.jitter) = (Some(7_200_000), Some(2), Some(false));
    }
    let node = world.start().await;
    world.send(&node, "a").await;
    secs(5).await;
    assert_eq!(world.probes[1].attempts().len(), 3);
    stop(node).await;
    let node = world.start().await;
    secs(7_200).await;
    assert_eq!((world.probe().times(), world.count(Field::Dead)), (vec![0, 7_200_000], 1));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_deferral_uses_no_attempt_and_does_not_open_the_breaker() {
    let mut world = World::new(&[1]);
    (world.dispatch.retry.max_attempts, world.dispatch.breaker_failures) = (1, 1);
    let deferral = Outcome::Deferred { ms: 100, reason: "deferred".to_owned() };
    world.probe().script.answer([deferral.clone(), deferral]);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 1).await;
    secs(5).await;
    let attempts = world.probe().attempts();
    assert!(attempts.iter().all(|attempt| attempt.ends_with("#1")), "{attempts:?}");
    assert_eq!((attempts.len(), limited(&world, "deferred"), world.hooks()), (3, 2, 0));
    assert!(!world.events.lines().iter().any(|line| line.contains("BreakerMoved")));
    stop(node).await;
}
