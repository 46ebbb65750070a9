//! Finds the next hooks of a job, oldest first, and reads their requests.
//!
//! A search returns its newest matches first. So the job runs it to its end, keeps the oldest matches, and searches again from
//! its cursor if there were more. A job for waiting deliveries or dead letters walks the queue instead, which has them
//! whatever the retention of history. For the same reason, a job for skipped deliveries walks their list.

use std::collections::{BTreeMap, VecDeque};
use std::ops::ControlFlow;

use super::skipped::SkipSelection;
use crate::archive::{ArchiveError, ArchiveHandle, Fetched, HookLocation, LocalSearch};
use crate::history::queued::QueuedMatch;
use crate::history::{HistoryEntry, Outcome};
use crate::model::envelope::Envelope;
use crate::model::history::Summary;
use crate::model::ids::{HookId, Seq};
use crate::model::replay::{JobCursor, ReplayJob, SkipReason};
use crate::replay::ReplayerArgs;
use crate::replay::commit::{MAX_STEP_BYTES, StepBlocked};
use crate::replay::search::JobSearch;
use crate::store::skipped::SkippedDelivery;

/// The most matches that a job keeps in memory.
const MAX_MATCHES: usize = 10_000;

/// The most hooks of one step. Each copy has its own fsync, and requests about jobs wait for the step.
const MAX_STEP_HOOKS: usize = 16;

/// The matches after a job's cursor.
#[derive(Default)]
pub(super) struct Matches {
    /// The next hooks to send.
    pub(super) loaded: VecDeque<LoadedMatch>,
    /// The later ones, whose bodies have not been read.
    waiting: BTreeMap<HookId, HistoryEntry>,
    /// The least number of still later ones, which need another search. `None` before the first search.
    beyond: Option<u64>,
    pub(super) is_incomplete: bool,
}

pub(super) struct LoadedMatch {
    /// As it was at the time of the search.
    pub(super) entry: HistoryEntry,
    pub(super) hook: Result<Envelope, SkipReason>,
    /// The job's position after this hook.
    pub(super) cursor: JobCursor,
}

impl Matches {
    pub(super) fn remaining(&self) -> u64 {
        (self.loaded.len() + self.waiting.len()) as u64 + self.beyond.unwrap_or(0)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.beyond.is_some() && self.remaining() == 0
    }

    /// Loads the hooks of the next step, after a search if no match is waiting.
    pub(super) async fn read_next(
        mut self,
        args: ReplayerArgs,
        job: ReplayJob,
        search: JobSearch,
    ) -> Result<Self, StepBlocked> {
        if let Some(selection) = SkipSelection::of(&job, &search) {
            return walk_skips(&args, &job, &selection).await;
        }
        if search.criteria.reads_queue() {
            return walk_queue(&args, &job, &search).await;
        }
        if self.waiting.is_empty() {
            self = search_oldest(&args, &job, search).await?;
        }

        let mut bytes = 0;
        while self.loaded.len() < MAX_STEP_HOOKS
            && bytes < MAX_STEP_BYTES
            && let Some((id, entry)) = self.waiting.pop_first()
        {
            let hook = fetch(&args.archive, id).await?;
            bytes += hook.as_ref().map_or(0, |hook| hook.body.len() as u64);
            self.loaded.push_back(LoadedMatch { entry, hook, cursor: cursor_after(id) });
        }
        Ok(self)
    }
}

/// Reads pages of the queue until one has a match.
async fn walk_queue(
    args: &ReplayerArgs,
    job: &ReplayJob,
    search: &JobSearch,
) -> Result<Matches, StepBlocked> {
    let end = job.last_seq.unwrap_or_default().plus(1);
    let mut next = Some(job.cursor.last_seq().map_or(Seq::FIRST, |seq| seq.plus(1)));
    let mut matches = Matches::default();
    while let Some(start) = next.filter(|_| matches.loaded.is_empty()) {
        let page = args.search.queued_matches(search.query.clone(), start..end, MAX_STEP_HOOKS);
        let page = page.await.map_err(StepBlocked::by)?;
        next = page.next;
        matches.is_incomplete |= page.is_incomplete;

        for QueuedMatch { seq, entry, hook } in page.matches {
            if search.criteria.admits(entry.id) {
                let cursor = JobCursor::after_seq(seq);
                matches.loaded.push_back(LoadedMatch { entry, hook: Ok(hook), cursor });
            }
        }
    }
    Ok(Matches { beyond: Some(next.is_some().into()), ..matches })
}

/// Reads pages of the list of skipped deliveries until one has a match.
async fn walk_skips(
    args: &ReplayerArgs,
    job: &ReplayJob,
    selection: &SkipSelection,
) -> Result<Matches, StepBlocked> {
    let mut page =
        selection.page(&args.store, job.cursor.last_hook()).await.map_err(StepBlocked::by)?;
    while page.skips.is_empty() && page.continues_after.is_some() {
        page = selection.page(&args.store, page.continues_after).await.map_err(StepBlocked::by)?;
    }

    let mut hooks = page.skips.chunk_by(|a, b| a.hook_id == b.hook_id);
    let mut loaded = VecDeque::new();
    let mut bytes = 0;
    while loaded.len() < MAX_STEP_HOOKS
        && bytes < MAX_STEP_BYTES
        && let Some(skips) = hooks.next()
    {
        let id = skips[0].hook_id;
        let hook = match skips.iter().find_map(SkippedDelivery::kept_hook) {
            Some(hook) => Ok(hook),
            None => fetch(&args.archive, id).await?,
        };
        bytes += hook.as_ref().map_or(0, |hook| hook.body.len() as u64);
        loaded.push_back(LoadedMatch {
            entry: entry_of(&skips[0]),
            hook,
            cursor: cursor_after(id),
        });
    }

    let beyond = hooks.count() as u64 + u64::from(page.continues_after.is_some());
    Ok(Matches { loaded, beyond: Some(beyond), ..Matches::default() })
}

/// Returns what is known of a skipped hook if history lacks it.
pub(super) fn entry_of(skip: &SkippedDelivery) -> HistoryEntry {
    let summary = Summary {
        source_id: skip.source_id(),
        tenant: skip.tenant(),
        event_type: None,
        dedupe_key: None,
        size: 0,
        verification: None,
        failure: None,
        replay_id: None,
        sinks: Vec::new(),
        subpath: None,
    };
    HistoryEntry::without_history(skip.hook_id, &summary)
}

fn cursor_after(id: HookId) -> JobCursor {
    JobCursor::After(id.as_str().as_bytes().to_vec())
}

/// Returns the oldest matches after the job's cursor.
async fn search_oldest(
    args: &ReplayerArgs,
    job: &ReplayJob,
    search: JobSearch,
) -> Result<Matches, StepBlocked> {
    let JobSearch { criteria, mut query, filter } = search;
    let after = job.cursor.last_hook();
    query.since_ms = query.since_ms.max(after.map(|id| id.at_ms()));
    if query.times().is_empty() {
        return Ok(Matches { beyond: Some(0), ..Matches::default() });
    }

    // A job of the kind `search` does not count the hooks that it leaves out.
    let undelivered_to = criteria.to_sink.as_deref().filter(|_| criteria.undelivered_only);
    let undelivered_to = undelivered_to.filter(|_| !criteria.is_resend());

    let is_handled = |id: HookId| after.is_some_and(|after| id <= after);
    let mut waiting = BTreeMap::new();
    let mut beyond = 0;
    let mut keep_oldest = |entry: HistoryEntry| {
        if !is_handled(entry.id)
            && criteria.admits(entry.id)
            && undelivered_to.is_none_or(|sink| is_undelivered(&entry, sink))
        {
            waiting.insert(entry.id, entry);
        }
        if waiting.len() > MAX_MATCHES {
            waiting.pop_last();
            beyond += 1;
        }
        ControlFlow::Continue(())
    };
    let is_complete = args.search.each_match(query, filter, &mut keep_oldest).await;
    let is_complete = is_complete.map_err(StepBlocked::by)?;

    // A gap hides nothing from a job that has found each of its ids.
    let has_every_id = criteria.lists_only(|id| is_handled(id) || waiting.contains_key(&id));
    let is_incomplete = !is_complete && !has_every_id;
    Ok(Matches { loaded: VecDeque::new(), waiting, beyond: Some(beyond), is_incomplete })
}

/// Whether the hook is still meant for the sink, and is known not to have reached it. An operator has cancelled a purged
/// delivery, and its last attempt may have succeeded afterwards.
fn is_undelivered(hook: &HistoryEntry, sink: &str) -> bool {
    let deliveries = || hook.deliveries.iter().filter(|delivery| delivery.current_sink() == sink);
    deliveries().any(|delivery| {
        delivery.is_queued() || matches!(delivery.outcome, Outcome::Evicted | Outcome::Expired)
    }) && deliveries().all(|delivery| !delivery.has_succeeded())
}

/// Returns a hook, or the reason that it cannot be copied. Only a failure that may pass blocks the job.
pub(super) async fn fetch(
    archive: &ArchiveHandle,
    id: HookId,
) -> Result<Result<Envelope, SkipReason>, StepBlocked> {
    Ok(match archive.fetch(id, LocalSearch::Nearby).await {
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
