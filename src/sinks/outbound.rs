//! The HTTP clients all sinks of a node share: the guard before them, and their connections.
//!
//! Shared because a client that speaks TLS reads every root certificate of the machine as it is built (measured: 137 KiB
//! and tens of milliseconds in a debug build), and a node may have a sink for each of ten thousand sources.
//!
//! Not the client of the object stores: a delivery is a small request, one of thousands a second, and what that one does
//! for redirects, cookies and bodies of any kind costs as much CPU as the request itself (measured: 12 us more).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use ankusa_actors::model::egress::Egress;
use ankusa_actors::ports::Clock;

use super::connector::{Connector, Trust};
use super::egress::{GuardedResolver, Lookup, SystemLookup};

/// Idle connections kept a worker. More deliveries at once than this open connections they do not keep.
const POOL_MAX_IDLE_CONNECTIONS: usize = 64;

/// How long an idle connection is kept, in milliseconds: below the 5 s after which common servers close theirs, so that
/// a delivery seldom meets a connection that is being closed under it.
const POOL_IDLE_TIMEOUT_MS: u64 = 4_000;

/// Sends one request at a time a connection, and never one that was begun a second time: trying again is for the retry
/// policy, which counts.
pub(super) type Client = legacy::Client<Connector, Full<Bytes>>;

/// What [`super::HttpSink`]s deliver through. Built once a node.
pub struct Outbound {
    clock: Arc<dyn Clock>,
    resolver: GuardedResolver,
    plain: Built,
    /// Built for the first `https` sink: a machine without root certificates can run a node that needs none.
    tls: Built,
}

/// A client, or why there can be none.
type Built = OnceLock<Result<Client, String>>;

impl Outbound {
    /// Names are resolved by the machine.
    pub fn new(egress: Egress, clock: Arc<dyn Clock>) -> Self {
        Self::with_lookup(egress, clock, Arc::new(SystemLookup))
    }

    /// Names are resolved by `lookup`. What it answers is judged by `egress` all the same.
    pub fn with_lookup(egress: Egress, clock: Arc<dyn Clock>, lookup: Arc<dyn Lookup>) -> Self {
        let resolver = GuardedResolver { egress: Arc::new(egress), lookup };
        Self { clock, resolver, plain: OnceLock::new(), tls: OnceLock::new() }
    }

    pub(super) fn egress(&self) -> &Egress {
        &self.resolver.egress
    }

    pub(super) fn clock(&self) -> Arc<dyn Clock> {
        Arc::clone(&self.clock)
    }

    /// The client for a scheme.
    ///
    /// # Errors
    ///
    /// Why there is none, for TLS most likely that the machine has no root certificates.
    pub(super) fn client(&self, tls: bool) -> Result<Client, String> {
        let (built, trust) =
            if tls { (&self.tls, Trust::Machine) } else { (&self.plain, Trust::Nobody) };
        built.get_or_init(|| self.build(trust)).clone()
    }

    fn build(&self, trust: Trust) -> Result<Client, String> {
        let connector = Connector::new(self.resolver.clone(), trust);
        let connector = connector.map_err(|error| error.to_string())?;
        let client = legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(POOL_MAX_IDLE_CONNECTIONS)
            .pool_idle_timeout(Duration::from_millis(POOL_IDLE_TIMEOUT_MS))
            .build(connector);
        Ok(client)
    }
}
