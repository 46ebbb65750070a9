//! A running node: the supervision tree, and the handles that code outside the tree uses.

#[cfg(feature = "sim")]
mod builder;
mod restored;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorProcessingErr, ActorRef, SpawnErr};
use tokio::sync::watch;

use crate::archive::{Archive, ArchiveHandle, ArchiveSetup};
use crate::backup::{BackupHandle, BackupSetup};
use crate::dispatch::{DispatchConfig, DispatchHandle};
use crate::edge::{
    Guard, Ingest, IngestConfig, LimitsHandle, QuarantineConfig, QuarantineHandle,
    RateLimitsConfig, RouteStoreHandle, RoutesSettings, SourceStoreHandle,
};
use crate::model::backup::random_token;
use crate::model::value_version::ValueVersion;
use crate::ports::{Clock, Cpu, Engine, Entropy, Events};
use crate::queue::{
    BatcherConfig, BatcherHandle, DedupeConfig, Ledger, SyncedMark, SyncerHandle, TenantsConfig,
    WriterHandle,
};
use crate::sources::{SourceSet, SourceSetup, SourceTable};
use crate::steady::SteadyClock;
use crate::store::ready::Readiness;
use crate::store::{StoreConfig, StoreHandle};
use crate::supervision::{Board, Slot, Supervisor, SupervisorArgs, SupervisorMsg};
use crate::tree::{MakeFront, Tree};
use crate::upkeep::quarantine_reaper::QuarantineReaperMsg;
use crate::upkeep::{DlqConfig, DlqHandle, Evictor, RecountHandle, ScrubHandle};

#[cfg(feature = "sim")]
pub use builder::NodeBuilder;
pub use restored::{PrepareError, StoreOrigin, prepare_store};

/// The enabled roles. All roles share one database, so they run in one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Roles {
    /// Ingests hooks.
    pub edge: bool,
    /// Delivers hooks.
    pub dispatch: bool,
    /// Archives hooks.
    pub storage: bool,
}

impl Roles {
    /// Returns the names of the enabled roles, in alphabetical order.
    pub fn names(self) -> Vec<&'static str> {
        let roles = [("dispatch", self.dispatch), ("edge", self.edge), ("storage", self.storage)];
        roles.into_iter().filter(|(_, runs)| *runs).map(|(name, _)| name).collect()
    }
}

/// The node's adapters to the outside world.
#[derive(Clone)]
pub struct Ports {
    pub engine: Arc<dyn Engine>,
    pub clock: Arc<dyn Clock>,
    pub cpu: Arc<dyn Cpu>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
}

/// Settings that are fixed before the node starts.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    /// The node's name in logs, metrics and responses.
    pub instance: String,
    pub roles: Roles,
    pub value_version: ValueVersion,
    pub ingest: IngestConfig,
    pub rate_limits: RateLimitsConfig,
    pub quarantine: QuarantineConfig,
    /// `None` if the route guard is off.
    pub routes: Option<RoutesSettings>,
    pub batcher: BatcherConfig,
    pub tenants: TenantsConfig,
    pub dedupe: DedupeConfig,
    pub store: StoreConfig,
    pub dispatch: DispatchConfig,
}

/// Optional parts of a node. Build it with `..NodeOptions::default()`: later releases add fields.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    /// Without it, the role `storage` records archive obligations but writes no segments.
    pub archive: Option<ArchiveSetup>,
    /// Without it, backups are disabled.
    pub backup: Option<BackupSetup>,
    pub dlq: DlqConfig,
}

/// The addresses of all actors, and their shared state. Handles survive restarts.
#[derive(Clone)]
pub struct Handles {
    pub board: Board,
    pub store: StoreHandle,
    pub ledger: Ledger,
    pub mark: SyncedMark,
    pub writer: WriterHandle,
    pub syncer: SyncerHandle,
    pub dispatch: DispatchHandle,
    pub archive: ArchiveHandle,
    pub backup: BackupHandle,
    pub dlq: DlqHandle,
    pub scrub: ScrubHandle,
    pub recount: RecountHandle,
    pub batchers: Arc<[BatcherHandle]>,
    pub limits: LimitsHandle,
    pub quarantine: QuarantineHandle,
    pub reaper: Slot<QuarantineReaperMsg>,
    pub ingest: Arc<Ingest>,
    pub sources: SourceStoreHandle,
    pub routes: RouteStoreHandle,
    pub readiness: Readiness,
    /// Set before the tree is stopped, so that an actor can distinguish a stop from a restart.
    pub stopping: watch::Receiver<bool>,
}

impl Handles {
    pub(crate) fn evictor(&self) -> Evictor {
        Evictor {
            store: self.store.clone(),
            dispatch: self.dispatch.clone(),
            archive: self.archive.clone(),
        }
    }
}

/// A running node. Stop it with [`Node::stop`]; if dropped, it keeps running until the runtime ends.
pub struct Node {
    root: ActorRef<SupervisorMsg>,
    task: JoinHandle<()>,
    stopping: watch::Sender<bool>,
    handles: Handles,
    stop_limit: Duration,
}

impl Node {
    /// Starts the supervision tree. The first boot is not retried: it fails with the reason if the store cannot be opened
    /// or read, or a port is in use.
    pub async fn start(
        ports: Ports,
        settings: NodeSettings,
        sources: impl Into<SourceSetup>,
        front: MakeFront,
    ) -> Result<Self, ActorProcessingErr> {
        Self::start_with(ports, settings, NodeOptions::default(), sources, front).await
    }

    /// Like [`Node::start`], with options.
    pub async fn start_with(
        ports: Ports,
        settings: NodeSettings,
        options: NodeOptions,
        sources: impl Into<SourceSetup>,
        front: MakeFront,
    ) -> Result<Self, ActorProcessingErr> {
        Self::spawn(ports, settings, options, sources.into(), front, Tree::node).await
    }

    async fn spawn(
        ports: Ports,
        settings: NodeSettings,
        options: NodeOptions,
        sources: SourceSetup,
        front: MakeFront,
        root: fn(&Tree) -> SupervisorArgs,
    ) -> Result<Self, ActorProcessingErr> {
        let (stopping, stopping_seen) = watch::channel(false);
        let handles = handles(&ports, &settings, &options, &sources, stopping_seen);
        let steady = Arc::new(SteadyClock::over(Arc::clone(&ports.clock)));
        let backup_writer = options.backup.as_ref().map(|_| random_token(ports.entropy.bits()));
        let tree = Tree {
            backup_writer: backup_writer.unwrap_or_default(),
            ports,
            steady,
            settings,
            dlq: options.dlq,
            sources,
            handles: handles.clone(),
            front,
        };
        let root = root(&tree);
        let stop_limit = root.stop_limit();
        let (root, task) =
            Actor::spawn(None, Supervisor, root).await.map_err(|error| match error {
                SpawnErr::StartupFailed(why) => why,
                SpawnErr::ActorAlreadyStarted | SpawnErr::ActorAlreadyRegistered(_) => error.into(),
            })?;
        Ok(Self { root, task, stopping, handles, stop_limit })
    }

    pub fn handles(&self) -> &Handles {
        &self.handles
    }

    /// Returns a limit for [`Node::stop`] that allows every child its full stop timeout.
    pub const fn stop_limit(&self) -> Duration {
        self.stop_limit
    }

    /// Announces a stop without stopping any actor: `/ready` reports draining from now on.
    pub fn announce_stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Stops the tree in reverse start order, and returns whether it stopped within `limit`. Clients that are still waiting
    /// then have their connections closed without a response.
    pub async fn stop(mut self, limit: Duration) -> bool {
        self.announce_stop();
        let stopped =
            self.task.is_finished() || self.root.stop_and_wait(None, Some(limit)).await.is_ok();
        if !stopped {
            self.root.kill();
        }
        self.ended().await;
        stopped
    }

    /// Returns when the root supervisor has failed. The process should then exit and be restarted.
    pub async fn gave_up(&mut self) {
        self.ended().await;
    }

    async fn ended(&mut self) {
        if !self.task.is_finished() {
            let _ = (&mut self.task).await;
        }
        self.handles.ledger.abandon_callers();
    }
}

fn handles(
    ports: &Ports,
    settings: &NodeSettings,
    options: &NodeOptions,
    sources: &SourceSetup,
    stopping: watch::Receiver<bool>,
) -> Handles {
    let store = StoreHandle::sharing_volume(ports.engine.shared_volume());
    let ledger = Ledger::default();
    let partitions = if settings.roles.edge { settings.batcher.partitions } else { 0 };
    let dlq = DlqHandle::default();
    let batcher = |_| BatcherHandle::new(&settings.batcher, &ledger, &store).guarded_by(&dlq);
    let batchers: Arc<[BatcherHandle]> = (0..partitions).map(batcher).collect();
    let limits = LimitsHandle::new(&settings.rate_limits, settings.ingest.max_body_bytes);
    let patience = Duration::from_millis(settings.batcher.start_deadline_ms);
    let quarantine =
        QuarantineHandle::new(&settings.quarantine, patience, settings.value_version, &store);
    let set = match &sources.store {
        Some(_) => SourceSet::loading(&sources.configured),
        None => SourceSet::new(&sources.configured, BTreeMap::new(), BTreeMap::new()),
    };
    let table = SourceTable::new(set);
    let routes = RouteStoreHandle::default();
    let ingest = Ingest {
        guard: settings.routes.as_ref().map(|settings| Guard::new(settings, routes.table())),
        config: settings.ingest.clone(),
        sources: table.clone(),
        batchers: Arc::clone(&batchers),
        limits: limits.clone(),
        quarantine: quarantine.clone(),
        clock: Arc::clone(&ports.clock),
        entropy: Arc::clone(&ports.entropy),
        events: Arc::clone(&ports.events),
        turn: AtomicUsize::new(0),
    };
    let mark = SyncedMark::default();
    let archive = options.archive.as_ref();
    let archive = archive.map(|setup| Archive::new(setup, &store, &ports.cpu, &ports.clock));
    Handles {
        board: Board::default(),
        archive: ArchiveHandle::new(archive, &store, &mark, &ports.cpu),
        backup: BackupHandle::new(options.backup.as_ref(), &ports.cpu, &ports.events),
        readiness: Readiness::new(store.clone(), Arc::clone(&ports.clock)),
        store,
        mark,
        writer: WriterHandle::new(&settings.batcher),
        syncer: SyncerHandle::default(),
        dispatch: DispatchHandle::default(),
        scrub: ScrubHandle::default(),
        recount: RecountHandle::default(),
        dlq,
        batchers,
        limits,
        quarantine,
        reaper: Slot::default(),
        ingest: Arc::new(ingest),
        routes,
        sources: SourceStoreHandle::new(table, sources.store.is_some()),
        ledger,
        stopping,
    }
}
