//! Runs each turn of a rescue in a child process, and kills that process before it can harm the node.
//!
//! The child is [`crate::offline::rescue::child`]. Both ends use [`protocol`] and [`copy`].

pub(crate) mod copy;
pub(crate) mod protocol;

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ankusa_actors::fleet::{FleetSetup, Job, Rescuer};
use ankusa_actors::model::fleet::Outcome;
use ankusa_actors::rescue::{Orders, RescueError};
use futures_util::future::{BoxFuture, FutureExt, join, maybe_done, pending};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info, warn};

use self::copy::{CopyDirectory, CopyError, VolumeSpace, copies, directory_of, until_full};
use self::protocol::{RescueRequest, RescueTask};
use super::memory;
use crate::config::{Config, Role};

/// Set if this process is the program `ankusa`, and not one that embeds the library.
pub(crate) static IS_ANKUSA: OnceLock<()> = OnceLock::new();

/// The running binary, even after an upgrade has replaced its file.
const OWN_BINARY: &str = "/proc/self/exe";

/// The variables with which systemd addresses only the main process.
const SYSTEMD_VARIABLES: [&str; 6] = [
    "LISTEN_FDS",
    "LISTEN_PID",
    "LISTEN_FDNAMES",
    "NOTIFY_SOCKET",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
];

/// The time limit for the exit of a killed child, and for its last log lines.
const EXITS_WITHIN: Duration = Duration::from_secs(5);

/// How long the removal of a copy waits for a killed child to release it. The child has a low priority, so it exits slowly on a
/// busy host, and nothing repeats a failed removal.
const REMOVAL_WAITS: Duration = Duration::from_secs(60);

/// The time between two checks of the free space and the memory.
const WATCH_EVERY: Duration = Duration::from_millis(50);

/// The node and the child together must leave this fraction of the memory limit free.
const FREE_MEMORY_SHARE: u64 = 8;

/// The reason that a child has returned no outcome.
#[derive(Debug, thiserror::Error)]
enum ChildError {
    #[error("a program that embeds the node cannot rescue; run `ankusa drain --node`")]
    Embedded,
    #[error("cannot start the drain: {0}")]
    Spawn(#[source] io::Error),
    #[error("the drain has no pipes")]
    NoPipes,
    #[error(transparent)]
    Output(#[from] io::Error),
    #[error(transparent)]
    Orders(#[from] RescueError),
    #[error(transparent)]
    DiskFull(CopyError),
    #[error("the node and the drain need more than the {limit_mib} MiB of memory; raise the limit")]
    OutOfMemory { limit_mib: u64 },
    #[error("the drain has not progressed for {} s", .0.as_secs())]
    Hung(Duration),
    #[error("the drain ended without a result: {status}")]
    Exited { status: String },
    /// The child's own error, as it has written it.
    #[error("{0}")]
    Reported(String),
}

/// Returns `None` without `intake.peers`, and then removes the copies of an earlier run.
pub(super) async fn setup(active: &watch::Receiver<Arc<Config>>) -> Option<FleetSetup> {
    let config = Arc::clone(&active.borrow());
    let rescuer = Arc::new(Children { active: active.clone() });
    if !config.intake.peers {
        rescuer.keep_only(Vec::new()).await;
        return None;
    }

    let node = config.intake.node_id.clone()?;
    Some(FleetSetup { fleet: config.intake.fleet.clone(), node, rescuer })
}

/// A rescuer that starts a child process for each job.
struct Children {
    active: watch::Receiver<Arc<Config>>,
}

impl fmt::Debug for Children {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Children")
    }
}

impl Rescuer for Children {
    fn run(&self, job: Job) -> BoxFuture<'static, Result<Outcome, String>> {
        let mut active = self.active.clone();
        Box::pin(async move {
            loop {
                let config = Arc::clone(&active.borrow_and_update());
                // A reload restarts the child, because it may have changed the URL or the secret of a sink.
                let reloaded = async { active.wait_for(|new| *new != config).await.is_ok() };
                tokio::select! {
                    biased;
                    ended = run_child(&config, &job) => return ended.map_err(|error| error.to_string()),
                    true = reloaded => {}
                }
            }
        })
    }

    fn keep_only(&self, nodes: Vec<String>) -> BoxFuture<'static, ()> {
        let parent = copies(&self.active.borrow());
        Box::pin(async move {
            let Ok(mut entries) = tokio::fs::read_dir(&parent).await else { return };
            while let Ok(Some(entry)) = entries.next_entry().await {
                if nodes.iter().all(|node| directory_of(&parent, node) != entry.path()) {
                    remove(entry.path()).await;
                }
            }
        })
    }
}

async fn remove(copy: PathBuf) {
    let removed = match CopyDirectory::lock_within(copy, REMOVAL_WAITS).await {
        Ok(directory) => directory.remove().await,
        Err(error) => Err(error),
    };
    if let Err(error) = removed {
        warn!(%error, "cannot remove the copy of a peer's store");
    }
}

fn spawn(node: &str) -> Result<Child, ChildError> {
    IS_ANKUSA.get().ok_or(ChildError::Embedded)?;

    let mut command = Command::new(OWN_BINARY);
    command.arg0("ankusa").args(["drain", &format!("--node={node}"), "--as-child"]);
    for name in SYSTEMD_VARIABLES {
        command.env_remove(name);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.kill_on_drop(true).spawn().map_err(ChildError::Spawn)
}

/// Runs one job in a child process, until it has a result or must be killed.
async fn run_child(config: &Config, job: &Job) -> Result<Outcome, ChildError> {
    let Job { node, prefix, after, patience, is_archive_only, store } = job.clone();
    let directory = directory_of(&copies(config), &node);
    let space = VolumeSpace::of(&config.instance_dir());
    let floor = || space.floor(store.state().limits);

    let (commands, commands_to_send) = watch::channel(Orders::of(&store).await?);
    let task = RescueTask {
        node,
        prefix,
        after,
        patience: Some(patience),
        archive_prefix: config.has_role(Role::Storage).then(|| config.storage.key_prefix.clone()),
        is_archive_only,
        floor_bytes: floor(),
        ..RescueTask::default()
    };
    let orders = commands_to_send.borrow().clone();
    let request = RescueRequest {
        config: config.text.0.clone().unwrap_or_default(),
        data_dir: config.node.data_dir.clone(),
        task,
        orders,
    };

    let mut child = spawn(&job.node)?;
    let (Some(mut input), Some(output), Some(log)) =
        (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(ChildError::NoPipes);
    };

    // The ends of the input and the log decide nothing, because a child that has died ends its output too.
    let mut log = Box::pin(maybe_done(forward_log(log, &job.node)));
    let pipes = join(send(&mut input, &request, commands_to_send), &mut log).then(|_| pending());

    // Wait for the result, unless the child endangers the node first.
    let ended = tokio::select! {
        biased;
        error = until_full(&directory, floor) => Err(ChildError::DiskFull(error)),
        error = until_out_of_memory(child.id()) => Err(error),
        error = Orders::follow(&store, &commands) => Err(error.into()),
        result = receive(output, progress_limit(config, patience)) => result,
        never = pipes => never,
    };

    // The copy can be removed only after the child has exited, because the child has its lock.
    let _ = child.start_kill();
    let exit = timeout(EXITS_WITHIN, join(child.wait(), log)).await;
    if matches!(ended, Err(ChildError::DiskFull(_))) {
        remove(directory).await;
    }

    if let Some(outcome) = ended? {
        return Ok(outcome);
    }
    let status = match exit {
        Ok((Ok(status), ())) => status.to_string(),
        Ok((Err(error), ())) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    Err(ChildError::Exited { status })
}

/// Returns the longest time without progress. The child applies the patience to deliveries; this ends any other phase that hangs.
fn progress_limit(config: &Config, patience: Duration) -> Duration {
    let slowest_ms = config.longest_attempt_ms().saturating_add(config.store.open_deadline_ms);
    patience + Duration::from_millis(slowest_ms)
}

/// Sends the request, and then each change of the commands. Returns `None` once the child has closed its input.
async fn send(
    input: &mut ChildStdin,
    request: &RescueRequest,
    mut commands: watch::Receiver<Orders>,
) -> Option<()> {
    fn line(value: &impl Serialize) -> Option<String> {
        Some(serde_json::to_string(value).ok()? + "\n")
    }

    let mut next = line(request)?;
    loop {
        input.write_all(next.as_bytes()).await.ok()?;
        commands.changed().await.ok()?;
        next = line(&*commands.borrow_and_update())?;
    }
}

/// Waits for the result. Any other line shows progress, and restarts `limit`. Returns `None` if the output ends without a result.
async fn receive(output: ChildStdout, limit: Duration) -> Result<Option<Outcome>, ChildError> {
    let mut lines = BufReader::new(output).lines();
    let hangs = |_| ChildError::Hung(limit);
    while let Some(line) = timeout(limit, lines.next_line()).await.map_err(hangs)?? {
        if let Ok(result) = serde_json::from_str::<Result<Outcome, String>>(&line) {
            return result.map(Some).map_err(ChildError::Reported);
        }
    }
    Ok(None)
}

/// Returns an error once the node and the child are near the memory limit. This cannot be left to the kernel:
/// Kubernetes has the kernel kill every process of a container together, whatever their scores.
async fn until_out_of_memory(child: Option<u32>) -> ChildError {
    let limit_bytes = memory::limit_bytes().unwrap_or(u64::MAX);
    let used = || child.into_iter().chain([std::process::id()]).map(memory::used_by).sum::<u64>();
    while used() < limit_bytes - limit_bytes / FREE_MEMORY_SHARE {
        sleep(WATCH_EVERY).await;
    }
    ChildError::OutOfMemory { limit_mib: limit_bytes >> 20 }
}

#[derive(Default, Deserialize)]
struct LogLine {
    level: String,
    message: String,
    #[serde(flatten)]
    fields: BTreeMap<String, Value>,
}

impl LogLine {
    /// Appends the fields to the message. A line that is not JSON becomes a message without a level.
    fn parse(line: &[u8]) -> Self {
        let Ok(mut parsed) = serde_json::from_slice::<Self>(line) else {
            return Self { message: String::from_utf8_lossy(line).into(), ..Self::default() };
        };
        for (name, value) in &parsed.fields {
            if name != "timestamp" && name != "target" {
                let _ = write!(parsed.message, " {name}={value}");
            }
        }
        parsed
    }
}

/// Writes the child's log to the node's.
async fn forward_log(log: ChildStderr, peer: &str) {
    let mut lines = BufReader::new(log).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        let LogLine { level, message, .. } = LogLine::parse(&line);
        match level.as_str() {
            "DEBUG" => debug!(peer, "rescue: {message}"),
            "INFO" => info!(peer, "rescue: {message}"),
            "WARN" => warn!(peer, "rescue: {message}"),
            _ => error!(peer, "rescue: {message}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_copy_is_removed_although_its_killed_child_exits_slowly() {
        let parent = tempfile::tempdir().unwrap();
        let copy = directory_of(parent.path(), "node-b");
        let lock_of_child = CopyDirectory::lock(copy.clone()).await.unwrap();
        let child_exits = async {
            sleep(Duration::from_secs(30)).await;
            drop(lock_of_child);
        };

        join(remove(copy.clone()), child_exits).await;
        assert!(!copy.exists());
    }
}
