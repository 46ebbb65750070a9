//! Finds out whether the archive is still where this store wrote it.
//!
//! A start reads the newest catalogued segment. If that is missing, `m:gap:archive_missing` gets a period with its slot. The
//! period ends when the segment of that slot is found again, or has expired.

use tracing::error;

use super::catalogue::SHARED_SLOTS;
use super::error::unless_unreadable;
use super::nearby::{NearbyScan, SeqTable};
use super::{Archive, ArchiveError};
use crate::model::archive::SegmentRow;
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::ports::Lane;
use crate::store::gaps::{Cause, Period};

impl Archive {
    /// Whether the object store reports that the segment does not exist.
    pub(super) async fn is_missing(&self, row: &SegmentRow) -> Result<bool, ArchiveError> {
        let read = unless_unreadable(self.bucket.header(&row.key).await)?;
        Ok(read.is_err_and(|error| error.is_missing()))
    }

    pub(super) fn is_under_prefix(&self, row: &SegmentRow) -> bool {
        let layout = &self.bucket.layout;
        [layout.days(), layout.undated()].iter().any(|prefix| row.key.starts_with(prefix))
    }

    /// Returns the slots that a start checks: that of the newest segment of the store's lineage, and that of the oldest if
    /// it is under an earlier key prefix.
    pub(super) async fn slots_to_check(&self) -> Result<Vec<Seq>, ArchiveError> {
        let oldest = self.nearest_slot(Seq::FIRST).await?;
        let newest = self.nearest_slot(SHARED_SLOTS).await?;

        let mut slots = Vec::new();
        if let Some(slot) = oldest
            && oldest != newest
            && let Ok(Some(row)) = self.row(slot)
            && !self.is_under_prefix(&row)
        {
            slots.push(slot);
        }
        slots.extend(newest);
        Ok(slots)
    }

    /// Returns the slot of the lineage's row that is nearest to `start`.
    pub(super) async fn nearest_slot(&self, start: Seq) -> Result<Option<Seq>, ArchiveError> {
        let rows =
            NearbyScan::at(&self.store, SeqTable::Catalogue, start, SHARED_SLOTS).next().await?;
        Ok(rows.unwrap_or_default().first().map(|(slot, _)| *slot))
    }

    /// Checks the segment in each of `slots`, and those that were missing before.
    pub(super) async fn check_present(&self, slots: &[Seq]) -> Result<(), ArchiveError> {
        let read_periods =
            || Cause::ArchiveMissing.read(&self.store).map(Option::unwrap_or_default);
        let stored = read_periods()?;
        let known: Vec<Seq> =
            stored.iter().filter_map(|period| period.seqs).map(|(slot, _)| Seq(slot)).collect();
        let new = slots.iter().filter(|slot| !known.contains(slot));

        let mut periods = Vec::new();
        for &slot in known.iter().chain(new) {
            let Ok(Some(row)) = self.row(slot) else { continue };
            // Retention deletes the objects before the row.
            if row.newest_ms() < self.object_cutoff_ms() {
                continue;
            }

            let was_missing = known.contains(&slot);
            let is_missing = match unless_unreadable(self.bucket.header(&row.key).await)? {
                Ok(_) => false,
                // A rejected request does not show whether the segment exists.
                Err(ArchiveError::Bucket { .. }) => was_missing,
                Err(error) => error.is_missing(),
            };
            if !is_missing {
                continue;
            }
            if !was_missing {
                error!(key = row.key, "the archive lacks a segment that this store wrote");
            }
            periods.push(Period {
                from_ms: 0,
                to_ms: row.newest_ms(),
                seqs: Some((slot.0, slot.0)),
            });
        }

        // Another check may have ended meanwhile.
        if periods != stored && read_periods()? == stored {
            let mut batch = Batch::default();
            Cause::ArchiveMissing.write(periods, &mut batch);
            self.store.apply(batch, Lane::Background).await?;
        }
        Ok(())
    }
}
