//! Reads that never touch the disk, and can therefore run on the caller's thread.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::{KvError, Page, Scan};
use rocksdb::{ReadOptions, ReadTier};

use super::{Database, family};

/// After this many consecutive cache misses, the remaining keys are not looked up in memory. Cold rows tend to be adjacent,
/// and each miss costs as much as the disk read that follows.
const UNKNOWN_KEYS_MAX: usize = 4;

/// Maximum rows of a scan that is first tried in memory on the caller's thread, such as the scans of a claim and of
/// a batch of outcomes.
const INLINE_ROWS_MAX: usize = 256;

/// Maximum consecutive tombstones and old versions that such a scan skips before it falls back to the blocking pool.
const INLINE_SKIPPED_MAX: u64 = 256;

/// The result of looking up a key without the disk.
pub(super) enum MemoryLookup {
    /// The row, or `None` if the key is certainly absent.
    Known(Option<Vec<u8>>),
    /// Only a read from the disk can decide.
    Unknown,
}

impl MemoryLookup {
    pub(super) const fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown)
    }

    pub(super) fn into_row(self) -> Option<Vec<u8>> {
        match self {
            Self::Known(row) => row,
            Self::Unknown => None,
        }
    }
}

pub(super) fn reading_memory() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options
}

impl Database {
    /// Looks up each key in the memtables and the block cache.
    ///
    /// Uses one `Get` per key, which returns an error if it would need the disk (for an unopened table or an uncached
    /// block). `MultiGet` is unsuitable: it reads some blocks anyway, and for keys that may be in other blocks it returns
    /// an empty value as if that were the row.
    pub(super) fn look_up_in_memory(
        &self,
        cf: Cf,
        keys: &[Vec<u8>],
    ) -> Result<Vec<MemoryLookup>, KvError> {
        let family = family(&self.db, cf, "multi_get")?;
        let mut lookups = Vec::with_capacity(keys.len());
        let mut consecutive_misses = 0;
        for key in keys {
            if consecutive_misses >= UNKNOWN_KEYS_MAX {
                lookups.push(MemoryLookup::Unknown);
                continue;
            }
            match self.db.get_pinned_cf_opt(family, key, &self.reading_memory) {
                Ok(row) => {
                    consecutive_misses = 0;
                    lookups.push(MemoryLookup::Known(row.map(|row| row.to_vec())));
                }
                // If the error is more than a cache miss, the full read hits it again.
                Err(_) => {
                    consecutive_misses += 1;
                    lookups.push(MemoryLookup::Unknown);
                }
            }
        }
        Ok(lookups)
    }

    /// Scans a short page of small rows. Returns `None` if that would need the disk or take long.
    pub(super) fn scan_in_memory(&self, scan: &Scan) -> Option<Page> {
        if scan.max_rows > INLINE_ROWS_MAX || !matches!(scan.cf, Cf::Index | Cf::Deliveries) {
            return None;
        }
        let mut reading = reading_memory();
        reading.set_max_skippable_internal_keys(INLINE_SKIPPED_MAX);
        // Otherwise the last iterator over a compacted file would delete it on this thread.
        reading.set_background_purge_on_iterator_cleanup(true);
        // If the error is more than a cache miss or the skip limit, the full scan hits it again.
        self.scan(scan.clone(), reading).ok()
    }
}
