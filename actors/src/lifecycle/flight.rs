//! One event on its way to every sink: the attempts and their retries.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use ractor::ActorRef;
use tokio::time::{Instant, timeout_at};
use tracing::{Instrument, error, info, warn};

use super::outbox::OutgoingEvent;
use super::{LifecycleSink, LifecycleSinkStatus, PublisherArgs, PublisherMsg};
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::retry::Next;
use crate::model::units::millis;
use crate::ports::{AttemptTerms, Delivery, Event, LifecycleEvent, Outcome, Sink};
use crate::spans;
use crate::supervision::Tasks;

/// The attempts of a replayed event, and the longest wait between two of them. New events wait meanwhile.
const REPLAY_ATTEMPTS: u32 = 3;
const REPLAY_MAX_WAIT_MS: u64 = 5_000;

/// Dropping it aborts the attempts.
pub(super) struct EventInFlight {
    seq: u64,
    kind: &'static str,
    envelope: Arc<Envelope>,
    replay_id: Option<HookId>,
    /// The attempts started, for each sink.
    attempts: Vec<u32>,
    /// The end of the first failed attempt, by the index of the sink.
    first_failures: BTreeMap<usize, Instant>,
    tasks: Tasks,
    /// Sinks that have accepted the event.
    pub(super) delivered: u64,
    /// Sinks for which it was dropped.
    pub(super) dead: u64,
}

impl EventInFlight {
    pub(super) fn new(
        event: OutgoingEvent,
        replay_id: Option<HookId>,
        sinks: usize,
        tasks: Tasks,
    ) -> Self {
        Self {
            seq: event.seq,
            kind: event.kind,
            envelope: Arc::new(event.envelope),
            replay_id,
            attempts: vec![0; sinks],
            first_failures: BTreeMap::new(),
            tasks,
            delivered: 0,
            dead: 0,
        }
    }

    pub(super) const fn is_replay(&self) -> bool {
        self.replay_id.is_some()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.delivered + self.dead >= self.attempts.len() as u64
    }

    /// Calls a sink in the background. `owner` gets the outcome as a message.
    pub(super) fn attempt(
        &mut self,
        args: &PublisherArgs,
        index: usize,
        owner: ActorRef<PublisherMsg>,
    ) {
        let (Some(target), Some(attempt)) = (args.sinks.get(index), self.attempts.get_mut(index))
        else {
            return;
        };
        *attempt += 1;
        let delivery = Delivery {
            envelope: Arc::clone(&self.envelope),
            attempt: *attempt,
            replay_id: self.replay_id.map(|id| id.to_string()),
            forwarded: Vec::new(),
        };

        let sink = Arc::clone(&target.sink);
        let limit = args.time_limit(&sink.policy());
        self.tasks.spawn("attempt", async move {
            let outcome = call_sink(sink, delivery, limit).await;
            let _ = owner.cast(PublisherMsg::Attempted(index, outcome));
        });
    }

    /// Records an outcome. Returns the wait before the sink's next attempt, or `None` if the sink has finished.
    pub(super) fn record(
        &mut self,
        args: &PublisherArgs,
        index: usize,
        outcome: Outcome,
    ) -> Option<Duration> {
        let target = args.sinks.get(index)?;
        let attempt = *self.attempts.get(index)?;

        // A deferral does not count as an attempt.
        if let Outcome::Deferred { ms, .. } = outcome {
            *self.attempts.get_mut(index)? = attempt.saturating_sub(1);
            return Some(Duration::from_millis(ms));
        }

        let elapsed = self.first_failures.entry(index).or_insert_with(Instant::now).elapsed();
        let (next, reason) = match outcome {
            Outcome::Ok => {
                self.record_success(args, target, attempt);
                return None;
            }
            Outcome::Permanent(reason) => (Next::GiveUp, reason),
            Outcome::Retry(reason) => {
                (self.after_failure(args, target, attempt, 0, elapsed), reason)
            }
            Outcome::RetryAfter { ms, reason } | Outcome::Deferred { ms, reason } => {
                (self.after_failure(args, target, attempt, ms, elapsed), reason)
            }
        };

        self.record_failure(args, &target.id, attempt, &reason, next);
        match next {
            Next::RetryIn(wait_ms) => Some(Duration::from_millis(wait_ms)),
            Next::GiveUp => None,
        }
    }

    fn record_success(&mut self, args: &PublisherArgs, target: &LifecycleSink, attempt: u32) {
        let Self { seq, kind, .. } = *self;
        let sink_id = target.id.as_str();
        self.delivered += 1;
        update_status(args, sink_id, |status| {
            status.delivered += 1;
            status.consecutive_failures = 0;
            status.last_error = None;
        });

        let delivered = LifecycleEvent::Delivered { kind, sink: target.sink.kind(), sink_id };
        args.events.emit(&Event::Lifecycle(delivered));
        if !self.is_replay() {
            info!(seq, kind, id = %self.envelope.id, sink_id, attempt, "lifecycle event delivered");
        }
    }

    fn record_failure(
        &mut self,
        args: &PublisherArgs,
        sink_id: &str,
        attempt: u32,
        reason: &str,
        next: Next,
    ) {
        let Self { seq, kind, .. } = *self;
        update_status(args, sink_id, |status| {
            if next == Next::GiveUp {
                status.dropped += 1;
            }
            status.consecutive_failures += 1;
            status.last_error = Some(reason.to_owned());
        });
        args.events.emit(&Event::Lifecycle(LifecycleEvent::AttemptFailed { sink_id }));

        match next {
            // A long outage logs only the attempts 1, 2, 4, 8 and so on.
            Next::RetryIn(wait_ms) if attempt.is_power_of_two() => {
                warn!(
                    seq,
                    kind, sink_id, attempt, reason, wait_ms, "lifecycle delivery failed; retrying"
                );
            }
            Next::RetryIn(_) => {}
            Next::GiveUp => {
                self.dead += 1;
                args.events.emit(&Event::Lifecycle(LifecycleEvent::GaveUp { kind }));
                error!(
                    seq,
                    kind,
                    sink_id,
                    attempt,
                    reason,
                    at_ms = self.envelope.received_at_ms,
                    "dropped a lifecycle event for this sink; send it again with: ankusa ctl replays start lifecycle"
                );
            }
        }
    }

    /// The step after a failed attempt, for which the receiver requested a wait of `requested_ms`.
    fn after_failure(
        &self,
        args: &PublisherArgs,
        to: &LifecycleSink,
        attempt: u32,
        requested_ms: u64,
        elapsed: Duration,
    ) -> Next {
        let retries = to.sink.policy().retries(args.lifetimes.borrow().retry);
        let elapsed_ms = millis(elapsed);
        match retries.after(attempt, args.entropy.unit(), requested_ms, elapsed_ms) {
            Next::RetryIn(_) if self.is_replay() && attempt >= REPLAY_ATTEMPTS => Next::GiveUp,
            Next::RetryIn(ms) if self.is_replay() => Next::RetryIn(ms.min(REPLAY_MAX_WAIT_MS)),
            next @ (Next::RetryIn(_) | Next::GiveUp) => next,
        }
    }
}

/// Makes one attempt within `limit`. A panic or a timeout is a failure that is retried.
async fn call_sink(sink: Arc<dyn Sink>, delivery: Delivery, limit: Duration) -> Outcome {
    let (delivery, span) = spans::attempt(&delivery, &*sink);
    let delivery = delivery.into_owned();

    let deadline = Instant::now() + limit;
    let attempt =
        async move { sink.attempt(&delivery, AttemptTerms::until(deadline)).await.outcome };
    let call = AssertUnwindSafe(attempt.instrument(span.clone())).catch_unwind();
    let outcome = match timeout_at(deadline, call).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) => Outcome::Retry("the sink panicked".to_owned()),
        Err(_) => Outcome::Retry(format!("attempt timed out after {} ms", limit.as_millis())),
    };

    spans::attempted(&span, Some(&outcome));
    outcome
}

fn update_status(
    args: &PublisherArgs,
    sink_id: &str,
    change: impl FnOnce(&mut LifecycleSinkStatus),
) {
    args.handle.status.send_modify(|all| change(all.sinks.entry(sink_id.to_owned()).or_default()));
}
