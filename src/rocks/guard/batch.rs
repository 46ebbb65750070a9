//! Parses a WAL record, which is one write batch.

use ankusa_actors::model::keys::{META_NEXT_SEQ, META_SYNCED_THROUGH, read_u64};

use super::bytes::Bytes;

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
pub(crate) struct Change<'a> {
    /// The column family's id.
    pub(crate) family: u64,
    pub(crate) key: &'a [u8],
    /// The value of a put or the operand of a merge; `None` for a delete.
    pub(crate) value: Option<&'a [u8]>,
}

/// Returns the first sequence number, the declared number of changes, and the changes up to the first that cannot be
/// parsed. Returns `None` if `record` is shorter than a batch header.
pub(crate) fn parse(record: &[u8]) -> Option<(u64, u32, impl Iterator<Item = Change<'_>>)> {
    let mut bytes = Bytes(record);
    let sequence = u64::from_le_bytes(bytes.array()?);
    let count = u32::from_le_bytes(bytes.array()?);
    Some((sequence, count, std::iter::from_fn(move || next_change(&mut bytes))))
}

/// Extracts the metadata of `record`.
pub(super) fn read(record: &[u8]) -> Option<BatchFacts> {
    let (sequence, count, changes) = parse(record)?;
    let mut facts = BatchFacts { sequence, changes: count, ..BatchFacts::default() };
    for Change { key, value, .. } in changes.filter(|change| change.family == 0) {
        if key == META_NEXT_SEQ {
            facts.next_seq = value.and_then(read_u64);
        } else if key == META_SYNCED_THROUGH {
            facts.synced_through = value.and_then(read_u64);
        }
    }
    Some(facts)
}

/// Parses one change: a tag, a column family id unless it is the default column family, and up to two slices.
fn next_change<'a>(bytes: &mut Bytes<'a>) -> Option<Change<'a>> {
    loop {
        let tag = bytes.u8()?;
        let has_family = matches!(tag, 0x04 | 0x05 | 0x06 | 0x08 | 0x0e | 0x10 | 0x17 | 0x19);
        let family = if has_family { bytes.varint()? } else { 0 };
        match tag {
            // Puts and merges.
            0x01 | 0x02 | 0x05 | 0x06 => {
                return Some(Change { family, key: bytes.slice()?, value: Some(bytes.slice()?) });
            }
            // Deletes and single deletes.
            0x00 | 0x04 | 0x07 | 0x08 => {
                return Some(Change { family, key: bytes.slice()?, value: None });
            }
            // Range deletions, blob references and other changes that the store never writes.
            0x0e | 0x0f | 0x10 | 0x11 | 0x16 | 0x17 | 0x18 | 0x19 => {
                bytes.slice()?;
                bytes.slice()?;
            }
            // Log data.
            0x03 => {
                bytes.slice()?;
            }
            // A no-op marker without payload.
            0x0d => {}
            // Transaction records, which the store never writes.
            _other => return None,
        }
    }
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
