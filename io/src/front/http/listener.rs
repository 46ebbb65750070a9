//! Accepts connections and serves HTTP on them, within limits. Shared by ingest, the admin port and the control socket.
//!
//! `axum::serve` sets no timer, so its header-read timeout would never fire, and it has no connection limit: the
//! connections are driven here with hyper instead.

#[cfg(test)]
mod tests;

use std::error::Error;
use std::future::Future;
use std::io;
use std::net::{IpAddr, TcpListener as StdTcpListener};
use std::os::unix::net::UnixListener as StdUnixListener;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::model::network::Network;
use ankusa_actors::model::peer_identity::PeerIdentity;
use ankusa_actors::supervision::Tasks;
use bytes::Bytes;
use futures_util::future::join;
use hyper::body::{Body, Incoming};
use hyper::{Request, Response};
use ractor::ActorCell;
use tokio::net::{TcpListener, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use super::connection::{self, AcceptedStream, NewConnection};
use super::connections::Connections;
use super::http2::Http2Limits;
use super::series::ListenerSeries;
use super::socket::DisconnectProbe;
use super::tls::Tls;

/// Delay after a failed accept (out of file descriptors). Retrying immediately would spin.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// An accept that takes longer than this has waited for a client.
const QUEUE_WAS_EMPTY: Duration = Duration::from_millis(5);

/// The end of a drain, in which even a listener that awaits last requests accepts no connection.
const CLOSED_DRAIN: Duration = Duration::from_secs(2);

/// The drain of the last connections, if slow clients have kept the port open to its limit. Other clients wait meanwhile.
const OVERDUE_DRAIN: Duration = Duration::from_secs(4);

/// If a stop has waited this long for connections, it also waits for those that it has accepted meanwhile.
const SLOW_TO_END: Duration = Duration::from_millis(250);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Timeout for a request head, from its first byte to its end.
    pub header_timeout: Duration,
    /// Timeout from the connect, and from each response, to the end of the next head. It closes idle connections, and also
    /// those whose client reads nothing for this long.
    pub idle_timeout: Duration,
    /// Maximum concurrent connections. Further ones replace idle ones, or wait in the kernel's accept queue.
    pub max_connections: usize,
    pub max_headers: usize,
    pub max_header_bytes: usize,
    /// `None` if HTTP/2 is disabled.
    pub http2: Option<Http2Limits>,
}

/// The settings with which a listener serves its connections.
#[derive(Clone)]
pub struct Terms {
    pub limits: Limits,
    /// `None` for plaintext connections.
    pub tls: Option<Arc<Tls>>,
    pub series: Arc<ListenerSeries>,
}

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct Origin {
    /// `None` for a Unix socket. With the PROXY protocol, the address in its header.
    pub remote: Option<IpAddr>,
    /// The identity from the client certificate, if one was requested and presented.
    pub peer: Option<Arc<PeerIdentity>>,
    pub probe: DisconnectProbe,
}

/// A source of connections.
pub enum Acceptor {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Acceptor {
    /// Creates a listener for this incarnation of the actor, on a TCP socket that outlives it.
    pub fn tcp(socket: &StdTcpListener) -> io::Result<Self> {
        let socket = socket.try_clone()?;
        socket.set_nonblocking(true)?;
        Ok(Self::Tcp(TcpListener::from_std(socket)?))
    }

    /// Like [`Self::tcp`], for a Unix socket.
    pub fn unix(socket: &StdUnixListener) -> io::Result<Self> {
        let socket = socket.try_clone()?;
        socket.set_nonblocking(true)?;
        Ok(Self::Unix(UnixListener::from_std(socket)?))
    }
}

/// A request extension that marks a head that two parsers could read differently. Such a request must be rejected.
#[derive(Clone, Copy, Debug)]
pub struct Ambiguous;

/// A request handler. An error closes the connection without a response.
pub trait Serve: Clone + Send + Sync + 'static {
    type Body: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static;
    type Error: Into<BoxError> + 'static;

    /// Whether an HTTP/1 client that has closed its sending side still gets its response. If not, its request is dropped.
    const ALLOWS_HALF_CLOSE: bool = true;

    /// Whether a stop waits briefly for one more request on each connection, because the clients may not retry.
    const AWAITS_LAST_REQUESTS: bool = false;

    /// The longest time before a request reads its body. An HTTP/2 connection that has ended keeps unread bodies for that long.
    const READS_BODY_WITHIN: Duration = Duration::ZERO;

    fn serve(
        &self,
        request: Request<Incoming>,
        origin: Origin,
    ) -> impl Future<Output = Result<Response<Self::Body>, Self::Error>> + Send + 'static;

    /// Like [`Self::serve`], with the header names that the request has spelled with capitals, separated by commas. The
    /// parser has converted them to lower case. A request extension would cost every request three allocations.
    fn serve_spelled(
        &self,
        request: Request<Incoming>,
        origin: Origin,
        _names: Bytes,
    ) -> impl Future<Output = Result<Response<Self::Body>, Self::Error>> + Send + 'static {
        self.serve(request, origin)
    }

    /// Returns the handler for a Unix socket connection from this user.
    #[must_use]
    fn for_local_user(&self, _uid: u32) -> Self {
        self.clone()
    }

    /// Returns the handler for this TCP connection.
    #[must_use]
    fn for_tcp_client(&self, _stream: &TcpStream) -> Self {
        self.clone()
    }

    /// Reports a connection that failed before a request could be read. `opening` is the start of the bytes that it sent.
    fn connection_failed(
        &self,
        _failure: ConnectionFailure,
        _remote: Option<IpAddr>,
        _opening: &[u8],
    ) {
    }
}

type BoxError = Box<dyn Error + Send + Sync>;

/// The way in which a listener stops.
#[derive(Clone, Copy, Default)]
pub struct ListenerStop {
    /// The time for the connections to end.
    pub drain: Duration,
    /// Whether a listener that awaits last requests accepts connections meanwhile.
    pub stays_open: bool,
}

/// A running listener. Dropping it aborts every connection.
pub struct Server {
    stop: watch::Sender<Option<ListenerStop>>,
    /// The accept loop. It returns whether every connection has ended within the drain.
    task: JoinHandle<bool>,
    /// The task that reloads the certificate files.
    tls_reloader: Option<AbortHandle>,
    link: Option<Tasks>,
}

impl Server {
    /// Serves `service` on every connection.
    pub fn start(acceptor: Acceptor, terms: Terms, service: impl Serve) -> Self {
        Self::start_behind(Arc::default(), acceptor, terms, service)
    }

    /// Like [`Self::start`], but a connection from `proxies` must start with a PROXY protocol header.
    pub fn start_behind(
        proxies: Arc<[Network]>,
        acceptor: Acceptor,
        terms: Terms,
        service: impl Serve,
    ) -> Self {
        let (stop, stopped) = watch::channel(None);
        let tls = terms.tls.clone();
        let accept_loop = AcceptLoop { acceptor, proxies, terms: Arc::new(terms), service };

        let task = tokio::spawn(accept_loop.run(stopped));
        let tls_reloader = tls.map(|tls| tokio::spawn(tls.reload_forever()).abort_handle());
        Self { stop, task, tls_reloader, link: None }
    }

    /// Fails `owner` if the accept loop ends while that actor runs.
    pub fn linked_to(mut self, owner: &ActorCell) -> Self {
        // The loop has the only receiver.
        let stop = self.stop.clone();
        self.link.insert(Tasks::of(owner)).spawn_loop("accept", async move { stop.closed().await });
        self
    }

    /// Stops accepting, and responds to requests already read with `Connection: close`. Returns true once all connections
    /// have ended, or false if `drain` expires first.
    pub async fn stop(self, drain: Duration) -> bool {
        self.stop_and_close(ListenerStop { drain, stays_open: false }, || ()).await
    }

    /// Like [`Self::stop`], and calls `close` after the last accept.
    pub async fn stop_and_close(mut self, stop: ListenerStop, close: impl FnOnce()) -> bool {
        self.stop.send_replace(Some(stop));

        // The loop drops its receiver together with its acceptor.
        self.stop.closed().await;
        close();

        (&mut self.task).await.unwrap_or(false)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.task.abort();
        if let Some(tls_reloader) = &self.tls_reloader {
            tls_reloader.abort();
        }
    }
}

/// The task that accepts the connections of one listener, and ends them at a stop.
struct AcceptLoop<S> {
    acceptor: Acceptor,
    /// The peers whose connections must start with a PROXY protocol header.
    proxies: Arc<[Network]>,
    terms: Arc<Terms>,
    service: S,
}

/// The connections of a listener, by the time at which they were accepted. See [`AcceptLoop::accept_during_drain`] for the rounds.
#[derive(Default)]
struct Generations {
    before_stop: Connections,
    previous_round: Connections,
    current_round: Connections,
}

impl<S: Serve> AcceptLoop<S> {
    /// Accepts connections until the stop, and returns whether all of them have then ended in time.
    async fn run(self, mut stopped: watch::Receiver<Option<ListenerStop>>) -> bool {
        let mut connections = Generations::default();
        let stop_requested = async { drop(stopped.wait_for(Option::is_some).await) };
        self.accept_until(stop_requested, &mut connections.before_stop).await;

        // The stop begins. Its settings are missing if the socket was shut down first.
        let ListenerStop { drain, stays_open } = stopped.borrow().unwrap_or_default();
        let began = Instant::now();
        let mut late_drain = drain;
        if S::AWAITS_LAST_REQUESTS {
            connections.before_stop.expect_last_requests();
            connections.previous_round.expect_last_requests();
            connections.current_round.expect_last_requests();

            if stays_open {
                let until = began + drain.saturating_sub(CLOSED_DRAIN);
                let ended_in_time = self.accept_during_drain(&mut connections, until).await;
                if !ended_in_time {
                    late_drain = drain.min(OVERDUE_DRAIN);
                }
            }
        }

        // This lets `Server::stop_and_close` close the socket.
        drop(self.acceptor);
        drop(stopped);

        // The connections that were accepted during the drain get a drain of their own.
        let Generations { before_stop, previous_round, current_round } = &mut connections;
        let (early, late) = join(
            timeout_at(began + drain, before_stop.close()),
            timeout(late_drain, join(previous_round.close(), current_round.close())),
        )
        .await;
        early.is_ok() && late.is_ok()
    }

    /// Keeps the port open while a connection is slow to end, so that one client causes no other to be rejected.
    ///
    /// Each round waits for the connections of the round before, and accepts new ones meanwhile. The first quick round is
    /// the last. Returns false if connections that a round waited for were still open at `until`.
    async fn accept_during_drain(&self, connections: &mut Generations, until: Instant) -> bool {
        let Generations { before_stop, previous_round, current_round } = connections;
        let mut closing = before_stop;
        loop {
            let round_began = Instant::now();
            let mut have_ended = false;
            let end_of_round = async {
                let closed = timeout_at(until, closing.close()).await;
                // Leave time to accept the clients that are in the kernel's queue.
                sleep(QUEUE_WAS_EMPTY).await;
                have_ended = closed.is_ok();
            };
            self.accept_until(end_of_round, current_round).await;

            if !have_ended {
                return false;
            }
            if round_began.elapsed() < SLOW_TO_END {
                return true;
            }

            std::mem::swap(previous_round, current_round);
            closing = &mut *previous_round;
        }
    }

    /// Accepts connections into `connections`, until `stop` completes or the socket is shut down.
    async fn accept_until(&self, stop: impl Future<Output = ()>, connections: &mut Connections) {
        let mut stop = pin!(stop);
        let mut is_stopped = false;
        let mut queued_since = None;

        while !is_stopped {
            let accept_began = Instant::now();
            let accepted = tokio::select! {
                biased;
                () = &mut stop => break,
                accepted = self.accept_one() => accepted,
            };
            #[cfg(test)]
            assert!(!tests::MUST_PANIC.take(), "told to panic");

            let connection = match accepted {
                Ok(connection) => connection,
                // The socket was shut down: a stop has begun.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => break,
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    if matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE)) {
                        self.terms.series.evicted(connections.evict());
                    }
                    sleep(ACCEPT_RETRY).await;
                    continue;
                }
            };
            if queued_since.is_some() && accept_began.elapsed() > QUEUE_WAS_EMPTY {
                queued_since = None;
            }

            // Only an accept shows that a client is waiting, so one connection waits here and the others in the kernel.
            // After a stop, this one is served even above the limit.
            tokio::select! {
                biased;
                () = self.free_slot(connections, &mut queued_since) => {}
                () = &mut stop => is_stopped = true,
            }
            self.spawn(connection, connections);
        }
    }

    async fn accept_one(&self) -> io::Result<NewConnection> {
        match &self.acceptor {
            Acceptor::Tcp(listener) => {
                let (stream, address) = listener.accept().await?;
                stream.set_nodelay(true)?;

                // Canonicalize, so that an IPv4 client has the same address on an IPv4 socket and a dual-stack socket.
                let remote = address.ip().to_canonical();
                let is_from_proxy = self.proxies.iter().any(|network| network.contains(remote));
                Ok(NewConnection {
                    stream: AcceptedStream::Tcp(stream),
                    remote: Some(remote),
                    is_from_proxy,
                })
            }
            Acceptor::Unix(listener) => {
                let (stream, _address) = listener.accept().await?;
                Ok(NewConnection {
                    stream: AcceptedStream::Unix(stream),
                    remote: None,
                    is_from_proxy: false,
                })
            }
        }
    }

    /// Completes once the listener is below its limit. Evicts idle connections to get there. `queued_since` is the time since
    /// which clients have waited without a break.
    async fn free_slot(&self, connections: &mut Connections, queued_since: &mut Option<Instant>) {
        let Terms { limits, series, .. } = &*self.terms;
        if connections.count() >= limits.max_connections {
            series.at_limit();
        }

        while connections.count() >= limits.max_connections {
            series.evicted(connections.evict());
            let since = *queued_since.get_or_insert_with(Instant::now);
            connections.wait_for_slot().await;

            if since.elapsed() >= ConnectionFailure::PATIENCE {
                *queued_since = None;
                self.service.connection_failed(ConnectionFailure::Limit, None, &[]);
            }
        }
    }

    /// Serves a connection in a task of its own.
    fn spawn(&self, connection: NewConnection, connections: &mut Connections) {
        let terms = Arc::clone(&self.terms);
        let service = match &connection.stream {
            AcceptedStream::Tcp(stream) => self.service.for_tcp_client(stream),
            AcceptedStream::Unix(stream) => match stream.peer_cred() {
                Ok(user) => self.service.for_local_user(user.uid()),
                Err(_) => self.service.clone(),
            },
        };

        connections.spawn(|activity, closing| async move {
            connection::serve(connection, &terms, service, activity, closing).await;
        });
    }
}
