//! Deletes expired catalogue rows and, with `archive.retention_days`, their objects. A prune deletes both on request.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;

use super::lineage::LineageNames;
use super::selection::ID_SLACK_MS;
use super::{Archive, ArchiveError};
use crate::model::archive::{Directory, SegmentName, SegmentRow};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::HookId;
use crate::model::keys::meta::{
    META_ARCHIVE_DELETING, META_ARCHIVE_PRUNED, META_ARCHIVE_UNDELETED,
};
use crate::model::keys::{DeliveryKey, SegmentKey, read_u64, u64_value};
use crate::model::replay::JobKind;
use crate::model::units::DAY_MS;
use crate::ports::{ArchiveEvent, Event, Events, Lane};
use crate::store::gaps::{Cause, Period};
use crate::store::restore_record::ArchiveSearch;
use crate::store::scan;

/// The longest wait before a failed delete is repeated.
const MAX_DELETE_WAIT_MS: u64 = 7 * DAY_MS;

/// A request to delete this node's segments before their retention ends.
pub struct Prune {
    /// Selects the segments whose newest hook is older, in Unix milliseconds.
    pub before_ms: u64,
    pub is_dry_run: bool,
    pub report: watch::Sender<PruneReport>,
}

/// Totals of a prune.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PruneReport {
    pub segments: u64,
    pub hooks: u64,
    pub bytes: u64,
    /// The selected segments that a delivery or a replay still needs.
    pub kept: u64,
}

/// The key of a segment's [`FailedDeletes`].
fn undeleted_key(row: &SegmentRow) -> Vec<u8> {
    [META_ARCHIVE_UNDELETED, row.key.as_bytes()].concat()
}

/// The times of the first and the last attempt to delete a segment. They are stored as two u64.
struct FailedDeletes {
    first_ms: u64,
    last_ms: u64,
}

impl FailedDeletes {
    fn decode(value: &[u8]) -> Option<Self> {
        let (first, last) = value.split_at_checked(size_of::<u64>())?;
        Some(Self { first_ms: read_u64(first)?, last_ms: read_u64(last)? })
    }

    fn encode(&self) -> Vec<u8> {
        [u64_value(self.first_ms), u64_value(self.last_ms)].concat()
    }

    /// The wait is as long as the attempts have failed so far, so it doubles.
    fn is_retry_due(&self, now_ms: u64) -> bool {
        let wait_ms = self.last_ms.saturating_sub(self.first_ms).min(MAX_DELETE_WAIT_MS);
        now_ms.abs_diff(self.last_ms) >= wait_ms
    }
}

/// Whether this store or an ancestor wrote the segment. Only the Compactor that wrote a segment records its digest.
pub(super) fn is_own(row: &SegmentRow, lineage: &LineageNames) -> bool {
    row.sha256.is_some() || lineage.has(row.node.as_deref())
}

fn is_older_than(row: &SegmentRow, cutoff_ms: u64) -> bool {
    row.newest_ms().is_some_and(|newest_ms| newest_ms < cutoff_ms)
}

pub(super) fn is_wanted_by(search: Option<&ArchiveSearch>, row: &SegmentRow) -> bool {
    let Some(search) = search else { return false };
    HookId::parse(&row.max_id).is_some_and(|newest| search.wants(newest, row.last_seq))
}

impl Archive {
    fn cutoff_ms(&self, days: u32) -> u64 {
        self.clock.retention_ms().saturating_sub(u64::from(days) * DAY_MS)
    }

    /// Objects with only older hooks are deleted; `None` if objects are kept.
    pub(super) fn object_cutoff_ms(&self) -> Option<u64> {
        self.lifetimes.borrow().archive_days.map(|days| self.cutoff_ms(days))
    }

    fn catalogue_cutoff_ms(&self) -> u64 {
        // A trim finds the segments by their rows.
        if self.store.shared_volume.is_archive_expendable {
            return 0;
        }
        self.cutoff_ms(self.lifetimes.borrow().catalogue_days)
    }

    /// Segments with only older hooks leave the catalogue.
    pub(crate) fn retained_since_ms(&self) -> u64 {
        self.object_cutoff_ms().unwrap_or_else(|| self.catalogue_cutoff_ms())
    }

    /// Runs one pass over the catalogue. Objects are deleted before their row, so an interrupted pass is completed by the
    /// next. No listing decides which segment is deleted.
    pub(super) async fn apply_retention(&self, events: &dyn Events) -> Result<(), ArchiveError> {
        if self.is_reconcile_pending()? {
            self.compare_clock().await?;
        }
        let object_cutoff_ms = self.object_cutoff_ms();
        let cutoff_ms = object_cutoff_ms.unwrap_or_else(|| self.catalogue_cutoff_ms());
        let lineage = self.lineage().await?;
        let search = self.active_search()?;

        let mut scan = self.all_rows();
        while let Some(rows) = self.next_rows(&mut scan).await? {
            for row in rows.into_iter().flatten() {
                if !is_older_than(&row, cutoff_ms) || self.is_needed(&row).await? {
                    continue;
                }

                let may_delete_row = if !is_own(&row, &lineage) {
                    // Another node applies its own retention to its objects.
                    true
                } else if object_cutoff_ms.is_some() {
                    self.try_to_delete(&row, events).await?
                } else {
                    // Without its row, the search of a restored store would queue the segment's hooks again.
                    !is_wanted_by(search.as_ref(), &row)
                };
                if may_delete_row {
                    self.delete_row(&row, events).await?;
                }
            }
        }

        self.expire_imported(cutoff_ms).await
    }

    /// Like a pass of retention with another cutoff, but the first failure ends it.
    pub(super) async fn prune(
        &self,
        prune: &Prune,
        events: &dyn Events,
    ) -> Result<(), ArchiveError> {
        let lineage = self.lineage().await?;
        let mut scan = self.all_rows();
        while let Some(rows) = self.next_rows(&mut scan).await? {
            for row in rows.into_iter().flatten() {
                if !is_own(&row, &lineage) || !is_older_than(&row, prune.before_ms) {
                    continue;
                }
                if self.is_needed(&row).await? {
                    prune.report.send_modify(|report| report.kept += 1);
                    continue;
                }

                if !prune.is_dry_run {
                    self.delete_objects(&row).await?;
                    self.delete_row(&row, events).await?;
                }
                prune.report.send_modify(|report| {
                    report.segments += 1;
                    report.hooks += row.count;
                    report.bytes += row.bytes;
                });
            }
        }

        // A restore from before an earlier prune reports that prune's segments as missing, until it is repeated.
        if prune.is_dry_run { Ok(()) } else { self.check_present(&[]).await }
    }

    pub(super) fn pruned_before_ms(&self) -> Result<Option<u64>, ArchiveError> {
        Ok(self.store.get(Cf::Default, META_ARCHIVE_PRUNED)?.and_then(|value| read_u64(&value)))
    }

    /// Whether the objects of the segment `key` may be gone although its row is still there.
    pub(super) fn is_being_deleted(&self, key: &str) -> Result<bool, ArchiveError> {
        let deleting = self.store.get(Cf::Default, META_ARCHIVE_DELETING)?;
        Ok(deleting.as_deref() == Some(key.as_bytes()))
    }

    /// Records that the segment's objects are about to go, so that a concurrent check does not report them as lost. One
    /// key is enough, because only the CatalogueKeeper deletes segments, one at a time.
    async fn announce_deletion(&self, row: &SegmentRow) -> Result<(), ArchiveError> {
        let before_ms =
            row.newest_ms().map(|ms| ms.saturating_add(1)).max(self.pruned_before_ms()?);
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_ARCHIVE_DELETING, row.key.as_bytes());
        batch.put(Cf::Default, META_ARCHIVE_PRUNED, &u64_value(before_ms.unwrap_or(0)));
        Ok(self.store.apply(batch, Lane::Background).await?)
    }

    /// Deletes a segment's row, and records the gap that searches must report.
    pub(super) async fn delete_row(
        &self,
        row: &SegmentRow,
        events: &dyn Events,
    ) -> Result<(), ArchiveError> {
        let Some((slot, _)) = self.find_row(row.first_seq, &row.key).await? else { return Ok(()) };
        let mut batch = Batch::default();
        batch.delete(Cf::Archive, &SegmentKey(slot).encode());

        let expired = Period {
            from_ms: HookId::parse(&row.min_id).map_or(0, |id| id.at_ms()),
            to_ms: row.newest_ms(),
            seqs: Some((slot.0, slot.0)),
        };
        Cause::ArchiveExpired.widen(&self.store, expired, &mut batch)?;
        if self.store.get(Cf::Default, &undeleted_key(row))?.is_some() {
            batch.delete(Cf::Default, &undeleted_key(row));
        }

        self.store.apply(batch, Lane::Background).await?;
        events.emit(&Event::Archive(ArchiveEvent::Pruned));
        Ok(())
    }

    async fn is_needed(&self, row: &SegmentRow) -> Result<bool, ArchiveError> {
        Ok(self.has_deliveries(row).await? || self.is_needed_for_replay(row).await?)
    }

    /// Returns false if the objects remain, for example under an object lock. The wait before the next attempt doubles, so
    /// such segments do not add up to ever longer passes.
    pub(super) async fn try_to_delete(
        &self,
        row: &SegmentRow,
        events: &dyn Events,
    ) -> Result<bool, ArchiveError> {
        let key = undeleted_key(row);
        let now_ms = self.clock.now_ms();
        let earlier =
            self.store.get(Cf::Default, &key)?.and_then(|value| FailedDeletes::decode(&value));
        if earlier.as_ref().is_some_and(|failed| !failed.is_retry_due(now_ms)) {
            return Ok(false);
        }

        let Err(error) = self.isolate(self.delete_objects(row).await).await? else {
            return Ok(true);
        };
        warn!(%error, "cannot delete an expired segment; skipping it until a later pass");
        events.emit(&Event::Archive(ArchiveEvent::Failed));

        let first_ms = earlier.map_or(now_ms, |failed| failed.first_ms);
        let mut batch = Batch::default();
        batch.put(Cf::Default, &key, &FailedDeletes { first_ms, last_ms: now_ms }.encode());
        self.store.apply(batch, Lane::Background).await?;
        Ok(false)
    }

    /// Whether a hook in the segment's seq range has a pending or dead delivery. Its dead letter can be evicted only while
    /// the segment is catalogued.
    pub(super) async fn has_deliveries(&self, row: &SegmentRow) -> Result<bool, ArchiveError> {
        let range =
            DeliveryKey::of_hook(row.first_seq).start..DeliveryKey::of_hook(row.last_seq).end;
        Ok(!self.store.scan(scan(Cf::Deliveries, range, 1)).await?.pairs.is_empty())
    }

    /// Whether a running or paused archive replay starts before the segment ends. The jobs are read for each segment,
    /// because a pass can take long.
    pub(super) async fn is_needed_for_replay(
        &self,
        row: &SegmentRow,
    ) -> Result<bool, ArchiveError> {
        let newest_ms = row.newest_ms().unwrap_or(u64::MAX).saturating_add(ID_SLACK_MS);
        let jobs = self.store.live_replay_jobs(JobKind::Archive).await?;
        Ok(jobs.iter().any(|job| job.filter.from.unwrap_or(0) <= newest_ms))
    }

    async fn delete_objects(&self, row: &SegmentRow) -> Result<(), ArchiveError> {
        // The store reports a failure. If the cause is a full disk, the deletion may be what ends it.
        let _ = self.announce_deletion(row).await;

        self.bucket.delete(&row.key).await?;
        self.bucket.delete(&row.idx_key).await?;

        // The manifest goes with the last segment of its directory.
        match SegmentName::parse(&row.key).and_then(|name| name.directory()) {
            Some(directory) if self.is_directory_empty(row, &directory).await? => {
                self.bucket.delete(&directory.manifest_key()).await
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Whether the directory has no segment left. The listing is skipped while the next catalogue row proves otherwise.
    async fn is_directory_empty(
        &self,
        row: &SegmentRow,
        directory: &Directory,
    ) -> Result<bool, ArchiveError> {
        let next = self.row(row.last_seq.plus(1))?;
        if next.is_some_and(|next| next.key.starts_with(&directory.prefix)) {
            return Ok(false);
        }
        Ok(self.bucket.segments(&directory.prefix, None).await?.is_empty())
    }
}
