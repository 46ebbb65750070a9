//! The schedule of verifications.

use std::time::Duration;

use ankusa_actors::backup::{BackupSettings, TargetName};

use super::Rig;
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
