//! The state of the Replayer: serves requests, and gives each running job its steps.

use std::collections::BTreeMap;
use std::time::Duration;

use ractor::ActorRef;
use serde_json::Value;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::{Instrument, info, warn};

use super::commit::{Blocked, Step};
use super::handle::{Created, ReplayError, find_same, new_job};
use super::jobs::{Jobs, recorded_selection};
use super::kinds::InProgress;
use super::pace::{Pace, WindowLimits};
use super::{ReplayerArgs, ReplayerMsg, kinds};
use crate::audit::AuditHandle;
use crate::dispatch::{ReplayOutcomes, ReplayReport};
use crate::model::ids::HookId;
use crate::model::replay::{JobCounts, JobPatch, JobSpec, JobStatus, ReplayJob, SkipReason};
use crate::ports::{Event, ReplayEvent, ReplayWait};
use crate::spans;

/// The delay before the first step of a job, and between two ticks while no job is running.
const IDLE: Duration = Duration::from_millis(200);

/// The delay after an error.
const RETRY: Duration = Duration::from_secs(1);

/// The state of a running job that is safe to lose.
struct Run {
    started: Instant,
    pace: Pace,
    work: InProgress,
    next_step: Instant,
    /// The last step failed, and that was logged.
    is_failing: bool,
}

impl Run {
    fn at(next_step: Instant) -> Self {
        let (pace, work) = (Pace::new(next_step), InProgress::default());
        Self { started: Instant::now(), pace, work, next_step, is_failing: false }
    }
}

pub struct ReplayerState {
    args: ReplayerArgs,
    myself: ActorRef<ReplayerMsg>,
    jobs: Jobs,
    runs: BTreeMap<HookId, Run>,
    timer: Option<AbortHandle>,
}

impl ReplayerState {
    pub(super) async fn start(args: ReplayerArgs, myself: ActorRef<ReplayerMsg>) -> Self {
        let mut jobs = Jobs::new(&args);
        // At boot, read the jobs before the API starts. After a failure the first tick tries again.
        if !args.handle.published.borrow().has_had_jobs {
            let _ = jobs.load().await;
        }
        Self { args, myself, jobs, runs: BTreeMap::new(), timer: None }
    }

    /// Stores the last outcomes.
    pub(super) async fn stop(&mut self) {
        if self.jobs.is_current() && self.jobs.iter().next().is_some() {
            let _ = self.collect().await;
        }
    }

    /// Reads the jobs again if their rows may differ from them.
    async fn refresh(&mut self) -> Result<(), ReplayError> {
        if self.jobs.is_current() {
            return Ok(());
        }
        self.runs.values_mut().for_each(|run| run.work = InProgress::default());
        // Dispatch may still have a step of a predecessor in its mailbox. It responds to this request after that step.
        let report = self.args.dispatch.replay_report().await?;
        self.jobs.load().await?;
        let is_running = |job: &ReplayJob| job.state == JobStatus::Running;
        self.runs.retain(|id, _| self.jobs.get(*id).is_some_and(is_running));
        self.record(&report).await
    }

    pub(super) async fn create(
        &mut self,
        spec: JobSpec,
        payload_filter: Option<Value>,
        sink_ids: Option<Vec<String>>,
        audit: Option<&AuditHandle>,
    ) -> Result<Created, ReplayError> {
        self.tick_within(IDLE);
        self.refresh().await?;
        // Ids increase, because they order the list of jobs.
        let now_ms = self.args.clock.now_ms();
        let id_ms = self.jobs.iter().next_back().map_or(0, |newest| newest.id.at_ms() + 1);
        let id = HookId::v7(now_ms.max(id_ms), self.args.entropy.bits());
        let mut job = new_job(id, spec, payload_filter, sink_ids, now_ms);
        let same = find_same(self.jobs.iter(), &job)?.cloned();
        if let Some(job) = same {
            // Its row may be that of an interrupted request, and not synced.
            self.jobs.save(job.clone(), true).await?;
            return Ok(Created { job, is_new: false });
        }
        kinds::prepare(&self.args, &mut job).await?;
        self.jobs.save_audited(job.clone(), true, audit).await?;
        self.runs.insert(id, Run::at(Instant::now() + IDLE));
        let filter = recorded_selection(&job);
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
        if (job.state, state) == (JobStatus::Paused, JobStatus::Running) {
            job.error = None;
        }
        job.set_state(state, self.args.clock.now_ms());
        job.rate = patch.rate.unwrap_or(job.rate);
        job.max_lag_ms = patch.max_lag_ms.unwrap_or(job.max_lag_ms);
        self.save_audited(job, true, audit).await
    }

    pub(super) async fn forget(&mut self, tenant: &str) -> Result<u64, ReplayError> {
        self.tick_within(IDLE);
        self.refresh().await?;
        let jobs = self.jobs.iter().filter(|job| job.filter.names_tenant(tenant));
        let ids: Vec<HookId> = jobs.map(|job| job.id).collect();
        for id in &ids {
            self.jobs.delete(*id).await?;
            self.runs.remove(id);
        }
        Ok(ids.len() as u64)
    }

    /// Stores a changed job. A change of its state is always synced.
    async fn save(&mut self, job: ReplayJob, is_synced: bool) -> Result<ReplayJob, ReplayError> {
        self.save_audited(job, is_synced, None).await
    }

    async fn save_audited(
        &mut self,
        mut job: ReplayJob,
        is_synced: bool,
        audit: Option<&AuditHandle>,
    ) -> Result<ReplayJob, ReplayError> {
        let is_new_state = self.jobs.get(job.id).is_none_or(|stored| stored.state != job.state);
        job.updated_at_ms = self.args.clock.now_ms();
        let counts = &mut job.counts;
        let is_done = job.state == JobStatus::Done;
        counts.total = if is_done { counts.scanned } else { counts.total.max(counts.scanned) };
        self.jobs.save_audited(job.clone(), is_synced || is_new_state, audit).await?;
        if is_new_state {
            self.runs.remove(&job.id);
            let (state, JobCounts { moved, skipped, .. }) = (job.state.as_str(), &job.counts);
            match &job.error {
                Some(error) => {
                    warn!(replay = %job.id, state, moved, skipped, ?error, "replay job changed state");
                }
                None => info!(replay = %job.id, state, moved, skipped, "replay job changed state"),
            }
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
        self.timer.take().inspect(|timer| timer.abort());
        let began = Instant::now();
        let next = match self.work(began).await {
            // Without a job there is nothing to poll for, until one is created.
            Ok(()) if self.jobs.iter().next().is_none() => return,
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
        if self.jobs.iter().next().is_none() {
            return Ok(());
        }
        let load = self.collect().await?;
        let running = self.jobs.iter().filter(|job| job.state == JobStatus::Running);
        for job in running.cloned().collect::<Vec<_>>() {
            let run = self.runs.entry(job.id).or_insert_with(|| Run::at(began));
            if run.next_step <= began && self.jobs.is_current() {
                run.next_step = began + kinds::interval(job.kind);
                self.advance(job, &load).await?;
            }
        }
        Ok(())
    }

    /// Fetches the outcomes from Dispatch, stores them, and returns its load.
    async fn collect(&mut self) -> Result<ReplayReport, ReplayError> {
        let report = self.args.dispatch.replay_report().await?;
        self.record(&report).await.map(|()| report)
    }

    async fn record(&mut self, report: &ReplayReport) -> Result<(), ReplayError> {
        for (id, outcomes) in &report.outcomes {
            let Some(stored) = HookId::parse(id).and_then(|id| self.jobs.get(id)) else { continue };
            let (stored, mut job) = (stored.clone(), stored.clone());
            job.counts.delivered = job.counts.delivered.saturating_add(outcomes.delivered);
            job.counts.dead = job.counts.dead.saturating_add(outcomes.dead);
            self.pause_if_failing(&mut job, *outcomes);
            if job != stored {
                self.save(job, false).await?;
            }
        }
        Ok(())
    }

    /// Reports outcomes to the pace of a running job, and pauses the job if they mostly fail.
    fn pause_if_failing(&mut self, job: &mut ReplayJob, outcomes: ReplayOutcomes) {
        let run = self.runs.get_mut(&job.id);
        if let Some(why) = run.and_then(|run| run.pace.observe(outcomes, Instant::now())) {
            (job.state, job.error) = (JobStatus::Paused, Some(why));
            self.emit(ReplayEvent::AutoPaused);
        }
    }

    /// Takes one step of a job, if its pace allows.
    async fn advance(&mut self, job: ReplayJob, load: &ReplayReport) -> Result<(), ReplayError> {
        let limits =
            WindowLimits::new(self.args.concurrency, self.args.max_inflight, self.runs.len());
        let Some(run) = self.runs.get_mut(&job.id) else { return Ok(()) };
        let mut step = Step { job: job.clone(), started: run.started, limit: 0, deliveries: 0 };
        let result = match run.pace.allowance(&job, load, limits, Instant::now()) {
            Ok(0) => return Ok(()),
            Ok(limit) => {
                step.limit = limit;
                let span = spans::replay(|span| {
                    span.text("ankusa.replay_id", job.id);
                    span.text("ankusa.replay.kind", job.kind.as_str());
                });
                let stepped = kinds::step(&self.args, &mut self.jobs, &mut run.work, &mut step);
                let result = stepped.instrument(span.clone()).await;
                span.in_scope(|| {
                    spans::describe(|span| {
                        span.count("ankusa.hooks", step.job.counts.moved - job.counts.moved);
                        if let Err(Blocked(_, Some(_))) = result {
                            span.fail("failed");
                        }
                    });
                });
                result
            }
            Err(wait) => Err(Blocked(wait, None)),
        };
        let (before, after) = (&job.counts, &step.job.counts);
        let moved = after.moved - before.moved;
        run.pace.stepped(moved + (after.skipped - before.skipped), step.deliveries, Instant::now());
        if let Err(Blocked(_, Some(error))) = &result {
            run.next_step = Instant::now() + RETRY;
            if !run.is_failing {
                warn!(replay = %job.id, ?error, "replay job cannot continue; retrying every second");
            }
            run.is_failing = true;
        } else if step.job != job {
            run.is_failing = false;
        }
        // An error stays visible while the retry is in progress.
        if result.is_err() || !run.is_failing {
            let waiting = result.err().map(|Blocked(wait, error)| (wait, error));
            waiting.iter().for_each(|(wait, _)| self.emit(ReplayEvent::Throttled(*wait)));
            self.jobs.set_waiting(job.id, waiting);
        }
        if moved > 0 {
            self.emit(ReplayEvent::Moved { kind: job.kind, count: moved });
        }
        for reason in SkipReason::ALL {
            if let count @ 1.. = after.skipped_for(reason) - before.skipped_for(reason) {
                self.emit(ReplayEvent::Skipped { reason, count });
            }
        }
        // A lifecycle job learns its outcomes in its steps, and not from Dispatch.
        let (delivered, dead) = (after.delivered - before.delivered, after.dead - before.dead);
        if delivered + dead > 0 {
            let outcomes = ReplayOutcomes { delivered, dead, ..ReplayOutcomes::default() };
            self.pause_if_failing(&mut step.job, outcomes);
        }
        if step.job != job {
            self.save(step.job, false).await.inspect_err(|_| self.jobs.invalidate())?;
        }
        Ok(())
    }

    fn emit(&self, event: ReplayEvent) {
        self.args.events.emit(&Event::Replay(event));
    }
}
