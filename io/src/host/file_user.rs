//! The process's file system user, and the owners of files.
//!
//! After a switch (`setfsuid`), each file belongs to that user from its creation, also if the process is killed. In every
//! other respect the process stays root, as do the programs that it starts. It can still read every file.
//!
//! The switch applies to the calling thread and to the threads that it starts later, so it must precede every runtime.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, Dir, Mode, OFlags, accessat, openat};
use rustix::io::Errno;
use rustix::process::{Gid, getegid, geteuid, getgroups};
use rustix::thread::{CapabilitySet, capabilities, set_capabilities, set_thread_groups};

/// The user and the group of a file.
#[derive(Clone, Copy)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

/// Opens a file without following a symbolic link, and without waiting for a pipe.
const NO_LINK: OFlags = OFlags::NOFOLLOW.union(OFlags::NONBLOCK).union(OFlags::CLOEXEC);

/// The mode bits that let the group and other users write.
const WRITABLE_BY_OTHERS: u32 = 0o022;

/// Whether `accounts`, the text of `/etc/passwd`, has `uid` as our own user or as one that cannot log in.
pub fn is_service(uid: u32, accounts: &str) -> bool {
    // A line is `name:password:uid:gid:comment:home:shell`.
    let uid = uid.to_string();
    let mut lines = accounts.lines().filter(|line| line.split(':').nth(2) == Some(&uid));
    lines.any(|line| {
        line.starts_with("ankusa:") || line.ends_with("/nologin") || line.ends_with("/false")
    })
}

/// Returns the owner of the store, if this process is root and that owner is not.
pub fn other_user(store: &Path) -> Option<FileOwner> {
    if geteuid().is_root() { owner_of(store) } else { None }
}

/// Whether `path` is an empty directory to which only root can write.
pub fn is_bare(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.uid() == 0 && found.mode() & WRITABLE_BY_OTHERS == 0)
        && path.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

pub fn remove_empty_directories(parent: &Path) {
    for entry in entries(parent).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove_empty_directories(&entry.path());
        let _ = fs::remove_dir(entry.path());
    }
}

/// Returns the owner of the store, unless that is root. Without a store, returns the first owner other than root of
/// `<data_dir>/<instance>/store`, its parent and `<data_dir>`, or else of the nearest directory that exists.
pub fn owner_of(store: &Path) -> Option<FileOwner> {
    // The number of directories to check, from the store upwards.
    let levels = if store.join("CURRENT").exists() { 1 } else { 3 };
    let store = std::path::absolute(store).ok()?;

    let missing = store.ancestors().take_while(|path| !path.exists()).count();
    let existing = store.ancestors().take((missing + 1).max(levels)).flat_map(fs::metadata);
    existing
        .map(|found| FileOwner { uid: found.uid(), gid: found.gid() })
        .find(|owner| owner.uid != 0)
}

/// Makes `owner` the file system user, if the process can then still write to the paths `written`. The process keeps its right
/// to write to other users' files only if `writes_anywhere`, if those paths need it, or if it could not read them otherwise.
pub fn try_switch(owner: FileOwner, written: &[PathBuf], writes_anywhere: bool) -> io::Result<()> {
    // Note the directories of other users that are writable now, to check them again after the switch.
    let foreign: Vec<_> =
        written.iter().filter_map(|path| foreign_directory(path, owner)).collect();
    let writable: Vec<_> = foreign.iter().filter(|path| is_writable(path)).collect();

    // Choose the capabilities to keep. Docker does not grant the capability that only reads.
    let mut kept = capabilities(None)?;
    if !kept.effective.contains(CapabilitySet::SETUID | CapabilitySet::DAC_OVERRIDE) {
        return Err(Errno::PERM.into());
    }
    if !writes_anywhere
        && foreign.is_empty()
        && kept.effective.contains(CapabilitySet::DAC_READ_SEARCH)
    {
        kept.effective -= CapabilitySet::DAC_OVERRIDE | CapabilitySet::FOWNER;
    }

    // Otherwise the kernel would start other programs as if they were set-group-id.
    set_thread_groups(&[getgroups()?, vec![getegid()]].concat())?;

    // The switch drops the capabilities that concern files, so they are set after it.
    set_file_user(owner);
    let switch_back = || set_file_user(FileOwner { uid: 0, gid: getegid().as_raw() });
    if let Err(error) = set_capabilities(None, kept) {
        switch_back();
        return Err(error.into());
    }

    // A file server ignores capabilities.
    if let Some(path) = writable.into_iter().find(|path| !is_writable(path)) {
        switch_back();
        return Err(io::Error::other(format!("that user cannot write to {}", path.display())));
    }
    Ok(())
}

/// Gives this thread, and those that it starts, only the file access of `owner` and its `groups`. A root that may not change
/// its user, as in some containers, keeps its own access.
pub fn restrict_thread_to(owner: FileOwner, groups: &[u32]) {
    let groups: Vec<Gid> = groups.iter().copied().map(Gid::from_raw).collect();
    let _ = set_thread_groups(&groups);
    set_file_user(owner);
}

fn is_writable(path: &Path) -> bool {
    accessat(CWD, path, Access::WRITE_OK, AtFlags::EACCESS).is_ok()
}

/// The kernel also drops the capabilities that concern files, or restores them for root.
#[allow(unsafe_code, reason = "rustix lacks these calls")]
fn set_file_user(owner: FileOwner) {
    // SAFETY: both calls take an integer, and access no memory of this process.
    unsafe {
        libc::setfsgid(owner.gid);
        libc::setfsuid(owner.uid);
    }
}

/// Returns `path` if another user owns anything in it. For a file or a missing path, checks only the directory above it.
pub fn foreign_directory(path: &Path, owner: FileOwner) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    let (nearest, found) = path.ancestors().find_map(|ancestor| match ancestor.metadata() {
        Ok(found) if found.is_dir() => Some((ancestor, found)),
        Ok(_) | Err(_) => None,
    })?;
    (found.uid() != owner.uid || has_foreign_entry(&path, owner.uid)).then(|| nearest.to_owned())
}

fn has_foreign_entry(directory: &Path, uid: u32) -> bool {
    entries(directory).any(|entry| {
        let Ok(found) = entry.metadata() else { return false };
        found.uid() != uid || (found.is_dir() && has_foreign_entry(&entry.path(), uid))
    })
}

/// Returns the readable entries of a directory, except `lost+found`.
pub fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name() != "lost+found")
}

/// Changes the owner of root's files at and below `path`.
pub fn chown_all(path: &Path, owner: FileOwner) -> io::Result<()> {
    let top = openat(CWD, path.components().as_path(), NO_LINK, Mode::empty())?.into();
    walk(&top, ".".as_ref(), path, &mut |file, _| {
        chown_if_root(file, owner)?;
        Ok(Descend::Yes)
    })
}

/// Returns a function that changes the owner of root's new files at and below `path`, or of all if `is_whole`. It skips a
/// `store` below `path`, in which a node may be running.
pub fn chown_later(
    path: &Path,
    is_whole: bool,
    store: &Path,
    owner: FileOwner,
) -> io::Result<impl FnOnce() -> io::Result<()> + use<>> {
    // `path` may not exist yet. The walks then begin at its first missing directory, in the nearest one that exists.
    let path = std::path::absolute(path)?;
    let nearest =
        path.ancestors().find(|ancestor| ancestor.is_dir()).ok_or(io::ErrorKind::NotFound)?;
    let name = path.iter().nth(nearest.iter().count()).unwrap_or(".".as_ref()).to_owned();
    let directory = File::open(nearest)?;
    let top = nearest.join(&name);

    // Collect the paths that keep their owner, with everything below them: the store, and the files that root has now.
    let mut kept = BTreeSet::from([std::path::absolute(store)?]);
    kept.remove(&path);
    if !is_whole {
        walk(&directory, &name, &top, &mut |file, at| {
            if file.metadata()?.uid() == 0 {
                kept.insert(at.to_owned());
            }
            Ok(if at == top || !kept.contains(at) { Descend::Yes } else { Descend::No })
        })?;
    }

    Ok(move || {
        walk(&directory, &name, &top, &mut |file, at| {
            if kept.contains(at) {
                // The top directory keeps its owner, but its new entries do not.
                return Ok(if at == top { Descend::Yes } else { Descend::No });
            }
            chown_if_root(file, owner)?;
            Ok(Descend::Yes)
        })
    })
}

/// Changes the owner of a file, if that is root.
fn chown_if_root(file: &File, owner: FileOwner) -> io::Result<()> {
    if file.metadata()?.uid() == 0 {
        fchown(file, Some(owner.uid), Some(owner.gid))
    } else {
        Ok(())
    }
}

#[derive(PartialEq, Eq)]
enum Descend {
    Yes,
    No,
}

/// Receives a file and its path, and returns whether to descend into it.
type Visit<'a> = dyn FnMut(&File, &Path) -> io::Result<Descend> + 'a;

/// Visits the entry `name`, which is at `path`, and those below it. The node's user can change the directories meanwhile, so
/// they are walked by file descriptor. An entry that cannot be opened, such as a symbolic link, is skipped.
fn walk(directory: &File, name: &OsStr, path: &Path, visit: &mut Visit) -> io::Result<()> {
    let Ok(file) = openat(directory, name, NO_LINK, Mode::empty()).map(File::from) else {
        return Ok(());
    };
    if visit(&file, path)? == Descend::No || !file.metadata()?.is_dir() {
        return Ok(());
    }

    for entry in Dir::read_from(&file)?.flatten() {
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name != "." && name != ".." {
            walk(&file, name, &path.join(name), visit)?;
        }
    }
    Ok(())
}
