//! Finds out whether the archive is still where this store wrote it.
//!
//! A start reads the newest catalogued segment. If that is missing, `m:gap:archive_missing` gets a period with its slot. The
//! period ends when the segment of that slot is found again, or has expired.
//!
//! An operator's reconcile looks for every segment, because its success is taken as proof of a complete copy.

use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::watch;
use tracing::error;

use super::catalogue::SHARED_SLOTS;
use super::error::{unless_corrupt, unless_unreadable};
use super::nearby::{NearbyScan, SeqTable};
use super::retention::is_own;
use super::{Archive, ArchiveError, BadObject, ReconcileReport};
use crate::model::archive::{FormatError, SegmentRow};
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::ports::Lane;
use crate::store::gaps::{Cause, Period};

/// The segments that [`Archive::check_complete`] checks concurrently, and the most that it names.
const CONCURRENT_CHECKS: usize = 16;
const MAX_NAMED: usize = 100;

/// The reason for a segment that the catalogue has outside the configured key prefix.
const EARLIER_PREFIX: &str = "earlier_prefix";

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

    /// Whether retention may have deleted the objects, which it does before it deletes the row.
    fn is_expired(&self, row: &SegmentRow) -> bool {
        row.newest_ms() < self.object_cutoff_ms()
    }

    /// Reports each of this store's catalogued segments that the configured place lacks, or has only in part. It downloads
    /// only the indexes.
    ///
    /// # Errors
    /// A request has failed, so the report is incomplete.
    pub async fn check_complete(
        &self,
        report: &watch::Sender<ReconcileReport>,
    ) -> Result<(), ArchiveError> {
        let lineage = self.lineage().await?;
        let mut last_slot = None;
        let mut scan = self.all_rows();
        while let Some(rows) = self.next_rows(&mut scan).await? {
            let rows = rows.iter().flatten().filter(|row| is_own(row, &lineage));
            let checks: Vec<_> = rows.map(|row| Box::pin(self.find_bad_object(row))).collect();
            let mut checks = stream::iter(checks).buffered(CONCURRENT_CHECKS);

            while let Some(found) = checks.try_next().await? {
                let Some((slot, object)) = found else { continue };
                last_slot = Some(slot);
                report.send_modify(|report| {
                    report.missing += 1;
                    if report.bad.len() < MAX_NAMED {
                        report.bad.push(object);
                    }
                });
            }
        }
        self.check_present(last_slot.as_slice()).await
    }

    /// Returns the slot of an incomplete segment, and its first bad object.
    async fn find_bad_object(
        &self,
        row: &SegmentRow,
    ) -> Result<Option<(Seq, BadObject)>, ArchiveError> {
        let object = if self.is_under_prefix(row) {
            match unless_corrupt(self.check_objects(row).await)? {
                Err(ArchiveError::Corrupt { key, reason }) => {
                    BadObject { key, reason: reason.as_str().to_owned() }
                }
                Ok(()) | Err(_) => return Ok(None),
            }
        } else {
            BadObject { key: row.key.clone(), reason: EARLIER_PREFIX.to_owned() }
        };

        // Retention, a prune or a trim may have deleted the segment since its row was read.
        if self.is_being_deleted(&row.key)? {
            return Ok(None);
        }
        let current = self.find_row(row.first_seq, &row.key).await?;
        Ok(current.filter(|_| !self.is_expired(row)).map(|(slot, _)| (slot, object)))
    }

    async fn check_objects(&self, row: &SegmentRow) -> Result<(), ArchiveError> {
        if self.bucket.size(&row.key).await? < row.bytes {
            return Err(ArchiveError::corrupt(&row.key, FormatError::Truncated));
        }

        // The row lacks the size of the index, so only a read shows that it is complete. One in cold storage need only exist.
        match unless_unreadable(self.bucket.index(&row.idx_key).await)? {
            Ok(_) => Ok(()),
            Err(ArchiveError::Bucket { .. } | ArchiveError::UnknownCodec { .. }) => {
                self.bucket.size(&row.idx_key).await.map(drop)
            }
            Err(error) => Err(error),
        }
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
            if self.is_expired(&row) {
                continue;
            }

            let was_missing = known.contains(&slot);
            let is_missing = match unless_unreadable(self.bucket.header(&row.key).await)? {
                Ok(_) => false,
                // A rejected request does not show whether the segment exists.
                Err(ArchiveError::Bucket { .. } | ArchiveError::UnknownCodec { .. }) => was_missing,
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
