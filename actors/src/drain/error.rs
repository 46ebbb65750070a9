//! The reasons that a drain fails.

use std::error::Error;

use ractor::ActorProcessingErr;

use crate::api::ApiError;
use crate::dispatch::DispatchError;
use crate::ports::KvError;

#[derive(Debug, thiserror::Error)]
pub enum DrainError {
    #[error(transparent)]
    Start(ActorProcessingErr),
    #[error("the supervision tree failed")]
    TreeFailed,
    #[error(transparent)]
    Store(#[from] KvError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
    #[error(transparent)]
    Admin(#[from] ApiError),
    /// A request to resume sinks or jobs, retry deliveries or release the quarantine has failed.
    #[error(transparent)]
    Release(Box<dyn Error + Send + Sync>),
    /// Reads keep meeting this corruption.
    #[error("the drain does not progress: {0}")]
    Stalled(String),
}

impl DrainError {
    pub(super) fn release(cause: impl Error + Send + Sync + 'static) -> Self {
        Self::Release(Box::new(cause))
    }
}
