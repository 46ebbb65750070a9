//! Simulated hosts. Each process has a runtime of its own with a paused clock, and the processes take turns in short
//! slices of time. A kill drops the runtime, and a pause skips its turns, so both can fall on any await.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::backup::{BackupSettings, BackupSetup, list_backups};
use ankusa_actors::edge::Routing;
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::backup::SigningKeys;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::is_sentinel;
use ankusa_actors::node::Handles;
use ankusa_actors::node::{Mode, NodeBuilder, NodeOptions, NodeSettings, Ports, Roles};
use ankusa_actors::ports::sim::{SimBlob, SimCpu, SimEngine, SimEntropy, SimLog};
use ankusa_actors::ports::{BlobKey, Cpu, Event, Events, IntakeLog};
use ankusa_actors::presence::{BACKUP_RECORD, Presence, Record};
use ankusa_blob::bucket_log::{BucketLog, BucketLogSettings};
use ankusa_drills_replacement::{
    Cluster, Config, Ctl, Damaged, Host, Link, Log, Outage, Program, Request, Rng, Sequence, Setup,
    SharedLedger, Signal, State, Step, TopicChange, VolumeChange, dispatch_config,
};
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::boot::{Boot, Volume};
use super::clock::HostClock;
use super::links::Connection;
use super::{control, logging, sources};
use crate::common::{EPOCH_MS, assert_sound, millis};

const NODE: &str = "node-a";
const PREFIX: &str = "node-a/";

/// The default of `intake.publish_timeout_ms` with a log in a bucket.
pub const BUCKET_TIMEOUT: Duration = Duration::from_secs(8);

/// The lengths of a turn while several processes run, in milliseconds. A single process always gets the longest.
const SLICES_MS: [u64; 5] = [3, 10, 40, 100, 100];

struct Process {
    runtime: Runtime,
    main: JoinHandle<Result<(), String>>,
    handles: Arc<OnceLock<Handles>>,
    stop: watch::Sender<bool>,
    clock: Arc<HostClock>,
    paused_at_ms: Option<u64>,
}

struct SimHost {
    volume: Arc<Volume>,
    snapshot: Option<Volume>,
    clock_offset_ms: i64,
    is_full: bool,
    buckets: [Arc<Connection<SimBlob>>; 2],
    log: Arc<Connection<SimLog>>,
    /// The connection of a log in the primary bucket.
    bucket_log: Arc<Connection<SimBlob>>,
    process: Option<Process>,
    error: Option<String>,
}

impl SimHost {
    fn presence(&self, stop: watch::Receiver<bool>) -> Presence {
        let [primary, _] = &self.buckets;
        Presence {
            id: "backup_presence",
            store: primary.clone(),
            key: BlobKey::new(format!("{PREFIX}{BACKUP_RECORD}")).unwrap(),
            own: Record {
                holder: primary.host.to_string(),
                running: true,
                node: NODE.to_owned(),
                ..Record::default()
            },
            conflict: "backups",
            has_exited: |other, own| other.running && other.holder == own.holder,
            found: Arc::default(),
            stop,
            is_held: false,
        }
    }

    /// A full volume has space for the store's own work, but not for hooks.
    fn resize(&self) {
        self.volume.disk.resize(if self.is_full { 1 << 20 } else { 1 << 40 }, 1 << 41);
    }
}

pub struct SimCluster {
    setup: Setup,
    hosts: Vec<SimHost>,
    buckets: [Arc<SimBlob>; 2],
    log: Arc<SimLog>,
    entropy: Arc<SimEntropy>,
    rng: Rng,
    now_ms: Arc<AtomicU64>,
    is_damaged: bool,
    /// The sequence has a copied file. Only then do nodes check for each other, because the other rules must hold without that.
    has_copy: bool,
    ledger: SharedLedger,
}

pub struct NoEvents;

impl Events for NoEvents {
    fn emit(&self, _: &Event<'_>) {}
}

pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap()
}

pub fn connect<T>(
    server: &Arc<T>,
    host: Host,
    link: Link,
    tests_condition_early: bool,
    ledger: &SharedLedger,
) -> Arc<Connection<T>> {
    Arc::new(Connection {
        server: Arc::clone(server),
        host,
        link,
        outage: None.into(),
        late: Vec::new().into(),
        tests_condition_early,
        ledger: ledger.clone(),
        creates: (5 * host as u64).into(),
        delayed: None.into(),
    })
}

impl SimCluster {
    pub fn new(sequence: &Sequence) -> Self {
        let Sequence { seed, setup, .. } = *sequence;
        let has_copy = sequence.steps.iter().any(|(_, step)| *step == Step::StartCopy);
        let (now_ms, log) = (Arc::new(AtomicU64::new(EPOCH_MS)), Arc::<SimLog>::default());
        let (clock, buckets) = (Arc::clone(&now_ms), [SimBlob::empty(), SimBlob::empty()]);
        let ledger = SharedLedger::new(move || clock.load(Ordering::Relaxed));
        log.change_topic(|topic| topic.partitions = setup.partitions);
        let early = setup.tests_condition_early;
        let host = |host| SimHost {
            volume: Arc::default(),
            snapshot: None,
            clock_offset_ms: 0,
            is_full: false,
            buckets: [0, 1]
                .map(|index| connect(&buckets[index], host, Link::ALL[index], early, &ledger)),
            log: connect(&log, host, Link::Log, early, &ledger),
            bucket_log: connect(&buckets[0], host, Link::Log, early, &ledger),
            process: None,
            error: None,
        };
        let (hosts, entropy) = (
            (0..setup.hosts + usize::from(has_copy)).map(host).collect(),
            SimEntropy::seeded(seed).into(),
        );
        Self {
            setup,
            hosts,
            buckets,
            log,
            entropy,
            rng: Rng(!seed),
            now_ms,
            is_damaged: false,
            has_copy,
            ledger,
        }
    }

    pub fn ledger(&self) -> SharedLedger {
        self.ledger.clone()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    fn settings(&self) -> NodeSettings {
        let mut settings = NodeBuilder::default_settings();
        settings.roles = Roles { edge: true, dispatch: true, storage: self.setup.has_archive };
        settings.ingest.routing = Routing::TenantPath;
        settings.dispatch = serde_json::from_value(dispatch_config()).unwrap();
        settings
    }

    fn log(&self, host: &SimHost, ports: &Ports, signing_keys: SigningKeys) -> Arc<dyn IntakeLog> {
        if self.setup.log == Log::Kafka {
            return host.log.clone();
        }
        let (key_prefix, keep) = (PREFIX.to_owned(), Duration::from_secs(1));
        let settings = BucketLogSettings {
            key_prefix,
            keep,
            timeout: BUCKET_TIMEOUT,
            signing_keys,
            ..Default::default()
        };
        let Ports { clock, cpu, entropy, .. } = ports.clone();
        Arc::new(BucketLog::start(host.bucket_log.clone(), settings, clock, cpu, entropy))
    }

    fn options(&self, host: &SimHost, ports: &Ports, signing_keys: SigningKeys) -> NodeOptions {
        let [primary, secondary] = host.buckets.clone();
        let (key_prefix, node) = (PREFIX.to_owned(), NODE.to_owned());
        let config = ArchiveConfig {
            key_prefix,
            node,
            roll_ms: 500,
            interval_ms: 500,
            ..ArchiveConfig::default()
        };
        let archive = ArchiveSetup { blob: primary.clone(), config };
        let defaults = IntakeSettings::new(NODE);
        let is_kafka = self.setup.log == Log::Kafka;
        let intake = IntakeSetup {
            log: self.log(host, ports, signing_keys.clone()),
            settings: IntakeSettings {
                verify_topic: is_kafka,
                publish_timeout: if is_kafka { defaults.publish_timeout } else { BUCKET_TIMEOUT },
                ..defaults
            },
        };
        let settings = BackupSettings {
            key_prefix: PREFIX.to_owned(),
            interval: Duration::from_millis(self.setup.backup_interval_ms),
            keep: 2,
            signing_keys,
            ..BackupSettings::default()
        };
        NodeOptions {
            mode: if self.setup.is_dual { Mode::Dual } else { Mode::Disk },
            archive: self.setup.has_archive.then_some(archive),
            intake: self.setup.is_dual.then_some(intake),
            backup: Some(BackupSetup { primary, secondary: Some(secondary), settings }),
            accepts_without_log: self.setup.accepts_without_log,
            history: self.setup.skips_delivered.then(HistoryConfig::default),
            ..NodeOptions::default()
        }
    }

    /// Runs a host's process until `work` is done, unless it is paused.
    fn turn<F: Future>(&mut self, host: Host, work: impl FnOnce() -> F) -> Option<F::Output> {
        let process = self.hosts[host].process.as_mut().filter(|it| it.paused_at_ms.is_none())?;
        let output = logging::as_host(host, &self.ledger, || {
            process.runtime.block_on(async { work().await })
        });
        if process.main.is_finished() {
            let error = process.runtime.block_on(&mut process.main).unwrap().err();
            error.iter().for_each(|error| self.ledger.enter().logged(host, error));
            self.end(host, error);
        }
        Some(output)
    }

    fn end(&mut self, host: Host, error: Option<String>) {
        let host = &mut self.hosts[host];
        if host.process.is_some() {
            host.volume.disk.kill();
            (host.process, host.error) = (None, error);
        }
    }

    fn serving(&self, host: Host) -> Option<(&Runtime, Handles)> {
        let process = self.hosts[host].process.as_ref().filter(|it| !*it.stop.borrow())?;
        Some((&process.runtime, process.handles.get()?.clone()))
    }
}

impl Drop for SimCluster {
    fn drop(&mut self) {
        if !std::thread::panicking() && !self.is_damaged {
            self.hosts.iter().for_each(|host| assert_sound(&host.volume.disk));
        }
    }
}

impl Cluster for SimCluster {
    const LOAD: u64 = 1;
    const PATIENCE_MS: u64 = 90_000;
    const BOOT_MS: u64 = 0;
    const ACK_MS: u64 = 2_500;
    const RESTART_MS: u64 = 11_000;

    fn pass(&mut self, mut ms: u64) {
        while ms > 0 {
            let is_alone = self.hosts.iter().filter(|host| host.process.is_some()).count() < 2;
            let slice = ms.min(if is_alone { SLICES_MS[4] } else { self.rng.pick(&SLICES_MS) });
            for host in 0..self.hosts.len() {
                self.turn(host, || millis(slice));
            }
            self.now_ms.fetch_add(slice, Ordering::Relaxed);
            ms -= slice;
        }
    }

    fn launch(&mut self, index: Host, program: Program, config: Config) -> Result<(), String> {
        let (runtime, host) = (runtime(), &self.hosts[index]);
        let entered = runtime.enter();
        let clock = Arc::new(HostClock::new(self.now_ms(), host.clock_offset_ms));
        host.resize();
        let ports = Ports {
            engine: Arc::new(SimEngine::on(&host.volume.disk)),
            clock: clock.clone(),
            cpu: Arc::new(SimCpu::busy_percent(0)),
            entropy: self.entropy.clone(),
            events: Arc::new(NoEvents),
        };
        let (stop, handles, ledger) = (watch::Sender::new(false), Arc::default(), self.ledger());
        let boot = Boot {
            options: NodeOptions {
                presence: Vec::from_iter(self.has_copy.then(|| host.presence(stop.subscribe()))),
                ..self.options(host, &ports, SigningKeys::new(config.signing_keys()))
            },
            ports,
            settings: self.settings(),
            sources: sources::of_host(index, config, &self.ledger),
            volume: Arc::clone(&host.volume),
            stop: stop.subscribe(),
            skips_delivered: self.setup.skips_delivered,
            handles: Arc::clone(&handles),
            on_start: Box::new(move |admin| {
                tokio::spawn(sources::consume(admin, index, ledger.clone()));
            }),
        };
        let main = runtime.spawn(boot.run(program));
        drop(entered);
        self.hosts[index].process =
            Some(Process { runtime, main, handles, stop, clock, paused_at_ms: None });
        Ok(())
    }

    fn state(&mut self, host: Host) -> State {
        match &self.hosts[host].process {
            Some(process) if process.handles.get().is_some() && !*process.stop.borrow() => {
                State::Serving
            }
            Some(_) => State::Busy,
            None => State::Ended(self.hosts[host].error.clone()),
        }
    }

    fn signal(&mut self, host: Host, signal: Signal) -> Result<(), String> {
        let now_ms = self.now_ms();
        let Some(process) = &mut self.hosts[host].process else { return Ok(()) };
        match signal {
            Signal::Kill => self.end(host, None),
            Signal::Stop => drop(process.stop.send_replace(true)),
            Signal::Pause => drop(process.paused_at_ms.get_or_insert(now_ms)),
            Signal::Resume => {
                let paused_ms = now_ms - process.paused_at_ms.take().unwrap_or(now_ms);
                self.turn(host, || tokio::time::advance(Duration::from_millis(paused_ms)));
            }
        }
        Ok(())
    }

    fn change_volume(&mut self, host: Host, change: VolumeChange) -> Result<(), String> {
        let host = &mut self.hosts[host];
        match change {
            VolumeChange::Snapshot => host.snapshot = Some(host.volume.copy()),
            VolumeChange::Delete => (host.volume, host.error) = Default::default(),
            VolumeChange::RollBack => host.volume = host.snapshot.as_ref().unwrap().copy().into(),
        }
        Ok(())
    }

    fn set_clock(&mut self, host: Host, offset_ms: i64) -> Result<(), String> {
        let host = &mut self.hosts[host];
        host.clock_offset_ms = offset_ms;
        host.process.iter().for_each(|process| process.clock.set_offset(offset_ms));
        Ok(())
    }

    fn set_full(&mut self, host: Host, is_full: bool) -> Result<(), String> {
        self.hosts[host].is_full = is_full;
        self.hosts[host].resize();
        Ok(())
    }

    fn flip_in_volume(&mut self, host: Host, rng: &mut Rng) -> Result<Option<Damaged>, String> {
        let disk = &self.hosts[host].volume.disk;
        let mut hooks = disk.rows(Cf::Hooks);
        hooks.retain(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
        let Some((key, value)) = hooks.get(rng.below(hooks.len())).cloned() else {
            return Ok(None);
        };
        disk.corrupt_row(Some((Cf::Hooks, key)));
        self.is_damaged = true;
        Ok(Some(Some(value)))
    }

    fn set_link(&mut self, host: Host, link: Link, outage: Option<Outage>) -> Result<(), String> {
        let SimHost { buckets: [primary, secondary], log, bucket_log, .. } = &self.hosts[host];
        let log = if self.setup.log == Log::Kafka { &log.outage } else { &bucket_log.outage };
        *[&primary.outage, &secondary.outage, log][link as usize].lock().unwrap() = outage;
        Ok(())
    }

    fn land_writes(&mut self) {
        let mut before = self.objects(Link::Primary, "intake/").unwrap();
        for SimHost { buckets: [primary, secondary], log, bucket_log, .. } in &self.hosts {
            for late in [&primary.late, &secondary.late, &log.late, &bucket_log.late] {
                late.lock().unwrap().drain(..).rev().for_each(|write| runtime().block_on(write));
            }
        }
        let after = self.objects(Link::Primary, "intake/").unwrap();
        // A trim can run meanwhile.
        before.retain(|(key, _)| after.iter().any(|it| it.0 == *key));
        let [before, after] =
            [before, after].map(|objects| Vec::from_iter(objects.into_iter().flat_map(|it| it.1)));
        self.ledger.enter().landed(&before, &after);
    }

    fn change_topic(&mut self, change: TopicChange) -> Result<(), String> {
        match change {
            TopicChange::Recreate { partitions } => {
                self.log.recreate();
                self.log.change_topic(|topic| topic.partitions = partitions);
            }
            TopicChange::AddPartition => self.log.change_topic(|topic| topic.partitions += 1),
            TopicChange::Expire => {
                let mut partitions = 0;
                self.log.change_topic(|topic| partitions = topic.partitions);
                (0..partitions).for_each(|partition| self.log.truncate(partition, u64::MAX));
            }
        }
        Ok(())
    }

    fn send(&mut self, host: Host, request: Request) {
        let (runtime, handles) = self.serving(host).unwrap();
        runtime.spawn(control::send(handles, request, self.ledger()));
    }

    fn ctl(&mut self, host: Host, request: Ctl, limit_ms: u64) -> Result<Value, String> {
        let (runtime, handles) = self.serving(host).ok_or("the node does not serve")?;
        let (task, until_ms) =
            (runtime.spawn(control::ctl(handles.admin, request)), self.now_ms() + limit_ms);
        self.turn(host, tokio::task::yield_now);
        let mut delay_ms = 2;
        while !task.is_finished() && self.now_ms() < until_ms {
            self.pass(delay_ms);
            delay_ms = SLICES_MS[4].min(delay_ms * 2);
        }
        let response = futures_util::FutureExt::now_or_never(task).ok_or("no response")?;
        response.unwrap().map_err(|error| error.to_string())
    }

    fn backups(&mut self) -> Result<Vec<Value>, String> {
        let [primary, secondary] = self.buckets.clone();
        let settings =
            BackupSettings { key_prefix: PREFIX.to_owned(), ..BackupSettings::default() };
        let listed = runtime().block_on(async {
            let cpu: Arc<dyn Cpu> = Arc::new(SimCpu::busy_percent(0));
            list_backups(
                &BackupSetup { primary, secondary: Some(secondary), settings }.targets(&cpu),
            )
            .await
        });
        Ok(listed.backups.iter().map(|backup| serde_json::json!(backup)).collect())
    }

    fn objects(&mut self, bucket: Link, below: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let (objects, prefix) =
            (self.buckets[bucket as usize].objects(), format!("{PREFIX}{below}"));
        Ok(objects
            .into_iter()
            .filter(|it| it.0.starts_with(&prefix))
            .map(|(key, it)| (key, it.into()))
            .collect())
    }

    fn set_object(
        &mut self,
        bucket: Link,
        key: &str,
        bytes: Option<Vec<u8>>,
    ) -> Result<(), String> {
        match bytes {
            Some(bytes) => self.buckets[bucket as usize].plant(key, bytes),
            None => drop(self.buckets[bucket as usize].lose(key)),
        }
        Ok(())
    }
}
