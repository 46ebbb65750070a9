//! Runs delivery attempts and buffers their results until the actor collects them.
//!
//! Each task runs one row after another, so a free slot is refilled immediately, even while the actor is busy. The actor
//! owns the tasks, so they are aborted when it stops or crashes. Results go into a list, and the mailbox carries a wake-up
//! for the first result of a batch and for a full batch, not a message per row.

mod slot;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ractor::ActorRef;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use self::slot::run_slot;
use super::arrival_gaps::HookArrival;
use super::breaker::{
    AttemptCandidate, BreakerGate, BreakerTransition, ObservedAttempt, SinkSignal,
};
use super::governor::{GovernorState, SinkChanges};
use super::scheduler::{AttemptEffects, AttemptPermit, NewItem, Scheduler, StartedItem};
use super::sink_queue::Schedulable;
use crate::dispatch::hold::{Hold, Wait};
use crate::dispatch::replies::{ReplyReport, WaitingRequests};
use crate::dispatch::rows::failure::{FailureKind, RetryPlan};
use crate::dispatch::rows::job::{
    AttemptResult, DeliveryJob, FinishedAttempt, WorkerResponse, may_have_run,
};
use crate::dispatch::rows::outcome::{AttemptTimeouts, BATCH};
use crate::dispatch::rows::targets::{SinkTarget, SinkTargets};
use crate::dispatch::rows::timing::Timing;
use crate::dispatch::shares::SinkPace;
use crate::dispatch::{DispatchMsg, canary};
use crate::model::ids::TenantOrd;
use crate::model::keys::{ClaimedKey, LaneKey};
use crate::model::reply::WorkerReply;
use crate::model::sink_policy::SinkPolicy;
use crate::model::units::millis;
use crate::ports::lock;
use crate::ports::{Clock, DispatchEvent, Event, Events};
use crate::queue::SyncedMark;
use crate::supervision::Tasks;
use crate::tallies::Tallies;

/// Fixed, because operators filter logs by it.
const LOG_TARGET: &str = "ankusa_actors::dispatch::attempts";

/// An attempt that runs longer is stalled: it releases its slot and keeps running.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(1);

/// Added to an attempt's timeout if it is the sink's own, which starts slightly later, so that the sink gives the reason.
const TIE_GRACE: Duration = Duration::from_millis(100);

impl Schedulable for DeliveryJob {
    fn candidate(&self) -> AttemptCandidate {
        let gives_way = Self::gives_way(self);
        AttemptCandidate { seq: self.claimed.seq, attempts: self.row.attempts, gives_way }
    }

    fn arrival(&self) -> Option<HookArrival> {
        let is_repeat = self.row.is_of_copy || may_have_run(&self.row);
        let arrival = HookArrival {
            at_ms: self.envelope.received_at_ms,
            is_replayed: self.row.replay.is_some(),
        };
        (self.timing != Timing::Interactive && !is_repeat).then_some(arrival)
    }

    fn policy(&self) -> SinkPolicy {
        self.target.policy
    }
}

/// Values for the gauges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AttemptCounts {
    pub(crate) running: usize,
    pub(crate) runnable: usize,
    pub(crate) breakers_open: usize,
}

pub(crate) struct AttemptRunnerArgs {
    pub(crate) scheduler: Scheduler<usize, DeliveryJob>,
    pub(crate) waiting: WaitingRequests,
    pub(crate) tallies: Tallies,
    pub(crate) timeouts: AttemptTimeouts,
    pub(crate) keeps_history: bool,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) mark: SyncedMark,
    /// The actor to wake.
    pub(crate) owner: ActorRef<DispatchMsg>,
}

struct RunnerState {
    scheduler: Scheduler<usize, DeliveryJob>,
    waiting: WaitingRequests,
    /// The results that the actor has not taken.
    done: Vec<FinishedAttempt>,
    /// A lane or a queue is waiting for one of the results in `done`.
    urgent: bool,
    /// More rows are due than could be claimed: write a batch early when nothing is left to run.
    has_backlog: bool,
    /// Only interactive hooks still start, because they cannot wait for the next process.
    stopping: bool,
}

/// The part of the runner that the actor shares with the tasks.
struct SharedRunner {
    inner: Mutex<RunnerState>,
    tallies: Tallies,
    timeouts: AttemptTimeouts,
    keeps_history: bool,
    clock: Arc<dyn Clock>,
    events: Arc<dyn Events>,
    mark: SyncedMark,
    owner: ActorRef<DispatchMsg>,
}

/// Owned by the actor. Dropping it aborts every attempt.
pub(crate) struct AttemptRunner {
    shared: Arc<SharedRunner>,
    tasks: Tasks,
}

impl AttemptRunner {
    pub(crate) fn new(args: AttemptRunnerArgs) -> Self {
        let AttemptRunnerArgs {
            scheduler,
            waiting,
            tallies,
            timeouts,
            keeps_history,
            clock,
            events,
            mark,
            owner,
        } = args;
        let inner = RunnerState {
            scheduler,
            waiting,
            done: Vec::new(),
            urgent: false,
            has_backlog: false,
            stopping: false,
        };
        let inner = Mutex::new(inner);
        let tasks = Tasks::of(&owner);
        let shared = Arc::new(SharedRunner {
            inner,
            tallies,
            timeouts,
            keeps_history,
            clock,
            events,
            mark,
            owner,
        });
        Self { shared, tasks }
    }

    pub(crate) fn pace(&self, target: &SinkTarget) -> SinkPace {
        self.shared.inner().scheduler.pace(&target.key, Instant::now())
    }

    /// See [`Scheduler::gate`].
    pub(crate) fn gate(&self, target: &SinkTarget, gives_way: bool) -> BreakerGate {
        self.shared.inner().scheduler.gate(&target.key, gives_way, Instant::now())
    }

    /// See [`Scheduler::hold`].
    pub(crate) fn hold(&self, target: &SinkTarget, candidate: AttemptCandidate) -> bool {
        self.shared.inner().scheduler.hold(&target.key, candidate)
    }

    /// See [`Scheduler::skip_turn`].
    pub(crate) fn skip_turn(&self, target: &SinkTarget) {
        self.shared.inner().scheduler.skip_turn(&target.key);
    }

    /// See [`Scheduler::follow_retry`].
    pub(crate) fn follow_retry(&self, target: &SinkTarget, at: Instant) {
        self.shared.inner().scheduler.follow_retry(&target.key, at);
    }

    /// Returns the wait of a job, if it is queued and cannot start.
    pub(crate) fn wait_of_job(&self, target: &SinkTarget, claim: ClaimedKey) -> Option<Wait> {
        let inner = self.shared.inner();
        let is_wanted = |job: &DeliveryJob| job.claimed.key() == claim;
        if inner.scheduler.is_queued(&target.key, is_wanted) {
            inner.wait_of_sink(target, claim.tenant)
        } else {
            inner.scheduler.wait_of_interactive(&target.key, is_wanted, Instant::now())
        }
    }

    /// Returns the wait of a tenant's queued jobs for this sink.
    pub(crate) fn wait_of_sink(&self, target: &SinkTarget, tenant: TenantOrd) -> Option<Wait> {
        self.shared.inner().wait_of_sink(target, tenant)
    }

    /// Counts a row that a claim has held.
    pub(crate) fn report_hold(&self, target: &SinkTarget, hold: Hold) {
        self.shared.emit_limited(target, hold);
    }

    /// Logs and counts a change in a pull queue's state.
    pub(crate) fn report(&self, target: &SinkTarget, changes: SinkChanges) {
        self.shared.report(target, changes);
    }

    pub(crate) fn keeps_history(&self) -> bool {
        self.shared.keeps_history
    }

    /// The present time on the clock of due times.
    pub(crate) fn steady_ms(&self) -> u64 {
        self.shared.clock.now_ms()
    }

    /// See [`Clock::shown_ms`].
    pub(crate) fn shown_ms(&self, at_ms: u64) -> u64 {
        self.shared.clock.shown_ms(at_ms)
    }

    /// The time at which [`AttemptRunner::fill`] can start a job that waits for a rate limit or a pause.
    pub(crate) fn next_release(&self) -> Option<Instant> {
        self.shared.inner().scheduler.next_release()
    }

    pub(crate) fn state(&self, target: &SinkTarget) -> GovernorState {
        self.shared.inner().scheduler.state(&target.key, Instant::now())
    }

    /// Closes a sink's circuit breaker and ends its pause after a throttle. Returns whether the breaker was open.
    pub(crate) fn reset(&self, target: &SinkTarget) -> bool {
        let changes = self.shared.inner().scheduler.reset(&target.key, Instant::now());
        self.shared.report(target, changes);
        changes.breaker.transition.is_some()
    }

    /// Queues a job, with the weight of its tenant.
    pub(crate) fn push(&self, job: DeliveryJob, weight: u32) {
        let key = job.target.key;
        let now = Instant::now();
        let mut inner = self.shared.inner();
        let awaited_until =
            if job.has_reply() { inner.waiting.waits_until(&job.envelope) } else { None };

        let tenant = job.claimed.tenant;
        if job.timing == Timing::Interactive {
            if awaited_until.is_some() || canary::LATE_INTERACTION.is_on() {
                inner.scheduler.push_interactive(key, job, tenant, now);
            } else {
                inner.done.push(self.shared.unattempted(job, AttemptResult::NotAwaited));
            }
            return;
        }

        let new = NewItem { tenant, item: job, weight };
        if let Some(job) = inner.scheduler.push(&key, new, now) {
            inner.done.push(self.shared.unattempted(job, AttemptResult::Held));
        } else if let Some(until) = awaited_until {
            inner.scheduler.add_awaited(&key, until, now);
        }
    }

    /// Ends the waits for replies whose attempts cannot start, because of a stop or of the sink's settings.
    pub(crate) fn release_requests(&self, targets: &SinkTargets) {
        let mut inner = self.shared.inner();
        inner.waiting.release_unless(|source_id| targets.can_reply(source_id));
        if inner.stopping {
            inner.waiting.release_events(|_| true);
        }
    }

    /// Forgets the requests that no longer wait, and ends the queued jobs of their interactive hooks.
    pub(crate) fn drop_ended_requests(&self) {
        let RunnerState { scheduler, waiting, done, .. } = &mut *self.shared.inner();
        waiting.drop_ended();
        for job in
            scheduler.extract_interactive(|_, job| waiting.waits_until(&job.envelope).is_none())
        {
            done.push(self.shared.unattempted(job, AttemptResult::NotAwaited));
        }
    }

    /// Removes and returns the queued jobs of these claims. Running attempts continue.
    pub(crate) fn take_queued(&self, claims: &BTreeSet<ClaimedKey>) -> Vec<DeliveryJob> {
        self.shared.inner().scheduler.forget(|job| claims.contains(&job.claimed.key()))
    }

    /// Removes and returns the queued jobs of these old targets. Running attempts continue. See [`Scheduler::retire`].
    pub(crate) fn retire(
        &self,
        removed: &[Arc<SinkTarget>],
        current: &SinkTargets,
    ) -> Vec<DeliveryJob> {
        let retire = |old: &Arc<SinkTarget>| {
            let next = current.successor(old).map(|next| (next.key, next.policy));
            self.shared.inner().scheduler.retire(&old.key, next, Instant::now())
        };
        removed.iter().flat_map(retire).collect()
    }

    /// See [`Scheduler::suspend`].
    pub(crate) fn suspend(&self, target: &SinkTarget) -> Vec<DeliveryJob> {
        self.shared.inner().scheduler.suspend(&target.key)
    }

    /// Starts as many attempts as the concurrency limits allow.
    pub(crate) fn fill(&mut self) {
        while let Some(first) = self.shared.start() {
            self.tasks.spawn("attempt", run_slot(Arc::clone(&self.shared), first));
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

    /// Whether a lane or a queue is waiting for a result, which must then be written without waiting for a full batch.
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

    pub(crate) fn counts(&self) -> AttemptCounts {
        let inner = self.shared.inner();
        AttemptCounts {
            running: inner.scheduler.running() + inner.scheduler.stalled(),
            runnable: inner.scheduler.waiting(),
            breakers_open: inner.scheduler.breakers_open(),
        }
    }

    /// Prevents new attempts from starting, except those of interactive hooks.
    pub(crate) fn stop(&self) {
        let mut inner = self.shared.inner();
        inner.stopping = true;
        inner.waiting.release_events(|_| true);
    }

    /// Aborts the running attempts. Each leaves the result [`AttemptResult::Cancelled`]. Returns their lanes, and the times at
    /// which they would have timed out, in Unix milliseconds.
    pub(crate) async fn cancel(&mut self) -> Vec<(LaneKey, u64)> {
        self.tasks.shutdown().await;

        let busy_lane = |done: &FinishedAttempt| {
            let AttemptResult::Cancelled { left_ms } = done.result else { return None };
            Some((done.job.lane?, done.at_ms.saturating_add(left_ms)))
        };
        self.shared.inner().done.iter().filter_map(busy_lane).collect()
    }

    /// Waits up to `limit` for all attempts to end. Returns whether they did.
    pub(crate) async fn ended(&mut self, limit: Duration) -> bool {
        timeout(limit, self.tasks.join()).await.is_ok()
    }
}

impl RunnerState {
    fn start(&mut self) -> Option<StartedItem<DeliveryJob>> {
        let now = Instant::now();
        if self.stopping {
            self.scheduler.start_interactive(now)
        } else {
            self.scheduler.start(now)
        }
    }

    fn wait_of_sink(&self, target: &SinkTarget, tenant: TenantOrd) -> Option<Wait> {
        if self.stopping {
            return Some(Hold::Stopping.into());
        }
        self.scheduler.wait_of_queue(&target.key, tenant, Instant::now())
    }

    fn is_idle_with_backlog(&self) -> bool {
        self.has_backlog && self.scheduler.running() == 0 && self.scheduler.waiting() == 0
    }
}

impl SharedRunner {
    fn inner(&self) -> MutexGuard<'_, RunnerState> {
        lock(&self.inner)
    }

    fn start(&self) -> Option<StartedItem<DeliveryJob>> {
        self.inner().start()
    }

    /// Like `start`, for a task. Wakes the actor if it has to set an earlier timer.
    fn start_next(&self) -> Option<StartedItem<DeliveryJob>> {
        let mut inner = self.inner();
        let before = inner.scheduler.next_release();
        let started = inner.start();
        let after = inner.scheduler.next_release();
        drop(inner);

        let is_release_earlier = match (before, after) {
            (Some(before), Some(after)) => after < before,
            (None, Some(_)) => true,
            (_, None) => false,
        };
        if is_release_earlier {
            self.wake_owner();
        }
        started
    }

    fn wake_owner(&self) {
        // The cast fails if the actor is stopping; its drain then collects the results.
        let _ = self.owner.cast(DispatchMsg::Finished);
    }

    /// The time at which an attempt that began at `began` times out.
    fn deadline(&self, policy: SinkPolicy, began: Instant) -> Instant {
        let timeout = self.timeouts.of(policy);
        let is_tie = !policy.is_pipelined && policy.timeout_ms == Some(millis(timeout));
        if is_tie { began + timeout + TIE_GRACE } else { began + timeout }
    }

    /// Tries to release the slot of a slow attempt. Returns whether the attempt now runs without one.
    fn stall(&self, key: usize, permit: &mut AttemptPermit) -> bool {
        let stalled = !canary::NO_SHARES.is_on()
            && self.inner().scheduler.stall(&key, permit, Instant::now());
        if stalled {
            // A task refills its slot only when its attempt ends, so the actor has to fill this one.
            self.wake_owner();
        }
        stalled
    }

    /// Reports the start of an attempt to the job's request. Returns the end of its wait, if it is waiting.
    fn begin_reply(&self, job: &DeliveryJob) -> Option<Instant> {
        if job.has_reply() { self.inner().waiting.begin(&job.envelope) } else { None }
    }

    /// Ends the wait of a job's request, with the worker's reply if there is one.
    fn end_reply(&self, job: &DeliveryJob, reply: Option<Box<WorkerReply>>) -> Option<ReplyReport> {
        if !job.has_reply() {
            return None;
        }

        // A provider that gets no cookies cannot miss them.
        let mut reply = reply.map(|reply| *reply);
        if let Some(Ok(content)) = &mut reply
            && !job.target.source.stored_headers.passes_cookies()
        {
            content.cookies.clear();
        }

        let answers = &job.target.source.answers;
        let is_constant =
            reply.as_ref().is_some_and(|it| self.tallies.learn_reply(answers, &job.envelope, it));
        let report = self.inner().waiting.end(&job.envelope, reply)?;
        Some(report.with_constant(is_constant))
    }

    /// Records the end of an attempt in the scheduler, and buffers its result for the actor.
    fn end(
        &self,
        job: DeliveryJob,
        permit: &AttemptPermit,
        result: AttemptResult,
        response: WorkerResponse,
        took: Duration,
    ) {
        let now = Instant::now();
        let at_ms = self.clock.now_ms();
        let shown_ms = self.clock.shown_ms(at_ms);
        let target = Arc::clone(&job.target);

        if result.is_success() && job.row.replay.is_none() {
            let sink = target.sink.kind();
            let latency_ms = shown_ms.saturating_sub(job.envelope.received_at_ms);
            self.events.emit(&Event::Dispatch(DispatchEvent::Completed { sink, latency_ms }));
        }

        let signal = result.signal(target.sink.as_ref(), response.cause, took);
        let observed =
            ObservedAttempt { candidate: job.candidate(), signal, mark: self.mark.get() };
        let took_ms = millis(took);

        let mut inner = self.inner();
        let done_before = inner.done.len();
        if let Some(reply) = response.reply.filter(|_| job.timing == Timing::Event) {
            inner.scheduler.record_reply(&target.key, reply.has_content());
        }
        let AttemptEffects { changes, held } =
            inner.scheduler.end(&target.key, permit, observed, now);

        // A new hook makes an open circuit breaker probe the worker, which may be back. So its request waits until now.
        if target.replies()
            && matches!(inner.scheduler.gate(&target.key, false, now), BreakerGate::Hold(_))
        {
            inner.waiting.release_events(|source_id| source_id == target.source.id);
        }

        // A hook that has failed in the handler before is the likely cause of its 502 or 503, even during an outage.
        let is_repeat = signal == SinkSignal::Failed(FailureKind::Gateway) && job.row.runs() > 0;
        let plan = if is_repeat { RetryPlan::Repeat } else { changes.breaker.plan };

        // A row that returns to its sink's queue has to be there for the next probe.
        let is_urgent = job.lane.is_some() || plan.is_queued() || changes.breaker.has_ended_outage;
        let is_first_urgent = is_urgent && !inner.urgent;
        inner.urgent |= is_urgent;
        inner.done.push(FinishedAttempt { job, result, response, plan, at_ms, shown_ms, took_ms });
        inner.done.extend(held.into_iter().map(|job| self.unattempted(job, AttemptResult::Held)));

        // The first result starts the actor's deadline for the write. The other cases must not wait for that deadline.
        let starts_batch = done_before == 0;
        let fills_batch = done_before < BATCH && inner.done.len() >= BATCH;
        let must_wake =
            starts_batch || fills_batch || is_first_urgent || inner.is_idle_with_backlog();
        drop(inner);

        self.report(&target, changes);
        if must_wake {
            self.wake_owner();
        }
    }

    /// Logs and counts a change in a sink's state.
    fn report(&self, target: &SinkTarget, changes: SinkChanges) {
        let source = &target.source.id;
        let sink = target.sink.kind();
        let sink_id = &target.id;

        match changes.breaker.transition {
            Some(BreakerTransition::Opened(wait)) => {
                let for_ms = wait.as_millis();
                warn!(target: LOG_TARGET, %source, sink, %sink_id, for_ms, "circuit breaker opened; pausing deliveries to this sink");
                self.emit_breaker_state(target, "open");
            }
            Some(BreakerTransition::Closed) => {
                info!(target: LOG_TARGET, %source, sink, %sink_id, "circuit breaker closed; resuming deliveries to this sink");
                self.emit_breaker_state(target, "closed");
            }
            None => {}
        }

        if let Some(concurrency) = changes.reduced_to {
            warn!(target: LOG_TARGET, %source, sink, %sink_id, concurrency, "deliveries time out; reducing the concurrency of this sink");
        } else if changes.is_restored {
            info!(target: LOG_TARGET, %source, sink, %sink_id, "timeouts no longer reduce the concurrency of this sink");
        }

        if let Some(for_ms) = changes.pause.map(|pause| pause.as_millis()) {
            info!(target: LOG_TARGET, %source, sink, %sink_id, for_ms, "worker is throttling; slowing deliveries to this sink");
        }
    }

    fn emit_limited(&self, target: &SinkTarget, hold: Hold) {
        let Some(reason) = hold.metric_label() else { return };
        self.events
            .emit(&Event::Dispatch(DispatchEvent::Limited { sink: target.sink.kind(), reason }));
    }

    fn emit_breaker_state(&self, target: &SinkTarget, state: &'static str) {
        self.events.emit(&Event::BreakerMoved { sink: target.sink.kind(), state });
    }

    /// Buffers the result of an attempt whose task was aborted. No other attempt follows, so the scheduler needs no update.
    fn record_cancelled(&self, job: DeliveryJob, began: Instant) {
        if job.timing == Timing::Interactive {
            self.inner().waiting.report_not_handled(&job.envelope);
        }

        // The sink's own timeout ends the attempt if it is the shorter one.
        let policy = job.target.policy;
        let timeout_ms =
            millis(self.timeouts.of(policy)).min(policy.timeout_ms.unwrap_or(u64::MAX));
        let took_ms = millis(began.elapsed());

        let left_ms = timeout_ms.saturating_sub(took_ms);
        let cancelled = FinishedAttempt {
            plan: RetryPlan::Repeat,
            took_ms,
            ..self.unattempted(job, AttemptResult::Cancelled { left_ms })
        };
        self.inner().done.push(cancelled);
    }

    /// The end of a job that gets no attempt.
    fn unattempted(&self, job: DeliveryJob, result: AttemptResult) -> FinishedAttempt {
        let at_ms = self.clock.now_ms();
        FinishedAttempt {
            job,
            result,
            response: WorkerResponse::default(),
            plan: RetryPlan::default(),
            at_ms,
            shown_ms: self.clock.shown_ms(at_ms),
            took_ms: 0,
        }
    }
}
