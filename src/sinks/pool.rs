//! The idle connections to one worker.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::header::{CONNECTION, RETRY_AFTER};
use http::{Response, StatusCode};
use hyper::body::Incoming;
use tokio::time::{Instant, sleep_until};

use super::connection::{Outgoing, WorkerConnection};
use super::connector::{BoxError, Connector};

use ankusa_actors::ports::lock;

/// The maximum number of idle connections per worker. Additional concurrent deliveries close theirs after use.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// The idle timeout of a connection. It is below the 5 s that common servers use, so that a delivery rarely picks a
/// connection that the server is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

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
    /// A worker may close an idle connection at any moment, even while a request is on its way. That is not a failure of
    /// the worker, so the request is sent once more, on a new connection. The worker may therefore receive it twice, as
    /// after any retry.
    ///
    /// # Errors
    /// A new connection could not be opened or closed without a response, or the response is invalid.
    pub(super) async fn send(
        &self,
        build: impl Fn() -> Outgoing,
    ) -> Result<(Response<Incoming>, WorkerConnection), BoxError> {
        while let Some(mut connection) = self.take_idle() {
            match connection.send(build()).await {
                Ok(response) if is_idle_timeout(&response) => break,
                Ok(response) => return Ok((response, connection)),
                // The connection closed before anything was sent, so another idle one may be tried.
                Err(failure) if failure.is_unsent => {}
                // The worker closed it without a byte of a response.
                Err(_) if !connection.progress().has_received() => break,
                Err(failure) => return Err(failure.error.into()),
            }
        }
        self.send_once(build).await
    }

    /// Like [`Self::send`], on a new connection, so that the worker receives the request at most once.
    pub(super) async fn send_once(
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

/// Whether this is the 408 with which some servers close an idle connection (RFC 9110, 15.5.9).
fn is_idle_timeout(response: &Response<Incoming>) -> bool {
    let headers = response.headers();
    response.status() == StatusCode::REQUEST_TIMEOUT
        && !headers.contains_key(RETRY_AFTER)
        && headers
            .get(CONNECTION)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"))
}

/// Closes idle connections as they expire. Ends when the pool is dropped or has no idle connection left.
async fn reap(pool: Weak<ConnectionPool>) {
    let mut next = Some(Instant::now() + IDLE_TIMEOUT);
    while let Some(at) = next {
        sleep_until(at).await;
        next = pool.upgrade().and_then(|pool| pool.close_expired());
    }
}
