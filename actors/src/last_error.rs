//! The latest error of a dependency, such as the bucket: its text for people, and its cause for the rules of the health.

use std::fmt::Display;

use crate::ports::{BlobError, IntakeError};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastError {
    pub(crate) text: String,
    pub(crate) cause: ErrorCause,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ErrorCause {
    /// A request to an object store has failed.
    Bucket(BlobError),
    /// The store's volume is full.
    NoSpace,
    #[default]
    Other,
}

impl LastError {
    /// `of_bucket` is the failed request that has caused `error`, if one has.
    pub(crate) fn new(error: impl Display, of_bucket: Option<&BlobError>) -> Self {
        let cause = of_bucket.cloned().map_or(ErrorCause::Other, ErrorCause::Bucket);
        Self { text: error.to_string(), cause }
    }

    pub(crate) fn other(error: impl Display) -> Self {
        Self::new(error, None)
    }

    pub(crate) fn of_log(error: &IntakeError) -> Self {
        Self::new(error, error.bucket_error.as_ref())
    }

    /// Whether it only follows from earlier errors, which have the cause.
    pub(crate) fn is_breaker_open(&self) -> bool {
        self.cause == ErrorCause::Bucket(BlobError::BreakerOpen)
    }

    /// Records the result of a job's latest run. An open circuit breaker does not replace an earlier error.
    pub(crate) fn update(last: &mut Option<Self>, latest: Option<Self>) {
        if last.is_none() || !latest.as_ref().is_some_and(Self::is_breaker_open) {
            *last = latest;
        }
    }
}
