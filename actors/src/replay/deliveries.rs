//! Counts the deliveries that a job has queued. Its `moved` counts hooks, so it cannot be compared with its `delivered` and `dead`.
//!
//! The counts are stored in the job's `skipped_by`, and are not part of its `skipped`.

use crate::model::replay::JobCounts;

/// Stored only if it differs from `moved`.
const QUEUED: &str = "deliveries.queued";

/// The deliveries that were queued for a paused sink.
const PAUSED: &str = "deliveries.paused";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct JobDeliveries {
    pub(crate) queued: u64,
    /// Those of `queued` that are for a paused sink.
    pub(crate) paused: u64,
}

impl JobDeliveries {
    /// Counts a hook with these deliveries as moved.
    pub(super) fn add_hook_to(self, counts: &mut JobCounts) {
        let queued = counts.skipped_by.remove(QUEUED).unwrap_or(counts.moved) + self.queued;
        counts.moved += 1;
        if queued != counts.moved {
            counts.skipped_by.insert(QUEUED.to_owned(), queued);
        }
        if self.paused > 0 {
            *counts.skipped_by.entry(PAUSED.to_owned()).or_default() += self.paused;
        }
    }

    /// Removes the stored counts from those of a job. A delivery that has ended no longer counts as paused.
    pub(crate) fn take_from(counts: &mut JobCounts) -> Self {
        // A lifecycle job, and a step that is repeated after a restart, learn only the outcomes.
        let ended = counts.delivered.saturating_add(counts.dead);
        let queued = counts.skipped_by.remove(QUEUED).unwrap_or(counts.moved).max(ended);
        let paused = counts.skipped_by.remove(PAUSED).unwrap_or(0).min(queued - ended);
        Self { queued, paused }
    }
}

#[cfg(test)]
#[test]
fn only_deliveries_that_differ_from_the_hooks_are_stored() {
    let mut counts = JobCounts::default();
    JobDeliveries { queued: 1, paused: 0 }.add_hook_to(&mut counts);
    assert_eq!(counts, JobCounts { moved: 1, ..JobCounts::default() });

    JobDeliveries { queued: 3, paused: 2 }.add_hook_to(&mut counts);
    counts.delivered = 3;
    assert_eq!(JobDeliveries::take_from(&mut counts), JobDeliveries { queued: 4, paused: 1 });
    assert_eq!(counts, JobCounts { moved: 2, delivered: 3, ..JobCounts::default() });
}
