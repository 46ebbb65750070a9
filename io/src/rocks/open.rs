//! Opening and closing the database.
//!
//! A store that fails the checks before the open is left unchanged. A later check fails after `SEAL` and RocksDB's
//! manifest have been rewritten. An unreadable store is never deleted or treated as empty. The only repair is to truncate a
//! WAL or manifest tail torn by a power cut or a failed fsync, after all files have been preserved.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{
    DiskRoom, DiskUsage, Engine, Events, Kv, KvError, OpenError, OpenReport, SharedVolume,
};
use async_trait::async_trait;
use rocksdb::DB;
use tokio::sync::oneshot;

use super::error::{class_of_io, describe_io, not_running};
use super::guard::{self, CloseFacts, OpenRefusal};
use super::kv::RocksKv;
use super::options::RocksOptions;
use super::read_only::{self, Admit};
use super::reclaim::{CorruptFamilies, Reclaimer};
use super::sizing::Sizing;
use super::{disk_space, info_log, probe, stats, tombstones};

const GIB: u64 = 1 << 30;

/// The size at which the manifest of a store with backups is rewritten. RocksDB raises it for a store with many files.
const SHORT_MANIFEST_BYTES: usize = 256 << 10;

/// Opens the database in one directory.
pub struct RocksEngine {
    path: PathBuf,
    options: RocksOptions,
    /// Receives the values for the seal, and disconnects when the files of the last open are closed.
    closed: Mutex<Option<mpsc::Receiver<CloseFacts>>>,
    /// The findings of the last open.
    report: Mutex<OpenReport>,
    overdue: Mutex<Option<OverdueOpen>>,
    /// Held while a checkpoint's directory exists, which may be across a reopen.
    checkpoint_turn: Arc<tokio::sync::Mutex<()>>,
    is_backed_up: bool,
    shared_volume: SharedVolume,
    events: Option<Arc<dyn Events>>,
    corrupt: CorruptFamilies,
    /// The check before an open, until one has succeeded.
    admit: Mutex<Option<Admit>>,
}

/// An open that timed out. Its thread cannot be stopped, and may still be running.
struct OverdueOpen {
    thread: JoinHandle<()>,
    /// The error that was returned for it.
    error: OpenError,
}

/// The inputs of one open, owned by the thread that runs it.
struct OpenRequest {
    path: PathBuf,
    options: RocksOptions,
    is_backed_up: bool,
    /// A column family that RocksDB must not compact.
    frozen: Option<Cf>,
    admit: Option<Admit>,
}

impl RocksEngine {
    /// Creates an engine for the database in `path`. The first open creates the directory.
    pub fn new(path: impl Into<PathBuf>, options: RocksOptions) -> Self {
        Self {
            path: path.into(),
            options,
            closed: Mutex::default(),
            report: Mutex::default(),
            overdue: Mutex::default(),
            checkpoint_turn: Arc::default(),
            is_backed_up: false,
            shared_volume: SharedVolume::default(),
            events: None,
            corrupt: CorruptFamilies::default(),
            admit: Mutex::default(),
        }
    }

    /// Keeps RocksDB's manifest short if the store is backed up. Every backup uploads it, and it grows with each flush.
    #[must_use]
    pub fn backed_up(self, is_backed_up: bool) -> Self {
        Self { is_backed_up, ..self }
    }

    /// Declares the object stores that are on the store's volume.
    #[must_use]
    pub fn sharing_volume(self, shared_volume: SharedVolume) -> Self {
        Self { shared_volume, ..self }
    }

    /// Reports reclaimed disk space to `events`.
    #[must_use]
    pub fn with_events(self, events: Arc<dyn Events>) -> Self {
        Self { events: Some(events), ..self }
    }

    /// Makes the first open fail, before RocksDB opens the store, if `admit` rejects an existing store. A torn end of the WAL or
    /// the manifest has been cut off by then.
    #[must_use]
    pub fn admitting(self, admit: Admit) -> Self {
        Self { admit: Mutex::new(Some(admit)), ..self }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Repeats the timeout error while a timed-out open still runs. It holds `LOCK`, so a new open would report only that.
    fn still_overdue(&self) -> Option<OpenError> {
        match &*lock(&self.overdue) {
            Some(open) if !open.thread.is_finished() => Some(open.error.clone()),
            Some(_) | None => None,
        }
    }

    fn open_request(&self) -> OpenRequest {
        let admit = lock(&self.admit).clone();
        // Hooks do not need the audit trail or history, so a corrupt file of theirs must not keep stopping all writes.
        let frozen = if self.corrupt.contains(Cf::Audit) { Some(Cf::Audit) } else { None };
        OpenRequest {
            path: self.path.clone(),
            options: self.options,
            is_backed_up: self.is_backed_up,
            frozen,
            admit,
        }
    }

    /// Runs [`open_blocking`] on a new thread, and waits for it until the deadline.
    async fn open_within_deadline(&self) -> Result<(DB, OpenReport), OpenError> {
        let (sender, opened) = oneshot::channel();
        let request = self.open_request();

        // A dedicated thread, not the blocking pool: an open that loops forever must not prevent the process from exiting.
        let builder = std::thread::Builder::new().name("ankusa-open".to_owned());
        let started = builder.spawn(move || {
            // After a timeout the send fails, which drops and closes the database.
            let _ = sender.send(open_blocking(&request));
        });
        let thread = started.map_err(|error| self.io_error("cannot start a thread", &error))?;

        let deadline = self.deadline();
        let Ok(received) = tokio::time::timeout(deadline, opened).await else {
            let error = self.error(FailureClass::Corruption, timeout_detail(deadline));
            *lock(&self.overdue) = Some(OverdueOpen { thread, error: error.clone() });
            return Err(error);
        };
        let Ok(result) = received else {
            return Err(self.error(FailureClass::Other, "opening it panicked"));
        };
        result.map_err(|refusal| self.error(refusal.class, refusal.detail))
    }

    fn error(&self, class: FailureClass, detail: impl Into<String>) -> OpenError {
        OpenError { path: self.path.clone(), class, detail: detail.into() }
    }

    fn io_error(&self, what: &str, error: &io::Error) -> OpenError {
        self.error(class_of_io(error), format!("{what}: {error}"))
    }

    /// The time limit of an open: the configured one, plus a second for each GiB of WAL to replay.
    fn deadline(&self) -> Duration {
        if super::canary::NO_OPEN_DEADLINE.is_on() {
            return Duration::from_secs(u64::from(u32::MAX));
        }
        let replay_ms = stats::wal_bytes(&self.path).saturating_mul(1_000) / GIB;
        Duration::from_millis(self.options.open_deadline_ms.saturating_add(replay_ms))
    }
}

#[async_trait]
impl Engine for RocksEngine {
    async fn open(&self) -> Result<Box<dyn Kv>, OpenError> {
        if let Some(error) = self.still_overdue() {
            return Err(error);
        }
        let (db, report) = self.open_within_deadline().await?;

        let (closes, closed) = mpsc::channel();
        let reclaimer = Reclaimer::new(self.options, self.events.clone(), self.corrupt.clone());
        let kv = RocksKv::start(db, closes, Arc::clone(&self.checkpoint_turn), reclaimer)
            .map_err(|error| self.io_error("cannot start a thread", &error))?;

        *lock(&self.closed) = Some(closed);
        *lock(&self.report) = report;
        *lock(&self.admit) = None;
        Ok(Box::new(kv))
    }

    async fn close(&self, kv: Box<dyn Kv>) {
        let closed = lock(&self.closed).take();
        let path = self.path.clone();
        let closing = tokio::task::spawn_blocking(move || {
            drop(kv);
            let Some(closed) = closed else { return };

            // The last user of the database sends the facts. The second `recv` returns once the files are closed.
            let facts = closed.recv();
            let _ = closed.recv();
            if let Ok(facts) = facts {
                guard::after_close(&path, facts);
                let _ = probe::touch_uptime(&path);
            }
        });
        let _ = closing.await;
    }

    fn last_open(&self) -> OpenReport {
        lock(&self.report).clone()
    }

    async fn probe_disk(&self) -> Result<(), KvError> {
        let path = self.path.clone();
        blocking_io("probe", move || probe::write_synced(&path)).await
    }

    async fn room(&self) -> Result<DiskRoom, KvError> {
        Ok(self.usage().await?.room)
    }

    async fn usage(&self) -> Result<DiskUsage, KvError> {
        let path = self.path.clone();
        let memtable_bytes = self.options.write_buffers.largest_bytes();
        blocking_io("room", move || Ok(disk_space::measure(&path, memtable_bytes)?.usage)).await
    }

    fn shared_volume(&self) -> SharedVolume {
        self.shared_volume
    }

    async fn read_uptime(&self) -> Vec<u8> {
        let path = self.path.clone();
        blocking_io("uptime", move || probe::read_uptime(&path)).await.unwrap_or_default()
    }

    async fn write_uptime(&self, record: Vec<u8>, needs_sync: bool) -> Result<(), KvError> {
        let path = self.path.clone();
        blocking_io("uptime", move || probe::write_uptime(&path, &record, needs_sync)).await
    }

    async fn set_reserve(&self, bytes: u64) -> Result<(), KvError> {
        let path = self.path.clone();
        blocking_io("reserve", move || disk_space::set_reserve(&path, bytes)).await
    }
}

/// Runs a file system call that bypasses RocksDB on the blocking pool.
pub(super) async fn blocking_io<T: Send + 'static>(
    op: &'static str,
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, KvError> {
    let called = tokio::task::spawn_blocking(call).await;
    let done = called.map_err(|_| not_running(op, "the blocking call did not finish"))?;
    done.map_err(|error| KvError { class: class_of_io(&error), op, detail: describe_io(&error) })
}

fn timeout_detail(deadline: Duration) -> String {
    format!(
        "no result within {} ms; a corrupt file can make RocksDB read indefinitely, and a very slow disk needs a \
         longer store.open_deadline_ms",
        deadline.as_millis()
    )
}

/// Checks the store's files, opens the database, and checks its rows.
fn open_blocking(request: &OpenRequest) -> Result<(DB, OpenReport), OpenRefusal> {
    let path = request.path.as_path();
    prepare_directory(path)?;
    check_not_locked(path)?;

    // After a clean close, the seal has the time of that close. The guard rewrites the seal, so read the time first.
    let sealed_at = path.join(guard::seal::NAME).metadata().and_then(|seal| seal.modified());
    let admit = || match &request.admit {
        Some(admit) => read_only::check(path, admit),
        None => Ok(()),
    };
    let expected = guard::before_open(path, admit)?;

    let db = open_database(request).map_err(OpenRefusal::of_rocksdb)?;
    let report = guard::after_open(path, &db, expected)?;

    if report.closed_cleanly
        && let Ok(closed_at) = sealed_at
    {
        let _ = probe::drop_stale_uptime(path, closed_at);
    }
    // Recovery has just flushed the WAL to tables, and the first scan has no cursor to skip their tombstones. Any
    // corruption is left for reads to report.
    let _ = tombstones::compact(&db);
    Ok((db, report))
}

/// Creates the directory if it is missing. Fails if it has the remains of a database.
fn prepare_directory(path: &Path) -> Result<(), OpenRefusal> {
    let io_error = |error: io::Error| OpenRefusal::new(class_of_io(&error), describe_io(&error));
    probe::create_synced(path).map_err(io_error)?;
    if let Some(orphan) = data_without_a_database(path).map_err(io_error)? {
        let detail = format!("CURRENT is missing, but {orphan} exists: this is not a new store");
        return Err(OpenRefusal::new(FailureClass::Corruption, detail));
    }
    Ok(())
}

/// Calls RocksDB's own open, with options that are scaled to the volume.
fn open_database(request: &OpenRequest) -> Result<DB, rocksdb::Error> {
    let OpenRequest { path, options, .. } = request;
    let volume = disk_space::measure(path, options.write_buffers.largest_bytes());
    let sizing = Sizing::of_volume(volume.map_or(0, |volume| volume.usage.room.total_bytes));

    let mut database = options.sized_database(sizing);
    if request.is_backed_up {
        database.set_max_manifest_file_size(SHORT_MANIFEST_BYTES);
    }
    database.set_info_logger(info_log::logger(path));
    DB::open_cf_descriptors(&database, path, options.sized_families(sizing, request.frozen))
}

/// Fails if another process has the database open, because the checks and repairs before the open must not run on files
/// that are being written. RocksDB checks the lock too, but only during the open.
pub(super) fn check_not_locked(path: &Path) -> Result<(), OpenRefusal> {
    let lock = match fs::File::options().read(true).write(true).open(path.join("LOCK")) {
        Ok(lock) => lock,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => {
            let detail = format!("LOCK: {}", describe_io(&error));
            return Err(OpenRefusal::new(class_of_io(&error), detail));
        }
    };

    // Closing the file releases the lock, so that RocksDB can acquire it. This process does not have the database open.
    match rustix::fs::fcntl_lock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(()),
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::ACCESS) => {
            Err(OpenRefusal::new(FailureClass::Busy, "another process has it open: it holds LOCK"))
        }
        // The file system has no locks. RocksDB will report that.
        Err(_) => Ok(()),
    }
}

/// Finds a data file in a directory without `CURRENT`, where RocksDB would create an empty database over it. A manifest
/// alone does not count, because the first boot writes it before `CURRENT`.
fn data_without_a_database(path: &Path) -> io::Result<Option<String>> {
    if path.join("CURRENT").try_exists()? {
        return Ok(None);
    }
    for file in fs::read_dir(path)? {
        let name = file?.file_name();
        let kind = Path::new(&name).extension().and_then(|extension| extension.to_str());
        if matches!(kind, Some("sst" | "blob" | "log")) {
            return Ok(Some(name.to_string_lossy().into_owned()));
        }
    }
    Ok(None)
}
