//! A request body of known length, built from several buffers.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};

use ankusa_core::ports::{BlobBody, BlobError};
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tokio::time::{Instant, timeout_at};

/// A body that sends its buffers unchanged and in order, with a `content-length` and never chunked.
pub struct PiecesBody {
    pieces: VecDeque<Bytes>,
    remaining: u64,
}

impl PiecesBody {
    pub fn new(pieces: &[Bytes]) -> Self {
        let pieces: VecDeque<Bytes> =
            pieces.iter().filter(|piece| !piece.is_empty()).cloned().collect();
        let remaining = pieces.iter().map(len).sum();
        Self { pieces, remaining }
    }
}

/// Reads `range` of a body before the deadline. The body's source can hang too.
///
/// # Errors
/// `deadline`, or the read failed.
pub(crate) async fn read_in_time(
    body: &BlobBody,
    range: Range<u64>,
    deadline: impl Into<Option<Instant>>,
) -> Result<Vec<Bytes>, BlobError> {
    match deadline.into() {
        None => body.read(range).await,
        Some(deadline) => {
            timeout_at(deadline, body.read(range)).await.unwrap_or(Err(BlobError::Deadline))
        }
    }
}

/// Returns the total length in bytes.
pub fn total(pieces: &[Bytes]) -> u64 {
    pieces.iter().map(len).sum()
}

pub(crate) fn len(piece: &Bytes) -> u64 {
    u64::try_from(piece.len()).unwrap_or(u64::MAX)
}

impl Body for PiecesBody {
    type Data = Bytes;
    type Error = !;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, !>>> {
        let Some(piece) = self.pieces.pop_front() else { return Poll::Ready(None) };
        self.remaining -= len(&piece);
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining)
    }
}
