//! A bucket policy that allows only the prefixes of release be13d78f.

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::ports::sim::{BlobFault, SimBlob};
use ankusa_actors::ports::{BlobError, BlobVerb};

use super::lineage::{boot, diverged, download, restore};
use super::{LATEST, Rig, key_with, latest};
use crate::common::{Bench, secs};

fn deny(blob: &SimBlob, verbs: &[BlobVerb]) {
    for (verb, prefix) in verbs.iter().flat_map(|verb| [(*verb, "lineage/"), (*verb, "erased/")]) {
        let denied = BlobFault::refuse(verb, BlobError::Forbidden("denied".to_owned()));
        blob.fail(denied.below(prefix).until_healed());
    }
}

#[tokio::test(start_paused = true)]
async fn backups_and_replacements_continue_with_a_warning() {
    let all = [BlobVerb::PutIfAbsent, BlobVerb::Put, BlobVerb::GetRange, BlobVerb::List];
    for verbs in [&all[..3], &all] {
        let blob = SimBlob::empty();
        deny(&blob, verbs);
        let old = Rig::on(Bench::default(), &blob, None, BackupSettings::default()).await;
        old.accept("one").await;
        secs(600).await;
        assert!(key_with(&blob, "one").is_some() && old.shows("backup_access_denied").await);
        assert_eq!((old.backup().status().failures, old.kept().await.len()), (0, 3));
        let idle = latest(&blob).id;
        secs(120).await;
        assert_eq!(latest(&blob).id, idle);
        assert_eq!(old.backup().targets()[0].missing_permissions(true).await.len(), 2);

        let new = boot(restore(download(&old, 1).await).await, &old).await;
        old.accept("stale").await;
        assert_eq!([new.run().await, old.run().await], ["ok", "prefix_shared"]);
        let old = old.restart(|_| ()).await;
        assert_eq!(old.run().await, "prefix_shared");
        let other = latest(&blob).id;
        old.backup().take_over().await.unwrap();
        assert!(diverged(&old).await.contains(&other));
        assert!(!old.backup().discard(&[]).await.unwrap().is_empty());

        blob.heal();
        secs(700).await;
        assert_eq!(old.run().await, "ok");
        assert!(!old.shows("backup_access_denied").await);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_record_nothing_is_purged_until_latest_is_written() {
    let rig = Rig::start(BackupSettings { keep: 1, ..BackupSettings::default() }).await;
    deny(&rig.primary, &[BlobVerb::PutIfAbsent]);
    rig.primary.fail(BlobFault::refuse(BlobVerb::Put, BlobError::Deadline).below(LATEST));
    assert_eq!([rig.run().await, rig.verify().await.remove(0)], ["upload_failed", "ok"]);
}
