//! The step of an archive job: commits copies of the selected hooks of the next segments.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::error;

use super::ReplayerArgs;
use super::commit::{
    Exclusion, HookOutcome, JobStep, MAX_STEP_BYTES, PreparedHook, StepBlocked, commit, source_of,
};
use crate::archive::{Archive, ArchiveError, HookMatcher, ReadAhead, SelectedSegment};
use crate::dispatch::{SinkChoice, SinkRef};
use crate::model::archive::{Frame, decode_hook};
use crate::model::envelope::Envelope;
use crate::model::filter::HookFilter;
use crate::model::ids::Seq;
use crate::model::replay::{JobCursor, JobStatus, ReplayJob, SkipReason};
use crate::queue::{ReplayEncoder, ReplayedHook, is_erased};
use crate::sources::{Found, SourceSet};
use crate::store::StoreHandle;

/// The consecutive failed reads, one per second, after which a segment is skipped if the object store works otherwise.
const MAX_FAILED_READS: u32 = 600;

/// The result of one read of the archive.
struct SegmentsRead {
    /// The job's total, if this is its first read.
    total: Option<u64>,
    /// Empty once the job has reached its end.
    segments: VecDeque<PendingSegment>,
}

/// A segment that the job has read and not finished. Retention keeps it for the job, and [`send`] applies the erases.
struct PendingSegment {
    segment: SelectedSegment,
    /// The offsets of the frames for which the job's payload filter is undecided. They are not selected.
    undecided: BTreeSet<u64>,
    is_begun: bool,
}

/// The segments from a job's cursor on, or the read of them. Dropping it cancels the read.
#[derive(Default)]
pub(super) struct SegmentReader {
    reading: JoinSet<(ReadAhead, Result<SegmentsRead, ArchiveError>)>,
    /// Continues to download between two reads.
    reader: Option<ReadAhead>,
    segments: VecDeque<PendingSegment>,
    failed_reads: u32,
}

/// Encodes a copy of an accepted hook, whose stored form is `value`, for the current sinks of its source.
pub(super) fn copy_of(
    encoder: ReplayEncoder,
    sources: &SourceSet,
    hook: &Envelope,
    value: Bytes,
    sinks: Option<&SinkChoice>,
) -> Result<ReplayedHook, Exclusion> {
    let source = source_of(sources, hook)?;
    let withheld = source.interactive_sink(hook).filter(|_| !encoder.is_by_hand);
    let chosen = SinkRef::all(source).filter(|sink| sinks.is_none_or(|sinks| sinks.includes(sink)));
    let (left_out, indexes): (Vec<_>, Vec<_>) =
        chosen.map(|sink| sink.index).partition(|index| withheld == Some(*index));

    let copy = encoder.copy(hook, value, source, &indexes);
    match copy.rows() {
        0 if left_out.is_empty() => Err(SkipReason::NoSink.into()),
        0 => Err(Exclusion::Interactive),
        _ => Ok(copy),
    }
}

impl SegmentReader {
    pub(super) async fn step(
        &mut self,
        args: &ReplayerArgs,
        archive: &Archive,
        step: &mut JobStep,
    ) -> Result<(), StepBlocked> {
        self.adopt_finished_read(args, &mut step.job)?;

        let mut outcomes = send(args, &step.job, self.next_payloads(step)).await?.into_iter();
        while let Some(pending) = self.segments.front_mut()
            && pending.advance(&mut outcomes, step)?
        {
            self.segments.pop_front();
        }

        if self.segments.is_empty() && self.reading.is_empty() && step.job.state.is_live() {
            self.start_read(args, archive, &step.job);
        }
        Ok(())
    }

    /// Takes the segments of the background read, if it has ended. A read without any ends the job.
    fn adopt_finished_read(
        &mut self,
        args: &ReplayerArgs,
        job: &mut ReplayJob,
    ) -> Result<(), StepBlocked> {
        let Some(joined) = self.reading.try_join_next() else { return Ok(()) };
        let (reader, read) = joined.map_err(StepBlocked::by)?;
        self.reader = Some(reader);
        self.failed_reads = if read.is_ok() { 0 } else { self.failed_reads.saturating_add(1) };

        let SegmentsRead { total, segments } = read.map_err(StepBlocked::by)?;
        if let Some(total) = total {
            job.counts.total = total;
        }
        if segments.is_empty() {
            job.set_state(JobStatus::Done, args.clock.now_ms());
        }
        self.segments = segments;
        Ok(())
    }

    fn start_read(&mut self, args: &ReplayerArgs, archive: &Archive, job: &ReplayJob) {
        // Not every later attempt, or the first failure after a long outage would skip a segment.
        let is_last_attempt = self.failed_reads % MAX_FAILED_READS == MAX_FAILED_READS - 1;
        let mut reader = self.reader.take().unwrap_or_else(|| ReadAhead::new(archive));
        let args = args.clone();
        let archive = archive.clone();
        let job = job.clone();
        self.reading.spawn(async move {
            let read = read(&args, &archive, &mut reader, &job, is_last_attempt).await;
            (reader, read)
        });
    }

    /// Returns the selected hooks for one step.
    fn next_payloads(&self, step: &JobStep) -> Vec<Bytes> {
        let mut payloads = Vec::new();
        let mut bytes = 0;
        let rest = self.segments.iter().flat_map(|pending| pending.rest(&step.job));
        for (frame, _) in rest.filter(|(_, is_selected)| *is_selected).take(step.limit) {
            if bytes >= MAX_STEP_BYTES {
                break;
            }
            bytes += frame.length();
            payloads.push(frame.payload.clone());
        }
        payloads
    }
}

impl PendingSegment {
    /// The frames from the job's cursor on, each with whether the job selects it.
    fn rest(&self, job: &ReplayJob) -> &[(Frame, bool)] {
        let at = self.segment.first_seq;
        let offset = match job.cursor {
            JobCursor::Segment { first_seq, offset: Some(offset) } if first_seq == at => offset,
            JobCursor::Segment { .. } | JobCursor::Start | JobCursor::After(_) => 0,
        };
        let frames = self.segment.frames.as_deref().unwrap_or_default();
        let start = frames.partition_point(|(frame, _)| frame.offset < offset);
        frames.get(start..).unwrap_or_default()
    }

    /// Advances the cursor up to the first selected frame that was not committed. Returns whether the segment is finished.
    fn advance(
        &mut self,
        outcomes: &mut impl Iterator<Item = Result<HookOutcome, StepBlocked>>,
        step: &mut JobStep,
    ) -> Result<bool, StepBlocked> {
        if !self.is_begun {
            self.is_begun = true;
            self.report_defects(&mut step.job);
        }

        let first_seq = self.segment.first_seq;
        for (frame, is_selected) in self.rest(&step.job) {
            step.job.cursor = JobCursor::Segment { first_seq, offset: Some(frame.offset) };
            if *is_selected {
                let Some(outcome) = outcomes.next() else { return Ok(false) };
                step.count(outcome?);
            } else if self.undecided.contains(&frame.offset) {
                step.job.counts.skip_undecided();
            }
            step.job.counts.scanned += 1;
        }

        step.job.cursor = JobCursor::Segment { first_seq, offset: None };
        Ok(true)
    }

    fn report_defects(&self, job: &mut ReplayJob) {
        let SelectedSegment { first_seq, count, .. } = self.segment;
        match &self.segment.frames {
            Ok(frames) => {
                let hooks = frames.iter().filter(|(frame, _)| frame.payload.is_empty()).count();
                if hooks > 0 {
                    error!(replay = %job.id, hooks, seq = first_seq.0, "replay skips the corrupt hooks of a segment");
                    job.error = Some("skipped the corrupt hooks of a segment; `ankusa ctl archive verify` names it".to_owned());
                }
            }
            Err(defect) => {
                let is_corrupt = !defect.is_unreadable();
                let (reason, what) = if is_corrupt {
                    (SkipReason::CorruptSegment, "a corrupt segment")
                } else {
                    (SkipReason::Unreadable, "an unreadable segment")
                };
                error!(replay = %job.id, hooks = count, error = %defect, "replay skipped {what}");
                job.counts.scanned = job.counts.scanned.saturating_add(count);
                job.counts.skip(reason, count);
                job.error = Some(format!("skipped {what}: {defect}"));
            }
        }
    }
}

/// Reads the segments at the job's cursor. The first read also archives the backlog, which may hold hooks of the job's range.
async fn read(
    args: &ReplayerArgs,
    archive: &Archive,
    reader: &mut ReadAhead,
    job: &ReplayJob,
    is_last_attempt: bool,
) -> Result<SegmentsRead, ArchiveError> {
    let mut total = None;
    let start = match job.cursor {
        JobCursor::Segment { first_seq, offset: Some(_) } => first_seq,
        // That segment is finished.
        JobCursor::Segment { first_seq, offset: None } => first_seq.plus(1),
        JobCursor::Start | JobCursor::After(_) => {
            archive_backlog(args, job).await?;
            total = Some(archive.count_selected(job).await?);
            Seq::FIRST
        }
    };

    let segments = archive.next_selected(reader, start, job, is_last_attempt).await?;
    let pending = |segment| PendingSegment { segment, undecided: BTreeSet::new(), is_begun: false };
    let mut segments: VecDeque<_> = segments.into_iter().map(pending).collect();
    let Some(filter) = job.payload_filter.clone() else {
        return Ok(SegmentsRead { total, segments });
    };

    let sources = args.sources.now();
    let store = args.store.clone();
    let narrowed = args.cpu.run_bulk(move || {
        let filter = HookFilter::parse(&filter).map_err(|_| "the stored filter is invalid")?;
        let matcher = HookMatcher::new(filter, Arc::clone(&sources));
        for pending in &mut segments {
            narrow(pending, &matcher, &sources, &store)?;
        }
        Ok(SegmentsRead { total, segments })
    });
    narrowed.await.unwrap_or(Err("a background task failed")).map_err(ArchiveError::Interrupted)
}

/// Archives the hooks that wait for the Compactor. A failure is an error only if the job may need them.
async fn archive_backlog(args: &ReplayerArgs, job: &ReplayJob) -> Result<(), ArchiveError> {
    if !args.has_compactor {
        return Ok(());
    }
    let Err(error) = args.archive.flush(&watch::Sender::default()).await else { return Ok(()) };

    // An object store that only fails writes does not block the replay of an older range.
    let may_need_backlog =
        job.last_seq.is_some() || args.archive.status().oldest_unarchived_ms <= job.filter.to;
    if may_need_backlog { Err(error) } else { Ok(()) }
}

/// Deselects the frames for which the payload filter does not hold.
fn narrow(
    pending: &mut PendingSegment,
    matcher: &HookMatcher,
    sources: &SourceSet,
    store: &StoreHandle,
) -> Result<(), &'static str> {
    for (frame, is_selected) in pending.segment.frames.iter_mut().flatten() {
        if !*is_selected {
            continue;
        }
        let Ok(hook) = decode_hook(&frame.payload) else { continue };
        let (holds, _) = matcher.test(&hook);
        match holds {
            Some(holds) => *is_selected = holds,
            // The hook of an erased tenant stays selected, so that `send` skips it for that reason.
            None if is_erased(store, &hook).unwrap_or(false) => {}
            // The event type is only unknown for now, for example after a restart.
            None if matches!(sources.find(&hook.source_id), Found::Unreadable) => {
                return Err("the source of an archived hook cannot be read");
            }
            None => {
                *is_selected = false;
                pending.undecided.insert(frame.offset);
            }
        }
    }
    Ok(())
}

/// Commits a copy of each hook, and returns the outcomes in order.
async fn send(
    args: &ReplayerArgs,
    job: &ReplayJob,
    payloads: Vec<Bytes>,
) -> Result<Vec<Result<HookOutcome, StepBlocked>>, StepBlocked> {
    let sinks = SinkChoice::of(job);
    let store = args.store.clone();
    let outcomes = commit(args, job, payloads, move |encoder, sources, payload: Bytes| {
        let reason =
            if payload.is_empty() { SkipReason::CorruptSegment } else { SkipReason::Unreadable };
        let hook = decode_hook(&payload).map_err(|_| reason)?;
        // After a failed read the Writer still rejects the copy.
        if is_erased(&store, &hook).unwrap_or(false) {
            return Err(SkipReason::TenantErased.into());
        }
        let encoded = copy_of(encoder, sources, &hook, payload, sinks.as_ref())?;
        Ok(PreparedHook { id: hook.id, encoded })
    });
    outcomes.await
}
