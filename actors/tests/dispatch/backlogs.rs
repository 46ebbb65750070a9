//! What a long backlog costs while its sink is down.

use std::time::Duration;

use ankusa_actors::edge::Routing;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Outcome;

use crate::world::{EPOCH_MS, World, millis, retry, secs, stop};

const BACKLOG: usize = 1_000;

/// `s0` is down and has a backlog of `acme`, ten times what may be claimed; `s1` is of `other_owner`.
async fn down(other_owner: &str, routing: Routing) -> (World, Node) {
    let mut world = World::new(&[1, 1]);
    world.owners(&["acme", other_owner]);
    world.routing = routing;
    (world.dispatch.max_inflight, world.dispatch.batch) = (100, 10);
    world.probe().script.answer_otherwise(retry("down"));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", BACKLOG).await;
    secs(5).await;
    assert_eq!(world.snapshot(&node).breakers_open, 1);
    (world, node)
}

/// Rows that are not as they were committed.
fn rewritten(world: &World) -> usize {
    world.rows().iter().filter(|row| row.error.is_some()).count()
}

#[tokio::test(start_paused = true)]
async fn a_backlog_rests_while_every_sink_of_its_tenant_is_left_alone_and_no_longer() {
    let (world, node) = down("blue", Routing::Path).await;
    let at_first = rewritten(&world);
    assert!(at_first < BACKLOG / 4, "{at_first}");
    let markers = || world.index().matches('A').count();
    let markers_at_first = markers();
    for _ in 0..10 {
        world.send(&node, "late").await;
        secs(2).await;
    }
    assert_eq!(rewritten(&world), at_first + 10, "what comes later is parked");
    assert!(markers() <= markers_at_first + 1, "{}", markers());
    assert_eq!(world.snapshot(&node).oldest_due_at_ms, Some(EPOCH_MS));
    world.is_sound();

    world.probe().script.answer_otherwise(Outcome::Ok);
    secs(7).await;
    assert_eq!((world.hooks(), world.snapshot(&node).oldest_due_at_ms), (0, None));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_parked_where_a_hook_for_a_sink_that_works_may_be_in_it() {
    for (other_owner, routing, may_be) in [
        ("acme", Routing::Path, true),
        ("default", Routing::TenantPath, true),
        ("default", Routing::Path, false),
        ("blue", Routing::TenantPath, false),
    ] {
        let (world, node) = down(other_owner, routing).await;
        assert_eq!(rewritten(&world) == BACKLOG, may_be, "{other_owner} {routing:?}");
        stop(node).await;
    }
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
