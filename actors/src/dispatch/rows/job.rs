//! The unit of work that passes from claim to attempt to settle.

use std::sync::Arc;
use std::time::Duration;

use super::failure::{FailureKind, RetryPlan};
use super::targets::SinkTarget;
use super::timing::Timing;
use crate::dispatch::replies::ReplyReport;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::failure_cause::FailureCause;
use crate::model::keys::LaneKey;
use crate::model::ops::Claimed;
use crate::model::pull::QueueId;
use crate::model::retry::Retries;
use crate::ports::{Delivery, Outcome};
use crate::spans;

/// A claimed row, ready to be attempted.
pub(crate) struct DeliveryJob {
    pub(crate) claimed: Claimed,
    /// The lane that this row heads, if any.
    pub(crate) lane: Option<LaneKey>,
    /// Identifies the claim; see [`super::inflight::InflightRows::insert`].
    pub(crate) ticket: u64,
    pub(crate) row: DeliveryRow,
    pub(crate) envelope: Arc<Envelope>,
    pub(crate) target: Arc<SinkTarget>,
    pub(crate) timing: Timing,
    /// The URN of the checked-in body.
    pub(crate) claim: Option<String>,
}

/// Whether other rows may overtake this one: its hook may be a poison hook, or it is replayed. A replayed head of a lane does
/// not give way, because live rows may be waiting behind it.
pub(crate) fn gives_way(row: &DeliveryRow, is_lane_head: bool) -> bool {
    may_have_run(row) || (row.replay.is_some() && !is_lane_head)
}

/// Whether the handler may have run in an earlier attempt of this row.
pub(crate) fn may_have_run(row: &DeliveryRow) -> bool {
    let shows_run =
        |reason| FailureKind::of(FailureCause::of_reason(reason), Duration::ZERO).may_have_run();
    row.attempts > 0 && (row.runs() > 0 || row.error.as_deref().is_some_and(shows_run))
}

impl DeliveryJob {
    pub(crate) fn gives_way(&self) -> bool {
        gives_way(&self.row, self.lane.is_some())
    }

    /// The queue in which the row would wait if it exceeded its sink's share, or if the circuit breaker held it.
    pub(crate) fn overflow_queue(&self) -> QueueId {
        self.target.overflows.of_row(self.gives_way())
    }

    /// Whether the worker's response is meant for the provider.
    pub(crate) fn has_reply(&self) -> bool {
        self.target.replies() && self.row.replay.is_none()
    }

    /// A request on an idle connection fails if the worker is just closing that. This must not make a dead letter of a last
    /// attempt, and must not happen to a row twice in a row, because its waits would grow. Some servers close with a 408.
    pub(crate) fn needs_new_connection(&self, node_retries: Retries) -> bool {
        let max_attempts = self.target.policy.retries(node_retries).backoff.max_attempts;
        let is_last = self.row.attempts.saturating_add(1) >= max_attempts;
        let was_closed = matches!(
            self.row.error.as_deref().map(FailureCause::of_reason),
            Some(FailureCause::BrokenResponse | FailureCause::Response { status: 408, .. })
        );
        is_last || was_closed
    }

    /// Whether the body has to be checked in before the attempt.
    pub(crate) fn needs_claim(&self) -> bool {
        let sink = &self.target.sink;
        sink.inline_max_bytes().is_some() && sink.needs_claim(&spans::sized(&self.delivery()))
    }

    /// Returns the text to keep of the worker's response.
    pub(crate) fn response_text(&self, response: &str) -> Option<String> {
        self.target.source.secrets().response_text(&self.envelope, response)
    }

    pub(crate) fn delivery(&self) -> Delivery {
        Delivery {
            attempt: self.row.attempts.saturating_add(1),
            replay_id: self.row.replay.clone(),
            ..self.target.source.delivery(self.target.sink_ref().index, &self.envelope)
        }
    }
}

/// The result of a job.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    Returned(Outcome),
    TimedOut,
    /// Ended by a restart, this long before its timeout. The handler may still be running.
    Cancelled {
        left_ms: u64,
    },
    Panicked,
    /// Not attempted: the sink's circuit breaker holds the row.
    Held,
    /// Not attempted: the hook is interactive, and its provider is no longer waiting.
    NotAwaited,
    /// The sink returned a deferral: the row is due again after this wait, and has not used an attempt.
    Deferred {
        wait_ms: u64,
    },
}

impl AttemptResult {
    pub(crate) const fn is_success(&self) -> bool {
        matches!(self, Self::Returned(Outcome::Ok))
    }
}

/// The worker's response to a failed attempt, or to any attempt on a node with history.
#[derive(Default)]
pub(crate) struct WorkerResponse {
    pub(crate) status: Option<u16>,
    /// It applies only after a failure.
    pub(crate) cause: FailureCause,
    /// The start of the body.
    pub(crate) text: Option<String>,
    /// Set after a success of a job that [has a reply](DeliveryJob::has_reply).
    pub(crate) reply: Option<ReplyReport>,
}

/// A job with its result.
pub(crate) struct FinishedAttempt {
    pub(crate) job: DeliveryJob,
    pub(crate) result: AttemptResult,
    pub(crate) response: WorkerResponse,
    /// It applies only after a failure.
    pub(crate) plan: RetryPlan,
    /// The end time, in Unix milliseconds.
    pub(crate) at_ms: u64,
    /// The same time by the wall clock.
    pub(crate) shown_ms: u64,
    /// The duration of the attempt, in milliseconds.
    pub(crate) took_ms: u64,
}
