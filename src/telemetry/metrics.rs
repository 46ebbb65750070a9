//! The Prometheus metrics listed in `docs/reference/metrics.md`, including one series for each numeric setting.
//!
//! Series whose labels are known at boot are resolved once, so an event on the ingest path costs a lookup among the
//! sources and an atomic add, with no allocation. These series therefore exist, at zero, before their first event.

mod archive;
mod attention;
mod audit;
mod backup;
mod blob;
mod brokers;
mod catch_up;
mod claim_reads;
mod claims;
mod detail;
mod direct;
mod dispatch;
mod dlq;
mod erase;
mod filters;
mod fleet;
mod gauges;
mod history;
mod ingest;
mod intake;
mod lifecycle;
mod limits;
mod listeners;
pub(crate) mod logs;
mod process;
mod pull_port;
mod recovery;
mod reload;
mod replay;
mod series;
mod shards;
mod silence;
mod sinks;
mod source_series;
mod sources;
mod store;
mod store_gauges;
#[cfg(test)]
mod tests;
pub(super) mod traces;
mod traffic;
mod wal;
pub(crate) mod week;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use ankusa_actors::secret_ids;
use ankusa_io::front::http::series::ListenerSeries;
use prometheus_client::encoding::prometheus_text;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use ankusa_actors::ports::{
    Clock, DeliveryResult, Event, Events, HookDetails, HookEvent, RefusedReason,
};

use super::tail::Tail;
use crate::config::schema::{KEYS, Kind};
use crate::config::{Config, Role};
use crate::host::HostClock;

pub use archive::ArchiveSeries;
use attention::AttentionSeries;
pub use audit::AuditSeries;
pub use backup::BackupSeries;
use blob::BlobSeries;
use catch_up::CatchUpSeries;
use claim_reads::ClaimReadSeries;
pub use claims::ClaimSeries;
use detail::LabelDetail;
pub use direct::DirectSeries;
use dispatch::DispatchSeries;
pub use dlq::DlqGauges;
use erase::EraseSeries;
pub use gauges::Gauges;
pub(crate) use gauges::{DispatchGauges, QueueGauges};
use history::HistorySeries;
use ingest::IngestSeries;
use intake::IntakeSeries;
pub use lifecycle::LifecycleSeries;
use limits::LimitSeries;
use listeners::ListenerFamilies;
use pull_port::PullPortSeries;
use recovery::RecoverySeries;
use reload::ReloadSeries;
use replay::ReplaySeries;
use series::{Family, SumCounter, count};
use silence::SilenceSeries;
pub use sinks::SinkSeries;
use sources::SourceStoreSeries;
use store::StoreSeries;
pub(crate) use store_gauges::RoomGauges;
use traffic::Traffic;
use wal::WalSeries;

/// The content type of the `GET /metrics` response.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4";

/// The bucket upper bounds of every histogram, in seconds.
const BUCKETS_SECONDS: [f64; 14] =
    [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];

/// Every series of one instance.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// Set by the sampler every `admin.gauge_interval_ms`.
    pub gauges: Gauges,
    pub dlq: DlqGauges,
    pub sinks: SinkSeries,
    pub direct: DirectSeries,
    detail: Arc<LabelDetail>,
    /// The connection series of each listener.
    pub listeners: Listeners,
    /// The same for the claim gateway, if the node has that role.
    pub(crate) claim_listener: Option<Arc<ListenerSeries>>,
    /// Bytes of the bodies that are being received.
    pub body_memory: Gauge<u64, AtomicU64>,
    pub archive: ArchiveSeries,
    pub(crate) attention: AttentionSeries,
    pub audit: AuditSeries,
    pub backup: BackupSeries,
    pub(crate) catch_up: CatchUpSeries,
    pub tail: Tail,
    pub(crate) traffic: Traffic,
    pub lifecycle: LifecycleSeries,
    ingest: IngestSeries,
    silence: SilenceSeries,
    limits: LimitSeries,
    settings: Family<Gauge<u64, AtomicU64>>,
    wal: WalSeries,
    intake: IntakeSeries,
    store: StoreSeries,
    dispatch: DispatchSeries,
    sources: SourceStoreSeries,
    erases: EraseSeries,
    history: HistorySeries,
    pub claims: ClaimSeries,
    reloads: ReloadSeries,
    blob: BlobSeries,
    pub(crate) claim_reads: ClaimReadSeries,
    pub(crate) pull_port: PullPortSeries,
    recovery: RecoverySeries,
    replay: ReplaySeries,
    restarts: Family<Counter>,
    subtrees_down: Family<Counter>,
}

/// The series of each listener.
#[derive(Debug)]
pub struct Listeners {
    pub ingest: Arc<ListenerSeries>,
    pub admin: Arc<ListenerSeries>,
    pub control: Arc<ListenerSeries>,
    /// Present only if the route guard is enabled.
    pub routes: Option<Arc<ListenerSeries>>,
}

impl Listeners {
    fn new(families: &ListenerFamilies, config: &Config) -> Self {
        let of = |listener| Arc::new(families.of(listener));
        let routes = config.routes.enabled.then(|| of("routes_admin"));
        Self { ingest: of("ingest"), admin: of("admin"), control: of("control"), routes }
    }
}

fn histogram() -> Histogram {
    Histogram::new(BUCKETS_SECONDS)
}

/// Registers metrics and returns a handle to each.
struct Registrar {
    registry: Registry,
    detail: Arc<LabelDetail>,
}

impl Registrar {
    fn add<M: Metric + Clone>(&mut self, name: &str, help: &str, metric: M) -> M {
        self.registry.register(name, help, metric.clone());
        metric
    }

    /// Creates a family whose labels follow `metrics.detail`.
    fn family<M: Clone>(&self, make: fn() -> M) -> Family<M> {
        Family::with_detail(make, &self.detail)
    }

    fn counter(&mut self, name: &str, help: &str) -> Counter {
        self.add(name, help, Counter::default())
    }

    /// `G` is a [`Gauge`], or a sampled gauge that is absent until it is set.
    fn gauge<G: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> G {
        self.add(name, help, G::default())
    }

    fn gauges<G: Clone + Default>(&mut self, name: &str, help: &str) -> Family<G>
    where
        Family<G>: Metric,
    {
        self.add(name, help, self.family(G::default))
    }

    fn counters(&mut self, name: &str, help: &str) -> Family<Counter> {
        self.add(name, help, self.family(Counter::default))
    }

    fn histograms(&mut self, name: &str, help: &str) -> Family<Histogram> {
        self.add(name, help, self.family(histogram))
    }
}

impl Metrics {
    pub fn new(config: &Config) -> Self {
        let instance = ("instance".into(), config.node.instance.clone().into());
        let detail = Arc::new(LabelDetail::new(config));
        let mut registrar = Registrar {
            registry: Registry::with_labels([instance].into_iter()),
            detail: Arc::clone(&detail),
        };
        let to = &mut registrar;

        // The metrics are exported in the order in which they are registered here.
        let listeners = ListenerFamilies::new(to);
        let serves_claims = config.has_role(Role::ClaimCheck);
        let metrics = Self {
            ingest: IngestSeries::new(to, config),
            silence: SilenceSeries::new(to),
            attention: AttentionSeries::new(to, config),
            limits: LimitSeries::new(to, config),
            wal: WalSeries::new(to),
            intake: IntakeSeries::new(to, config),
            store: StoreSeries::new(to),
            dispatch: DispatchSeries::new(to),
            sinks: SinkSeries::new(to),
            direct: DirectSeries::new(to),
            detail,
            sources: SourceStoreSeries::new(to),
            erases: EraseSeries::new(to),
            claims: ClaimSeries::new(to),
            reloads: ReloadSeries::new(to),
            blob: BlobSeries::new(to),
            claim_reads: ClaimReadSeries::new(to),
            pull_port: PullPortSeries::new(to, &listeners, config),
            archive: ArchiveSeries::new(to),
            recovery: RecoverySeries::new(to),
            replay: ReplaySeries::new(to),
            catch_up: CatchUpSeries::new(to),
            audit: AuditSeries::new(to),
            history: HistorySeries::new(to),
            backup: BackupSeries::new(to, &config.backup),
            tail: Tail::new(
                to.gauge("ankusa_tail_readers", "Open streams of live events"),
                to.counter("ankusa_tail_dropped", "Live events that a slow reader missed"),
            ),
            lifecycle: LifecycleSeries::new(to, config),
            restarts: to.counters(
                "ankusa_instance_child_restarts",
                "Restarts of a child of the supervision tree",
            ),
            subtrees_down: to.counters(
                "ankusa_instance_subtree_down",
                "Times that a failure domain exceeded its restart limit",
            ),
            listeners: Listeners::new(&listeners, config),
            claim_listener: serves_claims.then(|| Arc::new(listeners.of("claim_check"))),
            body_memory: to.gauge(
                "ankusa_ingest_body_memory_bytes",
                "Bytes of the bodies that are being received",
            ),
            gauges: Gauges::new(to),
            dlq: DlqGauges::new(to),
            traffic: Traffic::default(),
            settings: Family::new(Gauge::default),
            registry: Registry::default(),
        };
        traces::register(to);
        logs::register(to);
        metrics.register_settings(to, config);

        // The registry is complete only now, and replaces the empty one above.
        Self { registry: registrar.registry, ..metrics }
    }

    /// Returns a child's restart count and the number of times that its failure domain exceeded its restart limit.
    pub(crate) fn restarts_counted(&self, child: &str) -> (u64, u64) {
        let count = |found: Option<Counter>| found.map_or(0, |counter| counter.get());
        (
            count(self.restarts.find([("child", child)])),
            count(self.subtrees_down.find([("domain", child)])),
        )
    }

    /// Sets the pending deliveries per tenant from the node's total, `all`, and the tenants with the `most`. A tenant that
    /// only a URL has named is counted as `other`.
    pub(crate) fn set_tenants_pending(&self, all: u64, mut most: Vec<(String, u64)>) {
        most.retain(|(tenant, _)| self.limits.is_named(tenant));
        self.gauges.set_tenants_pending(all, most);
    }

    /// Encodes all metrics in the format of [`CONTENT_TYPE`].
    pub fn encode(&self) -> String {
        self.attention.check_age(Instant::now());
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = prometheus_text::encode(&mut text, &self.registry);
        SumCounter::name_the_type(secret_ids::hide(&text).into_owned())
    }
}

impl Metrics {
    /// Exports every numeric setting, so that a dashboard can plot a gauge against its limit.
    fn register_settings(&self, to: &mut Registrar, config: &Config) {
        to.add(
            "ankusa_limit",
            "Value of each numeric setting, by its dotted key",
            self.settings.clone(),
        );
        self.set_settings(config);
    }

    fn set_settings(&self, config: &Config) {
        let json = config.to_json();
        let numbers = KEYS.iter().filter(|(_, kind)| is_numeric(kind)).filter_map(|(key, _)| {
            let value = json.pointer(&format!("/{}", key.replace('.', "/")))?.as_u64()?;
            Some(([("name", key.as_str())], value))
        });
        self.settings.set_all(numbers, u64::max, |gauge, value| _ = gauge.set(value));
    }
}

const fn is_numeric(kind: &Kind) -> bool {
    match kind {
        Kind::Whole { .. } | Kind::WholeOrNull { .. } | Kind::Rate { .. } => true,
        Kind::Flag
        | Kind::FlagOrNull
        | Kind::Port
        | Kind::Text
        | Kind::TextOrNull
        | Kind::Secret
        | Kind::SecretOrNull
        | Kind::Secrets
        | Kind::Word(_)
        | Kind::Ip
        | Kind::Ordered
        | Kind::Limit
        | Kind::TenantLimit
        | Kind::Dedupe
        | Kind::Object => false,
    }
}

impl Metrics {
    fn attempted(&self, sink: &'static str, result: DeliveryResult, took: Duration) {
        self.dispatch.delivered(sink, result, took);
        self.traffic.attempted(result);
    }

    fn refused(&self, reason: RefusedReason) {
        count(&self.ingest.refused, &reason);
        self.traffic.refused(reason);
    }
}

impl Events for Metrics {
    fn rejected(&self, rejection: &ankusa_actors::ports::Rejection<'_>) {
        self.ingest.rejected(rejection);
        self.traffic.rejected(rejection);
    }

    fn hook(&self, event: &HookEvent<'_>) {
        self.hook_with_details(event, None);
    }

    fn wants_hook_details(&self) -> bool {
        self.tail.wants_details()
    }

    fn hook_with_details(&self, event: &HookEvent<'_>, details: Option<&HookDetails>) {
        self.tail.send(event, details, || HostClock.now_ms());
    }

    fn follows_source_changes(&self) -> bool {
        true
    }

    fn emit(&self, event: &Event<'_>) {
        let Self { ingest, limits, wal, store, dispatch, .. } = self;
        match *event {
            // Ingest and its limits.
            Event::IngestAnswered { source_id, outcome, took } => {
                ingest.answered(source_id, outcome, took);
                self.traffic.answered(outcome, took);
            }
            Event::IngestRefused { reason } => self.refused(reason),
            Event::VerifyFailed { source_id, provider, scheme } => {
                ingest.verify_failed(source_id, provider, scheme);
            }
            Event::Keys(event) => ingest.keys(event),
            Event::Filter(event) => ingest.filtered(event),
            Event::LoadShed => _ = ingest.load_shed.inc(),
            Event::RateLimited { tenant_id } => limits.rejected(tenant_id),
            Event::TenantLimited { tenant_id } => limits.named(tenant_id),
            Event::QuarantineDeleted { reason, entries } => limits.deleted(reason, entries),

            // Commits and the store.
            Event::CommitApplied { hooks, bytes, took } => wal.committed(hooks, bytes, took),
            Event::WalSynced { groups, took } => wal.synced(groups, took),
            Event::StoreWriteFailed { class } => count(&store.write_failures, &class),
            Event::StoreReopened { result, took } => store.reopened(result, took),
            Event::StoreUnavailable { for_ } => _ = store.unavailable.set(for_.as_secs_f64()),
            Event::StoreAccepting { accepting } => self.gauges.set_accepting(accepting),
            Event::CountersRepaired { counters } => _ = store.counters_repaired.inc_by(counters),
            Event::ClockJumped => _ = store.clock_jumps.inc(),
            Event::DedupePruned { keys } => _ = store.dedupe_pruned.inc_by(keys),
            Event::ScrubRead { bytes } => _ = store.scrub_bytes.inc_by(bytes),
            Event::ScrubFound => _ = store.scrub_findings.inc(),
            Event::ScrubFinished => _ = store.scrub_rounds.inc(),
            Event::Store(event) => store.emit(event),

            // Deliveries and dead letters.
            Event::Direct(event) => self.direct.emit(event),
            Event::Replied(outcome) => {
                _ = dispatch.replies.of([("result", outcome.as_str())]).inc()
            }
            Event::Dispatch(event) => dispatch.emit(event),
            Event::Delivered { sink, result, took } => self.attempted(sink, result, took),
            Event::BreakerMoved { sink, state } => dispatch.breaker_moved(sink, state),
            Event::DeadLettered { source_id, sink } => {
                let labels = [("source_id", ingest.label(source_id)), ("sink", sink)];
                dispatch.dead_lettered.of(labels).inc();
            }
            Event::DlqEvicted { tenant_id: id, reason, rows } => limits.evicted(id, reason, rows),
            Event::Purged { state, rows } => dispatch.purged(state, rows),
            Event::Replayed { rows } => _ = dispatch.replayed.inc_by(rows),

            // Sources of the API.
            Event::Sources { ids, unreadable } => self.sources_listed(ids, unreadable),
            Event::SourcesNeedingRewrap { sources } => self.sources.needing_rewrap(sources),
            Event::SharedSources(event) => self.sources.shared(event),
            Event::SourceChanged { source_id, what } => self.source_changed(source_id, what),

            // Subsystems that have their own event type.
            Event::Erase(event) => self.record_erase(event),
            Event::Claim(event) => self.claims.emit(event),
            Event::Archive(event) => self.archive.emit(event),
            Event::Replay(event) => self.replay.emit(event),
            Event::Audit(event) => self.audit.emit(event),
            Event::History(event) => self.history.emit(event),
            Event::Backup(event) => self.backup.emit(event),
            Event::Blob(event) => self.blob.emit(event),
            Event::ClaimRead(event) => self.claim_reads.emit(event),
            Event::Intake(event) => self.intake.emit(event),
            Event::IntakeRisks(risks) => self.intake.sample(risks),
            Event::Lifecycle(event) => self.lifecycle.emit(event),

            // Supervision.
            Event::ChildRestarted { child } => _ = self.restarts.of([("child", child)]).inc(),
            Event::SubtreeDown { domain } => _ = self.subtrees_down.of([("domain", domain)]).inc(),
        }
    }
}
