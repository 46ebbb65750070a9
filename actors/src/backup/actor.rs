//! Schedules backup runs: at the start, once per interval, soon after an administrative change, on request, and at a
//! clean stop. The run at the start is what backs up a node that crashes more often than its interval.
//!
//! A run is a task of this actor, so a restart of the store never waits for an upload.
//!
//! * **Owns:** `m:store_id`, the store's lineage, the checkpoint, and the backups and records in each target. It alone
//!   publishes their status.
//! * **Talks to:** the store, the ledger, the Quarantine and the object stores. Nothing on the ack path waits for it.
//! * **Supervised by:** `services`, one_for_one. It starts before the services that change hooks, so it stops after them.

use std::mem::{self, DropGuard};
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info};

use super::run::{RunPurpose, Uploader};
use super::standing::read_lineage;
use super::status::{BackupPublisher, VerificationResult};
use super::{BackupError, BackupHandle, BackupSettings, CheckpointSource, RunReport, TargetName};
use crate::last_error::LastError;
use crate::lifetimes::Lifetimes;
use crate::model::retry::{Next, RetryPolicy};
use crate::ports::{BackupEvent, Clock, Entropy, Event, Events};
use crate::supervision::{Crash, Tasks, told_to_crash};

const MAX_BACKOFF_MS: u64 = 60_000;

/// The delay between an administrative change and its backup, so that a burst of changes shares one.
const CHANGE_DELAY: Duration = Duration::from_secs(1);

/// The delay is at least this many times the duration of the last run, so that steady changes do not keep the node busy.
const CHANGE_DELAY_FACTOR: u32 = 3;

type RunResult = Result<RunReport, BackupError>;

pub(crate) enum BackupMsg {
    /// The interval has elapsed. Only the newest timer counts.
    Tick { timer: u64 },
    /// Run a backup that begins after this message.
    Now(RpcReplyPort<RunResult>),
    /// Like `Now`, after making this store the current one.
    TakeOver(RpcReplyPort<RunResult>),
    /// Like `Now`, and keep the backup for at least this time.
    Keep(Duration, RpcReplyPort<RunResult>),
    /// Like `Now`, but the backup replaces no scheduled one.
    Extra(RpcReplyPort<RunResult>),
    /// An administrative change has been committed.
    Changed,
    /// These targets have not responded during this stop, so the final backup must not wait for them.
    Unresponsive(Vec<TargetName>, RpcReplyPort<()>),
    /// The task of the current run is ending.
    Finished,
    /// Publish the result of a verification, and then reply.
    Verified { target: TargetName, result: VerificationResult, reply: RpcReplyPort<()> },
    /// Upload this object again with the next run, because it is missing or corrupt; with `None`, every object.
    Repair { target: TargetName, key: Option<String> },
    /// Panic, for a drill.
    Crash,
}

impl Crash for BackupMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct BackupArgs {
    pub settings: BackupSettings,
    pub lifetimes: watch::Receiver<Lifetimes>,
    pub source: CheckpointSource,
    /// The nonce of this process. It must survive restarts of the actor.
    pub writer: String,
    pub archive_node: Option<String>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub handle: BackupHandle,
    pub publisher: BackupPublisher,
    /// Notified after each administrative change.
    pub changes: watch::Receiver<()>,
    pub stopping: watch::Receiver<bool>,
}

/// The run in progress.
struct ActiveRun {
    /// One task, which returns the uploader. The result is `None` if the run was cancelled.
    task: JoinSet<(Uploader, Option<RunResult>)>,
    /// Dropping it cancels the run.
    cancel: oneshot::Sender<()>,
    started: Instant,
    callers: Vec<RpcReplyPort<RunResult>>,
}

/// The content of a [`BackupMsg::Repair`].
struct RepairRequest {
    target: TargetName,
    key: Option<String>,
}

pub(crate) struct BackupState {
    args: BackupArgs,
    /// Exactly one of these two is set.
    uploader: Option<Uploader>,
    run: Option<ActiveRun>,
    /// The callers, the repairs, the purpose and the least time to keep the backup, all for the next run.
    callers: Vec<RpcReplyPort<RunResult>>,
    repairs: Vec<RepairRequest>,
    purpose: RunPurpose,
    keep: Option<Duration>,
    /// A change or a repair has arrived since the last run began.
    is_urgent: bool,
    unresponsive: Vec<TargetName>,
    /// The number of the newest timer.
    timer: u64,
    /// The time at which the newest timer fires.
    due: Instant,
    /// Forwards the notifications of changes, until it is dropped.
    _forwarder: Tasks,
}

/// Uploads checkpoints of the store to the backup targets.
///
/// * **State:** [`BackupState`] has the run in progress, the time of the next run, and the requests that wait for that run.
/// * **Messages:** [`BackupMsg`] has the timer, requests for a backup or a repair, the results of verifications, and
///   notifications of an administrative change and of the end of a run.
/// * **Restart:** one_for_one in `services`. The run in progress is abandoned, and the successor starts a new one immediately.
pub(crate) struct Backup;

impl Actor for Backup {
    type Msg = BackupMsg;
    type State = BackupState;
    type Arguments = BackupArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<BackupMsg>,
        args: BackupArgs,
    ) -> Result<BackupState, ActorProcessingErr> {
        // A store that cannot be read has no hooks to back up either.
        let last_success = last_success(&args).await;
        args.publisher.status.send_modify(|status| {
            status.is_running = false;
            status.started = last_success.unwrap_or(status.started);
        });
        args.publisher
            .resume(&read_lineage(&args.source.store).unwrap_or_default(), args.handle.targets());
        myself.cast(BackupMsg::Tick { timer: 0 })?;

        let mut forwarder = Tasks::of(&myself);
        let mut changes = args.changes.clone();
        forwarder.spawn("changes", async move {
            while changes.changed().await.is_ok() && myself.cast(BackupMsg::Changed).is_ok() {}
        });

        Ok(BackupState {
            uploader: Some(Uploader::new(args.clone())),
            args,
            run: None,
            callers: Vec::new(),
            repairs: Vec::new(),
            purpose: RunPurpose::Scheduled,
            keep: None,
            is_urgent: false,
            unresponsive: Vec::new(),
            timer: 0,
            due: Instant::now(),
            _forwarder: forwarder,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<BackupMsg>,
        message: BackupMsg,
        state: &mut BackupState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            BackupMsg::Tick { timer } if timer == state.timer => state.start_run(&myself),
            BackupMsg::Tick { .. } => {}
            BackupMsg::Now(caller) => state.request(RunPurpose::Requested, caller, &myself),
            BackupMsg::TakeOver(caller) => state.request(RunPurpose::TakeOver, caller, &myself),
            BackupMsg::Keep(keep, caller) => {
                state.keep = state.keep.max(Some(keep));
                state.request(RunPurpose::Requested, caller, &myself);
            }
            BackupMsg::Extra(caller) => state.request(RunPurpose::Needed, caller, &myself),
            BackupMsg::Changed => state.hurry(&myself),
            BackupMsg::Unresponsive(targets, reply) => {
                state.unresponsive = targets;
                let _ = reply.send(());
            }
            BackupMsg::Finished => state.finish_run(&myself).await?,
            BackupMsg::Verified { target, result, reply } => {
                state.args.publisher.verified(target, result);
                let _ = reply.send(());
            }
            BackupMsg::Repair { target, key } => {
                state.repairs.push(RepairRequest { target, key });
                state.hurry(&myself);
            }
            BackupMsg::Crash => told_to_crash(),
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _: ActorRef<BackupMsg>,
        state: &mut BackupState,
    ) -> Result<(), ActorProcessingErr> {
        // Cancel the run in progress, which returns the uploader.
        if let Some(ActiveRun { mut task, cancel, .. }) = state.run.take() {
            drop(cancel);
            state.uploader = task.join_next().await.transpose()?.map(|(uploader, _)| uploader);
        }

        // A restart of the store also stops this actor, and must not wait for a backup.
        let is_clean_stop = *state.args.stopping.borrow();
        if let Some(uploader) = state.take_uploader()
            && is_clean_stop
        {
            state.run_final_backup(uploader).await;
        }
        Ok(())
    }
}

/// Returns the time of the last successful backup, also if an earlier process took it.
async fn last_success(args: &BackupArgs) -> Option<Instant> {
    let now_ms = args.clock.now_ms();
    let at_ms = args.source.last_success(now_ms).await.ok()?;
    Instant::now().checked_sub(Duration::from_millis(now_ms.saturating_sub(at_ms)))
}

impl BackupState {
    /// Returns the uploader with the requests for the next run; `None` during a run.
    fn take_uploader(&mut self) -> Option<Uploader> {
        let mut uploader = self.uploader.take()?;
        for RepairRequest { target, key } in self.repairs.drain(..) {
            uploader.destination(target).repairs.add(key);
        }
        uploader.keep = self.keep.take();
        Some(uploader)
    }

    async fn run_final_backup(&mut self, mut uploader: Uploader) {
        let limit = self.args.settings.final_timeout;
        // A target that hangs must leave time for the other.
        uploader.admit_timeout = Some(limit / 2);
        uploader.unresponsive = mem::take(&mut self.unresponsive);

        let timed_out = BackupError::Interrupted("backup.final_timeout_ms has elapsed");
        let result =
            timeout(limit, uploader.run(RunPurpose::Scheduled)).await.unwrap_or(Err(timed_out));
        self.record(&result);
        match result {
            Ok(RunReport { id, .. }) => info!(%id, "final backup complete"),
            Err(error) => error!(%error, "the final backup failed; the previous backup remains"),
        }
    }

    fn request(
        &mut self,
        purpose: RunPurpose,
        caller: RpcReplyPort<RunResult>,
        myself: &ActorRef<BackupMsg>,
    ) {
        self.callers.push(caller);
        self.purpose = self.purpose.max(purpose);
        self.start_run(myself);
    }

    /// Brings the next run forward. During a run, its end does that.
    fn hurry(&mut self, myself: &ActorRef<BackupMsg>) {
        self.is_urgent = true;
        let took = self.args.handle.status().last.map(|last| last.took).unwrap_or_default();
        let wait = CHANGE_DELAY.max(took * CHANGE_DELAY_FACTOR);
        if self.run.is_none() && Instant::now() + wait < self.due {
            self.schedule(wait, myself);
        }
    }

    fn schedule(&mut self, wait: Duration, myself: &ActorRef<BackupMsg>) {
        self.timer += 1;
        self.due = Instant::now() + wait;
        let timer = self.timer;
        myself.send_after(wait, move || BackupMsg::Tick { timer });
    }

    /// Starts a run, unless one is in progress.
    fn start_run(&mut self, myself: &ActorRef<BackupMsg>) {
        let Some(mut uploader) = self.take_uploader() else { return };
        self.args.publisher.status.send_modify(|status| status.is_running = true);
        let purpose = mem::take(&mut self.purpose);
        self.is_urgent = false;

        let (cancel, cancelled) = oneshot::channel();
        // The actor must learn of the end of a run, even if it panics.
        let notify = DropGuard::new(myself.clone(), |actor| {
            let _ = actor.cast(BackupMsg::Finished);
        });
        let mut task = JoinSet::new();
        task.spawn(async move {
            let _notify = notify;
            let result = tokio::select! {
                biased;
                _ = cancelled => None,
                result = uploader.run(purpose) => Some(result),
            };
            (uploader, result)
        });

        let callers = mem::take(&mut self.callers);
        self.run = Some(ActiveRun { task, cancel, started: Instant::now(), callers });
    }

    /// Reports the result of a run, and schedules the next.
    ///
    /// # Errors
    /// The run panicked.
    async fn finish_run(&mut self, myself: &ActorRef<BackupMsg>) -> Result<(), ActorProcessingErr> {
        let Some(mut run) = self.run.take() else { return Ok(()) };
        let Some((uploader, Some(result))) = run.task.join_next().await.transpose()? else {
            return Err("a backup run ended without a result".into());
        };
        let has_published = uploader.has_published;
        self.uploader = Some(uploader);

        let until_next = self.args.settings.interval.saturating_sub(run.started.elapsed());
        let before = self.args.handle.status();
        self.record(&result);
        let wait = match &result {
            Ok(RunReport { id, bytes, uploaded_bytes, .. }) => {
                // Only the first success, and the first after a failure, is news.
                if before.last.is_none() || before.failures > 0 {
                    info!(%id, bytes, uploaded_bytes, "backup complete");
                } else {
                    debug!(%id, bytes, uploaded_bytes, "backup complete");
                }
                until_next
            }
            Err(error) => {
                let failures = before.failures.saturating_add(1);
                error!(%error, failures, "backup failed; retrying");
                let backoff = self.backoff(failures);
                // A target that works keeps its schedule.
                if has_published { backoff.min(until_next) } else { backoff }
            }
        };
        for caller in run.callers {
            let _ = caller.send(result.clone());
        }

        // The callers that have arrived during this run need one that begins after their request.
        let wait = if self.callers.is_empty() { wait } else { Duration::ZERO };
        self.schedule(wait, myself);
        if self.is_urgent {
            self.hurry(myself);
        }
        Ok(())
    }

    /// Publishes the result of a run in the status and the metrics.
    fn record(&self, result: &RunResult) {
        let error = result.as_ref().err().map(BackupError::to_last_error);
        self.args.publisher.status.send_modify(|status| {
            status.is_running = false;
            LastError::update(&mut status.error, error);
            match result {
                Ok(report) => {
                    status.failures = 0;
                    status.last = Some(*report);
                }
                Err(_) => status.failures = status.failures.saturating_add(1),
            }
        });
        self.args.events.emit(&Event::Backup(match result {
            Ok(report) => BackupEvent::Succeeded { bytes: report.bytes, took: report.took },
            Err(_) => BackupEvent::Failed,
        }));
    }

    fn backoff(&self, failures: u32) -> Duration {
        let base_ms =
            u64::try_from(self.args.settings.interval.as_millis() * 2).unwrap_or(u64::MAX);
        let policy =
            RetryPolicy { base_ms, max_ms: MAX_BACKOFF_MS, max_attempts: u32::MAX, jitter: true };
        Duration::from_millis(match policy.after(failures, self.args.entropy.unit()) {
            Next::RetryIn(wait_ms) => wait_ms,
            Next::GiveUp => MAX_BACKOFF_MS,
        })
    }
}
