//! Checks of the store's volume: its size, and which object stores share it.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::ports::{BlobScope, SharedVolume};
use ankusa_actors::store::StoreConfig;
use tracing::warn;

use crate::config::{Config, Role, SECONDARY};

const MIB: u64 = 1 << 20;

/// The smallest supported volume.
const MIN_VOLUME_BYTES: u64 = 256 * MIB;

/// The least that a file system must report. Its metadata may take a quarter of a small volume.
const MIN_FILE_SYSTEM_BYTES: u64 = MIN_VOLUME_BYTES / 4 * 3;

/// The longest wait for the device of a directory, which may be on an unresponsive network mount.
const STAT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "node.data_dir: the volume is too small: its file system has {} MiB, and the minimum is a volume of {} MiB \
     ({} MiB after formatting)",
    .total_bytes / MIB,
    MIN_VOLUME_BYTES / MIB,
    MIN_FILE_SYSTEM_BYTES / MIB
)]
pub(crate) struct SmallVolume {
    total_bytes: u64,
}

/// Checks the size of the store's file system; 0 means that it reports none.
///
/// # Errors
/// It is too small for a new store. An existing store must still deliver its hooks, and an operator who has set the floor
/// has sized the node for this volume, so both get only a warning.
pub(super) fn check_size(
    config: &StoreConfig,
    total_bytes: u64,
    is_new: bool,
) -> Result<(), SmallVolume> {
    if total_bytes == 0 || total_bytes >= MIN_FILE_SYSTEM_BYTES {
        return Ok(());
    }

    let problem = SmallVolume { total_bytes };
    if is_new && config.min_free_bytes == StoreConfig::default().min_free_bytes {
        return Err(problem);
    }
    warn!("{problem}; the node may not recover by itself when the disk is full");
    Ok(())
}

/// Returns the enabled object stores that are directories on the file system of `store`.
pub(super) async fn shared_with(config: &Config, store: &Path) -> SharedVolume {
    let mut shared = SharedVolume::default();
    let Some(store_device) = device(store.to_owned(), true).await else { return shared };

    for named in config.object_stores() {
        let is_shared = match named.scope {
            BlobScope::Segments if config.has_role(Role::Storage) => &mut shared.archive,
            BlobScope::Backup if config.backup.enabled && named.name == SECONDARY => {
                &mut shared.secondary_backup
            }
            BlobScope::Backup if config.backup.enabled => &mut shared.primary_backup,
            BlobScope::Segments | BlobScope::Backup | BlobScope::Claims => continue,
        };
        let Some(root) = named.store.local_root(&config.local_root()) else { continue };

        // A configured root for backups is never created. If it is missing, its volume is not mounted yet.
        let is_created = named.scope == BlobScope::Segments || root == config.local_root();
        *is_shared = device(root, is_created).await == Some(store_device);
    }

    shared.is_archive_expendable = shared.archive && !config.storage.is_set;
    shared
}

/// Returns the device of `path`. If the node creates a missing `path`, that is the device of its nearest ancestor.
async fn device(path: PathBuf, is_created: bool) -> Option<u64> {
    let stat = tokio::task::spawn_blocking(move || {
        let path = std::path::absolute(path).ok()?;
        let metadata = if is_created {
            path.ancestors().find_map(|ancestor| ancestor.metadata().ok())
        } else {
            path.metadata().ok()
        };
        Some(metadata?.dev())
    });
    tokio::time::timeout(STAT_TIMEOUT, stat).await.ok()?.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_store_with_the_default_floor_is_rejected_on_a_small_volume() {
        let default = StoreConfig::default();
        let error = check_size(&default, 191 * MIB, true).unwrap_err().to_string();
        assert!(error.contains("has 191 MiB, and the minimum is a volume of 256 MiB"), "{error}");
        let tuned = StoreConfig { min_free_bytes: MIB, ..StoreConfig::default() };
        for (config, mib, is_new) in
            [(&default, 192, true), (&default, 0, true), (&default, 64, false), (&tuned, 64, true)]
        {
            assert_eq!(check_size(config, mib * MIB, is_new), Ok(()), "{mib}");
        }
    }
}
