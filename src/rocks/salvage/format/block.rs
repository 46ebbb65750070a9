//! A block of a table file: a payload that may be compressed, one byte of compression type, and a 32-bit checksum.
//!
//! The uncompressed payload is a list of entries with prefix-compressed keys, then the offsets of the entries that have a
//! full key (restart points), then their count.

use std::io::Read;

use ruzstd::decoding::StreamingDecoder;
use twox_hash::XxHash3_64;

use crate::rocks::guard::bytes::Bytes;

pub(super) const TRAILER_BYTES: usize = 5;

pub(super) const UNCOMPRESSED: u8 = 0;
pub(super) const LZ4: u8 = 4;
pub(super) const ZSTD: u8 = 7;

/// LZ4 cannot expand its input by more than this factor.
const LZ4_MAX_RATIO: usize = 255;

/// Returns the checksum of `payload` followed by `last_byte`, at `offset` in a file with this `salt`.
pub(super) fn checksum(payload: &[u8], last_byte: u8, salt: u32, offset: u64) -> u32 {
    let halves = |n: u64| (u32::try_from(n & 0xffff_ffff).unwrap_or(0), (n >> 32) as u32);
    let (hash, (low, high)) = (halves(XxHash3_64::oneshot(payload)).0, halves(offset));
    let content = hash ^ u32::from(last_byte).wrapping_mul(0x6b90_83d9);
    content.wrapping_add(salt ^ low.wrapping_add(high))
}

/// A block as it is stored.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) payload: &'a [u8],
    pub(super) compression: u8,
    checksum: u32,
}

impl<'a> Stored<'a> {
    /// Returns the block with a payload of `len` bytes at the start of `bytes`.
    pub(super) fn at_start(bytes: &'a [u8], len: usize) -> Option<Self> {
        let (payload, rest) = bytes.split_at_checked(len)?;
        let mut trailer = Bytes(rest);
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
    let mut input = Bytes(payload);
    let declared = u32::try_from(input.varint()?).ok()?;
    let (len, mut output) = (usize::try_from(declared).ok()?, Vec::new());
    let written = match compression {
        LZ4 if len <= payload.len().saturating_mul(LZ4_MAX_RATIO) => {
            output.resize(len, 0);
            lz4_flex::block::decompress_into(input.0, &mut output).ok()?
        }
        ZSTD => {
            let decoder = StreamingDecoder::new(input.0).ok()?;
            decoder.take(u64::from(declared) + 1).read_to_end(&mut output).ok()?
        }
        _other => return None,
    };
    (written == len).then_some(output)
}

/// Returns the entries of an uncompressed block without its restart points.
pub(super) fn entry_bytes(block: &[u8]) -> Option<&[u8]> {
    let (rest, count) = block.split_last_chunk::<4>()?;
    let restarts = usize::try_from(u32::from_le_bytes(*count)).ok()?.checked_mul(4)?;
    let (entries, restarts) = rest.split_at(rest.len().checked_sub(restarts)?);
    restarts.starts_with(&[0; 4]).then_some(entries)
}

/// Returns the keys and values of an uncompressed block.
pub(super) fn entries(block: &[u8]) -> Option<Vec<(Vec<u8>, &[u8])>> {
    let mut bytes = Bytes(entry_bytes(block)?);
    let mut entries: Vec<(Vec<u8>, &[u8])> = Vec::new();
    while !bytes.is_empty() {
        let mut length = || usize::try_from(bytes.varint()?).ok();
        let (shared, unshared, value_len) = (length()?, length()?, length()?);
        let previous = entries.last().map_or(&[][..], |(key, _)| key.as_slice());
        let (suffix, rest) = bytes.0.split_at_checked(unshared)?;
        let (value, rest) = rest.split_at_checked(value_len)?;
        let key = [previous.get(..shared)?, suffix].concat();
        entries.push((key, value));
        bytes = Bytes(rest);
    }
    Some(entries)
}
