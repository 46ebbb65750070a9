//! Reads that stay away from the disk, and so can be made on the thread that asks.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::{KvError, Page, Scan};
use rocksdb::{ReadOptions, ReadTier};

use super::{Database, family};

/// After so many keys in a row that memory does not know, none of the others is looked for there: rows that have lain
/// long lie side by side, and each look in vain costs as much as the read that follows.
const UNKNOWN_KEYS_MAX: usize = 4;

/// Rows of a scan that is tried in memory where it is asked for, as those of a claim are.
const INLINE_ROWS_MAX: usize = 256;

/// Deleted rows and old versions in a row that such a scan steps over before it is left to the blocking pool.
const INLINE_SKIPPED_MAX: u64 = 256;

pub(super) fn reading_memory() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::BlockCache);
    options
}

impl Database {
    /// What memory knows of each key: its row, that it has none, or nothing.
    ///
    /// Key by key: a `Get` that would need the disk (for a table that is not open, a block that is not in the cache) is an
    /// error. `MultiGet` reads some of the blocks all the same and answers an empty value, as if it were one, for keys that
    /// may or may not be in others.
    pub(super) fn known_in_memory(
        &self,
        cf: Cf,
        keys: &[Vec<u8>],
    ) -> Result<Vec<Option<Option<Vec<u8>>>>, KvError> {
        let family = family(&self.db, cf, "multi_get")?;
        let mut unknown = 0;
        let look = |key: &Vec<u8>| {
            if unknown >= UNKNOWN_KEYS_MAX {
                return None;
            }
            // Is there more to an error, the read in full meets it again.
            let found = self.db.get_pinned_cf_opt(family, key, &self.reading_memory).ok();
            unknown = if found.is_some() { 0 } else { unknown + 1 };
            found.map(|found| found.map(|row| row.to_vec()))
        };
        Ok(keys.iter().map(look).collect())
    }

    /// A short page of small rows, if it takes neither the disk nor long.
    pub(super) fn scan_in_memory(&self, scan: &Scan) -> Option<Page> {
        if scan.max_rows > INLINE_ROWS_MAX || !matches!(scan.cf, Cf::Index | Cf::Deliveries) {
            return None;
        }
        let mut reading = reading_memory();
        reading.set_max_skippable_internal_keys(INLINE_SKIPPED_MAX);
        // The last to look at a file that was compacted would delete it.
        reading.set_background_purge_on_iterator_cleanup(true);
        // Is there more to an error, the scan in full meets it again.
        self.scan(scan.clone(), reading).ok()
    }
}
