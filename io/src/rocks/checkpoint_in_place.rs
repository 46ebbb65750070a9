//! A checkpoint on a file system without hard links, where RocksDB's own would fail or copy the entire database.
//!
//! Tables and blob files never change, so they are read where they are while file deletions are disabled. Only the small
//! files that grow are copied. A reopen of the database enables deletions, after which a read may fail.
#![allow(unsafe_code, reason = "the bindings do not expose the list of live files")]

use std::ffi::{CStr, c_char, c_void};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::ptr::{null, null_mut};

use ankusa_actors::ports::KvError;
use rocksdb::{AsRawPtr, DB};

use super::error::class_of;

unsafe extern "C" {
    fn rocksdb_get_livefiles_storage_info(
        db: *mut c_void,
        options: *const c_void,
        error: *mut *mut c_char,
    ) -> *mut c_void;
    fn rocksdb_livefiles_storage_info_count(info: *const c_void) -> usize;
    fn rocksdb_livefiles_storage_info_relative_filename(
        info: *const c_void,
        index: usize,
    ) -> *const c_char;
    fn rocksdb_livefiles_storage_info_size(info: *const c_void, index: usize) -> u64;
    fn rocksdb_livefiles_storage_info_destroy(info: *mut c_void);
    fn rocksdb_free(memory: *mut c_void);
}

/// A file of a consistent state of the database.
pub(super) struct LivePrefix {
    name: String,
    /// The length that belongs to that state. The file may have grown since.
    bytes: u64,
}

/// Flushes the memtables, and returns the files of a consistent state. File deletions must be disabled.
pub(super) fn live_files(db: &DB) -> Result<Vec<LivePrefix>, KvError> {
    let mut error = null_mut();
    // SAFETY: the database is open while it is borrowed, and null selects the default options. The call returns either a
    // list or an error text, which the caller frees. The names belong to the list, and are copied before it is destroyed.
    unsafe {
        let info =
            rocksdb_get_livefiles_storage_info(db.as_raw_ptr().cast(), null(), &raw mut error);
        if !error.is_null() {
            let detail = CStr::from_ptr(error).to_string_lossy().into_owned();
            rocksdb_free(error.cast());
            return Err(KvError { class: class_of(&detail), op: "flush", detail });
        }

        let file = |index| {
            let name =
                CStr::from_ptr(rocksdb_livefiles_storage_info_relative_filename(info, index));
            LivePrefix {
                name: name.to_string_lossy().into_owned(),
                bytes: rocksdb_livefiles_storage_info_size(info, index),
            }
        };
        let files = (0..rocksdb_livefiles_storage_info_count(info)).map(file).collect();
        rocksdb_livefiles_storage_info_destroy(info);
        Ok(files)
    }
}

/// Creates `directory` with the files that can change, and returns the paths of the others.
pub(super) fn copy_growing(
    store: &Path,
    files: &[LivePrefix],
    directory: &Path,
) -> io::Result<Vec<PathBuf>> {
    fs::create_dir(directory)?;
    let mut immutable = Vec::new();
    for LivePrefix { name, bytes } in files {
        // The store's own CURRENT may already name a newer manifest, so a new one is written below.
        if name == "CURRENT" {
            continue;
        }
        if name.ends_with(".sst") || name.ends_with(".blob") {
            immutable.push(store.join(name));
            continue;
        }

        let mut prefix = File::open(store.join(name))?.take(*bytes);
        let copied = io::copy(&mut prefix, &mut File::create(directory.join(name))?)?;
        if copied < *bytes {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                format!("{name} is too short"),
            ));
        }
        if name.starts_with("MANIFEST-") {
            fs::write(directory.join("CURRENT"), format!("{name}\n"))?;
        }
    }
    Ok(immutable)
}
