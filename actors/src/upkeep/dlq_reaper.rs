//! Keeps the dead-letter queue (DLQ) within `queue.dlq`, by evicting the oldest rows whose hooks are in the archive.
//!
//! A pass walks the rows from the oldest: the expired ones, and further for as long as a cap is exceeded. If it reaches
//! the end with a cap still exceeded, the queue is full and hooks are rejected until it is within the caps
//! again. A dead letter that is not archived is never deleted, and without a configured limit none is.
//!
//! * **Owns:** the full flag in [`DlqHandle`], which outlives it. A pass that is interrupted starts again.
//! * **Talks to:** the store (reads), the archive (indexes, and the Compactor), Dispatch (which deletes).
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use super::dlq_eviction::{DlqPurgeOptions, DlqPurgeStep, Evictor};
use super::dlq_limits::{DlqConfig, DlqHandle, Unevictable};
use crate::bulk::{BulkCounts, KeepReason};
use crate::dispatch::dlq::DeadCursor;
use crate::dispatch::{DispatchError, DlqSize, EvictRule};
use crate::lifetimes::Lifetimes;
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::keys::{SegmentKey, is_sentinel};
use crate::model::units::DAY_MS;
use crate::ports::{Clock, KvError};
use crate::store::{SOON, scan};
use crate::supervision::{Crash, told_to_crash};

/// Time between checks without a cap.
const EVERY: Duration = Duration::from_secs(10);

/// Time between checks with a cap, which can be small.
const EVERY_WITH_CAP: Duration = Duration::from_secs(1);

/// Every pass has to skip the rows that cannot be evicted. The next one waits this multiple of the time that took.
const PAUSE_FACTOR: u32 = 20;

/// The upper limit of that wait, unless hooks are being rejected.
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// Time between warnings about expired rows that cannot be evicted.
const WARN_EVERY: Duration = Duration::from_secs(3_600);

/// The rows to read for a segment to be among them, even if the others are sentinels.
const SEGMENT_PROBE_ROWS: usize = 3;

pub(crate) enum DlqReaperMsg {
    /// Check the size of the queue, and run one step of a pass if one is due.
    Tick,
    /// Panic, for a drill.
    Crash,
}

impl Crash for DlqReaperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct DlqReaperArgs {
    pub config: DlqConfig,
    pub lifetimes: watch::Receiver<Lifetimes>,
    /// Whether this node archives its hooks.
    pub archives: bool,
    pub clock: Arc<dyn Clock>,
    pub evictor: Evictor,
    pub handle: DlqHandle,
}

pub(crate) struct DlqReaperState {
    args: DlqReaperArgs,
    /// The pass in progress; its cursor is `None` between passes.
    walk: EvictionWalk,
    /// Time that this pass has spent in steps that evicted nothing.
    skipping: Duration,
    /// This pass has seen a cap exceeded, so the rows it skipped need not be expired.
    was_over: bool,
    /// The size of the queue at the last step.
    size: DlqSize,
    next_pass: Instant,
    next_warning: Instant,
    /// The last tick failed, and that was logged.
    failing: bool,
}

/// The position and the totals of a pass.
#[derive(Default)]
struct EvictionWalk {
    /// `None` before the first step and after the last.
    cursor: Option<DeadCursor>,
    counts: BulkCounts,
}

/// Evicts archived dead letters that have expired or exceed a cap.
///
/// * **State:** [`DlqReaperState`] has the cursor of the pass in progress, the last size of the queue and the time of the next pass.
/// * **Messages:** [`DlqReaperMsg::Tick`] is its own timer.
/// * **Restart:** one_for_one in `services`. The successor starts a new pass. A full queue stays marked as full in [`DlqHandle`].
pub(crate) struct DlqReaper;

impl Actor for DlqReaper {
    type Msg = DlqReaperMsg;
    type State = DlqReaperState;
    type Arguments = DlqReaperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<DlqReaperMsg>,
        args: DlqReaperArgs,
    ) -> Result<DlqReaperState, ActorProcessingErr> {
        let state = DlqReaperState {
            args,
            walk: EvictionWalk::default(),
            skipping: Duration::ZERO,
            was_over: false,
            size: DlqSize::default(),
            next_pass: Instant::now(),
            next_warning: Instant::now(),
            failing: false,
        };
        // A queue that was full before a restart has to be found full again promptly.
        let first = if state.has_cap() { Duration::ZERO } else { SOON };
        myself.send_after(first, || DlqReaperMsg::Tick);
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<DlqReaperMsg>,
        message: DlqReaperMsg,
        state: &mut DlqReaperState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            DlqReaperMsg::Tick => {
                let wait = state.tick().await;
                myself.send_after(wait, || DlqReaperMsg::Tick);
            }
            DlqReaperMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl DlqReaperState {
    const fn has_cap(&self) -> bool {
        self.args.config.max_rows.is_some() || self.args.config.max_bytes.is_some()
    }

    /// Returns the time until the next tick.
    async fn tick(&mut self) -> Duration {
        let result = self.step().await;
        if let Err(error) = &result
            && !self.failing
        {
            warn!(%error, "cannot enforce the limits of the dead-letter queue; retrying");
        }
        self.failing = result.is_err();

        if result.is_ok() && self.walk.cursor.is_some() {
            Duration::ZERO
        } else if self.has_cap() {
            EVERY_WITH_CAP
        } else {
            EVERY
        }
    }

    async fn step(&mut self) -> Result<(), DispatchError> {
        let size = self.check_size()?;
        let began = Instant::now();

        // Neither a cap nor a purge can delete a new dead letter until its hook is archived.
        let is_over = size.exceeds(self.args.config.cap());
        if size != self.size || is_over {
            self.args.evictor.archive.expedite();
        }
        self.size = size;

        if self.walk.cursor.is_none() {
            let may_evict = is_over || self.expired_ms().is_some();
            if size.rows == 0 || !may_evict || began < self.next_pass {
                return Ok(());
            }
            self.begin_pass();
        }

        self.was_over |= is_over;
        let evicted_before = self.walk.counts.changed();
        self.evict_chunk(size).await?;

        if self.walk.counts.changed() == evicted_before {
            self.skipping += began.elapsed();
            if self.walk.cursor.is_some() && !self.has_segments().await? {
                self.walk.cursor = None;
            }
        }
        if self.walk.cursor.is_none() {
            self.end_pass(is_over)?;
        }
        Ok(())
    }

    fn begin_pass(&mut self) {
        self.walk = EvictionWalk::default();
        self.skipping = Duration::ZERO;
        self.was_over = false;
    }

    /// Rows that died up to this time have expired. `None` without `retention_days`.
    fn expired_ms(&self) -> Option<u64> {
        let DlqReaperArgs { lifetimes, clock, .. } = &self.args;
        let days = lifetimes.borrow().dlq_days?;
        Some(clock.retention_ms().saturating_sub(days.saturating_mul(DAY_MS)))
    }

    /// Above a cap, evicts rows of any age, but only enough to meet the cap. Otherwise it evicts the expired ones.
    async fn evict_chunk(&mut self, size: DlqSize) -> Result<(), DispatchError> {
        let DlqReaperArgs { config, evictor, .. } = &self.args;
        let cap = config.cap();
        let expired_ms = self.expired_ms().unwrap_or(0);
        let rule = EvictRule::Limits { expired_ms, cap };

        // Check no more rows than are wanted, unless some have had to be kept.
        let rows = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
        let options = DlqPurgeOptions { rule, spare_rows: rows(self.walk.counts.unarchived()) };
        let mut step = DlqPurgeStep::new(Selection::default(), options);
        step.cursor = self.walk.cursor;
        if size.exceeds(cap) {
            step.limit = rows(rows_above(size, cap));
        } else {
            step.selection.until_ms = Some(expired_ms);
        }

        let chunk = evictor.step(step).await?;
        self.walk.counts.add(&chunk.counts);
        self.walk.cursor = chunk.next;
        Ok(())
    }

    /// Reads the size of the queue, and accepts hooks again if it is within the caps.
    fn check_size(&self) -> Result<DlqSize, KvError> {
        let size = DlqSize::read(&self.args.evictor.store)?;
        if !size.exceeds(self.args.config.cap()) && self.args.handle.set_full(None) {
            let DlqSize { rows, bytes } = size;
            info!(rows, bytes, "dead-letter queue is within its caps again; accepting hooks");
        }
        Ok(size)
    }

    /// With an empty catalogue no row can be evicted, and the rest of the queue need not be read.
    async fn has_segments(&self) -> Result<bool, KvError> {
        let first_rows = scan(Cf::Archive, SegmentKey::all(), SEGMENT_PROBE_ROWS);
        let page = self.args.evictor.store.scan(first_rows).await?;
        Ok(page.pairs.iter().any(|(key, value)| !is_sentinel(Cf::Archive, key, value)))
    }

    /// Schedules the next pass, and reports the rows that exceed a limit and could not be evicted.
    ///
    /// `is_complete`: the pass went to the end of the queue, and not only through the expired rows.
    fn end_pass(&mut self, is_complete: bool) -> Result<(), KvError> {
        let now = Instant::now();
        let counts = &self.walk.counts;
        let unarchived = counts.unarchived();
        let awaiting = counts.kept(KeepReason::AwaitingArchive);
        if counts.changed() > 0 {
            info!(rows = counts.changed(), bytes = counts.bytes, "evicted archived dead letters");
        }

        let size = self.check_size()?;
        let is_full = is_complete && size.exceeds(self.args.config.cap());
        let max_pause = if is_full { EVERY } else { MAX_PAUSE };
        self.next_pass = now + (self.skipping * PAUSE_FACTOR).min(max_pause);

        // Rows that were skipped only on the way to a cap that is now met may be within every limit.
        if unarchived == 0 || (self.was_over && !is_full) {
            return Ok(());
        }
        let why = if !self.args.archives {
            Unevictable::ArchiveDisabled
        } else if awaiting > 0 {
            Unevictable::AwaitingArchive
        } else {
            Unevictable::NotArchived
        };

        let DlqSize { rows, bytes } = size;
        let reason = why.as_str();
        let advice = why.advice();
        if is_full {
            if self.args.handle.set_full(Some(why)) {
                error!(rows, bytes, reason, %advice, "dead-letter queue is full; rejecting hooks with 503 dlq_full");
            }
        } else if now >= self.next_warning {
            self.next_warning = now + WARN_EVERY;
            let limit = "retention_days";
            warn!(rows, bytes, limit, reason, %advice, "dead letters exceed a limit and cannot be evicted");
        }
        Ok(())
    }
}

/// An estimate of the rows to evict. Dispatch stops at the cap, and another step follows if they were too few.
fn rows_above(size: DlqSize, cap: DlqSize) -> u64 {
    let excess = size.above(cap);
    let mean_bytes = size.bytes / size.rows.max(1);
    excess.rows.max(excess.bytes.div_ceil(mean_bytes.max(1)))
}
