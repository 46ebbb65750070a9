//! The idle connections to one worker.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use http::{Response, Uri};
use hyper::body::Incoming;
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, Outgoing};
use super::connector::{BoxError, Connector};

/// The maximum number of idle connections per worker. Additional concurrent deliveries close theirs after use.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// The idle timeout of a connection. It is below the 5 s that common servers use, so that a delivery rarely picks a
/// connection that the server is closing.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Shared by the sinks whose URLs have the same scheme, host and port.
pub(super) struct Pool {
    connector: Connector,
    origin: Uri,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// The connections with their expiry times, earliest first.
    connections: VecDeque<(Instant, Connection)>,
    /// Whether a task that closes expired connections is running.
    is_reaped: bool,
}

impl Pool {
    pub(super) fn new(connector: Connector, origin: Uri) -> Self {
        Self { connector, origin, idle: Mutex::default() }
    }

    /// Sends a request, and returns the response head and the connection that carries the body. A request is never resent
    /// once sending has started: retries belong to the retry policy, which counts them.
    ///
    /// # Errors
    /// The connection could not be opened, or closed without a response.
    pub(super) async fn send(
        &self,
        mut request: Outgoing,
    ) -> Result<(Response<Incoming>, Connection), BoxError> {
        loop {
            // Reuse the most recent connection, so that surplus ones expire.
            let kept = self.idle().connections.pop_back();
            let was_kept = kept.is_some();
            let mut connection = match kept {
                Some((_, connection)) => connection,
                // Boxed, because the kilobytes of TLS handshake state would otherwise be part of every delivery's future.
                None => Box::pin(self.open()).await?,
            };
            match connection.send(request).await {
                Ok(response) => return Ok((response, connection)),
                Err(mut error) => match error.take_message() {
                    // The worker closed it while it was idle.
                    Some(unsent) if was_kept => request = unsent,
                    Some(_) | None => return Err(error.into_error().into()),
                },
            }
        }
    }

    /// Keeps a connection that is ready for another request.
    pub(super) fn keep(self: &Arc<Self>, connection: Connection) {
        let mut idle = self.idle();
        if idle.connections.len() < MAX_IDLE_CONNECTIONS {
            idle.connections.push_back((Instant::now() + IDLE_TIMEOUT, connection));
        }
        if !std::mem::replace(&mut idle.is_reaped, true) {
            tokio::spawn(reap(Arc::downgrade(self)));
        }
    }

    async fn open(&self) -> Result<Connection, BoxError> {
        Ok(Connection::over(self.connector.connect(&self.origin).await?).await?)
    }

    /// Closes expired connections, and returns the next expiry time.
    fn close_expired(&self) -> Option<Instant> {
        let (mut idle, now) = (self.idle(), Instant::now());
        idle.connections.retain(|(until, _)| *until > now);
        idle.is_reaped = !idle.connections.is_empty();
        idle.connections.front().map(|(until, _)| *until)
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Closes idle connections as they expire. Ends when the pool is dropped or has no idle connection left.
async fn reap(pool: Weak<Pool>) {
    let mut next = Some(Instant::now() + IDLE_TIMEOUT);
    while let Some(at) = next {
        sleep_until(at).await;
        next = pool.upgrade().and_then(|pool| pool.close_expired());
    }
}
