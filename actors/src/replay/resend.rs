//! The step of a search job: sends the next matches to one sink, oldest first.
//!
//! A search returns its newest matches first. So the job runs it to its end, keeps the oldest matches, and searches again from
//! its cursor if there were more. History shows what an interrupted step has sent, so a restart sends no hook twice.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;

use tokio::task::JoinSet;

use super::ReplayerArgs;
use super::commit::{HookOutcome, JobStep, MAX_STEP_BYTES, PreparedHook, StepBlocked, commit};
use super::jobs::JobTable;
use super::redrive::copy_of;
use super::search::SearchCriteria;
use crate::archive::{ArchiveError, Fetched, HookLocation, LocalSearch};
use crate::dispatch::{ReplayStep, SinkChoice, SinkRef};
use crate::history::{DeliveryEntry, HistoryEntry, Outcome};
use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::model::ids::HookId;
use crate::model::replay::{JobCursor, JobStatus, ReplayJob, SkipReason};
use crate::queue::ReplayEncoder;

/// The most matches that a job keeps in memory.
const MAX_MATCHES: usize = 10_000;

/// The most hooks of one step. Each has its own fsync, and requests about jobs wait for the step.
const MAX_STEP_HOOKS: usize = 16;

/// A delivery whose end is further in the future than this ended before the clock was set back, and so before the search.
const MAX_CLOCK_STEP_MS: u64 = 5_000;

const INCOMPLETE: &str = "the search could not cover or decide some hooks, and they were not sent; `ankusa ctl search` lists the causes";

/// The matches after a job's cursor, or the read of them. Dropping it cancels the read.
#[derive(Default)]
pub(super) struct Resender {
    reading: JoinSet<Result<Matches, StepBlocked>>,
    matches: Matches,
}

#[derive(Default)]
struct Matches {
    /// The next hooks to send.
    loaded: VecDeque<LoadedMatch>,
    /// The later ones, whose bodies have not been read.
    waiting: BTreeMap<HookId, HistoryEntry>,
    /// The number of still later ones, which need another search. `None` before the first search.
    beyond: Option<u64>,
    is_incomplete: bool,
}

struct LoadedMatch {
    /// As it was at the time of the search.
    entry: HistoryEntry,
    hook: Result<Envelope, SkipReason>,
}

/// The way in which a match gets to the sink.
#[derive(Debug, PartialEq, Eq)]
enum Resend {
    /// An interrupted step of this job has queued it.
    Done,
    /// It is queued for the sink, or the sink has got it since the search or from a job that this one repeats.
    StillQueued,
    /// An operator has cancelled its delivery since the search.
    Purged,
    /// The newest dead letter, which has this time.
    DeadLetter(Option<u64>),
    Copy,
    /// The sink is named by a position that the hook did not have, so it may be another sink.
    UnknownPosition,
}

impl Resender {
    pub(super) async fn step(
        &mut self,
        args: &ReplayerArgs,
        jobs: &JobTable,
        step: &mut JobStep,
    ) -> Result<(), StepBlocked> {
        let criteria = SearchCriteria::of(&step.job);
        let criteria = criteria.ok_or_else(|| StepBlocked::by("the stored search is invalid"))?;
        if let Some(joined) = self.reading.try_join_next() {
            self.matches = joined.map_err(StepBlocked::by)??;
            step.job.counts.total = step.job.counts.scanned + self.matches.remaining();
            if self.matches.is_incomplete {
                step.job.error = Some(INCOMPLETE.to_owned());
            }
        }
        if !self.reading.is_empty() {
            return Ok(());
        }

        let repeated = jobs.iter().filter(|earlier| repeats(&step.job, earlier));
        let repeated_jobs: Vec<HookId> = repeated.map(|earlier| earlier.id).collect();
        for _ in 0..step.limit {
            let Some(next) = self.matches.loaded.front() else { break };
            send(args, step, next, &criteria, &repeated_jobs).await?;
            step.job.counts.scanned += 1;
            step.job.cursor = JobCursor::After(next.entry.id.as_str().as_bytes().to_vec());
            self.matches.loaded.pop_front();
        }

        if self.matches.beyond.is_some() && self.matches.remaining() == 0 {
            step.job.set_state(JobStatus::Done, args.clock.now_ms());
        } else if self.matches.loaded.is_empty() {
            // After an error the matches are lost, and the next read searches again.
            let matches = std::mem::take(&mut self.matches);
            self.reading.spawn(read(args.clone(), step.job.clone(), criteria, matches));
        }
        Ok(())
    }
}

impl Matches {
    fn remaining(&self) -> u64 {
        (self.loaded.len() + self.waiting.len()) as u64 + self.beyond.unwrap_or(0)
    }
}

/// Whether `job` repeats the request for `earlier`, which was unfinished then. Their ranges can differ, because a relative time
/// and the newest match move.
fn repeats(job: &ReplayJob, earlier: &ReplayJob) -> bool {
    let without_range = |job: &ReplayJob| {
        let mut job = job.clone();
        job.filter.from = None;
        job.filter.to = None;
        job.selection()
    };
    earlier.id < job.id
        && earlier.finished_at_ms.is_none_or(|at_ms| at_ms > job.created_at_ms)
        && without_range(earlier) == without_range(job)
}

/// Loads the hooks of the next step, after a search if no match is waiting.
async fn read(
    args: ReplayerArgs,
    job: ReplayJob,
    criteria: SearchCriteria,
    mut matches: Matches,
) -> Result<Matches, StepBlocked> {
    if matches.waiting.is_empty() {
        matches = search(&args, &job, &criteria).await?;
    }

    let mut bytes = 0;
    while matches.loaded.len() < MAX_STEP_HOOKS
        && bytes < MAX_STEP_BYTES
        && let Some((id, entry)) = matches.waiting.pop_first()
    {
        let hook = fetch(&args, id).await?;
        bytes += hook.as_ref().map_or(0, |hook| hook.body.len() as u64);
        matches.loaded.push_back(LoadedMatch { entry, hook });
    }
    Ok(matches)
}

/// Returns the oldest matches after the job's cursor.
async fn search(
    args: &ReplayerArgs,
    job: &ReplayJob,
    criteria: &SearchCriteria,
) -> Result<Matches, StepBlocked> {
    let after = job.cursor.last_hook();
    let mut query = criteria.query().map_err(StepBlocked::by)?;
    query.source_id.clone_from(&job.filter.source_id);
    query.since_ms = query.since_ms.max(job.filter.from).max(after.map(|id| id.at_ms()));
    query.until_ms = [query.until_ms, job.filter.to, job.upto_ms].into_iter().flatten().min();
    if query.times().is_empty() {
        return Ok(Matches { beyond: Some(0), ..Matches::default() });
    }
    let filter = job.payload_filter().map(|filter| HookFilter::parse(&filter));
    let filter = filter.transpose().map_err(StepBlocked::by)?;

    let is_handled = |id: HookId| after.is_some_and(|after| id <= after);
    let mut waiting = BTreeMap::new();
    let mut beyond = 0;
    let mut keep_oldest = |entry: HistoryEntry| {
        if !is_handled(entry.id)
            && criteria.admits(entry.id)
            && (!criteria.undelivered_only || is_undelivered(&entry, &criteria.to_sink))
        {
            waiting.insert(entry.id, entry);
        }
        if waiting.len() > MAX_MATCHES {
            waiting.pop_last();
            beyond += 1;
        }
    };
    let is_complete = args.search.each_match(query, filter, &mut keep_oldest).await;
    let is_complete = is_complete.map_err(StepBlocked::by)?;

    // A gap hides nothing from a job that has found each of its ids.
    let has_every_id = criteria.lists_only(|id| is_handled(id) || waiting.contains_key(&id));
    let is_incomplete = !is_complete && !has_every_id;
    Ok(Matches { loaded: VecDeque::new(), waiting, beyond: Some(beyond), is_incomplete })
}

/// Returns a hook, or the reason that it cannot be copied. Only a failure that may pass blocks the job.
async fn fetch(
    args: &ReplayerArgs,
    id: HookId,
) -> Result<Result<Envelope, SkipReason>, StepBlocked> {
    Ok(match args.archive.fetch(id, LocalSearch::Nearby).await {
        Ok(Fetched::Found(hook)) if hook.location == HookLocation::Quarantine => {
            Err(SkipReason::Unverified)
        }
        Ok(Fetched::Found(hook)) => Ok(hook.envelope),
        Ok(Fetched::Gone) => Err(SkipReason::TenantErased),
        Ok(Fetched::NotFound { .. }) | Err(ArchiveError::CorruptRow { .. }) => {
            Err(SkipReason::Unreadable)
        }
        Err(ArchiveError::Corrupt { .. }) => Err(SkipReason::CorruptSegment),
        Err(error) => return Err(StepBlocked::by(error)),
    })
}

/// Sends one match, and counts the outcome.
async fn send(
    args: &ReplayerArgs,
    step: &mut JobStep,
    next: &LoadedMatch,
    criteria: &SearchCriteria,
    repeated_jobs: &[HookId],
) -> Result<(), StepBlocked> {
    // The hook's deliveries may have changed since the search.
    let id = next.entry.id;
    let current = args.search.current_entry(id).await.map_err(StepBlocked::by)?;
    let entry = current.as_ref().unwrap_or(&next.entry);
    let searched_at_ms = criteria.searched_at.unwrap_or(step.job.created_at_ms);
    let since_search = searched_at_ms..=args.clock.now_ms().saturating_add(MAX_CLOCK_STEP_MS);

    let sink = criteria.to_sink.as_str();
    let is_interactive = is_interactive(args, next, sink);
    // At a sink with `latest`, only a single hook is a rollback.
    let is_by_hand = if is_interactive { criteria.names(id) } else { criteria.names_only(id) };

    let outcome = match choose(entry, sink, step.job.id, repeated_jobs, &since_search) {
        Resend::Done => HookOutcome::Moved { deliveries: 0 },
        Resend::StillQueued => {
            step.job.counts.skip_still_queued();
            return Ok(());
        }
        Resend::Purged => {
            step.job.counts.skip_purged();
            return Ok(());
        }
        Resend::UnknownPosition => HookOutcome::Skipped(SkipReason::NoSink),
        Resend::DeadLetter(_) | Resend::Copy if is_interactive && !is_by_hand => {
            HookOutcome::Interactive
        }
        Resend::DeadLetter(at_ms) => {
            revive(args, ReplayStep::of_job(step.job.id, at_ms), id, sink, is_by_hand).await?
        }
        Resend::Copy => match &next.hook {
            Ok(hook) => copy(args, &step.job, hook.clone(), sink, is_by_hand).await?,
            Err(reason) => HookOutcome::Skipped(*reason),
        },
    };
    step.count(outcome);
    Ok(())
}

fn is_interactive(args: &ReplayerArgs, found: &LoadedMatch, sink: &str) -> bool {
    let Ok(hook) = &found.hook else { return false };
    let set = args.sources.now();
    let Some(source) = set.sources.get(&hook.source_id) else { return false };
    let replying = source.interactive_sink(hook).and_then(|index| SinkRef::all(source).nth(index));
    replying.is_some_and(|replying| replying.matches(sink))
}

fn deliveries_to<'a>(
    hook: &'a HistoryEntry,
    sink: &'a str,
) -> impl Iterator<Item = &'a DeliveryEntry> {
    let all = hook.deliveries.iter();
    all.filter(move |delivery| delivery.replayed_to.as_ref().unwrap_or(&delivery.sink) == sink)
}

/// Whether the hook is still meant for the sink, and is known not to have reached it. An operator has cancelled a purged
/// delivery, and its last attempt may have succeeded afterwards.
fn is_undelivered(hook: &HistoryEntry, sink: &str) -> bool {
    deliveries_to(hook, sink).any(|delivery| {
        !matches!(
            delivery.outcome,
            Outcome::Filtered | Outcome::Superseded | Outcome::Purged | Outcome::Unknown
        )
    }) && deliveries_to(hook, sink).all(|delivery| delivery.outcome != Outcome::Delivered)
}

fn choose(
    hook: &HistoryEntry,
    sink: &str,
    job_id: HookId,
    repeated_jobs: &[HookId],
    since_search: &RangeInclusive<u64>,
) -> Resend {
    let deliveries = || deliveries_to(hook, sink);
    let having = |outcome| deliveries().filter(move |delivery| delivery.outcome == outcome);
    let has_become = |outcome| {
        having(outcome)
            .filter_map(|delivery| delivery.ended_at)
            .any(|at_ms| since_search.contains(&at_ms))
    };
    let is_sent_by_repeated_job = having(Outcome::Delivered)
        .any(|delivery| repeated_jobs.iter().any(|id| delivery.is_of_replay(*id)));
    let is_position = sink.contains(':');

    if deliveries().any(|delivery| delivery.is_of_replay(job_id)) {
        Resend::Done
    } else if having(Outcome::Pending).chain(having(Outcome::Retrying)).next().is_some()
        || has_become(Outcome::Delivered)
        || is_sent_by_repeated_job
    {
        Resend::StillQueued
    } else if has_become(Outcome::Purged) {
        Resend::Purged
    } else if let Some(at_ms) = having(Outcome::Dead).map(|delivery| delivery.ended_at).max() {
        Resend::DeadLetter(at_ms)
    } else if is_position && !hook.deliveries.is_empty() && deliveries().next().is_none() {
        Resend::UnknownPosition
    } else {
        Resend::Copy
    }
}

/// Has Dispatch make the hook's dead letter for `sink` pending again.
async fn revive(
    args: &ReplayerArgs,
    mut request: ReplayStep,
    id: HookId,
    sink: &str,
    is_by_hand: bool,
) -> Result<HookOutcome, StepBlocked> {
    loop {
        let chunk = if is_by_hand {
            args.dispatch.replay_sink(request.clone(), Some(id), sink.to_owned()).await
        } else {
            args.dispatch.replay_match(request.clone(), id, Some(sink.to_owned()), None).await
        };
        let chunk = chunk.map_err(StepBlocked::by)?;
        if chunk.moved > 0 {
            return Ok(HookOutcome::Moved { deliveries: chunk.moved });
        }
        if chunk.next.is_none() {
            let reason =
                if chunk.skipped > 0 { SkipReason::NoSink } else { SkipReason::Unreadable };
            return Ok(HookOutcome::Skipped(reason));
        }
        request.cursor = chunk.next;
    }
}

/// Commits a copy of the hook for `sink`.
async fn copy(
    args: &ReplayerArgs,
    job: &ReplayJob,
    hook: Envelope,
    sink: &str,
    is_by_hand: bool,
) -> Result<HookOutcome, StepBlocked> {
    let sinks = SinkChoice::one(sink);
    let outcomes = commit(args, job, vec![hook], move |encoder, sources, hook: Envelope| {
        let encoder = ReplayEncoder { is_by_hand, ..encoder };
        let value = hook.encode(encoder.version).into();
        let encoded = copy_of(encoder, sources, &hook, value, Some(&sinks))?;
        Ok(PreparedHook { id: hook.id, encoded })
    });
    let outcome = outcomes.await?.pop();
    outcome.unwrap_or_else(|| Err(StepBlocked::by("the store did not confirm the commit")))
}
