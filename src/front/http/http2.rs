//! Serves one HTTP/2 connection, within limits.
//!
//! Frames delimit requests, so the ambiguities of HTTP/1.1 cannot occur. But one connection carries many requests, and a
//! request costs the client less than it costs the node. Every quantity that a client controls therefore has a limit:
//! concurrent streams, unread bytes, header and frame sizes, and stream resets. A connection is closed if it has no request
//! for the idle timeout, or if its client does not read responses.

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use hyper::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::calls::{Call, Calls};
use super::head_watch::{HeadWatch, Heads};
use super::listener::{Limits, Origin, Serve};
use super::socket::Socket;
use crate::telemetry::metrics::{Cut, ListenerSeries, ParseFailure};

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::ports::lock;

/// Amount by which a head may exceed its limit and still get a JSON error body. Beyond that, the library rejects it itself.
const HEADER_SLACK_BYTES: usize = 16 * 1024;

/// Maximum bytes of one response that are buffered for the client.
const SEND_BUFFER_BYTES: usize = 64 * 1024;

/// Time allowed for the graceful close of a connection that hit a limit or has no request.
const CLOSE_WITHIN: Duration = Duration::from_secs(1);

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    pub max_streams: u32,
    pub stream_window_bytes: u32,
    pub connection_window_bytes: u32,
    pub max_frame_bytes: u32,
    pub max_resets: usize,
}

/// Serves a connection until it ends, or until `stopped` is set and every request in progress has its response.
pub(super) async fn serve(
    (stream, heads): (HeadWatch<Socket>, Heads),
    (limits, own): (&Limits, &Http2Limits),
    service: &impl Serve,
    origin: &Origin,
    calls: &Arc<Calls>,
    series: &ListenerSeries,
    stopped: &mut watch::Receiver<bool>,
) {
    // Dropped with the connection, which aborts its running requests.
    let streams = Arc::new(Mutex::new(JoinSet::new()));
    let answering = service_fn(|request: Request<Incoming>| {
        let (service, origin) = (service.clone(), origin.clone());
        Call::begin(calls).until(async move { service.serve(request, origin).await })
    });
    let header_bytes = limits.max_header_bytes.saturating_add(HEADER_SLACK_BYTES);
    let connection = http2::Builder::new(Streams(Arc::downgrade(&streams)))
        .timer(TokioTimer::new())
        .max_concurrent_streams(own.max_streams)
        .initial_stream_window_size(own.stream_window_bytes)
        .initial_connection_window_size(own.connection_window_bytes)
        .max_frame_size(own.max_frame_bytes)
        .max_header_list_size(u32::try_from(header_bytes).unwrap_or(u32::MAX))
        .max_pending_accept_reset_streams(own.max_resets)
        .max_local_error_reset_streams(own.max_resets)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), answering);
    let mut connection = pin!(connection);
    let max_resets = u64::try_from(own.max_resets).unwrap_or(u64::MAX);
    let ended = |served| ended(served, (service, origin), series);
    let cut = tokio::select! {
        biased;
        served = connection.as_mut() => return ended(served),
        _ = stopped.wait_for(|stopped| *stopped) => None,
        () = heads.more_resets_than(max_resets) => Some(Cut::Resets),
        () = calls.idle(limits.idle_timeout) => Some(Cut::Idle),
    };
    connection.as_mut().graceful_shutdown();
    let Some(cut) = cut else {
        // A graceful close waits for the client's reply to a ping, which a dead client never sends.
        let abandoned = async {
            sleep(CLOSE_WITHIN).await;
            calls.idle(CLOSE_WITHIN).await;
        };
        return tokio::select! {
            biased;
            served = connection => ended(served),
            () = abandoned => {}
        };
    };
    series.cut(cut);
    if let Ok(served) = timeout(CLOSE_WITHIN, connection).await {
        ended(served);
    }
}

fn ended(
    served: hyper::Result<()>,
    (service, origin): (&impl Serve, &Origin),
    series: &ListenerSeries,
) {
    if let Err(error) = served {
        // Count only protocol errors. The others are disconnects.
        if error.source_is_protocol() {
            series.parse_failed(ParseFailure::Invalid);
            service.connection_failed(ConnectionFailure::Http, origin.remote, &[]);
        }
        debug!(%error, "an HTTP/2 connection ended early");
    }
}

trait Protocol {
    /// Whether this side detected a protocol violation by the peer.
    fn source_is_protocol(&self) -> bool;
}

impl Protocol for hyper::Error {
    fn source_is_protocol(&self) -> bool {
        let source = std::error::Error::source(self);
        source.is_some_and(|source| !source.is::<std::io::Error>()) && !self.is_timeout()
    }
}

/// Runs the requests of one connection.
#[derive(Clone)]
struct Streams(Weak<Mutex<JoinSet<()>>>);

impl<F> Executor<F> for Streams
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        // If the connection is gone, the response has no recipient.
        let Some(streams) = self.0.upgrade() else { return };
        let mut streams = lock(&streams);
        while streams.try_join_next().is_some() {}
        streams.spawn(async move {
            stream.await;
        });
    }
}
