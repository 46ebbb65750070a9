//! The keys of a sink of `type: pull`.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{SinkSpecError, check_range, is_enabled, is_zero};
use crate::model::ordering::{self, Ordered};
use crate::model::pull::{MAX_LEASE_MS, PullPolicy};
use crate::model::sink_policy::{SinkPolicy, SinkRetry};
use crate::model::units::DAY_MS;

/// A sink whose consumer fetches the hooks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PullSpec {
    /// Required, because it names the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// See [`super::HttpSinkSpec::enabled`].
    #[serde(skip_serializing_if = "is_enabled")]
    pub enabled: bool,
    /// See [`super::HttpSinkSpec::ordered`].
    #[serde(with = "ordering", skip_serializing_if = "Option::is_none")]
    pub ordered: Option<Ordered>,
    /// See [`super::HttpSinkSpec::filter`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<Value>,
    /// See [`super::HttpSinkSpec::delay_ms`].
    #[serde(skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
    /// The length of a lease unless the consumer requests another, in milliseconds, 1 to [`MAX_LEASE_MS`].
    pub visibility_timeout_ms: u64,
    /// Deletes a message that has waited this many milliseconds, 1 to [`Self::MAX_EXPIRY_MS`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expire_after_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<SinkRetry>,
}

impl Default for PullSpec {
    fn default() -> Self {
        Self {
            name: None,
            enabled: true,
            ordered: None,
            filter: None,
            delay_ms: 0,
            visibility_timeout_ms: 30_000,
            expire_after_ms: None,
            retry: None,
        }
    }
}

impl PullSpec {
    /// The maximum of `expire_after_ms`: 365 days.
    pub const MAX_EXPIRY_MS: u64 = 365 * DAY_MS;

    /// Builds the settings that dispatch applies.
    ///
    /// # Errors
    ///
    /// The first key that is out of bounds.
    pub fn policies(&self) -> Result<(SinkPolicy, PullPolicy), SinkSpecError> {
        let Self { visibility_timeout_ms, expire_after_ms, retry, delay_ms, .. } = *self;
        check_range("visibility_timeout_ms", Some(visibility_timeout_ms), 1..=MAX_LEASE_MS)?;
        check_range("expire_after_ms", expire_after_ms, 1..=Self::MAX_EXPIRY_MS)?;

        // Dispatch makes no attempts for a pull sink, so it has no concurrency, rate limit or timeout.
        let policy = super::policy(None, None, retry, 0)?.with_delay(delay_ms)?;
        let policy = SinkPolicy { timeout_ms: None, ..policy };
        Ok((policy, PullPolicy { visibility_timeout_ms, expire_after_ms }))
    }
}
