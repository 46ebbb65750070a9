//! The config section `dispatch`: concurrency limits, retries and circuit breakers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::shares::{InflightLimits, RowsAndBytes, SharePercents};
use crate::model::retry::{RETRY_AFTER_MAX_MS, Retries, RetryPolicy};
use crate::model::sink_policy::MAX_COUNT;
use crate::model::units::DAY_MS;

/// The default limit of stalled attempts, per slot. Each costs a connection and a hook in memory.
const STALLED_PER_SLOT: usize = 8;

/// Section `dispatch`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DispatchConfig {
    /// Delivery rows claimed by one scan, > 0.
    pub batch: usize,
    /// Concurrent attempts (slots) on this node, > 0. An attempt that runs longer than a second is stalled: it releases its
    /// slot and keeps running.
    pub concurrency: usize,
    /// The limit of stalled attempts, > 0, or `null` for eight times `concurrency`. A sink may use `tenants.share_percent`
    /// of it, or, while other sinks have stalled attempts, `tenants.start_percent` of the remainder. Beyond that, slow
    /// attempts keep their slots.
    pub max_stalled: Option<usize>,
    /// The limit of claimed, unfinished rows, > 0. At the limit, claiming pauses until a row finishes.
    pub max_inflight: usize,
    /// The same limit in hook bytes, > 0. These bytes are in memory.
    pub max_inflight_bytes: usize,
    /// The timeout of an attempt, in milliseconds, > 0. A timed-out attempt is aborted and counts as failed, although the
    /// sink may still process it. A shutdown waits this long for running attempts.
    pub attempt_timeout_ms: u64,
    /// Concurrent attempts to one sink of one source, 1 to `concurrency`, or `null` for `concurrency`. A sink never gets
    /// more than its tenant's share of the slots that others are not using.
    pub sink_concurrency: Option<usize>,
    /// The number of distinct hooks whose consecutive failures open a sink's circuit breaker. Permanent failures and
    /// throttles do not count. 0 disables the breaker, and the pause after a throttle.
    pub breaker_failures: u32,
    /// The wait between probes starts at one second and doubles up to this, in milliseconds, > 0.
    pub breaker_open_ms: u64,
    /// In a long outage the wait grows further, to a tenth of the outage, up to this, in milliseconds, >=
    /// `breaker_open_ms`. Also the longest pause after a throttle.
    pub breaker_max_open_ms: u64,
    pub retry: RetryConfig,
    pub tenants: ShareConfig,
}

impl Default for DispatchConfig {
    fn default() -> Self {
        Self {
            batch: 128,
            concurrency: 32,
            max_stalled: None,
            max_inflight: 4_096,
            max_inflight_bytes: 128 << 20,
            attempt_timeout_ms: 30_000,
            sink_concurrency: None,
            breaker_failures: 5,
            breaker_open_ms: 30_000,
            breaker_max_open_ms: 300_000,
            retry: RetryConfig::default(),
            tenants: ShareConfig::default(),
        }
    }
}

impl DispatchConfig {
    /// The limit of stalled attempts, which run in addition to `concurrency`.
    pub fn stalled(&self) -> usize {
        self.max_stalled.unwrap_or_else(|| self.concurrency.saturating_mul(STALLED_PER_SLOT)).max(1)
    }

    pub(super) fn inflight_limits(&self) -> InflightLimits {
        InflightLimits {
            total: RowsAndBytes { rows: self.max_inflight, bytes: self.max_inflight_bytes.max(1) },
            tenant_rows: self.tenants.max_inflight.unwrap_or(usize::MAX),
            percents: self.tenants.percents(),
        }
    }

    /// The longest delay that `retry`, `Retry-After` or a circuit breaker can give a row, in milliseconds.
    pub(super) fn longest_wait_ms(&self) -> u64 {
        self.retry.max_ms.max(self.breaker_max_open_ms).max(RETRY_AFTER_MAX_MS)
    }
}

/// Section `dispatch.retry`: the wait before attempt n + 1 is `min(base_ms * 2^(n - 1), max_ms)`, or with `jitter` a random
/// 50% to 100% of that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetryConfig {
    /// The first wait, in milliseconds, > 0.
    pub base_ms: u64,
    /// The longest wait, in milliseconds, >= `base_ms`.
    pub max_ms: u64,
    /// Attempts before the row becomes a dead letter, > 0.
    pub max_attempts: u32,
    /// Spreads retries of hooks that failed together.
    pub jitter: bool,
    /// See [`Retries::max_elapsed_ms`].
    pub max_elapsed_ms: Option<u64>,
    /// See [`Retries::slow_repeats`].
    pub slow_repeats: bool,
}

impl RetryConfig {
    /// Three days outlast a weekend.
    pub const DEFAULT_MAX_ELAPSED_MS: u64 = 3 * DAY_MS;

    /// The default backoff, which a number of attempts ends, for every kind of failure.
    pub fn plain_backoff() -> Self {
        let RetryPolicy { base_ms, max_ms, max_attempts, jitter } = RetryPolicy::default();
        Self { base_ms, max_ms, max_attempts, jitter, max_elapsed_ms: None, slow_repeats: false }
    }
}

impl Default for RetryConfig {
    /// The time limit ends the retries.
    fn default() -> Self {
        Self {
            max_attempts: MAX_COUNT,
            max_elapsed_ms: Some(Self::DEFAULT_MAX_ELAPSED_MS),
            slow_repeats: true,
            ..Self::plain_backoff()
        }
    }
}

impl From<RetryConfig> for RetryPolicy {
    fn from(config: RetryConfig) -> Self {
        let RetryConfig { base_ms, max_ms, max_attempts, jitter, .. } = config;
        Self { base_ms, max_ms, max_attempts, jitter }
    }
}

impl From<RetryConfig> for Retries {
    fn from(config: RetryConfig) -> Self {
        let mut retries = Self::new(config.into(), config.max_elapsed_ms);
        retries.slow_repeats = config.slow_repeats;
        retries
    }
}

/// Section `dispatch.tenants`: the division of dispatch capacity among tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShareConfig {
    /// The percentage, 1 to 100, that one tenant may use of the in-flight rows, bytes and slots that others are not using.
    /// The rest stays free for the next tenant; at 100, a tenant whose sink hangs can use everything.
    pub share_percent: u32,
    /// The same for a tenant or sink that has finished nothing recently while others have work in flight, 1 to 100, capped
    /// at `share_percent`. It gets the full share as soon as it makes progress. A smaller value leaves more capacity free
    /// when many sinks hang together.
    pub start_percent: u32,
    /// The limit of one tenant's claimed, unfinished rows, > 0, or `null` to apply only its share.
    pub max_inflight: Option<usize>,
    /// The weight by which a claim is split among tenants with due rows, 1 to 100: twice the weight gets twice the rows.
    /// Weights also apply when tenants take turns at a shared sink.
    pub default_weight: u32,
    /// Weight overrides by tenant id, 1 to 100 each.
    pub weights: BTreeMap<String, u32>,
}

impl ShareConfig {
    pub(super) fn percents(&self) -> SharePercents {
        let Self { share_percent: share, start_percent: start, .. } = *self;
        SharePercents { share, start: start.min(share) }
    }
}

impl Default for ShareConfig {
    fn default() -> Self {
        Self {
            share_percent: 87,
            start_percent: 12,
            max_inflight: None,
            default_weight: 1,
            weights: BTreeMap::new(),
        }
    }
}
