//! When backups run: the interval, retries, freshness, restarts and the stop.

use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::BlobVerb;
use ankusa_actors::ports::sim::SimBlob;
use serde_json::json;

use super::{LATEST, Rig, down, key_with, latest};
use crate::common::{Bench, secs};

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[tokio::test(start_paused = true)]
async fn a_backup_runs_every_interval_and_resumes_after_an_outage() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.accept("one").await;
    secs(59).await;
    assert_eq!((rig.events("Backup(Succeeded"), latest(&rig.primary).next_seq), (1, Some(1)));
    secs(62).await;
    assert_eq!((rig.events("Backup(Succeeded"), latest(&rig.primary).next_seq), (3, Some(2)));

    rig.primary.fail(down(BlobVerb::Put));
    secs(300).await;
    rig.accept("two").await;
    let status = rig.backup().status();
    assert!(status.failures >= 4 && status.last_error().unwrap().starts_with("upload_failed"));
    rig.primary.heal();
    secs(61).await;
    assert!(key_with(&rig.primary, "two").is_some());
    assert_eq!(rig.backup().status().failures, 0);
}

#[tokio::test(start_paused = true)]
async fn a_crash_of_the_actor_loses_no_status() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.verify().await;
    rig.primary.fail(down(BlobVerb::Put));
    rig.accept("one").await;
    secs(300).await;
    let before = rig.backup().status();

    assert!(rig.node.addresses().board.crash("backup"));
    secs(2).await;
    let after = rig.backup().status();
    assert!(before.failures > 0 && after.failures >= before.failures, "{before:?} {after:?}");
    assert_eq!(after.last_error(), before.last_error());
    assert!(!before.verified.is_empty() && after.verified == before.verified);
}

#[tokio::test(start_paused = true)]
async fn every_start_takes_a_backup_and_the_age_counts_from_the_last_success() {
    let Rig { bench, primary, node } = Rig::start(BackupSettings::default()).await;
    primary.fail(down(BlobVerb::Put));
    bench.acked(&node, "acme", "one").await;
    secs(500).await;
    assert!(node.stop(seconds(60)).await);
    let rig = Rig::on(bench, &primary, None, BackupSettings::default()).await;
    assert!(rig.backup().status().age() >= seconds(500));

    let Rig { bench, node, .. } = rig;
    assert!(node.stop(seconds(60)).await);
    primary.heal();
    let rig = Rig::on(bench, &primary, None, BackupSettings::default()).await;
    assert!(key_with(&primary, "one").is_some() && rig.backup().status().age() < seconds(1));
}

#[tokio::test(start_paused = true)]
async fn an_idle_store_uploads_nothing_and_stays_fresh_until_a_row_or_its_backup_changes() {
    let settings = BackupSettings { max_age: Some(seconds(90)), ..BackupSettings::default() };
    let rig = Rig::start(settings).await;
    let admin = rig.node.handles().admin.clone();
    let first = latest(&rig.primary).id.to_string();
    rig.accept("one").await;
    secs(200).await;
    assert!(!rig.primary.keys().iter().any(|key| key.contains(&first)), "older data has expired");
    rig.primary.take_journal();
    for _ in 0..10 {
        secs(60).await;
        assert_eq!(json!(admin.ready().await)["backup"], "ok");
    }
    let requests = rig.primary.take_journal();
    assert!(!requests.iter().any(|line| line.starts_with("put")), "{requests:?}");

    rig.primary.lose(&key_with(&rig.primary, "one").unwrap());
    secs(60).await;
    assert_eq!(rig.verify().await, ["ok"]);
    rig.accept("two").await;
    secs(60).await;
    assert!(key_with(&rig.primary, "two").is_some());
}

#[tokio::test(start_paused = true)]
async fn an_administrative_change_is_backed_up_without_waiting_for_the_interval() {
    let rig = Rig::start(BackupSettings::default()).await;
    for (action, is_backed_up) in [("dlq.evict", false), ("source.update", true)] {
        let mut batch = Batch::default();
        batch.put(Cf::Default, b"m:test", b"changed row");
        rig.node.addresses().audit.commit(batch, [Entry::new(action, "it")]).await.unwrap();
        secs(2).await;
        assert_eq!(key_with(&rig.primary, "changed row").is_some(), is_backed_up);
    }
}

#[tokio::test(start_paused = true)]
async fn a_requested_backup_does_not_share_a_run_that_began_earlier() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.primary.slow(seconds(1));
    secs(65).await;
    assert!(rig.backup().status().is_running);
    rig.accept("late").await;
    assert_eq!(rig.run().await, "ok");
    assert!(key_with(&rig.primary, "late").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_stale_backup_is_reported_and_makes_the_node_unready_only_if_required() {
    for require_fresh in [false, true] {
        let settings = BackupSettings {
            max_age: Some(seconds(90)),
            require_fresh,
            ..BackupSettings::default()
        };
        let rig = Rig::start(settings).await;
        let admin = rig.node.handles().admin.clone();
        rig.primary.fail(down(BlobVerb::Put));
        secs(89).await;
        assert_eq!(json!(admin.ready().await)["backup"], "ok");
        secs(2).await;
        let (is_ready, body) = crate::common::readiness(&admin).await;
        assert_eq!((is_ready, &body["reasons"]), (!require_fresh, &json!({"backup": "stale"})));
        rig.primary.heal();
        rig.run().await;
        assert!(admin.ready().await.is_ready() && rig.backup().is_fresh() == Some(true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_clean_stop_cancels_the_current_run_and_takes_a_final_backup() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.primary.slow(seconds(1));
    secs(65).await;
    rig.accept("last").await;
    let limit = rig.node.stop_limit();
    assert!(rig.node.stop(limit).await);
    assert!(key_with(&rig.primary, "last").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_final_backup_that_times_out_leaves_the_previous_one_and_a_clean_stop() {
    // Far more than any fixed stop limit would allow.
    let (final_timeout, timeout) = (seconds(3_600), seconds(7_200));
    let rig =
        Rig::start(BackupSettings { final_timeout, timeout, ..BackupSettings::default() }).await;
    rig.run().await;
    let before = rig.primary.objects()[LATEST].clone();
    rig.accept("last").await;
    rig.primary.slow(seconds(1_000));
    let limit = rig.node.stop_limit();
    assert!(rig.node.stop(limit).await);
    assert_eq!(rig.primary.objects()[LATEST], before);
    assert!(rig.bench.events.lines().iter().any(|line| line.contains("Backup(Failed")));
    assert!(!rig.bench.disk.is_open());
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_a_hanging_store_only_while_it_accepts_hooks() {
    for hanging in 0..2 {
        let stores = [SimBlob::empty(), SimBlob::empty()];
        let rig =
            Rig::on(Bench::default(), &stores[0], Some(&stores[1]), BackupSettings::default())
                .await;
        rig.run().await;
        stores[hanging].slow(seconds(1_000));
        rig.node.wind_down().await;
        rig.accept("last").await;
        let backup = rig.node.addresses().backup.clone();
        assert!(rig.node.stop(seconds(5)).await);
        assert!(backup.status().last_error().is_some());
        assert!(key_with(&stores[1 - hanging], "last").is_some());
        assert!(!stores[1 - hanging].keys().iter().any(|key| key.contains("_probe")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_backs_up_a_large_store_while_it_accepts_hooks() {
    let rig = Rig::start(BackupSettings::default()).await;
    for body in ["a", "b", "c", "d", "e", "last"] {
        rig.accept(&body.repeat(1_000_000 / body.len())).await;
    }
    rig.node.wind_down().await;
    assert!(key_with(&rig.primary, "lastlast").is_some());
    rig.accept("later").await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_the_store_neither_waits_for_an_upload_nor_takes_a_final_backup() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.run().await;
    rig.primary.slow(seconds(100));
    secs(61).await;
    assert!(rig.node.addresses().board.crash("store"));
    secs(1).await;
    rig.accept("after the restart").await;
    rig.primary.slow(Duration::ZERO);
    assert_eq!(rig.run().await, "ok", "the restarted actor is the same writer");
}
