//! Synced hooks reach their readers through memory, and the store still decides which of them exist.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::model::bulk::Purgeable;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Outcome;
use ankusa_actors::ports::sim::{Fault, SimBlob, SimEngine, SimOp, SimSink};
use ankusa_actors::queue::{CommitAnswer, NewHook};
use ankusa_actors::sources::Source;
use bytes::Bytes;
use tokio::sync::watch;

use crate::common::counting::{Counting, Rows};
use crate::common::{Bench, HTTP, UNAVAILABLE, millis, of_tenant, secs};

/// A node whose source has one sink. Its reads are counted from the end of its boot.
struct Rig {
    bench: Bench,
    node: Node,
    sink: Arc<SimSink>,
    rows: Rows,
}

fn delivering() -> Bench {
    let mut bench = Bench::default();
    bench.settings.roles.dispatch = true;
    bench
}

impl Rig {
    async fn start(mut bench: Bench) -> Self {
        let (sink, rows) = (Arc::new(SimSink::new(HTTP, "http")), Rows::default());
        let source = Source::new("src", vec![sink.clone()]);
        bench.sources = Arc::new([source].into_iter().collect());
        bench.engine = Some(Arc::new(Counting(SimEngine::on(&bench.disk), rows.clone())));
        let node = bench.start().await;
        secs(2).await;
        rows.clear();
        Self { bench, node, sink, rows }
    }

    /// A node that claims nothing for 20 seconds, because the hook `first` occupies its only slot.
    async fn busy() -> Self {
        let mut bench = delivering();
        bench.settings.dispatch.max_inflight = 1;
        let rig = Self::start(bench).await;
        rig.sink.slow(Duration::from_secs(20));
        rig.accept("blue", "first").await;
        millis(100).await;
        rig.sink.slow(Duration::ZERO);
        rig
    }

    async fn accept(&self, tenant: &str, body: &str) {
        self.bench.acked(&self.node, tenant, body).await;
    }

    async fn accept_together(&self, hooks: impl Iterator<Item = NewHook>) {
        let sent: Vec<_> = hooks.map(|hook| self.bench.sending(&self.node, hook)).collect();
        for answer in sent {
            assert!(matches!(answer.await.unwrap(), CommitAnswer::Committed(_)));
        }
    }

    fn admin(&self) -> Admin {
        self.node.handles().admin.clone()
    }

    /// The body of every attempt, once the node is idle.
    async fn attempted(&self) -> Vec<String> {
        secs(120).await;
        let attempts = self.sink.deliveries().into_iter();
        attempts.map(|it| String::from_utf8(it.envelope.body.to_vec()).unwrap()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn no_hook_or_row_is_read_while_the_sink_keeps_up() {
    let rig = Rig::start(delivering()).await;
    // Few hooks are claimed by their keys, and many by a scan.
    for count in [1, 5, 500, 1] {
        rig.accept_together((0..count).map(|_| rig.bench.hook("acme", "body"))).await;
        millis(100).await;
    }
    assert_eq!(rig.attempted().await.len(), 507);
    assert_eq!([Cf::Hooks, Cf::Deliveries].map(|cf| rig.rows.reads(cf).len()), [0, 0]);
    assert_eq!(rig.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn a_retry_reads_its_row_from_the_store() {
    let rig = Rig::start(delivering()).await;
    rig.sink.answer([Outcome::Retry("busy".to_owned())]);
    rig.accept("acme", "one").await;
    assert_eq!(rig.attempted().await, ["one", "one"]);
    assert_eq!(rig.sink.deliveries()[1].attempt, 2);
    assert_eq!([Cf::Hooks, Cf::Deliveries].map(|cf| rig.rows.read(cf)), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_purged_before_its_claim_is_not_delivered() {
    let rig = Rig::busy().await;
    rig.accept("acme", "purged").await;
    rig.accept("blue", "kept").await;
    rig.admin().purge(of_tenant("acme", [Purgeable::Pending]), None, false).await.unwrap();
    assert_eq!(rig.attempted().await, ["first", "kept"]);
    assert_eq!(rig.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_erased_before_its_claim_is_not_delivered() {
    let rig = Rig::busy().await;
    rig.accept("acme", "erased").await;
    rig.accept("blue", "kept").await;
    assert!(rig.admin().erase_tenant("acme").await.unwrap());
    assert_eq!(rig.attempted().await, ["first", "kept"]);
    assert_eq!(rig.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn a_fence_removes_only_the_hooks_that_it_rejects() {
    let rig = Rig::busy().await;
    rig.accept("acme", "before").await;
    rig.bench.disk.fail(Fault::refuse(SimOp::Sync, FailureClass::IoError));
    assert_eq!(rig.bench.send(&rig.node, rig.bench.hook("acme", "fenced")).await, UNAVAILABLE);
    secs(5).await;
    rig.accept("acme", "after").await;
    assert_eq!(rig.attempted().await, ["first", "before", "after"]);
    assert_eq!(rig.bench.stored(), []);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_hooks_of_a_backlog_beyond_the_budget_are_read_from_the_store() {
    let rig = Rig::busy().await;
    // About 550 of them fit.
    let bodies: Vec<_> = (0..600).map(|ix| format!("{ix:03}").repeat(20_000)).collect();
    for body in &bodies {
        rig.accept("acme", body).await;
    }
    let attempted = rig.attempted().await;
    assert!(attempted[1..] == bodies[..], "{} attempts", attempted.len());
    let read = rig.rows.read(Cf::Hooks);
    assert!((40..60).contains(&read), "{read} hooks were read");
}

/// A node that delivers nothing, and archives only when it is flushed.
async fn archiving() -> (Rig, Arc<SimBlob>) {
    let (mut bench, blob) = (Bench::default(), SimBlob::empty());
    let config = ArchiveConfig { interval_ms: 0, ..ArchiveConfig::default() };
    bench.settings.roles.storage = true;
    bench.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
    (Rig::start(bench).await, blob)
}

/// Archives the backlog, and returns the number of its hooks.
async fn flush(node: &Node) -> u64 {
    let report = watch::Sender::default();
    node.addresses().archive.flush(&report).await.unwrap();
    report.borrow().hooks
}

#[tokio::test(start_paused = true)]
async fn an_archived_hook_costs_two_reads_of_its_obligation_and_none_of_its_value() {
    let (rig, _blob) = archiving().await;
    let hook = |_| NewHook { sinks: Arc::from([]), ..rig.bench.hook("acme", "body") };
    rig.accept_together((0..200).map(hook)).await;
    rig.rows.clear();
    assert_eq!(flush(&rig.node).await, 200);
    // The oldest hook is read for the age that the status shows.
    assert_eq!([Cf::Index, Cf::Hooks, Cf::Deliveries].map(|cf| rig.rows.read(cf)), [400, 1, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_segment_from_memory_equals_one_from_the_store() {
    // The second hook is too large to pass through memory.
    let maker = Bench::default();
    let hooks = [10, 100_000, 0, 5_000].map(|size| maker.hook("acme", &"x".repeat(size)).envelope);
    let mut written: Vec<Vec<Bytes>> = Vec::new();
    for (restarts, hooks_read) in [(false, 1), (true, 4)] {
        let (Rig { bench, mut node, rows, .. }, blob) = archiving().await;
        for envelope in hooks.clone() {
            let hook = NewHook { envelope, ..bench.hook("acme", "") };
            assert!(matches!(bench.send(&node, hook).await, CommitAnswer::Committed(_)));
        }
        if restarts {
            assert!(node.stop(Duration::from_secs(60)).await);
            node = bench.start().await;
            secs(2).await;
        }
        rows.clear();
        assert_eq!((flush(&node).await, rows.read(Cf::Hooks)), (4, 1 + hooks_read));
        let mut objects = blob.objects();
        objects.retain(|key, _| key.ends_with(".seg") || key.ends_with(".idx"));
        written.push(objects.into_values().collect());
    }
    assert_eq!(written[0].len(), 2);
    assert!(written[0] == written[1], "the objects differ");
}

#[tokio::test(start_paused = true)]
async fn neither_an_erased_nor_a_fenced_hook_is_archived_from_memory() {
    let (rig, blob) = archiving().await;
    rig.accept("acme", "erased body").await;
    assert!(rig.admin().erase_tenant("acme").await.unwrap());
    secs(120).await;
    rig.accept("blue", "earlier body").await;
    rig.bench.disk.fail(Fault::refuse(SimOp::Sync, FailureClass::IoError));
    assert_eq!(rig.bench.send(&rig.node, rig.bench.hook("blue", "fenced body")).await, UNAVAILABLE);
    secs(5).await;
    rig.accept("blue", "later body").await;
    assert_eq!(flush(&rig.node).await, 2);
    let objects = blob.objects();
    let is_archived =
        |body: &str| objects.values().any(|it| String::from_utf8_lossy(it).contains(body));
    let bodies = ["erased body", "earlier body", "fenced body", "later body"];
    assert_eq!(bodies.map(is_archived), [false, true, false, true]);
}
