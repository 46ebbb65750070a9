//! Writes hooks into segments and clears their archive obligations.
//!
//! Each tick writes up to `max_segments_per_tick` segments: the full ones, and a partial one whose first hook has waited
//! `roll_ms`. Between ticks, an fsync wakes the Compactor to spend the rest of that budget on segments that have filled.
//! A failure ends the tick, and the next one follows after a backoff. [`step`] writes one segment.
//!
//! During a stop, only flushes run. If one of them completes, the Compactor also archives the hooks that follow it.
//!
//! * **Owns:** the archive obligations and `m:archive_upload`; it inserts all catalogue rows.
//! * **Talks to:** the store and the object store; receives copies of the hooks from the Syncer. Nothing on the ack path
//!   waits for it.
//! * **Supervised by:** `services`, one_for_one. It can be killed at any point: a successor resumes from the store.

mod backlog;
mod directory;
mod discard;
mod encode;
mod recent;
mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use self::backlog::SegmentBacklog;
pub(super) use self::backlog::{Obligation, obligations};
use self::directory::{OpenDirectory, rebuild_manifest};
pub use self::discard::Discarded;
pub(crate) use self::discard::discard;
use self::recent::RecentHooks;
use self::step::PartialRule;
pub use self::step::{Adopted, Step};
use super::{Archive, ArchiveError, ArchiveHandle};
use crate::last_error::LastError;
use crate::model::archive::{Directory, SegmentRow};
use crate::model::ids::{Seq, TenantOrd};
use crate::model::retry::{Next, RetryPolicy};
use crate::ports::{ArchiveEvent, BlobError, Entropy, Event, Events};
use crate::queue::reclaim::Sweep;
use crate::store::RowWriter;
use crate::supervision::{Crash, told_to_crash};

/// The fsyncs of this period share one wake-up.
const WAKE_DELAY: Duration = Duration::from_millis(100);

/// The time limit for the hooks that were accepted after the flush of a stop.
pub(crate) const LAST_FLUSH: Duration = Duration::from_secs(2);

/// The upper limit of `roll_ms` for hooks that are overdue or expedited.
pub(crate) const SHORT_ROLL_MS: u64 = 30_000;

/// The wait before a failed step is repeated, during a stop.
const STOP_RETRY: Duration = Duration::from_millis(200);

/// The time between two checks that the caller of a flush still waits, during a stop.
const CALLER_POLL: Duration = Duration::from_millis(50);

const MAX_BACKOFF_MS: u64 = 60_000;

pub enum CompactorMsg {
    Tick,
    /// The synced mark has advanced.
    Synced,
    /// Write the segments that have filled, and accept the next `Synced`.
    Wake,
    /// Write one segment, full or not, if a hook at or below `through` is unarchived.
    Flush {
        through: Seq,
        reply: RpcReplyPort<Result<Step, ArchiveError>>,
    },
    /// Catalogue a segment found by reconcile, and clear the obligations of the hooks in `settles`.
    Adopt {
        row: Box<SegmentRow>,
        settles: BTreeSet<Seq>,
        reply: RpcReplyPort<Result<Adopted, ArchiveError>>,
    },
    /// Drop a chunk of the obligations of a tenant that is being erased.
    Discard {
        tenant: TenantOrd,
        seqs: RangeInclusive<Seq>,
        reply: RpcReplyPort<Result<Discarded, ArchiveError>>,
    },
    /// Shorten a long `roll_ms` for the hooks that wait now.
    Expedite,
    /// Count the segments of a directory again, because a move has added earlier ones.
    RebuildManifest {
        directory: Directory,
        reply: RpcReplyPort<Result<(), ArchiveError>>,
    },
    /// Panic, for a drill.
    Crash,
}

impl Crash for CompactorMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct CompactorArgs {
    pub archive: Archive,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    pub handle: ArchiveHandle,
    pub stopping: watch::Receiver<bool>,
}

pub(crate) struct CompactorState {
    /// The last flush of a stop has completed, so the bucket works.
    has_flushed: bool,
    /// The synced mark at the last `Expedite`.
    expedited: Seq,
    args: CompactorArgs,
    rows: RowWriter,
    /// `backlog` may differ from the store, although no write has failed.
    must_reread: bool,
    sweep: Sweep,
    backlog: SegmentBacklog,
    recent: RecentHooks,
    /// The hook whose age the status shows.
    oldest: Option<Seq>,
    /// The directory of the last segment.
    directory: Option<OpenDirectory>,
    /// The key and the digest of each create since the last successful one. On some stores it can still land, and replace an object.
    unconfirmed: BTreeMap<String, String>,
    /// Segments that may still be written before the next tick.
    budget: u32,
    failures: u32,
}

/// Writes synced hooks to the archive, as segments.
///
/// * **State:** [`CompactorState`] has the backlog of unarchived hooks, copies of recent hooks, the tick's remaining budget of
///   segments and the count of failures.
/// * **Messages:** [`CompactorMsg`] has the timers, the Syncer's wake-up signal, and requests such as a flush, the adoption of a
///   segment that a reconcile has found, and the discard of an erased tenant's obligations.
/// * **Restart:** one_for_one in `services`. The successor reads the backlog from the archive obligations in the store.
pub(crate) struct Compactor;

impl Actor for Compactor {
    type Msg = CompactorMsg;
    type State = CompactorState;
    type Arguments = CompactorArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<CompactorMsg>,
        args: CompactorArgs,
    ) -> Result<CompactorState, ActorProcessingErr> {
        args.handle.wake.answered();
        args.handle.status.send_modify(|status| status.oldest_unarchived_ms = None);
        myself.cast(CompactorMsg::Tick)?;
        Ok(CompactorState {
            rows: RowWriter::new(args.archive.store.clone()),
            must_reread: false,
            sweep: Sweep::default(),
            backlog: SegmentBacklog::default(),
            recent: RecentHooks::new(args.handle.feed.subscribe()),
            oldest: None,
            directory: None,
            unconfirmed: BTreeMap::new(),
            budget: 0,
            failures: 0,
            has_flushed: false,
            expedited: Seq(0),
            args,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CompactorMsg>,
        message: CompactorMsg,
        state: &mut CompactorState,
    ) -> Result<(), ActorProcessingErr> {
        let mut stopping = state.args.stopping.clone();
        if *stopping.borrow() {
            if let CompactorMsg::Flush { through, reply } = message {
                state.flush_while_stopping(through, reply).await;
            }
            return Ok(());
        }

        // A stop does not wait for this upload: a flush or the next start repeats it.
        tokio::select! {
            biased;
            Ok(_) = stopping.wait_for(|stopping| *stopping) => state.forget(),
            () = state.receive(message, &myself) => {}
        }
        Ok(())
    }

    async fn post_stop(
        &self,
        _myself: ActorRef<CompactorMsg>,
        state: &mut CompactorState,
    ) -> Result<(), ActorProcessingErr> {
        if state.has_flushed {
            state.budget = u32::MAX;
            let rest = PartialRule::Flush(state.args.handle.mark.get());
            if timeout(LAST_FLUSH, state.spend_budget(rest)).await.is_err() {
                warn!(
                    "cannot archive the last hooks in time; the next start or `ankusa drain` archives them"
                );
            }
        }
        Ok(())
    }
}

impl CompactorState {
    /// After a message was abandoned halfway, makes the next step resume from the store, as a successor would.
    fn forget(&mut self) {
        self.must_reread = true;
        self.directory = None;
        self.sweep = Sweep::default();
    }

    /// Ends when the caller stops waiting, so that the caller's time limit bounds the stop.
    async fn flush_while_stopping(
        &mut self,
        through: Seq,
        reply: RpcReplyPort<Result<Step, ArchiveError>>,
    ) {
        self.has_flushed = false;
        // A stop cannot wait for the circuit breaker to notice the end of an outage.
        if let Some(without_breaker) = self.args.archive.read_ahead.take() {
            self.args.archive.bucket.blob = without_breaker;
        }

        let abandoned = async {
            while !reply.is_closed() {
                sleep(CALLER_POLL).await;
            }
        };
        let step = tokio::select! {
            biased;
            () = abandoned => return self.forget(),
            step = self.attempt(PartialRule::Flush(through)) => step,
        };

        self.has_flushed = matches!(step, Ok(Step::Idle));
        let _ = reply.send(step);
    }

    async fn receive(&mut self, message: CompactorMsg, myself: &ActorRef<CompactorMsg>) {
        self.recent.receive();
        match message {
            CompactorMsg::Tick => {
                if let Some(wait) = self.tick().await {
                    myself.send_after(wait, || CompactorMsg::Tick);
                }
            }
            CompactorMsg::Synced => {
                myself.send_after(WAKE_DELAY, || CompactorMsg::Wake);
            }
            CompactorMsg::Wake => {
                self.args.handle.wake.answered();
                // After a failure, only a tick tries again, so that the backoff applies.
                if self.failures == 0 {
                    let _ = self.spend_budget(PartialRule::Wait).await;
                }
            }
            CompactorMsg::Flush { through, reply } => {
                let _ = reply.send(self.attempt(PartialRule::Flush(through)).await);
            }
            CompactorMsg::Adopt { row, settles, reply } => {
                let _ = reply.send(self.adopt(&row, &settles).await);
            }
            CompactorMsg::Discard { tenant, seqs, reply } => {
                let _ = reply.send(self.discard(tenant, seqs).await);
            }
            CompactorMsg::Expedite => self.expedited = self.args.handle.mark.get(),
            CompactorMsg::RebuildManifest { directory, reply } => {
                self.directory.take_if(|open| open.directory == directory);
                let _ = reply.send(rebuild_manifest(&self.args.archive, &directory).await);
            }
            CompactorMsg::Crash => told_to_crash(),
        }
    }

    /// Runs one tick and returns the wait before the next; `None` if ticks are disabled.
    async fn tick(&mut self) -> Option<Duration> {
        let config = Arc::clone(&self.args.archive.config);
        if config.interval_ms == 0 {
            return None;
        }

        let started = Instant::now();
        self.budget = config.max_segments_per_tick;
        Some(match self.spend_budget(PartialRule::WhenDue).await {
            Ok(()) => Duration::from_millis(config.interval_ms).saturating_sub(started.elapsed()),
            Err(error) => self.backoff(&error),
        })
    }

    /// Returns the wait after a tick that has failed. It is never shorter than the interval.
    fn backoff(&self, error: &ArchiveError) -> Duration {
        let interval_ms = self.args.archive.config.interval_ms;
        let mut retry_after_ms = 0;
        if let ArchiveError::Bucket { error: BlobError::Throttled { seconds }, .. } = error {
            retry_after_ms = seconds.saturating_mul(1_000);
        }

        let policy = RetryPolicy {
            base_ms: interval_ms.saturating_mul(2),
            max_ms: MAX_BACKOFF_MS,
            max_attempts: u32::MAX,
            jitter: true,
        };
        let wait_ms =
            match policy.after_asked(self.failures, self.args.entropy.unit(), retry_after_ms) {
                Next::RetryIn(wait_ms) => wait_ms,
                Next::GiveUp => MAX_BACKOFF_MS,
            };
        Duration::from_millis(wait_ms.max(interval_ms))
    }

    /// Runs steps until no segment is ready, or the budget is used up.
    async fn spend_budget(&mut self, partial: PartialRule) -> Result<(), ArchiveError> {
        while self.budget > 0 && self.attempt(partial).await? != Step::Idle {
            self.budget -= 1;
        }
        Ok(())
    }

    /// Runs one step and reports its result.
    async fn attempt(&mut self, partial: PartialRule) -> Result<Step, ArchiveError> {
        let mut result = self.step(partial).await;
        // During a stop, neither the object store's client nor a later tick repeats a request.
        if *self.args.stopping.borrow() && result.as_ref().is_err_and(ArchiveError::is_transient) {
            sleep(STOP_RETRY).await;
            result = self.step(partial).await;
        }

        match &result {
            Ok(_) if self.failures > 0 => {
                info!(failures = self.failures, "archiving resumed");
                self.failures = 0;
            }
            Ok(_) => {}
            Err(error) => {
                self.failures = self.failures.saturating_add(1);
                self.emit(ArchiveEvent::Failed);
                warn!(%error, failures = self.failures, "archiving failed; hooks stay in the local store until a retry succeeds");
            }
        }

        let handle = &self.args.handle;
        let error = result.as_ref().err().map(ArchiveError::to_last_error);
        handle.last_error.send_modify(|last| LastError::update(last, error));
        handle.status.send_modify(|status| {
            status.failures = self.failures;
            status.last_error = handle.last_error.borrow().clone().map(|error| error.text);
        });
        result
    }

    fn emit(&self, event: ArchiveEvent) {
        self.args.events.emit(&Event::Archive(event));
    }
}
