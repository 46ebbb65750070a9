//! The disk floor: a 4 KiB append and an `fdatasync`. Any durable write costs at least this much.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use super::super::histogram::Histogram;

/// Bytes appended before each sync: the smallest the file system writes.
const BLOCK_BYTES: usize = 4_096;

/// Appends and syncs one block at a time for `lasting`, and returns the latencies.
///
/// # Errors
/// The file cannot be written or synced.
pub(in crate::bench) fn measure(directory: &Path, lasting: Duration) -> io::Result<Histogram> {
    let path = directory.join("fsync");
    let mut file = File::create(&path)?;
    let block = [0x5a; BLOCK_BYTES];
    let mut times = Histogram::default();
    let begun = Instant::now();
    while begun.elapsed() < lasting {
        let started = Instant::now();
        file.write_all(&block)?;
        file.sync_data()?;
        times.record(started.elapsed());
    }
    drop(file);
    std::fs::remove_file(&path)?;
    Ok(times)
}
