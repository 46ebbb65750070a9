//! `retry.max_elapsed_ms`: the time from a delivery's first failure to its last attempt.

use ankusa_actors::dispatch::{ReplayStep, RetryConfig};
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::ordering::OrderBy;

use crate::dispatch::world::{HTTP, World, retry, secs, stop};

/// Makes every attempt fail. Attempts are 10 seconds apart, and limited to 25 seconds.
fn failing(mut world: World) -> World {
    world.dispatch.breaker_failures = 0;
    world.dispatch.retry = RetryConfig {
        base_ms: 10_000,
        max_ms: 10_000,
        max_attempts: 1_000,
        jitter: false,
        ..RetryConfig::plain_backoff()
    };
    world.dispatch.retry.max_elapsed_ms = Some(25_000);
    world.probe().script.answer(vec![retry("down"); 20]);
    world
}

#[tokio::test(start_paused = true)]
async fn the_first_failure_after_the_limit_is_the_last_and_a_replay_starts_again() {
    let world = failing(World::new(&[1]));
    let node = world.start().await;
    world.send(&node, "a").await;
    secs(100).await;
    assert_eq!(world.probe().times(), [0, 10_000, 20_000, 30_000]);
    assert_eq!((world.count(Field::Dead), world.rows()[0].error.as_deref()), (1, Some("down")));

    let step = ReplayStep::default();
    node.addresses().dispatch.replay(step).await.unwrap();
    secs(100).await;
    assert_eq!(world.probe().attempts(), ["a #1", "a #2", "a #3", "a #4"].repeat(2));
    assert_eq!(world.count(Field::Dead), 1);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_wait_in_a_lane_does_not_count() {
    let mut world = failing(World::new(&[1]));
    world.order(0, &[Some(OrderBy::Source)]);
    let node = world.start().await;
    world.send_all(&node, &["a", "b"]).await;
    secs(100).await;
    let expected = "a #1, a #2, a #3, a #4, b #1, b #2, b #3, b #4";
    assert_eq!(world.probe().attempts().join(", "), expected);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_keeps_the_first_failure_and_allows_one_more_attempt() {
    let world = failing(World::new(&[1]));
    let node = world.start().await;
    world.send(&node, "a").await;
    secs(5).await;
    stop(node).await;
    secs(100).await;
    let world = failing(world.next_life(&[vec![HTTP]]));
    let node = world.start().await;
    secs(100).await;
    assert_eq!(world.probe().attempts(), ["a #2"]);
    assert_eq!(world.count(Field::Dead), 1);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_clock_counts_only_once_it_has_settled() {
    let world = failing(World::new(&[1]));
    world.probe().policy.lock().unwrap().retry.max_elapsed_ms = Some(3_600_000);
    let node = world.start().await;
    world.send(&node, "a").await;
    secs(5).await;
    world.clock.jump_ms(86_400_000);
    secs(60).await;
    assert!(world.probe().attempts().len() > 2);
    assert_eq!(world.count(Field::Dead), 0);
    world.clock.settle();
    secs(20).await;
    assert_eq!(world.count(Field::Dead), 1);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_first_failure_in_the_future_is_reset_once_the_clock_is_corrected() {
    let world = failing(World::new(&[1]));
    let node = world.start().await;
    world.clock.jump_ms(86_400_000);
    world.send(&node, "a").await;
    secs(5).await;
    world.clock.jump_ms(-86_400_000);
    secs(100).await;
    assert_eq!((world.probe().attempts().len(), world.count(Field::Dead)), (5, 1));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_jump_that_is_corrected_does_not_end_the_retries() {
    for by_ms in [86_400_000, -86_400_000] {
        let mut world = failing(World::new(&[1]));
        world.dispatch.retry.max_elapsed_ms = Some(3_600_000);
        let node = world.start().await;
        world.send(&node, "a").await;
        secs(5).await;
        world.clock.jump_ms(by_ms);
        secs(30).await;
        world.clock.jump_ms(-by_ms);
        secs(30).await;
        assert!(world.probe().attempts().len() > 4);
        assert_eq!(world.count(Field::Dead), 0);
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_row_without_a_time_limit_does_not_store_its_first_failure() {
    let mut world = failing(World::new(&[1]));
    world.dispatch.retry.max_elapsed_ms = None;
    let node = world.start().await;
    world.send(&node, "a").await;
    secs(45).await;
    let row = world.rows().remove(0);
    assert_eq!((row.attempts, row.first_failure_ms()), (5, None));
    stop(node).await;
}
