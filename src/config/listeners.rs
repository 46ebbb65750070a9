//! The config sections `http` and `admin`: listen addresses, TLS and connection limits.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize, Serializer};

use ankusa_actors::edge::{IngestConfig, Routing};
use ankusa_actors::model::network::Network;
use ankusa_actors::model::stored_headers::StoreHeadersConfig;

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
    /// Headers and query parameters that are not stored with a hook.
    pub store_headers: StoreHeadersConfig,
    pub http2: Http2Config,
    pub tls: TlsConfig,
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
            store_headers: StoreHeadersConfig::default(),
            http2: Http2Config::default(),
            tls: TlsConfig::default(),
        }
    }
}

impl HttpConfig {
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

/// Section `http.tls` or `admin.tls`: TLS 1.2 and 1.3 on that listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate chain in PEM, leaf first. Without it the listener serves plain HTTP.
    pub cert_file: Option<PathBuf>,
    /// The private key in PEM.
    pub key_file: Option<PathBuf>,
    /// The CA certificates in PEM that verify client certificates. Without them no client certificate is requested.
    pub client_ca_file: Option<PathBuf>,
    pub client_auth: ClientAuth,
    /// The timeout from the connect to the end of the handshake, in milliseconds, > 0.
    pub handshake_timeout_ms: u64,
    /// The interval at which the files are checked for changes, in milliseconds, > 0.
    pub reload_interval_ms: u64,
}

/// Whether a client may connect without a certificate when `client_ca_file` is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// A client without a certificate is accepted as unauthenticated.
    Optional,
    Required,
}

impl Default for TlsConfig {
    fn default() -> Self {
        Self {
            cert_file: None,
            key_file: None,
            client_ca_file: None,
            client_auth: ClientAuth::Optional,
            handshake_timeout_ms: 10_000,
            reload_interval_ms: 10_000,
        }
    }
}

/// Section `admin`: the listener for health checks, metrics and the admin API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminConfig {
    /// If false, metrics cannot be scraped over TCP; the control socket still works.
    pub enabled: bool,
    /// 0 to 65535, different from `http.port`; 0 lets the kernel choose.
    pub port: u16,
    /// An IPv4 or IPv6 literal. A non-loopback address requires `tokens`.
    pub ip: IpAddr,
    /// The sampling interval of the state gauges, in milliseconds, > 0.
    pub gauge_interval_ms: u64,
    /// The accepted bearer tokens. If empty, requests are not authenticated and the listener must be on loopback.
    pub tokens: Vec<TokenConfig>,
    /// The hosts besides loopback that a request to the admin or routes port may name in `Host` or `Origin`.
    pub allowed_hosts: Vec<String>,
    pub tls: TlsConfig,
}

impl Default for AdminConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            port: 4002,
            ip: IpAddr::V4(Ipv4Addr::LOCALHOST),
            gauge_interval_ms: 15_000,
            tokens: Vec::new(),
            allowed_hosts: Vec::new(),
            tls: TlsConfig { client_auth: ClientAuth::Required, ..TlsConfig::default() },
        }
    }
}

/// An element of `admin.tokens`: a bearer token and its scopes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenConfig {
    /// Identifies the token in logs. Must be unique.
    pub name: String,
    /// At least 16 bytes.
    pub token: Secret,
    /// `<resource>:read`, `<resource>:write`, `<resource>:*` or `*`. At least one.
    pub scopes: Vec<String>,
}

/// A string that `Debug` and `Serialize` redact.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

impl Secret {
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(super::redact::REDACTED)
    }
}

impl Serialize for Secret {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(super::redact::REDACTED)
    }
}
