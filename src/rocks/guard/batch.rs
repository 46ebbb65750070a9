//! Parses a WAL record, which is one write batch, far enough to extract its seq metadata.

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

/// Parses `record`, or returns `None` if it is shorter than a batch header. Stops at the first change it cannot parse.
pub(super) fn read(record: &[u8]) -> Option<BatchFacts> {
    let mut bytes = Bytes(record);
    let sequence = u64::from_le_bytes(bytes.array()?);
    let changes = u32::from_le_bytes(bytes.array()?);
    let mut facts = BatchFacts { sequence, changes, ..BatchFacts::default() };
    while !bytes.is_empty() {
        if change(&mut bytes, &mut facts).is_none() {
            break;
        }
    }
    Some(facts)
}

/// Parses one change: a tag, a column family id unless it is the default column family, and up to two slices.
fn change(bytes: &mut Bytes<'_>, facts: &mut BatchFacts) -> Option<()> {
    let tag = bytes.u8()?;
    if matches!(tag, 0x04 | 0x05 | 0x06 | 0x08 | 0x0e | 0x10 | 0x17 | 0x19) {
        bytes.varint()?;
    }
    match tag {
        // A put into the default column family.
        0x01 => {
            let (key, value) = (bytes.slice()?, bytes.slice()?);
            if key == META_NEXT_SEQ {
                facts.next_seq = read_u64(value);
            } else if key == META_SYNCED_THROUGH {
                facts.synced_through = read_u64(value);
            }
        }
        // Puts, merges, range deletions and blob references: a key and a value.
        0x02 | 0x05 | 0x06 | 0x0e | 0x0f | 0x10 | 0x11 | 0x16 | 0x17 | 0x18 | 0x19 => {
            bytes.slice()?;
            bytes.slice()?;
        }
        // Deletes and log data: one slice.
        0x00 | 0x03 | 0x04 | 0x07 | 0x08 => {
            bytes.slice()?;
        }
        // A no-op marker without payload.
        0x0d => {}
        // Transaction records, which the store never writes.
        _other => return None,
    }
    Some(())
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
    fn a_group_says_how_far_the_log_was_synced() {
        let facts = read(&group(77, 12, 9)).unwrap();
        let expected =
            BatchFacts { sequence: 77, changes: 4, next_seq: Some(12), synced_through: Some(9) };
        assert_eq!(facts, expected);
        let facts = read(&other(78)).unwrap();
        assert_eq!(facts, BatchFacts { sequence: 78, changes: 1, ..BatchFacts::default() });
    }

    #[test]
    fn a_batch_that_ends_early_says_what_was_read_and_never_panics() {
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
