//! Assembles a node from a configuration, for the [boot](super::boot) and for every [offline command](crate::offline).

use std::sync::Arc;

use ankusa_actors::edge::source_store::SecretsSetup;
use ankusa_actors::node::{NodeOptions, Ports};
use ankusa_actors::ports::{Clock, Events};
use ankusa_actors::purpose::Access;
use ankusa_actors::sources::SourceSetup;

use super::boot::{TreeInputs, keys};
use super::open::{Opened, Purpose};
use super::stores::{self, OpenedStores};
use super::{SetupError, parts};
use crate::config::Config;
use crate::host::{self, HostClock, HostCpu, HostEntropy, WatchedClock};
use crate::sources::SourceRules;
use crate::telemetry::metrics::Metrics;

/// The parts of a node that need neither its directory nor its object stores. Building them changes nothing on disk.
pub(crate) struct NodeAssembly {
    /// The configuration that the node runs with.
    pub(crate) config: Config,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) rules: Arc<SourceRules>,
    pub(crate) sources: SourceSetup,
    secrets: SecretsSetup,
}

impl NodeAssembly {
    /// `fitted` is the `given` configuration with this host's limits. Sources are validated against `given`, so that their
    /// validity does not depend on the host.
    pub(super) fn new(
        given: &Config,
        fitted: Config,
        secrets: SecretsSetup,
        metrics: Metrics,
    ) -> Result<Self, SetupError> {
        let metrics = Arc::new(metrics);
        let clock: Arc<dyn Clock> = Arc::new(HostClock);
        let rules = Arc::new(SourceRules::with_events(given, &clock, Arc::clone(&metrics) as _)?);

        let sources = parts::sources(&fitted, &rules)?;
        Ok(Self { config: fitted, metrics, rules, sources, secrets })
    }

    /// Like [`Self::new`], for a command that runs no listener of its own.
    pub(crate) async fn offline(given: &Config, fitted: Config) -> Result<Self, SetupError> {
        let secrets = keys::load(&fitted.secrets).await?;
        let metrics = Metrics::new(&fitted);
        Self::new(given, fitted, secrets, metrics)
    }

    pub(crate) fn open_object_stores(&self) -> Result<OpenedStores, SetupError> {
        stores::open(&self.config, &host::world(Arc::clone(&self.metrics) as _))
    }

    /// Returns the options of the tree, without the intake log, which the caller opens if it needs one.
    pub(crate) fn options(
        &self,
        objects: &OpenedStores,
        purpose: Purpose,
    ) -> Result<NodeOptions, SetupError> {
        let options = parts::options(&self.config, objects, self.secrets.clone(), &self.rules)?;
        Ok(options.for_purpose(purpose))
    }

    /// Returns the inputs of the tree for the purpose of `store`, without the intake log.
    pub(crate) fn tree_inputs(
        &self,
        store: Opened,
        objects: &OpenedStores,
        cpu: HostCpu,
    ) -> Result<TreeInputs, SetupError> {
        let options = self.options(objects, store.purpose())?;
        Ok(TreeInputs {
            ports: self.ports(store, cpu),
            settings: parts::settings(&self.config),
            options,
        })
    }

    /// Returns the ports of a node on this host.
    pub(crate) fn ports(&self, store: Opened, cpu: HostCpu) -> Ports {
        let events: Arc<dyn Events> = Arc::clone(&self.metrics) as _;
        let clock_notes = if store.purpose().rules().clock_notes == Access::Write {
            self.config.instance_dir()
        } else {
            // The clock keeps no notes in a directory that does not exist.
            store.path().join(&self.config.node.instance)
        };
        Ports {
            cpu: Arc::new(cpu),
            engine: Arc::new(store.with_events(Arc::clone(&events))),
            clock: WatchedClock::start(Arc::new(HostClock), Arc::clone(&events), &clock_notes),
            entropy: Arc::new(HostEntropy),
            events,
        }
    }
}
