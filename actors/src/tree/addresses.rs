//! The addresses of all actors. They are created before the tree starts and outlive every restart.
//!
//! No actor can import this module. The tree passes each one the addresses that it uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::watch;

use crate::archive::{Archive, ArchiveHandle, PeerReader, Protection, Searcher};
use crate::audit::AuditHandle;
use crate::backup::{BackupHandle, BackupPublisher};
use crate::catch_up::CatchUpHandle;
use crate::claim_check::sweeper::SweeperHandle;
use crate::claim_check::{CheckIn, ClaimStores};
use crate::direct::DirectHandle;
use crate::dispatch::DispatchHandle;
use crate::edge::{
    Guard, HookReceiver, Ingest, KeysHandle, LimitsHandle, QuarantineHandle, RouteStoreHandle,
    SourceStoreHandle,
};
use crate::erase::EraseHandle;
use crate::fleet::{BucketPeers, FleetHandle};
use crate::intake::IntakeHandle;
use crate::lifecycle::LifecycleHandle;
use crate::lifetimes::Lifetimes;
use crate::monitor::{MonitorMemory, ReportChannels};
use crate::ports::{Clock, Cpu, Entropy};
use crate::queue::{
    BatcherHandle, Ledger, ReplayCommitter, SyncedMark, SyncerHandle, WriterHandle,
};
use crate::replay::ReplayHandle;
use crate::restore::watcher::{RestoreObstacles, RestoreWatcherMsg};
use crate::settings::{Mode, NodeOptions, NodeSettings, Ports, RoleNames};
use crate::sources::{SourceSet, SourceSetup, SourceTable};
use crate::steady::SteadyClock;
use crate::store::StoreHandle;
use crate::store::ready::Readiness;
use crate::supervision::{Board, Slot};
use crate::upkeep::backlog_counter::BacklogHandle;
use crate::upkeep::quarantine_reaper::QuarantineReaperMsg;
use crate::upkeep::{DlqHandle, Evictor, RecountHandle, ScrubHandle};

/// For the tree, and for the code that owns a node: the steps of its boot and its stop, and tests.
#[derive(Clone)]
pub struct Addresses {
    pub(crate) roles: RoleNames,
    pub board: Board,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cpu: Arc<dyn Cpu>,
    pub(crate) entropy: Arc<dyn Entropy>,
    /// The clock of the rows' due times.
    pub(crate) steady: Arc<dyn Clock>,
    pub store: StoreHandle,
    pub audit: AuditHandle,
    pub ledger: Ledger,
    pub mark: SyncedMark,
    pub writer: WriterHandle,
    pub syncer: SyncerHandle,
    /// `None` unless the mode is direct.
    pub direct: Option<DirectHandle>,
    pub dispatch: DispatchHandle,
    pub archive: ArchiveHandle,
    pub backup: BackupHandle,
    pub(crate) backup_publisher: BackupPublisher,
    pub(crate) restore_watcher: Slot<RestoreWatcherMsg>,
    pub(crate) restore_obstacles: watch::Sender<RestoreObstacles>,
    /// `None` without claim stores.
    pub check_in: Option<CheckIn>,
    pub claim_sweeper: SweeperHandle,
    pub lifecycle: LifecycleHandle,
    pub dlq: DlqHandle,
    /// Only a reload writes it.
    pub(crate) lifetimes: watch::Sender<Lifetimes>,
    pub erases: EraseHandle,
    /// The receive time of the oldest hook in history, as its sweeper last saw it.
    pub(crate) history_oldest_ms: watch::Sender<Option<u64>>,
    pub replays: ReplayHandle,
    pub(crate) catch_up: CatchUpHandle,
    pub fleet: FleetHandle,
    pub scrub: ScrubHandle,
    pub recount: RecountHandle,
    pub backlogs: BacklogHandle,
    pub batchers: Arc<[BatcherHandle]>,
    pub limits: LimitsHandle,
    pub quarantine: QuarantineHandle,
    pub reaper: Slot<QuarantineReaperMsg>,
    pub keys: KeysHandle,
    pub ingest: Arc<Ingest>,
    pub sources: SourceStoreHandle,
    pub routes: RouteStoreHandle,
    pub readiness: Readiness,
    pub(crate) monitor_memory: watch::Sender<MonitorMemory>,
    pub(crate) reports: ReportChannels,
    /// Set before the tree is stopped, so that an actor can distinguish a stop from a restart.
    pub stopping: watch::Receiver<bool>,
}

impl Addresses {
    pub(crate) fn new(
        ports: &Ports,
        settings: &NodeSettings,
        options: &NodeOptions,
        sources: &SourceSetup,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let direct = direct(&options.mode);
        let store = store(ports, options);
        let audit = AuditHandle::new(&store, options.lifecycle.is_some());

        let ledger = Ledger::with_intake(intake(ports, options));
        let dlq = DlqHandle::default();
        let commits = settings.roles.edge && direct.is_none();
        let batchers = if commits { batchers(settings, &ledger, &store, &dlq) } else { [].into() };

        let limits = limits(settings).on_behalf_of(&audit);
        let quarantine = quarantine(settings, &store);
        let table = source_table(sources);
        let routes = RouteStoreHandle::default().on_behalf_of(&audit);
        let ingest = ingest(ports, settings, &table, &routes, &batchers, &limits, &quarantine);

        let lifetimes = watch::Sender::new(options.lifetimes(settings));
        let archive = archive(ports, options, &store, lifetimes.subscribe());
        let (mark, restore_watcher) = (SyncedMark::default(), Slot::default());
        let backup_publisher = BackupPublisher::new();
        Self {
            roles: RoleNames::of(settings, options),
            board: Board::default(),
            clock: Arc::clone(&ports.clock),
            cpu: Arc::clone(&ports.cpu),
            entropy: Arc::clone(&ports.entropy),
            steady: Arc::new(SteadyClock::over(Arc::clone(&ports.clock))),
            archive: archive_handle(archive, &store, &mark, &ports.cpu, &restore_watcher),
            backup: backup(ports, options, &backup_publisher),
            backup_publisher,
            restore_obstacles: watch::Sender::default(),
            restore_watcher,
            check_in: options.claims.as_ref().map(|stores| check_in(stores, ports)),
            claim_sweeper: SweeperHandle::default(),
            readiness: Readiness::new(store.clone(), Arc::clone(&ports.clock)),
            store,
            mark,
            writer: WriterHandle::new(&settings.batcher),
            syncer: SyncerHandle::default(),
            direct,
            dispatch: DispatchHandle::default(),
            lifecycle: LifecycleHandle::default(),
            scrub: ScrubHandle::default(),
            erases: EraseHandle::default(),
            history_oldest_ms: watch::Sender::default(),
            recount: RecountHandle::default(),
            backlogs: BacklogHandle::default(),
            dlq,
            lifetimes,
            replays: ReplayHandle::default(),
            catch_up: CatchUpHandle::default(),
            fleet: FleetHandle::new(options.fleet.as_ref()),
            batchers,
            limits,
            quarantine,
            reaper: Slot::default(),
            keys: KeysHandle::new(table.tallies()),
            monitor_memory: watch::Sender::default(),
            reports: ReportChannels::default(),
            ingest: Arc::new(ingest),
            routes,
            sources: source_store(ports, options, sources, table).on_behalf_of(&audit),
            audit,
            ledger,
            stopping,
        }
    }

    pub fn receiver(&self) -> HookReceiver {
        HookReceiver {
            ingest: Arc::clone(&self.ingest),
            store: self.store.clone(),
            intake: self.ledger.intake().cloned(),
            direct: self.direct.clone(),
            dispatch: self.dispatch.clone(),
            keys: self.keys.clone(),
        }
    }

    pub(crate) fn replay_committer(&self, settings: &NodeSettings) -> ReplayCommitter {
        ReplayCommitter {
            writer: self.writer.clone(),
            store: self.store.clone(),
            start_deadline: Duration::from_millis(settings.batcher.start_deadline_ms),
            archives: settings.roles.storage,
        }
    }

    pub(crate) fn evictor(&self) -> Evictor {
        Evictor {
            sources: self.sources.table().clone(),
            store: self.store.clone(),
            dispatch: self.dispatch.on_behalf_of(&self.audit),
            archive: self.archive.clone(),
        }
    }
}

fn store(ports: &Ports, options: &NodeOptions) -> StoreHandle {
    let keeps_history = !matches!(options.mode, Mode::Direct(_)) && options.history.is_some();
    StoreHandle::new(ports.engine.shared_volume(), keeps_history)
}

fn intake(ports: &Ports, options: &NodeOptions) -> Option<IntakeHandle> {
    let setup = options.intake.as_ref()?;
    let has_backups = options.backup.is_some();
    Some(IntakeHandle::new(
        setup,
        &ports.events,
        &ports.entropy,
        has_backups,
        options.accepts_without_log,
    ))
}

fn batchers(
    settings: &NodeSettings,
    ledger: &Ledger,
    store: &StoreHandle,
    dlq: &DlqHandle,
) -> Arc<[BatcherHandle]> {
    let batcher = |_| {
        let dlq = dlq.clone();
        let is_dlq_full = Arc::new(move || dlq.full().is_some());
        BatcherHandle::new(&settings.batcher, ledger, store)
            .archiving(settings.roles.storage)
            .guarded_by(is_dlq_full)
    };
    (0..settings.batcher.partitions).map(batcher).collect()
}

fn direct(mode: &Mode) -> Option<DirectHandle> {
    match mode {
        Mode::Direct(config) => Some(DirectHandle::new(config)),
        Mode::Disk | Mode::Dual => None,
    }
}

fn archive(
    ports: &Ports,
    options: &NodeOptions,
    store: &StoreHandle,
    lifetimes: watch::Receiver<Lifetimes>,
) -> Option<Archive> {
    let protection = match (&options.intake, &options.backup) {
        (Some(_), _) => Protection::Log,
        (None, Some(_)) => Protection::Backups,
        (None, None) => Protection::None,
    };
    let archive =
        Archive::new(options.archive.as_ref()?, store, &ports.cpu, &ports.clock, lifetimes);
    let archive = archive.with_codecs(options.codecs.clone());
    let archive = archive.protected_by(protection).among(peer_reader(ports, options));
    let archive = archive.moving_from(options.local_archive.as_ref(), options.begins_archive_move);
    Some(archive.reading_ahead_from(options.read_ahead.as_ref()))
}

/// Returns `None` without `intake.peers`.
pub(super) fn peer_reader(ports: &Ports, options: &NodeOptions) -> Option<Arc<dyn PeerReader>> {
    let fleet = options.fleet_name.clone()?;
    let backups = options.backup.clone()?;
    Some(Arc::new(BucketPeers { fleet, backups, cpu: Arc::clone(&ports.cpu) }))
}

fn archive_handle(
    archive: Option<Archive>,
    store: &StoreHandle,
    mark: &SyncedMark,
    cpu: &Arc<dyn Cpu>,
    restore_watcher: &Slot<RestoreWatcherMsg>,
) -> ArchiveHandle {
    let watcher = restore_watcher.clone();
    let searcher =
        Searcher(Arc::new(move |reply| _ = watcher.cast(RestoreWatcherMsg::Search(reply))));
    ArchiveHandle::new(archive, store, mark, cpu, searcher)
}

fn backup(ports: &Ports, options: &NodeOptions, publisher: &BackupPublisher) -> BackupHandle {
    BackupHandle::new(options.backup.as_ref(), &ports.cpu, &ports.events, publisher)
}

fn limits(settings: &NodeSettings) -> LimitsHandle {
    LimitsHandle::new(&settings.rate_limits, settings.ingest.max_body_bytes)
}

fn quarantine(settings: &NodeSettings, store: &StoreHandle) -> QuarantineHandle {
    let patience = Duration::from_millis(settings.batcher.start_deadline_ms);
    QuarantineHandle::new(&settings.quarantine, patience, settings.value_version, store)
}

fn ingest(
    ports: &Ports,
    settings: &NodeSettings,
    sources: &SourceTable,
    routes: &RouteStoreHandle,
    batchers: &Arc<[BatcherHandle]>,
    limits: &LimitsHandle,
    quarantine: &QuarantineHandle,
) -> Ingest {
    Ingest {
        guard: settings.routes.as_ref().map(|settings| Guard::new(settings, routes.table())),
        config: settings.ingest.clone(),
        sources: sources.clone(),
        batchers: Arc::clone(batchers),
        limits: limits.clone(),
        quarantine: quarantine.clone(),
        clock: Arc::clone(&ports.clock),
        entropy: Arc::clone(&ports.entropy),
        events: Arc::clone(&ports.events),
        turn: AtomicUsize::new(0),
    }
}

fn check_in(stores: &ClaimStores, ports: &Ports) -> CheckIn {
    let Ports { clock, cpu, entropy, events, engine: _ } = ports.clone();
    CheckIn::new(stores.clone(), clock, cpu, entropy, events)
}

fn source_store(
    ports: &Ports,
    options: &NodeOptions,
    sources: &SourceSetup,
    table: SourceTable,
) -> SourceStoreHandle {
    SourceStoreHandle::new(table, sources.store.is_some())
        .with_secrets(&options.secrets, &ports.entropy)
        .shared_through(options.shared_sources.as_ref())
}

fn source_table(sources: &SourceSetup) -> SourceTable {
    SourceTable::new(match &sources.store {
        Some(_) => SourceSet::loading(&sources.configured),
        None => SourceSet::new(&sources.configured, BTreeMap::new(), BTreeMap::new()),
    })
}
