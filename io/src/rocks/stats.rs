//! Sizes and states of an open database, for the gauges.

use std::fs;
use std::ops::RangeBounds;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::units::millis;
use ankusa_actors::ports::{KvError, StoreStats};
use rocksdb::DB;

use super::error::kv_error;
use super::kv::family;

pub(super) fn read(db: &DB) -> Result<StoreStats, KvError> {
    let mut tables_bytes = 0;
    let mut pending_compaction_bytes = 0;
    for cf in Cf::ALL {
        tables_bytes += property(db, cf, "rocksdb.total-sst-files-size")?;
        tables_bytes += property(db, cf, "rocksdb.total-blob-file-size")?;
        pending_compaction_bytes += property(db, cf, "rocksdb.estimate-pending-compaction-bytes")?;
    }
    let wal_bytes = wal_bytes(db.path());

    // These properties are database-wide, so any column family returns them.
    let of_all = |name| property(db, Cf::Default, name);
    Ok(StoreStats {
        hooks: property(db, Cf::Hooks, "rocksdb.estimate-num-keys")?,
        deliveries: property(db, Cf::Deliveries, "rocksdb.estimate-num-keys")?,
        disk_bytes: tables_bytes + wal_bytes,
        wal_bytes,
        body_bytes: body_bytes(db, Cf::Hooks)? + body_bytes(db, Cf::Quarantine)?,
        write_stopped: of_all("rocksdb.is-write-stopped")? > 0,
        delayed_write_bytes_per_s: of_all("rocksdb.actual-delayed-write-rate")?,
        background_errors: of_all("rocksdb.background-errors")?,
        wal_oldest_age_ms: wal_oldest_age_ms(db.path(), SystemTime::now()),
        pending_compaction_bytes,
        running_compactions: of_all("rocksdb.num-running-compactions")?,
        running_flushes: of_all("rocksdb.num-running-flushes")?,
    })
}

fn body_bytes(db: &DB, cf: Cf) -> Result<u64, KvError> {
    let garbage = property(db, cf, "rocksdb.live-blob-file-garbage-size")?;
    Ok(property(db, cf, "rocksdb.live-blob-file-size")?.saturating_sub(garbage))
}

pub(super) struct EntryCounts {
    /// All entries, including the tombstones.
    pub(super) entries: u64,
    pub(super) tombstones: u64,
}

/// Counts the entries in a column family's files at these levels.
pub(super) fn count_entries(db: &DB, cf: Cf, levels: impl RangeBounds<i32>) -> EntryCounts {
    let mut files = db.live_files().unwrap_or_default();
    files.retain(|file| file.column_family_name == cf.name() && levels.contains(&file.level));
    EntryCounts {
        entries: files.iter().map(|file| file.num_entries).sum(),
        tombstones: files.iter().map(|file| file.num_deletions).sum(),
    }
}

/// Reads an integer property. Returns 0 if RocksDB does not have it, as for a column family without blobs.
pub(super) fn property(db: &DB, cf: Cf, name: &str) -> Result<u64, KvError> {
    let value = db.property_int_value_cf(family(db, cf, "stats")?, name);
    Ok(value.map_err(|error| kv_error("stats", error))?.unwrap_or(0))
}

/// Whether the file name is that of a WAL file.
fn is_log(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

fn logs(store: &Path) -> impl Iterator<Item = fs::Metadata> {
    let files = fs::read_dir(store).into_iter().flatten().flatten();
    // Skip a file that was deleted during the listing.
    files.filter(|file| is_log(&file.path())).filter_map(|file| file.metadata().ok())
}

/// Returns the total size of the WAL files in `store`, in bytes.
pub(super) fn wal_bytes(store: &Path) -> u64 {
    logs(store).map(|log| log.len()).sum()
}

/// Returns the age of the oldest WAL file at `now`. If the file system records no creation time, uses the modification
/// time, which is no earlier.
fn wal_oldest_age_ms(store: &Path, now: SystemTime) -> u64 {
    let created = logs(store).filter_map(|log| log.created().or_else(|_| log.modified()).ok());
    let Some(oldest) = created.min() else { return 0 };
    // If the clock was set back, the age is zero.
    millis(now.duration_since(oldest).unwrap_or(Duration::ZERO))
}

/// Estimates the bytes that table files use for the keys in `range`.
pub(super) fn size_of(db: &DB, cf: Cf, range: &std::ops::Range<Vec<u8>>) -> u64 {
    let Some(family) = db.cf_handle(cf.name()) else { return 0 };
    let ranges = [rocksdb::Range::new(&range.start, &range.end)];
    db.get_approximate_sizes_cf(family, &ranges).into_iter().sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_log_has_an_age_and_no_other_file_has() {
        let dir = tempfile::tempdir().unwrap();
        let in_an_hour = SystemTime::now() + Duration::from_secs(3_600);
        fs::write(dir.path().join("LOG"), b"").unwrap();
        assert_eq!(wal_oldest_age_ms(dir.path(), in_an_hour), 0);
        fs::write(dir.path().join("000004.log"), b"12345").unwrap();
        fs::write(dir.path().join("000009.log"), b"678").unwrap();
        let age_ms = wal_oldest_age_ms(dir.path(), in_an_hour);
        // The file system's clock is coarser than ours.
        assert!((3_590_000..=3_610_000).contains(&age_ms), "{age_ms}");
        assert_eq!(wal_oldest_age_ms(dir.path(), SystemTime::UNIX_EPOCH), 0);
        assert_eq!(wal_bytes(dir.path()), 8);
    }
}
