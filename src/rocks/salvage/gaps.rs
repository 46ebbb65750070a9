//! The unreadable parts of a store, and the changes that they may have contained.

use std::ops::Range;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::history::{FAMILY, HistoryKey};
use ankusa_actors::model::ids::Seq;

/// Lost changes of one column family.
#[derive(Clone, Debug)]
pub(super) struct Gap {
    pub(super) cf: Cf,
    pub(super) origin: Origin,
    /// RocksDB's sequence numbers of the changes.
    pub(super) sequences: Range<u64>,
    /// The seqs of the hooks that the changes may have committed.
    pub(super) commits: Range<u64>,
    /// The changes may have fenced hooks from this seq on.
    pub(super) fences_from: u64,
}

#[derive(Clone, Debug)]
pub(super) enum Origin {
    /// WAL records, which can change any key.
    Wal,
    /// Blocks of a table. Both bounds are inclusive, and a `last_key` of `None` is unbounded.
    Table { first_key: Vec<u8>, last_key: Option<Vec<u8>> },
}

/// The keys that start with a prefix. An empty prefix selects the entire column family.
pub(super) type Keys<'a> = (Cf, &'a [u8]);

impl Gap {
    /// Creates a gap in a table. The WAL's marks later narrow `fences_from`.
    pub(super) const fn in_table(
        cf: Cf,
        first_key: Vec<u8>,
        last_key: Option<Vec<u8>>,
        sequences: Range<u64>,
    ) -> Self {
        let origin = Origin::Table { first_key, last_key };
        Self { cf, origin, sequences, commits: 0..u64::MAX, fences_from: 0 }
    }

    pub(super) const fn is_in_table(&self) -> bool {
        matches!(self.origin, Origin::Table { .. })
    }

    fn overlaps(&self, (cf, prefix): Keys<'_>) -> bool {
        let Origin::Table { first_key, last_key } = &self.origin else { return self.cf == cf };
        self.cf == cf
            && (first_key.as_slice() <= prefix || first_key.starts_with(prefix))
            && last_key.as_deref().is_none_or(|last| prefix <= last)
    }
}

#[derive(Debug, Default)]
pub(super) struct Gaps(pub(super) Vec<Gap>);

impl Gaps {
    pub(super) fn of<'a>(&'a self, keys: Keys<'a>) -> impl Iterator<Item = &'a Gap> {
        self.0.iter().filter(move |gap| gap.overlaps(keys))
    }

    /// Returns the first and the last receive time of the hooks whose history a table may have lost. The WAL loses the
    /// summary of a hook only together with that hook.
    pub(super) fn in_history(&self, now_ms: u64) -> Option<(u64, u64)> {
        let (all, time) =
            (HistoryKey::all(), |key: &[u8]| Some(HistoryKey::decode(key)?.id.at_ms()));
        let periods = self.of((FAMILY, &[])).filter_map(|gap| {
            let Origin::Table { first_key, last_key } = &gap.origin else { return None };
            let overlaps =
                *first_key < all.end && last_key.as_ref().is_none_or(|it| *it >= all.start);
            let to_ms = last_key.as_deref().and_then(time).unwrap_or(now_ms);
            overlaps.then(|| (time(first_key).unwrap_or(0), to_ms))
        });
        periods.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    /// Whether any change to these keys may be lost.
    pub(super) fn touch(&self, keys: Keys<'_>) -> bool {
        self.of(keys).next().is_some()
    }

    /// Whether a change after the version with this sequence number may be lost.
    pub(super) fn may_hide_change(&self, keys: Keys<'_>, sequence: u64) -> bool {
        self.of(keys).any(|gap| sequence < gap.sequences.end)
    }

    /// Whether that lost change may be the fence of `seq`.
    pub(super) fn may_hide_fence(&self, keys: Keys<'_>, sequence: u64, seq: Seq) -> bool {
        self.of(keys).any(|gap| sequence < gap.sequences.end && seq.0 >= gap.fences_from)
    }

    /// Whether the rows that the commit of `seq` wrote under these keys may be lost.
    pub(super) fn may_hide_commit(&self, keys: Keys<'_>, seq: Seq) -> bool {
        self.of(keys).any(|gap| gap.commits.contains(&seq.0))
    }
}

#[cfg(test)]
mod tests {
    use ankusa_actors::model::history::Part;
    use ankusa_actors::model::ids::HookId;

    use super::*;

    #[test]
    fn a_corrupt_table_of_history_has_the_period_of_its_keys() {
        let key = |at_ms| {
            Vec::from(
                &HistoryKey { id: HookId::v7(at_ms, 1), seq: Seq(1), part: Part::Summary }.encode()
                    [..],
            )
        };
        let lost = |cf, first, last| Gaps(vec![Gap::in_table(cf, first, last, 0..1)]).in_history(9);
        assert_eq!(lost(FAMILY, key(3), Some(key(5))), Some((3, 5)));
        assert_eq!(lost(FAMILY, Vec::new(), None), Some((0, 9)));
        assert_eq!(lost(FAMILY, HistoryKey::all().end, None), None);
        assert_eq!(lost(Cf::Hooks, Vec::new(), None), None);
    }
}
