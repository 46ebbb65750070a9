//! A node under benchmark. It has one source with GitHub signatures, deduplication by event id, rate limits and one sink.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::clients::on_this_thread;
use super::process::Process;
use super::requests::SOURCE;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{PREFIX, SECRET};
use crate::harness::node::{COMMAND, store_below};
use crate::harness::ports;

/// Timeout for a node to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Timeout for a response from the admin port under full load.
const PATIENCE: Duration = Duration::from_secs(20);

/// Interval for polling a starting node.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Timeout for the deliveries that remain after a load.
const DELIVERED_WITHIN: Duration = Duration::from_mins(10);

/// Interval for polling the remaining deliveries.
const COUNT_AGAIN: Duration = Duration::from_millis(100);

/// The gauges that count outstanding deliveries.
const UNDELIVERED: [&str; 3] =
    ["ankusa_queue_pending", "ankusa_queue_scheduled", "ankusa_queue_inflight"];

/// The roles of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Serves {
    /// Roles edge and storage: rows and archive obligations are written, and nothing is delivered.
    AcksAndObligations,
    /// Role edge alone: rows are written and nothing is delivered.
    Acks,
    /// Roles edge and dispatch: hooks are delivered to this port and then deleted.
    Deliveries { sink_port: u16 },
}

/// A node that is ready.
pub(super) struct Node {
    pub(super) process: Process,
    store: PathBuf,
    pub(super) http_port: u16,
    admin_port: u16,
}

/// The node's counters since its start.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Counted {
    /// WAL fsyncs that acks waited for.
    pub(super) fsyncs: f64,
    pub(super) hooks: f64,
    /// Bytes of keys and values written to the database.
    pub(super) bytes: f64,
}

impl Node {
    /// Starts a node on an empty store in `directory`, which must exist.
    pub(super) fn start(directory: &Path, serves: Serves) -> Result<Self, CannotInject> {
        Self::start_with(directory, None, settings(serves))
    }

    /// Like [`Node::start`], with other settings, to which it adds the ports and the data directory. `program` is an
    /// `ankusa` binary to run instead of the built-in node.
    pub(super) fn start_with(
        directory: &Path,
        program: Option<&Path>,
        mut settings: Value,
    ) -> Result<Self, CannotInject> {
        let [http_port, admin_port] = ports::free()?;
        let data_dir = directory.join("data");
        settings["node"]["data_dir"] = json!(data_dir);
        settings["http"] = json!({"ip": "127.0.0.1", "port": http_port, "prefix": PREFIX});
        settings["admin"] = json!({"port": admin_port});
        let config = directory.join("ankusa.yml");
        // JSON is valid YAML.
        std::fs::write(&config, settings.to_string())
            .or_cannot("write the node's configuration")?;
        let arguments = ["start", "--config", &config.display().to_string()].map(str::to_owned);
        let log = directory.join("node.log");
        let process = match program {
            Some(program) => {
                Process::of("the node", Command::new(program).args(arguments).env_clear(), &log)
            }
            None => {
                Process::start("the node", [COMMAND.to_owned()].into_iter().chain(arguments), &log)
            }
        }?;
        let mut node = Self { process, store: store_below(&data_dir), http_port, admin_port };
        let ready = on_this_thread(node.wait_until_ready());
        ready.map_err(|CannotInject(why)| {
            let said = std::fs::read_to_string(&log).unwrap_or_default();
            CannotInject(format!("{why}; it said:\n{said}"))
        })?;
        Ok(node)
    }

    /// The store directory.
    pub(super) fn store(&self) -> &Path {
        &self.store
    }

    pub(super) fn cpu(&self) -> Result<Duration, CannotInject> {
        self.process.cpu()
    }

    async fn wait_until_ready(&mut self) -> Result<(), CannotInject> {
        let started = Instant::now();
        while started.elapsed() < READY_WITHIN {
            if !self.process.is_alive() {
                return Err(CannotInject("cannot start the node: it has ended".to_owned()));
            }
            if get(self.http_port, "/ready").await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        Err(CannotInject(format!("cannot start the node: it is not ready after {READY_WITHIN:?}")))
    }

    /// Waits until nothing is left to deliver.
    pub(super) async fn wait_until_delivered(&self) -> Result<(), CannotInject> {
        let started = Instant::now();
        while started.elapsed() < DELIVERED_WITHIN {
            let text = self.metrics().await?;
            let left =
                UNDELIVERED.iter().map(|name| sample_or_why(&text, name)).sum::<Result<f64, _>>();
            if left? == 0.0 {
                return Ok(());
            }
            tokio::time::sleep(COUNT_AGAIN).await;
        }
        Err(CannotInject(format!(
            "cannot measure deliveries: some are left after {DELIVERED_WITHIN:?}"
        )))
    }

    /// Reads a JSON document from the admin port.
    pub(super) async fn admin(&self, path: &str) -> Result<Value, CannotInject> {
        serde_json::from_str(&get(self.admin_port, path).await?)
            .or_cannot(format_args!("parse {path}"))
    }

    /// Archives every accepted hook, without waiting for the last segment to fill.
    pub(super) async fn flush_archive(&self) -> Result<(), CannotInject> {
        const WHAT: &str = "flush the archive";
        let body = self.send_control(Method::POST, "/v1/archive/flush").await?;
        let body = String::from_utf8_lossy(&body);
        let last: Value = body.lines().last().unwrap_or_default().parse().or_cannot(WHAT)?;
        if last["done"] == true { Ok(()) } else { Err(last).or_cannot(WHAT) }
    }

    /// Reads a JSON document from the control socket, which has every scope.
    pub(super) async fn control(&self, path: &str) -> Result<Value, CannotInject> {
        serde_json::from_slice(&self.send_control(Method::GET, path).await?)
            .or_cannot(format_args!("parse {path}"))
    }

    pub(super) async fn send_control(
        &self,
        method: Method,
        path: &str,
    ) -> Result<Bytes, CannotInject> {
        let (socket, what) = (self.store.with_file_name("control.sock"), format!("request {path}"));
        let mut connection = Connection::to_socket(&socket).await.or_cannot(&what)?;
        let answer = connection.send(method, path, &[], Bytes::new(), DELIVERED_WITHIN).await;
        Ok(answer.or_cannot(&what)?.body)
    }

    /// Reads the text of `/metrics`.
    pub(super) async fn metrics(&self) -> Result<String, CannotInject> {
        get(self.admin_port, "/metrics").await
    }

    /// Reads the counters from the node's metrics.
    pub(super) async fn counted(&self) -> Result<Counted, CannotInject> {
        let text = self.metrics().await?;
        let of = |name: &str| sample_or_why(&text, name);
        Ok(Counted {
            fsyncs: of("ankusa_wal_sync_duration_seconds_count")?,
            hooks: of("ankusa_wal_commit_batch_size")?,
            bytes: of("ankusa_wal_commit_bytes_total")?,
        })
    }
}

/// Resolves the `ankusa` binaries to measure. Without any, returns one `None`, which is the built-in node.
pub(super) fn binaries(paths: &[PathBuf]) -> Result<Vec<Option<PathBuf>>, CannotInject> {
    let mut binaries = Vec::new();
    for path in paths {
        binaries
            .push(Some(path.canonicalize().or_cannot(format_args!("find {}", path.display()))?));
    }
    if binaries.is_empty() {
        binaries.push(None);
    }
    Ok(binaries)
}

async fn get(port: u16, path: &str) -> Result<String, CannotInject> {
    let what = format!("ask the node for {path}");
    let mut connection = Connection::to_port(port).await.or_cannot(&what)?;
    let answer = connection.send(Method::GET, path, &[], Bytes::new(), PATIENCE).await;
    let answer = answer.or_cannot(&what)?;
    if answer.status != StatusCode::OK {
        return Err(CannotInject(format!("cannot {what}: it answered {}", answer.status)));
    }
    Ok(String::from_utf8_lossy(&answer.body).into_owned())
}

/// Returns the value of the only series with this name.
fn sample(text: &str, name: &str) -> Option<f64> {
    let line = text
        .lines()
        .find(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))?;
    line.rsplit(' ').next()?.parse().ok()
}

fn sample_or_why(text: &str, name: &str) -> Result<f64, CannotInject> {
    sample(text, name)
        .ok_or_else(|| CannotInject(format!("cannot find {name} in the node's metrics")))
}

pub(super) fn settings(serves: Serves) -> Value {
    let (roles, sink_port): (&[&str], u16) = match serves {
        // Nothing needs to listen on this port, because no role delivers.
        Serves::AcksAndObligations => (&["edge", "storage"], 9),
        Serves::Acks => (&["edge"], 9),
        Serves::Deliveries { sink_port } => (&["edge", "dispatch"], sink_port),
    };
    // Limits that are never reached but are checked for every hook.
    let limit = json!({
        "rate": 1_000_000,
        "burst": 1_000_000,
        "bytes_rate": 1_000_000_000,
        "bytes_burst": 1_000_000_000,
    });
    json!({
        "node": {"roles": roles},
        "log": {"level": "warning"},
        "history": false,
        "egress": {"allow_private": true, "allow_http": true},
        "rate_limits": {"default": limit, "client_ip": limit, "node": limit},
        // Segments are not part of what these benches measure.
        "storage": {"interval_ms": 0},
        "sources": {SOURCE: {
            "verify": {"type": "github", "secret": SECRET},
            "dedupe": "github",
            "rate_limit": limit,
            "sinks": [{
                "type": "http",
                "url": format!("http://127.0.0.1:{sink_port}/"),
                "allow_unsigned": true,
            }],
        }},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_found_by_its_whole_name() {
        let text = "# TYPE a_count counter\na_count_more{i=\"x\"} 1\na_count{i=\"x y\"} 2.5\nb 3\n";
        assert_eq!(sample(text, "a_count"), Some(2.5));
        assert_eq!(sample(text, "b"), Some(3.0));
        assert_eq!(sample(text, "a"), None);
    }
}
