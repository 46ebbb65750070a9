//! The position in the log: other processes' records, gaps, replaced logs, and the backups that must know of them.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::backup::{BackupSettings, BackupSetup};
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::intake::{LogRecord, LogState, Producer};
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::ports::sim::{BlobFault, LogFault, SimBlob, SimDisk};
use ankusa_actors::ports::{BlobError, BlobVerb};
use ankusa_actors::queue::CommitAnswer::Unknown;
use serde_json::{Value, json};

use super::{NODE, UNAVAILABLE, World, numbered};
use crate::common::{millis, secs};

impl World {
    /// Appends a hook as another process of this node id would.
    fn append_foreign(&self, seq: u64, body: &str) {
        let value = self.hook(body).envelope.encode(ValueVersion::V0).into();
        let producer = Producer::new(NODE, "0").with_writer("other");
        self.log.append(0, producer.record(Seq(seq), value).unwrap());
    }

    fn intake(&self, field: &str) -> Value {
        json!(self.admin().status())["intake"][field].clone()
    }

    /// A node whose scheduled backups are a day apart. Its bucket is down if `is_down`.
    pub(super) async fn with_backups(is_down: bool) -> (Self, Arc<SimBlob>) {
        let blob = SimBlob::empty();
        let settings =
            BackupSettings { interval: Duration::from_secs(86_400), ..BackupSettings::default() };
        set_down(&blob, is_down);
        let setup = BackupSetup { primary: blob.clone(), secondary: None, settings };
        let world = Self::with(|bench, _| bench.options.backup = Some(setup)).await;
        secs(5).await;
        (world, blob)
    }
}

pub(super) fn set_down(blob: &SimBlob, is_down: bool) {
    blob.heal();
    if is_down {
        let error = BlobError::Transport("down".to_owned());
        blob.fail(BlobFault::refuse(BlobVerb::Put, error).until_healed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_kill_does_not_queue_delivered_hooks_again() {
    let mut world = World::with(|_, it| it.offset_flush = Duration::from_secs(3_600)).await;
    for client in ["a", "b", "c"].map(|body| world.sending(body)) {
        client.await.unwrap();
    }
    millis(500).await;
    assert!(world.stored_marks().offset < Some(2), "the recovery has records to read");
    world.end(SimDisk::kill).await;
    world.boot().await;
    secs(5).await;
    assert_eq!(world.delivered().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_volume_gets_only_the_hooks_that_it_never_had() {
    let mut world = World::with(|_, it| it.offset_flush = Duration::from_secs(3_600)).await;
    world.accept("before").await;
    millis(500).await;
    let snapshot = world.checkpoint();
    world.accept("after").await;
    millis(500).await;
    world.replace_disk(Some(&snapshot)).await;
    world.boot().await;
    secs(5).await;
    assert_eq!(world.delivered(), ["before", "after", "after"]);
}

#[tokio::test(start_paused = true)]
async fn the_records_of_another_process_are_delivered_once_and_not_published_again() {
    let mut world = World::new().await;
    world.accept("own").await;
    world.bench.disk.resize(1_000, 1 << 41);
    secs(10).await;
    world.append_foreign(1, "foreign");
    secs(10).await;
    assert_eq!(world.stored_marks().offset, Some(0), "a full store holds the offset back");
    world.heal().await;
    secs(10).await;
    world.accept("later").await;
    secs(3).await;
    world.end(SimDisk::kill).await;
    world.boot().await;
    secs(3).await;
    assert_eq!(world.delivered(), ["own", "foreign", "later"]);
    assert_eq!((world.log.records(0).len(), world.stored_marks().offset), (3, Some(2)));
}

#[tokio::test(start_paused = true)]
async fn an_own_record_does_not_carry_the_offset_past_a_foreign_one() {
    let mut world = World::new().await;
    world.append_foreign(7, "foreign");
    world.accept("a").await;
    world.accept("b").await;
    millis(100).await;
    let backup = world.checkpoint();
    world.lose_host(Some(&backup)).await;
    world.boot().await;
    secs(1).await;
    assert_eq!(world.delivered(), ["a", "b", "foreign"]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_alone_in_its_partition_never_reads() {
    let world = World::new().await;
    world.log.set_latency(Duration::from_millis(300));
    for _ in 0..50 {
        drop(world.sending("hook"));
        millis(100).await;
    }
    secs(3).await;
    assert_eq!((world.stored_marks().offset, world.log.reads()), (Some(49), 0));
}

#[tokio::test(start_paused = true)]
async fn records_that_expire_unread_are_a_gap_at_any_time() {
    let mut world = World::new().await;
    world.append_foreign(1, "expired");
    world.log.truncate(0, 1);
    secs(4).await;
    assert_eq!((world.intake("gaps"), world.stored_marks().offset), (json!(1), Some(0)));
    world.stop().await;
    world.append_foreign(2, "expired");
    world.log.truncate(0, 2);
    world.boot().await;
    assert_eq!(world.intake("gaps"), 2);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_was_restored_in_disk_mode_still_refuses_a_gap() {
    let mut world = World::new().await;
    let backup = world.checkpoint();
    world.accept("lost").await;
    let intake = world.bench.options.intake.take();
    world.lose_host(Some(&backup)).await;
    world.boot().await;
    world.stop().await;
    world.log.truncate(0, 1);
    world.bench.options.intake = intake;
    assert!(world.try_boot().await.unwrap_err().starts_with("intake_truncated"));
}

#[tokio::test(start_paused = true)]
async fn the_first_backup_precedes_the_first_ack() {
    let (mut world, blob) = World::with_backups(true).await;
    assert_eq!(world.send("early").await, UNAVAILABLE);
    assert_eq!(world.intake("hold"), "awaiting_backup");
    world.end(SimDisk::kill).await;
    world.boot().await;
    assert_eq!(world.send("early").await, UNAVAILABLE);
    set_down(&blob, false);
    secs(60).await;
    world.accept("a").await;

    secs(2).await;
    set_down(&blob, true);
    world.end(SimDisk::kill).await;
    world.boot().await;
    world.accept("a restart needs no backup").await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_log_is_refilled_and_backed_up_before_the_next_ack() {
    let (mut world, blob) = World::with_backups(false).await;
    world.set_sink_down(true);
    world.accept("a").await;
    let stale = world.checkpoint();
    set_down(&blob, true);
    // The new log is longer than the old one, so only its id differs.
    world.log.recreate();
    (0..5).for_each(|_| _ = world.log.append(0, LogRecord::default()));
    secs(10).await;
    assert_eq!((world.logged(), world.send("b").await), (numbered(&["a"]), UNAVAILABLE));
    assert_eq!((world.intake("hold"), world.intake("gaps")), (json!("awaiting_backup"), json!(1)));
    set_down(&blob, false);
    secs(60).await;
    world.accept("c").await;

    world.lose_host(Some(&stale)).await;
    assert!(world.try_boot().await.unwrap_err().starts_with("intake_truncated"));
}

#[tokio::test(start_paused = true)]
async fn a_publish_that_reaches_a_replaced_log_is_not_acked() {
    let world = World::new().await;
    world.log.hide_identity();
    world.set_sink_down(true);
    world.accept("a").await;
    world.log.recreate();
    assert_eq!(world.send("b").await, Unknown);
    world.heal().await;
    world.accept("c").await;
    assert_eq!(world.logged(), numbered(&["a", "b", "c"]));
}

#[tokio::test(start_paused = true)]
async fn a_node_moves_to_a_partition_that_the_new_topic_has() {
    for is_running in [true, false] {
        let mut world = World::new().await;
        world.lose_host(None).await;
        world.log.change_topic(|topic| topic.partitions = 4);
        world.boot().await;
        world.set_sink_down(true);
        world.accept("a").await;
        assert_eq!(world.status().partition, Some(3));
        if !is_running {
            world.stop().await;
        }
        world.log.recreate();
        world.log.change_topic(|topic| topic.partitions = 1);
        world.log.fail_once(LogFault::ResponseLost);
        if !is_running {
            world.boot().await;
        }
        secs(10).await;
        world.accept("b").await;
        assert_eq!(world.logged(), numbered(&["a", "b"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_without_a_partition_searches_all_of_them() {
    let mut world = World::new().await;
    world.set_sink_down(true);
    world.accept("a").await;
    world.log.change_topic(|topic| topic.partitions = 4);
    world.lose_host(None).await;
    world.set_sink_down(false);
    world.boot().await;
    secs(1).await;
    assert_eq!((world.status().partition, world.delivered()), (Some(3), vec!["a".to_owned()]));
}

#[tokio::test(start_paused = true)]
async fn retention_is_reported_before_it_passes_the_backup_and_a_backup_repairs_that() {
    let (world, blob) = World::with_backups(false).await;
    world.log.change_topic(|topic| topic.retention_ms = Some(600_000));
    set_down(&blob, true);
    world.accept("a").await;
    secs(200).await;
    assert_eq!(world.intake("retention"), "ok");
    secs(200).await;
    assert_eq!(world.intake("retention"), "at_risk");
    world.log.truncate(0, 1);
    secs(90).await;
    assert_eq!(world.intake("retention"), "passed");
    set_down(&blob, false);
    secs(120).await;
    assert_eq!((world.intake("retention"), world.intake("gaps")), (json!("ok"), json!(0)));
}

#[tokio::test(start_paused = true)]
async fn a_store_of_an_earlier_release_adopts_the_log_without_a_backup() {
    let (mut world, blob) = World::with_backups(false).await;
    world.accept("a").await;
    secs(2).await;
    let mut older = world.checkpoint();
    for (_, rows) in &mut older {
        rows.retain(|(key, _)| !LogState::KEYS.contains(&key.as_slice()));
    }
    set_down(&blob, true);
    world.replace_disk(Some(&older)).await;
    world.boot().await;
    world.accept("b").await;
    assert_eq!((world.intake("topic_id"), world.intake("gaps")), (json!("1"), json!(0)));
}

#[tokio::test(start_paused = true)]
async fn a_running_node_acks_nothing_on_a_new_topic_that_is_unsafe() {
    let world = World::new().await;
    world.accept("a").await;
    world.log.recreate();
    world.log.change_topic(|topic| topic.replicas = 1);
    secs(10).await;
    assert_eq!((world.send("b").await, world.intake("hold")), (UNAVAILABLE, json!("log_replaced")));
    world.log.change_topic(|topic| topic.replicas = 3);
    secs(10).await;
    world.accept("c").await;
}

#[tokio::test(start_paused = true)]
async fn a_store_delivers_the_hooks_of_a_replacement_only_once_it_has_proven_to_be_current() {
    let (mut world, blob) = World::with_backups(false).await;
    set_down(&blob, true);
    let value = world.hook("theirs").envelope.encode(ValueVersion::V0).into();
    let producer = Producer::new(NODE, "restored").with_writer("other");
    world.log.append(0, producer.record(Seq(1), value).unwrap());
    secs(10).await;
    world.end(SimDisk::kill).await;
    world.boot().await;
    secs(10).await;
    assert!(world.delivered().is_empty());
    set_down(&blob, false);
    secs(10).await;
    assert_eq!(world.delivered(), ["theirs"]);
}

#[tokio::test(start_paused = true)]
async fn the_log_does_not_close_the_window_of_a_backup_that_was_taken_in_disk_mode() {
    for leaves_dual in [false, true] {
        let (mut world, _blob) = World::with_backups(false).await;
        world.stop().await;
        let intake = world.bench.options.intake.clone();
        world.bench.options.intake.take_if(|_| leaves_dual);
        world.boot().await;
        let backup = world.checkpoint();
        world.bench.options.intake = intake;
        world.lose_host(Some(&backup)).await;
        world.boot().await;
        assert_eq!(json!(world.admin().status())["restore"]["resend"].is_object(), leaves_dual);
    }
}
