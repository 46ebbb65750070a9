//! A sink's `delay_ms`. Bursts, restores and the health are in the simulation (`latest::delays`), and so is a rescue.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::dispatch::{RetryConfig, RetryOptions, RetryStep, SinkSelection, Verdict};
use ankusa_actors::drain::{Drain, DrainScope};
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::pull::{PULL_MODULE, PullPolicy, QueueName};
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::node::Node;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use ankusa_actors::sources::Source;
use async_trait::async_trait;

use crate::dispatch::world::{HTTP, World, retry, secs, stop};

const DELAY_MS: u64 = 100_000;

fn set_delay(world: &World, delay_ms: Option<u64>) {
    world.probe().policy.lock().unwrap().delay_ms = delay_ms;
}

fn delayed() -> World {
    let world = World::new(&[1]);
    set_delay(&world, Some(DELAY_MS));
    world
}

fn delayed_lane() -> World {
    let mut world = delayed();
    world.order(0, &[Some(OrderBy::Source)]);
    world
}

/// Sends these hooks, and waits for a second after each.
async fn send_each(world: &World, node: &Node, bodies: &[&str]) -> Vec<Seq> {
    let mut seqs = Vec::new();
    for body in bodies {
        seqs.push(world.send(node, body).await);
        secs(1).await;
    }
    seqs
}

/// Returns the body of each attempt, with its second on the wall clock.
fn starts(world: &World) -> Vec<String> {
    let start = |line: &String| {
        let words: Vec<_> = line.split(' ').collect();
        format!("{} at {}", words[1], words[0].parse::<u64>().unwrap() / 1_000)
    };
    world.probe().asked().iter().map(start).collect()
}

fn all_sinks() -> SinkSelection {
    SinkSelection { source_id: "s0".to_owned(), sink_id: String::new() }
}

/// Returns the number of rows that became due.
async fn retry_now(node: &Node, hook: Option<Seq>) -> u64 {
    let step = RetryStep::new(Selection::of_source("s0"), RetryOptions { hook });
    node.addresses().dispatch.retry(step).await.unwrap().counts.made_due()
}

async fn restart(world: &World, node: Node) -> (World, Node) {
    world.kill();
    node.stop(Duration::ZERO).await;
    let next = world.next_life(&[vec![HTTP]]);
    set_delay(&next, Some(DELAY_MS));
    let node = next.start().await;
    (next, node)
}

async fn finish(world: &World, node: Node) {
    world.is_sound();
    assert_eq!(world.hooks(), 0);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_sink_with_the_delay_waits_and_its_time_limit_starts_afterwards() {
    let mut world = World::new(&[2]);
    set_delay(&world, Some(DELAY_MS));
    world.dispatch.retry = RetryConfig {
        base_ms: 10_000,
        max_ms: 10_000,
        max_attempts: 1_000,
        jitter: false,
        ..RetryConfig::plain_backoff()
    };
    world.dispatch.retry.max_elapsed_ms = Some(25_000);
    world.probe().script.answer(vec![retry("down"); 2]);

    let node = world.start().await;
    world.send(&node, "a").await;
    secs(200).await;
    assert_eq!(world.probe().times(), [100_000, 110_000, 120_000]);
    assert_eq!(world.probes[1].times(), [0]);
    finish(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_lane_keeps_its_order_and_its_delays_do_not_add_up() {
    let world = delayed_lane();
    let node = world.start().await;
    send_each(&world, &node, &["a", "b", "c"]).await;
    secs(200).await;
    assert_eq!(starts(&world), ["a at 100", "b at 101", "c at 102"]);
    finish(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_retry_by_id_ends_a_delay_and_the_row_keeps_its_place() {
    let world = delayed_lane();
    let node = world.start().await;
    let seqs = send_each(&world, &node, &["a", "b", "c"]).await;
    assert_eq!(retry_now(&node, None).await, 0);
    assert_eq!(retry_now(&node, Some(seqs[1])).await, 1);
    secs(7).await;

    assert_eq!(retry_now(&node, Some(seqs[0])).await, 1);
    secs(200).await;
    assert_eq!(starts(&world), ["a at 10", "b at 10", "c at 102"]);
    finish(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_resume_neither_ends_a_delay_nor_repeats_one() {
    let world = delayed();
    let node = world.start().await;
    send_each(&world, &node, &["before"]).await;
    node.addresses().dispatch.set_paused(all_sinks(), true).await.unwrap();
    secs(99).await;
    send_each(&world, &node, &["during"]).await;
    secs(9).await;

    node.addresses().dispatch.set_paused(all_sinks(), false).await.unwrap();
    secs(10).await;
    assert_eq!(retry_now(&node, None).await, 0);
    secs(200).await;
    assert_eq!(starts(&world), ["before at 110", "during at 200"]);
    finish(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_and_a_drain_wait() {
    let world = delayed();
    let node = world.start().await;
    send_each(&world, &node, &["a"]).await;
    let (world, node) = restart(&world, node).await;

    let admin = node.handles().admin.clone();
    let scope = DrainScope { is_all: true, ..DrainScope::default() };
    let mut drain = Drain::new(&admin, &scope, None);
    drain.run().await.unwrap();
    assert_eq!(starts(&world), ["a at 100"]);
    assert_eq!(drain.leftovers().await.unwrap().undelivered(), 0);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_hook_keeps_its_time_when_the_key_changes() {
    let world = delayed();
    let node = world.start().await;
    send_each(&world, &node, &["first"]).await;
    for (body, delay_ms) in [("longer", Some(300_000)), ("shorter", Some(10_000)), ("none", None)] {
        set_delay(&world, delay_ms);
        world.reload(&node);
        send_each(&world, &node, &[body]).await;
    }

    secs(400).await;
    assert_eq!(starts(&world), ["none at 3", "shorter at 12", "first at 100", "longer at 301"]);
    finish(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_is_set_back_does_not_add_up_the_delays_of_a_lane() {
    let world = delayed_lane();
    let node = world.start().await;
    send_each(&world, &node, &["a", "b", "c"]).await;
    world.clock.step_ms(-1_800_000);

    secs(96).await;
    assert_eq!(world.probe().attempts(), [""; 0]);
    secs(4).await;
    assert_eq!(world.probe().attempts(), ["a #1", "b #1", "c #1"]);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_after_the_clock_was_set_back_adds_at_most_one_delay() {
    for arrives_first in [true, false] {
        let world = delayed();
        let node = world.start().await;
        let step_ms = |is_now| if is_now { -1_800_000 } else { 0 };
        world.clock.step_ms(step_ms(!arrives_first));
        send_each(&world, &node, &["a"]).await;
        world.clock.step_ms(step_ms(arrives_first));

        let (world, node) = restart(&world, node).await;
        secs(98).await;
        assert_eq!(world.probe().attempts(), [""; 0], "{arrives_first}");
        secs(3).await;
        assert_eq!(world.probe().attempts(), ["a #1"], "{arrives_first}");
        stop(node).await;
    }
}

/// A pull sink whose messages expire sooner than its delay ends.
struct DelayedQueue;

#[async_trait]
impl Sink for DelayedQueue {
    fn module(&self) -> &'static str {
        PULL_MODULE
    }

    fn kind(&self) -> &'static str {
        "pull"
    }

    fn name(&self) -> Option<&str> {
        Some("work")
    }

    fn pulled(&self) -> Option<PullPolicy> {
        Some(PullPolicy { visibility_timeout_ms: 30_000, expire_after_ms: Some(60_000) })
    }

    fn policy(&self) -> SinkPolicy {
        let mut policy = SinkPolicy::default();
        policy.delay_ms = Some(DELAY_MS);
        policy
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        panic!("a pull sink gets no attempt")
    }
}

/// Receives and deletes the visible messages, and returns their bodies.
async fn consume(node: &Node) -> Vec<String> {
    let dispatch = &node.addresses().dispatch;
    let queue = QueueName::parse("s0/work").unwrap();
    let received = dispatch.receive(queue.clone(), 10, Duration::ZERO, None).await.unwrap();

    let mut bodies = Vec::new();
    for message in received.messages {
        bodies.push(String::from_utf8(message.delivery.envelope.body.to_vec()).unwrap());
        dispatch.decide(queue.clone(), vec![(message.receipt, Verdict::Delete)]).await.unwrap();
    }
    bodies
}

#[tokio::test(start_paused = true)]
async fn a_message_becomes_visible_after_its_delay_and_expires_from_then() {
    let mut world = World::new(&[1]);
    world.sources =
        Arc::new([Source::new("s0", vec![Arc::new(DelayedQueue)])].into_iter().collect());
    world.order(0, &[Some(OrderBy::Source)]);
    let node = world.start().await;
    send_each(&world, &node, &["a", "b", "expires"]).await;

    secs(96).await;
    assert_eq!(consume(&node).await, [""; 0]);
    secs(6).await;
    assert_eq!(consume(&node).await, ["a"]);

    // The first claim of this row has followed the end of its delay.
    secs(55).await;
    assert_eq!(consume(&node).await, ["b"]);
    secs(120).await;
    finish(&world, node).await;
}
