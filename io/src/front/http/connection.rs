//! Serves one connection: the PROXY protocol header, the TLS handshake, protocol detection and the requests.

use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::ports::lock;
use bytes::{Bytes, BytesMut};
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use super::arrival::ArrivedAt;
use super::calls::{ActiveRequest, ConnectionActivity};
use super::frames::Http2Framing;
use super::framing::Http1Framing;
use super::head_watch::{HeadStatus, HeadWatch, RequestTracker, StreamTimeouts};
use super::http2;
use super::listener::{Ambiguous, Limits, Origin, Serve, Terms};
use super::proxied;
use super::series::{Cut, ListenerSeries, ParseFailure};
use super::socket::{DisconnectProbe, Socket};

/// The connection preface of an HTTP/2 client with prior knowledge.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stop that awaits last requests closes a connection only after this time without one.
const LAST_REQUEST_WITHIN: Duration = Duration::from_secs(3);

/// Size of the buffer for protocol detection.
const READ_AHEAD_BYTES: usize = 1_024;

/// hyper's documented default for the number of headers in a request.
const HYPER_MAX_HEADERS: usize = 100;

/// A connection from which nothing has been read yet.
pub(super) struct NewConnection {
    pub(super) stream: AcceptedStream,
    /// The address of the other end. `None` for a Unix socket.
    pub(super) remote: Option<IpAddr>,
    /// The other end is a trusted proxy, which must send a PROXY protocol header.
    pub(super) is_from_proxy: bool,
}

pub(super) enum AcceptedStream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// Everything but the stream that serving the requests of a connection needs, in either version of HTTP.
pub(super) struct ConnectionContext<'a, S> {
    pub(super) terms: &'a Terms,
    pub(super) service: &'a S,
    pub(super) origin: &'a Origin,
    pub(super) activity: &'a Arc<ConnectionActivity>,
    /// Raised when the connection must close, at a stop or an eviction.
    pub(super) stopped: &'a mut watch::Receiver<bool>,
}

/// Counts a connection as open until it is dropped.
struct CountedAsOpen<'a>(&'a ListenerSeries);

impl<'a> CountedAsOpen<'a> {
    fn of(series: &'a ListenerSeries) -> Self {
        series.opened();
        Self(series)
    }
}

impl Drop for CountedAsOpen<'_> {
    fn drop(&mut self) {
        self.0.closed();
    }
}

/// Serves a connection until it ends, or until `stopped` is set and the request in progress has its response.
pub(super) async fn serve<S: Serve>(
    connection: NewConnection,
    terms: &Terms,
    service: S,
    activity: Arc<ConnectionActivity>,
    mut stopped: watch::Receiver<bool>,
) {
    let Terms { limits, series, .. } = terms;
    let _open = CountedAsOpen::of(series);

    let established = tokio::select! {
        biased;
        established = establish(connection, terms, &service) => established,
        () = closable(&mut stopped, &activity, || false) => None,
    };
    let Some(Established { socket, read_ahead, is_http2, origin }) = established else { return };

    // A client that has completed a TLS handshake is still waiting.
    let arrived_at = match &socket {
        Socket::Tcp(stream) => ArrivedAt::of_first_request(stream),
        Socket::Unix(_) | Socket::Tls(_) => None,
    };
    let first = FirstRequest { bytes: read_ahead.clone(), arrived_at };

    // hyper reads through a wrapper, which enforces the timeouts and limits that hyper lacks.
    let tracker = if is_http2 {
        RequestTracker::Http2(Http2Framing::after(PREFACE.len()))
    } else {
        RequestTracker::Http1(Http1Framing::new())
    };
    let timeouts = StreamTimeouts { head: limits.header_timeout, write: limits.idle_timeout };
    let (stream, heads) = HeadWatch::new(socket, read_ahead, tracker, timeouts, Arc::clone(series));

    let context = ConnectionContext {
        terms,
        service: &service,
        origin: &origin,
        activity: &activity,
        stopped: &mut stopped,
    };
    if is_http2 && let Some(http2_limits) = &limits.http2 {
        // Boxed, because the HTTP/2 state is large and few connections need it.
        Box::pin(http2::serve(stream, heads, http2_limits, context)).await;
    } else {
        serve_http1(stream, heads, first, context).await;
    }
}

/// What is known about a connection's first request before it is parsed.
#[derive(Default)]
struct FirstRequest {
    /// They identify the request if its head cannot be parsed.
    bytes: Bytes,
    arrived_at: Option<ArrivedAt>,
}

/// Passes each request to the service.
async fn serve_http1<S: Serve>(
    stream: HeadWatch<Socket>,
    heads: HeadStatus,
    first: FirstRequest,
    context: ConnectionContext<'_, S>,
) {
    let ConnectionContext { terms, service, origin, activity, stopped } = context;
    let Terms { limits, series, .. } = terms;
    let first = Mutex::new(first);

    let requests = service_fn(|mut request: Request<Incoming>| {
        // A later failure is not this request's.
        let FirstRequest { arrived_at, .. } = std::mem::take(&mut *lock(&first));
        if let Some(arrived_at) = arrived_at {
            request.extensions_mut().insert(arrived_at);
        }
        if heads.next_is_ambiguous() {
            series.parse_failed(ParseFailure::Ambiguous);
            request.extensions_mut().insert(Ambiguous);
        }
        let names = heads.next_spelled_names();
        ActiveRequest::begin(activity).until_closing(service.serve_spelled(
            request,
            origin.clone(),
            names,
        ))
    });
    let connection = http1_builder(limits, S::ALLOWS_HALF_CLOSE)
        .serve_connection(TokioIo::new(stream), requests);
    let mut connection = pin!(connection);

    // Serve until the connection ends by itself. If it must close first, finish the request in progress.
    let closing = closable(stopped, activity, || heads.is_partial());
    let served = match finish(connection.as_mut(), closing).await {
        Some(served) => served,
        None => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };

    if let Err(error) = served {
        if error.is_timeout() {
            series.cut(Cut::Idle);
        } else if error.is_parse() {
            service.connection_failed(ConnectionFailure::Http, origin.remote, &lock(&first).bytes);
        }
        debug!(%error, "a connection ended early");
    }
}

fn http1_builder(limits: &Limits, allows_half_close: bool) -> http1::Builder {
    let mut http1 = http1::Builder::new();
    http1
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle_timeout)
        // The first limit bounds a head that arrives in pieces, the second a head that arrives in one read.
        .max_buf_size(limits.max_header_bytes)
        .max_header_size(limits.max_header_bytes)
        // A client that has closed its sending side may still be waiting for the response.
        .half_close(allows_half_close);

    // With any explicit limit, hyper builds and copies two arrays of that length for every head.
    if limits.max_headers != HYPER_MAX_HEADERS {
        http1.max_headers(limits.max_headers);
    }
    http1
}

/// A connection whose protocol is known.
struct Established {
    socket: Socket,
    /// The bytes that were read to detect the protocol.
    read_ahead: Bytes,
    is_http2: bool,
    origin: Origin,
}

/// Performs the handshake and detects the protocol. Returns `None` if the connection fails or times out first.
async fn establish(
    connection: NewConnection,
    terms: &Terms,
    service: &impl Serve,
) -> Option<Established> {
    let NewConnection { mut stream, mut remote, is_from_proxy } = connection;

    // A proxy sends its header before the client's TLS handshake.
    if is_from_proxy
        && let AcceptedStream::Tcp(stream) = &mut stream
        && let Some(proxy) = remote
    {
        remote = Some(proxied::client(stream, proxy, terms, service).await?);
    }

    let probe = match &stream {
        AcceptedStream::Tcp(stream) => DisconnectProbe::of(stream),
        AcceptedStream::Unix(stream) => DisconnectProbe::of(stream),
    };

    // With TLS, the handshake selects the protocol.
    let mut origin = Origin { remote, peer: None, probe };
    let mut socket = match (stream, &terms.tls) {
        (AcceptedStream::Tcp(stream), Some(tls)) => {
            let report =
                |failure, opening: &[u8]| service.connection_failed(failure, remote, opening);
            let encrypted = tls.handshake(stream, report).await?;
            origin.peer = encrypted.peer;
            let socket = Socket::Tls(Box::new(encrypted.stream));
            if encrypted.is_http2 {
                return Some(Established {
                    socket,
                    read_ahead: Bytes::new(),
                    is_http2: true,
                    origin,
                });
            }
            socket
        }
        (AcceptedStream::Tcp(stream), None) => Socket::Tcp(stream),
        (AcceptedStream::Unix(stream), _) => Socket::Unix(stream),
    };

    // Without TLS, the first bytes select it. They also identify the request of a connection that fails in the parser.
    match read_ahead(&mut socket, &terms.limits).await {
        Ok(read_ahead) => {
            let may_be_http2 = terms.limits.http2.is_some() && terms.tls.is_none();
            let is_http2 = may_be_http2 && read_ahead.starts_with(PREFACE);
            Some(Established { socket, read_ahead, is_http2, origin })
        }
        Err(ReadAheadError::TimedOut(cut)) => {
            terms.series.cut(cut);
            None
        }
        Err(ReadAheadError::Broken(error)) => {
            debug!(%error, "a connection ended before its first request");
            None
        }
    }
}

enum ReadAheadError {
    TimedOut(Cut),
    Broken(io::Error),
}

/// Reads until it can decide whether the connection starts with the HTTP/2 preface.
async fn read_ahead(socket: &mut Socket, limits: &Limits) -> Result<Bytes, ReadAheadError> {
    let mut read = BytesMut::with_capacity(READ_AHEAD_BYTES);

    // The idle timeout applies until the first byte, and the header timeout from then on.
    let mut deadline = Instant::now() + limits.idle_timeout;
    let mut cut = Cut::Idle;
    loop {
        let count = match timeout_at(deadline, socket.read_buf(&mut read)).await {
            Ok(Ok(count)) => count,
            Ok(Err(error)) => return Err(ReadAheadError::Broken(error)),
            Err(_elapsed) => return Err(ReadAheadError::TimedOut(cut)),
        };

        let is_partial_preface = PREFACE.starts_with(&read) && read.len() < PREFACE.len();
        if count == 0 || !is_partial_preface {
            return Ok(read.freeze());
        }
        if cut == Cut::Idle {
            deadline = Instant::now() + limits.header_timeout;
            cut = Cut::SlowHead;
        }
    }
}

/// Completes once the connection must close, and no last request is expected any more.
async fn closable(
    stopped: &mut watch::Receiver<bool>,
    activity: &ConnectionActivity,
    is_in_head: impl Fn() -> bool,
) {
    drop(stopped.wait_for(|stopped| *stopped).await);

    // A head that has begun to arrive is a last request too.
    while activity.expects_last_request() {
        activity.idle(LAST_REQUEST_WITHIN).await;
        if !is_in_head() {
            return;
        }
        sleep(LAST_REQUEST_WITHIN).await;
    }
}

/// Returns the connection's result, or `None` if the stop came first.
async fn finish<F: Future>(connection: F, closing: impl Future<Output = ()>) -> Option<F::Output> {
    tokio::select! {
        biased;
        // Polled first, so that a request that has already arrived is read and served despite the stop.
        served = connection => Some(served),
        () = closing => None,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_connection_is_looked_at_before_the_stop() {
        assert_eq!(finish(ready(7), ready(())).await, Some(7));
        assert_eq!(finish(pending::<u8>(), ready(())).await, None);
    }
}
