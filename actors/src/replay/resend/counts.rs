//! Counts the decisions for the hooks of a job. The job and its plan both count through [`ResendCounter`].

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::decision::{
    CopyReason, HookState, LeaveReason, ResendAction, ResendRules, SinkDecision,
};
use crate::model::replay::{JobCounts, ReplayJob};
use crate::replay::deliveries::JobDeliveries;

/// The name in `skipped_by` of a hook that its sink gets anyway, or has just got.
const STILL_QUEUED: &str = "still_queued";

/// The name under which a job's `skipped_by` stores the waiting deliveries that it has made due. They keep their own replay
/// id, so the job never learns their outcomes, and they cannot count as moved.
const RETRIED: &str = "retried";

/// The names under which a job's `skipped_by` stores the fields of [`StillWaiting`]. They are not part of its `skipped`.
const STORED_WAITS: [&str; 3] = ["waiting.delay", "waiting.pause", "waiting.rate_limit"];

const SECOND_NS: u64 = 1_000_000_000;

/// Removes the number of deliveries that a job has made due from its stored counts, and returns it.
pub(crate) fn take_retried(counts: &mut JobCounts) -> u64 {
    let retried = counts.skipped_by.remove(RETRIED).unwrap_or(0);
    counts.skipped = counts.skipped.saturating_sub(retried);
    retried
}

/// Returns the names in `skipped_by` of the reasons that the hook does not reach a sink that it should.
fn reasons_left_out(decisions: &[SinkDecision], rules: &ResendRules) -> BTreeSet<&'static str> {
    use {LeaveReason as Why, ResendAction as Action};

    let is_filtered = |decision: &SinkDecision| decision.action == Action::Leave(Why::Filtered);
    if !decisions.is_empty() && decisions.iter().all(is_filtered) {
        return [Why::Filtered.as_str()].into();
    }

    let reason = |decision: &SinkDecision| match decision.action {
        Action::Retry(_) | Action::Leave(Why::Paused | Why::Delayed) if rules.is_search_job => {
            Some(STILL_QUEUED)
        }
        Action::Leave(Why::AlreadySent | Why::NowRetrying) => Some(STILL_QUEUED),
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
        | Action::Leave(Why::SentByThisJob | Why::Delivered | Why::Filtered | Why::Erased) => None,
    };
    decisions.iter().filter_map(reason).collect()
}

/// The matches of a resend that a sink does not get immediately, by cause. A hook with several sinks can have several causes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StillWaiting {
    /// The hooks within their sink's `delay_ms`.
    pub delay: u64,
    /// The hooks of a paused sink.
    pub pause: u64,
    /// The hooks that are queued faster than their sink's `rate_limit` allows.
    pub rate_limit: u64,
}

impl StillWaiting {
    /// Adds these counts to those of a job.
    fn store_in(self, counts: &mut JobCounts) {
        let waits = STORED_WAITS.into_iter().zip([self.delay, self.pause, self.rate_limit]);
        for (name, hooks) in waits.filter(|(_, hooks)| *hooks > 0) {
            *counts.skipped_by.entry(name.to_owned()).or_default() += hooks;
        }
    }

    /// Leaves out the waits that have ended. `deliveries` are those of the job with these counts, which has made `retried` others due.
    pub(crate) fn remaining(
        self,
        counts: &JobCounts,
        deliveries: JobDeliveries,
        retried: u64,
    ) -> Self {
        let unfinished = deliveries.queued - counts.delivered - counts.dead;
        let left_in_pause =
            counts.skipped_by.get(LeaveReason::Paused.as_str()).copied().unwrap_or(0);
        Self {
            pause: self.pause.min(deliveries.paused + left_in_pause),
            rate_limit: self.rate_limit.min(unfinished + retried),
            ..self
        }
    }

    /// Removes the stored counts from those of a job.
    pub(crate) fn take_from(counts: &mut JobCounts) -> Self {
        let [delay, pause, rate_limit] =
            STORED_WAITS.map(|name| counts.skipped_by.remove(name).unwrap_or(0));
        Self { delay, pause, rate_limit }
    }
}

/// Counts the hooks of one job. It applies each sink's rate limit to hooks that arrive at the job's rate, instead of reading a
/// clock, so that a plan gets the same result.
#[derive(Default)]
pub(super) struct ResendCounter {
    elapsed_ns: u64,
    /// The state of each rate limit, by source id and sink id.
    limits: BTreeMap<(String, String), u64>,
}

impl ResendCounter {
    /// Adds the next hook to the counts of `job`: as moved at most once, and once for each reason that a sink lacks it.
    pub(super) fn count(
        &mut self,
        job: &mut ReplayJob,
        decisions: &[SinkDecision],
        hook: HookState<'_>,
        rules: &ResendRules,
    ) {
        let counts = &mut job.counts;
        for reason in reasons_left_out(decisions, rules) {
            counts.skip_as(reason);
        }

        let mut deliveries = JobDeliveries::default();
        for decision in decisions {
            let action = &decision.action;
            if action.queues() || *action == ResendAction::Leave(LeaveReason::SentByThisJob) {
                deliveries.queued += 1;
                deliveries.paused += u64::from(rules.is_paused(hook, &decision.sink));
            }
            if matches!(action, ResendAction::Retry(_)) && !rules.is_search_job {
                counts.skip_as(RETRIED);
            }
        }
        if deliveries.queued > 0 {
            deliveries.add_hook_to(counts);
        }

        self.waits(decisions, hook, rules).store_in(counts);
        self.elapsed_ns += SECOND_NS / job.rate.max(1);
    }

    fn waits(
        &mut self,
        decisions: &[SinkDecision],
        hook: HookState<'_>,
        rules: &ResendRules,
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
