//! Hooks that arrive one at a time are claimed without a scan, but only if a scan would also claim them.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::counters::Field;
use ankusa_actors::model::ids::{Seq, TenantOrd};
use ankusa_actors::model::keys::DueKey;
use ankusa_actors::ports::Outcome;
use ankusa_actors::ports::sim::SimOp;
use ankusa_actors::queue::{Hints, Synced};

use crate::dispatch::world::{EPOCH_MS, World, millis, rest, secs, stop};

#[tokio::test(start_paused = true)]
async fn a_hook_waits_only_for_the_read_of_its_due_key() {
    let world = World::new(&[1]);
    let node = world.start().await;
    secs(2).await;
    world.disk.slow(SimOp::Read, Duration::from_millis(10));
    world.send(&node, "one").await;
    rest().await;
    assert_eq!(world.probe().asked(), ["2010 one #1"]);
    assert_eq!(world.index(), "", "its marker goes all the same");
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_row_that_was_told_of_and_is_not_there_is_not_counted() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.send(&node, "one").await;
    secs(2).await;
    let due = vec![DueKey { tenant: TenantOrd(1), at_ms: EPOCH_MS, seq: Seq(1), sink: 0 }];
    let hints = Hints { due, ..Hints::default() };
    node.addresses().dispatch.synced(&Arc::new(Synced { first: Seq(1), last: Seq(1), hints }));
    world.send(&node, "two").await;
    rest().await;
    assert_eq!(world.probe().asked(), ["0 one #1", "2000 two #1"]);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn they_keep_to_the_window_of_their_tenant_and_to_their_order() {
    let mut world = World::new(&[1]);
    world.dispatch.tenants.max_inflight = Some(3);
    world.probe().script.slow(Duration::from_millis(37));
    let node = world.start().await;
    for ix in 0..40 {
        millis(5).await;
        assert!(world.count(Field::Inflight) <= 3);
        world.send(&node, &ix.to_string()).await;
    }
    rest().await;
    assert_eq!(world.probe().attempts(), (0..40).map(|ix| format!("{ix} #1")).collect::<Vec<_>>());
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_stream_of_them_puts_no_retry_off() {
    let world = World::new(&[1]);
    let node = world.start().await;
    world.probe().script.answer([Outcome::RetryAfter { ms: 2_345, reason: "later".to_owned() }]);
    world.send(&node, "one").await;
    for _ in 0..150 {
        millis(20).await;
        world.send(&node, "next").await;
    }
    assert!(world.probe().asked().contains(&"2345 one #2".to_owned()));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn room_that_another_tenant_has_left_goes_to_the_backlog_and_not_to_the_latest() {
    let mut world = World::new(&[1, 1]);
    world.owners(&["acme", "blue"]);
    world.dispatch.max_inflight = 10;
    world.probes[0].script.slow(Duration::from_secs(20));
    world.probes[1].script.slow(Duration::from_millis(1_400));
    let node = world.start().await;
    world.send_many(&node, 1, "blue", 5).await;
    // The next scan removes `blue`'s marker, so the end of its attempts triggers no further scan.
    millis(1_100).await;
    world.send_many(&node, 0, "acme", 20).await;
    millis(500).await;
    world.send(&node, "latest").await;
    millis(100).await;
    let oldest: Vec<_> = (0..9).map(|ix| format!("acme{ix} #1")).collect();
    assert_eq!(world.probe().attempts(), oldest);
    stop(node).await;
}

/// Counts the store reads between a hook's attempts and its reclamation.
async fn reads_to_reclaim(sinks: usize) -> u64 {
    let world = World::new(&[sinks]);
    world.probes.iter().for_each(|probe| probe.script.slow(Duration::from_millis(100)));
    let node = world.start().await;
    secs(2).await;
    world.send(&node, "one").await;
    millis(50).await;
    let before = world.disk.counts().reads;
    millis(100).await;
    let reads = world.disk.counts().reads - before;
    assert_eq!(world.hooks(), 0);
    world.is_sound();
    stop(node).await;
    reads
}

#[tokio::test(start_paused = true)]
async fn a_hook_goes_with_its_sole_row_without_a_read() {
    assert_eq!([reads_to_reclaim(1).await, reads_to_reclaim(2).await], [0, 4]);
}
