//! The connection and TLS series of each listener.

use std::sync::atomic::{AtomicI64, AtomicU64};

use ankusa_io::front::http::series::{Cut, HandshakeFailure, ListenerSeries, ParseFailure};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::Family;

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
        let (certificate_ends, name) = (self.certificate_ends.clone(), listener.to_owned());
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
            set_certificate_expiry: Some(Box::new(move |not_after_s| {
                certificate_ends.of([("listener", &name)]).set(not_after_s);
            })),
        }
    }
}
