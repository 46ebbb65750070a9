//! The errors of a publish, and their effect on the delivery.

/// The first bound of the wait after a throttle, in milliseconds. It doubles with each attempt.
const THROTTLE_BASE_MS: u64 = 500;
const THROTTLE_MAX_MS: u64 = 30_000;
/// Keeps the shift from overflowing. The wait has reached its maximum by then.
const MAX_DOUBLINGS: u32 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorClass {
    /// The broker will never accept this message. The delivery is dead-lettered.
    Permanent,
    /// The broker will accept no message until an operator fixes the credentials or the destination. The delivery is
    /// dead-lettered, and counted in `ankusa_dispatch_config_errors_total`.
    Config,
    /// The broker is up and requests fewer messages. The delivery is retried after [`throttle_ms`].
    Throttled,
    /// The message has waited behind others in the node. Like a throttle, but it uses no attempt.
    Deferred,
    /// The delivery is retried according to the retry policy.
    Transient,
}

/// The reason is shown to operators after the sink's type, so it must not contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct PublishError {
    pub class: ErrorClass,
    pub reason: String,
}

impl PublishError {
    pub fn permanent(reason: impl ToString) -> Self {
        Self { class: ErrorClass::Permanent, reason: reason.to_string() }
    }

    pub fn config(reason: impl ToString) -> Self {
        Self { class: ErrorClass::Config, reason: reason.to_string() }
    }

    pub fn throttled(reason: impl ToString) -> Self {
        Self { class: ErrorClass::Throttled, reason: reason.to_string() }
    }

    pub fn transient(reason: impl ToString) -> Self {
        Self { class: ErrorClass::Transient, reason: reason.to_string() }
    }
}

/// Returns the wait after a throttled attempt: 1 ms to min(30 s, 500 ms × 2^(attempt − 1)), selected by `random`.
pub fn throttle_ms(attempt: u32, random: u64) -> u64 {
    let doublings = attempt.saturating_sub(1).min(MAX_DOUBLINGS);
    let bound_ms = (THROTTLE_BASE_MS << doublings).min(THROTTLE_MAX_MS);
    1 + random % bound_ms
}
