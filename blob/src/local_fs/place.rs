//! Blocking operations on the store's root directory: resolves keys to files and creates their directories durably.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use ankusa_actors::model::backup::BackupId;
use ankusa_actors::ports::{BlobError, BlobKey};
use rustix::fs::{AtFlags, unlinkat};

use super::folder::{Folder, Found, is_a_folder};
use super::object::Object;
use super::unfinished::Unfinished;

/// The maximum number of directories cached as durable: more than a node writes to in a day.
const SETTLED_MAX: usize = 10_000;

/// The root directory and its state, shared with the blocking threads.
pub(super) struct Place {
    pub(super) root: PathBuf,
    /// The directories whose entries are durable, with their inodes, so that a recreated directory is not mistaken for
    /// one.
    settled: Mutex<BTreeMap<String, u64>>,
}

impl Place {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, settled: Mutex::default() }
    }

    pub(super) fn root(&self) -> Result<Folder, BlobError> {
        Folder::root(&self.root)
    }

    /// Opens an object for a read. A directory counts as no object.
    pub(super) fn object(&self, key: &BlobKey) -> Result<Option<Object>, BlobError> {
        let (above, name) = split(key);
        let Some(folder) = self.root()?.below(above)? else { return Ok(None) };
        match folder.find(name, key)? {
            Found::Object(object) => Ok(Some(object)),
            Found::Folder | Found::Nothing => Ok(None),
        }
    }

    /// Opens the existing object for a write. A directory is an error.
    pub(super) fn in_the_way(&self, key: &BlobKey) -> Result<Option<Object>, BlobError> {
        let (above, name) = split(key);
        let Some(folder) = self.root()?.below(above)? else { return Ok(None) };
        match folder.find(name, key)? {
            Found::Object(object) => Ok(Some(object)),
            Found::Folder => Err(is_a_folder(key)),
            Found::Nothing => Ok(None),
        }
    }

    pub(super) fn begin(&self, key: &BlobKey) -> Result<Unfinished, BlobError> {
        let (folder, name) = self.folder_for(key)?;
        folder.takes(name, key)?;
        Unfinished::new(folder, name, key)
    }

    pub(super) fn delete(&self, key: &BlobKey) -> Result<(), BlobError> {
        let (above, name) = split(key);
        let Some(folder) = self.root()?.below(above)? else { return Ok(()) };
        folder.remove(name, key)?;
        // Every backup adds a directory, which would slow each later listing. Its name is never used again, so unlike other
        // directories it can be removed without racing a write. This fails while it has files.
        let (parent, directory) = above.rsplit_once('/').unwrap_or(("", above));
        if directory.parse::<BackupId>().is_ok()
            && let Some(parent) = self.root()?.below(parent)?
        {
            let _ = unlinkat(parent.fd(), directory, AtFlags::REMOVEDIR);
        }
        Ok(())
    }

    pub(super) fn settle(&self, key: &BlobKey, object: &Object) -> Result<(), BlobError> {
        object.sync(key)?;
        self.folder_for(key)?.0.sync(key.as_str())
    }

    /// Returns the directory of `key` and the file name. Creates missing directories and makes them durable.
    fn folder_for<'a>(&self, key: &'a BlobKey) -> Result<(Folder, &'a str), BlobError> {
        let (above, name) = split(key);
        let mut folder = self.root()?;
        let mut path = String::new();
        for part in above.split('/').filter(|part| !part.is_empty()) {
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(part);
            let below = folder.enter_or_make(part, &path)?;
            if !self.is_settled(&path, &below)? {
                folder.sync(&path)?;
                self.remember(&path, below.inode()?);
            }
            folder = below;
        }
        Ok((folder, name))
    }

    fn is_settled(&self, path: &str, folder: &Folder) -> Result<bool, BlobError> {
        let inode = folder.inode()?;
        let settled = self.settled.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(settled.get(path) == Some(&inode))
    }

    fn remember(&self, path: &str, inode: u64) {
        let mut settled = self.settled.lock().unwrap_or_else(PoisonError::into_inner);
        if settled.len() >= SETTLED_MAX {
            settled.clear();
        }
        settled.insert(path.to_owned(), inode);
    }
}

/// Splits a key into its directory and its file name.
fn split(key: &BlobKey) -> (&str, &str) {
    key.as_str().rsplit_once('/').unwrap_or(("", key.as_str()))
}
