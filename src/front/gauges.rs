//! Samples the state of the node for the gauges.
//!
//! * **Owns:** the samples of the last hour of traffic and, with history, the rows of the last week. It publishes both with
//!   the metrics, so they survive its restart. If a value cannot be read, its gauge keeps the previous value.
//! * **Talks to:** the store (counters, sizes); dispatch and the backlog counter, through a reading of the health.
//! * **Supervised by:** `front`, one_for_one.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::dispatch::TENANTS_SHOWN;
use ankusa_actors::health::Probe;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::ids::TenantOrd;
use ankusa_actors::model::keys::TenantKey;
use ankusa_actors::model::keys::meta::rows_under;
use ankusa_actors::model::units::millis;
use ankusa_actors::monitor::ReportChannels;
use ankusa_actors::ports::{Clock, Event, Events, Lane, wal_limit_bytes};
use ankusa_actors::store::scan;
use ankusa_actors::supervision::{Crash, told_to_crash};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::{Instant, timeout};

use crate::telemetry::metrics::logs::PANICS;
use crate::telemetry::metrics::week::Week;
use crate::telemetry::metrics::{DispatchGauges, Metrics, QueueGauges, RoomGauges};

/// The time limit of each read or write of the week, so that a disk that hangs delays neither a start nor a stop.
const STORE_WAIT: Duration = Duration::from_secs(2);

/// The week is also written while the disk is too full for hooks, to keep their refusals, but only with this much free space.
const MIN_FREE_BYTES: u64 = 1 << 20;

pub(crate) enum GaugesMsg {
    /// Take a sample, and schedule the next one after the interval.
    Sample,
    /// Panic, for a drill.
    Crash,
}

impl Crash for GaugesMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct GaugesArgs {
    pub interval: Duration,
    /// The store's location, which selects the file system whose free space is reported.
    pub data_dir: PathBuf,
    pub clock: Arc<dyn Clock>,
    pub admin: Admin,
    pub reports: ReportChannels,
    pub metrics: Arc<Metrics>,
}

pub(crate) struct GaugesState {
    args: GaugesArgs,
}

pub(crate) struct Gauges;

impl Actor for Gauges {
    type Msg = GaugesMsg;
    type State = GaugesState;
    type Arguments = GaugesArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<GaugesMsg>,
        args: GaugesArgs,
    ) -> Result<GaugesState, ActorProcessingErr> {
        myself.cast(GaugesMsg::Sample)?;
        let state = GaugesState { args };
        // This reads the next seq before the ingest port changes it.
        state.update_week().await;
        Ok(state)
    }

    /// Ingest stops earlier and the store later, so this stores the last requests.
    async fn post_stop(
        &self,
        _myself: ActorRef<GaugesMsg>,
        state: &mut GaugesState,
    ) -> Result<(), ActorProcessingErr> {
        state.update_week().await;
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<GaugesMsg>,
        message: GaugesMsg,
        state: &mut GaugesState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GaugesMsg::Sample => {
                state.update_week().await;
                state.sample().await;
                myself.send_after(state.args.interval, || GaugesMsg::Sample);
            }
            GaugesMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

/// Returns the number of unfinished deliveries, or in direct mode the number of hooks in flight.
pub(super) fn backlog(admin: &Admin) -> Option<u64> {
    backlog_of(admin, counts(admin).as_ref())
}

fn backlog_of(admin: &Admin, counts: Option<&Counts>) -> Option<u64> {
    if let Some(direct) = &admin.direct {
        return u64::try_from(direct.inflight()).ok();
    }
    let unfinished = [Field::Pending, Field::Scheduled, Field::Inflight];
    counts.map(|counts| unfinished.iter().map(|field| counts[field.index()]).sum())
}

/// The node's counters, by the index of their field.
type Counts = [u64; Field::COUNT];

fn counts(admin: &Admin) -> Option<Counts> {
    // A counter should never be negative. Report 0 if it is.
    Some(admin.counters_together(Field::ALL).ok()?.map(|count| u64::try_from(count).unwrap_or(0)))
}

impl GaugesState {
    async fn sample(&self) {
        let GaugesArgs { admin, metrics, data_dir, .. } = &self.args;
        self.count_restarts();

        let counts = admin.off_runtime(counts).await;
        metrics.traffic.record(backlog_of(admin, counts.as_ref()));

        self.sample_health().await;
        self.sample_store().await;
        if let Some(counts) = &counts {
            self.sample_queue(counts).await;
        }
        self.sample_services();
        self.sample_dispatch();

        if let Ok(disk) = rustix::fs::statvfs(data_dir) {
            let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
            metrics.gauges.set_disk(bytes(disk.f_bavail), bytes(disk.f_blocks));
        }
    }

    async fn sample_store(&self) {
        let GaugesArgs { admin, metrics, .. } = &self.args;
        if let Ok(stats) = admin.store_stats().await {
            metrics.gauges.set_store(stats);
        }
        if let Some(room) = self.room() {
            metrics.gauges.set_room(room);
        }
        if let Some(room) = admin.store.state().room {
            metrics.gauges.set_wal_limit(wal_limit_bytes(room.total_bytes));
        }
    }

    async fn sample_queue(&self, counts: &Counts) {
        let GaugesArgs { admin, metrics, .. } = &self.args;
        let count = |field: Field| counts[field.index()];
        let queue = self.queue(counts);
        metrics.gauges.set_queue(queue);

        let is_full = admin.dlq.full().is_some();
        metrics.dlq.set(count(Field::Dead), count(Field::DeadBytes), is_full);
        metrics.claims.set_leases(count(Field::ClaimLeases));

        if let Ok(most) = admin.most_pending(TENANTS_SHOWN).await {
            metrics.set_tenants_pending(queue.pending, self.with_tenant_ids(&most));
        }
    }

    fn sample_services(&self) {
        let GaugesArgs { admin, metrics, .. } = &self.args;
        metrics.backup.sample(&admin.backup);
        if let Ok(backlog) = admin.audit.backlog() {
            metrics.audit.set(admin.audit.status(), backlog);
        }
        if let Some(lag_ms) = admin.lifecycle_lag_ms() {
            metrics.lifecycle.set_lag_ms(lag_ms);
        }
        if let Some(size) = admin.quarantine.size() {
            metrics.gauges.set_quarantine(size.entries, size.bytes);
        }
        if let Some(direct) = &admin.direct {
            metrics.direct.sample(direct);
        }
    }

    fn sample_dispatch(&self) {
        let GaugesArgs { admin, metrics, .. } = &self.args;
        let snapshot = admin.dispatch.snapshot();
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let linger =
            snapshot.linger.map(|linger| linger.longest(Instant::now())).unwrap_or_default();

        metrics.gauges.set_dispatch(DispatchGauges {
            running: count(snapshot.running),
            claimed: count(snapshot.claimed),
            claimed_bytes: snapshot.claimed_bytes,
            runnable: count(snapshot.runnable),
            breakers_open: count(snapshot.breakers_open),
            resting: count(snapshot.resting),
            linger_ms: millis(linger),
        });
        metrics
            .gauges
            .set_tenants_inflight(self.with_tenant_ids(&admin.dispatch.tenants_inflight()));
    }

    /// Updates and stores the counts of the week. The next call repeats a read or a write that fails.
    async fn update_week(&self) {
        let GaugesArgs { admin, metrics, clock, .. } = &self.args;
        if !admin.keeps_history() {
            return;
        }
        let now_ms = clock.now_ms();
        let next_seq = match timeout(STORE_WAIT, admin.off_runtime(Admin::next_seq)).await {
            Ok(Ok(seq)) => Some(seq.0),
            Ok(Err(_)) | Err(_) => None,
        };

        // The store is read only until a week has been published.
        let mut week = metrics.traffic.week.borrow().clone();
        if week.is_none() {
            week = self.load_week(next_seq, now_ms).await;
        }
        let Some(mut week) = week else { return };

        week.advance(metrics.traffic.totals(), next_seq, now_ms);
        self.save_week(&mut week).await;
        metrics.traffic.week.send_replace(Some(week));
    }

    async fn load_week(&self, next_seq: Option<u64>, now_ms: u64) -> Option<Week> {
        let store = &self.args.admin.store;
        let rows = store.scan(scan(Cf::Default, rows_under(&Week::prefix()), usize::MAX));
        let Ok(Ok(rows)) = timeout(STORE_WAIT, rows).await else { return None };
        Some(Week::load(&rows.pairs, next_seq?, now_ms))
    }

    async fn save_week(&self, week: &mut Week) {
        let store = &self.args.admin.store;
        let mut batch = Batch::default();
        for (key, row) in week.unsaved() {
            batch.put(Cf::Default, &key, &row);
        }

        if !batch.is_empty()
            && store.state().room.is_none_or(|room| room.free_bytes >= MIN_FREE_BYTES)
            && let Ok(Ok(())) = timeout(STORE_WAIT, store.apply(batch, Lane::Background)).await
        {
            week.mark_saved();
        }
    }

    async fn sample_health(&self) {
        let GaugesArgs { admin, metrics, .. } = &self.args;
        let health = admin.check(Probe::Skip).await;

        metrics.attention.fleet.set(admin.health.fleet_report(&health, |_| true).as_ref());
        metrics.attention.set(&health.findings);
        metrics.sample_sources(&admin.sources.table().now().sources, &health.sources);
        metrics.sample_silence(&health.sources);
        metrics.sinks.set(&health.sinks);
        metrics.keep_sinks(&health.sinks.sinks);
        metrics.catch_up.set(&health.catch_up);
        metrics.archive.set_oldest_age_ms(health.unarchived_for_ms());
        if let Some(restore) = &health.restore {
            metrics.archive.set_restore(restore);
        }
    }

    /// Resolves tenant ordinals to ids. Omits a tenant whose id cannot be read now.
    fn with_tenant_ids(&self, tenants: &[(TenantOrd, usize)]) -> Vec<(String, u64)> {
        let store = &self.args.admin.store;
        let with_id = |(tenant, rows): &(TenantOrd, usize)| {
            let id = store.get(Cf::Tenants, &TenantKey(*tenant).encode()).ok()??;
            Some((String::from_utf8(id).ok()?, u64::try_from(*rows).unwrap_or(u64::MAX)))
        };
        tenants.iter().filter_map(with_id).collect()
    }

    /// Emits the difference between the board's restart counts and those in the metrics. Both survive a crash of this
    /// actor.
    fn count_restarts(&self) {
        self.args.reports.note_panics(PANICS.get());
        let metrics = &self.args.metrics;
        for child in self.args.admin.board.report() {
            let (restarts, downs) = metrics.restarts_counted(&child.id);
            for _ in restarts..child.restarts {
                metrics.emit(&Event::ChildRestarted { child: &child.id });
            }
            for _ in downs..child.downs {
                metrics.emit(&Event::SubtreeDown { domain: &child.id });
            }
        }
    }

    fn room(&self) -> Option<RoomGauges> {
        let state = self.args.admin.store.state();
        let room = state.room?;
        Some(RoomGauges {
            accepting: state.accepting,
            free_bytes: state.limits.usable_bytes(&room),
            reserve_bytes: room.reserve_bytes,
            reserve_wanted_bytes: state.limits.reserve_bytes,
            min_free_bytes: state.limits.min_free_bytes,
            resume_free_bytes: state.limits.resume_free_bytes,
        })
    }

    fn queue(&self, counts: &Counts) -> QueueGauges {
        let counter = |field: Field| counts[field.index()];
        let oldest = self.args.admin.dispatch.snapshot().oldest_due_at_ms;
        QueueGauges {
            pending: counter(Field::Pending),
            scheduled: counter(Field::Scheduled),
            inflight: counter(Field::Inflight),
            dead: counter(Field::Dead),
            lanes: counter(Field::Lanes),
            lanes_blocked: counter(Field::LanesBlocked),
            lane_members: counter(Field::LaneMembers),
            archive_pending: counter(Field::ArchivePending),
            dedupe_keys: counter(Field::Dedupe),
            oldest_due_age_ms: oldest.map_or(0, |at| self.args.clock.now_ms().saturating_sub(at)),
        }
    }
}
