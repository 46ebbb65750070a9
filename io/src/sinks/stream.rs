//! The byte stream below the HTTP client. It records how much of a request was written, which the client does not report.
//!
//! A worker may respond before it has read the request body, and then close the connection. The stream makes two things
//! possible: reading that response although writes fail, and knowing whether the complete request was written. It also
//! applies the [spelling](super::spelling) of the request's header names.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use ankusa_actors::ports::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::spelling::SpelledNames;

/// The size of the reads that discard a response, in bytes.
const DISCARD_BYTES: usize = 8 << 10;

pub(super) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// An open connection, before any HTTP: TCP, possibly with a proxy tunnel and TLS on top.
pub(super) type Stream = Box<dyn Io>;

/// The progress of the current request. The HTTP client owns the stream, so its caller reads the progress from here. Both
/// run in one task, so the flags need no ordering.
#[derive(Default)]
pub(super) struct RequestProgress {
    is_written: AtomicBool,
    discards_response: AtomicBool,
    /// Taken by the first write of the request.
    names: Mutex<Option<SpelledNames>>,
}

impl RequestProgress {
    /// Starts a new request.
    pub(super) fn reset(&self, names: Option<SpelledNames>) {
        *lock(&self.names) = names;
        self.is_written.store(false, Relaxed);
    }

    /// Whether the operating system has accepted the complete request.
    pub(super) fn is_written(&self) -> bool {
        self.is_written.load(Relaxed)
    }

    /// Discards all further input, until the worker closes the connection. Without this, a worker that is blocked on its
    /// response would never read the request, and closing a socket with unread input would reset the connection and lose
    /// the end of the request.
    pub(super) fn discard_response(&self) {
        self.discards_response.store(true, Relaxed);
    }
}

/// A [`Stream`] that reports its [`RequestProgress`].
pub(super) struct TrackedStream {
    stream: Stream,
    progress: Arc<RequestProgress>,
    /// Bytes were written since the last flush. The client flushes once its buffer, which holds the entire body, is empty.
    is_writing: bool,
    /// After a write error, writes are discarded, and reads return the error once the input has ended.
    write_error: Option<io::Error>,
    has_failed: bool,
    /// The unwritten part of the request's head with its names respelled. Empty if the client's own bytes are written.
    spelled_head: Vec<u8>,
}

impl TrackedStream {
    pub(super) fn new(stream: Stream, progress: Arc<RequestProgress>) -> Self {
        Self {
            stream,
            progress,
            is_writing: false,
            write_error: None,
            has_failed: false,
            spelled_head: Vec::new(),
        }
    }

    fn poll_write_slices(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let all = slices.iter().map(|slice| slice.len()).sum();
        self.poll_output(context, all, |stream, context| {
            stream.poll_write_vectored(context, slices)
        })
    }

    /// Runs a write or flush. If it fails, returns `success` instead, because the client would drop the connection without
    /// reading the response that has already arrived.
    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        success: T,
        output: impl FnOnce(Pin<&mut Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.has_failed {
            return Poll::Ready(Ok(success));
        }
        match output(Pin::new(&mut self.stream), context) {
            Poll::Ready(Ok(done)) => Poll::Ready(Ok(done)),
            Poll::Ready(Err(error)) => {
                self.write_error = Some(error);
                self.has_failed = true;
                Poll::Ready(Ok(success))
            }
            Poll::Pending => {
                // The worker may not read until its response has been read.
                let _ = self.poll_discard(context);
                Poll::Pending
            }
        }
    }

    /// Reads to the end of the input, if the response is to be discarded.
    fn poll_discard(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while self.progress.discards_response.load(Relaxed) {
            let mut bytes = [0; DISCARD_BYTES];
            let mut buffer = ReadBuf::new(&mut bytes);
            let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer));
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl AsyncRead for TrackedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if buffer.filled().len() > before {
            return Poll::Ready(Ok(()));
        }

        // The input has ended.
        match self.write_error.take() {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncWrite for TrackedStream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.is_writing = true;
        self.progress.is_written.store(false, Relaxed);

        // Until the head is written, the client's first slice is the rest of it.
        let Some((head, body)) = slices.split_first() else { return Poll::Ready(Ok(0)) };
        let names = lock(&self.progress.names).take();
        if let Some(names) = names {
            self.spelled_head = head.to_vec();
            names.apply(&mut self.spelled_head);
        } else if self.spelled_head.is_empty() || !self.spelled_head.eq_ignore_ascii_case(head) {
            self.spelled_head.clear();
            return self.poll_write_slices(context, slices);
        }

        let mut spelled_head = std::mem::take(&mut self.spelled_head);
        let spelled = [&[IoSlice::new(&spelled_head)], body].concat();
        let written = self.poll_write_slices(context, &spelled);
        if let Poll::Ready(Ok(bytes)) = written {
            spelled_head.drain(..bytes.min(spelled_head.len()));
        }
        self.spelled_head = spelled_head;
        written
    }

    /// Always true, so that the client never copies a body into its own buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_output(context, (), |stream, context| stream.poll_flush(context)))?;
        if std::mem::take(&mut self.is_writing) && !self.has_failed {
            self.progress.is_written.store(true, Relaxed);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_output(context, (), |stream, context| stream.poll_shutdown(context)))?;
        self.poll_discard(context).map(Ok)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn a_spelling_survives_partial_writes_and_ends_with_its_request() {
        const REQUEST: &str = "POST / HTTP/1.1\r\nx-event: 1\r\n\r\n";
        let (near, mut far) = duplex(3);
        let progress = Arc::<RequestProgress>::default();
        let mut stream = TrackedStream::new(Box::new(near), Arc::clone(&progress));
        let write = async move {
            for names in [Some(SpelledNames("X-EVENT".into())), None] {
                progress.reset(names);
                stream.write_all(REQUEST.as_bytes()).await.unwrap();
            }
            drop(stream);
        };

        let mut received = String::new();
        let ((), read) = tokio::join!(write, far.read_to_string(&mut received));
        read.unwrap();
        assert_eq!(received, REQUEST.replace("x-event", "X-EVENT") + REQUEST);
    }
}
