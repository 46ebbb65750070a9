//! Signals to a running node, and queries other than its status.

use std::process::ExitStatus;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Method, StatusCode};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::time::sleep;

use super::{CONTROL_PATIENCE, LOOK_AGAIN, Node};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::{Answer, Connection, NoAnswer};
use crate::harness::series::Series;

/// Timeout for `/ready`, which must not block on the disk.
const READY_PATIENCE: Duration = Duration::from_secs(10);

/// A response from `/ready`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    pub status: StatusCode,
    pub body: Value,
}

impl Readiness {
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.status == StatusCode::OK
    }

    /// The reason that the store is not ready: `reasons.store`.
    #[must_use]
    pub fn store_reason(&self) -> Option<&str> {
        self.body.pointer("/reasons/store").and_then(Value::as_str)
    }
}

/// A child of the supervision tree, as `ctl tree` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeChild {
    pub id: String,
    pub is_running: bool,
    pub restarts: u64,
}

impl Node {
    /// # Errors
    /// The process no longer exists.
    pub fn signal(&self, signal: Signal) -> Result<(), CannotInject> {
        if [Signal::KILL, Signal::TERM].contains(&signal) {
            self.expect_exit();
        }
        kill_process(self.pid()?, signal).or_cannot("send the node a signal")
    }

    /// # Errors
    /// The process id is invalid.
    pub fn pid(&self) -> Result<Pid, CannotInject> {
        let raw = i32::try_from(self.child.id()).or_cannot("name the node's process")?;
        Pid::from_raw(raw).ok_or_else(|| CannotInject("name the node's process".to_owned()))
    }

    /// Waits for the process to exit. Returns `None` on timeout. The caller must check the status.
    ///
    /// # Errors
    /// Waiting for the process fails.
    pub async fn ended(&mut self, within: Duration) -> Result<Option<ExitStatus>, CannotInject> {
        let began = Instant::now();
        loop {
            let status = self.take_status().or_cannot("wait for the node")?;
            if status.is_some() || began.elapsed() >= within {
                return Ok(status);
            }
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Requests `/ready` on the ingest port.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn ready(&self) -> Result<Readiness, NoAnswer> {
        ready_at(self.setup.http_port).await
    }

    /// Returns whether `/health` on the ingest port responds with 200.
    pub async fn is_alive(&self) -> bool {
        let Ok(mut connection) = Connection::to_port(self.setup.http_port).await else {
            return false;
        };
        let answer =
            connection.send(Method::GET, "/health", &[], Bytes::new(), READY_PATIENCE).await;
        answer.is_ok_and(|answer| answer.status == StatusCode::OK)
    }

    /// Returns whether the control socket responds.
    pub async fn control_answers(&self) -> bool {
        self.control(Method::GET, "/v1/status").await.is_ok()
    }

    /// Scrapes the node's metrics.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn series(&self) -> Result<Series, CannotInject> {
        let answer = self.query("/metrics").await.or_cannot("scrape the node's metrics")?;
        Ok(Series(String::from_utf8_lossy(&answer.body).into_owned()))
    }

    /// Triggers a panic in a child of the supervision tree. Returns the status, which is 404 if the child is not running.
    ///
    /// # Errors
    /// No response arrives, which can happen when the child is the server that handles this request.
    pub async fn crash(&self, child: &str) -> Result<StatusCode, NoAnswer> {
        let answer = self.control(Method::POST, &format!("/v1/crash?child={child}")).await?;
        Ok(answer.status)
    }

    /// Every child of the supervision tree.
    ///
    /// # Errors
    /// The control socket does not respond, for example while it restarts.
    pub async fn tree(&self) -> Result<Vec<TreeChild>, NoAnswer> {
        let answer = self.control(Method::GET, "/v1/tree").await?;
        let tree: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let children = tree.get("children").and_then(Value::as_array);
        Ok(children.into_iter().flatten().filter_map(child).collect())
    }

    /// Puts, gets or deletes an object in the node's segment store, through the control socket.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn object(&self, method: Method, key: &str, body: Bytes) -> Result<Answer, NoAnswer> {
        let path = format!("/v1/blob/object?store=segments&key={key}");
        let mut connection = Connection::to_socket(&self.setup.control_socket()).await?;
        connection.send(method, &path, &[], body, CONTROL_PATIENCE).await
    }

    /// Posts JSON to the control socket.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn post(&self, path: &str, body: &Value) -> Result<Answer, NoAnswer> {
        self.send(Method::POST, path, body).await
    }

    /// Sends JSON to the control socket.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Answer, NoAnswer> {
        let mut connection = Connection::to_socket(&self.setup.control_socket()).await?;
        connection.send(method, path, &[], body.to_string().into(), CONTROL_PATIENCE).await
    }

    /// Returns the last lines of the node's log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.setup.log_tail()
    }
}

/// Requests `/ready` on a loopback port.
///
/// # Errors
/// The node does not respond.
pub async fn ready_at(port: u16) -> Result<Readiness, NoAnswer> {
    let mut connection = Connection::to_port(port).await?;
    let answer = connection.send(Method::GET, "/ready", &[], Bytes::new(), READY_PATIENCE).await?;
    let body = serde_json::from_slice(&answer.body).unwrap_or_default();
    Ok(Readiness { status: answer.status, body })
}

fn child(line: &Value) -> Option<TreeChild> {
    Some(TreeChild {
        id: line.get("id")?.as_str()?.to_owned(),
        is_running: line.get("state")?.as_str()? == "running",
        restarts: line.get("restarts")?.as_u64()?,
    })
}
