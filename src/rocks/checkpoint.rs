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

/// Where a checkpoint may be: next to the store, or inside it if hard links cannot cross from the store to its parent.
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
    must_flush: bool,
) -> Result<Checkpoint, KvError> {
    let failed = |error: io::Error| KvError {
        class: class_of_io(&error),
        op: "checkpoint",
        detail: format!("{NAME}: {error}"),
    };
    let store = db.path();
    remove_checkpoint(store).map_err(failed)?;
    // Device numbers do not reveal a bind mount, so this tries a link.
    let linkable = locations(store)
        .into_iter()
        .find(|path| fs::hard_link(store.join("CURRENT"), path).is_ok());
    let path = linkable.clone().unwrap_or_else(|| store.join(NAME));
    let mut directory =
        Directory { store: store.to_owned(), path, turn: Some(turn), enable_deletions: None };
    let mut paths = if linkable.is_some() {
        fs::remove_file(&directory.path).map_err(failed)?;
        if must_flush || link_unflushed(db, &directory.path).is_none() {
            remove_checkpoint(store).map_err(failed)?;
            let created = rocksdb::checkpoint::Checkpoint::new(db)
                .and_then(|checkpoint| checkpoint.create_checkpoint(&directory.path));
            // An error that does not name the checkpoint came from the database's own files.
            let op = |error: &rocksdb::Error| {
                if error.as_ref().contains(NAME) { "checkpoint" } else { "flush" }
            };
            created.map_err(|error| kv_error(op(&error), error))?;
        }
        Vec::new()
    } else {
        db.disable_file_deletions().map_err(|error| kv_error("checkpoint", error))?;
        directory.enable_deletions = Some(enable_deletions);
        let files = checkpoint_in_place::live_files(db)?;
        checkpoint_in_place::copy_growing(store, &files, &directory.path).map_err(failed)?
    };
    let directory = Arc::new(directory);
    make_private(&directory.path);
    if let Err(error) = guard::after_checkpoint(store, &directory.path) {
        warn!(%error, "cannot seal the store's new manifest; the next backup tries again");
    }
    for entry in fs::read_dir(&directory.path).map_err(failed)? {
        paths.push(entry.map_err(failed)?.path());
    }
    let file = |path: PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let bytes = fs::metadata(&path).map_err(failed)?.len();
        let source = CheckpointFile { path, bytes, _directory: Arc::clone(&directory) };
        Ok((name, Arc::new(source) as Arc<dyn BlobSource>))
    };
    let mut files = paths.into_iter().map(file).collect::<Result<Checkpoint, KvError>>()?;
    // Only RocksDB's own tools read this file, and each open writes a new one.
    files.retain(|name, _| must_flush || !name.starts_with("OPTIONS-"));
    Ok(files)
}

/// Creates a checkpoint whose newest rows are only in its WAL. Returns `None` unless that WAL is short and has them all.
/// A flush then takes the rows from memory, so a WAL that the disk has damaged costs the backup nothing.
fn link_unflushed(db: &DB, path: &Path) -> Option<()> {
    if stats::wal_bytes(db.path()) >= SHORT_WAL_BYTES {
        return None;
    }
    let sequence = db.latest_sequence_number();
    let checkpoint = rocksdb::checkpoint::Checkpoint::new(db).ok()?;
    checkpoint.create_checkpoint_with_log_size(path, u64::MAX).ok()?;
    guard::has_complete_wal(path, sequence).ok()?.then_some(())
}

struct Directory {
    store: PathBuf,
    path: PathBuf,
    turn: Option<OwnedMutexGuard<()>>,
    /// Set if files are read in place.
    enable_deletions: Option<EnableDeletions>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        let (store, turn) = (self.store.clone(), self.turn.take());
        let enable_deletions = self.enable_deletions.take();
        let remove = move || {
            enable_deletions.into_iter().for_each(|enable| enable());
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
    _directory: Arc<Directory>,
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
            File::open(path)?.read_exact_at(&mut chunk, range.start).map(|()| Bytes::from(chunk))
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
