//! Dual mode in a complete node, on a simulated disk and a simulated log: directed scenarios and a seeded simulation.

mod bucket;
mod gate;
mod halves;
mod marks;
mod others;
mod outage;
mod pen;
mod position;
mod seeded;
mod space;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::edge::RequestHead;
use ankusa_actors::intake::recovery::RecoveryRequest;
use ankusa_actors::intake::{IntakeSettings, IntakeSetup, IntakeStatus};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::intake::{IntakeMarks, IntakeMeta};
use ankusa_actors::node::{
    Node, NodeOptions, NodeSettings, Ports, StoreOrigin, prepare_store, recover,
};
use ankusa_actors::ports::sim::{SimCpu, SimDisk, SimEngine, SimLog};
use ankusa_actors::ports::{Delivery, Engine, Lane, Outcome, Pair, Sink};
use ankusa_actors::queue::{CommitAnswer, NewHook, Refusal};
use ankusa_actors::sources::Source;
use async_trait::async_trait;
use serde_json::{from_value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::common::{Bench, HTTP, open_source, secs};
use crate::process::Process;

const NODE: &str = "node-a";
const UNAVAILABLE: CommitAnswer =
    CommitAnswer::Refused(Refusal::IntakeUnavailable { retry_after_s: 2 });
const PENDING: CommitAnswer = CommitAnswer::Refused(Refusal::IntakePending);

/// The rows of every column family.
type Backup = Vec<(Cf, Vec<Pair>)>;

/// A sink that records the hooks that it accepts.
#[derive(Default)]
struct Receiver {
    is_down: AtomicBool,
    accepted: Mutex<Vec<(HookId, String)>>,
}

#[async_trait]
impl Sink for Receiver {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        if self.is_down.load(Ordering::Relaxed) {
            return Outcome::Retry("down".to_owned());
        }
        self.accepted.lock().unwrap().push((delivery.envelope.id, body(&delivery.envelope)));
        Outcome::Ok
    }
}

/// A node with the roles edge and dispatch. Its source `src` has one sink, and deduplicates.
struct World {
    bench: Bench,
    log: Arc<SimLog>,
    sink: Arc<Receiver>,
    process: Process,
}

impl World {
    async fn new() -> Self {
        Self::with(|_, _| {}).await
    }

    async fn with(configure: impl FnOnce(&mut Bench, &mut IntakeSettings)) -> Self {
        let (mut bench, log, sink) =
            (Bench::default(), Arc::<SimLog>::default(), Arc::<Receiver>::default());
        let dedupe: DedupeSpec = from_value(json!({"header": "x-id"})).unwrap();
        let source = Source {
            sinks: vec![sink.clone()],
            dedupe: Some(dedupe.build().unwrap().per_endpoint(false)),
            trust_url_tenant: true,
            ..open_source("src", "default", &[HTTP])
        };
        bench.sources = Arc::new([source].into_iter().collect());
        bench.settings.roles.dispatch = true;
        let mut settings = IntakeSettings::new(NODE);
        configure(&mut bench, &mut settings);
        bench.options.intake = Some(IntakeSetup { log: log.clone(), settings });
        let mut world = Self { process: Process::new(&bench), bench, log, sink };
        world.boot().await;
        world
    }

    /// Creates a process, and returns its inputs.
    fn new_process(&mut self) -> (Ports, NodeSettings, NodeOptions) {
        self.process = Process::new(&self.bench);
        let ports = Ports {
            engine: self.process.plugged(),
            clock: self.bench.clock.clone(),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            entropy: self.bench.entropy.clone(),
            events: self.bench.events.clone(),
        };
        (ports, self.bench.settings.clone(), self.bench.options.clone())
    }

    /// Starts a process, with a recovery in dual mode.
    async fn try_boot(&mut self) -> Result<(), String> {
        let inputs = self.new_process();
        if self.bench.options.intake.is_some() {
            let (request, progress) = (RecoveryRequest::at_boot(), watch::Sender::default());
            let recovered =
                recover(inputs, self.bench.sources.clone(), &request, &progress, pending());
            let recovered = tokio::time::timeout(Duration::from_secs(600), recovered).await;
            recovered.expect("the recovery ends").map_err(|error| error.to_string())?;
        }
        self.process.start(&self.bench).await
    }

    /// Starts a process on a healed log. A failed boot is retried on a healed disk.
    async fn boot(&mut self) {
        self.log.heal();
        if self.try_boot().await.is_err() {
            self.end(SimDisk::kill).await;
            self.bench.disk.heal();
            self.try_boot().await.unwrap();
        }
    }

    async fn end(&mut self, how: impl FnOnce(&SimDisk)) {
        self.process.end(&self.bench, how).await;
    }

    async fn stop(&mut self) {
        self.process.stop().await;
        self.end(SimDisk::kill).await;
    }

    /// Everything that a checkpoint taken now would contain.
    fn checkpoint(&self) -> Backup {
        Cf::ALL.into_iter().map(|cf| (cf, self.bench.disk.rows(cf))).collect()
    }

    /// Ends the process, and gives the next one a disk with the rows of `backup`.
    async fn replace_disk(&mut self, backup: Option<&Backup>) {
        self.end(SimDisk::cut_power).await;
        self.bench.disk = SimDisk::empty();
        if let Some(backup) = backup {
            let (engine, mut batch) = (SimEngine::on(&self.bench.disk), Batch::default());
            for (cf, rows) in backup {
                rows.iter().for_each(|(key, value)| batch.put(*cf, key, value));
            }
            let kv = engine.open().await.unwrap();
            kv.apply(batch, Lane::Background).await.unwrap();
            kv.sync().await.unwrap();
            engine.close(kv).await;
        }
    }

    /// Ends the process, discards its disk, and restores `backup` on a new one. The node is not started.
    async fn lose_host(&mut self, backup: Option<&Backup>) {
        self.replace_disk(backup).await;
        let origin =
            backup.map_or(StoreOrigin::New, |_| StoreOrigin::Restored { archive_node: None });
        prepare_store(
            self.new_process(),
            &origin,
            &watch::Sender::default(),
            pending(),
            Default::default(),
        )
        .await
        .unwrap();
    }

    fn node(&self) -> &Node {
        self.process.node()
    }

    fn admin(&self) -> Admin {
        self.node().handles().admin.clone()
    }

    fn status(&self) -> IntakeStatus {
        self.node().addresses().ledger.intake().unwrap().status()
    }

    /// A hook of the tenant `acme`. The part of the body before a `+`, if it has one, is its dedupe key.
    fn hook(&self, body: &str) -> NewHook {
        let mut hook = self.bench.hook("acme", body);
        hook.envelope.dedupe_key = body.split_once('+').map(|(key, _)| key.to_owned().into());
        NewHook { key_ttl_ms: Some(86_400_000), ..hook }
    }

    fn sending(&self, body: &str) -> JoinHandle<CommitAnswer> {
        self.bench.sending(self.node(), self.hook(body))
    }

    async fn send(&self, body: &str) -> CommitAnswer {
        self.sending(body).await.unwrap()
    }

    async fn accept(&self, body: &str) {
        let answer = self.send(body).await;
        assert!(matches!(answer, CommitAnswer::Committed(_)), "{body}: {answer:?}");
    }

    /// Sends a request whose body is its dedupe key. Returns the status, if there is a response, and the durability.
    async fn post(&self, source: &str, body: &'static str) -> (Option<u16>, &'static str) {
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{source}"),
            headers: vec![("x-id".into(), body.into())],
            content_length: None,
            remote: None,
            peer: None,
            query: None,
        };
        let addresses = self.node().addresses();
        let admitted = addresses.ingest.admit(&head).unwrap();
        let outgoing = addresses.receiver().receive(admitted, head, body.into()).await;
        (outgoing.answer.status(), outgoing.durability)
    }

    fn set_sink_down(&self, is_down: bool) {
        self.sink.is_down.store(is_down, Ordering::Relaxed);
    }

    /// The bodies that the sink has accepted, in order.
    fn delivered(&self) -> Vec<String> {
        self.sink.accepted.lock().unwrap().iter().map(|(_, body)| body.clone()).collect()
    }

    /// The seq and the body of each distinct record.
    fn logged(&self) -> Vec<(u64, String)> {
        let records = self.log.records(0).into_iter().filter(|(_, record)| record.is_of(NODE));
        let records = records.filter(|(_, record)| record.unlogged().is_none());
        let records = records.map(|(_, record)| record.decode().unwrap());
        let distinct: BTreeSet<_> = records.map(|it| (it.seq.0, body(&it.envelope))).collect();
        distinct.into_iter().collect()
    }

    fn stored_marks(&self) -> IntakeMarks {
        let rows = self.bench.disk.rows(Cf::Default);
        let value =
            |wanted: &[u8]| rows.iter().find(|(key, _)| key == wanted).map(|(_, it)| &it[..]);
        IntakeMeta::decode(IntakeMeta::KEYS.map(value)).unwrap().marks
    }

    fn events(&self, text: &str) -> usize {
        self.bench.events.lines().iter().filter(|line| line.contains(text)).count()
    }

    /// Removes every fault, and waits until nothing is pending.
    async fn heal(&self) {
        self.log.heal();
        self.bench.disk.heal();
        self.bench.disk.resize(1 << 40, 1 << 41);
        self.settle().await;
        secs(3).await;
    }

    async fn settle(&self) {
        for _ in 0..70 {
            secs(1).await;
            if self.status().pending.records == 0 {
                return;
            }
        }
        panic!("still pending: {:?}", self.status());
    }
}

fn body(envelope: &Envelope) -> String {
    String::from_utf8(envelope.body.to_vec()).unwrap()
}

/// Numbers `bodies` from the first seq.
fn numbered(bodies: &[&str]) -> Vec<(u64, String)> {
    (1..).zip(bodies.iter().map(|body| (*body).to_owned())).collect()
}
