//! The egress guard, the proxy and the connections that all sinks of a node share.
//!
//! They are shared because loading the system's root certificates is expensive (measured: 137 KiB, and tens of
//! milliseconds in a debug build), and a node may have a sink for each of ten thousand sources.
//!
//! Sinks do not use the HTTP client of the object stores. Deliveries are small requests, thousands per second, and that
//! client's support for redirects, cookies and arbitrary bodies costs as much CPU as the request itself (measured: 12 us
//! more).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};

use rustls_platform_verifier::Verifier;
use url::Url;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{Clock, Events};

use super::broker::{BrokerProxy, Brokers};
use super::connector::{Connector, Route};
use super::egress::{GuardedResolver, Lookup, SystemLookup};
use super::pool::ConnectionPool;
use super::proxy::{Proxy, ProxyOptions};
use super::tls::{self, TlsClient, Trust};
use super::transform::RenderCapacity;
use super::urls;

/// The shared state of all sinks. Built once per node.
pub struct Outbound {
    clock: Arc<dyn Clock>,
    events: Option<Arc<dyn Events>>,
    pub(super) resolver: GuardedResolver,
    proxy: Option<Arc<Proxy>>,
    pub(super) brokers: Brokers,
    pub(super) renders: RenderCapacity,
    /// Loaded on first use, so that a node that does not need them can run on a host without root certificates.
    system_roots: OnceLock<Result<Arc<Verifier>, rustls::Error>>,
    /// The client of the sinks that have no `tls` files.
    default_tls: OnceLock<Result<Arc<TlsClient>, SinkSpecError>>,
    /// A pool is dropped with its last sink.
    pools: Mutex<BTreeMap<PoolKey, Weak<ConnectionPool>>>,
}

/// The settings that sinks must have in common to share connections.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PoolKey {
    origin: Url,
    /// A sink must never use a connection that was verified or authenticated with another sink's files.
    tls: SinkTls,
    is_forwarded: bool,
}

impl Outbound {
    /// Uses the system resolver.
    pub fn new(egress: Egress, clock: Arc<dyn Clock>) -> Self {
        Self::with_lookup(egress, clock, Arc::new(SystemLookup))
    }

    /// Resolves names with `lookup`. Its results are still checked against `egress`.
    pub fn with_lookup(egress: Egress, clock: Arc<dyn Clock>, lookup: Arc<dyn Lookup>) -> Self {
        Self {
            clock,
            events: None,
            resolver: GuardedResolver { egress: Arc::new(egress), lookup },
            proxy: None,
            brokers: Brokers::default(),
            renders: RenderCapacity::default(),
            system_roots: OnceLock::new(),
            default_tls: OnceLock::new(),
            pools: Mutex::default(),
        }
    }

    /// Sets `node.instance`, which queue messages contain, and `dispatch.sink_concurrency`, the default of
    /// `batch_max_inflight`.
    #[must_use]
    pub fn with_node(mut self, instance: &str, sink_concurrency: Option<usize>) -> Self {
        self.brokers.instance = instance.into();
        self.brokers.sink_concurrency = sink_concurrency;
        self
    }

    /// Reports dropped headers and the events of broker sinks to `events`.
    #[must_use]
    pub fn with_events(self, events: Arc<dyn Events>) -> Self {
        Self { events: Some(events), ..self }
    }

    /// Sends deliveries through a proxy.
    ///
    /// # Errors
    /// The proxy uses TLS, and the host has no root certificates.
    pub fn with_proxy(mut self, options: &ProxyOptions) -> Result<Self, String> {
        self.brokers.proxy =
            Some(BrokerProxy { url: options.url.clone(), resolves_names: options.resolves_names });
        let tls = self.tls_client(&options.url, &SinkTls::default());
        let proxy = Proxy::new(options, tls.map_err(|error| error.problem)?);
        Ok(Self { proxy: Some(Arc::new(proxy)), ..self })
    }

    /// Returns an instance with the same egress guard and proxy, which shares no connection with this one.
    pub(super) fn with_same_routes(&self) -> Self {
        Self {
            resolver: self.resolver.clone(),
            proxy: self.proxy.clone(),
            ..Self::new(self.egress().clone(), self.clock())
        }
    }

    pub(super) fn egress(&self) -> &Egress {
        &self.resolver.egress
    }

    pub fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    pub fn events(&self) -> Option<Arc<dyn Events>> {
        self.events.clone()
    }

    /// Selects the route to `url`. `overrides_host` is true for a sink that sets its own `host` header.
    pub(super) fn route(&self, url: &Url, overrides_host: bool) -> Route {
        self.proxy.as_ref().map_or(Route::Direct, |proxy| proxy.route(url, overrides_host))
    }

    /// Returns the connection pool for the origin of a URL.
    ///
    /// # Errors
    /// A file of `tls` is unusable, or the system's root certificates are needed and the host has none.
    pub(super) fn pool(
        &self,
        url: &Url,
        tls: SinkTls,
        route: Route,
    ) -> Result<Arc<ConnectionPool>, SinkSpecError> {
        // Loaded even if the pool exists, so that each new sink's files are validated.
        let client = self.tls_client(url, &tls)?;

        let is_forwarded = matches!(route, Route::Forward(_));
        let key = PoolKey { origin: urls::origin(url), tls, is_forwarded };
        let mut pools = lock(&self.pools);
        if let Some(pool) = pools.get(&key).and_then(Weak::upgrade) {
            return Ok(pool);
        }

        let connector = Connector {
            origin: key.origin.clone(),
            resolver: self.resolver.clone(),
            route,
            tls: client,
        };
        let pool = Arc::new(ConnectionPool::new(connector));
        // Do not prune on every insert: a boot may create ten thousand pools.
        if pools.len().is_power_of_two() {
            pools.retain(|_, pool| pool.strong_count() > 0);
        }
        pools.insert(key, Arc::downgrade(&pool));
        Ok(pool)
    }

    /// Returns the TLS client for `url`, or `None` for plain HTTP.
    fn tls_client(
        &self,
        url: &Url,
        files: &SinkTls,
    ) -> Result<Option<Arc<TlsClient>>, SinkSpecError> {
        if url.scheme() == "https" {
            self.tls(files).map(Some)
        } else if files.is_empty() {
            Ok(None)
        } else {
            Err(SinkSpecError::new("tls", "requires an https:// url"))
        }
    }

    /// Returns a TLS client that uses `files`, and the system's root certificates if they name no others.
    pub(super) fn tls(&self, files: &SinkTls) -> Result<Arc<TlsClient>, SinkSpecError> {
        let build = || TlsClient::new(files.clone(), self.trust(files)?).map(Arc::new);
        if files.is_empty() { self.default_tls.get_or_init(build).clone() } else { build() }
    }

    fn trust(&self, files: &SinkTls) -> Result<Trust, SinkSpecError> {
        if files.ca_file.is_some() {
            return Ok(Trust::CaFile);
        }
        let roots = self.system_roots.get_or_init(tls::system_roots).clone();
        roots.map(Trust::System).map_err(|error| {
            SinkSpecError::new(
                "url",
                format!("cannot load the system's root certificates: {error}"),
            )
        })
    }
}
