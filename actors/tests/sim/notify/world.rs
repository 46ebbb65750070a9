//! A node with the settings of `ankusa init`, its providers and workers, and the services that it reports to.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::edge::RequestHead;
use ankusa_actors::health::{Incident, Probe, Severity};
use ankusa_actors::history::HistoryConfig;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::units::DAY_MS;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::notify::{
    NotifierArgs, NotifyEndpoint, NotifyFailure, NotifySetup, NotifyTarget, PublicUrl, RecordFile,
};
use ankusa_actors::ports::sim::{SimBlob, SimClock, SimDisk};
use ankusa_actors::ports::{Clock, Delivery, Outcome, Sink};
use ankusa_actors::sources::Source;
use ankusa_actors::tree::Front;
use async_trait::async_trait;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::common::{Bench, HTTP, secs};
use crate::process::Process;

/// Each source has its own worker.
pub const SOURCES: [&str; 2] = ["shop", "billing"];

const SECRET: &str = "right";
const PROVIDER: [u8; 4] = [192, 0, 2, 1];

/// A service confirms a request this late, so that a kill can come between a message and its confirmation.
const CONFIRM_AFTER_S: u64 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceState {
    #[default]
    Up,
    Down,
    /// It accepts a request, and never responds.
    Mute,
}

#[derive(Default)]
pub struct Inbox {
    pub state: ServiceState,
    /// The time of each request, in Unix milliseconds, and its body.
    pub requests: Vec<(u64, Value)>,
}

/// A chat, a pager or a heartbeat service.
pub struct Service {
    inbox: Mutex<Inbox>,
    clock: Arc<SimClock>,
}

impl Service {
    pub fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().unwrap()
    }

    pub fn count(&self) -> usize {
        self.inbox().requests.len()
    }

    pub fn texts(&self) -> Vec<String> {
        let inbox = self.inbox();
        inbox.requests.iter().map(|(_, body)| body["text"].as_str().unwrap().to_owned()).collect()
    }

    /// Returns the severity of each entry that a reader of the messages takes to be open, by its dependency.
    pub fn open_entries(&self) -> BTreeMap<String, Severity> {
        let mut open = BTreeMap::new();
        for (_, body) in &self.inbox().requests {
            let thing = body["thing"].as_str().unwrap().to_owned();
            if body["event"] == "resolved" {
                open.remove(&thing);
            } else {
                open.insert(thing, serde_json::from_value(body["severity"].clone()).unwrap());
            }
        }
        open
    }
}

#[async_trait]
impl NotifyEndpoint for Service {
    async fn request(&self, message: Bytes) -> Result<(), NotifyFailure> {
        let state = self.inbox().state;
        if state == ServiceState::Down {
            return Err(NotifyFailure::new("the server answered 503"));
        }

        let body = serde_json::from_slice(&message).unwrap_or_default();
        self.inbox().requests.push((self.clock.now_ms(), body));
        secs(if state == ServiceState::Mute { 3_600 } else { CONFIRM_AFTER_S }).await;
        Ok(())
    }
}

/// A file that has its blocks, and is therefore writable on a full disk.
#[derive(Default)]
pub struct MemoryFile {
    contents: Mutex<Vec<u8>>,
    pub hangs: Mutex<bool>,
}

#[async_trait]
impl RecordFile for MemoryFile {
    async fn read(&self, _max_bytes: usize) -> Vec<u8> {
        self.contents.lock().unwrap().clone()
    }

    async fn write(&self, offset: usize, bytes: Vec<u8>) -> Result<(), String> {
        while *self.hangs.lock().unwrap() {
            secs(60).await;
        }
        let mut contents = self.contents.lock().unwrap();
        let end = offset + bytes.len();
        let length = contents.len().max(end);
        contents.resize(length, 0);
        contents[offset..end].copy_from_slice(&bytes);
        Ok(())
    }
}

pub struct Worker {
    address: String,
    is_down: Mutex<bool>,
}

impl Worker {
    pub fn set_down(&self, is_down: bool) {
        *self.is_down.lock().unwrap() = is_down;
    }
}

#[async_trait]
impl Sink for Worker {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        Some("worker")
    }

    fn destination(&self) -> Option<&str> {
        Some(&self.address)
    }

    async fn deliver(&self, _delivery: &Delivery) -> Outcome {
        if *self.is_down.lock().unwrap() {
            Outcome::Retry(format!("connection refused by {}", self.address))
        } else {
            Outcome::Ok
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyState {
    #[default]
    Up,
    Dead,
    /// Providers reach it, but the node's own host does not.
    WithoutHairpin,
}

#[derive(Default)]
pub struct Proxy {
    state: Mutex<ProxyState>,
}

impl Proxy {
    pub fn set(&self, state: ProxyState) {
        *self.state.lock().unwrap() = state;
    }
}

#[async_trait]
impl PublicUrl for Proxy {
    fn address(&self) -> &'static str {
        "https://hooks.example.com"
    }

    async fn check(&self, _tenant: &str, _source_id: &str) -> Result<(), String> {
        let is_up = *self.state.lock().unwrap() == ProxyState::Up;
        if is_up { Ok(()) } else { Err("connection refused by hooks.example.com:443".to_owned()) }
    }
}

pub struct World {
    pub bench: Bench,
    pub workers: [Arc<Worker>; 2],
    /// The chat gets every entry, and the pager only critical ones.
    pub chat: Arc<Service>,
    pub pager: Arc<Service>,
    pub heartbeat: Arc<Service>,
    pub proxy: Arc<Proxy>,
    pub file: Arc<MemoryFile>,
    process: Process,
    sent: usize,
}

fn source(id: &str, worker: &Arc<Worker>) -> Source {
    let verify: VerifySpec =
        serde_json::from_value(json!({"type": "github", "secret": SECRET})).unwrap();
    let dedupe: DedupeSpec = serde_json::from_value(json!("github")).unwrap();
    Source {
        verifier: verify.build().unwrap(),
        on_verify_failure: OnVerifyFailure::Quarantine,
        dedupe: Some(dedupe.build().unwrap()),
        ..Source::new(id, vec![Arc::clone(worker) as _])
    }
}

fn bench_of_init() -> Bench {
    let mut bench = Bench::default();
    bench.is_monitored = true;
    bench.stays_sound = false;
    bench.settings.roles.dispatch = true;
    bench.settings.roles.storage = true;
    bench.settings.quarantine.burst = 10_000;
    bench.settings.dispatch.retry.max_attempts = 10_000;
    bench.settings.dispatch.retry.max_elapsed_ms = Some(3 * DAY_MS);
    bench.settings.dispatch.retry.slow_repeats = true;

    let options = &mut bench.options;
    options.archive =
        Some(ArchiveSetup { blob: SimBlob::empty(), config: ArchiveConfig::default() });
    options.history = Some(HistoryConfig::default());
    options.health.critical_from = 1;
    bench
}

impl World {
    pub async fn start() -> Self {
        let mut bench = bench_of_init();
        let workers = ["10.0.0.1:3000", "10.0.0.2:3000"]
            .map(|address| Arc::new(Worker { address: address.to_owned(), is_down: false.into() }));
        let sources = SOURCES.iter().zip(&workers).map(|(id, worker)| source(id, worker));
        bench.sources = Arc::new(sources.collect());

        let [chat, pager, heartbeat] = std::array::from_fn(|_| {
            Arc::new(Service { inbox: Mutex::default(), clock: Arc::clone(&bench.clock) })
        });
        let target = |name: &str, min_severity, service: &Arc<Service>| NotifyTarget {
            fingerprint: name.to_owned(),
            min_severity,
            merges_by_id: false,
            endpoint: Arc::clone(service) as _,
        };
        let proxy = Arc::<Proxy>::default();
        let setup = watch::Sender::new(NotifySetup {
            node: "node-a".to_owned(),
            targets: vec![
                target("chat", Severity::Warning, &chat),
                target("pager", Severity::Critical, &pager),
            ],
            heartbeat: Some(Arc::clone(&heartbeat) as _),
            public_url: Some(Arc::clone(&proxy) as _),
        });

        let file = Arc::<MemoryFile>::default();
        let shared_file = Arc::clone(&file);
        bench.front = Arc::new(move |handles| {
            let args = NotifierArgs {
                health: handles.health.clone(),
                reports: handles.reports.clone(),
                stopping: handles.stopping.clone(),
                setup: setup.subscribe(),
                file: Arc::clone(&shared_file) as _,
            };
            Front { before: Vec::new(), after: vec![args.child()] }
        });

        let mut process = Process::new(&bench);
        process.boot(&bench).await;
        Self { bench, workers, chat, pager, heartbeat, proxy, file, process, sent: 0 }
    }

    pub fn admin(&self) -> Admin {
        self.process.node().handles().admin.clone()
    }

    pub async fn entries(&self) -> Vec<Incident> {
        self.admin().check(Probe::Skip).await.findings.incidents(|_| true)
    }

    /// Sends a hook as the source's provider, which never retries.
    pub async fn send(&mut self, source: &str) {
        if *self.proxy.state.lock().unwrap() == ProxyState::Dead {
            return;
        }
        self.sent += 1;
        let body = format!("hook-{}", self.sent);
        let mac = Hmac::<Sha256>::new_from_slice(SECRET.as_bytes()).unwrap().chain_update(&body);
        let signature = format!("sha256={}", hex::encode(mac.finalize().into_bytes()));
        let headers =
            [("x-hub-signature-256", signature.as_str()), ("x-github-delivery", body.as_str())];
        self.request(PROVIDER, "POST", &format!("/webhooks/{source}"), &headers, &body).await;
    }

    pub async fn request(
        &self,
        from: [u8; 4],
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) {
        let owned = |text: &str| Bytes::from(text.to_owned());
        let head = RequestHead {
            method: method.to_owned(),
            path: path.to_owned(),
            query: None,
            headers: headers.iter().map(|(name, value)| (owned(name), owned(value))).collect(),
            content_length: None,
            remote: Some(from.into()),
            peer: None,
        };
        let addresses = self.process.node().addresses();
        if let Ok(admitted) = addresses.ingest.begin(&head) {
            let _ = timeout(
                Duration::from_secs(11),
                addresses.receiver().receive(admitted, head, owned(body)),
            )
            .await;
        }
    }

    pub async fn kill(&mut self) {
        self.process.end(&self.bench, SimDisk::kill).await;
        self.process.boot(&self.bench).await;
    }

    /// Stops the node in order, with a lame duck period, and starts it again.
    pub async fn restart(&mut self) {
        self.process.node().announce_stop();
        secs(15).await;
        self.process.stop().await;
        self.process.boot(&self.bench).await;
    }

    pub fn set_disk_full(&self, is_full: bool) {
        self.bench.disk.resize(if is_full { 0 } else { 1 << 40 }, 1 << 41);
    }

    /// Dismisses every item that can be dismissed.
    pub async fn dismiss_all(&self) {
        for id in self.entries().await.into_iter().flat_map(|entry| entry.dismiss) {
            let _ = self.admin().dismiss(&id).await;
        }
    }
}
