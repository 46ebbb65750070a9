//! Builds the node from its configuration and runs it until a stop is requested.
//!
//! `boot` has the steps that start a node, and `open` opens its store. The other modules are the parts of a running one: its
//! share of the host, its sockets and object stores, its listeners, and its reloads.

pub(crate) mod allocators;
pub(crate) mod assembly;
pub(crate) mod boot;
mod config_diff;
mod error;
mod hangups;
pub(crate) mod limits;
pub(crate) mod listeners;
pub(crate) mod memory;
mod notified_file;
pub(crate) mod open;
mod overview;
pub(crate) mod parts;
mod reloader;
pub(crate) mod rescue;
mod rotating_store;
mod runtimes;
pub(crate) mod sink_history;
pub(crate) mod sockets;
pub(crate) mod stop_report;
pub(crate) mod stores;
mod systemd;
mod watched_file;

use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ankusa_actors::node::Node;
use ankusa_actors::ports::BlobScope;
use tokio::signal::unix::SignalKind;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::config::{Config, EXIT_CONFIG, Role, WalType};
use crate::front::starting::BootPhase;
use crate::host::signals::{self, StopSignals};
use crate::telemetry::logs;
use boot::probing::UnsafeReason;
use boot::{BootChannels, BootOutcome, Launch, StartedNode};
use runtimes::Runtimes;
use stop_report::StopReport;

pub(crate) use error::{BootError, SetupError};
pub(crate) use hangups::Hangups;
pub(crate) use overview::{NodeOverview, ShowOverview, describe_store};
pub(crate) use parts::rocks_options;
pub use parts::settings;
pub(crate) use sockets::BoundPorts;

/// Exit code when the supervision tree has failed permanently. The process manager should restart the node.
const EXIT_GAVE_UP: u8 = 70;

/// The time in which a boot that starts no node sends 503 for the hooks that are waiting on the ingest port.
const REJECT_HELD_WITHIN: Duration = Duration::from_secs(1);

/// Runs a node until SIGTERM, SIGINT or `ctl stop`. Exit codes: 0 stopped; 1 the boot failed, an object store is unsafe or
/// the stop timed out; 70 the supervision tree failed; 78 a replacement is unconfirmed. A signal during a stop
/// ends the process as if it were killed.
pub fn start(config: Config) -> ExitCode {
    let signals = Hangups::listen().and_then(NodeSignals::listen);
    logs::detach();
    let code = start_with(config, None, signals, None, None);
    logs::flush();
    code
}

/// Like [`start`], for a node that can reload its configuration from `file`, and knows the commit of its binary. With
/// `show_overview`, the node does not log its banner.
pub(crate) fn start_with(
    config: Config,
    file: Option<PathBuf>,
    signals: io::Result<NodeSignals>,
    commit: Option<&str>,
    show_overview: Option<ShowOverview>,
) -> ExitCode {
    if let Err(error) = limits::raise(&config) {
        error!("{error}");
        return ExitCode::FAILURE;
    }

    let runtimes = match Runtimes::start(&config) {
        Ok(runtimes) => runtimes,
        Err(error) => {
            error!(%error, "cannot start the runtime");
            return ExitCode::FAILURE;
        }
    };

    let launch = Launch { config, file, commit, show_overview, cpu: runtimes.cpu() };
    let code = runtimes.main.block_on(run(launch, signals));

    // No RocksDB thread runs any more: the store was closed when the tree stopped.
    runtimes.shut_down();
    code
}

/// Boots the node, and serves until it stops.
async fn run(launch: Launch<'_>, signals: io::Result<NodeSignals>) -> ExitCode {
    let began = Instant::now();
    let NodeSignals { stop: mut signals, hangups } = match signals {
        Ok(signals) => signals,
        Err(error) => {
            error!(%error, "cannot listen for signals");
            return ExitCode::FAILURE;
        }
    };
    if launch.show_overview.is_none() {
        log_banner(&launch.config);
    }

    let (found_unsafe, unsafe_reason) = watch::channel(None);
    let channels = BootChannels {
        stop: Arc::default(),
        found_unsafe: Arc::new(found_unsafe),
        phase: watch::Sender::new(BootPhase::Preparing),
    };
    let BootAttempt { result, was_signalled } = boot_node(&launch, &channels, &mut signals).await;

    if !matches!(result, Ok(BootOutcome::Started(_))) {
        // The listener of the boot has the last receiver, until the hooks that it holds have their 503.
        let _ = tokio::time::timeout(REJECT_HELD_WITHIN, channels.phase.closed()).await;
    }
    let started = match result {
        Ok(BootOutcome::Started(started)) => *started,
        Ok(BootOutcome::Interrupted) => {
            info!("stopped during the start; the next start resumes any restore or recovery");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            error!("cannot start: {error}");
            let needs_person = matches!(error, BootError::Unconfirmed(_));
            return if needs_person { ExitCode::from(EXIT_CONFIG) } else { ExitCode::FAILURE };
        }
    };
    if launch.show_overview.is_none() {
        info!(took_ms = began.elapsed().as_millis(), "started");
    }

    if was_signalled {
        systemd::stopping();
        await_deliveries(started.node.end_long_deliveries(), &mut signals).await;
        let is_stopped = stop_node(started.node, signals, &started.config.now()).await;
        return if is_stopped { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    serve(started, signals, hangups, &channels.stop, unsafe_reason).await
}

struct BootAttempt {
    result: Result<BootOutcome, BootError>,
    /// A signal arrived during the boot. If the node has started anyway, it must stop now.
    was_signalled: bool,
}

/// Runs the boot to its end. Meanwhile handles signals, and reports the progress to systemd.
async fn boot_node(
    launch: &Launch<'_>,
    channels: &BootChannels,
    signals: &mut StopSignals,
) -> BootAttempt {
    let mut reports = Box::pin(systemd::report_boot(channels.phase.subscribe()));
    let mut booting = pin!(boot::start(launch, channels));
    let mut was_signalled = false;

    loop {
        tokio::select! {
            biased;
            () = signals.received() => {
                if was_signalled {
                    exit_immediately();
                }
                // An open cannot be abandoned, because RocksDB's threads would outlive the data they use.
                info!("shutdown requested during startup; stopping once the store is open");
                channels.stop.send_replace(true);
                was_signalled = true;
            }
            () = &mut reports => {}
            result = &mut booting => return BootAttempt { result, was_signalled },
        }
    }
}

/// Waits for a reason to stop, and then stops the node.
async fn serve(
    started: StartedNode,
    mut signals: StopSignals,
    hangups: Hangups,
    stop: &watch::Sender<bool>,
    mut unsafe_reason: watch::Receiver<UnsafeReason>,
) -> ExitCode {
    let StartedNode { mut node, config } = started;
    let reports = systemd::report(node.liveness(), node.handles().health.ready.clone());

    // The node spends its life in this wait, which also drives the reloads and the reports to systemd.
    let mut stop_requested = stop.subscribe();
    let mut is_unsafe = false;
    tokio::select! {
        biased;
        () = signals.received() => info!("shutdown requested by a signal"),
        Ok(_) = stop_requested.wait_for(|requested| *requested) => info!("shutdown requested by ctl"),
        () = hangups.serve(&config) => info!("shutdown requested by closing the terminal"),
        Ok(why) = unsafe_reason.wait_for(Option::is_some) => {
            error!("stopping: {}", why.as_ref().map_or("", |why| &why.message));
            is_unsafe = true;
        }
        () = node.gave_up() => return tree_failed(),
        () = reports => {}
    }
    systemd::stopping();

    // From now on, the presence records make a replacement wait for this node.
    stop.send_replace(true);

    // A node that must not run stops without a wind-down, and fails even if that stop is clean.
    if is_unsafe {
        stop_node(node, signals, &config.now()).await;
        return ExitCode::FAILURE;
    }

    // A delivery can take minutes. A load balancer that has no other node would reject hooks for that long, so stay ready.
    if !config.now().intake.peers && node.addresses().dispatch.snapshot().running > 0 {
        await_deliveries(node.end_long_deliveries(), &mut signals).await;
    }

    // Keep serving for a while, so that a load balancer sees `/ready` fail before the port closes.
    let lame_duck_ms = config.now().shutdown.lame_duck_ms;
    node.announce_stop();
    if lame_duck_ms > 0 {
        info!(lame_duck_ms, "/ready reports draining; still serving requests before the stop");
        tokio::select! {
            biased;
            () = signals.received() => exit_immediately(),
            () = node.gave_up() => return tree_failed(),
            () = tokio::time::sleep(Duration::from_millis(lame_duck_ms)) => {}
        }
    }

    // Let the running deliveries end, and upload most of the final backup, while every actor still runs.
    await_deliveries(node.wind_down(), &mut signals).await;

    let is_stopped = stop_node(node, signals, &config.now()).await;
    if is_stopped { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the step of a stop that lasts as long as the slowest worker, which can exceed systemd's stop timeout.
async fn await_deliveries(step: impl Future<Output = ()>, signals: &mut StopSignals) {
    tokio::select! {
        biased;
        () = signals.received() => exit_immediately(),
        () = step => {}
        () = systemd::extend_stop_timeout() => {}
    }
}

fn tree_failed() -> ExitCode {
    error!("the supervision tree failed; exiting so that the node can be restarted");
    ExitCode::from(EXIT_GAVE_UP)
}

/// Stops the supervision tree, and reports the result of the final backup. Returns false if the stop has timed out.
async fn stop_node(node: Node, mut signals: StopSignals, config: &Config) -> bool {
    let limit = node.stop_limit();
    let admin = node.handles().admin.clone();
    let socket = config.control_socket();
    let report = StopReport::begin(&admin, &socket).await;

    let is_stopped = tokio::select! {
        biased;
        () = signals.received() => exit_immediately(),
        is_stopped = node.stop(limit) => is_stopped,
    };
    if !is_stopped {
        error!("shutdown timed out");
        return false;
    }

    report.finish();
    info!("stopped");
    true
}

/// Handles a second signal by sending SIGKILL to this process. The node guarantees to lose nothing when killed, whereas the
/// handlers of an ordinary exit would destroy data that RocksDB's threads are using, and crash.
fn exit_immediately() -> ! {
    warn!("shutdown requested twice; exiting immediately");
    logs::flush_briefly();
    signals::kill_self()
}

/// Logs the boot banner: what runs, and the durability that a 201 guarantees.
fn log_banner(config: &Config) {
    let roles: Vec<_> = config.node.roles.iter().map(|role| role.as_str()).collect();
    info!(
        "starting instance {} roles=[{}] port={} data_dir={}",
        config.node.instance,
        roles.join(", "),
        config.http.port,
        config.node.data_dir.display()
    );
    let Some(store) = describe_store(config) else { return };
    info!("store at {store}");

    if config.backup.enabled {
        log_backup_targets(config);
    }

    if config.has_role(Role::Storage) {
        let store = config.storage.store.shown(&config.local_root());
        let node = config.archive_config().node;
        info!("archiving hooks to {store} as node {node}");
    } else if config.wal.kind != WalType::None {
        info!("hooks are not archived: the file has `archive: false`, or node.roles lacks storage");
    }
}

fn log_backup_targets(config: &Config) {
    let stores: Vec<_> = config
        .object_stores()
        .into_iter()
        .filter(|named| named.scope == BlobScope::Backup)
        .map(|named| named.store.shown(&config.local_root()))
        .collect();
    let stores = stores.join(" and ");

    let interval_ms = config.backup.interval_ms;
    let after_loss = if config.wal.kind == WalType::Dual {
        "a replacement replays the later hooks from the intake log"
    } else {
        "a lost host loses the hooks since the last backup"
    };
    info!("backing up to {stores} every {interval_ms} ms; {after_loss}");
}

/// The signals that a node handles.
pub(crate) struct NodeSignals {
    stop: StopSignals,
    hangups: Hangups,
}

impl NodeSignals {
    /// Installs the handlers other than that of SIGHUP. Call it before the process starts a thread.
    pub(crate) fn listen(hangups: Hangups) -> io::Result<Self> {
        // With a handler, exceeding the file size limit fails the write instead of killing the process.
        let _file_size = signals::listen(SignalKind::from_raw(limits::SIGXFSZ))?;
        Ok(Self { stop: StopSignals::listen()?, hangups })
    }
}
