//! The two programs of a host: the node, and the child process that runs one turn of a rescue.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::backup::{BackupSettings, BackupSetup};
use ankusa_actors::drain::DrainScope;
use ankusa_actors::edge::Routing;
use ankusa_actors::fleet::{FleetSetup, Job, Rescuer};
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::backup::SigningKeys;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::fleet;
use ankusa_actors::model::pull::PullPolicy;
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::node::{Mode, NodeBuilder, NodeOptions, NodeSettings, Ports, Roles};
use ankusa_actors::ports::sim::{SimBlob, SimCpu, SimEngine, SimEntropy, SimLog, SimSink};
use ankusa_actors::ports::{Blob, Delivery, IntakeLog, Outcome, Sink};
use ankusa_actors::rescue::{Orders, Scratch, ScratchError, Turn, read_only};
use ankusa_actors::sources::{Source, SourceSetup, Sources};
use ankusa_blob::bucket_log::{BucketLog, BucketLogSettings};
use ankusa_drills_replacement::{Host, Log};
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use serde_json::json;
use tokio::sync::{oneshot, watch};
use tracing::info;

use super::files::SourceFile;
use super::ledger::{APP, Ledger, PULLED, SOURCES, TARGET_MS, name};
use super::steps::Setup;
use crate::common::{HTTP, millis};
use crate::replacement::boot::{Boot, Volume};
use crate::replacement::clock::HostClock;
use crate::replacement::cluster::{BUCKET_TIMEOUT, NoEvents};
use crate::replacement::links::Connection;
use crate::replies::interactive_source;

/// The time between the arrival of a delivery and its response.
const RESPONSE_MS: u64 = 300;

/// The surroundings of one process.
#[derive(Clone)]
pub struct Context {
    pub setup: Setup,
    pub host: Host,
    /// The file of the host at the start of the process.
    pub file: SourceFile,
    pub bucket: Arc<Connection<SimBlob>>,
    pub topic: Arc<SimLog>,
    pub clock: Arc<HostClock>,
    pub entropy: Arc<SimEntropy>,
    pub ledger: Arc<Mutex<Ledger>>,
    pub rescuer: SimRescuer,
    pub stop: watch::Receiver<bool>,
}

impl Context {
    fn ports(&self, volume: &Volume) -> Ports {
        Ports {
            engine: Arc::new(SimEngine::on(&volume.disk)),
            clock: self.clock.clone(),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            entropy: self.entropy.clone(),
            events: Arc::new(NoEvents),
        }
    }

    fn settings(&self) -> NodeSettings {
        let mut settings = NodeBuilder::default_settings();
        settings.roles = Roles { edge: true, dispatch: true, storage: self.setup.has_archive };
        settings.ingest.routing = Routing::TenantPath;
        settings.dispatch.breaker_open_ms = TARGET_MS / 30;
        settings.dispatch.breaker_max_open_ms = TARGET_MS / 3;
        settings.dispatch.retry.max_ms = TARGET_MS / 3;
        settings
    }

    fn sources(&self) -> SourceSetup {
        SourceSetup {
            configured: Arc::new(sources(self.host, self.file, &self.ledger)),
            store: None,
        }
    }

    fn intake(&self, node: &str, backups: &BackupSettings) -> IntakeSetup {
        let mut settings = IntakeSettings::new(node);
        if self.setup.log == Log::Kafka {
            return IntakeSetup { log: self.topic.clone(), settings };
        }
        (settings.verify_topic, settings.publish_timeout) = (false, BUCKET_TIMEOUT);
        let of_bucket = BucketLogSettings {
            key_prefix: backups.key_prefix.clone(),
            keep: Duration::from_secs(1),
            timeout: BUCKET_TIMEOUT,
            signing_keys: backups.signing_keys.clone(),
            is_read_only: node != name(self.host),
            ..Default::default()
        };
        let blob: Arc<dyn Blob> = self.bucket.clone();
        let blob = if of_bucket.is_read_only { read_only(&blob) } else { blob };
        let Ports { clock, cpu, entropy, .. } = self.ports(&Volume::default());
        let log: Arc<dyn IntakeLog> =
            Arc::new(BucketLog::start(blob, of_bucket, clock, cpu, entropy));
        IntakeSetup { log, settings }
    }

    /// The options with which `node` starts.
    pub fn options(&self, node: &str) -> NodeOptions {
        let (key_prefix, node) = (format!("{node}/"), node.to_owned());
        let settings = BackupSettings {
            key_prefix: key_prefix.clone(),
            interval: Duration::from_millis(TARGET_MS / 15),
            signing_keys: SigningKeys::new(["the key of the fleet"]),
            ..BackupSettings::default()
        };
        let config = ArchiveConfig {
            key_prefix,
            node: node.clone(),
            roll_ms: TARGET_MS / 30,
            ..Default::default()
        };
        let rescuer = Arc::new(self.rescuer.clone());
        let mut options = NodeOptions {
            mode: Mode::Dual,
            archive: self
                .setup
                .has_archive
                .then(|| ArchiveSetup { blob: self.bucket.clone(), config }),
            intake: Some(self.intake(&node, &settings)),
            backup: Some(BackupSetup { primary: self.bucket.clone(), secondary: None, settings }),
            accepts_without_log: self.setup.accepts_without_log,
            fleet_name: Some("fleet".to_owned()),
            fleet: Some(FleetSetup { fleet: "fleet".to_owned(), node, rescuer }),
            ..NodeOptions::default()
        };
        (options.health.late_after, options.health.critical_from) =
            (Duration::from_millis(TARGET_MS), 1);
        options
    }

    pub fn boot(&self, volume: Arc<Volume>, options: NodeOptions) -> Boot {
        Boot {
            skips_delivered: false,
            ports: self.ports(&volume),
            settings: self.settings(),
            options,
            sources: self.sources(),
            volume,
            stop: self.stop.clone(),
            handles: Arc::default(),
            on_start: Box::new(|_| ()),
        }
    }

    /// Returns early if the node drops the turn. The end of the process then kills the copy's actors.
    pub async fn run_turn(self, Request { job, orders, mut reply }: Request) -> Result<(), String> {
        let options = self.options(&job.node);
        let archive_into = options.archive.clone().map(|mut archive| {
            archive.config.key_prefix = format!("{}/", name(self.host));
            archive
        });
        let turn = Turn {
            scratch: &CopyOf(&job.node, &self),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            settings: self.settings(),
            options,
            sources: self.sources(),
            orders,
            after: job.after.clone(),
            patience: Some(job.patience),
            scope: DrainScope::default(),
            pull_port: None,
            archive_into,
            is_archive_only: job.is_archive_only,
            progress: watch::Sender::default(),
            stop: self.stop.clone(),
        };
        let outcome = tokio::select! {
            biased;
            () = reply.closed() => return Ok(()),
            report = Box::pin(turn.run()) => report.map(|it| it.outcome).map_err(|error| error.to_string()),
        };
        info!(peer = job.node, ?outcome, "the child exits");
        let _ = reply.send(outcome);
        Ok(())
    }
}

/// The sources of a host with this file.
pub fn sources(host: Host, file: SourceFile, ledger: &Arc<Mutex<Ledger>>) -> Sources {
    let dedupe: DedupeSpec = serde_json::from_value(json!({"header": "x-id"})).unwrap();
    let policy = PullPolicy { visibility_timeout_ms: 2_000, expire_after_ms: None };
    let delay_ms = ledger.lock().unwrap().delay_ms;
    let worker: Arc<dyn Sink> = Arc::new(Worker { host, delay_ms, ledger: Arc::clone(ledger) });
    let source = |id: &str| {
        let sink: Arc<dyn Sink> =
            if id == PULLED { Arc::new(SimSink::pull("q", policy)) } else { Arc::clone(&worker) };
        let dedupe = (id == SOURCES[0]).then(|| dedupe.build().unwrap().per_endpoint(false));
        Source { dedupe, trust_url_tenant: true, ..Source::new(id, vec![sink]) }
    };
    let app = interactive_source(APP, Arc::clone(&worker), json!({}));
    SOURCES
        .into_iter()
        .chain([PULLED])
        .map(source)
        .chain([app])
        .chain(file.changing_source())
        .collect()
}

struct Worker {
    host: Host,
    delay_ms: Option<u64>,
    ledger: Arc<Mutex<Ledger>>,
}

#[async_trait]
impl Sink for Worker {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn policy(&self) -> SinkPolicy {
        let mut policy = SinkPolicy::default();
        policy.delay_ms = self.delay_ms;
        policy
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        let number = str::from_utf8(&delivery.envelope.body).unwrap().parse().unwrap();
        let outcome = self.ledger.lock().unwrap().receive(self.host, number, delivery);
        info!(number, ?outcome, "the worker receives a hook");
        millis(RESPONSE_MS).await;
        outcome
    }
}

pub struct Request {
    pub job: Job,
    orders: watch::Receiver<Orders>,
    reply: oneshot::Sender<Result<fleet::Outcome, String>>,
}

#[derive(Clone, Default)]
pub struct SimRescuer {
    /// The turn for which the host has yet to start a process.
    pub request: Arc<Mutex<Option<Request>>>,
    /// By node.
    pub copies: Arc<Mutex<BTreeMap<String, Arc<Volume>>>>,
}

impl fmt::Debug for SimRescuer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimRescuer")
    }
}

impl Rescuer for SimRescuer {
    fn run(&self, job: Job) -> BoxFuture<'static, Result<fleet::Outcome, String>> {
        let (request, store) = (Arc::clone(&self.request), job.store.clone());
        Box::pin(async move {
            let (changes, orders) =
                watch::channel(Orders::of(&store).await.map_err(|error| error.to_string())?);
            let (reply, replied) = oneshot::channel();
            *request.lock().unwrap() = Some(Request { job, orders, reply });
            tokio::select! {
                biased;
                result = replied => result.unwrap_or_else(|_| Err("the child was killed".to_owned())),
                error = Orders::follow(&store, &changes) => Err(error.to_string()),
            }
        })
    }

    fn keep_only(&self, nodes: Vec<String>) -> BoxFuture<'static, ()> {
        self.copies.lock().unwrap().retain(|node, _| nodes.contains(node));
        Box::pin(async {})
    }
}

struct CopyOf<'a>(&'a str, &'a Context);

#[async_trait]
impl Scratch for CopyOf<'_> {
    async fn kept(&self) -> Result<Option<Ports>, ScratchError> {
        Ok(self.1.rescuer.copies.lock().unwrap().get(self.0).map(|it| self.1.ports(it)))
    }

    async fn restore(&self, options: &NodeOptions) -> Result<Ports, ScratchError> {
        let boot = self.1.boot(Arc::default(), options.clone());
        boot.restore().await?;
        self.1.rescuer.copies.lock().unwrap().insert(self.0.to_owned(), boot.volume);
        Ok(boot.ports)
    }

    async fn discard(&self) -> Result<(), ScratchError> {
        self.1.rescuer.copies.lock().unwrap().remove(self.0);
        Ok(())
    }
}
