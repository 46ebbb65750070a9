//! The state of the Replayer: serves requests, and gives each running job its steps.

use std::collections::BTreeMap;
use std::time::Duration;

use ractor::ActorRef;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::{Instrument, info, warn};

use super::commit::{JobStep, StepBlocked};
use super::handle::{Created, ReplayError, find_same, next_id_ms};
use super::jobs::{JobTable, SaveMode};
use super::kinds::WorkInProgress;
use super::pace::{Pace, WindowLimits};
use super::resend::{CheckedRedelivery, HookResend, ResendReport, resend_hook};
use super::search::SearchCriteria;
use super::{ReplayerArgs, ReplayerMsg, kinds};
use crate::audit::AuditHandle;
use crate::dispatch::{ReplayOutcomes, ReplayReport};
use crate::model::ids::HookId;
use crate::model::replay::{JobCounts, JobPatch, JobStatus, ReplayJob, SkipReason};
use crate::ports::{Event, ReplayEvent, ReplayWait};
use crate::spans;

/// The delay before the first step of a job, and between two ticks while no job is running.
const IDLE: Duration = Duration::from_millis(200);

/// The delay after an error.
const RETRY: Duration = Duration::from_secs(1);

/// The state of a running job that is safe to lose.
struct JobRun {
    started: Instant,
    pace: Pace,
    work: WorkInProgress,
    next_step: Instant,
    /// The last step failed, and that was logged.
    is_failing: bool,
}

impl JobRun {
    fn at(next_step: Instant) -> Self {
        Self {
            started: Instant::now(),
            pace: Pace::new(next_step),
            work: WorkInProgress::default(),
            next_step,
            is_failing: false,
        }
    }

    /// Charges a step to the pace, and delays the next one after an error. `before` is the job before the step.
    fn record_step(
        &mut self,
        before: &ReplayJob,
        step: &JobStep,
        result: &Result<(), StepBlocked>,
    ) {
        let moved = step.job.counts.moved - before.counts.moved;
        let skipped = step.job.counts.skipped - before.counts.skipped;
        self.pace.stepped(moved + skipped, step.deliveries, Instant::now());

        if let Err(StepBlocked { error: Some(error), .. }) = result {
            self.next_step = Instant::now() + RETRY;
            if !self.is_failing {
                warn!(replay = %before.id, ?error, "replay job cannot continue; retrying every second");
            }
            self.is_failing = true;
        } else if step.job != *before {
            self.is_failing = false;
        }
    }
}

pub(crate) struct ReplayerState {
    args: ReplayerArgs,
    myself: ActorRef<ReplayerMsg>,
    jobs: JobTable,
    runs: BTreeMap<HookId, JobRun>,
    timer: Option<AbortHandle>,
}

impl ReplayerState {
    pub(super) async fn start(args: ReplayerArgs, myself: ActorRef<ReplayerMsg>) -> Self {
        let mut jobs = JobTable::new(&args);
        // At boot, read the jobs before the API starts. After a failure the first tick tries again.
        if !args.handle.published.borrow().has_had_jobs {
            let _ = jobs.load().await;
        }
        Self { args, myself, jobs, runs: BTreeMap::new(), timer: None }
    }

    /// Stores the last outcomes.
    pub(super) async fn stop(&mut self) {
        if self.jobs.is_current() && !self.jobs.is_empty() {
            let _ = self.collect_outcomes().await;
        }
    }

    /// Reads the jobs again if their rows may differ from them.
    async fn refresh(&mut self) -> Result<(), ReplayError> {
        if self.jobs.is_current() {
            return Ok(());
        }
        for run in self.runs.values_mut() {
            run.work = WorkInProgress::default();
        }

        // Dispatch may still have a step of a predecessor in its mailbox. It responds to this request after that step.
        let report = self.args.dispatch.replay_report().await?;
        self.jobs.load().await?;

        let is_running = |job: &ReplayJob| job.state == JobStatus::Running;
        self.runs.retain(|id, _| self.jobs.get(*id).is_some_and(is_running));
        self.record_outcomes(&report).await
    }

    pub(super) async fn create(
        &mut self,
        draft: ReplayJob,
        audit: Option<&AuditHandle>,
    ) -> Result<Created, ReplayError> {
        self.tick_within(IDLE);
        self.refresh().await?;

        let now_ms = self.args.clock.now_ms();
        let id_ms = next_id_ms(self.jobs.iter().next_back(), now_ms);
        let id = HookId::v7(id_ms, self.args.entropy.bits());
        let mut job = ReplayJob { id, created_at_ms: now_ms, updated_at_ms: now_ms, ..draft };

        let same = find_same(self.jobs.iter(), &job)?.cloned();
        if let Some(job) = same {
            // Its row may be that of an interrupted request, and not synced.
            self.jobs.save(job.clone(), SaveMode::Synced { audit: None }).await?;
            return Ok(Created { job, is_new: false });
        }

        kinds::prepare(&self.args, &mut job).await?;
        self.jobs.save(job.clone(), SaveMode::Synced { audit }).await?;
        self.runs.insert(id, JobRun::at(Instant::now() + IDLE));
        let filter = job.recorded_selection();
        info!(replay = %id, kind = job.kind.as_str(), %filter, rate = job.rate, "replay job created");
        Ok(Created { job, is_new: true })
    }

    pub(super) async fn update(
        &mut self,
        id: HookId,
        patch: JobPatch,
        audit: Option<&AuditHandle>,
    ) -> Result<ReplayJob, ReplayError> {
        self.tick_within(IDLE);
        self.refresh().await?;
        let mut job = self.jobs.get(id).cloned().ok_or(ReplayError::NotFound)?;
        if !job.state.is_live() {
            return Err(ReplayError::Finished(job.state));
        }

        let state = patch.state.unwrap_or(job.state);
        if job.state == JobStatus::Paused && state == JobStatus::Running {
            job.error = None;
        }
        job.set_state(state, self.args.clock.now_ms());
        job.rate = patch.rate.unwrap_or(job.rate);
        job.max_lag_ms = patch.max_lag_ms.unwrap_or(job.max_lag_ms);
        self.save(job, SaveMode::Synced { audit }).await
    }

    pub(super) async fn resend(
        &self,
        request: HookResend,
        audit: Option<&AuditHandle>,
    ) -> Result<ResendReport, ReplayError> {
        resend_hook(&self.args, request, audit).await
    }

    pub(super) async fn redeliver(&self, request: CheckedRedelivery) {
        request.run(&self.args).await;
    }

    pub(super) async fn forget(&mut self, tenant: &str) -> Result<u64, ReplayError> {
        self.tick_within(IDLE);
        self.refresh().await?;
        let jobs = self.jobs.iter().filter(|job| {
            job.filter.names_tenant(tenant)
                || SearchCriteria::of(job).is_some_and(|search| search.names_tenant(tenant))
        });
        let ids: Vec<HookId> = jobs.map(|job| job.id).collect();
        for id in &ids {
            self.jobs.delete(*id).await?;
            self.runs.remove(id);
        }
        Ok(ids.len() as u64)
    }

    /// Stores a changed job. A change of its state is always synced.
    async fn save(
        &mut self,
        mut job: ReplayJob,
        mode: SaveMode<'_>,
    ) -> Result<ReplayJob, ReplayError> {
        job.updated_at_ms = self.args.clock.now_ms();
        // The total is an estimate until the job is done.
        let is_done = job.state == JobStatus::Done;
        let counts = &mut job.counts;
        counts.total = if is_done { counts.scanned } else { counts.total.max(counts.scanned) };

        let is_new_state = self.jobs.get(job.id).is_none_or(|stored| stored.state != job.state);
        let mode = match mode {
            SaveMode::Unsynced if is_new_state => SaveMode::Synced { audit: None },
            SaveMode::Unsynced | SaveMode::Synced { .. } => mode,
        };
        self.jobs.save(job.clone(), mode).await?;

        if is_new_state {
            self.runs.remove(&job.id);
            log_new_state(&job);
        }
        Ok(job)
    }

    /// Ensures that a tick is scheduled. One that already is comes at most [`RETRY`] from now.
    fn tick_within(&mut self, delay: Duration) {
        if self.timer.is_none() {
            self.timer = Some(self.myself.send_after(delay, || ReplayerMsg::Tick).abort_handle());
        }
    }

    pub(super) async fn tick(&mut self) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }

        let began = Instant::now();
        let next = match self.work(began).await {
            // Without a job there is nothing to poll for, until one is created.
            Ok(()) if self.jobs.is_empty() => return,
            Ok(()) => self.runs.values().map(|run| run.next_step).fold(began + IDLE, Instant::min),
            Err(error) => {
                for job in self.jobs.iter() {
                    self.jobs
                        .set_waiting(job.id, Some((ReplayWait::Error, Some(error.to_string()))));
                }
                Instant::now() + RETRY
            }
        };
        self.tick_within(next.saturating_duration_since(Instant::now()));
    }

    async fn work(&mut self, began: Instant) -> Result<(), ReplayError> {
        self.refresh().await?;
        if self.jobs.is_empty() {
            return Ok(());
        }

        let load = self.collect_outcomes().await?;
        let running = self.jobs.iter().filter(|job| job.state == JobStatus::Running);
        for job in running.cloned().collect::<Vec<_>>() {
            let run = self.runs.entry(job.id).or_insert_with(|| JobRun::at(began));
            if run.next_step <= began && self.jobs.is_current() {
                run.next_step = began + kinds::interval(job.kind);
                self.advance(job, &load).await?;
            }
        }
        Ok(())
    }

    /// Fetches the outcomes from Dispatch, stores them, and returns its load.
    async fn collect_outcomes(&mut self) -> Result<ReplayReport, ReplayError> {
        let report = self.args.dispatch.replay_report().await?;
        self.record_outcomes(&report).await?;
        Ok(report)
    }

    async fn record_outcomes(&mut self, report: &ReplayReport) -> Result<(), ReplayError> {
        for (id, outcomes) in &report.outcomes {
            let Some(stored) = HookId::parse(id).and_then(|id| self.jobs.get(id)) else { continue };
            let stored = stored.clone();
            let mut job = stored.clone();
            job.counts.delivered = job.counts.delivered.saturating_add(outcomes.delivered);
            job.counts.dead = job.counts.dead.saturating_add(outcomes.dead);
            self.pause_if_failing(&mut job, *outcomes);
            if job != stored {
                self.save(job, SaveMode::Unsynced).await?;
            }
        }
        Ok(())
    }

    /// Reports outcomes to the pace of a running job, and pauses the job if they mostly fail.
    fn pause_if_failing(&mut self, job: &mut ReplayJob, outcomes: ReplayOutcomes) {
        let Some(run) = self.runs.get_mut(&job.id) else { return };
        if let Some(why) = run.pace.observe(outcomes, Instant::now()) {
            job.state = JobStatus::Paused;
            job.error = Some(why);
            self.emit(ReplayEvent::AutoPaused);
        }
    }

    /// Takes one step of a job, if its pace allows.
    async fn advance(&mut self, job: ReplayJob, load: &ReplayReport) -> Result<(), ReplayError> {
        let limits =
            WindowLimits::new(self.args.concurrency, self.args.max_inflight, self.runs.len());
        let Some(run) = self.runs.get_mut(&job.id) else { return Ok(()) };

        // `job` stays as it was before the step, and `step.job` gets the progress.
        let mut step = JobStep {
            job: job.clone(),
            started: run.started,
            limit: 0,
            has_waiting: false,
            deliveries: 0,
        };
        let result = match run.pace.allowance(&job, load, limits, Instant::now()) {
            Ok(0) => return Ok(()),
            Ok(limit) => {
                step.limit = limit;
                step.has_waiting = run.pace.has_waiting();
                traced_step(&self.args, &mut self.jobs, &mut run.work, &mut step).await
            }
            Err(wait) => Err(StepBlocked::waiting(wait)),
        };
        run.record_step(&job, &step, &result);

        match result {
            Err(StepBlocked { wait, error }) => {
                self.emit(ReplayEvent::Throttled(wait));
                self.jobs.set_waiting(job.id, Some((wait, error)));
            }
            // An error stays visible while the retry is in progress.
            Ok(()) if run.is_failing => {}
            Ok(()) => self.jobs.set_waiting(job.id, None),
        }
        self.emit_progress(&job, &step.job);

        // A lifecycle job learns its outcomes in its steps, and not from Dispatch.
        let delivered = step.job.counts.delivered - job.counts.delivered;
        let dead = step.job.counts.dead - job.counts.dead;
        if delivered + dead > 0 {
            let outcomes = ReplayOutcomes { delivered, dead, ..ReplayOutcomes::default() };
            self.pause_if_failing(&mut step.job, outcomes);
        }

        if step.job != job {
            self.save(step.job, SaveMode::Unsynced)
                .await
                .inspect_err(|_| self.jobs.invalidate())?;
        }
        Ok(())
    }

    /// Emits the events for the hooks that a step has moved and skipped.
    fn emit_progress(&self, before: &ReplayJob, after: &ReplayJob) {
        let moved = after.counts.moved - before.counts.moved;
        if moved > 0 {
            self.emit(ReplayEvent::Moved { kind: before.kind.stored(), count: moved });
        }
        for reason in SkipReason::ALL {
            let count = after.counts.skipped_for(reason) - before.counts.skipped_for(reason);
            if count > 0 {
                self.emit(ReplayEvent::Skipped { reason, count });
            }
        }
    }

    fn emit(&self, event: ReplayEvent) {
        self.args.events.emit(&Event::Replay(event));
    }
}

/// Runs [`kinds::step`] in a span.
async fn traced_step(
    args: &ReplayerArgs,
    jobs: &mut JobTable,
    work: &mut WorkInProgress,
    step: &mut JobStep,
) -> Result<(), StepBlocked> {
    let moved_before = step.job.counts.moved;
    let span = spans::replay(|span| {
        span.text("ankusa.replay_id", step.job.id);
        span.text("ankusa.replay.kind", step.job.kind.as_str());
    });

    let result = kinds::step(args, jobs, work, step).instrument(span.clone()).await;
    span.in_scope(|| {
        spans::describe(|span| {
            span.count("ankusa.hooks", step.job.counts.moved - moved_before);
            if let Err(StepBlocked { error: Some(_), .. }) = result {
                span.fail("failed");
            }
        });
    });
    result
}

fn log_new_state(job: &ReplayJob) {
    let state = job.state.as_str();
    let JobCounts { moved, skipped, .. } = &job.counts;
    match &job.error {
        Some(error) => {
            warn!(replay = %job.id, state, moved, skipped, ?error, "replay job changed state");
        }
        None => info!(replay = %job.id, state, moved, skipped, "replay job changed state"),
    }
}
