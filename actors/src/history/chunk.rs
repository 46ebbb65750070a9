//! Reads history in chunks that never split a hook.

use std::ops::Range;

use crate::model::cf::Cf;
use crate::model::erase_job::erased_hook_key;
use crate::model::history::{FAMILY, HistoryKey};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::ports::{Direction, KvError, Moment, Page, Pair, Scan};
use crate::store::{ReadAhead, after, scan, skipped};

/// Delivery rows are read in one scan if their seqs are at most this far apart.
const MAX_SEQ_GAP: u64 = 32;

/// All rows of some consecutive hooks, in key order.
pub(super) struct HookChunk(Vec<Pair>);

impl HookChunk {
    /// Reads about `max_rows` rows from the start or the end of `range`, and removes them from it. A hook with more rows is
    /// read in full.
    pub(super) fn take(
        store: &dyn Moment,
        range: &mut Range<Vec<u8>>,
        direction: Direction,
        max_rows: usize,
    ) -> Result<Self, KvError> {
        let Page { pairs: mut rows, more } =
            store.scan(Scan { direction, ..scan(FAMILY, range.clone(), max_rows) })?;

        // The last hook may have further rows, so it is left to the next chunk.
        if more {
            let incomplete = rows.chunk_by(are_of_one_hook).next_back().map_or(0, <[Pair]>::len);
            rows.truncate(rows.len() - incomplete);
            let Some((last, _)) = rows.last() else {
                return Self::take(store, range, direction, 2 * max_rows);
            };
            match direction {
                Direction::Forward => range.start = after(last),
                Direction::Reverse => range.end.clone_from(last),
            }
        } else {
            range.start.clone_from(&range.end);
        }

        if direction == Direction::Reverse {
            rows.reverse();
        }
        Ok(Self(rows))
    }

    /// Returns each hook's id and rows, oldest hook first.
    pub(super) fn hooks(&self) -> impl DoubleEndedIterator<Item = (HookId, &[Pair])> {
        self.0.chunk_by(are_of_one_hook).filter_map(|rows| {
            let id = rows.iter().find_map(|(key, _)| Some(HistoryKey::decode(key)?.id))?;
            Some((id, rows))
        })
    }

    /// Besides its history, a hook can need its rows in the queue, its skips, and the row that marks it as erased. Each of those
    /// reads alone would take longer than decoding the hook.
    pub(super) fn read_ahead<'a>(&self, store: &'a dyn Moment) -> ReadAhead<'a> {
        let mut ahead = ReadAhead::new(store);
        if let (Some((first, _)), Some((last, _))) = (self.hooks().next(), self.hooks().next_back())
        {
            let last_skips = skipped::rows_of_hook(last);
            ahead.add(Cf::Default, skipped::rows_of_hook(first).start..after(&last_skips.end));
            ahead.add(Cf::Default, erased_hook_key(first)..after(&erased_hook_key(last)));
        }

        // The copies of a resend have far higher seqs than their hooks, and are neighbours of each other.
        let mut seqs: Vec<_> = seqs_of(&self.0).collect();
        seqs.sort_unstable();
        for run in seqs.chunk_by(|seq, next| *next <= seq.plus(MAX_SEQ_GAP)) {
            if let [first, .., last] = *run {
                let end = after(&DeliveryKey::of_hook(last).end);
                ahead.add(Cf::Deliveries, DeliveryKey::of_hook(first).start..end);
            }
        }
        ahead
    }
}

/// Returns the seq of each row. The rows of one commit of a hook are adjacent.
pub(super) fn seqs_of(rows: &[Pair]) -> impl Iterator<Item = Seq> {
    rows.iter().filter_map(|(key, _)| Some(HistoryKey::decode_after_id(key)?.0))
}

fn are_of_one_hook((key, _): &Pair, (other, _): &Pair) -> bool {
    HistoryKey::is_same_hook(key, other)
}
