//! `intake.when_down`, and a start while the log is down.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::health::Severity::{self, Critical, Warning};
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::intake::Producer;
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::ports::IntakeClass;
use ankusa_actors::ports::sim::{LogFault, SimBlob, SimDisk};
use serde_json::{Value, json};

use super::position::set_down;
use super::{NODE, UNAVAILABLE, World, numbered};
use crate::common::{attention, millis, secs};

const LOCAL: (Option<u16>, &str) = (Some(201), "fsync");
const LOGGED: (Option<u16>, &str) = (Some(201), "fsync+log");

impl World {
    /// Returns a node with `accept`, and its backup store.
    async fn accepting() -> (Self, Arc<SimBlob>) {
        let (mut world, backups) = Self::with_backups(false).await;
        world.stop().await;
        world.bench.options.accepts_without_log = true;
        world.boot().await;
        secs(3).await;
        (world, backups)
    }

    /// Sends a hook while the log is known to be down.
    async fn bypass(&self, body: &'static str) {
        self.log.stop();
        secs(2).await;
        assert_eq!(self.post("src", body).await, LOCAL);
    }

    pub(super) async fn only_local(&self) -> Option<Severity> {
        let items = attention(&self.admin()).await;
        items.into_iter().find(|item| item.kind == "hooks_only_local").map(|item| item.severity)
    }

    async fn report_after_restore(&mut self, backup: &super::Backup) -> Value {
        self.lose_host(Some(backup)).await;
        self.boot().await;
        json!(self.admin().status())["restore"].take()
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_whose_publish_fails_is_acked_locally_and_gets_its_record_later() {
    for fault in [LogFault::Hang, LogFault::Reject(IntakeClass::Permanent)] {
        let (world, backups) = World::accepting().await;
        set_down(&backups, true);
        world.log.fail_until_healed(fault);
        for _original_and_duplicate in 0..2 {
            assert_eq!(world.post("src", "a").await, LOCAL);
        }
        assert_eq!(world.only_local().await, Some(Warning));
        world.log.heal();
        secs(8).await;
        assert_eq!((world.only_local().await, world.logged()), (None, numbered(&["a"])));
        assert_eq!(world.post("src", "a").await, LOGGED);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_publish_continues_after_the_ack() {
    let mut world = World::with(|bench, settings| {
        bench.options.accepts_without_log = true;
        settings.publish_timeout = Duration::from_secs(8);
    })
    .await;
    world.log.fail_once(LogFault::Slow(Duration::from_secs(5)));
    assert_eq!(world.post("src", "a").await, LOCAL);
    secs(2).await;
    let during = world.checkpoint();
    world.settle().await;
    assert_eq!((world.log.records(0).len(), world.only_local().await), (1, None));
    assert!(world.report_after_restore(&during).await["resend"].is_object());
}

#[tokio::test(start_paused = true)]
async fn hooks_that_bypass_the_log_need_attention_until_a_backup_also_after_a_power_cut() {
    let (mut world, backups) = World::accepting().await;
    set_down(&backups, true);
    world.bypass("a").await;
    assert_eq!(world.post("src", "a").await, LOCAL, "a duplicate");
    let (is_ready, ready) = crate::common::readiness(&world.admin()).await;
    assert_eq!((is_ready, &ready["reasons"]), (true, &json!({"intake": "bypassed"})));
    assert_eq!((world.status().pending.records, world.only_local().await), (0, Some(Warning)));

    world.end(SimDisk::cut_power).await;
    secs(300).await;
    world.boot().await;
    secs(10).await;
    assert_eq!(world.post("src", "b").await, LOGGED);
    assert_eq!(world.only_local().await, Some(Critical));
    set_down(&backups, false);
    secs(10).await;
    assert_eq!(
        (world.only_local().await, &json!(world.admin().status())["intake"]["gaps"]),
        (None, &json!(0))
    );
}

#[tokio::test(start_paused = true)]
async fn a_restore_asks_for_a_resend_only_with_evidence_of_hooks_that_it_lacks() {
    let (mut world, _) = World::accepting().await;
    let before = world.checkpoint();
    world.bypass("a").await;
    let during = world.checkpoint();
    world.heal().await;
    let after = world.checkpoint();
    let report = world.report_after_restore(&after).await;
    assert!(report["resend"].is_null() && report["unconfirmed"][0].is_object(), "{report}");
    assert_eq!(world.only_local().await, None);
    assert!(world.report_after_restore(&before).await["resend"].is_object());
    assert!(world.report_after_restore(&during).await["resend"].is_object());
}

#[tokio::test(start_paused = true)]
async fn a_backup_from_the_outage_is_evidence_although_the_log_has_none() {
    for is_known_down in [false, true] {
        let (mut world, _) = World::accepting().await;
        world.log.fail_until_healed(LogFault::Reject(IntakeClass::Permanent));
        if is_known_down {
            world.bypass("a").await;
        } else {
            world.accept("a").await;
        }
        secs(2).await;
        let during = world.checkpoint();
        assert!(world.report_after_restore(&during).await["resend"].is_object());
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_change_to_reject_a_duplicate_waits_for_the_back_fill() {
    let (mut world, backups) = World::accepting().await;
    world.bypass("a").await;
    set_down(&backups, true);
    world.stop().await;
    world.bench.options.accepts_without_log = false;
    world.boot().await;
    assert_eq!(world.post("src", "a").await.0, Some(503));
    secs(1).await;
    assert_eq!([world.post("src", "b").await, world.post("src", "b").await], [LOGGED; 2]);
    set_down(&backups, false);
    secs(10).await;
    assert_eq!(world.post("src", "a").await, LOGGED);
}

#[tokio::test(start_paused = true)]
async fn downtime_alone_does_not_make_the_item_critical() {
    let (mut world, backups) = World::accepting().await;
    world.bypass("a").await;
    world.end(SimDisk::kill).await;
    secs(600).await;
    backups.slow(Duration::from_millis(200));
    world.boot().await;
    assert_eq!(world.only_local().await, Some(Warning));
}

#[tokio::test(start_paused = true)]
async fn a_run_in_disk_mode_is_a_gap_for_an_older_backup() {
    let (mut world, _) = World::with_backups(false).await;
    let (before, intake) = (world.checkpoint(), world.bench.options.intake.take());
    for intake in [None, intake] {
        world.stop().await;
        world.bench.options.intake = intake;
        world.boot().await;
        secs(5).await;
    }
    assert!(world.report_after_restore(&before).await["resend"].is_object());
}

#[tokio::test(start_paused = true)]
async fn a_start_without_the_log_delivers_and_later_completes_the_recovery() {
    for accepts in [false, true] {
        let (mut world, _) = World::accepting().await;
        world.set_sink_down(true);
        world.log.fail_until_healed(LogFault::Hang);
        assert_eq!(world.post("src", "unpublished").await, LOCAL);
        let value = world.hook("unread").envelope.encode(ValueVersion::V0);
        world.bench.options.accepts_without_log = accepts;
        world.log.stop();
        world.log.append(0, Producer::new(NODE, "0").record(Seq(9), value.into()).unwrap());
        for _ in 0..2 {
            world.end(SimDisk::kill).await;
            world.try_boot().await.unwrap();
            secs(3).await;
        }
        assert_eq!(world.send("new").await == UNAVAILABLE, !accepts);
        assert_eq!(world.admin().ready().await.is_ready(), accepts);
        let items = attention(&world.admin()).await;
        assert!(items.iter().any(|item| item.detail.contains("the log is down")), "{items:?}");

        world.heal().await;
        assert_eq!(world.post("src", "last").await, LOGGED);
        assert!(world.logged().contains(&(1, "unpublished".to_owned())));
        world.log.stop();
        world.end(SimDisk::kill).await;
        world.try_boot().await.unwrap();
        world.set_sink_down(false);
        secs(600).await;
        assert_eq!(world.delivered().len(), 3 + usize::from(accepts), "{:?}", world.delivered());
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_without_the_log_does_not_use_an_unsafe_topic() {
    let (mut world, _) = World::accepting().await;
    world.stop().await;
    world.log.change_topic(|topic| topic.replicas = 1);
    world.boot().await;
    secs(10).await;
    assert_eq!(world.post("src", "a").await, LOCAL);
    world.log.change_topic(|topic| topic.replicas = 3);
    secs(5).await;
    assert_eq!((world.post("src", "b").await, world.only_local().await), (LOGGED, None));
}

#[tokio::test(start_paused = true)]
async fn unreadable_records_are_a_gap_for_a_running_node_and_for_a_recovery() {
    let mut world = World::new().await;
    let backup = world.checkpoint();
    for (seq, is_intact) in [(7, true), (8, false), (9, false), (10, true)] {
        let value = world.hook("other").envelope.encode(ValueVersion::V0);
        let mut record = Producer::new(NODE, "0").record(Seq(seq), value.into()).unwrap();
        record.value.truncate(if is_intact { usize::MAX } else { 9 });
        world.log.append(0, record);
    }
    secs(5).await;
    assert_eq!(
        (world.delivered().len(), &json!(world.admin().status())["intake"]["gaps"]),
        (2, &json!(1))
    );
    assert!(world.report_after_restore(&backup).await["resend"].is_object());
    millis(500).await;
    assert_eq!(
        (world.delivered().len(), &json!(world.admin().status())["intake"]["gaps"]),
        (4, &json!(1))
    );
}
