//! An open database.

mod backup;
mod maintenance;
mod memory;
mod rewrite;
mod slow_disk;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Instant;
use std::{io, path::PathBuf};

use ankusa_actors::model::batch::{Batch, Change};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::{
    Checkpoint, Direction, Kv, KvError, Lane, Look, Moment, Page, Scan, StoreStats, Verified,
};
use async_trait::async_trait;
use rocksdb::{
    ColumnFamily, DB, DBPinnableSlice, DBRawIterator, ReadOptions, Snapshot, WriteBatch,
    WriteOptions,
};
use tokio::sync::Mutex;
use tokio::task::coop::consume_budget;

use self::memory::MemoryLookup;
use self::slow_disk::SyncTimes;
use super::blob_codec::BlobCodec;
use super::checkpoint::FlushPolicy;
use super::error::{kv_error, not_running};
use super::guard::{self, CloseFacts};
use super::reclaim::{CorruptFamilies, Reclaimer};
use super::threads::{Periodic, Worker};
use super::{scrub, stats};
use crate::priority;

/// Maximum keys that `multi_get` looks up in memory on the caller's thread, at about 1 us each, so that a group of new
/// dedupe keys needs no thread handoff. Larger requests, and keys that need the disk, go to the blocking pool, which costs
/// 32 us.
const INLINE_KEYS_MAX: usize = 128;

/// Per-row overhead in a write batch: tag, column family id and two lengths.
const ROW_HEAD_BYTES: usize = 16;

/// The RocksDB implementation of [`Kv`]. Dropping it closes the database once the last call has returned.
pub(crate) struct RocksKv {
    commit: Worker<Batch>,
    /// Writes outside the commit path. RocksDB serializes them anyway.
    background: Worker<Batch>,
    sync: Worker<()>,
    _maintenance: Periodic,
    database: Arc<Database>,
    checkpoint_turn: Arc<Mutex<()>>,
}

impl RocksKv {
    /// Starts the database's threads. At close, `closes` receives the values for the seal if all writes are durable. It is
    /// dropped once the files are closed.
    pub(super) fn start(
        db: DB,
        closes: mpsc::Sender<CloseFacts>,
        checkpoint_turn: Arc<Mutex<()>>,
        reclaimer: Reclaimer,
    ) -> io::Result<Self> {
        let database = Arc::new(Database {
            db,
            reading: ReadOptions::default(),
            reading_memory: memory::reading_memory(),
            writing: unsynced(),
            closing: AtomicBool::new(false),
            write_failed: AtomicBool::new(false),
            closes,
        });
        priority::lower_compaction_threads();
        let (sync_times, slow_disk) = slow_disk::channel();

        Ok(Self {
            commit: start_commit_thread(Arc::clone(&database), reclaimer.corrupt_families())?,
            background: start_background_thread(Arc::clone(&database))?,
            sync: start_sync_thread(Arc::clone(&database), sync_times)?,
            _maintenance: maintenance::start(Arc::clone(&database), reclaimer, slow_disk)?,
            database,
            checkpoint_turn,
        })
    }

    async fn multi_get_on_blocking_pool(
        &self,
        cf: Cf,
        keys: Vec<Vec<u8>>,
    ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        self.on_blocking_pool("multi_get", move |database| {
            database.multi_get(cf, &keys, &database.reading)
        })
        .await
    }

    /// Runs `call` on the blocking pool, where it may wait for the disk.
    async fn on_blocking_pool<T: Send + 'static>(
        &self,
        op: &'static str,
        call: impl FnOnce(&Database) -> Result<T, KvError> + Send + 'static,
    ) -> Result<T, KvError> {
        let database = Arc::clone(&self.database);
        match tokio::task::spawn_blocking(move || call(&database)).await {
            Ok(result) => result,
            Err(_) => Err(not_running(op, "the blocking call did not finish")),
        }
    }
}

fn start_commit_thread(
    database: Arc<Database>,
    corrupt: CorruptFamilies,
) -> io::Result<Worker<Batch>> {
    let mut codec = BlobCodec::new(Instant::now());
    Worker::sequential("ankusa-commit", "apply", move |batch: Batch| {
        if let Err(error) = database.apply(&batch) {
            // A write returns the error of the compaction that has stopped the database.
            if let Some(cf) = scrub::corrupt_family(&database.db, &error) {
                corrupt.insert(cf);
            }
            return Err(error);
        }
        codec.adapt(&database.db, batch.bytes(), Instant::now());
        Ok(())
    })
}

fn start_background_thread(database: Arc<Database>) -> io::Result<Worker<Batch>> {
    Worker::sequential("ankusa-write", "apply", move |batch: Batch| database.apply(&batch))
}

fn start_sync_thread(database: Arc<Database>, times: SyncTimes) -> io::Result<Worker<()>> {
    Worker::coalescing("ankusa-sync", "sync", move || {
        let started = Instant::now();
        database.sync().inspect(|()| times.report(started.elapsed()))
    })
}

impl Drop for RocksKv {
    fn drop(&mut self) {
        self.database.closing.store(true, Ordering::Relaxed);
        // Must precede joining the threads: nothing else releases a write that is stalled waiting for a flush.
        self.database.db.cancel_all_background_work(true);
    }
}

#[async_trait]
impl Kv for RocksKv {
    async fn apply(&self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        match lane {
            Lane::Commit => self.commit.submit(batch).await,
            Lane::Background => self.background.submit(batch).await,
        }
    }

    async fn sync(&self) -> Result<(), KvError> {
        self.sync.submit(()).await
    }

    fn write_position(&self) -> Option<u64> {
        Some(self.database.db.latest_sequence_number())
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.database.get(cf, key)
    }

    fn get_together(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        // One MultiGet reads all of its keys at one sequence number.
        self.database.multi_get(cf, keys, &self.database.reading)
    }

    async fn multi_get(&self, cf: Cf, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        if keys.len() > INLINE_KEYS_MAX {
            return self.multi_get_on_blocking_pool(cf, keys).await;
        }

        let mut lookups = self.database.look_up_in_memory(cf, &keys)?;
        let unknown_keys: Vec<_> = keys
            .into_iter()
            .zip(&lookups)
            .filter(|(_, lookup)| lookup.is_unknown())
            .map(|(key, _)| key)
            .collect();

        // Read the other keys from the disk. Their rows come back in the order of the unknown lookups.
        if !unknown_keys.is_empty() {
            let rows = self.multi_get_on_blocking_pool(cf, unknown_keys).await?;
            let unknown_lookups = lookups.iter_mut().filter(|lookup| lookup.is_unknown());
            for (lookup, row) in unknown_lookups.zip(rows) {
                *lookup = MemoryLookup::Known(row);
            }
        }
        Ok(lookups.into_iter().map(MemoryLookup::into_row).collect())
    }

    async fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        if let Some(page) = self.database.scan_in_memory(&scan) {
            // Yield to other tasks if the caller reads many pages in a loop.
            consume_budget().await;
            return Ok(page);
        }
        self.on_blocking_pool("scan", move |database| database.scan(scan, ReadOptions::default()))
            .await
    }

    async fn at_one_moment(&self, look: Look) -> Result<(), KvError> {
        self.on_blocking_pool("snapshot", move |database| {
            look(&DatabaseView { database, snapshot: Some(database.db.snapshot()) })
        })
        .await
    }

    /// Reads without a snapshot. When a snapshot is released, RocksDB compacts every file in which it kept row versions
    /// apart. A boot must avoid that: if a compaction hits a corrupt block, all writes fail, whereas a read that hits it
    /// fails alone.
    async fn undisturbed(&self, look: Look) -> Result<(), KvError> {
        self.on_blocking_pool("look", move |database| {
            look(&DatabaseView { database, snapshot: None })
        })
        .await
    }

    async fn stats(&self) -> Result<StoreStats, KvError> {
        self.on_blocking_pool("stats", |database| stats::read(&database.db)).await
    }

    async fn size_of(&self, cf: Cf, range: std::ops::Range<Vec<u8>>) -> Result<u64, KvError> {
        self.on_blocking_pool("stats", move |database| Ok(stats::size_of(&database.db, cf, &range)))
            .await
    }

    async fn checkpoint(&self) -> Result<Checkpoint, KvError> {
        self.take_checkpoint(FlushPolicy::Always).await
    }

    async fn checkpoint_unflushed(&self) -> Result<Checkpoint, KvError> {
        self.take_checkpoint(FlushPolicy::UnlessWalSuffices).await
    }

    async fn rewrite_files(&self, cf: Cf) -> Result<Vec<PathBuf>, KvError> {
        let turn = Arc::clone(&self.checkpoint_turn);
        self.on_blocking_pool(rewrite::OP, move |database| database.rewrite_files(cf, &turn)).await
    }

    async fn verify(&self, cf: Cf, from: Vec<u8>, max_bytes: u64) -> Result<Verified, KvError> {
        let database = Arc::clone(&self.database);
        let read = move || scrub::read(&database.db, cf, from, max_bytes);
        let finished = priority::bulk().spawn_blocking(read).await;
        finished.unwrap_or_else(|_| Err(not_running("verify", "the blocking call did not finish")))
    }
}

/// A view of the database at a snapshot, consistent across all column families. Without a snapshot, the live state.
struct DatabaseView<'a> {
    database: &'a Database,
    snapshot: Option<Snapshot<'a>>,
}

impl DatabaseView<'_> {
    fn reading(&self) -> ReadOptions {
        let mut reading = ReadOptions::default();
        if let Some(snapshot) = &self.snapshot {
            reading.set_snapshot(snapshot);
        }
        // Callers read everything once, which must not evict other readers' blocks from the cache.
        reading.fill_cache(false);
        reading
    }
}

impl Moment for DatabaseView<'_> {
    fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        self.database.scan(scan, self.reading())
    }

    fn multi_get(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        self.database.multi_get(cf, keys, &self.reading())
    }
}

/// State shared by the threads and the blocking calls. Dropping the last reference closes the files.
struct Database {
    db: DB,
    reading: ReadOptions,
    /// Options for reads that must not touch the disk.
    reading_memory: ReadOptions,
    writing: WriteOptions,
    /// Aborts long reads when set.
    closing: AtomicBool,
    /// Once set, the state on disk is unknown.
    write_failed: AtomicBool,
    /// Declared after `db`, so that it is dropped after the files are closed.
    closes: mpsc::Sender<CloseFacts>,
}

impl Drop for Database {
    /// Runs after the threads have ended and every submitted write has been executed.
    fn drop(&mut self) {
        if self.write_failed.load(Ordering::Relaxed) {
            return;
        }
        if let Some(facts) = guard::facts_for_closing(&self.db) {
            // The receiver may be gone.
            let _ = self.closes.send(facts);
        }
    }
}

/// Options that write to the WAL and the memtables without an fsync. Durability comes from `sync`.
fn unsynced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(false);
    // A batch's rows are mostly in key order, so start each memtable insert from the previous position.
    options.set_memtable_insert_hint_per_batch(true);
    options
}

impl Database {
    fn apply(&self, batch: &Batch) -> Result<(), KvError> {
        // A barrier needs no disk space. After a failure, RocksDB returns the error that it has latched.
        if batch.is_empty() && !self.write_failed.load(Ordering::Relaxed) {
            return Ok(());
        }

        let families = self.families("apply")?;
        let bytes = batch.bytes() + batch.len() * ROW_HEAD_BYTES;
        let mut rows = WriteBatch::with_capacity_bytes(bytes);
        for change in batch.changes() {
            match change {
                Change::Put { cf, key, value } => rows.put_cf(families[cf.index()], key, value),
                Change::Delete { cf, key } => rows.delete_cf(families[cf.index()], key),
                Change::Merge { cf, key, operand } => {
                    rows.merge_cf(families[cf.index()], key, operand);
                }
            }
        }
        self.db.write_opt(rows, &self.writing).map_err(|error| self.fail_write("apply", error))
    }

    fn sync(&self) -> Result<(), KvError> {
        self.db.flush_wal(true).map_err(|error| {
            // After ENOSPC, RocksDB would recover by flushing one column family after another. If a thin volume stored only
            // some of them and lost the WAL's pages, the tables would hold parts of batches. Reads continue to work.
            self.db.cancel_all_background_work(false);
            self.fail_write("sync", error)
        })
    }

    /// Records that a write has failed, and converts its error.
    fn fail_write(&self, op: &'static str, error: rocksdb::Error) -> KvError {
        self.write_failed.store(true, Ordering::Relaxed);
        kv_error(op, error)
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let family = family(&self.db, cf, "get")?;
        let found = self.db.get_pinned_cf_opt(family, key, &self.reading);
        copy_value(found).map_err(|error| kv_error("get", error))
    }

    fn multi_get(
        &self,
        cf: Cf,
        keys: &[Vec<u8>],
        reading: &ReadOptions,
    ) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        let family = family(&self.db, cf, "multi_get")?;
        let found = self.db.batched_multi_get_cf_opt(family, keys, false, reading);
        let rows = found.into_iter().map(copy_value).collect::<Result<_, _>>();
        rows.map_err(|error| kv_error("multi_get", error))
    }

    fn scan(&self, scan: Scan, mut reading: ReadOptions) -> Result<Page, KvError> {
        let Scan { cf, range, direction, max_rows, max_bytes } = scan;
        if range.start >= range.end {
            return Ok(Page::default());
        }
        let family = family(&self.db, cf, "scan")?;

        // Both bounds keep the iterator from stepping, one by one, over tombstones outside the range.
        reading.set_iterate_lower_bound(range.start);
        reading.set_iterate_upper_bound(range.end);
        let mut rows = self.db.raw_iterator_cf_opt(family, reading);
        match direction {
            Direction::Forward => rows.seek_to_first(),
            Direction::Reverse => rows.seek_to_last(),
        }

        let page = self.read_page(&mut rows, direction, max_rows, max_bytes)?;
        // An iterator that hits corruption appears to have reached the end. Only its status shows the error.
        rows.status().map_err(|error| kv_error("scan", error))?;
        Ok(page)
    }

    /// Copies rows until the page reaches a limit. The first row is copied even if `max_bytes` is 0.
    fn read_page(
        &self,
        rows: &mut DBRawIterator<'_>,
        direction: Direction,
        max_rows: usize,
        max_bytes: usize,
    ) -> Result<Page, KvError> {
        let mut page = Page::default();
        let mut bytes = 0;
        while let Some((key, value)) = rows.item() {
            let has_max_bytes = !page.pairs.is_empty() && bytes >= max_bytes;
            if has_max_bytes || page.pairs.len() >= max_rows {
                page.more = true;
                break;
            }
            if self.closing.load(Ordering::Relaxed) {
                return Err(not_running("scan", "the database is closing"));
            }

            bytes += key.len() + value.len();
            page.pairs.push((key.to_vec(), value.to_vec()));
            match direction {
                Direction::Forward => rows.next(),
                Direction::Reverse => rows.prev(),
            }
        }
        Ok(page)
    }

    /// Resolves all column family handles once. A lookup by name for each row would cost more than writing the row.
    fn families(&self, op: &'static str) -> Result<[&ColumnFamily; Cf::ALL.len()], KvError> {
        let mut handles = [family(&self.db, Cf::Default, op)?; Cf::ALL.len()];
        for cf in Cf::ALL {
            handles[cf.index()] = family(&self.db, cf, op)?;
        }
        Ok(handles)
    }
}

/// Returns the handle of a column family. All are opened with the database, so the lookup succeeds.
pub(super) fn family<'a>(
    db: &'a DB,
    cf: Cf,
    op: &'static str,
) -> Result<&'a ColumnFamily, KvError> {
    db.cf_handle(cf.name()).ok_or_else(|| not_running(op, "a column family is not open"))
}

fn copy_value(
    found: Result<Option<DBPinnableSlice<'_>>, rocksdb::Error>,
) -> Result<Option<Vec<u8>>, rocksdb::Error> {
    Ok(found?.map(|value| value.to_vec()))
}
