//! The step of an archive job: commits copies of the selected hooks of one segment.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tracing::error;

use super::ReplayerArgs;
use super::commit::{Blocked, Excluded, MAX_STEP_BYTES, Step, commit, source_of};
use crate::archive::{Archive, ArchiveError, ArchiveHandle, Matcher, SelectedSegment};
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

/// The job's total, if this is its first read, and the next segment.
type Read = (Option<u64>, Option<SelectedSegment>);

/// The offsets of the frames for which the job's payload filter is undecided. They are not selected.
type Undecided = BTreeSet<u64>;

/// The segment at a job's cursor, or the read of it. Dropping it cancels the read.
#[derive(Default)]
pub(super) struct SegmentReader {
    reading: JoinSet<Result<(Read, Undecided), ArchiveError>>,
    /// Its first seq, and its frames, each with whether the job selects it.
    segment: Option<(Seq, Vec<(Frame, bool)>)>,
    undecided: Undecided,
    failed_reads: u32,
}

/// Encodes a copy of an accepted hook, whose stored form is `value`, for the current sinks of its source.
pub(crate) fn copy_of(
    encoder: ReplayEncoder,
    sources: &SourceSet,
    (hook, value): (&Envelope, Bytes),
    sinks: Option<&SinkChoice>,
) -> Result<ReplayedHook, Excluded> {
    let source = source_of(sources, hook)?;
    let indexes: Option<Vec<u64>> = sinks.map(|sinks| {
        let chosen = SinkRef::all(source).filter(|sink| sinks.includes(sink));
        chosen.map(|sink| sink.index as u64).collect()
    });
    let copy = encoder.copy(hook, value, source, indexes.as_deref());
    if copy.rows() == 0 { Err(SkipReason::NoSink.into()) } else { Ok(copy) }
}

impl SegmentReader {
    pub(super) async fn step(
        &mut self,
        args: &ReplayerArgs,
        archive: &Archive,
        step: &mut Step,
    ) -> Result<(), Blocked> {
        if let Some(read) = self.reading.try_join_next() {
            let read = read.map_err(Blocked::by)?;
            self.failed_reads = if read.is_ok() { 0 } else { self.failed_reads.saturating_add(1) };
            let (read, undecided) = read.map_err(Blocked::by)?;
            self.undecided = undecided;
            self.adopt(args, read, step);
        }
        if let Some((first_seq, frames)) = &self.segment
            && send(args, *first_seq, frames, &self.undecided, step).await?
        {
            self.segment = None;
        }
        if self.segment.is_none() && self.reading.is_empty() && step.job.state.is_live() {
            let compactor = args.has_compactor.then(|| args.archive.clone());
            // Not every later attempt, or the first failure after a long outage would skip a segment.
            let is_last_attempt = self.failed_reads % MAX_FAILED_READS == MAX_FAILED_READS - 1;
            let read = read(archive.clone(), compactor, step.job.clone(), is_last_attempt);
            let (payload_filter, args) = (step.job.payload_filter(), args.clone());
            self.reading.spawn(async move {
                let read = read.await?;
                let Some(filter) = payload_filter else { return Ok((read, Undecided::new())) };
                let (sources, store) = (args.sources.now(), args.store.clone());
                let narrowed =
                    args.cpu.run_bulk(move || narrow(read, &filter, &sources, &store)).await;
                narrowed
                    .unwrap_or(Err("a background task failed"))
                    .map_err(ArchiveError::Interrupted)
            });
        }
        Ok(())
    }

    fn adopt(&mut self, args: &ReplayerArgs, (total, segment): Read, step: &mut Step) {
        let job = &mut step.job;
        job.counts.total = total.unwrap_or(job.counts.total);
        let Some(SelectedSegment { first_seq, count, frames }) = segment else {
            return job.set_state(JobStatus::Done, args.clock.now_ms());
        };
        match frames {
            Ok(frames) => {
                if let hooks @ 1.. =
                    frames.iter().filter(|(frame, _)| frame.payload.is_empty()).count()
                {
                    error!(replay = %job.id, hooks, seq = first_seq.0, "replay skips the corrupt hooks of a segment");
                    job.error = Some("skipped the corrupt hooks of a segment; `ankusa ctl archive verify` names it".to_owned());
                }
                self.segment = Some((first_seq, frames));
            }
            Err(defect) => {
                let is_corrupt = !matches!(defect, ArchiveError::Bucket { .. });
                let (reason, what) = if is_corrupt {
                    (SkipReason::CorruptSegment, "a corrupt segment")
                } else {
                    (SkipReason::Unreadable, "an unreadable segment")
                };
                error!(replay = %job.id, hooks = count, error = %defect, "replay skipped {what}");
                job.counts.scanned = job.counts.scanned.saturating_add(count);
                job.counts.skip(reason, count);
                job.error = Some(format!("skipped {what}: {defect}"));
                job.cursor = JobCursor::Segment { first_seq, offset: None };
            }
        }
    }
}

/// Reads the segment at `cursor`. The first read also archives the backlog, which may hold hooks of the job's range.
async fn read(
    archive: Archive,
    compactor: Option<ArchiveHandle>,
    job: ReplayJob,
    is_last_attempt: bool,
) -> Result<Read, ArchiveError> {
    if let JobCursor::Segment { first_seq, offset } = job.cursor {
        let start = first_seq.plus(offset.is_none().into());
        return Ok((None, archive.next_selected(start, &job, is_last_attempt).await?));
    }
    if let Some(compactor) = compactor
        && let Err(error) = compactor.flush(&watch::Sender::default()).await
        // An object store that only fails writes does not block the replay of an older range.
        && (job.last_seq().is_some() || compactor.status().oldest_unarchived_ms <= job.filter.to)
    {
        return Err(error);
    }
    let total = archive.count_selected(&job).await?;
    Ok((Some(total), archive.next_selected(Seq::FIRST, &job, is_last_attempt).await?))
}

/// Deselects the frames for which the payload filter does not hold.
fn narrow(
    mut read: Read,
    filter: &Value,
    sources: &Arc<SourceSet>,
    store: &StoreHandle,
) -> Result<(Read, Undecided), &'static str> {
    let filter = HookFilter::parse(filter).map_err(|_| "the stored filter is invalid")?;
    let (matcher, mut undecided) = (Matcher::new(filter, Arc::clone(sources)), Undecided::new());
    let frames = read.1.as_mut().and_then(|segment| segment.frames.as_mut().ok());
    for (frame, is_selected) in frames.into_iter().flatten().filter(|(_, it)| *it) {
        let Ok(hook) = decode_hook(&frame.payload) else { continue };
        let (holds, _) = matcher.test(&hook);
        // The hook of an erased tenant stays selected, so that `send` skips it for that reason.
        *is_selected = holds.unwrap_or_else(|| is_erased(store, &hook).unwrap_or(false));
        if holds.is_none() && !*is_selected {
            // The event type is only unknown for now, for example after a restart.
            if matches!(sources.find(&hook.source_id), Found::Unreadable) {
                return Err("the source of an archived hook cannot be read");
            }
            undecided.insert(frame.offset);
        }
    }
    Ok((read, undecided))
}

/// Commits the next selected frames, and advances the cursor up to the first that failed. Returns whether the segment is
/// finished.
async fn send(
    args: &ReplayerArgs,
    first_seq: Seq,
    frames: &[(Frame, bool)],
    undecided: &Undecided,
    step: &mut Step,
) -> Result<bool, Blocked> {
    let offset = match step.job.cursor {
        JobCursor::Segment { first_seq: at, offset: Some(offset) } if at == first_seq => offset,
        JobCursor::Segment { .. } | JobCursor::Start | JobCursor::After(_) => 0,
    };
    let start = frames.partition_point(|(frame, _)| frame.offset < offset);
    let rest = frames.get(start..).unwrap_or_default();
    let (mut payloads, mut bytes) = (Vec::new(), 0);
    for (frame, _) in rest.iter().filter(|(_, is_selected)| *is_selected).take(step.limit) {
        if bytes >= MAX_STEP_BYTES {
            break;
        }
        bytes += frame.length();
        payloads.push(frame.payload.clone());
    }
    let (sinks, store) = (SinkChoice::of(&step.job), args.store.clone());
    let outcomes = commit(args, &step.job, payloads, move |encoder, sources, payload: Bytes| {
        let reason =
            if payload.is_empty() { SkipReason::CorruptSegment } else { SkipReason::Unreadable };
        let hook = decode_hook(&payload).map_err(|_| reason)?;
        // After a failed read the Writer still rejects the copy.
        if is_erased(&store, &hook).unwrap_or(false) {
            return Err(SkipReason::TenantErased.into());
        }
        Ok((hook.id, copy_of(encoder, sources, (&hook, payload), sinks.as_ref())?))
    });
    let mut outcomes = outcomes.await?.into_iter();
    for (frame, is_selected) in rest {
        step.job.cursor = JobCursor::Segment { first_seq, offset: Some(frame.offset) };
        if *is_selected {
            let Some(outcome) = outcomes.next() else { return Ok(false) };
            step.count(outcome?);
        } else if undecided.contains(&frame.offset) {
            step.job.counts.skip_undecided();
        }
        step.job.counts.scanned += 1;
    }
    step.job.cursor = JobCursor::Segment { first_seq, offset: None };
    Ok(true)
}
