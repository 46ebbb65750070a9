//! The unreadable parts of a store, and the changes that they may have contained.

use std::ops::{Range, RangeInclusive};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::history::{FAMILY, HistoryKey};
use ankusa_actors::model::ids::Seq;

/// Lost changes of one column family.
#[derive(Clone, Debug)]
pub(super) struct Gap {
    pub(super) cf: Cf,
    pub(super) origin: GapOrigin,
    /// RocksDB's sequence numbers of the changes.
    pub(super) sequences: Range<u64>,
    /// The seqs of the hooks that the changes may have committed.
    pub(super) commits: Range<u64>,
    /// The changes may have fenced hooks from this seq on.
    pub(super) fences_from: u64,
}

#[derive(Clone, Debug)]
pub(super) enum GapOrigin {
    /// WAL records, which can change any key.
    Wal,
    /// Blocks of a table. Both bounds are inclusive, and a `last_key` of `None` is unbounded.
    Table { first_key: Vec<u8>, last_key: Option<Vec<u8>> },
}

/// The keys of a column family that start with a prefix.
#[derive(Clone, Copy)]
pub(super) struct KeySet<'a> {
    cf: Cf,
    prefix: &'a [u8],
}

impl<'a> KeySet<'a> {
    pub(super) const fn all(cf: Cf) -> Self {
        Self { cf, prefix: &[] }
    }

    pub(super) const fn under(cf: Cf, prefix: &'a [u8]) -> Self {
        Self { cf, prefix }
    }
}

impl Gap {
    /// Creates a gap in a table. The WAL's marks later narrow `fences_from`.
    pub(super) const fn in_table(
        cf: Cf,
        first_key: Vec<u8>,
        last_key: Option<Vec<u8>>,
        sequences: Range<u64>,
    ) -> Self {
        let origin = GapOrigin::Table { first_key, last_key };
        Self { cf, origin, sequences, commits: 0..u64::MAX, fences_from: 0 }
    }

    pub(super) const fn is_in_table(&self) -> bool {
        matches!(self.origin, GapOrigin::Table { .. })
    }

    fn overlaps(&self, KeySet { cf, prefix }: KeySet<'_>) -> bool {
        if self.cf != cf {
            return false;
        }
        let GapOrigin::Table { first_key, last_key } = &self.origin else { return true };
        let starts_early_enough = first_key.as_slice() <= prefix || first_key.starts_with(prefix);
        let ends_late_enough = last_key.as_deref().is_none_or(|last| prefix <= last);
        starts_early_enough && ends_late_enough
    }
}

#[derive(Debug, Default)]
pub(super) struct Gaps(pub(super) Vec<Gap>);

impl Gaps {
    pub(super) fn of<'a>(&'a self, keys: KeySet<'a>) -> impl Iterator<Item = &'a Gap> {
        self.0.iter().filter(move |gap| gap.overlaps(keys))
    }

    /// Returns the first and the last receive time of the hooks whose history a table may have lost. The WAL loses the
    /// summary of a hook only together with that hook.
    pub(super) fn in_history(&self, now_ms: u64) -> Option<RangeInclusive<u64>> {
        let history = HistoryKey::all();
        let received_at_ms = |key: &[u8]| Some(HistoryKey::decode(key)?.id.at_ms());

        let mut period = None::<RangeInclusive<u64>>;
        for gap in self.of(KeySet::all(FAMILY)) {
            let GapOrigin::Table { first_key, last_key } = &gap.origin else { continue };
            let ends_before = last_key.as_ref().is_some_and(|last| *last < history.start);
            if ends_before || *first_key >= history.end {
                continue;
            }

            // A bound that is not a key of the history leaves that end of the period open.
            let from_ms = received_at_ms(first_key).unwrap_or(0);
            let to_ms = last_key.as_deref().and_then(received_at_ms).unwrap_or(now_ms);
            period = Some(match period {
                Some(period) => from_ms.min(*period.start())..=to_ms.max(*period.end()),
                None => from_ms..=to_ms,
            });
        }
        period
    }

    /// Whether any change to these keys may be lost.
    pub(super) fn may_hide_any(&self, keys: KeySet<'_>) -> bool {
        self.of(keys).next().is_some()
    }

    /// Whether a change after the version with this sequence number may be lost.
    pub(super) fn may_hide_change(&self, keys: KeySet<'_>, sequence: u64) -> bool {
        self.of(keys).any(|gap| sequence < gap.sequences.end)
    }

    /// Whether that lost change may be the fence of `seq`.
    pub(super) fn may_hide_fence(&self, keys: KeySet<'_>, sequence: u64, seq: Seq) -> bool {
        self.of(keys).any(|gap| sequence < gap.sequences.end && seq.0 >= gap.fences_from)
    }

    /// Whether the rows that the commit of `seq` wrote under these keys may be lost.
    pub(super) fn may_hide_commit(&self, keys: KeySet<'_>, seq: Seq) -> bool {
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
        assert_eq!(lost(FAMILY, key(3), Some(key(5))), Some(3..=5));
        assert_eq!(lost(FAMILY, Vec::new(), None), Some(0..=9));
        assert_eq!(lost(FAMILY, HistoryKey::all().end, None), None);
        assert_eq!(lost(Cf::Hooks, Vec::new(), None), None);
    }
}
