//! Reads a store that RocksDB or the guard rejects, and builds a new store from what is intact.
//!
//! RocksDB is never given the corrupt files: it stops at the first error, hides deletions, and may loop forever. The files
//! are opened read-only and parsed here, and only data with a valid checksum is used.
//!
//! 1. [`catalog`] selects the live files.
//! 2. [`tables`] and [`wal`] read them and record every [`gaps::Gap`], a part that cannot be read.
//! 3. [`rows`] merges the files into the newest readable version of each key.
//! 4. [`hooks`] decides the state of each hook. A gap can hide a put or a delete, so it compares three column families,
//!    which [`join`] reads together.
//! 5. [`walk`] passes the results to the listing or to [`build`], and fills in the [`SalvageReport`].
//!
//! Memory use is the size of the WAL, plus about 64 bytes per delivery and per stored hook with a dedupe key.

mod build;
mod catalog;
mod format;
mod gaps;
mod hooks;
mod join;
mod periods;
mod report;
mod rows;
mod tables;
mod wal;
mod walk;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::Seq;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use self::catalog::Catalog;
pub use self::format::fuzz_store_files;
pub(super) use self::format::is_intact;
use self::gaps::Gaps;
pub use self::report::{FileDamage, HookState, SalvageReport, SeqRanges};
use self::rows::ReadableRows;
use self::wal::SeqMarks;
use self::walk::WalkItem;
use super::RocksOptions;

/// A store opened for reading without RocksDB. No node can open the store while this value exists.
pub struct StoreReader {
    directory: PathBuf,
    rows: ReadableRows,
    gaps: Gaps,
    damage: Vec<FileDamage>,
    /// Whether the manifest is intact, so that every missing table is a known gap.
    is_catalog_complete: bool,
    /// The highest next seq in any file.
    next_seq: u64,
    _lock: Option<File>,
}

impl StoreReader {
    /// Whether `directory` contains a file of a store.
    pub fn is_store(directory: &Path) -> bool {
        catalog::FileListing::read(directory).is_ok_and(|listing| listing.is_store())
    }

    /// Reads every table and WAL file in `directory` once, to find the corruption.
    ///
    /// # Errors
    /// There is no store, a node has it open, its format is unsupported, or a file cannot be opened. Corruption is not
    /// an error.
    pub fn open(directory: &Path) -> io::Result<Self> {
        if !catalog::FileListing::read(directory)?.is_store() {
            return Err(io::Error::new(io::ErrorKind::NotFound, "the directory has no store"));
        }
        let lock = lock_shared(directory)?;
        let mut reader = Self::read(directory, Cf::ALL.len())?;

        // Only the rows show whether a manifest with fewer column families is old or has lost records.
        let families = families_in_format(walk::check_format(&reader)?);
        if families < Cf::ALL.len() && !reader.is_catalog_complete {
            drop(reader);
            reader = Self::read(directory, families)?;
        }
        Ok(Self { _lock: lock, ..reader })
    }

    /// Makes the first pass over a store that must have the first `families` column families.
    fn read(directory: &Path, families: usize) -> io::Result<Self> {
        let mut pass = FirstPass::default();
        let mut catalog = Catalog::read(directory, families, &mut pass.damage)?;
        // The tables come first: their gaps decide which WAL records are replayed.
        tables::read(&mut catalog, &mut pass)?;
        wal::read(&catalog, &mut pass)?;
        tables::read_unreferenced_blobs(&catalog, &mut pass)?;

        let FirstPass { rows, gaps, damage, marks } = pass;
        Ok(Self {
            directory: directory.to_owned(),
            rows,
            gaps,
            damage,
            is_catalog_complete: catalog.is_complete,
            next_seq: marks.next_seq().max(catalog.seal.map_or(1, |seal| seal.next_seq)),
            _lock: None,
        })
    }

    /// Calls `visit` for each readable hook in seq order, and then for each quarantined hook.
    ///
    /// # Errors
    /// The error of `visit`, or a file that has changed since [`Self::open`].
    pub fn list(
        &self,
        mut visit: impl FnMut(&Envelope, Option<Seq>, HookState) -> io::Result<()>,
    ) -> io::Result<SalvageReport> {
        walk::run(self, false, &mut |item| match item {
            WalkItem::Hook(hook) => visit(&hook.envelope, Some(hook.seq), hook.state),
            WalkItem::Quarantined { envelope, .. } => visit(envelope, None, HookState::Quarantined),
            WalkItem::Tenant(_) | WalkItem::DedupeKey(..) | WalkItem::Row(..) => Ok(()),
        })
    }

    /// Builds a new store in `to`, which must be empty or missing. Undecided hooks are copied only if `keep_undecided` is
    /// set. Blocks, and must not be called from an async task.
    ///
    /// # Errors
    /// Those of [`Self::list`], or the new store cannot be written. A node does not open a partly written store.
    pub fn salvage(
        &self,
        to: &Path,
        options: RocksOptions,
        keep_undecided: bool,
    ) -> io::Result<SalvageReport> {
        self.salvage_recording(to, options, keep_undecided, &|_, _, _| Ok(Default::default()))
    }

    /// See [`Gaps::in_history`].
    pub fn lost_history(&self, now_ms: u64) -> Option<(u64, u64)> {
        self.gaps.in_history(now_ms).map(|period| period.into_inner())
    }

    /// Like [`Self::salvage`], and stores a loss before the new store becomes usable.
    pub fn salvage_recording(
        &self,
        to: &Path,
        options: RocksOptions,
        keep_undecided: bool,
        record_loss: &build::RecordLoss,
    ) -> io::Result<SalvageReport> {
        build::run(self, to, options, keep_undecided, record_loss)
    }
}

/// The findings of the first pass over the files.
#[derive(Default)]
struct FirstPass {
    rows: ReadableRows,
    gaps: Gaps,
    damage: Vec<FileDamage>,
    marks: SeqMarks,
}

/// One value for each column family, in the order of `Cf::ALL`.
type PerFamily<T> = [T; Cf::ALL.len()];

/// Returns the number of column families in a store of this format. Newer ones are at the end of `Cf::ALL`.
const fn families_in_format(format: Option<u64>) -> usize {
    match format {
        Some(1) => Cf::Audit.index(),
        Some(2) => Cf::Tenants.index(),
        Some(_) | None => Cf::ALL.len(),
    }
}

/// Acquires a shared lock on `LOCK`, which conflicts with RocksDB's exclusive one.
fn lock_shared(directory: &Path) -> io::Result<Option<File>> {
    let file = match File::open(directory.join("LOCK")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    match fcntl_lock(&file, FlockOperation::NonBlockingLockShared) {
        Err(Errno::AGAIN | Errno::ACCESS) => Err(io::Error::new(
            io::ErrorKind::ResourceBusy,
            "a node has the store open: stop it first, or use `ankusa ctl hooks`",
        )),
        // Any other error means that the file system has no locks.
        Ok(()) | Err(_) => Ok(Some(file)),
    }
}
