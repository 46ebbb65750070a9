//! A stream wrapper that hides a client's disconnect from hyper, and reports it to the connection's task.
//!
//! hyper starts HTTP/2 requests only while it waits for the stream, and discards the others when the connection ends. After a
//! stall of the node, a complete request and the disconnect are read together, so the request would never start.

use std::future::{Future, pending};
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

pub(super) struct DisconnectWatch<T> {
    stream: T,
    /// Gets the result of the last read, or is dropped when hyper starts to close the stream.
    disconnected: Option<oneshot::Sender<io::Result<()>>>,
    /// hyper may close the stream once the receiver is dropped.
    may_close: oneshot::Sender<()>,
}

impl<T> DisconnectWatch<T> {
    /// The future returns the result of the last read. Reads stay pending from then on, so its owner must drop the stream.
    ///
    /// It must run in the same task as the connection. Then it runs only after hyper has started every request that it has read.
    pub(super) fn new(stream: T) -> (Self, impl Future<Output = io::Result<()>>) {
        let (disconnected, last_read) = oneshot::channel();
        let (may_close, close_guard) = oneshot::channel();
        let watch = async move {
            if let Ok(last_read) = last_read.await {
                return last_read;
            }
            drop(close_guard);
            pending().await
        };
        (Self { stream, disconnected: Some(disconnected), may_close }, watch)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for DisconnectWatch<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.disconnected.is_none() {
            return Poll::Pending;
        }

        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if read.is_ok() && (buffer.filled().len() > before || buffer.remaining() == 0) {
            return Poll::Ready(read);
        }

        if let Some(disconnected) = self.disconnected.take() {
            let _ = disconnected.send(read);
        }
        Poll::Pending
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for DisconnectWatch<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        Poll::Ready(ignore_disconnect(written, bytes.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices));
        Poll::Ready(ignore_disconnect(written, slices.iter().map(|slice| slice.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(context));
        Poll::Ready(ignore_disconnect(flushed, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // hyper also closes by itself, after a GOAWAY or too many resets, and may still have requests to start.
        self.disconnected = None;
        ready!(self.may_close.poll_closed(context));

        let closed = ready!(Pin::new(&mut self.stream).poll_shutdown(context));
        Poll::Ready(ignore_disconnect(closed, ()))
    }
}

/// Discards the output for a client that is gone, so that the rest of its input is still read.
fn ignore_disconnect<R>(written: io::Result<R>, success: R) -> io::Result<R> {
    let disconnects = [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset, ErrorKind::NotConnected];
    match written {
        Err(error) if disconnects.contains(&error.kind()) => Ok(success),
        written => written,
    }
}
