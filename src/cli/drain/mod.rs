//! `ankusa drain`: delivers the hooks of a store that is no longer current, of a diverged backup, or of another node.

mod advice;

use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::admin::Remaining;
use ankusa_actors::drain::{DrainScope, RenamedSink};
use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::fleet::Outcome;
use ankusa_actors::rescue::Report;
use clap::Args;
use serde_json::json;
use tokio::sync::watch;

use self::advice::DrainVerdict;
use super::backup::{parse_id, restore_into, show, stop_flag};
use super::node_user::{self, Opens};
use super::{ConfigFile, print_error};
use crate::config::{Config, Needs, WalType};
use crate::host::signals::{StopSignals, defer_stop_of_process_1};
use crate::node::BootError;
use crate::node::boot::refusal;
use crate::node::open::store_path;
use crate::node::rescue::copy::{CopyDirectory, directory_of};
use crate::offline::drain::{self, DrainResult};
use crate::offline::{CommandError, rescue};
use crate::rocks::Contents;
use crate::telemetry;

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Deliver the backlog of this backup instead. It is restored into <data_dir>/drain-ID, so the node can keep running
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    backup: Option<BackupId>,
    /// Deliver the backlog of the node with this intake.node_id instead, from its backup and its intake log. Changes nothing under its prefix, so any node can keep running
    #[arg(long, value_name = "NAME", conflicts_with = "backup")]
    node: Option<String>,
    /// Run one turn of a rescue for the parent process
    #[arg(long, hide = true, requires = "node")]
    as_child: bool,
    /// Also resume paused sinks and replay jobs, replay the dead letters, and release the quarantined hooks that now verify
    #[arg(long)]
    all: bool,
    /// With --all: send the dead letters of the sink OLD, which no longer exists, to the sink NEW of the same source. Repeatable
    #[arg(long, value_name = "OLD=NEW", requires = "all")]
    renamed_sink: Vec<RenamedSink>,
    /// With --all: exit 0 although dead letters, quarantined hooks or paused replay jobs are left, which are lost with the volume, or the intake log is unread
    #[arg(long, requires = "all")]
    abandon: bool,
    /// Serve the pull sinks at this port instead of pull.port. With --backup or --node, they are served only with this option
    #[arg(long, value_name = "PORT")]
    pull_port: Option<u16>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

impl DrainArgs {
    const fn is_of_own_store(&self) -> bool {
        self.backup.is_none() && self.node.is_none()
    }

    fn scope(&self) -> DrainScope {
        DrainScope {
            is_all: self.all,
            // During the drain of another store, the node must be able to start and take its own port.
            serves_pull: self.is_of_own_store() || self.pull_port.is_some(),
            renamed_sinks: self.renamed_sink.clone(),
        }
    }
}

pub(super) fn run(args: &DrainArgs) -> ExitCode {
    if args.as_child {
        return rescue::child::run(node_user::switch_for_node);
    }

    defer_stop_of_process_1();
    let opens = if args.is_of_own_store() { Opens::Own } else { Opens::Nothing };
    let mut config = match args.config.load_to_write(Needs::Queue, opens) {
        Ok(config) => config,
        Err(code) => return code,
    };
    let signals = StopSignals::listen();
    telemetry::logs::start(&config.log);
    telemetry::logs::detach();
    if let Some(port) = args.pull_port {
        let Some(pull) = &mut config.pull else {
            print_error("--pull-port requires the section pull");
            return ExitCode::FAILURE;
        };
        pull.port = port;
    }

    let drained = block_on(async {
        let stop = stop_flag(signals?);
        match &args.node {
            Some(node) => Box::pin(drain_node(&config, node, args, stop)).await,
            None => Box::pin(drain_store(config, args, &stop)).await,
        }
    });
    drained.unwrap_or(ExitCode::FAILURE)
}

/// Prints an error after the log.
fn block_on<T>(work: impl Future<Output = Result<T, CommandError>>) -> Option<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = runtime.map_err(CommandError::Io).and_then(|runtime| runtime.block_on(work));
    telemetry::logs::flush();
    result.map_err(print_error).ok()
}

/// Drains the node's own store, or a copy of one of its backups.
async fn drain_store(
    config: Config,
    args: &DrainArgs,
    stop: &watch::Receiver<bool>,
) -> Result<ExitCode, CommandError> {
    let store = match args.backup {
        Some(id) => config.node.data_dir.join(format!("drain-{id}")),
        None => store_path(&config),
    };
    refusal::check(&config).map_err(BootError::Unconfirmed)?;
    prepare_store(&config, &store, args.backup, stop).await?;

    let is_dual = config.wal.kind == WalType::Dual;
    let DrainResult { leftovers, is_interrupted, is_corrupt, skipped } =
        Box::pin(drain::run(config, &store, args.scope(), stop)).await?;
    let verdict = DrainVerdict {
        args,
        leftovers: &leftovers,
        gap: None,
        is_dual,
        is_corrupt,
        is_interrupted,
    };
    let advice = verdict.advice();

    telemetry::logs::flush();
    let mut report = json!(leftovers.contents);
    if let Some(skipped) = skipped {
        report["skipped_deliveries"] = skipped.into();
    }
    let printed = show(&report, args.json);
    print_advice(&store.display().to_string(), &advice, leftovers.contents);
    if !advice.is_empty() {
        return Ok(ExitCode::FAILURE);
    }

    if args.backup.is_some()
        && let Err(error) = std::fs::remove_dir_all(&store)
    {
        print_error(format_args!("cannot remove {}: {error}", store.display()));
    }
    Ok(printed)
}

/// Downloads `backup` unless an earlier run has. Without a backup, checks that the store is not in use.
async fn prepare_store(
    config: &Config,
    store: &Path,
    backup: Option<BackupId>,
    stop: &watch::Receiver<bool>,
) -> Result<(), CommandError> {
    let is_downloaded =
        || matches!(Contents::of(store), Ok(Contents::Database | Contents::Restored(_)));
    let is_running = || std::os::unix::net::UnixStream::connect(config.control_socket()).is_ok();
    match backup {
        Some(id) if !is_downloaded() => restore_into(config, store, id, stop).await,
        None if is_running() => Err(CommandError::NodeRunning),
        Some(_) | None => Ok(()),
    }
}

/// Drains a copy of another node's store.
async fn drain_node(
    config: &Config,
    node: &str,
    args: &DrainArgs,
    stop: watch::Receiver<bool>,
) -> Result<ExitCode, CommandError> {
    config.intake_settings().ok_or(CommandError::RescueWithoutLog)?;
    let path = directory_of(&config.node.data_dir, node);
    let copy = CopyDirectory::lock(path.clone()).await?;
    let report = rescue::for_operator(config, node, &copy, args.scope(), stop).await;
    let Report { outcome, leftovers } = match report {
        Ok(report) => report,
        Err(error) if copy.has_store() => return Err(error),
        Err(error) => {
            copy.remove().await?;
            return Err(error);
        }
    };

    let mut leftovers = leftovers.ok_or(CommandError::Uncounted)?;
    // Only that node writes to its archive. The gap describes the part of its log that the copy lacks.
    leftovers.unarchived = 0;
    leftovers.unread_log = None;
    let verdict = DrainVerdict {
        args,
        leftovers: &leftovers,
        gap: outcome.gap.as_deref(),
        is_dual: true,
        is_corrupt: false,
        is_interrupted: false,
    };
    let advice = verdict.advice();
    if advice.is_empty() {
        copy.remove().await?;
    }

    // Like the output of any drain, the counts include the hooks that are not left.
    telemetry::logs::flush();
    let contents = leftovers.contents;
    let shown = Outcome {
        dead: contents.dead.unsigned_abs(),
        quarantined: contents.quarantined as u64,
        ..outcome
    };
    let printed = show(&json!(shown), args.json);
    print_advice(node, &advice, contents);
    if advice.is_empty() { Ok(printed) } else { Err(CommandError::CopyKept(path)) }
}

/// Prints the advice or, if nothing is left, a warning about the hooks that the drain gives up.
fn print_advice(drained: &str, advice: &[String], Remaining { dead, quarantined, .. }: Remaining) {
    for line in advice {
        print_error(format_args!("{drained} still has {line}"));
    }
    if advice.is_empty() && (dead > 0 || quarantined > 0) {
        print_error(format_args!(
            "warning: not delivered: {dead} dead letters and {quarantined} quarantined hooks"
        ));
    }
}
