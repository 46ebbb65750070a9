//! A store that continues from an earlier state, while another copy has archived later hooks.

use ankusa_actors::archive::NodeFilter;
use ankusa_actors::ports::sim::SimBlob;
use ankusa_actors::ports::{BlobError, BlobVerb, Clock};
use tokio::sync::watch;

use super::{Backup, Host, fault};
use crate::common::secs;

const DAY_MS: i64 = 86_400_000;

/// A host that has archived "1", and a snapshot of its volume.
async fn with_snapshot() -> (Host, Backup) {
    let a = Host::first().await;
    a.archive("1").await;
    secs(10).await;
    let snapshot = a.backup().await;
    (a, snapshot)
}

impl Host {
    /// Loses this host, and starts the snapshot under the name `name`.
    async fn rolled_back(self, snapshot: &Backup, name: &str) -> Self {
        self.bench.disk.cut_power();
        let mut next = self.next(name).delivering();
        next.bench.options.backup.clone_from(&self.bench.options.backup);
        next.download(snapshot).await;
        let next = next.started().await;
        secs(1).await;
        next
    }

    async fn take_over(&self) {
        assert!(self.node().addresses().backup.is_superseded());
        self.node().addresses().backup.take_over().await.unwrap();
    }

    async fn reconcile(&self) {
        let (compactor, report) = (&self.node().addresses().archive, watch::Sender::default());
        let archive = compactor.archive().unwrap();
        archive.reconcile(compactor, &NodeFilter::Own, &report).await.unwrap();
    }

    async fn eventually_delivered(&self) -> String {
        secs(70).await;
        self.delivered().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_take_over_finds_them_after_a_reconcile_and_without_a_known_backup() {
    for knows_backup in [true, false] {
        let (a, mut snapshot) = with_snapshot().await;
        for (_, rows) in &mut snapshot.rows {
            rows.retain(|(key, _)| knows_backup || key != b"m:backup_lineage");
        }
        a.archive("2 3").await;
        a.backup().await;
        let b = a.rolled_back(&snapshot, "a").await;
        b.reconcile().await;
        b.take_over().await;
        assert_eq!(b.eventually_delivered().await, "1 2 3");
    }
}

#[tokio::test(start_paused = true)]
async fn a_take_over_finds_them_under_used_seqs_and_a_slow_clock() {
    let (a, snapshot) = with_snapshot().await;
    a.bench.clock.step_ms(-3 * DAY_MS);
    a.archive("2").await;
    a.backup().await;
    a.bench.clock.step_ms(3 * DAY_MS);
    let b = a.rolled_back(&snapshot, "a").await;
    b.archive("own more").await;
    b.take_over().await;
    assert_eq!(b.eventually_delivered().await, "1 own more 2");
}

#[tokio::test(start_paused = true)]
async fn a_restore_continues_a_take_over_whose_search_had_not_begun() {
    let (a, snapshot) = with_snapshot().await;
    a.archive("2").await;
    let lost_ms = a.bench.clock.now_ms();
    a.backup().await;
    secs(600).await;
    let b = a.rolled_back(&snapshot, "a").await;
    b.archive("own more").await;
    b.take_over().await;
    let backup = b.backup().await;
    b.bench.disk.cut_power();
    let c = b.next("a").delivering().restored(&backup).await;
    assert!(c.eventually_delivered().await.ends_with('2'));
    assert!(c.report()["resend"]["from_ms"].as_u64() <= Some(lost_ms));
}

#[tokio::test(start_paused = true)]
async fn a_take_over_adopts_an_erase_before_it_searches() {
    let (a, snapshot) = with_snapshot().await;
    a.archive("2 3").await;
    a.backup().await;
    let mut b = a.next("a").delivering();
    b.bench.options.backup.clone_from(&a.bench.options.backup);
    b.download(&snapshot).await;
    let b = b.started().await;
    a.admin().erase_tenant("acme").await.unwrap();
    secs(3).await;
    b.take_over().await;
    assert_eq!(b.eventually_delivered().await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_comparison_that_failed_at_the_start_survives_a_restart_and_precedes_a_reconcile() {
    for restarts in [true, false] {
        let (a, snapshot) = with_snapshot().await;
        a.archive("2").await;
        a.blob.fail(fault(BlobVerb::List, BlobError::Transport));
        let mut b = a.rolled_back(&snapshot, "a").await;
        b.accept("own more").await;
        b.delivered().await;
        b.blob.heal();
        if restarts {
            b = b.started().await;
        } else {
            b.reconcile().await;
        }
        assert_eq!(b.eventually_delivered().await, "1 own more 2");
    }
}

#[tokio::test(start_paused = true)]
async fn a_renamed_snapshot_finds_the_first_segment_of_its_old_name() {
    let a = Host::first().await;
    secs(10).await;
    let snapshot = a.backup().await;
    a.archive("1").await;
    assert_eq!(a.rolled_back(&snapshot, "b").await.eventually_delivered().await, "1");
}

#[tokio::test(start_paused = true)]
async fn a_take_over_of_only_the_secondary_finds_them_after_an_unsuspecting_reconcile() {
    let (mut a, secondary) = (Host::new(&SimBlob::empty(), "a").delivering(), SimBlob::empty());
    a.bench.options.backup.as_mut().unwrap().secondary = Some(secondary.clone());
    let a = a.started().await;
    secs(10).await;
    let mut chosen = a.backup().await;
    let mut b = a.next("b");
    b.bench.options.backup.as_mut().unwrap().secondary = Some(secondary);
    chosen.from.is_chosen = true;
    let b = b.restored(&chosen).await;
    secs(1).await;
    b.archive("1").await;
    b.bench.disk.cut_power();
    a.reconcile().await;
    a.node().addresses().backup.take_over().await.unwrap();
    assert_eq!(a.eventually_delivered().await, "1");
}

#[tokio::test(start_paused = true)]
async fn an_active_search_waits_for_the_erase_markers() {
    let (a, backup) = with_snapshot().await;
    let mut b = a.next("b").delivering().restored(&backup).await;
    let markers = SimBlob::empty();
    b.bench.options.backup.as_mut().unwrap().primary = markers.clone();
    markers.fail(fault(BlobVerb::List, BlobError::Transport));
    let b = b.started().await;
    a.archive("2").await;
    assert_eq!(b.eventually_delivered().await, "1");
    markers.heal();
    assert_eq!(b.eventually_delivered().await, "1 2");
}
