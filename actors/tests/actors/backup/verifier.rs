//! The schedule of verifications.

use std::time::Duration;

use ankusa_actors::backup::{BackupSettings, TargetName};
use ankusa_actors::ports::sim::BlobFault;
use ankusa_actors::ports::{BlobError, BlobVerb};

use super::{Rig, down, key_with};
use crate::common::secs;

#[tokio::test(start_paused = true)]
async fn verification_and_its_age_count_from_the_last_success_across_restarts() {
    let settings = BackupSettings {
        verify_interval: Some(Duration::from_secs(100)),
        ..BackupSettings::default()
    };
    let mut rig = Rig::start(settings.clone()).await;
    for _ in 0..8 {
        secs(30).await;
        let Rig { bench, primary, node } = rig;
        assert!(node.stop(Duration::from_secs(60)).await);
        rig = Rig::on(bench, &primary, None, settings.clone()).await;
    }
    assert_eq!((rig.events("ok: true"), rig.events("ok: false")), (3, 0));
    let (at, _) = rig.backup().status().verified[&TargetName::Primary];
    assert!(at.elapsed() > Duration::from_secs(30));
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_retried_and_neither_is_nor_hides_corruption() {
    let verify_interval = Some(Duration::from_secs(7_200));
    let rig = Rig::start(BackupSettings { verify_interval, ..BackupSettings::default() }).await;
    let items = async || (rig.shows("backup_unverified").await, rig.shows("backup_corrupt").await);
    rig.primary.fail(down(BlobVerb::GetRange).below("backup/sst/"));
    secs(1_000).await;
    assert_eq!((items().await, rig.events("ok: false")), ((true, false), 0));
    rig.primary.heal();
    secs(301).await;
    assert_eq!((items().await, rig.events("ok: true")), ((false, false), 1));

    rig.accept("one").await;
    rig.run().await;
    rig.primary.fail(down(BlobVerb::GetRange).below("backup/sst/").times(1));
    assert_eq!(
        (rig.verify().await.concat(), items().await),
        ("download_failed".to_owned(), (false, false))
    );
    rig.primary.damage(&key_with(&rig.primary, "one").unwrap(), 0);
    rig.verify().await;
    rig.primary.fail(down(BlobVerb::GetRange).below("backup/sst/"));
    secs(7_300).await;
    assert_eq!(items().await, (false, true));
}

#[tokio::test(start_paused = true)]
async fn the_first_backup_after_an_outage_ends_the_backoff() {
    let verify_interval = Some(Duration::from_secs(7_200));
    let rig = Rig::start(BackupSettings { verify_interval, ..BackupSettings::default() }).await;
    rig.primary.fail(down(BlobVerb::GetRange));
    secs(1_000).await;
    assert!(rig.shows("backup_unverified").await && rig.run().await != "ok");
    rig.primary.heal();
    rig.run().await;
    secs(1).await;
    assert!(!rig.shows("backup_unverified").await);
}

#[tokio::test(start_paused = true)]
async fn only_a_file_that_alone_stays_denied_fails_the_verification() {
    for (prefix, times, fails) in [("", 99, false), ("", 1, false), ("backup/sst/", 99, true)] {
        let rig = Rig::start(BackupSettings::default()).await;
        rig.run().await;
        let denied = BlobError::Forbidden("InvalidObjectState".to_owned());
        rig.primary.fail(BlobFault::refuse(BlobVerb::GetRange, denied).times(times).below(prefix));
        rig.verify().await;
        assert_eq!(rig.shows("backup_corrupt").await, fails);
    }
}
