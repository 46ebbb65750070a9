//! Keeps a node's data out of a Git repository that surrounds it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use tracing::warn;

/// Makes Git ignore the instance directory, which has the store and, by default, the archive, the backups and the claims.
/// The data directory would not do, because it may be the repository itself. An existing file is the user's, and stays.
pub(super) fn create(instance_dir: &Path) {
    let path = instance_dir.join(".gitignore");
    if let Err(error) = create_file(&path)
        && error.kind() != ErrorKind::AlreadyExists
    {
        warn!(%error, path = %path.display(), "cannot create the file that keeps the store out of Git");
    }
}

fn create_file(path: &Path) -> io::Result<()> {
    File::create_new(path)?.write_all(b"*\n").inspect_err(|_| {
        // An empty file would keep the next start from trying again.
        let _ = fs::remove_file(path);
    })
}
