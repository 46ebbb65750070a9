//! The sinks of one tenant share its claims and slots, and the excess of each waits in its overflow queue.

use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::model::counters::Field;
use ankusa_actors::node::Node;
use serde_json::json;

use crate::common::of_tenant;
use crate::dispatch::world::{HTTP, World, millis, secs, stop};

const BACKLOG: usize = 1_000;

/// The first sink takes `delay` per hook, and has a backlog that exceeds the claims of the node.
async fn backlogged(sinks: &[usize], delay: Duration) -> (World, Node) {
    let mut world = World::new(sinks);
    world.dispatch.max_inflight = 512;
    world.probe().script.slow(delay);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", BACKLOG).await;
    (world, node)
}

fn admin(node: &Node) -> Admin {
    node.handles().admin.clone()
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_hanging_sink_delays_no_other_sink_of_its_tenant() {
    for delay_ms in [10, 800, 29_000] {
        let (world, node) = backlogged(&[1, 1], Duration::from_millis(delay_ms)).await;
        for sent in 1..=20 {
            millis(10).await;
            world.send_to(&node, 1, "acme", "other").await;
            millis(5).await;
            assert_eq!(world.probes[1].attempts().len(), sent, "{delay_ms}");
        }
        world.is_sound();
    }
}

#[tokio::test(start_paused = true)]
async fn slow_sinks_leave_a_row_of_a_small_limit_to_the_next_sink() {
    for (slow, within_ms) in [(3, 10), (20, 1_700)] {
        let mut world = World::new(&[slow, 1]);
        world.dispatch.tenants.max_inflight = Some(16);
        world.probes[..slow].iter().for_each(|probe| probe.script.slow(Duration::from_millis(800)));
        let node = world.start().await;
        world.send_many(&node, 0, "acme", 50).await;
        secs(5).await;
        world.send_to(&node, 1, "acme", "other").await;
        millis(within_ms).await;
        assert_eq!(world.probes[slow].attempts(), ["other #1"], "{slow}");
        assert!(
            world.probes[..slow].iter().all(|probe| probe.attempts().len() >= 4),
            "the slow ones take turns"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_overflow_drains_in_order_as_fast_as_the_backlog_of_a_lone_sink() {
    let mut runs = Vec::new();
    for sinks in [&[1][..], &[1, 1]] {
        let (world, node) = backlogged(sinks, Duration::from_millis(200)).await;
        secs(3).await;
        assert!(world.snapshot(&node).oldest_due_at_ms.is_some(), "the lag includes the overflow");
        secs(7).await;
        assert_eq!((world.hooks(), world.snapshot(&node).oldest_due_at_ms), (0, None));
        world.is_sound();
        runs.push((world.probe().attempts(), world.probe().times().pop().unwrap() / 200));
        stop(node).await;
    }
    assert_eq!(runs[0], runs[1]);
}

#[tokio::test(start_paused = true)]
async fn an_overflow_follows_its_sink_through_a_restart_or_becomes_dead_letters_without_it() {
    for (sinks, dead) in [(vec![HTTP], false), (vec![], true)] {
        let (world, node) = backlogged(&[1, 1], Duration::from_secs(5)).await;
        secs(1).await;
        world.kill();
        node.stop(Duration::ZERO).await;
        let next = world.next_life(&[sinks, vec![HTTP]]);
        let _node = next.start().await;
        secs(5).await;
        assert_eq!(
            (next.count(Field::Dead), next.count(Field::Pending)),
            (if dead { 1_000 } else { 0 }, 0)
        );
        assert_eq!(next.probe().attempts().len(), if dead { 0 } else { BACKLOG });
        next.is_sound();
    }
}

#[tokio::test(start_paused = true)]
async fn a_purge_of_one_sink_deletes_its_overflow_and_keeps_the_rows_of_the_others() {
    let (world, node) = backlogged(&[2, 1], Duration::from_secs(20)).await;
    world.probes[2].script.slow(Duration::from_secs(20));
    world.send_to(&node, 1, "acme", "other").await;
    secs(1).await;
    for (sink_id, rows) in [("http:1", 0), ("http:0", BACKLOG)] {
        let selection = Selection {
            source_id: Some("s0".to_owned()),
            sinks: vec![sink_id.to_owned()],
            ..of_tenant("acme", Purgeable::ALL)
        };
        let purged = json!(admin(&node).purge(selection, None, false).await.unwrap());
        let count = |state: &str| purged["purged"][state].as_u64().unwrap();
        assert_eq!(
            (count("pending") + count("inflight"), &purged["next_cursor"]),
            (rows as u64, &json!(null))
        );
    }
    assert_eq!(world.hooks(), 1);
    world.is_sound();
}
