//! Sends one hook again, as a resend or as a redelivery.

use super::Admin;
use crate::api::ApiError;
use crate::api::replays::Redelivery;
use crate::archive::{FoundHook, HookLocation};
use crate::dispatch::SinkChoice;
use crate::model::ids::HookId;
use crate::model::reason::INTERACTIVE;
use crate::model::replay::NumberOrText;
use crate::model::reply::ONLY_BY_ID;
use crate::queue::ReplayEncoder;
use crate::replay::{
    CheckedCopy, CopyError, CopyRequest, CopySender, Exclusion, HookResend, KnownDeliveries,
    ResendOptions, ResendReport, source_of,
};

#[derive(Clone, Debug, Default)]
pub struct RedeliveryOptions {
    /// `None` is every current sink of the source.
    pub sink: Option<String>,
    /// Nothing is sent if the hook [has more deliveries](Admin::has_more_deliveries).
    pub known_deliveries: Option<usize>,
    /// No operator has named the hook, so it is left out if it is interactive.
    pub is_one_of_many: bool,
}

impl Admin {
    /// Retries a hook's waiting deliveries now, replays its dead letters, or else sends copies.
    ///
    /// # Errors
    /// The hook is quarantined, its source or the sink is gone, or the store is failing.
    pub async fn resend(
        &self,
        hook: FoundHook,
        options: ResendOptions,
    ) -> Result<ResendReport, ApiError> {
        self.must_dispatch()?;
        if hook.location == HookLocation::Quarantine {
            let message = "the hook failed verification, and is in the quarantine; correct the cause, and release it \
                           (ctl: quarantine release --id)";
            return Err(not_redeliverable("quarantined", message));
        }
        source_of(&self.sources.table().now(), &hook.envelope).map_err(excluded)?;

        // `sink` may be one that is gone, if the request moves its dead letter.
        let receiver = options.to_sink.as_ref().map(|id| ("to_sink", id));
        if let Some((field, id)) = receiver.or(options.sink.as_ref().map(|id| ("sink", id))) {
            self.find_sink(field, &hook.envelope.source_id, &NumberOrText::Text(id.clone()))?;
        }
        Ok(self.replays.resend(HookResend { hook, options }).await?)
    }

    /// Durably queues a copy of an accepted hook for the current sinks of its source.
    ///
    /// # Errors
    /// Those of [`Self::resend`], or no sink gets the hook.
    pub async fn redeliver(
        &self,
        hook: &FoundHook,
        options: RedeliveryOptions,
    ) -> Result<Redelivery, ApiError> {
        let copy = self.copy_request(hook, &options)?;
        let replay_id = copy.encoder.replay_id;

        let sent = if let Some(count) = options.known_deliveries {
            let known = KnownDeliveries { hook: hook.clone(), count };
            let checked = self.replays.redeliver(known, copy, self.audit.clone()).await?;
            let CheckedCopy::Attempted(sent) = checked else {
                let message = "the hook has a delivery that known_deliveries does not count";
                return Err(not_redeliverable("already_resent", message));
            };
            sent
        } else {
            // This request is not safe to repeat, so it must not time out behind a step of the Replayer.
            let sender = CopySender {
                cpu: &self.cpu,
                sources: self.sources.table(),
                committer: &self.committer.clone(),
                audit: Some(&self.audit),
            };
            sender.send(copy).await
        };

        let deliveries = sent.map_err(not_copied)?;
        let id = hook.envelope.id;
        tracing::info!(replay = %replay_id, hook = %id, deliveries, "hook queued for redelivery");
        Ok(Redelivery { id, replay_id: replay_id.to_string(), deliveries })
    }

    /// Validates a redelivery, and assigns its replay id.
    fn copy_request(
        &self,
        hook: &FoundHook,
        options: &RedeliveryOptions,
    ) -> Result<CopyRequest, ApiError> {
        self.must_dispatch()?;
        if hook.location == HookLocation::Quarantine {
            let message = "the hook is quarantined; release it with a replay job of kind quarantine \
                           (ctl: quarantine release --id)";
            return Err(not_redeliverable("quarantined", message));
        }

        let hook = hook.envelope.clone();
        let encoder = ReplayEncoder {
            replay_id: HookId::v7(self.clock.now_ms(), self.entropy.bits()),
            version: self.settings.value_version,
            is_by_hand: !options.is_one_of_many,
        };
        let find = |id| self.find_sink("sink", &hook.source_id, &NumberOrText::Text(id));
        let sinks = options.sink.clone().map(find).transpose()?.map(|id| SinkChoice::one(&id));
        Ok(CopyRequest { hook, encoder, sinks })
    }
}

fn not_redeliverable(reason: &str, message: &str) -> ApiError {
    ApiError::NotRedeliverable { reason: reason.to_owned(), message: message.to_owned() }
}

fn not_copied(error: CopyError) -> ApiError {
    ApiError::store_unavailable(match error {
        CopyError::Excluded(why) => return excluded(why),
        CopyError::NotEncoded => "a background task failed; nothing was queued",
        CopyError::NotAudited => "the audit trail cannot be written; nothing was queued",
        CopyError::NotConfirmed => {
            "the store did not confirm the commit; it may be failing or full"
        }
    })
}

pub(super) fn excluded(why: Exclusion) -> ApiError {
    match why {
        Exclusion::Skipped(reason) => not_redeliverable(reason.as_str(), reason.explanation()),
        Exclusion::Interactive => not_redeliverable(INTERACTIVE, ONLY_BY_ID),
        Exclusion::SourceUnreadable(id) => {
            ApiError::store_unavailable(format!("the source {id:?} cannot be read"))
        }
    }
}
