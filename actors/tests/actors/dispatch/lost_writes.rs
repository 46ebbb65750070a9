//! A failed fsync whose pages are gone at the reopen: the actors restart from the rows that remain.

use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::failure::FailureClass::{IoError, NoSpace};
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Lane;
use ankusa_actors::ports::sim::{Fault, SimOp};
use serde_json::json;

use crate::common::{UNAVAILABLE, attention};
use crate::dispatch::world::{World, millis, rest, retry, secs, stop};

/// Fails the fsync of one hook, and loses every write since the last fsync.
async fn lose_unsynced_writes(world: &World, node: &Node) {
    world.disk.fail(Fault::sync_loses_pages(IoError));
    assert_eq!(world.try_send_to(node, 0, "acme", "refused").await, UNAVAILABLE);
}

fn restarts(node: &Node, id: &str) -> u64 {
    node.addresses().board.report().iter().find(|child| &*child.id == id).unwrap().restarts
}

fn admin(node: &Node) -> Admin {
    node.handles().admin.clone()
}

async fn assert_drained(world: &World, node: Node) {
    rest().await;
    assert_eq!((world.hooks(), world.index().as_str(), world.count(Field::Inflight)), (0, "", 0));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_result_is_synced_within_a_second_although_no_hook_follows() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.send(&node, "one").await;
    secs(1).await;

    lose_unsynced_writes(&world, &node).await;
    assert_drained(&world, node).await;
    assert_eq!(world.probe().attempts(), ["one #1"]);
}

#[tokio::test(start_paused = true)]
async fn results_cost_a_busy_node_no_fsync_and_an_idle_node_only_one() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.send(&node, "first").await;
    secs(5).await;
    let before = world.disk.counts().syncs;

    for _ in 0..20 {
        world.send(&node, "next").await;
        millis(300).await;
    }
    assert_eq!(world.disk.counts().syncs - before, 20);
    secs(600).await;
    assert_eq!(world.disk.counts().syncs - before, 21);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_retry_whose_outcome_was_lost_comes_and_unblocks_its_lane() {
    let mut world = World::new(&[1]);
    world.dispatch.retry.base_ms = 4_000;
    world.order(0, &[Some(OrderBy::Source)]);
    let node = world.start().await;
    world.probe().script.slow(Duration::from_secs(1));
    world.probe().script.answer([retry("busy")]);

    // The second fsync covers the claim of the first hook, but not its outcome.
    world.send(&node, "one").await;
    millis(500).await;
    world.send(&node, "two").await;
    millis(700).await;
    assert_eq!(world.count(Field::Scheduled), 1);

    lose_unsynced_writes(&world, &node).await;
    secs(10).await;
    assert_eq!(world.probe().attempts(), ["one #1", "one #1", "two #1"]);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn hooks_are_accepted_again_while_a_cancelled_attempt_waits_as_after_a_timeout() {
    for is_ordered in [false, true] {
        let mut world = World::new(&[1, 1]);
        world.dispatch.retry.base_ms = 5_000;
        world.dispatch.retry.jitter = false;
        world.order(0, &[is_ordered.then_some(OrderBy::Source)]);
        let node = world.start().await;
        world.probe().script.slow(Duration::from_secs(25));
        world.send(&node, "slow").await;
        secs(2).await;

        lose_unsynced_writes(&world, &node).await;
        world.send_to(&node, 1, "acme", "next").await;
        secs(1).await;
        assert_eq!(world.probes[1].attempts(), ["next #1"]);
        let reason = world.rows()[0].error.clone().unwrap();
        assert!(reason.starts_with("attempt cancelled after 2"), "{reason}");

        // The attempt would have timed out after 30 seconds, and its backoff is 5 seconds.
        secs(60).await;
        assert_eq!(world.probe().attempts(), ["slow #1", "slow #2"]);
        let seconds: Vec<_> = world.probe().times().iter().map(|at_ms| at_ms / 1_000).collect();
        assert_eq!(seconds, [0, 35]);
        assert_drained(&world, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_other_hook_of_a_lane_starts_until_a_cancelled_attempt_would_have_timed_out() {
    let mut world = World::new(&[1]);
    world.order(0, &[Some(OrderBy::Source)]);
    world.probe().policy.lock().unwrap().timeout_ms = Some(8_000);
    let node = world.start().await;
    world.probe().script.slow(Duration::from_secs(5));
    world.send_all(&node, &["one", "two"]).await;

    // The success of the first hook is lost, so it is the head again. The handler of the second has until second 13.
    millis(5_200).await;
    lose_unsynced_writes(&world, &node).await;
    secs(30).await;
    assert_eq!(world.probe().attempts(), ["one #1", "two #1", "one #1", "two #2"]);
    assert_eq!(world.probe().times()[2] / 1_000, 13);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_delivery_that_succeeds_while_the_disk_is_down_is_repeated_only_in_a_lane() {
    let in_lane = ["one #1", "two #1", "one #1", "two #1"];
    for (order, expected) in [(None, &in_lane[..2]), (Some(OrderBy::Source), &in_lane[..])] {
        let mut world = World::new(&[1]);
        world.order(0, &[order]);
        let node = world.start().await;
        world.probe().script.slow(Duration::from_secs(2));
        world.send_all(&node, &["one", "two"]).await;

        // In a lane, the first hook's outcome is written and lost, and the second hook's is never written.
        millis(if expected.len() == 2 { 1_000 } else { 2_200 }).await;
        world.disk.fill_thin_volume(Some(0));
        assert!(node.addresses().store.sync().await.is_err());
        world.disk.fail_writes(IoError);
        secs(5).await;
        world.disk.heal();

        secs(20).await;
        assert_eq!(world.probe().attempts(), expected);
        assert_eq!(restarts(&node, "store"), 1);
        assert_drained(&world, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_loss_costs_one_restart_and_is_reported_but_is_no_crash() {
    let world = World::new(&[1]);
    let node = world.start().await;
    assert_eq!(json!(admin(&node).status())["store"].get("lost_writes"), None);

    // Six crashes within a minute would exhaust the budget of `core`.
    for _ in 0..8 {
        lose_unsynced_writes(&world, &node).await;
    }
    secs(1).await;
    let counts = ["core", "store", "writer", "dispatch", "front"].map(|id| restarts(&node, id));
    assert_eq!(counts, [0, 8, 8, 8, 0]);
    assert_eq!(json!(admin(&node).status())["store"]["lost_writes"]["count"], json!(8));

    let kinds =
        async || Vec::from_iter(attention(&admin(&node)).await.into_iter().map(|it| it.kind));
    assert_eq!(kinds().await, ["disk_lost_writes"]);
    secs(24 * 3_600).await;
    assert_eq!(kinds().await, [""; 0]);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn the_step_for_a_full_thin_volume_names_its_pool() {
    let world = World::new(&[1]);
    let node = world.start().await;
    let next_step = async || {
        let items = attention(&admin(&node)).await;
        items.into_iter().find(|item| item.kind == "not_ready").unwrap().next
    };

    world.disk.fill_thin_volume(None);
    assert!(node.addresses().store.sync().await.is_err());
    secs(1).await;
    assert!(next_step().await.contains("its pool"));

    world.disk.resize(0, 1 << 40);
    secs(1).await;
    assert_eq!(next_step().await, "Free space on the volume, or enlarge it.");
}

#[tokio::test(start_paused = true)]
async fn a_thin_volume_that_passes_the_probe_but_fails_the_open_is_retried_without_a_growing_wait()
{
    let world = World::new(&[1]);
    let node = world.start().await;
    world.disk.fail(Fault::refuse(SimOp::Open, NoSpace).until_healed());
    assert!(node.addresses().store.reopen().await.is_err());

    secs(100).await;
    world.disk.heal();
    secs(5).await;
    world.send(&node, "one").await;
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn a_reopen_that_has_lost_nothing_restarts_nothing() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.probe().script.slow(Duration::from_secs(5));
    world.send(&node, "slow").await;
    secs(1).await;

    world.disk.fail(Fault::sync_drops_pages(IoError));
    assert_eq!(world.try_send_to(&node, 0, "acme", "refused").await, UNAVAILABLE);
    rest().await;
    assert_eq!((world.disk.counts().opens, restarts(&node, "store")), (2, 0));
    assert_eq!(world.probe().attempts(), ["slow #1"]);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn the_node_is_not_ready_while_a_restart_of_the_queue_waits_for_a_delivery() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.probe().script.slow(Duration::from_secs(20));
    world.send(&node, "slow").await;
    secs(1).await;

    assert!(node.addresses().board.crash("queue"));
    secs(5).await;
    assert_eq!(world.try_send_to(&node, 0, "acme", "refused").await, UNAVAILABLE);
    let (is_ready, body) = crate::common::readiness(&admin(&node)).await;
    assert_eq!((is_ready, &body["reasons"]), (false, &json!({"store": "not_running"})));

    secs(20).await;
    assert!(admin(&node).ready().await.is_ready());
    assert_eq!(world.probe().attempts(), ["slow #1"]);
    assert_drained(&world, node).await;
}

#[tokio::test(start_paused = true)]
async fn the_write_of_a_killed_dispatch_lands_before_its_successor_reads() {
    let mut world = World::new(&[1]);
    world.dispatch.attempt_timeout_ms = 4_000;
    let node = world.start().await;
    world.probe().script.slow(Duration::from_secs(1));
    world.send(&node, "one").await;
    millis(500).await;

    // Only the next batch waits, which is the outcome. The drain ends long before it lands.
    let mut stall = Duration::from_secs(15);
    world.disk.queue_writes(move |lane| {
        if lane == Lane::Background { std::mem::take(&mut stall) } else { Duration::ZERO }
    });
    assert!(node.addresses().board.crash("services"));

    rest().await;
    assert_eq!(restarts(&node, "dispatch"), 1);
    assert_eq!(world.probe().attempts(), ["one #1"]);
    assert_drained(&world, node).await;
}
