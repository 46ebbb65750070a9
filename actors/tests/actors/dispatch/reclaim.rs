//! A hook is deleted with its last obligation, in whichever order Dispatch and the archive clear theirs. The tests take
//! the Compactor's part, so that they control that order.

use std::collections::BTreeSet;
use std::time::Duration;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::{Seq, TenantOrd};
use ankusa_actors::model::keys::{DueKey, DueValue};
use ankusa_actors::model::ops::Ops;
use ankusa_actors::node::Node;
use ankusa_actors::queue::reclaim::{Owed, Sweep, clear_archive, reclaim};
use ankusa_actors::store::RowWriter;

use super::world::{World, millis, secs, stop};

fn archiving(sinks: usize) -> World {
    let mut world = World::new(&[sinks]);
    world.roles.storage = true;
    world
}

fn markers(world: &World) -> usize {
    world.index().matches('c').count()
}

async fn archive(node: &Node, seq: Seq) {
    let mut writer = RowWriter::new(node.addresses().store.clone());
    let hooks = [(seq, TenantOrd(1))];
    let markers = clear_archive(&mut writer, Ops::default(), &hooks).await.unwrap();
    reclaim(&mut writer, markers).await.unwrap();
}

async fn sweep(node: &Node) {
    let (mut writer, mut sweep) =
        (RowWriter::new(node.addresses().store.clone()), Sweep::default());
    sweep.begin();
    while sweep.is_under_way() {
        sweep.step(&mut writer).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_delivered_and_then_archived_never_gets_a_marker() {
    let world = archiving(2);
    let node = world.start().await;
    let seq = world.send(&node, "one").await;
    for _ in 0..50 {
        millis(1).await;
        assert_eq!(markers(&world), 0);
    }
    secs(2).await;
    assert_eq!((world.rows().len(), world.hooks()), (0, 1));
    let before = world.disk.counts().applies;
    archive(&node, seq).await;
    assert_eq!((world.disk.counts().applies - before, world.hooks()), (1, 0));
    assert_eq!(markers(&world), 0);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn an_archived_hook_is_deleted_with_its_last_row_whether_or_not_its_marker_was_swept() {
    for (delivered_after_s, markers_left) in [(10, 1), (70, 0)] {
        let mut world = archiving(2);
        world.dispatch.attempt_timeout_ms = 100_000;
        world.probes[0].script.slow(Duration::from_secs(2));
        world.probes[1].script.slow(Duration::from_secs(delivered_after_s));
        let node = world.start().await;
        secs(1).await;
        archive(&node, world.send(&node, "one").await).await;
        secs(delivered_after_s - 1).await;
        assert_eq!((world.rows().len(), world.hooks(), markers(&world)), (1, 1, markers_left));
        secs(2).await;
        assert_eq!((world.hooks(), markers(&world)), (0, 0));
        world.is_sound();
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_archived_between_the_read_and_the_write_of_dispatch_is_deleted_by_its_recheck_or_by_a_sweep()
 {
    for rechecks in [true, false] {
        let mut world = archiving(1);
        world.roles.dispatch = false;
        let node = world.start().await;
        let seq = world.send(&node, "one").await;
        let owed = Owed::look(&node.addresses().store, &BTreeSet::from([seq])).await.unwrap();

        archive(&node, seq).await;
        sweep(&node).await;
        assert_eq!(world.hooks(), 1, "its row is still pending");

        let index = world.disk.rows(Cf::Index);
        let due =
            index.iter().find_map(|(key, value)| DueKey::decode(key).zip(DueValue::decode(value)));
        let ((key, value), mut ops) = (due.unwrap(), Ops::default());
        let marker = ops.purge_due(&key, value);
        owed.clear(&BTreeSet::from([key.row()]), [marker], &mut ops);
        world.write(&node, ops.finish()).await;
        assert_eq!((world.hooks(), markers(&world)), (1, 1));

        if rechecks {
            owed.recheck(&mut RowWriter::new(node.addresses().store.clone())).await;
        } else {
            drop(owed);
            sweep(&node).await;
        }
        assert_eq!((world.hooks(), markers(&world)), (0, 0));
        world.is_sound();
        stop(node).await;
    }
}
