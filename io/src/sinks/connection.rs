//! One connection to a worker, driven by the attempt that holds it.
//!
//! It has no task of its own, so the request and the response stay on one thread, and cancelling the attempt closes it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use ankusa_actors::model::reply::{DropCause, MAX_REPLY_BYTES};
use bytes::Bytes;
use futures_util::TryFutureExt;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;

use super::stream::{RequestProgress, Stream, TrackedStream};

/// A request body up to this size fits in the worker's receive window, so none of it can still wait in the node's socket
/// when the response arrives. In bytes.
const SMALL_BODY_BYTES: u64 = 32 << 10;

/// The request of a delivery.
pub(super) type Outgoing = Request<Full<Bytes>>;

/// A request that got no response.
pub(super) struct SendFailure {
    pub(super) error: hyper::Error,
    /// The connection closed before any of the request was sent.
    pub(super) is_unsent: bool,
}

/// HTTP/1.1, one request at a time.
pub(super) struct WorkerConnection {
    sender: SendRequest<Full<Bytes>>,
    driver: Driver,
    progress: Arc<RequestProgress>,
    has_large_body: bool,
}

impl WorkerConnection {
    pub(super) async fn over(stream: Stream) -> hyper::Result<Self> {
        let progress = Arc::<RequestProgress>::default();
        let stream = TokioIo::new(TrackedStream::new(stream, Arc::clone(&progress)));
        // Only the status matters, so a malformed response header must not fail a delivery.
        let (sender, driver) = http1::Builder::new()
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .handshake(stream)
            .await?;
        Ok(Self { sender, driver: Driver(Some(Box::new(driver))), progress, has_large_body: false })
    }

    pub(super) fn progress(&self) -> &Arc<RequestProgress> {
        &self.progress
    }

    /// Completes when the worker closes a connection that has no request yet.
    pub(super) async fn closed(&mut self) {
        self.driver.until_closed_or(|| false).await;
    }

    /// Sends a request and waits for the response head, which can arrive before the request is completely written.
    pub(super) fn send(
        &mut self,
        request: Outgoing,
    ) -> impl Future<Output = Result<Response<Incoming>, SendFailure>> {
        self.progress.reset(request.extensions().get().cloned());
        self.has_large_body = request.body().size_hint().lower() > SMALL_BODY_BYTES;
        self.driver.until(self.sender.try_send_request(request)).map_err(|failure| SendFailure {
            is_unsent: failure.message().is_some(),
            error: failure.into_error(),
        })
    }

    /// Appends the response body to `start` until that has at least `bytes`. It keeps what was read if it is cancelled.
    pub(super) async fn read_start(
        &mut self,
        body: &mut Incoming,
        bytes: usize,
        start: &mut Vec<u8>,
    ) {
        while start.len() < bytes
            && let Some(Ok(frame)) = self.driver.until(body.frame()).await
        {
            start.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
    }

    /// Appends the complete response body to `bytes`. It keeps what was read if it fails or is cancelled.
    pub(super) async fn read_reply(
        &mut self,
        body: &mut Incoming,
        bytes: &mut Vec<u8>,
    ) -> Result<(), DropCause> {
        while let Some(frame) = self.driver.until(body.frame()).await {
            let frame = frame.map_err(|_closed| DropCause::Unreadable)?;
            bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
            if bytes.len() > MAX_REPLY_BYTES {
                return Err(DropCause::TooLarge);
            }
        }
        Ok(())
    }

    /// Reads the response body, up to `max_bytes`, and writes the rest of the request. Returns the connection if it can be
    /// reused.
    pub(super) async fn finish(mut self, body: Incoming, max_bytes: usize) -> Option<Self> {
        let is_complete = self.driver.until(read_body(body, max_bytes)).await;
        if !is_complete && self.has_large_body {
            self.progress.discard_response();
            // Without its sender, the client writes what it has buffered and shuts the stream down.
            drop(self.sender);
            self.driver.until_closed_or(|| false).await;
            return None;
        }

        let progress = &self.progress;
        self.driver.until_closed_or(|| progress.is_written()).await;
        let is_reusable =
            progress.is_written() && self.driver.until(self.sender.ready()).await.is_ok();
        if is_reusable { Some(self) } else { None }
    }
}

/// Returns whether the body ended within `max_bytes`. Dropping an unfinished body closes the connection.
async fn read_body(mut body: Incoming, max_bytes: usize) -> bool {
    if usize::try_from(body.size_hint().lower()).is_ok_and(|announced| announced > max_bytes) {
        return false;
    }

    let mut read_bytes = 0_usize;
    while read_bytes < max_bytes {
        match body.frame().await {
            Some(Ok(frame)) => {
                read_bytes = read_bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
            }
            Some(Err(_)) => return false,
            None => return true,
        }
    }
    body.is_end_stream()
}

type HyperConnection = http1::Connection<TokioIo<TrackedStream>, Full<Bytes>>;

/// The future that reads and writes the socket; `None` once the socket is closed.
struct Driver(Option<Box<HyperConnection>>);

impl Driver {
    /// Drives the socket until `awaited` completes.
    async fn until<T>(&mut self, awaited: impl Future<Output = T>) -> T {
        let mut awaited = pin!(awaited);
        poll_fn(|context| {
            if let Poll::Ready(done) = awaited.as_mut().poll(context) {
                return Poll::Ready(done);
            }
            self.drive(context);
            awaited.as_mut().poll(context)
        })
        .await
    }

    /// Drives the socket until it closes or `is_done` holds.
    async fn until_closed_or(&mut self, is_done: impl Fn() -> bool) {
        poll_fn(|context| {
            if !is_done() {
                self.drive(context);
            }
            if is_done() || self.0.is_none() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        // Ignore the result: the waiting request receives the error, at the latest when the driver is dropped.
        self.0.take_if(|driver| Pin::new(driver).poll(context).is_ready());
    }
}
