//! Removes the replaced and deleted values of one column family from the database's files.
//!
//! Such a value can be in a WAL file, which is deleted once every column family is flushed, in a table, which a full
//! compaction replaces, or in a blob file, which that compaction must copy. RocksDB reports no result for a compaction and deletes files in the background, so success means
//! that every file that existed before is gone.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Damaged, KvError};
use rocksdb::{BottommostLevelCompaction, CompactOptions};
use tokio::sync::Mutex;

use super::{Database, family};
use crate::rocks::checkpoint::remove_checkpoint;
use crate::rocks::error::{class_of_io, kv_error, not_running};
use crate::rocks::scrub;
use crate::rocks::stats::property;

pub(super) const OP: &str = "rewrite";

/// The name of a blob file does not show its column family, so these are rewritten together.
const WITH_BLOBS: [Cf; 2] = [Cf::Hooks, Cf::Quarantine];

/// The bytes that are verified between two checks for a close.
const VERIFY_STEP_BYTES: u64 = 64 << 20;

/// The wait for RocksDB to delete the old files. It delays a reopen.
const DELETION_LIMIT: Duration = Duration::from_secs(5);
const DELETION_POLL: Duration = Duration::from_millis(10);

fn busy(detail: impl Into<String>) -> KvError {
    KvError { class: FailureClass::Busy, op: OP, detail: detail.into() }
}

fn io_failure(error: &io::Error) -> KvError {
    KvError { class: class_of_io(error), op: OP, detail: error.to_string() }
}

impl Database {
    /// Returns the `cut-` directories, in which the guard has preserved earlier files. They may still contain the old values.
    pub(super) fn rewrite_files(
        &self,
        cf: Cf,
        checkpoint_turn: &Mutex<()>,
    ) -> Result<Vec<PathBuf>, KvError> {
        // A checkpoint has hard links to the old files.
        let _turn = checkpoint_turn.try_lock().map_err(|_| busy("a backup is in progress"))?;
        // After a failed write, only the next open may decide what is flushed.
        if self.write_failed.load(Ordering::Relaxed) {
            return Err(not_running(OP, "a write has failed since the store was opened"));
        }
        let has_blobs = WITH_BLOBS.contains(&cf);
        let families = if has_blobs { &WITH_BLOBS[..] } else { &[cf] };
        // A compaction keeps every value that a snapshot can see. A later snapshot sees only the new ones.
        if property(&self.db, cf, "rocksdb.num-snapshots")? > 0 {
            return Err(busy("a long read, such as a recount, is in progress"));
        }
        families.iter().try_for_each(|cf| self.check_intact(*cf))?;
        let store = self.db.path();
        remove_checkpoint(store).map_err(|error| io_failure(&error))?;

        // List the WAL files before the flush, which starts a new one, and the tables after it, because it adds one.
        let mut old_files = self.used_wal_files()?;
        for flushed in Cf::ALL {
            self.flush(flushed)?;
        }
        if has_blobs {
            old_files.extend(entries(store, |name| name.ends_with(".blob"))?);
        }
        for &cf in families {
            old_files.extend(self.table_files(cf)?);
            if has_blobs { self.compact_with_blobs(cf)? } else { self.compact_fully(cf)? }
        }
        wait_until_deleted(old_files)?;
        entries(store, |name| name.starts_with("cut-"))
    }

    /// A compaction that reads a corrupt file would stop all writes.
    fn check_intact(&self, cf: Cf) -> Result<(), KvError> {
        let mut next = Some(Vec::new());
        while let Some(from) = next {
            self.check_open()?;
            let verified = scrub::read(&self.db, cf, from, VERIFY_STEP_BYTES)?;
            if let Some(Damaged { detail, .. }) = verified.damage {
                return Err(KvError { class: FailureClass::Corruption, op: OP, detail });
            }
            next = verified.next;
        }
        Ok(())
    }

    fn check_open(&self) -> Result<(), KvError> {
        let is_closing = self.closing.load(Ordering::Relaxed);
        if is_closing { Err(not_running(OP, "the store is closing")) } else { Ok(()) }
    }

    /// Like [`Self::compact_fully`], and copies every body into a new blob file.
    fn compact_with_blobs(&self, cf: Cf) -> Result<(), KvError> {
        let handle = family(&self.db, cf, OP)?;
        let set_cutoff = |cutoff| {
            let options = [("blob_garbage_collection_age_cutoff", cutoff)];
            self.db.set_options_cf(handle, &options).map_err(|error| kv_error(OP, error))
        };
        let compacted = set_cutoff("1").and_then(|()| self.compact_fully(cf));
        // An option takes effect even if the call then fails to write the options file.
        compacted.and(set_cutoff("0"))
    }

    fn table_files(&self, cf: Cf) -> Result<Vec<PathBuf>, KvError> {
        let tables = self.db.live_files().map_err(|error| kv_error(OP, error))?;
        let of_family = tables.iter().filter(|table| table.column_family_name == cf.name());
        Ok(of_family.map(|table| self.db.path().join(table.name.trim_start_matches('/'))).collect())
    }

    /// Rewrites every table of `cf`, including those in the last level.
    fn compact_fully(&self, cf: Cf) -> Result<(), KvError> {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let handle = family(&self.db, cf, OP)?;
        self.db.compact_range_cf_opt(handle, None::<&[u8]>, None::<&[u8]>, &options);
        // A close cancels the compaction, and would make the flush fail.
        self.check_open()?;
        // Returns the error of a compaction that has stopped the database.
        self.flush(cf)
    }

    fn flush(&self, cf: Cf) -> Result<(), KvError> {
        self.db.flush_cf(family(&self.db, cf, OP)?).map_err(|error| self.fail_write("flush", error))
    }

    /// Lists the WAL files that a flush makes obsolete. The newest one stays if no row is unflushed.
    fn used_wal_files(&self) -> Result<Vec<PathBuf>, KvError> {
        let mut files = entries(self.db.path(), |name| name.ends_with(".log"))?;
        let mut unflushed_rows = 0;
        for cf in Cf::ALL {
            unflushed_rows += property(&self.db, cf, "rocksdb.num-entries-active-mem-table")?;
        }
        if unflushed_rows == 0 {
            files.pop();
        }
        Ok(files)
    }
}

/// Lists the matching entries of `store`, with numbered names in ascending order.
fn entries(store: &Path, matches: fn(&str) -> bool) -> Result<Vec<PathBuf>, KvError> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(store).map_err(|error| io_failure(&error))? {
        let entry = entry.map_err(|error| io_failure(&error))?;
        if entry.file_name().to_str().is_some_and(matches) {
            paths.push(entry.path());
        }
    }
    // A number with more digits is higher.
    paths.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    Ok(paths)
}

fn wait_until_deleted(mut files: Vec<PathBuf>) -> Result<(), KvError> {
    let deadline = Instant::now() + DELETION_LIMIT;
    loop {
        files.retain(|file| file.try_exists().unwrap_or(true));
        match files.first() {
            None => return Ok(()),
            Some(file) if Instant::now() >= deadline => {
                return Err(busy(format!("{} is still in use", file.display())));
            }
            Some(_) => thread::sleep(DELETION_POLL),
        }
    }
}
