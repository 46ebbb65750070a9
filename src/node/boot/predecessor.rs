//! Finds the traces of earlier data in the data directory: a store that the node would not open, an archive that it would
//! no longer read, or history that it would delete.
//!
//! Each start records the place of the archive, and whether history is on, in files outside the store, so that
//! `check-config` can warn while the old node still has the store open. A missing file only costs that warning.
//! The recorded place also decides whether a start begins to move the archive into a bucket.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::model::backup::CURRENT;
use ankusa_actors::model::claim;
use ankusa_actors::ports::{Blob, BlobScope};
use rustix::process::{FlockType, fcntl_getlk};
use tracing::warn;

use crate::blob::local_fs::{LocalFs, LocalFsSpec};
use crate::config::{Config, Role, WalType};
use crate::node::sink_history;
use crate::rocks::RESTORE_MARKER;

const ARCHIVE_FILE: &str = "archive-place";
const HISTORY_FILE: &str = "history-on";

/// The beginning of a recorded place that is a directory.
const LOCAL: &str = "local ";

/// Returns the warnings about the earlier data that a start with `config` would leave behind.
pub(crate) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(found) = earlier_store(config) {
        let outcome =
            if config.backup.enabled { "unless it finds a backup" } else { "without its hooks" };
        warnings.push(format!("{found}. The node starts empty, {outcome}"));
    }
    warnings.extend(moved_archive(config));
    warnings.extend(removed_history(config));
    warnings
}

pub(super) fn has_store(instance: &Path) -> bool {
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

    // Only a node that has started writes these files.
    if [sink_history::path(config), own.join(ARCHIVE_FILE)].iter().any(|file| file.exists()) {
        return Some(format!(
            "node.data_dir: a node has run in {}, but its store is gone",
            own.display()
        ));
    }

    // The instance may have been renamed. The store of a drain or of a running node is no sign of that.
    let is_abandoned = |other: &PathBuf| {
        let is_drained =
            other.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"drain-"));
        has_store(other) && !is_drained && !is_open(other)
    };
    let others = fs::read_dir(&config.node.data_dir).ok()?.flatten().map(|entry| entry.path());
    let other = others.filter(is_abandoned).min()?;
    Some(format!("node.instance: {} has no store, but {} has one", own.display(), other.display()))
}

/// Describes the places in which a node without a store looks for a backup.
pub(in crate::node) fn backup_places(config: &Config) -> Vec<String> {
    let backups =
        config.object_stores().into_iter().filter(|named| named.scope == BlobScope::Backup);
    let root = config.local_root();
    backups
        .map(|named| format!("{} under {}backup/", named.store.shown(&root), named.prefix))
        .collect()
}

/// Describes the place of the archive. A directory has its absolute path, since the next start may run in another one.
fn archive_place(config: &Config) -> Option<String> {
    if !config.has_store() || !config.has_role(Role::Storage) {
        return None;
    }
    let (store, default) = (&config.storage.store, config.local_root());
    Some(match store.local_root(&default) {
        Some(root) => format!("{LOCAL}{}", std::path::absolute(&root).unwrap_or(root).display()),
        None => store.shown(&default),
    })
}

/// Whether a recorded place is `directory`, however its path is spelled.
fn is_directory(place: &str, directory: &Path) -> bool {
    let Some(recorded) = place.strip_prefix(LOCAL).map(Path::new) else { return false };

    // Earlier releases recorded a relative path, but not the directory in which they ran.
    if recorded.is_relative() {
        let is_name = |part: &Component<'_>| matches!(part, Component::Normal(_));
        let names: PathBuf = recorded.components().filter(is_name).collect();
        let resolved = std::path::absolute(directory).unwrap_or_default();
        if resolved.ends_with(names) && directory.is_dir() {
            return true;
        }
    }

    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    recorded == directory || inode(recorded).is_some_and(|found| Some(found) == inode(directory))
}

/// Whether a recorded place is the object store in the data directory. That directory may have been moved, copied or mounted
/// elsewhere since, together with the record.
fn is_in_data_dir(place: &str, config: &Config) -> bool {
    let root = config.local_root();
    let within_data_dir = root.strip_prefix(&config.node.data_dir).unwrap_or(&root);
    let is_at_same_position =
        place.strip_prefix(LOCAL).is_some_and(|path| Path::new(path).ends_with(within_data_dir));
    is_directory(place, &root) || (is_at_same_position && root.is_dir())
}

/// Whether a recorded place is the configured one, which `archive_place` describes as `now`.
fn is_same_place(place: &str, now: &str, config: &Config) -> bool {
    let default = config.local_root();
    match config.storage.store.local_root(&default) {
        _ if place == now => true,
        Some(root) if root == default => is_in_data_dir(place, config),
        Some(root) => is_directory(place, &root),
        None => false,
    }
}

fn has_bucket(config: &Config) -> bool {
    config.storage.store.local_root(&config.local_root()).is_none()
}

/// Returns the object store in the data directory, if it exists although the archive is in a bucket.
pub(in crate::node) fn local_archive(config: &Config) -> Option<Arc<dyn Blob>> {
    let root = config.local_root();
    (has_bucket(config) && root.is_dir())
        .then(|| Arc::new(LocalFs::new(&LocalFsSpec { root })) as _)
}

/// Whether the last start had its archive in the data directory, and `config` has a bucket. Another directory is not moved:
/// it may be a mount of that same bucket, whose objects the move would delete.
pub(super) fn begins_archive_move(config: &Config) -> bool {
    let recorded = fs::read_to_string(config.instance_dir().join(ARCHIVE_FILE));
    archive_place(config).is_some()
        && has_bucket(config)
        && recorded.is_ok_and(|before| is_in_data_dir(&before, config))
}

/// Claim packs are not moved with the archive.
fn local_claims(config: &Config) -> Option<String> {
    let directory = config.local_root().join(claim::PREFIX);
    let follows_storage =
        config.claim_check.store.is_none() && config.claim_check.stores.is_empty();
    (follows_storage && directory.exists()).then(|| {
        format!(
            "storage: the claim packs in {} are not moved to the bucket, so the references that were already delivered \
             cannot be redeemed, and an erase does not delete those packs. To keep them in use, add \
             `claim_check: {{store: {{type: local}}}}`",
            directory.display()
        )
    })
}

fn moved_archive(config: &Config) -> Option<String> {
    if has_store(&config.instance_dir()) && begins_archive_move(config) {
        return local_claims(config);
    }
    let now = archive_place(config)?;
    let default = config.local_root();
    let before = match fs::read_to_string(config.instance_dir().join(ARCHIVE_FILE)) {
        Ok(recorded) => recorded,
        // A release that kept no record may have used the default.
        Err(_) if default.join("archive").exists() => format!("{LOCAL}{}", default.display()),
        Err(_) => return None,
    };
    if before.is_empty() || is_same_place(&before, &now, config) {
        return None;
    }

    Some(format!(
        "storage: the archive was in {before}, and is now in {now}. If these are different stores, copy its objects, and \
         run `ankusa ctl archive reconcile`; until then the hooks that it has cannot be read"
    ))
}

fn removed_history(config: &Config) -> Option<String> {
    let own = config.instance_dir();
    let had_history = config.has_store() && has_store(&own) && own.join(HISTORY_FILE).exists();
    let text = "history was turned off: the node deletes its stored history, beginning ten minutes after its start. To \
                keep the history, restore the section and restart before then";
    (had_history && config.history.is_none()).then(|| text.to_owned())
}

pub(super) fn record_history(config: &Config) {
    let file = config.instance_dir().join(HISTORY_FILE);
    let recorded = match config.history {
        Some(_) if config.wal.kind == WalType::None => Ok(()),
        Some(_) => fs::write(&file, ""),
        None => fs::remove_file(&file),
    };
    if let Err(error) = recorded
        && error.kind() != ErrorKind::NotFound
    {
        warn!(%error, path = %file.display(), "cannot record whether history is on; the next start cannot warn if that changes");
    }
}

pub(super) fn record_archive_place(config: &Config) {
    let Some(place) = archive_place(config) else { return };
    let file = config.instance_dir().join(ARCHIVE_FILE);
    if fs::read_to_string(&file).is_ok_and(|recorded| recorded == place) {
        return;
    }
    if let Err(error) = fs::write(&file, place) {
        warn!(%error, path = %file.display(), "cannot record the place of the archive; the next start cannot warn if it changes");
    }
}

#[cfg(test)]
mod tests {
    use ankusa_actors::history::HistoryConfig;

    use super::*;

    #[test]
    fn a_directory_is_recognized_however_its_path_is_spelled() {
        let (directory, mut config) = (tempfile::tempdir().unwrap(), Config::default());
        let base = directory.path();
        config.node.data_dir = base.join("data");
        fs::create_dir_all(config.local_root()).unwrap();
        fs::create_dir(base.join("hooks")).unwrap();
        std::os::unix::fs::symlink(config.local_root(), base.join("link")).unwrap();
        let place = |path: &str| format!("local {}", path.replace('~', base.to_str().unwrap()));

        for (path, is_default, is_hooks) in [
            ("~/data/default/segments", true, false),
            ("./data/default/segments", true, false),
            ("~/link", true, false),
            ("/before/a/move/default/segments", true, false),
            ("~/data/../hooks/", false, true),
            ("../hooks", false, true),
            ("other/hooks", false, false),
            ("/mnt/hooks", false, false),
        ] {
            assert_eq!(is_in_data_dir(&place(path), &config), is_default, "{path}");
            assert_eq!(is_directory(&place(path), &base.join("hooks")), is_hooks, "{path}");
        }
    }

    #[test]
    fn turning_history_off_warns_until_the_node_has_started_without_it() {
        let (directory, mut off) =
            (tempfile::tempdir().unwrap(), Config { history: None, ..Config::default() });
        off.node.data_dir = directory.path().to_owned();
        let on = Config { history: Some(HistoryConfig::default()), ..off.clone() };
        let store = off.instance_dir().join("store");
        fs::create_dir_all(&store).unwrap();
        fs::write(store.join(CURRENT), "").unwrap();
        let warns = |config: &Config| warnings(config).concat().contains("history was turned off");
        assert!(!warns(&off));
        record_history(&on);
        assert!(warns(&off) && !warns(&on));
        record_history(&off);
        assert!(!warns(&off));
    }
}
