//! The step of a job of the kind `resend` or `search`: sends its next matches.
//!
//! History shows what an interrupted step has sent, so a restart queues no hook twice.

use std::collections::{BTreeSet, VecDeque};

use tokio::task::JoinSet;

use super::counts::ResendCounter;
use super::decision::{HookState, ResendRules};
use super::matches::{Match, MatchFinder, ResendInputs, fetch, refresh};
use super::request::{HookRequest, JobDecider};
use super::sender::{ClosedBreakers, DecidedHook, ResendSender};
use super::skipped::settle_skips;
use crate::archive::HookFetcher;
use crate::dispatch::Pauses;
use crate::history::Outcome;
use crate::model::envelope::Envelope;
use crate::model::replay::{JobStatus, ReplayJob, SkipReason};
use crate::ports::ReplayWait;
use crate::replay::ReplayerArgs;
use crate::replay::commit::{JobStep, MAX_STEP_BYTES, StepBlocked};
use crate::replay::jobs::JobTable;
use crate::replay::search::JobSearch;
use crate::sources::{Found, SourceSet};
use crate::store::skipped::SkippedDelivery;

/// The most hooks that are read at a time, and so the most of one step.
pub(super) const MAX_STEP_HOOKS: usize = 1_000;

const INCOMPLETE: &str = "the search could not cover or decide some hooks, and they were not sent; `ankusa ctl search` lists the causes";

/// The progress of a job that is safe to lose. Dropping it cancels the read.
#[derive(Default)]
pub(in crate::replay) struct ResendJob {
    reading: JoinSet<Result<NextHooks, StepBlocked>>,
    next: NextHooks,
    sending: SendProgress,
}

/// The matches after a job's cursor.
#[derive(Default)]
struct NextHooks {
    /// Those of the next steps.
    loaded: VecDeque<LoadedHook>,
    finder: MatchFinder,
    fetcher: HookFetcher,
}

struct LoadedHook {
    found: Match,
    /// Its request, or the reason that it cannot be copied.
    request: Result<Envelope, SkipReason>,
    /// It is sent and counted. The cursor passes it once that is also true of all earlier hooks.
    is_done: bool,
}

/// What a job remembers of the hooks that it has sent.
#[derive(Default)]
struct SendProgress {
    closed: ClosedBreakers,
    counter: ResendCounter,
    /// A copy may still wait in a lane.
    has_copy_in_lane: bool,
}

impl ResendJob {
    pub(in crate::replay) async fn step(
        &mut self,
        args: &ReplayerArgs,
        jobs: &JobTable,
        step: &mut JobStep,
    ) -> Result<(), StepBlocked> {
        let search = JobSearch::of(&step.job).map_err(StepBlocked::by)?;
        if let Some(joined) = self.reading.try_join_next() {
            self.next = joined.map_err(StepBlocked::by)??;
            let remaining = self.next.loaded.len() as u64 + self.next.finder.remaining();
            step.job.counts.total = step.job.counts.scanned + remaining;
            if self.next.finder.is_incomplete {
                step.job.error = Some(INCOMPLETE.to_owned());
            }
        }
        if !self.reading.is_empty() {
            return Ok(());
        }

        let pauses = Pauses::read(&args.store).await.map_err(StepBlocked::by)?;
        let rules = ResendRules {
            now_ms: args.clock.now_ms(),
            ..ResendRules::of_job(&step.job, &search, jobs.iter(), pauses)
        };
        let decider = JobDecider { store: &args.store, rules: &rules, search: &search };
        let sent = self.sending.send(args, &decider, self.next.for_step(step.limit), step).await;
        while let Some(done) = self.next.loaded.pop_front_if(|hook| hook.is_done) {
            step.job.counts.scanned += 1;
            step.job.cursor = done.found.cursor;
        }
        sent?;

        if self.next.loaded.is_empty() && self.next.finder.is_exhausted() {
            step.job.set_state(JobStatus::Done, args.clock.now_ms());
        } else if self.next.loaded.is_empty() {
            // After an error the matches are lost, and the next read searches again.
            let next = std::mem::take(&mut self.next);
            self.reading.spawn(next.load(args.clone(), step.job.clone(), search));
        }
        Ok(())
    }
}

impl NextHooks {
    /// Reads the requests of the next step.
    async fn load(
        mut self,
        args: ReplayerArgs,
        job: ReplayJob,
        search: JobSearch,
    ) -> Result<Self, StepBlocked> {
        self.finder.select(ResendInputs::of(&args), &job, &search).await?;
        let matches = self.finder.take(MAX_STEP_HOOKS, MAX_STEP_BYTES);

        let unread = matches.iter().filter(|found| found.hook.is_none());
        self.fetcher.expect(&args.archive, &unread.map(Match::location).collect::<Vec<_>>()).await;
        for mut found in matches {
            let request = match found.hook.take() {
                Some(hook) => Ok(hook),
                None => fetch(&mut self.fetcher, &args.archive, found.id).await?,
            };
            self.loaded.push_back(LoadedHook { found, request, is_done: false });
        }
        Ok(self)
    }

    /// Returns up to `limit` hooks. A hook that occurs again ends them, because its second decision must see the first.
    fn for_step(&mut self, limit: usize) -> Vec<&mut LoadedHook> {
        let mut ids = BTreeSet::new();
        let hooks = self.loaded.iter_mut().filter(|hook| !hook.is_done).take(limit);
        hooks.take_while(|hook| ids.insert(hook.found.id)).collect()
    }
}

impl ResendRules {
    /// Returns the rules at the time of the job's creation. `jobs` are all jobs of the node.
    pub(super) fn of_job<'a>(
        job: &ReplayJob,
        search: &JobSearch,
        jobs: impl Iterator<Item = &'a ReplayJob>,
        pauses: Pauses,
    ) -> Self {
        let JobSearch { criteria, query, .. } = search;
        let is_search_job = !criteria.is_resend();
        let mut query = query.clone();
        if is_search_job {
            // Its criteria only select the hooks, each of which goes to `to_sink`. A purged one must be asked for.
            query.outcome = query.outcome.filter(|outcome| *outcome == Outcome::Purged);
        }
        let repeated = jobs.filter(|earlier| repeats(job, earlier));
        Self {
            query,
            to_sink: criteria.to_sink.clone(),
            keeps_dead_letters: criteria.keep_dead_letters,
            undelivered_only: criteria.undelivered_only && !is_search_job,
            lists_hooks: search.has_ids(),
            is_job: true,
            is_search_job,
            replay_id: job.id,
            repeated_jobs: repeated.map(|earlier| earlier.id).collect(),
            searched_at_ms: criteria.searched_at.unwrap_or(job.created_at_ms),
            now_ms: job.created_at_ms,
            pauses,
        }
    }
}

/// Whether `job` repeats the request for `earlier`, which was unfinished then. Their ranges can differ, because a relative time
/// and the newest match move.
fn repeats(job: &ReplayJob, earlier: &ReplayJob) -> bool {
    let without_range = |job: &ReplayJob| {
        let mut job = job.clone();
        job.filter.from = None;
        job.filter.to = None;
        job.recorded_selection()
    };
    earlier.id < job.id
        && earlier.finished_at_ms.is_none_or(|at_ms| at_ms > job.created_at_ms)
        && without_range(earlier) == without_range(job)
}

impl SendProgress {
    /// Sends the hooks of one step, counts what was done, and marks the hooks that are done.
    async fn send(
        &mut self,
        args: &ReplayerArgs,
        decider: &JobDecider<'_>,
        mut hooks: Vec<&mut LoadedHook>,
        step: &mut JobStep,
    ) -> Result<(), StepBlocked> {
        if hooks.is_empty() {
            return Ok(());
        }
        let JobDecider { rules, search, .. } = *decider;
        refresh(ResendInputs::of(args), hooks.iter_mut().map(|hook| &mut hook.found).collect())
            .await?;
        let has_skips =
            args.store.read_live(SkippedDelivery::is_any_listed).await.map_err(StepBlocked::by)?;

        self.has_copy_in_lane &= step.has_waiting;
        let sources = args.sources.now();
        let mut decided = Vec::new();
        let mut done_marks = Vec::new();
        let mut result = Ok(());
        for LoadedHook { found, request, is_done } in hooks {
            let hook = decide(decider, &sources, found, HookRequest::of(request), step).await;
            match hook.and_then(|hook| hook.map(|hook| self.in_order(hook)).transpose()) {
                Ok(Some(hook)) => {
                    decided.push(hook);
                    done_marks.push(is_done);
                }
                Ok(None) => *is_done = true,
                // The hooks before it are still sent.
                Err(blocked) => {
                    result = Err(blocked);
                    break;
                }
            }
        }

        let sender = ResendSender {
            args,
            audit: None,
            replay_id: rules.replay_id,
            spares_retries: rules.spares_retries(),
        };
        result = sender.send(&mut decided, &mut self.closed).await.and(result);

        for (hook, is_done) in decided.into_iter().zip(done_marks).filter(|(hook, _)| hook.is_sent)
        {
            let DecidedHook { state, decisions, .. } = hook;
            if has_skips
                && let Err(error) =
                    settle_skips(&args.store, state, &decisions, search.criteria.skipped).await
            {
                result = Err(StepBlocked::by(error));
                continue;
            }

            self.counter.count(&mut step.job, &decisions, state, rules);
            step.deliveries += decisions.iter().filter(|own| own.action.queues()).count() as u64;
            *is_done = true;
        }
        result
    }

    /// A dead letter returns to its old place in its lane, where it would overtake the copies of older hooks. So it waits for those.
    fn in_order<'a>(&mut self, hook: DecidedHook<'a>) -> Result<DecidedHook<'a>, StepBlocked> {
        if self.has_copy_in_lane && hook.replays_to_lane() {
            return Err(StepBlocked::waiting(ReplayWait::Backlog));
        }
        self.has_copy_in_lane |= hook.copies_to_lane();
        Ok(hook)
    }
}

/// Returns `None` for a hook whose source is gone, and counts it.
async fn decide<'a>(
    decider: &JobDecider<'_>,
    sources: &'a SourceSet,
    found: &'a Match,
    request: HookRequest<'a>,
    step: &mut JobStep,
) -> Result<Option<DecidedHook<'a>>, StepBlocked> {
    let Some(entry) = &found.entry else { return Ok(None) };
    let source = match sources.find(&entry.source_id) {
        Found::Source(source) => source,
        Found::Unknown => {
            step.job.counts.skip(SkipReason::UnknownSource, 1);
            return Ok(None);
        }
        Found::Unreadable => return Err(StepBlocked::by_source(&entry.source_id)),
    };

    let state = HookState { entry, source };
    Ok(Some(DecidedHook {
        state,
        request: request.envelope(),
        decisions: decider.decide(sources, state, request).await.map_err(StepBlocked::by)?,
        is_by_hand: decider.is_by_hand(state, request),
        ends_delay: decider.search.names(found.id),
        is_sent: false,
    }))
}
