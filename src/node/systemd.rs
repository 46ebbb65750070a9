//! Messages to systemd, for a unit with `Type=notify`. Without `NOTIFY_SOCKET`, nothing is sent or checked.
//!
//! `READY=1` ends `systemctl start`, and the host's boot waits for it. It is therefore also sent by a node that is not ready
//! for a reason that only an operator or another service can fix. `STATUS` then has the reason.

use std::ffi::OsString;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::TcpListener;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use ankusa_actors::health::{ReadyReader, StartupProgress};
use ankusa_actors::node::Liveness;
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use sd_notify::NotifyState;
use serde::Serialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::front::starting::BootPhase;
use crate::telemetry::logs::{LastError, LastErrorReport};

/// The interval of the checks until `READY=1` is sent.
const WHILE_STARTING: Duration = Duration::from_millis(250);

/// The interval afterwards, unless the watchdog needs a shorter one.
const WHILE_RUNNING: Duration = Duration::from_secs(5);

/// The interval of the extensions of the stop timeout.
const WHILE_STOPPING: Duration = Duration::from_secs(1);

/// How long `READY=1` waits for a blocked node, whose first checks may only be pending.
const BLOCKED_FOR: Duration = Duration::from_secs(3);

/// The time that a stop has left once its deliveries have ended. It equals the stop timeout of the packaged unit.
const STOP_EXTENSION: Duration = Duration::from_secs(90);

#[derive(PartialEq, Eq)]
enum NodeState {
    /// The boot is making progress.
    Starting,
    /// The node is not ready, and waits for something that it cannot fix.
    Blocked,
    Ready,
}

#[derive(Serialize)]
struct BootStatus {
    #[serde(flatten)]
    progress: StartupProgress,
    #[serde(flatten)]
    last_error: Option<LastErrorReport>,
}

/// Reports the phase of the boot and its last error, and never returns.
pub(super) async fn report_boot(phase: watch::Receiver<BootPhase>) {
    let last_error = LastError::subscribe();
    report_each(async || {
        let progress = phase.borrow().progress();
        let is_waiting = progress.waiting_for_log == Some(true);
        let state = if is_waiting { NodeState::Blocked } else { NodeState::Starting };
        let status = BootStatus { progress, last_error: last_error.report() };
        Some((state, format!("starting: {}", json!(status))))
    })
    .await;
}

/// Reports the node's state, and never returns.
///
/// A watchdog ping needs a response from the root supervisor and from the readiness check. The check's result does not
/// matter: a restart would not fix a full disk, and would interrupt the deliveries that free it.
pub(super) async fn report(tree: Liveness, reader: ReadyReader) {
    report_each(async || {
        if !tree.responds().await {
            return None;
        }
        let report = reader.read().await;
        let is_ready = report.is_ready();
        let reasons = (!report.reasons.is_empty()).then(|| json!(report.reasons));
        Some(match reasons {
            Some(reasons) if is_ready => {
                (NodeState::Ready, format!("ready, but failing: {reasons}"))
            }
            None if is_ready => (NodeState::Ready, "ready".to_owned()),
            Some(reasons) => (NodeState::Blocked, format!("not ready: {reasons}")),
            None => (NodeState::Blocked, "not ready".to_owned()),
        })
    })
    .await;
}

/// Reports that the node is stopping. This disarms the watchdog: systemd applies its stop timeout instead.
pub(super) fn stopping() {
    if let Err(error) = notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]) {
        warn!(%error, "cannot notify systemd");
    }
}

/// Sets the text that `systemctl status` shows, also after the process has exited.
pub(super) fn report_status(status: &str) {
    // `stopping` has logged a failure.
    let _ = notify(&[NotifyState::Status(status)]);
}

/// Keeps postponing the stop timeout, and never returns. systemd ignores an extension that would shorten it.
pub(super) async fn extend_stop_timeout() {
    let message = format!("EXTEND_TIMEOUT_USEC={}\n", STOP_EXTENSION.as_micros());
    loop {
        sleep(WHILE_STOPPING).await;
        // `stopping` has logged a failure.
        let _ = send(&message, &[]);
    }
}

/// Puts a socket into the unit's file descriptor store, from which the next start inherits it under `name`. A unit without
/// `FileDescriptorStoreMax=` discards it.
pub(super) fn keep_socket(name: &str, socket: &TcpListener) {
    let message = format!("FDSTORE=1\nFDNAME={name}\n");
    if let Err(error) = send(&message, &[socket.as_fd()]) {
        warn!(%error, "cannot pass the ingest socket to systemd, so a restart will refuse connections");
    }
}

pub(super) fn forget_socket(name: &str) {
    if let Err(error) = send(&format!("FDSTOREREMOVE=1\nFDNAME={name}\n"), &[]) {
        warn!(%error, "cannot notify systemd");
    }
}

/// Sends the result of `check` periodically, until it has none. Never returns.
async fn report_each(mut check: impl AsyncFnMut() -> Option<(NodeState, String)>) {
    let watchdog = sd_notify::watchdog_enabled();
    let interval = watchdog.map_or(WHILE_RUNNING, |timeout| WHILE_RUNNING.min(timeout / 3));
    let mut progressed_at = Instant::now();
    let mut has_sent_ready = false;
    let mut is_failing = false;

    while socket_name().is_some()
        && let Some((state, status)) = check().await
    {
        // A node that stays blocked counts as started too.
        if state == NodeState::Starting {
            progressed_at = Instant::now();
        }
        let is_started = state == NodeState::Ready || progressed_at.elapsed() >= BLOCKED_FOR;

        let mut states = vec![NotifyState::Status(&status)];
        if is_started && !has_sent_ready {
            states.push(NotifyState::Ready);
        }
        if watchdog.is_some() {
            states.push(NotifyState::Watchdog);
        }

        match notify(&states) {
            Ok(()) => {
                is_failing = false;
                has_sent_ready |= is_started;
            }
            Err(error) => {
                if !is_failing {
                    warn!(%error, "cannot notify systemd; retrying");
                }
                is_failing = true;
            }
        }

        sleep(if has_sent_ready { interval } else { interval.min(WHILE_STARTING) }).await;
    }
    std::future::pending().await
}

fn socket_name() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

fn notify(states: &[NotifyState<'_>]) -> io::Result<()> {
    send(&states.iter().map(|state| state.to_string() + "\n").collect::<String>(), &[])
}

/// Sends one message, or fails if the manager's queue is full. The crate's own function would block then, and does not
/// support abstract sockets.
fn send(message: &str, fds: &[BorrowedFd<'_>]) -> io::Result<()> {
    let Some(name) = socket_name() else { return Ok(()) };
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };

    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect_addr(&address)?;

    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !fds.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(fds));
    }
    sendmsg(&socket, &[IoSlice::new(message.as_bytes())], &mut control, SendFlags::empty())?;
    Ok(())
}
