//! Interprets the result of an attempt: for the sink's limits, for a waiting provider, and for the metrics.

use std::time::Duration;

use super::breaker::SinkSignal;
use crate::dispatch::rows::failure::FailureKind;
use crate::dispatch::rows::job::{AttemptResult, WorkerResponse};
use crate::model::failure_cause::FailureCause;
use crate::model::sink_spec::FAILURE_STATUSES;
use crate::ports::{DeliveryResult, Outcome, Sink};

impl AttemptResult {
    pub(super) fn of(outcome: Outcome) -> Self {
        if let Outcome::Deferred { ms, .. } = outcome {
            return Self::Deferred { wait_ms: ms };
        }
        Self::Returned(outcome)
    }

    /// Classifies the result by what it shows about the sink.
    pub(super) fn signal(
        &self,
        sink: &dyn Sink,
        cause: FailureCause,
        took: Duration,
    ) -> SinkSignal {
        match self {
            Self::Returned(Outcome::Ok) => SinkSignal::Ok,
            Self::Returned(Outcome::Permanent(_)) if cause == FailureCause::Template => {
                SinkSignal::NotSent
            }
            Self::Returned(Outcome::Permanent(_)) => SinkSignal::Permanent,
            Self::Returned(outcome @ Outcome::RetryAfter { ms, .. })
                if sink.is_throttle(outcome) =>
            {
                SinkSignal::Throttled(Some(Duration::from_millis(*ms)))
            }
            Self::Deferred { wait_ms } => {
                SinkSignal::Throttled(Some(Duration::from_millis(*wait_ms)))
            }
            Self::Returned(outcome) if sink.is_throttle(outcome) => SinkSignal::Throttled(None),
            Self::Returned(Outcome::Retry(_)) => SinkSignal::Failed(FailureKind::of(cause, took)),
            Self::Returned(Outcome::RetryAfter { .. } | Outcome::Deferred { .. }) => {
                // The hook has to wait for its `Retry-After`, so it cannot return to the queue.
                let kind = FailureKind::of(cause, took);
                SinkSignal::Failed(if kind.is_of_sink() { FailureKind::Unknown } else { kind })
            }
            Self::TimedOut | Self::Cancelled { .. } => SinkSignal::Failed(FailureKind::TimedOut),
            Self::NotAwaited => SinkSignal::NotSent,
            Self::Panicked | Self::Held => SinkSignal::Failed(FailureKind::Unknown),
        }
    }

    /// Whether the handler has returned a 2xx. One of the sink's `accepted_responses` is a success too, but declines the hook.
    pub(super) fn is_handled(&self, response: &WorkerResponse) -> bool {
        let is_declined = response.status.is_some_and(|status| FAILURE_STATUSES.contains(&status));
        self.is_success() && !is_declined
    }

    /// The result for the metrics; `None` if no attempt was used.
    pub(super) fn delivery_result(&self) -> Option<DeliveryResult> {
        match self {
            Self::Returned(Outcome::Ok) => Some(DeliveryResult::Ok),
            Self::TimedOut | Self::Cancelled { .. } => Some(DeliveryResult::Timeout),
            Self::Returned(_) | Self::Panicked => Some(DeliveryResult::Error),
            Self::Held | Self::NotAwaited | Self::Deferred { .. } => None,
        }
    }
}
