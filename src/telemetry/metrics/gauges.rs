//! The state gauges, sampled every `admin.gauge_interval_ms`. If a value cannot be read, its gauge keeps the last value,
//! or stays absent if it has never been set.

use std::sync::atomic::AtomicU64;

use ankusa_actors::ports::StoreStats;
use prometheus_client::metrics::gauge::Gauge;

use super::Registrar;
use super::series::OTHER;
use super::series::{Family, Sampled, SampledAge};
use super::store_gauges::{RoomGauges, RoomSeries, StoreGauges};

/// A gauge that needs no unset state, because its series is created with its value.
type Count = Gauge<u64, AtomicU64>;

/// A sample of the queue's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueueGauges {
    /// Rows waiting for their first attempt, including lane members.
    pub pending: u64,
    /// Rows waiting for a retry.
    pub scheduled: u64,
    /// Claimed rows.
    pub inflight: u64,
    /// Dead letters.
    pub dead: u64,
    /// Lanes with a row due, claimed or waiting for a retry.
    pub lanes: u64,
    /// Lanes whose head is waiting for a retry.
    pub lanes_blocked: u64,
    /// Rows waiting behind the head of a lane.
    pub lane_members: u64,
    /// Hooks not archived yet.
    pub archive_pending: u64,
    /// Stored dedupe keys, including expired keys that have not been swept.
    pub dedupe_keys: u64,
    /// Time since the oldest due row became due, in milliseconds; 0 if no row is due.
    pub oldest_due_age_ms: u64,
}

/// A sample of dispatch's in-memory state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DispatchGauges {
    /// Attempts in progress.
    pub running: u64,
    /// Rows claimed and not finished.
    pub claimed: u64,
    /// The total size of the claimed rows' hooks.
    pub claimed_bytes: u64,
    /// Claimed rows that wait for a slot.
    pub runnable: u64,
    pub breakers_open: u64,
    /// Tenants whose backlog is paused because the circuit breakers of all their sinks are open.
    pub resting: u64,
    /// The batching delay that dispatch currently requests from the batchers, in milliseconds.
    pub linger_ms: u64,
}

/// Every state gauge.
#[derive(Debug)]
pub struct Gauges {
    store: StoreGauges,
    room: RoomSeries,
    queue_pending: Sampled,
    queue_scheduled: Sampled,
    queue_inflight: Sampled,
    queue_dead: Sampled,
    queue_archive_pending: Sampled,
    queue_lanes: Sampled,
    queue_lane_members: Sampled,
    dispatch_lanes_blocked: Sampled,
    dedupe_keys: Sampled,
    queue_oldest_due_age: SampledAge,
    disk_free_bytes: Sampled,
    disk_total_bytes: Sampled,
    dispatch_running: Sampled,
    dispatch_claimed: Sampled,
    dispatch_claimed_bytes: Sampled,
    dispatch_runnable: Sampled,
    dispatch_breakers_open: Sampled,
    dispatch_backlogs_resting: Sampled,
    batcher_busy_delay: SampledAge,
    dispatch_tenant_inflight: Family<Count>,
    tenant_pending: Family<Count>,
    quarantine_entries: Sampled,
    quarantine_bytes: Sampled,
}

fn tenant_pending(to: &mut Registrar) -> Family<Count> {
    let family: Family<Count> = to.gauges(
        "ankusa_tenant_pending",
        "Pending deliveries of the 32 tenants with the most. The rest, and tenants that \
         only a URL has named, are summed as `other`",
    );
    family.of([("tenant", OTHER)]);
    family
}

/// Exports exactly these tenants, and drops the series of all others.
fn set_tenants(family: &Family<Count>, rows: impl IntoIterator<Item = (String, u64)>) {
    let rows: Vec<_> = rows.into_iter().collect();
    let samples = rows.iter().map(|(tenant, rows)| ([("tenant", tenant.as_str())], *rows));
    family.set_sums(samples);
}

impl Gauges {
    pub(super) fn new(to: &mut Registrar) -> Self {
        Self {
            store: StoreGauges::new(to),
            room: RoomSeries::new(to),
            queue_pending: to.gauge(
                "ankusa_queue_pending",
                "Deliveries waiting for their first attempt, including lane members",
            ),
            queue_scheduled: to.gauge("ankusa_queue_scheduled", "Deliveries waiting for a retry"),
            queue_inflight: to
                .gauge("ankusa_queue_inflight", "Deliveries in flight, as recorded in the store"),
            queue_dead: to.gauge("ankusa_queue_dead", "Deliveries in the dead-letter queue"),
            queue_archive_pending: to
                .gauge("ankusa_queue_archive_pending", "Hooks not archived yet"),
            dedupe_keys: to.gauge("ankusa_dedupe_keys", "Stored dedupe keys"),
            queue_lanes: to
                .gauge("ankusa_queue_lanes", "Ordering lanes with a running or waiting delivery"),
            queue_lane_members: to
                .gauge("ankusa_queue_lane_members", "Deliveries waiting behind the head of a lane"),
            dispatch_lanes_blocked: to.gauge(
                "ankusa_dispatch_lanes_blocked",
                "Ordering lanes whose head is waiting for a retry",
            ),
            disk_free_bytes: to.gauge("ankusa_disk_free_bytes", "Free bytes on the store's disk"),
            disk_total_bytes: to.gauge(
                "ankusa_disk_total_bytes",
                "Total size of the file system that holds the store, in bytes",
            ),
            dispatch_running: to.gauge("ankusa_dispatch_running", "Delivery attempts in progress"),
            dispatch_claimed: to
                .gauge("ankusa_dispatch_claimed", "Deliveries in flight, which are held in memory"),
            dispatch_claimed_bytes: to.gauge(
                "ankusa_dispatch_claimed_bytes",
                "Bytes of the hooks of the deliveries in flight",
            ),
            dispatch_runnable: to
                .gauge("ankusa_dispatch_runnable", "Deliveries in flight that wait for a slot"),
            quarantine_entries: to
                .gauge("ankusa_quarantine_entries", "Hooks in the quarantine pen"),
            quarantine_bytes: to.gauge("ankusa_quarantine_bytes", "Bytes of the quarantine pen"),
            dispatch_breakers_open: to
                .gauge("ankusa_dispatch_breakers_open", "Sinks whose circuit breaker is open"),
            dispatch_backlogs_resting: to.gauge(
                "ankusa_dispatch_backlogs_resting",
                "Backlogs that wait for a sink that is down or failing, counted for each sink and tenant",
            ),
            dispatch_tenant_inflight: to.gauges(
                "ankusa_dispatch_tenant_inflight",
                "Deliveries in flight of the 32 tenants with the most",
            ),
            tenant_pending: tenant_pending(to),
            batcher_busy_delay: to.gauge(
                "ankusa_batcher_busy_delay_seconds",
                "Current batching delay, added while deliveries are behind for lack of CPU",
            ),
            queue_oldest_due_age: to.gauge(
                "ankusa_queue_oldest_due_age_seconds",
                "Time since the oldest due delivery became due",
            ),
        }
    }

    pub(crate) fn set_store(&self, stats: StoreStats) {
        self.store.set(stats);
    }

    pub(crate) fn set_room(&self, room: RoomGauges) {
        self.room.set(room);
    }

    pub(crate) fn set_wal_limit(&self, bytes: u64) {
        self.room.wal_limit_bytes.set(bytes);
    }

    pub(super) fn set_accepting(&self, accepting: bool) {
        self.room.set_accepting(accepting);
    }

    pub(crate) fn set_queue(&self, queue: QueueGauges) {
        self.queue_pending.set(queue.pending);
        self.queue_scheduled.set(queue.scheduled);
        self.queue_inflight.set(queue.inflight);
        self.queue_dead.set(queue.dead);
        self.queue_archive_pending.set(queue.archive_pending);
        self.dedupe_keys.set(queue.dedupe_keys);
        self.queue_lanes.set(queue.lanes);
        self.queue_lane_members.set(queue.lane_members);
        self.dispatch_lanes_blocked.set(queue.lanes_blocked);
        self.queue_oldest_due_age.set_ms(queue.oldest_due_age_ms);
    }

    pub(crate) fn set_quarantine(&self, entries: u64, bytes: u64) {
        self.quarantine_entries.set(entries);
        self.quarantine_bytes.set(bytes);
    }

    pub(crate) fn set_disk(&self, free_bytes: u64, total_bytes: u64) {
        self.disk_free_bytes.set(free_bytes);
        self.disk_total_bytes.set(total_bytes);
    }

    pub(crate) fn set_dispatch(&self, dispatch: DispatchGauges) {
        self.dispatch_running.set(dispatch.running);
        self.dispatch_claimed.set(dispatch.claimed);
        self.dispatch_claimed_bytes.set(dispatch.claimed_bytes);
        self.dispatch_runnable.set(dispatch.runnable);
        self.dispatch_breakers_open.set(dispatch.breakers_open);
        self.dispatch_backlogs_resting.set(dispatch.resting);
        self.batcher_busy_delay.set_ms(dispatch.linger_ms);
    }

    /// Sets the number of claimed deliveries for these tenants.
    pub(crate) fn set_tenants_inflight(&self, rows: impl IntoIterator<Item = (String, u64)>) {
        set_tenants(&self.dispatch_tenant_inflight, rows);
    }

    /// Sets the pending deliveries for these tenants. The remainder of `all` is exported as `other`.
    pub(super) fn set_tenants_pending(&self, all: u64, mut rows: Vec<(String, u64)>) {
        let others = rows.iter().fold(all, |left, (_, rows)| left.saturating_sub(*rows));
        rows.push((OTHER.to_owned(), others));
        set_tenants(&self.tenant_pending, rows);
    }
}
