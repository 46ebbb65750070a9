//! File operations that bypass RocksDB: a probe of whether the disk accepts writes, the uptime file, and durable directory creation.
//!
//! All of them use `std::fs`, so that the drills' recorder sees every call.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// A file name that RocksDB ignores. The file is in the database's own directory, which may be a mount point whose parent
/// is on another disk.
const PROBE: &str = "PROBE";
const PROBE_TEMPORARY: &str = "PROBE.tmp";

/// A file beside the database's directory, and the most bytes that are read from it.
const UPTIME: &str = "uptime";
const UPTIME_BYTES: u64 = 4_096;

/// A copy of the data directory may shift the times of its files by this much.
const COPY_TIME: Duration = Duration::from_secs(10);

/// The mode of new directories, which hold hook bodies and secrets.
const PRIVATE_MODE: u32 = 0o700;

/// Writes a small file into `store`, fsyncs it and the directory, and removes it.
pub(super) fn write_synced(store: &Path) -> io::Result<()> {
    create_synced(store)?;
    let temporary = store.join(PROBE_TEMPORARY);
    let file = store.join(PROBE);
    let written = write_and_rename(&temporary, &file, store);
    // Ignore cleanup errors: only the result of the write matters.
    let _ = fs::remove_file(&temporary);
    let _ = fs::remove_file(&file);
    written
}

fn write_and_rename(temporary: &Path, file: &Path, store: &Path) -> io::Result<()> {
    let mut probe = File::create(temporary)?;
    // A full block, so that the file system cannot store the data inline in the inode.
    probe.write_all(&[0x5a; 4_096])?;
    probe.sync_all()?;
    fs::rename(temporary, file)?;
    sync_directory(store)
}

pub(super) fn read_uptime(store: &Path) -> io::Result<Vec<u8>> {
    let mut record = Vec::new();
    File::open(store.with_file_name(UPTIME))?.take(UPTIME_BYTES).read_to_end(&mut record)?;
    Ok(record)
}

/// Keeps the file's block, so that the write needs no free space.
pub(super) fn write_uptime(store: &Path, record: &[u8], needs_sync: bool) -> io::Result<()> {
    let path = store.with_file_name(UPTIME);
    let mut file =
        File::options().write(true).create(true).truncate(false).mode(0o600).open(path)?;
    file.write_all(record)?;
    if needs_sync { file.sync_all() } else { Ok(()) }
}

/// Shows that this release has closed the store, even if no node was running on it.
pub(super) fn touch_uptime(store: &Path) -> io::Result<()> {
    File::open(store.with_file_name(UPTIME))?.set_modified(SystemTime::now())
}

/// Deletes the uptime file if the store was `closed` after its last change. An earlier release has then run without keeping
/// the file, and that period would look like the downtime after a crash.
pub(super) fn drop_stale_uptime(store: &Path, closed: SystemTime) -> io::Result<()> {
    let path = store.with_file_name(UPTIME);
    let age = closed.duration_since(fs::metadata(&path)?.modified()?).unwrap_or_default();
    if age > COPY_TIME { fs::remove_file(path) } else { Ok(()) }
}

/// Creates `directory` and its missing parents with mode 0700, making each entry durable before anything is created inside
/// it. RocksDB syncs its own directory, but not the parents. The entry of an existing directory is synced too: its creator
/// may not have done so, and losing the entry would lose everything below it.
///
/// # Errors
/// The file system's error.
pub fn create_synced(directory: &Path) -> io::Result<()> {
    let parent = match directory.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _other => Path::new("."),
    };
    if directory.is_dir() {
        // A parent that this node may not read was not created by it either.
        return match sync_directory(parent) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            synced => synced,
        };
    }

    create_synced(parent)?;
    if let Err(error) = DirBuilder::new().mode(PRIVATE_MODE).create(directory) {
        if error.kind() != io::ErrorKind::AlreadyExists {
            return Err(error);
        }
        // Either the directory was created concurrently, or a file has its name.
        if !directory.is_dir() {
            let what = format!("{} is not a directory", directory.display());
            return Err(io::Error::new(io::ErrorKind::NotADirectory, what));
        }
    }
    sync_directory(parent)
}

/// Sets mode 0700 on a directory that other code created for a new copy of the store. Errors are ignored: the directory may
/// be a mount point of another user, or on a file system without modes.
pub(super) fn make_private(directory: &Path) {
    let _ = fs::set_permissions(directory, Permissions::from_mode(PRIVATE_MODE));
}

pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
    if super::canary::NO_DIR_FSYNC.is_on() {
        return Ok(());
    }
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path().join("data/node/store");
        write_synced(&store).unwrap();
        write_synced(&store).unwrap();
        assert_eq!(fs::read_dir(&store).unwrap().count(), 0);
    }

    #[test]
    fn a_place_that_cannot_be_a_directory_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        fs::write(&file, b"").unwrap();
        let text = format!("{} is not a directory", file.display());
        assert_eq!(create_synced(&file).unwrap_err().to_string(), text);
        assert_eq!(create_synced(&file.join("node/store")).unwrap_err().to_string(), text);
        assert_eq!(write_synced(&file.join("store")).unwrap_err().to_string(), text);
    }
}
