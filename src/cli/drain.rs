//! `ankusa drain`: delivers the hooks of a store that is no longer current, or of a diverged backup.

use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::model::backup::BackupId;
use clap::Args;
use serde_json::json;

use super::backup::{parse_id, restore_into, show, stop_signal};
use super::handover::Handover;
use super::{ConfigFile, print_error};
use crate::config::{Config, Needs};
use crate::node::drain::{self, InLog, Left};
use crate::rocks::Contents;
use crate::telemetry;

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Deliver the backlog of this backup instead. It is restored into <data_dir>/drain-ID, so the node can keep running
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    backup: Option<BackupId>,
    /// Also resume paused sinks, replay the dead letters, and release the quarantined hooks that now verify
    #[arg(long)]
    all: bool,
    /// With --all: exit 0 although dead letters or quarantined hooks are left, which are lost with the volume, or the intake log is unread
    #[arg(long, requires = "all")]
    abandon: bool,
    /// Serve the pull sinks at this port instead of pull.port. With --backup, they are served only with this option
    #[arg(long, value_name = "PORT")]
    pull_port: Option<u16>,
    /// Print JSON instead of a table
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &DrainArgs) -> ExitCode {
    let config = match args.config.load_for(Needs::Queue) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);
    telemetry::logs::detach();
    let own = config.instance_dir().join("store");
    let store = args.backup.map_or(own, |id| config.node.data_dir.join(format!("drain-{id}")));
    let _handover = Handover::of_object_stores(&config).with_store(&store);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let drained = runtime.map_err(|error| error.to_string());
    let drained = drained.and_then(|it| it.block_on(drain(config, &store, args)));
    telemetry::logs::flush();
    let left = match drained {
        Ok(left) => left,
        Err(why) => {
            print_error(why);
            return ExitCode::FAILURE;
        }
    };
    let printed = show(&json!(left.rows), args.json);
    if let Some(advice) = advice(left, args) {
        print_error(format_args!("{} still has {advice}", store.display()));
        return ExitCode::FAILURE;
    }
    if left.rows.dead > 0 || left.rows.quarantined > 0 {
        let (dead, quarantined) = (left.rows.dead, left.rows.quarantined);
        print_error(format_args!(
            "warning: not delivered: {dead} dead letters and {quarantined} quarantined hooks"
        ));
    }
    if args.backup.is_some()
        && let Err(error) = std::fs::remove_dir_all(&store)
    {
        print_error(format_args!("cannot remove {}: {error}", store.display()));
    }
    printed
}

async fn drain(mut config: Config, store: &Path, args: &DrainArgs) -> Result<Left, String> {
    if let Some(port) = args.pull_port {
        config.pull.as_mut().ok_or("--pull-port requires the section pull")?.port = port;
    }
    let contents = Contents::of(store).map_err(|it| format!("{}: {it}", store.display()))?;
    let is_running = || std::os::unix::net::UnixStream::connect(config.control_socket()).is_ok();
    match (matches!(contents, Contents::Database | Contents::Restored(_)), args.backup) {
        (false, Some(id)) => restore_into(&config, store, id).await?,
        (false, None) => return Err(format!("{} contains no store", store.display())),
        (true, None) if is_running() => return Err("the node is running; stop it first".to_owned()),
        (true, _) => {}
    }
    // Beside the drain of a backup, the node must be able to start and take its own port.
    let may_listen = args.backup.is_none() || args.pull_port.is_some();
    drain::run(config, store, args.all, may_listen, &stop_signal()?).await
}

const UNREPLAYED: &str = "hooks in the intake log that did not fit the volume. Repeat the command in dual mode, or start the \
                          node until it is ready. If another store has replaced this one, it replays them: add --all --abandon";

const NOT_DUAL: &str = "to replay the intake log, which has the hooks since its backup. Repeat the command with wal.type dual \
                        and the lost node's intake section. If the log is gone, or another store has replayed it, add --all --abandon";

const REPLAY_FAILED: &str = "to replay the intake log, which may have later hooks. Follow the error that is logged above, \
                             and repeat the command. If the log is gone, or another store has replayed it, add --all --abandon";

const UNCOUNTED: &str = "rows that were not counted. Repeat the command. If the store is corrupt, a backup or `ankusa salvage` \
                         may recover its hooks; to give them up, add --all --abandon";

/// A quarantined hook that no secret verifies does not count: one forged request must not fail every drain.
fn advice(
    Left { rows, unreleased, is_complete, is_corrupt, is_counted, in_log }: Left,
    args: &DrainArgs,
) -> Option<&'static str> {
    let (dead, quarantined) = if args.all && is_corrupt {
        let advice = "hooks that may be corrupt. A backup or `ankusa salvage` may recover them; to give them up, add --abandon";
        (advice, advice)
    } else if args.all {
        (
            "dead letters, which failed again. Fix the worker and repeat the command. If the current store has these hooks \
             too, or you do not need them, add --abandon; `ankusa inspect` lists them",
            "quarantined hooks that were not released. Repeat the command, with their sources and sinks in the \
             configuration. If you do not need them, add --abandon; `ankusa inspect` lists them",
        )
    } else {
        (
            "dead letters; run the command with --all to send them again",
            "quarantined hooks; run the command with --all to release those that verify",
        )
    };
    let abandons = args.abandon && is_complete;
    let kinds = [
        (rows.deliveries > 0, "unfinished deliveries; run the command again to continue"),
        // First, because the advice for the other kinds would abandon these hooks too.
        (in_log == Some(InLog::NoSpace) && !abandons, UNREPLAYED),
        (in_log == Some(InLog::NotDual) && !abandons, NOT_DUAL),
        (in_log == Some(InLog::ReplayFailed) && !abandons, REPLAY_FAILED),
        (rows.dead > 0 && !abandons, dead),
        (rows.unarchived > 0, "hooks to archive; run the command again with a working archive"),
        (unreleased > 0 && !abandons, quarantined),
        (!is_counted && !abandons, UNCOUNTED),
    ];
    kinds.into_iter().find_map(|(is_left, advice)| is_left.then_some(advice))
}
