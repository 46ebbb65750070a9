//! Finds the zeros that an unwritten page leaves at the start of a WAL record.
//!
//! RocksDB takes them for padding. If the next block begins with a record, it skips the lost records without an error. The
//! node truncates the WAL there before it opens the store, and so must a check of the image.

use std::fs;
use std::io;
use std::path::Path;

use tempfile::TempDir;

const BLOCK_BYTES: usize = 32_768;
const HEADER_BYTES: usize = 7;

/// Returns a copy of `store` whose WAL ends at its first gap, or `None` if it has no gap.
pub(super) fn truncated_copy(store: &Path) -> io::Result<Option<TempDir>> {
    let Ok(entries) = fs::read_dir(store) else { return Ok(None) };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|file| file.is_file());
    files.sort();
    let is_wal = |file: &Path| file.extension().is_some_and(|it| it == "log");
    for wal in files.iter().filter(|file| is_wal(file)) {
        let mut bytes = fs::read(wal)?;
        let Some(gap) = first_gap(&bytes) else { continue };
        bytes.truncate(gap);
        let copy = TempDir::new()?;
        let in_copy = |file: &Path| copy.path().join(file.file_name().unwrap_or_default());
        fs::write(in_copy(wal), bytes)?;
        for file in files.iter().filter(|file| !is_wal(file) || *file < wal) {
            std::os::unix::fs::symlink(file, in_copy(file))?;
        }
        return Ok(Some(copy));
    }
    Ok(None)
}

/// The offset of the first header that is zero and has data after it.
fn first_gap(wal: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        let left = BLOCK_BYTES - at % BLOCK_BYTES;
        if left < HEADER_BYTES {
            at += left;
        }
        let (header, rest) = wal.get(at..)?.split_first_chunk::<HEADER_BYTES>()?;
        let [_, _, _, _, low, high, kind] = *header;
        if [low, high, kind] == [0; 3] {
            return rest.iter().any(|byte| *byte != 0).then_some(at);
        }
        at += HEADER_BYTES + usize::from(u16::from_le_bytes([low, high]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zeros_that_precede_data_are_a_gap() {
        let (record, zeros) = (&[9, 9, 9, 9, 1, 0, 1, 7][..], &[0; 20][..]);
        assert_eq!(first_gap(&[record, record, zeros].concat()), None);
        assert_eq!(first_gap(&[record, zeros, record].concat()), Some(record.len()));
    }
}
