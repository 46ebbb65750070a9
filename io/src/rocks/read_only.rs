//! Reads a closed store without changing any of its files. An ordinary open rewrites the manifest, flushes the WAL and adds
//! column families, after which the release that wrote the store may no longer open it.

use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Direction, KvError, Moment, OpenError, Page, Scan};
use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, DBRecoveryMode, IteratorMode, Options, ReadOptions,
};

use super::error::{class_of_io, kv_error};
use super::guard::OpenRefusal;
use super::merge;
use super::open::check_not_locked;

/// The limit of open table files. Without one, RocksDB opens every table of the store.
const MAX_OPEN_FILES: i32 = 64;

/// Decides from a store's rows whether it may be opened. An error is the class and text of the refusal.
pub type Admit = Arc<dyn Fn(&dyn Moment) -> Result<(), (FailureClass, String)> + Send + Sync>;

/// Runs `read` on the store in `path`, which is empty if it does not exist. Blocks the calling thread.
///
/// # Errors
/// Another process has the store open.
pub fn read_only<T>(path: &Path, read: impl FnOnce(&dyn Moment) -> T) -> Result<T, OpenError> {
    check_not_locked(path).map_err(|OpenRefusal { class, detail }| OpenError {
        path: path.to_owned(),
        class,
        detail,
    })?;
    Ok(read_unlocked(path, read))
}

/// Like [`read_only`], also while another process writes. A read can then fail, or miss the rows that are being flushed.
pub fn read_unlocked<T>(path: &Path, read: impl FnOnce(&dyn Moment) -> T) -> T {
    read(&ReadOnlyStore::at(path))
}

/// Fails if `admit` rejects the store, or if it has a column family that this release does not know.
pub(super) fn check(path: &Path, admit: &Admit) -> Result<(), OpenRefusal> {
    let store = ReadOnlyStore::at(path);
    admit(&store).map_err(|(class, detail)| OpenRefusal { class, detail })?;

    // The open reports a manifest that cannot be read.
    for name in store.families().unwrap_or_default() {
        if Cf::ALL.iter().all(|cf| cf.name() != name) {
            let detail =
                format!("its column family {name:?} is unknown; run the release that wrote it");
            return Err(OpenRefusal::new(FailureClass::Other, detail));
        }
    }
    Ok(())
}

/// Opens the database at the first read. An open replays the WAL into memory, and most callers read only `default`, so the
/// other column families are opened separately.
struct ReadOnlyStore<'a> {
    path: &'a Path,
    default: OnceCell<Result<DB, rocksdb::Error>>,
    all: OnceCell<Result<DB, rocksdb::Error>>,
}

impl<'a> ReadOnlyStore<'a> {
    const fn at(path: &'a Path) -> Self {
        Self { path, default: OnceCell::new(), all: OnceCell::new() }
    }

    fn families(&self) -> Result<Vec<String>, rocksdb::Error> {
        DB::list_cf(&Options::default(), self.path)
    }

    fn open(&self, families: Vec<String>) -> Result<DB, rocksdb::Error> {
        let mut options = Options::default();
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        options.set_max_open_files(MAX_OPEN_FILES);
        let descriptor = |name: String| {
            let mut options = Options::default();
            merge::install(&mut options);
            ColumnFamilyDescriptor::new(name, options)
        };
        let families = families.into_iter().map(descriptor);
        DB::open_cf_descriptors_read_only(&options, self.path, families, false)
    }

    /// Returns `cf` and the database that has it open, or `None` if either does not exist.
    fn family(&self, cf: Cf) -> Result<Option<(&DB, &ColumnFamily)>, KvError> {
        let exists = self.path.join("CURRENT").try_exists().map_err(|error| KvError {
            class: class_of_io(&error),
            op: "open",
            detail: error.to_string(),
        })?;
        if !exists {
            return Ok(None);
        }

        let opened = if cf == Cf::Default {
            self.default.get_or_init(|| self.open(vec![cf.name().to_owned()]))
        } else {
            self.all.get_or_init(|| self.open(self.families()?))
        };
        let db = opened.as_ref().map_err(|error| kv_error("open", error.clone()))?;
        Ok(db.cf_handle(cf.name()).map(|family| (db, family)))
    }
}

/// A missing column family is empty.
impl Moment for ReadOnlyStore<'_> {
    fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        let Some((db, family)) = self.family(scan.cf)? else { return Ok(Page::default()) };
        if scan.range.is_empty() {
            return Ok(Page::default());
        }

        let mut reading = ReadOptions::default();
        reading.set_iterate_range(scan.range);
        let from = match scan.direction {
            Direction::Forward => IteratorMode::Start,
            Direction::Reverse => IteratorMode::End,
        };

        let mut page = Page::default();
        let mut bytes = 0;
        for row in db.iterator_cf_opt(family, reading, from) {
            let (key, value) = row.map_err(|error| kv_error("scan", error))?;
            if page.pairs.len() >= scan.max_rows || bytes >= scan.max_bytes.max(1) {
                page.more = true;
                break;
            }
            bytes += key.len() + value.len();
            page.pairs.push((key.into_vec(), value.into_vec()));
        }
        Ok(page)
    }

    fn multi_get(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        let Some((db, family)) = self.family(cf)? else { return Ok(vec![None; keys.len()]) };
        keys.iter()
            .map(|key| db.get_cf(family, key).map_err(|error| kv_error("get", error)))
            .collect()
    }
}
