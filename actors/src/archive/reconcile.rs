//! Rebuilds catalogue rows from the segments in the bucket.

use std::collections::BTreeSet;

use serde::Serialize;
use tokio::sync::watch;
use tracing::warn;

use super::bucket::Listed;
use super::compactor::{Adopted, CompactorMsg, obligations};
use super::error::unless_corrupt;
use super::{Archive, ArchiveError, ArchiveHandle, blocking};
use crate::model::archive::{FormatError, Index, Segment, SegmentRow, is_same_node};
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::Seq;
use crate::model::keys::HookKey;

pub(super) const MAX_PLAUSIBLE_SEQ: u64 = u64::MAX / 2;

/// The nodes whose segments are catalogued. Segments in the undated layout name no node and always are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeFilter {
    Own,
    Named(String),
    All,
}

/// Totals of a reconcile, in segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ReconcileReport {
    pub catalogued: u64,
    /// Already catalogued.
    pub present: u64,
    /// Not catalogued because another segment starts at the same seq. The day scan still finds their hooks.
    pub conflicts: u64,
    /// Not catalogued because the segment or its index is missing or corrupt.
    pub skipped: u64,
    pub days_done: usize,
    pub days: usize,
    /// The highest seq in the name of a matching segment, readable or not.
    #[serde(skip)]
    pub highest_seq: u64,
}

impl Archive {
    /// Catalogues every matching segment that has no row, and clears the obligations of the hooks that it holds. `report` is
    /// updated after each segment.
    ///
    /// # Errors
    /// A listing, a read or a write failed. The rows written until then are valid, and a repeated call continues.
    pub async fn reconcile(
        &self,
        compactor: &ArchiveHandle,
        filter: &NodeFilter,
        report: &watch::Sender<ReconcileReport>,
    ) -> Result<(), ArchiveError> {
        let days = self.bucket.days().await?;
        report.send_modify(|report| report.days = days.len());
        self.reconcile_prefix(compactor, &self.bucket.layout.undated(), report).await?;
        for day in days {
            for directory in self.bucket.directories(day).await? {
                let matches = match filter {
                    NodeFilter::Own => is_same_node(&directory.node, &self.config.node),
                    NodeFilter::Named(node) => is_same_node(&directory.node, node),
                    NodeFilter::All => true,
                };
                if matches {
                    self.reconcile_prefix(compactor, &directory.prefix, report).await?;
                }
            }
            report.send_modify(|report| report.days_done += 1);
        }
        Ok(())
    }

    async fn reconcile_prefix(
        &self,
        compactor: &ArchiveHandle,
        prefix: &str,
        report: &watch::Sender<ReconcileReport>,
    ) -> Result<(), ArchiveError> {
        // In reverse: of two segments with the same first seq, the longer one contains the other.
        for segment in self.bucket.segments(prefix, None).await?.iter().rev() {
            let result = unless_corrupt(self.reconcile_segment(compactor, segment).await)?;
            // A corrupt name must not exhaust the seq space.
            if let last @ ..=MAX_PLAUSIBLE_SEQ = segment.name.last.0 {
                report.send_modify(|report| report.highest_seq = report.highest_seq.max(last));
            }
            if let Err(error) = &result {
                warn!(%error, "reconcile skipped a segment");
            }
            report.send_modify(|report| match result {
                Ok(Adopted::Catalogued) => report.catalogued += 1,
                Ok(Adopted::Present) => report.present += 1,
                Ok(Adopted::Conflict) => report.conflicts += 1,
                Err(_) => report.skipped += 1,
            });
        }
        Ok(())
    }

    async fn reconcile_segment(
        &self,
        compactor: &ArchiveHandle,
        Listed { name, bytes }: &Listed,
    ) -> Result<Adopted, ArchiveError> {
        let (key, index_key) = (name.key(), name.index_key());
        if let Some(known) = self.lookup_segment(name.first, &key)? {
            return Ok(known);
        }
        let mut index = self.bucket.index(&index_key).await?;
        let format = self.bucket.format(&key).await?;
        let expected_bytes = Segment::object_bytes(format, index.frames_end());
        if format == 0 && name.directory().is_some() {
            return Err(ArchiveError::corrupt(&key, FormatError::BadMagic));
        }
        if bytes.is_some_and(|bytes| bytes < expected_bytes) {
            return Err(ArchiveError::corrupt(&key, FormatError::Truncated));
        }
        let settles =
            self.hooks_archived_in(&index, name.first, name.last.min(compactor.mark.get())).await?;
        if !settles.is_empty() {
            // Clearing these obligations may delete the only other copy, so every byte is verified first.
            index = self.bucket.check_index(name, self.bucket.segment(&key).await?, index).await?;
        }
        let row = SegmentRow::new(name, &index, format, expected_bytes)
            .ok_or_else(|| ArchiveError::corrupt(&index_key, FormatError::BadIndex))?;
        compactor.call(|reply| CompactorMsg::Adopt { row: Box::new(row), settles, reply }).await
    }

    /// Returns the unarchived local hooks that `index` lists under the same seq and id. Another node's segment has the same
    /// seqs with other ids, and settles nothing.
    async fn hooks_archived_in(
        &self,
        index: &Index,
        first: Seq,
        last: Seq,
    ) -> Result<BTreeSet<Seq>, ArchiveError> {
        /// Hooks read at a time. The index does not bound the size of local hooks.
        const CHUNK: usize = 64;
        let mut settled = BTreeSet::new();
        for chunk in obligations(&self.store, first..=last).await?.chunks(CHUNK) {
            let keys = chunk.iter().map(|(seq, _)| HookKey(*seq).encode().to_vec()).collect();
            let values = self.store.multi_get(Cf::Hooks, keys).await?;
            let id =
                |value: Option<Vec<u8>>| Some(Envelope::decode_shared(&value?.into()).ok()?.id);
            let ids = move || values.into_iter().map(id).collect::<Vec<_>>();
            for ((seq, _), id) in chunk.iter().zip(blocking(&*self.bucket.cpu, ids).await?) {
                if id.and_then(|id| index.entries.get(id.as_str())).is_some_and(|at| at.seq == *seq)
                {
                    settled.insert(*seq);
                }
            }
        }
        Ok(settled)
    }
}
