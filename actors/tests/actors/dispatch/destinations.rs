//! Sinks that share a destination: one set of limits, one outage, and failures that concern only their source.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::counters::Field;
use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::model::source::UsedDestination;
use ankusa_actors::ports::Outcome;
use ankusa_actors::sources::Source;

use crate::dispatch::sinks::admin;
use crate::dispatch::world::{HTTP, REFUSED, World, millis, retry, secs, stop};

fn tenant(source: usize) -> String {
    format!("c{source}")
}

/// Gives each source a tenant of its own, and lets its sink refer to one destination.
fn sharing(mut world: World, problem: Option<&str>) -> World {
    let share = |source: &Arc<Source>| {
        let mut source = Source { tenant: source.id.replace('s', "c"), ..Source::clone(source) };
        let used = UsedDestination { name: "app".to_owned(), problem: problem.map(str::to_owned) };
        source.answers.destinations.insert(0, used);
        source
    };
    world.sources = Arc::new(world.sources.iter().map(share).collect());
    world
}

fn customers(count: usize) -> World {
    sharing(World::new(&vec![1; count]), None)
}

fn attempts(world: &World) -> usize {
    world.probes.iter().map(|probe| probe.asked().len()).sum()
}

fn answer_all(world: &World, outcome: &Outcome) {
    world.probes.iter().for_each(|probe| probe.script.answer_otherwise(outcome.clone()));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_probed_once_for_all_sources_and_its_end_releases_them_all() {
    let world = customers(40);
    let node = world.start().await;
    answer_all(&world, &retry(REFUSED));
    for source in 0..40 {
        world.send_many(&node, source, &tenant(source), 5).await;
    }
    secs(5).await;
    let at_first = attempts(&world);
    secs(300).await;
    assert!(attempts(&world) - at_first < 20, "{at_first}, and then {}", attempts(&world));
    assert_eq!(world.snapshot(&node).breakers_open, 1);

    answer_all(&world, &Outcome::Ok);
    secs(40).await;
    assert_eq!((world.hooks(), world.snapshot(&node).breakers_open), (0, 0));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_hooks_of_one_source_that_always_fail_hold_no_other_source() {
    let timed_out = "no answer from worker:80 within 5000 ms".to_owned();
    for reason in [status_reason(500), status_reason(502), timed_out] {
        let world = customers(3);
        let node = world.start().await;
        world.probes[0].script.answer_otherwise(retry(&reason));
        world.send_many(&node, 0, "c0", 50).await;
        secs(120).await;

        // The second hook also needs a retry.
        world.probes[2].script.answer([retry(&status_reason(500))]);
        for source in [1, 2] {
            world.send_to(&node, source, &tenant(source), "good").await;
            secs(3).await;
        }
        assert_eq!(world.hooks(), 50, "{reason}");
        world.is_sound();
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_with_a_poison_hook_does_not_get_every_probe_of_an_outage() {
    let world = customers(2);
    let node = world.start().await;
    answer_all(&world, &retry(&status_reason(502)));
    world.send_many(&node, 0, "c0", 1).await;
    secs(1).await;
    world.send_many(&node, 1, "c1", 10).await;
    secs(60).await;

    world.probes[1].script.answer_otherwise(Outcome::Ok);
    secs(40).await;
    assert_eq!(world.hooks(), 1);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_sources_share_the_concurrency_and_a_tenant_whose_hooks_hang_leaves_half_of_it() {
    let world = customers(4);
    for probe in &world.probes {
        probe.policy.lock().unwrap().concurrency = Some(2);
        probe.script.slow(Duration::from_millis(100));
    }
    world.probes[0].script.slow(Duration::from_secs(25));
    let node = world.start().await;
    world.send_many(&node, 0, "c0", 10).await;
    millis(50).await;
    for source in 1..4 {
        world.send_many(&node, source, &tenant(source), 10).await;
    }

    // One slot is left, in which the three others take turns.
    millis(1_550).await;
    let started: Vec<_> = world.probes.iter().map(|probe| probe.asked().len()).collect();
    assert_eq!(started, [1, 6, 5, 5]);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_that_one_tenant_fills_does_not_hold_another() {
    let world = customers(2);
    for probe in &world.probes {
        let mut policy = probe.policy.lock().unwrap();
        (policy.slow_start_ms, policy.timeout_ms) = (Some(300_000), Some(300_000));
    }
    world.probes[0].script.slow(Duration::from_secs(20));
    let node = world.start().await;
    world.send_many(&node, 0, "c0", 60).await;

    for sent in 1..=10 {
        secs(12).await;
        world.send_to(&node, 1, "c1", "quick").await;
        millis(500).await;
        assert_eq!(world.probes[1].asked().len(), sent);
    }
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_throttle_slows_only_its_tenant_until_another_gets_one_too() {
    let world = customers(3);
    let node = world.start().await;
    let throttle = Outcome::RetryAfter { ms: 4_000, reason: status_reason(429) };
    world.probes[0].script.answer_otherwise(throttle.clone());
    world.send_many(&node, 0, "c0", 500).await;
    millis(500).await;
    world.send_to(&node, 1, "c1", "passes").await;
    millis(100).await;
    assert_eq!(world.probes[1].asked().len(), 1);
    // The first attempts, and the probes that its new hooks have saved up.
    assert!(world.probes[0].asked().len() < 100, "{}", world.probes[0].asked().len());

    world.probes[2].script.answer([throttle]);
    world.send_to(&node, 2, "c2", "throttled").await;
    millis(100).await;
    world.send_to(&node, 1, "c1", "waits").await;
    secs(1).await;
    assert_eq!(world.probes[1].asked().len(), 1);

    answer_all(&world, &Outcome::Ok);
    secs(60).await;
    assert_eq!(world.hooks(), 0);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_deliveries_to_a_missing_destination_wait_without_an_attempt_until_it_is_back() {
    let world = sharing(World::new(&[1]), Some("it is missing"));
    let node = world.start().await;
    world.send_many(&node, 0, "c0", 3).await;
    secs(3_600).await;
    assert_eq!((attempts(&world), world.hooks(), world.count(Field::Dead)), (0, 3, 0));
    stop(node).await;

    let world = sharing(world.next_life(&[vec![HTTP]]), None);
    let node = world.start().await;
    secs(31).await;
    assert_eq!((attempts(&world), world.hooks()), (3, 0));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_leaves_a_paused_destination_gets_its_held_hooks() {
    for restarts in [false, true] {
        let mut world = customers(1);
        let mut node = world.start().await;
        admin(&node).set_destination_paused("app", true).await.unwrap();
        world.send_many(&node, 0, "c0", 3).await;
        secs(5).await;
        assert_eq!(attempts(&world), 0);

        if restarts {
            stop(node).await;
            world = world.next_life(&[vec![HTTP]]);
            node = world.start().await;
        } else {
            world.reload(&node);
        }
        secs(5).await;
        assert_eq!((attempts(&world), world.hooks()), (3, 0), "restarts: {restarts}");
        stop(node).await;
    }
}
