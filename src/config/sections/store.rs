//! Section `store`. Its struct is [`ankusa_actors::store::StoreConfig`].

use super::at_least;
use crate::config::schema::{GIB, Kind, MAX_BUDGET_BYTES, MAX_MS, MS, over_zero};
use crate::config::{Config, ConfigError};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("open_deadline_ms", MS),
    ("reopen_min_interval_ms", MS),
    ("reopen_backoff_ms", MS),
    ("reopen_max_backoff_ms", MS),
    ("fence_deadline_ms", MS),
    ("scrub_bytes_per_s", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("scrub_interval_ms", over_zero(366 * MAX_MS)),
    ("reserve_bytes", Kind::Whole { min: 0, max: 64 * GIB }),
    ("min_free_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("resume_free_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("confirm_replacement", Kind::Flag),
    ("skip_delivered", Kind::Flag),
];

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let store = &config.store;
    errors.extend(at_least(
        "store.reopen_max_backoff_ms",
        store.reopen_max_backoff_ms,
        "store.reopen_backoff_ms",
        store.reopen_backoff_ms,
    ));
    errors.extend(at_least(
        "store.resume_free_bytes",
        store.resume_free_bytes,
        "store.min_free_bytes",
        store.min_free_bytes,
    ));
}
