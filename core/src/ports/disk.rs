//! The volume that holds the database: its other users, and the free space that the database needs on it.

use super::DiskRoom;

const MIB: u64 = 1 << 20;

/// The space that a recovery needs in addition to the rewritten WAL: a new manifest, a new WAL, table filters and
/// indexes.
const RECOVERY_SPARE_BYTES: u64 = 4 * MIB;

/// A recovery may need more than the size of the WAL, by this fraction of it.
const RECOVERY_MARGIN_SHARE: u64 = 8;

/// The WAL is limited to this fraction of the volume, within these bounds.
const WAL_SHARE: u64 = 32;
const WAL_MIN_BYTES: u64 = MIB;
const WAL_MAX_BYTES: u64 = 512 * MIB;

/// Returns the WAL size above which the database flushes, on a volume of `total_bytes`. A file system that reports no
/// size counts as large.
pub fn wal_limit_bytes(total_bytes: u64) -> u64 {
    match total_bytes {
        0 => WAL_MAX_BYTES,
        _ => (total_bytes / WAL_SHARE).clamp(WAL_MIN_BYTES, WAL_MAX_BYTES),
    }
}

impl DiskRoom {
    /// Returns the space needed to rewrite the entire WAL into tables, by a flush or by a recovery.
    pub fn recovery_bytes(&self) -> u64 {
        self.wal_bytes.saturating_add(self.wal_bytes / RECOVERY_MARGIN_SHARE + RECOVERY_SPARE_BYTES)
    }
}

/// One measurement of the volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    pub room: DiskRoom,
    /// The most that a compaction writes before it deletes its input files.
    pub compaction_bytes: u64,
}

impl DiskUsage {
    /// Returns the working space: the free space that the database needs to record deliveries and to delete hooks. It
    /// covers a flush, a compaction and two WAL files, each of which is preallocated to the size of a memtable. It is
    /// capped at half the volume, so that a tiny volume still accepts hooks.
    pub fn working_bytes(&self) -> u64 {
        let wal_files_bytes = self.room.memtable_bytes.saturating_mul(2);
        let bytes = self.room.recovery_bytes().saturating_add(wal_files_bytes);
        bytes.saturating_add(self.compaction_bytes).min(self.room.total_bytes / 2)
    }
}

/// The node's object stores that are directories on the database's volume, and so compete with it for space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SharedVolume {
    pub archive: bool,
    /// That archive is only a default, so it deletes segments before disk space stops ingest.
    pub is_archive_expendable: bool,
    pub primary_backup: bool,
    pub secondary_backup: bool,
}
