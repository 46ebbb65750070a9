//! The per-sink settings that dispatch applies: delay, concurrency, rate limit and retry schedule.

use serde::{Deserialize, Serialize};

use super::retry::{Retries, RetryPolicy};
use crate::model::gcra::{Gcra, Rate};
use crate::model::rate_limit::{LimitError, RateLimit};

/// The maximum of a sink's `concurrency` and `retry.max_attempts`.
pub const MAX_COUNT: u32 = 1_000_000;
/// The maximum of a sink's `retry.base_ms` and `retry.max_ms`: one day.
pub const MAX_RETRY_MS: u64 = 86_400_000;
/// The maximum of a sink's `delay_ms`: one hour.
pub const MAX_DELAY_MS: u64 = 3_600_000;

/// The default burst is the attempts of this time: a tenth of a second.
const DEFAULT_BURST_NS: u64 = 100_000_000;

/// The validated settings of one sink. The default leaves everything to the `dispatch` section.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SinkPolicy {
    /// The limit of concurrent attempts, > 0.
    pub concurrency: Option<usize>,
    /// The limit of attempts per second.
    pub rate_limit: Option<Gcra>,
    pub retry: SinkRetry,
    /// The sink's own timeout of an attempt, in milliseconds.
    pub timeout_ms: Option<u64>,
    /// Whether attempts share a connection and mostly wait for a confirmation, as those to a broker do. They take no slot
    /// of `dispatch.concurrency`.
    pub is_pipelined: bool,
    /// Set if the sink starts at a low concurrency: the time within which the worker should get to a request.
    pub slow_start_ms: Option<u64>,
    /// The sink's `keep_host`, which can explain a rejection.
    pub keeps_host: bool,
    /// Nothing in the sink's requests can identify the node, so a rejection cannot be due to a wrong secret.
    pub sends_no_credentials: bool,
    /// The sink's `delay_ms`, 1 to [`MAX_DELAY_MS`].
    pub delay_ms: Option<u64>,
}

impl SinkPolicy {
    /// The effective retries. A sink with a time limit of its own does not inherit `max_attempts`, which could end them first.
    pub fn retries(&self, node: Retries) -> Retries {
        let mut inherited = node.backoff;
        if self.retry.max_elapsed_ms.is_some() {
            inherited.max_attempts = MAX_COUNT;
        }
        let yields = node.max_elapsed_is_default && self.retry.max_attempts.is_some();
        let max_elapsed_ms = self.retry.max_elapsed_ms.or(node.max_elapsed_ms.filter(|_| !yields));
        let mut retries = Retries::new(self.retry.over(inherited), max_elapsed_ms);

        // A broker runs no handler, and a sink's own waits apply to all its failures.
        let has_own_waits = self.retry.base_ms.is_some() || self.retry.max_ms.is_some();
        retries.slow_repeats = node.slow_repeats && !self.is_pipelined && !has_own_waits;
        retries
    }

    /// Returns the limits of a destination once a sink with the policy `member` uses it, if they differ from these. The
    /// strictest slow start applies to all, because they load one worker.
    pub fn shared_with(self, member: Self) -> Option<Self> {
        let shared = Self {
            concurrency: member.concurrency,
            rate_limit: member.rate_limit,
            timeout_ms: member.timeout_ms,
            slow_start_ms: self.slow_start_ms.into_iter().chain(member.slow_start_ms).min(),
            ..self
        };
        (shared != self).then_some(shared)
    }
}

/// A sink's `rate_limit`. Retries and probes count as attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SinkRateLimit {
    /// Attempts per second.
    pub rate: Rate,
    /// Attempts that may start together. The default is a tenth of `rate`, rounded up, which absorbs timer delays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub burst: Option<u64>,
}

impl SinkRateLimit {
    /// Builds the limiter.
    ///
    /// # Errors
    /// The field that is out of range.
    pub(crate) fn limiter(self) -> Result<Option<Gcra>, LimitError> {
        let per_attempt_ns = Gcra::of_ones(self.rate, 1).map_or(u64::MAX, |limit| limit.one());
        let burst = self.burst.unwrap_or(DEFAULT_BURST_NS.div_ceil(per_attempt_ns));
        let limit = RateLimit { rate: Some(self.rate), burst: Some(burst), ..RateLimit::default() };
        Ok(limit.limits(0)?.hooks)
    }
}

/// A sink's `retry`. Each key that is set replaces the same key of `dispatch.retry`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SinkRetry {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_attempts: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<bool>,
    /// 1 to [`Retries::MAX_ELAPSED_MS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_elapsed_ms: Option<u64>,
}

impl SinkRetry {
    /// The effective schedule. An inherited `max_ms` never shortens the sink's own `base_ms`.
    pub(crate) fn over(self, node: RetryPolicy) -> RetryPolicy {
        RetryPolicy {
            base_ms: self.base_ms.unwrap_or(node.base_ms),
            max_ms: self.max_ms.unwrap_or(node.max_ms.max(self.base_ms.unwrap_or(0))),
            max_attempts: self.max_attempts.unwrap_or(node.max_attempts),
            jitter: self.jitter.unwrap_or(node.jitter),
        }
    }
}

/// Describes the conflict if `dispatch.attempt_timeout_ms` ends a sink's attempts before its own `timeout_ms` does.
pub fn timeout_conflict(timeout_ms: u64, attempt_timeout_ms: u64) -> Option<String> {
    (timeout_ms > attempt_timeout_ms).then(|| {
        format!(
            "timeout_ms ({timeout_ms}) exceeds dispatch.attempt_timeout_ms ({attempt_timeout_ms}): a slower \
             attempt is aborted and retried while the worker may still be processing it. Raise \
             dispatch.attempt_timeout_ms or lower timeout_ms"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_retry_keys_are_inherited_and_a_long_base_raises_the_inherited_maximum() {
        let node = RetryPolicy::default();
        assert_eq!(SinkRetry::default().over(node), node);
        let slow = SinkRetry { base_ms: Some(600_000), ..SinkRetry::default() };
        assert_eq!(slow.over(node), RetryPolicy { base_ms: 600_000, max_ms: 600_000, ..node });
    }

    #[test]
    fn a_time_limit_of_the_sink_replaces_only_an_inherited_max_attempts() {
        let node = Retries::new(RetryPolicy::default(), Some(9));
        for (max_attempts, max_elapsed_ms, expected) in [
            (None, None, (84, Some(9))),
            (Some(3), None, (3, Some(9))),
            (None, Some(5), (MAX_COUNT, Some(5))),
            (Some(3), Some(5), (3, Some(5))),
        ] {
            let retry = SinkRetry { max_attempts, ..SinkRetry::default() };
            let policy = SinkPolicy {
                retry: SinkRetry { max_elapsed_ms, ..retry },
                ..SinkPolicy::default()
            };
            let retries = policy.retries(node);
            assert_eq!((retries.backoff.max_attempts, retries.max_elapsed_ms), expected);
        }
    }

    #[test]
    fn a_default_time_limit_does_not_cut_the_attempts_that_a_sink_asks_for() {
        let node = Retries {
            max_elapsed_is_default: true,
            ..Retries::new(RetryPolicy::default(), Some(9))
        };
        for (max_attempts, expected) in [(None, Some(9)), (Some(5_000), None)] {
            let retry = SinkRetry { max_attempts, ..SinkRetry::default() };
            let policy = SinkPolicy { retry, ..SinkPolicy::default() };
            assert_eq!(policy.retries(node).max_elapsed_ms, expected);
        }
    }

    #[test]
    fn the_default_burst_is_a_tenth_of_the_rate_rounded_up() {
        for (rate, burst) in [(0.5, 1), (10.0, 1), (11.0, 2), (300.0, 30)] {
            let rate = Rate::from_f64(rate).unwrap();
            assert_eq!(
                SinkRateLimit { rate, burst: None }.limiter(),
                Ok(Gcra::of_ones(rate, burst))
            );
        }
    }
}
