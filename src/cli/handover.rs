//! Gives the files that an offline command creates as root to the node's user, who could not open them otherwise.
//!
//! The command keeps its privileges, because it may need them to reach a volume, a destination or credentials. The node's
//! user can change the directories meanwhile, so they are walked by file descriptor and symbolic links are never followed.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, openat, statat};
use rustix::process::{Signal, geteuid, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use super::print_error;
use crate::config::Config;
use crate::rocks::Contents;

/// Changes the owner of the new files when it is dropped. Does nothing unless this process is root and the node is not.
pub(super) struct Handover {
    /// The user id and group id of the node.
    owner: Option<(u32, u32)>,
    trees: Vec<Arc<Tree>>,
}

/// A directory that a command may create or write to.
struct Tree {
    /// The directory or, if it is missing, its nearest existing ancestor.
    top: File,
    path: PathBuf,
    /// If `top` is an ancestor, its one entry that leads to the directory.
    only: Option<OsString>,
    /// The paths that belonged to root before the command, and stay so.
    kept: BTreeSet<PathBuf>,
    owner: (u32, u32),
}

impl Handover {
    /// Prepares a handover to the user of the node whose store is, or will be, at `store`.
    pub(super) fn to_owner_of(store: &Path) -> Self {
        Self { owner: geteuid().is_root().then(|| owner_of(store)).flatten(), trees: Vec::new() }
    }

    /// Covers the files that the command creates in the node's local object stores.
    pub(super) fn of_object_stores(config: &Config) -> Self {
        let (stores, default_root) = (config.object_stores(), config.local_root());
        let roots = stores.iter().filter_map(|named| named.store.local_root(&default_root));
        let handover = Self::to_owner_of(&config.instance_dir().join("store"));
        roots.fold(handover, |handover, root| handover.with(&root, false))
    }

    /// Covers a store. If the directory is empty, is an interrupted restore or is a store of the node's user, that includes
    /// the directory itself and the files that root left there earlier.
    pub(super) fn with_store(self, path: &Path) -> Self {
        let uid = fs::metadata(path).ok().map(|found| found.uid());
        let is_dedicated = match Contents::of(path) {
            Ok(Contents::Interrupted(_)) => true,
            Ok(Contents::Database | Contents::Restored(_)) => uid == self.owner.map(|(uid, _)| uid),
            Ok(Contents::Empty) => fs::read_dir(path).is_ok_and(|entries| {
                entries.flatten().all(|entry| entry.file_name() == "lost+found")
            }),
            Ok(Contents::Unrecognized(_)) | Err(_) => false,
        };
        self.with(path, is_dedicated)
    }

    /// Covers a file or a directory that the command is about to create.
    pub(super) fn with_new(self, path: &Path) -> Self {
        self.with(path, false)
    }

    fn with(mut self, path: &Path, is_dedicated: bool) -> Self {
        match self.owner.map(|owner| Tree::open(path, is_dedicated, owner)) {
            Some(Ok(tree)) => self.trees.push(Arc::new(tree)),
            Some(Err(error)) => warn(path, &error),
            None => {}
        }
        self
    }

    /// Also hands the files over on SIGINT, SIGTERM and SIGHUP. For commands that do not handle these signals.
    pub(super) fn also_on_signal(self) -> Self {
        if !self.trees.is_empty()
            && let Err(error) = hand_over_on_signal(self.trees.clone())
        {
            print_error(format_args!("warning: cannot listen for signals: {error}"));
        }
        self
    }
}

impl Drop for Handover {
    fn drop(&mut self) {
        self.trees.iter().for_each(|tree| tree.hand_over());
    }
}

fn hand_over_on_signal(trees: Vec<Arc<Tree>>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let entered = runtime.enter();
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    drop(entered);
    std::thread::Builder::new().name("handover".to_owned()).spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = hangup.recv() => {}
            }
        });
        trees.iter().for_each(|tree| tree.hand_over());
        // An ordinary exit would destroy data that RocksDB's threads are using.
        let _ = kill_process(getpid(), Signal::KILL);
    })?;
    Ok(())
}

/// Returns the owner of the store, unless that is root. Without a store, returns the first owner other than root of
/// `<data_dir>/<instance>/store`, its parent and `<data_dir>`, or else of the nearest directory that exists.
pub(super) fn owner_of(store: &Path) -> Option<(u32, u32)> {
    let levels = if store.join("CURRENT").exists() { 1 } else { 3 };
    let store = std::path::absolute(store).ok()?;
    let missing = store.ancestors().take_while(|path| !path.exists()).count();
    let existing = store.ancestors().take((missing + 1).max(levels)).flat_map(fs::metadata);
    existing.map(|found| (found.uid(), found.gid())).find(|(uid, _)| *uid != 0)
}

fn warn(path: &Path, error: &io::Error) {
    print_error(format_args!(
        "warning: cannot give the new files in {} to the node's user: {error}; run chown before you start the node",
        path.display()
    ));
}

impl Tree {
    fn open(wanted: &Path, is_dedicated: bool, owner: (u32, u32)) -> io::Result<Self> {
        let wanted = std::path::absolute(wanted)?;
        let path = wanted.ancestors().find(|path| path.is_dir()).ok_or(io::ErrorKind::NotFound)?;
        let only = wanted.iter().nth(path.iter().count()).map(OsStr::to_owned);
        let (top, mut kept) = (File::open(path)?, BTreeSet::new());
        if !is_dedicated {
            kept.insert(path.to_owned());
            walk(&top, path, only.as_deref(), &mut |_, _, path| {
                kept.insert(path.to_owned());
                Ok(false)
            })?;
        }
        Ok(Self { top, path: path.to_owned(), only, kept, owner })
    }

    fn hand_over(&self) {
        if let Err(error) = self.change_owner() {
            warn(&self.path, &error);
        }
    }

    fn change_owner(&self) -> io::Result<()> {
        let (uid, gid) = self.owner;
        walk(&self.top, &self.path, self.only.as_deref(), &mut |directory, name, path| {
            let is_new = !self.kept.contains(path);
            if is_new {
                let (uid, gid) = (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)));
                chownat(directory, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?;
            }
            Ok(is_new)
        })?;
        if !self.kept.contains(&self.path) && self.top.metadata()?.uid() == 0 {
            fchown(&self.top, Some(uid), Some(gid))?;
        }
        Ok(())
    }
}

/// Receives an entry's directory, name and path, and returns whether to descend into the entry.
type Visit<'a> = dyn FnMut(&File, &OsStr, &Path) -> io::Result<bool> + 'a;

/// Visits each entry below `directory` that belongs to root. An entry that disappears meanwhile is skipped.
fn walk(directory: &File, path: &Path, only: Option<&OsStr>, visit: &mut Visit) -> io::Result<()> {
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = OsStr::from_bytes(entry.file_name().to_bytes());
        if name == "." || name == ".." || only.is_some_and(|only| only != name) {
            continue;
        }
        match walk_entry(directory, name, &path.join(name), visit) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
    }
    Ok(())
}

fn walk_entry(directory: &File, name: &OsStr, path: &Path, visit: &mut Visit) -> io::Result<()> {
    let found = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
    let descends = found.st_uid != 0 || visit(directory, name, path)?;
    if descends && FileType::from_raw_mode(found.st_mode) == FileType::Directory {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        walk(&openat(directory, name, flags, Mode::empty())?.into(), path, None, visit)?;
    }
    Ok(())
}
