//! Which backups are kept.

use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::ports::sim::SimBlob;

use super::{Rig, latest};
use crate::common::{Bench, millis, secs};

const YEAR_MS: i64 = 365 * 86_400_000;

fn every(seconds: u64) -> BackupSettings {
    BackupSettings { interval: Duration::from_secs(seconds), ..BackupSettings::default() }
}

async fn kept_as(rig: &Rig, word: &str) -> Vec<String> {
    let kept = rig.kept().await.into_iter();
    kept.filter(|(_, words)| words.contains(word)).map(|(id, _)| id).collect()
}

#[tokio::test(start_paused = true)]
async fn changes_and_restarts_replace_no_scheduled_backup() {
    let mut rig = Rig::start(every(600)).await;
    rig.accept("one").await;
    secs(2 * 600 + 10).await;
    let scheduled = kept_as(&rig, "scheduled").await;
    for _ in 0..4 {
        let change = [Entry::new("source.update", "it")];
        rig.node.addresses().audit.commit(Batch::default(), change).await.unwrap();
        secs(5).await;
        rig.backup().secure().await.unwrap();
        rig = rig.restart(|_| ()).await;
    }
    assert_eq!((scheduled.len(), kept_as(&rig, "extra").await.len()), (3, 3));
    assert_eq!(kept_as(&rig, "scheduled").await, scheduled);
    secs(3 * 600 + 10).await;
    assert_eq!(rig.kept().await.len(), 3, "an idle store replaces them all");
    assert!(!kept_as(&rig, "scheduled").await.contains(&scheduled[0]));
}

#[tokio::test(start_paused = true)]
async fn a_held_backup_stays_for_its_time_and_then_leaves_an_idle_store() {
    let rig = Rig::start(BackupSettings::default()).await;
    let held = rig.backup().run_and_keep(Duration::from_secs(600)).await.unwrap().id.to_string();
    let rig = rig.restart(|_| ()).await;
    secs(500).await;
    assert_eq!((kept_as(&rig, "until").await, rig.kept().await.len()), (vec![held.clone()], 4));
    secs(200).await;
    assert!(!rig.primary.keys().iter().any(|key| key.contains(&held)));
}

#[tokio::test(start_paused = true)]
async fn hourly_and_daily_backups_survive_a_jump_of_the_clock_and_still_expire() {
    let mut bench = Bench::default();
    bench.options.backup_keep_days = Some(2);
    let rig = Rig::on(bench, &SimBlob::empty(), None, every(4)).await;
    secs(1).await;
    // Each step is an hour for the backups.
    let pass = async |hours| {
        for _ in 0..hours {
            rig.bench.clock.step_ms(3_596_000);
            secs(4).await;
        }
    };
    pass(3 * 24).await;
    let daily = kept_as(&rig, "daily").await;
    assert_eq!(daily.len(), 3);
    assert!((25..=28).contains(&kept_as(&rig, "hourly").await.len()));
    rig.bench.clock.step_ms(YEAR_MS);
    secs(4).await;
    assert_eq!(kept_as(&rig, "daily").await[1..3], daily[..2]);
    rig.bench.clock.step_ms(-YEAR_MS);
    pass(4 * 24).await;
    assert!(!rig.kept().await.iter().any(|(id, _)| daily.contains(id)));
}

#[tokio::test(start_paused = true)]
async fn a_backup_keeps_its_files_if_one_listing_omits_them_or_its_manifest() {
    for omitted in ["manifest.json", ".sst", ""] {
        let rig = Rig::start(BackupSettings::default()).await;
        rig.accept("one").await;
        rig.backup().run_and_keep(Duration::from_secs(600)).await.unwrap();
        let (bucket, older) = (&rig.primary, latest(&rig.primary));
        rig.accept("two").await;
        assert_eq!(rig.run().await, "ok");

        let mut keys: Vec<_> = older.files.iter().map(|file| file.key.clone()).collect();
        keys.retain(|key| latest(bucket).files.iter().all(|file| file.key != *key));
        keys.push(format!("backup/{}/manifest.json", older.id));
        let mut hidden = bucket.objects();
        hidden.retain(|key, _| keys.contains(key) && key.ends_with(omitted));
        assert!(!hidden.is_empty() && hidden.keys().all(|key| bucket.lose(key)));

        // The listing precedes the first upload.
        bucket.slow(Duration::from_millis(10));
        bucket.take_journal();
        let reappear = async {
            while !bucket.journal().iter().any(|call| call.starts_with("put")) {
                millis(1).await;
            }
            hidden.into_iter().for_each(|(key, object)| bucket.plant(&key, object));
        };
        assert_eq!([tokio::join!(rig.run(), reappear).0, rig.run().await], ["ok", "ok"]);

        assert!(keys.iter().all(|key| bucket.keys().contains(key)), "{omitted}");
    }
}
