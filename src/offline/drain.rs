//! Runs a store only to deliver its backlog. It serves only the pull port, and writes to no backup or intake log.
//!
//! The backlog of the node's own store includes the hooks that a start would take from the archive and the intake log.

use std::fmt::Display;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::backup::{BackupError, Target};
use ankusa_actors::drain::{
    Drain, DrainError, DrainScope, Leftovers, UnreadLog, stopped_by_corruption,
};
use ankusa_actors::health::RestoreHealth;
use ankusa_actors::intake::recovery::{RecoveryError, RecoveryRequest};
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::node::{Handles, Node, recover};
use ankusa_actors::ports::{Blob, Cpu};
use ankusa_actors::tree::{Front, MakeFront};
use tokio::sync::watch;
use tracing::{info, warn};

use super::CommandError;
use crate::config::{Config, Role, WalType};
use crate::front::http::listener::Terms;
use crate::front::pull::{PullActors, PullServer};
use crate::front::starting::BootPhase;
use crate::host::HostClock;
use crate::node::assembly::NodeAssembly;
use crate::node::boot::TreeInputs;
use crate::node::boot::old_store::AgeCheck;
use crate::node::boot::recovery::open_log;
use crate::node::boot::restore::{self, RestoreOutcome, stopped};
use crate::node::limits::{ConnectionLimits, open_file_limit};
use crate::node::listeners::{http1_limits, pull_tls};
use crate::node::open::{OpenError, Purpose, open, store_path};
use crate::node::{SetupError, memory, sockets};

pub(crate) struct DrainResult {
    pub(crate) leftovers: Leftovers,
    pub(crate) is_interrupted: bool,
    pub(crate) is_corrupt: bool,
    /// See [`Admin::skipped_deliveries`].
    pub(crate) skipped: Option<u64>,
}

/// Delivers the backlog of the store in the directory `store`, until nothing deliverable is left or `stop` is raised.
pub(crate) async fn run(
    config: Config,
    store: &Path,
    mut scope: DrainScope,
    stop: &watch::Receiver<bool>,
) -> Result<DrainResult, CommandError> {
    let given = only_delivering(config);
    let fitted = memory::fitted(&given);
    let opened = match open(&fitted, store, Purpose::Drain).await {
        Err(OpenError::Missing(path)) => return Err(CommandError::NothingToDrain(path)),
        opened => opened?,
    };
    let assembly = NodeAssembly::offline(&given, fitted).await?;
    let config = &assembly.config;

    // Only the replay below uses the intake log.
    let objects = assembly.open_object_stores()?;
    let inputs = assembly.tree_inputs(opened, &objects, super::cpu())?;
    if let Some(backup) = &inputs.options.backup {
        check_reachable(&backup.targets(&inputs.ports.cpu)).await?;
    }

    // The log after a diverged backup belongs to the current store.
    let is_own = store == store_path(config);
    let mut has_replay_broken_off = false;
    if is_own {
        has_replay_broken_off =
            restore_and_replay(store, inputs.clone(), &assembly, objects.intake, stop).await?;
    } else if config.wal.kind == WalType::Dual {
        info!(
            "--backup delivers no later hooks from the intake log; `ankusa restore` and `ankusa drain` do"
        );
    }

    let phase = &watch::Sender::new(BootPhase::Preparing);
    let configured = &assembly.sources.configured;
    let age = AgeCheck { config, configured, store, inputs: inputs.clone(), phase, stop };
    if let Some(latest) = age.find_latest().await {
        age.run(latest).await;
    }

    // Dispatch starts attempts immediately, and a stop would have to wait for them.
    if *stop.borrow() {
        return Err(CommandError::DrainInterrupted("before the first delivery"));
    }

    let socket = if scope.serves_pull { bind_pull_port(config) } else { None };
    scope.serves_pull = socket.is_some();
    let front = front(&assembly, socket)?;
    let TreeInputs { ports, settings, options } = inputs;
    let node = Node::start_with(ports, settings, options, assembly.sources.clone(), front);
    let node = node.await.map_err(DrainError::Start)?;
    let admin = node.handles().admin.clone();
    let mut result = deliver(node, &admin, store, &scope, stop).await?;

    let unread_log = &mut result.leftovers.unread_log;
    if has_replay_broken_off {
        unread_log.get_or_insert(UnreadLog::Awaited);
    } else if !is_own {
        unread_log.take_if(|cause| *cause == UnreadLog::Awaited);
    }
    Ok(result)
}

/// Runs the drain on a started node, and stops that node.
async fn deliver(
    mut node: Node,
    admin: &Admin,
    store: &Path,
    scope: &DrainScope,
    stop: &watch::Receiver<bool>,
) -> Result<DrainResult, CommandError> {
    let mut drain = Drain::new(admin, scope, None);
    let mut is_corrupt = false;
    let is_interrupted = tokio::select! {
        biased;
        () = stopped(stop.clone()) => Ok(true),
        () = node.gave_up() => Err(DrainError::TreeFailed),
        error = stopped_by_corruption(admin, &mut is_corrupt) => Err(error),
        delivered = Box::pin(drain.run()) => delivered.map(|()| false),
    };
    node.end_long_deliveries().await;

    // Read the results while the store is open, and stop the node before any error is returned.
    log_expired(admin).await;
    log_restore(admin);
    let leftovers = drain.leftovers().await;
    let skipped = admin.skipped_deliveries();
    let limit = node.stop_limit();
    node.stop(limit).await;

    // A compaction that meets a corrupt file fails every write, even if no read has met that file.
    let last_failure = admin.store.state().last_failure;
    is_corrupt |= admin.store.take_corruption().is_some()
        || last_failure.is_some_and(|failure| failure.class == FailureClass::Corruption);

    let explained = |error: DrainError| {
        if is_corrupt {
            CommandError::CorruptInDrain { store: store.to_owned(), source: Box::new(error) }
        } else {
            error.into()
        }
    };
    Ok(DrainResult {
        is_interrupted: is_interrupted.map_err(explained)?,
        leftovers: leftovers.map_err(explained)?,
        is_corrupt,
        skipped,
    })
}

/// A port in use is not an error, because the store may have no deliveries for it.
fn bind_pull_port(config: &Config) -> Option<Arc<TcpListener>> {
    sockets::pull(config).inspect_err(|error| warn!("{error}")).ok().flatten()
}

/// Turns off everything that a drain does not need.
pub(super) fn only_delivering(mut config: Config) -> Config {
    // Without a listener, the edge role only runs the quarantine.
    config.node.roles.retain(|role| *role == Role::Storage);
    config.node.roles.extend([Role::Edge, Role::Dispatch]);

    // The current store publishes the lifecycle events.
    config.lifecycle = None;
    // The settings of a topic matter only to a writer.
    config.intake.verify_topic = false;
    // A node in direct mode can have a queue from its time in another mode.
    if config.wal.kind == WalType::None {
        config.wal.kind = WalType::Disk;
    }
    config
}

/// Completes a restore, and replays the intake log. A failed replay does not keep the stored hooks from their sinks.
/// Returns whether the replay broke off. The store cannot show that, because a snapshot of a volume looks complete.
async fn restore_and_replay(
    store: &Path,
    mut inputs: TreeInputs,
    assembly: &NodeAssembly,
    bucket: Option<Arc<dyn Blob>>,
    stop: &watch::Receiver<bool>,
) -> Result<bool, CommandError> {
    let NodeAssembly { config, sources, .. } = assembly;
    let unread = |error: &dyn Display| warn!(%error, "cannot replay the intake log; delivering the stored hooks");
    match open_log(config, bucket, Purpose::Drain) {
        Ok(log) => inputs.options.intake = log,
        Err(error) => unread(&error),
    }

    let phase = watch::Sender::new(BootPhase::Preparing);
    if restore::at_boot(store, inputs.clone(), sources, &phase, stop).await?
        == RestoreOutcome::Interrupted
    {
        return Err(CommandError::DrainInterrupted("during the restore"));
    }

    if inputs.options.intake.is_some() {
        let request = RecoveryRequest::default();
        let progress = watch::Sender::default();
        let node = inputs.into_parts();
        match recover(node, sources.clone(), &request, &progress, stopped(stop.clone())).await {
            Ok(summary) => info!("replayed the intake log: {summary}"),
            Err(_) if *stop.borrow() => return Ok(true),
            Err(error) => {
                unread(&error);
                // The log of a replaced volume is often gone, or trimmed by its successor.
                return Ok(!matches!(
                    error,
                    RecoveryError::Unverified(_)
                        | RecoveryError::NodeMismatch(_)
                        | RecoveryError::Truncated { .. }
                        | RecoveryError::Recreated { .. }
                ));
            }
        }
    }
    Ok(false)
}

/// Logs the hooks that a restore has not found, because no node may ever show this store's report.
fn log_restore(admin: &Admin) {
    let Ok(Some(report)) = RestoreHealth::read(&admin.store) else { return };
    let advice = report.advice;
    if report.resend_until_ms.is_some() || report.is_archive_pending {
        warn!("the store's restore report: {advice}");
    } else {
        info!("the store's restore report: {advice}");
    }
}

/// Serves the pull port, without which the deliveries of pull sinks would never finish.
pub(super) fn front(
    assembly: &NodeAssembly,
    socket: Option<Arc<TcpListener>>,
) -> Result<MakeFront, SetupError> {
    let NodeAssembly { config, metrics, .. } = assembly;
    let cpu: Arc<dyn Cpu> = Arc::new(super::cpu());
    let tls = pull_tls(config, metrics)?;
    let metrics = Arc::clone(metrics);
    let listener = socket.zip(metrics.pull_port.listener.clone()).map(|(socket, series)| {
        let limits =
            http1_limits(&config.http, ConnectionLimits::of(config, open_file_limit()).pull);
        (socket, Terms { limits, tls, series })
    });
    let (_, config) = watch::channel(Arc::new(config.clone()));
    Ok(Arc::new(move |handles: &Handles| {
        let server = listener.clone().map(|(socket, terms)| PullServer {
            socket,
            terms,
            config: config.clone(),
            actors: PullActors::of(handles),
            clock: Arc::new(HostClock),
            cpu: Arc::clone(&cpu),
            metrics: Arc::clone(&metrics),
        });
        Front { before: server.map(PullServer::child).into_iter().collect(), after: Vec::new() }
    }))
}

/// The targets record the erases that this store has missed. Unlike a node, a drain can wait for them.
async fn check_reachable(targets: &[Target]) -> Result<(), CommandError> {
    let mut first = None;
    for target in targets {
        match target.latest().await {
            Err(error @ BackupError::Unreachable { .. }) => first = first.or(Some(error)),
            Ok(_) | Err(_) => return Ok(()),
        }
    }
    first.map(CommandError::ErasesUnknown).map_or(Ok(()), Err)
}

/// Logs the number of expired messages, because the result of the drain does not distinguish them from delivered ones.
async fn log_expired(admin: &Admin) {
    let sinks = admin.sink_states().await.unwrap_or_default();
    let expired: u64 = sinks.iter().filter_map(|sink| Some(sink.queue()?.expired)).sum();
    if expired > 0 {
        warn!(expired, "messages of pull sinks expired undelivered during the drain");
    }
}
