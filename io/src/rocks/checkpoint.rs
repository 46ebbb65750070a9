//! Checkpoints: a directory of hard links to the database's files, which exists while a backup reads it. Without
//! hard links, most files are [read in place](super::checkpoint_in_place).

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::ports::{BlobError, BlobSource, Checkpoint, KvError};
use async_trait::async_trait;
use bytes::Bytes;
use rocksdb::DB;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tracing::warn;

use super::error::{class_of_io, kv_error};
use super::probe::make_private;
use super::{checkpoint_in_place, guard, salvage, stats};

const NAME: &str = "store.checkpoint";

/// The size of the WAL from which every checkpoint flushes.
const SHORT_WAL_BYTES: u64 = 1 << 20;

/// Decides whether a checkpoint of hard links first flushes the memtables. Without hard links, every checkpoint does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushPolicy {
    Always,
    /// See [`link_unflushed`].
    UnlessWalSuffices,
}

/// Returns the paths that a checkpoint may have: next to the store, or inside it if hard links cannot cross from the
/// store to its parent.
fn locations(store: &Path) -> [PathBuf; 2] {
    [store.with_file_name(NAME), store.join(NAME)]
}

/// Removes the checkpoint that a killed process left. Its links would keep deleted files on the disk.
///
/// # Errors
/// The file system's error.
pub fn remove_checkpoint(store: &Path) -> io::Result<()> {
    // RocksDB builds a checkpoint under a `.tmp` name and then renames it.
    let paths = locations(store).map(|path| [path.with_added_extension("tmp"), path]);
    for path in paths.as_flattened() {
        match fs::symlink_metadata(path) {
            Ok(found) if found.is_dir() => fs::remove_dir_all(path)?,
            Ok(_link) => fs::remove_file(path)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Undoes one `disable_file_deletions`, unless the database has been closed.
type EnableDeletions = Box<dyn FnOnce() + Send + Sync>;

/// Creates a checkpoint. `turn` is held until its directory has been removed.
pub(super) fn create(
    db: &DB,
    turn: OwnedMutexGuard<()>,
    enable_deletions: EnableDeletions,
    flush: FlushPolicy,
) -> Result<Checkpoint, KvError> {
    let store = db.path();
    remove_checkpoint(store).map_err(io_failure)?;

    // Device numbers do not reveal a bind mount, so this tries a link.
    let trial_link = locations(store)
        .into_iter()
        .find(|path| fs::hard_link(store.join("CURRENT"), path).is_ok());
    let has_hard_links = trial_link.is_some();
    let path = trial_link.unwrap_or_else(|| store.join(NAME));

    // From here on, an error drops `directory`, which cleans up.
    let mut directory = CheckpointDirectory {
        store: store.to_owned(),
        path,
        turn: Some(turn),
        enable_deletions: None,
    };
    let read_in_place = if has_hard_links {
        // The trial link has the directory's name.
        fs::remove_file(&directory.path).map_err(io_failure)?;
        link_files(db, &directory.path, flush)?;
        Vec::new()
    } else {
        db.disable_file_deletions().map_err(|error| kv_error("checkpoint", error))?;
        directory.enable_deletions = Some(enable_deletions);
        let files = checkpoint_in_place::live_files(db)?;
        checkpoint_in_place::copy_growing(store, &files, &directory.path).map_err(io_failure)?
    };
    make_private(&directory.path);

    if let Err(error) = guard::after_checkpoint(store, &directory.path) {
        warn!(%error, "cannot seal the store's new manifest; the next backup tries again");
    }

    let mut files = list_files(&Arc::new(directory), read_in_place).map_err(io_failure)?;
    if flush == FlushPolicy::UnlessWalSuffices {
        // Only RocksDB's own tools read this file, and each open writes a new one.
        files.retain(|name, _| !name.starts_with("OPTIONS-"));
    }
    Ok(files)
}

fn io_failure(error: io::Error) -> KvError {
    KvError { class: class_of_io(&error), op: "checkpoint", detail: format!("{NAME}: {error}") }
}

/// Creates the directory `path`, with hard links to the database's files.
fn link_files(db: &DB, path: &Path, flush: FlushPolicy) -> Result<(), KvError> {
    if flush == FlushPolicy::UnlessWalSuffices && link_unflushed(db, path) {
        return Ok(());
    }

    // The attempt without a flush may have left its directory.
    remove_checkpoint(db.path()).map_err(io_failure)?;
    let created = rocksdb::checkpoint::Checkpoint::new(db)
        .and_then(|checkpoint| checkpoint.create_checkpoint(path));
    created.map_err(|error| {
        // An error that does not name the checkpoint came from the database's own files.
        let op = if error.as_ref().contains(NAME) { "checkpoint" } else { "flush" };
        kv_error(op, error)
    })
}

/// Creates a checkpoint whose newest rows are only in its WAL. Returns `false` unless that WAL is short and has them all.
/// A flush then takes the rows from memory, so a WAL that the disk has damaged costs the backup nothing.
fn link_unflushed(db: &DB, path: &Path) -> bool {
    if stats::wal_bytes(db.path()) >= SHORT_WAL_BYTES {
        return false;
    }
    let sequence = db.latest_sequence_number();
    let Ok(checkpoint) = rocksdb::checkpoint::Checkpoint::new(db) else { return false };
    // RocksDB flushes only if the WAL has reached the given size.
    if checkpoint.create_checkpoint_with_log_size(path, u64::MAX).is_err() {
        return false;
    }
    guard::has_complete_wal(path, sequence).unwrap_or(false)
}

/// Returns the files that are read in place and those in `directory`, by name. Each keeps the directory alive.
fn list_files(
    directory: &Arc<CheckpointDirectory>,
    read_in_place: Vec<PathBuf>,
) -> io::Result<Checkpoint> {
    let mut paths = read_in_place;
    for entry in fs::read_dir(&directory.path)? {
        paths.push(entry?.path());
    }

    let mut files = Checkpoint::new();
    for path in paths {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bytes = fs::metadata(&path)?.len();
        files.insert(
            name,
            Arc::new(CheckpointFile { path, bytes, _directory: Arc::clone(directory) }),
        );
    }
    Ok(files)
}

/// Dropping it enables file deletions again, removes the directory, and then lets the next checkpoint start.
struct CheckpointDirectory {
    store: PathBuf,
    path: PathBuf,
    turn: Option<OwnedMutexGuard<()>>,
    /// Set if files are read in place.
    enable_deletions: Option<EnableDeletions>,
}

impl Drop for CheckpointDirectory {
    fn drop(&mut self) {
        let store = self.store.clone();
        let turn = self.turn.take();
        let enable_deletions = self.enable_deletions.take();
        let remove = move || {
            if let Some(enable_deletions) = enable_deletions {
                enable_deletions();
            }
            if let Err(error) = remove_checkpoint(&store) {
                warn!(%error, "cannot remove the backup's checkpoint");
            }
            drop(turn);
        };

        // Deleting the last link to a large file is slow.
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

/// Opened for each read, because a checkpoint may have more files than the process has descriptors.
struct CheckpointFile {
    path: PathBuf,
    bytes: u64,
    _directory: Arc<CheckpointDirectory>,
}

#[async_trait]
impl BlobSource for CheckpointFile {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, BlobError> {
        let path = self.path.clone();
        let read = tokio::task::spawn_blocking(move || {
            let length = usize::try_from(range.end - range.start).map_err(io::Error::other)?;
            let mut chunk = vec![0; length];
            File::open(path)?.read_exact_at(&mut chunk, range.start)?;
            Ok(Bytes::from(chunk))
        });
        let read = read.await.unwrap_or_else(|error| Err(io::Error::other(error)));
        read.map_err(|error| BlobError::Transport(format!("{}: {error}", self.path.display())))
    }

    async fn is_intact(&self) -> Result<bool, BlobError> {
        let path = self.path.clone();
        let checked = tokio::task::spawn_blocking(move || salvage::is_intact(&path)).await;
        let checked = checked.unwrap_or_else(|error| Err(io::Error::other(error)));
        checked.map_err(|error| BlobError::Transport(error.to_string()))
    }
}
