//! What a run does in the object stores: reuse, purge, ownership, the secondary and verification.

use std::collections::BTreeSet;
use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::model::backup::{Manifest, SigningKeys};
use ankusa_actors::ports::sim::{BlobFault, SimBlob};
use ankusa_actors::ports::{BlobError, BlobVerb};

use super::{LATEST, Rig, down, key_with, latest, shared_uploads};
use crate::common::{Bench, millis, secs};

async fn with_one_backup(settings: BackupSettings) -> Rig {
    let rig = Rig::start(settings).await;
    rig.accept("one").await;
    secs(2).await;
    assert_eq!(rig.run().await, "ok");
    rig
}

fn manifest_key(manifest: &Manifest) -> String {
    format!("backup/{}/manifest.json", manifest.id)
}

fn rewrite_latest(blob: &SimBlob, change: impl FnOnce(&mut Manifest)) {
    let mut manifest = latest(blob);
    change(&mut manifest);
    blob.plant(&manifest_key(&manifest), manifest.encode(&SigningKeys::default()));
}

#[tokio::test(start_paused = true)]
async fn a_shared_file_is_uploaded_once_even_across_failed_runs() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.accept("one").await;
    secs(2).await;
    rig.primary.fail(BlobFault::refuse(BlobVerb::Put, BlobError::Deadline).below("backup/0"));
    assert_eq!(rig.run().await, "upload_failed");
    assert!(shared_uploads(&rig.primary) > 0 && !rig.primary.objects().contains_key(LATEST));
    assert_eq!([rig.run().await, rig.run().await], ["ok", "ok"]);
    assert_eq!(shared_uploads(&rig.primary), 0);
}

#[tokio::test(start_paused = true)]
async fn other_content_under_the_same_name_and_size_is_neither_reused_nor_overwritten() {
    let rig = with_one_backup(BackupSettings::default()).await;
    let key = key_with(&rig.primary, "one").unwrap();
    let other = vec![b'x'; rig.primary.objects()[&key].len()];
    rig.primary.plant(&key, other.clone());
    rewrite_latest(&rig.primary, |manifest| {
        let file = manifest.files.iter_mut().find(|file| file.key == key).unwrap();
        file.sha256 = ankusa_actors::model::digest::sha256_hex(&other);
    });
    assert_eq!(rig.run().await, "ok");
    assert!(key_with(&rig.primary, "one").is_some_and(|new| new != key));
    assert_eq!(rig.primary.objects()[&key], other);
    assert_eq!(rig.verify().await, ["ok"]);
}

#[tokio::test(start_paused = true)]
async fn a_purge_leaves_exactly_the_kept_backups_and_foreign_objects() {
    let rig = with_one_backup(BackupSettings { keep: 2, ..BackupSettings::default() }).await;
    rig.primary.plant("backup/notes.txt", "not ours");
    rig.primary.plant("backup/01H47BDB4P04HMASW9NF6YY000/CURRENT", "of a failed run");
    let mut expected = BTreeSet::from([LATEST.to_owned(), "backup/notes.txt".to_owned()]);
    for body in ["two", "three"] {
        rig.bench.clock.step_ms(-3_600_000);
        rig.accept(body).await;
        rig.run().await;
        let manifest = latest(&rig.primary);
        expected.insert(manifest_key(&manifest));
        expected.extend(manifest.files.into_iter().map(|file| file.key));
    }
    assert_eq!(BTreeSet::from_iter(rig.primary.keys()), expected);
}

#[tokio::test(start_paused = true)]
async fn a_purge_deletes_nothing_after_a_failed_listing_or_an_unreadable_kept_manifest() {
    for fails_listing in [true, false] {
        let rig = with_one_backup(BackupSettings::default()).await;
        rig.run().await;
        let kept = manifest_key(&latest(&rig.primary));
        rig.accept("two").await;
        rig.run().await;
        if fails_listing {
            rig.primary.fail(BlobFault::listing_breaks_off().until_healed());
        } else {
            rig.primary.plant(&kept, "{");
        }
        let before = rig.primary.keys();
        rig.accept("three").await;
        assert_eq!((rig.run().await.as_str(), rig.events("PurgeFailed")), ("ok", 1));
        assert!(before.iter().all(|key| rig.primary.objects().contains_key(key)));
        assert_eq!(rig.verify().await, ["ok"]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_writes_nothing_unless_the_latest_backup_is_known_to_be_its_own() {
    let rig = with_one_backup(BackupSettings::default()).await;
    let (blob, key) = (&rig.primary, manifest_key(&latest(&rig.primary)));
    let refusal = async |rig: &Rig| {
        let (before, code) = (blob.objects(), rig.run().await);
        assert_eq!(blob.objects(), before, "{code}");
        code
    };
    assert_eq!(refusal(&rig.neighbour().await).await, "foreign_backup");
    rewrite_latest(blob, |manifest| manifest.writer = Some("anotherprocess".to_owned()));
    assert_eq!(refusal(&rig).await, "prefix_shared");
    blob.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::NotFound).below(LATEST));
    assert_eq!(refusal(&rig).await, "backup_unreachable", "the listing contradicts the 404");
    blob.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline).below(&key));
    assert_eq!(refusal(&rig).await, "backup_unreachable");
    blob.lose(&key);
    assert_eq!(refusal(&rig).await, "manifest_invalid");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_publishes_during_the_upload_is_not_overwritten() {
    let rig = Rig::start(BackupSettings::default()).await;
    let (neighbour, backup) = (rig.neighbour().await, rig.backup().clone());
    rig.primary.slow(Duration::from_secs(1));
    let slow = tokio::spawn(async move { backup.run_now().await });
    millis(4_500).await;
    rig.primary.slow(Duration::ZERO);
    let winner = neighbour.backup().run_now().await.unwrap().id;
    assert_eq!(super::code(&slow.await.unwrap()), "prefix_shared");
    assert_eq!(latest(&rig.primary).id, winner);
}

#[tokio::test(start_paused = true)]
async fn backups_of_another_store_survive_the_loss_of_latest() {
    let rig = with_one_backup(BackupSettings::default()).await;
    rig.primary.lose(LATEST);
    let (before, neighbour) = (rig.primary.objects(), rig.neighbour().await);
    neighbour.bench.clock.step_ms(3_600_000);
    for _ in 0..5 {
        assert_eq!(neighbour.run().await, "ok");
    }
    assert!(before.iter().all(|(key, object)| rig.primary.objects()[key] == object));
}

#[tokio::test(start_paused = true)]
async fn a_failing_secondary_fails_the_run_but_not_the_primary() {
    let (primary, secondary) = (SimBlob::empty(), SimBlob::empty());
    let rig =
        Rig::on(Bench::default(), &primary, Some(&secondary), BackupSettings::default()).await;
    rig.accept("one").await;
    secs(2).await;
    secondary.fail(down(BlobVerb::GetRange));
    assert_eq!(rig.run().await, "secondary");
    assert!(key_with(&primary, "one").is_some() && shared_uploads(&primary) > 0);
    secondary.heal();
    assert_eq!((rig.run().await.as_str(), shared_uploads(&primary)), ("ok", 0));
    assert_eq!(latest(&primary), latest(&secondary));
    assert_eq!(rig.verify().await, ["ok", "ok"]);
}

#[tokio::test(start_paused = true)]
async fn the_next_run_repairs_a_file_that_is_corrupt_or_has_expired() {
    let verify_interval = Some(Duration::from_secs(25));
    let rig = Rig::start(BackupSettings { verify_interval, ..BackupSettings::default() }).await;
    rig.accept("one").await;
    secs(61).await;
    assert_eq!(rig.events("Verified"), 0, "no backup is not a failure before the first run");
    let key = key_with(&rig.primary, "one").unwrap();
    let mut object = rig.primary.objects()[&key].to_vec();
    object[0] ^= 1;
    rig.primary.plant(&key, object);
    assert_eq!(rig.verify().await, ["checksum_mismatch"]);
    secs(65).await;
    assert_eq!((rig.events("ok: false"), rig.events("ok: true")), (3, 1));

    rig.primary.lose(&key);
    assert_eq!(rig.run().await, "ok");
    assert_eq!(rig.verify().await, ["ok"]);
    rig.primary.lose(LATEST);
    assert_eq!((rig.verify().await, rig.events("ok: false")), (vec!["no_backup".to_owned()], 4));
}

#[tokio::test(start_paused = true)]
async fn a_download_continues_with_the_newer_backup_when_its_own_is_purged() {
    let rig = with_one_backup(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
    let target = rig.backup().targets()[0].clone();
    rig.primary.slow(Duration::from_secs(1));
    let download =
        tokio::spawn(async move { target.download(None, None, &Default::default()).await });
    millis(3_500).await;
    rig.primary.slow(Duration::ZERO);
    rig.accept("two").await;
    let newer = rig.backup().run_now().await.unwrap().id;
    assert_eq!(download.await.unwrap().unwrap().unwrap().id, newer);
}
