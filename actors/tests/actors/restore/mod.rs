//! Replacements of a host, on simulated disks and one archive.

mod archived;
mod forks;
mod local_move;
mod unrouted;

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::backup::{BackupSettings, BackupSetup, RestoredFrom};
use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::node::{
    Node, NodeOptions, NodeSettings, Ports, PrepareOptions, StoreOrigin, prepare_store,
};
use ankusa_actors::ports::sim::{BlobFault, SimBlob, SimCpu, SimEngine, SimSink};
use ankusa_actors::ports::{BlobError, BlobVerb, Clock, Engine, Lane, Pair};
use ankusa_actors::queue::{CommitAnswer, NewHook};
use ankusa_actors::sources::{LaneRules, Source, SourceSetup};
use serde_json::{Value, from_value, json};
use tokio::sync::watch;

use crate::common::{Bench, HTTP, millis, open_source, secs};

/// The source of every hook. Its id is that of an API-managed source.
const SOURCE: &str = "acme.src";

struct Backup {
    rows: Vec<(Cf, Vec<Pair>)>,
    from: RestoredFrom,
    node: String,
}

/// A host with the roles edge and storage, which archives only when it is flushed. Its source deduplicates by the body, and
/// has two ordered sinks.
struct Host {
    bench: Bench,
    blob: Arc<SimBlob>,
    sinks: [Arc<SimSink>; 2],
    node: Option<Node>,
}

fn fault(verb: BlobVerb, error: fn(String) -> BlobError) -> BlobFault {
    BlobFault::refuse(verb, error("injected".to_owned())).until_healed()
}

fn source(sinks: &[Arc<SimSink>; 2]) -> Source {
    let dedupe: DedupeSpec = from_value(json!({"header": "x-id"})).unwrap();
    Source {
        sinks: sinks.iter().map(|sink| sink.clone() as _).collect(),
        lanes: LaneRules::new([Some(OrderBy::Source), Some(OrderBy::Source)]),
        dedupe: Some(dedupe.build().unwrap()),
        ..open_source(SOURCE, "acme", &[HTTP, HTTP])
    }
}

impl Host {
    fn new(blob: &Arc<SimBlob>, name: &str) -> Self {
        let (mut bench, sinks) =
            (Bench::default(), [(); 2].map(|()| Arc::new(SimSink::new(HTTP, "sim"))));
        let config =
            ArchiveConfig { node: name.to_owned(), interval_ms: 0, ..ArchiveConfig::default() };
        let (primary, settings) = (SimBlob::empty(), BackupSettings::default());
        bench.options.archive = Some(ArchiveSetup { blob: blob.clone(), config });
        bench.options.backup = Some(BackupSetup { primary, secondary: None, settings });
        bench.settings.roles.storage = true;
        bench.sources = Arc::new([source(&sinks)].into_iter().collect());
        Self { bench, blob: Arc::clone(blob), sinks, node: None }
    }

    /// The first host. It delivers nothing.
    async fn first() -> Self {
        Self::new(&SimBlob::empty(), "a").started().await
    }

    /// A host with an empty volume, and the same archive, clock and entropy.
    fn next(&self, name: &str) -> Self {
        let mut next = Self::new(&self.blob, name);
        next.bench.clock = Arc::clone(&self.bench.clock);
        next.bench.entropy = Arc::clone(&self.bench.entropy);
        next
    }

    fn delivering(mut self) -> Self {
        self.bench.settings.roles.dispatch = true;
        self
    }

    async fn backup(&self) -> Backup {
        self.node().addresses().backup.run_now().await.unwrap();
        let rows = Cf::ALL.into_iter().map(|cf| (cf, self.bench.disk.rows(cf))).collect();
        let from = RestoredFrom::new(BackupId::after(None, self.bench.clock.now_ms(), 1));
        Backup { rows, from, node: self.bench.options.archive.clone().unwrap().config.node }
    }

    async fn download(&self, backup: &Backup) {
        let (engine, mut batch) = (SimEngine::on(&self.bench.disk), Batch::default());
        for (cf, rows) in &backup.rows {
            rows.iter().for_each(|(key, value)| batch.put(*cf, key, value));
        }
        let kv = engine.open().await.unwrap();
        kv.apply(batch, Lane::Background).await.unwrap();
        kv.sync().await.unwrap();
        engine.close(kv).await;
    }

    fn inputs(&self) -> (Ports, NodeSettings, NodeOptions) {
        let bench = &self.bench;
        let ports = Ports {
            engine: Arc::new(SimEngine::on(&bench.disk)),
            clock: bench.clock.clone(),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            entropy: bench.entropy.clone(),
            events: bench.events.clone(),
        };
        (ports, bench.settings.clone(), bench.options.clone())
    }

    /// Returns false if `stop` or a failure ended the preparation.
    async fn prepare(&self, backup: Option<&Backup>, stop: impl Future<Output = ()>) -> bool {
        let (bench, mut node) = (&self.bench, self.inputs());
        node.2.restored_from = backup.map(|it| it.from);
        let restored = |it: &Backup| StoreOrigin::Restored { archive_node: Some(it.node.clone()) };
        let (origin, report) =
            (backup.map_or(StoreOrigin::New, restored), watch::Sender::default());
        let sources =
            SourceSetup { configured: bench.sources.clone(), store: bench.stored_sources.clone() };
        let options = PrepareOptions::default().sources(sources);
        prepare_store(node, &origin, &report, stop, options).await.is_ok()
    }

    async fn restored(self, backup: &Backup) -> Self {
        self.download(backup).await;
        assert!(self.prepare(Some(backup), pending()).await);
        self.started().await
    }

    async fn started(mut self) -> Self {
        self.stop().await;
        self.node = Some(self.bench.start().await);
        self
    }

    async fn stop(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop(Duration::from_secs(120)).await;
        }
    }

    fn node(&self) -> &Node {
        self.node.as_ref().unwrap()
    }

    fn admin(&self) -> Admin {
        self.node().handles().admin.clone()
    }

    fn report(&self) -> Value {
        serde_json::json!(self.admin().restore_report().unwrap())
    }

    async fn send(&self, body: &str) -> CommitAnswer {
        millis(2).await;
        let mut envelope = self.bench.hook("acme", body).envelope;
        (envelope.source_id, envelope.dedupe_key) =
            (SOURCE.to_owned(), Some(envelope.body.clone()));
        let source = source(&self.sinks);
        let lanes = source.lanes.lanes(SOURCE, &[], &envelope.body);
        let hook = NewHook { envelope, sinks: source.modules, lanes, key_ttl_ms: Some(3_600_000) };
        self.bench.send(self.node(), hook).await
    }

    async fn accept(&self, bodies: &str) {
        for body in bodies.split(' ') {
            assert!(matches!(self.send(body).await, CommitAnswer::Committed(_)), "{body}");
        }
    }

    /// Accepts hooks and writes a segment. Returns its key.
    async fn archive(&self, bodies: &str) -> String {
        self.accept(bodies).await;
        let archive = &self.node().addresses().archive;
        archive.flush(&watch::Sender::default()).await.unwrap();
        archive.status().last_segment.unwrap().0.key
    }

    /// The bodies that both sinks have received after a while, in order.
    async fn delivered(&self) -> String {
        secs(5).await;
        let [first, second] = self.sinks.each_ref().map(|sink| {
            let bodies = sink.deliveries().into_iter().map(|it| it.envelope.body.to_vec());
            String::from_utf8(bodies.collect::<Vec<_>>().join(&b' ')).unwrap()
        });
        assert_eq!(first, second);
        first
    }
}
