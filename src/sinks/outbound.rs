//! What all HTTP sinks of a node share: the guard before them, and their connections.
//!
//! Shared because a connector that speaks TLS reads every root certificate of the machine as it is built (measured: 137 KiB
//! and tens of milliseconds in a debug build), and a node may have a sink for each of ten thousand sources.
//!
//! Not the client of the object stores: a delivery is a small request, one of thousands a second, and what that one does
//! for redirects, cookies and bodies of any kind costs as much CPU as the request itself (measured: 12 us more).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use url::Url;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::ports::Clock;

use super::connector::{Connector, Trust};
use super::egress::{GuardedResolver, Lookup, SystemLookup};
use super::pool::Pool;

/// What [`super::HttpSink`]s deliver through. Built once a node.
pub struct Outbound {
    clock: Arc<dyn Clock>,
    resolver: GuardedResolver,
    plain: Built,
    /// Built for the first `https` sink: a machine without root certificates can run a node that needs none.
    tls: Built,
    /// By origin. A pool goes with its last sink.
    pools: Mutex<BTreeMap<String, Weak<Pool>>>,
}

/// A connector, or why there can be none.
type Built = OnceLock<Result<Connector, String>>;

impl Outbound {
    /// Names are resolved by the machine.
    pub fn new(egress: Egress, clock: Arc<dyn Clock>) -> Self {
        Self::with_lookup(egress, clock, Arc::new(SystemLookup))
    }

    /// Names are resolved by `lookup`. What it answers is judged by `egress` all the same.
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

    /// The connections to the origin of a URL.
    ///
    /// # Errors
    ///
    /// Why there can be none, for TLS most likely that the machine has no root certificates.
    pub(super) fn pool(&self, url: &Url) -> Result<Arc<Pool>, String> {
        let origin = url.origin().ascii_serialization();
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = pools.get(&origin).and_then(Weak::upgrade) {
            return Ok(pool);
        }
        let uri = origin.parse::<http::Uri>().map_err(|error| error.to_string())?;
        let pool = Arc::new(Pool::new(self.connector(url.scheme() == "https")?, uri));
        // Not for each new one: a boot may make ten thousand.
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
