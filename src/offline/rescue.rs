//! `ankusa drain --node`: runs a [turn](Turn) on this host, for an operator or as the [child] of a node.
//!
//! The two use different directories, and each directory is locked.

pub(crate) mod child;
mod on_disk;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::drain::DrainScope;
use ankusa_actors::model::input::format_instant;
use ankusa_actors::node::NodeOptions;
use ankusa_actors::ports::Cpu;
use ankusa_actors::rescue::{Orders, Report, RescueError, Turn, find, read_only};
use ankusa_actors::store::RoomLimits;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use self::on_disk::CopyOnDisk;
use super::{CommandError, cpu, drain};
use crate::config::Config;
use crate::host;
use crate::node::assembly::NodeAssembly;
use crate::node::boot::recovery::open_log;
use crate::node::boot::restore::stopped;
use crate::node::open::{Purpose, store_path};
use crate::node::rescue::copy::{self, CopyDirectory, CopyError, VolumeSpace};
use crate::node::rescue::protocol::RescueTask;
use crate::node::{BootError, memory, parts, sockets, stores};
use crate::rocks;
use crate::telemetry::metrics::Metrics;

/// The pause between two reads of a local node's store is at least this time, and this multiple of a read.
const MIN_READ_PAUSE: Duration = Duration::from_millis(250);
const READ_PAUSE_FACTOR: u32 = 3;

/// The most reads of that store in search of two that agree.
const READ_ATTEMPTS: usize = 20;

/// The allowance for the working space of a local node, which only that node knows: this much, or this share of the volume.
const WORKING_BYTES: u64 = 1 << 30;
const WORKING_SHARE: u64 = 4;

/// The channels between a turn and its caller.
struct TurnChannels {
    /// The pauses and erases of the local node, which the turn applies too.
    commands: watch::Receiver<Orders>,
    progress: watch::Sender<()>,
    stop: watch::Receiver<bool>,
}

/// Runs one turn. `own` is the configuration of this host.
async fn turn(
    own: &Config,
    task: RescueTask,
    directory: &CopyDirectory,
    channels: TurnChannels,
) -> Result<Report, CommandError> {
    let TurnChannels { commands, progress, stop } = channels;

    // Take the peer's name and prefix. The copy may share its host with a running node, so it gets small budgets.
    let mut config = drain::only_delivering(own.clone());
    config.intake.node_id = Some(task.node);
    config.storage.key_prefix = task.prefix;
    let mut small = memory::small(&config);
    small.store.reserve_bytes = 0;

    let assembly = NodeAssembly::offline(&config, small).await?;
    let objects = assembly.open_object_stores()?;
    let options = assembly.options(&objects, Purpose::Rescue)?;
    let intake =
        open_log(&assembly.config, objects.intake.as_ref().map(read_only), Purpose::Rescue)?;

    let pull_port = if task.scope.serves_pull {
        let socket = sockets::pull(&assembly.config).map_err(BootError::Bind)?;
        Some(drain::front(&assembly, socket)?)
    } else {
        None
    };

    let scratch =
        CopyOnDisk { directory, assembly: &assembly, floor_bytes: task.floor_bytes, stop: &stop };

    let archive_into =
        options.archive.clone().zip(task.archive_prefix).map(|(mut archive, prefix)| {
            archive.config.key_prefix = prefix;
            archive
        });

    let turn = Turn {
        scratch: &scratch,
        cpu: Arc::new(cpu()),
        settings: parts::settings(&assembly.config),
        options: NodeOptions { intake, ..options },
        sources: assembly.sources.clone(),
        orders: commands,
        after: task.after,
        patience: task.patience,
        scope: task.scope,
        pull_port,
        archive_into,
        is_archive_only: task.is_archive_only,
        progress,
        stop: stop.clone(),
    };
    Ok(Box::pin(turn.run()).await?)
}

/// Delivers the backlog of `node` for an operator, from a copy in `directory`.
pub(crate) async fn for_operator(
    config: &Config,
    node: &str,
    directory: &CopyDirectory,
    scope: DrainScope,
    stop: watch::Receiver<bool>,
) -> Result<Report, CommandError> {
    let backups = stores::open(config, &host::world(Arc::new(Metrics::new(config))))?.backup;
    let cpu: Arc<dyn Cpu> = Arc::new(cpu());
    let peer = tokio::select! {
        biased;
        () = stopped(stop.clone()) => return Err(CommandError::SearchInterrupted),
        peer = find(&backups, &cpu, &config.intake.fleet, node) => peer?,
    };

    // This host may have a node of its own. Leave it enough free space, and apply its pauses and erases.
    let store = store_path(config);
    let floor_bytes = if store.exists() { local_node_floor(config, directory) } else { 0 };
    let commands = watch::Sender::new(read_commands(&store).await?);

    let task = RescueTask {
        node: peer.node,
        prefix: peer.prefix,
        scope,
        floor_bytes,
        ..RescueTask::default()
    };
    let end_turn = watch::Sender::new(false);
    let channels = TurnChannels {
        commands: commands.subscribe(),
        progress: watch::Sender::default(),
        stop: end_turn.subscribe(),
    };
    let mut turn = Box::pin(turn(config, task, directory, channels));

    let error = tokio::select! {
        biased;
        report = &mut turn => return Ok(with_local_acks(report?, peer.only_local_since_ms)),
        () = stopped(stop) => RescueError::Interrupted.into(),
        error = follow_commands(&store, &commands) => error,
        error = copy::until_full(directory.path(), || floor_bytes) => error.into(),
    };

    // Let the turn close its store before any file is deleted.
    end_turn.send_replace(true);
    let _ = turn.await;
    if matches!(error, CommandError::Copy(CopyError::Full { .. })) {
        directory.clear().await?;
    }
    Err(error)
}

/// Returns the free space that the copy in `directory` must leave to the local node.
fn local_node_floor(config: &Config, directory: &CopyDirectory) -> u64 {
    let space = VolumeSpace::of(directory.path());
    let mut limits = RoomLimits::of(&config.store, space.total_bytes);
    limits.resume_free_bytes += WORKING_BYTES.min(space.total_bytes / WORKING_SHARE);
    space.floor(limits)
}

/// Adds to the report's gap that the peer has acknowledged hooks without its intake log since `since_ms`.
fn with_local_acks(mut report: Report, since_ms: Option<u64>) -> Report {
    if let Some(since) = since_ms.map(format_instant) {
        let local = format!("Hooks since {since} may be only on the node's volume.");
        report.outcome.gap = Some(match report.outcome.gap.take() {
            Some(other) => format!("{other} {local}"),
            None => local,
        });
    }
    report
}

/// Reads the pauses and erases in the store of the local node, which may be running. A flush can fail a read or hide rows
/// from it, so two reads must agree.
async fn read_commands(store: &Path) -> Result<Orders, CommandError> {
    let mut last = None;
    for _ in 0..READ_ATTEMPTS {
        let store = store.to_owned();
        let read = spawn_blocking(move || rocks::read_unlocked(&store, Orders::read));
        match (read.await.map_err(io::Error::other)?, &last) {
            (Ok(orders), Some(Ok(earlier))) if orders == *earlier => return Ok(orders),
            (read, _) => last = Some(read),
        }
    }
    Err(CommandError::Orders { store: store.to_owned(), source: last.and_then(Result::err) })
}

/// Sends each change of the local node's pauses and erases. Returns only the error of a read.
async fn follow_commands(store: &Path, to: &watch::Sender<Orders>) -> CommandError {
    loop {
        let began = Instant::now();
        match read_commands(store).await {
            Ok(commands) => commands.send(to),
            Err(error) => return error,
        }
        sleep(MIN_READ_PAUSE.max(began.elapsed() * READ_PAUSE_FACTOR)).await;
    }
}
