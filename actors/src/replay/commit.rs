//! The parts of a step that all kinds share, and the commit of its hooks.

use std::fmt::Display;
use std::sync::Arc;

use tokio::time::Instant;

use super::ReplayerArgs;
use super::deliveries::JobDeliveries;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::replay::{JobCounts, ReplayJob, SkipReason};
use crate::ports::ReplayWait;
use crate::queue::{CommitAnswer, Refusal, ReplayEncoder, ReplayedHook};
use crate::sources::{Found, Source, SourceSet};

/// Bytes of the hooks of one step, which share a group with the hooks of providers. A single hook may be larger.
pub(super) const MAX_STEP_BYTES: u64 = 2 << 20;

/// One step of a job. A step that fails keeps the progress that it has recorded here.
pub(super) struct JobStep {
    pub(super) job: ReplayJob,
    /// The time at which the job was created or resumed.
    pub(super) started: Instant,
    /// The most selected entries to handle.
    pub(super) limit: usize,
    /// Dispatch has not yet attempted every delivery of the earlier steps.
    pub(super) has_waiting: bool,
    /// The deliveries that the step has queued.
    pub(super) deliveries: u64,
}

/// The reason that a step could not finish. It is repeated later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct StepBlocked {
    pub(super) wait: ReplayWait,
    /// Set with [`ReplayWait::Error`].
    pub(super) error: Option<String>,
}

impl StepBlocked {
    pub(super) fn by(error: impl Display) -> Self {
        Self { wait: ReplayWait::Error, error: Some(error.to_string()) }
    }

    pub(super) fn by_source(id: &str) -> Self {
        Self::by(format!("the source {id:?} cannot be read"))
    }

    pub(super) const fn waiting(wait: ReplayWait) -> Self {
        Self { wait, error: None }
    }
}

/// The reason that a hook is not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Exclusion {
    Skipped(SkipReason),
    /// The hook is interactive, and the replay does not name it.
    Interactive,
    /// The source with this id may exist, but cannot be read now.
    SourceUnreadable(String),
}

impl From<SkipReason> for Exclusion {
    fn from(reason: SkipReason) -> Self {
        Self::Skipped(reason)
    }
}

/// The outcome for one selected hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HookOutcome {
    /// Its commit is synced.
    Moved {
        deliveries: u64,
    },
    Skipped(SkipReason),
    /// See [`Exclusion::Interactive`].
    Interactive,
}

impl JobStep {
    pub(super) fn count(&mut self, outcome: HookOutcome) {
        let counts: &mut JobCounts = &mut self.job.counts;
        match outcome {
            HookOutcome::Moved { deliveries } => {
                JobDeliveries { queued: deliveries, paused: 0 }.add_hook_to(counts);
                self.deliveries += deliveries;
            }
            HookOutcome::Skipped(reason) => counts.skip(reason, 1),
            HookOutcome::Interactive => counts.skip_interactive(),
        }
    }
}

/// Returns the current source of a hook, if it accepts hooks of that tenant.
pub(crate) fn source_of<'a>(
    sources: &'a SourceSet,
    hook: &Envelope,
) -> Result<&'a Arc<Source>, Exclusion> {
    match sources.find(&hook.source_id) {
        Found::Source(source) if source.tenant_of(Some(hook.tenant())).is_none() => {
            Err(SkipReason::UnknownSource.into())
        }
        Found::Source(source) if source.switches.is_off => Err(SkipReason::SourceDisabled.into()),
        Found::Source(source) => Ok(source),
        Found::Unknown => Err(SkipReason::UnknownSource.into()),
        Found::Unreadable => Err(Exclusion::SourceUnreadable(hook.source_id.clone())),
    }
}

/// A hook that is ready for its commit.
pub(super) struct PreparedHook {
    pub(super) id: HookId,
    pub(super) encoded: ReplayedHook,
}

/// The place of one hook in the result of [`commit`], while the commit is in progress.
enum PlannedOutcome {
    /// The Writer's response decides.
    Submitted {
        id: HookId,
        deliveries: u64,
    },
    Known(HookOutcome),
}

/// Fails while the node rejects the hooks of providers, so that a replay does not take the space that they need.
pub(super) fn check_accepting(args: &ReplayerArgs) -> Result<(), StepBlocked> {
    if !args.store.state().takes_hooks() || args.dlq.full().is_some() {
        return Err(StepBlocked::waiting(ReplayWait::NotAccepting));
    }
    Ok(())
}

/// Encodes `hooks` with `prepare`, off the runtime, and commits them. Returns the outcome of each, in order.
pub(super) async fn commit<T: Send + 'static>(
    args: &ReplayerArgs,
    job: &ReplayJob,
    hooks: Vec<T>,
    prepare: impl Fn(ReplayEncoder, &SourceSet, T) -> Result<PreparedHook, Exclusion> + Send + 'static,
) -> Result<Vec<Result<HookOutcome, StepBlocked>>, StepBlocked> {
    if hooks.is_empty() {
        return Ok(Vec::new());
    }
    check_accepting(args)?;

    let is_by_hand = job.filter.id.is_some();
    let encoder = ReplayEncoder { replay_id: job.id, version: args.version, is_by_hand };
    let sources = args.sources.now();
    let encode = move || hooks.into_iter().map(|hook| prepare(encoder, &sources, hook)).collect();
    let prepared: Option<Vec<_>> = args.cpu.run_bulk(encode).await;
    let prepared = prepared.ok_or_else(|| StepBlocked::by("a background task failed"))?;

    let mut plans = Vec::new();
    let mut ready = Vec::new();
    for hook in prepared {
        match hook {
            Ok(PreparedHook { id, encoded }) => {
                plans.push(PlannedOutcome::Submitted { id, deliveries: encoded.rows() });
                ready.push(encoded);
            }
            Err(Exclusion::Skipped(reason)) => {
                plans.push(PlannedOutcome::Known(HookOutcome::Skipped(reason)))
            }
            Err(Exclusion::Interactive) => {
                plans.push(PlannedOutcome::Known(HookOutcome::Interactive))
            }
            Err(Exclusion::SourceUnreadable(id)) => return Err(StepBlocked::by_source(&id)),
        }
    }

    // There is one response for each submitted hook, in order.
    let mut answers = args.committer.commit(ready).await.into_iter();
    let outcome = |plan| match plan {
        PlannedOutcome::Submitted { id, deliveries } => {
            outcome_of(id, deliveries, answers.next().unwrap_or(CommitAnswer::Unknown))
        }
        PlannedOutcome::Known(outcome) => Ok(outcome),
    };
    Ok(plans.into_iter().map(outcome).collect())
}

pub(super) fn outcome_of(
    id: HookId,
    deliveries: u64,
    answer: CommitAnswer,
) -> Result<HookOutcome, StepBlocked> {
    match answer {
        CommitAnswer::Committed(_) => Ok(HookOutcome::Moved { deliveries }),
        // An interrupted step has already committed this very hook.
        CommitAnswer::Duplicate(original) if original == id => {
            Ok(HookOutcome::Moved { deliveries: 0 })
        }
        CommitAnswer::Duplicate(_) => Ok(HookOutcome::Skipped(SkipReason::Duplicate)),
        CommitAnswer::Refused(Refusal::TenantLimit) => {
            Ok(HookOutcome::Skipped(SkipReason::TenantLimit))
        }
        CommitAnswer::Refused(Refusal::TenantErasing) => {
            Ok(HookOutcome::Skipped(SkipReason::TenantErased))
        }
        CommitAnswer::Refused(Refusal::DedupeQuota) => {
            Ok(HookOutcome::Skipped(SkipReason::DedupeQuota))
        }
        CommitAnswer::Refused(
            Refusal::Overload
            | Refusal::StoreUnavailable
            | Refusal::TenantOverload
            | Refusal::DlqFull
            | Refusal::IntakeUnavailable { .. }
            | Refusal::IntakePending,
        )
        | CommitAnswer::Unknown => Err(StepBlocked::by("the store did not confirm the commit")),
    }
}
