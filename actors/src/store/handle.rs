//! Shared access to the database, and its withdrawal for a close.
//!
//! The open database is not in the Store's state: it must outlive a crash of that actor, and a reopen must wait for every
//! call in flight. It is kept here instead, in a slot created with the supervision tree. Each call borrows it as a
//! [`Lease`]. A close empties the slot, waits until the last lease is dropped, and only then lets the engine close the
//! database. RocksDB allows one open per path, so a reopen is possible only in that order.

use std::sync::{OnceLock, PoisonError};

use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::changes::WriteCounter;
use super::disk_space::RoomLimits;
use super::lost_writes::{ExpectedPosition, LostWrites};
use super::recount::{self, Recounted};
use super::{Recount, StoreMsg};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::invariants::Miscount;
use crate::ports::{
    DiskRoom, Kv, KvError, Lane, Page, Scan, SharedVolume, StoreCut, StoreStats, Verified,
};
use crate::supervision::Slot;
use crate::sync::{Arc, Mutex, MutexGuard, others_may_run};

/// The store's status, readable without a message to the Store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreState {
    /// The number of opens so far. The outcome of a write that failed in one generation is known in the next.
    pub generation: u64,
    pub open: bool,
    /// The cause of the failure that blocks writes, until the store has been reopened.
    pub failing: Option<FailureClass>,
    /// The time at which `open` last changed.
    pub since: Option<Instant>,
    /// Whether there is disk space for new hooks.
    pub accepting: bool,
    /// The most recent failure, even if it has been resolved.
    pub last_failure: Option<StoreFailure>,
    /// The scheduled time of the next reopen.
    pub next_attempt: Option<Instant>,
    /// The last measurement of disk space; `None` before the first.
    pub room: Option<DiskRoom>,
    /// The effective limits at that measurement.
    pub limits: RoomLimits,
}

/// One call of the store that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreFailure {
    pub class: FailureClass,
    /// The operation: `apply`, `sync`, `open`, `probe` ...
    pub op: &'static str,
    pub at: Instant,
}

impl StoreState {
    const CLOSED: Self = Self {
        generation: 0,
        open: false,
        failing: None,
        since: None,
        accepting: true,
        last_failure: None,
        next_attempt: None,
        room: None,
        limits: RoomLimits { reserve_bytes: 0, min_free_bytes: 0, resume_free_bytes: 0 },
    };

    /// Whether a new hook should be queued.
    pub fn takes_hooks(&self) -> bool {
        self.open && self.accepting
    }

    fn failed(&mut self, class: FailureClass, op: &'static str) {
        self.last_failure = Some(StoreFailure { class, op, at: Instant::now() });
        // Reject hooks until a disk poll finds `resume_free_bytes` free.
        if class == FailureClass::NoSpace {
            self.accepting = false;
        }
    }
}

/// The findings of the last open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenNotes {
    /// The store had been closed cleanly before.
    pub closed_cleanly: bool,
    /// The last truncation of the WAL's tail. It is kept across later opens that truncate nothing.
    pub cut: Option<StoreCut>,
    pub recount: Recount,
}

/// Notifies the closing task when the last lease is dropped.
struct LeaseToken(Option<oneshot::Sender<()>>);

impl Drop for LeaseToken {
    fn drop(&mut self) {
        if let Some(leases_dropped) = self.0.take() {
            let _ = leases_dropped.send(());
            others_may_run();
        }
    }
}

/// The database, borrowed for one call. Fields drop in order: the handle first, then the token.
pub struct Lease {
    kv: Arc<Box<dyn Kv>>,
    pub(super) sync_failure: Arc<OnceLock<KvError>>,
    _token: Arc<LeaseToken>,
    generation: u64,
}

impl Lease {
    pub fn kv(&self) -> &dyn Kv {
        self.kv.as_ref().as_ref()
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Fsyncs the WAL. Once any caller's fsync has failed, every later one in this generation fails too: the kernel may
    /// have marked the unwritten pages clean, and a later fsync would then succeed without writing them.
    async fn sync(&self) -> Result<(), KvError> {
        if self.sync_failure.get().is_none()
            && let Err(error) = self.kv().sync().await
        {
            let _ = self.sync_failure.set(error);
        }
        self.sync_failure.get().map_or(Ok(()), |error| Err(error.clone()))
    }
}

struct OpenDb {
    kv: Arc<Box<dyn Kv>>,
    /// The first failed fsync.
    sync_failure: Arc<OnceLock<KvError>>,
    token: Arc<LeaseToken>,
    leases_dropped: oneshot::Receiver<()>,
    /// Whether callers can lease it.
    is_published: bool,
}

/// The gate to the open database. Created with the supervision tree; survives restarts of the Store.
pub(super) struct SharedDb {
    opened: Mutex<Option<OpenDb>>,
    notes: watch::Sender<OpenNotes>,
    state: watch::Sender<StoreState>,
    pub(super) writes: WriteCounter,
    pub(super) lost_writes: watch::Sender<LostWrites>,
    /// The error of a read that met corruption, until a scrub finds none.
    pub(super) corruption: watch::Sender<Option<String>>,
}

impl SharedDb {
    fn opened(&self) -> MutexGuard<'_, Option<OpenDb>> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps a newly opened database. Callers get it after [`Self::publish`].
    pub(super) fn put(&self, kv: Box<dyn Kv>, notes: OpenNotes) {
        self.notes.send_modify(|last| {
            let cut = notes.cut.or_else(|| last.cut.take());
            *last = OpenNotes { cut, ..notes };
        });

        let (sender, leases_dropped) = oneshot::channel();
        let token = Arc::new(LeaseToken(Some(sender)));
        *self.opened() = Some(OpenDb {
            kv: Arc::new(kv),
            sync_failure: Arc::default(),
            token,
            leases_dropped,
            is_published: false,
        });
    }

    pub(super) fn is_unpublished(&self) -> bool {
        self.opened().as_ref().is_some_and(|opened| !opened.is_published)
    }

    /// Makes the database available to callers. No running actor may remember a write that it lacks.
    pub(super) fn publish(&self) {
        // Both under one lock: a lease never carries the generation of another database.
        let mut opened = self.opened();
        let Some(database) = opened.as_mut() else { return };
        database.is_published = true;
        self.state.send_modify(|state| {
            state.generation += 1;
            state.open = true;
            state.failing = None;
            state.since = Some(Instant::now());
        });

        self.lost_writes.send_modify(|lost| {
            lost.is_restart_pending = false;
            lost.expected = ExpectedPosition::Unknown;
        });
    }

    /// Stops issuing leases, and returns the database once the last lease is dropped; `None` if it was not open.
    pub(super) async fn take(&self) -> Option<Box<dyn Kv>> {
        let OpenDb { kv, token, leases_dropped, .. } = self.opened().take()?;
        self.state.send_modify(|state| {
            state.open = false;
            state.since = Some(Instant::now());
        });

        // Each lease has a clone of the token, so the wait ends with the last of them.
        drop(token);
        let _ = leases_dropped.await;

        // No caller can read any more, so this position covers every write that one has seen.
        if let Some(position) = kv.write_position() {
            self.lost_writes
                .send_modify(|lost| lost.expected = ExpectedPosition::AtLeast(position));
        }
        Arc::into_inner(kv)
    }

    /// Records that the store cannot accept writes, because `op` failed.
    pub(super) fn failing(&self, class: FailureClass, op: &'static str) {
        self.state.send_modify(|state| {
            state.failing = Some(class);
            state.failed(class, op);
        });
    }

    /// Records a failure of `op` that does not imply that writes fail.
    pub(super) fn failed(&self, class: FailureClass, op: &'static str) {
        self.state.send_modify(|state| state.failed(class, op));
    }

    /// Starts the unavailability clock of a store that has never been open.
    pub(super) fn stays_closed(&self) {
        self.state.send_modify(|state| {
            state.since.get_or_insert(Instant::now());
        });
    }

    pub(super) fn set_next_attempt(&self, at: Option<Instant>) {
        self.state.send_modify(|state| state.next_attempt = at);
    }

    pub(super) fn set_disk_space(&self, room: DiskRoom, limits: RoomLimits) {
        self.state.send_modify(|state| {
            state.room = Some(room);
            state.limits = limits;
        });
    }

    pub(super) fn set_accepting(&self, accepting: bool) {
        self.state.send_modify(|state| state.accepting = accepting);
    }

    /// Records a failed write before the Store is notified, so that a caller that retries immediately sees that it must
    /// wait for the reopen. The first failure remains the cause: RocksDB fails later writes to the same file with an
    /// error that omits it.
    pub(super) fn write_failed(&self, class: FailureClass, op: &'static str, generation: u64) {
        self.state.send_modify(|state| {
            if state.open && state.generation == generation {
                state.failing.get_or_insert(class);
                state.failed(class, op);
            }
        });
    }

    pub(super) fn state(&self) -> StoreState {
        *self.state.borrow()
    }
}

/// The handle through which every other actor uses the store. Cheap to clone; survives reopens and restarts.
#[derive(Clone)]
pub struct StoreHandle {
    pub(super) db: Arc<SharedDb>,
    slot: Slot<StoreMsg>,
    pub(crate) shared_volume: SharedVolume,
    /// Whether the actors add the rows of history to their batches.
    pub(crate) keeps_history: bool,
}

impl Default for StoreHandle {
    fn default() -> Self {
        Self::new(SharedVolume::default(), false)
    }
}

impl StoreHandle {
    pub(crate) fn new(shared_volume: SharedVolume, keeps_history: bool) -> Self {
        let db = SharedDb {
            opened: Mutex::new(None),
            notes: watch::Sender::default(),
            state: watch::channel(StoreState::CLOSED).0,
            writes: WriteCounter::default(),
            lost_writes: watch::Sender::default(),
            corruption: watch::Sender::default(),
        };
        Self { db: Arc::new(db), slot: Slot::default(), shared_volume, keeps_history }
    }

    pub fn slot(&self) -> &Slot<StoreMsg> {
        &self.slot
    }

    pub fn state(&self) -> StoreState {
        self.db.state()
    }

    pub fn notes(&self) -> OpenNotes {
        self.db.notes.borrow().clone()
    }

    /// Borrows the database for one call. Keep it short: a reopen waits for it.
    ///
    /// # Errors
    /// `not_running` while the store is closed.
    pub fn lease(&self) -> Result<Lease, KvError> {
        let opened = self.db.opened();
        let Some(opened) = opened.as_ref().filter(|opened| opened.is_published) else {
            return Err(KvError {
                class: FailureClass::NotRunning,
                op: "lease",
                detail: "the store is closed".to_owned(),
            });
        };
        Ok(Lease {
            kv: Arc::clone(&opened.kv),
            sync_failure: Arc::clone(&opened.sync_failure),
            _token: Arc::clone(&opened.token),
            generation: self.db.state().generation,
        })
    }

    /// Applies a batch. A failure is reported to the Store before it is returned.
    pub async fn apply(&self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        let lease = self.lease_for_write().await?;
        self.apply_with(&lease, batch, lane).await
    }

    pub(super) async fn apply_with(
        &self,
        lease: &Lease,
        batch: Batch,
        lane: Lane,
    ) -> Result<(), KvError> {
        let _counted = self.db.writes.begin(&batch);
        let applied = lease.kv().apply(batch, lane).await;
        self.report_result(lease.generation, applied)
    }

    /// Fsyncs the WAL. A failure is reported to the Store before it is returned.
    pub async fn sync(&self) -> Result<(), KvError> {
        let lease = self.lease_for_write().await?;
        self.report_result(lease.generation, lease.sync().await)
    }

    /// Like [`Self::sync`], for writes that were applied in `generation`.
    ///
    /// # Errors
    /// Also fails if the store has been reopened since, because an fsync of another database proves nothing about them.
    pub(crate) async fn sync_in(&self, generation: u64) -> Result<(), KvError> {
        let lease = self.lease_for_write().await?;
        if lease.generation != generation {
            let detail = "the store was reopened after the write".to_owned();
            return Err(KvError { class: FailureClass::NotRunning, op: "sync", detail });
        }
        self.report_result(generation, lease.sync().await)
    }

    /// Like [`Self::lease`]. A simulation can pause the caller here, as a busy machine can between any two statements.
    #[cfg_attr(not(feature = "sim"), expect(clippy::unused_async, reason = "only the pause waits"))]
    pub(super) async fn lease_for_write(&self) -> Result<Lease, KvError> {
        #[cfg(feature = "sim")]
        crate::supervision::pause_point().await;
        self.lease()
    }

    /// Applies a batch and fsyncs it within one generation: an fsync after a reopen proves nothing about a write before
    /// it.
    pub async fn apply_synced(&self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        let lease = self.lease_for_write().await?;
        self.apply_synced_with(&lease, batch, lane).await
    }

    pub(super) async fn apply_synced_with(
        &self,
        lease: &Lease,
        batch: Batch,
        lane: Lane,
    ) -> Result<(), KvError> {
        let _counted = self.db.writes.begin(&batch);
        let mut written = lease.kv().apply(batch, lane).await;
        if written.is_ok() {
            written = lease.sync().await;
        }
        self.report_result(lease.generation, written)
    }

    pub fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.note_corruption(self.lease()?.kv().get(cf, key))
    }

    pub async fn multi_get(
        &self,
        cf: Cf,
        keys: Vec<Vec<u8>>,
    ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        self.note_corruption(self.lease()?.kv().multi_get(cf, keys).await)
    }

    pub async fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        self.note_corruption(self.lease()?.kv().scan(scan).await)
    }

    pub async fn stats(&self) -> Result<StoreStats, KvError> {
        self.lease()?.kv().stats().await
    }

    /// Reads rows only to check that they are readable: [`crate::ports::Kv::verify`].
    pub(crate) async fn verify(
        &self,
        cf: Cf,
        from: Vec<u8>,
        max_bytes: u64,
    ) -> Result<Verified, KvError> {
        self.lease()?.kv().verify(cf, from, max_bytes).await
    }

    /// Compares the counters with the rows, in one snapshot. Reads the entire index and looks up each row that it
    /// references. Aborts with `not_running` when the store is being closed.
    pub(crate) async fn recount(&self) -> Result<Recounted, KvError> {
        let lease = self.lease()?;
        let db = Arc::clone(&self.db);
        let generation = lease.generation;
        let is_still_open = move || {
            let state = db.state();
            state.open && state.generation == generation
        };
        let counted = recount::at_one_moment(lease.kv(), |moment| {
            recount::count(moment, None, is_still_open)
        });
        Ok(counted.await?.unwrap_or_default())
    }

    /// Durably corrects wrong counters, even if they have changed since the recount. Do not retry: after an error the
    /// correction may have landed, and only another recount can show whether it did.
    pub(crate) async fn correct(&self, wrong: &[Miscount]) -> Result<(), KvError> {
        self.apply_synced(recount::corrections(wrong).finish(), Lane::Background).await
    }

    /// Records a readiness probe that timed out. It triggers no reopen, which would have to wait for the same disk.
    pub(super) fn probe_timed_out(&self) {
        self.db.failed(FailureClass::Timeout, "probe");
        self.slot.cast(StoreMsg::ProbeTimedOut);
    }

    /// Closes and reopens now, for an operator.
    ///
    /// # Errors
    /// The reason that the reopen failed.
    pub async fn reopen(&self) -> Result<(), String> {
        if !self.slot.is_running() {
            return Err("the Store actor is restarting".to_owned());
        }
        self.slot.call(StoreMsg::Reopen).await.ok_or("the Store actor has stopped")?
    }

    /// Passes on the result of a write in `generation`, and reports a failure to the Store.
    pub(crate) fn report_result(
        &self,
        generation: u64,
        result: Result<(), KvError>,
    ) -> Result<(), KvError> {
        if let Err(error) = &result {
            let class = error.class;
            self.db.write_failed(class, error.op, generation);
            self.slot.cast(StoreMsg::WriteFailed { class, op: error.op, generation });
        }
        result
    }
}

#[cfg(all(test, feature = "shuttle"))]
#[path = "handle_interleavings.rs"]
mod interleavings;
