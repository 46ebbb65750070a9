//! Joins `hooks`, `deliveries` and `index` by seq, to collect the evidence about each hook.
//!
//! The keys of the first two start with the seq, so they are read in step. The index has another order, so its entries are
//! sorted in memory first.

use std::collections::BTreeMap;
use std::io;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::{DeliveryKey, HookKey};

use super::hooks::{HookEvidence, IndexEntry};
use super::rows::{ReadableRows, RowMerge};

/// Returns the index entries that refer to hooks, sorted by seq.
pub(super) fn index_entries_by_seq(rows: &ReadableRows) -> io::Result<Vec<IndexEntry>> {
    let mut entries = Vec::new();
    let mut index = rows.of(Cf::Index)?;
    while let Some((key, version)) = index.next()? {
        entries.extend(IndexEntry::decode(&key, &version));
    }
    entries.sort_unstable_by_key(|entry| entry.seq);
    Ok(entries)
}

/// The remaining rows of the three column families.
pub(super) struct SeqJoin<'a> {
    hooks: RowMerge<'a>,
    deliveries: RowMerge<'a>,
    index: &'a [IndexEntry],
}

impl<'a> SeqJoin<'a> {
    /// `index` is the result of [`index_entries_by_seq`].
    pub(super) fn new(rows: &'a ReadableRows, index: &'a [IndexEntry]) -> io::Result<Self> {
        Ok(Self { hooks: rows.of(Cf::Hooks)?, deliveries: rows.of(Cf::Deliveries)?, index })
    }

    /// Returns all rows of the lowest seq that remains in any of the column families.
    pub(super) fn next(&mut self) -> io::Result<Option<HookEvidence<'a>>> {
        let heads = [
            peek_seq(&mut self.hooks)?,
            peek_seq(&mut self.deliveries)?,
            self.index.first().map(|entry| entry.seq),
        ];
        let Some(seq) = heads.into_iter().flatten().min() else { return Ok(None) };

        let (index, later) =
            self.index.split_at(self.index.partition_point(|entry| entry.seq == seq));
        self.index = later;

        let mut hook = None;
        while peek_seq(&mut self.hooks)? == Some(seq) {
            hook = self.hooks.next()?.map(|(_, version)| version);
        }

        let mut rows = BTreeMap::new();
        while peek_seq(&mut self.deliveries)? == Some(seq) {
            if let Some((key, version)) = self.deliveries.next()?
                && let Some(key) = DeliveryKey::decode(&key)
            {
                rows.insert(key.sink, version);
            }
        }
        Ok(Some(HookEvidence { seq, hook, rows, index }))
    }
}

/// Returns the seq that the next key starts with. Skips keys that have none.
fn peek_seq(rows: &mut RowMerge<'_>) -> io::Result<Option<Seq>> {
    while let Some(key) = rows.peek_key() {
        if let Some(HookKey(seq)) = key.get(..HookKey::SIZE).and_then(HookKey::decode) {
            return Ok(Some(seq));
        }
        rows.next()?;
    }
    Ok(None)
}
