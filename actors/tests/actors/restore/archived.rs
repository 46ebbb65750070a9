//! The hooks that were archived after the backup, and the report.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::NodeFilter;
use ankusa_actors::dispatch::SinkSelection;
use ankusa_actors::intake::recovery::RecoveryRequest;
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::archive::Codecs;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::{DeliveryKey, HookKey};
use ankusa_actors::node::recover;
use ankusa_actors::ports::sim::{SimBlob, SimLog};
use ankusa_actors::ports::{BlobError, BlobVerb, Clock};
use ankusa_actors::queue::CommitAnswer;
use ankusa_actors::sources::Source;
use serde_json::json;
use tokio::sync::watch;

use super::{Host, SOURCE, fault, source};
use crate::common::codec::REVERSED;
use crate::common::jobs::JsonJobs;
use crate::common::{attention, millis, secs};

/// More than the longest interval between two passes.
const LONGEST_WAIT_S: u64 = 660;
const DAY_MS: i64 = 86_400_000;

/// Archives the backlog, and returns the number of its hooks.
async fn flushed(host: &Host) -> u64 {
    let report = watch::Sender::default();
    host.node().addresses().archive.flush(&report).await.unwrap();
    report.borrow().hooks
}

#[tokio::test(start_paused = true)]
async fn they_are_queued_with_their_keys_before_newer_hooks_and_reported() {
    let a = Host::first().await;
    a.archive("1").await;
    a.accept("2").await;
    let (backup, backup_ms) = (a.backup().await, a.bench.clock.now_ms());
    a.archive("3 4").await;
    let unindexed = a.archive("5").await;
    a.blob.lose(&unindexed.replace(".seg", ".idx"));
    a.accept("lost").await;

    let b = a.next("a").delivering();
    b.download(&backup).await;
    assert!(b.prepare(Some(&backup), pending()).await);
    secs(LONGEST_WAIT_S).await;
    let (started_ms, b) = (b.bench.clock.now_ms(), b.started().await);
    b.accept("6").await;
    assert!(matches!(b.send("4").await, CommitAnswer::Duplicate(_)));
    secs(LONGEST_WAIT_S).await;
    assert_eq!(b.delivered().await, "1 2 3 4 5 6");

    let report = b.report();
    assert_eq!((&report["hooks_from_archive"], &report["archive"]), (&json!(3), &json!("read")));
    let (from_ms, to_ms) =
        (report["resend"]["from_ms"].as_u64(), report["resend"]["to_ms"].as_u64());
    assert!(from_ms <= Some(backup_ms) && to_ms >= Some(started_ms), "{report}");
    let b = b.started().await;
    let is_report = |row: &&(Vec<u8>, Vec<u8>)| {
        String::from_utf8_lossy(&row.1).contains("store.restore_report")
    };
    assert_eq!(
        (b.report(), b.bench.disk.rows(Cf::Audit).iter().filter(is_report).count()),
        (report, 1)
    );
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_frame_costs_one_hook_and_the_others_are_archived_again() {
    let a = Host::first().await;
    let backup = a.backup().await;
    let key = a.archive("1 damaged 3").await;
    let at = a.blob.objects()[&key].windows(7).position(|it| it == b"damaged").unwrap();
    assert!(a.blob.damage(&key, at));
    let b = a.next("a").delivering().restored(&backup).await;
    secs(LONGEST_WAIT_S).await;
    assert_eq!(b.delivered().await, "1 3");
    assert_eq!(flushed(&b).await, 2);
    let items = attention(&b.started().await.admin()).await;
    assert!(items.iter().any(|item| item.title == format!("1 damaged hook ({key})")), "{items:?}");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_hook_stops_neither_deliveries_nor_the_archive() {
    let a = Host::first().await;
    a.accept("1 2 3 4").await;
    a.bench.disk.corrupt_row(Some((Cf::Hooks, HookKey(Seq(2)).encode().to_vec())));
    let a = a.delivering().started().await;
    assert_eq!(a.delivered().await, "1 3 4");
    assert_eq!(flushed(&a).await, 3);
    let items = attention(&a.admin()).await;
    assert_eq!(items.iter().filter(|item| item.kind == "hooks_damaged").count(), 3, "{items:?}");
    let replay = async || a.admin().replay(Default::default()).await.unwrap();
    replay().await;
    assert_eq!(a.delivered().await, "1 3 4");
    // As after the restore of an intact file.
    a.bench.disk.corrupt_row(None);
    replay().await;
    assert_eq!(a.delivered().await, "1 3 4 2");
}

#[tokio::test(start_paused = true)]
async fn a_replay_takes_a_corrupt_hook_from_its_intact_frame_in_the_archive() {
    let a = Host::first().await;
    let key = a.archive("1 2 3").await;
    a.bench.disk.corrupt_row(Some((Cf::Hooks, HookKey(Seq(2)).encode().to_vec())));
    let a = a.delivering().started().await;
    assert_eq!(a.delivered().await, "1 3");
    let mut segment = a.blob.objects()[&key].to_vec();
    let first = segment.windows(4).position(|it| it == b"body").unwrap();
    segment[first] ^= 1;
    a.blob.plant(&key, segment);
    a.admin().replay(Default::default()).await.unwrap();
    assert_eq!(a.delivered().await, "1 3 2");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_hook_of_a_paused_sink_waits() {
    let mut a = Host::first().await.delivering().started().await;
    a.accept("1").await;
    assert_eq!(a.delivered().await, "1");
    let sinks = || SinkSelection { source_id: SOURCE.to_owned(), sink_id: String::new() };
    a.admin().set_paused(sinks(), true).await.unwrap();
    // A running dispatch would get intact copies from the Syncer.
    a.bench.settings.roles.dispatch = false;
    let a = a.started().await;
    a.accept("2 3").await;
    a.bench.disk.corrupt_row(Some((Cf::Hooks, HookKey(Seq(2)).encode().to_vec())));
    let a = a.delivering().started().await;
    secs(10).await;
    a.bench.disk.corrupt_row(None);
    a.admin().set_paused(sinks(), false).await.unwrap();
    assert_eq!(a.delivered().await, "1 2 3");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_delivery_row_waits_unchanged_and_stops_only_its_lane() {
    let a = Host::first().await;
    a.sinks.iter().for_each(|sink| sink.slow(Duration::from_secs(1)));
    a.accept("1 2 3").await;
    flushed(&a).await;
    let a = a.delivering().started().await;
    let key = DeliveryKey { seq: Seq(3), sink: 0 }.encode().to_vec();
    a.bench.disk.corrupt_row(Some((Cf::Deliveries, key)));
    a.accept("4").await;
    secs(100).await;
    assert_eq!(a.sinks.each_ref().map(|sink| sink.deliveries().len()), [2, 4]);
    assert!(attention(&a.admin()).await.iter().any(|item| item.kind == "store_corrupt"));
    a.bench.disk.corrupt_row(None);
    secs(100).await;
    assert_eq!(a.delivered().await, "1 2 3 4");
    flushed(&a).await;
    assert_eq!(a.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_newer_than_the_last_backup_gets_them_too() {
    let a = Host::first().await;
    a.archive("1").await;
    let a = a.started().await;
    secs(10).await;
    assert_eq!(a.admin().restore_report(), None, "an ordinary start is no rollback");
    let snapshot = a.backup().await;
    a.archive("2 3").await;
    a.bench.disk.cut_power();

    let mut b = a.next("a").delivering();
    b.bench.options.backup.clone_from(&a.bench.options.backup);
    b.download(&snapshot).await;
    let b = b.started().await;
    secs(10).await;
    assert_eq!(b.delivered().await, "1 2 3");
    assert_eq!(b.report()["hooks_from_archive"], 2);
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_renamed_hosts_that_reused_seqs_is_delivered_in_order() {
    let a = Host::first().await;
    let backup = a.backup().await;
    a.archive("a1").await;
    a.archive("a2 a3").await;
    a.blob.fail(fault(BlobVerb::Get, BlobError::Transport));
    a.blob.fail(fault(BlobVerb::List, BlobError::Transport));
    let mut b = a.next("0-sorts-first").restored(&backup).await;
    a.blob.heal();
    assert_eq!(b.report()["archive"], "pending");
    b.archive("b1 b2").await;
    b.stop().await;
    let stranger = a.next("stranger").started().await;
    stranger.archive("s1 s2 s3 s4 s5").await;

    let c = a.next("c").delivering().restored(&backup).await;
    assert_eq!(c.delivered().await, "a1 a2 a3 b1 b2");
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_stepped_back_after_the_backup_hides_no_hook() {
    let a = Host::first().await;
    a.bench.clock.step_ms(5 * DAY_MS);
    let backup = a.backup().await;
    a.bench.clock.step_ms(-4 * DAY_MS);
    let accepted_ms = a.bench.clock.now_ms();
    a.archive("1").await;
    a.bench.clock.step_ms(5 * DAY_MS);
    let b = a.next("a").delivering().restored(&backup).await;
    assert_eq!(b.delivered().await, "1");
    assert!(b.report()["resend"]["from_ms"].as_u64() <= Some(accepted_ms));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_preparation_queues_each_hook_once() {
    let mut a = Host::first().await;
    let backup = a.backup().await;
    for bodies in ["1 2", "3", "4 5"] {
        a.archive(bodies).await;
    }
    a.stop().await;
    a.blob.slow(Duration::from_millis(10));
    let (b, mut patience_ms) = (a.next("a").delivering(), 5);
    b.download(&backup).await;
    while !b.prepare(Some(&backup), millis(patience_ms)).await {
        b.bench.disk.cut_power();
        patience_ms += 10;
    }
    let b = b.started().await;
    assert_eq!(b.delivered().await, "1 2 3 4 5");
    assert_eq!(
        (&b.report()["hooks_from_archive"], &b.report()["earlier"]),
        (&json!(5), &json!([]))
    );
}

#[tokio::test(start_paused = true)]
async fn a_cold_segment_is_reported_and_read_after_a_restart_and_another_restore() {
    let a = Host::first().await;
    let backup = a.backup().await;
    let cold = a.archive("1").await;
    a.archive("2").await;
    a.blob.fail(fault(BlobVerb::GetRange, BlobError::Forbidden).below(&cold));
    let mut b = a.next("a").restored(&backup).await.started().await;
    assert_eq!(
        (&b.report()["archive"], &b.report()["unread_keys"]),
        (&json!("pending"), &json!([cold]))
    );
    b.archive("3").await;
    b.bench.clock.step_ms(30 * DAY_MS);
    let (backup, window) = (b.backup().await, b.report()["resend"].clone());
    b.stop().await;

    let c = b.next("a").delivering().restored(&backup).await;
    assert_eq!(c.delivered().await, "2 3");
    c.blob.heal();
    secs(LONGEST_WAIT_S).await;
    assert_eq!((c.delivered().await.as_str(), &c.report()["archive"]), ("2 3 1", &json!("read")));
    assert_eq!(c.report()["earlier"][0], window);
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_an_unknown_codec_is_reported_and_read_once_the_node_has_it() {
    let codecs = Codecs::default().writing(REVERSED).unwrap();
    let mut a = Host::new(&SimBlob::empty(), "a");
    a.bench.options.codecs = codecs.clone();
    let a = a.started().await;
    let backup = a.backup().await;
    let key = a.archive("1 2").await;

    let mut b = a.next("a").delivering().restored(&backup).await;
    assert_eq!(
        (&b.report()["archive"], &b.report()["unread_keys"]),
        (&json!("pending"), &json!([key]))
    );

    b.bench.clock.step_ms(30 * DAY_MS);
    b.bench.options.codecs = codecs;
    let b = b.started().await;
    secs(LONGEST_WAIT_S).await;
    assert_eq!((b.delivered().await.as_str(), &b.report()["archive"]), ("1 2", &json!("read")));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_host_that_still_archives_is_followed_and_widens_the_window() {
    let a = Host::first().await;
    a.accept("both").await;
    let backup = a.backup().await;
    let b = a.next("a").delivering().restored(&backup).await;
    b.archive("b1 retried").await;
    secs(LONGEST_WAIT_S).await;
    let accepted_ms = a.bench.clock.now_ms();
    a.archive("a1 retried").await;
    let (compactor, report) = (&b.node().addresses().archive, watch::Sender::default());
    compactor.archive().unwrap().reconcile(compactor, &NodeFilter::Own, &report).await.unwrap();
    assert_eq!(b.delivered().await, "both b1 retried a1 retried");
    assert!(matches!(b.send("a1").await, CommitAnswer::Duplicate(_)));
    assert!(b.report()["resend"]["to_ms"].as_u64() >= Some(accepted_ms));

    a.archive("a2").await;
    secs(LONGEST_WAIT_S).await;
    assert_eq!(b.delivered().await, "both b1 retried a1 retried a2");
    b.bench.clock.step_ms(8 * DAY_MS);
    b.blob.take_journal();
    secs(LONGEST_WAIT_S).await;
    assert_eq!(b.blob.journal(), [""; 0], "the search has ended");
}

#[tokio::test(start_paused = true)]
async fn an_older_stores_archive_is_not_delivered_again() {
    let mut old = Host::first().await;
    old.archive("1 2").await;
    old.archive("3").await;
    old.stop().await;
    secs(LONGEST_WAIT_S).await;
    old.blob.fail(fault(BlobVerb::List, BlobError::Transport));
    let new = old.next("a");
    assert!(new.prepare(None, pending()).await);
    let mut new = new.started().await;
    let backup = new.backup().await;
    assert_eq!(new.admin().restore_report(), None);
    new.blob.heal();
    new.archive("new").await;
    new.stop().await;
    let restored = new.next("a").delivering().restored(&backup).await;
    assert_eq!(restored.delivered().await, "new");
}

fn dual(mut host: Host, log: &Arc<SimLog>) -> Host {
    // A dedupe key would suppress the second copy by itself.
    let source = Source { dedupe: None, ..source(&host.sinks) };
    host.bench.sources = Arc::new([source].into_iter().collect());
    host.bench.options.intake =
        Some(IntakeSetup { log: log.clone(), settings: IntakeSettings::new("a") });
    host
}

async fn boot(host: Host) -> Host {
    let (request, progress) = (RecoveryRequest::at_boot(), watch::Sender::default());
    recover(host.inputs(), host.bench.sources.clone(), &request, &progress, pending())
        .await
        .unwrap();
    host.started().await
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_bypasses_the_log_does_not_wait_for_a_long_roll() {
    let log: Arc<SimLog> = Arc::default();
    let mut a = dual(Host::new(&SimBlob::empty(), "a"), &log);
    a.bench.options.accepts_without_log = true;
    let config = &mut a.bench.options.archive.as_mut().unwrap().config;
    (config.roll_ms, config.interval_ms) = (600_000, 1_000);
    let a = boot(a).await;
    a.accept("logged").await;
    secs(60).await;
    assert_eq!(a.bench.rows(Cf::Archive), 0);
    log.stop();
    a.accept("local").await;
    secs(35).await;
    assert_eq!(flushed(&a).await, 0);
}

#[tokio::test(start_paused = true)]
async fn with_the_log_a_boot_lists_the_old_days_only_if_a_seq_is_missing() {
    // The clock is ten days slow for one of the two segments after the backup.
    for (slow, is_listed) in [("2", false), ("1", true)] {
        let log = Arc::default();
        let mut a = boot(dual(Host::new(&SimBlob::empty(), "a"), &log)).await;
        a.bench.clock.step_ms(10 * DAY_MS);
        let backup = a.backup().await;
        for body in ["1", "2"] {
            let error_ms = if body == slow { 10 * DAY_MS } else { 0 };
            a.bench.clock.step_ms(-error_ms);
            a.archive(body).await;
            a.bench.clock.step_ms(error_ms);
        }
        a.stop().await;
        a.blob.take_journal();
        let b = dual(a.next("a").delivering(), &log);
        b.download(&backup).await;
        assert!(b.prepare(Some(&backup), pending()).await);
        assert_eq!(b.blob.journal().iter().any(|call| call.contains("dt=2023-11-14")), is_listed);
        let b = boot(b).await;
        assert_eq!(b.delivered().await, "1 2");
        assert_eq!(b.bench.rows(Cf::Archive), 2, "the running node lists the old days");
    }
}

#[tokio::test(start_paused = true)]
async fn the_intake_log_neither_doubles_nor_reorders_them() {
    for is_archive_down in [false, true] {
        let log = Arc::default();
        let mut a = boot(dual(Host::new(&SimBlob::empty(), "a"), &log)).await;
        let backup = a.backup().await;
        let cold = a.archive("1 2").await;
        a.archive("3").await;
        a.accept("4").await;
        a.stop().await;
        let verb = if is_archive_down {
            (BlobVerb::List, "")
        } else {
            (BlobVerb::GetRange, cold.as_str())
        };
        a.blob.fail(fault(verb.0, BlobError::Forbidden).below(verb.1));
        let b = dual(a.next("a").delivering(), &log);
        b.download(&backup).await;
        assert!(b.prepare(Some(&backup), pending()).await);
        let b = boot(b).await;
        b.delivered().await;
        b.blob.heal();
        secs(LONGEST_WAIT_S).await;
        assert_eq!(
            (b.delivered().await.as_str(), &b.report()["archive"]),
            ("1 2 3 4", &json!("read"))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retention_deletes_the_segments_of_a_predecessor_with_another_name() {
    let mut a = Host::first().await;
    let backup = a.backup().await;
    a.archive("1").await;
    a.stop().await;
    let mut b = a.next("b").delivering();
    b.bench.options.archive.as_mut().unwrap().config.retention_days = Some(1);
    let b = b.restored(&backup).await;
    b.bench.clock.step_ms(2 * DAY_MS);
    secs(3_660).await;
    assert!(
        b.blob.keys().iter().all(|key| key.starts_with("archive/stores/")),
        "{:?}",
        b.blob.keys()
    );
}

#[tokio::test(start_paused = true)]
async fn a_replay_sends_the_hooks_of_another_node_with_the_same_seqs() {
    let a = Host::first().await;
    let from = a.bench.clock.now_ms();
    a.archive("a1").await;
    let cold = a.archive("a2").await;
    a.archive("a3").await;
    let b = a.next("b").delivering().started().await;
    b.archive("b1").await;
    let (compactor, report) = (&b.node().addresses().archive, watch::Sender::default());
    compactor.archive().unwrap().reconcile(compactor, &NodeFilter::All, &report).await.unwrap();
    b.archive("b2 b3").await;
    b.blob.fail(fault(BlobVerb::GetRange, BlobError::Forbidden).below(&cold));
    secs(60).await;
    b.admin().start_job(&json!({"kind": "archive", "from": from, "to": "40s"})).await.unwrap();
    assert_eq!(b.delivered().await, "b1 b2 b3 b1 b2 b3 a1 a3");
}
