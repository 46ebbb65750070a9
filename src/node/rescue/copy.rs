//! The directory of a copy, and the space that it may take.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::store::RoomLimits;
use tokio::time::{Instant, sleep};

use super::WATCH_EVERY;
use crate::config::Config;
use crate::rocks;

pub(crate) const STORE: &str = "store";

/// The time in which a process that was just killed releases its lock.
const RELEASED_WITHIN: Duration = Duration::from_secs(2);

/// The space that stays free above a node's limits, for the writes between two checks: this much, or this share of the volume.
const MARGIN_BYTES: u64 = 256 << 20;
const MARGIN_SHARE: u64 = 16;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("cannot create {path}: {source}")]
    Create { path: PathBuf, source: io::Error },
    #[error("another drain is using {0}")]
    InUse(PathBuf),
    #[error("cannot remove {path}: {source}")]
    Remove { path: PathBuf, source: io::Error },
    #[error(
        "the copy does not fit node.data_dir: {free_mib} MiB are free, of which {floor_mib} MiB are kept for this host's \
         node. Enlarge the volume, or run `ankusa drain --node` on another host"
    )]
    Full { free_mib: u64, floor_mib: u64 },
}

/// The parent of the copies that a node's children keep.
pub(crate) fn copies(config: &Config) -> PathBuf {
    config.instance_dir().join("rescue")
}

/// Returns the place of the copy of `node` in `parent`.
pub(crate) fn directory_of(parent: &Path, node: &str) -> PathBuf {
    parent.join(format!("drain-node-{}", node.replace('/', "%")))
}

/// A directory that this process has locked.
pub(crate) struct CopyDirectory {
    path: PathBuf,
    _lock: File,
}

impl CopyDirectory {
    /// Creates the directory if it is missing.
    pub(crate) async fn lock(path: PathBuf) -> Result<Self, CopyError> {
        Self::lock_within(path, RELEASED_WITHIN).await
    }

    /// Like [`Self::lock`], and waits this long for another process to release the directory.
    pub(super) async fn lock_within(path: PathBuf, limit: Duration) -> Result<Self, CopyError> {
        let began = Instant::now();
        loop {
            let opened = rocks::create_synced(&path).and_then(|()| File::open(&path));
            let lock = opened.map_err(|source| CopyError::Create { path: path.clone(), source })?;

            // On a file system without locks, RocksDB reports the problem.
            if !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
                return Ok(Self { path, _lock: lock });
            }
            if began.elapsed() > limit {
                return Err(CopyError::InUse(path));
            }
            sleep(WATCH_EVERY).await;
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn has_store(&self) -> bool {
        self.path.join(STORE).exists()
    }

    /// Removes the store. `CURRENT` is first, so that an interruption leaves no database that lacks files.
    pub(crate) async fn clear(&self) -> Result<(), CopyError> {
        let store = self.path.join(STORE);
        self.check_removal(fs::remove_file(store.join("CURRENT")))?;
        self.check_removal(tokio::fs::remove_dir_all(store).await)
    }

    pub(crate) async fn remove(self) -> Result<(), CopyError> {
        self.clear().await?;
        self.check_removal(tokio::fs::remove_dir_all(&self.path).await)
    }

    /// Checks the result of a removal. A missing file is no error.
    fn check_removal(&self, result: io::Result<()>) -> Result<(), CopyError> {
        match result {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(source) => Err(CopyError::Remove { path: self.path.clone(), source }),
        }
    }
}

/// The space of a file system. One that reports no size has no limit.
#[derive(Clone, Copy, Default)]
pub(crate) struct VolumeSpace {
    free_bytes: u64,
    pub(crate) total_bytes: u64,
}

impl VolumeSpace {
    pub(crate) fn of(path: &Path) -> Self {
        let Ok(disk) = rustix::fs::statvfs(path) else { return Self::default() };
        Self {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        }
    }

    /// Returns the free space that a copy leaves to a node with these limits.
    pub(crate) fn floor(self, node: RoomLimits) -> u64 {
        let margin = MARGIN_BYTES.min(self.total_bytes / MARGIN_SHARE);
        node.resume_free_bytes.saturating_add(node.reserve_bytes).saturating_add(margin)
    }

    /// Checks that `floor_bytes` stay free after `wanted_bytes` more are written.
    pub(crate) fn check(self, wanted_bytes: u64, floor_bytes: u64) -> Result<(), CopyError> {
        if self.total_bytes == 0 || self.free_bytes >= wanted_bytes.saturating_add(floor_bytes) {
            return Ok(());
        }
        Err(CopyError::Full { free_mib: self.free_bytes >> 20, floor_mib: floor_bytes >> 20 })
    }
}

/// Returns an error once `directory` has a store, and less space than the floor is free.
pub(crate) async fn until_full(directory: &Path, floor_bytes: impl Fn() -> u64) -> CopyError {
    loop {
        if let Err(error) = VolumeSpace::of(&directory.join(STORE)).check(0, floor_bytes()) {
            return error;
        }
        sleep(WATCH_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_leaves_more_than_the_limits_of_the_node() {
        let space = VolumeSpace { free_bytes: 1_000, total_bytes: 1_600 };
        let limits = RoomLimits { reserve_bytes: 200, min_free_bytes: 1, resume_free_bytes: 300 };
        let fits = |bytes| space.check(bytes, space.floor(limits)).is_ok();
        assert_eq!([400, 401].map(fits), [true, false]);
    }
}
