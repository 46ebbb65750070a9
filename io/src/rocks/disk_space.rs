//! Free disk space, and the reserve: a file that is deleted to make space when the disk is nearly full.
//!
//! The reserve is in the database's own directory, under a name that RocksDB ignores. That directory may be a mount point
//! whose parent is on another disk.

use std::fs::{self, File};
use std::io::{self, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use ankusa_actors::ports::{DiskRoom, DiskUsage};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use super::probe::sync_directory;
use super::sizing::Sizing;

const RESERVE: &str = "reserve";
/// The name of the reserve until it is fully allocated.
const RESERVE_TEMPORARY: &str = "reserve.tmp";

/// The unit of a file's `blocks`.
const BLOCK_BYTES: u64 = 512;

/// Size of each write on file systems without `fallocate`.
const CHUNK_BYTES: usize = 1 << 20;

/// One measurement of the store's file system and files.
pub(super) struct Volume {
    pub(super) usage: DiskUsage,
    /// The free space for new files. Unlike the figure in `usage`, it excludes the preallocated part of the WAL.
    pub(super) available_bytes: u64,
    pub(super) largest_blob_bytes: u64,
}

/// Measures the file system of `store`, or of its nearest existing ancestor. `memtable_bytes` is the configured size of
/// the largest memtable.
///
/// # Errors
/// The file system's error.
pub(super) fn measure(store: &Path, memtable_bytes: usize) -> io::Result<Volume> {
    let existing = store.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
    // List the files first: a write in between then lowers the free space, and is not missed.
    let files = FileSizes::of(store);
    let disk = statvfs(existing)?;

    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
    let available_bytes = bytes(disk.f_bavail);
    let total_bytes = bytes(disk.f_blocks);
    let sizing = Sizing::of_volume(total_bytes);

    let room = DiskRoom {
        free_bytes: available_bytes.saturating_add(files.preallocated_bytes),
        total_bytes,
        reserve_bytes: fs::metadata(store.join(RESERVE)).map_or(0, |file| file.len()),
        wal_bytes: files.wal_bytes,
        memtable_bytes: sizing.wal_bytes.min(u64::try_from(memtable_bytes).unwrap_or(u64::MAX)),
    };
    let usage =
        DiskUsage { room, compaction_bytes: files.table_bytes.min(sizing.compaction_bytes()) };
    Ok(Volume { usage, available_bytes, largest_blob_bytes: files.largest_blob_bytes })
}

#[derive(Default)]
struct FileSizes {
    wal_bytes: u64,
    /// Space that RocksDB has preallocated for WAL files and not used yet. Only WAL writes can use it.
    preallocated_bytes: u64,
    table_bytes: u64,
    largest_blob_bytes: u64,
}

impl FileSizes {
    fn of(store: &Path) -> Self {
        let mut files = Self::default();
        for file in fs::read_dir(store).into_iter().flatten().flatten() {
            // Skip a file that was deleted during the listing.
            let Ok(metadata) = file.metadata() else { continue };
            match file.path().extension().and_then(|extension| extension.to_str()) {
                Some("log") => {
                    let on_disk_bytes = metadata.blocks().saturating_mul(BLOCK_BYTES);
                    files.wal_bytes += metadata.len();
                    files.preallocated_bytes += on_disk_bytes.saturating_sub(metadata.len());
                }
                Some("sst") => files.table_bytes += metadata.len(),
                Some("blob") => {
                    files.largest_blob_bytes = files.largest_blob_bytes.max(metadata.len())
                }
                Some(_) | None => {}
            }
        }
        files
    }
}

/// Replaces the reserve with a fully allocated, durable file of `bytes` bytes. 0 removes it.
///
/// # Errors
/// The file system's error. No reserve, complete or partial, remains in that case.
pub(super) fn set_reserve(store: &Path, bytes: u64) -> io::Result<()> {
    let file = store.join(RESERVE);
    let temporary = store.join(RESERVE_TEMPORARY);
    remove_if_present(&temporary)?;
    remove_if_present(&file)?;
    if bytes == 0 {
        return sync_directory(store);
    }

    let created = allocate(&temporary, bytes).and_then(|()| fs::rename(&temporary, &file));
    if let Err(error) = created {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    sync_directory(store)
}

fn allocate(path: &Path, bytes: u64) -> io::Result<()> {
    let mut file = File::create(path)?;
    match fallocate(&file, FallocateFlags::empty(), 0, bytes) {
        Ok(()) => {}
        // A sparse file would reserve nothing, so write every block.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => fill(&mut file, bytes)?,
        Err(error) => return Err(error.into()),
    }
    file.sync_all()
}

fn fill(file: &mut File, bytes: u64) -> io::Result<()> {
    let chunk = vec![0x5a; CHUNK_BYTES];
    loop {
        let left = bytes.saturating_sub(file.stream_position()?);
        if left == 0 {
            return Ok(());
        }
        let length = usize::try_from(left).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
        file.write_all(chunk.get(..length).unwrap_or(&chunk))?;
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _gone => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_fully_allocated_and_can_be_resized_and_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = |bytes| {
            set_reserve(dir.path(), bytes).unwrap();
            measure(dir.path(), 7).unwrap().usage.room.reserve_bytes
        };
        assert_eq!([reserve(3 << 20), reserve(1 << 20)], [3 << 20, 1 << 20]);
        let metadata = fs::metadata(dir.path().join("reserve")).unwrap();
        assert!(metadata.blocks() * BLOCK_BYTES >= 1 << 20, "no hole");
        assert_eq!([reserve(0), reserve(0)], [0, 0]);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn without_fallocate_every_block_is_written() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let bytes = (2 << 20) + 5;
        fill(&mut File::create(&path).unwrap(), bytes).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().len(), bytes);
    }

    #[test]
    fn a_reserve_that_does_not_fit_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        set_reserve(dir.path(), 1 << 20).unwrap();
        assert!(set_reserve(dir.path(), 1 << 60).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn the_length_of_the_wal_and_its_preallocated_space_are_measured_separately() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = File::create(dir.path().join("000004.log")).unwrap();
        log.write_all(&[1; 5_000]).unwrap();
        fs::write(dir.path().join("LOG"), [1; 9]).unwrap();
        let before = FileSizes::of(dir.path()).preallocated_bytes;
        fallocate(&log, FallocateFlags::KEEP_SIZE, 0, 4 << 20).unwrap();
        let FileSizes { wal_bytes, preallocated_bytes, .. } = FileSizes::of(dir.path());
        assert_eq!(wal_bytes, 5_000);
        assert!(
            before < 64 << 10 && preallocated_bytes > 4_000_000,
            "{before} {preallocated_bytes}"
        );
    }

    #[test]
    fn a_missing_store_is_measured_at_its_nearest_ancestor() {
        let dir = tempfile::tempdir().unwrap();
        let room = measure(&dir.path().join("default/store"), 7).unwrap().usage.room;
        assert!(room.total_bytes > 0 && room.free_bytes <= room.total_bytes);
        assert_eq!((room.reserve_bytes, room.wal_bytes, room.memtable_bytes), (0, 0, 7));
    }
}
