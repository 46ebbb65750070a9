//! The limits of direct mode.

use std::time::Duration;

/// The settings of direct mode, from the config sections `wal` and `health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectConfig {
    /// The deadline of a publish, for the check-in and all sinks together.
    pub publish_timeout_ms: u64,
    /// The limit of hooks that are being published.
    pub max_inflight: usize,
    /// The limit of their body bytes.
    pub max_inflight_bytes: usize,
    /// The limit of concurrent publishes to a sink that has no `concurrency` of its own.
    pub sink_concurrency: usize,
    /// The consecutive failures that open a sink's circuit breaker; 0 disables the breakers.
    pub breaker_failures: u32,
    /// The time for which an open breaker rejects hooks before it lets one through as a probe.
    pub breaker_open_ms: u64,
    /// The time for which a sink's failed publish fails `/ready`, unless a later one succeeds.
    pub sink_error_window_ms: u64,
}

impl DirectConfig {
    pub(super) const fn publish_timeout(&self) -> Duration {
        Duration::from_millis(self.publish_timeout_ms)
    }
}

impl Default for DirectConfig {
    fn default() -> Self {
        Self {
            publish_timeout_ms: 8_000,
            max_inflight: 2_048,
            max_inflight_bytes: 256 << 20,
            sink_concurrency: 1_024,
            breaker_failures: 5,
            breaker_open_ms: 1_000,
            sink_error_window_ms: 5_000,
        }
    }
}
