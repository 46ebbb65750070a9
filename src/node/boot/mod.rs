//! The boot: builds a running node from a configuration. [`start`] runs these steps in order:
//!
//! 1. Fit the configuration to the host, load the [`keys`] and the certificates, and build the sources. Stop if the
//!    volume has recorded a [`refusal`].
//! 2. Create the instance directory, bind the sockets, and record the [`origin`] of the configuration.
//! 3. Open the object stores, and check the store's volume: [`open`].
//! 4. Open the intake log, and begin to serve health checks.
//! 5. Check the conditional writes of the object stores: [`probing`].
//! 6. Make sure that no live node has the same name or backups, and wait for one that is stopping: [`presence`].
//! 7. Look for traces of an earlier store: [`predecessor`].
//! 8. [`restore`] the store from a backup if it is missing, or complete a restore.
//! 9. In dual mode, run the [`recovery`] from the intake log. Compare an [`old_store`] with the latest backup.
//! 10. Start the supervision tree.
//! 11. Log warnings, such as that of [`left_dual`], and record the settings that the next start compares.
//!
//! Step 8, 9 or 10 is the first to open the store, which runs the [`upgrade`]. A node without a store runs only steps 1 to 3
//! and 10. The [offline commands](crate::offline) reuse single steps.

mod git_ignore;
mod inputs;
pub(crate) mod keys;
mod left_dual;
pub(crate) mod old_store;
pub(crate) mod origin;
pub(crate) mod predecessor;
pub(crate) mod presence;
mod privacy;
pub(super) mod probing;
pub(crate) mod recovery;
pub(crate) mod refusal;
pub(crate) mod restore;

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::backup::TargetName;
use ankusa_actors::model::counters::Field;
use ankusa_actors::node::{Node, NodeOptions, Ports};
use ankusa_actors::ports::{Blob, Clock};
use ankusa_actors::presence::MustNotRun;
use ankusa_actors::sources::SourceSetup;
use ankusa_actors::tree::MakeFront;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::warn;

pub(crate) use self::inputs::TreeInputs;
use self::old_store::AgeCheck;
use self::probing::UnsafeReason;
use self::recovery::RecoveryOutcome;
use self::restore::RestoreOutcome;
use super::assembly::NodeAssembly;
use super::limits::ConnectionLimits;
use super::listeners::{Certificates, FrontParts, Reloadable};
use super::open::{Purpose, open, store_path, upgrade};
use super::sockets::Sockets;
use super::stores::DistinctStore;
use super::{BootError, NodeOverview, SetupError, ShowOverview, memory, sink_history};
use crate::config::{Config, Role};
use crate::front::api::reload::LiveConfig;
use crate::front::starting::{self, BootPhase};
use crate::host::{HostClock, HostCpu};
use crate::rocks::{self, RESTORE_MARKER};
use crate::telemetry::metrics::Metrics;

/// The version that responses and log lines report.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The inputs of a boot that come from the command line and the process.
pub(super) struct Launch<'a> {
    /// The configuration as it was given, before it is fitted to the host.
    pub(super) config: Config,
    /// The file that a reload reads. `None` if the configuration is built in.
    pub(super) file: Option<PathBuf>,
    pub(super) commit: Option<&'a str>,
    pub(super) show_overview: Option<ShowOverview>,
    pub(super) cpu: HostCpu,
}

/// The channels between a boot and its caller. The first two also serve the running node.
pub(super) struct BootChannels {
    /// Raised to request a stop, and when a stop begins for any other reason.
    pub(super) stop: Arc<watch::Sender<bool>>,
    /// Set by a check that finds an unsafe object store or a second node.
    pub(super) found_unsafe: Arc<watch::Sender<UnsafeReason>>,
    pub(super) phase: watch::Sender<BootPhase>,
}

pub(super) enum BootOutcome {
    Started(Box<StartedNode>),
    /// A stop was requested during the wait for another node, a restore or a recovery.
    Interrupted,
}

pub(super) struct StartedNode {
    pub(super) node: Node,
    pub(super) config: LiveConfig,
}

/// Runs the steps of the boot. Their numbers are those at the top of this module.
pub(super) async fn start(
    launch: &Launch<'_>,
    channels: &BootChannels,
) -> Result<BootOutcome, BootError> {
    // 1. The keys, the sources and the certificates come first, so that an error in them changes nothing on disk.
    let plan = BootPlan::new(launch).await?;
    refusal::check(&plan.assembly.config)?;

    // 2. Bind before anything is opened, so that a second node on this directory fails here and not in the database.
    let (sockets, socket_files) = bind(&plan.assembly.config, launch.file.as_deref())?;

    // 3. Open the object stores, and check the volume. The store itself stays closed.
    let mut boot = Boot::new(launch, channels, plan, sockets).await?;
    if !boot.config().has_store() {
        let started = boot.start_tree().await?;
        socket_files.keep();
        return Ok(BootOutcome::Started(started));
    }
    let store = store_path(boot.config());
    let may_restore = boot.may_restore(&store);

    // 4. The next steps can take minutes, so health checks get a response meanwhile. The boot's end aborts these tasks.
    boot.open_intake_log()?;
    let mut early_tasks = boot.serve_early(may_restore).map_err(BootError::EarlyListener)?;

    // 5. A first boot tests the conditional writes before a later step writes an object. Other boots leave that to an actor.
    boot.probe_object_stores().await?;

    // 6. Only one node may use this name and these backups. Find out before restoring them, and keep checking meanwhile.
    if boot.check_for_second_node(&mut early_tasks).await?.is_break() {
        return Ok(BootOutcome::Interrupted);
    }

    // 7. The traces of an earlier store count only while there is no store, so look before step 8 creates one.
    boot.options.has_predecessor = predecessor::earlier_store(boot.config()).is_some();
    boot.options.begins_archive_move =
        !boot.is_first_boot && predecessor::begins_archive_move(boot.config());

    // 8. Restore the store if it is missing, or complete a restore.
    let stop = channels.stop.subscribe();
    let restored =
        restore::at_boot(&store, boot.tree_inputs(), &boot.sources, &channels.phase, &stop).await?;
    if restored == RestoreOutcome::Interrupted {
        return Ok(BootOutcome::Interrupted);
    }
    boot.repeat_failed_checks().await?;

    // 9. In dual mode, the intake log has the hooks that were acknowledged after the restored backup.
    if boot.recover(&store, &stop).await? == RecoveryOutcome::Interrupted {
        return Ok(BootOutcome::Interrupted);
    }

    // 10. Start the tree, unless step 6 has since found a running node: the start would take over its backups.
    let found_unsafe = channels.found_unsafe.borrow().clone();
    if let Some(reason) = found_unsafe {
        return Err(boot.refused_after_restore(reason).await);
    }
    boot.report_opening().await;
    if may_restore {
        // A restore has recorded the predecessor, or has found its backup.
        boot.options.has_predecessor = false;
    }
    let started = boot.start_tree().await?;
    socket_files.keep();

    // 11. Only a start that has succeeded records its settings.
    after_start(&started, restored, may_restore);
    Ok(BootOutcome::Started(started))
}

/// The result of step 1: the parts of a node that need neither its directory nor its sockets.
struct BootPlan {
    assembly: NodeAssembly,
    connections: ConnectionLimits,
    certificates: Certificates,
}

impl BootPlan {
    async fn new(launch: &Launch<'_>) -> Result<Self, BootError> {
        let given = &launch.config;
        let mut config = memory::fitted(given);
        let connections = ConnectionLimits::of_the_process(given);
        config.http.max_connections = connections.ingest;

        let secrets = keys::at_boot(&config.secrets).await?;
        let metrics =
            Metrics::new(&config).with_process(VERSION, launch.commit, HostClock.now_ms());
        let assembly = NodeAssembly::new(given, config, secrets, metrics)?;

        let certificates = Certificates::open(&assembly.config, &assembly.metrics)?;
        Ok(Self { assembly, connections, certificates })
    }
}

/// Step 2. Also returns the files that a failed boot must remove, because nothing would serve the socket.
fn bind(config: &Config, file: Option<&Path>) -> Result<(Sockets, RemoveOnDrop), BootError> {
    create_instance_dir(&config.instance_dir())?;
    privacy::exclude_others(&config.instance_dir());
    let sockets = Sockets::bind(config)?;

    // Only after the bind are the socket file and its record ours to remove.
    let record = config.instance_dir().join(crate::config::ORIGIN_FILE);
    let socket_files = RemoveOnDrop(vec![sockets.control_path.clone(), record]);
    origin::record(config, file);
    origin::link_instance_dir(config);
    Ok((sockets, socket_files))
}

/// A boot from step 3 on: the inputs of the supervision tree, which the later steps complete.
struct Boot<'a> {
    channels: &'a BootChannels,
    show_overview: Option<ShowOverview>,
    front: FrontParts,
    options: NodeOptions,
    ports: Ports,
    sources: SourceSetup,
    /// The store did not exist when the boot began.
    is_first_boot: bool,
    /// The volume had no data at all when the boot began, so a later boot can get the store's contents again.
    was_empty: bool,
    /// The object store of the intake log, if the log is in a bucket. Step 4 takes it.
    intake_bucket: Option<Arc<dyn Blob>>,
    /// The object stores without duplicates, for step 5.
    object_stores: Vec<DistinctStore>,
}

impl<'a> Boot<'a> {
    /// Step 3.
    async fn new(
        launch: &Launch<'_>,
        channels: &'a BootChannels,
        plan: BootPlan,
        sockets: Sockets,
    ) -> Result<Self, BootError> {
        let BootPlan { assembly, connections, certificates } = plan;
        let objects = assembly.open_object_stores()?;

        let store = store_path(&assembly.config);
        let is_first_boot = !store.join("CURRENT").exists();
        let was_empty = upgrade::is_volume_empty(&assembly.config, &store);
        let opened = open(&assembly.config, &store, Purpose::Serve).await?;
        let TreeInputs { ports, settings, options } =
            assembly.tree_inputs(opened, &objects, launch.cpu.clone())?;

        let NodeAssembly { config, metrics, rules, sources, .. } = assembly;
        let notify = rules.notify_setup(&config).map_err(SetupError::Configs)?;
        let front = FrontParts {
            config,
            // Like sources, reloads are validated against the given configuration.
            reloadable: Reloadable::new(&launch.config, launch.file.clone(), notify),
            connections,
            settings,
            rules,
            sockets,
            clock: Arc::clone(&ports.clock),
            metrics,
            certificates,
            stop: Arc::clone(&channels.stop),
            stores: objects.stores,
            claims: objects.claims,
            cpu: Arc::clone(&ports.cpu),
            handover: watch::Sender::default(),
            ingest_handler: watch::Sender::default(),
            prober: None,
        };

        Ok(Self {
            channels,
            show_overview: launch.show_overview,
            front,
            options,
            ports,
            sources,
            is_first_boot,
            was_empty,
            intake_bucket: objects.intake,
            object_stores: objects.distinct,
        })
    }

    fn config(&self) -> &Config {
        &self.front.config
    }

    /// Returns the inputs with which a restore or a recovery runs a part of the tree.
    fn tree_inputs(&self) -> TreeInputs {
        TreeInputs {
            ports: self.ports.clone(),
            settings: self.front.settings.clone(),
            options: self.options.clone(),
        }
    }

    /// Whether step 8 will look for a backup, or complete a restore.
    fn may_restore(&self, store: &Path) -> bool {
        (self.is_first_boot && self.config().backup.enabled) || store.join(RESTORE_MARKER).exists()
    }

    fn open_intake_log(&mut self) -> Result<(), BootError> {
        let bucket = self.intake_bucket.take();
        self.options.intake = recovery::open_log(self.config(), bucket, Purpose::Serve)?;
        Ok(())
    }

    /// Serves the sockets until the tree does.
    fn serve_early(&self, may_restore: bool) -> std::io::Result<JoinSet<()>> {
        let phase = &self.channels.phase;
        let may_take_long = may_restore || self.options.intake.is_some();
        let listeners = self.front.early_listeners(may_take_long)?;

        let mut tasks = JoinSet::new();
        tasks.spawn(starting::serve(listeners, phase.subscribe(), self.front.handover.subscribe()));
        self.front.hold_hooks(phase.subscribe())?;
        Ok(tasks)
    }

    async fn probe_object_stores(&mut self) -> Result<(), BootError> {
        let found_unsafe = &self.channels.found_unsafe;
        let prober =
            probing::at_boot(&self.object_stores, self.is_first_boot, found_unsafe).await?;
        self.front.prober = Some(prober);
        Ok(())
    }

    /// Acquires the presence records, and holds them in `early_tasks` until their actors run. Breaks after a stop request.
    async fn check_for_second_node(
        &mut self,
        early_tasks: &mut JoinSet<()>,
    ) -> Result<ControlFlow<()>, BootError> {
        if self.is_first_boot {
            presence::check_log_at_boot(self.config(), &self.front.stores).await?;
        }
        let records =
            presence::at_boot(self.config(), &self.front.stores, self.is_first_boot, self.channels);
        self.options.presence = match records.await {
            Ok(Some(records)) => records,
            Ok(None) => return Ok(ControlFlow::Break(())),
            Err(collision) => return Err(self.refused(collision.message).await),
        };

        for record in &self.options.presence {
            early_tasks.spawn(record.clone().hold_during_boot());
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Repeats the checks of step 6 that the bucket has failed. If the bucket was back in time for the restore, a copy of a
    /// running node's file would otherwise take over.
    async fn repeat_failed_checks(&mut self) -> Result<(), BootError> {
        let config = self.config();
        if self.is_first_boot && config.backup.enabled && config.store.confirm_replacement {
            let records =
                presence::acquire_missing(std::mem::take(&mut self.options.presence)).await;
            match records {
                Ok(records) => self.options.presence = records,
                Err(collision) => return Err(self.refused_after_restore(collision).await),
            }
        }
        Ok(())
    }

    /// Returns the error of a boot that has found a second node only after step 8. A node that is stopping causes no refusal
    /// of an empty volume. Its final backup is still to come, so the next start must restore again.
    async fn refused_after_restore(&self, reason: MustNotRun) -> BootError {
        if reason.is_temporary && self.was_empty {
            match restore::discard(&store_path(self.config())).await {
                Ok(()) => return BootError::StillStopping,
                Err(error) => warn!(%error, "cannot delete the restored store, which is outdated"),
            }
        }
        self.refused(reason.message).await
    }

    /// Returns the error of a boot that has found a second node.
    async fn refused(&self, collision: String) -> BootError {
        let config = self.config();
        if !config.store.confirm_replacement {
            return BootError::MustNotRun(collision);
        }

        // A replaced volume may try again, because its store yields to the current one.
        let targets = self.options.backup.iter().flat_map(|backup| backup.targets(&self.ports.cpu));
        let targets: Vec<_> = targets.collect();
        if self.is_first_boot || refusal::has_unrelated_store(config, &targets).await {
            refusal::record(config, &collision, !self.is_first_boot).into()
        } else {
            BootError::MustNotRun(collision)
        }
    }

    /// Step 9.
    async fn recover(
        &self,
        store: &Path,
        stop: &watch::Receiver<bool>,
    ) -> Result<RecoveryOutcome, BootError> {
        // A store that this boot has restored or created is not old.
        if self.is_first_boot {
            return recovery::at_boot(self, stop).await;
        }

        // Both may wait for a bucket that is down, so they wait together.
        let phase = &self.channels.phase;
        let age = AgeCheck {
            config: self.config(),
            configured: &self.sources.configured,
            store,
            inputs: self.tree_inputs(),
            phase,
            stop,
        };
        let (recovered, latest) =
            tokio::join!(Box::pin(recovery::at_boot(self, stop)), age.find_latest());
        let (Ok(RecoveryOutcome::Ready), Some(latest)) = (&recovered, latest) else {
            return recovered;
        };

        age.run(latest).await;
        Ok(if *stop.borrow() { RecoveryOutcome::Interrupted } else { RecoveryOutcome::Ready })
    }

    /// Publishes the last phase, with the size of the WAL that the open replays.
    async fn report_opening(&self) {
        let wal_bytes = self.ports.engine.room().await.map_or(0, |room| room.wal_bytes);
        self.channels.phase.send_replace(BootPhase::Opening { wal_bytes });
    }

    async fn start_tree(self) -> Result<Box<StartedNode>, BootError> {
        let Self { show_overview, front, mut options, ports, sources, .. } = self;
        let settings = front.settings.clone();
        let config = front.reloadable.live.clone();
        let unused_sockets = front.sockets.unused.clone();
        options.fleet = super::rescue::setup(&config.active).await;

        // Subscribe before the tree starts, because it delivers its backlog immediately.
        let events = show_overview.and_then(|_| front.metrics.tail.read(None));
        let overview = NodeOverview { config: config.now(), ports: front.sockets.ports, events };

        let make_front: MakeFront = Arc::new(move |handles| front.children(handles));
        let node = Node::start_with(ports, settings.clone(), options, sources, make_front);
        let node = node.await.map_err(BootError::Tree)?;

        node.handles().reports.note_unused_sockets(unused_sockets);
        if let Some(show) = show_overview {
            show(overview);
        }
        Ok(Box::new(StartedNode { node, config }))
    }
}

/// Makes the directory durable before anything is created in it, including the control socket. If a power cut loses the
/// directory's entry, it loses the store too.
fn create_instance_dir(directory: &Path) -> Result<(), BootError> {
    rocks::create_synced(directory)
        .map_err(|source| BootError::InstanceDir { path: directory.to_owned(), source })
}

/// Step 11.
fn after_start(started: &StartedNode, restored: RestoreOutcome, may_restore: bool) {
    let config = started.config.now();
    let node = &started.node;
    if restored == RestoreOutcome::PrimaryIsCorrupt {
        node.addresses().backup.upload_again(TargetName::Primary);
    }

    warn_of_unarchived_hooks(&config, node);

    sink_history::record(&config);
    predecessor::record_history(&config);
    // Until the store has recorded a move, only the earlier place shows that there is an archive to move.
    if !node.addresses().archive.has_unrecorded_move() {
        predecessor::record_archive_place(&config);
    }
    git_ignore::create(&config.instance_dir());

    left_dual::report(node, may_restore);
}

fn warn_of_unarchived_hooks(config: &Config, node: &Node) {
    let admin = node.handles().admin.clone();
    if let Ok(hooks @ 1..) = admin.counter(Field::ArchivePending)
        && !config.has_role(Role::Storage)
    {
        warn!(
            hooks,
            "hooks are waiting to be archived and stay on disk until the storage role runs"
        );
    }
}

/// Removes these files on drop, unless the boot has succeeded.
struct RemoveOnDrop(Vec<PathBuf>);

impl RemoveOnDrop {
    fn keep(mut self) {
        self.0.clear();
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        for path in &self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}
