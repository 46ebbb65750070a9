//! Counts what a job of the kind `resend` would do, for the question before its start.
//!
//! A plan decides as the job does. It reads a hook's request only if that can change a decision, and only for a limited time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::counts::{StillWaiting, WaitCounter, reasons_left_out};
use super::decision::{HookState, ResendAction, ResendRules, SinkDecision};
use super::matches::{entry_of, fetch};
use super::request::{HookRequest, JobDecider};
use super::skipped::SkipSelection;
use crate::archive::ArchiveHandle;
use crate::dispatch::{Pauses, SinkRef};
use crate::history::{CoveredNodes, HistoryEntry, HistoryQuery};
use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, Seq};
use crate::model::replay::{ReplayJob, SkipReason};
use crate::replay::search::{HookSearch, JobSearch};
use crate::sources::SourceSet;
use crate::store::StoreHandle;
use crate::store::skipped::SkippedDelivery;

/// The most matches that are counted. The job has no limit.
const MAX_COUNTED: u64 = 100_000;

/// The hooks that are read from the queue at a time.
const PAGE_HOOKS: usize = 1_000;

/// The most matches of a search that are kept with their history. That of the others is read again.
const MAX_KEPT: usize = 10_000;

/// The time after which a plan reads no further request.
const READ_TIME: Duration = Duration::from_secs(5);

/// The counts are hooks, and times are Unix milliseconds.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ResendPlan {
    pub searched_at: u64,
    /// The range that has the matches. A job with this range sends no hook that arrives later.
    pub since: Option<u64>,
    pub until: Option<u64>,
    pub matched: u64,
    /// The count has stopped at its limit.
    pub more: bool,
    pub retry: u64,
    pub replay: u64,
    pub copy: u64,
    /// Those of `copy` and `replay` that their sink has, or may have.
    pub repeats: u64,
    /// Those of `copy` and `replay` whose requests were not read in time. The job can still leave them out.
    #[serde(default)]
    pub unchecked: u64,
    /// As in the job.
    #[serde(default)]
    pub skipped_by: BTreeMap<String, u64>,
    #[serde(default)]
    pub still_waiting: StillWaiting,
    /// A sink that should get one of the hooks is paused.
    pub paused: bool,
    /// The current sinks of the matches' sources.
    pub sinks: BTreeSet<String>,
    /// Hooks that may match were left out.
    pub incomplete: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}

impl ResendPlan {
    fn count_match(&mut self, id: HookId) {
        let at_ms = id.at_ms();
        self.since = Some(self.since.map_or(at_ms, |since| since.min(at_ms)));
        self.until = self.until.max(Some(at_ms));
        self.matched += 1;
        self.more = self.matched >= MAX_COUNTED;
    }

    fn count_actions(&mut self, decisions: &[SinkDecision]) {
        let has = |test: fn(&ResendAction) -> bool| {
            u64::from(decisions.iter().any(|decision| test(&decision.action)))
        };
        self.retry += has(|action| matches!(action, ResendAction::Retry(_)));
        self.replay += has(|action| matches!(action, ResendAction::Replay { .. }));
        self.copy += has(|action| matches!(action, ResendAction::Copy(_)));
        self.repeats += has(ResendAction::is_repeat);
    }

    fn count_skip(&mut self, reason: &str) {
        *self.skipped_by.entry(reason.to_owned()).or_default() += 1;
    }
}

/// The parts of the node that a plan reads.
#[derive(Clone, Copy)]
pub(crate) struct PlanInputs<'a> {
    pub(crate) search: &'a dyn HookSearch,
    pub(crate) store: &'a StoreHandle,
    pub(crate) archive: &'a ArchiveHandle,
    pub(crate) sources: &'a SourceSet,
}

struct Planner<'a> {
    node: PlanInputs<'a>,
    decider: JobDecider<'a>,
    /// The job's hooks per second.
    rate: u64,
    reads_until: Instant,
    waits: WaitCounter,
    plan: ResendPlan,
}

impl Planner<'_> {
    /// Counts a match. `hook` is its request, if the search has read that anyway.
    async fn add(&mut self, entry: &HistoryEntry, hook: Option<Envelope>) -> Result<(), String> {
        if self.plan.more || !self.decider.criteria.admits(entry.id) {
            return Ok(());
        }
        self.plan.count_match(entry.id);

        let Some(source) = self.node.sources.sources.get(&entry.source_id) else {
            self.plan.count_skip(SkipReason::UnknownSource.as_str());
            return Ok(());
        };
        self.plan.sinks.extend(SinkRef::all(source).map(|sink| sink.id()));

        let state = HookState { entry, source };
        let decisions = self.decide(state, hook).await?;
        self.plan.count_actions(&decisions);

        let rules = self.decider.rules;
        for reason in reasons_left_out(&decisions, rules) {
            self.plan.count_skip(reason);
        }
        self.plan.still_waiting.add(self.waits.count(&decisions, state, rules, self.rate));
        Ok(())
    }

    async fn decide(
        &mut self,
        state: HookState<'_>,
        hook: Option<Envelope>,
    ) -> Result<Vec<SinkDecision>, String> {
        let request = hook.as_ref().map_or(HookRequest::Unread, HookRequest::Read);
        let decisions = self.decider.decide(self.node.sources, state, request).await;
        let decisions = decisions.map_err(|error| error.to_string())?;

        // Without an archive, history outlasts the request of a delivered hook.
        let is_assumed = hook.is_none()
            && (HookRequest::matters_to(state.source) || self.node.archive.archive().is_none());
        let queues = |decision: &SinkDecision| {
            matches!(decision.action, ResendAction::Replay { .. } | ResendAction::Copy(_))
        };
        if !is_assumed || !decisions.iter().any(queues) {
            return Ok(decisions);
        }

        let Some(fetched) = self.fetch_in_time(state.entry.id).await else {
            self.plan.unchecked += 1;
            return Ok(decisions);
        };
        let decisions =
            self.decider.decide(self.node.sources, state, HookRequest::of(&fetched)).await;
        decisions.map_err(|error| error.to_string())
    }

    /// Returns `None` after the time for reads, and after a failure that the job would wait for.
    async fn fetch_in_time(&self, id: HookId) -> Option<Result<Envelope, SkipReason>> {
        if Instant::now() >= self.reads_until {
            return None;
        }
        timeout_at(self.reads_until, fetch(self.node.archive, id)).await.ok()?.ok()
    }

    async fn add_skips(&mut self, selection: &SkipSelection) -> Result<(), String> {
        let mut after = None;
        loop {
            let page = selection.page(self.node.store, after).await;
            let page = page.map_err(|error| error.to_string())?;
            for skips in page.skips.chunk_by(|a, b| a.hook_id == b.hook_id) {
                let recorded = self.node.search.current_entry(skips[0].hook_id).await?;
                let entry = recorded.unwrap_or_else(|| entry_of(&skips[0]));
                self.add(&entry, skips.iter().find_map(SkippedDelivery::kept_hook)).await?;
            }

            after = page.continues_after;
            if after.is_none() || self.plan.more {
                return Ok(());
            }
        }
    }

    /// Returns false if hooks that may match were left out.
    async fn add_queued(&mut self, query: HistoryQuery) -> Result<bool, String> {
        let mut is_complete = true;
        let mut next = Some(Seq::FIRST);
        while let Some(start) = next {
            let seqs = start..Seq(u64::MAX);
            let page = self.node.search.queued_matches(query.clone(), seqs, PAGE_HOOKS).await?;
            is_complete &= !page.is_incomplete;
            for found in page.matches {
                self.add(&found.entry, Some(found.hook)).await?;
            }
            next = page.next.filter(|_| !self.plan.more);
        }
        Ok(is_complete)
    }

    /// Returns false if hooks that may match were left out.
    async fn add_searched(
        &mut self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
    ) -> Result<bool, String> {
        // The search cannot wait for the reads of a decision, so those follow it.
        let criteria = self.decider.criteria;
        let (mut entries, mut further_ids) = (Vec::new(), Vec::new());
        let mut keep = |entry: HistoryEntry| {
            if !criteria.admits(entry.id) {
                return ControlFlow::Continue(());
            }
            if entries.len() < MAX_KEPT || !entry.is_recorded() {
                entries.push(entry);
            } else {
                further_ids.push(entry.id);
            }
            let is_full = (entries.len() + further_ids.len()) as u64 >= MAX_COUNTED;
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let is_complete = self.node.search.each_match(query, filter, &mut keep).await?;

        self.reads_until = Instant::now() + READ_TIME;
        for entry in entries {
            self.add(&entry, None).await?;
        }
        for id in further_ids {
            match self.node.search.current_entry(id).await? {
                Some(entry) => self.add(&entry, None).await?,
                None => self.plan.count_match(id),
            }
        }
        Ok(is_complete)
    }
}

/// `draft` has the current time as that of its creation.
pub(crate) async fn plan_resend(
    node: PlanInputs<'_>,
    draft: &ReplayJob,
    pauses: Pauses,
) -> Result<ResendPlan, String> {
    let search = JobSearch::of(draft)?;
    let rules = ResendRules::of_job(draft, &search, draft.created_at_ms, pauses);
    let skips = SkipSelection::of(draft, &search);
    let JobSearch { criteria, query, filter } = search;

    let mut planner = Planner {
        node,
        decider: JobDecider {
            store: node.store,
            rules: &rules,
            criteria: &criteria,
            skips: skips.as_ref(),
        },
        rate: draft.rate,
        reads_until: Instant::now() + READ_TIME,
        waits: WaitCounter::default(),
        plan: ResendPlan { searched_at: rules.searched_at_ms, ..ResendPlan::default() },
    };
    let is_complete = if let Some(skips) = &skips {
        planner.add_skips(skips).await.map(|()| true)?
    } else if criteria.reads_queue() {
        planner.add_queued(query).await?
    } else {
        planner.add_searched(query, filter).await?
    };

    // The matches that were not counted can be at either end.
    let mut plan = planner.plan;
    if plan.more {
        plan.since = Some(draft.filter.from.unwrap_or(0));
        plan.until = Some(draft.filter.to.unwrap_or(plan.searched_at));
    }
    plan.paused = plan.still_waiting.pause > 0;
    plan.incomplete = !is_complete && !criteria.has_id_count(plan.matched);
    Ok(plan)
}
