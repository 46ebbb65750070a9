//! A streaming read of one version of an object.

use std::sync::Arc;

use bytes::Bytes;

use super::blob::{Blob, BlobError, BlobKey, GET_MAX_BYTES};

/// The largest chunk that a [`BlobReader`] returns, in bytes.
pub(crate) const READ_CHUNK_BYTES: u64 = 4 << 20;

/// Reads an object, or a range of any length, in chunks. Each chunk is one request under the store's own deadline, and
/// all chunks come from the version that existed when the reader was opened. The store's digest is not checked.
pub struct BlobReader {
    blob: Arc<dyn Blob>,
    key: BlobKey,
    source: ChunkSource,
    bytes: u64,
    /// The part of the object that has not been returned yet.
    offset: u64,
    end: u64,
}

enum ChunkSource {
    Version(String),
    /// The unread bytes. If a store reports no version, only a single request is known to read one object.
    Buffer(Bytes),
}

impl BlobReader {
    /// Opens a complete object.
    ///
    /// # Errors
    /// As [`Self::open_range`].
    pub async fn open(blob: Arc<dyn Blob>, key: BlobKey) -> Result<Self, BlobError> {
        Self::open_range(blob, key, 0, u64::MAX).await
    }

    /// Opens `length` bytes from `offset`, or fewer if the object ends first.
    ///
    /// # Errors
    /// The store's error, or `misconfigured` if the store reports no version and the range exceeds [`GET_MAX_BYTES`].
    pub async fn open_range(
        blob: Arc<dyn Blob>,
        key: BlobKey,
        offset: u64,
        length: u64,
    ) -> Result<Self, BlobError> {
        let meta = blob.head(&key, None).await?;
        let bytes = meta.bytes.saturating_sub(offset).min(length);
        let source = match meta.version {
            Some(version) => ChunkSource::Version(version),
            None if bytes > GET_MAX_BYTES => return Err(BlobError::too_much()),
            None => {
                // Requests more than expected, to detect a replacement that is longer.
                let buffer = blob.get_range(&key, offset, length.min(GET_MAX_BYTES), None).await?;
                ChunkSource::Buffer(exactly(buffer, bytes, &key)?)
            }
        };
        Ok(Self { blob, key, source, bytes, offset, end: offset + bytes })
    }

    /// Returns the total number of bytes that this reader yields.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the next chunk, or `None` at the end. After an error, the next call requests the same chunk again.
    ///
    /// # Errors
    /// The store's error; [`BlobError::replaced`] if the object was replaced; that or `not_found` if it was deleted.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BlobError> {
        let length = READ_CHUNK_BYTES.min(self.end - self.offset);
        if length == 0 {
            return Ok(None);
        }
        let chunk = match &mut self.source {
            ChunkSource::Version(version) => {
                let read = self.blob.get_range_of(&self.key, version, self.offset, length, None);
                exactly(read.await?, length, &self.key)?
            }
            ChunkSource::Buffer(rest) => {
                rest.split_to(usize::try_from(length).unwrap_or(rest.len()))
            }
        };
        self.offset += length;
        Ok(Some(chunk))
    }
}

/// Returns `read` if it has the expected size. Any other size means that the object has changed.
fn exactly(read: Bytes, bytes: u64, key: &BlobKey) -> Result<Bytes, BlobError> {
    if u64::try_from(read.len()) == Ok(bytes) { Ok(read) } else { Err(BlobError::replaced(key)) }
}
