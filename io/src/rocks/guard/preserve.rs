//! Preserves the store's files before a truncation.
//!
//! Each file is hard-linked into a subdirectory, `cut-<Unix milliseconds>`, which can be opened as a database and costs no
//! copying. A file is then truncated by renaming a shorter copy over it, so the linked original keeps its bytes. The links
//! keep files on disk that the database has since deleted. The node does not use these directories, and an operator may
//! remove one after inspecting it.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Number of `cut-` directories to retain, newest first.
const DIRECTORIES_RETAINED: usize = 2;

const PREFIX: &str = "cut-";
const TEMPORARY: &str = "CUT.tmp";

/// Hard-links the files of `store` into a new directory and returns its path. The directory is durable on return.
pub(super) fn link_files(store: &Path) -> io::Result<PathBuf> {
    let directory = new_directory(store)?;
    for entry in fs::read_dir(store)? {
        let entry = entry?;
        let name = entry.file_name();
        if name.to_str().is_some_and(is_transient) || !entry.file_type()?.is_file() {
            continue;
        }
        link_or_copy(&entry.path(), &directory.join(&name))?;
    }

    File::open(&directory)?.sync_all()?;
    File::open(store)?.sync_all()?;
    delete_old_directories(store)?;
    Ok(directory)
}

/// Whether a file is no part of the database's state.
fn is_transient(name: &str) -> bool {
    name == "LOCK" || name == "LOG" || name.starts_with("LOG.") || name.ends_with(".tmp")
}

/// Copies on file systems without hard links.
fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Creates a directory that is named after the current time, or after the next millisecond that no other has.
fn new_directory(store: &Path) -> io::Result<PathBuf> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    for stamp in now.. {
        let directory = store.join(format!("{PREFIX}{stamp:013}"));
        match DirBuilder::new().mode(0o700).create(&directory) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            created => return created.map(|()| directory),
        }
    }
    Err(io::Error::other("no unused directory name is available"))
}

fn delete_old_directories(store: &Path) -> io::Result<()> {
    let mut directories = Vec::new();
    for entry in fs::read_dir(store)? {
        let entry = entry?;
        let stamp = entry
            .file_name()
            .to_str()
            .and_then(|name| name.strip_prefix(PREFIX)?.parse::<u128>().ok());
        if let Some(stamp) = stamp
            && entry.path().is_dir()
        {
            directories.push((stamp, entry.path()));
        }
    }

    directories.sort();
    let old = directories.len().saturating_sub(DIRECTORIES_RETAINED);
    directories.into_iter().take(old).try_for_each(|(_, directory)| fs::remove_dir_all(directory))
}

/// Replaces `path` with a copy of its first `len` bytes. Atomic: a power cut leaves either the old file or the new one.
pub(super) fn truncate(path: &Path, len: u64) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    let temporary = directory.join(TEMPORARY);
    let mut shorter = File::create(&temporary)?;
    io::copy(&mut File::open(path)?.take(len), &mut shorter)?;
    shorter.sync_all()?;
    drop(shorter);
    fs::rename(&temporary, path)?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn linked_files_survive_a_truncation_and_only_the_newest_directories_remain() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("000009.log");
        for name in ["CURRENT", "LOCK", "LOG", "LOG.old.1", "SEAL.tmp"] {
            fs::write(dir.path().join(name), name).unwrap();
        }
        let mut directories = Vec::new();
        for round in 0..4_u8 {
            fs::write(&file, [round; 10]).unwrap();
            directories.push(link_files(dir.path()).unwrap());
            truncate(&file, 4).unwrap();
            assert_eq!(fs::read(&file).unwrap(), [round; 4]);
            assert_eq!(
                fs::read(directories.last().unwrap().join("000009.log")).unwrap(),
                [round; 10]
            );
        }
        let mut kept: Vec<_> =
            fs::read_dir(&directories[3]).unwrap().map(|e| e.unwrap().file_name()).collect();
        kept.sort();
        assert_eq!(kept, ["000009.log", "CURRENT"]);
        let exist: Vec<bool> = directories.iter().map(|directory| directory.exists()).collect();
        assert_eq!(exist, [false, false, true, true]);
    }
}
