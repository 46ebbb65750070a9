//! A blob file, which stores the large values of a column family: a file header, then records of a header, a key and a
//! value. A record header has both lengths, an unused expiry time, its own checksum, and the checksum of key and value.

use std::ops::Range;

use super::{ReadAt, block};
use crate::rocks::guard::bytes::ByteReader;
use crate::rocks::guard::checksum;

const FILE_HEADER_BYTES: u64 = 30;
const RECORD_HEADER_BYTES: u64 = 32;
const FOOTER_BYTES: u64 = 32;

const CHECKSUM_BYTES: usize = 4;

/// The start of a record header, which its own checksum covers: both lengths and the expiry time.
const RECORD_FIELDS_BYTES: usize = 24;

/// The first byte of a reference to a value without an expiry time.
const PLAIN_REFERENCE: u8 = 1;

/// The magic number and the version.
const FILE_START: [u8; 8] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0];

/// The offset of the compression type in the file header.
const COMPRESSION_AT: u64 = 13;

/// The parts of the file header that are always zero: the upper bytes of the column family's id with the expiry flag, and
/// the range of expiry times.
const ZERO_IN_HEADER: [Range<usize>; 2] = [9..13, 14..30];

/// The location of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobRef {
    pub(crate) file: u64,
    offset: u64,
    len: u64,
    compression: u8,
}

impl BlobRef {
    /// Decodes the reference that a table stores in place of the value.
    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let mut bytes = ByteReader(value.strip_prefix(&[PLAIN_REFERENCE])?);
        Some(Self {
            file: bytes.varint()?,
            offset: bytes.varint()?,
            len: bytes.varint()?,
            compression: bytes.u8()?,
        })
    }

    /// Reads the value, if its record is intact and belongs to `key`.
    pub(crate) fn read(self, file: &impl ReadAt, key: &[u8]) -> Option<Vec<u8>> {
        let record = self.record(file, key)?;
        block::decompress(record.get(CHECKSUM_BYTES..)?.strip_prefix(key)?, self.compression)
    }

    /// Returns the checksum, the key and the stored value, if they match.
    fn record(self, file: &impl ReadAt, key: &[u8]) -> Option<Vec<u8>> {
        // The offset is that of the value, which follows the checksum and the key.
        let prefix = CHECKSUM_BYTES as u64 + key.len() as u64;
        let record = file.range(self.offset.checked_sub(prefix)?, self.len.checked_add(prefix)?)?;
        let (stored, covered) = record.split_first_chunk::<CHECKSUM_BYTES>()?;
        if is_checksum(*stored, covered) { Some(record) } else { None }
    }
}

fn is_checksum(stored: [u8; CHECKSUM_BYTES], covered: &[u8]) -> bool {
    checksum::masked(checksum::of(&[covered])) == u32::from_le_bytes(stored)
}

/// Lists the keys in the blob file `number`, up to its first corrupt record header.
pub(crate) fn scan(file: &impl ReadAt, number: u64) -> impl Iterator<Item = (Vec<u8>, BlobRef)> {
    let compression = file.range(COMPRESSION_AT, 1).and_then(|byte| byte.first().copied());
    let mut at = FILE_HEADER_BYTES;
    std::iter::from_fn(move || {
        let header = file.range(at, RECORD_HEADER_BYTES)?;
        let (covered, checksums) = header.split_at_checked(RECORD_FIELDS_BYTES)?;
        if !is_checksum(ByteReader(checksums).array()?, covered) {
            return None;
        }

        let mut fields = ByteReader(covered);
        let key_len = u64::from_le_bytes(fields.array()?);
        let len = u64::from_le_bytes(fields.array()?);
        let key = file.range(at + RECORD_HEADER_BYTES, key_len)?;
        let offset = at + RECORD_HEADER_BYTES + key_len;
        at = offset.checked_add(len)?;
        Some((key, BlobRef { file: number, offset, len, compression: compression? }))
    })
}

/// Returns `None` if the file is corrupt.
pub(super) fn check(file: &impl ReadAt) -> Option<()> {
    // The header has no checksum. Only the column family's id and the compression type vary.
    let header = file.range(0, FILE_HEADER_BYTES)?;
    let is_zero = |part: Range<usize>| header[part].iter().all(|byte| *byte == 0);
    if !header.starts_with(&FILE_START) || !ZERO_IN_HEADER.into_iter().all(is_zero) {
        return None;
    }

    let mut end = FILE_HEADER_BYTES;
    for (key, blob) in scan(file, 0) {
        blob.record(file, &key)?;
        end = blob.offset + blob.len;
    }

    // The scan also stops at a corrupt record header, so only the footer may remain.
    let footer = file.range(end, FOOTER_BYTES)?;
    let (covered, stored) = footer.split_last_chunk::<CHECKSUM_BYTES>()?;
    if end + FOOTER_BYTES != file.size() || !is_checksum(*stored, covered) {
        return None;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rocksdb::{DB, DBCompressionType, Options};

    use super::*;

    #[test]
    fn a_blob_is_read_with_either_codec() {
        let body = b"a body ".repeat(1_000);
        for codec in [DBCompressionType::Zstd, DBCompressionType::Lz4] {
            let (directory, mut options) = (tempfile::tempdir().unwrap(), Options::default());
            options.create_if_missing(true);
            options.set_enable_blob_files(true);
            options.set_blob_compression_type(codec);
            let db = DB::open(&options, &directory).unwrap();
            db.put(b"key", &body).unwrap();
            db.flush().unwrap();
            let mut paths = std::fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path());
            let path = paths.find(|path| path.extension() == Some("blob".as_ref())).unwrap();
            let file = std::fs::read(path).unwrap();
            assert!(file.len() < body.len(), "{codec:?}");
            let (key, at) = scan(&file.as_slice(), 0).next().unwrap();
            assert_eq!(at.read(&file.as_slice(), &key).as_ref(), Some(&body), "{codec:?}");
        }
    }
}
