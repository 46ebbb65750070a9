//! Runs delivery attempts and buffers their results until the actor collects them.
//!
//! Each task runs one row after another, so a free slot is refilled immediately, even while the actor is busy. The actor
//! owns the tasks, so they are aborted when it stops or crashes. Results go into a list, and the mailbox carries a wake-up
//! for the first result of a batch and for a full batch, not a message per row.

mod reports;
mod slot;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ractor::ActorRef;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::slot::run_slot;
use super::arrival_gaps::HookArrival;
use super::breaker::{AttemptCandidate, BreakerGate, CircuitBreaker, ObservedAttempt, SinkSignal};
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
use crate::lifetimes::Lifetimes;
use crate::model::ids::{DEFAULT_TENANT, TenantOrd};
use crate::model::keys::{ClaimedKey, LaneKey};
use crate::model::reply::WorkerReply;
use crate::model::sink_policy::SinkPolicy;
use crate::model::units::millis;
use crate::ports::lock;
use crate::ports::{Clock, DispatchEvent, Event, Events};
use crate::queue::SyncedMark;
use crate::supervision::Tasks;
use crate::tallies::Tallies;

/// An attempt that runs longer is stalled: it releases its slot and keeps running.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(1);

/// Added to an attempt's timeout if it is the sink's own, which starts slightly later, so that the sink gives the reason.
const TIE_GRACE: Duration = Duration::from_millis(100);

impl Schedulable for DeliveryJob {
    fn candidate(&self) -> AttemptCandidate {
        let gives_way = Self::gives_way(self);
        let member = self.target.member();
        AttemptCandidate { seq: self.claimed.seq, attempts: self.row.attempts, gives_way, member }
    }

    fn arrival(&self) -> Option<HookArrival> {
        let is_repeat = self.row.is_of_copy || may_have_run(&self.row);
        let arrival = HookArrival {
            at_ms: self.envelope.received_at_ms,
            is_replayed: self.row.replay.is_some(),
        };
        (self.timing != Timing::Interactive && !is_repeat).then_some(arrival)
    }

    fn shares_concurrency(&self) -> bool {
        self.target.member().is_some() && self.envelope.tenant() != DEFAULT_TENANT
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
    pub(crate) lifetimes: watch::Receiver<Lifetimes>,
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
    lifetimes: watch::Receiver<Lifetimes>,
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
            lifetimes,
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
            lifetimes,
            keeps_history,
            clock,
            events,
            mark,
            owner,
        });
        Self { shared, tasks }
    }

    pub(crate) fn pace(&self, target: &SinkTarget) -> SinkPace {
        self.shared.inner().scheduler.pace(&target.limits_key, Instant::now())
    }

    /// See [`Scheduler::gate`].
    pub(crate) fn gate(&self, target: &SinkTarget, gives_way: bool) -> BreakerGate {
        self.shared.inner().scheduler.gate(
            &target.limits_key,
            target.member(),
            gives_way,
            Instant::now(),
        )
    }

    /// Changes the circuit breaker that decides for a sink's rows. Returns `None` if the sink has had none.
    pub(crate) fn with_breaker<R>(
        &self,
        target: &SinkTarget,
        change: impl FnOnce(&mut CircuitBreaker) -> R,
    ) -> Option<R> {
        self.shared.inner().scheduler.breaker(&target.limits_key, target.member()).map(change)
    }

    /// Whether the sink shares a destination that has an outage.
    pub(crate) fn is_destination_down(&self, target: &SinkTarget) -> bool {
        target.member().is_some() && self.shared.inner().scheduler.is_down(&target.limits_key)
    }

    /// Returns the wait of a job, if it is queued and cannot start.
    pub(crate) fn wait_of_job(&self, target: &SinkTarget, claim: ClaimedKey) -> Option<Wait> {
        let inner = self.shared.inner();
        let is_wanted = |job: &DeliveryJob| job.claimed.key() == claim;
        if inner.scheduler.is_queued(&target.limits_key, is_wanted) {
            inner.wait_in_queue(target, claim.tenant, is_wanted)
        } else {
            inner.scheduler.wait_of_interactive(&target.limits_key, is_wanted, Instant::now())
        }
    }

    /// Returns the wait of a row that is behind its tenant's queued jobs for this sink.
    pub(crate) fn wait_of_sink(&self, target: &SinkTarget, tenant: TenantOrd) -> Option<Wait> {
        self.shared.inner().wait_in_queue(target, tenant, |_| false)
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
        self.shared.inner().scheduler.state(&target.limits_key, target.member(), Instant::now())
    }

    /// Closes a sink's circuit breaker and ends its pause after a throttle. Returns whether the breaker was open.
    pub(crate) fn reset(&self, target: &SinkTarget) -> bool {
        let changes = self.shared.inner().scheduler.reset(
            &target.limits_key,
            target.member(),
            Instant::now(),
        );
        self.shared.report(target, changes);
        changes.breaker.transition.or(changes.of_member).is_some()
    }

    /// Queues a job, with the weight of its tenant.
    pub(crate) fn push(&self, job: DeliveryJob, weight: u32) {
        let (key, member) = (job.target.limits_key, job.target.member());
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
            inner.scheduler.add_awaited(&key, member, until, now);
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
        let now = Instant::now();
        let (members, alone): (Vec<_>, Vec<_>) =
            removed.iter().partition(|old| old.member().is_some());
        let mut queued = self.suspend(members.iter().copied());

        let scheduler = &mut self.shared.inner().scheduler;
        for old in alone {
            let successor = current.successor(old).filter(|next| next.member().is_none());
            queued.extend(scheduler.retire(
                &old.key,
                successor.map(|next| (next.key, next.policy)),
                now,
            ));
        }

        // A destination at a new address starts without the failures of the old one.
        for old in members {
            let has_moved = |new: &Arc<SinkTarget>| {
                new.limits_key == old.limits_key && !new.has_address_of(old)
            };
            if current.of_source(&old.source.id).iter().any(has_moved) {
                scheduler.reset(&old.limits_key, None, now);
            }
        }
        queued
    }

    /// See [`Scheduler::suspend`].
    pub(crate) fn suspend<'a>(
        &self,
        targets: impl Iterator<Item = &'a Arc<SinkTarget>>,
    ) -> Vec<DeliveryJob> {
        let scheduler = &mut self.shared.inner().scheduler;
        let mut queued = Vec::new();
        let mut by_destination = BTreeMap::<usize, BTreeSet<usize>>::new();
        for target in targets {
            if let Some(member) = target.member() {
                by_destination.entry(target.limits_key).or_default().insert(member);
            } else {
                queued.extend(scheduler.suspend(&target.limits_key));
            }
        }
        for (key, members) in &by_destination {
            queued.extend(scheduler.suspend_members(key, members));
        }
        queued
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

    fn wait_in_queue(
        &self,
        target: &SinkTarget,
        tenant: TenantOrd,
        is_wanted: impl Fn(&DeliveryJob) -> bool,
    ) -> Option<Wait> {
        if self.stopping {
            return Some(Hold::Stopping.into());
        }
        self.scheduler.wait_of_queue(&target.limits_key, tenant, is_wanted, Instant::now())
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
            inner.scheduler.record_reply(&target.limits_key, target.member(), reply.has_content());
        }
        let AttemptEffects { changes, held } =
            inner.scheduler.end(&target.limits_key, permit, observed, now);

        // A new hook makes an open circuit breaker probe the worker, which may be back. So its request waits until now.
        if target.replies()
            && matches!(
                inner.scheduler.gate(&target.limits_key, target.member(), false, now),
                BreakerGate::Hold(_)
            )
        {
            inner.waiting.release_events(|source_id| source_id == target.source.id);
        }

        // A hook that has failed in the handler before is the likely cause of its 502 or 503, even during an outage.
        let is_repeat = signal == SinkSignal::Failed(FailureKind::Gateway) && job.row.runs() > 0;
        let plan = if is_repeat { RetryPlan::Repeat } else { changes.breaker.plan };

        // The write promotes the lane's next row, which gains nothing from that while other rows still wait for its sink.
        let is_lane_waiting =
            job.lane.is_some() && !inner.scheduler.is_queued(&target.limits_key, |_| true);
        // A row that returns to its sink's queue has to be there for the next probe.
        let is_urgent = is_lane_waiting || plan.is_queued() || changes.breaker.has_ended_outage;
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
