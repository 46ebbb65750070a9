//! Section `health`.

use ankusa_actors::direct::DirectConfig;
use figment::value::Value;
use serde::{Deserialize, Serialize};

use crate::config::schema::{Kind, MS, MS_OR_ZERO};

/// Section `health`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HealthConfig {
    /// In direct mode, the time for which a sink's failed publish fails `/ready`, in milliseconds; 0 disables this.
    pub sink_error_window_ms: u64,
}

impl Default for HealthConfig {
    fn default() -> Self {
        Self { sink_error_window_ms: DirectConfig::default().sink_error_window_ms }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("sink_error_window_ms", MS_OR_ZERO),
    ("late_after_ms", MS),
    ("critical_from", Kind::Whole { min: 1, max: 1_000_000 }),
];

/// Removes a key of `health` from a valid tree, and returns it. See [`crate::config::Config::late_after_ms`].
pub(in crate::config) fn take(root: &mut Value, key: &str) -> Option<u64> {
    let Value::Dict(_, root) = root else { return None };
    let Value::Dict(_, health) = root.get_mut("health")? else { return None };
    u64::try_from(health.remove(key)?.to_u128()?).ok()
}
