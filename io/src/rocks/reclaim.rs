//! Returns the disk space of deleted hooks, and merges small files.
//!
//! RocksDB frees space only when new writes trigger a flush or a compaction, and after a drain or on a full disk there are
//! none. A periodic check therefore starts them:
//!
//! 1. A flush of all column families, so that RocksDB deletes the WAL.
//! 2. A compaction of the files with tombstones. It also deletes every blob file whose hooks are all gone.
//! 3. A relocation of the bodies that remain in partly deleted blob files, such as dead letters.
//! 4. A merge of small blob files, or of [small table files](super::small_files).
//!
//! Each step runs only if it fits in the free space. Its failure has the same effect as that of a flush or a compaction
//! that RocksDB started itself, and closing the database cancels it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Event, Events, StoreEvent};
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB, LiveFile};
use tracing::{debug, error, warn};

use super::disk_space::{self, Volume};
use super::error::{class_of, kv_error};
use super::garbage::{CompactionPayoff, FamilyGarbage, StoreLoad};
use super::options::{Compaction, RocksOptions, table_file_bytes};
use super::sizing::Sizing;
use super::{scrub, small_files, stats};

/// The column families that shrink when hooks or history are deleted.
const SHRINKING_FAMILIES: [Cf; 5] =
    [Cf::Hooks, Cf::Quarantine, Cf::Deliveries, Cf::Index, Cf::Audit];

/// Space is low if less than this multiple of the working space is free.
const LOW_SPACE_FACTOR: u64 = 2;

/// The database is quiet if its WAL grew by less than this, or than this fraction of its size, since the last check.
const QUIET_BYTES: u64 = 1 << 20;
const QUIET_SHARE: u64 = 16;

/// After compactions with an uncertain payoff, the next ones wait this multiple of their duration. Unless space is low,
/// they also wait at least `UNCERTAIN_PAUSE`.
const PAUSE_FACTOR: u32 = 20;
const LOW_SPACE_PAUSE_FACTOR: u32 = 4;
const UNCERTAIN_PAUSE: Duration = Duration::from_secs(10);

/// The free space that every step leaves for concurrent writes.
const SPARE_BYTES: u64 = 1 << 20;

/// A relocation may use this fraction of the free space.
const RELOCATION_SHARE: u64 = 3;

/// The column families with a corrupt file. Clones share the set. It outlives a reopen, because each compaction that
/// reads such a file stops all writes until the next one.
#[derive(Clone, Default)]
pub(super) struct CorruptFamilies(Arc<[AtomicBool; Cf::ALL.len()]>);

impl CorruptFamilies {
    pub(super) fn insert(&self, cf: Cf) {
        self.0[cf.index()].store(true, Ordering::Relaxed);
    }

    pub(super) fn contains(&self, cf: Cf) -> bool {
        self.0[cf.index()].load(Ordering::Relaxed)
    }
}

/// Decides which compactions one check runs.
struct CompactionGate {
    /// Whether the pause after the last compaction with an uncertain payoff is over.
    allows_uncertain: bool,
    ran_uncertain: bool,
}

impl CompactionGate {
    /// Returns whether a compaction with this payoff should run, and remembers an uncertain one that does.
    const fn admit(&mut self, payoff: CompactionPayoff) -> bool {
        match payoff {
            CompactionPayoff::Certain => true,
            CompactionPayoff::Uncertain if self.allows_uncertain => {
                self.ran_uncertain = true;
                true
            }
            CompactionPayoff::Uncertain | CompactionPayoff::None => false,
        }
    }
}

/// A check that ran a compaction with an uncertain payoff.
#[derive(Clone, Copy)]
struct UncertainRun {
    ended: Instant,
    took: Duration,
}

/// The disk space that a compaction may use.
struct CompactionSpace {
    /// The free space beyond what the new tables need.
    spare_bytes: u64,
    largest_blob_bytes: u64,
}

pub(super) struct Reclaimer {
    options: RocksOptions,
    events: Option<Arc<dyn Events>>,
    corrupt: CorruptFamilies,
    last_wal_bytes: u64,
    last_uncertain: Option<UncertainRun>,
}

impl Reclaimer {
    pub(super) fn new(
        options: RocksOptions,
        events: Option<Arc<dyn Events>>,
        corrupt: CorruptFamilies,
    ) -> Self {
        Self { options, events, corrupt, last_wal_bytes: 0, last_uncertain: None }
    }

    pub(super) fn corrupt_families(&self) -> CorruptFamilies {
        self.corrupt.clone()
    }

    /// Stops compacting `cf` until the process restarts.
    pub(super) fn exclude(&self, cf: Cf) {
        self.corrupt.insert(cf);
    }

    pub(super) fn is_space_low(&self, db: &DB) -> bool {
        self.measure(db).is_ok_and(|volume| self.load(&volume) == StoreLoad::LowSpace)
    }

    /// Runs the steps that are worth their cost now.
    pub(super) fn run(&mut self, db: &DB) {
        let Ok(volume) = self.measure(db) else { return };
        let load = self.load(&volume);
        let wal_bytes = volume.usage.room.wal_bytes;
        self.last_wal_bytes = wal_bytes;

        // Every step needs the space for a flush, because a compaction begins with one too.
        if volume.available_bytes < unflushed_bytes(db).min(wal_bytes) + SPARE_BYTES {
            return;
        }

        // Step 1.
        if load != StoreLoad::Busy && wal_bytes >= load.min_bytes() {
            self.step(db, "flush", || Cf::ALL.into_iter().try_for_each(|cf| flush(db, cf)));
            self.last_wal_bytes = stats::wal_bytes(db.path());
        }

        // Steps 2 and 3.
        let started = Instant::now();
        let mut gate =
            CompactionGate { allows_uncertain: self.allows_uncertain(load), ran_uncertain: false };
        let mut files = db.live_files().unwrap_or_default();
        for cf in SHRINKING_FAMILIES {
            self.remove_garbage(db, cf, load, &mut gate, &mut files);
        }

        // Step 4. Universal compaction does not need it, because it merges files regardless of their keys.
        if gate.allows_uncertain && self.options.compaction == Compaction::Level {
            let sizing = Sizing::of_volume(volume.usage.room.total_bytes);
            for cf in Cf::ALL {
                gate.ran_uncertain |= self.merge_small_files(db, cf, &files, sizing);
            }
        }

        if gate.ran_uncertain {
            self.last_uncertain =
                Some(UncertainRun { ended: Instant::now(), took: started.elapsed() });
        }
    }

    /// Runs steps 2 and 3 on one column family, and keeps `files` up to date.
    fn remove_garbage(
        &self,
        db: &DB,
        cf: Cf,
        load: StoreLoad,
        gate: &mut CompactionGate,
        files: &mut Vec<LiveFile>,
    ) {
        let has_bodies = matches!(cf, Cf::Hooks | Cf::Quarantine);
        let mut garbage = FamilyGarbage::of(db, cf, files, load);
        if gate.admit(garbage.compaction_payoff(has_bodies, load)) {
            self.drop_tombstones(db, cf, &garbage);
            *files = db.live_files().unwrap_or_default();
            garbage = FamilyGarbage::of(db, cf, files, load);
        }

        // A relocation frees space for a larger one, so repeat while it makes progress.
        let mut dead_bytes_before = u64::MAX;
        while garbage.dead_blob_bytes < dead_bytes_before
            && gate.admit(garbage.relocation_payoff(load))
        {
            dead_bytes_before = garbage.dead_blob_bytes;
            self.relocate_bodies(db, cf, &garbage);
            *files = db.live_files().unwrap_or_default();
            garbage = FamilyGarbage::of(db, cf, files, load);
        }
    }

    fn measure(&self, db: &DB) -> std::io::Result<Volume> {
        disk_space::measure(db.path(), self.options.write_buffers.largest_bytes())
    }

    fn load(&self, volume: &Volume) -> StoreLoad {
        let room = &volume.usage.room;
        if room.free_bytes < volume.usage.working_bytes().saturating_mul(LOW_SPACE_FACTOR) {
            return StoreLoad::LowSpace;
        }
        // A WAL that has shrunk was flushed meanwhile, so its growth is unknown.
        match room.wal_bytes.checked_sub(self.last_wal_bytes) {
            Some(growth) if growth < QUIET_BYTES.max(room.wal_bytes / QUIET_SHARE) => {
                StoreLoad::Quiet
            }
            Some(_) | None => StoreLoad::Busy,
        }
    }

    fn allows_uncertain(&self, load: StoreLoad) -> bool {
        let Some(UncertainRun { ended, took }) = self.last_uncertain else { return true };
        let pause = match load {
            StoreLoad::LowSpace => took * LOW_SPACE_PAUSE_FACTOR,
            StoreLoad::Busy | StoreLoad::Quiet => UNCERTAIN_PAUSE.max(took * PAUSE_FACTOR),
        };
        ended.elapsed() >= pause
    }

    /// Returns `None` if `cf` must not be compacted now, or if its new tables would not fit.
    fn space_to_compact(
        &self,
        db: &DB,
        cf: Cf,
        garbage: &FamilyGarbage,
    ) -> Option<CompactionSpace> {
        if self.corrupt.contains(cf) {
            return None;
        }
        // A compaction cannot drop rows that a snapshot can see.
        if stats::property(db, cf, "rocksdb.num-snapshots").ok()? > 0 {
            return None;
        }

        let volume = self.measure(db).ok()?;
        let live_bytes = garbage.table_bytes - garbage.deleted_part(garbage.table_bytes);
        let sizing = Sizing::of_volume(volume.usage.room.total_bytes);
        let output_bytes = match self.options.compaction {
            Compaction::Level => live_bytes.min(sizing.compaction_bytes()),
            Compaction::Universal => live_bytes,
        };
        let spare_bytes = volume.available_bytes.checked_sub(output_bytes + SPARE_BYTES)?;
        Some(CompactionSpace { spare_bytes, largest_blob_bytes: volume.largest_blob_bytes })
    }

    /// Step 2. Compacts the range of keys that includes every file with a tombstone.
    fn drop_tombstones(&self, db: &DB, cf: Cf, garbage: &FamilyGarbage) {
        if self.space_to_compact(db, cf, garbage).is_none() {
            return;
        }
        self.step(db, "compaction", || {
            flush(db, cf)?;
            let mut files = db.live_files()?;
            files.retain(|file| file.column_family_name == cf.name() && file.num_deletions > 0);
            if files.is_empty() {
                return Ok(());
            }
            let first = files.iter().filter_map(|file| file.start_key.as_deref()).min();
            let last = files.iter().filter_map(|file| file.end_key.as_deref()).max();
            self.compact(db, cf, first, last)
        });
    }

    /// Step 3. RocksDB relocates from the oldest blob files, so the copies become the newest, and repeated relocations
    /// reach every file.
    fn relocate_bodies(&self, db: &DB, cf: Cf, garbage: &FamilyGarbage) {
        let Some(space) = self.space_to_compact(db, cf, garbage) else { return };
        let Some(family) = db.cf_handle(cf.name()) else { return };

        // Take all blob files if their bodies fit in the budget. Otherwise take as many as fit, and at least one.
        let all_files = garbage.blob_files.max(1);
        let budget = space.spare_bytes / RELOCATION_SHARE;
        let chosen_files = if garbage.live_blob_bytes() <= budget {
            all_files
        } else if space.largest_blob_bytes <= space.spare_bytes {
            (budget / space.largest_blob_bytes.max(1)).max(1)
        } else {
            return;
        };

        // The cutoff is the fraction of the files to relocate. RocksDB rounds their number down, so add half a file.
        let cutoff = ((chosen_files as f64 + 0.5) / all_files as f64).min(1.0);
        let set_cutoff = |cutoff: f64| {
            db.set_options_cf(
                family,
                &[("blob_garbage_collection_age_cutoff", &cutoff.to_string())],
            )
        };
        self.step(db, "relocation", || {
            let relocated = set_cutoff(cutoff).and_then(|()| self.compact(db, cf, None, None));
            // An option takes effect even if the call then fails to write the options file.
            relocated.and(set_cutoff(0.0))
        });
    }

    /// Step 4. Returns whether it ran.
    fn merge_small_files(&self, db: &DB, cf: Cf, files: &[LiveFile], sizing: Sizing) -> bool {
        let of_family = files.iter().filter(|file| file.column_family_name == cf.name());
        let tables = small_files::mergeable(of_family, table_file_bytes(cf, sizing));
        let garbage = FamilyGarbage::of(db, cf, files, StoreLoad::Busy);
        if tables.is_none() && !garbage.has_small_blob_files() {
            return false;
        }
        let Some(space) = self.space_to_compact(db, cf, &garbage) else { return false };

        // All blob files must fit: a relocation of only the oldest ones might not reduce their number.
        if garbage.has_small_blob_files()
            && garbage.live_blob_bytes() <= space.spare_bytes / RELOCATION_SHARE
        {
            self.relocate_bodies(db, cf, &garbage);
            return true;
        }

        let Some(keys) = tables else { return false };
        self.step(db, "merge", || self.compact(db, cf, Some(keys.first), Some(keys.last)));
        true
    }

    /// Compacts the keys from `first` to `last`. If that hits a corrupt file, excludes the file's column family.
    fn compact(
        &self,
        db: &DB,
        cf: Cf,
        first: Option<&[u8]>,
        last: Option<&[u8]>,
    ) -> Result<(), rocksdb::Error> {
        let Some(family) = db.cf_handle(cf.name()) else { return Ok(()) };
        let errors = || stats::property(db, Cf::Default, "rocksdb.background-errors").unwrap_or(0);
        let errors_before = errors();

        let mut options = CompactOptions::default();
        // Otherwise a file that overlaps no other would be moved down with its tombstones.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        db.compact_range_cf_opt(family, first, last, &options);
        if errors() == errors_before {
            return Ok(());
        }

        // The call reports no result, but a flush returns the error that has stopped the database.
        flush(db, cf).inspect_err(|error| {
            let error = kv_error("compaction", error.clone());
            // The error may be that of an earlier compaction, and one in a blob file names no file.
            let is_own = error.class == FailureClass::Corruption && errors_before == 0;
            let corrupt = match scrub::corrupt_family(db, &error) {
                Some(named) => named,
                None if is_own => cf,
                None => return,
            };
            self.exclude(corrupt);
            error!(family = corrupt.name(), error = %error.detail, "a corrupt file prevents reclaiming disk space in this column family");
        })
    }

    /// Runs one step and reports the space that it freed.
    fn step(&self, db: &DB, step: &str, work: impl FnOnce() -> Result<(), rocksdb::Error>) {
        let disk_bytes = || stats::read(db).map_or(0, |stats| stats.disk_bytes);
        let before = disk_bytes();
        let started = Instant::now();

        match work() {
            Ok(()) => {
                let bytes = before.saturating_sub(disk_bytes());
                debug!(
                    step,
                    bytes,
                    took_ms = started.elapsed().as_millis(),
                    "reclaimed disk space"
                );
                if let Some(events) = &self.events {
                    events.emit(&Event::Store(StoreEvent::Reclaimed { bytes }));
                }
            }
            // The database is closing.
            Err(error) if class_of(error.as_ref()) == FailureClass::NotRunning => {}
            Err(error) => warn!(step, %error, "cannot reclaim disk space"),
        }
    }
}

fn flush(db: &DB, cf: Cf) -> Result<(), rocksdb::Error> {
    let Some(family) = db.cf_handle(cf.name()) else { return Ok(()) };
    db.flush_cf(family)
}

fn unflushed_bytes(db: &DB) -> u64 {
    let bytes = |cf| stats::property(db, cf, "rocksdb.cur-size-all-mem-tables").unwrap_or(0);
    Cf::ALL.into_iter().map(bytes).sum()
}
