//! Counts the hooks that a job leaves out, and those that still wait after it. The job and its plan share these rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::decision::{
    CopyReason, HookState, LeaveReason, ResendAction, ResendRules, SinkDecision,
};
use crate::model::replay::JobCounts;

/// The name in `skipped_by` of a hook that its sink gets anyway, or has just got.
const STILL_QUEUED: &str = "still_queued";

/// The names under which a job's `skipped_by` stores the fields of [`StillWaiting`]. They are not part of its `skipped`.
const STORED_WAITS: [&str; 3] = ["waiting.delay", "waiting.pause", "waiting.rate_limit"];

const SECOND_NS: u64 = 1_000_000_000;

/// Returns a name in `skipped_by` for each sink that the hook should have reached and does not.
pub(super) fn reasons_left_out(
    decisions: &[SinkDecision],
    rules: &ResendRules,
) -> Vec<&'static str> {
    use {LeaveReason as Why, ResendAction as Action};

    let is_filtered = |decision: &SinkDecision| decision.action == Action::Leave(Why::Filtered);
    if !decisions.is_empty() && decisions.iter().all(is_filtered) {
        return vec![Why::Filtered.as_str()];
    }

    let reason = |decision: &SinkDecision| match decision.action {
        Action::Retry(_) | Action::Leave(Why::Paused | Why::Delayed) if rules.is_search_job => {
            Some(STILL_QUEUED)
        }
        Action::Leave(Why::AlreadySent) => Some(STILL_QUEUED),
        // The request allows this copy, but another sink has the greater need.
        Action::Leave(why @ Why::Delivered) if rules.allows_copy(CopyReason::Repeat) => {
            Some(why.as_str())
        }
        Action::EndSuperseded { .. } => Some(Why::Superseded.as_str()),
        Action::Leave(
            why @ (Why::Purged
            | Why::Paused
            | Why::Delayed
            | Why::WaitsForOtherSink
            | Why::Interactive
            | Why::Superseded
            | Why::Undecided
            | Why::Skipped(_)),
        ) => Some(why.as_str()),
        Action::Retry(_)
        | Action::Replay { .. }
        | Action::Copy(_)
        | Action::Leave(Why::SentByThisJob | Why::Delivered | Why::Filtered) => None,
    };
    decisions.iter().filter_map(reason).collect()
}

/// The matches that a sink does not get immediately, by cause. A hook with several sinks can have several causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StillWaiting {
    pub delay: u64,
    pub pause: u64,
    /// The hooks that are queued faster than their sink's `rate_limit` allows.
    pub rate_limit: u64,
}

impl StillWaiting {
    pub(super) const fn add(&mut self, other: Self) {
        self.delay += other.delay;
        self.pause += other.pause;
        self.rate_limit += other.rate_limit;
    }

    /// Adds these counts to those of a job.
    pub(super) fn store_in(self, counts: &mut JobCounts) {
        let waits = STORED_WAITS.into_iter().zip([self.delay, self.pause, self.rate_limit]);
        for (name, hooks) in waits.filter(|(_, hooks)| *hooks > 0) {
            *counts.skipped_by.entry(name.to_owned()).or_default() += hooks;
        }
    }

    /// Removes the stored counts from those of a job.
    pub(crate) fn take_from(counts: &mut JobCounts) -> Self {
        let [delay, pause, rate_limit] =
            STORED_WAITS.map(|name| counts.skipped_by.remove(name).unwrap_or(0));
        Self { delay, pause, rate_limit }
    }
}

/// Finds the causes for which the hooks of one job wait. It applies each sink's rate limit to hooks that arrive at the job's
/// rate, instead of reading a clock, so that a plan gets the same result.
#[derive(Default)]
pub(super) struct WaitCounter {
    elapsed_ns: u64,
    /// The state of each rate limit, by source id and sink id.
    limits: BTreeMap<(String, String), u64>,
}

impl WaitCounter {
    /// Returns the counts for the job's next hook. The job sends `rate` hooks per second.
    pub(super) fn count(
        &mut self,
        decisions: &[SinkDecision],
        hook: HookState<'_>,
        rules: &ResendRules,
        rate: u64,
    ) -> StillWaiting {
        let mut waiting = StillWaiting::default();
        for decision in decisions {
            if rules.is_held_by_pause(hook, decision) {
                waiting.pause = 1;
            } else if decision.action == ResendAction::Leave(LeaveReason::Delayed) {
                waiting.delay = 1;
            } else if decision.action.sends() && self.exceeds_limit(hook, &decision.sink) {
                waiting.rate_limit = 1;
            }
        }

        self.elapsed_ns += SECOND_NS / rate.max(1);
        waiting
    }

    fn exceeds_limit(&mut self, hook: HookState<'_>, sink_id: &str) -> bool {
        let limit = hook.sink(sink_id).and_then(|sink| sink.sink.policy().rate_limit);
        let Some(limit) = limit else { return false };
        let state = self.limits.entry((hook.source.id.clone(), sink_id.to_owned())).or_default();

        // A hook that waits still uses the limit, and so delays the next ones.
        let taken = limit.take(*state, self.elapsed_ns, limit.one());
        *state = taken.unwrap_or_else(|_| state.saturating_add(limit.one()));
        taken.is_err()
    }
}
