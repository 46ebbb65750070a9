//! A blob file, which stores the large values of a column family: a file header, then records of a header, a key and a
//! value. A record header has both lengths, an unused expiry time, its own checksum, and the checksum of key and value.

use super::{ReadAt, block};
use crate::rocks::guard::bytes::Bytes;
use crate::rocks::guard::checksum;

const FILE_HEADER_BYTES: u64 = 30;
const RECORD_HEADER_BYTES: u64 = 32;

const FOOTER_BYTES: u64 = 32;

/// The magic number and the version.
const FILE_START: [u8; 8] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0];

/// The offset of the compression type in the file header.
const COMPRESSION_AT: u64 = 13;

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
        let mut bytes = Bytes(value.strip_prefix(&[1])?);
        let (file, offset, len) = (bytes.varint()?, bytes.varint()?, bytes.varint()?);
        Some(Self { file, offset, len, compression: bytes.u8()? })
    }

    /// Reads the value, if its record is intact and belongs to `key`.
    pub(crate) fn read(self, file: &impl ReadAt, key: &[u8]) -> Option<Vec<u8>> {
        let record = self.record(file, key)?;
        block::decompress(record.get(4..)?.strip_prefix(key)?, self.compression)
    }

    /// Returns the checksum, the key and the stored value, if they match.
    fn record(self, file: &impl ReadAt, key: &[u8]) -> Option<Vec<u8>> {
        let prefix = 4 + key.len() as u64;
        let record = file.range(self.offset.checked_sub(prefix)?, self.len.checked_add(prefix)?)?;
        let (stored, covered) = record.split_first_chunk::<4>()?;
        is_checksum(*stored, covered).then_some(record)
    }
}

fn is_checksum(stored: [u8; 4], covered: &[u8]) -> bool {
    checksum::masked(checksum::of(&[covered])) == u32::from_le_bytes(stored)
}

/// Lists the keys in the blob file `number`, up to its first corrupt record header.
pub(crate) fn scan(file: &impl ReadAt, number: u64) -> impl Iterator<Item = (Vec<u8>, BlobRef)> {
    let compression = file.range(COMPRESSION_AT, 1).and_then(|byte| byte.first().copied());
    let mut at = FILE_HEADER_BYTES;
    std::iter::from_fn(move || {
        let header = file.range(at, RECORD_HEADER_BYTES)?;
        let (covered, rest) = header.split_at_checked(24)?;
        is_checksum(Bytes(rest).array()?, covered).then_some(())?;
        let mut fields = Bytes(covered);
        let mut field = || fields.array().map(u64::from_le_bytes);
        let (key_len, len) = (field()?, field()?);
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
    let is_zero = header.get(9..13)?.iter().chain(header.get(14..)?).all(|byte| *byte == 0);
    (header.starts_with(&FILE_START) && is_zero).then_some(())?;
    let mut end = FILE_HEADER_BYTES;
    for (key, blob) in scan(file, 0) {
        blob.record(file, &key)?;
        end = blob.offset + blob.len;
    }
    let footer = file.range(end, FOOTER_BYTES).filter(|_| end + FOOTER_BYTES == file.size())?;
    let (covered, stored) = footer.split_last_chunk::<4>()?;
    is_checksum(*stored, covered).then_some(())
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
