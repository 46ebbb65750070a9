//! Deletes the oldest rows of history: at its limits, and before the disk is too full for new hooks. On a node without
//! history it deletes them all.
//!
//! Tombstones slow a scan until they are compacted, so a sweep starts where the last one ended. A late attempt or a replay
//! can write behind that position, so the sweeper starts over at intervals.
//!
//! * **Owns:** `m:gap:history_deleted`. Killing it at any point loses nothing: the next sweep finds what is left.
//! * **Talks to:** the store.
//! * **Supervised by:** `services`, one_for_one.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use crate::lifetimes::Lifetimes;
use crate::model::batch::Batch;
use crate::model::failure::FailureClass;
use crate::model::history::{FAMILY, HistoryKey, Part};
use crate::model::units::DAY_MS;
use crate::ports::{Clock, Event, Events, HistoryEvent, KvError, Lane};
use crate::store::gaps::{Cause, Period};
use crate::store::{StoreHandle, after, scan};
use crate::supervision::{Crash, told_to_crash};

const INTERVAL: Duration = Duration::from_secs(5);

/// The interval at which a sweep starts from the first key. It also limits the warnings.
const START_OVER: Duration = Duration::from_secs(600);

/// Rows deleted in one batch.
const CHUNK_ROWS: usize = 1_024;

/// Expired hooks are deleted an hour's worth at a time, so that an idle store does not change before every backup.
const HOUR_MS: u64 = 3_600_000;

pub(crate) enum HistorySweeperMsg {
    Sweep,
    /// Panic, for a drill.
    Crash,
}

impl Crash for HistorySweeperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct HistorySweeperArgs {
    pub(crate) lifetimes: watch::Receiver<Lifetimes>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) store: StoreHandle,
    /// The receive time of the oldest hook, in Unix milliseconds.
    pub(crate) oldest_ms: watch::Sender<Option<u64>>,
}

pub(crate) struct HistorySweeperState {
    args: HistorySweeperArgs,
    /// The key after the last deleted one.
    from: Vec<u8>,
    /// The time at which `from` was last the first key.
    started_over_at: Instant,
    has_warned: bool,
}

/// The oldest rows of history, which a limit no longer allows.
struct ExcessRows {
    /// The limit, as the event names it.
    reason: &'static str,
    /// The key before which the limit applies.
    end: Vec<u8>,
}

pub(crate) struct HistorySweeper;

impl Actor for HistorySweeper {
    type Msg = HistorySweeperMsg;
    type State = HistorySweeperState;
    type Arguments = HistorySweeperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<HistorySweeperMsg>,
        args: HistorySweeperArgs,
    ) -> Result<HistorySweeperState, ActorProcessingErr> {
        // Without history there is no hurry, and a wrong configuration can still be corrected.
        let delay = if args.store.keeps_history { Duration::ZERO } else { START_OVER };
        myself.send_after(delay, || HistorySweeperMsg::Sweep);
        Ok(HistorySweeperState {
            args,
            from: HistoryKey::all().start,
            started_over_at: Instant::now(),
            has_warned: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<HistorySweeperMsg>,
        message: HistorySweeperMsg,
        state: &mut HistorySweeperState,
    ) -> Result<(), ActorProcessingErr> {
        let began = Instant::now();
        let delay = match message {
            HistorySweeperMsg::Crash => told_to_crash(),
            HistorySweeperMsg::Sweep => match state.sweep().await {
                // Leave at least half of the time to other work.
                Ok(true) => began.elapsed(),
                Ok(false) if !state.args.store.keeps_history => return Ok(()),
                Ok(false) => INTERVAL,
                Err(error) => {
                    if error.class != FailureClass::NotRunning && state.may_warn() {
                        warn!(%error, "cannot delete old history; it may exceed its limits");
                    }
                    INTERVAL
                }
            },
        };
        myself.send_after(delay, || HistorySweeperMsg::Sweep);
        Ok(())
    }
}

/// Whether the first row of history belongs to a hook whose summary has been deleted.
fn is_orphan(first: HistoryKey) -> bool {
    first.part != Part::Summary
}

impl HistorySweeperState {
    /// Deletes one chunk. Returns false if there was nothing to delete.
    async fn sweep(&mut self) -> Result<bool, KvError> {
        self.start_over_if_due();
        let store = self.args.store.clone();
        let end = HistoryKey::all().end;

        let first = store.scan(scan(FAMILY, self.from.clone()..end.clone(), 1)).await?.pairs;
        let Some((first, _)) = first.into_iter().next() else {
            self.report(0, None);
            return Ok(false);
        };

        // The rows after an orphan are deleted, but would count in the size until they are compacted.
        if self.args.store.keeps_history && HistoryKey::decode(&first).is_some_and(is_orphan) {
            let mut batch = Batch::default();
            batch.delete(FAMILY, &first);
            store.apply(batch, Lane::Background).await?;
            self.from = after(&first);
            return Ok(true);
        }

        let bytes = store.lease()?.kv().size_of(FAMILY, first.clone()..end).await?;
        self.report(bytes, HistoryKey::decode(&first).map(|key| key.id.at_ms()));

        let Some(excess) = self.excess(&first, bytes).await? else { return Ok(false) };
        self.delete_chunk(first..excess.end, excess.reason).await?;
        Ok(true)
    }

    fn start_over_if_due(&mut self) {
        if self.started_over_at.elapsed() >= START_OVER {
            self.from = HistoryKey::all().start;
            self.started_over_at = Instant::now();
            self.has_warned = false;
        }
    }

    /// Deletes the first rows of `range`, and records their period as a gap in the same batch.
    async fn delete_chunk(
        &mut self,
        range: Range<Vec<u8>>,
        reason: &'static str,
    ) -> Result<(), KvError> {
        let store = &self.args.store;
        let mut batch = Batch::default();
        let mut hooks = 0;
        let mut to_ms = None;
        let mut next = range.start.clone();
        for (key, _) in store.scan(scan(FAMILY, range, CHUNK_ROWS)).await?.pairs {
            if let Some(decoded) = HistoryKey::decode(&key) {
                to_ms = to_ms.max(Some(decoded.id.at_ms()));
                if decoded.part == Part::Summary {
                    hooks += 1;
                }
            }
            batch.delete(FAMILY, &key);
            next = after(&key);
        }

        if to_ms.is_some() {
            let deleted = Period { to_ms, ..Period::default() };
            Cause::HistoryDeleted.widen(store, deleted, &mut batch)?;
        }
        store.apply(batch, Lane::Background).await?;

        self.from = next;
        self.args.events.emit(&Event::History(HistoryEvent::Deleted { hooks, reason }));
        Ok(())
    }

    /// Returns the rows to delete from the key `first` on, if history exceeds a limit at a size of `bytes`.
    async fn excess(&mut self, first: &[u8], bytes: u64) -> Result<Option<ExcessRows>, KvError> {
        let all = HistoryKey::all();
        if !self.args.store.keeps_history {
            return Ok(Some(ExcessRows { reason: "disabled", end: all.end }));
        }
        let Lifetimes { history_days: days, history_max_bytes: max_bytes, .. } =
            *self.args.lifetimes.borrow();

        let kept_ms = u64::from(days).saturating_mul(DAY_MS);
        let cutoff_ms = self.args.clock.retention_ms().saturating_sub(kept_ms);
        let kept = HistoryKey::between(cutoff_ms - cutoff_ms % HOUR_MS, u64::MAX).start;
        if *first < *kept {
            return Ok(Some(ExcessRows { reason: "retention", end: kept }));
        }

        if bytes > max_bytes {
            return Ok(Some(ExcessRows { reason: "max_bytes", end: all.end }));
        }

        let lacking = self.lacking_bytes();
        if lacking == 0 || bytes == 0 {
            return Ok(None);
        }
        // Deleted rows keep their space until a compaction, and must not be made up for twice.
        let deleted = all.start..first.to_vec();
        if self.args.store.lease()?.kv().size_of(FAMILY, deleted).await? >= lacking {
            return Ok(None);
        }
        if self.may_warn() {
            warn!(lacking_bytes = lacking, "disk space is short; deleting the oldest history");
        }
        Ok(Some(ExcessRows { reason: "disk_space", end: all.end }))
    }

    /// The space to free, so that the disk stays well above the floor at which hooks are rejected.
    fn lacking_bytes(&self) -> u64 {
        let state = self.args.store.state();
        let wanted = state.limits.resume_free_bytes.saturating_add(state.limits.min_free_bytes);
        state.room.map_or(0, |room| wanted.saturating_sub(state.limits.usable_bytes(&room)))
    }

    /// Allows one warning until the sweeper starts over.
    fn may_warn(&mut self) -> bool {
        !std::mem::replace(&mut self.has_warned, true)
    }

    fn report(&self, bytes: u64, oldest_ms: Option<u64>) {
        if self.args.store.keeps_history {
            self.args.oldest_ms.send_replace(oldest_ms);
            self.args.events.emit(&Event::History(HistoryEvent::Measured { bytes, oldest_ms }));
        }
    }
}
