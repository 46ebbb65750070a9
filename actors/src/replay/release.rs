//! The step of a quarantine job: verifies quarantined hooks again, commits those that pass, and then deletes them from the
//! quarantine.

use bytes::Bytes;
use tokio::time::Instant;

use super::ReplayerArgs;
use super::commit::{
    Exclusion, HookOutcome, JobStep, MAX_STEP_BYTES, PreparedHook, StepBlocked, commit, source_of,
};
use crate::edge::keys::{NoKey, RemoteVerdict};
use crate::edge::plausible::event_id;
use crate::edge::recheck::{Arrival, flagged, verified_again};
use crate::edge::{ExaminedSummary, examine_summaries};
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::keys::{QuarantineKey, QuarantinePart};
use crate::model::quarantine::HeldKey;
use crate::model::replay::{JobCursor, JobStatus, SkipReason};
use crate::model::verify::{Reason, Request};
use crate::ports::{Direction, KvError};
use crate::queue::{KeyClaim, ReplayEncoder};
use crate::sources::SourceSet;
use crate::store::damage::or_empty;
use crate::tallies::Tallies;
use crate::tallies::missing_hooks::KeptHook;

/// Summaries read in one step, if the job filters by source or id.
const SEARCH_ROWS: usize = 2_048;

/// The summaries that one step examines.
struct ExaminedSummaries {
    entries: Vec<ExaminedSummary>,
    /// The job's range has no further summary.
    is_last: bool,
}

/// A selected hook, as it is stored.
struct QuarantinedHook {
    key: HeldKey,
    value: Bytes,
}

/// A hook, with the results of the checks that need I/O. The other checks run off the runtime.
struct PrecheckedHook {
    value: Bytes,
    arrival: Arrival,
    /// The result of [`verify_remotely`].
    remote_verdict: Option<RemoteVerdict>,
    is_retried: bool,
}

/// The first hooks of a step, up to one whose public key is unavailable.
struct PrecheckedHooks {
    hooks: Vec<PrecheckedHook>,
    /// The failure of the hook after `hooks`.
    blocked: Option<StepBlocked>,
}

/// The settings with which hooks are verified and encoded.
struct Releaser {
    /// Release hooks without verifying them.
    force: bool,
    max_body_bytes: usize,
    archives: bool,
    tallies: Tallies,
}

/// Returns the receive time of the newest hook in quarantine; 0 if it is empty.
pub(super) async fn newest_ms(args: &ReplayerArgs) -> Result<u64, KvError> {
    let all = Selection::default();
    let page = examine_summaries(&args.store, &all, Direction::Reverse, None, 2).await?;
    Ok(page.summaries.first().map_or(0, |newest| newest.key.received_at_ms))
}

pub(super) async fn step(args: &ReplayerArgs, step: &mut JobStep) -> Result<(), StepBlocked> {
    let ExaminedSummaries { entries, is_last } =
        examine(args, step).await.map_err(StepBlocked::by)?;
    let selected = entries.iter().filter(|entry| entry.is_selected);
    let hooks = read(args, selected.map(|entry| entry.key.clone()).collect()).await?;

    // The outcomes are in the order of `hooks`. If one is blocked, the later hooks have none.
    let prechecked = precheck(args, step, &hooks).await?;
    let force = step.job.filter.force;
    let releaser = Releaser {
        force,
        max_body_bytes: args.max_body_bytes,
        archives: args.committer.archives,
        tallies: args.sources.tallies().clone(),
    };
    let committed = commit(args, &step.job, prechecked.hooks, move |encoder, sources, hook| {
        releaser.prepare(encoder, sources, hook)
    });
    let mut outcomes = committed.await?;
    outcomes.extend(prechecked.blocked.map(Err));

    // A hook leaves the quarantine only now that its commit is synced.
    let mut accepted = Vec::new();
    for (hook, outcome) in hooks.iter().zip(&outcomes) {
        if is_accepted(outcome, force) {
            mark_not_missing(args, &hook.value);
            accepted.push(hook.key.clone());
        }
    }
    if !accepted.is_empty() {
        args.quarantine.remove(accepted).await.map_err(StepBlocked::by)?;
    }

    // Advance the cursor up to the first blocked hook. A selected hook that was deleted meanwhile has no outcome.
    let mut outcomes = hooks.iter().zip(outcomes).peekable();
    for ExaminedSummary { key, .. } in entries {
        if let Some((_, outcome)) = outcomes.next_if(|(hook, _)| hook.key == key) {
            step.count(outcome?);
        }
        step.job.counts.scanned += 1;
        step.job.cursor = JobCursor::After(key.of(QuarantinePart::Summary));
    }
    if is_last {
        step.job.set_state(JobStatus::Done, args.clock.now_ms());
    }
    Ok(())
}

async fn precheck(
    args: &ReplayerArgs,
    step: &JobStep,
    hooks: &[QuarantinedHook],
) -> Result<PrecheckedHooks, StepBlocked> {
    let force = step.job.filter.force;
    let error_ms = step.job.clock_error_ms.unwrap_or(0);
    let mut checked = Vec::new();
    for QuarantinedHook { key, value } in hooks {
        let is_retried = force && is_retried(args, value).map_err(StepBlocked::by)?;
        let arrival = Arrival::of_quarantined(key.received_at_ms, args.clock.now_ms(), error_ms);
        let verified = if force {
            Ok(None)
        } else {
            verify_remotely(args, value, arrival, step.started).await
        };
        match verified {
            Ok(remote_verdict) => {
                checked.push(PrecheckedHook {
                    value: value.clone(),
                    arrival,
                    remote_verdict,
                    is_retried,
                });
            }
            // The step ends before this hook, so that each fetch advances the job.
            Err(blocked) => return Ok(PrecheckedHooks { hooks: checked, blocked: Some(blocked) }),
        }
    }
    Ok(PrecheckedHooks { hooks: checked, blocked: None })
}

impl Releaser {
    /// Verifies a hook, and encodes it for the current sinks of its source.
    fn prepare(
        &self,
        encoder: ReplayEncoder,
        sources: &SourceSet,
        checked: PrecheckedHook,
    ) -> Result<PreparedHook, Exclusion> {
        if checked.is_retried {
            return Err(SkipReason::Duplicate.into());
        }

        let hook = Envelope::decode_shared(&checked.value).map_err(|_| SkipReason::Unreadable)?;
        let source = source_of(sources, &hook)?;
        let mut hook = if self.force {
            flagged(source, hook)
        } else {
            verified_again(
                source,
                hook,
                checked.arrival,
                checked.remote_verdict,
                self.max_body_bytes,
            )?
        };

        let aliases = source.dedupe.as_ref().map(|rule| rule.complete_key(&mut hook));
        let selection = source.select_tallied(&self.tallies, &hook);
        let encoded = encoder.release(&hook, &aliases.unwrap_or_default(), source, &selection);
        // Neither a durable sink nor the archive would keep the hook.
        let may_lack_sink = source.selector().has_filters() || source.only_archives();
        let is_archived = may_lack_sink && source.keeps_unmatched(self.archives);
        if !is_archived && (encoded.rows() == 0 || selection.is_missed()) {
            return Err(SkipReason::NoSink.into());
        }
        Ok(PreparedHook { id: hook.id, encoded })
    }
}

/// Stops counting a released hook as missing, if the node has rejected another copy of it.
fn mark_not_missing(args: &ReplayerArgs, value: &Bytes) {
    let sources = args.sources.now();
    let Ok(hook) = Envelope::decode_shared(value) else { return };
    let Ok(source) = source_of(&sources, &hook) else { return };
    let Some(id) = event_id(Some(source), &hook.headers, Some(&hook.body)) else { return };
    args.sources.tallies().missing_hooks.settle(KeptHook {
        source_id: &hook.source_id,
        tenant: hook.tenant(),
        event_id: Some(id.as_str()),
    });
}

/// A forced duplicate stays in quarantine: its key is unverified, and the commit of the retry may still fail.
fn is_accepted(outcome: &Result<HookOutcome, StepBlocked>, force: bool) -> bool {
    matches!(outcome, Ok(HookOutcome::Moved { .. }))
        || (!force && *outcome == Ok(HookOutcome::Skipped(SkipReason::Duplicate)))
}

/// Whether the node has accepted the provider's retry of a hook that got 401. A forced hook takes no dedupe key, so its
/// commit cannot show that.
fn is_retried(args: &ReplayerArgs, value: &Bytes) -> Result<bool, KvError> {
    let Some(claim) = claim_of_retry(args, value) else { return Ok(false) };
    claim.is_taken(args.clock.now_ms(), |row| or_empty(args.store.get(Cf::Index, row)))
}

/// Returns the claim that a retry of the hook would have, if its source responds to quarantined hooks with 401.
fn claim_of_retry(args: &ReplayerArgs, value: &Bytes) -> Option<Box<KeyClaim>> {
    let sources = args.sources.now();
    let hook = Envelope::decode_shared(value).ok()?;
    let source = source_of(&sources, &hook).ok()?;
    if !source.answers.quarantines_with_401 {
        return None;
    }
    KeyClaim::of_quarantined(hook, source.dedupe.as_ref()?)
}

/// Verifies a hook whose source fetches its keys. Returns `None` for any other hook.
///
/// The key may have been published after the hook arrived, so only a fetch since the job `started` shows that it is unknown.
async fn verify_remotely(
    args: &ReplayerArgs,
    value: &Bytes,
    arrival: Arrival,
    started: Instant,
) -> Result<Option<RemoteVerdict>, StepBlocked> {
    let sources = args.sources.now();
    let Ok(hook) = Envelope::decode_shared(value) else { return Ok(None) };
    let Ok(source) = source_of(&sources, &hook) else { return Ok(None) };
    let request = Request::of_stored(&hook);
    match args.keys.verify(source, &request, arrival, started.elapsed()).await {
        Ok(verdict) => Ok(verdict),
        // A forged certificate URL must not block the job. The hook stays in quarantine.
        Err(NoKey::NotFound(_)) => Ok(Some(Err(Reason::NoMatch))),
        Err(error) => {
            Err(StepBlocked::by(format!("the source {:?} lacks a public key: {error}", source.id)))
        }
    }
}

/// Reads the summaries after the cursor, until the step is full.
async fn examine(args: &ReplayerArgs, step: &JobStep) -> Result<ExaminedSummaries, KvError> {
    let selection = Selection::of_job(&step.job);
    let cursor = match &step.job.cursor {
        JobCursor::After(key) => QuarantineKey::decode(key),
        JobCursor::Start | JobCursor::Segment { .. } => None,
    };
    let cursor =
        cursor.map(|key| HeldKey { received_at_ms: key.received_at_ms, id: key.id.to_vec() });

    let is_selective = selection.source_id.is_some() || !selection.ids.is_empty();
    let rows = if is_selective { SEARCH_ROWS } else { step.limit + 1 };
    let page =
        examine_summaries(&args.store, &selection, Direction::Forward, cursor.as_ref(), rows)
            .await?;

    let mut entries = Vec::new();
    let mut hooks = 0;
    let mut bytes = 0_u64;
    for summary in page.summaries {
        if summary.is_selected {
            if hooks >= step.limit || bytes >= MAX_STEP_BYTES {
                return Ok(ExaminedSummaries { entries, is_last: false });
            }
            // A corrupt summary does not show the size of its hook.
            hooks += 1;
            bytes = bytes.saturating_add(if summary.decoded.is_ok() {
                summary.bytes
            } else {
                MAX_STEP_BYTES
            });
        }
        entries.push(summary);
    }
    Ok(ExaminedSummaries { entries, is_last: page.next.is_none() })
}

/// Reads the envelopes of the hooks that are still in quarantine.
///
/// A scan also returns hooks whose write can still fail, and a hook that gets 503 must never be delivered. After the barrier,
/// each such write has either been acknowledged or rolled back.
async fn read(
    args: &ReplayerArgs,
    hooks: Vec<HeldKey>,
) -> Result<Vec<QuarantinedHook>, StepBlocked> {
    if hooks.is_empty() {
        return Ok(Vec::new());
    }
    if !(args.quarantine.barrier().await && args.quarantine.slot().is_running()) {
        return Err(StepBlocked::by("the quarantine pen is recovering from a failure"));
    }

    let keys = || hooks.iter().map(|key| key.of(QuarantinePart::Body)).collect();
    let values = args.store.read_each(Cf::Quarantine, keys).await.map_err(StepBlocked::by)?;
    let found = hooks.into_iter().zip(values);
    Ok(found
        .filter_map(|(key, value)| Some(QuarantinedHook { key, value: value?.into() }))
        .collect())
}
