//! Counts what a job of the kind `resend` would do, for the question before its start. It reads no archived body, so the job
//! can skip a hook that is counted.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use super::decision::{HookState, ResendAction, ResendRules};
use super::skipped::SkipSelection;
use crate::dispatch::{Pauses, SinkRef};
use crate::history::{CoveredNodes, HistoryEntry};
use crate::model::ids::{HookId, Seq};
use crate::model::replay::ReplayJob;
use crate::ports::KvError;
use crate::replay::search::{HookSearch, JobSearch};
use crate::sources::SourceSet;
use crate::store::StoreHandle;

/// The most matches that are counted. The job has no limit.
const MAX_COUNTED: u64 = 100_000;

/// The hooks that are read from the queue at a time.
const PAGE_HOOKS: usize = 1_000;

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

    async fn add_skips(
        &mut self,
        store: &StoreHandle,
        selection: &SkipSelection,
        rules: &ResendRules,
        sources: &SourceSet,
    ) -> Result<(), KvError> {
        let mut after = None;
        loop {
            let page = selection.page(store, after).await?;
            for skips in page.skips.chunk_by(|a, b| a.hook_id == b.hook_id) {
                self.count_match(skips[0].hook_id);
                self.copy += 1;

                let source = sources.sources.get(skips[0].source_id());
                for sink in source.into_iter().flat_map(|source| SinkRef::all(source)) {
                    let is_wanted = skips.iter().any(|skip| sink.matches(&skip.sink_id));
                    self.paused |= is_wanted && rules.pauses.paused_at(sink).is_some();
                    self.sinks.insert(sink.id());
                }
            }

            after = page.continues_after;
            if after.is_none() || self.more {
                return Ok(());
            }
        }
    }

    fn add(&mut self, entry: &HistoryEntry, rules: &ResendRules, sources: &SourceSet) {
        self.count_match(entry.id);

        let Some(source) = sources.sources.get(&entry.source_id) else { return };
        self.sinks.extend(SinkRef::all(source).map(|sink| sink.id()));

        let hook = HookState { entry, source };
        let decisions = rules.decide(hook);
        self.paused |= decisions.iter().any(|decision| rules.is_held_by_pause(hook, decision));

        let has = |test: fn(&ResendAction) -> bool| {
            u64::from(decisions.iter().any(|decision| test(&decision.action)))
        };
        self.retry += has(|action| matches!(action, ResendAction::Retry(_)));
        self.replay += has(|action| matches!(action, ResendAction::Replay { .. }));
        self.copy += has(|action| matches!(action, ResendAction::Copy(_)));
        self.repeats += has(ResendAction::is_repeat);
    }
}

/// `draft` has the current time as that of its creation.
pub(crate) async fn plan_resend(
    node: &dyn HookSearch,
    store: &StoreHandle,
    draft: &ReplayJob,
    sources: &SourceSet,
    pauses: Pauses,
) -> Result<ResendPlan, String> {
    let search = JobSearch::of(draft)?;
    let rules = ResendRules::of_job(draft, &search, draft.created_at_ms, pauses);
    let skips = SkipSelection::of(draft, &search);
    let JobSearch { criteria, query, filter } = search;

    let mut plan = ResendPlan { searched_at: rules.searched_at_ms, ..ResendPlan::default() };
    let mut add = |entry: HistoryEntry| {
        if criteria.admits(entry.id) {
            plan.add(&entry, &rules, sources);
        }
        if plan.more { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };

    let mut is_complete = true;
    if let Some(skips) = &skips {
        plan.add_skips(store, skips, &rules, sources).await.map_err(|error| error.to_string())?;
    } else if criteria.reads_queue() {
        let mut next = Some(Seq::FIRST);
        while let Some(start) = next {
            let page = node.queued_matches(query.clone(), start..Seq(u64::MAX), PAGE_HOOKS).await?;
            is_complete &= !page.is_incomplete;
            let counted = page.matches.into_iter().try_for_each(|found| add(found.entry));
            next = page.next.filter(|_| counted.is_continue());
        }
    } else {
        is_complete = node.each_match(query, filter, &mut add).await?;
    }

    // The matches that were not counted can be at either end.
    if plan.more {
        plan.since = Some(draft.filter.from.unwrap_or(0));
        plan.until = Some(draft.filter.to.unwrap_or(plan.searched_at));
    }
    plan.incomplete = !is_complete && !criteria.has_id_count(plan.matched);
    Ok(plan)
}
