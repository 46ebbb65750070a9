//! Estimates the space that deleted rows occupy, and decides whether reclaiming it is worth the work.

use ankusa_actors::model::cf::Cf;
use rocksdb::{DB, LiveFile};

use super::stats;

/// Each flush with a body creates a blob file, which no compaction merges. A column family may have this many, plus one for
/// each `BYTES_PER_BLOB_FILE` of its size.
const SPARE_BLOB_FILES: u64 = 64;
const BYTES_PER_BLOB_FILE: u64 = 256 << 10;

// A share of N is 1/N of the column family's bytes.

/// The share that must be garbage for a certain payoff.
const CERTAIN_SHARE: u64 = 2;

/// The share that must be deleted before a column family without bodies is compacted, unless space is low.
const SMALL_ROWS_SHARE: u64 = 8;

/// The shares that must be dead bodies for a relocation with an uncertain payoff.
const QUIET_RELOCATION_SHARE: u64 = 6;
const LOW_SPACE_RELOCATION_SHARE: u64 = 16;

/// The state of the database, which determines how eagerly space is reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoreLoad {
    /// The WAL is growing quickly, so RocksDB flushes and compacts by itself.
    Busy,
    Quiet,
    /// Free space is close to the working space.
    LowSpace,
}

impl StoreLoad {
    /// The least space that is worth a flush or a compaction.
    pub(super) const fn min_bytes(self) -> u64 {
        match self {
            Self::Busy => 64 << 20,
            Self::Quiet => 4 << 20,
            Self::LowSpace => 1 << 20,
        }
    }
}

/// The expected benefit of a compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CompactionPayoff {
    None,
    /// It may rewrite more than it frees, so it is rate-limited.
    Uncertain,
    /// It frees at least as much as it rewrites.
    Certain,
}

/// The sizes and row counts of one column family.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FamilyGarbage {
    pub(super) table_bytes: u64,
    pub(super) blob_files: u64,
    pub(super) blob_bytes: u64,
    /// The part of `blob_bytes` that no table refers to any more.
    pub(super) dead_blob_bytes: u64,
    /// Values in table files, including the deleted ones.
    rows: u64,
    /// Tombstones that may cover those rows.
    tombstones: u64,
}

impl FamilyGarbage {
    /// Measures `cf`. `files` may include those of other column families.
    pub(super) fn of(db: &DB, cf: Cf, files: &[LiveFile], load: StoreLoad) -> Self {
        let property = |name: &str| stats::property(db, cf, name).unwrap_or(0);
        let deletes = property("rocksdb.num-deletes-active-mem-table");
        let puts = property("rocksdb.num-entries-active-mem-table").saturating_sub(deletes);
        // While deliveries keep up, each delete in the memtable covers a put in the same memtable.
        let memtable_tombstones = match load {
            StoreLoad::Busy | StoreLoad::Quiet => deletes.saturating_sub(puts),
            StoreLoad::LowSpace => deletes,
        };

        let mut garbage = Self {
            blob_files: property("rocksdb.num-blob-files"),
            blob_bytes: property("rocksdb.live-blob-file-size"),
            dead_blob_bytes: property("rocksdb.live-blob-file-garbage-size"),
            tombstones: memtable_tombstones,
            ..Self::default()
        };
        for file in files.iter().filter(|file| file.column_family_name == cf.name()) {
            garbage.table_bytes += u64::try_from(file.size).unwrap_or(0);
            garbage.rows += file.num_entries.saturating_sub(file.num_deletions);
            garbage.tombstones += file.num_deletions;
        }
        garbage
    }

    /// Returns the deleted share of `bytes`, assuming that all rows have the same size.
    pub(super) fn deleted_part(&self, bytes: u64) -> u64 {
        let part = u128::from(bytes) * u128::from(self.tombstones) / u128::from(self.rows.max(1));
        u64::try_from(part).unwrap_or(bytes).min(bytes)
    }

    const fn total_bytes(&self) -> u64 {
        self.table_bytes + self.blob_bytes
    }

    pub(super) const fn live_blob_bytes(&self) -> u64 {
        self.blob_bytes.saturating_sub(self.dead_blob_bytes)
    }

    /// Whether there are enough small blob files to pay for rewriting the column family.
    pub(super) const fn has_small_blob_files(&self) -> bool {
        self.blob_files > SPARE_BLOB_FILES + self.total_bytes() / BYTES_PER_BLOB_FILE
    }

    /// The payoff of compacting the tombstones away. That rewrites tables, but no blob file.
    pub(super) fn compaction_payoff(&self, has_bodies: bool, load: StoreLoad) -> CompactionPayoff {
        let bytes = self.total_bytes();
        let deleted = self.deleted_part(bytes);
        let is_large = deleted >= load.min_bytes();

        // A busy store compacts by itself, so only a certain payoff in bodies is worth more work.
        if is_large && deleted >= bytes / CERTAIN_SHARE && (has_bodies || load != StoreLoad::Busy) {
            return CompactionPayoff::Certain;
        }
        if load == StoreLoad::Busy {
            return CompactionPayoff::None;
        }

        // Bodies differ in size, so a few tombstones may cover most of the blob files.
        let may_be_large = self.tombstones > 0 && self.blob_bytes >= load.min_bytes();
        let is_significant =
            has_bodies || load == StoreLoad::LowSpace || deleted >= bytes / SMALL_ROWS_SHARE;
        if (is_large || may_be_large) && is_significant {
            CompactionPayoff::Uncertain
        } else {
            CompactionPayoff::None
        }
    }

    /// The payoff of copying the remaining bodies out of partly deleted blob files. That also rewrites every table.
    pub(super) fn relocation_payoff(&self, load: StoreLoad) -> CompactionPayoff {
        let frees =
            |share: u64| self.dead_blob_bytes >= load.min_bytes().max(self.total_bytes() / share);
        if frees(CERTAIN_SHARE) {
            return CompactionPayoff::Certain;
        }
        match load {
            StoreLoad::Quiet if frees(QUIET_RELOCATION_SHARE) => CompactionPayoff::Uncertain,
            StoreLoad::LowSpace if frees(LOW_SPACE_RELOCATION_SHARE) => CompactionPayoff::Uncertain,
            StoreLoad::Busy | StoreLoad::Quiet | StoreLoad::LowSpace => CompactionPayoff::None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::CompactionPayoff::{Certain, None, Uncertain};
    use super::*;

    const MIB: u64 = 1 << 20;
    const LOADS: [StoreLoad; 3] = [StoreLoad::Busy, StoreLoad::Quiet, StoreLoad::LowSpace];

    #[test]
    fn a_busy_store_compacts_only_large_amounts_of_deleted_bodies() {
        for (table_mib, blob_mib, tombstones, has_bodies, payoffs) in [
            (1, 500, 0, true, [None, None, None]),
            (1, 500, 1, true, [None, Uncertain, Uncertain]),
            (1, 500, 600, true, [Certain, Certain, Certain]),
            (1, 20, 1_000, true, [None, Certain, Certain]),
            (2, 0, 1_000, true, [None, None, Certain]),
            (500, 0, 50, false, [None, None, Uncertain]),
            (500, 0, 200, false, [None, Uncertain, Uncertain]),
            (500, 0, 5_000, false, [None, Certain, Certain]),
        ] {
            let (table_bytes, blob_bytes) = (table_mib * MIB, blob_mib * MIB);
            let garbage = FamilyGarbage {
                table_bytes,
                blob_bytes,
                rows: 1_000,
                tombstones,
                ..FamilyGarbage::default()
            };
            let found = LOADS.map(|load| garbage.compaction_payoff(has_bodies, load));
            assert_eq!(found, payoffs, "{garbage:?}");
        }
    }

    #[test]
    fn bodies_are_relocated_only_if_that_frees_a_share_of_the_column_family() {
        for (table_mib, dead_mib, payoffs) in [
            (0, 500, [Certain, Certain, Certain]),
            (0, 200, [None, Uncertain, Uncertain]),
            (0, 100, [None, None, Uncertain]),
            (10_000, 500, [None, None, None]),
        ] {
            let garbage = FamilyGarbage {
                table_bytes: table_mib * MIB,
                blob_bytes: 1_000 * MIB,
                dead_blob_bytes: dead_mib * MIB,
                ..FamilyGarbage::default()
            };
            assert_eq!(LOADS.map(|load| garbage.relocation_payoff(load)), payoffs, "{garbage:?}");
        }
    }
}
