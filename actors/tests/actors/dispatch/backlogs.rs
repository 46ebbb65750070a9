//! The cost of a long backlog while its sink is down.

use std::time::Duration;

use ankusa_actors::model::bulk::Purgeable;
use ankusa_actors::model::counters::Field;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Outcome;

use crate::dispatch::purge::purge;
use crate::dispatch::world::{HTTP, REFUSED, World, millis, retry, secs, stop};

const BACKLOG: usize = 1_000;

/// A time in an outage at which the next probe of the backlog is 25 seconds away.
const BETWEEN_PROBES_S: u64 = 36;

/// Starts a node where `s0` is down, with a backlog for `acme` of ten times the claim limit.
async fn down() -> (World, Node) {
    let mut world = World::new(&[1, 1]);
    (world.dispatch.max_inflight, world.dispatch.batch) = (100, 10);
    world.probe().script.answer_otherwise(retry(REFUSED));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", BACKLOG).await;
    secs(BETWEEN_PROBES_S).await;
    assert_eq!(world.snapshot(&node).breakers_open, 1);
    (world, node)
}

/// Counts the rows that were rewritten after their commit.
fn rewritten(world: &World) -> usize {
    world.rows().iter().filter(|row| row.error.is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn a_held_backlog_is_not_rewritten_and_delays_no_other_sink_of_its_tenant() {
    let (world, node) = down().await;
    let at_first = rewritten(&world);
    assert!(at_first < BACKLOG / 4, "{at_first}");
    for _ in 0..10 {
        world.send(&node, "late").await;
        world.send_to(&node, 1, "acme", "other").await;
        secs(2).await;
    }
    assert_eq!((rewritten(&world), world.probes[1].attempts().len()), (at_first, 10));
    let shown = world.snapshot(&node);
    assert_eq!((shown.resting, shown.claimed, shown.oldest_due_at_ms), (1, 0, None));
    world.is_sound();

    world.probe().script.answer_otherwise(Outcome::Ok);
    secs(14).await;
    assert_eq!((world.hooks(), world.snapshot(&node).resting), (0, 0));
    secs(31).await;
    assert_eq!(world.index(), "");
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_does_not_wait_for_the_walk_past_the_markers_of_another() {
    let mut world = World::new(&[1, 1]);
    world.roles.dispatch = false;
    let node = world.start().await;
    world.send_many(&node, 1, "blue", 3_000).await;
    for _ in 0..3_000 {
        world.send(&node, "hangs").await;
        secs(1).await;
    }
    stop(node).await;

    world.roles.dispatch = true;
    world.dispatch.tenants.max_inflight = Some(200);
    world.probe().script.slow(Duration::from_secs(3_600));
    let node = world.start().await;
    millis(500).await;
    assert_eq!(world.probes[1].attempts().len(), 3_000);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_purged_backlog_is_forgotten_at_the_next_probe() {
    let (world, node) = down().await;
    assert_eq!(world.snapshot(&node).resting, 1);
    purge(&world, &node, "acme", &[Purgeable::Pending]).await;
    secs(30).await;
    let shown = world.snapshot(&node);
    assert_eq!((shown.resting, shown.oldest_due_at_ms), (0, None));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_held_backlog_does_not_keep_the_rows_of_a_removed_sink() {
    let mut world = World::new(&[2]);
    world.roles.dispatch = false;
    (world.dispatch.max_inflight, world.dispatch.batch) = (100, 10);
    let world = world.next_life(&[vec![HTTP, "Gone"]]);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", BACKLOG).await;
    stop(node).await;

    let mut next = world.next_life(&[vec![HTTP]]);
    next.roles.dispatch = true;
    next.probe().script.answer_otherwise(retry("down"));
    let node = next.start().await;
    secs(5).await;
    assert_eq!(usize::try_from(next.count(Field::Dead)), Ok(BACKLOG));
    stop(node).await;
}

/// Counts the store reads for 100 hooks of `blue` while another tenant has a backlog spanning `seconds`. Then delivers
/// that backlog.
async fn reads_beside(seconds: usize) -> u64 {
    let mut world = World::new(&[1, 1]);
    world.roles.dispatch = false;
    let node = world.start().await;
    for _ in 0..seconds {
        world.send(&node, "slow").await;
        secs(1).await;
    }
    stop(node).await;

    world.roles.dispatch = true;
    world.dispatch.tenants.max_inflight = Some(10);
    world.probe().script.slow(Duration::from_secs(20));
    let node = world.start().await;
    let mut reads = 0;
    // The first round walks the markers.
    for _ in 0..2 {
        reads = world.disk.counts().reads;
        for _ in 0..100 {
            world.send_to(&node, 1, "blue", "quick").await;
            millis(20).await;
        }
    }
    let reads = world.disk.counts().reads - reads;
    world.probe().script.slow(Duration::ZERO);
    secs(30).await;
    assert_eq!(world.hooks(), 0);
    assert_eq!(world.index(), "", "the markers that were passed over go too");
    world.is_sound();
    stop(node).await;
    reads
}

#[tokio::test(start_paused = true)]
async fn the_markers_of_a_backlog_are_not_read_for_the_hooks_of_others() {
    let (short, long) = (reads_beside(20).await, reads_beside(2_000).await);
    assert!(long <= short + 10, "{long} against {short}");
}

#[tokio::test(start_paused = true)]
async fn only_the_probe_is_claimed_until_it_has_ended() {
    let (world, node) = down().await;
    world.probe().script.answer_otherwise(Outcome::Ok);
    world.probe().script.slow(Duration::from_secs(20));
    secs(35).await;
    let shown = world.snapshot(&node);
    assert_eq!((shown.running, shown.claimed), (1, 1));
    world.probe().script.slow(Duration::ZERO);
    secs(12).await;
    assert_eq!(world.hooks(), 0);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_works_again_does_not_wait_for_the_probe_of_another() {
    let mut world = World::new(&[2]);
    (world.dispatch.max_inflight, world.dispatch.batch) = (100, 10);
    world.probes.iter().for_each(|probe| probe.script.answer_otherwise(retry(REFUSED)));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", BACKLOG).await;
    secs(BETWEEN_PROBES_S).await;
    assert_eq!(world.snapshot(&node).resting, 2);
    world.probes[0].script.slow(Duration::from_secs(20));
    world.probes[1].script.answer_otherwise(Outcome::Ok);
    secs(35).await;
    let delivered = world.probes[1].script.deliveries().len();
    assert!(delivered >= BACKLOG && world.snapshot(&node).claimed < 87, "{delivered}");
    stop(node).await;
}
