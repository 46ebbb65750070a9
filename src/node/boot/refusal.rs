//! Keeps a [`NameRefusal`] in the instance directory, with `store.confirm_replacement`.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::backup::{LatestInTarget, Target};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::META_STORE_ID;
use ankusa_actors::node::NameRefusal;
use ankusa_actors::ports::BlobScope;
use tracing::warn;

use super::predecessor;
use crate::config::{Config, Role, SECONDARY};
use crate::node::open::store_path;
use crate::rocks::read_only;

const FILE: &str = "name-in-use";

/// The wait for each read of the latest backup. The boot has already failed.
const PATIENCE: Duration = Duration::from_secs(10);

/// A boot error that only a person can end, so the process manager should not restart the node.
#[derive(Debug, thiserror::Error)]
#[error("replacement_unconfirmed: {0}")]
pub(crate) struct ReplacementUnconfirmed(String);

fn path(config: &Config) -> PathBuf {
    config.instance_dir().join(FILE)
}

/// Names the keys that the node writes. It includes the backups of a node without an id, which has no presence check.
fn refusal_of(config: &Config) -> NameRefusal {
    let places = config.object_stores().into_iter().filter_map(|named| {
        let contents = match named.scope {
            BlobScope::Segments if config.has_role(Role::Storage) => {
                format!("archive of {}", config.archive_config().node)
            }
            BlobScope::Backup if config.backup.enabled && named.name != SECONDARY => {
                "backups".to_owned()
            }
            BlobScope::Segments | BlobScope::Backup | BlobScope::Claims => return None,
        };
        let store = named.store.shown(&config.local_root());
        Some(format!("{contents} in {store} under /{}", config.storage.key_prefix))
    });
    NameRefusal::of(places)
}

/// Fails if an earlier refusal still applies, and otherwise deletes it. Sends no request.
pub(crate) fn check(config: &Config) -> Result<(), ReplacementUnconfirmed> {
    let path = path(config);
    if !path.exists() {
        return Ok(());
    }

    // A store that was restored from the other node's backup has that node's hooks under any name.
    let stored = fs::read(&path).unwrap_or_default();
    let has_own_store = NameRefusal::is_of_own_store(&stored);
    let has_copy = predecessor::has_store(&config.instance_dir()) && !has_own_store;
    let applies = has_copy || refusal_of(config).repeats(&stored);
    if applies && config.store.confirm_replacement {
        return Err(unconfirmed(config, has_own_store));
    }

    if let Err(error) = fs::remove_file(&path)
        && error.kind() != ErrorKind::NotFound
    {
        warn!(%error, path = %path.display(), "cannot delete the record of an earlier refusal; delete it before the next start");
    }
    Ok(())
}

/// Whether the volume's store is known not to be a copy of the store that writes the backups in `targets`.
pub(super) async fn has_unrelated_store(config: &Config, targets: &[Target]) -> bool {
    let Some(latest) = LatestInTarget::find(targets, PATIENCE).await.into_iter().next() else {
        return false;
    };
    let Some(other_id) = latest.store_id(PATIENCE).await else { return false };

    let store = store_path(config);
    let read_id = move || read_only(&store, |rows| rows.get(Cf::Default, META_STORE_ID));
    let own_id = tokio::task::spawn_blocking(read_id).await;
    matches!(own_id, Ok(Ok(Ok(own_id))) if own_id.as_deref() != Some(other_id.as_bytes()))
}

/// Records the `collision` of a volume that was empty or `has_own_store`, and returns the error of its boot.
pub(super) fn record(
    config: &Config,
    collision: &str,
    has_own_store: bool,
) -> ReplacementUnconfirmed {
    warn!("{collision}");
    let mut refusal = refusal_of(config);
    refusal.has_own_store = has_own_store;

    let path = path(config);
    if let Err(error) = write_synced(&path, &refusal.encode()) {
        warn!(%error, path = %path.display(), "cannot record the refusal; do not start this node again with these settings");
    }
    unconfirmed(config, has_own_store)
}

fn write_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
}

fn unconfirmed(config: &Config, has_own_store: bool) -> ReplacementUnconfirmed {
    let shown = |path: PathBuf| std::path::absolute(&path).unwrap_or(path).display().to_string();
    let move_store = if !predecessor::has_store(&config.instance_dir()) {
        String::new()
    } else if has_own_store {
        format!(". For that, also move the unrelated store {} away", shown(store_path(config)))
    } else {
        format!(". In both cases, also move its outdated copy {} away", shown(store_path(config)))
    };
    let leave_fleet = if config.intake.peers {
        ", and its own intake.fleet unless it is meant to rescue the other node's hooks"
    } else {
        ""
    };
    ReplacementUnconfirmed(format!(
        "another node was running with this name or prefix when this volume first started with them, so this node leaves the \
         bucket alone. To make a separate node, such as for staging, give this one its own intake.node_id and \
         storage.key_prefix{leave_fleet}. To confirm that it replaces the other node and takes its hooks, stop that node, \
         delete {}, and start again{move_store}",
        shown(path(config))
    ))
}
