//! Reads a closed store without changing any of its files. An ordinary open rewrites the manifest, flushes the WAL and adds
//! column families, after which the release that wrote the store may no longer open it.

use std::cell::OnceCell;
use std::path::Path;
use std::sync::Arc;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{Direction, KvError, Moment, OpenError, Page, Scan};
use rocksdb::{ColumnFamilyDescriptor, DB, DBRecoveryMode, IteratorMode, Options, ReadOptions};

use super::error::kv_error;
use super::guard::Refusal;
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
    check_not_locked(path).map_err(|(class, detail)| OpenError {
        path: path.to_owned(),
        class,
        detail,
    })?;
    Ok(read_unlocked(path, read))
}

/// Like [`read_only`], also while another process writes. A read can then fail, or miss the rows that are being flushed.
pub(crate) fn read_unlocked<T>(path: &Path, read: impl FnOnce(&dyn Moment) -> T) -> T {
    read(&ReadOnly::at(path))
}

/// Fails if `admit` rejects the store, or if it has a column family that this release does not know.
pub(super) fn check(path: &Path, admit: &Admit) -> Result<(), Refusal> {
    let store = ReadOnly::at(path);
    admit(&store)?;
    let is_unknown = |name: &String| Cf::ALL.iter().all(|cf| cf.name() != name);
    // The open reports a manifest that cannot be read.
    store.families().unwrap_or_default().into_iter().find(is_unknown).map_or(Ok(()), |name| {
        let detail =
            format!("its column family {name:?} is unknown; run the release that wrote it");
        Err((FailureClass::Other, detail))
    })
}

/// Opens the database at the first read. An open replays the WAL into memory, and most callers read only `default`, so the
/// other column families are opened separately.
struct ReadOnly<'a> {
    path: &'a Path,
    default: OnceCell<Result<DB, rocksdb::Error>>,
    all: OnceCell<Result<DB, rocksdb::Error>>,
}

impl<'a> ReadOnly<'a> {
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

    /// Returns the database that has `cf` open, or `None` if there is no database.
    fn database(&self, cf: Cf) -> Result<Option<&DB>, KvError> {
        let exists = self.path.join("CURRENT").try_exists().map_err(|error| KvError {
            class: super::error::class_of_io(&error),
            op: "open",
            detail: error.to_string(),
        })?;
        let opened = match (exists, cf == Cf::Default) {
            (false, _) => return Ok(None),
            (true, true) => self.default.get_or_init(|| self.open(vec![cf.name().to_owned()])),
            (true, false) => self.all.get_or_init(|| self.open(self.families()?)),
        };
        opened.as_ref().map(Some).map_err(|error| kv_error("open", error.clone()))
    }
}

/// A missing column family is empty.
impl Moment for ReadOnly<'_> {
    fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        let (mut page, mut bytes) = (Page::default(), 0);
        let found =
            self.database(scan.cf)?.and_then(|db| Some((db, db.cf_handle(scan.cf.name())?)));
        let Some((db, family)) = found.filter(|_| !scan.range.is_empty()) else { return Ok(page) };
        let mut reading = ReadOptions::default();
        reading.set_iterate_range(scan.range);
        let from = match scan.direction {
            Direction::Forward => IteratorMode::Start,
            Direction::Reverse => IteratorMode::End,
        };
        for row in db.iterator_cf_opt(family, reading, from) {
            let (key, value) = row.map_err(|error| kv_error("scan", error))?;
            page.more = page.pairs.len() >= scan.max_rows || bytes >= scan.max_bytes.max(1);
            if page.more {
                break;
            }
            bytes += key.len() + value.len();
            page.pairs.push((key.into_vec(), value.into_vec()));
        }
        Ok(page)
    }

    fn multi_get(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        let found = self.database(cf)?.and_then(|db| Some((db, db.cf_handle(cf.name())?)));
        let get = |key: &Vec<u8>| found.map_or(Ok(None), |(db, family)| db.get_cf(family, key));
        keys.iter().map(get).collect::<Result<_, _>>().map_err(|error| kv_error("get", error))
    }
}
