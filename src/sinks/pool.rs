//! The idle connections to one worker.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use http::{Response, Uri};
use hyper::body::Incoming;
use tokio::time::{Instant, sleep_until};

use super::connection::{Connection, Outgoing};
use super::connector::{BoxError, Connector};

/// Idle connections kept a worker. More deliveries at once than this open connections they do not keep.
const MAX_IDLE_CONNECTIONS: usize = 64;

/// How long an idle connection is kept: below the 5 s after which common servers close theirs, so that a delivery seldom
/// meets a connection that is being closed under it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Shared by the sinks whose URLs have the same scheme, host and port.
pub(super) struct Pool {
    connector: Connector,
    origin: Uri,
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// Each with the time it is closed at, the soonest first.
    connections: VecDeque<(Instant, Connection)>,
    /// A task sees to that.
    is_reaped: bool,
}

impl Pool {
    pub(super) fn new(connector: Connector, origin: Uri) -> Self {
        Self { connector, origin, idle: Mutex::default() }
    }

    /// Sends a request, and answers the head of the answer and the connection the rest comes on. One that was begun is
    /// never sent a second time: trying again is for the retry policy, which counts.
    ///
    /// # Errors
    /// No connection could be opened, or it ended without an answer.
    pub(super) async fn send(
        &self,
        mut request: Outgoing,
    ) -> Result<(Response<Incoming>, Connection), BoxError> {
        loop {
            // The one used last, so that those not needed run out.
            let kept = self.idle().connections.pop_back();
            let was_kept = kept.is_some();
            let mut connection = match kept {
                Some((_, connection)) => connection,
                // Boxed: the state of a TLS handshake is kilobytes, which every delivery would carry.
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

    /// Closes those whose time is over. Answers when that of the next one is.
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

/// Ends with the pool, or with its last idle connection.
async fn reap(pool: Weak<Pool>) {
    let mut next = Some(Instant::now() + IDLE_TIMEOUT);
    while let Some(at) = next {
        sleep_until(at).await;
        next = pool.upgrade().and_then(|pool| pool.close_expired());
    }
}
