//! The state gauges of the store: its size, its compaction backlog and its free disk space.

use ankusa_actors::ports::StoreStats;

use super::Registrar;
use super::series::{Sampled, SampledAge};

/// Sizes and states of the open database.
#[derive(Debug)]
pub(super) struct StoreGauges {
    hooks: Sampled,
    deliveries: Sampled,
    disk_bytes: Sampled,
    wal_bytes: Sampled,
    wal_oldest_age: SampledAge,
    write_stopped: Sampled,
    delayed_write_bytes_per_second: Sampled,
    pending_compaction_bytes: Sampled,
    running_compactions: Sampled,
    running_flushes: Sampled,
    background_errors: Sampled,
}

impl StoreGauges {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let wal_oldest_age =
            to.gauge("ankusa_store_wal_oldest_age_seconds", "Age of the oldest WAL file");
        let mut gauge = |name: &str, help: &str| to.gauge(&format!("ankusa_store_{name}"), help);
        Self {
            hooks: gauge("hooks", "Hooks stored, estimated"),
            deliveries: gauge("deliveries", "Delivery rows stored, estimated"),
            disk_bytes: gauge("disk_bytes", "Size of the store on disk, in bytes"),
            wal_bytes: gauge("wal_bytes", "Size of the store's WAL, in bytes"),
            wal_oldest_age,
            write_stopped: gauge(
                "write_stopped",
                "1 while RocksDB has stopped writes until flushes and compactions catch up",
            ),
            delayed_write_bytes_per_second: gauge(
                "delayed_write_bytes_per_second",
                "RocksDB's throttled write rate; 0 if writes are not throttled",
            ),
            pending_compaction_bytes: gauge(
                "pending_compaction_bytes",
                "Compaction backlog in bytes, estimated",
            ),
            running_compactions: gauge("running_compactions", "Compactions running"),
            running_flushes: gauge("running_flushes", "Flushes running"),
            background_errors: gauge(
                "background_errors",
                "Flushes and compactions that failed since the store was opened",
            ),
        }
    }

    pub(super) fn set(&self, stats: StoreStats) {
        self.hooks.set(stats.hooks);
        self.deliveries.set(stats.deliveries);
        self.disk_bytes.set(stats.disk_bytes);
        self.wal_bytes.set(stats.wal_bytes);
        self.wal_oldest_age.set_ms(stats.wal_oldest_age_ms);
        self.write_stopped.set(u64::from(stats.write_stopped));
        self.delayed_write_bytes_per_second.set(stats.delayed_write_bytes_per_s);
        self.pending_compaction_bytes.set(stats.pending_compaction_bytes);
        self.running_compactions.set(stats.running_compactions);
        self.running_flushes.set(stats.running_flushes);
        self.background_errors.set(stats.background_errors);
    }
}

/// A sample of the free space on the store's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RoomGauges {
    /// Whether there is enough free space for new hooks.
    pub accepting: bool,
    /// Free space, excluding the reserve.
    pub free_bytes: u64,
    pub reserve_bytes: u64,
    /// This and the next two are the effective limits on this disk.
    pub reserve_wanted_bytes: u64,
    pub min_free_bytes: u64,
    pub resume_free_bytes: u64,
}

/// Free space and its limits, exported together so that they can be plotted against each other.
#[derive(Debug)]
pub(super) struct RoomSeries {
    accepting: Sampled,
    free_bytes: Sampled,
    reserve_bytes: Sampled,
    reserve_wanted_bytes: Sampled,
    min_free_bytes: Sampled,
    resume_free_bytes: Sampled,
    pub(super) wal_limit_bytes: Sampled,
}

impl RoomSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let mut gauge = |name: &str, help: &str| to.gauge(&format!("ankusa_store_{name}"), help);
        Self {
            accepting: gauge(
                "accepting",
                "1 while there is enough free space for new hooks, 0 while they are rejected",
            ),
            free_bytes: gauge("free_bytes", "Bytes available to the store, excluding the reserve"),
            reserve_bytes: gauge("reserve_bytes", "Size of the reserve file; 0 if absent"),
            reserve_wanted_bytes: gauge(
                "reserve_wanted_bytes",
                "Target size of the reserve file on this disk",
            ),
            min_free_bytes: gauge(
                "min_free_bytes",
                "Effective free-space threshold below which new hooks are rejected",
            ),
            resume_free_bytes: gauge(
                "resume_free_bytes",
                "Effective free-space threshold at which new hooks are accepted again",
            ),
            wal_limit_bytes: gauge(
                "wal_limit_bytes",
                "WAL size above which the store flushes, scaled to the volume",
            ),
        }
    }

    pub(super) fn set(&self, room: RoomGauges) {
        self.set_accepting(room.accepting);
        self.free_bytes.set(room.free_bytes);
        self.reserve_bytes.set(room.reserve_bytes);
        self.reserve_wanted_bytes.set(room.reserve_wanted_bytes);
        self.min_free_bytes.set(room.min_free_bytes);
        self.resume_free_bytes.set(room.resume_free_bytes);
    }

    pub(super) fn set_accepting(&self, accepting: bool) {
        self.accepting.set(u64::from(accepting));
    }
}
