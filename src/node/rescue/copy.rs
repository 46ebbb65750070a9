//! The directory of a copy, and the space that it may take.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::node::{NodeOptions, Ports};
use ankusa_actors::rescue::Scratch;
use ankusa_actors::sources::SourceSetup;
use ankusa_actors::store::RoomLimits;
use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{WATCH_EVERY, cpu};
use crate::config::Config;
use crate::front::starting::Phase;
use crate::node::restore::{self, Booted};
use crate::node::{assembly, parts};
use crate::rocks::{self, Contents};
use crate::telemetry::metrics::Metrics;

const STORE: &str = "store";

/// The time in which a process that was just killed releases its lock.
const RELEASED_WITHIN: Duration = Duration::from_secs(2);

/// The space that stays free above a node's limits, for the writes between two checks: this much, or this share of the volume.
const MARGIN_BYTES: u64 = 256 << 20;
const MARGIN_SHARE: u64 = 16;

/// A directory that this process has locked.
pub(crate) struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    /// Creates the directory if it is missing.
    pub(crate) async fn lock(path: PathBuf) -> Result<Self, String> {
        let began = Instant::now();
        loop {
            let opened = rocks::create_synced(&path).and_then(|()| File::open(&path));
            let lock = opened.map_err(|it| format!("cannot create {}: {it}", path.display()))?;
            // On a file system without locks, RocksDB reports the problem.
            if !matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
                return Ok(Self { path, _lock: lock });
            } else if began.elapsed() > RELEASED_WITHIN {
                return Err(format!("another drain is using {}", path.display()));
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
    pub(super) async fn clear(&self) -> Result<(), String> {
        let store = self.path.join(STORE);
        self.removed(fs::remove_file(store.join("CURRENT")))?;
        self.removed(tokio::fs::remove_dir_all(store).await)
    }

    pub(crate) async fn remove(self) -> Result<(), String> {
        self.clear().await?;
        self.removed(tokio::fs::remove_dir_all(&self.path).await)
    }

    fn removed(&self, result: io::Result<()>) -> Result<(), String> {
        let error = result.err().filter(|error| error.kind() != ErrorKind::NotFound);
        error.map_or(Ok(()), |it| Err(format!("cannot remove {}: {it}", self.path.display())))
    }
}

/// A file system that reports no size has no limit.
#[derive(Clone, Copy, Default)]
pub(super) struct Space {
    free_bytes: u64,
    pub(super) total_bytes: u64,
}

impl Space {
    pub(super) fn of(path: &Path) -> Self {
        rustix::fs::statvfs(path).map_or(Self::default(), |it| Self {
            free_bytes: it.f_bavail.saturating_mul(it.f_frsize),
            total_bytes: it.f_blocks.saturating_mul(it.f_frsize),
        })
    }

    /// Returns the free space that a copy leaves to a node with these limits.
    pub(super) fn floor(self, node: RoomLimits) -> u64 {
        let margin = MARGIN_BYTES.min(self.total_bytes / MARGIN_SHARE);
        node.resume_free_bytes.saturating_add(node.reserve_bytes).saturating_add(margin)
    }

    fn check(self, wanted_bytes: u64, floor_bytes: u64) -> Result<(), String> {
        if self.total_bytes == 0 || self.free_bytes >= wanted_bytes.saturating_add(floor_bytes) {
            return Ok(());
        }
        let [free, floor] = [self.free_bytes, floor_bytes].map(|bytes| bytes >> 20);
        Err(format!(
            "the copy does not fit node.data_dir: {free} MiB are free, of which {floor} MiB are kept for this host's node. \
             Enlarge the volume, or run `ankusa drain --node` on another host"
        ))
    }
}

/// Returns an error once `directory` has a store, and less space than the floor is free.
pub(super) async fn until_full(directory: &Path, floor_bytes: impl Fn() -> u64) -> String {
    loop {
        if let Err(error) = Space::of(&directory.join(STORE)).check(0, floor_bytes()) {
            return error;
        }
        sleep(WATCH_EVERY).await;
    }
}

pub(super) struct OnDisk<'a> {
    pub(super) directory: &'a Directory,
    pub(super) config: Config,
    pub(super) metrics: Arc<Metrics>,
    pub(super) sources: &'a SourceSetup,
    pub(super) floor_bytes: u64,
    pub(super) stop: &'a watch::Receiver<bool>,
}

impl OnDisk<'_> {
    fn store(&self) -> PathBuf {
        self.directory.path.join(STORE)
    }

    fn ports(&self) -> Ports {
        // No object store competes for this volume, because the copy writes to none.
        let engine = rocks::RocksEngine::new(self.store(), parts::rocks_options(&self.config));
        assembly::ports(&self.config, engine, cpu(), &self.metrics)
    }
}

#[async_trait]
impl Scratch for OnDisk<'_> {
    async fn kept(&self) -> Result<Option<Ports>, String> {
        Ok(matches!(Contents::of(&self.store()), Ok(Contents::Database)).then(|| self.ports()))
    }

    async fn restore(&self, options: &NodeOptions) -> Result<Ports, String> {
        let (store, ports) = (self.store(), self.ports());
        let bytes = ankusa_actors::rescue::backup_bytes(options, &ports.cpu).await;
        Space::of(&self.directory.path).check(bytes, self.floor_bytes)?;
        let node = (ports.clone(), parts::settings(&self.config), options.clone());
        let phase = watch::Sender::new(Phase::Preparing);
        match restore::at_boot(&store, node, self.sources, &phase, self.stop).await? {
            Booted::Ready | Booted::PrimaryIsCorrupt => Ok(ports),
            Booted::Interrupted => Err("interrupted during the restore".to_owned()),
        }
    }

    async fn discard(&self) -> Result<(), String> {
        self.directory.clear().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_leaves_more_than_the_limits_of_the_node() {
        let space = Space { free_bytes: 1_000, total_bytes: 1_600 };
        let limits = RoomLimits { reserve_bytes: 200, min_free_bytes: 1, resume_free_bytes: 300 };
        let fits = |bytes| space.check(bytes, space.floor(limits)).is_ok();
        assert_eq!([400, 401].map(fits), [true, false]);
    }
}
