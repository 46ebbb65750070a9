//! Backpressure: when acks are delayed to let deliveries keep up, and for how long.

use std::time::Duration;

use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::ports::Outcome;
use ankusa_actors::queue::BatcherConfig;
use tokio::time::Instant;

use crate::dispatch::world::{World, millis, secs, stop};

/// Returns the longest ack latency in milliseconds, at ten hooks per millisecond and a sink latency of `sink_ms`.
async fn longest_ack_ms(busy_percent: u32, sink_ms: u64, batcher: BatcherConfig) -> u128 {
    let mut world = World::new(&[1]);
    (world.busy_percent, world.batcher) = (busy_percent, batcher);
    longest_ack_ms_in(world, sink_ms).await
}

async fn longest_ack_ms_in(mut world: World, sink_ms: u64) -> u128 {
    // The Writer's spacing of small groups is another delay.
    world.batcher.group_commit_delay_ms = 0;
    world.probe().script.slow(Duration::from_millis(sink_ms));
    let node = world.start().await;
    let ack_ms = async |hooks| {
        let sent = Instant::now();
        world.send_many(&node, 0, "acme", hooks).await;
        sent.elapsed().as_millis()
    };
    let (began, mut sent, mut longest_ms) = (Instant::now(), 0, 0);
    while sent < 6_000 {
        millis(1).await;
        let due = usize::try_from(began.elapsed().as_millis()).unwrap() * 10;
        longest_ms = longest_ms.max(ack_ms(due - sent).await);
        sent = due;
    }
    secs(2).await;
    assert_eq!(world.hooks(), 0);
    assert_eq!(ack_ms(1).await, 0, "once it is over");
    stop(node).await;
    longest_ms
}

#[tokio::test(start_paused = true)]
async fn acks_wait_only_while_deliveries_are_behind_and_the_workers_busy() {
    let default = BatcherConfig::default;
    assert_eq!(longest_ack_ms(100, 5, default()).await, 10);
    assert_eq!(longest_ack_ms(50, 5, default()).await, 0, "the sink is what is slow");
    assert_eq!(longest_ack_ms(100, 1, default()).await, 0, "deliveries keep up");
}

#[tokio::test(start_paused = true)]
async fn they_wait_no_longer_than_is_configured_or_than_a_tenth_of_their_deadline() {
    for (busy_delay_ms, start_deadline_ms, longest_ms) in [(0, 2_000, 0), (10, 40, 3)] {
        let batcher = BatcherConfig { busy_delay_ms, start_deadline_ms, ..Default::default() };
        assert_eq!(longest_ack_ms(100, 5, batcher).await, longest_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_takes_its_time_is_no_reason_while_no_row_waits_for_it() {
    let mut world = World::new(&[1]);
    (world.busy_percent, world.dispatch.concurrency) = (100, 1_000);
    assert_eq!(longest_ack_ms_in(world, 50).await, 0);
}

#[tokio::test(start_paused = true)]
async fn replayed_deliveries_that_are_behind_are_no_reason() {
    let mut world = World::new(&[1, 1]);
    world.busy_percent = 100;
    let (node, replayed) = (world.start().await, &world.probes[1].script);
    replayed.answer((0..2_000).map(|_| Outcome::Permanent("no".to_owned())));
    world.send_many(&node, 1, "blue", 2_000).await;
    secs(1).await;
    replayed.slow(Duration::from_millis(5));
    let mut step = ReplayStep::default();
    while let Some(next) = node.addresses().dispatch.replay(step.clone()).await.unwrap().next {
        step.cursor = Some(next);
    }
    for _ in 0..30 {
        world.send_many(&node, 0, "acme", 100).await;
        millis(10).await;
        assert_eq!(world.snapshot(&node).linger, None);
    }
    stop(node).await;
}
