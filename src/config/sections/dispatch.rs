//! Section `dispatch`. Its struct is [`ankusa_actors::dispatch::DispatchConfig`].

use ankusa_actors::dispatch::{DispatchConfig, RESERVED_PART, RetryConfig, ShareConfig};
use ankusa_actors::model::ids::is_name;
use ankusa_actors::model::retry::Retries;
use ankusa_actors::model::sink_spec::MAX_TIMEOUT_MS;

use super::sources::warn_about_tenants;
use super::{Warnings, at_least};
use crate::config::key::child;
use crate::config::schema::{Kind, MANY, MAX_BUDGET_BYTES, MS, over_zero};
use crate::config::{Config, ConfigError, NAME};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("batch", over_zero(100_000)),
    ("concurrency", over_zero(100_000)),
    ("max_stalled", Kind::WholeOrNull { min: 1, max: 10 * MANY }),
    ("max_inflight", over_zero(10 * MANY)),
    ("max_inflight_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("attempt_timeout_ms", MS),
    ("sink_concurrency", Kind::WholeOrNull { min: 1, max: 100_000 }),
    ("breaker_failures", Kind::Whole { min: 0, max: MANY }),
    ("breaker_open_ms", MS),
    ("breaker_max_open_ms", MS),
    ("retry.base_ms", MS),
    ("retry.max_ms", MS),
    ("retry.max_attempts", over_zero(MANY)),
    ("retry.jitter", Kind::Flag),
    ("retry.max_elapsed_ms", Kind::WholeOrNull { min: 1, max: Retries::MAX_ELAPSED_MS }),
    ("retry.slow_repeats", Kind::Flag),
    ("tenants.share_percent", over_zero(100)),
    ("tenants.start_percent", over_zero(100)),
    ("tenants.max_inflight", Kind::WholeOrNull { min: 1, max: 10 * MANY }),
    ("tenants.default_weight", over_zero(100)),
    ("tenants.weights.*", over_zero(100)),
];

impl Config {
    /// Returns the retries of a sink that has none of its own.
    pub(crate) fn retries(&self) -> Retries {
        let mut retries = Retries::from(self.dispatch.retry);
        retries.max_elapsed_is_default = !self.retry_max_elapsed_is_set
            && self.dispatch.retry.max_elapsed_ms == Some(RetryConfig::DEFAULT_MAX_ELAPSED_MS);
        retries
    }

    /// Whether `dispatch.attempt_timeout_ms` caps the timeout of an HTTP sink. Its default does not.
    pub(crate) fn caps_http_timeouts(&self) -> bool {
        let is_default =
            self.dispatch.attempt_timeout_ms == DispatchConfig::default().attempt_timeout_ms;
        self.attempt_timeout_is_set || !is_default
    }

    /// Returns the longest time of any attempt, in milliseconds. It holds for every sink that a reload or the API may add.
    pub(crate) fn longest_attempt_ms(&self) -> u64 {
        if self.caps_http_timeouts() { self.dispatch.attempt_timeout_ms } else { MAX_TIMEOUT_MS }
    }
}

pub(super) fn check_delays(config: &Config, errors: &mut Vec<ConfigError>) {
    let dispatch = &config.dispatch;
    let retry = &dispatch.retry;
    errors.extend(at_least(
        "dispatch.breaker_max_open_ms",
        dispatch.breaker_max_open_ms,
        "dispatch.breaker_open_ms",
        dispatch.breaker_open_ms,
    ));
    errors.extend(at_least(
        "dispatch.retry.max_ms",
        retry.max_ms,
        "dispatch.retry.base_ms",
        retry.base_ms,
    ));
}

/// Checks that the limits of a sink and of a tenant do not exceed the node's, and that each weighted tenant has a valid name.
pub(super) fn check_shares(config: &Config, errors: &mut Vec<ConfigError>) {
    let dispatch = &config.dispatch;
    if let Some(slots) = dispatch.sink_concurrency
        && slots > dispatch.concurrency
    {
        let constraint = format!("<= dispatch.concurrency ({})", dispatch.concurrency);
        errors.push(ConfigError::must("dispatch.sink_concurrency", constraint, slots.to_string()));
    }

    let ShareConfig { max_inflight, weights, .. } = &dispatch.tenants;
    if let Some(rows) = *max_inflight
        && rows > dispatch.max_inflight
    {
        let constraint = format!("<= dispatch.max_inflight ({})", dispatch.max_inflight);
        let key = "dispatch.tenants.max_inflight";
        errors.push(ConfigError::must(key, constraint, rows.to_string()));
    }

    for tenant in weights.keys().filter(|tenant| !is_name(tenant)) {
        let key = child("dispatch.tenants.weights", tenant);
        errors.push(ConfigError::at(key, format!("a tenant must be {NAME}")));
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let dispatch = &config.dispatch;
    let weighted_tenants = dispatch.tenants.weights.keys();
    warn_about_tenants(config, "dispatch.tenants.weights", weighted_tenants, warnings);

    warn_if_window_is_small("dispatch.max_inflight", dispatch.max_inflight, warnings);
    if let Some(rows) = dispatch.tenants.max_inflight {
        warn_if_window_is_small("dispatch.tenants.max_inflight", rows, warnings);
    }

    if dispatch.attempt_timeout_ms > MAX_TIMEOUT_MS {
        let text = format!("an HTTP sink ends each attempt after at most {MAX_TIMEOUT_MS} ms");
        warnings.warn("dispatch.attempt_timeout_ms", text);
    }
}

fn warn_if_window_is_small(key: &str, max_inflight: usize, warnings: &mut Warnings) {
    if max_inflight < RESERVED_PART {
        let text = format!(
            "below {RESERVED_PART}, one slow sink delays the other sinks of its tenant; limit a worker with the sink's \
             concurrency instead"
        );
        warnings.warn(key, text);
    }
}
