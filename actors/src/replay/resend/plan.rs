//! The dry run of a job of the kind `resend`: selects, decides and counts as the job does, and sends nothing.
//!
//! A plan reads a hook's request only if that can change a decision, and only for a limited time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use super::counts::{ResendCounter, StillWaiting, take_retried};
use super::decision::{HookState, ResendAction, ResendRules, SinkDecision};
use super::job::MAX_STEP_HOOKS;
use super::matches::{Match, MatchFinder, ResendInputs, fetch, refresh};
use super::request::{HookRequest, JobDecider};
use crate::archive::HookFetcher;
use crate::dispatch::{Pauses, SinkRef};
use crate::history::CoveredNodes;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::replay::{ReplayJob, SkipReason};
use crate::ports::KvError;
use crate::replay::ReplayError;
use crate::replay::deliveries::JobDeliveries;
use crate::replay::handle::next_id_ms;
use crate::replay::search::JobSearch;
use crate::sources::{Found, SourceSet};

/// The most matches that are counted. The job has no limit.
const MAX_COUNTED: usize = 100_000;

/// The time from the first read of a request after which a plan reads no further one.
const READ_TIME: Duration = Duration::from_secs(5);

/// What a job of the kind `resend` would do. Every count except `retried` counts hooks, and a hook with several sinks can be in
/// several counts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResendPlan {
    /// Pass it to the job, which then repeats no hook that a sink has received since.
    pub searched_at: u64,
    /// The start of a range that has the matches, in Unix milliseconds.
    pub since: Option<u64>,
    /// Its end. A job with this `until` sends no hook that arrives later.
    pub until: Option<u64>,
    pub matched: u64,
    /// The count has stopped at 100,000 matches.
    pub more: bool,
    /// The hooks with a waiting delivery.
    pub retry: u64,
    /// The hooks with a dead letter.
    pub replay: u64,
    /// The hooks that get a copy.
    pub copy: u64,
    /// Those of `copy` and `replay` that a sink has, or may have.
    pub repeats: u64,
    /// Those whose requests or sources were not read in time. The job can still leave them out.
    pub unchecked: u64,
    /// As in the job: the hooks of `replay` and `copy`.
    pub moved: u64,
    /// As in the job: the deliveries of those hooks.
    #[serde(default)]
    pub queued_deliveries: u64,
    /// As in the job: the waiting deliveries of the hooks of `retry`.
    pub retried: u64,
    /// As in the job.
    pub skipped_by: BTreeMap<String, u64>,
    pub still_waiting: StillWaiting,
    /// A sink that should get one of the hooks is paused.
    pub paused: bool,
    /// The current sinks of the matches' sources.
    pub sinks: BTreeSet<String>,
    /// Hooks that may match were left out.
    pub incomplete: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}

impl ResendPlan {
    fn count_match(&mut self, id: HookId) {
        let at_ms = id.at_ms();
        self.since = Some(self.since.map_or(at_ms, |since| since.min(at_ms)));
        self.until = self.until.max(Some(at_ms));
        self.matched += 1;
        self.more = self.matched >= MAX_COUNTED as u64;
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
}

struct Planner<'a> {
    node: ResendInputs<'a>,
    sources: &'a SourceSet,
    decider: JobDecider<'a>,
    /// It gets the cursor and the counts that the real one would.
    job: ReplayJob,
    counter: ResendCounter,
    fetcher: HookFetcher,
    reads_until: Option<Instant>,
    plan: ResendPlan,
}

impl Planner<'_> {
    async fn add(&mut self, found: Match) -> Result<(), KvError> {
        self.plan.count_match(found.id);
        self.job.cursor = found.cursor;

        let Some(entry) = &found.entry else { return Ok(()) };
        let source = match self.sources.find(&entry.source_id) {
            Found::Source(source) => source,
            Found::Unknown => {
                self.job.counts.skip(SkipReason::UnknownSource, 1);
                return Ok(());
            }
            // The job would wait for the source.
            Found::Unreadable => {
                self.plan.unchecked += 1;
                return Ok(());
            }
        };
        self.plan.sinks.extend(SinkRef::all(source).map(|sink| sink.id()));

        let state = HookState { entry, source };
        let decisions = self.decide(state, found.hook.as_ref()).await?;
        self.plan.count_actions(&decisions);
        self.counter.count(&mut self.job, &decisions, state, self.decider.rules);
        Ok(())
    }

    async fn decide(
        &mut self,
        state: HookState<'_>,
        hook: Option<&Envelope>,
    ) -> Result<Vec<SinkDecision>, KvError> {
        let request = hook.map_or(HookRequest::Unread, HookRequest::Read);
        let decisions = self.decider.decide(self.sources, state, request).await?;

        // Without an archive, history outlasts the request of a delivered hook.
        let is_assumed = hook.is_none()
            && (HookRequest::matters_to(state.source) || self.node.archive.archive().is_none());
        if !is_assumed || !decisions.iter().any(|decision| decision.action.queues()) {
            return Ok(decisions);
        }

        let Some(fetched) = self.fetch_in_time(state.entry.id).await else {
            self.plan.unchecked += 1;
            return Ok(decisions);
        };
        self.decider.decide(self.sources, state, HookRequest::of(&fetched)).await
    }

    /// Returns `None` after the time for reads, and after a failure that the job would wait for.
    async fn fetch_in_time(&mut self, id: HookId) -> Option<Result<Envelope, SkipReason>> {
        let deadline = *self.reads_until.get_or_insert_with(|| Instant::now() + READ_TIME);
        if Instant::now() >= deadline {
            return None;
        }
        timeout_at(deadline, fetch(&mut self.fetcher, self.node.archive, id)).await.ok()?.ok()
    }

    fn finish(self) -> ResendPlan {
        let Self { mut job, mut plan, .. } = self;
        plan.moved = job.counts.moved;
        plan.retried = take_retried(&mut job.counts);
        plan.still_waiting = StillWaiting::take_from(&mut job.counts);
        plan.queued_deliveries = JobDeliveries::take_from(&mut job.counts).queued;
        plan.skipped_by = job.counts.skipped_by;
        plan.paused = plan.still_waiting.pause > 0;

        // The matches that were not counted can be at either end.
        if plan.more {
            plan.since = Some(job.filter.from.unwrap_or(0));
            plan.until = Some(job.filter.to.unwrap_or(plan.searched_at));
        }
        plan
    }
}

/// `draft` has the current time as that of its creation. `jobs` are the node's jobs, newest first.
pub(crate) async fn plan_resend(
    node: ResendInputs<'_>,
    sources: &SourceSet,
    draft: ReplayJob,
    jobs: &[ReplayJob],
) -> Result<ResendPlan, ReplayError> {
    let id = HookId::v7(next_id_ms(jobs.first(), draft.created_at_ms), 0);
    let job = ReplayJob { id, last_seq: Some(node.archive.synced_through()), ..draft };
    let search = JobSearch::of(&job).map_err(|why| ReplayError::Unavailable(why.to_string()))?;
    let rules = ResendRules::of_job(&job, &search, jobs.iter(), Pauses::read(node.store).await?);

    let mut planner = Planner {
        node,
        sources,
        decider: JobDecider { store: node.store, rules: &rules, search: &search },
        job,
        counter: ResendCounter::default(),
        fetcher: HookFetcher::default(),
        reads_until: None,
        plan: ResendPlan { searched_at: rules.searched_at_ms, ..ResendPlan::default() },
    };
    let mut finder = MatchFinder::for_dry_run(MAX_COUNTED);
    while !finder.is_exhausted() && !planner.plan.more {
        finder.select(node, &planner.job, &search).await?;
        let uncounted = MAX_COUNTED
            .saturating_sub(usize::try_from(planner.plan.matched).unwrap_or(MAX_COUNTED));
        let mut matches = finder.take(MAX_STEP_HOOKS.min(uncounted), u64::MAX);
        refresh(node, matches.iter_mut().filter(|found| found.entry.is_none()).collect()).await?;
        for found in matches {
            planner.add(found).await?;
        }
    }

    // A gap hides nothing from a job that has found each of its ids.
    let has_every_id =
        search.has_ids() && search.selection.ids.len() as u64 == planner.plan.matched;
    Ok(ResendPlan { incomplete: finder.is_incomplete && !has_every_id, ..planner.finish() })
}
