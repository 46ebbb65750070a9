//! The hourly retention pass.

use ankusa_actors::archive::{ArchiveConfig, NodeFilter};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::keys::LegacyLocationKey;
use ankusa_actors::ports::{BlobVerb, Lane};

use super::{DAY_MS, Rig, TODAY, config, down};
use crate::common::secs;

const HOUR_S: u64 = 3_600;

#[tokio::test(start_paused = true)]
async fn catalogue_retention_deletes_rows_and_keeps_the_objects() {
    let rig = Rig::start(ArchiveConfig { catalogue_retention_days: 2, ..config() }).await;
    let [old] = rig.segment(["old"]).await;
    rig.bench.clock.step_ms(DAY_MS);
    rig.segment(["recent"]).await;
    secs(HOUR_S).await;
    assert_eq!(rig.catalogue_rows(), 2);
    rig.bench.clock.jump_ms(DAY_MS);
    secs(HOUR_S).await;
    assert_eq!(rig.catalogue_rows(), 2, "the jump has not settled");
    rig.bench.clock.settle();
    secs(HOUR_S).await;
    assert_eq!((rig.catalogue_rows(), rig.ranges().len()), (1, 2));
    assert_eq!(rig.body(old).await.unwrap(), "old");

    rig.bench.clock.step_ms(2 * DAY_MS);
    let rig = rig.power_cycle().await;
    secs(1).await;
    assert_eq!(rig.catalogue_rows(), 0, "a start does not postpone the pass");
}

#[tokio::test(start_paused = true)]
async fn imported_locations_expire_by_the_time_in_their_id() {
    let rig = Rig::start(ArchiveConfig { catalogue_retention_days: 2, ..config() }).await;
    let recent = rig.hook("recent").envelope.id;
    let old_ms = recent.at_ms() - 3 * DAY_MS.unsigned_abs();
    // More than one page.
    let old = (0..1_500).map(|n| HookId::v7(old_ms, n).to_string());
    let mut batch = Batch::default();
    for id in old.chain([recent.to_string(), "0-has-no-time".to_owned()]) {
        batch.put(Cf::Archive, &LegacyLocationKey(id.as_bytes()).encode(), b"location");
    }
    rig.node.addresses().store.apply_synced(batch, Lane::Commit).await.unwrap();
    secs(HOUR_S + 60).await;
    assert_eq!(rig.catalogue_rows(), 2);
    rig.bench.clock.step_ms(2 * DAY_MS);
    secs(HOUR_S).await;
    assert_eq!(rig.catalogue_rows(), 1);
}

#[tokio::test(start_paused = true)]
async fn archive_retention_deletes_this_nodes_objects_unless_a_delivery_is_left() {
    let rig = Rig::start(ArchiveConfig { retention_days: Some(2), ..config() }).await;
    let other = rig.beside("b").await;
    other.segment(["b"; 9]).await;
    other.segment(["b"]).await;
    let [expired] = rig.segment(["expired"]).await;
    rig.bench.clock.step_ms(DAY_MS);
    rig.segment(["expired too"]).await;
    rig.commit(rig.bench.hook("acme", "undelivered")).await;
    rig.flush().await.unwrap();
    assert_eq!(rig.reconcile(NodeFilter::All).await, [2, 3, 0, 0]);
    rig.bench.clock.step_ms(3 * DAY_MS);

    rig.blob.fail(down(BlobVerb::Delete).after(1));
    secs(HOUR_S).await;
    assert_eq!(rig.catalogue_rows(), 4, "a row stays until both of its objects are deleted");
    rig.blob.heal();
    rig.blob.fail(down(BlobVerb::List));
    secs(HOUR_S).await;
    let manifest = format!("{TODAY}_manifest.json");
    assert!(rig.blob.keys().contains(&manifest), "a failed listing is not an empty directory");
    rig.blob.heal();
    secs(HOUR_S).await;
    assert_eq!((rig.catalogue_rows(), rig.ranges()), (2, vec![(1, 9), (10, 10), (3, 3)]));
    let own: Vec<_> = rig.blob.keys().into_iter().filter(|key| key.contains("/a/")).collect();
    assert!(own.len() == 3 && own.iter().all(|key| key.contains("dt=2023-11-15")), "{own:?}");
    assert_eq!(rig.body(expired).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_undeletable_segment_is_skipped_and_tried_ever_less_often() {
    let rig = Rig::start(ArchiveConfig { retention_days: Some(1), ..config() }).await;
    rig.segment(["locked"]).await;
    rig.segment(["expired"]).await;
    rig.blob.fail(down(BlobVerb::Delete).below(&rig.names()[0].key()));
    rig.bench.clock.step_ms(2 * DAY_MS);
    rig.blob.take_journal();
    secs(5 * HOUR_S + 60).await;
    let locked =
        |line: &&String| line.starts_with("delete") && line.contains(&rig.names()[0].key());
    let attempts = rig.blob.journal().iter().filter(locked).count();
    assert!((2..5).contains(&attempts), "{attempts} attempts");
    assert_eq!((rig.ranges(), rig.catalogue_rows()), (vec![(1, 1)], 1));
    rig.blob.heal();
    rig.bench.clock.step_ms(DAY_MS);
    secs(HOUR_S).await;
    assert_eq!((rig.ranges(), rig.catalogue_rows()), (vec![], 0));
}
