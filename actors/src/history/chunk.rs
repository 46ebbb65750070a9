//! Reads history in chunks that never split a hook.

use std::ops::Range;

use crate::model::history::{FAMILY, HistoryKey};
use crate::model::ids::{HookId, Seq};
use crate::ports::{Direction, KvError, Moment, Page, Pair, Scan};
use crate::store::{after, scan};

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

    pub(super) fn seqs(&self) -> impl Iterator<Item = Seq> {
        self.0.iter().filter_map(|(key, _)| Some(HistoryKey::decode_after_id(key)?.0))
    }
}

fn are_of_one_hook((key, _): &Pair, (other, _): &Pair) -> bool {
    HistoryKey::is_same_hook(key, other)
}
