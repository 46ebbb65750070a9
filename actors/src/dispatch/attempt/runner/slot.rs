//! The task that calls sinks, one job after another.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, Sleep, sleep};
use tracing::Instrument;

use super::{STALLED_AFTER, SharedRunner};
use crate::dispatch::attempt::breaker::Probe;
use crate::dispatch::attempt::scheduler::{AttemptPermit, StartedItem};
use crate::dispatch::canary;
use crate::dispatch::hold::Hold;
use crate::dispatch::rows::job::{AttemptResult, DeliveryJob, WorkerResponse};
use crate::dispatch::rows::timing::Timing;
use crate::ports::{AttemptTerms, Event, ReplyTerms};
use crate::spans;

/// The task of one slot: runs jobs until none can start.
pub(super) async fn run_slot(shared: Arc<SharedRunner>, first: StartedItem<DeliveryJob>) {
    let mut next = Some(first);
    let mut timer = pin!(sleep(STALLED_AFTER));
    while let Some(started) = next {
        attempt(&shared, started, timer.as_mut()).await;
        next = shared.start_next();
    }
}

/// Like `timeout_at`, with a timer that is reused. Postponing a timer takes no lock, whereas a new one locks the runtime's
/// timer wheel twice.
async fn run_until<F: Future>(
    until: Instant,
    mut timer: Pin<&mut Sleep>,
    mut work: Pin<&mut F>,
) -> Option<F::Output> {
    poll_fn(|context| {
        if let Poll::Ready(done) = work.as_mut().poll(context) {
            return Poll::Ready(Some(done));
        }
        if timer.deadline() != until {
            timer.as_mut().reset(until);
        }
        // Work that uses up the task's budget at every poll must still time out.
        let elapsed = pin!(unconstrained(timer.as_mut()));
        elapsed.poll(context).map(|()| None)
    })
    .await
}

/// Waits for a sink's call until `deadline`, and releases its slot when it has become slow. Returns `None` after a timeout.
async fn wait_for_call<F: Future>(
    shared: &SharedRunner,
    sink_key: usize,
    permit: &mut AttemptPermit,
    began: Instant,
    deadline: Instant,
    mut timer: Pin<&mut Sleep>,
    mut call: Pin<&mut F>,
) -> Option<F::Output> {
    let mut until = began + STALLED_AFTER;
    loop {
        if let Some(output) = run_until(until.min(deadline), timer.as_mut(), call.as_mut()).await {
            return Some(output);
        }
        if Instant::now() >= deadline {
            return None;
        }

        // At the limit of stalled attempts, keep the slot and try again later.
        let is_stalled = shared.stall(sink_key, permit);
        until = if is_stalled { deadline } else { until + STALLED_AFTER };
    }
}

/// Holds the job during the sink's call, and records a result for it if the task is aborted meanwhile.
struct RunningCall<'a> {
    shared: &'a SharedRunner,
    /// `None` once the call has ended.
    job: Option<DeliveryJob>,
    began: Instant,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        if let Some(job) = self.job.take() {
            self.shared.record_cancelled(job, self.began);
        }
    }
}

/// Sends one job to its sink, and records the result.
async fn attempt(shared: &SharedRunner, started: StartedItem<DeliveryJob>, timer: Pin<&mut Sleep>) {
    let StartedItem { item: job, mut permit } = started;

    // This is the last moment at which the provider of an interactive hook can give up.
    let awaited_until = shared.begin_reply(&job);
    let is_interactive = job.timing == Timing::Interactive;
    if is_interactive && awaited_until.is_none() && !canary::LATE_INTERACTION.is_on() {
        let result = AttemptResult::NotAwaited;
        return shared.end(job, &permit, result, WorkerResponse::default(), Duration::ZERO);
    }

    if let Some(hold) = permit.limited_by {
        shared.emit_limited(&job.target, hold);
    }
    let is_scheduled_probe =
        permit.begun.probe.is_some_and(|probe| probe.cause == Probe::Scheduled);
    if is_scheduled_probe && permit.begun.is_breaker_open {
        shared.emit_breaker_state(&job.target, "half_open");
    }

    let delivery = job.delivery();
    let sink = Arc::clone(&job.target.sink);
    let (delivery, span) = spans::attempt(&delivery, &*sink);
    let claim = job.claim.clone();
    let began = Instant::now();
    let deadline = shared.deadline(job.target.policy, began);
    let reply = job.has_reply().then(|| ReplyTerms {
        until: awaited_until.unwrap_or(began),
        must_run_once: job.timing != Timing::Event,
    });
    let terms = AttemptTerms {
        deadline,
        claim: claim.as_deref(),
        keeps_history: shared.keeps_history,
        reply,
        needs_new_connection: job.needs_new_connection(shared.lifetimes.borrow().retry),
    };

    // A sink that panics fails only this attempt. Otherwise the task's failure would restart the actor.
    let call = async { sink.attempt(&delivery, terms).await };
    let call = pin!(AssertUnwindSafe(call.instrument(span.clone())).catch_unwind());
    let key = job.target.limits_key;
    let mut running = RunningCall { shared, job: Some(job), began };
    let returned = wait_for_call(shared, key, &mut permit, began, deadline, timer, call).await;
    let Some(job) = running.job.take() else { return };

    let mut response = WorkerResponse::default();
    let mut reply = None;
    let result = match returned {
        Some(Ok(attempted)) => {
            response.status = attempted.status;
            response.cause = attempted.failure_cause();
            response.text = attempted.response.as_deref().and_then(|text| job.response_text(text));
            reply = attempted.reply;
            AttemptResult::of(attempted.outcome)
        }
        Some(Err(_panic)) => AttemptResult::Panicked,
        None => AttemptResult::TimedOut,
    };
    let took = began.elapsed();

    if is_interactive && !result.is_handled(&response) {
        shared.inner().waiting.report_not_handled(&job.envelope);
    } else if job.has_reply() && !result.is_success() && response.status.is_some_and(is_rejection) {
        shared.inner().waiting.report_rejected(&job.envelope);
    }
    response.reply = shared.end_reply(&job, reply.filter(|_| result.is_success()));

    // A deferral uses no attempt, so it is not reported as a delivery.
    let Some(delivery_result) = result.delivery_result() else {
        shared.emit_limited(&job.target, Hold::Deferred);
        shared.end(job, &permit, result, response, took);
        return;
    };

    let outcome = if let AttemptResult::Returned(outcome) = &result { Some(outcome) } else { None };
    spans::attempted(&span, outcome);
    shared.end(job, &permit, result, response, took);
    shared.events.emit(&Event::Delivered { sink: sink.kind(), result: delivery_result, took });
}

/// Whether a handler has refused a request, rather than being slow, busy or down.
fn is_rejection(status: u16) -> bool {
    (400..500).contains(&status) && !matches!(status, 408 | 429)
}

#[cfg(test)]
mod tests {
    use tokio::task::coop::consume_budget;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_reused_timer_expires_at_each_new_deadline() {
        let mut timer = pin!(sleep(STALLED_AFTER));
        for (limit_s, work_s) in [(2, 1), (3, 2), (30, 1), (1, 5), (2, 5), (2, 1)] {
            let (begun, work) = (Instant::now(), pin!(sleep(Duration::from_secs(work_s))));
            let done = run_until(begun + Duration::from_secs(limit_s), timer.as_mut(), work).await;
            assert_eq!(done.is_some(), work_s < limit_s);
            assert_eq!(begun.elapsed().as_secs(), work_s.min(limit_s));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn work_that_uses_up_the_budget_times_out() {
        let (until, timer) = (Instant::now(), pin!(sleep(STALLED_AFTER)));
        advance(STALLED_AFTER).await;
        let work = pin!(async {
            for _ in 0..10_000 {
                consume_budget().await;
            }
        });
        assert_eq!(run_until(until, timer, work).await, None);
    }
}
