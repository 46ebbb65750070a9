//! Finishes the requests whose client has stopped waiting.
//!
//! hyper drops an HTTP/2 request when the client resets its stream or disconnects. A provider does that at its timeout, and may
//! never retry. As over HTTP/1.1, a complete hook must still be stored, and an incomplete one must count as rejected.

use std::future::{Future, pending};
use std::pin::Pin;
use std::task::{Context, Poll};

use ankusa_actors::ports::panics;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;

/// The remaining work of a request whose response has no recipient.
type AbandonedRequest = BoxFuture<'static, ()>;

/// The abandoned requests of one connection.
pub(super) struct AbandonedRequests {
    receiver: UnboundedReceiver<AbandonedRequest>,
    tasks: JoinSet<bool>,
}

impl AbandonedRequests {
    pub(super) fn new() -> (UnboundedSender<AbandonedRequest>, Self) {
        let (sender, receiver) = unbounded_channel();
        (sender, Self { receiver, tasks: JoinSet::new() })
    }

    /// Resumes each request when it is abandoned. Returns once more than `limit` are running.
    pub(super) async fn resume_up_to(&mut self, limit: usize) {
        while self.tasks.len() <= limit {
            let Some(request) = self.receiver.recv().await else { return pending().await };
            self.resume(request);
            while self.tasks.try_join_next().is_some() {}
        }
    }

    /// Resumes the requests that have been abandoned so far.
    pub(super) fn resume_waiting(&mut self) {
        while let Ok(request) = self.receiver.try_recv() {
            self.resume(request);
        }
    }

    /// Waits for the end of every resumed request.
    pub(super) async fn finish(&mut self) {
        while self.tasks.join_next().await.is_some() {}
    }

    fn resume(&mut self, request: AbandonedRequest) {
        // The first poll reads the buffered body. It cannot wait for a task, because the end of the connection fails every
        // unread body, even a complete one.
        let mut request = Box::pin(panics(request));
        if request.as_mut().now_or_never().is_none() {
            self.tasks.spawn(request);
        }
    }
}

/// A request that moves to [`AbandonedRequests`] if it is dropped before its end.
pub(super) struct ResumableRequest<F: Future + Send + 'static> {
    /// `None` once it has completed or panicked.
    request: Option<Pin<Box<F>>>,
    abandon: UnboundedSender<AbandonedRequest>,
}

impl<F: Future + Send + 'static> ResumableRequest<F> {
    pub(super) fn new(request: F, abandon: UnboundedSender<AbandonedRequest>) -> Self {
        Self { request: Some(Box::pin(request)), abandon }
    }
}

impl<F: Future + Send + 'static> Future for ResumableRequest<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let Some(mut request) = self.request.take() else { return Poll::Pending };
        let response = request.as_mut().poll(context);
        if response.is_pending() {
            self.request = Some(request);
        }
        response
    }
}

impl<F: Future + Send + 'static> Drop for ResumableRequest<F> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            // The send fails only if the listener has aborted the connection.
            let _ = self.abandon.send(request.map(drop).boxed());
        }
    }
}
