//! Finds small table files that are worth merging.
//!
//! Backups flush the memtables. If keys arrive in order, as those of the catalogue and of a backlog do, the new
//! file overlaps no other, and RocksDB moves it down the levels unchanged. Each such file would take a descriptor, and an
//! object in the backups, for as long as its rows exist.

use rocksdb::LiveFile;

/// The fewest files that are merged.
const FILES_MIN: usize = 16;

/// Returns the first and last key of adjacent files that fit into one file of `file_bytes`. `files` are of one column family.
///
/// A merge starts only where no file has more than half of the bytes. A growing file is therefore rewritten, and uploaded
/// again, only each time its size doubles.
pub(super) fn mergeable<'a>(
    files: impl Iterator<Item = &'a LiveFile>,
    file_bytes: u64,
) -> Option<(&'a [u8], &'a [u8])> {
    let describe = |file: &'a LiveFile| {
        Some((file.start_key.as_deref()?, file.end_key.as_deref()?, file.size as u64))
    };
    let mut files: Vec<_> = files.filter_map(describe).collect();
    files.sort_unstable();
    let sizes: Vec<u64> = files.iter().map(|(_, _, bytes)| *bytes).collect();
    let merged = files.get(first_run(&sizes, file_bytes)?)?;
    Some((merged.first()?.0, merged.iter().map(|(_, last, _)| *last).max()?))
}

fn first_run(sizes: &[u64], file_bytes: u64) -> Option<std::ops::Range<usize>> {
    let start = sizes.windows(FILES_MIN).position(|window| {
        let total: u64 = window.iter().sum();
        total <= file_bytes && window.iter().all(|bytes| *bytes <= total / 2)
    })?;
    let mut total = 0;
    let fitting = sizes.iter().skip(start).take_while(|bytes| {
        total += **bytes;
        total <= file_bytes
    });
    Some(start..start + fitting.count())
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
