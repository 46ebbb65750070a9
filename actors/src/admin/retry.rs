//! Closes circuit breakers and makes waiting deliveries due now.

use super::Admin;
use super::bulk::check_step;
use super::sinks::selected_sinks;
use crate::api::ApiError;
use crate::api::bulk::RetriedDeliveries;
use crate::archive::{Fetched, HookLocation, LocalSearch};
use crate::bulk::{BulkChunk, KeepReason, StepBudget, repeat};
use crate::dispatch::{Pauses, RetryStep, SinkSelection};
use crate::model::bulk::Selection;
use crate::model::ids::{HookId, Seq};

const BUDGET: StepBudget = StepBudget::of_steps(20);

impl Admin {
    /// Retries the deliveries of one source. Call again with `next_cursor` until it is null.
    ///
    /// # Errors
    /// After `dispatch_unavailable` or a store error, repeat the call.
    pub async fn retry(&self, step: RetryStep) -> Result<RetriedDeliveries, ApiError> {
        check_step(&step)?;
        self.check_retry(&step.selection).await?;

        let dry_run = step.is_dry_run;
        let BulkChunk { counts, next, .. } =
            repeat(step, BUDGET, |step| self.dispatch.retry(step)).await?;
        Ok(RetriedDeliveries {
            breakers_closed: counts.breakers_closed,
            made_due: counts.made_due(),
            paused: counts.kept(KeepReason::Paused),
            dead: counts.kept(KeepReason::Dead),
            next_cursor: next.map(|cursor| cursor.to_string()),
            dry_run,
        })
    }

    /// Fails unless the selection has a sink that exists and is not paused.
    async fn check_retry(&self, selection: &Selection) -> Result<(), ApiError> {
        let required = || ApiError::invalid_because("source_id", "a source is required");
        let source_id = selection.source_id.clone().ok_or_else(required)?;
        let only = SinkSelection {
            source_id,
            sink_id: selection.sinks.first().cloned().unwrap_or_default(),
        };

        self.must_dispatch()?;
        let set = self.sources()?;
        let pauses = Pauses::read(&self.store).await?;
        if selected_sinks(&set, &only)?.iter().all(|sink| pauses.paused_at(*sink).is_some()) {
            let message = "resume it with `ankusa ctl sinks resume` or POST /v1/sinks/resume";
            return Err(ApiError::SinkPaused { message: message.to_owned() });
        }
        Ok(())
    }

    /// Returns the seq and the source of the hook that a retry names: a copy of it that waits for a retry, or else the original.
    ///
    /// # Errors
    /// `hook_not_found`, also if the hook is not of the selection's source.
    pub async fn retried_hook(
        &self,
        id: HookId,
        selection: &Selection,
    ) -> Result<(Seq, String), ApiError> {
        // A history that cannot be read must not prevent a retry.
        let sink = selection.sinks.first().map(String::as_str);
        let retrying = self.retrying_copy(id, sink).await.unwrap_or_default();
        if let Some(copy) = retrying.filter(|(_, source_id)| selection.admits_source(source_id)) {
            return Ok(copy);
        }

        let not_found =
            |why: String| ApiError::HookNotFound { id: id.to_string(), message: Some(why) };
        let fetched = self.archive.fetch(id, LocalSearch::Nearby).await;
        if let Fetched::Found(hook) = fetched.map_err(ApiError::store_unavailable)?
            && let (HookLocation::Local, Some(seq)) = (&hook.location, hook.seq)
        {
            let actual = hook.envelope.source_id;
            if !selection.admits_source(&actual) {
                return Err(not_found(format!("the hook belongs to the source {actual}")));
            }
            return Ok((seq, actual));
        }
        Err(not_found("the hook is unknown, or has no unfinished delivery".to_owned()))
    }
}
