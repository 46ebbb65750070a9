//! Converts the errors of the bucket to those of the log.

use ankusa_core::ports::{BlobAdvice, BlobError, IntakeClass, IntakeError};

pub(super) fn failed(action: &str, key: &str, error: &BlobError) -> IntakeError {
    let class = match error.advice() {
        _ if matches!(error, BlobError::Throttled { .. }) => IntakeClass::Throttled,
        // A retry has a new timestamp, so it succeeds once the clock is correct.
        _ if matches!(error, BlobError::ClockSkew { .. }) => IntakeClass::Unavailable,
        // A reverse proxy can send this while the store behind it restarts.
        _ if matches!(error, BlobError::Misconfigured(why) if why == BlobError::NO_OBJECT_STORE) => {
            IntakeClass::Unavailable
        }
        BlobAdvice::Operator => IntakeClass::Permanent,
        BlobAdvice::Answer | BlobAdvice::Retry { .. } | BlobAdvice::Distrust => {
            IntakeClass::Unavailable
        }
    };

    // The other errors concern one object, and show nothing about the bucket.
    let is_of_bucket = !matches!(error.advice(), BlobAdvice::Answer | BlobAdvice::Distrust);
    let detail = format!("cannot {action} {key} in the backup store: {error}");
    IntakeError { class, detail, bucket_error: is_of_bucket.then(|| error.clone()) }
}
