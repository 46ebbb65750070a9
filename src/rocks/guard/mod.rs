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
//! that does not before the database is opened.

mod aside;
mod batch;
mod bytes;
mod checksum;
mod log;
mod manifest;
mod seal;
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
use self::seal::{Closed, Found, Seal};
use self::wal::{Known, LogFile, Verdict, WalDamage};
use super::error::{class_of, class_of_io};

/// The reason that a store may not be opened.
pub(super) type Refusal = (FailureClass, String);

/// Maximum attempts to read the current manifest, which RocksDB may be replacing concurrently.
const LOOKS: usize = 3;

/// The findings of the checks before the open.
#[derive(Debug, Default)]
pub(super) struct Before {
    /// Lower bound for the next seq of the opened store.
    next_seq: u64,
    /// Set if the store was closed cleanly and has not been modified since.
    closed: Option<Closed>,
    cut: Option<StoreCut>,
}

/// The values read from an open database for the seal of a clean close.
#[derive(Clone, Copy, Debug)]
pub(super) struct CloseFacts {
    next_seq: u64,
    rows: [u64; Cf::ALL.len()],
}

/// Checks the files of a closed store, and truncates a WAL or manifest tail that a power cut has torn.
///
/// # Errors
/// The store is corrupt, in which case nothing has been modified, or a file operation failed.
pub(super) fn before_open(store: &Path) -> Result<Before, Refusal> {
    let found = if cfg!(feature = "canary-no-seal") {
        Found::Nothing
    } else {
        seal::read(store).map_err(|error| refused_by_io(store, seal::NAME, &error))?
    };
    let seal = match found {
        Found::Nothing => None,
        Found::Sealed(seal) => Some(seal),
        Found::Damaged => {
            return Err(corrupt(
                "SEAL is corrupt, so the database cannot be verified; if you know that the database is intact, remove \
                 the file SEAL, and the next start opens the existing files and seals them",
            ));
        }
    };
    let Some(name) =
        manifest::current(store).map_err(|error| refused_by_io(store, "CURRENT", &error))?
    else {
        return match seal {
            None => Ok(Before::default()),
            Some(seal) => Err(corrupt(format!(
                "CURRENT is missing, but SEAL names {}: this is not a new store",
                seal.manifest
            ))),
        };
    };
    check_name(&name, seal.as_ref())?;
    let path = store.join(&name);
    let by_io = |what: &str, error: io::Error| refused_by_io(store, what, &error);
    let manifest = match manifest::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(corrupt(format!("CURRENT names {name}, which does not exist")));
        }
        read => read.map_err(|error| by_io(&name, error))?,
    };
    if let Some(seal) = seal.as_ref().filter(|seal| seal.manifest == name) {
        check_prefix(&path, seal).map_err(|error| by_io(&name, error))??;
    }
    let mut logs = wal::files(store).map_err(|error| by_io("the WAL", error))?;
    logs.retain(|log| log.number >= manifest.first_log());
    let wal = wal::read(&logs).map_err(|error| by_io("the WAL", error))?;
    let starts = wal.before.first_sequence.or(wal.behind.first_sequence);
    let manifest_end = check_manifest(&name, &manifest, starts)?;
    let is_untouched =
        |seal: &&Seal| seal.manifest == name && seal.manifest_bytes == manifest.bytes;
    let closed = seal.as_ref().filter(is_untouched).and_then(|seal| seal.closed.clone());
    if let Some(closed) = &closed {
        check_closed_logs(closed, &logs)?;
    }
    let sealed_next_seq = seal.as_ref().map_or(0, |seal| seal.next_seq);
    let known = Known {
        next_seq: sealed_next_seq,
        written_past: manifest.written_past(),
        closed: closed.is_some(),
    };
    let found = match wal::judge(&wal, known) {
        Verdict::Open => None,
        Verdict::Cut(found) => Some(found),
        Verdict::Refuse(why) => return Err(corrupt(why)),
    };
    let cut = cut(store, &path, manifest_end, &logs, found, wal.behind.records)
        .map_err(|error| by_io("truncating a torn write", error))?;
    if let Some(seal) = seal.filter(|seal| seal.closed.is_some()) {
        let reopened = Seal { closed: None, ..seal };
        seal::write(store, &reopened).map_err(|error| by_io(seal::NAME, error))?;
    }
    let next_seq = sealed_next_seq.max(wal.before.next_seq.unwrap_or(0));
    Ok(Before { next_seq, closed, cut })
}

fn corrupt(detail: impl Into<String>) -> Refusal {
    (FailureClass::Corruption, detail.into())
}

fn refused_by_io(store: &Path, what: &str, error: &io::Error) -> Refusal {
    (class_of_io(error), format!("{what} in {}: {error}", store.display()))
}

/// Checks that `CURRENT` names a manifest, and not one older than the sealed manifest.
fn check_name(name: &str, seal: Option<&Seal>) -> Result<(), Refusal> {
    let Some(number) = manifest::number(name) else {
        return Err(corrupt("CURRENT is corrupt: it names no manifest"));
    };
    let sealed = seal.and_then(|seal| Some((manifest::number(&seal.manifest)?, &seal.manifest)));
    match sealed {
        Some((sealed, older)) if number < sealed => Err(corrupt(format!(
            "CURRENT names {name}, but SEAL names {older}, which is newer: the database was replaced by an older one"
        ))),
        Some(_) | None => Ok(()),
    }
}

fn check_prefix(path: &Path, seal: &Seal) -> io::Result<Result<(), Refusal>> {
    let Seal { manifest, manifest_bytes, manifest_sha256, .. } = seal;
    let (bytes, sha256) = seal::sealed_prefix(path, Some(*manifest_bytes))?;
    let why = if bytes < *manifest_bytes {
        format!("{manifest} has {bytes} bytes of the {manifest_bytes} that were sealed")
    } else if sha256 != *manifest_sha256 {
        format!("the first {manifest_bytes} bytes of {manifest} are not those that were sealed")
    } else {
        return Ok(Ok(()));
    };
    Ok(Err(corrupt(format!("{why}: the manifest is corrupt and does not describe this store"))))
}

/// Checks corruption after the sealed prefix. Returns the offset to truncate at, unless RocksDB drops the tail by itself.
fn check_manifest(
    name: &str,
    manifest: &Manifest,
    log_starts: Option<u64>,
) -> Result<Option<u64>, Refusal> {
    let Some(damage) = manifest.damage.filter(|_| !cfg!(feature = "canary-no-seal")) else {
        return Ok(None);
    };
    let what = format!("{name} is corrupt at byte {} ({})", damage.at, damage.why);
    if manifest.whole_behind > 0 {
        return Err(corrupt(format!("{what}, and later records are intact")));
    }
    // The last manifest write may be torn. But if it had completed, the WAL it made obsolete is deleted, leaving a gap.
    if log_starts.is_some_and(|starts| starts > manifest.last_sequence.saturating_add(1)) {
        return Err(corrupt(format!(
            "{what}, and there is a gap between its last record and the WAL"
        )));
    }
    Ok((!damage.cut_short).then_some(damage.at))
}

fn check_closed_logs(closed: &Closed, logs: &[LogFile]) -> Result<(), Refusal> {
    for (number, bytes) in &closed.logs {
        let there = logs.iter().find(|log| log.number == *number);
        let there = there.map_or(0, |log| log.bytes);
        if there != *bytes {
            return Err(corrupt(format!(
                "the WAL file {number:06}.log has {there} bytes; it had {bytes} when the store was closed"
            )));
        }
    }
    Ok(())
}

/// Preserves the store's files, then truncates the WAL, the manifest or both.
fn cut(
    store: &Path,
    manifest: &Path,
    manifest_end: Option<u64>,
    logs: &[LogFile],
    found: Option<WalDamage>,
    records: u64,
) -> io::Result<Option<StoreCut>> {
    if manifest_end.is_none() && found.is_none() {
        return Ok(None);
    }
    let kept_in = aside::keep(store)?;
    if let Some(end) = manifest_end {
        warn!(path = %manifest.display(), at = end, kept_in = %kept_in.display(), "truncated the torn end of the manifest");
        aside::shorten(manifest, end)?;
    }
    let Some(WalDamage { file, damage, .. }) = found else { return Ok(None) };
    // Delete the newest first, so that after an interruption at any point the remaining files get the same verdict.
    for later in logs.iter().rev().take_while(|log| log.number > file.number) {
        fs::remove_file(&later.path)?;
    }
    aside::shorten(&file.path, damage.at)?;
    let bytes: u64 = logs.iter().filter(|log| log.number >= file.number).map(|log| log.bytes).sum();
    let cut = StoreCut {
        file: format!("{:06}.log", file.number),
        at_byte: damage.at,
        bytes: bytes.saturating_sub(damage.at),
        records,
        why: damage.why.to_owned(),
        kept_in,
    };
    warn!(
        path = %file.path.display(), at = cut.at_byte, bytes = cut.bytes, records = cut.records, why = cut.why,
        kept_in = %cut.kept_in.display(),
        "truncated the torn end of the WAL after a power loss; none of the removed records was known to be synced"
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
pub(super) fn after_open(store: &Path, db: &DB, before: Before) -> Result<OpenReport, Refusal> {
    let next_seq = next_seq(db).map_err(corrupt)?;
    if next_seq < before.next_seq && !cfg!(feature = "canary-no-seal") {
        return Err(corrupt(format!(
            "the next seq is {next_seq}, and it was {} before: hooks are missing",
            before.next_seq
        )));
    }
    if let Some(closed) = &before.closed {
        check_rows(db, closed)?;
    }
    let was_sealed = store.join(seal::NAME).exists();
    reseal(store, next_seq, None).map_err(|error| refused_by_io(store, seal::NAME, &error))?;
    if !was_sealed {
        info!(path = %store.display(), next_seq, "the store had no seal; it has one now");
    }
    Ok(OpenReport { closed_cleanly: before.closed.is_some(), cut: before.cut })
}

fn check_rows(db: &DB, closed: &Closed) -> Result<(), Refusal> {
    let rows = match count_rows(db) {
        Ok(rows) => rows,
        Err(error) => {
            // A corrupt block fails only the reads that touch it, so it does not fail the open.
            error!(error, "the rows of the store cannot be counted");
            return Ok(());
        }
    };
    let mut families = Cf::ALL.into_iter().zip(rows.iter().zip(&closed.rows));
    let differs = families.find(|(_, (rows, sealed))| rows != sealed);
    differs.map_or(Ok(()), |(cf, (rows, sealed))| {
        Err(corrupt(format!(
            "{} has {rows} rows, and it had {sealed} when the store was closed (counted up to {})",
            cf.name(),
            seal::counted_up_to(cf)
        )))
    })
}

fn next_seq(db: &DB) -> Result<u64, String> {
    match db.get(META_NEXT_SEQ).map_err(rocksdb::Error::into_string)? {
        None => Ok(1),
        Some(stored) => read_u64(&stored).ok_or_else(|| "the next seq cannot be read".to_owned()),
    }
}

fn count_rows(db: &DB) -> Result<[u64; Cf::ALL.len()], String> {
    let mut counts = [0; Cf::ALL.len()];
    for (cf, count) in Cf::ALL.into_iter().zip(&mut counts) {
        let family = db.cf_handle(cf.name()).ok_or_else(|| format!("{} is missing", cf.name()))?;
        let limit = usize::try_from(seal::counted_up_to(cf)).unwrap_or(usize::MAX);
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

/// Seals a manifest that RocksDB has started since the open. The checkpoint has a copy of its synced bytes.
pub(super) fn after_checkpoint(store: &Path, checkpoint: &Path) -> io::Result<()> {
    match (seal::read(store)?, manifest::current(checkpoint)?) {
        (Found::Sealed(seal), Some(manifest)) if manifest != seal.manifest => {
            let (manifest_bytes, manifest_sha256) =
                seal::sealed_prefix(&checkpoint.join(&manifest), None)?;
            seal::write(store, &Seal { manifest, manifest_bytes, manifest_sha256, ..seal })
        }
        _unchanged => Ok(()),
    }
}

fn reseal(store: &Path, next_seq: u64, closed: Option<[u64; Cf::ALL.len()]>) -> io::Result<()> {
    let mut looks = 1;
    let (manifest, (manifest_bytes, manifest_sha256)) = loop {
        let name = manifest::current(store)?.unwrap_or_default();
        match seal::sealed_prefix(&store.join(&name), None) {
            // RocksDB has just replaced this manifest with a newer one.
            Err(error) if error.kind() == io::ErrorKind::NotFound && looks < LOOKS => looks += 1,
            sealed => break (name, sealed?),
        }
    };
    let closed = match closed {
        None => None,
        Some(rows) => {
            let first_log = manifest::read(&store.join(&manifest))?.first_log();
            let logs = wal::files(store)?.into_iter().filter(|log| log.number >= first_log);
            Some(Closed { rows, logs: logs.map(|log| (log.number, log.bytes)).collect() })
        }
    };
    seal::write(store, &Seal { manifest, manifest_bytes, manifest_sha256, next_seq, closed })
}

/// Converts a RocksDB error to a [`Refusal`].
pub(super) fn refused(error: rocksdb::Error) -> Refusal {
    let detail = error.into_string();
    (class_of(&detail), detail)
}
