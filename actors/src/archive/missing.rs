//! Finds out whether the archive is still where this store wrote it.
//!
//! A start reads the newest catalogued segment. If that is missing, `m:gap:archive_missing` gets a period with its slot. The
//! period ends when the segment of that slot is found again, or has expired.

use tracing::error;

use super::catalogue::SHARED_SLOTS;
use super::error::unless_unreadable;
use super::nearby::{Nearby, Table};
use super::{Archive, ArchiveError};
use crate::model::archive::SegmentRow;
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::ports::Lane;
use crate::store::gaps::{Cause, Period};

impl Archive {
    /// Whether the object store reports that the segment does not exist.
    pub(super) async fn is_missing(&self, row: &SegmentRow) -> Result<bool, ArchiveError> {
        let read = unless_unreadable(self.bucket.format(&row.key).await)?;
        Ok(read.is_err_and(|error| error.is_missing()))
    }

    pub(super) fn is_under_prefix(&self, row: &SegmentRow) -> bool {
        let layout = &self.bucket.layout;
        [layout.days(), layout.undated()].iter().any(|prefix| row.key.starts_with(prefix))
    }

    /// Returns the slots that a start checks: that of the newest segment of the store's lineage, and that of the oldest if
    /// it is under an earlier key prefix.
    pub(super) async fn slots_to_check(&self) -> Result<Vec<Seq>, ArchiveError> {
        let first_from = async |start| {
            let rows =
                Nearby::at(&self.store, Table::Catalogue, start, SHARED_SLOTS).next().await?;
            Ok::<_, ArchiveError>(rows.and_then(|rows| Some(rows.first()?.0)))
        };
        let (oldest, newest) = (first_from(Seq::FIRST).await?, first_from(SHARED_SLOTS).await?);
        let is_left = |slot: &Seq| {
            Some(*slot) != newest
                && matches!(self.row(*slot), Ok(Some(row)) if !self.is_under_prefix(&row))
        };
        Ok(oldest.filter(is_left).into_iter().chain(newest).collect())
    }

    /// Checks the segment in each of `slots`, and those that were missing before.
    pub(super) async fn check_present(&self, slots: &[Seq]) -> Result<(), ArchiveError> {
        let read = || Cause::ArchiveMissing.read(&self.store).map(Option::unwrap_or_default);
        let (stored, mut periods) = (read()?, Vec::new());
        let known: Vec<_> = stored.iter().filter_map(|it| Some(Seq(it.seqs?.0))).collect();
        let new = slots.iter().filter(|slot| !known.contains(slot));
        for &slot in known.iter().chain(new) {
            // Retention deletes the objects before the row.
            let is_kept = |row: &SegmentRow| row.newest_ms() >= self.object_cutoff_ms();
            let Some(row) = self.row(slot).ok().flatten().filter(is_kept) else { continue };
            let is_missing = match unless_unreadable(self.bucket.format(&row.key).await)? {
                // A rejected request does not show whether the segment exists.
                Err(ArchiveError::Bucket { .. }) => known.contains(&slot),
                read => read.is_err_and(|error| error.is_missing()),
            };
            if is_missing {
                if !known.contains(&slot) {
                    error!(key = row.key, "the archive lacks a segment that this store wrote");
                }
                let seqs = Some((slot.0, slot.0));
                periods.push(Period { from_ms: 0, to_ms: row.newest_ms(), seqs });
            }
        }
        // Another check may have ended meanwhile.
        if periods != stored && read()? == stored {
            let mut batch = Batch::default();
            Cause::ArchiveMissing.write(periods, &mut batch);
            self.store.apply(batch, Lane::Background).await?;
        }
        Ok(())
    }
}
