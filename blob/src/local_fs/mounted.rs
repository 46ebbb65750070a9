//! The check for a root that is never created. A volume that is not mounted must not look like an empty store.

use std::fs;
use std::path::{Path, PathBuf};

use ankusa_core::ports::BlobError;
use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

/// # Errors
/// `root` does not exist, is empty and read-only like a bare mount point, or `/etc/fstab` lists a volume for it that is not mounted.
pub(super) fn check(root: &Path) -> Result<(), BlobError> {
    let shown = root.display();
    let root = fs::canonicalize(root).map_err(|error| {
        BlobError::Misconfigured(format!(
            "the directory {shown} is not accessible ({error}); mount its volume, or create it if the store is new"
        ))
    })?;
    if let Some(error) = bare(&root) {
        return Err(BlobError::Misconfigured(format!(
            "the directory {shown} is empty and not writable ({error}); mount its volume, or let the node's user write to it \
             (under systemd, also with ReadWritePaths=)"
        )));
    }
    let (Ok(fstab), Ok(mounts)) =
        (fs::read_to_string("/etc/fstab"), fs::read_to_string("/proc/self/mounts"))
    else {
        return Ok(());
    };
    unmounted(&root, &fstab, &mounts).map_or(Ok(()), |point| {
        let why = format!("the directory {shown} is on {}, which is not mounted", point.display());
        Err(BlobError::Misconfigured(why))
    })
}

/// Returns why `directory` is not writable, if it contains at most other such directories, which a check by root leaves
/// behind. A writable one may have been prepared for a key prefix.
fn bare(directory: &Path) -> Option<Errno> {
    let error = accessat(CWD, directory, Access::WRITE_OK, AtFlags::EACCESS).err()?;
    let is_bare =
        |it: fs::DirEntry| it.file_type().is_ok_and(|it| it.is_dir()) && bare(&it.path()).is_some();
    let is_empty = fs::read_dir(directory).ok()?.all(|entry| entry.is_ok_and(is_bare));
    (is_empty && matches!(error, Errno::ACCESS | Errno::ROFS)).then_some(error)
}

/// Returns the mount point at or above `root` that `fstab` lists and `mounts` does not.
fn unmounted(root: &Path, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let points = |table: &str| -> Vec<PathBuf> {
        let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
        let points = lines.filter_map(|line| line.split_whitespace().nth(1));
        points.map(|point| point.replace("\\040", " ").into()).collect()
    };
    let mounted = points(mounts);
    let is_missing = |point: &PathBuf| point.parent().is_some() && !mounted.contains(point);
    points(fstab).into_iter().find(|point| root.starts_with(point) && is_missing(point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_mount_point_is_recognized_by_its_fstab_entry() {
        let fstab = "# nas:/old /mnt/old nfs\nUUID=1 / ext4\nnas:/b  /mnt/my\\040backups/ nfs\n/dev/b /mnt/b xfs\n";
        let found = |root: &str| unmounted(Path::new(root), fstab, "/dev/b /mnt/b xfs rw 0 0\n");
        assert_eq!(found("/mnt/my backups"), Some("/mnt/my backups".into()));
        assert_eq!(found("/mnt/my backups/node"), Some("/mnt/my backups".into()));
        assert_eq!(["/mnt/b/node", "/mnt/old", "/mnt/my backups2"].map(found), [None, None, None]);
    }
}
