//! Deletion-triggered compaction of `index`.
//!
//! When dispatch keeps up, the files contain mostly tombstones, and every claim scan seeks in each file. RocksDB's own
//! trigger decides per file: with a backlog, it compacts every flush down through all levels, which costs 50% more CPU.
//! This trigger considers the entire column family, so the work is bounded by the number of deletions.

use std::ops::ControlFlow;

use ankusa_actors::model::cf::Cf;
use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};
use tracing::warn;

use super::{scrub, stats};

/// Minimum tombstones for a compaction. A scan skips fewer in under a millisecond.
const TOMBSTONES_MIN: u64 = 4_096;

/// Maximum entries that a compaction reads per tombstone that it removes.
const ENTRIES_PER_TOMBSTONE: u64 = 3;

/// A larger column family is left to level compaction, because this compaction blocks both an open and level compactions.
const FAMILY_MAX_BYTES: u64 = 32 << 20;

/// Compacts `index` if it is small and full of tombstones. Returns `Break` if it cannot be read.
pub(super) fn compact(db: &DB) -> ControlFlow<()> {
    let Some(family) = db.cf_handle(Cf::Index.name()) else { return ControlFlow::Continue(()) };
    if !is_worth_compacting(db) {
        return ControlFlow::Continue(());
    }

    // Read first: a read that hits corruption fails alone, and the scrub reports it. If a compaction hits it, all writes
    // fail.
    let is_readable =
        scrub::read(db, Cf::Index, Vec::new(), u64::MAX).is_ok_and(|read| read.damage.is_none());
    if !is_readable {
        warn!("the index cannot be read in full; its tombstones stay until the next open");
        return ControlFlow::Break(());
    }

    let mut options = CompactOptions::default();
    // Otherwise a file that overlaps no other would be moved down with its tombstones.
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
    ControlFlow::Continue(())
}

fn is_worth_compacting(db: &DB) -> bool {
    let is_at_most =
        |name, limit| stats::property(db, Cf::Index, name).is_ok_and(|value| value <= limit);
    if !is_at_most("rocksdb.live-sst-files-size", FAMILY_MAX_BYTES) {
        return false;
    }
    // A compaction cannot drop rows that a snapshot can see.
    if !is_at_most("rocksdb.num-snapshots", 0) {
        return false;
    }
    let counts = stats::count_entries(db, Cf::Index, ..);
    counts.tombstones >= TOMBSTONES_MIN.max(counts.entries / ENTRIES_PER_TOMBSTONE)
}
