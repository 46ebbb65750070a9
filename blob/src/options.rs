//! The options that all HTTP adapters share, with their defaults.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::proxy::ProxyUrl;

/// The transport options of one store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TransportOptions {
    /// The time limit of an operation in milliseconds, > 0. It covers attempts, backoff, parts and token refreshes.
    pub op_deadline_ms: u64,
    /// The timeout of an attempt that transfers at most 1 MiB, in milliseconds, > 0.
    pub timeout_ms: u64,
    /// The timeout of an attempt that transfers more, in milliseconds, > 0.
    pub upload_timeout_ms: u64,
    /// Attempts after the first, 0 to 100. Unless it is 0, throttling is retried until the deadline.
    pub retries: u32,
    /// Consecutive requests that fail after their retries before the breaker opens; 0 for no breaker.
    pub breaker_failures: u32,
    /// The breaker opens if the p99 latency of the last 100 small requests exceeds this, in milliseconds, > 0.
    pub breaker_slow_ms: u64,
    /// The time the breaker stays open before it allows a trial request, in milliseconds, > 0.
    pub breaker_open_ms: u64,
    /// Larger objects use a multipart upload. At least `multipart_part_bytes`.
    pub multipart_threshold_bytes: u64,
    /// The size of a part, in bytes: 5 MiB or more and a multiple of 256 KiB.
    pub multipart_part_bytes: u64,
    /// The connection limit of the endpoint is `pool_size` times `pool_count`, each > 0.
    pub pool_size: u32,
    pub pool_count: u32,
    /// The longest wait for a free connection, in milliseconds, > 0.
    pub pool_timeout: u64,
    /// A PEM file with the trusted root certificates; `None` for the system's.
    pub cacertfile: Option<PathBuf>,
    /// The HTTP proxy for the store and its token service; `None` or empty for direct connections.
    pub proxy: Option<ProxyUrl>,
    /// Comma-separated domains, addresses and networks that bypass `proxy`.
    pub no_proxy: Option<String>,
}

impl Default for TransportOptions {
    fn default() -> Self {
        Self {
            op_deadline_ms: 120_000,
            timeout_ms: 10_000,
            upload_timeout_ms: 60_000,
            retries: 2,
            breaker_failures: 5,
            breaker_slow_ms: 5_000,
            breaker_open_ms: 30_000,
            multipart_threshold_bytes: 8 << 20,
            multipart_part_bytes: 8 << 20,
            pool_size: 32,
            pool_count: 1,
            pool_timeout: 5_000,
            cacertfile: None,
            proxy: None,
            no_proxy: None,
        }
    }
}

/// Larger transfers use `upload_timeout_ms`, and do not count towards the breaker's latency.
pub(crate) const SMALL_MAX_BYTES: u64 = 1 << 20;

impl TransportOptions {
    /// Returns the timeout of an attempt that transfers `bytes` in either direction.
    pub(crate) const fn timeout(&self, bytes: u64) -> Duration {
        Duration::from_millis(if bytes > SMALL_MAX_BYTES {
            self.upload_timeout_ms
        } else {
            self.timeout_ms
        })
    }

    pub const fn op_deadline(&self) -> Duration {
        Duration::from_millis(self.op_deadline_ms)
    }
}

/// The config section `sse`: the server-side encryption requested with every put.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case", deny_unknown_fields)]
pub enum Sse {
    /// A provider-managed key. Only S3 needs the request: the others always encrypt at rest. The braces make serde reject
    /// a key given with this variant, instead of ignoring it.
    Aes256 {},
    /// A customer-managed key.
    Kms { key_id: String },
}
