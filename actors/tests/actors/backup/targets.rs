//! What a run does in the object stores: reuse, purge, ownership, the secondary and verification.

use std::collections::BTreeSet;
use std::time::Duration;

use ankusa_actors::backup::{BackupSettings, TargetName, restore_order};
use ankusa_actors::model::backup::{Manifest, SigningKeys};
use ankusa_actors::model::digest::sha256_hex;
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
    assert!(shared_uploads(&rig.primary) > 0 && key_with(&rig.primary, "one").is_none());
    let hooks =
        rig.primary.objects().into_iter().find(|(_, it)| it.windows(3).any(|it| it == b"one"));
    let hooks = hooks.unwrap().0;
    assert_eq!([rig.run().await, rig.run().await], ["ok", "ok"]);
    assert!(
        !rig.primary.journal().iter().any(|line| line.starts_with("put") && line.contains(&hooks))
    );
}

#[tokio::test(start_paused = true)]
async fn a_file_under_its_plain_name_is_reused_only_if_it_has_the_same_content() {
    for is_same in [true, false] {
        let Rig { bench, primary, node } = with_one_backup(BackupSettings::default()).await;
        assert!(node.stop(Duration::from_secs(60)).await);
        let key = key_with(&primary, "one").unwrap();
        let mut content = primary.objects()[&key].to_vec();
        content[0] ^= u8::from(!is_same);
        let plain = format!("backup/sst/{}", key.split_once('-').unwrap().1);
        primary.plant(&plain, content.clone());
        rewrite_latest(&primary, |manifest| {
            let file = manifest.files.iter_mut().find(|file| file.key == key).unwrap();
            (file.key, file.sha256) = (plain.clone(), sha256_hex(&content));
        });
        let rig = Rig::on(bench, &primary, None, BackupSettings::default()).await;
        assert_eq!(key_with(&primary, "one").unwrap() == plain, is_same);
        assert_eq!(primary.objects()[&plain], content);
        assert_eq!(rig.verify().await, ["ok"]);
    }
}

#[tokio::test(start_paused = true)]
async fn one_failed_read_of_the_latest_manifest_does_not_repeat_the_uploads() {
    let Rig { bench, primary, node } = with_one_backup(BackupSettings::default()).await;
    assert!(node.stop(Duration::from_secs(60)).await);
    let (key, manifest) = (key_with(&primary, "one"), manifest_key(&latest(&primary)));
    primary.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline).below(&manifest));
    let rig = Rig::on(bench, &primary, None, BackupSettings::default()).await;
    assert_eq!((rig.run().await.as_str(), key_with(&primary, "one")), ("ok", key));
}

#[tokio::test(start_paused = true)]
async fn a_late_purge_of_another_node_cannot_delete_a_file_of_a_new_backup() {
    let Rig { bench, primary, node } = with_one_backup(BackupSettings::default()).await;
    assert!(node.stop(Duration::from_secs(60)).await);
    // The store has a file that the latest backup lacks, as after the restore of an older one.
    let garbage = key_with(&primary, "one").unwrap();
    rewrite_latest(&primary, |manifest| manifest.files.retain(|file| file.key != garbage));
    let rig = Rig::on(bench, &primary, None, BackupSettings::default()).await;
    primary.lose(&garbage);
    assert!(key_with(&primary, "one").is_some());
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
    expected.extend((2..=4).map(|number| format!("lineage/{number:020}.json")));
    assert_eq!(BTreeSet::from_iter(rig.primary.keys()), expected);
}

#[tokio::test(start_paused = true)]
async fn a_purge_deletes_no_shared_file_after_a_failed_listing_or_with_an_unreadable_manifest() {
    for fails_listing in [true, false] {
        let rig = with_one_backup(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
        if fails_listing {
            rig.primary.fail(BlobFault::listing_breaks_off().below("backup/").until_healed());
        } else {
            rig.primary.plant("backup/01H47BDB4P04HMASW9NF6YY000/manifest.json", "{");
        }
        let mut shared = rig.primary.keys().into_iter().filter(|key| key.contains("/sst/"));
        rig.accept("two").await;
        assert_eq!((rig.run().await.as_str(), rig.events("PurgeFailed")), ("ok", 1));
        assert!(shared.all(|key| rig.primary.objects().contains_key(&key)));
        assert_eq!(rig.verify().await, ["ok"]);
    }
}

#[tokio::test(start_paused = true)]
async fn objects_that_cannot_be_deleted_neither_end_a_purge_nor_make_later_ones_more_expensive() {
    let rig = with_one_backup(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
    let (locked, denied) = (latest(&rig.primary), || BlobError::Forbidden("locked".to_owned()));
    rig.primary.fail(BlobFault::refuse(BlobVerb::Delete, denied()).until_healed());
    let mut requests = Vec::new();
    for _ in 0..40 {
        rig.accept("more").await;
        rig.primary.take_journal();
        assert_eq!(rig.run().await, "ok");
        requests.push(rig.primary.journal().len());
    }
    assert!(requests[39] <= requests[10], "{requests:?}");

    rig.primary.heal();
    let fault = BlobFault::refuse(BlobVerb::Delete, denied()).below(&manifest_key(&locked));
    rig.primary.fail(fault.until_healed());
    rig.run().await;
    let target = &rig.backup().targets()[0];
    assert_eq!(target.list().await.unwrap().len(), 2);
    assert!(target.download(Some(locked.id), None, &Default::default()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_run_writes_nothing_unless_the_latest_backup_is_known_to_be_its_own() {
    let rig = with_one_backup(BackupSettings::default()).await;
    let blob = &rig.primary;
    let refusal = async |rig: &Rig| {
        let (before, code) = (blob.objects(), rig.run().await);
        assert_eq!(blob.objects(), before, "{code}");
        code
    };
    blob.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::NotFound).below(LATEST).times(2));
    assert_eq!(refusal(&rig).await, "backup_unreachable", "the listing contradicts the 404");
    blob.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline).below("lineage/"));
    assert_eq!(refusal(&rig).await, "backup_unreachable");
    blob.plant(LATEST, "71H47BDB4P04HMASW9NF6YY000");
    assert_eq!(refusal(&rig).await, "manifest_invalid");
    blob.plant("lineage/00000000000000000009.json", r#"{"version":2}"#);
    assert_eq!(refusal(&rig).await, "prefix_shared");
    assert_eq!(super::code(&rig.backup().take_over().await), "ok");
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
    // Only the file with the store's lineage has changed.
    assert_eq!((rig.run().await.as_str(), shared_uploads(&primary)), ("ok", 1));
    assert_eq!(latest(&primary).id, latest(&secondary).id);
    assert_eq!(rig.verify().await, ["ok", "ok"]);
}

#[tokio::test(start_paused = true)]
async fn the_secondary_keeps_its_schedule_while_the_primary_is_down() {
    for verb in [BlobVerb::GetRange, BlobVerb::Put] {
        let (primary, secondary) = (SimBlob::empty(), SimBlob::empty());
        let settings =
            BackupSettings { interval: Duration::from_secs(5), ..BackupSettings::default() };
        let rig = Rig::on(Bench::default(), &primary, Some(&secondary), settings).await;
        primary.fail(down(verb));
        rig.accept("one").await;
        secs(300).await;
        for body in ["two", "three", "four"] {
            rig.accept(body).await;
            secs(6).await;
            assert!(key_with(&secondary, body).is_some() && key_with(&primary, body).is_none());
        }
        assert!(rig.shows("backup_failing").await && rig.backup().secure().await.is_err());
        primary.heal();
        assert_eq!(restore_order(rig.backup().targets()).await[0].name, TargetName::Secondary);
        assert_eq!(rig.run().await, "ok");
        primary.slow(Duration::from_secs(100));
        rig.accept("last").await;
        assert!(rig.node.stop(Duration::from_secs(60)).await);
        assert!(
            key_with(&secondary, "last").is_some(),
            "the final backup does not wait for the primary"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_run_repairs_a_file_that_is_corrupt_or_has_expired() {
    let rig = with_one_backup(BackupSettings::default()).await;
    let key = key_with(&rig.primary, "one").unwrap();
    let mut object = rig.primary.objects()[&key].to_vec();
    object[0] ^= 1;
    rig.primary.plant(&key, object);
    assert_eq!(rig.verify().await, ["checksum_mismatch"]);
    secs(2).await;
    assert_eq!(rig.verify().await, ["ok"]);

    rig.primary.lose(&key);
    assert_eq!(rig.run().await, "ok");
    assert_eq!(rig.verify().await, ["ok"]);
    rig.primary.keys().iter().for_each(|key| assert!(rig.primary.lose(key)));
    assert_eq!((rig.verify().await, rig.events("ok: false")), (vec!["no_backup".to_owned()], 2));
}

#[tokio::test(start_paused = true)]
async fn a_download_continues_with_the_newer_backup_when_its_own_is_purged() {
    let rig = with_one_backup(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
    let target = rig.backup().targets()[0].clone();
    rig.primary.slow(Duration::from_secs(1));
    let download =
        tokio::spawn(async move { target.download(None, None, &Default::default()).await });
    millis(5_500).await;
    rig.primary.slow(Duration::ZERO);
    rig.accept("two").await;
    let newer = rig.backup().run_now().await.unwrap().id;
    assert_eq!(download.await.unwrap().unwrap().unwrap().id, newer);
}

#[tokio::test(start_paused = true)]
async fn backups_that_no_key_verifies_need_attention_even_after_they_expire() {
    let mut rig = Rig::start(BackupSettings::default()).await;
    let steps: [(&[&str], bool); 4] =
        [(&["old"], false), (&["new"], true), (&["new", "old"], false), (&["other"], true)];
    for (keys, is_shown) in steps {
        let signing_keys = SigningKeys::new(keys.iter().copied());
        let change = |bench: &mut Bench| {
            bench.options.backup.as_mut().unwrap().settings.signing_keys = signing_keys;
        };
        rig = rig.restart(change).await;
        assert_eq!(rig.shows("backup_key_missing").await, is_shown, "{keys:?}");
    }
    for _ in 0..BackupSettings::default().keep {
        assert_eq!(rig.run().await, "ok");
    }
    assert!(rig.shows("backup_key_missing").await);
}
