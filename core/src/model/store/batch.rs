//! An atomic write batch.
//!
//! Keys and small values share one arena, so a group of hundreds of rows needs only a few allocations. A hook's value is
//! shared, and is not copied until it is passed to RocksDB.

use std::ops::Range;

use bytes::Bytes;

use super::cf::Cf;

#[derive(Clone, Debug)]
enum Value {
    Inline(Range<usize>),
    Shared(Bytes),
}

#[derive(Clone, Debug)]
enum Op {
    Put { cf: Cf, key: Range<usize>, value: Value },
    Delete { cf: Cf, key: Range<usize> },
    Merge { cf: Cf, key: Range<usize>, operand: Range<usize> },
}

/// One change, borrowed from the batch for an adapter to apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    Put {
        cf: Cf,
        key: &'a [u8],
        value: &'a [u8],
    },
    Delete {
        cf: Cf,
        key: &'a [u8],
    },
    /// An operand for the column family's merge operator. Only the counters have one.
    Merge {
        cf: Cf,
        key: &'a [u8],
        operand: &'a [u8],
    },
}

/// An atomic batch. Changes are applied in insertion order.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    arena: Vec<u8>,
    ops: Vec<Op>,
    shared_bytes: usize,
}

impl Batch {
    pub(crate) fn with_capacity(ops: usize, bytes: usize) -> Self {
        Self { arena: Vec::with_capacity(bytes), ops: Vec::with_capacity(ops), shared_bytes: 0 }
    }

    pub fn put(&mut self, cf: Cf, key: &[u8], value: &[u8]) {
        let key = self.copy_to_arena(key);
        let value = self.copy_to_arena(value);
        self.ops.push(Op::Put { cf, key, value: Value::Inline(value) });
    }

    /// Puts an encoded value without copying it.
    pub fn put_shared(&mut self, cf: Cf, key: &[u8], value: Bytes) {
        let key = self.copy_to_arena(key);
        self.shared_bytes += value.len();
        self.ops.push(Op::Put { cf, key, value: Value::Shared(value) });
    }

    /// Puts a value that `write` appends directly to the arena, to save a copy.
    pub(in crate::model) fn put_with(
        &mut self,
        cf: Cf,
        key: &[u8],
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let key = self.copy_to_arena(key);
        let start = self.arena.len();
        write(&mut self.arena);
        let value = start..self.arena.len();
        self.ops.push(Op::Put { cf, key, value: Value::Inline(value) });
    }

    /// Puts `value` under a key that `write` appends directly to the arena, to save an allocation.
    pub(in crate::model) fn put_under(
        &mut self,
        cf: Cf,
        write: impl FnOnce(&mut Vec<u8>),
        value: &[u8],
    ) {
        let start = self.arena.len();
        write(&mut self.arena);
        let key = start..self.arena.len();
        let value = Value::Inline(self.copy_to_arena(value));
        self.ops.push(Op::Put { cf, key, value });
    }

    pub fn delete(&mut self, cf: Cf, key: &[u8]) {
        let key = self.copy_to_arena(key);
        self.ops.push(Op::Delete { cf, key });
    }

    /// Adds a merge operand. Counters change only through the op builders of [`super::ops`].
    pub(in crate::model) fn merge(&mut self, cf: Cf, key: &[u8], operand: &[u8]) {
        let key = self.copy_to_arena(key);
        let operand = self.copy_to_arena(operand);
        self.ops.push(Op::Merge { cf, key, operand });
    }

    fn copy_to_arena(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.arena.len();
        self.arena.extend_from_slice(bytes);
        start..self.arena.len()
    }

    /// Splits the batch in two: the hooks, then everything else. Used by a canary that a drill must catch.
    pub fn split_off_hooks(self) -> [Self; 2] {
        let is_hook = |op: &Op| matches!(op, Op::Put { cf: Cf::Hooks, .. });
        let (hooks, others) = self.ops.into_iter().partition(is_hook);
        let half = |ops| Self { arena: self.arena.clone(), ops, shared_bytes: self.shared_bytes };
        [half(hooks), half(others)]
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Returns the total size of all keys and values.
    pub fn bytes(&self) -> usize {
        self.arena.len() + self.shared_bytes
    }

    pub fn changes(&self) -> impl Iterator<Item = Change<'_>> {
        // `copy_to_arena` created these ranges in this arena, which only grows, so they are in bounds.
        let at = |range: &Range<usize>| self.arena.get(range.clone()).unwrap_or_default();
        self.ops.iter().map(move |op| match op {
            Op::Put { cf, key, value: Value::Inline(value) } => {
                Change::Put { cf: *cf, key: at(key), value: at(value) }
            }
            Op::Put { cf, key, value: Value::Shared(value) } => {
                Change::Put { cf: *cf, key: at(key), value }
            }
            Op::Delete { cf, key } => Change::Delete { cf: *cf, key: at(key) },
            Op::Merge { cf, key, operand } => {
                Change::Merge { cf: *cf, key: at(key), operand: at(operand) }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_come_back_in_the_order_they_were_written() {
        let mut batch = Batch::default();
        batch.put(Cf::Default, b"k", b"v");
        batch.put_shared(Cf::Hooks, b"h", Bytes::from_static(b"hook"));
        batch.merge(Cf::Counters, b"c", b"1");
        batch.put_with(Cf::Deliveries, b"r", |out| out.extend_from_slice(b"row"));
        batch.delete(Cf::Index, b"d");
        let changes: Vec<_> = batch.changes().collect();
        assert_eq!(
            changes,
            [
                Change::Put { cf: Cf::Default, key: b"k", value: b"v" },
                Change::Put { cf: Cf::Hooks, key: b"h", value: b"hook" },
                Change::Merge { cf: Cf::Counters, key: b"c", operand: b"1" },
                Change::Put { cf: Cf::Deliveries, key: b"r", value: b"row" },
                Change::Delete { cf: Cf::Index, key: b"d" },
            ]
        );
        assert_eq!(batch.bytes(), 1 + 1 + 1 + 4 + 1 + 1 + 1 + 3 + 1);
    }
}
