//! The step of a job of the kind `resend` or `search`: sends its next matches.
//!
//! History shows what an interrupted step has sent, so a restart sends no hook twice.

use tokio::task::JoinSet;

use super::counts::{WaitCounter, reasons_left_out};
use super::decision::{HookState, LeaveReason, ResendAction, ResendRules, SinkDecision};
use super::matches::{LoadedMatch, Matches};
use super::request::{HookRequest, JobDecider};
use super::sender::{ClosedBreakers, ResendSender};
use super::skipped::{SkipSelection, settle_skips};
use crate::dispatch::Pauses;
use crate::history::Outcome;
use crate::model::replay::{JobStatus, ReplayJob, SkipReason};
use crate::replay::ReplayerArgs;
use crate::replay::commit::{HookOutcome, JobStep, StepBlocked};
use crate::replay::jobs::JobTable;
use crate::replay::search::JobSearch;
use crate::sources::Found;

/// The name under which a job's `skipped_by` stores the waiting deliveries that it has made due. They keep their own replay
/// id, so the job never learns their outcomes, and they cannot count as moved.
pub(crate) const RETRIED: &str = "retried";

const INCOMPLETE: &str = "the search could not cover or decide some hooks, and they were not sent; `ankusa ctl search` lists the causes";

/// The progress of a job that is safe to lose. Dropping it cancels the read.
#[derive(Default)]
pub(in crate::replay) struct ResendJob {
    reading: JoinSet<Result<Matches, StepBlocked>>,
    matches: Matches,
    sending: SendProgress,
}

/// What a job remembers of the hooks that it has sent.
#[derive(Default)]
struct SendProgress {
    closed: ClosedBreakers,
    waits: WaitCounter,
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
            self.matches = joined.map_err(StepBlocked::by)??;
            step.job.counts.total = step.job.counts.scanned + self.matches.remaining();
            if self.matches.is_incomplete {
                step.job.error = Some(INCOMPLETE.to_owned());
            }
        }
        if !self.reading.is_empty() {
            return Ok(());
        }

        let pauses = Pauses::read(&args.store).await.map_err(StepBlocked::by)?;
        let mut rules = ResendRules::of_job(&step.job, &search, args.clock.now_ms(), pauses);
        let repeated = jobs.iter().filter(|earlier| repeats(&step.job, earlier));
        rules.repeated_jobs = repeated.map(|earlier| earlier.id).collect();

        let skips = SkipSelection::of(&step.job, &search);
        let decider = JobDecider {
            store: &args.store,
            rules: &rules,
            criteria: &search.criteria,
            skips: skips.as_ref(),
        };
        for _ in 0..step.limit {
            let Some(next) = self.matches.loaded.front() else { break };
            self.sending.send(args, &decider, next, step).await?;
            step.job.counts.scanned += 1;
            step.job.cursor = next.cursor.clone();
            self.matches.loaded.pop_front();
        }

        if self.matches.is_exhausted() {
            step.job.set_state(JobStatus::Done, args.clock.now_ms());
        } else if self.matches.loaded.is_empty() {
            // After an error the matches are lost, and the next read searches again.
            let matches = std::mem::take(&mut self.matches);
            self.reading.spawn(matches.read_next(args.clone(), step.job.clone(), search));
        }
        Ok(())
    }
}

impl ResendRules {
    pub(super) fn of_job(job: &ReplayJob, search: &JobSearch, now_ms: u64, pauses: Pauses) -> Self {
        let JobSearch { criteria, query, .. } = search;
        let is_search_job = !criteria.is_resend();
        let mut query = query.clone();
        if is_search_job {
            // Its criteria only select the hooks, each of which goes to `to_sink`. A purged one must be asked for.
            query.outcome = query.outcome.filter(|outcome| *outcome == Outcome::Purged);
        }
        Self {
            query,
            to_sink: criteria.to_sink.clone(),
            keeps_dead_letters: criteria.keep_dead_letters,
            undelivered_only: criteria.undelivered_only && !is_search_job,
            lists_hooks: criteria.has_ids(),
            is_job: true,
            is_search_job,
            replay_id: job.id,
            repeated_jobs: Vec::new(),
            searched_at_ms: criteria.searched_at.unwrap_or(job.created_at_ms),
            now_ms,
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
        job.selection()
    };
    earlier.id < job.id
        && earlier.finished_at_ms.is_none_or(|at_ms| at_ms > job.created_at_ms)
        && without_range(earlier) == without_range(job)
}

impl SendProgress {
    /// Sends one match, and counts what was done.
    async fn send(
        &mut self,
        args: &ReplayerArgs,
        decider: &JobDecider<'_>,
        next: &LoadedMatch,
        step: &mut JobStep,
    ) -> Result<(), StepBlocked> {
        // The hook's deliveries may have changed since the search.
        let id = next.entry.id;
        let current = args.search.current_entry(id).await.map_err(StepBlocked::by)?;
        let entry = current.as_ref().unwrap_or(&next.entry);

        let sources = args.sources.now();
        let source = match sources.find(&entry.source_id) {
            Found::Source(source) => source,
            Found::Unknown => {
                step.job.counts.skip(SkipReason::UnknownSource, 1);
                return Ok(());
            }
            Found::Unreadable => return Err(StepBlocked::by_source(&entry.source_id)),
        };

        let JobDecider { rules, criteria, skips, .. } = *decider;
        let state = HookState { entry, source };
        let request = HookRequest::of(&next.hook);
        let mut decisions =
            decider.decide(&sources, state, request).await.map_err(StepBlocked::by)?;

        let sender = ResendSender {
            args,
            audit: None,
            replay_id: rules.replay_id,
            is_by_hand: decider.is_by_hand(state, request),
            ends_delay: criteria.names(id),
            state,
        };
        sender.send(&mut decisions, request.envelope(), &mut self.closed).await?;
        let settled = settle_skips(&args.store, state, &decisions, skips.is_some()).await;
        settled.map_err(StepBlocked::by)?;

        count(&decisions, rules, step);
        self.waits.count(&decisions, state, rules, step.job.rate).store_in(&mut step.job.counts);
        Ok(())
    }
}

/// Counts a hook as moved at most once, and also for each sink that it should have reached and did not.
fn count(decisions: &[SinkDecision], rules: &ResendRules, step: &mut JobStep) {
    for reason in reasons_left_out(decisions, rules) {
        step.job.counts.skip_as(reason);
    }

    let mut moved = None;
    for decision in decisions {
        match decision.action {
            ResendAction::Replay { .. } | ResendAction::Copy(_) => *moved.get_or_insert(0) += 1,
            ResendAction::Leave(LeaveReason::SentByThisJob) => drop(moved.get_or_insert(0)),
            ResendAction::Retry(_) if !rules.is_search_job => step.job.counts.skip_as(RETRIED),
            ResendAction::Retry(_)
            | ResendAction::EndSuperseded { .. }
            | ResendAction::Leave(_) => {}
        }
    }
    if let Some(deliveries) = moved {
        step.count(HookOutcome::Moved { deliveries });
    }
}
