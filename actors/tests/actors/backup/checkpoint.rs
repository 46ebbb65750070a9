//! A published backup never contains a hook that was rejected with 503.

use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::edge::Answer;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::sim::{Fault, SimBlob, SimOp};
use ankusa_actors::queue::CommitAnswer;

use super::{Rig, key_with};
use crate::common::{UNAVAILABLE, millis, secs};
use crate::quarantine;

const SYNC: Duration = Duration::from_millis(500);

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_rolled_back_is_in_no_backup_whenever_the_run_starts() {
    // A failed fsync leads to a reopen; a crash of the Writer leads to a fence without one.
    for crashes in [false, true] {
        for delay_ms in [0, 50, 99, 100, 101, 300, 499, 500, 501, 550, 1_000, 1_010] {
            let rig = Rig::start(BackupSettings::default()).await;
            rig.accept("kept").await;
            assert_eq!(rig.run().await, "ok");
            rig.bench.disk.slow(SimOp::Sync, if crashes { SYNC * 40 } else { SYNC });
            if !crashes {
                rig.bench.disk.fail(Fault::sync_landed(FailureClass::IoError));
            }
            let sent = rig.bench.sending(&rig.node, rig.bench.hook("acme", "rolled back"));
            let backup = rig.backup().clone();
            let run = tokio::spawn(async move {
                millis(delay_ms).await;
                backup.run_now().await
            });
            millis(100).await;
            rig.bench.disk.slow(SimOp::Sync, Duration::ZERO);
            if crashes {
                assert!(rig.node.addresses().board.crash("writer"));
            }
            assert_eq!(sent.await.unwrap(), UNAVAILABLE);
            drop(run.await.unwrap());
            assert_eq!(key_with(&rig.primary, "rolled back"), None, "{crashes} {delay_ms}");
            secs(1).await;
            assert_eq!(rig.run().await, "ok");
            assert!(key_with(&rig.primary, "kept").is_some());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_waits_for_the_fsync_of_the_hooks_in_its_checkpoint() {
    let rig = Rig::start(BackupSettings::default()).await;
    assert_eq!(rig.run().await, "ok");
    let backup = rig.backup().clone();
    rig.bench.disk.slow(SimOp::Sync, SYNC);
    // This hook is applied after the run has started, while it waits for the first.
    let first = rig.bench.sending(&rig.node, rig.bench.hook("acme", "first"));
    millis(100).await;
    let run = tokio::spawn(async move { backup.run_now().await });
    millis(100).await;
    let second = rig.bench.sending(&rig.node, rig.bench.hook("acme", "second hook"));
    rig.bench.disk.fail(Fault::sync_landed(FailureClass::IoError));
    assert!(matches!(first.await.unwrap(), CommitAnswer::Committed(_)));
    assert_eq!(second.await.unwrap(), UNAVAILABLE);
    assert!(run.await.unwrap().unwrap_err().to_string().contains("discarded"));
    assert_eq!(key_with(&rig.primary, "second hook"), None);
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_hook_that_is_rolled_back_is_in_no_backup() {
    for delay_ms in (0..1_200).step_by(20) {
        let rig =
            Rig::on(quarantine::bench(), &SimBlob::empty(), None, BackupSettings::default()).await;
        assert_eq!(rig.run().await, "ok");
        rig.bench.disk.slow(SimOp::Sync, SYNC);
        rig.bench.disk.fail(Fault::sync_landed(FailureClass::IoError));
        let sent = quarantine::sending(&rig.node, "pen", "rolled back");
        millis(delay_ms).await;
        rig.run().await;
        assert_eq!(sent.await.unwrap(), Answer::unavailable("store_unavailable"));
        assert_eq!(key_with(&rig.primary, "rolled back"), None, "{delay_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_nearly_full_disk_is_not_flushed_for_a_backup() {
    let rig = Rig::start(BackupSettings::default()).await;
    rig.bench.disk.resize(1 << 20, 100 << 30);
    secs(1).await;
    assert!(rig.backup().run_now().await.unwrap_err().to_string().contains("nearly full"));
}
