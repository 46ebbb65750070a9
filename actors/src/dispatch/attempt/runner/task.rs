//! The task that calls a sink, with the attempt timeout and the handling of stalls and panics.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tracing::{Instrument, Span};

use super::Shared;
use crate::dispatch::attempt::breaker::Answer;
use crate::dispatch::attempt::scheduler::{Permit, Started};
use crate::dispatch::rows::job::{AttemptResult, Job};
use crate::model::delivery::response_text;
use crate::ports::{DeliveryResult, DispatchEvent, Event, Outcome, Sink};
use crate::spans;

/// An attempt that runs longer is stalled: it releases its slot and keeps running.
const STALLED_AFTER: Duration = Duration::from_secs(1);

impl AttemptResult {
    fn of(sink: &dyn Sink, outcome: Outcome) -> Self {
        if let Outcome::RetryAfter { ms, .. } = outcome
            && sink.is_deferral(&outcome)
        {
            return Self::Deferred { wait_ms: ms };
        }
        Self::Returned(outcome)
    }

    pub(super) fn answer(&self, sink: &dyn Sink) -> Answer {
        match self {
            Self::Returned(Outcome::Ok) => Answer::Ok,
            Self::Returned(Outcome::Permanent(_)) => Answer::Permanent,
            Self::Returned(outcome @ Outcome::RetryAfter { ms, .. })
                if sink.is_throttle(outcome) =>
            {
                Answer::Throttled(Some(Duration::from_millis(*ms)))
            }
            Self::Deferred { wait_ms } => Answer::Throttled(Some(Duration::from_millis(*wait_ms))),
            Self::Returned(outcome) if sink.is_throttle(outcome) => Answer::Throttled(None),
            Self::Returned(Outcome::RetryAfter { .. } | Outcome::Retry(_))
            | Self::TimedOut
            | Self::Panicked
            | Self::Parked { .. } => Answer::Failed,
        }
    }

    /// `None` if no attempt was used.
    fn result(&self) -> Option<DeliveryResult> {
        match self {
            Self::Returned(Outcome::Ok) => Some(DeliveryResult::Ok),
            Self::TimedOut => Some(DeliveryResult::Timeout),
            Self::Returned(_) | Self::Panicked => Some(DeliveryResult::Error),
            Self::Parked { .. } | Self::Deferred { .. } => None,
        }
    }
}

/// The task of one slot: runs jobs until none can start.
pub(super) async fn run(shared: Arc<Shared>, first: Started<Job>) {
    let mut next = Some(first);
    while let Some(started) = next {
        attempt(&shared, started).await;
        next = shared.start_next();
    }
}

async fn attempt(shared: &Arc<Shared>, started: Started<Job>) {
    let Started { item: job, permit } = started;
    if let Some(limit) = permit.limited_by {
        shared.emit_limited(&job.target, limit);
    }
    if permit.probe.is_some() {
        shared.emit_breaker_state(&job.target, "half_open");
    }
    let (delivery, sink) = (job.delivery(), Arc::clone(&job.target.sink));
    let (delivery, span) = spans::attempt(&delivery, &*sink);
    let (claim, begun) = (job.claim.clone(), Instant::now());
    let mut running_attempt =
        Attempt { shared: Arc::clone(shared), job: Some((job, permit)), begun, span: span.clone() };
    let deadline = begun + shared.attempt_timeout;
    let mut answer =
        pin!(sink.attempt_before(&delivery, claim.as_deref(), deadline).instrument(span));
    let mut until = begun + STALLED_AFTER;
    let (end, response) = loop {
        match timeout_at(until.min(deadline), &mut answer).await {
            Ok((outcome, response)) => break (AttemptResult::of(&*sink, outcome), response),
            Err(_elapsed) if Instant::now() >= deadline => break (AttemptResult::TimedOut, None),
            Err(_elapsed) => {
                // At the limit of stalled attempts, keep the slot and try again later.
                until = if running_attempt.stall() { deadline } else { until + STALLED_AFTER };
            }
        }
    };
    running_attempt.report(end, response.as_deref().and_then(response_text));
}

/// An attempt in progress. If the sink panics, the task unwinds and `Drop` still reports the row.
struct Attempt {
    shared: Arc<Shared>,
    job: Option<(Job, Permit)>,
    begun: Instant,
    span: Span,
}

impl Attempt {
    fn stall(&mut self) -> bool {
        let Self { shared, job, begun: _, span: _ } = self;
        job.as_mut().is_some_and(|(job, permit)| shared.stall(job.target.key, permit))
    }

    fn report(&mut self, end: AttemptResult, response: Option<String>) {
        let Some((job, permit)) = self.job.take() else { return };
        let (sink, took) = (job.target.sink.kind(), self.begun.elapsed());
        let Some(result) = end.result() else {
            self.shared.emit_limited(&job.target, "deferred");
            return self.shared.end(job, &permit, end, response, took);
        };
        let outcome =
            if let AttemptResult::Returned(outcome) = &end { Some(outcome) } else { None };
        spans::attempted(&self.span, outcome);
        if result == DeliveryResult::Ok && job.row.replay.is_none() {
            let now_ms = self.shared.clock.shown_ms(self.shared.clock.now_ms());
            let latency_ms = now_ms.saturating_sub(job.envelope.received_at_ms);
            self.shared
                .events
                .emit(&Event::Dispatch(DispatchEvent::Completed { sink, latency_ms }));
        }
        self.shared.end(job, &permit, end, response, took);
        self.shared.events.emit(&Event::Delivered { sink, result, took });
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        // Without a panic, the task was aborted with the actor, so there is no receiver for a result.
        if std::thread::panicking() {
            self.report(AttemptResult::Panicked, None);
        }
    }
}
