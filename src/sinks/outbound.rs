//! The egress guard and the connections that all HTTP sinks of a node share.
//!
//! They are shared because building a TLS connector loads all system root certificates (measured: 137 KiB, and tens of
//! milliseconds in a debug build), and a node may have a sink for each of ten thousand sources.
//!
//! Sinks do not use the HTTP client of the object stores. Deliveries are small requests, thousands per second, and that
//! client's support for redirects, cookies and arbitrary bodies costs as much CPU as the request itself (measured: 12 us
//! more).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use url::Url;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::ports::Clock;

use super::connector::{Connector, Trust};
use super::egress::{GuardedResolver, Lookup, SystemLookup};
use super::pool::Pool;

/// The shared state of all [`super::HttpSink`]s. Built once per node.
pub struct Outbound {
    clock: Arc<dyn Clock>,
    resolver: GuardedResolver,
    plain: Built,
    /// Built for the first `https` sink, so that a node without one can run on a host without root certificates.
    tls: Built,
    /// The pools by origin. A pool is dropped with its last sink.
    pools: Mutex<BTreeMap<String, Weak<Pool>>>,
}

/// A lazily built connector, or the error from building it.
type Built = OnceLock<Result<Connector, String>>;

impl Outbound {
    /// Uses the system resolver.
    pub fn new(egress: Egress, clock: Arc<dyn Clock>) -> Self {
        Self::with_lookup(egress, clock, Arc::new(SystemLookup))
    }

    /// Resolves names with `lookup`. Its results are still checked against `egress`.
    pub fn with_lookup(egress: Egress, clock: Arc<dyn Clock>, lookup: Arc<dyn Lookup>) -> Self {
        let resolver = GuardedResolver { egress: Arc::new(egress), lookup };
        Self {
            clock,
            resolver,
            plain: OnceLock::new(),
            tls: OnceLock::new(),
            pools: Mutex::default(),
        }
    }

    pub(super) fn egress(&self) -> &Egress {
        &self.resolver.egress
    }

    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    /// Returns the connection pool for the origin of a URL.
    ///
    /// # Errors
    /// The pool cannot be created. For TLS, the likely cause is that the host has no root certificates.
    pub(super) fn pool(&self, url: &Url) -> Result<Arc<Pool>, String> {
        let origin = url.origin().ascii_serialization();
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = pools.get(&origin).and_then(Weak::upgrade) {
            return Ok(pool);
        }
        let uri = origin.parse::<http::Uri>().map_err(|error| error.to_string())?;
        let pool = Arc::new(Pool::new(self.connector(url.scheme() == "https")?, uri));
        // Do not prune on every insert: a boot may create ten thousand pools.
        if pools.len().is_power_of_two() {
            pools.retain(|_, pool| pool.strong_count() > 0);
        }
        pools.insert(origin, Arc::downgrade(&pool));
        Ok(pool)
    }

    fn connector(&self, tls: bool) -> Result<Connector, String> {
        let (built, trust) =
            if tls { (&self.tls, Trust::Machine) } else { (&self.plain, Trust::Nobody) };
        let build =
            || Connector::new(self.resolver.clone(), trust).map_err(|error| error.to_string());
        built.get_or_init(build).clone()
    }
}
