//! Runs delivery attempts and buffers their results until the actor collects them.
//!
//! Each task runs one row after another, so a free slot is refilled immediately, even while the actor is busy. The actor
//! owns the tasks, so they are aborted when it stops or crashes. Results go into a list, and the mailbox carries a wake-up
//! for the first result of a batch and for a full batch, not a message per row.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ractor::ActorRef;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use super::breaker::{Answer, Gate};
use super::scheduler::{New, Parked, Permit, Scheduler, Started};
use crate::dispatch::DispatchMsg;
use crate::dispatch::canary;
use crate::dispatch::rows::job::{AttemptResult, FinishedAttempt, Job};
use crate::dispatch::rows::outcome::BATCH;
use crate::dispatch::rows::targets::Target;
use crate::model::keys::ClaimedKey;
use crate::ports::{Clock, DeliveryResult, Event, Events, Outcome};

/// Fixed, because operators filter logs by it.
const LOG_TARGET: &str = "ankusa_actors::dispatch::attempts";

/// An attempt that runs longer is stalled: it releases its slot and keeps running.
const STALLED_AFTER: Duration = Duration::from_secs(1);

impl AttemptResult {
    fn answer(&self) -> Answer {
        match self {
            Self::Returned(Outcome::Ok) => Answer::Ok,
            Self::Returned(Outcome::Permanent(_)) => Answer::Permanent,
            Self::Returned(Outcome::RetryAfter { .. } | Outcome::Retry(_))
            | Self::TimedOut
            | Self::Panicked
            | Self::Parked { .. } => Answer::Failed,
        }
    }

    fn result(&self) -> DeliveryResult {
        match self {
            Self::Returned(Outcome::Ok) => DeliveryResult::Ok,
            Self::TimedOut => DeliveryResult::Timeout,
            Self::Returned(_) | Self::Panicked | Self::Parked { .. } => DeliveryResult::Error,
        }
    }
}

/// Values for the gauges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) running: usize,
    pub(crate) runnable: usize,
    pub(crate) breakers_open: usize,
}

pub(crate) struct AttemptsArgs {
    pub(crate) scheduler: Scheduler<usize, Job>,
    pub(crate) attempt_timeout: Duration,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Arc<dyn Events>,
    /// The actor to wake.
    pub(crate) owner: ActorRef<DispatchMsg>,
}

struct Inner {
    scheduler: Scheduler<usize, Job>,
    done: Vec<FinishedAttempt>,
    /// A lane is waiting for one of the results in `done`.
    urgent: bool,
    /// More rows are due than could be claimed: write a batch early when nothing is left to run.
    has_backlog: bool,
    /// No new attempt starts.
    stopping: bool,
}

struct Shared {
    inner: Mutex<Inner>,
    attempt_timeout: Duration,
    clock: Arc<dyn Clock>,
    events: Arc<dyn Events>,
    owner: ActorRef<DispatchMsg>,
}

/// Owned by the actor. Dropping it aborts every attempt.
pub(crate) struct Attempts {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Attempts {
    pub(crate) fn new(args: AttemptsArgs) -> Self {
        let AttemptsArgs { scheduler, attempt_timeout, clock, events, owner } = args;
        let inner = Inner {
            scheduler,
            done: Vec::new(),
            urgent: false,
            has_backlog: false,
            stopping: false,
        };
        let inner = Mutex::new(inner);
        let shared = Arc::new(Shared { inner, attempt_timeout, clock, events, owner });
        Self { shared, tasks: JoinSet::new() }
    }

    /// The time until which a sink's circuit breaker is open, in Unix milliseconds, if it is open.
    pub(crate) fn parked_until(&self, target: &Target) -> Option<u64> {
        let until = self.shared.inner().scheduler.parked_until(&target.key, Instant::now())?;
        Some(self.shared.wall_ms(until))
    }

    /// The earliest such time among these sinks, if all their circuit breakers are open.
    pub(crate) fn all_parked_until<'a>(
        &self,
        mut targets: impl Iterator<Item = &'a Target>,
    ) -> Option<u64> {
        let first = self.parked_until(targets.next()?)?;
        targets.try_fold(first, |until_ms, target| Some(until_ms.min(self.parked_until(target)?)))
    }

    /// Whether one of these sinks is being probed, and none can be attempted.
    pub(crate) fn wait_for_probe(&self, keys: &[usize]) -> bool {
        let (inner, now) = (self.shared.inner(), Instant::now());
        let any = |gate| keys.iter().any(|key| inner.scheduler.gate(key, now) == gate);
        !any(Gate::Run) && any(Gate::Wait)
    }

    /// Queues a job, with the weight of its tenant.
    pub(crate) fn push(&self, job: Job, weight: u32) {
        let (key, tenant) = (job.target.key, job.claimed.tenant);
        let mut inner = self.shared.inner();
        let new = New { item: job, tenant, weight };
        if let Some(parked) = inner.scheduler.push(&key, new, Instant::now()) {
            self.shared.park(&mut inner, parked);
        }
    }

    /// Drops the queued jobs of these claims. Running attempts continue.
    pub(crate) fn forget(&self, claims: &BTreeSet<ClaimedKey>) {
        self.shared.inner().scheduler.forget(|job| claims.contains(&job.claimed.key()));
    }

    /// Removes and returns the queued jobs of sinks that are not in `keys`. Running attempts continue.
    pub(crate) fn take_all_but(&self, keys: &BTreeSet<usize>) -> Vec<Job> {
        self.shared.inner().scheduler.take_all_but(|key| keys.contains(key))
    }

    /// Starts as many attempts as the concurrency limits allow.
    pub(crate) fn fill(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        while let Some(first) = self.shared.start() {
            // The `JoinSet` aborts the task when the actor drops it.
            self.tasks.spawn(run(Arc::clone(&self.shared), first));
        }
    }

    /// Takes the results produced since the last call.
    pub(crate) fn take(&self) -> Vec<FinishedAttempt> {
        let mut inner = self.shared.inner();
        inner.urgent = false;
        let next = Vec::with_capacity(inner.done.len().min(BATCH));
        std::mem::replace(&mut inner.done, next)
    }

    /// The number of results not yet taken.
    pub(crate) fn done(&self) -> usize {
        self.shared.inner().done.len()
    }

    /// Whether a lane is waiting for a result, which must then be written without waiting for a full batch.
    pub(crate) fn is_urgent(&self) -> bool {
        self.shared.inner().urgent
    }

    /// Records whether more rows are due than could be claimed.
    pub(crate) fn set_has_backlog(&self, has_backlog: bool) {
        self.shared.inner().has_backlog = has_backlog;
    }

    /// Whether more rows are due while no job is queued and no attempt holds a slot.
    pub(crate) fn is_idle_with_backlog(&self) -> bool {
        self.shared.inner().is_idle_with_backlog()
    }

    /// The number of stalled attempts and of jobs queued behind them; 0 while any attempt holds a slot.
    pub(crate) fn hanging(&self) -> usize {
        let inner = self.shared.inner();
        if inner.scheduler.running() > 0 {
            0
        } else {
            inner.scheduler.stalled() + inner.scheduler.waiting()
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        let inner = self.shared.inner();
        Counts {
            running: inner.scheduler.running() + inner.scheduler.stalled(),
            runnable: inner.scheduler.waiting(),
            breakers_open: inner.scheduler.breakers_open(),
        }
    }

    /// Prevents new attempts from starting.
    pub(crate) fn stop(&self) {
        self.shared.inner().stopping = true;
    }

    /// Waits up to `limit` for all attempts to end. Returns whether they did.
    pub(crate) async fn ended(&mut self, limit: Duration) -> bool {
        let all = async { while self.tasks.join_next().await.is_some() {} };
        timeout(limit, all).await.is_ok()
    }
}

impl Inner {
    fn is_idle_with_backlog(&self) -> bool {
        self.has_backlog && self.scheduler.running() == 0 && self.scheduler.waiting() == 0
    }
}

impl Shared {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self) -> Option<Started<Job>> {
        let mut inner = self.inner();
        if inner.stopping { None } else { inner.scheduler.start(Instant::now()) }
    }

    /// Tries to release the slot of a slow attempt. Returns whether the attempt now runs without one.
    fn stall(&self, key: usize, permit: &mut Permit) -> bool {
        let stalled =
            !canary::NO_SHARES && self.inner().scheduler.stall(&key, permit, Instant::now());
        if stalled {
            // A task refills its slot only when its attempt ends, so the actor has to fill this one.
            let _ = self.owner.cast(DispatchMsg::Finished);
        }
        stalled
    }

    fn end(&self, job: Job, permit: &Permit, end: AttemptResult, took: Duration) {
        let (now, at_ms) = (Instant::now(), self.clock.now_ms());
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let target = Arc::clone(&job.target);
        let mut inner = self.inner();
        let before = inner.done.len();
        let is_first_urgent = job.lane.is_some() && !inner.urgent;
        inner.urgent |= is_first_urgent;
        let parked = inner.scheduler.end(&target.key, permit, end.answer(), now);
        let opened_until = parked.as_ref().map(|parked| parked.until);
        inner.done.push(FinishedAttempt { job, end, at_ms, took_ms });
        if let Some(parked) = parked {
            self.park(&mut inner, parked);
        }
        let filled = before < BATCH && inner.done.len() >= BATCH;
        let wake = before == 0 || filled || is_first_urgent || inner.is_idle_with_backlog();
        drop(inner);
        if let Some(until) = opened_until {
            let (source, sink) = (&target.source.id, target.sink.kind());
            let for_ms = until.duration_since(now).as_millis();
            warn!(target: LOG_TARGET, %source, sink, for_ms, "circuit breaker opened; pausing deliveries to this sink");
            self.emit_breaker_state(&target, "open");
        } else if permit.probe {
            self.emit_breaker_state(&target, "closed");
        }
        if wake {
            // The cast fails if the actor is stopping; its drain then collects the results.
            let _ = self.owner.cast(DispatchMsg::Finished);
        }
    }

    fn emit_breaker_state(&self, target: &Target, state: &'static str) {
        self.events.emit(&Event::BreakerMoved { sink: target.sink.kind(), state });
    }

    fn park(&self, inner: &mut Inner, parked: Parked<Job>) {
        let (at_ms, until_ms) = (self.clock.now_ms(), self.wall_ms(parked.until));
        let done = |job| FinishedAttempt {
            job,
            end: AttemptResult::Parked { until_ms },
            at_ms,
            took_ms: 0,
        };
        inner.done.extend(parked.items.into_iter().map(done));
    }

    /// The wall-clock time of `at`, in Unix milliseconds, rounded up.
    fn wall_ms(&self, at: Instant) -> u64 {
        let wait = at.saturating_duration_since(Instant::now());
        let wait_ms = u64::try_from(wait.as_micros().div_ceil(1_000)).unwrap_or(u64::MAX);
        self.clock.now_ms().saturating_add(wait_ms)
    }
}

/// The task of one slot: runs jobs until none can start.
async fn run(shared: Arc<Shared>, first: Started<Job>) {
    let mut next = Some(first);
    while let Some(started) = next {
        attempt(&shared, started).await;
        next = shared.start();
    }
}

async fn attempt(shared: &Arc<Shared>, started: Started<Job>) {
    let Started { item: job, permit } = started;
    if permit.probe {
        shared.emit_breaker_state(&job.target, "half_open");
    }
    let (delivery, sink) = (job.delivery(), Arc::clone(&job.target.sink));
    let begun = Instant::now();
    let mut running_attempt =
        Attempt { shared: Arc::clone(shared), job: Some((job, permit)), begun };
    let deadline = begun + shared.attempt_timeout;
    let mut answer = pin!(sink.deliver(&delivery));
    let mut until = begun + STALLED_AFTER;
    let end = loop {
        match timeout_at(until.min(deadline), &mut answer).await {
            Ok(outcome) => break AttemptResult::Returned(outcome),
            Err(_elapsed) if Instant::now() >= deadline => break AttemptResult::TimedOut,
            Err(_elapsed) => {
                // At the limit of stalled attempts, keep the slot and try again later.
                until = if running_attempt.stall() { deadline } else { until + STALLED_AFTER };
            }
        }
    };
    running_attempt.ended(end);
}

/// An attempt in progress. If the sink panics, the task unwinds and `Drop` still reports the row.
struct Attempt {
    shared: Arc<Shared>,
    job: Option<(Job, Permit)>,
    begun: Instant,
}

impl Attempt {
    fn stall(&mut self) -> bool {
        let Self { shared, job, begun: _ } = self;
        job.as_mut().is_some_and(|(job, permit)| shared.stall(job.target.key, permit))
    }

    fn ended(mut self, end: AttemptResult) {
        self.report(end);
    }

    fn report(&mut self, end: AttemptResult) {
        let Some((job, permit)) = self.job.take() else { return };
        let (sink, result) = (job.target.sink.kind(), end.result());
        let took = self.begun.elapsed();
        self.shared.end(job, &permit, end, took);
        self.shared.events.emit(&Event::Delivered { sink, result, took });
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        // Without a panic, the task was aborted with the actor, so there is no receiver for a result.
        if std::thread::panicking() {
            self.report(AttemptResult::Panicked);
        }
    }
}
