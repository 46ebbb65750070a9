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

use super::DispatchMsg;
use super::breaker::{Answer, Gate};
use super::canary;
use super::outcomes::BATCH;
use super::queues::{New, Parked, Place, Queues, Started};
use super::targets::Target;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::keys::{ClaimedKey, LaneKey};
use crate::model::ops::Claimed;
use crate::ports::{Clock, Delivery, DeliveryResult, Event, Events, Outcome};

/// An attempt that runs longer is stalled: it releases its slot and keeps running.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// A claimed row, ready to be attempted.
pub(super) struct Job {
    pub(super) claimed: Claimed,
    /// The lane that this row heads, if any.
    pub(super) lane: Option<LaneKey>,
    /// Identifies the claim; see [`super::held::Held::insert`].
    pub(super) ticket: u64,
    pub(super) row: DeliveryRow,
    pub(super) envelope: Arc<Envelope>,
    pub(super) target: Arc<Target>,
}

impl Job {
    fn delivery(&self) -> Delivery {
        Delivery {
            envelope: Arc::clone(&self.envelope),
            attempt: self.row.attempts.saturating_add(1),
            replay_id: self.row.replay.clone(),
            forwarded: self.target.source.forwarded_headers(&self.envelope),
        }
    }
}

/// The result of a job.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    Answered(Outcome),
    TimedOut,
    Panicked,
    /// Not attempted: the sink's circuit breaker is open until this time, in Unix milliseconds.
    Parked {
        until_ms: u64,
    },
}

impl End {
    fn answer(&self) -> Answer {
        match self {
            Self::Answered(Outcome::Ok) => Answer::Ok,
            Self::Answered(Outcome::Permanent(_)) => Answer::Permanent,
            Self::Answered(Outcome::RetryAfter { .. } | Outcome::Retry(_))
            | Self::TimedOut
            | Self::Panicked
            | Self::Parked { .. } => Answer::Failed,
        }
    }

    fn result(&self) -> DeliveryResult {
        match self {
            Self::Answered(Outcome::Ok) => DeliveryResult::Ok,
            Self::TimedOut => DeliveryResult::Timeout,
            Self::Answered(_) | Self::Panicked | Self::Parked { .. } => DeliveryResult::Error,
        }
    }
}

pub(super) struct Done {
    pub(super) job: Job,
    pub(super) end: End,
    /// The end time, in Unix milliseconds.
    pub(super) at_ms: u64,
    /// The duration of the attempt, in milliseconds.
    pub(super) took_ms: u64,
}

/// Values for the gauges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) running: usize,
    pub(super) runnable: usize,
    pub(super) breakers_open: usize,
}

pub(super) struct AttemptsArgs {
    pub(super) queues: Queues<usize, Job>,
    pub(super) attempt_timeout: Duration,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) events: Arc<dyn Events>,
    /// The actor to wake.
    pub(super) owner: ActorRef<DispatchMsg>,
}

struct Inner {
    queues: Queues<usize, Job>,
    done: Vec<Done>,
    /// A lane is waiting for one of the results in `done`.
    urgent: bool,
    /// More rows are due than could be claimed: write a batch early when nothing is left to run.
    hungry: bool,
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
pub(super) struct Attempts {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Attempts {
    pub(super) fn new(args: AttemptsArgs) -> Self {
        let AttemptsArgs { queues, attempt_timeout, clock, events, owner } = args;
        let inner =
            Inner { queues, done: Vec::new(), urgent: false, hungry: false, stopping: false };
        let inner = Mutex::new(inner);
        let shared = Arc::new(Shared { inner, attempt_timeout, clock, events, owner });
        Self { shared, tasks: JoinSet::new() }
    }

    /// The time until which a sink's circuit breaker is open, in Unix milliseconds, if it is open.
    pub(super) fn parked_until(&self, target: &Target) -> Option<u64> {
        let until = self.shared.inner().queues.parked_until(&target.key, Instant::now())?;
        Some(self.shared.wall_ms(until))
    }

    /// The earliest such time among these sinks, if all their circuit breakers are open.
    pub(super) fn all_parked_until<'a>(
        &self,
        mut targets: impl Iterator<Item = &'a Target>,
    ) -> Option<u64> {
        let first = self.parked_until(targets.next()?)?;
        targets.try_fold(first, |until_ms, target| Some(until_ms.min(self.parked_until(target)?)))
    }

    /// Whether one of these sinks is being probed, and none can be attempted.
    pub(super) fn wait_for_probe(&self, keys: &[usize]) -> bool {
        let (inner, now) = (self.shared.inner(), Instant::now());
        let any = |gate| keys.iter().any(|key| inner.queues.gate(key, now) == gate);
        !any(Gate::Run) && any(Gate::Wait)
    }

    /// Queues a job, with the weight of its tenant.
    pub(super) fn push(&self, job: Job, weight: u32) {
        let (key, tenant) = (job.target.key, job.claimed.tenant);
        let mut inner = self.shared.inner();
        let new = New { item: job, tenant, weight };
        if let Some(parked) = inner.queues.push(&key, new, Instant::now()) {
            self.shared.park(&mut inner, parked);
        }
    }

    /// Drops the queued jobs of these claims. Running attempts continue.
    pub(super) fn forget(&self, claims: &BTreeSet<ClaimedKey>) {
        self.shared.inner().queues.forget(|job| claims.contains(&job.claimed.key()));
    }

    /// Removes and returns the queued jobs of sinks that are not in `keys`. Running attempts continue.
    pub(super) fn take_all_but(&self, keys: &BTreeSet<usize>) -> Vec<Job> {
        self.shared.inner().queues.take_all_but(|key| keys.contains(key))
    }

    /// Starts as many attempts as the concurrency limits allow.
    pub(super) fn fill(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        while let Some(first) = self.shared.start() {
            // The `JoinSet` aborts the task when the actor drops it.
            self.tasks.spawn(run(Arc::clone(&self.shared), first));
        }
    }

    /// Takes the results produced since the last call.
    pub(super) fn take(&self) -> Vec<Done> {
        let mut inner = self.shared.inner();
        inner.urgent = false;
        let next = Vec::with_capacity(inner.done.len().min(BATCH));
        std::mem::replace(&mut inner.done, next)
    }

    /// The number of results not yet taken.
    pub(super) fn done(&self) -> usize {
        self.shared.inner().done.len()
    }

    /// Whether a lane is waiting for a result, which must then be written without waiting for a full batch.
    pub(super) fn is_urgent(&self) -> bool {
        self.shared.inner().urgent
    }

    /// Records whether more rows are due than could be claimed.
    pub(super) fn set_hungry(&self, hungry: bool) {
        self.shared.inner().hungry = hungry;
    }

    /// Whether more rows are due while no job is queued and no attempt holds a slot.
    pub(super) fn is_starving(&self) -> bool {
        self.shared.inner().is_starving()
    }

    /// The number of stalled attempts and of jobs queued behind them; 0 while any attempt holds a slot.
    pub(super) fn hanging(&self) -> usize {
        let inner = self.shared.inner();
        if inner.queues.running() > 0 { 0 } else { inner.queues.stalled() + inner.queues.waiting() }
    }

    pub(super) fn counts(&self) -> Counts {
        let inner = self.shared.inner();
        Counts {
            running: inner.queues.running() + inner.queues.stalled(),
            runnable: inner.queues.waiting(),
            breakers_open: inner.queues.breakers_open(),
        }
    }

    /// Prevents new attempts from starting.
    pub(super) fn stop(&self) {
        self.shared.inner().stopping = true;
    }

    /// Waits up to `limit` for all attempts to end. Returns whether they did.
    pub(super) async fn ended(&mut self, limit: Duration) -> bool {
        let all = async { while self.tasks.join_next().await.is_some() {} };
        timeout(limit, all).await.is_ok()
    }
}

impl Inner {
    fn is_starving(&self) -> bool {
        self.hungry && self.queues.running() == 0 && self.queues.waiting() == 0
    }
}

impl Shared {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn start(&self) -> Option<Started<Job>> {
        let mut inner = self.inner();
        if inner.stopping { None } else { inner.queues.start(Instant::now()) }
    }

    /// Tries to release the slot of a slow attempt. Returns whether the attempt now runs without one.
    fn stall(&self, key: usize, place: &mut Place) -> bool {
        let stalled =
            !canary::keeps_slots() && self.inner().queues.stall(&key, place, Instant::now());
        if stalled {
            // A task refills its slot only when its attempt ends, so the actor has to fill this one.
            let _ = self.owner.cast(DispatchMsg::Finished);
        }
        stalled
    }

    fn end(&self, job: Job, place: &Place, end: End, took: Duration) {
        let (now, at_ms) = (Instant::now(), self.clock.now_ms());
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let target = Arc::clone(&job.target);
        let mut inner = self.inner();
        let before = inner.done.len();
        let hurries = job.lane.is_some() && !inner.urgent;
        inner.urgent |= hurries;
        let parked = inner.queues.end(&target.key, place, end.answer(), now);
        let opened_until = parked.as_ref().map(|parked| parked.until);
        inner.done.push(Done { job, end, at_ms, took_ms });
        if let Some(parked) = parked {
            self.park(&mut inner, parked);
        }
        let filled = before < BATCH && inner.done.len() >= BATCH;
        let wake = before == 0 || filled || hurries || inner.is_starving();
        drop(inner);
        if let Some(until) = opened_until {
            let (source, sink) = (&target.source.id, target.sink.kind());
            let for_ms = until.duration_since(now).as_millis();
            warn!(%source, sink, for_ms, "circuit breaker opened; pausing deliveries to this sink");
            self.breaker_is(&target, "open");
        } else if place.probe {
            self.breaker_is(&target, "closed");
        }
        if wake {
            // The cast fails if the actor is stopping; its drain then collects the results.
            let _ = self.owner.cast(DispatchMsg::Finished);
        }
    }

    fn breaker_is(&self, target: &Target, state: &'static str) {
        self.events.emit(&Event::BreakerMoved { sink: target.sink.kind(), state });
    }

    fn park(&self, inner: &mut Inner, parked: Parked<Job>) {
        let (at_ms, until_ms) = (self.clock.now_ms(), self.wall_ms(parked.until));
        let done = |job| Done { job, end: End::Parked { until_ms }, at_ms, took_ms: 0 };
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
    let Started { item: job, place } = started;
    if place.probe {
        shared.breaker_is(&job.target, "half_open");
    }
    let (delivery, sink) = (job.delivery(), Arc::clone(&job.target.sink));
    let begun = Instant::now();
    let mut under_way = Attempt { shared: Arc::clone(shared), job: Some((job, place)), begun };
    let deadline = begun + shared.attempt_timeout;
    let mut answer = pin!(sink.deliver(&delivery));
    let mut until = begun + STALLED_AFTER;
    let end = loop {
        match timeout_at(until.min(deadline), &mut answer).await {
            Ok(outcome) => break End::Answered(outcome),
            Err(_elapsed) if Instant::now() >= deadline => break End::TimedOut,
            Err(_elapsed) => {
                // At the limit of stalled attempts, keep the slot and try again later.
                until = if under_way.stall() { deadline } else { until + STALLED_AFTER };
            }
        }
    };
    under_way.ended(end);
}

/// An attempt in progress. If the sink panics, the task unwinds and `Drop` still reports the row.
struct Attempt {
    shared: Arc<Shared>,
    job: Option<(Job, Place)>,
    begun: Instant,
}

impl Attempt {
    fn stall(&mut self) -> bool {
        let Self { shared, job, begun: _ } = self;
        job.as_mut().is_some_and(|(job, place)| shared.stall(job.target.key, place))
    }

    fn ended(mut self, end: End) {
        self.report(end);
    }

    fn report(&mut self, end: End) {
        let Some((job, place)) = self.job.take() else { return };
        let (sink, result) = (job.target.sink.kind(), end.result());
        let took = self.begun.elapsed();
        self.shared.end(job, &place, end, took);
        self.shared.events.emit(&Event::Delivered { sink, result, took });
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        // Without a panic, the task was aborted with the actor, so there is no receiver for a result.
        if std::thread::panicking() {
            self.report(End::Panicked);
        }
    }
}
