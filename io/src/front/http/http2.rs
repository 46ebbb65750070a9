//! Serves one HTTP/2 connection, within limits.
//!
//! Frames delimit requests, so the ambiguities of HTTP/1.1 cannot occur. But one connection carries many requests, and a
//! request costs the client less than it costs the node. Every quantity that a client controls therefore has a limit:
//! concurrent streams, unread bytes, header and frame sizes, and stream resets. A connection is closed if it has no request
//! for the idle timeout, or if its client does not read responses.

mod abandoned;
mod disconnect;

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::ports::lock;
use hyper::Request;
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::debug;

use self::abandoned::{AbandonedRequests, ResumableRequest};
use self::disconnect::DisconnectWatch;
use super::calls::ActiveRequest;
use super::connection::ConnectionContext;
use super::head_watch::{HeadStatus, HeadWatch};
use super::listener::{Limits, Origin, Serve};
use super::series::{Cut, ListenerSeries, ParseFailure};
use super::socket::Socket;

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

/// The reason that the node closes a connection.
enum CloseReason {
    /// A stop or an eviction.
    Requested,
    Limit(Cut),
}

/// Serves a connection until it ends, or until `stopped` is set and every request in progress has its response.
pub(super) async fn serve<S: Serve>(
    stream: HeadWatch<Socket>,
    heads: HeadStatus,
    http2_limits: &Http2Limits,
    context: ConnectionContext<'_, S>,
) {
    let ConnectionContext { terms, service, origin, activity, .. } = context;
    let (stream, disconnected) = DisconnectWatch::new(stream);
    let (abandon, mut abandoned) = AbandonedRequests::new();

    let streams = Arc::new(Mutex::new(JoinSet::new()));
    let requests = service_fn(|request: Request<Incoming>| {
        let service = service.clone();
        let origin = origin.clone();
        let response = async move { service.serve(request, origin).await };
        ResumableRequest::new(ActiveRequest::begin(activity).until(response), abandon.clone())
    });
    let connection = builder(StreamExecutor(Arc::downgrade(&streams)), &terms.limits, http2_limits)
        .serve_connection(TokioIo::new(stream), requests);
    let mut connection = Box::pin(connection);

    // A reset frees its stream, and a client can continue to reset during a graceful close.
    let max_abandoned = http2_limits.max_resets.saturating_add(http2_limits.max_streams as usize);
    let shut_down = http2::Connection::graceful_shutdown;
    tokio::select! {
        biased;
        () = abandoned.resume_up_to(max_abandoned) => {}
        () = drive(connection.as_mut(), shut_down, heads, http2_limits, context) => {}
        last_read = disconnected => if let Err(error) = last_read {
            debug!(%error, "an HTTP/2 connection ended early");
        }
    }

    // The remaining requests read what has arrived. Dropping the connection then fails those that need more.
    let mut remaining = std::mem::take(&mut *lock(&streams));
    remaining.shutdown().await;
    abandoned.resume_waiting();
    let _ = timeout(S::READS_BODY_WITHIN, abandoned.finish()).await;
    drop(connection);
    abandoned.finish().await;
}

/// Polls a connection until it ends, and calls `shut_down` at a stop or a limit.
async fn drive<C: Future<Output = hyper::Result<()>>>(
    mut connection: Pin<&mut C>,
    shut_down: impl FnOnce(Pin<&mut C>),
    heads: HeadStatus,
    http2_limits: &Http2Limits,
    context: ConnectionContext<'_, impl Serve>,
) {
    let ConnectionContext { terms, service, origin, activity, stopped } = context;
    let report_end = |served| report_end(served, service, origin, &terms.series);

    // Serve until the connection ends by itself, or must close.
    let max_resets = u64::try_from(http2_limits.max_resets).unwrap_or(u64::MAX);
    let reason = tokio::select! {
        biased;
        served = connection.as_mut() => return report_end(served),
        _ = stopped.wait_for(|stopped| *stopped) => CloseReason::Requested,
        () = heads.more_resets_than(max_resets) => CloseReason::Limit(Cut::Resets),
        () = activity.idle(terms.limits.idle_timeout) => CloseReason::Limit(Cut::Idle),
    };

    shut_down(connection.as_mut());
    match reason {
        CloseReason::Requested => {
            // A graceful close waits for the client's reply to a ping, which a dead client never sends.
            let unresponsive = async {
                sleep(CLOSE_WITHIN).await;
                activity.idle(CLOSE_WITHIN).await;
            };
            tokio::select! {
                biased;
                served = connection => report_end(served),
                () = unresponsive => {}
            }
        }
        CloseReason::Limit(cut) => {
            terms.series.cut(cut);
            if let Ok(served) = timeout(CLOSE_WITHIN, connection).await {
                report_end(served);
            }
        }
    }
}

fn builder(
    executor: StreamExecutor,
    limits: &Limits,
    http2_limits: &Http2Limits,
) -> http2::Builder<StreamExecutor> {
    let header_bytes = limits.max_header_bytes.saturating_add(HEADER_SLACK_BYTES);
    let mut builder = http2::Builder::new(executor);
    builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(http2_limits.max_streams)
        .initial_stream_window_size(http2_limits.stream_window_bytes)
        .initial_connection_window_size(http2_limits.connection_window_bytes)
        .max_frame_size(http2_limits.max_frame_bytes)
        .max_header_list_size(u32::try_from(header_bytes).unwrap_or(u32::MAX))
        .max_pending_accept_reset_streams(http2_limits.max_resets)
        .max_local_error_reset_streams(http2_limits.max_resets)
        .max_send_buf_size(SEND_BUFFER_BYTES);
    builder
}

/// Logs the error that has ended a connection, if there is one.
fn report_end(
    served: hyper::Result<()>,
    service: &impl Serve,
    origin: &Origin,
    series: &ListenerSeries,
) {
    let Err(error) = served else { return };

    // Count only protocol errors. The others are disconnects.
    if is_protocol_error(&error) {
        series.parse_failed(ParseFailure::Invalid);
        service.connection_failed(ConnectionFailure::Http, origin.remote, &[]);
    }
    debug!(%error, "an HTTP/2 connection ended early");
}

/// Whether this side detected a protocol violation by the peer.
fn is_protocol_error(error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error);
    source.is_some_and(|source| !source.is::<std::io::Error>()) && !error.is_timeout()
}

/// Runs the requests of one connection.
#[derive(Clone)]
struct StreamExecutor(Weak<Mutex<JoinSet<()>>>);

impl<F> Executor<F> for StreamExecutor
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    fn execute(&self, stream: F) {
        // If the connection is gone, the response has no recipient.
        let Some(streams) = self.0.upgrade() else { return };
        let mut streams = lock(&streams);

        // The set keeps the result of a finished request until it is joined.
        while streams.try_join_next().is_some() {}
        streams.spawn(async move {
            stream.await;
        });
    }
}
