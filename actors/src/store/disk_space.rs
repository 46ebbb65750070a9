//! The disk space that the store needs to recover, to keep working and to accept new hooks. Performs no I/O.
//!
//! Writing a small file does not prove that a recovery will succeed, because a recovery rewrites the entire WAL into
//! tables. The node therefore keeps a file that it can delete for that purpose: the reserve.
//!
//! Deleting hooks needs space too. New hooks are therefore rejected below a floor: `store.min_free_bytes`, or the
//! [working space](DiskUsage::working_bytes) if that is larger. If the archive is on the same volume, the segments that it
//! has yet to write count as working space, because a hook is not deleted before it is archived.

use super::StoreConfig;
use crate::ports::{DiskRoom, DiskUsage};

/// A new hook is written to the WAL, then to a table, and on a shared volume also to a segment.
const HOOK_COPIES: u64 = 2;
pub(super) const MAX_HOOK_COPIES: u64 = HOOK_COPIES + 1;

/// The limits are capped at a fraction of the disk. With the configured values, a small disk might accept no hook at all.
const RESERVE_SHARE: u64 = 8;
const MIN_FREE_SHARE: u64 = 16;
const RESUME_FREE_SHARE: u64 = 8;

/// The limits on free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoomLimits {
    /// The target size of the reserve, in bytes.
    pub reserve_bytes: u64,
    /// New hooks are rejected below this many usable bytes.
    pub min_free_bytes: u64,
    /// Hooks are accepted again from this many usable bytes.
    pub resume_free_bytes: u64,
}

/// Whether there is enough space for a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    Fits,
    /// Only after the reserve is deleted.
    FitsWithReserve,
    /// The recovery does not fit, and needs this many bytes.
    Needs(u64),
}

impl RoomLimits {
    /// Returns the configured limits, capped for a disk of `total_bytes`.
    pub fn of(config: &StoreConfig, total_bytes: u64) -> Self {
        let min_free_bytes = config.min_free_bytes.min(total_bytes / MIN_FREE_SHARE);
        let resume_free_bytes = config.resume_free_bytes.min(total_bytes / RESUME_FREE_SHARE);
        Self {
            reserve_bytes: config.reserve_bytes.min(total_bytes / RESERVE_SHARE),
            min_free_bytes,
            resume_free_bytes: resume_free_bytes.max(min_free_bytes),
        }
    }

    /// The free space beyond the reserve, whether or not the file exists: hooks never use its bytes.
    pub fn usable_bytes(&self, room: &DiskRoom) -> u64 {
        room.free_bytes.saturating_add(room.reserve_bytes).saturating_sub(self.reserve_bytes)
    }

    /// Whether new hooks are accepted. `accepting` is the previous state, for hysteresis.
    pub(crate) fn accepts(&self, room: &DiskRoom, accepting: bool) -> bool {
        let floor = if accepting { self.min_free_bytes } else { self.resume_free_bytes };
        self.usable_bytes(room) >= floor
    }

    /// Whether to create or resize the reserve now. Its space was already unavailable to new hooks.
    pub(crate) fn lacks_reserve(&self, room: &DiskRoom) -> bool {
        room.reserve_bytes != self.reserve_bytes && self.accepts(room, false)
    }
}

/// A write that needs disk space, with its size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Hooks(u64),
    /// An archive segment on the store's volume.
    Segment(u64),
    /// The remaining files of a backup on the store's volume.
    Backup(u64),
}

impl Demand {
    pub(super) const fn bytes(self) -> u64 {
        let (Self::Hooks(bytes) | Self::Segment(bytes) | Self::Backup(bytes)) = self;
        bytes
    }
}

/// One measurement, and the decisions that follow from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct MeasuredSpace {
    pub(super) usage: DiskUsage,
    pub(super) configured: RoomLimits,
    /// The space that the archive has yet to use; `None` unless it is on this volume.
    pub(super) unarchived_bytes: Option<u64>,
}

impl MeasuredSpace {
    /// A `store.min_free_bytes` of 0 lets the node fill the disk completely.
    const fn has_floor(&self) -> bool {
        self.configured.min_free_bytes > 0
    }

    fn working_bytes(&self) -> u64 {
        self.usage.working_bytes().saturating_add(self.unarchived_bytes.unwrap_or(0))
    }

    const fn hook_copies(&self) -> u64 {
        if self.unarchived_bytes.is_some() { MAX_HOOK_COPIES } else { HOOK_COPIES }
    }

    /// Returns the configured limits, raised to cover the working space. The node resumes only when the last hooks that it
    /// rejected, of `rejected_bytes`, would fit: otherwise a sender of large hooks would make it flap.
    pub(super) fn limits(&self, rejected_bytes: u64) -> RoomLimits {
        if !self.has_floor() {
            return self.configured;
        }

        let RoomLimits { reserve_bytes, min_free_bytes, resume_free_bytes } = self.configured;
        let rejected = rejected_bytes.saturating_mul(self.hook_copies());
        let rejected = rejected.min(self.usage.room.total_bytes / RESUME_FREE_SHARE);
        let gap = (resume_free_bytes - min_free_bytes).max(rejected);
        RoomLimits {
            reserve_bytes,
            min_free_bytes: min_free_bytes.max(self.working_bytes()),
            resume_free_bytes: resume_free_bytes.max(self.working_bytes().saturating_add(gap)),
        }
    }

    /// Returns the part of `demand` that fits.
    pub(super) fn grant(&self, demand: Demand) -> u64 {
        if !self.has_floor() {
            return demand.bytes();
        }

        let room = &self.usage.room;
        let above = |floor: u64| self.configured.usable_bytes(room).saturating_sub(floor);
        let above_flush = above(room.recovery_bytes().saturating_add(room.memtable_bytes));
        let available = match demand {
            Demand::Hooks(_) => above(self.working_bytes()) / self.hook_copies(),
            // A segment lets the store delete hooks, so it may use the working space.
            Demand::Segment(_) => above_flush,
            // So may a small backup, which lets the node purge older and larger ones.
            Demand::Backup(bytes) if bytes <= room.memtable_bytes => {
                above_flush.saturating_sub(self.unarchived_bytes.unwrap_or(0))
            }
            Demand::Backup(_) => above(self.limits(0).resume_free_bytes),
        };
        available.min(demand.bytes())
    }
}

impl Recovery {
    /// With space for the WAL and two memtables, the reserve is kept. With less, the only requirement is that the WAL can
    /// be rewritten: the rest is a margin that a small disk may never have.
    pub(crate) fn on(room: &DiskRoom) -> Self {
        let needs = room.recovery_bytes();
        let ample = room.wal_bytes.saturating_add(room.memtable_bytes.saturating_mul(2));
        if room.free_bytes >= needs.max(ample) {
            Self::Fits
        } else if room.reserve_bytes > 0
            && room.free_bytes.saturating_add(room.reserve_bytes) >= needs
        {
            Self::FitsWithReserve
        } else if room.free_bytes >= needs {
            Self::Fits
        } else {
            Self::Needs(needs)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const GIB: u64 = 1 << 30;

    fn room(free_mib: u64, reserve_mib: u64) -> DiskRoom {
        DiskRoom {
            free_bytes: free_mib * MIB,
            total_bytes: 100 * GIB,
            reserve_bytes: reserve_mib * MIB,
            wal_bytes: 80 * MIB,
            memtable_bytes: 64 * MIB,
        }
    }

    fn limits() -> RoomLimits {
        RoomLimits::of(&StoreConfig::default(), 100 * GIB)
    }

    #[test]
    fn the_configured_limits_are_capped_on_a_small_disk() {
        let mib = |total_bytes| {
            let RoomLimits { reserve_bytes, min_free_bytes, resume_free_bytes } =
                RoomLimits::of(&StoreConfig::default(), total_bytes);
            [reserve_bytes, min_free_bytes, resume_free_bytes].map(|bytes| bytes / MIB)
        };
        assert_eq!(mib(100 * GIB), [64, 64, 128]);
        assert_eq!(mib(GIB), [64, 64, 128]);
        assert_eq!(mib(192 * MIB), [24, 12, 24]);
        assert_eq!(mib(0), [0, 0, 0]);
        let equal =
            StoreConfig { min_free_bytes: GIB, resume_free_bytes: GIB, ..StoreConfig::default() };
        let limits = RoomLimits::of(&equal, 100 * GIB);
        assert_eq!((limits.min_free_bytes, limits.resume_free_bytes), (GIB, GIB));
    }

    /// The working space is 94 MiB for a flush, 128 for WAL files and 10 for a compaction.
    fn space(free_mib: u64, unarchived_mib: Option<u64>) -> MeasuredSpace {
        MeasuredSpace {
            usage: DiskUsage { room: room(free_mib, 64), compaction_bytes: 10 * MIB },
            configured: limits(),
            unarchived_bytes: unarchived_mib.map(|mib| mib * MIB),
        }
    }

    #[test]
    fn the_floor_covers_the_working_space_unless_it_is_disabled() {
        let floors = |space: MeasuredSpace, rejected_mib| {
            let limits = space.limits(rejected_mib * MIB);
            [limits.min_free_bytes / MIB, limits.resume_free_bytes / MIB]
        };
        let configured = |min_free_bytes, resume_free_bytes| MeasuredSpace {
            configured: RoomLimits { min_free_bytes, resume_free_bytes, ..limits() },
            ..space(0, None)
        };
        assert_eq!(floors(space(0, None), 0), [232, 232 + 64]);
        assert_eq!(floors(space(0, Some(100)), 0), [332, 332 + 64]);
        assert_eq!(floors(space(0, None), 50), [232, 232 + 100]);
        assert_eq!(floors(configured(GIB, 2 * GIB), 50), [1_024, 2_048]);
        assert_eq!(floors(configured(0, MIB), 50), [0, 1]);
        assert_eq!(configured(0, MIB).grant(Demand::Hooks(GIB)), GIB);
    }

    #[test]
    fn only_writes_that_free_space_may_use_the_working_space() {
        let granted =
            |free_mib, unarchived, demand| space(free_mib, unarchived).grant(demand) / MIB;
        assert_eq!(granted(292, None, Demand::Hooks(GIB)), 60 / 2);
        assert_eq!(granted(292, Some(30), Demand::Hooks(GIB)), 30 / 3);
        assert_eq!(granted(200, Some(30), Demand::Segment(GIB)), 200 - 94 - 64);
        assert_eq!(granted(200, Some(30), Demand::Backup(64 * MIB)), 200 - 94 - 64 - 30);
        assert_eq!(granted(400, Some(30), Demand::Backup(GIB)), 400 - 232 - 30 - 64);
    }

    #[test]
    fn hooks_are_rejected_below_the_floor_and_accepted_again_at_a_higher_threshold() {
        let accepts = |free_mib, accepting| limits().accepts(&room(free_mib, 64), accepting);
        assert_eq!([64, 63].map(|mib| accepts(mib, true)), [true, false]);
        assert_eq!([128, 127].map(|mib| accepts(mib, false)), [true, false]);
    }

    #[test]
    fn the_space_of_a_deleted_reserve_is_not_usable() {
        let usable = |free, reserve| limits().usable_bytes(&room(free, reserve)) / MIB;
        assert_eq!([usable(100, 64), usable(164, 0), usable(10, 0)], [100, 100, 0]);
        // The excess of an oversized reserve counts as usable.
        assert_eq!(usable(100, 96), 132);
    }

    #[test]
    fn a_missing_reserve_is_created_only_if_hooks_would_still_be_accepted() {
        let lacks = |free, reserve| limits().lacks_reserve(&room(free, reserve));
        assert_eq!([lacks(191, 0), lacks(192, 0), lacks(500, 64)], [false, true, false]);
        assert!(lacks(500, 32), "it has another size");
        let none = StoreConfig { reserve_bytes: 0, ..StoreConfig::default() };
        let none = RoomLimits::of(&none, 100 * GIB);
        assert!(!none.lacks_reserve(&room(500, 0)));
        assert!(none.lacks_reserve(&room(500, 64)), "it must be deleted");
    }

    #[test]
    fn a_recovery_needs_the_size_of_the_wal_and_uses_the_reserve_only_when_space_is_low() {
        let needs = 80 + 10 + 4;
        let on = |free, reserve| Recovery::on(&room(free, reserve));
        assert_eq!(on(80 + 128, 64), Recovery::Fits);
        assert_eq!(on(80 + 127, 64), Recovery::FitsWithReserve);
        assert_eq!(on(needs - 64, 64), Recovery::FitsWithReserve);
        assert_eq!(on(needs - 65, 64), Recovery::Needs(needs * MIB));
        // Without a reserve, the free space must suffice.
        assert_eq!(on(needs, 0), Recovery::Fits);
        assert_eq!(on(needs - 1, 0), Recovery::Needs(needs * MIB));
    }
}
