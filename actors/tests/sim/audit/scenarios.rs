//! Limits, queries, and the rows of the node's own changes.

use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::dispatch::SinkSelection;
use ankusa_actors::model::audit::{AuditFilter, AuditRow, Entry};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass::IoError;
use ankusa_actors::model::keys::{AuditKey, META_AUDIT_USAGE};
use ankusa_actors::ports::sim::{Fault, SimBlob, SimOp};
use ankusa_actors::ports::{Clock, Lane};
use serde_json::{Value, json};

use super::{World, limit, trail};
use crate::common::{millis, secs};

const DAY_MS: i64 = 86_400_000;

impl World {
    fn rows(&self) -> Vec<AuditRow> {
        trail(&self.bench.disk.durable_rows(Cf::Audit))
    }

    fn seqs(&self) -> Vec<u64> {
        self.rows().iter().map(|row| row.seq).collect()
    }

    async fn commit(&self, action: &'static str, rows: usize) {
        let entries = vec![Entry::new(action, "resource"); rows];
        self.node().addresses().audit.commit(Batch::default(), entries).await.unwrap();
    }

    async fn write(&self, batch: Batch) {
        self.node().addresses().store.apply_synced(batch, Lane::Background).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_oldest_rows_are_pruned_for_the_caps_and_by_age() {
    let mut world = World::with(|bench| bench.options.audit.max_rows = 3).await;
    world.commit("old", 2_500).await;
    assert!(
        world.node().addresses().audit.admits().await,
        "rows that can be pruned refuse nothing"
    );
    secs(1).await;
    assert_eq!(world.seqs(), [2_498, 2_499, 2_500]);

    world.bench.options.audit.max_bytes = world.node().addresses().audit.status().bytes - 1;
    world.cut_power(0).await;
    secs(1).await;
    assert_eq!(world.seqs(), [2_499, 2_500]);

    world.bench.options.audit.max_bytes = 1 << 20;
    world.bench.clock.step_ms(364 * DAY_MS);
    world.cut_power(0).await;
    world.commit("new", 1).await;
    secs(61).await;
    assert_eq!(world.seqs(), [2_499, 2_500, 2_501]);
    world.bench.clock.jump_ms(DAY_MS);
    secs(3_600).await;
    assert_eq!(world.seqs(), [2_499, 2_500, 2_501], "the jump has not settled");
    world.bench.clock.settle();
    secs(3_600).await;
    assert_eq!(world.seqs(), [2_501]);

    world.bench.clock.step_ms(365 * DAY_MS);
    secs(3_600).await;
    world.cut_power(0).await;
    world.commit("last", 1).await;
    assert_eq!(world.seqs(), [2_502], "an empty trail does not reuse a seq");
}

#[tokio::test(start_paused = true)]
async fn a_missing_size_is_counted_without_the_sentinels() {
    let mut world = World::with(|_| {}).await;
    world.commit("any", 1_200).await;
    let (before, mut batch) = (world.node().addresses().audit.status(), Batch::default());
    batch.delete(Cf::Default, META_AUDIT_USAGE);
    for key in [vec![b'a'], [&b"a"[..], &[0xff; 16]].concat(), [&b"p"[..], &[0xff; 8]].concat()] {
        batch.put(Cf::Audit, &key, b"");
    }
    world.write(batch).await;
    world.cut_power(0).await;
    assert_eq!((world.node().addresses().audit.status(), before.rows), (before, 1_200));
}

#[tokio::test(start_paused = true)]
async fn a_query_pages_through_every_match_and_reports_an_unreadable_row() {
    let world = World::with(|_| {}).await;
    world.commit("rare", 2).await;
    world.bench.clock.step_ms(DAY_MS);
    world.commit("common", 10_001).await;
    let page = async |filter: &AuditFilter, below, limit| {
        let page = world.node().addresses().audit.query(filter, below, limit).await.unwrap();
        (page.rows.iter().map(|row| row.seq).collect::<Vec<_>>(), page.next)
    };
    let rare = AuditFilter { action: Some("rare".to_owned()), ..AuditFilter::default() };
    assert_eq!(page(&rare, None, 1).await, (vec![], Some(4)));
    assert_eq!(page(&rare, Some(4), 1).await, (vec![2], Some(2)));
    assert_eq!(page(&rare, Some(2), 1).await, (vec![1], None));
    let now_ms = world.bench.clock.now_ms();
    let recent =
        AuditFilter { since_ms: Some(now_ms), until_ms: Some(now_ms), ..AuditFilter::default() };
    assert_eq!(page(&recent, Some(5), 9).await, (vec![4, 3], None));

    let mut batch = Batch::default();
    batch.put(Cf::Audit, &AuditKey { audit_seq: 3, at_ms: now_ms }.encode(), b"AA\x02");
    world.write(batch).await;
    let error = world.node().addresses().audit.query(&rare, Some(5), 9).await.unwrap_err();
    assert!(error.detail.contains("unsupported_audit_row_version: 2; use cursor=3"), "{error}");
    assert_eq!(page(&rare, Some(3), 9).await, (vec![2, 1], None));
}

#[tokio::test(start_paused = true)]
async fn an_action_runs_while_the_store_is_down_and_gets_one_row_afterwards() {
    let world = World::with(|_| {}).await;
    let audit = world.admin("r").audit;
    world.bench.disk.fail_writes(IoError);
    assert_eq!(audit.run(Entry::new("down", "x"), async { Err::<(), _>(7) }).await, Err(7));
    assert!(world.admin("refused").set_rate_limit("acme", limit(1)).await.is_err());
    world.bench.disk.heal();
    secs(120).await;
    world.bench.disk.fail(Fault::sync_landed(IoError));
    audit.record(Entry::new("landed", "x")).await;
    secs(120).await;
    drop(audit.begin(Entry::new("dropped", "x")).await);
    audit.begin(Entry::new("discarded", "x")).await.discard().await;
    let rows: Vec<_> =
        world.rows().iter().map(|row| format!("{} {}", row.action, row.result)).collect();
    assert_eq!(rows, ["down failed", "landed ok", "dropped interrupted"]);
    assert_eq!(world.bench.rows(Cf::Audit), 3, "nothing is pending");
}

#[tokio::test(start_paused = true)]
async fn evictions_and_expiry_are_recorded_as_the_system() {
    let world = World::with(|bench| {
        bench.settings.roles.storage = true;
        bench.settings.quarantine.retention_days = Some(1);
        bench.options.dlq.max_rows = Some(1);
        let config = ArchiveConfig { roll_ms: 1_000, ..ArchiveConfig::default() };
        bench.options.archive = Some(ArchiveSetup { blob: SimBlob::empty(), config });
    })
    .await;
    world.quarantine(2).await;
    world.dead_letter(3).await;
    world.bench.clock.step_ms(2 * DAY_MS);
    secs(4_000).await;
    let rows = world.rows();
    assert!(rows.iter().all(|row| row.actor == "system"), "{rows:?}");
    let of = |action: &str, field: &str| -> Vec<Value> {
        let rows = rows.iter().filter(|row| row.action == action);
        rows.map(|row| json!([row.tenant, row.detail[field]])).collect()
    };
    assert_eq!(of("quarantine.retention", "deleted"), [json!([null, 2])]);
    assert_eq!(of("dlq.evict", "seqs"), [json!(["t0", [1, 1]]), json!(["t1", [2, 2]])]);
}

#[tokio::test(start_paused = true)]
async fn a_pause_is_refused_while_the_trail_cannot_be_written() {
    let world = World::with(|_| {}).await;
    secs(1).await;
    let sinks = SinkSelection { source_id: "src".to_owned(), sink_id: String::new() };
    // The pause reaches the mailbox behind the crash.
    world.bench.disk.slow(SimOp::Sync, Duration::from_secs(1));
    let audit = world.node().addresses().audit.clone();
    tokio::spawn(async move { audit.record(Entry::new("slow", "x")).await });
    millis(1).await;
    assert!(world.node().addresses().board.crash("audit"));
    assert!(world.admin("refused").set_paused(sinks.clone(), true).await.is_err());
    secs(5).await;
    let paused = json!(world.admin("repeated").set_paused(sinks, true).await.unwrap());
    assert_eq!(paused["paused"].as_array().unwrap().len(), 1);
    let last = world.rows().pop().unwrap();
    assert_eq!((last.seq, last.request_id.as_deref()), (2, Some("repeated")));
    assert_eq!(world.node().addresses().store.state().generation, 1, "no reopen was needed");
}
