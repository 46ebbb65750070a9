//! Everything that depends on the kind of a job: its start, the interval between its steps, and the step itself.

use std::time::Duration;

use super::commit::{JobStep, StepBlocked};
use super::jobs::JobTable;
use super::redrive::SegmentReader;
use super::republish::{self, Republisher};
use super::resend::ResendJob;
use super::search::SearchCriteria;
use super::{ReplayerArgs, release, repair_dead_letters};
use crate::dispatch::dlq::newest_ms;
use crate::dispatch::{DlqSize, SinkRef};
use crate::model::history::{FAMILY, HistoryKey};
use crate::model::replay::{JobKind, JobStatus, ReplayJob};
use crate::ports::{Direction, KvError, Scan};
use crate::sources::Found;
use crate::store::scan;

/// The work that a job has in progress between two steps. It is safe to lose.
#[derive(Default)]
pub(super) struct WorkInProgress {
    segments: SegmentReader,
    matches: ResendJob,
    events: Republisher,
}

/// Sets the upper bound and the estimated total of a new job.
pub(super) async fn prepare(args: &ReplayerArgs, job: &mut ReplayJob) -> Result<(), KvError> {
    // The bound is the time of the newest entry. The current time would be wrong if the clock has been set back since.
    match job.kind {
        JobKind::Dlq => {
            repair_dead_letters(&args.store, args.archive.archive()).await;
            job.upto_ms = Some(newest_ms(&args.store).await?);
            job.counts.total = DlqSize::read(&args.store)?.rows;
        }
        JobKind::Quarantine => {
            job.upto_ms = Some(release::newest_ms(args).await?);
            job.counts.total = args.quarantine.size().map_or(0, |size| size.entries);
        }
        JobKind::Lifecycle => {
            job.cursor = republish::start(args)?;
            job.counts.total = args.audit.status().rows;
        }
        JobKind::Resend if SearchCriteria::of(job).is_some_and(|search| search.reads_queue()) => {
            repair_dead_letters(&args.store, args.archive.archive()).await;
            job.last_seq = Some(args.archive.synced_through());
        }
        JobKind::Search | JobKind::Resend => {
            // Without history, only the caller knows of hooks whose times are in the future.
            let newest_ms = newest_in_history(args).await?.or(job.filter.to);
            job.upto_ms = newest_ms.max(Some(job.created_at_ms));
        }
        JobKind::Archive if job.filter.to.is_none_or(|to| to > job.created_at_ms) => {
            job.upto_ms = Some(job.created_at_ms);
            job.last_seq = Some(args.archive.synced_through());
        }
        // The first step of an archive job counts the catalogue, in the background.
        JobKind::Archive => {}
    }
    Ok(())
}

/// Returns the latest receive time that history has.
async fn newest_in_history(args: &ReplayerArgs) -> Result<Option<u64>, KvError> {
    if !args.store.keeps_history {
        return Ok(None);
    }
    let last = Scan { direction: Direction::Reverse, ..scan(FAMILY, HistoryKey::all(), 1) };
    let row = args.store.scan(last).await?.pairs.pop();
    Ok(row.and_then(|(key, _)| HistoryKey::decode(&key)).map(|key| key.id.at_ms()))
}

/// The least time between two steps. Short steps keep a live delivery from waiting behind a burst.
pub(super) const fn interval(kind: JobKind) -> Duration {
    match kind {
        JobKind::Dlq
        | JobKind::Archive
        | JobKind::Lifecycle
        | JobKind::Search
        | JobKind::Resend => Duration::from_millis(10),
        // Each step also syncs the quarantine, and old hooks between new ones can end an archive segment early.
        JobKind::Quarantine => Duration::from_millis(100),
    }
}

/// Takes one step of a job, or stops a job that cannot run.
pub(super) async fn step(
    args: &ReplayerArgs,
    jobs: &mut JobTable,
    work: &mut WorkInProgress,
    step: &mut JobStep,
) -> Result<(), StepBlocked> {
    let pause = |step: &mut JobStep, why| stop(args, &mut step.job, JobStatus::Paused, why);
    if !step.job.has_valid_cursor() {
        stop(args, &mut step.job, JobStatus::Failed, "the stored cursor is invalid");
        return Ok(());
    }
    if has_lost_a_sink(args, &step.job) {
        pause(step, "paused automatically: a selected sink was renamed or removed");
        return Ok(());
    }

    match step.job.kind {
        JobKind::Dlq => revive(args, jobs, step).await?,
        JobKind::Search | JobKind::Resend => work.matches.step(args, jobs, step).await?,
        JobKind::Archive | JobKind::Quarantine if !args.has_edge => {
            pause(step, "paused automatically: this kind of job requires the role edge");
        }
        JobKind::Archive => match args.archive.archive() {
            Some(archive) => work.segments.step(args, archive, step).await?,
            None => pause(step, "paused automatically: this node has no object store"),
        },
        JobKind::Quarantine => release::step(args, step).await?,
        JobKind::Lifecycle if !args.audit.publishes() => {
            pause(step, "paused automatically: lifecycle.sinks is not set");
        }
        JobKind::Lifecycle => work.events.step(args, step).await?,
    }
    Ok(())
}

fn stop(args: &ReplayerArgs, job: &mut ReplayJob, state: JobStatus, why: &str) {
    job.set_state(state, args.clock.now_ms());
    job.error = Some(why.to_owned());
}

/// Whether no source of the job has one of the selected sinks, so that the job would skip all remaining hooks for it.
fn has_lost_a_sink(args: &ReplayerArgs, job: &ReplayJob) -> bool {
    let of_search = || Some(vec![SearchCriteria::of(job)?.receiving_sink()?.to_owned()]);
    let Some(ids) = job.sink_ids.clone().or_else(of_search) else { return false };
    let sources = args.sources.now();

    let Some(source_id) = &job.filter.source_id else {
        let sinks = || sources.sources.iter().flat_map(|source| SinkRef::all(source));
        return !sources.is_loading && !ids.iter().all(|id| sinks().any(|sink| sink.matches(id)));
    };
    let Found::Source(source) = sources.find(source_id) else { return false };
    !ids.iter().all(|id| SinkRef::all(source).any(|sink| sink.matches(id)))
}

/// Has Dispatch revive the next dead letters, and store the job with them.
async fn revive(
    args: &ReplayerArgs,
    jobs: &mut JobTable,
    step: &mut JobStep,
) -> Result<(), StepBlocked> {
    jobs.check_current().map_err(StepBlocked::by)?;
    let advanced = args.dispatch.advance_job(step.job.clone(), step.limit).await;
    let advanced = advanced.inspect_err(|_| jobs.invalidate()).map_err(StepBlocked::by)?;
    step.deliveries = advanced.counts.moved - step.job.counts.moved;
    step.job = advanced;
    Ok(())
}
