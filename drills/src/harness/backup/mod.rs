//! Shared by the backup drills: the configuration, the node's backup routes, and booting on an empty volume.

pub mod restored;
pub mod target;

use std::path::Path;
use std::{fs, io};

use serde_json::{Value, json};

use crate::harness::archive::routes::job_at;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot};
use crate::harness::node::{Node, NodeSetup, NotReady};
use crate::harness::scratch::Scratch;
use crate::harness::stage::Stage;

/// The key that signs the manifests of every drill.
pub const SIGNING_KEY: &str = "the signing key of a drill's backups";

/// The file that marks a store directory whose restore is not complete.
pub const MARKER: &str = "RESTORE-IN-PROGRESS";

/// Configures a directory as an object store.
#[must_use]
pub fn directory(root: &Path) -> Value {
    json!({"type": "local", "local": {"root": root}})
}

/// Configures signed backups to a directory, at an interval that no drill reaches.
#[must_use]
pub fn on_request(root: &Path) -> Value {
    json!({"backup": {
        "enabled": true,
        "interval_ms": 3_600_000,
        "signing_key": SIGNING_KEY,
        "store": directory(root),
    }})
}

/// Takes a backup. Returns the last line of the response: `Ok` if the backup was published, else `Err`.
///
/// # Errors
/// The node does not respond.
pub async fn attempt(node: &Node) -> Result<Result<Value, Value>, CannotInject> {
    job_at(node, "/v1/backup/now").await
}

/// Takes a backup and returns its id.
///
/// # Errors
/// The backup fails.
pub async fn take(node: &Node) -> Result<String, CannotInject> {
    let done = attempt(node).await?.or_cannot("take a backup")?;
    Ok(done["id"].as_str().unwrap_or_default().to_owned())
}

/// Has the node read its latest backups back. Returns the message of each target that failed.
///
/// # Errors
/// The node does not respond, or the response names no target.
pub async fn verify(node: &Node) -> Result<Vec<String>, CannotInject> {
    let (Ok(last) | Err(last)) = job_at(node, "/v1/backup/verify").await?;
    let Some(targets) = last["targets"].as_array().filter(|targets| !targets.is_empty()) else {
        return Err(CannotInject(format!("cannot verify the backup: {last}")));
    };
    let failed = targets.iter().filter(|target| target.get("error").is_some());
    Ok(failed.map(|target| target["message"].as_str().unwrap_or_default().to_owned()).collect())
}

/// Prepares a host with an empty volume. Its node does not deliver or archive, so a restored store stays unchanged.
///
/// # Errors
/// Its files cannot be created.
pub async fn host(
    drill: &'static str,
    options: &DrillOptions,
    config: &Value,
) -> Result<Stage, CannotInject> {
    let mut stage = Stage::plain(drill, options, Scratch::in_memory()?).await?;
    let roles = json!({"node": {"roles": ["edge"]}});
    stage.setup = stage.setup.clone().with_config(&roles)?.with_config(config)?;
    Ok(stage)
}

/// Removes everything in a directory.
///
/// # Errors
/// The directory cannot be removed or created again.
pub fn empty(directory: &Path) -> Result<(), CannotInject> {
    let emptied = fs::remove_dir_all(directory).and_then(|()| fs::create_dir(directory));
    emptied.or_cannot(format_args!("empty {}", directory.display()))
}

/// Boots a node that may have to restore. Returns the ready node, or the reason that the restore failed with. Any other
/// failed boot yields a description that starts with no reason code.
///
/// # Errors
/// The process cannot be started.
pub async fn boot(setup: &NodeSetup) -> Result<Result<Node, String>, CannotInject> {
    let refusal = format!("cannot start: store_restore_failed: {}: ", setup.store().display());
    let logged = setup.log().len();
    match setup.start().await {
        Ok(node) => Ok(Ok(node)),
        Err(down @ NotReady::CannotStart(_)) => Err(CannotInject(down.to_string())),
        Err(down) => {
            let exited =
                matches!(&down, NotReady::Ended { status, .. } if status == "exit status: 1");
            let log = setup.log().split_off(logged);
            let reason = log.lines().find_map(|line| Some(line.split_once(&refusal)?.1));
            Ok(Err(reason.filter(|_| exited).map_or_else(|| down.brief(), str::to_owned)))
        }
    }
}

/// Replaces the directory `to` with a copy of `from`, without its sockets.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir(to)?;
    fs::set_permissions(to, from.metadata()?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, to) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() {
            copy_directory(&entry.path(), &to)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}
