//! The Store's logic: opens, closes and reopens the database, and schedules the disk polls.

use std::time::Duration;

use ractor::{ActorProcessingErr, ActorRef};
use tokio::time::Instant;
use tracing::{debug, error, info, warn};

use super::disk_monitor::DiskMonitor;
use super::disk_space::Recovery;
use super::not_open::NotOpen;
use super::reopen::{PROBE_RETRY, ReopenPlan};
use super::{OpenNotes, StoreArgs, StoreMsg, boot};
use crate::model::failure::FailureClass;
use crate::ports::{DiskRoom, Event, Kv, KvError, ReopenResult};

/// The interval between disk polls. Hooks are rejected, or accepted again, within this time of a change in free space.
pub(crate) const LOOK_EVERY: Duration = Duration::from_millis(250);

/// An open that failed for lack of space is retried early once this many more bytes are free.
const RETRY_OPEN_FREED_BYTES: u64 = 1 << 20;

pub struct StoreActorState {
    args: StoreArgs,
    plan: ReopenPlan,
    last_reopen: Option<Instant>,
    /// The number and the time of the current `Wake`.
    turn: u64,
    wakes_at: Option<Instant>,
    /// The failure for which the reopen is waiting, and since when the disk has lacked space.
    deferred: Option<FailureClass>,
    low_space_since: Option<Instant>,
    /// The free bytes when the last open failed for lack of space.
    free_at_failure: Option<u64>,
    pub(super) disk: DiskMonitor,
}

impl StoreActorState {
    pub(super) fn new(args: StoreArgs) -> Self {
        Self {
            disk: DiskMonitor::new(args.clone()),
            args,
            plan: ReopenPlan::default(),
            last_reopen: None,
            turn: 0,
            wakes_at: None,
            deferred: None,
            low_space_since: None,
            free_at_failure: None,
        }
    }

    /// # Errors
    /// The first open failed, for a reason other than a full disk.
    pub(super) async fn boot(
        &mut self,
        myself: &ActorRef<StoreMsg>,
    ) -> Result<(), ActorProcessingErr> {
        if self.has_unpublished_database() {
            // The previous Store actor has just reopened it.
            self.last_reopen = Some(Instant::now());
        } else {
            // If the previous Store actor crashed, its database is still open in the shared handle. Close it first.
            self.close().await;
            if self.args.handle.state().generation == 0 {
                self.first_open(myself).await?;
            } else {
                let _ = self.reopen(myself).await;
            }
        }

        // Every actor that uses the store starts after this one, so none remembers a lost write.
        if self.has_unpublished_database() {
            self.args.handle.db.publish();
            self.report_unavailable();
        }
        myself.cast(StoreMsg::Look)?;
        Ok(())
    }

    /// Whether the database is open, but lacks writes that the running actors remember.
    pub(super) fn has_unpublished_database(&self) -> bool {
        self.args.handle.db.is_unpublished()
    }

    /// Opens without waiting for the disk. A failed attempt costs nothing, because there is no readable database to lose.
    async fn first_open(&mut self, myself: &ActorRef<StoreMsg>) -> Result<(), ActorProcessingErr> {
        if let Some(room) = self.disk.measure().await
            && Recovery::on(&room) == Recovery::FitsWithReserve
        {
            self.disk.delete_reserve().await;
        }

        let mut opened = self.open().await;
        // The estimate counts WAL data that is already in tables, so the reserve may suffice although it seemed too small.
        if opened.as_ref().is_err_and(|cause| cause.class() == FailureClass::NoSpace)
            && self.args.handle.state().room.is_some_and(|room| room.reserve_bytes > 0)
        {
            self.disk.delete_reserve().await;
            opened = self.open().await;
        }

        match opened {
            Ok(()) => Ok(()),
            Err(cause) if cause.class() == FailureClass::NoSpace => {
                self.args.handle.db.stays_closed();
                self.schedule_open_retry(cause, myself);
                Ok(())
            }
            Err(cause) => Err(cause.into()),
        }
    }

    pub(super) fn write_failed(
        &mut self,
        class: FailureClass,
        op: &'static str,
        generation: u64,
        myself: &ActorRef<StoreMsg>,
    ) {
        self.args.events.emit(&Event::StoreWriteFailed { class });

        // The report may concern a database that has been closed since.
        let state = self.args.handle.state();
        let never_reopens = crate::canary::NO_REOPEN_AFTER_EIO.is_on();
        if never_reopens || generation != state.generation || !state.open {
            return;
        }

        self.args.handle.db.write_failed(class, op, generation);
        self.disk.report_accepting();

        let since_last = self.last_reopen.map(|at| at.elapsed());
        let wait = ReopenPlan::after_report(&self.args.config, since_last);
        if self.wakes_at.is_none() {
            warn!(class = class.as_str(), op, "a store write failed; reopening");
        }
        self.wake_after(wait, myself);
    }

    pub(super) fn probe_timed_out(&self) {
        self.args.events.emit(&Event::StoreWriteFailed { class: FailureClass::Timeout });
    }

    /// Schedules a `Wake`, unless an earlier one is scheduled.
    fn wake_after(&mut self, wait: Duration, myself: &ActorRef<StoreMsg>) {
        let at = Instant::now() + wait;
        if self.wakes_at.is_some_and(|planned| planned <= at) {
            return;
        }
        self.turn += 1;
        self.wakes_at = Some(at);
        self.args.handle.db.set_next_attempt(Some(at));
        let turn = self.turn;
        myself.send_after(wait, move || StoreMsg::Wake { turn });
    }

    fn cancel_wake(&mut self) {
        self.turn += 1;
        self.wakes_at = None;
        self.args.handle.db.set_next_attempt(None);
    }

    pub(super) async fn wake(&mut self, turn: u64, myself: &ActorRef<StoreMsg>) {
        if turn != self.turn {
            return;
        }
        self.cancel_wake();
        let state = self.args.handle.state();
        if state.open && state.failing.is_none() {
            return;
        }
        let _ = self.reopen(myself).await;
    }

    /// Closes and reopens the database, if the disk accepts a synced write and has space for a recovery. While the disk
    /// still fails, the database stays open and readable.
    pub(super) async fn reopen(&mut self, myself: &ActorRef<StoreMsg>) -> Result<(), String> {
        let started = Instant::now();
        self.cancel_wake();

        if let Err(error) = self.check_disk_for_reopen().await {
            self.defer_reopen(&error, started.elapsed(), myself);
            return Err(error.to_string());
        }
        self.deferred = None;
        self.low_space_since = None;

        self.close().await;
        self.last_reopen = Some(Instant::now());
        let opened = self.open().await;

        let took = started.elapsed();
        let result = if opened.is_ok() { ReopenResult::Ok } else { ReopenResult::Error };
        self.args.events.emit(&Event::StoreReopened { result, took });
        match opened {
            Ok(()) => {
                info!(took_ms = took.as_millis(), "store reopened");
                self.report_unavailable();
                Ok(())
            }
            Err(cause) => Err(self.schedule_open_retry(cause, myself)),
        }
    }

    /// Reports that the disk is not ready for a reopen, and schedules the next check.
    fn defer_reopen(&mut self, error: &KvError, took: Duration, myself: &ActorRef<StoreMsg>) {
        self.args.events.emit(&Event::StoreReopened { result: ReopenResult::Deferred, took });

        // This repeats several times per second, so warn only about a new kind of failure.
        if self.deferred == Some(error.class) {
            debug!(%error, "store reopen deferred again");
        } else {
            warn!(%error, class = error.class.as_str(), "store reopen deferred: the disk is not ready");
        }
        self.deferred = Some(error.class);

        if self.args.handle.state().open {
            self.args.handle.db.failed(error.class, error.op);
        } else {
            self.args.handle.db.failing(error.class, error.op);
        }
        self.disk.report_accepting();
        self.report_unavailable();
        self.wake_after(PROBE_RETRY, myself);
    }

    /// Reports a failed open, and schedules a retry with backoff.
    fn schedule_open_retry(&mut self, cause: NotOpen, myself: &ActorRef<StoreMsg>) -> String {
        let class = cause.class();
        let full_room = self.args.handle.state().room.filter(|_| class == FailureClass::NoSpace);
        self.free_at_failure = full_room.map(|room| room.free_bytes);

        // A thin volume reports free space while its pool is full, so only another open can show that the pool has space again.
        if full_room.is_some_and(|room| Recovery::on(&room) == Recovery::Fits) {
            self.plan = ReopenPlan::default();
        }

        let wait = self.plan.after_failed_open(&self.args.config, self.args.entropy.unit());
        let error = ActorProcessingErr::from(cause).to_string();
        error!(error, class = class.as_str(), wait_ms = wait.as_millis(), "store open failed");
        self.disk.report_accepting();
        self.report_unavailable();
        self.wake_after(wait, myself);
        error
    }

    /// # Errors
    /// The reason that a reopen would fail now.
    async fn check_disk_for_reopen(&mut self) -> Result<(), KvError> {
        if let Some(room) = self.disk.measure().await {
            let recovery = Recovery::on(&room);
            match recovery {
                Recovery::Fits => {}
                Recovery::FitsWithReserve => self.wait_before_reserve(&room)?,
                Recovery::Needs(bytes) => self.wait_for_space(&room, bytes)?,
            }
            if recovery != Recovery::Fits && room.reserve_bytes > 0 {
                self.disk.delete_reserve().await;
            }
        }
        self.args.engine.probe_disk().await
    }

    /// Whatever filled the disk may also consume the reserve's space. The reopened store would then fail again, and the
    /// next reopen would have to wait `reopen_min_interval_ms`. So first wait that long for space to appear without the
    /// reserve.
    fn wait_before_reserve(&mut self, room: &DiskRoom) -> Result<(), KvError> {
        let DiskRoom { free_bytes, reserve_bytes, .. } = room;
        self.defer_for_space(self.args.config.reopen_min_interval_ms, || {
            format!("{free_bytes} bytes are free; the {reserve_bytes} reserved are kept for now")
        })
    }

    /// The space for a recovery is a conservative estimate, so the reopen is eventually tried anyway.
    fn wait_for_space(&mut self, room: &DiskRoom, needs_bytes: u64) -> Result<(), KvError> {
        let DiskRoom { free_bytes, reserve_bytes, .. } = room;
        self.defer_for_space(self.args.config.reopen_max_backoff_ms, || {
            format!("a recovery may write {needs_bytes} bytes, {free_bytes} are free and {reserve_bytes} reserved")
        })
    }

    /// # Errors
    /// Fails until the disk has lacked space for `max_wait_ms`.
    fn defer_for_space(
        &mut self,
        max_wait_ms: u64,
        detail: impl FnOnce() -> String,
    ) -> Result<(), KvError> {
        let since = *self.low_space_since.get_or_insert(Instant::now());
        if since.elapsed() >= Duration::from_millis(max_wait_ms) {
            return Ok(());
        }
        Err(KvError { class: FailureClass::NoSpace, op: "reopen", detail: detail() })
    }

    pub(super) async fn close(&self) {
        if let Some(kv) = self.args.handle.db.take().await {
            self.args.engine.close(kv).await;
        }
    }

    async fn open(&mut self) -> Result<(), NotOpen> {
        match self.open_and_check().await {
            Ok((kv, notes)) => {
                self.plan.opened();
                self.free_at_failure = None;
                // Check the space before callers get access, so that a disk that is still full accepts no hook.
                self.disk.measure().await;
                self.disk.update_accepting();
                self.args.handle.db.put(kv, notes);
                if !self.args.handle.awaits_restart() {
                    self.args.handle.db.publish();
                }
                Ok(())
            }
            Err(cause) => {
                self.disk.measure().await;
                self.args.handle.db.failing(cause.class(), "open");
                Err(cause)
            }
        }
    }

    async fn open_and_check(&self) -> Result<(Box<dyn Kv>, OpenNotes), NotOpen> {
        let StoreArgs { engine, events, .. } = &self.args;
        let kv = engine.open().await.map_err(NotOpen::Engine)?;

        // The checks can write, which would raise the position.
        self.check_for_loss(kv.write_position());
        match boot::check_opened(kv.as_ref(), engine.last_open(), events.as_ref()).await {
            Ok(notes) => Ok((kv, notes)),
            Err(error) => {
                engine.close(kv).await;
                Err(NotOpen::Boot(error))
            }
        }
    }

    fn check_for_loss(&self, recovered: Option<u64>) {
        if crate::canary::KEEPS_ACTORS.is_on() {
            return;
        }
        if self.args.handle.db.lost_writes.send_if_modified(|lost| lost.compare(recovered)) {
            error!(
                "the disk has lost writes that were not yet synced; continuing from what is on the disk. \
                 No acknowledged hook is lost, but recent deliveries may be repeated"
            );
        }
    }

    /// Polls the disk, acts on the result, and schedules the next poll.
    pub(super) async fn poll_disk(&mut self, myself: &ActorRef<StoreMsg>) {
        if let Some(room) = self.disk.measure().await {
            let state = self.args.handle.state();
            if state.open && state.failing.is_none() {
                self.disk.update_accepting();
                self.disk.ensure_reserve(&room).await;
                if self.is_reclamation_blocked(&room).await {
                    warn!(
                        "a flush or a compaction failed while disk space is low; reopening the store"
                    );
                    let _ = self.reopen(myself).await;
                }
            } else if self.should_retry_open(&room) {
                let _ = self.reopen(myself).await;
            }
        }
        myself.send_after(LOOK_EVERY, || StoreMsg::Look);
    }

    /// Whether to skip the backoff, because the open failed for lack of space and space has been freed since.
    fn should_retry_open(&self, room: &DiskRoom) -> bool {
        let more = |before: u64| room.free_bytes >= before.saturating_add(RETRY_OPEN_FREED_BYTES);
        let fits = !matches!(Recovery::on(room), Recovery::Needs(_));
        !self.args.handle.state().open && fits && self.free_at_failure.is_some_and(more)
    }

    /// Whether a failed flush or compaction may keep the disk full. RocksDB suspends compactions after such an error, and
    /// while hooks are rejected there may be no write that would fail and trigger the reopen.
    async fn is_reclamation_blocked(&self, room: &DiskRoom) -> bool {
        let since_last = self.last_reopen.map(|at| at.elapsed());
        !self.args.handle.state().accepting
            && room.free_bytes >= room.recovery_bytes()
            && ReopenPlan::after_report(&self.args.config, since_last).is_zero()
            && self.disk.has_background_errors().await
    }

    fn report_unavailable(&self) {
        let state = self.args.handle.state();
        let for_ = match state.since {
            Some(since) if !state.open => since.elapsed(),
            Some(_) | None => Duration::ZERO,
        };
        self.args.events.emit(&Event::StoreUnavailable { for_ });
    }
}
