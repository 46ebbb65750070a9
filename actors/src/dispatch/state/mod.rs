//! The state of the Dispatch actor, and one turn of its work.

mod check_ins;
mod claiming;
mod expiry;
mod leases;
mod lifecycle;
mod lineages;
mod operator;
mod overflow;
mod pull;
mod pull_breaker;
mod purge;
mod recoveries;
mod replay;
mod reporting;
mod resync;
mod retry;
mod routing;
mod sinks;
mod sources;
mod superseding;
mod waits;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

pub(super) use self::lineages::read_lineages;
pub use self::recoveries::{decode_failing_sinks, encode_failing_sinks};

use self::expiry::EarlyExpiry;
use self::lifecycle::TurnTimer;
use self::lineages::StoredLineages;
use self::recoveries::Recoveries;
use self::sinks::ResumeWalk;
use super::attempt::breaker::BreakerPolicy;
use super::attempt::runner::{AttemptRunner, AttemptRunnerArgs};
use super::attempt::scheduler::{Scheduler, SlotLimits};
use super::backpressure::{Backpressure, LoadReading};
use super::canary;
use super::check_ins::CheckIns;
use super::claim::ClaimState;
use super::claim::load::RowClaimer;
use super::claim::recent::RecentRows;
use super::claim::schedule::ClaimSchedule;
use super::commits::RecentCommits;
use super::health::SinkHealthTable;
use super::lanes::{HandoverContext, OrderingLanes};
use super::operator::tally::ReplayTally;
use super::overflow::Overflow;
use super::pull::queues::StoredQueues;
use super::replies::WaitingRequests;
use super::rows::failure::RetryPlan;
use super::rows::inflight::InflightRows;
use super::rows::job::FinishedAttempt;
use super::rows::outcome::{AttemptTimeouts, DeadLetter, OutcomeRules, RowChange, SettledRow};
use super::rows::targets::SinkTargets;
use super::settle::buffer::OutcomeBuffer;
use super::shares::SharePercents;
use super::{DispatchArgs, DispatchConfig, DispatchMsg};
use crate::audit::AuditHandle;
use crate::model::ids::TenantOrd;
use crate::model::keys::meta::META_NEWEST;
use crate::model::retry::Next;
use crate::ports::{Clock, KvError};
use crate::queue::reclaim::Sweep;
use crate::store::{RowWriter, not_settled};

/// The interval between checks for what no message reports: clock changes, a reopened store, leftover markers.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// Every nth housekeeping sweeps the markers of cleared obligations.
const SWEEP_EVERY: u64 = 60;

/// Every nth housekeeping sweeps the records of the series of hooks.
const SWEEP_SERIES_EVERY: u64 = 3_600;

/// Pages claimed, or chunks swept, before the actor returns to its mailbox.
const STEPS_PER_TURN: usize = 8;

/// The most tenants that a gauge reports. Tenants are unbounded, and each is a time series.
pub const TENANTS_SHOWN: usize = 32;

/// The result of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TurnResult {
    Done,
    /// More work is ready immediately.
    MoreWork,
    /// The store has to be reopened first.
    StoreNotReady,
}

pub(crate) struct DispatchState {
    args: DispatchArgs,
    myself: ActorRef<DispatchMsg>,
    clock: Arc<dyn Clock>,
    targets: SinkTargets,
    rules: OutcomeRules,
    attempts: AttemptRunner,
    check_ins: Option<CheckIns>,
    health: SinkHealthTable,
    resuming: ResumeWalk,
    recoveries: Recoveries,
    lineages: StoredLineages,
    writer: RowWriter,
    /// The trail of the request in progress.
    pub(super) audit: Option<AuditHandle>,
    inflight: InflightRows,
    outcomes: OutcomeBuffer,
    commits: RecentCommits,
    claims: ClaimState,
    schedule: ClaimSchedule,
    /// The tenants that are being erased.
    closed: watch::Receiver<BTreeSet<TenantOrd>>,
    lanes: OrderingLanes,
    pull: StoredQueues,
    overflow: Overflow,
    early_expiry: EarlyExpiry,
    /// Deletes the marked hooks that have no obligation left.
    sweep: Sweep,
    /// The next key of the sweep of series; `None` between two sweeps.
    series_sweep: Option<Vec<u8>>,
    replays: ReplayTally,
    pressure: Backpressure,
    /// No new attempt starts.
    stopping: bool,
    /// Whether the claims of the previous incarnation have been recovered.
    started: bool,
    /// Whether the markers that it may have lost have been restored.
    restored: bool,
    /// The sources have changed since unrouted rows were last checked.
    must_route: bool,
    next_housekeeping: Instant,
    housekeepings: u64,
    timer: Option<TurnTimer>,
    /// The last turn failed with a store error, and that was logged.
    store_error_logged: bool,
    /// The deliveries that were skipped since the last housekeeping.
    unlogged_skips: u64,
    /// Set while the stored addresses of the sinks may be outdated: the time since which the current ones are in use.
    new_addresses_since_ms: Option<u64>,
}

impl DispatchState {
    pub(super) fn new(args: DispatchArgs, myself: ActorRef<DispatchMsg>) -> Self {
        let config = &args.config;
        let clock = Arc::clone(&args.clock);

        let rules = outcome_rules(&args);
        let reply_requests = args.handle.reply_requests.subscribe();
        let attempts = AttemptRunner::new(AttemptRunnerArgs {
            waiting: WaitingRequests::new(reply_requests, args.max_waiting_requests),
            tallies: args.sources.tallies().clone(),
            scheduler: Scheduler::new(slot_limits(config), BreakerPolicy::new(config)),
            timeouts: rules.timeouts,
            lifetimes: args.lifetimes.clone(),
            keeps_history: args.store.keeps_history,
            clock: Arc::clone(&clock),
            events: Arc::clone(&args.events),
            mark: args.mark.clone(),
            owner: myself.clone(),
        });

        let mut targets = SinkTargets::new(args.sources.now());
        targets.url_tenants = args.url_tenants;
        targets.tallies = args.sources.tallies().clone();

        let recent = RecentRows::new(args.handle.feed.subscribe(), args.mark.get());
        let inherited = args.handle.inherited.take(1).pop().unwrap_or_default();
        Self {
            check_ins: args
                .check_in
                .clone()
                .map(|check_in| CheckIns::new(check_in, config, myself.clone())),
            myself,
            audit: None,
            pull: StoredQueues::new(&targets),
            overflow: Overflow::new(&targets),
            early_expiry: EarlyExpiry::default(),
            targets,
            rules,
            attempts,
            health: SinkHealthTable::default(),
            resuming: ResumeWalk::Nothing,
            recoveries: Recoveries::new(args.mark.get()),
            lineages: StoredLineages::default(),
            writer: RowWriter::new(args.store.clone()),
            inflight: InflightRows::default(),
            outcomes: OutcomeBuffer::default(),
            commits: RecentCommits::new(args.handle.synced.subscribe(), args.mark.get()),
            claims: ClaimState::new(config, recent, inherited, args.skip_listing),
            schedule: ClaimSchedule::new(Instant::now()),
            closed: args.handle.watch_closed(),
            lanes: OrderingLanes::new(),
            sweep: Sweep::of_dispatch(),
            series_sweep: None,
            replays: ReplayTally::default(),
            pressure: Backpressure::new(args.max_linger, load_reading(&args)),
            stopping: false,
            started: false,
            restored: false,
            must_route: true,
            next_housekeeping: Instant::now() + HOUSEKEEPING,
            housekeepings: 0,
            timer: None,
            store_error_logged: false,
            unlogged_skips: 0,
            new_addresses_since_ms: Some(clock.shown_ms(clock.now_ms())),
            clock,
            args,
        }
    }

    pub(super) async fn woken(&mut self) {
        self.args.handle.wakeup.answered();
        self.schedule.wake();
        self.turn().await;
    }

    pub(super) async fn timer_fired(&mut self) {
        self.timer = None;
        self.turn().await;
    }

    /// Does the pending work, and sets the timer for the next turn.
    pub(super) async fn turn(&mut self) {
        // Catch up with the commits, the configuration and the sources. None of this needs the store to be open.
        self.commits.receive();
        self.claims.recent.receive();
        self.rules.retry = self.args.lifetimes.borrow().retry;
        self.run_housekeeping();
        self.adopt_sources();

        let worked = self.work().await;
        if let Err(error) = &worked
            && !self.store_error_logged
        {
            warn!(%error, "dispatch cannot use the store; paused until the store recovers");
        }
        self.store_error_logged = worked.is_err();
        match &worked {
            Ok(TurnResult::Done | TurnResult::MoreWork) => {}
            Ok(TurnResult::StoreNotReady) => self.pull.fail_waiters(&not_settled().into()),
            Err(error) => self.pull.fail_waiters(&error.clone().into()),
        }

        // Rows that are already claimed are attempted even while the store fails.
        self.attempts
            .set_has_backlog(self.schedule.unclaimed().exists() || self.overflow.has_rows());
        self.attempts.fill();
        self.attempts.release_requests(&self.targets);
        self.publish_snapshot();

        if let Some(release) = self.attempts.next_release() {
            self.set_timer_at(release);
        }
        match worked {
            Ok(TurnResult::Done) => self.set_timer(),
            // Let other messages in before continuing.
            Ok(TurnResult::MoreWork) => self.set_timer_at(Instant::now()),
            Ok(TurnResult::StoreNotReady) | Err(_) => self.set_timer_at(self.next_housekeeping),
        }
    }

    fn run_housekeeping(&mut self) {
        let now = Instant::now();
        if now < self.next_housekeeping {
            return;
        }
        self.next_housekeeping = now + HOUSEKEEPING;
        self.housekeepings += 1;

        self.check_timeouts();
        self.log_health(now);
        self.log_skips();
        if self.commits.check(self.args.mark.get()) {
            self.schedule.request_scan();
        }
        self.inflight.drop_idle_tenants(now);
        self.attempts.drop_ended_requests();

        self.pull.drop_ended_waiters();
        self.pull.wake_all();
        self.check_space();

        self.args.handle.tenants.send_replace(self.inflight.busiest_tenants(TENANTS_SHOWN).into());
        if self.housekeepings.is_multiple_of(SWEEP_EVERY) && !self.sweep.is_under_way() {
            self.sweep.begin();
        }
        if self.housekeepings.is_multiple_of(SWEEP_SERIES_EVERY) {
            self.series_sweep.get_or_insert_with(|| META_NEWEST.to_vec());
        }
    }

    /// Does the part of a turn that needs the store.
    async fn work(&mut self) -> Result<TurnResult, KvError> {
        if !self.resync().await? {
            return Ok(TurnResult::StoreNotReady);
        }
        self.restore_markers().await?;
        self.store_lineages().await?;
        self.continue_removals().await?;
        self.continue_resuming().await?;
        self.continue_recoveries().await?;
        self.load_queues().await?;

        // Outcomes are written before each claim, because they free the capacity for it.
        let mut can_refill = false;
        for _ in 0..STEPS_PER_TURN {
            self.check_in().await?;
            self.flush_due().await?;
            can_refill = self.refill().await.inspect_err(|_| self.pull.is_loaded = false)?;
            if self.wants_to_claim() {
                self.claim().await?;
            } else if !can_refill {
                break;
            }
            self.attempts.fill();
        }

        // One chunk per turn: an archived backlog has a marker for each of its hooks.
        self.sweep.step(&mut self.writer).await?;
        self.sweep_series().await?;
        for _ in 0..STEPS_PER_TURN {
            if self.lanes.sweep(&mut self.writer, self.targets.has_latest()).await? {
                self.schedule.request_scan();
            }
        }
        let can_serve = self.serve_queues().await?;

        let has_more = self.wants_to_claim()
            || can_serve
            || can_refill
            || self.sweep.is_under_way()
            || self.lanes.is_sweeping()
            || self.resuming != ResumeWalk::Nothing
            || self.recoveries.is_walking()
            || self.lineages.has_work()
            || self.outcomes.is_urgent();
        Ok(if has_more { TurnResult::MoreWork } else { TurnResult::Done })
    }

    /// Writes outcomes once there are enough of them, one has waited long enough, or other rows wait for the write.
    async fn flush_due(&mut self) -> Result<(), KvError> {
        let is_due = self.outcomes.is_due(self.attempts.done(), Instant::now());
        if is_due || self.attempts.is_urgent() || self.attempts.is_idle_with_backlog() {
            self.flush().await?;
        }
        Ok(())
    }

    /// Writes all outcomes.
    async fn flush(&mut self) -> Result<(), KvError> {
        self.settle_attempts();
        if let Some(since_ms) = self.new_addresses_since_ms
            && self.outcomes.unwritten() > 0
        {
            self.store_addresses(since_ms).await?;
        }

        loop {
            self.write_outcome_batch().await?;
            if self.outcomes.unwritten() == 0 {
                return self.store_failing_periods().await;
            }
        }
    }

    /// Takes the results of the attempts that have ended, and buffers their outcomes.
    fn settle_attempts(&mut self) {
        let mut results = self.attempts.take();
        self.observe(&results);

        // Discard the results of rows that were purged during their attempt.
        results.retain(|done| {
            self.inflight.is_current_claim(&done.job.claimed.key(), done.job.ticket)
        });
        // Sort the keys: the store inserts a key fastest next to the previous one.
        results.sort_by_cached_key(|done| done.job.claimed.row());

        let now_ms = self.clock.now_ms();
        for done in &results {
            self.replays.attempted(done);
            self.check_for_removed_sink(done);
            // The attempt may have been a probe, which the rows of both queues wait for.
            self.overflow.wake_held(&done.job.target, &self.pull, now_ms);
        }
        self.adjust_backpressure(&results);

        let keeps_history = self.args.store.keeps_history;
        for done in results {
            let unit = self.args.entropy.unit();
            self.schedule_probe(&done, unit);
            self.outcomes.extend([self.rules.settle(done, unit, keeps_history)]);
        }
    }

    /// Lets the next probe of a sink follow the backoff of the row that has just returned to its queue.
    fn schedule_probe(&self, done: &FinishedAttempt, unit: f64) {
        if done.plan != RetryPlan::Queue {
            return;
        }
        let wait_ms = match self.rules.failure(done, unit).map(|failure| failure.next) {
            Some(Next::RetryIn(wait_ms)) => wait_ms,
            Some(Next::GiveUp) | None => 0,
        };
        let retry_at = Instant::now() + Duration::from_millis(wait_ms);
        self.attempts.with_breaker(&done.job.target, |breaker| breaker.follow_retry(retry_at));
    }

    fn adjust_backpressure(&mut self, results: &[FinishedAttempt]) {
        for done in results {
            // Replayed rows are late by design, and their commits do not pass the batchers.
            if done.result.is_success() && done.job.row.replay.is_none() {
                let began_ms = done.at_ms.saturating_sub(done.took_ms);
                self.pressure.delivered(began_ms.saturating_sub(done.job.row.at_ms));
            }
        }
        self.pressure.adjust(load_reading(&self.args));
    }

    /// Writes one batch of outcomes, and queues the successors that it claims in their lanes.
    async fn write_outcome_batch(&mut self) -> Result<(), KvError> {
        // Read the sources after the mark, so that they are at least as new as those that admitted any hook up to it.
        let now_ms = self.clock.now_ms();
        let mark = self.args.mark.get();
        self.adopt_sources();

        let handover = HandoverContext {
            claimer: RowClaimer {
                targets: &self.targets,
                rules: &self.rules,
                attempts: &self.attempts,
                now_ms,
            },
            queues: &self.pull,
            mark,
            max_bytes: self.args.config.max_inflight_bytes,
            // While a tenant is closed, successors are left to a claim, which skips that tenant.
            may_claim: !self.stopping && self.closed.borrow().is_empty(),
        };
        let Self { outcomes, writer, inflight, lanes, commits, claims, .. } = self;
        let (written, successors) = outcomes
            .write(writer, inflight, lanes, &handover, &commits.sole_rows, &mut claims.recent)
            .await?;

        for job in successors.jobs {
            self.queue(job);
        }
        self.record_due_now(successors.tenants, now_ms);
        self.record_written(written);
        Ok(())
    }

    /// Has these outcomes synced, schedules the claims that they make possible, and reports their dead letters.
    fn record_written(&mut self, written: Vec<SettledRow>) {
        // The loss of any other outcome repeats no attempt.
        if written.iter().any(SettledRow::was_attempted) {
            self.args.syncer.results_written();
        }

        for settled in &written {
            self.schedule.row_finished(settled.claimed.tenant);
            if let Some(due_ms) = settled.due_ms() {
                self.claims.record_due(settled.claimed.tenant, due_ms);
                self.schedule.claim_by(due_ms);
            }
            if let RowChange::Dead(dead) = &settled.change {
                self.record_dead_letter(dead);
            } else if let RowChange::Obsolete { replay } = &settled.change {
                self.replays.deleted(replay.as_deref());
            }
            self.check_after_attempt(settled);
        }
    }

    /// Records that these tenants have new rows due now.
    fn record_due_now(&mut self, tenants: BTreeSet<TenantOrd>, now_ms: u64) {
        for tenant in tenants {
            self.claims.record_due(tenant, now_ms);
            self.schedule.claim_by(now_ms);
        }
    }

    fn record_dead_letter(&mut self, dead: &DeadLetter) {
        self.report_dead_letter(dead);
        self.replays.dead(dead);
    }

    fn claimer(&self, now_ms: u64) -> RowClaimer<'_> {
        RowClaimer { targets: &self.targets, rules: &self.rules, attempts: &self.attempts, now_ms }
    }
}

fn outcome_rules(args: &DispatchArgs) -> OutcomeRules {
    let usual = Duration::from_millis(args.config.attempt_timeout_ms);
    OutcomeRules {
        retry: args.lifetimes.borrow().retry,
        wall_clock: Arc::clone(&args.wall_clock),
        started_ms: args.clock.now_ms(),
        timeouts: AttemptTimeouts { usual, longest: args.longest_attempt },
        version: args.version,
    }
}

fn slot_limits(config: &DispatchConfig) -> SlotLimits {
    SlotLimits {
        total: config.concurrency.max(1),
        per_key: config.sink_concurrency.map(|limit| limit.max(1)),
        stalled: config.stalled(),
        percents: if canary::NO_SHARES.is_on() {
            SharePercents { share: 100, start: 100 }
        } else {
            config.tenants.percents()
        },
    }
}

fn load_reading(args: &DispatchArgs) -> LoadReading {
    LoadReading { at: Instant::now(), busy: args.cpu.busy(), mark: args.mark.get() }
}
