//! A table file: data blocks from offset 0, then the filter, index and properties blocks, the metaindex that locates
//! those, and a footer. The footer has a salt that is part of every checksum in the file.

use ankusa_actors::model::cf::Cf;

use super::blob::BlobRef;
use super::block::{self, Stored, TRAILER_BYTES};
use super::{ReadAt, Value, Version};
use crate::rocks::guard::bytes::Bytes;

const FOOTER_BYTES: u64 = 53;

/// The last bytes of every footer.
const MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

/// The first byte of a footer whose checksums are XXH3, and the bytes that follow it since table format 6.
const XXH3: u8 = 4;
const EXTENDED_MAGIC: [u8; 4] = [0x3e, 0, 0x7a, 0];

/// The largest data block that is found without the index.
const SEARCH_BYTES: u64 = 256 << 10;

/// The same limit for compressed blocks. Only small values are stored in them, so they stay under 9 KiB.
const SMALL_BLOCK_BYTES: usize = 16 << 10;

/// The position of a block's payload.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Handle {
    pub(crate) offset: u64,
    len: u64,
}

impl Handle {
    fn decode(bytes: &mut Bytes<'_>) -> Option<Self> {
        Some(Self { offset: bytes.varint()?, len: bytes.varint()? })
    }
}

/// The readable metadata of a table.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub(crate) salt: u32,
    /// The data blocks in key order.
    pub(crate) blocks: Vec<Handle>,
    /// Whether `blocks` is from the index. Otherwise it ends at the first block that cannot be read.
    pub(crate) is_indexed: bool,
    pub(crate) is_metadata_intact: bool,
    pub(crate) family: Option<Cf>,
}

impl Layout {
    pub(crate) fn read(file: &impl ReadAt) -> Self {
        let mut layout = Self::default();
        // On failure, the fields that were read so far remain.
        layout.is_metadata_intact = layout.read_metadata(file) == Some(true);
        if !layout.is_indexed {
            layout.search_blocks(file);
        }
        if !layout.is_indexed
            && layout.blocks.is_empty()
            && let Some(salt) = derive_salt(file)
        {
            layout.salt = salt;
            layout.search_blocks(file);
        }
        layout
    }

    /// Returns whether the footer and every block other than the data blocks is intact.
    fn read_metadata(&mut self, file: &impl ReadAt) -> Option<bool> {
        let (salt, mut is_intact, metaindex) = read_footer(file)?;
        self.salt = salt;
        let metaindex = read_block(file, salt, metaindex?)?;
        for (name, handle) in block::entries(&metaindex)? {
            let Some(block) = read_block(file, salt, Handle::decode(&mut Bytes(handle))?) else {
                is_intact = false;
                continue;
            };
            match name.as_slice() {
                b"rocksdb.index" => (self.blocks, self.is_indexed) = (index_handles(&block)?, true),
                b"rocksdb.properties" => self.family = family_of(&block),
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
            let Some(block) = found.filter(|block| is_data_block(*block)) else { return };
            let len = block.payload.len() as u64;
            self.blocks.push(Handle { offset, len });
            offset += len + TRAILER_BYTES as u64;
        }
    }
}

/// Returns the salt, whether the footer is intact, and the position of the metaindex.
fn read_footer(file: &impl ReadAt) -> Option<(u32, bool, Option<Handle>)> {
    let footer_at = file.size().checked_sub(FOOTER_BYTES)?;
    let mut footer = file.range(footer_at, FOOTER_BYTES)?;
    let mut fields = Bytes(footer.get(5..)?);
    let mut field = || fields.array().map(u32::from_le_bytes);
    let (stored, salt, len) = (field()?, field()?, u64::from(field()?));
    footer.get_mut(5..9)?.fill(0);
    let (last_byte, head) = footer.split_last()?;
    let is_intact = block::checksum(head, *last_byte, salt, footer_at) == stored;
    let offset = footer_at.checked_sub(len + TRAILER_BYTES as u64);
    Some((salt, is_intact, offset.map(|offset| Handle { offset, len })))
}

/// Returns `None` if a checksum is wrong. The Elixir implementation may have used options that this reader does not know,
/// so a part that has the right checksum and cannot be parsed is only skipped.
pub(super) fn check(file: &impl ReadAt) -> Option<()> {
    let footer = file.range(file.size().checked_sub(FOOTER_BYTES)?, FOOTER_BYTES)?;
    let (head, version) = footer.strip_suffix(&MAGIC)?.split_last_chunk::<4>()?;
    let is_older = u32::from_le_bytes(*version) < 6 && head.get(1..5)? != EXTENDED_MAGIC;
    let (salt, is_intact, metaindex) = read_footer(file)?;
    if is_older || (!is_intact && (1..XXH3).contains(head.first()?)) {
        return Some(());
    }
    let metaindex = with_block(file, salt, metaindex.filter(|_| is_intact)?, decompress)?;
    for (name, handle) in metaindex.as_deref().and_then(block::entries).unwrap_or_default() {
        let Some(handle) = Handle::decode(&mut Bytes(handle)) else { continue };
        let index = with_block(file, salt, handle, |it| {
            (name == b"rocksdb.index").then(|| decompress(it))
        })?;
        for handle in index.flatten().as_deref().and_then(index_handles).unwrap_or_default() {
            with_block(file, salt, handle, |_| ())?;
        }
    }
    Some(())
}

fn window(file: &impl ReadAt, offset: u64) -> Option<Vec<u8>> {
    file.range(offset, file.size().checked_sub(offset)?.min(SEARCH_BYTES))
}

/// Returns the prefixes of `window` that have the form of a block, shortest first.
fn candidates(window: &[u8]) -> impl Iterator<Item = Stored<'_>> {
    (1..).map_while(|len| Stored::at_start(window, len)).filter(|block| match block.compression {
        block::UNCOMPRESSED => block::entry_bytes(block.payload).is_some(),
        block::LZ4 | block::ZSTD => block.payload.len() <= SMALL_BLOCK_BYTES,
        _other => false,
    })
}

fn is_data_block(block: Stored<'_>) -> bool {
    block::decompress(block.payload, block.compression).is_some_and(|it| data_rows(&it).is_some())
}

/// Recovers the salt of a file without a footer: the one with which its first two blocks are both intact.
fn derive_salt(file: &impl ReadAt) -> Option<u32> {
    let window = window(file, 0)?;
    candidates(&window).filter(|first| is_data_block(*first)).find_map(|first| {
        let (salt, offset) = (first.implied_salt(), first.payload.len() + TRAILER_BYTES);
        let rest = window.get(offset..)?;
        let mut seconds = (1..SMALL_BLOCK_BYTES).map_while(|len| Stored::at_start(rest, len));
        let is_confirmed = seconds.any(|second| {
            matches!(second.compression, block::UNCOMPRESSED | block::LZ4 | block::ZSTD)
                && second.is_intact(salt, offset as u64)
        });
        is_confirmed.then_some(salt)
    })
}

fn read_block(file: &impl ReadAt, salt: u32, handle: Handle) -> Option<Vec<u8>> {
    with_block(file, salt, handle, decompress)?
}

fn decompress(block: Stored<'_>) -> Option<Vec<u8>> {
    block::decompress(block.payload, block.compression)
}

/// Passes a block to `read`, if its checksum is right.
fn with_block<T>(
    file: &impl ReadAt,
    salt: u32,
    handle: Handle,
    read: impl FnOnce(Stored<'_>) -> T,
) -> Option<T> {
    let bytes = file.range(handle.offset, handle.len.checked_add(TRAILER_BYTES as u64)?)?;
    let block = Stored::at_start(&bytes, bytes.len() - TRAILER_BYTES)?;
    block.is_intact(salt, handle.offset).then(|| read(block))
}

fn family_of(properties: &[u8]) -> Option<Cf> {
    let entries = block::entries(properties)?;
    let (_, name) = entries.iter().find(|(key, _)| key == b"rocksdb.column.family.name")?;
    Cf::ALL.into_iter().find(|cf| cf.name().as_bytes() == *name)
}

/// Parses an index block. Its entries have a full key and a handle, and no value length.
pub(super) fn index_handles(index: &[u8]) -> Option<Vec<Handle>> {
    let (mut bytes, mut handles) = (Bytes(block::entry_bytes(index)?), Vec::new());
    while !bytes.is_empty() {
        (bytes.varint()? == 0).then_some(())?;
        bytes.slice()?;
        handles.push(Handle::decode(&mut bytes)?);
    }
    Some(handles)
}

/// Reads a data block. It has at least one row.
pub(crate) fn rows(
    file: &impl ReadAt,
    salt: u32,
    handle: Handle,
) -> Option<Vec<(Vec<u8>, Version)>> {
    data_rows(&read_block(file, salt, handle)?)
}

/// Parses a data block. Each key ends with the row's type and a 56-bit sequence number.
pub(super) fn data_rows(block: &[u8]) -> Option<Vec<(Vec<u8>, Version)>> {
    let row = |(key, value): (Vec<u8>, &[u8])| {
        let (key, suffix) = key.split_last_chunk::<8>()?;
        let value = match suffix[0] {
            0x00 | 0x07 => Value::Deleted,
            // A put or a merge operand. Only counters have operands, and they are recomputed.
            0x01 | 0x02 => Value::Inline(bytes::Bytes::copy_from_slice(value)),
            0x11 => Value::Blob(BlobRef::decode(value)?),
            _other => return None,
        };
        Some((key.to_vec(), Version { sequence: u64::from_le_bytes(*suffix) >> 8, value }))
    };
    let rows: Vec<_> = block::entries(block)?.into_iter().map(row).collect::<Option<_>>()?;
    (!rows.is_empty() && rows.is_sorted_by(|a, b| a.0 <= b.0)).then_some(rows)
}
