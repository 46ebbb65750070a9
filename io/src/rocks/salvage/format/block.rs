//! A block of a table file: a payload that may be compressed, one byte of compression type, and a 32-bit checksum.
//!
//! The uncompressed payload is a list of entries with prefix-compressed keys, then the offsets of the entries that have a
//! full key (restart points), then their count.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;
use twox_hash::XxHash3_64;

use crate::rocks::guard::bytes::ByteReader;

pub(super) const TRAILER_BYTES: usize = 5;

pub(super) const UNCOMPRESSED: u8 = 0;
pub(super) const LZ4: u8 = 4;
pub(super) const ZSTD: u8 = 7;

/// LZ4 cannot expand its input by more than this factor.
const LZ4_MAX_RATIO: usize = 255;

/// RocksDB hashes a block without its last byte, and mixes that byte in with this prime.
const LAST_BYTE_PRIME: u32 = 0x6b90_83d9;

/// The size of a restart point, and of their count.
const RESTART_BYTES: usize = 4;

/// Returns the checksum of `payload` followed by `last_byte`, at `offset` in a file with this `salt`.
pub(super) fn checksum(payload: &[u8], last_byte: u8, salt: u32, offset: u64) -> u32 {
    let content =
        low_half(XxHash3_64::oneshot(payload)) ^ u32::from(last_byte).wrapping_mul(LAST_BYTE_PRIME);
    let position = low_half(offset).wrapping_add(low_half(offset >> 32));
    content.wrapping_add(salt ^ position)
}

fn low_half(value: u64) -> u32 {
    u32::try_from(value & 0xffff_ffff).unwrap_or(0)
}

/// A block as it is stored.
#[derive(Clone, Copy)]
pub(super) struct StoredBlock<'a> {
    pub(super) payload: &'a [u8],
    pub(super) compression: u8,
    checksum: u32,
}

impl<'a> StoredBlock<'a> {
    /// Returns the block with a payload of `len` bytes at the start of `bytes`.
    pub(super) fn at_start(bytes: &'a [u8], len: usize) -> Option<Self> {
        let (payload, rest) = bytes.split_at_checked(len)?;
        let mut trailer = ByteReader(rest);
        Some(Self {
            payload,
            compression: trailer.u8()?,
            checksum: u32::from_le_bytes(trailer.array()?),
        })
    }

    pub(super) fn is_intact(self, salt: u32, offset: u64) -> bool {
        checksum(self.payload, self.compression, salt, offset) == self.checksum
    }

    /// Returns the salt with which this block would be intact at offset 0.
    pub(super) fn implied_salt(self) -> u32 {
        self.checksum.wrapping_sub(checksum(self.payload, self.compression, 0, 0))
    }
}

/// Decompresses a block or a blob. Compressed data starts with its original length.
pub(super) fn decompress(payload: &[u8], compression: u8) -> Option<Vec<u8>> {
    if compression == UNCOMPRESSED {
        return Some(payload.to_vec());
    }

    let mut input = ByteReader(payload);
    let declared = u32::try_from(input.varint()?).ok()?;
    let len = usize::try_from(declared).ok()?;

    // The declared length may be corrupt, so it alone must not cause a large allocation.
    let mut output = Vec::new();
    let written = match compression {
        LZ4 if len <= payload.len().saturating_mul(LZ4_MAX_RATIO) => {
            output.resize(len, 0);
            lz4_flex::block::decompress_into(input.0, &mut output).ok()?
        }
        ZSTD => {
            let decoder = StreamingDecoder::new(input.0).ok()?;
            // One more byte shows whether the data is longer than declared.
            decoder.take(u64::from(declared) + 1).read_to_end(&mut output).ok()?
        }
        _other => return None,
    };
    if written == len { Some(output) } else { None }
}

/// Returns the entries of an uncompressed block without its restart points.
pub(super) fn entry_bytes(block: &[u8]) -> Option<&[u8]> {
    let (rest, count) = block.split_last_chunk::<RESTART_BYTES>()?;
    let restarts_len =
        usize::try_from(u32::from_le_bytes(*count)).ok()?.checked_mul(RESTART_BYTES)?;
    let (entries, restarts) = rest.split_at(rest.len().checked_sub(restarts_len)?);
    // The first entry, at offset 0, is always a restart point.
    if restarts.starts_with(&[0; RESTART_BYTES]) { Some(entries) } else { None }
}

/// Returns the keys and values of an uncompressed block.
pub(super) fn entries(block: &[u8]) -> Option<Vec<(Vec<u8>, &[u8])>> {
    let mut bytes = ByteReader(entry_bytes(block)?);
    let mut entries: Vec<(Vec<u8>, &[u8])> = Vec::new();
    while !bytes.is_empty() {
        let shared_len = usize::try_from(bytes.varint()?).ok()?;
        let suffix_len = usize::try_from(bytes.varint()?).ok()?;
        let value_len = usize::try_from(bytes.varint()?).ok()?;
        let (suffix, rest) = bytes.0.split_at_checked(suffix_len)?;
        let (value, rest) = rest.split_at_checked(value_len)?;

        // A key starts with `shared_len` bytes of the previous key.
        let previous = entries.last().map_or(&[][..], |(key, _)| key.as_slice());
        let key = [previous.get(..shared_len)?, suffix].concat();
        entries.push((key, value));
        bytes = ByteReader(rest);
    }
    Some(entries)
}
