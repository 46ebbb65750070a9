//! A simulated disk that outlives the databases opened on it and can lose power.
//!
//! Like RocksDB, its database is a WAL on top of a durable image. An apply appends to the WAL, a sync moves the batches
//! that it covers into the image, and an open recovers the image and the remaining WAL. A process crash preserves the
//! unsynced WAL, which is in the page cache; a power loss does not, and a failed sync may not.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::fault::{Effect, Fault, Faults, SimOp};
use super::room::Room;
use crate::model::batch::{Batch, Change};
use crate::model::cf::Cf;
use crate::model::counters;
use crate::model::failure::FailureClass;
use crate::ports::{DiskRoom, KvError, Lane, Pair};

mod copies;

pub(super) type Family = BTreeMap<Vec<u8>, Vec<u8>>;

/// The rows of every column family. A copy shares each family until one side changes it.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    families: [Arc<Family>; Cf::ALL.len()],
}

impl Image {
    pub(super) fn family(&self, cf: Cf) -> &Family {
        &self.families[cf.index()]
    }

    fn family_mut(&mut self, cf: Cf) -> &mut Family {
        Arc::make_mut(&mut self.families[cf.index()])
    }

    fn apply(&mut self, batch: &Batch) {
        for change in batch.changes() {
            match change {
                Change::Put { cf, key, value } => {
                    self.family_mut(cf).insert(key.to_vec(), value.to_vec());
                }
                Change::Delete { cf, key } => {
                    self.family_mut(cf).remove(key);
                }
                Change::Merge { cf, key, operand } => {
                    let family = self.family_mut(cf);
                    let existing = family.get(key).map(Vec::as_slice);
                    let folded = counters::fold(existing, [operand]);
                    family.insert(key.to_vec(), folded.bytes);
                }
            }
        }
    }
}

/// Counts the calls that reached the disk, including failed ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SimCounts {
    pub opens: u64,
    pub probes: u64,
    pub applies: u64,
    pub syncs: u64,
    pub reads: u64,
}

/// Returns the time for which the next batch of a lane waits.
struct WriteWaits(Box<dyn FnMut(Lane) -> Duration + Send>);

impl std::fmt::Debug for WriteWaits {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WriteWaits").finish_non_exhaustive()
    }
}

/// The state of the log's pages in the page cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum LogPages {
    #[default]
    Dirty,
    /// A failed sync marked the oldest pages clean, so nothing in the log can become durable before a reopen.
    Dropped,
    /// They are also evicted, so the next open cannot read the log.
    Evicted,
}

#[derive(Debug, Default)]
struct State {
    /// The rows that readers of the open database see.
    seen: Image,
    /// The rows that survive a power loss.
    durable: Image,
    /// The batches not yet in the durable image, oldest first.
    log: Vec<Batch>,
    /// The total number of batches moved from the log into the durable image.
    absorbed: u64,
    log_pages: LogPages,
    /// For each open, the position in the log after the last batch that its readers saw.
    write_positions: BTreeMap<u64, u64>,
    /// The opens that recovered less than readers had seen.
    lossy_opens: u64,
    /// The class of the first apply or sync that failed in the last open.
    failed_write: Option<FailureClass>,
    /// The last open ended with a clean close, and nothing was lost since.
    is_sealed: bool,
    /// The value of `is_sealed` that the last open found.
    was_sealed: bool,
    write_waits: Option<WriteWaits>,
    /// The number of the open that holds `LOCK`.
    open: Option<u64>,
    opened: u64,
    faults: Faults,
    slow: BTreeMap<SimOp, Duration>,
    counts: SimCounts,
    room: Room,
    /// The number of the open in which a compaction failed.
    compaction_failed_in: Option<u64>,
    /// The row whose reads fail.
    corrupt: Option<(Cf, Vec<u8>)>,
}

impl State {
    fn log_end(&self) -> u64 {
        self.absorbed + u64::try_from(self.log.len()).unwrap_or(u64::MAX)
    }

    /// Makes the log durable up to the absolute position `end`.
    fn absorb(&mut self, end: u64) {
        let count = usize::try_from(end.saturating_sub(self.absorbed)).unwrap_or(usize::MAX);
        for batch in self.log.drain(..count.min(self.log.len())) {
            self.durable.apply(&batch);
            self.absorbed += 1;
        }
    }

    fn absorb_unless_holed(&mut self, end: u64) {
        if self.log_pages == LogPages::Dirty {
            self.absorb(end);
        }
    }

    fn drop_pages(&mut self, pages: LogPages) {
        self.log_pages = self.log_pages.max(pages);
    }

    /// Writes the readable part of the log to new files, and syncs them.
    fn recover(&mut self) {
        if self.log_pages == LogPages::Evicted {
            self.log.clear();
        }
        self.absorb(self.log_end());
        self.log_pages = LogPages::Dirty;
        self.seen = self.durable.clone();

        let has_lost_writes = self.absorbed < self.write_position(self.opened);
        self.lossy_opens += u64::from(has_lost_writes);
        self.was_sealed = std::mem::take(&mut self.is_sealed) && !has_lost_writes;
        self.failed_write = None;
    }

    fn write_position(&self, open: u64) -> u64 {
        self.write_positions.get(&open).copied().unwrap_or_default()
    }

    fn write(&mut self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        let hit = self.faults.hit(SimOp::Apply, Some(lane));
        match hit.map(|(_class, effect)| effect) {
            None | Some(Effect::Landed) => {
                self.room.log(&batch).map_err(|class| full(class, "apply"))?;
                self.make_visible(&batch);
                if !batch.is_empty() {
                    self.write_positions.insert(self.opened, self.log_end() + 1);
                }
                self.log.push(batch);
            }
            Some(Effect::Logged) => {
                self.room.log(&batch).map_err(|class| full(class, "apply"))?;
                self.log.push(batch);
            }
            Some(
                Effect::Nothing
                | Effect::PagesDropped
                | Effect::LandedThenDropped
                | Effect::PagesLost { .. },
            ) => {}
        }
        hit.map_or(Ok(()), |(class, _effect)| Err(injected(class, "apply")))
    }

    fn note_failure(&mut self, error: &KvError) {
        self.failed_write.get_or_insert(error.class);
    }

    fn make_visible(&mut self, batch: &Batch) {
        self.seen.apply(batch);

        // A put repairs the corrupt row, because the new value is in another file.
        let Some((corrupt_cf, corrupt_key)) = &self.corrupt else { return };
        let is_replaced = batch.changes().any(|change| {
            matches!(change, Change::Put { cf, key, .. } if cf == *corrupt_cf && key == corrupt_key)
        });
        if is_replaced {
            self.corrupt = None;
        }
    }

    fn lose_power(&mut self, kept_batches: u64) {
        self.absorb_unless_holed(self.absorbed.saturating_add(kept_batches));
        self.log.clear();
        self.log_pages = LogPages::Dirty;
        self.open = None;
        self.seen = self.durable.clone();
    }
}

/// The simulated disk. Share it, and pass it to the next node or database to simulate a restart.
#[derive(Debug, Default)]
pub struct SimDisk {
    state: Mutex<State>,
}

impl SimDisk {
    pub fn empty() -> Arc<Self> {
        Arc::default()
    }

    /// Injects a fault. Faults trigger in the order they were injected.
    pub fn fail(&self, fault: Fault) {
        self.state().faults.add(fault);
    }

    /// Fails all writes until [`SimDisk::heal`]: applies, syncs, opens and probes fail, but reads work.
    pub fn fail_writes(&self, class: FailureClass) {
        for op in [SimOp::Open, SimOp::Probe, SimOp::Apply, SimOp::Sync] {
            self.fail(Fault::refuse(op, class).until_healed());
        }
    }

    /// Fills a thin volume until [`SimDisk::heal`]. Its file system reports free space and accepts writes, but every fsync
    /// fails. With `kept_batches`, the next open recovers only that many of the unsynced batches.
    pub fn fill_thin_volume(&self, kept_batches: Option<u64>) {
        let class = FailureClass::NoSpace;
        let sync = match kept_batches {
            Some(batches) => Fault::sync_loses_pages_keeping(class, batches),
            None => Fault::sync_drops_pages(class),
        };
        for fault in [sync, Fault::refuse(SimOp::Open, class), Fault::refuse(SimOp::Probe, class)] {
            self.fail(fault.until_healed());
        }
    }

    /// From now on, every batch waits behind the earlier ones of its lane, and then for as long as `wait` returns, before it
    /// takes effect. [`SimDisk::heal`] does not end that. `wait` must not use the disk.
    pub fn queue_writes(&self, wait: impl FnMut(Lane) -> Duration + Send + 'static) {
        self.state().write_waits = Some(WriteWaits(Box::new(wait)));
    }

    pub(super) fn queues_writes(&self) -> bool {
        self.state().write_waits.is_some()
    }

    pub(super) fn draw_write_wait(&self, lane: Lane) -> Duration {
        self.state().write_waits.as_mut().map_or(Duration::ZERO, |waits| waits.0(lane))
    }

    /// Returns the number of opens that lacked a batch that readers had seen, after a power cut or a failed sync.
    pub fn lossy_opens(&self) -> u64 {
        self.state().lossy_opens
    }

    /// Clears every fault and delay.
    pub fn heal(&self) {
        let mut state = self.state();
        state.faults.heal();
        state.slow.clear();
    }

    /// Sets the disk's free space, excluding the reserve, and its total size. A write that does not fit fails as on a full
    /// disk, and has no effect.
    pub fn resize(&self, free_bytes: u64, total_bytes: u64) {
        self.state().room.resize(free_bytes, total_bytes);
    }

    /// Reports a failed compaction in the statistics, until the next open.
    pub fn fail_compaction(&self) {
        let mut state = self.state();
        state.compaction_failed_in = Some(state.opened);
    }

    pub(super) fn background_errors(&self) -> u64 {
        let state = self.state();
        u64::from(state.compaction_failed_in == Some(state.opened))
    }

    pub fn room(&self) -> DiskRoom {
        self.state().room.look()
    }

    /// Delays every later `op` by `delay`; zero removes the delay. Point reads are never delayed.
    pub fn slow(&self, op: SimOp, delay: Duration) {
        self.state().slow.insert(op, delay);
    }

    /// Simulates a power loss: unsynced batches are lost and the database is closed, so its handles return `not_running`.
    pub fn cut_power(&self) {
        self.cut_power_keeping(0);
    }

    /// Like `cut_power`, but the kernel had already written back the oldest `batches` unsynced batches.
    pub fn cut_power_keeping(&self, batches: u64) {
        self.state().lose_power(batches);
    }

    /// Simulates a process crash: the database is closed, and no applied batch is lost.
    pub fn kill(&self) {
        self.state().open = None;
    }

    pub fn is_open(&self) -> bool {
        self.state().open.is_some()
    }

    pub fn counts(&self) -> SimCounts {
        self.state().counts
    }

    /// Returns the number of batches that a power loss would lose now.
    pub fn unsynced_batches(&self) -> usize {
        self.state().log.len()
    }

    /// Returns the visible rows of one column family, in key order.
    pub fn rows(&self, cf: Cf) -> Vec<Pair> {
        pairs(self.state().seen.family(cf))
    }

    /// Returns the rows of one column family that would survive a power loss, in key order.
    pub fn durable_rows(&self, cf: Cf) -> Vec<Pair> {
        pairs(self.state().durable.family(cf))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Yields to other tasks, as every call that leaves the runtime does, or sleeps if `op` has a delay.
    async fn pass(&self, op: SimOp) {
        let delay = self.state().slow.get(&op).copied().unwrap_or_default();
        if delay.is_zero() {
            tokio::task::yield_now().await;
        } else {
            tokio::time::sleep(delay).await;
        }
    }

    /// Recovers the database and acquires `LOCK`. Returns the number of this open.
    pub(super) async fn open(&self) -> Result<u64, KvError> {
        self.pass(SimOp::Open).await;
        let mut state = self.state();
        state.counts.opens += 1;
        if state.open.is_some() {
            return Err(error(FailureClass::Busy, "open", "LOCK is held by another open"));
        }
        if let Some((class, _effect)) = state.faults.hit(SimOp::Open, None) {
            return Err(injected(class, "open"));
        }
        state.room.recover().map_err(|class| full(class, "open"))?;

        state.recover();
        state.faults.reopened();

        let (open, position) = (state.opened + 1, state.absorbed);
        state.opened = open;
        state.open = Some(open);
        state.write_positions.insert(open, position);
        Ok(open)
    }

    /// Records a clean close, unless the database is still open.
    pub(super) fn seal(&self) {
        let mut state = self.state();
        state.is_sealed = state.open.is_none();
    }

    pub(super) fn was_closed_cleanly(&self) -> bool {
        self.state().was_sealed
    }

    pub(super) fn write_position(&self, open: u64) -> u64 {
        self.state().write_position(open)
    }

    /// Fails if the database is not open, or if one of its writes has failed.
    pub(super) fn check_writes(&self, open: u64) -> Result<(), KvError> {
        let state = self.state();
        must_be_open(&state, open, "apply")?;
        state.failed_write.map_or(Ok(()), |class| Err(error(class, "apply", "a write has failed")))
    }

    pub(super) fn release(&self, open: u64) {
        let mut state = self.state();
        if state.open == Some(open) {
            state.open = None;
        }
    }

    pub(super) async fn probe(&self) -> Result<(), KvError> {
        let hit = {
            let mut state = self.state();
            state.counts.probes += 1;
            let hit = state.faults.hit(SimOp::Probe, None);
            let injected = hit.map(|(class, _effect)| injected(class, "probe"));
            injected.or(state.room.probe().err().map(|class| full(class, "probe")))
        };
        self.pass(SimOp::Probe).await;
        hit.map_or(Ok(()), Err)
    }

    pub(super) fn set_reserve(&self, bytes: u64) -> Result<(), KvError> {
        self.state().room.set_reserve(bytes).map_err(|class| full(class, "reserve"))
    }

    /// Takes effect immediately and returns later, so the write happens even if the caller is cancelled in between.
    pub(super) async fn apply(&self, open: u64, batch: Batch, lane: Lane) -> Result<(), KvError> {
        let written = {
            let mut state = self.state();
            state.counts.applies += 1;
            must_be_open(&state, open, "apply")?;
            state.write(batch, lane).inspect_err(|error| state.note_failure(error))
        };
        self.pass(SimOp::Apply).await;
        written
    }

    /// Covers the batches applied before the sync began, not those applied while it ran.
    pub(super) async fn sync(&self, open: u64) -> Result<(), KvError> {
        let (end, hit) = {
            let mut state = self.state();
            state.counts.syncs += 1;
            must_be_open(&state, open, "sync")?;
            (state.log_end(), state.faults.hit(SimOp::Sync, None))
        };
        self.pass(SimOp::Sync).await;

        let mut state = self.state();
        must_be_open(&state, open, "sync")?;
        match hit.map(|(_class, effect)| effect) {
            None | Some(Effect::Landed) => state.absorb_unless_holed(end),
            Some(Effect::LandedThenDropped) => {
                state.absorb_unless_holed(end);
                state.drop_pages(LogPages::Dropped);
            }
            Some(Effect::PagesLost { kept }) => {
                let written_end = end.min(state.absorbed.saturating_add(kept));
                state.absorb_unless_holed(written_end);
                state.drop_pages(LogPages::Evicted);
            }
            // Without unsynced batches there are no pages to drop.
            Some(Effect::PagesDropped) if state.absorbed < end => {
                state.drop_pages(LogPages::Dropped)
            }
            Some(Effect::PagesDropped | Effect::Nothing | Effect::Logged) => {}
        }
        let synced = hit.map_or(Ok(()), |(class, _effect)| Err(injected(class, "sync")));
        synced.inspect_err(|error| state.note_failure(error))
    }

    /// Waits for the read delay. Point reads skip it.
    pub(super) async fn pass_read(&self) {
        self.pass(SimOp::Read).await;
    }

    /// Makes every read that includes this row fail, as a flipped bit would. `None` repairs it.
    pub fn corrupt_row(&self, row: Option<(Cf, Vec<u8>)>) {
        self.state().corrupt = row;
    }

    pub(super) fn check_rows<'a>(
        &self,
        cf: Cf,
        mut keys: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), KvError> {
        let state = self.state();
        let is_corrupt = |(of, row): &(Cf, Vec<u8>)| *of == cf && keys.any(|key| key == row);
        if state.corrupt.as_ref().is_some_and(is_corrupt) {
            return Err(injected(FailureClass::Corruption, "read"));
        }
        Ok(())
    }

    pub(super) fn read<T>(
        &self,
        open: u64,
        op: &'static str,
        look: impl FnOnce(&Image) -> T,
    ) -> Result<T, KvError> {
        let mut state = self.state();
        state.counts.reads += 1;
        must_be_open(&state, open, op)?;
        match state.faults.hit(SimOp::Read, None) {
            Some((class, _effect)) => Err(injected(class, op)),
            None => Ok(look(&state.seen)),
        }
    }
}

fn pairs(family: &Family) -> Vec<Pair> {
    family.iter().map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn must_be_open(state: &State, open: u64, op: &'static str) -> Result<(), KvError> {
    if state.open == Some(open) { Ok(()) } else { Err(not_open(op)) }
}

pub(super) fn not_open(op: &'static str) -> KvError {
    error(FailureClass::NotRunning, op, "the database is not open any more")
}

fn injected(class: FailureClass, op: &'static str) -> KvError {
    error(class, op, "injected")
}

fn full(class: FailureClass, op: &'static str) -> KvError {
    error(class, op, "the disk is full")
}

fn error(class: FailureClass, op: &'static str, detail: &str) -> KvError {
    KvError { class, op, detail: detail.to_owned() }
}
