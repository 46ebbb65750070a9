//! Finds the traces of earlier data in the data directory: a store that the node would not open, or an archive that it would
//! no longer read.
//!
//! Each start records the place of the archive in a file outside the store, so that `check-config` can warn while the old
//! node still has the store open. A missing file only costs that warning.

use std::fs;
use std::path::{Path, PathBuf};

use ankusa_actors::model::backup::CURRENT;
use rustix::process::{FlockType, fcntl_getlk};
use tracing::warn;

use super::sink_history;
use crate::config::{Config, Role};
use crate::rocks::RESTORE_MARKER;

const ARCHIVE_FILE: &str = "archive-place";

pub(crate) fn warnings(config: &Config) -> Vec<String> {
    let outcome =
        if config.backup.enabled { "unless it finds a backup" } else { "without its hooks" };
    let store =
        earlier_store(config).map(|found| format!("{found}. The node starts empty, {outcome}"));
    store.into_iter().chain(moved_archive(config)).collect()
}

fn has_store(instance: &Path) -> bool {
    [CURRENT, RESTORE_MARKER].iter().any(|file| instance.join("store").join(file).exists())
}

/// Whether another process has RocksDB's lock on the store.
fn is_open(instance: &Path) -> bool {
    let lock = fs::File::open(instance.join("store/LOCK"));
    lock.is_ok_and(|lock| matches!(fcntl_getlk(lock, &FlockType::WriteLock.into()), Ok(Some(_))))
}

/// Describes the evidence of an earlier store, if the node has none.
pub(super) fn earlier_store(config: &Config) -> Option<String> {
    let own = config.instance_dir();
    if !config.has_store() || has_store(&own) {
        return None;
    }
    if [sink_history::path(config), own.join(ARCHIVE_FILE)].iter().any(|file| file.exists()) {
        return Some(format!(
            "node.data_dir: a node has run in {}, but its store is gone",
            own.display()
        ));
    }
    let is_abandoned = |other: &PathBuf| {
        let is_drained =
            other.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"drain-"));
        has_store(other) && !is_drained && !is_open(other)
    };
    let others = fs::read_dir(&config.node.data_dir).ok()?.flatten().map(|entry| entry.path());
    let other = others.filter(is_abandoned).min()?;
    Some(format!("node.instance: {} has no store, but {} has one", own.display(), other.display()))
}

fn archive_place(config: &Config) -> Option<String> {
    let archives = config.has_store() && config.has_role(Role::Storage);
    archives.then(|| config.storage.store.shown(&config.local_root()))
}

fn moved_archive(config: &Config) -> Option<String> {
    let (now, default) = (archive_place(config)?, config.local_root());
    let before =
        fs::read_to_string(config.instance_dir().join(ARCHIVE_FILE)).ok().or_else(|| {
            // A release that kept no record may have used the default.
            default.join("archive").exists().then(|| format!("local {}", default.display()))
        })?;
    (Path::new(&before) != Path::new(&now) && !before.is_empty()).then(|| {
        format!(
            "storage: the archive was in {before}, and is now in {now}. If these are different stores, copy its objects, and \
             run `ankusa ctl archive reconcile`; until then the hooks that it has cannot be read"
        )
    })
}

/// Records the place of the archive.
pub(super) fn record(config: &Config) {
    let file = config.instance_dir().join(ARCHIVE_FILE);
    let place =
        archive_place(config).filter(|now| fs::read_to_string(&file).ok().as_ref() != Some(now));
    if let Some(Err(error)) = place.map(|place| fs::write(&file, place)) {
        warn!(%error, path = %file.display(), "cannot record the place of the archive; the next start cannot warn if it changes");
    }
}
