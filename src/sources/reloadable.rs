//! The part of the rules that a reload replaces: the way to the outside, the retries that claims must outlast, the
//! destinations, and the defaults of new sources.
//!
//! A sink keeps the routes that it was built with, so the reloader builds every source again after a change of `egress` or
//! `destinations`.

use std::fmt;
use std::sync::Arc;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::ports::{Clock, Events, KeyClient};
use async_trait::async_trait;
use tokio::sync::watch;

use super::SourceRules;
use super::claim_expiry::ClaimExpiry;
use super::destinations::SharedDestinations;
use crate::config::key::element;
use crate::config::{Config, ConfigError, EgressSection, SourceDefaults};
use crate::sinks::{HttpKeyClient, Outbound, ProxyOptions};

#[derive(Clone)]
pub(super) struct ReloadableRules {
    routes: Arc<EgressRoutes>,
    pub(super) claim_expiry: Option<ClaimExpiry>,
    destinations: Arc<SharedDestinations>,
    pub(super) source_defaults: Arc<SourceDefaults>,
}

impl ReloadableRules {
    pub(super) fn new(config: &Config, routes: Arc<EgressRoutes>) -> Self {
        Self {
            routes,
            claim_expiry: ClaimExpiry::of(config),
            destinations: Arc::new(SharedDestinations::of(config)),
            source_defaults: Arc::new(SourceDefaults::of(config)),
        }
    }
}

/// The section `egress`, and the clients that obey it.
pub(super) struct EgressRoutes {
    pub(super) egress: EgressSection,
    pub(super) outbound: Outbound,
    pub(super) key_client: HttpKeyClient,
}

impl EgressRoutes {
    pub(super) fn new(
        config: &Config,
        clock: &Arc<dyn Clock>,
        events: Option<Arc<dyn Events>>,
    ) -> Result<Self, ConfigError> {
        let egress = Egress::new(&config.egress).map_err(|error| {
            let key = element("egress.allow", error.index);
            ConfigError::at(key, format!("{:?} {}", error.entry, error.problem))
        })?;

        let mut outbound = Outbound::new(egress, Arc::clone(clock))
            .with_node(&config.node.instance, config.dispatch.sink_concurrency);
        if let Some(proxy) = &config.egress.proxy
            && !proxy.0.is_empty()
        {
            let invalid = |text: String| ConfigError::at("egress.proxy", text);
            let options = ProxyOptions {
                url: proxy.url().map_err(|text| invalid(text.to_owned()))?,
                no_proxy: config.egress.no_proxy.clone().unwrap_or_default(),
                resolves_names: config.egress.proxy_dns,
            };
            outbound = outbound.with_proxy(&options).map_err(invalid)?;
        }

        if let Some(directory) = &config.egress.api_tls_dir
            && !directory.is_absolute()
        {
            let got = format!("{directory:?}");
            return Err(ConfigError::must("egress.api_tls_dir", "an absolute path", got));
        }

        if let Some(events) = events {
            outbound = outbound.with_events(events);
        }
        let key_client = HttpKeyClient::new(&outbound);
        Ok(Self { egress: config.egress.clone(), outbound, key_client })
    }
}

impl SourceRules {
    pub(super) fn routes(&self) -> Arc<EgressRoutes> {
        Arc::clone(&self.reloadable.borrow().routes)
    }

    pub(super) fn destinations(&self) -> Arc<SharedDestinations> {
        Arc::clone(&self.reloadable.borrow().destinations)
    }

    pub(crate) fn key_client(&self) -> Arc<dyn KeyClient> {
        Arc::new(CurrentKeyClient(self.reloadable.subscribe()))
    }

    /// Returns the rules of a reloaded configuration. They share this one's connections unless `egress` has changed.
    ///
    /// # Errors
    /// The `egress` section is invalid.
    pub(crate) fn reloaded(&self, config: &Config) -> Result<Self, ConfigError> {
        let mut routes = self.routes();
        if routes.egress != config.egress {
            let clock = routes.outbound.clock();
            let events = routes.outbound.events();
            routes = Arc::new(EgressRoutes::new(config, &clock, events)?);
        }
        let credential_files = self.credential_files.clone();
        Ok(Self { credential_files, ..Self::with_routes(config, routes) })
    }

    /// Makes the result of [`Self::reloaded`] effective for everything that is built or fetched from now on.
    pub(crate) fn adopt(&self, reloaded: &Self) {
        self.reloadable.send_replace(reloaded.reloadable.borrow().clone());
    }
}

struct CurrentKeyClient(watch::Receiver<ReloadableRules>);

impl fmt::Debug for CurrentKeyClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CurrentKeyClient")
    }
}

#[async_trait]
impl KeyClient for CurrentKeyClient {
    async fn get(&self, url: &str, max_bytes: usize) -> Result<(u16, Vec<u8>), String> {
        let routes = Arc::clone(&self.0.borrow().routes);
        routes.key_client.get(url, max_bytes).await
    }
}
