//! Trims an archive that shares the store's volume: deletes its oldest segments before disk space stops ingest.
//!
//! Only an [expendable](crate::ports::SharedVolume::is_archive_expendable) archive is trimmed. The segments whose hooks have no deliveries go
//! first. The others follow if that is not enough, because the store has each hook that still waits or is dead. A segment that
//! may have the only copy of an undelivered hook always stays.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::info;

use super::retention::{is_own, is_wanted_by};
use super::{Archive, ArchiveError};
use crate::model::archive::SegmentRow;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::HookId;
use crate::model::input::format_instant;
use crate::model::keys::meta::{META_ARCHIVE_SINKLESS, META_ARCHIVE_TRIMMED};
use crate::model::keys::{read_u64, u64_value};
use crate::ports::{Events, Lane};
use crate::sources::SourceSet;
use crate::store::only_archived::OnlyArchived;

/// The value of [`META_ARCHIVE_SINKLESS`] while a source has no sinks.
const NOT_ENDED: u64 = u64::MAX;

/// The segments that a pass of a trim may delete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TrimPass {
    WithoutDeliveries,
    All,
}

/// The hooks that the archive has deleted because disk space was short.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveTrim {
    /// The receive time of the newest of those hooks.
    pub until: String,
    pub message: String,
}

impl Archive {
    /// Deletes segments if disk space is short. Returns false if they were too few.
    pub(super) async fn trim(
        &self,
        sources: &SourceSet,
        events: &dyn Events,
    ) -> Result<bool, ArchiveError> {
        self.record_sinkless_sources(sources).await?;

        let mut lacking_bytes = self.store.lacking_headroom_bytes().await;
        if lacking_bytes == 0 {
            return Ok(true);
        }

        if sources.is_loading || self.sinkless_until_ms()? == Some(NOT_ENDED) {
            return Ok(false);
        }

        for pass in [TrimPass::WithoutDeliveries, TrimPass::All] {
            let mut scan = self.all_rows();
            while let Some(rows) = self.next_rows(&mut scan).await? {
                for row in rows.into_iter().flatten() {
                    if !self.may_trim(&row, pass).await? || !self.try_to_trim(&row, events).await? {
                        continue;
                    }
                    lacking_bytes = lacking_bytes.saturating_sub(row.bytes);
                    if lacking_bytes == 0 {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Records until when a source had no sinks. The archive is the destination of such a source, and any segment of that time may
    /// have its hooks.
    async fn record_sinkless_sources(&self, sources: &SourceSet) -> Result<(), ArchiveError> {
        let had_one = self.sinkless_until_ms()? == Some(NOT_ENDED);
        let has_one = sources.sources.iter().any(|source| source.only_archives());
        if sources.is_loading || has_one == had_one {
            return Ok(());
        }

        let until_ms = if has_one { NOT_ENDED } else { self.clock.now_ms() };
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_ARCHIVE_SINKLESS, &u64_value(until_ms));
        Ok(self.store.apply(batch, Lane::Background).await?)
    }

    fn sinkless_until_ms(&self) -> Result<Option<u64>, ArchiveError> {
        Ok(self.store.get(Cf::Default, META_ARCHIVE_SINKLESS)?.and_then(|value| read_u64(&value)))
    }

    async fn may_trim(&self, row: &SegmentRow, pass: TrimPass) -> Result<bool, ArchiveError> {
        if pass == TrimPass::WithoutDeliveries && self.has_deliveries(row).await? {
            return Ok(false);
        }

        // Until the reconcile ends, the store does not know which hooks its predecessor left undelivered.
        let is_being_reconciled = row.sha256.is_none() && self.is_reconcile_pending()?;
        if is_being_reconciled
            || !is_own(row, &self.lineage().await?)
            || is_wanted_by(self.active_search()?.as_ref(), row)
            || self.is_needed_for_replay(row).await?
        {
            return Ok(false);
        }

        let oldest_ms = HookId::parse(&row.min_id).map_or(0, |id| id.at_ms());
        if self.sinkless_until_ms()?.is_some_and(|until_ms| oldest_ms <= until_ms) {
            return Ok(false);
        }

        // Last, and for each segment: the batch that deletes an undelivered hook from the store records its loss.
        let period = oldest_ms..=row.newest_ms().unwrap_or(u64::MAX);
        Ok(!OnlyArchived::read(&self.store).await?.overlaps(&period))
    }

    /// Returns false if the segment's objects cannot be deleted.
    async fn try_to_trim(
        &self,
        row: &SegmentRow,
        events: &dyn Events,
    ) -> Result<bool, ArchiveError> {
        if !self.try_to_delete(row, events).await? {
            return Ok(false);
        }

        // The row goes last, so that a later trim repeats an interrupted one.
        let until_ms = row.newest_ms().max(self.trimmed_until_ms()?).unwrap_or(0);
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_ARCHIVE_TRIMMED, &u64_value(until_ms));
        self.store.apply(batch, Lane::Background).await?;
        self.delete_row(row, events).await?;

        info!(key = row.key, hooks = row.count, "disk space is short; deleted an old segment");
        Ok(true)
    }

    fn trimmed_until_ms(&self) -> Result<Option<u64>, ArchiveError> {
        Ok(self.store.get(Cf::Default, META_ARCHIVE_TRIMMED)?.and_then(|value| read_u64(&value)))
    }

    /// Describes the trim for the status, while the archive lacks hooks that its retention would have kept.
    pub(crate) fn trim_report(&self) -> Result<Option<ArchiveTrim>, ArchiveError> {
        let until_ms = self.trimmed_until_ms()?;
        let Some(until_ms) = until_ms.filter(|ms| *ms >= self.retained_since_ms()) else {
            return Ok(None);
        };

        let until = format_instant(until_ms);
        let message = format!(
            "Disk space was short, so the archive has deleted its copies of hooks that arrived until {until}. Waiting hooks and \
             dead letters are unaffected. A larger volume or a bucket keeps more."
        );
        Ok(Some(ArchiveTrim { until, message }))
    }
}
