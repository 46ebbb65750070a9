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
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use super::calls::{Call, Calls};
use super::frames::Frames;
use super::framing::Framing;
use super::head_watch::{Follow, HeadWatch, Patience};
use super::http2;
use super::listener::{Accepted, Ambiguous, Limits, Origin, Serve, Terms};
use super::proxied;
use super::socket::Socket;
use crate::telemetry::metrics::{Cut, ListenerSeries, ParseFailure};

/// The connection preface of an HTTP/2 client with prior knowledge.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A stop that awaits last requests closes a connection only after this time without one.
const LAST_REQUEST_WITHIN: Duration = Duration::from_secs(3);

/// Size of the buffer for protocol detection.
const READ_AHEAD_BYTES: usize = 1_024;

/// hyper's documented default for the number of headers in a request.
const HYPER_MAX_HEADERS: usize = 100;

/// Counts a connection as open until it is dropped.
struct Open<'a>(&'a ListenerSeries);

impl<'a> Open<'a> {
    fn of(series: &'a ListenerSeries) -> Self {
        series.opened();
        Self(series)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.closed();
    }
}

/// Serves a connection until it ends, or until `stopped` is set and the request in progress has its response. `proxy`
/// is the peer's address if it must send a PROXY protocol header.
pub(super) async fn serve<S: Serve>(
    accepted: Accepted,
    remote: Option<IpAddr>,
    proxy: Option<IpAddr>,
    terms: &Terms,
    service: S,
    calls: Arc<Calls>,
    mut stopped: watch::Receiver<bool>,
) {
    let _open = Open::of(&terms.series);
    let begun = tokio::select! {
        biased;
        begun = begin(accepted, remote, proxy, terms, &service) => begun,
        () = closable(&mut stopped, &calls, || false) => None,
    };
    let Some(Begun { socket, read_ahead, is_http2, origin }) = begun else { return };
    let follow = if is_http2 {
        Follow::Http2(Frames::after(PREFACE.len()))
    } else {
        Follow::Http1(Framing::new())
    };
    let limits = &terms.limits;
    let patience = Patience { head: limits.header_timeout, write: limits.idle_timeout };
    let series = &terms.series;
    let opening = Mutex::new(read_ahead.clone());
    let (stream, heads) = HeadWatch::new(socket, read_ahead, follow, patience, Arc::clone(series));
    match &limits.http2 {
        Some(own) if is_http2 => {
            // Boxed, because the HTTP/2 state is large and few connections need it.
            let serving = http2::serve(
                (stream, heads),
                (limits, own),
                &service,
                &origin,
                &calls,
                series,
                &mut stopped,
            );
            Box::pin(serving).await;
        }
        Some(_) | None => {
            let requests = service_fn(|mut request: Request<Incoming>| {
                // A later failure is not this request's.
                *lock(&opening) = Bytes::new();
                if heads.next_is_ambiguous() {
                    series.parse_failed(ParseFailure::Ambiguous);
                    request.extensions_mut().insert(Ambiguous);
                }
                Call::begin(&calls).until_closing(service.serve(request, origin.clone()))
            });
            let connection = http1_of(limits, S::ALLOWS_HALF_CLOSE)
                .serve_connection(TokioIo::new(stream), requests);
            let (mut connection, closing) =
                (pin!(connection), closable(&mut stopped, &calls, || heads.is_partial()));
            let served = match finish(connection.as_mut(), closing).await {
                Some(served) => served,
                None => {
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            };
            if let Err(error) = served {
                report(&error, series, (&service, origin.remote), &lock(&opening));
            }
        }
    }
}

fn report(
    error: &hyper::Error,
    series: &ListenerSeries,
    (service, remote): (&impl Serve, Option<IpAddr>),
    opening: &[u8],
) {
    if error.is_timeout() {
        series.cut(Cut::Idle);
    } else if error.is_parse() {
        service.connection_failed(ConnectionFailure::Http, remote, opening);
    }
    debug!(%error, "a connection ended early");
}

fn http1_of(limits: &Limits, allows_half_close: bool) -> http1::Builder {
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
struct Begun {
    socket: Socket,
    read_ahead: Bytes,
    is_http2: bool,
    origin: Origin,
}

/// Performs the handshake and detects the protocol. Returns `None` if the connection fails or times out first.
async fn begin(
    mut accepted: Accepted,
    mut remote: Option<IpAddr>,
    proxy: Option<IpAddr>,
    terms: &Terms,
    service: &impl Serve,
) -> Option<Begun> {
    if let (Accepted::Tcp(stream), Some(proxy)) = (&mut accepted, proxy) {
        remote = Some(proxied::client(stream, proxy, terms, service).await?);
    }
    let (mut socket, peer) = match (accepted, &terms.tls) {
        (Accepted::Tcp(stream), Some(tls)) => {
            let report =
                |failure, opening: &[u8]| service.connection_failed(failure, remote, opening);
            let encrypted = tls.handshake(stream, report).await?;
            let (socket, peer) = (Socket::Tls(Box::new(encrypted.stream)), encrypted.peer);
            if encrypted.is_http2 {
                let origin = Origin { remote, peer };
                return Some(Begun { socket, read_ahead: Bytes::new(), is_http2: true, origin });
            }
            (socket, peer)
        }
        (Accepted::Tcp(stream), None) => (Socket::Tcp(stream), None),
        (Accepted::Unix(stream), _) => (Socket::Unix(stream), None),
    };
    // The first bytes also identify the request of a connection that fails in the parser.
    match read_ahead(&mut socket, &terms.limits).await {
        Ok(read_ahead) => {
            let may_be_http2 = terms.limits.http2.is_some() && terms.tls.is_none();
            let is_http2 = may_be_http2 && read_ahead.starts_with(PREFACE);
            Some(Begun { socket, read_ahead, is_http2, origin: Origin { remote, peer } })
        }
        Err(NoBeginning::Late(cut)) => {
            terms.series.cut(cut);
            None
        }
        Err(NoBeginning::Broken(error)) => {
            debug!(%error, "a connection ended before its first request");
            None
        }
    }
}

enum NoBeginning {
    Late(Cut),
    Broken(io::Error),
}

/// Reads until it can decide whether the connection starts with the HTTP/2 preface.
async fn read_ahead(socket: &mut Socket, limits: &Limits) -> Result<Bytes, NoBeginning> {
    let mut read = BytesMut::with_capacity(READ_AHEAD_BYTES);
    let (mut limit, mut cut) = (limits.idle_timeout, Cut::Idle);
    let mut since = Instant::now();
    loop {
        let count = match timeout_at(since + limit, socket.read_buf(&mut read)).await {
            Ok(Ok(count)) => count,
            Ok(Err(error)) => return Err(NoBeginning::Broken(error)),
            Err(_elapsed) => return Err(NoBeginning::Late(cut)),
        };
        let could_be = PREFACE.starts_with(&read) && read.len() < PREFACE.len();
        if count == 0 || !could_be {
            return Ok(read.freeze());
        }
        if cut == Cut::Idle {
            (limit, cut, since) = (limits.header_timeout, Cut::SlowHead, Instant::now());
        }
    }
}

/// Completes once the connection must close, and no last request is expected any more.
async fn closable(
    stopped: &mut watch::Receiver<bool>,
    calls: &Calls,
    is_in_head: impl Fn() -> bool,
) {
    drop(stopped.wait_for(|stopped| *stopped).await);
    while calls.is_last() {
        calls.idle(LAST_REQUEST_WITHIN).await;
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
