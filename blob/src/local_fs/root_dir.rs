//! Blocking operations on the store's root directory: resolves keys to files and creates their directories durably.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use ankusa_core::model::backup::BackupId;
use ankusa_core::model::claim;
use ankusa_core::ports::lock;
use ankusa_core::ports::{BlobError, BlobKey};
use rustix::fs::{AtFlags, unlinkat};

use super::directory::{Directory, Found, directory_error};
use super::object::Object;
use super::unfinished::Unfinished;

/// The maximum number of directories cached as durable: more than a node writes to in a day.
const DURABLE_DIRECTORIES_MAX: usize = 10_000;

/// The root directory and its state, shared with the blocking threads.
pub(super) struct RootDir {
    pub(super) root: PathBuf,
    /// The directories whose entries are durable, with their inodes, so that a recreated directory is not mistaken for
    /// one.
    durable: Mutex<BTreeMap<String, u64>>,
}

impl RootDir {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, durable: Mutex::default() }
    }

    pub(super) fn root(&self) -> Result<Directory, BlobError> {
        Directory::root(&self.root)
    }

    /// Opens an object for a read. A directory counts as no object.
    pub(super) fn object(&self, key: &BlobKey) -> Result<Option<Object>, BlobError> {
        let (above, name) = split(key);
        let Some(directory) = self.root()?.descend(above)? else { return Ok(None) };
        match directory.find(name, key)? {
            Found::Object(object) => Ok(Some(object)),
            Found::Directory | Found::Nothing => Ok(None),
        }
    }

    /// Opens the existing object for a write. A directory is an error.
    pub(super) fn open_existing(&self, key: &BlobKey) -> Result<Option<Object>, BlobError> {
        let (above, name) = split(key);
        let Some(directory) = self.root()?.descend(above)? else { return Ok(None) };
        match directory.find(name, key)? {
            Found::Object(object) => Ok(Some(object)),
            Found::Directory => Err(directory_error(key)),
            Found::Nothing => Ok(None),
        }
    }

    pub(super) fn begin(&self, key: &BlobKey) -> Result<Unfinished, BlobError> {
        let (directory, name) = self.directory_for(key)?;
        directory.check_writable(name, key)?;
        Unfinished::new(directory, name, key)
    }

    pub(super) fn delete(&self, key: &BlobKey) -> Result<(), BlobError> {
        let (above, name) = split(key);
        let Some(directory) = self.root()?.descend(above)? else { return Ok(()) };
        directory.remove(name, key)?;
        // Every backup and every day of claims adds a directory, which would slow each later listing. Nothing is written to
        // one that is being emptied, so unlike other directories it can be removed. This fails while it has files.
        let (parent, directory) = above.rsplit_once('/').unwrap_or(("", above));
        let is_day = above.starts_with(claim::PREFIX) && directory.starts_with("dt=");
        if (is_day || directory.parse::<BackupId>().is_ok())
            && let Some(parent) = self.root()?.descend(parent)?
        {
            // A directory that is created again can get the same inode.
            let mut durable = lock(&self.durable);
            if unlinkat(parent.fd(), directory, AtFlags::REMOVEDIR).is_ok() {
                durable.remove(above);
            }
        }
        Ok(())
    }

    pub(super) fn make_durable(&self, key: &BlobKey, object: &Object) -> Result<(), BlobError> {
        object.sync(key)?;
        self.directory_for(key)?.0.sync(key.as_str())
    }

    /// Returns the directory of `key` and the file name. Creates missing directories and makes them durable.
    fn directory_for<'a>(&self, key: &'a BlobKey) -> Result<(Directory, &'a str), BlobError> {
        let (above, name) = split(key);
        let mut directory = self.root()?;
        let mut path = String::new();
        for part in above.split('/').filter(|part| !part.is_empty()) {
            if !path.is_empty() {
                path.push('/');
            }
            path.push_str(part);
            let below = directory.enter_or_create(part, &path)?;
            if !self.is_durable(&path, &below)? {
                directory.sync(&path)?;
                self.remember(&path, below.inode()?);
            }
            directory = below;
        }
        Ok((directory, name))
    }

    fn is_durable(&self, path: &str, directory: &Directory) -> Result<bool, BlobError> {
        let inode = directory.inode()?;
        let durable = lock(&self.durable);
        Ok(durable.get(path) == Some(&inode))
    }

    fn remember(&self, path: &str, inode: u64) {
        let mut durable = lock(&self.durable);
        if durable.len() >= DURABLE_DIRECTORIES_MAX {
            durable.clear();
        }
        durable.insert(path.to_owned(), inode);
    }
}

/// Splits a key into its directory and its file name.
fn split(key: &BlobKey) -> (&str, &str) {
    key.as_str().rsplit_once('/').unwrap_or(("", key.as_str()))
}
