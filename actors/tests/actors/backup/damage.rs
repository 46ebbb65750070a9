//! Backups of a store that has a corrupt file.

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::HookKey;
use ankusa_actors::ports::Lane;
use ankusa_actors::store::salvage_loss;

use super::lineage::diverged;
use super::{Rig, key_with};
use crate::common::{Bench, secs};

fn corrupt(bench: &Bench) {
    bench.disk.corrupt_row(Some((Cf::Hooks, HookKey(Seq::FIRST).encode().to_vec())));
}

async fn backed_up() -> Rig {
    let rig = Rig::start(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
    for body in ["one", "two", "three"] {
        rig.accept(body).await;
    }
    assert_eq!(rig.run().await, "ok");
    rig
}

#[tokio::test(start_paused = true)]
async fn a_backup_lists_the_intact_copy_of_a_corrupt_file() {
    let rig = backed_up().await;
    let key = key_with(&rig.primary, "three");
    let rig = rig.restart(|bench| corrupt(bench)).await;
    secs(630).await;
    assert_eq!((key_with(&rig.primary, "three"), rig.verify().await), (key, vec!["ok".to_owned()]));
    assert!(rig.shows("store_corrupt").await && rig.backup().status().failures == 0);
}

#[tokio::test(start_paused = true)]
async fn a_backup_with_a_corrupt_file_fails_its_verification_and_expires_no_intact_one() {
    let rig = backed_up().await;
    let intact = rig.backup().status().last.unwrap().id;
    corrupt(&rig.bench);
    rig.accept("four").await;
    secs(630).await;
    assert!(key_with(&rig.primary, "four").is_some(), "later hooks are backed up");
    assert_eq!(rig.verify().await, ["checkpoint_incomplete"]);
    let kept = rig.kept().await;
    assert_eq!((kept.len(), kept[0].1.as_str()), (2, "extra, damaged"));
    let target = &rig.backup().targets()[0];
    assert!(target.download(Some(intact), None, &Default::default()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_file_that_was_hashed_earlier_is_checked_before_another_upload() {
    let rig = backed_up().await;
    corrupt(&rig.bench);
    rig.primary.lose(&key_with(&rig.primary, "three").unwrap());
    assert_eq!([rig.run().await, rig.run().await], ["checkpoint_failed", "ok"]);
    assert_eq!(rig.verify().await, ["checkpoint_incomplete"]);
}

#[tokio::test(start_paused = true)]
async fn the_backups_before_a_salvage_that_lost_hooks_stay_until_they_are_discarded() {
    let rig = backed_up().await;
    let (before, store) = (rig.backup().status().last.unwrap().id, &rig.node.addresses().store);
    let rows = salvage_loss(store.lease().unwrap().kv(), 1, 5..9, 10).unwrap();
    store.apply_synced(rows, Lane::Background).await.unwrap();
    secs(630).await;
    assert_eq!(diverged(&rig).await, [before]);
    assert!(rig.shows("backups_diverged").await && rig.shows("hooks_damaged").await);
    assert_eq!(rig.backup().discard(&[]).await.unwrap().len(), 1);
    assert!(!rig.primary.keys().iter().any(|key| key.contains(&before.to_string())));
}
