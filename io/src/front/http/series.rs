//! The connection and TLS series that a listener updates.

use std::collections::BTreeMap;
use std::fmt;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

/// The reason that a request head was rejected: the `kind` label of `ankusa_http_parse_failures_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ParseFailure {
    /// Not HTTP, or a protocol violation: 400, or a closed connection with HTTP/2.
    Invalid,
    /// Different parsers could interpret the request differently: 400.
    Ambiguous,
    /// 414.
    UriTooLong,
    /// 431.
    HeadersTooLarge,
}

/// The reason that the node closed a connection: the `reason` label of `ankusa_http_connections_cut_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Cut {
    /// `idle_timeout_ms`.
    Idle,
    /// `header_timeout_ms`.
    SlowHead,
    /// The client stopped reading the response.
    SlowReader,
    /// `http2.max_resets`.
    Resets,
}

/// The reason that a TLS handshake failed: the `reason` label of `ankusa_tls_handshake_failures_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HandshakeFailure {
    Timeout,
    /// The client closed the connection.
    Closed,
    /// The client does not use TLS, has no TLS parameters in common with the node, or rejected the node's certificate.
    Protocol,
    /// The client's certificate is missing or invalid.
    ClientCertificate,
}

/// The series of one listener. Those of the default value are in no registry.
#[derive(Default)]
pub struct ListenerSeries {
    pub open: Gauge,
    pub at_limit: Counter,
    pub parse_failures: BTreeMap<ParseFailure, Counter>,
    pub proxy_headers: Counter,
    pub cuts: BTreeMap<Cut, Counter>,
    pub evicted: Counter,
    pub handshake_failures: BTreeMap<HandshakeFailure, Counter>,
    pub reloads_ok: Counter,
    pub reloads_failed: Counter,
    /// A function, because the series must not exist until the listener has a certificate.
    pub set_certificate_expiry: Option<Box<dyn Fn(u64) + Send + Sync>>,
}

impl ListenerSeries {
    /// Records that a connection was opened.
    pub(crate) fn opened(&self) {
        self.open.inc();
    }

    /// Records that a connection was closed.
    pub(crate) fn closed(&self) {
        self.open.dec();
    }

    /// Records that the listener reached its connection limit.
    pub(crate) fn at_limit(&self) {
        self.at_limit.inc();
    }

    pub(crate) fn parse_failed(&self, kind: ParseFailure) {
        count(&self.parse_failures, &kind);
    }

    /// Records a missing or malformed PROXY protocol header, and returns their number so far.
    pub(crate) fn proxy_header_rejected(&self) -> u64 {
        self.proxy_headers.inc() + 1
    }

    pub(crate) fn cut(&self, why: Cut) {
        count(&self.cuts, &why);
    }

    /// Records that idle connections were closed in favour of new ones.
    pub(crate) fn evicted(&self, connections: usize) {
        self.evicted.inc_by(connections as u64);
    }

    pub(crate) fn handshake_failed(&self, why: HandshakeFailure) {
        count(&self.handshake_failures, &why);
    }

    /// Records a change of the certificate files, and whether the new files are usable.
    pub(crate) fn reloaded(&self, usable: bool) {
        let counter = if usable { &self.reloads_ok } else { &self.reloads_failed };
        counter.inc();
    }

    /// Sets the expiry of the active certificate, in Unix seconds.
    pub fn certificate_ends(&self, not_after_s: i64) {
        if let Some(set_expiry) = &self.set_certificate_expiry {
            set_expiry(u64::try_from(not_after_s).unwrap_or(0));
        }
    }
}

impl fmt::Debug for ListenerSeries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ListenerSeries").finish_non_exhaustive()
    }
}

fn count<K: Ord>(counters: &BTreeMap<K, Counter>, key: &K) {
    if let Some(counter) = counters.get(key) {
        counter.inc();
    }
}
