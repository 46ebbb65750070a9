//! Reads request bodies byte for byte, within a limit per body and a limit on all bodies that are being received.

use std::sync::atomic::AtomicU64;

use ankusa_actors::edge::BodyFailure;
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use prometheus_client::metrics::gauge::Gauge;

/// Maximum bytes preallocated for a body based on its declared length.
const MAX_RESERVED_BYTES: usize = 64 * 1024;

/// The memory budget of all bodies that are being received. Bytes count only once they arrive, so a client cannot exhaust
/// the budget by declaring a length.
#[derive(Clone, Debug)]
pub struct BodyMemory {
    used_bytes: Gauge<u64, AtomicU64>,
    max_bytes: u64,
}

/// The reason that a body was not read completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyError {
    Failed(BodyFailure),
    /// The shared memory budget is exhausted.
    NoRoom,
}

impl BodyMemory {
    /// Creates a budget of `max_bytes` that tracks its usage in the gauge `used_bytes`.
    pub fn new(max_bytes: usize, used_bytes: Gauge<u64, AtomicU64>) -> Self {
        Self { used_bytes, max_bytes: u64::try_from(max_bytes).unwrap_or(u64::MAX) }
    }

    /// Whether the budget is exhausted.
    pub(crate) fn is_full(&self) -> bool {
        self.used_bytes.get() >= self.max_bytes
    }

    /// Whether a body of `bytes` fits alongside `others` bytes. One that is larger than the budget is received alone.
    fn fits(&self, bytes: u64, others: u64) -> bool {
        others == 0 || others.saturating_add(bytes) <= self.max_bytes
    }
}

/// One body's share of the budget, released on drop.
struct BodyShare<'a> {
    memory: &'a BodyMemory,
    bytes: u64,
    /// The most that this body counts for.
    max_bytes: u64,
}

impl<'a> BodyShare<'a> {
    /// A source that was added after the budget was set can have a higher `limit`. Its bodies count as at most half of the
    /// budget, so that one of them does not lock out every other hook.
    fn new(memory: &'a BodyMemory, limit: usize) -> Self {
        let max_bytes =
            if limit as u64 > memory.max_bytes { memory.max_bytes / 2 } else { u64::MAX };
        Self { memory, bytes: 0, max_bytes }
    }

    /// Counts `bytes` more, and fails if the body no longer fits alongside the others.
    fn add(&mut self, bytes: usize) -> Result<(), BodyError> {
        let bytes = (bytes as u64).min(self.max_bytes - self.bytes);
        let others = self.memory.used_bytes.inc_by(bytes).saturating_sub(self.bytes);
        self.bytes = self.bytes.saturating_add(bytes);
        if !self.memory.fits(self.bytes, others) {
            return Err(BodyError::NoRoom);
        }
        Ok(())
    }
}

impl Drop for BodyShare<'_> {
    fn drop(&mut self) {
        self.memory.used_bytes.dec_by(self.bytes);
    }
}

/// Reads the exact bytes of a body, enforcing `limit` and the `memory` budget as they arrive.
pub(crate) async fn read(
    mut body: Incoming,
    limit: usize,
    memory: &BodyMemory,
) -> Result<Bytes, BodyError> {
    let mut share = BodyShare::new(memory, limit);

    // Reject a body whose declared length does not fit now. Otherwise, in a burst, new bodies keep taking the memory that
    // earlier ones need to finish, and almost none does.
    if !memory.fits(body.size_hint().lower().min(share.max_bytes), memory.used_bytes.get()) {
        return Err(BodyError::NoRoom);
    }
    let declared = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());

    // Most bodies are one frame, which is returned without a copy. A second frame moves the body to `joined`.
    let mut only_frame = None;
    let mut joined = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_closed| BodyError::Failed(BodyFailure::Disconnected))?;
        // Trailers are ignored.
        let Ok(data) = frame.into_data() else { continue };

        let received = joined.len() + only_frame.as_ref().map_or(0, Bytes::len);
        if received + data.len() > limit {
            return Err(BodyError::Failed(BodyFailure::TooLarge));
        }
        share.add(data.len())?;

        match only_frame.take() {
            None if joined.is_empty() => only_frame = Some(data),
            None => joined.extend_from_slice(&data),
            Some(first) => {
                joined.reserve(declared.unwrap_or(0).min(MAX_RESERVED_BYTES));
                joined.extend_from_slice(&first);
                joined.extend_from_slice(&data);
            }
        }
    }
    Ok(only_frame.unwrap_or_else(|| joined.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_bodies_take_is_bounded_together_and_given_back() {
        let memory = BodyMemory::new(10, Gauge::default());
        let share = || BodyShare::new(&memory, 10);
        let (mut one, mut other) = (share(), share());
        assert_eq!((one.add(6), memory.is_full()), (Ok(()), false));
        assert_eq!((other.add(4), memory.is_full()), (Ok(()), true));
        assert_eq!(other.add(1), Err(BodyError::NoRoom));
        drop(other);
        assert_eq!(memory.used_bytes.get(), 6);
        assert_eq!(one.add(4), Ok(()));
        assert_eq!(one.add(1), Ok(()), "a body that is alone may exceed the budget");
        drop(one);
        assert_eq!(memory.used_bytes.get(), 0);

        let (mut small, mut large) = (share(), BodyShare::new(&memory, 50));
        assert_eq!([small.add(1), large.add(50), small.add(4)], [Ok(()); 3]);
    }
}
