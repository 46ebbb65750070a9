//! Warns root about `${file:...}` secrets that the node's user cannot read, which would fail the next reload or start.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::geteuid;

use crate::cli::handover::owner_of;
use crate::config::Config;

/// The permission bits, in the position of "others".
const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

/// `text` is the configuration file. The node's user is the owner of its store or data directory.
pub(super) fn warnings(config: &Config, text: &str) -> Vec<String> {
    let owner = owner_of(&config.instance_dir().join("store")).filter(|_| geteuid().is_root());
    owner.map(|owner| unreadable(text, owner)).unwrap_or_default()
}

fn unreadable(text: &str, (uid, gid): (u32, u32)) -> Vec<String> {
    let lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    let references = lines.flat_map(|line| line.split("${file:").skip(1));
    let files: BTreeSet<&str> =
        references.filter_map(|rest| rest.split_once('}')).map(|(file, _)| file).collect();
    let warning = |file: &str| {
        let real = Path::new(file).canonicalize().ok()?;
        let denied = real.ancestors().find(|path| denies(path, (uid, gid)))?;
        Some(format!(
            "the node's user (uid {uid}) may be unable to read {file}, which fails a reload or a start; check the owner \
             and the mode of {}",
            denied.display()
        ))
    };
    files.into_iter().filter_map(warning).collect()
}

/// The user's supplementary groups are unknown, so it counts as a member of every group except root's.
fn denies(path: &Path, (uid, gid): (u32, u32)) -> bool {
    path.metadata().is_ok_and(|found| {
        let (mode, needed) = (found.mode(), if found.is_dir() { SEARCH } else { READ });
        let granted = if found.uid() == uid {
            mode >> 6
        } else if found.gid() != 0 || gid == 0 {
            (mode >> 3) | mode
        } else {
            mode
        };
        granted & needed == 0
    })
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_secret_that_the_user_of_the_node_cannot_read_is_reported() {
        // Every user can enter /tmp, unlike some values of TMPDIR.
        let directory = tempfile::tempdir_in("/tmp").unwrap();
        let file = directory.path().join("secret");
        fs::write(&file, "").unwrap();
        let text = format!("secret: '${{file:{}}}'", file.display());
        let owner = (geteuid().as_raw(), 1);
        let other = (owner.0 + 1, 1);
        for (of_directory, of_file, count) in
            [(0o755, 0o644, 0), (0o755, 0o600, 1), (0o700, 0o644, 1)]
        {
            fs::set_permissions(directory.path(), Permissions::from_mode(of_directory)).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(of_file)).unwrap();
            assert_eq!(unreadable(&text, other).len(), count, "{of_directory:o} {of_file:o}");
            assert!(unreadable(&text, owner).is_empty());
            assert!(unreadable(&format!("# {text}"), other).is_empty());
        }
    }
}
