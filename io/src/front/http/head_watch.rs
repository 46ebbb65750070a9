//! A stream wrapper that distinguishes an idle connection from one that sends a request head too slowly, reads responses
//! too slowly, or was rejected in the middle of a request.
//!
//! hyper has a single timer, from the last response to the end of the next head. An idle connection must be allowed
//! minutes, because a load balancer keeps its connections open that long, but a head that has begun gets only seconds. So
//! hyper's timer is set to the idle timeout, and this stream enforces the header timeout.
//!
//! The stream also times out a client that does not read its responses, which hyper would wait for forever. It delays the
//! close while a client is still sending, because the response would be lost with the connection. Finally, it adds a body
//! to the error responses that hyper generates itself.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use ankusa_actors::ports::lock;
use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use super::frames::Http2Framing;
use super::framing::Http1Framing;
use super::parser_errors;
use super::series::{Cut, ListenerSeries, ParseFailure};

/// Time that a client may keep sending after a rejection in the middle of its request, before the connection is closed.
const LINGER: Duration = Duration::from_secs(1);

/// Size of each read that discards such data.
const DISCARD_BYTES: usize = 8 * 1024;

/// The state that a connection's stream shares with its service.
#[derive(Clone, Debug)]
pub(super) struct HeadStatus(Arc<HeadState>);

#[derive(Debug)]
struct HeadState {
    /// Number of requests passed to the service.
    dispatched: AtomicU64,
    /// Index of the first ambiguous head, or `u64::MAX` if there is none.
    first_ambiguous: AtomicU64,
    /// Number of streams that the client has reset.
    resets: AtomicU64,
    /// Notified when `resets` changes.
    reset: Notify,
    /// A part of a head has arrived.
    is_partial: AtomicBool,
    /// The spelled header names of each HTTP/1 head that the service has not received yet.
    spelled_names: Mutex<VecDeque<Bytes>>,
}

impl HeadStatus {
    /// Counts a request and returns whether its head is ambiguous.
    pub(super) fn next_is_ambiguous(&self) -> bool {
        let number = self.0.dispatched.fetch_add(1, Ordering::Relaxed);
        self.0.first_ambiguous.load(Ordering::Relaxed) == number
    }

    /// Takes the header names that the next HTTP/1 request has spelled with capitals.
    pub(super) fn next_spelled_names(&self) -> Bytes {
        lock(&self.0.spelled_names).pop_front().unwrap_or_default()
    }

    pub(super) fn is_partial(&self) -> bool {
        self.0.is_partial.load(Ordering::Relaxed)
    }

    /// Completes once the client has reset more than `limit` streams.
    pub(super) async fn more_resets_than(&self, limit: u64) {
        while self.0.resets.load(Ordering::Relaxed) <= limit {
            self.0.reset.notified().await;
        }
    }
}

/// The timeouts of a stream.
#[derive(Clone, Copy, Debug)]
pub(super) struct StreamTimeouts {
    /// Time allowed for a head, from its first byte.
    pub(super) head: Duration,
    /// Time that a write may stay blocked by the client.
    pub(super) write: Duration,
}

/// The protocol-specific tracker of a connection.
#[derive(Debug)]
pub(super) enum RequestTracker {
    Http1(Http1Framing),
    Http2(Http2Framing),
}

impl RequestTracker {
    fn feed(&mut self, bytes: &[u8]) {
        match self {
            Self::Http1(framing) => framing.feed(bytes),
            Self::Http2(frames) => frames.feed(bytes),
        }
    }

    /// Returns the number of completed heads (HTTP/1.1) or frames (HTTP/2).
    fn heads(&self) -> u64 {
        match self {
            Self::Http1(framing) => framing.heads(),
            Self::Http2(frames) => frames.heads(),
        }
    }

    fn is_in_head(&self) -> bool {
        match self {
            Self::Http1(framing) => framing.is_in_head(),
            Self::Http2(frames) => frames.is_in_head(),
        }
    }

    fn resets(&self) -> u64 {
        match self {
            Self::Http1(_) => 0,
            Self::Http2(frames) => frames.resets(),
        }
    }

    fn first_ambiguous(&self) -> Option<u64> {
        match self {
            Self::Http1(framing) => framing.first_ambiguous(),
            // HTTP/2 frames carry their own lengths, so they are never ambiguous.
            Self::Http2(_) => None,
        }
    }

    /// Whether the client has no partially sent request. Always false for HTTP/2, where this is unknown.
    fn is_between_requests(&self) -> bool {
        match self {
            Self::Http1(framing) => framing.is_between_requests(),
            Self::Http2(_) => false,
        }
    }

    /// Returns the replacement for `written` if it ends in a response that the parser generated.
    fn with_error_body(&self, written: &[u8]) -> Option<(Vec<u8>, ParseFailure)> {
        match self {
            Self::Http1(framing) => {
                parser_errors::with_error_body(written, framing.is_in_request_line())
            }
            Self::Http2(_) => None,
        }
    }
}

/// A stream that tracks its position within a request.
pub(super) struct HeadWatch<T> {
    stream: T,
    /// Bytes already read for protocol detection.
    read_ahead: Bytes,
    /// The unsent part of the replacement for a parser-generated response.
    replacement: Bytes,
    timeouts: StreamTimeouts,
    tracker: RequestTracker,
    series: Arc<ListenerSeries>,
    heads: HeadStatus,
    /// Arrival time of the first byte of the current head.
    head_began_at: Option<Instant>,
    /// The header timeout. Set only for a head that did not arrive in one read.
    head_timer: Option<Pin<Box<Sleep>>>,
    /// The write timeout. Set only while a write is blocked.
    write_timer: Option<Pin<Box<Sleep>>>,
    /// The linger timeout. Set only while the client is still sending a rejected request.
    linger_timer: Option<Pin<Box<Sleep>>>,
    /// The client has closed its sending side.
    is_at_eof: bool,
}

impl<T> HeadWatch<T> {
    /// Wraps a connection from which `read_ahead` has already been read.
    pub(super) fn new(
        stream: T,
        read_ahead: Bytes,
        tracker: RequestTracker,
        timeouts: StreamTimeouts,
        series: Arc<ListenerSeries>,
    ) -> (Self, HeadStatus) {
        let heads = HeadStatus(Arc::new(HeadState {
            dispatched: AtomicU64::new(0),
            first_ambiguous: AtomicU64::new(u64::MAX),
            resets: AtomicU64::new(0),
            reset: Notify::new(),
            is_partial: AtomicBool::new(false),
            spelled_names: Mutex::default(),
        }));

        let watch = Self {
            stream,
            read_ahead,
            replacement: Bytes::new(),
            timeouts,
            tracker,
            series,
            heads: heads.clone(),
            head_began_at: None,
            head_timer: None,
            write_timer: None,
            linger_timer: None,
            is_at_eof: false,
        };
        (watch, heads)
    }

    /// Returns an error once the current head has exceeded the header timeout.
    fn poll_head_timeout(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let Some(head_began_at) = self.head_began_at else { return Poll::Pending };
        let deadline = head_began_at + self.timeouts.head;
        let head_timer = self.head_timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        ready!(head_timer.as_mut().poll(context));

        self.series.cut(Cut::SlowHead);
        Poll::Ready(io::Error::new(
            io::ErrorKind::TimedOut,
            "timed out reading the request headers",
        ))
    }

    /// Processes the bytes of one read, and publishes the result to the service.
    fn track(&mut self, bytes: &[u8]) {
        self.is_at_eof |= bytes.is_empty();
        let heads_before = self.tracker.heads();
        let resets_before = self.tracker.resets();
        self.tracker.feed(bytes);

        let shared = &*self.heads.0;
        if self.tracker.resets() != resets_before {
            shared.resets.store(self.tracker.resets(), Ordering::Relaxed);
            shared.reset.notify_one();
        }
        if let Some(number) = self.tracker.first_ambiguous() {
            shared.first_ambiguous.store(number, Ordering::Relaxed);
        }
        if let RequestTracker::Http1(framing) = &mut self.tracker
            && framing.heads() != heads_before
        {
            lock(&shared.spelled_names).extend(framing.take_spelled_names());
        }

        // One read can end a head and begin the next, which gets a timeout of its own.
        if self.tracker.heads() != heads_before || !self.tracker.is_in_head() {
            self.head_began_at = None;
            self.head_timer = None;
        }
        if self.tracker.is_in_head() {
            self.head_began_at.get_or_insert_with(Instant::now);
        }
        shared.is_partial.store(self.head_began_at.is_some(), Ordering::Relaxed);
    }

    /// Passes the result of a write through, or returns an error once the write has been blocked for too long.
    fn with_write_timeout<R>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<R>>,
    ) -> Poll<io::Result<R>> {
        if written.is_ready() {
            self.write_timer = None;
            return written;
        }

        let write_timer =
            self.write_timer.get_or_insert_with(|| Box::pin(sleep(self.timeouts.write)));
        ready!(write_timer.as_mut().poll(context));

        self.series.cut(Cut::SlowReader);
        let text = "the client is not reading its responses";
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, text)))
    }
}

impl<T: AsyncWrite + Unpin> HeadWatch<T> {
    /// If `written` ends in a parser-generated response, queues its replacement for the next flush and returns true.
    fn replace_parser_response(&mut self, written: &[u8]) -> bool {
        let Some((response, failure)) = self.tracker.with_error_body(written) else { return false };
        self.series.parse_failed(failure);
        self.replacement = Bytes::from(response);
        true
    }

    fn poll_write_replacement(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.replacement.has_remaining() {
            let written = Pin::new(&mut self.stream).poll_write(context, &self.replacement);
            match ready!(self.with_write_timeout(context, written)) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(count) => self.replacement.advance(count),
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> HeadWatch<T> {
    /// Discards input until the client stops sending or `LINGER` expires.
    fn poll_linger(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let linger_timer = self.linger_timer.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        let mut discarded = [0; DISCARD_BYTES];
        while linger_timer.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            match ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => {}
                Ok(()) | Err(_) => break,
            }
        }
        Poll::Ready(())
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for HeadWatch<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.read_ahead.is_empty() {
            let count = self.read_ahead.len().min(buffer.remaining());
            let bytes = self.read_ahead.split_to(count);
            buffer.put_slice(&bytes);
            self.track(&bytes);
            return Poll::Ready(Ok(()));
        }

        let before = buffer.filled().len();
        if let Poll::Ready(read) = Pin::new(&mut self.stream).poll_read(context, buffer) {
            self.track(buffer.filled().get(before..).unwrap_or_default());
            return Poll::Ready(read);
        }

        self.poll_head_timeout(context).map(Err)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for HeadWatch<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.replace_parser_response(bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.with_write_timeout(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // Two slices are a head and a body, and the parser's own responses have no body.
        if let [only] = bytes
            && self.replace_parser_response(only)
        {
            return Poll::Ready(Ok(only.len()));
        }
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.with_write_timeout(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_replacement(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // The linger begins only after these two steps, so a later poll skips them.
        if self.linger_timer.is_none() {
            ready!(self.poll_write_replacement(context))?;
            ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
        }

        // Closing with unread data would reset the connection, and the client might not see the response.
        if !self.is_at_eof && !self.tracker.is_between_requests() {
            ready!(self.poll_linger(context));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUTS: StreamTimeouts =
        StreamTimeouts { head: Duration::from_secs(10), write: Duration::from_secs(20) };

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_left_alone_and_a_dribbled_head_is_not() {
        let (mut client, server) = duplex(64);
        let (mut watch, _heads) = self::watch(server);
        let writing = tokio::spawn(async move {
            sleep(Duration::from_secs(60)).await;
            for byte in *b"POST" {
                client.write_all(&[byte]).await.unwrap();
                sleep(Duration::from_secs(4)).await;
            }
            client
        });
        let mut byte = [0];
        for expected in *b"POS" {
            watch.read_exact(&mut byte).await.unwrap();
            assert_eq!(byte[0], expected);
        }
        let error = watch.read_exact(&mut byte).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        writing.abort();
    }

    fn watch<T>(stream: T) -> (HeadWatch<T>, HeadStatus) {
        watch_after("", stream)
    }

    fn watch_after<T>(read_ahead: &'static str, stream: T) -> (HeadWatch<T>, HeadStatus) {
        let (tracker, series) = (RequestTracker::Http1(Http1Framing::new()), Arc::default());
        HeadWatch::new(stream, Bytes::from_static(read_ahead.as_bytes()), tracker, TIMEOUTS, series)
    }

    /// Returns the time until a read fails, when `pieces` arrive four seconds apart.
    async fn cut_off_after(pieces: &[&[u8]]) -> Duration {
        let (mut client, server) = duplex(1_024);
        let (mut watch, _heads) = self::watch(server);
        let since = Instant::now();
        let reading = tokio::spawn(async move {
            let mut read = Vec::new();
            let _ = timeout(Duration::from_secs(1_000), watch.read_to_end(&mut read)).await;
            since.elapsed()
        });
        for piece in pieces {
            client.write_all(piece).await.unwrap();
            sleep(Duration::from_secs(4)).await;
        }
        reading.await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_head_has_its_time_from_its_first_byte_and_nothing_else_has() {
        const LEFT_ALONE: u64 = 1_000;
        for (pieces, expected) in [
            (&[&b"G"[..], b"E", b"T"][..], 10),
            // The second head begins with the piece that ends the first.
            (&[b"GET / HTTP/1.1\r\n", b"\r\nGET / HTTP/1.1\r\n"], 14),
            (&[b"GET / HTTP/1.1\r\n\r\n", b"GE", b"T"], 14),
            (&[b"GET / HTTP/1.1\r\n", b"\r\n"], LEFT_ALONE),
            (&[b"POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\n", b"1", b"2"], LEFT_ALONE),
            (&[b"POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n", b"1"], LEFT_ALONE),
            (&[], LEFT_ALONE),
        ] {
            assert_eq!(cut_off_after(pieces).await.as_secs(), expected, "{pieces:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_no_answers_is_given_up() {
        let (_client, server) = duplex(64);
        let (mut watch, _heads) = self::watch(server);
        watch.write_all(&[b'a'; 64]).await.unwrap();
        let since = Instant::now();
        let error = watch.write_all(b"b").await.unwrap_err();
        assert_eq!((error.kind(), since.elapsed()), (io::ErrorKind::TimedOut, TIMEOUTS.write));
    }

    /// Returns the duration of a shutdown when the client has sent `sent` and keeps sending.
    async fn shut_down_after(sent: &'static [u8]) -> Duration {
        let (mut client, server) = duplex(64);
        let (mut watch, _heads) = self::watch(server);
        client.write_all(sent).await.unwrap();
        watch.read_exact(&mut vec![0; sent.len()]).await.unwrap();
        let sending = tokio::spawn(async move {
            while client.write_all(&[b'x'; 64]).await.is_ok() {
                sleep(Duration::from_millis(1)).await;
            }
        });
        let since = Instant::now();
        watch.shutdown().await.unwrap();
        drop(watch);
        sending.await.unwrap();
        since.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_in_the_middle_of_a_request_is_not_cut_off_at_once() {
        let middle = b"POST / HTTP/1.1\r\ncontent-length: 9\r\n\r\nx";
        assert_eq!(shut_down_after(middle).await.as_millis() / 10, LINGER.as_millis() / 10);
        let between = b"GET / HTTP/1.1\r\n\r\n";
        assert!(shut_down_after(between).await < Duration::from_millis(10));
    }

    #[tokio::test(start_paused = true)]
    async fn the_service_learns_which_head_was_ambiguous() {
        let (mut client, server) = duplex(1_024);
        let (mut watch, heads) = self::watch(server);
        client.write_all(b"GET /1 HTTP/1.1\r\n\r\nGET /2 HTTP/1.1\n\n").await.unwrap();
        drop(client);
        watch.read_to_end(&mut Vec::new()).await.unwrap();
        let ambiguous = [(); 3].map(|()| heads.next_is_ambiguous());
        assert_eq!(ambiguous, [false, true, false]);
    }

    #[tokio::test]
    async fn what_was_read_ahead_comes_first_and_is_followed() {
        let (mut client, server) = duplex(64);
        let (mut watch, heads) = watch_after("GET /1 HTTP/1.1\n", server);
        client.write_all(b"\nrest").await.unwrap();
        drop(client);
        let mut read = String::new();
        watch.read_to_string(&mut read).await.unwrap();
        assert_eq!(read, "GET /1 HTTP/1.1\n\nrest");
        assert!(heads.next_is_ambiguous());
    }

    #[tokio::test]
    async fn an_answer_of_the_parsers_own_goes_out_with_its_body_at_the_next_flush() {
        // The buffer is smaller than the response.
        let (mut client, server) = duplex(16);
        let (mut watch, _heads) = self::watch(server);
        let reading = tokio::spawn(async move {
            let mut read = String::new();
            client.read_to_string(&mut read).await.unwrap();
            read
        });
        let bare = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-length: 0\r\n\r\n";
        assert_eq!(watch.write_vectored(&[io::IoSlice::new(bare)]).await.unwrap(), bare.len());
        watch.flush().await.unwrap();
        drop(watch);
        let expected = "HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\
            content-type: application/json\r\ncontent-length: 27\r\n\r\n{\"error\":\"invalid_request\"}";
        assert_eq!(reading.await.unwrap(), expected);
    }
}
