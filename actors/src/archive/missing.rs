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

    /// Returns the slot of the newest segment of the store's lineage.
    pub(super) async fn newest_slot(&self) -> Result<Option<Seq>, ArchiveError> {
        let mut scan = Nearby::at(&self.store, Table::Catalogue, SHARED_SLOTS, SHARED_SLOTS);
        Ok(scan.next().await?.and_then(|rows| Some(rows.first()?.0)))
    }

    /// Checks the segment in the slot `newest`, and those that were missing before.
    pub(super) async fn check_present(&self, newest: Option<Seq>) -> Result<(), ArchiveError> {
        let read = || Cause::ArchiveMissing.read(&self.store).map(Option::unwrap_or_default);
        let (stored, mut periods) = (read()?, Vec::new());
        let known: Vec<_> = stored.iter().filter_map(|it| Some(Seq(it.seqs?.0))).collect();
        let newest = newest.filter(|slot| !known.contains(slot));
        for slot in known.into_iter().chain(newest) {
            // Retention deletes the objects before the row.
            let is_kept = |row: &SegmentRow| row.newest_ms() >= self.object_cutoff_ms();
            let Some(row) = self.row(slot).ok().flatten().filter(is_kept) else { continue };
            if self.is_missing(&row).await? {
                if Some(slot) == newest {
                    error!(
                        key = row.key,
                        "the archive lacks the newest segment that this store wrote"
                    );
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
