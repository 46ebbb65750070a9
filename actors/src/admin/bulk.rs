//! Runs the steps of one request for a bulk operation.

use super::Admin;
use crate::api::ApiError;
use crate::bulk::{BulkChunk, BulkOptions, BulkStep, StepBudget, repeat};
use crate::dispatch::DispatchError;

impl From<DispatchError> for ApiError {
    fn from(error: DispatchError) -> Self {
        match error {
            DispatchError::NotRunning => Self::DispatchUnavailable,
            DispatchError::Store(error) => error.into(),
        }
    }
}

/// Fails if the operation would ignore a part of the selection.
pub(super) fn check_step<O: BulkOptions>(step: &BulkStep<O>) -> Result<(), ApiError> {
    step.check().map_err(|invalid| ApiError::invalid_because(invalid.field, invalid.message))
}

impl Admin {
    /// Takes steps within a budget, which keeps each call short, and then waits for an fsync, so that what it reports is durable.
    pub(super) async fn run_steps<O: BulkOptions, F>(
        &self,
        step: BulkStep<O>,
        budget: StepBudget,
        take: impl Fn(BulkStep<O>) -> F,
    ) -> Result<BulkChunk<O::Cursor>, ApiError>
    where
        F: Future<Output = Result<BulkChunk<O::Cursor>, DispatchError>>,
    {
        check_step(&step)?;
        let is_dry_run = step.is_dry_run;
        let generation = self.store.state().generation;

        let chunk = repeat(step, budget, take).await?;
        if !is_dry_run {
            self.sync_since(generation).await?;
        }
        Ok(chunk)
    }
}
