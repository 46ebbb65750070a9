//! `ankusa ctl stop`.

use std::fs::{self, File};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::process::StopNode;
use ankusa_actors::model::input::duration_ms;
use clap::Args;
use rustix::io::Errno;
use rustix::process::{FlockType, Pid, fcntl_getlk, test_kill_process};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::call::{ApiCall, LONG_TIMEOUT};
use super::client::NodeClient;
use super::error::CtlError;
use super::render::{self, OutputShape};
use super::socket;
use crate::cli::print_error;
use crate::node::stop_report::{final_backup_error_file, only_local_file};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
pub(super) struct StopArgs {
    /// Wait until the node's process has exited. Warn if its final backup failed, and exit 1 if undelivered hooks are then only on its volume
    #[arg(long)]
    wait: bool,
    /// Exit 1 if the node is still running after this time, such as 90s. Default: no limit
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = duration_ms)]
    timeout: Option<u64>,
}

/// The result of a stop that the command has waited for.
#[derive(Serialize)]
struct Stopped {
    status: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    final_backup_error: Option<String>,
}

pub(super) async fn run(
    client: &NodeClient,
    args: &StopArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let stop = ApiCall::<StopNode>::new().timeout(LONG_TIMEOUT);
    let path = match client {
        NodeClient::Socket(path) if args.wait => path,
        NodeClient::Socket(_) | NodeClient::Remote(_) => {
            return stop.show(client, OutputShape::Facts, json).await;
        }
    };

    // Identify the process before it stops listening. The kernel reports 0 for a process in another PID namespace.
    let started = Instant::now();
    let peer = socket::connect(path).await?.peer_cred().ok();
    let pid = peer.and_then(|peer| peer.pid()).and_then(Pid::from_raw);
    let is_alive = || match pid {
        Some(pid) => is_running(pid),
        None => holds_files(path),
    };

    stop.send(client).await?;
    while is_alive() {
        if let Some(ms) = args.timeout
            && started.elapsed().as_millis() >= ms.into()
        {
            return Err(format!("the node is still stopping after {ms} ms").into());
        }
        sleep(POLL_INTERVAL).await;
    }

    let backup_error = fs::read_to_string(final_backup_error_file(path)).ok();
    if let Some(error) = &backup_error {
        print_error(format_args!("warning: the final backup failed, so keep the volume: {error}"));
    }

    let stopped = Stopped { status: "stopped", final_backup_error: backup_error.filter(|_| json) };
    let printed = render::print(&stopped, OutputShape::Facts, json);
    match fs::read_to_string(only_local_file(path)) {
        Ok(message) => Err(message.into()),
        Err(_no_file) => Ok(printed),
    }
}

/// A process that has exited counts as stopped even if its parent has not reaped it yet.
fn is_running(pid: Pid) -> bool {
    let stat = fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    // The state follows the program's name, which is in parentheses.
    let is_zombie =
        |stat: String| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z'));
    test_kill_process(pid) != Err(Errno::SRCH) && !stat.is_ok_and(is_zombie)
}

/// Returns whether a node listens on `socket`, or locks the store next to it.
fn holds_files(socket: &Path) -> bool {
    let is_locked =
        |file: File| matches!(fcntl_getlk(file, &FlockType::WriteLock.into()), Ok(Some(_)));
    std::os::unix::net::UnixStream::connect(socket).is_ok()
        || File::open(socket.with_file_name("store/LOCK")).is_ok_and(is_locked)
}
