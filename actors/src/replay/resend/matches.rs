//! Selects the next hooks of a job or of its dry run, oldest first.
//!
//! A search returns its newest matches first. So the job runs it to its end, keeps the oldest matches, and searches again from
//! its cursor if there were more, up to a time that the first search has noted. A job for waiting deliveries or dead letters walks the queue instead, which has them
//! whatever the retention of history. For the same reason, a job for skipped deliveries walks their list.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use super::job::MAX_STEP_HOOKS;
use super::skipped::SkipSelection;
use crate::archive::{ArchiveError, ArchiveHandle, Fetched, HookFetcher, HookLocation};
use crate::history::queued::QueuedMatch;
use crate::history::{HistoryEntry, HistoryQuery, Outcome};
use crate::model::envelope::Envelope;
use crate::model::history::Summary;
use crate::model::ids::{HookId, Seq};
use crate::model::replay::{JobCursor, ReplayJob, SkipReason};
use crate::replay::ReplayerArgs;
use crate::replay::commit::StepBlocked;
use crate::replay::search::{HookSearch, JobSearch};
use crate::store::StoreHandle;
use crate::store::skipped::SkippedDelivery;

/// The most matches of a search that are kept with their history.
const MAX_KEPT: usize = 10_000;

/// A search notes the time of one in this many of the matches that it does not keep.
const MATCHES_PER_BOUND: u64 = MAX_KEPT as u64 / 2;

/// The size that is assumed for a hook of which only a skipped delivery is known.
const UNKNOWN_SIZE_BYTES: u64 = 128 << 10;

/// The parts of the node that a selection reads.
#[derive(Clone, Copy)]
pub(crate) struct ResendInputs<'a> {
    pub(crate) search: &'a dyn HookSearch,
    pub(crate) store: &'a StoreHandle,
    pub(crate) archive: &'a ArchiveHandle,
}

impl<'a> ResendInputs<'a> {
    pub(super) fn of(args: &'a ReplayerArgs) -> Self {
        Self { search: &*args.search, store: &args.store, archive: &args.archive }
    }
}

pub(super) struct Match {
    pub(super) id: HookId,
    /// As it was at the time of the search. `None` if a dry run has not kept it.
    pub(super) entry: Option<HistoryEntry>,
    /// Its request, if the search has read that anyway.
    pub(super) hook: Option<Envelope>,
    /// The job's position after this hook.
    pub(super) cursor: JobCursor,
}

impl Match {
    fn in_order_of_id(id: HookId, entry: Option<HistoryEntry>, hook: Option<Envelope>) -> Self {
        Self { id, entry, hook, cursor: JobCursor::After(id.as_str().as_bytes().to_vec()) }
    }

    /// Returns its id, and its seq if history has that.
    pub(super) fn location(&self) -> (HookId, Option<Seq>) {
        (self.id, self.entry.as_ref().and_then(|entry| entry.seq).map(Seq))
    }

    fn body_bytes(&self) -> u64 {
        match (&self.hook, &self.entry) {
            (Some(hook), _) => hook.body.len() as u64,
            (None, Some(entry)) if entry.is_recorded() || entry.size > 0 => entry.size,
            (None, _) => UNKNOWN_SIZE_BYTES,
        }
    }
}

/// Reads the hooks' deliveries again, because they may have changed since the search.
pub(super) async fn refresh(
    node: ResendInputs<'_>,
    matches: Vec<&mut Match>,
) -> Result<(), StepBlocked> {
    if matches.is_empty() {
        return Ok(());
    }
    let entries = node.search.current_entries(matches.iter().map(|found| found.id).collect()).await;
    for (found, mut current) in matches.into_iter().zip(entries.map_err(StepBlocked::by)?) {
        if let (None, Some(seq)) = (&current, found.cursor.last_seq()) {
            let rows = node.search.queued_matches(HistoryQuery::default(), seq..seq.plus(1), 1);
            current = rows.await.map_err(StepBlocked::by)?.matches.pop().map(|own| own.entry);
        }
        found.entry = current.or(found.entry.take());
    }
    Ok(())
}

/// A time at which a later search can end, so that a job does not search its entire range for every [`MAX_KEPT`] matches.
#[derive(Clone, Copy)]
struct SearchBound {
    until_ms: u64,
    /// About this many matches are newer. It is never 0, so the job always ends with a search that has no bound.
    later: u64,
}

/// The matches after a job's cursor.
#[derive(Default)]
pub(super) struct MatchFinder {
    /// Set for a dry run, whose search stops at this number of matches, in any order.
    counts_up_to: Option<usize>,
    found: VecDeque<Match>,
    /// The least number of still later ones, which need another read. `None` before the first.
    beyond: Option<u64>,
    /// The earliest is last.
    bounds: Vec<SearchBound>,
    /// The hooks that were found in the queue, and that are there again under a later seq.
    with_later_copy: BTreeSet<HookId>,
    /// Hooks that may match were left out.
    pub(super) is_incomplete: bool,
}

impl MatchFinder {
    pub(super) fn for_dry_run(counts_up_to: usize) -> Self {
        Self { counts_up_to: Some(counts_up_to), ..Self::default() }
    }

    pub(super) fn remaining(&self) -> u64 {
        self.found.len() as u64 + self.beyond.unwrap_or(0)
    }

    pub(super) fn is_exhausted(&self) -> bool {
        self.beyond.is_some() && self.remaining() == 0
    }

    /// Removes the first matches, up to these limits. The last one can exceed that of the bytes.
    pub(super) fn take(&mut self, max_hooks: usize, max_bytes: u64) -> Vec<Match> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < max_hooks
            && bytes < max_bytes
            && let Some(found) = self.found.pop_front()
        {
            bytes += found.body_bytes();
            taken.push(found);
        }
        taken
    }

    /// Finds the next matches after the job's cursor, unless some are still to be [taken](Self::take).
    pub(super) async fn select(
        &mut self,
        node: ResendInputs<'_>,
        job: &ReplayJob,
        search: &JobSearch,
    ) -> Result<(), StepBlocked> {
        if !self.found.is_empty() {
            return Ok(());
        }
        self.beyond = Some(if let Some(skips) = SkipSelection::of(search) {
            self.walk_skips(node, job.cursor.last_hook(), skips).await?
        } else if search.criteria.reads_queue() {
            self.walk_queue(node, job, search).await?
        } else {
            self.search_oldest(node, job.cursor.last_hook(), search).await?
        });
        Ok(())
    }

    /// Reads pages of the queue until one has a match. Returns 1 if further pages follow.
    async fn walk_queue(
        &mut self,
        node: ResendInputs<'_>,
        job: &ReplayJob,
        search: &JobSearch,
    ) -> Result<u64, StepBlocked> {
        let end = job.last_seq.unwrap_or_default().plus(1);
        let mut next = Some(job.cursor.last_seq().map_or(Seq::FIRST, |seq| seq.plus(1)));
        while let Some(start) = next.filter(|_| self.found.is_empty()) {
            let page = node.search.queued_matches(search.query.clone(), start..end, MAX_STEP_HOOKS);
            let page = page.await.map_err(StepBlocked::by)?;
            next = page.next;
            self.is_incomplete |= page.is_incomplete;

            for QueuedMatch { seq, entry, hook } in page.matches {
                // One decision covers all copies that history lists.
                let id = entry.id;
                if !search.admits(id) || self.with_later_copy.contains(&id) {
                    continue;
                }
                if entry.deliveries.iter().any(|own| own.is_queued() && Seq(own.seq) > seq) {
                    self.with_later_copy.insert(id);
                }
                let cursor = JobCursor::after_seq(seq);
                self.found.push_back(Match { id, entry: Some(entry), hook: Some(hook), cursor });
            }
        }
        Ok(next.is_some().into())
    }

    /// Reads pages of the list of skipped deliveries until one has a match. Returns 1 if further pages follow.
    async fn walk_skips(
        &mut self,
        node: ResendInputs<'_>,
        after: Option<HookId>,
        selection: SkipSelection<'_>,
    ) -> Result<u64, StepBlocked> {
        let mut page = selection.page(node.store, after).await.map_err(StepBlocked::by)?;
        while page.skips.is_empty() && page.continues_after.is_some() {
            page =
                selection.page(node.store, page.continues_after).await.map_err(StepBlocked::by)?;
        }

        for skips in page.skips.chunk_by(|a, b| a.hook_id == b.hook_id) {
            let hook = skips.iter().find_map(SkippedDelivery::kept_hook);
            self.found.push_back(Match::in_order_of_id(
                skips[0].hook_id,
                Some(entry_of(&skips[0])),
                hook,
            ));
        }
        refresh(node, self.found.iter_mut().collect()).await?;
        Ok(page.continues_after.is_some().into())
    }

    /// Finds the oldest matches after the hook `after`. Returns the number of later ones.
    async fn search_oldest(
        &mut self,
        node: ResendInputs<'_>,
        after: Option<HookId>,
        search: &JobSearch,
    ) -> Result<u64, StepBlocked> {
        let mut query = search.query.clone();
        query.since_ms = query.since_ms.max(after.map(|id| id.at_ms()));
        if query.times().is_empty() {
            return Ok(0);
        }

        // The bounds that the cursor has reached are of no use.
        let bound = std::iter::from_fn(|| self.bounds.pop())
            .find(|bound| Some(bound.until_ms) > query.since_ms);
        if let Some(SearchBound { until_ms, .. }) = bound {
            query.until_ms = Some(until_ms);
        }

        // A job of the kind `search` does not count the hooks that it leaves out.
        let criteria = &search.criteria;
        let undelivered_to = criteria.to_sink.as_deref().filter(|_| criteria.undelivered_only);
        let undelivered_to = undelivered_to.filter(|_| !criteria.is_resend());

        let is_handled = |id: HookId| after.is_some_and(|after| id <= after);
        let dropped = bound.map_or(0, |bound| bound.later);
        let mut kept =
            KeptMatches { counts_up_to: self.counts_up_to, dropped, ..KeptMatches::default() };
        let mut keep = |entry: HistoryEntry| {
            let is_selected = !is_handled(entry.id)
                && search.admits(entry.id)
                && undelivered_to.is_none_or(|sink| is_undelivered(&entry, sink));
            if is_selected { kept.add(entry) } else { ControlFlow::Continue(()) }
        };
        let is_complete = node.search.each_match(query, search.filter.clone(), &mut keep).await;
        let is_complete = is_complete.map_err(StepBlocked::by)?;

        // A gap hides nothing from a job that has found each of its ids.
        let has_every_id = search.lists_only(|id| is_handled(id) || kept.entries.contains_key(&id));
        self.is_incomplete |= !is_complete && !has_every_id;

        self.bounds.extend(kept.bounds);
        let entries = kept.entries.into_iter();
        self.found = entries.map(|(id, entry)| Match::in_order_of_id(id, entry, None)).collect();
        Ok(kept.dropped)
    }
}

/// The matches of one search, in bounded memory. A job keeps the oldest. A dry run keeps only the ids of the further ones, so
/// that it needs no second search.
#[derive(Default)]
struct KeptMatches {
    counts_up_to: Option<usize>,
    entries: BTreeMap<HookId, Option<HistoryEntry>>,
    dropped: u64,
    bounds: Vec<SearchBound>,
}

impl KeptMatches {
    fn add(&mut self, entry: HistoryEntry) -> ControlFlow<()> {
        let id = entry.id;
        let Some(limit) = self.counts_up_to else {
            self.entries.insert(id, Some(entry));
            if self.entries.len() > MAX_KEPT
                && let Some((newest, _)) = self.entries.pop_last()
            {
                if self.dropped > 0 && self.dropped.is_multiple_of(MATCHES_PER_BOUND) {
                    self.bounds.push(SearchBound { until_ms: newest.at_ms(), later: self.dropped });
                }
                self.dropped += 1;
            }
            return ControlFlow::Continue(());
        };

        let is_kept = self.entries.len() < MAX_KEPT || !entry.is_recorded();
        self.entries.insert(id, is_kept.then_some(entry));
        if self.entries.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

/// Returns what is known of a skipped hook if history lacks it.
fn entry_of(skip: &SkippedDelivery) -> HistoryEntry {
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
    fetcher: &mut HookFetcher,
    archive: &ArchiveHandle,
    id: HookId,
) -> Result<Result<Envelope, SkipReason>, StepBlocked> {
    Ok(match fetcher.fetch(archive, id).await {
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
