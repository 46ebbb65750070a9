//! The response to a hook in direct mode.

use std::sync::Arc;

use tracing::Instrument;

use super::answer::Answer;
use super::ingest::{Decision, Ingest};
use super::limited::Unverified;
use crate::direct::{DirectHandle, NotPublished, has_durable_sink};
use crate::dispatch::replies::ReplyRequest;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::ports::{DirectEvent, DirectFailure, Event, IngestOutcome};
use crate::queue::Refusal;
use crate::sources::Source;
use crate::spans;

impl Ingest {
    /// Publishes a hook to its selected sinks, and waits for their confirmations.
    pub(super) async fn publish(
        &self,
        direct: &DirectHandle,
        source: &Arc<Source>,
        envelope: Envelope,
        selection: Selection,
        flagged: Option<Unverified>,
        reply: Option<ReplyRequest>,
    ) -> Decision {
        if selection.is_unmatched() && selection.is_discarded() {
            return self.discarded(source, &envelope, &selection, flagged.as_ref());
        }

        // No dead letter can keep the hook, so its provider has to.
        if selection.is_undecided() {
            return self.not_published(source, &selection, DirectFailure::Filter.into());
        }

        let traced = self.traced(source, &envelope);
        let publishing = direct.publish(Arc::clone(source), envelope, selection.clone(), reply);
        if let Err(error) = publishing.instrument(spans::commit("none")).await {
            return self.not_published(source, &selection, error);
        }

        let failure = flagged.map(Unverified::consume_token);
        self.count_misfiltered(source, &selection, traced.id.at_ms());
        let is_kept = has_durable_sink(source, &selection);
        self.accepted(source, &traced, &selection, is_kept, failure)
    }

    /// Reports a failed publish, and returns its 503.
    fn not_published(
        &self,
        source: &Source,
        selection: &Selection,
        error: NotPublished,
    ) -> Decision {
        let NotPublished { reason, retry_after_ms } = error;
        self.events.emit(&Event::Direct(DirectEvent::Failed(reason)));
        if selection.needs_archive() || selection.is_undecided() {
            self.count_problems(source, selection);
        }

        match reason {
            DirectFailure::MaxInflight
            | DirectFailure::MaxInflightBytes
            | DirectFailure::SinkConcurrency => self.refused(Refusal::Overload),
            DirectFailure::TenantErasing => self.refused(Refusal::TenantErasing),
            DirectFailure::BreakerOpen
            | DirectFailure::CheckIn
            | DirectFailure::Sink
            | DirectFailure::Filter
            | DirectFailure::NotRunning => Decision::new(
                IngestOutcome::StoreUnavailable,
                Answer::not_published(retry_after_ms),
            ),
        }
    }
}
