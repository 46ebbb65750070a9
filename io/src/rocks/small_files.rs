//! Finds small table files that are worth merging.
//!
//! Backups flush the memtables. If keys arrive in order, as those of the catalogue and of a backlog do, the new
//! file overlaps no other, and RocksDB moves it down the levels unchanged. Each such file would take a descriptor, and an
//! object in the backups, for as long as its rows exist.

use rocksdb::LiveFile;

/// The fewest files that are merged.
const FILES_MIN: usize = 16;

/// A range of keys, including both ends.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeySpan<'a> {
    pub(super) first: &'a [u8],
    pub(super) last: &'a [u8],
}

/// A table file, ordered by its keys.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TableExtent<'a> {
    keys: KeySpan<'a>,
    bytes: u64,
}

impl<'a> TableExtent<'a> {
    fn of(file: &'a LiveFile) -> Option<Self> {
        let keys = KeySpan { first: file.start_key.as_deref()?, last: file.end_key.as_deref()? };
        Some(Self { keys, bytes: file.size as u64 })
    }
}

/// Returns the keys of adjacent files that fit into one file of `file_bytes`. `files` are of one column family.
///
/// A merge starts only where no file has more than half of the bytes. A growing file is therefore rewritten, and uploaded
/// again, only each time its size doubles.
pub(super) fn mergeable<'a>(
    files: impl Iterator<Item = &'a LiveFile>,
    file_bytes: u64,
) -> Option<KeySpan<'a>> {
    let mut tables: Vec<_> = files.filter_map(TableExtent::of).collect();
    tables.sort_unstable();
    let sizes: Vec<u64> = tables.iter().map(|table| table.bytes).collect();
    let merged = tables.get(first_run(&sizes, file_bytes)?)?;

    // Files of different levels may overlap, so the last file need not have the last key.
    let first = merged.first()?.keys.first;
    let last = merged.iter().map(|table| table.keys.last).max()?;
    Some(KeySpan { first, last })
}

/// Returns the indexes in `sizes` of the first files to merge.
fn first_run(sizes: &[u64], file_bytes: u64) -> Option<std::ops::Range<usize>> {
    let start = sizes.windows(FILES_MIN).position(|window| {
        let total: u64 = window.iter().sum();
        total <= file_bytes && window.iter().all(|bytes| *bytes <= total / 2)
    })?;

    // Extend the run while the files still fit into one.
    let mut total = 0;
    let mut end = start;
    for bytes in sizes.iter().skip(start) {
        total += bytes;
        if total > file_bytes {
            break;
        }
        end += 1;
    }
    Some(start..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_files_stay_few_and_each_byte_is_rewritten_a_few_times() {
        let (flushes, file_bytes) = (50_000, 6_400);
        let (mut sizes, mut rewritten, mut most_files) = (Vec::new(), 0, 0);
        for _ in 0..flushes {
            sizes.push(1);
            if let Some(run) = first_run(&sizes, file_bytes) {
                let merged: u64 = sizes[run.clone()].iter().sum();
                assert!(merged <= file_bytes);
                sizes.splice(run, [merged]);
                rewritten += merged;
            }
            most_files = most_files.max(sizes.len());
        }
        assert!(most_files < 3 * FILES_MIN, "{most_files}");
        assert!(rewritten < 10 * flushes, "{rewritten}");
    }

    #[test]
    fn files_that_have_accumulated_are_merged_together() {
        assert_eq!(first_run(&[[900].as_slice(), &[1; 5_000]].concat(), 1_000), Some(1..1_001));
    }
}
