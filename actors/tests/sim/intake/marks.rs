//! The offset and the watermark, across stops, crashes, restores and changes of the mode.

use std::time::Duration;

use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::intake::{IntakeMarks, LogRecord};
use ankusa_actors::ports::sim::{LogFault, SimDisk, SimOp};
use ankusa_actors::queue::CommitAnswer::Unknown;
use serde_json::json;

use super::{World, numbered};
use crate::common::{millis, secs};

fn marks(offset: Option<u64>, watermark: u64) -> IntakeMarks {
    IntakeMarks { offset, watermark: Seq(watermark) }
}

#[tokio::test(start_paused = true)]
async fn the_offset_stays_below_a_record_that_the_store_lacks() {
    let mut world = World::new().await;
    world.accept("a").await;
    // Its position is unknown to the node, which sees only the end of the log move.
    world.log.fail_until_healed(LogFault::ResponseLost);
    world.lose_to_a_full_disk("only in the log").await;
    assert_eq!(world.stored_marks(), marks(Some(0), 1));
    let backup = world.checkpoint();
    world.lose_host(Some(&backup)).await;
    world.boot().await;
    secs(1).await;
    assert_eq!(world.delivered(), ["a", "only in the log"]);
}

#[tokio::test(start_paused = true)]
async fn a_confirmed_record_does_not_move_the_offset_before_its_fsync() {
    let world = World::new().await;
    world.accept("a").await;
    world.bench.disk.slow(SimOp::Sync, Duration::from_millis(900));
    let client = world.sending("b");
    millis(800).await;
    assert_eq!((world.logged().len(), world.status().marks), (2, marks(Some(0), 1)));
    client.await.unwrap();
    assert_eq!(world.status().marks, marks(Some(1), 2));
}

#[tokio::test(start_paused = true)]
async fn a_stop_leaves_unconfirmed_hooks_above_the_watermark_for_the_next_boot() {
    let mut world = World::new().await;
    world.set_sink_down(true);
    world.accept("a").await;
    world.log.fail_once(LogFault::Hang);
    let unconfirmed = world.sending("b");
    millis(10).await;
    world.accept("c").await;
    world.stop().await;
    assert_eq!(unconfirmed.await.unwrap(), Unknown);
    assert_eq!(world.stored_marks(), marks(Some(1), 1));
    world.boot().await;
    assert_eq!(world.logged(), numbered(&["a", "b", "c"]));
}

#[tokio::test(start_paused = true)]
async fn a_restart_after_a_stop_or_after_the_flush_delivers_nothing_again() {
    let mut world = World::new().await;
    world.accept("a").await;
    millis(100).await;
    world.stop().await;
    world.boot().await;
    world.accept("b").await;
    millis(1_100).await;
    world.end(SimDisk::kill).await;
    world.boot().await;
    secs(1).await;
    assert_eq!(world.delivered(), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn the_offset_of_an_idle_node_passes_the_records_of_other_nodes() {
    let world = World::new().await;
    world.accept("a").await;
    for _ in 0..5 {
        world.log.append(0, LogRecord { key: "node-b".into(), ..LogRecord::default() });
    }
    secs(4).await;
    assert_eq!(world.stored_marks(), marks(Some(5), 1));
}

#[tokio::test(start_paused = true)]
async fn hooks_accepted_in_disk_mode_are_published_when_dual_mode_returns() {
    let mut world = World::new().await;
    world.set_sink_down(true);
    world.accept("dual").await;
    world.stop().await;
    let intake = world.bench.options.intake.take();
    world.boot().await;
    world.accept("disk").await;
    assert_eq!(json!(world.admin().status()).get("intake"), None);
    world.stop().await;

    world.bench.options.intake = intake;
    let unrecovered = world.bench.try_start().await.err().unwrap();
    assert!(unrecovered.contains("intake_not_recovered"), "{unrecovered}");
    world.end(SimDisk::kill).await;
    world.boot().await;
    assert_eq!(world.logged(), numbered(&["dual", "disk"]));
    world.stop().await;

    world.bench.options.intake.as_mut().unwrap().settings.node_id = "node-b".to_owned();
    let renamed = world.bench.try_start().await.err().unwrap();
    assert!(renamed.contains("intake_node_mismatch"), "{renamed}");
}
