//! Integrity checks that prevent a corrupt store from opening with rows silently missing.
//!
//! RocksDB mistakes some corruption for the end of a file, and loops forever on other kinds. This module therefore reads
//! the files before RocksDB may touch them: it compares the manifest with the seal and checks every WAL record. After the
//! open, it compares the database with the expected state and writes a new seal.
//!
//! At each open, RocksDB writes a new manifest and names it in `CURRENT`. Only then is the new seal written. After a power
//! cut, `CURRENT` therefore names one of two manifests:
//!
//! * The sealed manifest. Its sealed prefix must be unchanged, and more bytes may follow.
//! * A newer manifest that was not sealed yet, from an open or from the rollover of a long manifest. The seal does not
//!   cover it, but the sealed next seq was durable at the time and still must not decrease.
//!
//! `CURRENT` never validly names a manifest older than the sealed one. A seal that records a clean close is replaced by one
//! that does not before the database is opened. The replacement keeps the row counts until an open has confirmed them.

pub(super) mod batch;
pub(super) mod bytes;
pub(super) mod checksum;
pub(super) mod log;
pub(super) mod manifest;
mod preserve;
pub(super) mod seal;
mod unwritten;
mod wal;

use std::fs;
use std::io;
use std::path::Path;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::keys::{META_NEXT_SEQ, read_u64};
use ankusa_actors::ports::{OpenReport, StoreCut};
use rocksdb::{DB, IteratorMode};
use tracing::{error, info, warn};

use self::manifest::Manifest;
use self::seal::{FileHash, LogLength, RowCounts, Seal, SealFile, SealState};
use self::wal::{LogFile, SyncEvidence, WalDamage, WalVerdict};
use super::canary::NO_SEAL;
use super::error::{class_of, class_of_io, describe_io};

/// The reason that a store may not be opened.
pub(super) struct OpenRefusal {
    pub(super) class: FailureClass,
    pub(super) detail: String,
}

impl OpenRefusal {
    pub(super) fn new(class: FailureClass, detail: impl Into<String>) -> Self {
        Self { class, detail: detail.into() }
    }

    pub(super) fn of_rocksdb(error: rocksdb::Error) -> Self {
        let detail = error.into_string();
        Self { class: class_of(&detail), detail }
    }
}

/// Maximum attempts to read the current manifest, which RocksDB may be replacing concurrently.
const MANIFEST_READ_ATTEMPTS: usize = 3;

/// The findings of the checks before the open.
#[derive(Debug, Default)]
pub(super) struct ExpectedState {
    /// Lower bound for the next seq of the opened store.
    next_seq: u64,
    last_close: LastClose,
    cut: Option<StoreCut>,
}

/// The seal's evidence of a clean close, with the row counts at that time.
#[derive(Clone, Copy, Debug, Default)]
enum LastClose {
    /// The store was closed cleanly, and no file has changed since.
    Clean(RowCounts),
    /// The store was closed cleanly, and a later open did not finish. Files may have changed, but no row has.
    BeforeUnfinishedOpen(RowCounts),
    /// Rows may have changed since the store was sealed.
    #[default]
    Unknown,
}

impl LastClose {
    const fn is_clean(self) -> bool {
        matches!(self, Self::Clean(_))
    }

    const fn rows(self) -> Option<RowCounts> {
        match self {
            Self::Clean(rows) | Self::BeforeUnfinishedOpen(rows) => Some(rows),
            Self::Unknown => None,
        }
    }
}

/// The torn tails that must be truncated before RocksDB reads the files.
struct TornTails {
    /// The offset at which the manifest must end.
    manifest_end: Option<u64>,
    wal: Option<WalDamage>,
    /// The number of intact WAL records after the corruption, which are removed with it.
    wal_records_after: u64,
}

/// The values read from an open database for the seal of a clean close.
#[derive(Clone, Copy, Debug)]
pub(super) struct CloseFacts {
    next_seq: u64,
    rows: RowCounts,
}

/// Checks the files of a closed store, and truncates a WAL or manifest tail that a power cut or a failed fsync has
/// torn. Calls `admit` for an existing store, once RocksDB can safely read it and before the seal changes.
///
/// # Errors
/// The store is corrupt, in which case nothing has been modified, or a file operation failed.
pub(super) fn before_open(
    store: &Path,
    admit: impl Fn() -> Result<(), OpenRefusal>,
) -> Result<ExpectedState, OpenRefusal> {
    let checked = check_files(store, &admit);
    let is_io_error = checked.as_ref().is_err_and(|refusal| refusal.class == FailureClass::IoError);
    // If the repair fails too, the first error is the one that describes the store.
    if is_io_error && unwritten::discard_blocks(store).unwrap_or(false) {
        return check_files(store, &admit);
    }
    checked
}

fn check_files(
    store: &Path,
    admit: impl FnOnce() -> Result<(), OpenRefusal>,
) -> Result<ExpectedState, OpenRefusal> {
    let by_io = |what: &str, error: io::Error| refused_by_io(store, what, &error);
    let seal = read_seal(store)?;
    let Some(name) = manifest::current(store).map_err(|error| by_io("CURRENT", error))? else {
        return expect_new_store(seal.as_ref());
    };

    // Read the manifest first, because it determines which WAL files are live.
    check_name(&name, seal.as_ref())?;
    let manifest = read_manifest(store, &name, seal.as_ref())?;
    let mut logs = wal::files(store).map_err(|error| by_io("the WAL", error))?;
    logs.retain(|log| log.number >= manifest.first_log());
    let wal = wal::read(&logs).map_err(|error| by_io("the WAL", error))?;

    // Decide whether any corruption is only a torn tail. No file changes until all of these checks have passed.
    let wal_start = wal.before.first_sequence.or(wal.after.first_sequence);
    let manifest_end = check_manifest_tail(&name, &manifest, wal_start)?;
    let last_close = check_last_close(seal.as_ref(), &name, &manifest, &logs)?;
    let sealed_next_seq = seal.as_ref().map_or(0, |seal| seal.next_seq);
    let evidence = SyncEvidence {
        next_seq: sealed_next_seq,
        flushed_below: manifest.flushed_below(),
        closed: last_close.is_clean(),
    };
    let torn_wal = match wal::classify(&wal, evidence) {
        WalVerdict::Open => None,
        WalVerdict::Truncate(damage) => Some(damage),
        WalVerdict::Refuse(why) => return Err(corrupt(why)),
    };

    let tails = TornTails { manifest_end, wal: torn_wal, wal_records_after: wal.after.records };
    let cut = truncate_torn_tails(store, &store.join(&name), &logs, tails)
        .map_err(|error| by_io("truncating a torn write", error))?;
    admit()?;

    // The open changes the files, so the seal must no longer record a clean close.
    if let Some(seal) = seal
        && matches!(seal.state, SealState::Closed { .. })
    {
        let state = match last_close.rows() {
            Some(rows) => SealState::Opening { rows },
            None => SealState::Open,
        };
        seal::write(store, &Seal { state, ..seal }).map_err(|error| by_io(seal::NAME, error))?;
    }

    let next_seq = sealed_next_seq.max(wal.before.next_seq.unwrap_or(0));
    Ok(ExpectedState { next_seq, last_close, cut })
}

/// A directory without `CURRENT` is a new store, unless a seal proves that it had a database.
fn expect_new_store(seal: Option<&Seal>) -> Result<ExpectedState, OpenRefusal> {
    match seal {
        None => Ok(ExpectedState::default()),
        Some(seal) => Err(corrupt(format!(
            "CURRENT is missing, but SEAL names {}: this is not a new store",
            seal.manifest
        ))),
    }
}

fn read_seal(store: &Path) -> Result<Option<Seal>, OpenRefusal> {
    if NO_SEAL.is_on() {
        return Ok(None);
    }
    match seal::read(store).map_err(|error| refused_by_io(store, seal::NAME, &error))? {
        SealFile::Missing => Ok(None),
        SealFile::Valid(seal) => Ok(Some(seal)),
        SealFile::Corrupt => Err(corrupt(
            "SEAL is corrupt, so the database cannot be verified; if you know that the database is intact, remove \
             the file SEAL, and the next start opens the existing files and seals them",
        )),
    }
}

fn corrupt(detail: impl Into<String>) -> OpenRefusal {
    OpenRefusal::new(FailureClass::Corruption, detail)
}

fn refused_by_io(store: &Path, what: &str, error: &io::Error) -> OpenRefusal {
    OpenRefusal::new(
        class_of_io(error),
        format!("{what} in {}: {}", store.display(), describe_io(error)),
    )
}

/// Checks that `CURRENT` names a manifest, and not one older than the sealed manifest.
fn check_name(name: &str, seal: Option<&Seal>) -> Result<(), OpenRefusal> {
    let Some(number) = manifest::number(name) else {
        return Err(corrupt("CURRENT is corrupt: it names no manifest"));
    };
    if let Some(Seal { manifest: sealed, .. }) = seal
        && let Some(sealed_number) = manifest::number(sealed)
        && number < sealed_number
    {
        return Err(corrupt(format!(
            "CURRENT names {name}, but SEAL names {sealed}, which is newer: the database was replaced by an older one"
        )));
    }
    Ok(())
}

/// Reads the manifest `name`. If it is the sealed one, its sealed prefix must be unchanged.
fn read_manifest(store: &Path, name: &str, seal: Option<&Seal>) -> Result<Manifest, OpenRefusal> {
    let path = store.join(name);
    let manifest = match manifest::read(&path) {
        Ok(manifest) => manifest,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(corrupt(format!("CURRENT names {name}, which does not exist")));
        }
        Err(error) => return Err(refused_by_io(store, name, &error)),
    };

    if let Some(seal) = seal
        && seal.manifest == name
    {
        let prefix = seal::hash_prefix(&path, seal.manifest_bytes)
            .map_err(|error| refused_by_io(store, name, &error))?;
        check_prefix(prefix, seal)?;
    }
    Ok(manifest)
}

fn check_prefix(FileHash { bytes, sha256 }: FileHash, seal: &Seal) -> Result<(), OpenRefusal> {
    let Seal { manifest, manifest_bytes, manifest_sha256, .. } = seal;
    let why = if bytes < *manifest_bytes {
        format!("{manifest} has {bytes} bytes of the {manifest_bytes} that were sealed")
    } else if sha256 != *manifest_sha256 {
        format!("the first {manifest_bytes} bytes of {manifest} are not those that were sealed")
    } else {
        return Ok(());
    };
    Err(corrupt(format!("{why}: the manifest is corrupt and does not describe this store")))
}

/// Checks corruption after the sealed prefix. Returns the offset to truncate at, unless RocksDB drops the tail by itself.
/// `wal_start` is RocksDB's sequence number of the first intact WAL record.
fn check_manifest_tail(
    name: &str,
    manifest: &Manifest,
    wal_start: Option<u64>,
) -> Result<Option<u64>, OpenRefusal> {
    let Some(damage) = manifest.damage else { return Ok(None) };
    if NO_SEAL.is_on() {
        return Ok(None);
    }

    let what = format!("{name} is corrupt at byte {} ({})", damage.at, damage.why);
    if manifest.intact_after_damage > 0 {
        return Err(corrupt(format!("{what}, and later records are intact")));
    }
    // The last manifest write may be torn. But if it had completed, the WAL it made obsolete is deleted, leaving a gap.
    if wal_start.is_some_and(|start| start > manifest.last_sequence.saturating_add(1)) {
        return Err(corrupt(format!(
            "{what}, and there is a gap between its last record and the WAL"
        )));
    }
    if damage.is_torn_tail { Ok(None) } else { Ok(Some(damage.at)) }
}

/// Finds out how the store was last closed. After a clean close, the WAL files must have their sealed lengths.
fn check_last_close(
    seal: Option<&Seal>,
    name: &str,
    manifest: &Manifest,
    logs: &[LogFile],
) -> Result<LastClose, OpenRefusal> {
    let Some(seal) = seal else { return Ok(LastClose::Unknown) };
    let is_manifest_unchanged = seal.manifest == name && seal.manifest_bytes == manifest.bytes;
    match &seal.state {
        SealState::Closed { rows, logs: sealed_logs } if is_manifest_unchanged => {
            check_closed_logs(sealed_logs, logs)?;
            Ok(LastClose::Clean(*rows))
        }
        SealState::Opening { rows } => Ok(LastClose::BeforeUnfinishedOpen(*rows)),
        // After a clean close, a changed manifest means that another program has opened the database.
        SealState::Closed { .. } | SealState::Open => Ok(LastClose::Unknown),
    }
}

fn check_closed_logs(sealed: &[LogLength], logs: &[LogFile]) -> Result<(), OpenRefusal> {
    for LogLength { number, bytes } in sealed {
        let actual = logs.iter().find(|log| log.number == *number);
        let actual = actual.map_or(0, |log| log.bytes);
        if actual != *bytes {
            return Err(corrupt(format!(
                "the WAL file {number:06}.log has {actual} bytes; it had {bytes} when the store was closed"
            )));
        }
    }
    Ok(())
}

/// Preserves the store's files, then truncates the WAL, the manifest or both.
fn truncate_torn_tails(
    store: &Path,
    manifest: &Path,
    logs: &[LogFile],
    tails: TornTails,
) -> io::Result<Option<StoreCut>> {
    if tails.manifest_end.is_none() && tails.wal.is_none() {
        return Ok(None);
    }
    let kept_in = preserve::link_files(store)?;

    if let Some(end) = tails.manifest_end {
        warn!(path = %manifest.display(), at = end, kept_in = %kept_in.display(), "truncated the torn end of the manifest");
        preserve::truncate(manifest, end)?;
    }

    let Some(WalDamage { file, damage, .. }) = tails.wal else { return Ok(None) };
    // Delete the newest first, so that after an interruption at any point the remaining files get the same verdict.
    for later in logs.iter().rev().take_while(|log| log.number > file.number) {
        fs::remove_file(&later.path)?;
    }
    preserve::truncate(&file.path, damage.at)?;

    let bytes: u64 = logs.iter().filter(|log| log.number >= file.number).map(|log| log.bytes).sum();
    let cut = StoreCut {
        file: format!("{:06}.log", file.number),
        at_byte: damage.at,
        bytes: bytes.saturating_sub(damage.at),
        records: tails.wal_records_after,
        why: damage.why.to_owned(),
        kept_in,
    };
    warn!(
        path = %file.path.display(), at = cut.at_byte, bytes = cut.bytes, records = cut.records, why = cut.why,
        kept_in = %cut.kept_in.display(),
        "truncated the torn end of the WAL; none of the removed records was known to be synced"
    );
    Ok(Some(cut))
}

/// Removes the seal. The next open seals whatever it finds.
pub(super) fn unseal(store: &Path) {
    // If the removal fails, the next open reports the mismatch.
    let _ = std::fs::remove_file(store.join(seal::NAME));
}

/// Compares the opened database with the expected state, and seals it.
///
/// # Errors
/// Rows are missing, or the seal cannot be written.
pub(super) fn after_open(
    store: &Path,
    db: &DB,
    expected: ExpectedState,
) -> Result<OpenReport, OpenRefusal> {
    let next_seq = next_seq(db).map_err(corrupt)?;
    if next_seq < expected.next_seq && !NO_SEAL.is_on() {
        return Err(corrupt(format!(
            "the next seq is {next_seq}, and it was {} before: hooks are missing",
            expected.next_seq
        )));
    }
    if let Some(sealed) = expected.last_close.rows() {
        check_rows(db, &sealed)?;
    }

    let was_sealed = store.join(seal::NAME).exists();
    reseal(store, next_seq, None).map_err(|error| refused_by_io(store, seal::NAME, &error))?;
    if !was_sealed {
        info!(path = %store.display(), next_seq, "the store had no seal; it has one now");
    }
    Ok(OpenReport { closed_cleanly: expected.last_close.is_clean(), cut: expected.cut })
}

fn check_rows(db: &DB, sealed: &RowCounts) -> Result<(), OpenRefusal> {
    let rows = match count_rows(db) {
        Ok(rows) => rows,
        Err(error) => {
            // A corrupt block fails only the reads that touch it, so it does not fail the open.
            error!(error, "the rows of the store cannot be counted");
            return Ok(());
        }
    };

    for cf in Cf::ALL {
        let rows = rows[cf.index()];
        let sealed = sealed[cf.index()];
        if rows != sealed {
            return Err(corrupt(format!(
                "{} has {rows} rows, and it had {sealed} when the store was closed (counted up to {})",
                cf.name(),
                seal::row_count_cap(cf)
            )));
        }
    }
    Ok(())
}

fn next_seq(db: &DB) -> Result<u64, String> {
    match db.get(META_NEXT_SEQ).map_err(rocksdb::Error::into_string)? {
        None => Ok(1),
        Some(stored) => read_u64(&stored).ok_or_else(|| "the next seq cannot be read".to_owned()),
    }
}

fn count_rows(db: &DB) -> Result<RowCounts, String> {
    let mut counts = [0; Cf::ALL.len()];
    for (cf, count) in Cf::ALL.into_iter().zip(&mut counts) {
        let family = db.cf_handle(cf.name()).ok_or_else(|| format!("{} is missing", cf.name()))?;
        let limit = usize::try_from(seal::row_count_cap(cf)).unwrap_or(usize::MAX);
        for row in db.iterator_cf(family, IteratorMode::Start).take(limit) {
            row.map_err(rocksdb::Error::into_string)?;
            *count += 1;
        }
    }
    Ok(counts)
}

/// Syncs the WAL and reads the values for the seal of a database that is about to close. Returns `None` if the sync or a
/// read fails.
pub(super) fn facts_for_closing(db: &DB) -> Option<CloseFacts> {
    db.flush_wal(true).ok()?;
    Some(CloseFacts { next_seq: next_seq(db).ok()?, rows: count_rows(db).ok()? })
}

/// Seals a database that was closed cleanly. On failure, the seal written at its open remains.
pub(super) fn after_close(store: &Path, facts: CloseFacts) {
    let CloseFacts { next_seq, rows } = facts;
    if let Err(error) = reseal(store, next_seq, Some(rows)) {
        let class = class_of_io(&error).as_str();
        warn!(%error, class, "cannot seal the closed store; the next open treats it as an unclean shutdown");
    }
}

/// Whether a checkpoint needs only one WAL file, which is intact and reaches RocksDB's sequence number `sequence`.
pub(super) fn has_complete_wal(checkpoint: &Path, sequence: u64) -> io::Result<bool> {
    let name = manifest::current(checkpoint)?.unwrap_or_default();
    let first_log = manifest::read(&checkpoint.join(name))?.first_log();
    let logs = wal::files(checkpoint)?;
    let wal = wal::read(&logs)?;

    let has_one_file = matches!(&logs[..], [only] if only.number == first_log);
    let reaches_sequence = wal.before.next_sequence.is_some_and(|next| next > sequence);
    Ok(has_one_file && wal.damage.is_none() && reaches_sequence)
}

/// Seals a manifest that RocksDB has started since the open. The checkpoint has a copy of its synced bytes.
pub(super) fn after_checkpoint(store: &Path, checkpoint: &Path) -> io::Result<()> {
    match (seal::read(store)?, manifest::current(checkpoint)?) {
        (SealFile::Valid(seal), Some(manifest)) if manifest != seal.manifest => {
            let hash = seal::hash_and_sync(&checkpoint.join(&manifest))?;
            let seal =
                Seal { manifest, manifest_bytes: hash.bytes, manifest_sha256: hash.sha256, ..seal };
            seal::write(store, &seal)
        }
        _unchanged => Ok(()),
    }
}

/// Seals the current manifest. `rows_at_close` is `None` while the database is open.
fn reseal(store: &Path, next_seq: u64, rows_at_close: Option<RowCounts>) -> io::Result<()> {
    let (manifest, hash) = hash_current_manifest(store)?;
    let state = match rows_at_close {
        None => SealState::Open,
        Some(rows) => {
            let first_log = manifest::read(&store.join(&manifest))?.first_log();
            let live = wal::files(store)?.into_iter().filter(|log| log.number >= first_log);
            let logs = live.map(|log| LogLength { number: log.number, bytes: log.bytes }).collect();
            SealState::Closed { rows, logs }
        }
    };
    let seal = Seal {
        manifest,
        manifest_bytes: hash.bytes,
        manifest_sha256: hash.sha256,
        next_seq,
        state,
    };
    seal::write(store, &seal)
}

/// Returns the name and the hash of the manifest that `CURRENT` names.
fn hash_current_manifest(store: &Path) -> io::Result<(String, FileHash)> {
    let mut attempts = 1;
    loop {
        let name = manifest::current(store)?.unwrap_or_default();
        match seal::hash_and_sync(&store.join(&name)) {
            Ok(hash) => return Ok((name, hash)),
            // RocksDB has just replaced this manifest with a newer one.
            Err(error)
                if error.kind() == io::ErrorKind::NotFound && attempts < MANIFEST_READ_ATTEMPTS =>
            {
                attempts += 1;
            }
            Err(error) => return Err(error),
        }
    }
}
