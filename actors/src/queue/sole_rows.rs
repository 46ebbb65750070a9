//! Which of the hooks committed lately owe one delivery row and nothing else.
//!
//! Before a hook goes with a row, the store is asked what else it owes: a seek in every level of `deliveries`, and those
//! are as many as all tenants' backlogs make them. Obligations only ever clear, so of a hook that was committed with a sole
//! row there is nothing to ask. One that is not known here is asked about like any other.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::model::ids::Seq;

/// Runs of seqs remembered, 16 bytes each. Where every source has one sink, all hooks are one run.
const MAX_RUNS: usize = 16_384;

/// Shared by the Writer and dispatch; survives both.
#[derive(Clone, Debug, Default)]
pub struct SoleRows {
    /// Ascending.
    runs: Arc<Mutex<VecDeque<Range<Seq>>>>,
}

impl SoleRows {
    /// A group that begins with `first`, and its hooks with a sole row, ascending. To be said of every group before it can
    /// be taken for synced: a Writer that died may have told of these seqs already, for hooks it never applied.
    pub fn add(&self, first: Seq, hooks: &[Seq]) {
        let mut runs = self.runs();
        while runs.pop_back_if(|run| run.start >= first).is_some() {}
        if let Some(last) = runs.back_mut() {
            last.end = last.end.min(first);
        }
        for seq in hooks {
            match runs.back_mut() {
                Some(last) if last.end == *seq => last.end = seq.plus(1),
                Some(_) | None => runs.push_back(*seq..seq.plus(1)),
            }
        }
        let too_many = runs.len().saturating_sub(MAX_RUNS);
        runs.drain(..too_many);
    }

    /// Those of these synced hooks that may owe more than one row.
    pub fn others(&self, hooks: impl IntoIterator<Item = Seq>) -> Vec<Seq> {
        let runs = self.runs();
        let is_sole = |seq: &Seq| {
            runs.get(runs.partition_point(|run| run.end <= *seq))
                .is_some_and(|run| run.contains(seq))
        };
        hooks.into_iter().filter(|seq| !is_sole(seq)).collect()
    }

    fn runs(&self) -> MutexGuard<'_, VecDeque<Range<Seq>>> {
        self.runs.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn others(sole: &SoleRows, hooks: Range<u64>) -> Vec<u64> {
        sole.others(hooks.map(Seq)).iter().map(|seq| seq.0).collect()
    }

    #[test]
    fn only_what_was_told_is_taken_for_sole() {
        let sole = SoleRows::default();
        sole.add(Seq(2), &[2, 3, 5].map(Seq));
        sole.add(Seq(6), &[6, 8].map(Seq));
        assert_eq!(others(&sole, 1..10), [1, 4, 7, 9]);
        assert_eq!(sole.runs().len(), 3);
    }

    #[test]
    fn seqs_that_are_given_out_again_are_what_they_were_told_to_be_last() {
        let sole = SoleRows::default();
        sole.add(Seq(1), &[1, 2, 3, 5, 7].map(Seq));
        sole.add(Seq(3), &[]);
        assert_eq!(others(&sole, 1..8), [3, 4, 5, 6, 7]);
        sole.add(Seq(4), &[Seq(4)]);
        assert_eq!(others(&sole, 1..8), [3, 5, 6, 7]);
    }

    #[test]
    fn the_oldest_runs_are_forgotten() {
        let sole = SoleRows::default();
        let every_other: Vec<Seq> = (0..).step_by(2).take(MAX_RUNS + 1).map(Seq).collect();
        sole.add(Seq(0), &every_other);
        assert_eq!((others(&sole, 0..3), sole.runs().len()), (vec![0, 1], MAX_RUNS));
    }
}
