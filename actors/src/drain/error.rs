//! The reasons that a drain fails.

use ractor::ActorProcessingErr;

use crate::api::ApiError;
use crate::dispatch::DispatchError;
use crate::ports::KvError;
use crate::replay::ReplayError;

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
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// Reads keep meeting this corruption.
    #[error("the drain does not progress: {0}")]
    Stalled(String),
}
