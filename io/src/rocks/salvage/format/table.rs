//! A table file: data blocks from offset 0, then the filter, index and properties blocks, the metaindex that locates
//! those, and a footer. The footer has a salt that is part of every checksum in the file.

use std::ops::Range;

use ankusa_actors::model::cf::Cf;
use bytes::Bytes;

use super::blob::BlobRef;
use super::block::{self, StoredBlock, TRAILER_BYTES};
use super::{ReadAt, RowValue, RowVersion};
use crate::rocks::guard::batch::tag;
use crate::rocks::guard::bytes::ByteReader;
use crate::rocks::guard::manifest::KEY_SUFFIX_BYTES;

const FOOTER_BYTES: u64 = 53;

/// The last bytes of every footer.
const MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

/// The first byte of a footer is the checksum type. This reader knows only XXH3, and RocksDB has three earlier types.
const XXH3: u8 = 4;
const EARLIER_CHECKSUM_TYPES: Range<u8> = 1..XXH3;

/// Since this table format, the checksum type is followed by `EXTENDED_MAGIC`, the footer's own checksum, the salt, and the
/// length of the metaindex.
const SALTED_FORMAT: u32 = 6;
const EXTENDED_MAGIC: [u8; 4] = [0x3e, 0, 0x7a, 0];
const EXTENDED_MAGIC_AT: Range<usize> = 1..5;
const FOOTER_CHECKSUM_AT: Range<usize> = 5..9;

/// The names of blocks in the metaindex.
const INDEX_BLOCK: &[u8] = b"rocksdb.index";
const PROPERTIES_BLOCK: &[u8] = b"rocksdb.properties";

/// The largest data block that is found without the index.
const SEARCH_BYTES: u64 = 256 << 10;

/// The same limit for compressed blocks. Only small values are stored in them, so they stay under 9 KiB.
const SMALL_BLOCK_BYTES: usize = 16 << 10;

/// The position of a block's payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlockHandle {
    pub(crate) offset: u64,
    len: u64,
}

impl BlockHandle {
    fn decode(bytes: &mut ByteReader<'_>) -> Option<Self> {
        Some(Self { offset: bytes.varint()?, len: bytes.varint()? })
    }
}

/// The readable metadata of a table.
#[derive(Debug, Default)]
pub(crate) struct TableLayout {
    pub(crate) salt: u32,
    /// The data blocks in key order.
    pub(crate) blocks: Vec<BlockHandle>,
    /// Whether `blocks` is from the index. Otherwise it ends at the first block that cannot be read.
    pub(crate) is_indexed: bool,
    pub(crate) is_metadata_intact: bool,
    pub(crate) family: Option<Cf>,
}

impl TableLayout {
    pub(crate) fn read(file: &impl ReadAt) -> Self {
        let mut layout = Self::default();
        // On failure, the fields that were read so far remain.
        layout.is_metadata_intact = layout.read_metadata(file) == Some(true);
        if layout.is_indexed {
            return layout;
        }

        layout.search_blocks(file);
        // If not even the first block matches its checksum, the salt may be missing or corrupt.
        if layout.blocks.is_empty()
            && let Some(salt) = derive_salt(file)
        {
            layout.salt = salt;
            layout.search_blocks(file);
        }
        layout
    }

    /// Returns whether the footer and every block other than the data blocks is intact.
    fn read_metadata(&mut self, file: &impl ReadAt) -> Option<bool> {
        let Footer { salt, mut is_intact, metaindex } = Footer::read(file)?;
        self.salt = salt;

        let metaindex = read_block(file, salt, metaindex?)?;
        for (name, handle) in block::entries(&metaindex)? {
            let handle = BlockHandle::decode(&mut ByteReader(handle))?;
            let Some(block) = read_block(file, salt, handle) else {
                is_intact = false;
                continue;
            };
            match name.as_slice() {
                INDEX_BLOCK => {
                    self.blocks = index_handles(&block)?;
                    self.is_indexed = true;
                }
                PROPERTIES_BLOCK => self.family = family_of(&block),
                _filter => {}
            }
        }
        Some(is_intact && self.is_indexed)
    }

    /// Finds the data blocks without the index. They are contiguous, and each ends where its checksum matches.
    fn search_blocks(&mut self, file: &impl ReadAt) {
        let mut offset = 0;
        while let Some(window) = window(file, offset) {
            let found = candidates(&window).find(|block| block.is_intact(self.salt, offset));
            let Some(block) = found else { return };
            if !is_data_block(block) {
                return;
            }

            let len = block.payload.len() as u64;
            self.blocks.push(BlockHandle { offset, len });
            offset += len + TRAILER_BYTES as u64;
        }
    }
}

/// The fields of a footer. They are returned even if its checksum is wrong.
struct Footer {
    salt: u32,
    is_intact: bool,
    /// `None` if its length does not fit in the file.
    metaindex: Option<BlockHandle>,
}

impl Footer {
    fn read(file: &impl ReadAt) -> Option<Self> {
        let footer_at = file.size().checked_sub(FOOTER_BYTES)?;
        let mut footer = file.range(footer_at, FOOTER_BYTES)?;
        let mut fields = ByteReader(footer.get(FOOTER_CHECKSUM_AT.start..)?);
        let stored_checksum = u32::from_le_bytes(fields.array()?);
        let salt = u32::from_le_bytes(fields.array()?);
        let len = u64::from(u32::from_le_bytes(fields.array()?));

        // The checksum covers the footer with zeros in its own place.
        footer.get_mut(FOOTER_CHECKSUM_AT)?.fill(0);
        let (last_byte, head) = footer.split_last()?;
        let is_intact = block::checksum(head, *last_byte, salt, footer_at) == stored_checksum;

        // The metaindex is the last block before the footer.
        let offset = footer_at.checked_sub(len + TRAILER_BYTES as u64);
        Some(Self { salt, is_intact, metaindex: offset.map(|offset| BlockHandle { offset, len }) })
    }
}

/// Returns `None` if a checksum is wrong. The Elixir implementation may have used options that this reader does not know,
/// so a part that has the right checksum and cannot be parsed is only skipped.
pub(super) fn check(file: &impl ReadAt) -> Option<()> {
    let footer = file.range(file.size().checked_sub(FOOTER_BYTES)?, FOOTER_BYTES)?;
    let (head, version) = footer.strip_suffix(&MAGIC)?.split_last_chunk::<4>()?;
    let is_older_format = u32::from_le_bytes(*version) < SALTED_FORMAT
        && head.get(EXTENDED_MAGIC_AT)? != EXTENDED_MAGIC;
    let has_earlier_checksums = EARLIER_CHECKSUM_TYPES.contains(head.first()?);
    let Footer { salt, is_intact, metaindex } = Footer::read(file)?;

    // This reader cannot verify such a file, so it passes.
    if is_older_format || (!is_intact && has_earlier_checksums) {
        return Some(());
    }
    if !is_intact {
        return None;
    }

    // The metaindex locates every block except the data blocks, which the index locates.
    let metaindex = VerifiedBlock::read(file, salt, metaindex?)?.decompress();
    for (name, handle) in metaindex.as_deref().and_then(block::entries).unwrap_or_default() {
        let Some(handle) = BlockHandle::decode(&mut ByteReader(handle)) else { continue };
        let block = VerifiedBlock::read(file, salt, handle)?;
        if name == INDEX_BLOCK {
            let data_blocks = block.decompress().as_deref().and_then(index_handles);
            for handle in data_blocks.unwrap_or_default() {
                VerifiedBlock::read(file, salt, handle)?;
            }
        }
    }
    Some(())
}

/// Reads the bytes in which a block that starts at `offset` must end.
fn window(file: &impl ReadAt, offset: u64) -> Option<Vec<u8>> {
    file.range(offset, file.size().checked_sub(offset)?.min(SEARCH_BYTES))
}

/// Returns the prefixes of `window` that have the form of a block, shortest first.
fn candidates(window: &[u8]) -> impl Iterator<Item = StoredBlock<'_>> {
    (1..).map_while(|len| StoredBlock::at_start(window, len)).filter(|block| {
        match block.compression {
            block::UNCOMPRESSED => block::entry_bytes(block.payload).is_some(),
            block::LZ4 | block::ZSTD => block.payload.len() <= SMALL_BLOCK_BYTES,
            _other => false,
        }
    })
}

fn is_data_block(block: StoredBlock<'_>) -> bool {
    block::decompress(block.payload, block.compression)
        .is_some_and(|payload| data_rows(&payload).is_some())
}

/// Recovers the salt of a file without a footer: the one with which its first two blocks are both intact.
fn derive_salt(file: &impl ReadAt) -> Option<u32> {
    let window = window(file, 0)?;
    for first in candidates(&window).filter(|first| is_data_block(*first)) {
        let salt = first.implied_salt();
        let second_at = first.payload.len() + TRAILER_BYTES;
        let Some(rest) = window.get(second_at..) else { continue };

        // Some salt fits any first block, so a second block, of any length, must confirm it.
        let mut seconds = (1..SMALL_BLOCK_BYTES).map_while(|len| StoredBlock::at_start(rest, len));
        let is_confirmed = seconds.any(|second| {
            matches!(second.compression, block::UNCOMPRESSED | block::LZ4 | block::ZSTD)
                && second.is_intact(salt, second_at as u64)
        });
        if is_confirmed {
            return Some(salt);
        }
    }
    None
}

/// Returns the uncompressed payload of an intact block.
fn read_block(file: &impl ReadAt, salt: u32, handle: BlockHandle) -> Option<Vec<u8>> {
    VerifiedBlock::read(file, salt, handle)?.decompress()
}

/// A block whose checksum is right.
struct VerifiedBlock {
    payload: Vec<u8>,
    compression: u8,
}

impl VerifiedBlock {
    fn read(file: &impl ReadAt, salt: u32, handle: BlockHandle) -> Option<Self> {
        let mut bytes = file.range(handle.offset, handle.len.checked_add(TRAILER_BYTES as u64)?)?;
        let payload_len = bytes.len() - TRAILER_BYTES;
        let stored = StoredBlock::at_start(&bytes, payload_len)?;
        if !stored.is_intact(salt, handle.offset) {
            return None;
        }
        let compression = stored.compression;
        bytes.truncate(payload_len);
        Some(Self { payload: bytes, compression })
    }

    fn decompress(&self) -> Option<Vec<u8>> {
        block::decompress(&self.payload, self.compression)
    }
}

fn family_of(properties: &[u8]) -> Option<Cf> {
    let entries = block::entries(properties)?;
    let (_, name) = entries.iter().find(|(key, _)| key == b"rocksdb.column.family.name")?;
    Cf::ALL.into_iter().find(|cf| cf.name().as_bytes() == *name)
}

/// Parses an index block. Its entries have a full key and a handle, and no value length.
pub(super) fn index_handles(index: &[u8]) -> Option<Vec<BlockHandle>> {
    let mut bytes = ByteReader(block::entry_bytes(index)?);
    let mut handles = Vec::new();
    while !bytes.is_empty() {
        let shared_key_len = bytes.varint()?;
        if shared_key_len != 0 {
            return None;
        }
        let _key = bytes.slice()?;
        handles.push(BlockHandle::decode(&mut bytes)?);
    }
    Some(handles)
}

/// Reads a data block. It has at least one row.
pub(crate) fn rows(
    file: &impl ReadAt,
    salt: u32,
    handle: BlockHandle,
) -> Option<Vec<(Vec<u8>, RowVersion)>> {
    data_rows(&read_block(file, salt, handle)?)
}

/// Parses a data block. Returns `None` if it is empty or its keys are out of order.
pub(super) fn data_rows(block: &[u8]) -> Option<Vec<(Vec<u8>, RowVersion)>> {
    let mut rows = Vec::new();
    for (key, value) in block::entries(block)? {
        rows.push(parse_row(&key, value)?);
    }
    if rows.is_empty() || !rows.is_sorted_by(|(key, _), (next_key, _)| key <= next_key) {
        return None;
    }
    Some(rows)
}

/// The stored key ends with one byte of the row's type and a 56-bit sequence number.
fn parse_row(stored_key: &[u8], value: &[u8]) -> Option<(Vec<u8>, RowVersion)> {
    let (key, suffix) = stored_key.split_last_chunk::<KEY_SUFFIX_BYTES>()?;
    let row_type = suffix[0];
    let sequence = u64::from_le_bytes(*suffix) >> u8::BITS;
    let value = match row_type {
        tag::DELETE | tag::SINGLE_DELETE => RowValue::Deleted,
        // Only counters have merge operands, and they are recomputed.
        tag::PUT | tag::MERGE => RowValue::Inline(Bytes::copy_from_slice(value)),
        tag::BLOB_REFERENCE => RowValue::Blob(BlobRef::decode(value)?),
        _other => return None,
    };
    Some((key.to_vec(), RowVersion { sequence, value }))
}
