//! Retryable statuses, and the backoff between attempts.

use std::time::Duration;

use ankusa_core::model::http_answer::retry_after_ms;
use http::{HeaderMap, StatusCode, header::RETRY_AFTER};

/// The longest wait before the second attempt, the third, and every later one, in milliseconds.
const WAITS_MS: [u64; 3] = [200, 1_000, 5_000];

/// Returns whether a status indicates a transient failure.
pub(crate) const fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

/// Returns the backoff after `attempts` failures, with full jitter: the longest wait times `unit`, which is in `[0, 1)`.
pub fn wait(attempts: u32, unit: f64) -> Duration {
    let index = usize::try_from(attempts.saturating_sub(1)).unwrap_or(usize::MAX);
    let longest = WAITS_MS.get(index).or(WAITS_MS.last()).copied().unwrap_or_default();
    Duration::from_millis(longest).mul_f64(unit)
}

/// Returns the delay in the `Retry-After` header of a 429 or 503 response.
pub fn retry_after(status: StatusCode, headers: &HeaderMap, now_ms: u64) -> Option<Duration> {
    if !matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
        return None;
    }
    let value = headers.get(RETRY_AFTER)?;
    retry_after_ms(value.as_bytes(), now_ms).map(Duration::from_millis)
}
