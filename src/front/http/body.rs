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
pub(crate) enum NoBody {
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
struct Taken<'a> {
    memory: &'a BodyMemory,
    bytes: u64,
    max_bytes: u64,
}

impl<'a> Taken<'a> {
    /// A source that was added after the budget was set can have a higher `limit`. Its bodies count as at most half of the
    /// budget, so that one of them does not lock out every other hook.
    fn new(memory: &'a BodyMemory, limit: usize) -> Self {
        let max_bytes =
            if limit as u64 > memory.max_bytes { memory.max_bytes / 2 } else { u64::MAX };
        Self { memory, bytes: 0, max_bytes }
    }

    fn take(&mut self, bytes: usize) -> Result<(), NoBody> {
        let bytes = (bytes as u64).min(self.max_bytes - self.bytes);
        let others = self.memory.used_bytes.inc_by(bytes).saturating_sub(self.bytes);
        self.bytes = self.bytes.saturating_add(bytes);
        if !self.memory.fits(self.bytes, others) {
            return Err(NoBody::NoRoom);
        }
        Ok(())
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.memory.used_bytes.dec_by(self.bytes);
    }
}

/// Reads the exact bytes of a body, enforcing `limit` and the `memory` budget as they arrive.
pub(crate) async fn read(
    mut body: Incoming,
    limit: usize,
    memory: &BodyMemory,
) -> Result<Bytes, NoBody> {
    let mut taken = Taken::new(memory, limit);
    // Otherwise, in a burst, new bodies keep taking the memory that earlier ones need to finish, and almost none does.
    if !memory.fits(body.size_hint().lower().min(taken.max_bytes), memory.used_bytes.get()) {
        return Err(NoBody::NoRoom);
    }
    let declared = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
    let mut first = None;
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_closed| NoBody::Failed(BodyFailure::Disconnected))?;
        let Ok(data) = frame.into_data() else { continue };
        if whole.len() + first.as_ref().map_or(0, Bytes::len) + data.len() > limit {
            return Err(NoBody::Failed(BodyFailure::TooLarge));
        }
        taken.take(data.len())?;
        match first.take() {
            // Most bodies are one frame: nothing is copied.
            None if whole.is_empty() => first = Some(data),
            None => whole.extend_from_slice(&data),
            Some(before) => {
                whole.reserve(declared.unwrap_or(0).min(MAX_RESERVED_BYTES));
                whole.extend_from_slice(&before);
                whole.extend_from_slice(&data);
            }
        }
    }
    Ok(first.unwrap_or_else(|| whole.freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_bodies_take_is_bounded_together_and_given_back() {
        let memory = BodyMemory::new(10, Gauge::default());
        let taken = || Taken::new(&memory, 10);
        let (mut one, mut other) = (taken(), taken());
        assert_eq!((one.take(6), memory.is_full()), (Ok(()), false));
        assert_eq!((other.take(4), memory.is_full()), (Ok(()), true));
        assert_eq!(other.take(1), Err(NoBody::NoRoom));
        drop(other);
        assert_eq!(memory.used_bytes.get(), 6);
        assert_eq!(one.take(4), Ok(()));
        assert_eq!(one.take(1), Ok(()), "a body that is alone may exceed the budget");
        drop(one);
        assert_eq!(memory.used_bytes.get(), 0);

        let (mut small, mut large) = (taken(), Taken::new(&memory, 50));
        assert_eq!([small.take(1), large.take(50), small.take(4)], [Ok(()); 3]);
    }
}
