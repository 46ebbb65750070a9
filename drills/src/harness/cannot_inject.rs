//! The error of a drill that could not inject its fault.

use std::fmt::Display;

/// The drill could not inject its fault. This is neither a pass nor a violation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CannotInject(pub String);

/// Converts an error into a [`CannotInject`] that names the failed step.
pub trait OrCannot<T> {
    /// # Errors
    /// `self` is an error. The message is `cannot <what>: <error>`.
    fn or_cannot(self, what: impl Display) -> Result<T, CannotInject>;
}

impl<T, E: Display> OrCannot<T> for Result<T, E> {
    fn or_cannot(self, what: impl Display) -> Result<T, CannotInject> {
        self.map_err(|error| CannotInject(format!("cannot {what}: {error}")))
    }
}
