//! Conversions to milliseconds, the unit of stored times and of settings.

use std::time::Duration;

pub const DAY_MS: u64 = 86_400_000;

/// Returns the whole milliseconds of `duration`, at most `u64::MAX`.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
