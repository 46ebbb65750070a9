//! Parses a WAL record, which is one write batch.

use ankusa_actors::model::keys::{META_NEXT_SEQ, META_SYNCED_THROUGH, read_u64};

use super::bytes::ByteReader;

/// The size of a batch's header: the first sequence number and the number of changes.
pub(crate) const HEADER_BYTES: u64 = 12;

const DEFAULT_FAMILY_ID: u64 = 0;

/// The tags of changes, which tables also use as the types of rows. The id of a column family follows each `CF_` tag.
pub(crate) mod tag {
    pub(crate) const DELETE: u8 = 0x00;
    pub(crate) const PUT: u8 = 0x01;
    pub(crate) const MERGE: u8 = 0x02;
    pub(super) const LOG_DATA: u8 = 0x03;
    pub(super) const CF_DELETE: u8 = 0x04;
    pub(super) const CF_PUT: u8 = 0x05;
    pub(super) const CF_MERGE: u8 = 0x06;
    pub(crate) const SINGLE_DELETE: u8 = 0x07;
    pub(super) const CF_SINGLE_DELETE: u8 = 0x08;
    pub(super) const NOOP: u8 = 0x0d;
    pub(super) const CF_RANGE_DELETE: u8 = 0x0e;
    pub(super) const RANGE_DELETE: u8 = 0x0f;
    pub(super) const CF_BLOB_REFERENCE: u8 = 0x10;
    pub(crate) const BLOB_REFERENCE: u8 = 0x11;
    pub(super) const WIDE_COLUMNS: u8 = 0x16;
    pub(super) const CF_WIDE_COLUMNS: u8 = 0x17;
    pub(super) const TIMED_PUT: u8 = 0x18;
    pub(super) const CF_TIMED_PUT: u8 = 0x19;
}

/// The metadata of one write batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct BatchFacts {
    /// RocksDB's sequence number of the batch's first change. `changes` is the number of changes.
    pub(super) sequence: u64,
    pub(super) changes: u32,
    /// The seq after the last hook of a group.
    pub(super) next_seq: Option<u64>,
    /// The synced mark (the highest durable seq) when the batch was built.
    pub(super) synced_through: Option<u64>,
}

/// One change of a write batch. Each has its own RocksDB sequence number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchChange<'a> {
    /// The column family's id.
    pub(crate) family: u64,
    pub(crate) key: &'a [u8],
    /// The value of a put or the operand of a merge; `None` for a delete.
    pub(crate) value: Option<&'a [u8]>,
}

/// A write batch whose header has been parsed.
pub(crate) struct BatchRecord<'a> {
    /// RocksDB's sequence number of the first change.
    pub(crate) sequence: u64,
    /// The number of changes that the header declares.
    pub(crate) count: u32,
    body: ByteReader<'a>,
}

impl<'a> BatchRecord<'a> {
    /// Returns `None` if `record` is shorter than a batch header.
    pub(crate) fn parse(record: &'a [u8]) -> Option<Self> {
        let mut bytes = ByteReader(record);
        let sequence = u64::from_le_bytes(bytes.array()?);
        let count = u32::from_le_bytes(bytes.array()?);
        Some(Self { sequence, count, body: bytes })
    }

    /// Returns the changes up to the first that cannot be parsed.
    pub(crate) fn changes(&self) -> impl Iterator<Item = BatchChange<'a>> {
        let mut bytes = self.body;
        std::iter::from_fn(move || next_change(&mut bytes))
    }
}

/// Extracts the metadata of `record`.
pub(super) fn read(record: &[u8]) -> Option<BatchFacts> {
    let batch = BatchRecord::parse(record)?;
    let mut facts =
        BatchFacts { sequence: batch.sequence, changes: batch.count, ..BatchFacts::default() };
    for BatchChange { family, key, value } in batch.changes() {
        if family != DEFAULT_FAMILY_ID {
            continue;
        }
        if key == META_NEXT_SEQ {
            facts.next_seq = value.and_then(read_u64);
        } else if key == META_SYNCED_THROUGH {
            facts.synced_through = value.and_then(read_u64);
        }
    }
    Some(facts)
}

/// Parses one change: a tag, a column family id unless it is the default column family, and up to two slices.
fn next_change<'a>(bytes: &mut ByteReader<'a>) -> Option<BatchChange<'a>> {
    loop {
        let tag = bytes.u8()?;
        let family = if has_family_id(tag) { bytes.varint()? } else { DEFAULT_FAMILY_ID };
        match tag {
            tag::PUT | tag::CF_PUT | tag::MERGE | tag::CF_MERGE => {
                return Some(BatchChange {
                    family,
                    key: bytes.slice()?,
                    value: Some(bytes.slice()?),
                });
            }
            tag::DELETE | tag::CF_DELETE | tag::SINGLE_DELETE | tag::CF_SINGLE_DELETE => {
                return Some(BatchChange { family, key: bytes.slice()?, value: None });
            }
            // Skip the changes that the store never writes.
            tag::RANGE_DELETE
            | tag::CF_RANGE_DELETE
            | tag::BLOB_REFERENCE
            | tag::CF_BLOB_REFERENCE
            | tag::WIDE_COLUMNS
            | tag::CF_WIDE_COLUMNS
            | tag::TIMED_PUT
            | tag::CF_TIMED_PUT => {
                bytes.slice()?;
                bytes.slice()?;
            }
            tag::LOG_DATA => {
                bytes.slice()?;
            }
            tag::NOOP => {}
            // Transaction records, which the store never writes.
            _other => return None,
        }
    }
}

const fn has_family_id(tag: u8) -> bool {
    matches!(
        tag,
        tag::CF_DELETE
            | tag::CF_PUT
            | tag::CF_MERGE
            | tag::CF_SINGLE_DELETE
            | tag::CF_RANGE_DELETE
            | tag::CF_BLOB_REFERENCE
            | tag::CF_WIDE_COLUMNS
            | tag::CF_TIMED_PUT
    )
}

#[cfg(test)]
pub(super) mod tests {
    use rocksdb::WriteBatch;

    use super::*;

    /// Builds the record of a group, with `next_seq` and `synced_through` among other rows.
    pub(in crate::rocks::guard) fn group(sequence: u64, next_seq: u64, synced: u64) -> Vec<u8> {
        let mut batch = WriteBatch::default();
        batch.put(b"a row", vec![b'v'; 100]);
        batch.put(META_NEXT_SEQ, next_seq.to_be_bytes());
        batch.put(META_SYNCED_THROUGH, synced.to_be_bytes());
        batch.delete(b"another row");
        record(sequence, &batch)
    }

    /// Builds the record of a batch without seq metadata.
    pub(in crate::rocks::guard) fn other(sequence: u64) -> Vec<u8> {
        let mut batch = WriteBatch::default();
        batch.merge(b"a counter", b"1");
        record(sequence, &batch)
    }

    fn record(sequence: u64, batch: &WriteBatch) -> Vec<u8> {
        let mut bytes = batch.data().to_vec();
        bytes[..8].copy_from_slice(&sequence.to_le_bytes());
        bytes
    }

    #[test]
    fn a_group_records_the_synced_mark() {
        let facts = read(&group(77, 12, 9)).unwrap();
        let expected =
            BatchFacts { sequence: 77, changes: 4, next_seq: Some(12), synced_through: Some(9) };
        assert_eq!(facts, expected);
        let facts = read(&other(78)).unwrap();
        assert_eq!(facts, BatchFacts { sequence: 78, changes: 1, ..BatchFacts::default() });
    }

    #[test]
    fn a_truncated_or_corrupt_batch_causes_no_panic() {
        let whole = group(1, 12, 9);
        for len in 0..whole.len() {
            let facts = read(&whole[..len]);
            assert_eq!(facts.is_some(), len >= 12, "{len} bytes");
        }
        for byte in 12..whole.len() {
            for bit in 0..8 {
                let mut flipped = whole.clone();
                flipped[byte] ^= 1 << bit;
                assert!(read(&flipped).is_some());
            }
        }
    }
}
