//! Keeps the node's files from the other users of its host. The access of a group is the operator's choice, and stays.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;
use tracing::warn;

/// Applies to every file that the process creates from now on, and to the existing files of the instance.
pub(super) fn exclude_others(instance_dir: &Path) {
    umask(umask(Mode::RWXO) | Mode::RWXO);

    let Ok(mode) = instance_dir.metadata().map(|found| found.permissions().mode()) else { return };
    let private = mode & !Mode::RWXO.bits();
    if private != mode
        && let Err(error) = fs::set_permissions(instance_dir, Permissions::from_mode(private))
    {
        let path = instance_dir.display();
        warn!(%error, "every user of this host may be able to read the hooks in {path}; as its owner, run chmod o= on it");
    }
}
