//! `ankusa recover`: replays the intake log into a stopped node's store.

use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::intake::recovery::{
    RecoveryError, RecoveryProgress, RecoveryRequest, RecoverySummary, ReplayFrom,
};
use ankusa_actors::model::audit::Caller;
use ankusa_actors::model::backup::random_token;
use ankusa_actors::ports::Entropy;
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use serde_json::json;
use tokio::sync::watch;

use super::node_user::Opens;
use super::{ConfigFile, print_error, print_result, run_offline};
use crate::config::{Config, LogLevel, Needs};
use crate::host::HostEntropy;
use crate::node::open::store_path;
use crate::offline::{CommandError, recovery};
use crate::rocks::Contents;
use crate::telemetry;

const REDRAW: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct RecoverArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Read and count, but change neither the store nor the log
    #[arg(long)]
    dry_run: bool,
    /// Continue although the log no longer has every record since the backup. Those hooks are lost. Writes an audit row
    #[arg(long)]
    allow_gap: bool,
    /// The start of the replay: backup (after the store's offset), earliest, or a position. Replaying older records delivers their hooks again
    #[arg(long, value_name = "START", default_value = "backup", value_parser = parse_start)]
    from: ReplayFrom,
    /// Print JSON instead of the summary line
    #[arg(long)]
    json: bool,
}

fn parse_start(text: &str) -> Result<ReplayFrom, &'static str> {
    match text {
        "backup" => Ok(ReplayFrom::Stored),
        "earliest" => Ok(ReplayFrom::Earliest),
        position => position
            .parse()
            .map(ReplayFrom::Position)
            .map_err(|_| "must be backup, earliest or a position"),
    }
}

pub(super) fn run(args: &RecoverArgs) -> ExitCode {
    let mut config = match args.config.load_to_write(Needs::Queue, Opens::Own) {
        Ok(config) => config,
        Err(code) => return code,
    };
    if config.log.level == LogLevel::Info {
        config.log.level = LogLevel::Warning;
    }
    telemetry::logs::start(&config.log);

    match recover(&config, args) {
        Ok(summary) if args.json => {
            let mut report = json!(summary);
            report["dry_run"] = json!(args.dry_run);
            print_result(&format!("{report}\n"))
        }
        Ok(summary) => print_result(&format!("{summary}\n")),
        Err(why) => {
            print_error(why);
            ExitCode::FAILURE
        }
    }
}

fn recover(config: &Config, args: &RecoverArgs) -> Result<RecoverySummary, CommandError> {
    if config.intake_settings().is_none() {
        return Err(RecoveryError::NotDual.into());
    }
    if std::os::unix::net::UnixStream::connect(config.control_socket()).is_ok() {
        return Err(CommandError::AlreadyRecovered);
    }

    // A dry run without a store restores the backup into a directory that it deletes afterwards.
    let store = store_path(config);
    let is_missing = matches!(Contents::of(&store), Ok(Contents::Empty | Contents::Interrupted(_)));
    let name = format!("recovery-{}", random_token(HostEntropy.bits()));
    let scratch =
        if args.dry_run && is_missing { Some(config.node.data_dir.join(name)) } else { None };
    let path = scratch.as_deref().unwrap_or(&store);

    // The audit row of an allowed gap names the user.
    let actor = format!("uid:{}", rustix::process::getuid().as_raw());
    let request = RecoveryRequest {
        from: args.from,
        dry_run: args.dry_run,
        allow_gap: args.allow_gap.then(|| Caller { actor, ..Caller::system() }),
        ..RecoveryRequest::default()
    };
    let recovered = run_offline(with_progress(config, path, request));

    if let Some(scratch) = scratch
        && scratch.exists()
        && let Err(error) = std::fs::remove_dir_all(&scratch)
    {
        print_error(format_args!("cannot remove {}: {error}", scratch.display()));
    }
    recovered
}

/// Shows a progress bar if standard error is a terminal. SIGINT and SIGTERM end the recovery with an error.
async fn with_progress(
    config: &Config,
    store: &Path,
    request: RecoveryRequest,
) -> Result<RecoverySummary, CommandError> {
    let stopped = super::backup::stop_signal()?;
    let bar = ProgressBar::no_length().with_finish(ProgressFinish::AndClear);
    let progress = watch::Sender::default();

    let mut work = pin!(recovery::run(config, store, request, &progress, &stopped));
    loop {
        if let Ok(result) = tokio::time::timeout(REDRAW, &mut work).await {
            return result;
        }
        let RecoveryProgress { position, end, .. } = *progress.borrow();
        bar.set_length(end);
        bar.set_position(position);
    }
}
