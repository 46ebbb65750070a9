//! The resend of one hook, and the plan of a job that resends many.

use serde_json::Value;

use super::replays::{ReplayResult, excluded};
use super::{Admin, ReplayRequestError};
use crate::api::ApiError;
use crate::archive::{FoundHook, HookLocation};
use crate::dispatch::Pauses;
use crate::history::SearchScope;
use crate::model::replay::ReplayJob;
use crate::replay::{
    HookResend, PlanInputs, ResendOptions, ResendPlan, ResendReport, plan_resend, source_of,
};

impl Admin {
    /// Retries a hook's waiting deliveries now, replays its dead letters, or else sends copies.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn resend(
        &self,
        hook: FoundHook,
        options: ResendOptions,
    ) -> ReplayResult<ResendReport> {
        self.must_dispatch()?;
        if hook.location == HookLocation::Quarantine {
            let message = "the hook failed verification, and is in the quarantine; correct the cause, and release it \
                           (ctl: quarantine release --id)";
            return Err(ReplayRequestError::NotRedeliverable("quarantined", message));
        }
        source_of(&self.sources.table().now(), &hook.envelope).map_err(excluded)?;

        // `sink` may be one that is gone, if the request moves its dead letter.
        let receiver = options.to_sink.as_ref().map(|id| ("to_sink", id));
        if let Some((field, id)) = receiver.or(options.sink.as_ref().map(|id| ("sink", id))) {
            self.find_sink(field, &hook.envelope.source_id, &Value::from(id.as_str()))?;
        }
        Ok(self.replays.resend(HookResend { hook, options }).await?)
    }

    /// Checks the request for a job of the kind `resend`, and counts what the job would do.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn plan_resend(&self, request: &Value) -> ReplayResult<ResendPlan> {
        let created_at_ms = self.clock.now_ms();
        let draft = ReplayJob { created_at_ms, ..self.parse_job_request(request)? };
        self.replays.check_room(&draft)?;

        let pauses = Pauses::read(&self.store).await.map_err(ApiError::from)?;
        let sources = self.sources.table().now();
        let Self { store, archive, .. } = self;
        let node = PlanInputs { search: self, store, archive, sources: &sources };
        let plan = plan_resend(node, &draft, pauses).await;
        let plan = plan.map_err(ApiError::store_unavailable)?;

        let times = draft.filter.from.unwrap_or(0)..=draft.filter.to.unwrap_or(u64::MAX);
        let coverage = self.health.coverage();
        let fleet = coverage.of_fleet(SearchScope::Unfinished, times, &mut Vec::new()).await;
        Ok(ResendPlan { fleet: fleet.map_err(ApiError::from)?, ..plan })
    }
}
