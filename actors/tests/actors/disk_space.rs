//! The node's own writes never use the space that the store needs to delete hooks. On virtual time.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::backup::{BackupSettings, BackupSetup};
use ankusa_actors::edge::Answer;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::node::Node;
use ankusa_actors::ports::SharedVolume;
use ankusa_actors::ports::sim::{SimBlob, SimEngine};
use ankusa_actors::queue::CommitAnswer;

use crate::common::{Bench, UNAVAILABLE, millis, secs};
use crate::quarantine;

const MIB: u64 = 1 << 20;

/// On this volume the reserve is 32 MiB, and hooks are rejected below 16 MiB and accepted again at 32.
const TOTAL_BYTES: u64 = 256 * MIB;

fn body() -> String {
    "x".repeat(1 << 20)
}

async fn start(bench: &Bench, free_mib: u64) -> Node {
    bench.disk.resize((free_mib + 32) * MIB, TOTAL_BYTES);
    let node = bench.start().await;
    millis(1).await;
    node
}

fn share(bench: &mut Bench, shared: SharedVolume) {
    bench.engine = Some(Arc::new(SimEngine::on(&bench.disk).sharing_volume(shared)));
}

async fn resize(bench: &Bench, free_mib: u64) {
    bench.disk.resize(free_mib * MIB, TOTAL_BYTES);
    secs(1).await;
}

/// Checks that no write has failed, that hooks are rejected, and that a flush of the WAL would fit.
fn assert_stopped_in_time(bench: &Bench, node: &Node) {
    let (state, room) = (node.addresses().store.state(), bench.disk.room());
    assert_eq!((state.generation, state.failing, state.accepting), (1, None, false));
    assert!(room.free_bytes > room.recovery_bytes(), "{room:?}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_between_two_disk_polls_is_accepted_only_as_far_as_it_can_be_flushed() {
    let bench = Bench::default();
    let node = start(&bench, 40).await;
    let burst: Vec<_> =
        (0..60).map(|_| bench.sending(&node, bench.hook("acme", &body()))).collect();
    let mut accepted = 0;
    for sent in burst {
        let answer = sent.await.unwrap();
        assert!(answer == UNAVAILABLE || matches!(answer, CommitAnswer::Committed(_)));
        accepted += usize::from(answer != UNAVAILABLE);
    }
    assert!((15..=17).contains(&accepted), "{accepted}");
    assert_eq!(bench.durable().len(), accepted);
    secs(1).await;
    assert_stopped_in_time(&bench, &node);
    resize(&bench, 100).await;
    bench.acked(&node, "acme", "after").await;
}

#[tokio::test(start_paused = true)]
async fn a_large_hook_that_does_not_fit_does_not_make_readiness_flap() {
    let bench = Bench::default();
    let node = start(&bench, 34).await;
    let large = || bench.hook("acme", &body().repeat(15));
    for _ in 0..3 {
        assert_eq!(bench.send(&node, large()).await, UNAVAILABLE);
        secs(1).await;
        assert_stopped_in_time(&bench, &node);
    }
    resize(&bench, 40).await;
    assert!(matches!(bench.send(&node, large()).await, CommitAnswer::Committed(_)));
}

#[tokio::test(start_paused = true)]
async fn forged_hooks_leave_disk_space_for_verified_ones() {
    let bench = quarantine::bench();
    let node = start(&bench, 100).await;
    let mut rejected = 0;
    for source in ["pen", "other"].repeat(3) {
        let burst: Vec<_> = (0..30).map(|_| quarantine::sending(&node, source, &body())).collect();
        for sent in burst {
            rejected += usize::from(sent.await.unwrap() == Answer::quarantine_full());
        }
        secs(1).await;
    }

    assert!(rejected < 180);
    assert_eq!(bench.rows(Cf::Quarantine), 2 * (180 - rejected));
    bench.acked(&node, "acme", &body()).await;
}

fn with_local_archive(config: ArchiveConfig) -> (Bench, Arc<SimBlob>) {
    let (mut bench, blob) = (Bench::default(), SimBlob::empty());
    bench.settings.roles.storage = true;
    let config = ArchiveConfig { node: "a".to_owned(), ..config };
    bench.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
    share(&mut bench, SharedVolume { archive: true, ..SharedVolume::default() });
    (bench, blob)
}

#[tokio::test(start_paused = true)]
async fn the_floor_covers_unarchived_hooks_and_a_segment_waits_for_space() {
    let (bench, blob) = with_local_archive(ArchiveConfig::default());
    let node = start(&bench, 200).await;
    let floor_mib = || node.addresses().store.state().limits.min_free_bytes / MIB;
    for _ in 0..10 {
        bench.acked(&node, "acme", &body()).await;
    }
    secs(1).await;
    assert_eq!(floor_mib(), 17 + 10);

    // A flush needs 15 MiB, which leaves too little for the segment.
    resize(&bench, 20).await;
    secs(2).await;
    assert_eq!(blob.keys(), [""; 0]);
    // Hooks are still rejected, so the partial segment does not wait for `roll_ms`.
    resize(&bench, 30).await;
    secs(15).await;
    assert!(!blob.keys().is_empty());
    assert_eq!(floor_mib(), 17);
}

fn with_backups(shared: SharedVolume) -> (Bench, Arc<SimBlob>) {
    let (mut bench, blob) = (Bench::default(), SimBlob::empty());
    let settings = BackupSettings::default();
    bench.options.backup = Some(BackupSetup { primary: blob.clone(), secondary: None, settings });
    share(&mut bench, shared);
    (bench, blob)
}

#[tokio::test(start_paused = true)]
async fn a_local_backup_is_written_only_if_hooks_keep_their_space_or_it_is_small() {
    let (bench, blob) = with_backups(SharedVolume { primary_backup: true, ..Default::default() });
    let node = start(&bench, 200).await;
    let backup = &node.addresses().backup;
    bench.acked(&node, "acme", &body().repeat(4)).await;
    resize(&bench, 34).await;
    let before = blob.keys();
    assert_eq!(backup.run_now().await.unwrap_err().code(), "no_space");
    assert_eq!(blob.keys(), before);
    resize(&bench, 40).await;
    backup.run_now().await.unwrap();

    // Older backups may be what fills the disk, and only a new one purges them.
    resize(&bench, 12).await;
    assert!(!node.addresses().store.state().accepting);
    backup.run_now().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_slow_upload_releases_its_checkpoint_when_the_disk_is_full() {
    let (bench, blob) = with_backups(SharedVolume::default());
    let node = start(&bench, 200).await;
    let backup = node.addresses().backup.clone();
    backup.run_now().await.unwrap();
    blob.slow(Duration::from_secs(10));
    let (before, run) = (blob.keys(), tokio::spawn(async move { backup.run_now().await }));
    while blob.keys() == before {
        secs(1).await;
    }
    resize(&bench, 2).await;
    let error = run.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("the checkpoint was released"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_failed_compaction_reopens_the_store_only_while_the_disk_is_full() {
    let bench = Bench::default();
    let node = start(&bench, 200).await;
    let generation = || node.addresses().store.state().generation;
    bench.disk.fail_compaction();
    secs(60).await;
    assert_eq!(generation(), 1);
    resize(&bench, 10).await;
    secs(60).await;
    assert_eq!(generation(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_reserve_is_used_for_a_recovery_that_was_estimated_not_to_fit() {
    for is_boot in [true, false] {
        let bench = Bench::default();
        let mut node = start(&bench, 200).await;
        bench.acked(&node, "acme", &body().repeat(33)).await;
        // The recovery needs 33 MiB and is estimated at 41; with the reserve, 34 are available.
        resize(&bench, 2).await;
        if is_boot {
            assert!(node.stop(Duration::from_secs(60)).await);
            node = bench.start().await;
        } else {
            node.addresses().store.reopen().await.unwrap_err();
            secs(61).await;
            node.addresses().store.reopen().await.unwrap();
        }
        assert!(node.addresses().store.state().open);
        assert_eq!(bench.disk.room().reserve_bytes, 0);
    }
}
