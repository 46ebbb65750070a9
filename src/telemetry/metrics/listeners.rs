//! The connection and TLS series of each listener.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;
use super::series::count;

/// The reason that a request head was rejected: the `kind` label of `ankusa_http_parse_failures_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ParseFailure {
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
pub(crate) enum Cut {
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
pub(crate) enum HandshakeFailure {
    Timeout,
    /// The client closed the connection.
    Closed,
    /// The client does not use TLS, has no TLS parameters in common with the node, or rejected the node's certificate.
    Protocol,
    /// The client's certificate is missing or invalid.
    ClientCertificate,
}

const PARSE_FAILURES: [(ParseFailure, &str); 4] = [
    (ParseFailure::Invalid, "invalid"),
    (ParseFailure::Ambiguous, "ambiguous"),
    (ParseFailure::UriTooLong, "uri_too_long"),
    (ParseFailure::HeadersTooLarge, "headers_too_large"),
];

const CUTS: [(Cut, &str); 4] = [
    (Cut::Idle, "idle"),
    (Cut::SlowHead, "slow_head"),
    (Cut::SlowReader, "slow_reader"),
    (Cut::Resets, "resets"),
];

const HANDSHAKE_FAILURES: [(HandshakeFailure, &str); 4] = [
    (HandshakeFailure::Timeout, "timeout"),
    (HandshakeFailure::Closed, "closed"),
    (HandshakeFailure::Protocol, "protocol"),
    (HandshakeFailure::ClientCertificate, "client_certificate"),
];

/// The metric families that all listeners share.
#[derive(Debug)]
pub(super) struct ListenerFamilies {
    open: Family<Gauge>,
    at_limit: Family<Counter>,
    parse_failures: Family<Counter>,
    cuts: Family<Counter>,
    handshake_failures: Family<Counter>,
    reloads: Family<Counter>,
    certificate_ends: Family<Gauge<u64, AtomicU64>>,
}

impl ListenerFamilies {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            open: to.add(
                "ankusa_http_connections",
                "Open connections",
                Family::new(Gauge::<i64, AtomicI64>::default),
            ),
            at_limit: to.counters(
                "ankusa_http_connections_at_limit",
                "Times that new connections waited at the connection limit",
            ),
            parse_failures: to.counters(
                "ankusa_http_parse_failures",
                "Rejected request heads: `invalid`, `ambiguous`, `headers_too_large`, \
                 `uri_too_long`, or `proxy_protocol` for a missing or malformed PROXY protocol \
                 header",
            ),
            cuts: to.counters(
                "ankusa_http_connections_cut",
                "Connections closed by the node: `idle`, `slow_head`, `slow_reader`, `resets`, \
                 or `evicted` for a new connection at the limit",
            ),
            handshake_failures: to.counters(
                "ankusa_tls_handshake_failures",
                "Failed TLS handshakes: `protocol`, `client_certificate`, `timeout` or `closed`",
            ),
            reloads: to.counters(
                "ankusa_tls_reloads",
                "Reloads of changed certificate files: `ok` or `error`",
            ),
            certificate_ends: to.add(
                "ankusa_tls_certificate_expiry_timestamp_seconds",
                "Expiry of the active certificate, in Unix time",
                Family::new(Gauge::default),
            ),
        }
    }

    /// Creates the series of one listener, at zero.
    pub(super) fn of(&self, listener: &str) -> ListenerSeries {
        let label = ("listener", listener);
        ListenerSeries {
            open: self.open.of([label]),
            at_limit: self.at_limit.of([label]),
            parse_failures: PARSE_FAILURES
                .map(|(kind, name)| (kind, self.parse_failures.of([label, ("kind", name)])))
                .into(),
            proxy_headers: self.parse_failures.of([label, ("kind", "proxy_protocol")]),
            cuts: CUTS.map(|(cut, name)| (cut, self.cuts.of([label, ("reason", name)]))).into(),
            evicted: self.cuts.of([label, ("reason", "evicted")]),
            handshake_failures: HANDSHAKE_FAILURES
                .map(|(why, name)| (why, self.handshake_failures.of([label, ("reason", name)])))
                .into(),
            reloads_ok: self.reloads.of([label, ("result", "ok")]),
            reloads_failed: self.reloads.of([label, ("result", "error")]),
            listener: listener.to_owned(),
            certificate_ends: self.certificate_ends.clone(),
        }
    }
}

/// The series of one listener.
#[derive(Clone, Debug)]
pub struct ListenerSeries {
    open: Gauge,
    at_limit: Counter,
    parse_failures: BTreeMap<ParseFailure, Counter>,
    proxy_headers: Counter,
    cuts: BTreeMap<Cut, Counter>,
    evicted: Counter,
    handshake_failures: BTreeMap<HandshakeFailure, Counter>,
    reloads_ok: Counter,
    reloads_failed: Counter,
    listener: String,
    /// Has no series for this listener until it has a certificate.
    certificate_ends: Family<Gauge<u64, AtomicU64>>,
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
    pub(crate) fn certificate_ends(&self, not_after_s: i64) {
        let series = self.certificate_ends.of([("listener", &self.listener)]);
        series.set(u64::try_from(not_after_s).unwrap_or(0));
    }
}
