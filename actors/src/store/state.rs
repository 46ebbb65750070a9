//! The Store's logic: opens, closes and reopens the database, and polls the disk.

use std::time::Duration;

use ractor::{ActorProcessingErr, ActorRef};
use tokio::time::{Instant, timeout};
use tracing::{debug, error, info, warn};

use super::not_open::NotOpen;
use super::reopen::{PROBE_RETRY, ReopenPlan};
use super::room::{Recovery, RoomLimits};
use super::{OpenNotes, StoreArgs, StoreMsg, boot};
use crate::model::failure::FailureClass;
use crate::ports::{DiskRoom, Event, Kv, KvError, ReopenResult};

/// The interval between disk polls. Hooks are rejected, or accepted again, within this time of a change in free space.
pub const LOOK_EVERY: Duration = Duration::from_millis(250);

/// The timeout of a disk poll, so that a hung disk does not block the Store.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before a failed creation of the reserve is retried.
const RESERVE_RETRY: Duration = Duration::from_secs(60);

/// An open that failed for lack of space is retried early once this many more bytes are free.
const WORTH_A_TRY_BYTES: u64 = 1 << 20;

pub struct StoreActorState {
    args: StoreArgs,
    plan: ReopenPlan,
    last_reopen: Option<Instant>,
    /// The number and the time of the current `Wake`.
    turn: u64,
    wakes_at: Option<Instant>,
    /// Whether the reopen is waiting for the disk, and since when it has lacked space.
    deferred: bool,
    lacks_room_since: Option<Instant>,
    /// The free bytes when the last open failed for lack of space.
    free_at_failure: Option<u64>,
    reserve_retry_at: Option<Instant>,
    told_accepting: bool,
}

impl StoreActorState {
    pub(super) fn new(args: StoreArgs) -> Self {
        Self {
            told_accepting: args.handle.state().accepting,
            args,
            plan: ReopenPlan::default(),
            last_reopen: None,
            turn: 0,
            wakes_at: None,
            deferred: false,
            lacks_room_since: None,
            free_at_failure: None,
            reserve_retry_at: None,
        }
    }

    /// # Errors
    /// The first open failed, for a reason other than a full disk.
    pub(super) async fn boot(
        &mut self,
        myself: &ActorRef<StoreMsg>,
    ) -> Result<(), ActorProcessingErr> {
        // If the previous Store actor crashed, its database is still open in the shared handle. Close it first.
        self.close().await;
        if self.args.handle.state().generation == 0 {
            self.first_open(myself).await?;
        } else {
            let _ = self.reopen(myself).await;
        }
        myself.cast(StoreMsg::Look)?;
        Ok(())
    }

    /// Opens without waiting for the disk. A failed attempt costs nothing, because there is no readable database to lose.
    async fn first_open(&mut self, myself: &ActorRef<StoreMsg>) -> Result<(), ActorProcessingErr> {
        if let Some(room) = self.see_room().await
            && Recovery::on(&room) == Recovery::FitsWithReserve
        {
            self.give_up_reserve().await;
        }
        match self.open().await {
            Ok(()) => Ok(()),
            Err(why) if why.class() == FailureClass::NoSpace => {
                self.args.handle.door.stays_closed();
                self.did_not_open(why, myself);
                Ok(())
            }
            Err(why) => Err(why.into()),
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
        let state = self.args.handle.state();
        // A canary, for a drill to detect. Never enabled in a release.
        let never = cfg!(feature = "canary-no-reopen-after-eio");
        if never || generation != state.generation || !state.open {
            return;
        }
        self.args.handle.door.write_failed(class, op, generation);
        self.tell_accepting();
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
        self.args.handle.door.next_attempt(Some(at));
        let turn = self.turn;
        myself.send_after(wait, move || StoreMsg::Wake { turn });
    }

    fn cancel_wake(&mut self) {
        self.turn += 1;
        self.wakes_at = None;
        self.args.handle.door.next_attempt(None);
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
        if let Err(error) = self.disk_lets_us().await {
            let took = started.elapsed();
            self.args.events.emit(&Event::StoreReopened { result: ReopenResult::Deferred, took });
            // This repeats several times per second, so warn only the first time.
            if self.deferred {
                debug!(%error, "store reopen deferred again");
            } else {
                warn!(%error, class = error.class.as_str(), "store reopen deferred: the disk is not ready");
            }
            self.deferred = true;
            if self.args.handle.state().open {
                self.args.handle.door.failed(error.class, error.op);
            } else {
                self.args.handle.door.failing(error.class, error.op);
            }
            self.tell_accepting();
            self.tell_unavailable();
            self.wake_after(PROBE_RETRY, myself);
            return Err(error.to_string());
        }
        self.deferred = false;
        self.lacks_room_since = None;
        self.close().await;
        self.last_reopen = Some(Instant::now());
        let opened = self.open().await;
        let took = started.elapsed();
        let result = if opened.is_ok() { ReopenResult::Ok } else { ReopenResult::Error };
        self.args.events.emit(&Event::StoreReopened { result, took });
        match opened {
            Ok(()) => {
                info!(took_ms = took.as_millis(), "store reopened");
                self.tell_unavailable();
                Ok(())
            }
            Err(why) => Err(self.did_not_open(why, myself)),
        }
    }

    /// Reports a failed open, and schedules a retry with backoff.
    fn did_not_open(&mut self, why: NotOpen, myself: &ActorRef<StoreMsg>) -> String {
        let class = why.class();
        let room = self.args.handle.state().room;
        self.free_at_failure =
            room.filter(|_| class == FailureClass::NoSpace).map(|room| room.free_bytes);
        let wait = self.plan.after_failed_open(&self.args.config, self.args.entropy.unit());
        let error = ActorProcessingErr::from(why).to_string();
        error!(error, class = class.as_str(), wait_ms = wait.as_millis(), "store open failed");
        self.tell_accepting();
        self.tell_unavailable();
        self.wake_after(wait, myself);
        error
    }

    /// # Errors
    /// The reason that a reopen would fail now.
    async fn disk_lets_us(&mut self) -> Result<(), KvError> {
        if let Some(room) = self.see_room().await {
            match Recovery::on(&room) {
                Recovery::Fits => {}
                Recovery::FitsWithReserve => {
                    self.wait_before_reserve(&room)?;
                    self.give_up_reserve().await;
                }
                Recovery::Needs(bytes) => self.wait_for_room(&room, bytes)?,
            }
        }
        self.args.engine.probe_disk().await
    }

    /// Whatever filled the disk may also consume the reserve's space. The reopened store would then fail again, and the
    /// next reopen would have to wait `reopen_min_interval_ms`. So first wait that long for space to appear without the
    /// reserve.
    fn wait_before_reserve(&mut self, room: &DiskRoom) -> Result<(), KvError> {
        let DiskRoom { free_bytes, reserve_bytes, .. } = room;
        self.lacks_room_for(self.args.config.reopen_min_interval_ms, || {
            format!("{free_bytes} bytes are free; the {reserve_bytes} reserved are kept for now")
        })
    }

    /// The space for a recovery is a conservative estimate, so the reopen is eventually tried anyway.
    fn wait_for_room(&mut self, room: &DiskRoom, needs_bytes: u64) -> Result<(), KvError> {
        let DiskRoom { free_bytes, reserve_bytes, .. } = room;
        self.lacks_room_for(self.args.config.reopen_max_backoff_ms, || {
            format!("a recovery may write {needs_bytes} bytes, {free_bytes} are free and {reserve_bytes} reserved")
        })
    }

    /// # Errors
    /// Fails until the disk has lacked space for `patience_ms`.
    fn lacks_room_for(
        &mut self,
        patience_ms: u64,
        detail: impl FnOnce() -> String,
    ) -> Result<(), KvError> {
        let since = *self.lacks_room_since.get_or_insert(Instant::now());
        if since.elapsed() >= Duration::from_millis(patience_ms) {
            return Ok(());
        }
        Err(KvError { class: FailureClass::NoSpace, op: "reopen", detail: detail() })
    }

    pub(super) async fn close(&self) {
        if let Some(kv) = self.args.handle.door.take().await {
            self.args.engine.close(kv).await;
        }
    }

    async fn open(&mut self) -> Result<(), NotOpen> {
        match self.opened().await {
            Ok((kv, notes)) => {
                self.plan.opened();
                self.free_at_failure = None;
                // Check the space before callers get access, so that a disk that is still full accepts no hook.
                self.see_room().await;
                self.judge_room();
                self.args.handle.door.put(kv, notes);
                Ok(())
            }
            Err(why) => {
                self.see_room().await;
                self.args.handle.door.failing(why.class(), "open");
                Err(why)
            }
        }
    }

    async fn opened(&self) -> Result<(Box<dyn Kv>, OpenNotes), NotOpen> {
        let StoreArgs { engine, events, .. } = &self.args;
        let kv = engine.open().await.map_err(NotOpen::Engine)?;
        match boot::look_around(kv.as_ref(), engine.last_open(), events.as_ref()).await {
            Ok(notes) => Ok((kv, notes)),
            Err(error) => {
                engine.close(kv).await;
                Err(NotOpen::Boot(error))
            }
        }
    }

    /// Polls the disk, acts on the result, and schedules the next poll.
    pub(super) async fn look(&mut self, myself: &ActorRef<StoreMsg>) {
        if let Some(room) = self.see_room().await {
            let state = self.args.handle.state();
            if state.open && state.failing.is_none() {
                self.judge_room();
                self.keep_reserve(&room).await;
            } else if self.is_worth_a_try(&room) {
                let _ = self.reopen(myself).await;
            }
        }
        myself.send_after(LOOK_EVERY, || StoreMsg::Look);
    }

    /// Whether to skip the backoff, because the open failed for lack of space and space has been freed since.
    fn is_worth_a_try(&self, room: &DiskRoom) -> bool {
        let more = |before: u64| room.free_bytes >= before.saturating_add(WORTH_A_TRY_BYTES);
        let fits = !matches!(Recovery::on(room), Recovery::Needs(_));
        !self.args.handle.state().open && fits && self.free_at_failure.is_some_and(more)
    }

    /// Measures the disk space. Returns `None` after an error or a timeout, and callers then take no action.
    async fn see_room(&self) -> Option<DiskRoom> {
        let room = match timeout(LOOK_TIMEOUT, self.args.engine.room()).await {
            Ok(Ok(room)) => room,
            Ok(Err(error)) => {
                debug!(%error, "cannot read the free disk space");
                return None;
            }
            Err(_elapsed) => return None,
        };
        let limits = RoomLimits::of(&self.args.config, room.total_bytes);
        self.args.handle.door.room(room, limits);
        Some(room)
    }

    /// Starts or stops accepting hooks, based on the last measurement.
    fn judge_room(&mut self) {
        let state = self.args.handle.state();
        let Some(room) = state.room else {
            // Without a measurement, only a failed write reveals a full disk.
            self.args.handle.door.accepting(true);
            return self.tell_accepting();
        };
        self.args.handle.door.accepting(state.limits.accepts(&room, state.accepting));
        self.tell_accepting();
    }

    fn tell_accepting(&mut self) {
        let state = self.args.handle.state();
        if self.told_accepting == state.accepting {
            return;
        }
        self.told_accepting = state.accepting;
        self.args.events.emit(&Event::StoreAccepting { accepting: state.accepting });
        if !state.accepting && state.failing.is_none() {
            // No write has failed yet, but an operator who monitors failed writes must still see the full disk.
            self.args.events.emit(&Event::StoreWriteFailed { class: FailureClass::NoSpace });
        }
        let free_bytes = state.room.map(|room| state.limits.usable_bytes(&room));
        let RoomLimits { min_free_bytes, resume_free_bytes, .. } = state.limits;
        if state.accepting {
            info!(free_bytes, resume_free_bytes, "disk space recovered; accepting new hooks");
        } else {
            warn!(free_bytes, min_free_bytes, "low disk space; rejecting new hooks");
        }
    }

    async fn give_up_reserve(&mut self) {
        match self.args.engine.set_reserve(0).await {
            Ok(()) => warn!("deleted the reserve file so that the store can recover"),
            Err(error) => warn!(%error, "cannot delete the reserve file"),
        }
        self.see_room().await;
    }

    /// Creates or resizes the reserve, once there is space for it.
    async fn keep_reserve(&mut self, room: &DiskRoom) {
        let limits = self.args.handle.state().limits;
        let waits = self.reserve_retry_at.is_some_and(|at| Instant::now() < at);
        if waits || !limits.lacks_reserve(room) {
            return;
        }
        let bytes = limits.reserve_bytes;
        match self.args.engine.set_reserve(bytes).await {
            Ok(()) => info!(bytes, "created the reserve file"),
            Err(error) => {
                warn!(%error, bytes, "cannot create the reserve file");
                self.reserve_retry_at = Some(Instant::now() + RESERVE_RETRY);
            }
        }
        self.see_room().await;
    }

    fn tell_unavailable(&self) {
        let state = self.args.handle.state();
        let closed = state.since.filter(|_| !state.open);
        let for_ = closed.map_or(Duration::ZERO, |since| since.elapsed());
        self.args.events.emit(&Event::StoreUnavailable { for_ });
    }
}
