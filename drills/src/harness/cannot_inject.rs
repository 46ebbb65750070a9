//! The error of a drill that could not inject its fault.

use std::fmt::Display;

/// The drill could not do what it is about, which is neither a pass nor a violation.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct CannotInject(pub String);

/// Says what could not be done when something fails.
pub trait OrCannot<T> {
    /// # Errors
    /// When this is an error: that `what` cannot be done, and why.
    fn or_cannot(self, what: impl Display) -> Result<T, CannotInject>;
}

impl<T, E: Display> OrCannot<T> for Result<T, E> {
    fn or_cannot(self, what: impl Display) -> Result<T, CannotInject> {
        self.map_err(|error| CannotInject(format!("cannot {what}: {error}")))
    }
}
