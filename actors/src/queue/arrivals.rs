//! The rows that have become due since Dispatch last claimed, as long as they are few.
//!
//! A scan seeks in every level of the index, and all tenants' backlogs add levels. A point read finds a new key in the
//! memtable. These are only hints: a row may have been purged since, and every row also has its active marker.

use crate::model::batch::{Batch, Change};
use crate::model::cf::Cf;
use crate::model::keys::DueKey;

/// Rows kept. Above this, a scan is faster than point reads.
const MAX: usize = 16;

/// Collected by Dispatch from [`super::Synced`] messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrivals {
    keys: Vec<DueKey>,
    /// Some rows are not in `keys`.
    lost: bool,
}

impl Arrivals {
    /// The due keys that a batch puts, up to one more than are kept.
    pub(crate) fn in_batch(batch: &Batch) -> Vec<DueKey> {
        let keys = batch.changes().filter_map(|change| match change {
            Change::Put { cf: Cf::Index, key, value: _ } => DueKey::decode(key),
            Change::Put { .. } | Change::Delete { .. } | Change::Merge { .. } => None,
        });
        keys.take(MAX + 1).collect()
    }

    pub(crate) fn add(&mut self, keys: &[DueKey]) {
        if self.lost || self.keys.len() + keys.len() > MAX {
            self.lose();
        } else {
            self.keys.extend(keys);
        }
    }

    /// Records that rows have arrived whose keys are unknown.
    pub(crate) fn lose(&mut self) {
        self.keys.clear();
        self.lost = true;
    }

    /// Every row since the last call, oldest first. Empty if some were lost: the caller has to scan.
    pub(crate) fn take(&mut self) -> Vec<DueKey> {
        std::mem::take(self).keys
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::model::ids::{Seq, TenantOrd};
    use crate::model::ops::{NewHook, Ops};

    fn commit(arrivals: &mut Arrivals, seqs: RangeInclusive<u64>) {
        let mut ops = Ops::default();
        for seq in seqs.map(Seq) {
            let (tenant, value, rows) = (TenantOrd(1), "hook".into(), &[(0, "row")]);
            ops.commit_hook(NewHook { seq, tenant, at_ms: 7, value, rows, archive: true });
        }
        arrivals.add(&Arrivals::in_batch(&ops.finish()));
    }

    fn take(arrivals: &mut Arrivals) -> Vec<u64> {
        arrivals.take().iter().map(|key| key.seq.0).collect()
    }

    #[test]
    fn every_row_is_returned_once_or_none_is() {
        let arrivals = &mut Arrivals::default();
        commit(arrivals, 1..=2);
        commit(arrivals, 3..=16);
        assert_eq!(take(arrivals), Vec::from_iter(1..=16));
        commit(arrivals, 17..=33);
        commit(arrivals, 34..=34);
        assert!(take(arrivals).is_empty());
        commit(arrivals, 35..=35);
        assert_eq!(take(arrivals), [35]);
    }
}
