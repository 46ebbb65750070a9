//! The move of a local archive into a bucket.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{
    ArchiveConfig, ArchiveSetup, Fetched, LocalSearch, NodeFilter, Prune, VerifyReport,
};
use ankusa_actors::backup::{BackupSettings, BackupSetup};
use ankusa_actors::model::archive::{Codecs, SegmentName};
use ankusa_actors::model::ids::HookId;
use ankusa_actors::ports::sim::{BlobFault, SimBlob};
use ankusa_actors::ports::{BlobError, BlobVerb};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{DAY_MS, Rig, config, down};
use crate::common::codec::REVERSED;
use crate::common::{attention, millis, secs};

const BODIES: [&str; 4] = ["a", "b", "c", "d"];

/// The settings of `init --store`: a key prefix, and another name than the host's.
pub(super) fn in_bucket() -> ArchiveConfig {
    ArchiveConfig { key_prefix: "new/".to_owned(), node: "new".to_owned(), ..config() }
}

fn forbidden(verb: BlobVerb) -> BlobFault {
    BlobFault::refuse(verb, BlobError::Forbidden("policy".to_owned())).until_healed()
}

/// A node with a local archive of one segment for each of [`BODIES`], on two days.
async fn with_local_archive() -> (Rig, Vec<HookId>) {
    let rig = Rig::start(config()).await;
    let mut ids = Vec::new();
    for body in BODIES {
        if body == "c" {
            rig.bench.clock.step_ms(DAY_MS);
        }
        ids.extend(rig.segment([body]).await);
    }
    (rig, ids)
}

impl Rig {
    /// Restarts the node with a bucket. Also returns the store of the local archive.
    pub(super) async fn with_bucket(
        self,
        bucket: &Arc<SimBlob>,
        config: ArchiveConfig,
    ) -> (Self, Arc<SimBlob>) {
        let Self { mut bench, blob: local, node } = self;
        node.stop(Duration::from_secs(60)).await;

        let options = &mut bench.options;
        options.local_archive =
            options.archive.replace(ArchiveSetup { blob: bucket.clone(), config });
        options.read_ahead = options.archive.clone();
        options.begins_archive_move = true;
        let node = bench.start().await;

        // The start has overwritten the earlier place.
        bench.options.begins_archive_move = false;
        (Self { bench, blob: Arc::clone(bucket), node }, local)
    }

    fn admin(&self) -> Admin {
        self.node.handles().admin.clone()
    }

    fn progress(&self) -> Value {
        json!(self.admin().status())["archive_move"].take()
    }

    /// The severity and the kind of each item about the archive.
    async fn items(&self) -> String {
        let items = attention(&self.admin()).await.into_iter();
        let items =
            items.filter(|item| ["archive", "rollback"].iter().any(|it| item.kind.starts_with(it)));
        items
            .map(|item| format!("{} {}", item.severity.name(), item.kind))
            .collect::<Vec<_>>()
            .join(", ")
    }

    async fn verified(&self) -> VerifyReport {
        let report = watch::Sender::default();
        self.archive().verify(None, &report).await.unwrap();
        report.borrow().clone()
    }

    async fn assert_readable(&self, ids: &[HookId]) {
        for (id, body) in ids.iter().zip(BODIES) {
            assert_eq!(self.body(*id).await.as_deref(), Some(body));
        }
        assert_eq!(self.verified().await.bad, []);
    }

    async fn assert_moved(&self, local: &SimBlob, ids: &[HookId]) {
        assert_eq!((self.progress(), local.keys()), (Value::Null, Vec::new()));
        self.assert_readable(ids).await;
        assert_eq!(self.items().await, "");
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_stay_readable_and_a_power_cut_at_any_point_loses_none() {
    let mut phases = Vec::new();
    for cut_after_ms in (0..400).step_by(7) {
        let (rig, ids) = with_local_archive().await;
        let bucket = SimBlob::empty();
        bucket.slow(Duration::from_millis(10));
        rig.blob.slow(Duration::from_millis(10));
        let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
        millis(cut_after_ms).await;
        phases.push(rig.progress()["phase"].take());

        let rig = rig.power_cycle().await;
        rig.assert_readable(&ids).await;
        assert_eq!(rig.items().await, "", "{cut_after_ms}");
        secs(5).await;
        rig.assert_moved(&local, &ids).await;
        assert!(bucket.keys().iter().all(|key| key.starts_with("new/")));
    }
    phases.dedup();
    assert_eq!(phases, ["copying".into(), "deleting".into(), Value::Null]);
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_an_unknown_codec_moves_unchanged() {
    let codecs = Codecs::default().writing(REVERSED).unwrap();
    let mut rig = Rig::start(config()).await;
    rig.bench.options.codecs = codecs.clone();
    let mut rig = rig.power_cycle().await;
    let ids = rig.segment([BODIES[0]]).await;

    rig.bench.options.codecs = Codecs::default();
    let (mut rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    secs(5).await;
    assert!(rig.fetch(ids[0]).await.unwrap_err().is_unknown_codec());

    rig.bench.options.codecs = codecs;
    rig.power_cycle().await.assert_moved(&local, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn the_local_files_stay_until_a_backup_has_the_move() {
    let (mut rig, ids) = with_local_archive().await;
    let backups = SimBlob::empty();
    backups.fail(down(BlobVerb::Put));
    backups.fail(down(BlobVerb::PutIfAbsent));
    let settings = BackupSettings::default();
    rig.bench.options.backup =
        Some(BackupSetup { primary: backups.clone(), secondary: None, settings });
    let files = rig.blob.keys();
    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    secs(600).await;
    assert_eq!((rig.progress()["phase"].take(), local.keys()), ("backing_up".into(), files));

    backups.heal();
    secs(60).await;
    rig.assert_moved(&local, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn a_missing_permission_pages_once_the_move_has_stalled() {
    let (mut rig, ids) = with_local_archive().await;
    rig.bench.is_monitored = true;
    let bucket = SimBlob::empty();
    bucket.fail(forbidden(BlobVerb::PutIfAbsent).after(5));
    // The old keys are outside the node's prefix.
    for verb in [BlobVerb::Get, BlobVerb::GetRange] {
        bucket.fail(forbidden(verb).below("archive/"));
    }
    let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
    secs(120).await;
    let progress = rig.progress();
    assert_eq!([&progress["segments_done"], &progress["segments"]], [2, 4]);
    assert!(progress["last_error"].as_str().unwrap().contains("forbidden"));
    assert_eq!(rig.items().await, "warning archive_failing");
    secs(300).await;
    assert_eq!(rig.items().await, "critical archive_failing");
    rig.assert_readable(&ids).await;

    bucket.heal();
    secs(20).await;
    rig.assert_moved(&local, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn a_copied_hook_is_read_from_its_local_file_while_the_bucket_is_down() {
    let (rig, ids) = with_local_archive().await;
    let bucket = SimBlob::empty();
    bucket.fail(down(BlobVerb::PutIfAbsent).after(5));
    let (rig, _) = rig.with_bucket(&bucket, in_bucket()).await;
    secs(5).await;
    assert_eq!(rig.progress()["segments_done"], 2);

    bucket.fail(down(BlobVerb::Get));
    bucket.fail(down(BlobVerb::GetRange));
    for (id, body) in ids.iter().zip(BODIES) {
        assert_eq!(rig.body(*id).await.as_deref(), Some(body));
    }
}

#[tokio::test(start_paused = true)]
async fn a_move_that_hangs_pages_with_its_progress() {
    let (mut rig, _) = with_local_archive().await;
    rig.bench.is_monitored = true;
    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    local.slow(Duration::from_secs(3_600));
    secs(400).await;
    let items = attention(&rig.admin()).await;
    let item = items.iter().find(|item| item.kind == "archive_failing").unwrap();
    assert!(item.detail.contains("is moving") && !item.detail.contains(".."), "{}", item.detail);
}

#[tokio::test(start_paused = true)]
async fn a_move_that_is_undone_and_repeated_leaves_no_local_file() {
    let (rig, ids) = with_local_archive().await;
    let bucket = SimBlob::empty();
    rig.blob.slow(Duration::from_secs(10));
    let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
    let [newest] = rig.segment(["only in the bucket"]).await;
    assert!(rig.progress().is_object());

    let Rig { mut bench, node, .. } = rig;
    node.stop(Duration::from_secs(60)).await;
    local.slow(Duration::ZERO);
    bench.options.archive = bench.options.local_archive.take();
    bench.options.read_ahead = bench.options.archive.clone();
    let rig = Rig { node: bench.start().await, bench, blob: local };
    secs(60).await;

    let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
    secs(60).await;
    assert_eq!((rig.progress(), local.keys()), (Value::Null, Vec::new()));
    rig.assert_readable(&ids).await;
    assert_eq!(rig.body(newest).await.unwrap(), "only in the bucket");
}

#[tokio::test(start_paused = true)]
async fn a_prefix_that_is_corrected_at_any_point_gets_every_segment() {
    let mut phases = Vec::new();
    for corrected_after_ms in (0..400).step_by(19) {
        let (rig, ids) = with_local_archive().await;
        let bucket = SimBlob::empty();
        rig.blob.slow(Duration::from_millis(30));
        let mistyped = ArchiveConfig { key_prefix: "nwe/".to_owned(), ..in_bucket() };
        let (mut rig, local) = rig.with_bucket(&bucket, mistyped).await;
        let [newest] = rig.segment(["only in the bucket"]).await;
        millis(corrected_after_ms).await;
        if rig.progress().is_null() {
            break;
        }
        phases.push(rig.progress()["phase"].take());

        let interrupted = rig.accept("in an interrupted upload").await;
        bucket.fail(down(BlobVerb::PutIfAbsent));
        rig.flush().await.unwrap_err();
        rig.bench.options.archive.as_mut().unwrap().config = in_bucket();
        let rig = rig.power_cycle().await;
        bucket.heal();
        secs(60).await;
        rig.flush().await.unwrap();

        for key in bucket.keys().iter().filter(|key| key.starts_with("nwe/")) {
            bucket.lose(key);
        }
        rig.assert_moved(&local, &ids).await;
        assert!(rig.body(newest).await.is_some() && rig.body(interrupted).await.is_some());
    }
    phases.dedup();
    assert_eq!(phases, ["copying", "deleting"]);
}

/// A bucket that gets only the backups gives the local archive a prefix.
#[tokio::test(start_paused = true)]
async fn local_files_under_two_prefixes_are_moved() {
    let (mut rig, ids) = with_local_archive().await;
    rig.accept("its fsync covers the catalogue").await;
    rig.bench.options.archive.as_mut().unwrap().config = in_bucket();
    let rig = rig.power_cycle().await;
    rig.segment(["under the second prefix"]).await;

    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    secs(60).await;
    rig.assert_moved(&local, &ids).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_move_raises_no_item() {
    let (mut rig, _) = with_local_archive().await;
    rig.bench.is_monitored = true;
    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    local.slow(Duration::from_secs(40));
    for _ in 0..8 {
        secs(60).await;
        assert_eq!(rig.items().await, "");
    }
    assert!(rig.progress().is_object());
}

#[tokio::test(start_paused = true)]
async fn copies_by_hand_are_adopted() {
    for (copied, is_reconciled, is_deleted) in
        [(4, false, false), (10, true, false), (10, false, true)]
    {
        let (rig, ids) = with_local_archive().await;
        let bucket = SimBlob::empty();
        bucket.fail(down(BlobVerb::PutIfAbsent));
        let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
        secs(1).await;

        for (key, object) in local.objects().into_iter().take(copied) {
            bucket.plant(&format!("new/{key}"), object);
        }
        if is_reconciled {
            assert_eq!(rig.reconcile(NodeFilter::Own).await, [4, 0, 0, 0]);
        }
        if is_deleted {
            assert!(local.keys().iter().all(|key| local.lose(key)));
        }
        bucket.heal();
        secs(20).await;
        rig.assert_moved(&local, &ids).await;
    }
}

#[tokio::test(start_paused = true)]
async fn with_the_same_name_and_prefix_the_move_shares_a_directory_with_new_segments() {
    let (rig, ids) = with_local_archive().await;
    rig.blob.slow(Duration::from_secs(1));
    let (rig, local) = rig.with_bucket(&SimBlob::empty(), config()).await;
    rig.segment(["during the move"]).await;
    assert!(rig.progress().is_object());
    secs(60).await;
    rig.segment(["after it"]).await;
    rig.assert_moved(&local, &ids).await;
    assert_eq!(rig.verified().await.hooks, 6);
}

#[tokio::test(start_paused = true)]
async fn the_files_of_another_store_are_neither_copied_nor_deleted() {
    let (rig, ids) = with_local_archive().await;
    let other = rig.beside("other").await;
    other.segment(["not catalogued"]).await;
    let names = rig.names();
    let foreign = names.iter().find(|name| name.key().contains("/other/")).unwrap().key();
    let replaced = names[0].key();
    rig.blob.plant(&replaced, rig.blob.objects()[&foreign].clone());

    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    secs(5).await;
    assert_eq!(rig.ranges(), [(2, 2), (3, 3), (4, 4)]);
    assert!(local.keys().contains(&foreign) && local.keys().contains(&replaced));
    assert_eq!(rig.items().await, "critical archive_missing");
    assert_eq!(rig.body(ids[3]).await.unwrap(), "d");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_file_is_copied_but_replaces_no_object() {
    let (rig, ids) = with_local_archive().await;
    let keys: Vec<_> = rig.names().iter().map(SegmentName::key).collect();
    let bucket = SimBlob::empty();
    bucket.plant(&format!("new/{}", keys[0]), rig.blob.objects()[&keys[0]].clone());
    for key in &keys[..2] {
        rig.tamper(key, |object| *object.last_mut().unwrap() ^= 1);
    }
    let conflict = format!("new/{}", keys[3]);
    bucket.plant(&conflict, "something else");

    let (rig, local) = rig.with_bucket(&bucket, in_bucket()).await;
    secs(60).await;
    assert!(rig.progress()["last_error"].as_str().unwrap().contains(&conflict));
    assert!(bucket.lose(&conflict));
    secs(20).await;

    let bad: Vec<_> = rig.verified().await.bad.into_iter().map(|object| object.key).collect();
    assert_eq!((bad, local.keys()), (vec![format!("new/{}", keys[1])], Vec::new()));
    assert_eq!(rig.body(ids[1]).await.unwrap(), "b", "its frame is intact");
}

#[tokio::test(start_paused = true)]
async fn retention_follows_the_move_and_an_erase_stays_in_force() {
    let (rig, ids) = with_local_archive().await;
    let bucket = SimBlob::empty();
    bucket.fail(down(BlobVerb::PutIfAbsent).after(2));
    rig.bench.clock.step_ms(DAY_MS / 2);
    let config = ArchiveConfig { retention_days: Some(1), ..in_bucket() };
    let (rig, local) = rig.with_bucket(&bucket, config).await;
    rig.admin().erase_tenant("acme").await.unwrap();
    secs(7_200).await;

    let archive = &rig.node.addresses().archive;
    let prune = Prune { before_ms: u64::MAX, is_dry_run: false, report: watch::Sender::default() };
    assert!(archive.prune(prune).await.unwrap_err().to_string().contains("is moving"));
    assert_eq!(rig.catalogue_rows(), 4);

    bucket.heal();
    secs(60).await;
    assert_eq!((rig.ranges(), local.keys()), (vec![(3, 3), (4, 4)], Vec::new()));
    assert_eq!(archive.fetch(ids[3], LocalSearch::Nearby).await.unwrap(), Fetched::Gone);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_upload_is_repeated_under_the_new_prefix() {
    let rig = Rig::start(config()).await;
    rig.blob.fail(down(BlobVerb::PutIfAbsent));
    let id = rig.accept("a").await;
    rig.flush().await.unwrap_err();
    let (rig, local) = rig.with_bucket(&SimBlob::empty(), in_bucket()).await;
    rig.flush().await.unwrap();
    assert!(rig.blob.keys().iter().all(|key| key.starts_with("new/")));
    rig.assert_moved(&local, &[id]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_changed_to_its_bucket_earlier_moves_nothing() {
    let (mut rig, _) = with_local_archive().await;
    rig.accept("its fsync covers the catalogue").await;
    let (bucket, files) = (SimBlob::empty(), rig.blob.keys());
    let options = &mut rig.bench.options;
    options.local_archive =
        options.archive.replace(ArchiveSetup { blob: bucket.clone(), config: in_bucket() });
    let rig = rig.power_cycle().await;
    secs(5).await;
    assert_eq!((bucket.keys(), rig.blob.keys()), (Vec::new(), files));
    assert_eq!(rig.items().await, "critical archive_missing");
}
