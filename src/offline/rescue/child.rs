//! The process in which a node runs one turn. It follows the [protocol](crate::node::rescue::protocol).

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::model::fleet::Outcome;
use ankusa_actors::rescue::Orders;
use rustix::process::{Signal, getpid, kill_process};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{TurnChannels, turn};
use crate::config::{Config, Environment, LogFormat, Needs, TextOrigin};
use crate::node::SetupError;
use crate::node::rescue::copy::{CopyDirectory, copies, directory_of};
use crate::node::rescue::protocol::{RescueRequest, RescueTask};
use crate::offline::CommandError;
use crate::telemetry::logs;

const WORKER_THREADS: usize = 2;
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// `switch_user` repeats the parent's change of its file system user, which a new program does not inherit.
pub(crate) fn run(switch_user: fn(&Config)) -> ExitCode {
    // Every later thread inherits the priority.
    crate::priority::lower(None);
    // If memory runs out, the kernel should kill this process, not the node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");

    let result = serve(switch_user).map_err(|error| error.to_string());
    let result = serde_json::to_string(&result).unwrap_or_default();
    match writeln!(io::stdout(), "{result}") {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Reads the parent's next message. Returns `None` at the end of the input, or for an invalid line.
fn receive<T: DeserializeOwned>() -> Option<T> {
    let line = io::stdin().lines().next()?.ok()?;
    serde_json::from_str(&line).ok()
}

fn serve(switch_user: fn(&Config)) -> Result<Outcome, CommandError> {
    let RescueRequest { config, data_dir, task, orders } =
        receive().ok_or(CommandError::NoParent)?;
    let (changes, commands) = watch::channel(orders);
    let follower = std::thread::Builder::new().name("ankusa-orders".to_owned());
    follower.spawn(move || follow_parent(&changes))?;

    let loaded = Config::checked(
        Needs::Queue,
        &config,
        TextOrigin::Named(""),
        &Environment::of_the_process(),
    );
    let (mut config, _warnings) = loaded.map_err(SetupError::Configs)?;
    config.node.data_dir = data_dir;

    // Only threads that start after the switch inherit the user, so it precedes the runtime.
    switch_user(&config);
    config.log.format = LogFormat::Json;
    logs::start(&config.log);

    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(WORKER_THREADS).enable_all().build()?;
    let result = runtime.block_on(run_turn(&config, task, commands));

    // The store is closed. A name lookup may still block a thread.
    runtime.shutdown_background();
    result
}

/// Passes on the parent's commands, and kills this process when they end.
fn follow_parent(changes: &watch::Sender<Orders>) {
    while let Some(commands) = receive() {
        changes.send_replace(commands);
    }
    // The parent has died. An ordinary exit would destroy data that RocksDB's threads are using.
    let _ = kill_process(getpid(), Signal::KILL);
}

async fn run_turn(
    config: &Config,
    task: RescueTask,
    commands: watch::Receiver<Orders>,
) -> Result<Outcome, CommandError> {
    let directory = CopyDirectory::lock(directory_of(&copies(config), &task.node)).await?;

    let (progress, progressed) = watch::channel(());
    // The parent stops a turn by ending the process.
    let (_never_raised, stop) = watch::channel(false);
    let turn = turn(config, task, &directory, TurnChannels { commands, progress, stop });
    let report = tokio::select! {
        biased;
        report = turn => report,
        never = report_progress(progressed) => match never {},
    };

    if !directory.has_store() {
        directory.remove().await?;
    }
    report.map(|report| report.outcome)
}

/// Writes an empty line after progress, at most once per [`REPORT_EVERY`].
async fn report_progress(mut progressed: watch::Receiver<()>) -> ! {
    loop {
        if progressed.changed().await.is_ok() {
            let _ = writeln!(io::stdout());
        }
        sleep(REPORT_EVERY).await;
    }
}
