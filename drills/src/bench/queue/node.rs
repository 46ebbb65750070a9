//! The node's supervision tree in this process: the store, the Writer and dispatch. Hooks are submitted to the batchers
//! as the edge does after verification. There are no sockets, so only the queue is measured.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ankusa_actors::archive::ArchiveHandle;
use ankusa_actors::dispatch::DispatchConfig;
use ankusa_actors::edge::{IngestConfig, QuarantineConfig, RateLimitsConfig, Routing};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::forward::ForwardPolicy;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::rate_limit::Limits;
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::model::verify::Verifier;
use ankusa_actors::node::{Node, NodeOptions, NodeSettings, Ports, Roles};
use ankusa_actors::ports::{Clock, Delivery, Event, Events, Outcome, Sink};
use ankusa_actors::queue::{BatcherConfig, DedupeConfig, NewHook, TenantsConfig};
use ankusa_actors::sources::{Answers, LaneRules, OnVerifyFailure, Source, Sources, Switches};
use ankusa_actors::store::StoreConfig;
use ankusa_actors::tree::Front;
use ankusa_node::host::{HostClock, HostCpu, HostEntropy};
use ankusa_node::rocks::{RocksEngine, RocksOptions};
use async_trait::async_trait;
use bytes::Bytes;

use super::timed::{ScanTimes, TimedEngine};
use crate::bench::requests::body;
use crate::harness::drill::CannotInject;

/// The sink module name in the benchmark's rows.
pub(super) const MODULE: &str = "Elixir.Ankusa.Sink.Http";

/// The source whose sink responds immediately.
pub(super) const QUICK: &str = "quick";

/// The source whose sink never responds.
pub(super) const HANGING: &str = "hanging";

/// The tenant of the prefilled rows and of the hanging source.
pub(super) const OLD_TENANT: &str = "idle-1";

/// Timeout for the tree to stop. Attempts on the hanging sink are aborted.
const STOP_WITHIN: Duration = Duration::from_secs(60);

/// Discards all events.
struct Silent;

impl Events for Silent {
    fn emit(&self, _: &Event<'_>) {}
}

/// A sink that accepts every hook immediately.
#[derive(Debug, Default)]
pub(super) struct Quick {
    taken: AtomicU64,
}

impl Quick {
    pub(super) fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }
}

#[async_trait]
impl Sink for Quick {
    fn module(&self) -> &'static str {
        MODULE
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        self.taken.fetch_add(1, Ordering::Relaxed);
        Outcome::Ok
    }
}

/// A sink that never responds.
struct Hanging;

#[async_trait]
impl Sink for Hanging {
    fn module(&self) -> &'static str {
        MODULE
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        std::future::pending().await
    }
}

/// A running tree.
pub(super) struct Tree {
    node: Node,
    pub(super) quick: Arc<Quick>,
    pub(super) scans: ScanTimes,
    modules: Arc<[&'static str]>,
    bodies: Vec<Bytes>,
    clock: HostClock,
    number: AtomicU64,
}

impl Tree {
    /// Starts a tree on the store in `directory`.
    pub(super) async fn start(directory: &Path, roles: Roles) -> Result<Self, CannotInject> {
        Self::start_with(directory, roles, NodeOptions::default()).await
    }

    pub(super) async fn start_with(
        directory: &Path,
        roles: Roles,
        options: NodeOptions,
    ) -> Result<Self, CannotInject> {
        let (quick, scans) = (Arc::new(Quick::default()), ScanTimes::default());
        let engine = RocksEngine::new(directory, RocksOptions::default());
        let ports = Ports {
            cpu: Arc::new(HostCpu { main: tokio::runtime::Handle::current(), dispatch: None }),
            engine: Arc::new(TimedEngine::over(engine, scans.clone())),
            clock: Arc::new(HostClock),
            entropy: Arc::new(HostEntropy),
            events: Arc::new(Silent),
        };
        let hanging =
            Source { tenant: OLD_TENANT.to_owned(), ..source(HANGING, Arc::new(Hanging)) };
        let sources: Sources =
            [source(QUICK, Arc::clone(&quick) as _), hanging].into_iter().collect();
        let front = Arc::new(|_: &_| Front { before: Vec::new(), after: Vec::new() });
        let node =
            Node::start_with(ports, settings(roles), options, Arc::new(sources), front).await;
        let node = node.map_err(|error| CannotInject(format!("cannot start the tree: {error}")))?;
        let modules = [MODULE].into_iter().collect();
        let bodies = (0..64).map(|number| Bytes::from(body(number))).collect();
        let number = AtomicU64::new(0);
        Ok(Self { node, quick, scans, modules, bodies, clock: HostClock, number })
    }

    pub(super) fn archive(&self) -> &ArchiveHandle {
        &self.node.addresses().archive
    }

    pub(super) fn wake_dispatch(&self) {
        self.node.addresses().dispatch.wake();
    }

    pub(super) fn store(&self) -> &ankusa_actors::store::StoreHandle {
        &self.node.addresses().store
    }

    /// Submits a hook and waits for its ack. Returns false if it was rejected.
    pub(super) async fn ack(&self, source: &str, tenant: &str) -> bool {
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        let at =
            |count: usize| usize::try_from(number).unwrap_or(0).checked_rem(count).unwrap_or(0);
        let batchers = &self.node.addresses().batchers;
        let body = self.bodies.get(at(self.bodies.len())).cloned().unwrap_or_default();
        let envelope = envelope(number, self.clock.now_ms(), source, tenant, body);
        let hook = NewHook {
            envelope,
            sinks: Arc::clone(&self.modules),
            lanes: Vec::new(),
            key_ttl_ms: None,
        };
        let Some(Ok((waiting, deadline))) =
            batchers.get(at(batchers.len())).map(|batcher| batcher.submit(hook))
        else {
            return false;
        };
        let answer = waiting.answer(deadline).await;
        matches!(answer, ankusa_actors::queue::CommitAnswer::Committed(_))
    }

    /// Stops the tree, the store last.
    pub(super) async fn stop(self) -> Result<(), CannotInject> {
        if self.node.stop(STOP_WITHIN).await {
            Ok(())
        } else {
            Err(CannotInject(format!("cannot stop the tree within {STOP_WITHIN:?}")))
        }
    }
}

/// Builds the envelope of a provider's push event, with headers from the benchmark's requests.
pub(super) fn envelope(
    number: u64,
    now_ms: u64,
    source: &str,
    tenant: &str,
    body: Bytes,
) -> Envelope {
    let header = |name: &'static str, value: &'static str| {
        (Bytes::from_static(name.as_bytes()), Bytes::from_static(value.as_bytes()))
    };
    Envelope {
        id: HookId::v7(now_ms, u128::from(number)),
        source_id: source.to_owned(),
        tenant_id: Some(tenant.to_owned()),
        received_at_ms: now_ms,
        method: "POST".to_owned(),
        path: "/webhooks/github".to_owned(),
        query: None,
        headers: vec![
            header("user-agent", "GitHub-Hookshot/044aadd"),
            header("content-type", "application/json"),
            header("x-github-event", "push"),
        ],
        content_type: Some(Bytes::from_static(b"application/json")),
        body,
        dedupe_key: None,
        verification: None,
    }
}

fn source(id: &str, sink: Arc<dyn Sink>) -> Source {
    let sinks = vec![sink];
    Source {
        id: id.to_owned(),
        tenant: "default".to_owned(),
        verifier: Verifier::None,
        passed: Verifier::None.passed(),
        answers: Answers::default(),
        on_verify_failure: OnVerifyFailure::Reject,
        modules: Source::modules_of(&sinks),
        sinks,
        lanes: LaneRules::default(),
        dedupe: None,
        forward: ForwardPolicy::All,
        stored_headers: Default::default(),
        trust_url_tenant: false,
        rate_limit: Limits::default(),
        switches: Switches::default(),
        lineage: None,
    }
}

fn settings(roles: Roles) -> NodeSettings {
    NodeSettings {
        instance: "bench".to_owned(),
        roles,
        value_version: ValueVersion::V0,
        ingest: IngestConfig {
            routing: Routing::Path,
            prefix: String::new(),
            max_body_bytes: 1 << 20,
            trusted_proxies: Arc::default(),
        },
        rate_limits: RateLimitsConfig::default(),
        quarantine: QuarantineConfig::default(),
        routes: None,
        batcher: BatcherConfig::default(),
        dedupe: DedupeConfig::default(),
        tenants: TenantsConfig::default(),
        // Disable the scrub, so that only the measured work reads.
        store: StoreConfig { scrub_bytes_per_s: 0, ..StoreConfig::default() },
        // The recommended setting with a hanging sink: it cannot occupy every slot.
        dispatch: DispatchConfig { sink_concurrency: Some(16), ..DispatchConfig::default() },
    }
}
