//! Which rows have become due since dispatch looked, as long as they are few.
//!
//! A scan seeks in every level of the index, and those are as many as all tenants' backlogs make them. A key that was just
//! written is found in the memtable. These are hints and no more: the row may be fenced or purged by now, and one that is
//! not told of here has its marker like any other.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::model::batch::{Batch, Change};
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::DueKey;

/// Rows remembered. A scan finds more than these faster than they are looked up.
const MAX: usize = 16;

#[derive(Debug, Default)]
struct Rows {
    keys: Vec<DueKey>,
    /// There were too many, up to this hook.
    lost_through: Option<Seq>,
}

/// Shared by the Writer and dispatch; survives both.
#[derive(Clone, Debug, Default)]
pub struct Arrivals {
    rows: Arc<Mutex<Rows>>,
}

impl Arrivals {
    /// The batch of a group that ends with `last`. To be said before it can be taken for synced.
    pub fn add(&self, batch: &Batch, last: Seq) {
        let keys = batch.changes().filter_map(|change| match change {
            Change::Put { cf: Cf::Index, key, value: _ } => DueKey::decode(key),
            Change::Put { .. } | Change::Delete { .. } | Change::Merge { .. } => None,
        });
        let mut rows = self.rows();
        rows.keys.extend(keys.take(MAX + 1));
        if rows.keys.len() > MAX {
            rows.keys.clear();
            rows.lost_through = Some(last);
        }
    }

    /// Every row of the hooks up to `mark` since the last call, oldest first; none where some may be lost.
    pub fn take(&self, mark: Seq) -> Vec<DueKey> {
        let mut rows = self.rows();
        let keys = rows.keys.extract_if(.., |key| key.seq <= mark).collect();
        let is_whole = rows.lost_through.is_none();
        rows.lost_through.take_if(|last| *last <= mark);
        if is_whole { keys } else { Vec::new() }
    }

    fn rows(&self) -> MutexGuard<'_, Rows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;
    use crate::model::ids::TenantOrd;
    use crate::model::ops::{NewHook, Ops};

    fn commit(arrivals: &Arrivals, seqs: RangeInclusive<u64>) {
        let (mut ops, last) = (Ops::default(), Seq(*seqs.end()));
        for seq in seqs.map(Seq) {
            let (tenant, value, rows) = (TenantOrd(1), "hook".into(), &[(0, "row")]);
            ops.commit_hook(NewHook { seq, tenant, at_ms: 7, value, rows, archive: true });
        }
        arrivals.add(&ops.finish(), last);
    }

    fn take(arrivals: &Arrivals, mark: u64) -> Vec<u64> {
        arrivals.take(Seq(mark)).iter().map(|key| key.seq.0).collect()
    }

    #[test]
    fn each_row_is_told_once_and_not_before_it_is_synced() {
        let arrivals = Arrivals::default();
        commit(&arrivals, 1..=2);
        commit(&arrivals, 3..=3);
        assert_eq!([2, 2, 3].map(|mark| take(&arrivals, mark)), [vec![1, 2], vec![], vec![3]]);
    }

    #[test]
    fn none_is_told_until_a_scan_could_see_all_that_were_lost() {
        let arrivals = Arrivals::default();
        commit(&arrivals, 1..=16);
        assert_eq!(take(&arrivals, 16).len(), MAX);
        commit(&arrivals, 17..=33);
        commit(&arrivals, 34..=34);
        commit(&arrivals, 35..=35);
        assert_eq!([16, 34, 35].map(|mark| take(&arrivals, mark)), [vec![], vec![], vec![35]]);
    }
}
