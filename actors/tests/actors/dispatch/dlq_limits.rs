//! The limits of the dead-letter queue: eviction of archived rows, and `dlq_full` when there are none.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::dispatch::dlq::dead;
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::model::counters::Field;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Outcome;
use ankusa_actors::ports::sim::SimBlob;
use ankusa_actors::queue::{CommitAnswer, Refusal};
use ankusa_actors::upkeep::{DlqPurgeStep, Unevictable};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::world::{World, millis, secs, stop};
use crate::common::of_tenant;

const DAY_MS: i64 = 86_400_000;

/// Builds a node that writes segments only when it is flushed.
fn archiving() -> (World, Arc<SimBlob>) {
    let (mut world, blob) = (World::new(&[1]), SimBlob::empty());
    let config = ArchiveConfig { interval_ms: 0, ..ArchiveConfig::default() };
    world.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
    world.roles.storage = true;
    world.dispatch.breaker_failures = 0;
    (world, blob)
}

/// Dead-letters `count` hooks concurrently, so that no cap can reject one of them.
async fn kill(world: &World, node: &Node, tenant: &str, count: usize) {
    world.probe().script.answer(vec![Outcome::Permanent("no".to_owned()); count]);
    world.send_many(node, 0, tenant, count).await;
    millis(500).await;
}

async fn flush(node: &Node) {
    node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
}

/// Returns the seqs of the dead letters, oldest first.
async fn dead_seqs(node: &Node) -> Vec<u64> {
    let dead = dead(&node.addresses().store, &Selection::default(), None, 1_000).await.unwrap();
    dead.entries.iter().rev().map(|entry| entry.seq.0).collect()
}

fn admin(node: &Node) -> Admin {
    node.handles().admin.clone()
}

fn evictions(world: &World) -> Vec<String> {
    world.events.lines().into_iter().filter(|line| line.starts_with("DlqEvicted")).collect()
}

fn evicted(reason: &str, rows: u64) -> String {
    format!("DlqEvicted {{ tenant_id: \"acme\", reason: {reason}, rows: {rows} }}")
}

/// A node whose first `count` dead letters were received without the role `storage`.
async fn with_unarchived(world: &mut World, count: usize) -> Node {
    let dlq = std::mem::take(&mut world.options.dlq);
    world.roles.storage = false;
    let node = world.start().await;
    kill(world, &node, "acme", count).await;
    stop(node).await;
    (world.roles.storage, world.options.dlq) = (true, dlq);
    world.start().await
}

#[tokio::test(start_paused = true)]
async fn the_row_cap_rejects_hooks_until_the_oldest_rows_are_archived_and_evicted() {
    let (mut world, _blob) = archiving();
    world.options.dlq.max_rows = Some(3);
    let node = world.start().await;
    kill(&world, &node, "acme", 3).await;
    secs(2).await;
    assert_eq!(node.addresses().dlq.full(), None, "at the cap is not above it");
    kill(&world, &node, "acme", 2).await;
    secs(2).await;
    assert_eq!(node.addresses().dlq.full(), Some(Unevictable::AwaitingArchive));
    let answer = world.try_send_to(&node, 0, "blue", "one").await;
    assert_eq!((answer, world.hooks()), (CommitAnswer::Refused(Refusal::DlqFull), 5));

    flush(&node).await;
    secs(2).await;
    assert_eq!((dead_seqs(&node).await, world.hooks()), (vec![3, 4, 5], 3));
    assert_eq!(evictions(&world), [evicted("MaxRows", 2)]);
    world.send(&node, "two").await;
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_roll_does_not_make_the_cap_reject_hooks() {
    let (mut world, blob) = archiving();
    let config = ArchiveConfig { roll_ms: 600_000, ..ArchiveConfig::default() };
    world.options.archive = Some(ArchiveSetup { blob, config });
    world.options.dlq.max_rows = Some(1);
    let node = world.start().await;
    for seq in 1..=4 {
        kill(&world, &node, "acme", 1).await;
        secs(2).await;
        assert_eq!((node.addresses().dlq.full(), dead_seqs(&node).await), (None, vec![seq]));
        secs(35).await;
    }
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn the_byte_cap_evicts_no_more_than_it_takes() {
    let (mut world, _blob) = archiving();
    world.options.dlq.max_bytes = Some(5_000);
    let node = world.start().await;
    world.probe().script.answer(vec![Outcome::Permanent("no".to_owned()); 4]);
    world.send_all(&node, &[&"x".repeat(20_000), "b", "c", "d"]).await;
    flush(&node).await;
    secs(3).await;
    assert_eq!(dead_seqs(&node).await, [2, 3, 4]);
    assert_eq!(evictions(&world), [evicted("MaxBytes", 1)]);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn by_default_a_dead_letter_and_its_segment_outlive_the_retention_of_the_archive() {
    let (mut world, blob) = archiving();
    world.options.archive.as_mut().unwrap().config.retention_days = Some(30);
    let node = world.start().await;
    kill(&world, &node, "acme", 1).await;
    flush(&node).await;
    let objects = blob.keys();

    world.clock.step_ms(400 * DAY_MS);
    secs(7_300).await;
    assert_eq!((dead_seqs(&node).await, blob.keys()), (vec![1], objects));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn retention_evicts_expired_rows_that_are_archived_and_never_rejects_a_hook() {
    let (mut world, _blob) = archiving();
    world.options.dlq.retention_days = Some(30);
    let node = with_unarchived(&mut world, 1).await;
    kill(&world, &node, "acme", 2).await;
    world.clock.step_ms(2 * DAY_MS);
    kill(&world, &node, "acme", 1).await;
    flush(&node).await;
    world.clock.step_ms(27 * DAY_MS);
    secs(30).await;
    assert_eq!(dead_seqs(&node).await, [1, 2, 3, 4]);
    world.clock.jump_ms(DAY_MS);
    secs(30).await;
    assert_eq!(dead_seqs(&node).await, [1, 2, 3, 4], "the jump has not settled");
    world.clock.settle();
    secs(30).await;
    assert_eq!((dead_seqs(&node).await, node.addresses().dlq.full()), (vec![1, 4], None));
    assert_eq!(evictions(&world), [evicted("Retention", 2)]);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn rows_that_were_never_archived_are_skipped_however_many_come_first() {
    let (mut world, _blob) = archiving();
    world.options.dlq.max_rows = Some(602);
    let node = with_unarchived(&mut world, 600).await;
    kill(&world, &node, "acme", 5).await;
    flush(&node).await;
    secs(20).await;
    assert_eq!(dead_seqs(&node).await, Vec::from_iter((1..=600).chain([604, 605])));
    assert_eq!(node.addresses().dlq.full(), None);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_row_whose_index_is_corrupt_is_kept() {
    let (mut world, blob) = archiving();
    let node = world.start().await;
    kill(&world, &node, "acme", 2).await;
    flush(&node).await;
    stop(node).await;
    let index = blob.keys().into_iter().find(|key| key.contains(".idx")).unwrap();
    blob.plant(&index, "not an index");
    world.options.dlq.max_rows = Some(1);
    let node = world.start().await;
    secs(5).await;
    assert_eq!(dead_seqs(&node).await, [1, 2]);
    assert_eq!(node.addresses().dlq.full(), Some(Unevictable::NotArchived));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn without_an_archive_the_queue_stays_full_across_restarts_until_an_operator_acts() {
    let mut world = World::new(&[1]);
    world.options.dlq.max_rows = Some(1);
    let node = world.start().await;
    kill(&world, &node, "acme", 2).await;
    secs(2).await;
    assert!(node.addresses().board.crash("dlq_reaper"));
    for _ in 0..100 {
        tokio::task::yield_now().await;
        assert_eq!(node.addresses().dlq.full(), Some(Unevictable::ArchiveDisabled));
    }
    stop(node).await;

    let node = world.start().await;
    millis(100).await;
    let admin = admin(&node);
    let (is_ready, ready) = crate::common::readiness(&admin).await;
    assert_eq!((is_ready, &ready["reasons"]), (false, &json!({"dlq": "archive_disabled"})));
    for remedy in ["node.roles", "ctl resend --outcome dead", "ctl purge"] {
        assert!(ready["advice"].as_str().unwrap().contains(remedy), "{ready}");
    }
    admin.purge(of_tenant("acme", [Purgeable::Dead]), None, false).await.unwrap();
    secs(2).await;
    assert!(admin.ready().await.is_ready());
    world.send(&node, "one").await;
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn rows_replayed_while_their_index_is_read_are_delivered_and_not_evicted() {
    let (world, blob) = archiving();
    let node = world.start().await;
    kill(&world, &node, "acme", 2).await;
    flush(&node).await;
    blob.slow(Duration::from_secs(2));
    world.probe().script.slow(Duration::from_secs(5));
    let admin = admin(&node);
    let (purged, replayed) = tokio::join!(admin.purge_dlq(DlqPurgeStep::default()), async {
        secs(1).await;
        admin.replay(ReplayStep::default()).await
    });
    assert_eq!((purged.unwrap().deleted, replayed.unwrap().replayed.moved), (0, 2));
    assert_eq!(world.count(Field::Inflight), 2);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_purge_follows_its_filter_limit_and_cursor_and_is_durable() {
    let (mut world, _blob) = archiving();
    let node = with_unarchived(&mut world, 3).await;
    kill(&world, &node, "blue", 1).await;
    kill(&world, &node, "acme", 3).await;
    flush(&node).await;
    let admin = admin(&node);
    let filter = Selection { tenant_id: Some("acme".to_owned()), ..Selection::default() };
    let counts = |purged: &Value| json!([purged["deleted"], purged["unarchived"], purged["more"]]);
    let bytes = world.count(Field::DeadBytes);
    let step = DlqPurgeStep { limit: 2, ..DlqPurgeStep::of(filter) };
    let first = json!(admin.purge_dlq(step.clone()).await.unwrap());
    assert_eq!((counts(&first), world.disk.unsynced_batches()), (json!([2, 3, true]), 0));
    assert_eq!(first["bytes"], bytes - world.count(Field::DeadBytes));
    let cursor = first["next_cursor"].as_str().unwrap().parse().ok();
    let second = json!(admin.purge_dlq(DlqPurgeStep { cursor, ..step }).await.unwrap());
    assert_eq!((counts(&second), dead_seqs(&node).await), (json!([1, 0, false]), vec![1, 2, 3, 4]));
    world.is_sound();
    stop(node).await;
}
