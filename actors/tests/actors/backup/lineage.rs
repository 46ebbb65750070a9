//! Which copy of a store may publish, and which backups it may delete.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::backup::{
    BackupSettings, RestoredFrom, TargetName, list_backups, restore_order,
};
use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::node::{Ports, StoreOrigin, prepare_store};
use ankusa_actors::ports::sim::{BlobFault, SimBlob, SimCpu, SimEngine, SimEntropy};
use ankusa_actors::ports::{BlobError, BlobVerb, Lane};
use serde_json::json;

use super::{LATEST, Rig, code, down, key_with, latest};
use crate::common::{Bench, millis, secs};

const LINEAGE: &[u8] = b"m:backup_lineage";

/// A snapshot of the volume, for a process with its own random numbers.
pub(super) async fn snapshot(rig: &Rig, seed: u64) -> Bench {
    let mut bench = Bench::default();
    bench.entropy = Arc::new(SimEntropy::seeded(seed));
    let mut batch = Batch::default();
    for cf in Cf::ALL {
        rig.bench.disk.rows(cf).iter().for_each(|(key, value)| batch.put(cf, key, value));
    }
    write(&bench, batch).await;
    bench
}

async fn write(bench: &Bench, batch: Batch) {
    let node = bench.start().await;
    node.addresses().store.apply_synced(batch, Lane::Background).await.unwrap();
    assert!(node.stop(Duration::from_secs(60)).await);
}

/// Takes a backup, and returns it with a volume that has its content.
pub(super) async fn download(rig: &Rig, seed: u64) -> (Bench, RestoredFrom) {
    let bench = snapshot(rig, seed).await;
    (bench, RestoredFrom::new(rig.backup().run_now().await.unwrap().id))
}

pub(super) async fn restore((bench, from): (Bench, RestoredFrom)) -> Bench {
    let ports = Ports {
        engine: Arc::new(SimEngine::on(&bench.disk)),
        clock: bench.clock.clone(),
        cpu: Arc::new(SimCpu::busy_percent(0)),
        entropy: bench.entropy.clone(),
        events: bench.events.clone(),
    };
    let mut options = bench.options.clone();
    options.restored_from = Some(from);
    let (node, origin) =
        ((ports, bench.settings.clone(), options), StoreOrigin::Restored { archive_node: None });
    prepare_store(node, &origin, &Default::default(), std::future::pending(), Default::default())
        .await
        .unwrap();
    bench
}

pub(super) async fn boot(bench: Bench, beside: &Rig) -> Rig {
    Rig::on(bench, &beside.primary, None, BackupSettings::default()).await
}

async fn readiness(rig: &Rig) -> (bool, String) {
    let admin = rig.node.handles().admin.clone();
    let (is_ready, body) = crate::common::readiness(&admin).await;
    (is_ready, body["reasons"]["backup"].as_str().unwrap_or("ok").to_owned())
}

pub(super) async fn diverged(rig: &Rig) -> Vec<BackupId> {
    let listed = list_backups(rig.backup().targets()).await;
    listed.backups.iter().filter(|backup| backup.diverged).map(|backup| backup.id).collect()
}

/// Publishes a copy of the latest backup as a release without records does.
fn publish_without_record(rig: &Rig) -> BackupId {
    let mut manifest = latest(&rig.primary);
    let (recorded, unrecorded) = (manifest.id, BackupId::after(Some(manifest.id), 0, 99));
    manifest.id = unrecorded;
    for file in &mut manifest.files {
        file.key = file.key.replace(&recorded.to_string(), &unrecorded.to_string());
    }
    let key = format!("backup/{unrecorded}/manifest.json");
    rig.primary.plant(&key, manifest.encode(&Default::default()));
    rig.primary.plant(LATEST, unrecorded.to_string());
    unrecorded
}

fn lose_records(blob: &SimBlob) {
    for key in blob.keys().iter().filter(|key| key.starts_with("lineage/")) {
        blob.lose(key);
    }
}

/// Leaves the target and the volume as a release without lineage does.
async fn forget_lineage(blob: &SimBlob, bench: &Bench) {
    lose_records(blob);
    let mut batch = Batch::default();
    batch.delete(Cf::Default, LINEAGE);
    write(bench, batch).await;
}

#[tokio::test(start_paused = true)]
async fn a_replaced_store_takes_no_backup_not_even_the_final_one() {
    let old = Rig::start(BackupSettings::default()).await;
    let bench = restore(download(&old, 1).await).await;
    // The takeover alone fences the old store.
    old.primary.fail(down(BlobVerb::Put));
    let new = boot(bench, &old).await;
    old.primary.heal();
    let before = old.primary.objects();
    old.accept("stale").await;
    assert_eq!(old.run().await, "prefix_shared");
    assert_eq!(readiness(&old).await, (false, "not_current".to_owned()));
    assert!(old.node.stop(Duration::from_secs(60)).await);
    assert_eq!(new.primary.objects(), before);
    assert_eq!((new.run().await, readiness(&new).await.0), ("ok".to_owned(), true));
}

#[tokio::test(start_paused = true)]
async fn a_rolled_back_volume_publishes_only_after_a_takeover_and_purges_no_newer_backup() {
    let original = Rig::start(BackupSettings::default()).await;
    let bench = snapshot(&original, 1).await;
    original.accept("newer").await;
    let newer = original.backup().run_now().await.unwrap().id;
    let copy = boot(bench, &original).await;
    assert_eq!(copy.run().await, "prefix_shared");
    assert_eq!(code(&copy.backup().discard(&[]).await), "prefix_shared");
    original.primary.fail(down(BlobVerb::GetRange));
    assert!(!readiness(&boot(snapshot(&copy, 2).await, &original).await).await.0);
    original.primary.heal();

    assert_eq!(code(&copy.backup().take_over().await), "ok");
    assert!(readiness(&copy).await.0);
    assert_eq!(original.run().await, "prefix_shared");
    for _ in 0..5 {
        assert_eq!(copy.run().await, "ok");
    }
    secs(10).await;
    let admin = copy.node.handles().admin.clone();
    assert!(json!(admin.status())["restore"]["resend"].is_object(), "the window is reported");
    // Without its records, the target looks like one of an earlier release.
    lose_records(&copy.primary);
    for _ in 0..4 {
        assert_eq!(copy.run().await, "ok");
    }
    assert_eq!(diverged(&copy).await, [newer]);
    let target = &copy.backup().targets()[0];
    assert_eq!(code(&target.download(Some(newer), None, &Default::default()).await), "ok");

    let own = latest(&copy.primary).id;
    assert!(copy.backup().discard(&[own]).await.unwrap().is_empty());
    assert_eq!(copy.backup().discard(&[]).await.unwrap().len(), 1);
    let has_newer = |object: &bytes::Bytes| String::from_utf8_lossy(object).contains("newer");
    assert!(!copy.primary.objects().values().any(has_newer));
}

#[tokio::test(start_paused = true)]
async fn a_store_restored_from_an_older_backup_takes_over_only_if_the_operator_chose_it() {
    for (is_chosen, expected) in [(false, "prefix_shared"), (true, "ok")] {
        let old = Rig::start(BackupSettings::default()).await;
        let (bench, mut from) = download(&old, 1).await;
        from.is_chosen = is_chosen;
        let newer = old.backup().run_now().await.unwrap().id;
        let new = boot(restore((bench, from)).await, &old).await;
        assert_eq!(new.run().await, expected);
        assert_eq!(diverged(&new).await, Vec::from_iter(is_chosen.then_some(newer)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_paused_at_any_step_of_a_run_cannot_displace_its_replacement() {
    let mut outcomes = std::collections::BTreeSet::new();
    for step in 0..24 {
        let old = Rig::start(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
        let bench = restore(download(&old, 1).await).await;
        old.accept("stale").await;
        let backup = old.backup().clone();
        old.primary.slow(Duration::from_secs(1));
        let paused = tokio::spawn(async move { backup.run_now().await });
        millis(step * 1_000 + 500).await;
        old.primary.slow(Duration::ZERO);
        // Enough backups for a cleanup to delete the record that the old store is about to create.
        let new = boot(bench, &old).await;
        new.accept("new").await;
        let mut is_current = true;
        for _ in 0..5 {
            is_current &= new.run().await == "ok";
        }
        let old_result = code(&paused.await.unwrap());
        assert_eq!(old_result == "ok", !is_current, "{step}");
        let winner = if is_current { &new } else { &old };
        let restored = winner.backup().targets()[0].download(None, None, &Default::default()).await;
        assert_eq!(restored.unwrap().unwrap().id, winner.backup().status().last.unwrap().id);
        assert_eq!(diverged(winner).await, [], "{step}: the loser leaves no manifest");
        outcomes.insert(is_current);
    }
    assert_eq!(outcomes.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_published_by_its_record_even_if_the_response_or_latest_is_lost() {
    let faults = [
        BlobFault::answer_lost(BlobVerb::PutIfAbsent, BlobError::Deadline),
        BlobFault::refuse(BlobVerb::Put, BlobError::Deadline).below(LATEST),
    ];
    for fault in faults {
        let rig = Rig::start(BackupSettings::default()).await;
        rig.primary.fail(fault);
        assert_eq!(rig.run().await, "upload_failed");
        assert!(rig.backup().targets()[0].latest().await.unwrap() > Some(latest(&rig.primary).id));
        let restarted = boot(snapshot(&rig, 1).await, &rig).await;
        assert_eq!(restarted.run().await, "ok");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_record_or_pointer_of_an_earlier_run_hides_no_backup() {
    for prefix in ["lineage/", LATEST] {
        let rig = Rig::start(BackupSettings::default()).await;
        let last =
            || rig.primary.objects().into_iter().rfind(|it| it.0.starts_with(prefix)).unwrap();
        let (_, late) = last();
        rig.accept("one").await;
        assert_eq!(rig.run().await, "ok");
        let newest = latest(&rig.primary).id;
        rig.primary.plant(&last().0, late);
        assert_eq!(rig.backup().targets()[0].latest().await.unwrap(), Some(newest));
        assert_eq!(rig.run().await, "ok");
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_from_a_stale_secondary_leaves_the_primary_alone_and_keeps_backing_up() {
    let (primary, secondary) = (SimBlob::empty(), SimBlob::empty());
    let on = async |bench| Rig::on(bench, &primary, Some(&secondary), Default::default()).await;
    let old = on(Bench::default()).await;
    let (bench, mut from) = download(&old, 1).await;
    from.target = TargetName::Secondary;
    secondary.fail(down(BlobVerb::Put));
    old.accept("only in the primary").await;
    assert_eq!(old.run().await, "secondary");
    secondary.heal();

    let (before, new) = (primary.objects(), on(restore((bench, from)).await).await);
    new.accept("only in the secondary").await;
    assert_eq!(new.run().await, "prefix_shared");
    assert_eq!(code(&new.backup().secure().await), "ok");
    assert_eq!(readiness(&new).await, (true, "not_current".to_owned()));
    assert!(primary.objects() == before && key_with(&secondary, "only in the secondary").is_some());
    let first = async || restore_order(new.backup().targets()).await[0].name;
    assert_eq!(first().await, TargetName::Secondary);

    primary.fail(down(BlobVerb::Put));
    assert_eq!(code(&new.backup().take_over().await), "upload_failed");
    assert_eq!(first().await, TargetName::Secondary, "a takeover is not a backup");
    primary.heal();
    assert_eq!(new.run().await, "ok");
    assert_eq!((first().await, diverged(&new).await.len()), (TargetName::Primary, 1));
}

#[tokio::test(start_paused = true)]
async fn without_records_only_a_store_that_could_have_written_the_latest_backup_continues() {
    let rig = Rig::start(BackupSettings::default()).await;
    let stale = snapshot(&rig, 1).await;
    rig.accept("one").await;
    rig.run().await;
    let (own, earlier) = (snapshot(&rig, 2).await, latest(&rig.primary).id);
    forget_lineage(&rig.primary, &stale).await;
    forget_lineage(&rig.primary, &own).await;

    let stale = boot(stale, &rig).await;
    assert_eq!(stale.run().await, "prefix_shared");
    stale.accept("two").await;
    let restarted = boot(snapshot(&stale, 3).await, &rig).await;
    assert_eq!(restarted.run().await, "prefix_shared", "its seqs have caught up");

    let own = boot(own, &rig).await;
    assert_eq!([own.run().await, own.run().await, own.run().await], ["ok"; 3]);
    assert!(!rig.primary.keys().iter().any(|key| key.contains(&earlier.to_string())));
}

#[tokio::test(start_paused = true)]
async fn another_store_needs_a_takeover_unless_the_backups_were_deleted() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.primary.lose(LATEST);
    let (first, neighbour) = (rig.backup().status().last.unwrap().id, rig.neighbour().await);
    assert_eq!(neighbour.run().await, "foreign_backup");
    assert!(readiness(&neighbour).await.0);
    assert_eq!(neighbour.backup().is_current_in(TargetName::Primary), Some(false));
    assert_eq!(code(&neighbour.backup().take_over().await), "ok");
    assert_eq!(diverged(&neighbour).await, [first]);

    for key in rig.primary.keys().iter().filter(|key| key.starts_with("backup/")) {
        rig.primary.lose(key);
    }
    assert_eq!(rig.backup().targets()[0].latest().await.unwrap(), None);
    secs(1).await;
    assert_eq!(rig.run().await, "ok");
}

#[tokio::test(start_paused = true)]
async fn a_store_continues_after_a_release_without_records_has_restored_and_backed_it_up() {
    let rig = Rig::start(BackupSettings::default()).await;
    let (bench, _) = download(&rig, 1).await;
    let unrecorded = publish_without_record(&rig);
    let upgraded = boot(bench, &rig).await;
    assert_eq!(upgraded.run().await, "ok");
    assert!(!diverged(&upgraded).await.contains(&unrecorded));
}

#[tokio::test(start_paused = true)]
async fn a_target_that_restricts_records_still_restores_and_does_not_fill_up() {
    let rig = Rig::start(BackupSettings::default()).await;
    let (blob, target) = (&rig.primary, &rig.backup().targets()[0]);
    let refuse = |verb, error| {
        blob.heal();
        blob.fail(BlobFault::refuse(verb, error).below("lineage/").until_healed());
    };
    let forbidden = || BlobError::Forbidden("denied".to_owned());
    let unconditional = BlobError::Misconfigured(BlobError::NO_CONDITIONAL_WRITES.to_owned());
    for (verb, error) in [(BlobVerb::PutIfAbsent, unconditional), (BlobVerb::GetRange, forbidden())]
    {
        refuse(verb, error);
        assert_eq!(rig.run().await, "ok");
    }
    refuse(BlobVerb::List, forbidden());
    assert_eq!(target.latest().await.unwrap(), Some(latest(blob).id));

    refuse(BlobVerb::PutIfAbsent, BlobError::Deadline);
    assert_eq!(rig.run().await, "upload_failed");
    let before = blob.keys();
    assert_eq!((rig.run().await, blob.keys()), ("upload_failed".to_owned(), before));
}

#[tokio::test(start_paused = true)]
async fn a_running_store_is_not_displaced_by_a_release_without_records() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.accept("one").await;
    rig.run().await;
    let unrecorded = publish_without_record(&rig);
    assert_eq!((rig.run().await, diverged(&rig).await), ("ok".to_owned(), vec![unrecorded]));
}
