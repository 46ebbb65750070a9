//! Builds the [`Ports`] and [`NodeSettings`] of a node under test, so that a test names only what it changes.

use std::sync::Arc;

use ractor::ActorProcessingErr;

use super::{Node, NodeOptions, NodeSettings, Ports, Roles};
use crate::dispatch::{DispatchConfig, RetryConfig};
use crate::edge::{IngestConfig, QuarantineConfig, RateLimitsConfig, Routing};
use crate::model::value_version::ValueVersion;
use crate::ports::sim::{JournalEvents, SimClock, SimCpu, SimEntropy};
use crate::ports::{Clock, Cpu, Engine, Entropy, Events};
use crate::queue::{BatcherConfig, DedupeConfig, TenantsConfig};
use crate::sources::SourceSetup;
use crate::store::StoreConfig;
use crate::tree::{MakeFront, no_front};

/// A node under test, before it starts. Every port except the engine defaults to a simulated one.
#[must_use]
pub struct NodeBuilder {
    ports: Ports,
    settings: NodeSettings,
    options: NodeOptions,
    front: MakeFront,
    is_monitored: bool,
}

impl NodeBuilder {
    /// The initial time of the default clock, in Unix milliseconds.
    pub const EPOCH_MS: u64 = 1_700_000_000_000;

    /// A node on `engine` with [`Self::default_settings`], an idle CPU and no listeners.
    pub fn on(engine: Arc<dyn Engine>) -> Self {
        Self {
            ports: Ports {
                engine,
                clock: Arc::new(SimClock::at(Self::EPOCH_MS)),
                cpu: Arc::new(SimCpu::busy_percent(0)),
                entropy: Arc::new(SimEntropy::seeded(7)),
                events: Arc::<JournalEvents>::default(),
            },
            settings: Self::default_settings(),
            options: NodeOptions::default(),
            front: no_front(),
            is_monitored: false,
        }
    }

    /// The edge role alone, with hooks under `/webhooks` and every limit at its default.
    pub fn default_settings() -> NodeSettings {
        NodeSettings {
            instance: "test".to_owned(),
            roles: Roles { edge: true, dispatch: false, storage: false },
            value_version: ValueVersion::V0,
            ingest: IngestConfig {
                routing: Routing::Path,
                prefix: "/webhooks".to_owned(),
                max_body_bytes: 1 << 20,
                trusted_proxies: Arc::default(),
            },
            rate_limits: RateLimitsConfig::default(),
            quarantine: QuarantineConfig::default(),
            routes: None,
            batcher: BatcherConfig::default(),
            tenants: TenantsConfig::default(),
            dedupe: DedupeConfig::default(),
            store: StoreConfig::default(),
            dispatch: DispatchConfig {
                retry: RetryConfig::plain_backoff(),
                ..DispatchConfig::default()
            },
        }
    }

    pub fn clock(mut self, clock: Arc<dyn Clock>) -> Self {
        self.ports.clock = clock;
        self
    }

    pub fn cpu(mut self, cpu: Arc<dyn Cpu>) -> Self {
        self.ports.cpu = cpu;
        self
    }

    pub fn entropy(mut self, entropy: Arc<dyn Entropy>) -> Self {
        self.ports.entropy = entropy;
        self
    }

    pub fn events(mut self, events: Arc<dyn Events>) -> Self {
        self.ports.events = events;
        self
    }

    pub fn settings(mut self, settings: NodeSettings) -> Self {
        self.settings = settings;
        self
    }

    pub fn options(mut self, options: NodeOptions) -> Self {
        self.options = options;
        self
    }

    pub fn front(mut self, front: MakeFront) -> Self {
        self.front = front;
        self
    }

    /// Sets whether the health monitor runs. By default it does not, because its writes would take the faults that a test has
    /// prepared for others.
    pub fn monitored(mut self, is_monitored: bool) -> Self {
        self.is_monitored = is_monitored;
        self
    }

    /// Starts the node.
    ///
    /// # Errors
    /// As [`Node::start`].
    pub async fn start(
        mut self,
        sources: impl Into<SourceSetup>,
    ) -> Result<Node, ActorProcessingErr> {
        self.options.health.is_monitored = self.is_monitored;
        Node::start_with(self.ports, self.settings, self.options, sources, self.front).await
    }
}
