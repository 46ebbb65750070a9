//! The recently committed hooks whose only obligation is one delivery row.
//!
//! Before Dispatch deletes a hook with a row, it reads the hook's other obligations: a seek in every level of
//! `deliveries`. Obligations are never added, so a hook that was committed with a sole row needs no read. Any other hook
//! is read, and so is one that may have got a claim row since.

use std::collections::VecDeque;
use std::ops::Range;

use crate::model::ids::Seq;

/// Runs of seqs kept, 16 bytes each. If every source has one sink, all hooks are one run.
const MAX_RUNS: usize = 16_384;

/// Collected by Dispatch from [`super::Synced`] messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct SoleRows {
    /// Ascending.
    runs: VecDeque<Range<Seq>>,
    /// No hook up to this one counts as sole.
    forgotten: Seq,
}

impl SoleRows {
    /// Adds synced hooks, ascending and above all earlier ones. A synced seq is never assigned again.
    pub(crate) fn add(&mut self, hooks: &[Seq]) {
        for seq in hooks {
            match self.runs.back_mut() {
                Some(last) if last.end == *seq => last.end = seq.plus(1),
                Some(_) | None => self.runs.push_back(*seq..seq.plus(1)),
            }
        }
        let too_many = self.runs.len().saturating_sub(MAX_RUNS);
        self.runs.drain(..too_many);
    }

    /// Excludes the hooks up to `seq`, even if they are added later.
    pub(crate) fn forget_through(&mut self, seq: Seq) {
        self.forgotten = self.forgotten.max(seq);
    }

    /// Returns those of `hooks` that may have more obligations than one row.
    pub(crate) fn others(&self, hooks: impl IntoIterator<Item = Seq>) -> Vec<Seq> {
        let is_sole = |seq: &Seq| {
            let run = self.runs.get(self.runs.partition_point(|run| run.end <= *seq));
            *seq > self.forgotten && run.is_some_and(|run| run.contains(seq))
        };
        hooks.into_iter().filter(|seq| !is_sole(seq)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn others(sole: &SoleRows, hooks: Range<u64>) -> Vec<u64> {
        sole.others(hooks.map(Seq)).iter().map(|seq| seq.0).collect()
    }

    #[test]
    fn only_added_hooks_count_as_sole() {
        let mut sole = SoleRows::default();
        sole.add(&[2, 3, 5].map(Seq));
        sole.add(&[6, 8].map(Seq));
        assert_eq!(others(&sole, 1..10), [1, 4, 7, 9]);
        assert_eq!(sole.runs.len(), 3);
    }

    #[test]
    fn the_oldest_runs_are_forgotten() {
        let mut sole = SoleRows::default();
        let every_other: Vec<Seq> = (0..).step_by(2).take(MAX_RUNS + 1).map(Seq).collect();
        sole.add(&every_other);
        assert_eq!((others(&sole, 0..3), sole.runs.len()), (vec![0, 1], MAX_RUNS));
    }
}
