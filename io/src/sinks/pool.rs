//! The idle connections to one worker.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::Response;
use hyper::body::Incoming;
use tokio::time::{Instant, sleep_until};

use super::connection::{Outgoing, WorkerConnection};
use super::connector::{BoxError, Connector};

use ankusa_actors::ports::lock;

/// The maximum number of idle connections per worker. Additional concurrent deliveries close theirs after use.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// The idle timeout of a connection. A request on a connection that the server is just closing costs an attempt, so this is well
/// below the shortest timeout of the common servers: 2 s in Gunicorn.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Shared by the sinks that have the same scheme, host, port and `tls` files.
pub(super) struct ConnectionPool {
    connector: Connector,
    idle: Mutex<IdleConnections>,
}

#[derive(Default)]
struct IdleConnections {
    /// The connections with their expiry times, earliest first.
    connections: VecDeque<(Instant, WorkerConnection)>,
    /// Whether a task that closes expired connections is running.
    has_reaper: bool,
}

impl ConnectionPool {
    pub(super) fn new(connector: Connector) -> Self {
        Self { connector, idle: Mutex::default() }
    }

    /// Sends the request that `build` returns. Returns the response head and the connection that carries the body.
    ///
    /// An idle connection that the worker has closed is skipped. Once any of the request is written, it is not sent again: a
    /// connection that closes then looks the same whether or not the handler has run.
    ///
    /// # Errors
    /// No connection could be opened, it closed without a response, or the response is invalid.
    pub(super) async fn send(
        &self,
        build: impl Fn() -> Outgoing,
    ) -> Result<(Response<Incoming>, WorkerConnection), BoxError> {
        while let Some(mut connection) = self.take_idle() {
            match connection.send(build()).await {
                Ok(response) => return Ok((response, connection)),
                // The connection closed before anything was sent, so another idle one may be tried.
                Err(failure) if failure.is_unsent => {}
                Err(failure) => return Err(failure.error.into()),
            }
        }
        self.send_on_new(build).await
    }

    /// Like [`Self::send`], on a new connection, which the worker cannot be closing as idle.
    pub(super) async fn send_on_new(
        &self,
        build: impl Fn() -> Outgoing,
    ) -> Result<(Response<Incoming>, WorkerConnection), BoxError> {
        // Boxed, because the kilobytes of TLS handshake state would otherwise be part of every delivery's future.
        let mut connection = Box::pin(self.open()).await?;
        let response = connection.send(build()).await.map_err(|failure| failure.error)?;
        Ok((response, connection))
    }

    /// Takes the most recently used connection, so that surplus ones expire.
    fn take_idle(&self) -> Option<WorkerConnection> {
        lock(&self.idle).connections.pop_back().map(|(_, connection)| connection)
    }

    /// Keeps a connection that is ready for another request.
    pub(super) fn keep(self: &Arc<Self>, connection: WorkerConnection) {
        let mut idle = lock(&self.idle);
        if idle.connections.len() < MAX_IDLE_CONNECTIONS {
            idle.connections.push_back((Instant::now() + IDLE_TIMEOUT, connection));
        }
        if !idle.has_reaper {
            idle.has_reaper = true;
            tokio::spawn(reap(Arc::downgrade(self)));
        }
    }

    pub(super) async fn open(&self) -> Result<WorkerConnection, BoxError> {
        Ok(WorkerConnection::over(self.connector.connect().await?).await?)
    }

    /// Closes expired connections, and returns the next expiry time.
    fn close_expired(&self) -> Option<Instant> {
        let mut idle = lock(&self.idle);
        let now = Instant::now();
        idle.connections.retain(|(until, _)| *until > now);
        idle.has_reaper = !idle.connections.is_empty();
        idle.connections.front().map(|(until, _)| *until)
    }
}

/// Closes idle connections as they expire. Ends when the pool is dropped or has no idle connection left.
async fn reap(pool: Weak<ConnectionPool>) {
    let mut next = Some(Instant::now() + IDLE_TIMEOUT);
    while let Some(at) = next {
        sleep_until(at).await;
        next = pool.upgrade().and_then(|pool| pool.close_expired());
    }
}
