//! Section `http`: the ingest listener.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ankusa_actors::edge::{IngestConfig, Routing};
use ankusa_actors::model::network::Network;
use ankusa_actors::model::stored_headers::{StoreHeadersConfig, StoreHeadersError};
use serde::{Deserialize, Serialize};
use url::Url;

use super::at_least;
use crate::config::key::{child, element};
use crate::config::schema::{Kind, MANY, MAX_BUDGET_BYTES, MIB, MS, over_zero};
use crate::config::{Config, ConfigError, TlsConfig};

pub(crate) const PUBLIC_URL: &str = "http.public_url";

/// Section `http`: the ingest listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// 0 to 65535; 0 lets the kernel choose.
    pub port: u16,
    /// An IPv4 or IPv6 literal.
    pub ip: IpAddr,
    /// The maximum body size, in bytes, > 0 and at most `batcher.max_queue_bytes`. A larger body gets 413.
    pub max_body_bytes: usize,
    /// Whether the file sets `max_body_bytes`, which then also limits the presets that have a larger default. Not a key.
    #[serde(skip)]
    pub max_body_bytes_is_set: bool,
    pub routing: Routing,
    /// The path prefix of every ingest URL; `/` for none.
    pub prefix: String,
    /// The timeout from a request's first byte to the end of its headers, in milliseconds, > 0.
    pub header_timeout_ms: u64,
    /// The timeout from the headers to the end of the body, in milliseconds, > 0. On expiry the response is 400
    /// `body_read_failed`.
    pub body_timeout_ms: u64,
    /// An idle connection is closed after this time, in milliseconds, > 0. If it is shorter than a load balancer's idle
    /// timeout, the balancer sends requests on closed connections.
    pub idle_timeout_ms: u64,
    /// The maximum number of open connections, > 0, if the open file limit allows. Further ones replace idle ones, or wait.
    pub max_connections: usize,
    /// The memory budget of all bodies being received, in bytes, at least `max_body_bytes`. Above it, hooks get 503
    /// `overload`.
    pub max_body_memory_bytes: usize,
    /// The maximum number of headers in a request, 1 to 1000.
    pub max_headers: usize,
    /// The maximum size of a request line and its headers, in bytes, 8192 to 1048576.
    pub max_header_bytes: usize,
    /// Networks of proxies whose X-Forwarded-For header is trusted for the client's address. Default none.
    pub trusted_proxies: Vec<String>,
    /// Whether connections from `trusted_proxies` must start with a PROXY protocol header, which names the client.
    pub proxy_protocol: bool,
    /// Headers and query parameters that are not stored with a hook.
    pub store_headers: StoreHeadersConfig,
    pub http2: Http2Config,
    pub tls: TlsConfig,
    /// The URL at which providers reach this port.
    pub public_url: Option<String>,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            port: 4000,
            ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            max_body_bytes: 8_000_000,
            max_body_bytes_is_set: false,
            routing: Routing::Path,
            prefix: "/webhooks".to_owned(),
            header_timeout_ms: 10_000,
            body_timeout_ms: 30_000,
            idle_timeout_ms: 75_000,
            max_connections: 10_000,
            max_body_memory_bytes: 256 << 20,
            max_headers: 100,
            max_header_bytes: 65_536,
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            store_headers: StoreHeadersConfig::default(),
            http2: Http2Config::default(),
            tls: TlsConfig::default(),
            public_url: None,
        }
    }
}

impl HttpConfig {
    /// Returns `public_url` in the form that the path of a source follows.
    pub(crate) fn public_address(&self) -> Option<&str> {
        self.public_url.as_deref().map(|url| url.trim().trim_end_matches('/'))
    }

    /// Returns the settings that the ingest handler applies to each request.
    pub fn ingest(&self) -> IngestConfig {
        IngestConfig {
            routing: self.routing,
            prefix: self.prefix.trim_end_matches('/').to_owned(),
            max_body_bytes: self.max_body_bytes,
            // Validation has already rejected entries that do not parse.
            trusted_proxies: self
                .trusted_proxies
                .iter()
                .filter_map(|entry| Network::parse(entry).ok())
                .collect(),
        }
    }

    /// Returns the peers that must send a PROXY protocol header.
    pub(crate) fn proxy_protocol_peers(&self) -> Arc<[Network]> {
        if self.proxy_protocol { self.ingest().trusted_proxies } else { Arc::default() }
    }
}

/// Section `http.http2`: HTTP/2 on the ingest port, and its per-connection limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Http2Config {
    /// Whether HTTP/2 is served: with prior knowledge, and over TLS if the client negotiates it.
    pub enabled: bool,
    /// The maximum number of concurrent streams, > 0. The protocol refuses further streams, so the client waits.
    pub max_streams: u32,
    /// The flow-control window of one stream: body bytes that may arrive before they are read, 65535 to 16777216.
    pub stream_window_bytes: u32,
    /// The flow-control window of one connection, in bytes, 65535 to 16777216.
    pub connection_window_bytes: u32,
    /// The maximum frame size, in bytes, 16384 to 16777215.
    pub max_frame_bytes: u32,
    /// The number of streams that a client may reset before their response, > 0. One more closes the connection.
    pub max_resets: usize,
}

impl Default for Http2Config {
    fn default() -> Self {
        Self {
            enabled: true,
            max_streams: 100,
            stream_window_bytes: 131_072,
            connection_window_bytes: 262_144,
            max_frame_bytes: 16_384,
            max_resets: 100,
        }
    }
}

/// The minimum is HTTP/2's initial window size, and a window above the maximum gains nothing.
const WINDOW: Kind = Kind::Whole { min: 65_535, max: 16 * MIB };

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("port", Kind::Port),
    ("ip", Kind::Ip),
    ("max_body_bytes", over_zero(256 * MIB)),
    ("routing", Kind::Word(&["path", "tenant_path"])),
    ("prefix", Kind::Text),
    ("public_url", Kind::TextOrNull),
    ("header_timeout_ms", MS),
    ("body_timeout_ms", MS),
    ("idle_timeout_ms", MS),
    ("max_connections", over_zero(MANY)),
    ("max_body_memory_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("max_headers", over_zero(1_000)),
    // The HTTP parser does not accept a buffer below 8 KiB.
    ("max_header_bytes", Kind::Whole { min: 8_192, max: MIB }),
    ("trusted_proxies[]", Kind::Text),
    ("proxy_protocol", Kind::Flag),
    ("store_headers.drop[]", Kind::Text),
    ("store_headers.hash[]", Kind::Text),
    ("store_headers.drop_query[]", Kind::Text),
    ("http2.enabled", Kind::Flag),
    ("http2.max_streams", over_zero(10_000)),
    ("http2.stream_window_bytes", WINDOW),
    ("http2.connection_window_bytes", WINDOW),
    ("http2.max_frame_bytes", Kind::Whole { min: 16_384, max: 16 * MIB - 1 }),
    ("http2.max_resets", over_zero(MANY)),
];

/// Returns the mistake in a value of `http.public_url`. It may have a password, so the text does not quote it.
pub(crate) fn public_url_problem(text: &str, prefix: &str) -> Option<String> {
    let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let Some(url) = url else { return Some("must start with https:// or http://".to_owned()) };

    let prefix = prefix.trim_end_matches('/');
    if url.query().or(url.fragment()).or(url.password()).is_some() || !url.username().is_empty() {
        Some("must have no query, fragment or credentials".to_owned())
    } else if !prefix.is_empty() && format!("{}/", url.path()).contains(&format!("{prefix}/")) {
        Some(format!("must end before {prefix}, because the node adds that and the source's id"))
    } else {
        None
    }
}

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let problem =
        config.http.public_address().and_then(|url| public_url_problem(url, &config.http.prefix));
    errors.extend(problem.map(|problem| ConfigError::at(PUBLIC_URL, problem)));

    let prefix = &config.http.prefix;
    let segments_are_plain = prefix.trim_matches('/').split('/').all(is_plain_segment);
    if prefix != "/" && !(prefix.starts_with('/') && segments_are_plain) {
        let constraint = "/ or a path like /webhooks, of A-Z a-z 0-9 . _ ~ -";
        errors.push(ConfigError::must("http.prefix", constraint, format!("{prefix:?}")));
    }

    for (at, entry) in config.http.trusted_proxies.iter().enumerate() {
        if let Err(problem) = Network::parse(entry) {
            let key = element("http.trusted_proxies", at);
            errors.push(ConfigError::at(key, format!("{entry:?} {problem}")));
        }
    }
    if config.http.proxy_protocol && config.http.trusted_proxies.is_empty() {
        let text = "needs http.trusted_proxies, the addresses of the proxies that send the header";
        errors.push(ConfigError::at("http.proxy_protocol", text));
    }

    errors.extend(store_headers_errors("http", config.http.store_headers.errors()));
}

fn is_plain_segment(segment: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'~' | b'-');
    !segment.is_empty() && segment != "." && segment != ".." && segment.bytes().all(plain)
}

/// Converts errors in the `store_headers` mapping under `key` to configuration errors.
pub(super) fn store_headers_errors(key: &str, errors: Vec<StoreHeadersError>) -> Vec<ConfigError> {
    let section = child(key, "store_headers");
    let at_key = |error: StoreHeadersError| {
        ConfigError::at(format!("{section}.{}", error.key), error.problem)
    };
    errors.into_iter().map(at_key).collect()
}

pub(super) fn check_buffers(config: &Config, errors: &mut Vec<ConfigError>) {
    let http = &config.http;
    let http2 = &http.http2;
    errors.extend(at_least(
        "http.max_body_memory_bytes",
        http.max_body_memory_bytes as u64,
        "http.max_body_bytes",
        http.max_body_bytes as u64,
    ));
    // Otherwise a stream could never use its full window.
    errors.extend(at_least(
        "http.http2.connection_window_bytes",
        http2.connection_window_bytes.into(),
        "http.http2.stream_window_bytes",
        http2.stream_window_bytes.into(),
    ));
}
