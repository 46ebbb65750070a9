//! Reads the catalogued segments that hold the hooks of a replay job, in slot order.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::bucket::Salvaged;
use super::catalogue::{END, SHARED_SLOTS};
use super::error::unless_corrupt;
use super::nearby::{Nearby, Table};
use super::read_ahead::{MAX_WINDOW, ReadAhead};
use super::{Archive, ArchiveError, blocking};
use crate::model::archive::{FormatError, Frame, Index, Segment, SegmentRow, decode_hook};
use crate::model::cf::Cf;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::SegmentKey;
use crate::model::replay::ReplayJob;
use crate::store::scan;

/// The most that the time in a hook's id can differ from its receive time, in milliseconds.
pub(super) const ID_SLACK_MS: u64 = 1_000;

/// A batch of segments ends at this number, size or age.
const BATCH_SEGMENTS: usize = 64;
const BATCH_BYTES: u64 = 2 << 20;
const BATCH_TIME: Duration = Duration::from_millis(50);

/// Catalogue rows read at a time.
const PAGE_ROWS: usize = BATCH_SEGMENTS + MAX_WINDOW;

/// A segment that overlaps the job's range.
pub(crate) struct SelectedSegment {
    /// Its slot in the catalogue.
    pub(crate) first_seq: Seq,
    /// The number of hooks according to the catalogue; 1 if its row is corrupt.
    pub(crate) count: u64,
    /// The verified frames, each with whether the job selects it, or the defect of the segment. A frame that cannot be
    /// decoded is selected, so that it is counted as skipped. A corrupt one is empty.
    pub(crate) frames: Result<Vec<(Frame, bool)>, ArchiveError>,
}

type CatalogueRow = (Seq, Result<SegmentRow, ArchiveError>);

impl Archive {
    /// Returns the number of hooks in the segments that overlap the job's range.
    pub(crate) async fn count_selected(&self, job: &ReplayJob) -> Result<u64, ArchiveError> {
        let (mut hooks, mut from) = (0_u64, Some(Seq::FIRST));
        while let Some(start) = from {
            let (rows, next) = self.overlapping(start, job).await?;
            let counts = rows.iter().map(|(_, row)| row.as_ref().map_or(1, |row| row.count));
            (hooks, from) = (counts.fold(hooks, u64::saturating_add), next);
        }
        Ok(hooks)
    }

    /// Reads a batch of the overlapping segments that start at or after `start`; none if there is none. A failed read that
    /// a retry may repair counts as a defect only for the first segment, and only if `is_last_attempt`.
    ///
    /// # Errors
    /// The catalogue or the object store cannot be read now.
    pub(crate) async fn next_selected(
        &self,
        reader: &mut ReadAhead,
        start: Seq,
        job: &ReplayJob,
        is_last_attempt: bool,
    ) -> Result<Vec<SelectedSegment>, ArchiveError> {
        let (mut rows, mut from) = (Vec::new(), Some(start.max(Seq::FIRST)));
        while let Some(start) = from.filter(|_| rows.is_empty()) {
            (rows, from) = self.overlapping(start, job).await?;
        }
        let (mut batch, mut bytes, began) = (Vec::new(), 0_u64, Instant::now());
        for (at, (slot, row)) in rows.iter().enumerate().take(BATCH_SEGMENTS) {
            bytes = bytes.saturating_add(row.as_ref().map_or(0, |row| row.bytes));
            if at > 0 && (bytes > BATCH_BYTES || began.elapsed() > BATCH_TIME) {
                break;
            }
            reader.advance(rows.iter().skip(at).flat_map(|it| &it.1).map(|it| (&it.key, it.bytes)));
            let (count, frames) = match row {
                Ok(row) => match self.select(reader, *slot, row, job).await {
                    Err(_) if at > 0 => break,
                    Err(error) if error.is_transient() && !is_last_attempt => return Err(error),
                    frames => (row.count, self.isolate(frames).await?),
                },
                Err(error) => (1, Err(error.clone())),
            };
            batch.push(SelectedSegment { first_seq: *slot, count, frames });
        }
        Ok(batch)
    }

    /// Returns the overlapping and the corrupt rows of one page, and the start of the next page.
    async fn overlapping(
        &self,
        start: Seq,
        job: &ReplayJob,
    ) -> Result<(Vec<CatalogueRow>, Option<Seq>), ArchiveError> {
        let range = SegmentKey(start).encode().to_vec()..SegmentKey(END).encode().to_vec();
        let page = self.store.scan(scan(Cf::Archive, range, PAGE_ROWS)).await?;
        let (mut rows, mut next) = (Vec::new(), None);
        for (key, value) in &page.pairs {
            let Some(SegmentKey(first_seq)) = SegmentKey::decode(key) else { continue };
            next = page.more.then(|| first_seq.plus(1));
            match SegmentRow::decode(value) {
                Ok(row) if !overlaps(job, first_seq, &row) => {}
                row => {
                    let row = row.map_err(|why| ArchiveError::row(Cf::Archive, key, why));
                    rows.push((first_seq, row));
                }
            }
        }
        Ok((rows, next))
    }

    /// Reads a segment, also a corrupt one whose index is intact. Its corrupt frames are empty.
    async fn intact_frames(
        &self,
        reader: &mut ReadAhead,
        row: &SegmentRow,
    ) -> Result<Vec<Frame>, ArchiveError> {
        let defect = match reader.segment(&row.key).await.and_then(|it| frames_of(it, row)) {
            Err(defect @ ArchiveError::Corrupt { reason, .. })
                if reason != FormatError::UnsupportedFormat =>
            {
                defect
            }
            frames => return frames,
        };
        // A segment that is valid in itself has been replaced, not damaged.
        if unless_corrupt(self.bucket.segment(&row.key).await)?.is_ok() {
            return Err(defect);
        }
        let index = unless_corrupt(self.bucket.index(&row.idx_key).await)?.ok();
        // The key may hold another store's segment.
        let is_own = |index: &Index| index.id_range() == Some((&row.min_id, &row.max_id));
        let Some(index) = index.filter(is_own) else { return Err(defect) };
        let frame = |(_, at, hook): Salvaged| Frame {
            offset: at.offset,
            payload: hook.map(|it| it.1).unwrap_or_default(),
        };
        let frames: Vec<_> =
            self.bucket.salvage(&row.key, index).await?.into_iter().map(frame).collect();
        if frames.iter().all(|frame| frame.payload.is_empty()) { Err(defect) } else { Ok(frames) }
    }

    /// Returns the value of the hook `seq` from a segment that this store wrote.
    pub(crate) async fn own_copy(&self, seq: Seq) -> Result<Option<Bytes>, ArchiveError> {
        let mut scan = Nearby::at(&self.store, Table::Catalogue, seq.plus(1), seq.plus(1));
        // Only the Compactor that wrote a segment records its digest.
        let rows = self.next_rows(&mut scan).await?.into_iter().flatten().flatten();
        let row =
            rows.into_iter().find(|row| row.sha256.is_some()).filter(|row| seq <= row.last_seq);
        let Some(row) = row else { return Ok(None) };
        let Ok(mut index) = unless_corrupt(self.bucket.index(&row.idx_key).await)? else {
            return Ok(None);
        };
        index.entries.retain(|_, at| at.seq == seq);
        let found = unless_corrupt(self.bucket.salvage(&row.key, index).await)?;
        Ok(found.into_iter().flatten().find_map(|(.., hook)| Some(hook?.1)))
    }

    async fn select(
        &self,
        reader: &mut ReadAhead,
        slot: Seq,
        row: &SegmentRow,
        job: &ReplayJob,
    ) -> Result<Vec<(Frame, bool)>, ArchiveError> {
        let (frames, filter) = (self.intact_frames(reader, row).await?, job.filter.clone());
        let [early_ms, late_ms] =
            [row.first_seq, row.last_seq].map(|seq| latest_ms(job, slot, row, seq));
        // Frames are in seq order, and only the index has their seqs.
        let late_offset = if early_ms == late_ms {
            None
        } else {
            let (index, last) = (self.bucket.index(&row.idx_key).await?, job.last_seq());
            index.entries.values().filter(|at| Some(at.seq) > last).map(|at| at.offset).min()
        };
        let with_verdict = move |frame: Frame| {
            let is_late = late_offset.is_some_and(|offset| frame.offset >= offset);
            let to_ms = if is_late { late_ms } else { early_ms };
            let is_selected = to_ms.is_some_and(|to_ms| {
                decode_hook(&frame.payload).ok().is_none_or(|hook| {
                    (filter.from.unwrap_or(0)..=to_ms).contains(&hook.received_at_ms)
                        && filter.matches(&hook.source_id, hook.id.as_str())
                })
            });
            (frame, is_selected)
        };
        blocking(&*self.bucket.cpu, move || frames.into_iter().map(with_verdict).collect()).await
    }
}

/// Checks a segment against its row.
pub(super) fn frames_of(segment: Segment, row: &SegmentRow) -> Result<Vec<Frame>, ArchiveError> {
    // Detects another valid segment under this key, and a format 0 segment that ends early between two frames.
    if row.sha256.is_some() && row.sha256 != segment.sha256 {
        return Err(ArchiveError::corrupt(&row.key, FormatError::ShaMismatch));
    }
    if (segment.frames.len() as u64) < row.count {
        return Err(ArchiveError::corrupt(&row.key, FormatError::Truncated));
    }
    Ok(segment.frames)
}

/// Returns the latest receive time with which the job selects the hook `seq` of a segment; `None` if it is past the job's end.
///
/// A job with a last seq ends there, whatever the clock showed. The seqs in a shared slot are not this store's. A higher seq
/// proves that a hook came later only if this store wrote the segment, because a replacement that starts without the bucket
/// reuses seqs. In both cases the time of the job's creation decides.
fn latest_ms(job: &ReplayJob, slot: Seq, row: &SegmentRow, seq: Seq) -> Option<u64> {
    let to_ms = job.filter.to.unwrap_or(u64::MAX);
    match job.last_seq().filter(|_| slot < SHARED_SLOTS) {
        Some(last) if seq <= last => Some(to_ms),
        // Only the Compactor that wrote a segment records its digest.
        Some(_) if row.sha256.is_some() => None,
        Some(_) | None => Some(to_ms.min(job.upto_ms.unwrap_or(u64::MAX))),
    }
}

fn overlaps(job: &ReplayJob, slot: Seq, row: &SegmentRow) -> bool {
    let oldest_ms = HookId::parse(&row.min_id).map_or(0, |id| id.at_ms());
    let newest_ms = row.newest_ms().unwrap_or(u64::MAX);
    latest_ms(job, slot, row, row.first_seq)
        .is_some_and(|to_ms| oldest_ms.saturating_sub(ID_SLACK_MS) <= to_ms)
        && newest_ms.saturating_add(ID_SLACK_MS) >= job.filter.from.unwrap_or(0)
}
