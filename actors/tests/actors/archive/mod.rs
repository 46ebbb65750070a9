//! The archive on a simulated disk and bucket.

mod compactor;
mod fetch;
mod growth;
mod jobs;
mod local_move;
mod payloads;
mod retention;
mod siblings;
mod trim;

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::{
    Archive, ArchiveConfig, ArchiveError, ArchiveSetup, Fetched, FlushReport, FoundHook,
    LocalSearch, NodeFilter, ReconcileReport,
};
use ankusa_actors::model::archive::{FormatError, SegmentName};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::{BlobFault, SimBlob, SimEntropy};
use ankusa_actors::ports::{BlobError, BlobVerb};
use ankusa_actors::queue::{CommitAnswer, NewHook};
use tokio::sync::watch;

use crate::common::{Bench, millis};

const DAY_MS: i64 = 86_400_000;

/// The directory of node `a` on the bench's first day.
const TODAY: &str = "archive/v1/dt=2023-11-14/a/";

/// A node with the roles edge and storage.
struct Rig {
    bench: Bench,
    blob: Arc<SimBlob>,
    node: Node,
}

/// Node `a`, with every limit at its default.
fn config() -> ArchiveConfig {
    ArchiveConfig { node: "a".to_owned(), ..ArchiveConfig::default() }
}

fn bench(blob: &Arc<SimBlob>, config: ArchiveConfig, seed: u64) -> Bench {
    let mut bench = Bench::default();
    bench.entropy = Arc::new(SimEntropy::seeded(seed));
    bench.settings.roles.storage = true;
    bench.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
    bench.options.read_ahead = bench.options.archive.clone();
    bench
}

fn down(verb: BlobVerb) -> BlobFault {
    BlobFault::refuse(verb, BlobError::Transport("down".to_owned())).until_healed()
}

impl Rig {
    async fn start(config: ArchiveConfig) -> Self {
        let blob = SimBlob::empty();
        let bench = bench(&blob, config, 1);
        Self { node: bench.start().await, bench, blob }
    }

    /// Another node on an empty volume and the same bucket.
    async fn beside(&self, name: &str) -> Self {
        let bench = bench(&self.blob, ArchiveConfig { node: name.to_owned(), ..config() }, 2);
        Self { node: bench.start().await, bench, blob: Arc::clone(&self.blob) }
    }

    /// Cuts the power and boots again.
    async fn power_cycle(self) -> Self {
        let Self { bench, blob, node } = self;
        bench.disk.cut_power();
        node.stop(Duration::from_secs(60)).await;
        Self { node: bench.start().await, bench, blob }
    }

    async fn commit(&self, hook: NewHook) -> HookId {
        let id = hook.envelope.id;
        assert!(matches!(self.bench.send(&self.node, hook).await, CommitAnswer::Committed(_)));
        // The next id is higher.
        millis(1).await;
        id
    }

    /// A hook without sinks: the archive is its only obligation.
    fn hook(&self, body: &str) -> NewHook {
        NewHook { sinks: Arc::from([]), ..self.bench.hook("acme", body) }
    }

    async fn accept(&self, body: &str) -> HookId {
        self.commit(self.hook(body)).await
    }

    /// Writes one segment with these bodies.
    async fn segment<const N: usize>(&self, bodies: [&str; N]) -> [HookId; N] {
        let mut ids = Vec::new();
        for body in bodies {
            ids.push(self.accept(body).await);
        }
        self.flush().await.unwrap();
        ids.try_into().unwrap()
    }

    async fn flush(&self) -> Result<FlushReport, ArchiveError> {
        let report = watch::Sender::default();
        self.node.addresses().archive.flush(&report).await.map(|()| report.borrow().clone())
    }

    fn archive(&self) -> &Archive {
        self.node.addresses().archive.archive().unwrap()
    }

    /// Catalogued, present, conflicts and skipped.
    async fn reconcile(&self, filter: NodeFilter) -> [u64; 4] {
        let report = watch::Sender::default();
        self.archive().reconcile(&self.node.addresses().archive, &filter, &report).await.unwrap();
        let ReconcileReport { catalogued, present, conflicts, skipped, .. } = *report.borrow();
        [catalogued, present, conflicts, skipped]
    }

    async fn fetch(&self, id: HookId) -> Result<Option<FoundHook>, ArchiveError> {
        match self.node.addresses().archive.fetch(id, LocalSearch::Nearby).await? {
            Fetched::Found(hook) => Ok(Some(*hook)),
            Fetched::NotFound { .. } | Fetched::Gone => Ok(None),
        }
    }

    async fn body(&self, id: HookId) -> Option<String> {
        let hook = self.fetch(id).await.unwrap()?;
        Some(String::from_utf8(hook.envelope.body.to_vec()).unwrap())
    }

    /// The key and the reason of the error that fetching `id` returns.
    async fn defect(&self, id: HookId) -> (String, FormatError) {
        let result = self.fetch(id).await;
        let Err(ArchiveError::Corrupt { key, reason }) = result else { panic!("{result:?}") };
        (key, reason)
    }

    /// The segments in the bucket, in key order.
    fn names(&self) -> Vec<SegmentName> {
        let keys = self.blob.keys().into_iter().filter(|key| key.ends_with(".seg"));
        keys.map(|key| SegmentName::parse(&key).unwrap()).collect()
    }

    fn ranges(&self) -> Vec<(u64, u64)> {
        self.names().iter().map(|name| (name.first.0, name.last.0)).collect()
    }

    fn catalogue_rows(&self) -> usize {
        self.bench.rows(Cf::Archive)
    }

    /// Replaces an object with a changed copy, as a store without digests would serve it.
    fn tamper(&self, key: &str, change: impl FnOnce(&mut Vec<u8>)) {
        let mut object = self.blob.objects()[key].to_vec();
        change(&mut object);
        self.blob.plant(key, object);
    }
}
