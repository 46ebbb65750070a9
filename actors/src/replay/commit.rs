//! The parts of a step that all kinds share, and the commit of its hooks.

use std::fmt::Display;
use std::sync::Arc;

use tokio::time::Instant;

use super::ReplayerArgs;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::replay::{JobCounts, ReplayJob, SkipReason};
use crate::ports::ReplayWait;
use crate::queue::{CommitAnswer, Refusal, ReplayEncoder, ReplayedHook};
use crate::sources::{Found, Source, SourceSet};

/// Bytes of the hooks of one step, which share a group with the hooks of providers. A single hook may be larger.
pub(super) const MAX_STEP_BYTES: u64 = 2 << 20;

/// One step of a job. A step that fails keeps the progress that it has recorded here.
pub(super) struct Step {
    pub(super) job: ReplayJob,
    /// The time at which the job was created or resumed.
    pub(super) started: Instant,
    /// The most selected entries to handle.
    pub(super) limit: usize,
    /// The deliveries that the step has queued.
    pub(super) deliveries: u64,
}

/// The reason that a step could not finish. It is repeated later.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Blocked(pub(super) ReplayWait, pub(super) Option<String>);

impl Blocked {
    pub(super) fn by(error: impl Display) -> Self {
        Self(ReplayWait::Error, Some(error.to_string()))
    }
}

/// The reason that a hook is not committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Excluded {
    Skipped(SkipReason),
    /// The source with this id may exist, but cannot be read now.
    SourceUnreadable(String),
}

impl From<SkipReason> for Excluded {
    fn from(reason: SkipReason) -> Self {
        Self::Skipped(reason)
    }
}

/// The outcome for one selected hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Handled {
    /// Its commit is synced.
    Moved {
        deliveries: u64,
    },
    Skipped(SkipReason),
}

impl Step {
    pub(super) fn count(&mut self, handled: Handled) {
        let counts: &mut JobCounts = &mut self.job.counts;
        match handled {
            Handled::Moved { deliveries } => {
                counts.moved += 1;
                self.deliveries += deliveries;
            }
            Handled::Skipped(reason) => counts.skip(reason, 1),
        }
    }
}

/// Returns the current source of a hook, if it accepts hooks of that tenant.
pub(super) fn source_of<'a>(
    sources: &'a SourceSet,
    hook: &Envelope,
) -> Result<&'a Arc<Source>, Excluded> {
    match sources.find(&hook.source_id) {
        Found::Source(source) if source.tenant_of(Some(hook.tenant())).is_none() => {
            Err(SkipReason::UnknownSource.into())
        }
        Found::Source(source) if source.switches.is_off => Err(SkipReason::SourceDisabled.into()),
        Found::Source(source) => Ok(source),
        Found::Unknown => Err(SkipReason::UnknownSource.into()),
        Found::Unreadable => Err(Excluded::SourceUnreadable(hook.source_id.clone())),
    }
}

/// A hook that is ready for its commit, with its id.
pub(super) type Prepared = Result<(HookId, ReplayedHook), Excluded>;

/// Encodes `hooks` with `prepare`, off the runtime, and commits them. Returns the outcome of each, in order.
pub(super) async fn commit<T: Send + 'static>(
    args: &ReplayerArgs,
    job: &ReplayJob,
    hooks: Vec<T>,
    prepare: impl Fn(ReplayEncoder, &SourceSet, T) -> Prepared + Send + 'static,
) -> Result<Vec<Result<Handled, Blocked>>, Blocked> {
    if hooks.is_empty() {
        return Ok(Vec::new());
    }
    if !args.store.state().takes_hooks() || args.dlq.full().is_some() {
        return Err(Blocked(ReplayWait::NotAccepting, None));
    }
    let encoder = ReplayEncoder { replay_id: job.id, version: args.version };
    let sources = args.sources.now();
    let encode = move || hooks.into_iter().map(|hook| prepare(encoder, &sources, hook)).collect();
    let prepared: Option<Vec<Prepared>> = args.cpu.run_bulk(encode).await;
    let (mut plans, mut ready) = (Vec::new(), Vec::new());
    for hook in prepared.ok_or_else(|| Blocked::by("a background task failed"))? {
        match hook {
            Ok((id, hook)) => {
                plans.push(Ok((id, hook.rows())));
                ready.push(hook);
            }
            Err(Excluded::Skipped(reason)) => plans.push(Err(reason)),
            Err(Excluded::SourceUnreadable(id)) => {
                return Err(Blocked::by(format!("the source {id:?} cannot be read")));
            }
        }
    }
    let mut answers = args.committer.commit(ready).await.into_iter();
    let outcome = |plan: Result<(HookId, u64), SkipReason>| match plan {
        Ok((id, deliveries)) => {
            handled(id, deliveries, answers.next().unwrap_or(CommitAnswer::Unknown))
        }
        Err(reason) => Ok(Handled::Skipped(reason)),
    };
    Ok(plans.into_iter().map(outcome).collect())
}

fn handled(id: HookId, deliveries: u64, answer: CommitAnswer) -> Result<Handled, Blocked> {
    match answer {
        CommitAnswer::Committed(_) => Ok(Handled::Moved { deliveries }),
        // An interrupted step has already committed this very hook.
        CommitAnswer::Duplicate(original) if original == id => Ok(Handled::Moved { deliveries: 0 }),
        CommitAnswer::Duplicate(_) => Ok(Handled::Skipped(SkipReason::Duplicate)),
        CommitAnswer::Refused(Refusal::TenantLimit) => {
            Ok(Handled::Skipped(SkipReason::TenantLimit))
        }
        CommitAnswer::Refused(Refusal::TenantErasing) => {
            Ok(Handled::Skipped(SkipReason::TenantErased))
        }
        CommitAnswer::Refused(Refusal::DedupeQuota) => {
            Ok(Handled::Skipped(SkipReason::DedupeQuota))
        }
        CommitAnswer::Refused(
            Refusal::Overload
            | Refusal::StoreUnavailable
            | Refusal::TenantOverload
            | Refusal::DlqFull
            | Refusal::IntakeUnavailable { .. }
            | Refusal::IntakePending,
        )
        | CommitAnswer::Unknown => Err(Blocked::by("the store did not confirm the commit")),
    }
}
