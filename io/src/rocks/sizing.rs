//! Scales RocksDB's WAL, files and compactions to the volume, so that each needs only a small part of it.
//!
//! Every size derives from the WAL limit, which is a thirty-second of the volume. From 16 GiB up nothing is scaled.

use ankusa_actors::ports::wal_limit_bytes;
use rocksdb::Options;

/// A compaction may read this multiple of the WAL limit. On a large volume that is about RocksDB's default.
const COMPACTION_WALS: u64 = 3;

/// Table and blob files are limited to this fraction of the WAL limit.
const FILE_SHARE: u64 = 4;

/// RocksDB's default limit on the input of a compaction, in files.
const COMPACTION_FILES: u64 = 25;

/// The sizes for one volume, fixed at each open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sizing {
    pub(super) wal_bytes: u64,
}

impl Default for Sizing {
    /// The sizes for a large volume.
    fn default() -> Self {
        Self::of_volume(u64::MAX)
    }
}

impl Sizing {
    pub(super) fn of_volume(total_bytes: u64) -> Self {
        Self { wal_bytes: wal_limit_bytes(total_bytes) }
    }

    fn is_scaled_down(self) -> bool {
        self != Self::default()
    }

    pub(super) const fn compaction_bytes(self) -> u64 {
        self.wal_bytes * COMPACTION_WALS
    }

    /// Returns the size of a table or blob file, given its size on a large volume.
    pub(super) fn file_bytes(self, unscaled: u64) -> u64 {
        unscaled.min(self.wal_bytes / FILE_SHARE)
    }

    pub(super) fn limit_database(self, options: &mut Options) {
        // One cold column family would otherwise pin the shared WAL forever. This also bounds the replay at boot, the size
        // of a flush, and the space that is preallocated for each WAL file.
        options.set_max_total_wal_size(self.wal_bytes);
        if self.is_scaled_down() {
            // The manifest grows with every flush, by default to 1 GiB.
            let manifest_bytes = usize::try_from(self.wal_bytes / 2).unwrap_or(usize::MAX);
            options.set_max_manifest_file_size(manifest_bytes);
        }
    }

    /// Sets a column family's base level and file size, given their sizes on a large volume. Every flush is merged with
    /// the base level, so that level determines the space that a compaction needs.
    pub(super) fn limit_levels(self, options: &mut Options, level_bytes: u64, file_bytes: u64) {
        options.set_max_bytes_for_level_base(level_bytes.min(self.wal_bytes));
        options.set_target_file_size_base(self.file_bytes(file_bytes));
        if self.is_scaled_down() {
            options.set_max_compaction_bytes(
                self.compaction_bytes().min(COMPACTION_FILES * file_bytes),
            );
        }
    }
}
