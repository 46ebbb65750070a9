//! The requests that backups cost.

use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::ports::Clock;
use ankusa_actors::ports::sim::SimBlob;

use super::{Rig, latest};
use crate::common::{Bench, secs};

/// Starts a node in the first seconds of an hour.
async fn start(keep_days: Option<u32>) -> Rig {
    let mut bench = Bench::default();
    bench.options.backup_keep_days = keep_days;
    secs(3_601 - bench.clock.now_ms() / 1_000 % 3_600).await;
    Rig::on(bench, &SimBlob::empty(), None, BackupSettings::default()).await
}

fn has_flushed(blob: &SimBlob) -> bool {
    latest(blob).files.iter().all(|file| file.name != "000001.log")
}

async fn flushes_in_a_busy_minute(rig: &Rig) -> bool {
    rig.accept("hook").await;
    secs(60).await;
    has_flushed(&rig.primary)
}

#[tokio::test(start_paused = true)]
async fn a_run_sends_a_fixed_number_of_requests_besides_the_files_of_its_checkpoint() {
    let rig = start(Some(7)).await;
    let in_a_minute = async || {
        rig.primary.take_journal();
        secs(60).await;
        let (mut requests, files) = (rig.primary.take_journal(), latest(&rig.primary).files);
        requests.retain(|line| !files.iter().any(|file| line.contains(&file.key)));
        ["put", "list", "get"].map(|verb| requests.iter().filter(|it| it.starts_with(verb)).count())
    };
    secs(60).await;
    rig.accept("one").await;
    for _ in 0..BackupSettings::default().keep {
        assert_eq!(in_a_minute().await, [3, 4, 5]);
    }
    assert_eq!(in_a_minute().await, [0, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn every_tenth_backup_flushes_and_so_does_each_that_may_be_kept_long() {
    let rig = start(Some(7)).await;
    for minute in 1..=21 {
        assert_eq!(flushes_in_a_busy_minute(&rig).await, minute % 10 == 0, "{minute}");
    }
    for _ in 0..36 {
        flushes_in_a_busy_minute(&rig).await;
    }
    rig.accept("hook").await;
    rig.backup().secure().await.unwrap();
    secs(1).await;
    for is_hourly in [false, false, true, false] {
        assert_eq!(flushes_in_a_busy_minute(&rig).await, is_hourly);
    }
    rig.backup().secure().await.unwrap();
    assert!(has_flushed(&rig.primary), "the backup of an erase");
    rig.accept("last").await;
    assert!(rig.node.stop(Duration::from_secs(60)).await);
    assert!(has_flushed(&rig.primary), "the final backup");
    assert!(flushes_in_a_busy_minute(&start(None).await).await, "without keep_days");
}

#[tokio::test(start_paused = true)]
async fn a_quiet_node_keeps_no_wal_in_its_backups() {
    let rig = start(Some(7)).await;
    assert!(!flushes_in_a_busy_minute(&rig).await);
    secs(600).await;
    assert!(!rig.primary.keys().iter().any(|key| key.ends_with("000001.log")));
    assert!(flushes_in_a_busy_minute(&rig).await, "a lone hook");
}
