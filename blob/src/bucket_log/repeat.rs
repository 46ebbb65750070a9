//! Repeats requests that hang or fail. Every attempt of a request sends the same bytes.

use std::time::Duration;

use ankusa_core::ports::{BlobAdvice, BlobError, IntakeClass, IntakeError};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout_at};

use super::upload_time;

/// The time without a response after which a request is sent again. Later attempts are twice as far apart.
const HEDGE_AFTER: Duration = Duration::from_secs(1);
const MAX_ATTEMPTS: usize = 5;

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Returns the first definite response to a request that uploads `bytes`. Earlier attempts continue, because every request may be
/// slow, and none starts while the slowest link would still be busy.
pub(super) async fn hedged<T, F: Future<Output = Result<T, BlobError>>>(
    bytes: usize,
    request: impl Fn() -> F,
) -> Result<T, BlobError> {
    let mut attempts = FuturesUnordered::new();
    // The latest error that is more specific than a deadline.
    let mut cause = None;
    let mut patience = HEDGE_AFTER;
    for count in 1.. {
        if count <= MAX_ATTEMPTS {
            attempts.push(request());
        }

        // Wait until the next attempt is due, or until every attempt has failed.
        let until = Instant::now() + patience + upload_time(bytes);
        while let Ok(Some(result)) = timeout_at(until, attempts.next()).await {
            match result {
                Err(BlobError::Deadline) => {}
                Err(error) if matches!(error.advice(), BlobAdvice::Retry { .. }) => {
                    cause = Some(error)
                }
                Ok(_) | Err(_) => return result,
            }
        }

        // Only a request that hangs is sent again. The caller decides whether to repeat one that has failed.
        if attempts.is_empty() {
            break;
        }
        patience = 2 * HEDGE_AFTER;
    }
    Err(cause.unwrap_or(BlobError::Deadline))
}

/// Repeats a call while the store is unavailable. No attempt starts after `until`. The store's adapter waits out a throttle itself.
pub(super) async fn retried<T, F: Future<Output = Result<T, IntakeError>>>(
    until: Instant,
    call: impl Fn() -> F,
) -> Result<T, IntakeError> {
    loop {
        let result = call().await;
        let is_transient =
            result.as_ref().is_err_and(|error| error.class == IntakeClass::Unavailable);
        if !is_transient || Instant::now() + RETRY_DELAY > until {
            return result;
        }
        sleep(RETRY_DELAY).await;
    }
}
