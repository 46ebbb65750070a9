//! A node process: configuring, starting, stopping and querying it.

mod adjusting;
pub mod asking;
mod configuration;
mod initializing;
mod launching;

use std::ffi::OsString;
use std::io::{self, BufReader};
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::Dump;
use ankusa_drills_proxy::is_writing_log;
use bytes::Bytes;
use hyper::{Method, StatusCode};
use rustix::io::retry_on_intr;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, waitid};
use serde_json::Value;
use tokio::time::sleep;

use self::configuration::configuration;
pub use self::configuration::limits;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::evidence::{self, EvidenceCollector};
use crate::harness::http::{Answer, Connection, NoAnswer};
use crate::harness::ports;
use crate::harness::recorded::recorder::LOG_VARIABLE;

/// The hidden subcommand that runs this binary as a node.
pub const COMMAND: &str = "node";

/// Timeout for a node to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Timeout for a graceful stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(60);

/// Timeout for a control socket response. Dumping a large store is slow.
const CONTROL_PATIENCE: Duration = Duration::from_secs(120);

/// Timeout for a drained store to stop changing.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);

/// A store that is unchanged for this long counts as settled.
const SETTLING: Duration = Duration::from_millis(250);

/// Polling interval.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// The longest wait for a node to write its buffered log lines.
const LOGGED_WITHIN: Duration = Duration::from_secs(30);

/// The number of logged errors that a failed query quotes.
const ERROR_LINES: usize = 3;

/// A node's launch settings. Restarting from the same setup reuses the store and the ports.
#[derive(Clone, Debug)]
pub struct NodeSetup {
    data_dir: PathBuf,
    config: PathBuf,
    log: PathBuf,
    http_port: u16,
    environment: Vec<(OsString, OsString)>,
    /// An `ankusa` binary to run instead of the built-in node.
    binary: Option<PathBuf>,
    /// A wrapper program that execs the node, and its leading arguments.
    wrapper: Vec<OsString>,
    /// A listening socket, which the wrapper gets as its standard input.
    socket: Option<Arc<OwnedFd>>,
}

impl NodeSetup {
    /// Writes a configuration with free ports and the load's sources, which deliver to `sink_url`. The configuration and
    /// the log go in `directory`, and the store under `data_dir`.
    ///
    /// # Errors
    /// No port is free, or the configuration cannot be written.
    pub fn new(directory: &Path, data_dir: &Path, sink_url: &str) -> Result<Self, CannotInject> {
        Self::write(directory, data_dir, sink_url, false)
    }

    /// Like [`Self::new`], but two of the load's sources have ordered sinks.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_lanes(
        directory: &Path,
        data_dir: &Path,
        sink_url: &str,
    ) -> Result<Self, CannotInject> {
        Self::write(directory, data_dir, sink_url, true)
    }

    fn write(
        directory: &Path,
        data_dir: &Path,
        sink_url: &str,
        lanes: bool,
    ) -> Result<Self, CannotInject> {
        let [http_port, admin_port] = ports::free()?;
        let config = directory.join("ankusa.yml");
        // JSON is valid YAML.
        let text = configuration(data_dir, http_port, admin_port, sink_url, lanes).to_string();
        std::fs::write(&config, text).or_cannot("write the node's configuration")?;
        Ok(Self {
            data_dir: data_dir.to_owned(),
            config,
            log: directory.join("node.log"),
            http_port,
            environment: Vec::new(),
            binary: None,
            wrapper: Vec::new(),
            socket: None,
        })
    }

    /// Adds variables to the environment of the node.
    #[must_use]
    pub fn with_environment(
        mut self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Self {
        self.environment.extend(variables);
        self
    }

    /// Whether the node writes an operation log.
    fn is_recorded(&self) -> bool {
        self.environment.iter().any(|(name, _)| name == LOG_VARIABLE)
    }

    /// The ingest port.
    #[must_use]
    pub fn http_port(&self) -> u16 {
        self.http_port
    }

    /// The store directory.
    #[must_use]
    pub fn store(&self) -> PathBuf {
        store_below(&self.data_dir)
    }

    fn control_socket(&self) -> PathBuf {
        self.data_dir.join("default/control.sock")
    }

    /// Starts the node and waits until it is ready.
    ///
    /// # Errors
    /// The node cannot be spawned ([`NotReady::CannotStart`]), exits, or is not ready in time.
    pub async fn start(&self) -> Result<Node, NotReady> {
        let mut node = self.spawn()?;
        node.wait_until_ready().await?;
        Ok(node)
    }

    /// Starts the node without waiting for readiness.
    ///
    /// # Errors
    /// The process cannot be spawned.
    pub fn spawn(&self) -> Result<Node, NotReady> {
        self.spawn_verb(&["start"])
    }

    /// Returns the output of every node that was started with this setup. [`Node::log`] also has a running node's latest lines.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Returns the last errors in the node's log, and its last line.
    fn last_errors(&self) -> String {
        let text = self.log();
        let mut newest_first = text.lines().rev();
        let mut lines = Vec::from_iter(newest_first.next());
        lines.extend(newest_first.filter(|line| line.contains(" ERROR ")).take(ERROR_LINES));
        lines.reverse();
        lines.join("\n")
    }

    /// Returns the last lines of the node's log.
    pub(crate) fn log_tail(&self) -> String {
        evidence::log_tail(&self.log)
    }
}

/// Returns the store directory under a data directory.
#[must_use]
pub fn store_below(data_dir: &Path) -> PathBuf {
    data_dir.join("default/store")
}

/// The reason that a node did not become ready.
#[derive(Debug, thiserror::Error)]
pub enum NotReady {
    /// The process could not be spawned, which is not the node's fault.
    #[error("the node process cannot be started: {0}")]
    CannotStart(String),
    #[error("the node ended by itself ({status}); it said last:\n{log}")]
    Ended { status: String, log: String },
    #[error("the node was not ready within {READY_WITHIN:?}; it said last:\n{log}")]
    TooLate { log: String },
}

impl NotReady {
    /// Formats the error on one line, with only the last line of the log.
    #[must_use]
    pub fn brief(&self) -> String {
        let last = |log: &str| log.lines().last().unwrap_or_default().to_owned();
        match self {
            Self::CannotStart(_) => self.to_string(),
            Self::Ended { status, log } => {
                format!("the node ended by itself ({status}); it said last: {}", last(log))
            }
            Self::TooLate { log } => {
                format!(
                    "the node was not ready within {READY_WITHIN:?}; it said last: {}",
                    last(log)
                )
            }
        }
    }
}

/// A running node. It is killed when dropped, and reported as dead if it has exited unexpectedly.
pub struct Node {
    setup: NodeSetup,
    child: Child,
    ready_after: Duration,
    /// Whether the drill has caused the exit, or has received its status.
    is_exit_expected: AtomicBool,
    collector: Option<EvidenceCollector>,
}

impl Node {
    /// The time from process start to readiness.
    #[must_use]
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Returns the output of the setup's nodes, with every line that this one has logged up to this moment.
    ///
    /// # Errors
    /// The node is still writing after [`LOGGED_WITHIN`].
    pub(crate) async fn log(&self) -> Result<String, CannotInject> {
        let began = Instant::now();
        while is_writing_log(self.child.id()) {
            if began.elapsed() > LOGGED_WITHIN {
                return Err(CannotInject(format!("read the node's log within {LOGGED_WITHIN:?}")));
            }
            sleep(LOOK_AGAIN).await;
        }
        Ok(self.setup.log())
    }

    /// Waits until the node is ready.
    ///
    /// # Errors
    /// The node exits, or is not ready in time.
    pub async fn wait_until_ready(&mut self) -> Result<(), NotReady> {
        let started = Instant::now();
        while started.elapsed() < READY_WITHIN {
            if let Ok(Some(status)) = self.take_status() {
                return Err(NotReady::Ended {
                    status: status.to_string(),
                    log: self.setup.log_tail(),
                });
            }
            if is_ready(self.setup.http_port).await {
                self.ready_after = started.elapsed();
                return Ok(());
            }
            sleep(LOOK_AGAIN).await;
        }
        Err(NotReady::TooLate { log: self.setup.log_tail() })
    }

    /// Sends SIGKILL and waits for the process to exit.
    ///
    /// # Errors
    /// The process cannot be killed, or had already exited.
    pub fn kill(mut self) -> Result<(), CannotInject> {
        if let Some(status) = self.kill_process().or_cannot("kill the node")? {
            return Err(CannotInject(format!(
                "kill the node: it had ended by itself ({status}); it said last:\n{}",
                self.setup.log_tail()
            )));
        }
        self.expect_exit();
        Ok(())
    }

    /// Returns the exit status if the process has ended for another reason than this kill.
    fn kill_process(&mut self) -> io::Result<Option<ExitStatus>> {
        if let Some(status) = self.child.try_wait()? {
            return Ok(Some(status));
        }

        // SIGKILL can end a write after any page, and would leave half a record in the operation log.
        if self.setup.is_recorded() {
            self.pause()?;
        }
        self.child.kill()?;

        // A dying process closes its sockets before it has a status.
        let status = self.child.wait()?;
        Ok((status.signal() != Some(libc::SIGKILL)).then_some(status))
    }

    /// Sends SIGSTOP, which lets a write to a file finish. Waits until every thread has stopped or the process has ended.
    fn pause(&self) -> io::Result<()> {
        let pid = Pid::from_child(&self.child);
        rustix::process::kill_process(pid, Signal::STOP)?;

        // NOWAIT leaves an exit status for `Child::wait`.
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        retry_on_intr(|| waitid(WaitId::Pid(pid), options))?;
        Ok(())
    }

    /// Returns the exit status, if there is one, to a caller that checks it.
    fn take_status(&mut self) -> io::Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?.inspect(|_| self.expect_exit()))
    }

    fn expect_exit(&self) {
        self.is_exit_expected.store(true, Ordering::Relaxed);
    }

    /// Adds an unexpected exit to the drill's evidence.
    pub(crate) fn report_death(&self, status: ExitStatus) {
        if let Some(collector) = &self.collector {
            collector.node_died(status, &self.setup.log);
        }
    }

    /// Stops the node gracefully and waits for it to exit. Returns the exit status as text: `exit status: 0` if clean.
    ///
    /// # Errors
    /// The stop request fails, or the node does not exit in time.
    pub async fn stop(mut self) -> Result<String, CannotInject> {
        Ok(self.stop_process().await?.to_string())
    }

    /// Like [`Self::stop`], but an unclean exit is a death, and an error.
    pub(crate) async fn stop_cleanly(mut self) -> Result<(), CannotInject> {
        let status = self.stop_process().await?;
        if status.success() {
            return Ok(());
        }
        self.report_death(status);
        Err(CannotInject(format!("stop the node: it ended with {status}")))
    }

    async fn stop_process(&mut self) -> Result<ExitStatus, CannotInject> {
        self.control(Method::POST, "/v1/stop").await.or_cannot("ask the node to stop")?;
        let asked = Instant::now();
        while asked.elapsed() < STOPPED_WITHIN {
            if let Some(status) = self.take_status().or_cannot("wait for the node to stop")? {
                return Ok(status);
            }
            sleep(LOOK_AGAIN).await;
        }
        Err(CannotInject(format!(
            "stop the node: it still ran {STOPPED_WITHIN:?} after it was asked to stop"
        )))
    }

    /// Fetches every row of the store from the node.
    ///
    /// # Errors
    /// The node does not respond, or the dump is invalid.
    pub async fn dump(&self) -> Result<Dump, CannotInject> {
        let answer = self.query("/v1/dump").await.or_cannot("get a dump from the node")?;
        if answer.status != StatusCode::OK {
            return Err(CannotInject(format!(
                "get a dump from the node: it answered {}",
                answer.status
            )));
        }
        Dump::read(BufReader::new(answer.body.as_ref())).or_cannot("read the node's dump")
    }

    /// Fetches every row once two consecutive dumps are equal. A dump is read in pages, and the cleanup after the last
    /// delivery (reclaiming its hook, expiring markers) takes a moment.
    ///
    /// # Errors
    /// The node does not respond, the dump is invalid, or the store still changes after [`SETTLED_WITHIN`].
    pub async fn settled_dump(&self) -> Result<Dump, CannotInject> {
        let started = Instant::now();
        let mut last = self.dump().await?;
        while started.elapsed() < SETTLED_WITHIN {
            sleep(SETTLING).await;
            let dump = self.dump().await?;
            // Backups keep writing these rows.
            let rows = |dump: &Dump| {
                let is_kept =
                    |key: &[u8]| !key.starts_with(b"m:ran:") && key != b"m:backup_lineage";
                dump.rows.iter().filter(|row| is_kept(&row.key)).cloned().collect::<Vec<_>>()
            };
            if rows(&dump) == rows(&last) {
                return Ok(dump);
            }
            last = dump;
        }
        Err(CannotInject(format!("get a dump that holds still within {SETTLED_WITHIN:?}")))
    }

    /// Fetches the node's status.
    ///
    /// # Errors
    /// The node does not respond with JSON.
    pub async fn status(&self) -> Result<Value, CannotInject> {
        let answer = self.query("/v1/status").await.or_cannot("ask the node for its status")?;
        serde_json::from_slice(&answer.body).or_cannot("read the node's status")
    }

    /// Waits until the node reports nothing left to deliver or archive. Returns false on timeout.
    ///
    /// # Errors
    /// The status request fails.
    pub async fn drain(&self, within: Duration) -> Result<bool, CannotInject> {
        let started = Instant::now();
        while started.elapsed() < within {
            // The queue counters are missing while the store is briefly closed.
            if matches!(is_drained(&self.status().await?), Ok(true)) {
                return Ok(true);
            }
            sleep(LOOK_AGAIN * 4).await;
        }
        Ok(false)
    }

    /// Sends a GET that must get a response. The error quotes the last errors of the log.
    async fn query(&self, path: &str) -> Result<Answer, String> {
        let answer = self.control(Method::GET, path).await;
        answer.map_err(|error| format!("{error}; the node logged:\n{}", self.setup.last_errors()))
    }

    pub(crate) async fn control(&self, method: Method, path: &str) -> Result<Answer, NoAnswer> {
        let mut connection = Connection::to_socket(&self.setup.control_socket()).await?;
        connection.send(method, path, &[], Bytes::new(), CONTROL_PATIENCE).await
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Ok(Some(status)) = self.kill_process()
            && !*self.is_exit_expected.get_mut()
        {
            self.report_death(status);
        }
    }
}

async fn is_ready(port: u16) -> bool {
    let Ok(mut connection) = Connection::to_port(port).await else { return false };
    let answer =
        connection.send(Method::GET, "/ready", &[], Bytes::new(), Duration::from_secs(5)).await;
    answer.is_ok_and(|answer| answer.status == StatusCode::OK)
}

/// Returns whether a status shows no outstanding work in the queue.
fn is_drained(status: &Value) -> Result<bool, CannotInject> {
    let counter = |name: &str| {
        let value = status.get("queue").and_then(|queue| queue.get(name)).and_then(Value::as_i64);
        value.ok_or_else(|| CannotInject(format!("read the node's status: it has no queue.{name}")))
    };
    for waits in ["pending", "scheduled", "inflight", "lane_members", "archive_pending"] {
        if counter(waits)? != 0 {
            return Ok(false);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_queue_is_drained_when_nothing_waits_in_any_way() {
        let status = |[pending, scheduled, inflight, lane_members, archive_pending]: [u8; 5]| {
            json!({"queue": {"pending": pending, "scheduled": scheduled, "inflight": inflight,
                "lane_members": lane_members, "archive_pending": archive_pending, "dead": 3}})
        };
        assert!(is_drained(&status([0; 5])).is_ok_and(|drained| drained));
        for waiting in (0..5).map(|n| status(std::array::from_fn(|at| u8::from(at == n)))) {
            assert!(is_drained(&waiting).is_ok_and(|drained| !drained), "{waiting}");
        }
        assert!(
            is_drained(&json!({"queue": {}}))
                .is_err_and(|error| error.to_string().ends_with("it has no queue.pending"))
        );
    }
}
