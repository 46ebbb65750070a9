//! The part of a search in payloads that reads the archive's segments and their indexes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::criteria::ExaminedHooks;
use super::cursor::ScanPosition;
use super::{MAX_BYTES, PayloadScan, ScanHalt};
use crate::archive::{Archive, ArchiveError, CatalogueSurvey, ReadAhead, SurveyedSegment};
use crate::model::ids::{HookId, Seq};

/// The timeout for reading one object.
pub(super) const OBJECT_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason that an object was not read.
pub(super) enum ObjectFailure {
    /// The object or its object store is unreadable, for this reason. The search reports that, and does not fail.
    Unreadable(String),
    Halt(ScanHalt),
}

impl From<ScanHalt> for ObjectFailure {
    fn from(halt: ScanHalt) -> Self {
        Self::Halt(halt)
    }
}

impl PayloadScan {
    /// Queues the rest of the segment at the cursor, or the next segment.
    pub(super) async fn read_segment(&mut self) -> Result<(), ScanHalt> {
        let met_at = *self.cursor.met_at.get_or_insert(Seq::FIRST);
        let next = remaining_segments(&self.survey, self.cursor.position, met_at).next();
        let segment = next.ok_or(ScanHalt::End)?.clone();
        let (newest_id, _) = segment.rank;
        // Set if an earlier request has scanned part of this segment.
        let below = self.cursor.position.below_in(segment.rank);

        self.start_downloads(met_at);
        self.check_budget(segment.bytes.saturating_add(segment.index_bytes))?;

        let times = segment.min_id.at_ms()..=below.unwrap_or(newest_id).at_ms();
        match self.hits_in(&segment, met_at).await {
            Ok(examined) => {
                let undecodable = examined.undecodable;
                self.queue_segment_hits(&segment, below, examined);
                // Only the first request that reads the segment reports this.
                if undecodable > 0 && below.is_none() {
                    let reason = format!("archived hooks that cannot be decoded: {undecodable}");
                    self.report_unreadable(times, reason);
                }
            }
            // No other segment can be read either, so they are all one range.
            Err(ObjectFailure::Unreadable(reason)) if self.outage.is_some() => {
                let oldest_ms = self.survey.segments.iter().map(|other| other.min_id.at_ms()).min();
                self.report_unreadable(oldest_ms.unwrap_or(0)..=newest_id.at_ms(), reason);
                return Err(ScanHalt::End);
            }
            Err(ObjectFailure::Unreadable(reason)) => self.report_unreadable(times, reason),
            Err(ObjectFailure::Halt(halt)) => return Err(halt),
        }

        self.queue_skip_to(ScanPosition::Segment(segment.rank, segment.min_id));
        Ok(())
    }

    /// Has the reader download the next segments that this request is likely to need, within its budget.
    fn start_downloads(&mut self, met_at: Seq) {
        let Some(reader) = &mut self.reader else { return };
        if self.outage.is_some() {
            return;
        }

        // After the deadline, the window only shrinks.
        let is_late = self.has_progressed && Instant::now() > self.deadline;
        let max_segments = if is_late { reader.started().saturating_sub(1) } else { usize::MAX };
        let segments = remaining_segments(&self.survey, self.cursor.position, met_at);

        // The hooks that would fill the page, and one more for each that did not match.
        let missed = self.examined.saturating_sub(self.found);
        let mut wanted = self.limit.saturating_sub(self.found).saturating_add(missed);
        let mut bytes = self.page.scanned_bytes;
        reader.advance(segments.take(max_segments).map_while(|segment| {
            bytes = bytes.saturating_add(segment.bytes);
            if wanted == 0 || bytes > MAX_BYTES {
                return None;
            }
            wanted = wanted.saturating_sub(segment.count);
            Some((&segment.key, segment.bytes))
        }));
    }

    /// Queues the hits below the id `below`, newest first and each id once.
    fn queue_segment_hits(
        &mut self,
        segment: &SurveyedSegment,
        below: Option<HookId>,
        examined: ExaminedHooks<()>,
    ) {
        let hits = examined.hits.into_iter().map(|((), hit)| (hit.id(), hit));
        let hits: BTreeMap<_, _> =
            hits.filter(|(id, _)| below.is_none_or(|below| *id < below)).collect();

        let count = if below.is_some() { hits.len() as u64 } else { segment.count };
        self.examined = self.examined.saturating_add(count);
        for (id, hit) in hits.into_iter().rev() {
            self.queue_hit(ScanPosition::Segment(segment.rank, id), hit);
        }
    }

    async fn hits_in(
        &mut self,
        segment: &SurveyedSegment,
        met_at: Seq,
    ) -> Result<ExaminedHooks<()>, ObjectFailure> {
        // Rule 1: the hooks from `met_at` on were reported from the store. The index has the ids of the others.
        let mut wanted_ids = None;
        if segment.own_through.is_some_and(|last| last >= met_at) {
            wanted_ids = Some(self.ids_in(segment).await?);
        }

        let frames = self.read_object(segment.bytes, |archive, reader| {
            let segment = segment.clone();
            Box::pin(async move { archive.surveyed_frames(reader, &segment).await })
        });
        let values = frames.await?.into_iter().map(|frame| ((), frame.payload)).collect();

        let mut examined = self.examine(values).await?;
        if let Some(ids) = wanted_ids {
            examined.hits.retain(|((), hit)| ids.contains(&hit.id()));
        }
        Ok(examined)
    }

    /// Returns the ids that the scan finds in a segment.
    pub(super) async fn ids_in(
        &mut self,
        segment: &SurveyedSegment,
    ) -> Result<Arc<BTreeSet<HookId>>, ObjectFailure> {
        if let Some(cached) = self.indexes.get(&segment.rank) {
            return cached.clone().map_err(ObjectFailure::Unreadable);
        }

        let end = ignored_from(segment, self.cursor.met_at).unwrap_or(Seq(u64::MAX));
        let read = self.read_object(segment.index_bytes, |archive, reader| {
            let segment = segment.clone();
            Box::pin(async move { archive.surveyed_ids(reader, &segment, end).await })
        });
        let ids = match read.await {
            Ok(ids) => Ok(Arc::new(ids)),
            Err(ObjectFailure::Unreadable(reason)) => Err(reason),
            Err(halt @ ObjectFailure::Halt(_)) => return Err(halt),
        };

        self.indexes.insert(segment.rank, ids.clone());
        ids.map_err(ObjectFailure::Unreadable)
    }

    /// Reads one object of this size.
    async fn read_object<T>(
        &mut self,
        bytes: u64,
        object: impl for<'a> FnOnce(
            &'a Archive,
            &'a mut ReadAhead,
        ) -> BoxFuture<'a, Result<T, ArchiveError>>,
    ) -> Result<T, ObjectFailure> {
        if let Some(outage) = &self.outage {
            return Err(ObjectFailure::Unreadable(outage.clone()));
        }
        self.check_budget(bytes)?;
        let (Some(archive), Some(reader)) = (self.handle.archive(), self.reader.as_mut()) else {
            return Err(ScanHalt::End.into());
        };

        let object = object(archive, reader);
        let read = timeout(OBJECT_TIMEOUT, async { archive.isolate(object.await).await }).await;
        match read.unwrap_or(Err(ArchiveError::Interrupted("the object store timed out"))) {
            // The object store works, although this object may be corrupt.
            Ok(read) => {
                self.page.scanned_bytes = self.page.scanned_bytes.saturating_add(bytes);
                read.map_err(|defect| ObjectFailure::Unreadable(defect.to_string()))
            }
            Err(error @ ArchiveError::Store(_)) => Err(ScanHalt::Failed(error).into()),
            Err(error @ ArchiveError::CorruptRow { .. }) => {
                Err(ObjectFailure::Unreadable(error.to_string()))
            }
            Err(error) => {
                self.outage = Some(error.to_string());
                Err(ObjectFailure::Unreadable(error.to_string()))
            }
        }
    }
}

/// The seq from which the scan ignores a segment's hooks, by rule 1. `None` if it ignores none.
fn ignored_from(segment: &SurveyedSegment, met_at: Option<Seq>) -> Option<Seq> {
    if segment.own_through.is_some() { met_at } else { None }
}

/// Whether a segment has hooks that rule 1 does not ignore.
pub(super) fn is_scanned(segment: &SurveyedSegment, met_at: Option<Seq>) -> bool {
    ignored_from(segment, met_at).is_none_or(|end| segment.first_seq < end)
}

/// The segments that still have hooks for a scan at `position`, newest first.
fn remaining_segments(
    survey: &CatalogueSurvey,
    position: ScanPosition,
    met_at: Seq,
) -> impl Iterator<Item = &SurveyedSegment> {
    let end = match position {
        ScanPosition::Local(_) => survey.segments.len(),
        ScanPosition::Segment(rank, _) => {
            survey.segments.partition_point(|segment| segment.rank <= rank)
        }
    };
    survey.segments.iter().take(end).rev().filter(move |segment| {
        let is_finished =
            position.below_in(segment.rank).is_some_and(|below| below <= segment.min_id);
        !is_finished && is_scanned(segment, Some(met_at))
    })
}
