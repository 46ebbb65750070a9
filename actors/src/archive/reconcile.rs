//! Rebuilds catalogue rows from the segments in the bucket.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::warn;

use super::bucket::{Bucket, ListedSegment};
use super::compactor::{Adopted, CompactorMsg, Obligation, obligations};
use super::error::DeferredError;
use super::lineage::LineageNames;
use super::unseen::EMPTY_LISTING;
use super::{Archive, ArchiveError, ArchiveHandle, BadObject, blocking};
use crate::backup::open_forks;
use crate::model::archive::{FormatError, Index, Segment, SegmentHeader, SegmentRow, is_same_node};
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::HookKey;
use crate::ports::KvError;
use crate::store::restore_record::{ArchiveSearch, RestoreRecord};

/// A higher seq in the name of an object is corruption.
pub(super) const MAX_PLAUSIBLE_SEQ: u64 = u64::MAX / 2;

/// The hooks that are read at a time for their ids. Nothing bounds their size here.
const ID_CHUNK_HOOKS: usize = 64;

/// The nodes whose segments are catalogued. Segments in the undated layout name no node and always are. Other nodes are also
/// looked for under the prefixes of the peers and their parent, and a named node that has no segment there under every sibling prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeFilter {
    Own,
    Named(String),
    All,
}

/// Totals of a reconcile, in segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReconcileReport {
    /// Added to the catalogue.
    pub catalogued: u64,
    /// Already catalogued.
    pub present: u64,
    /// Not catalogued because a longer upload of the same hooks is.
    pub conflicts: u64,
    /// Not catalogued because the segment or its index is missing, corrupt or unreadable.
    pub skipped: u64,
    /// Catalogued, but not complete in the configured place. A reconcile of a named node does not count these.
    pub missing: u64,
    /// An object of each of the first missing segments.
    #[serde(skip)]
    pub bad: Vec<BadObject>,
    pub days_done: usize,
    pub days: usize,
    /// The highest seq in the name of a matching segment, readable or not.
    #[serde(skip)]
    pub highest_seq: u64,
}

/// One reconcile.
struct Reconciler<'a> {
    archive: &'a Archive,
    compactor: &'a ArchiveHandle,
    report: &'a watch::Sender<ReconcileReport>,
    /// The active search of a restored store.
    search: Option<ArchiveSearch>,
    transient: DeferredError,
}

impl Reconciler<'_> {
    /// Reconciles the matching directories under one key prefix. Returns their node names.
    async fn days(
        &mut self,
        bucket: &Bucket,
        filter: &NodeFilter,
        lineage: &LineageNames,
    ) -> Result<BTreeSet<String>, ArchiveError> {
        let days = bucket.days().await?;
        self.report.send_modify(|report| report.days += days.len());

        let mut found = BTreeSet::new();
        for day in days {
            for directory in bucket.directories(day).await? {
                let is_of_lineage = lineage.has(Some(&directory.node));
                let matches = match filter {
                    // Under another prefix, a node with this store's name is another node, or a rescue's copy of this one.
                    // Retention must not delete its segments.
                    _ if is_of_lineage && bucket.layout != self.archive.bucket.layout => false,
                    NodeFilter::Own => is_of_lineage,
                    NodeFilter::Named(node) => is_same_node(&directory.node, node),
                    NodeFilter::All => true,
                };
                if matches {
                    self.prefix(&directory.prefix, is_of_lineage).await?;
                    found.insert(directory.node);
                }
            }
            self.report.send_modify(|report| report.days_done += 1);
        }
        Ok(found)
    }

    /// Reconciles the matching directories of the peers. Returns whether there was one.
    async fn peers(
        &mut self,
        filter: &NodeFilter,
        lineage: &LineageNames,
    ) -> Result<bool, ArchiveError> {
        let Archive { bucket, .. } = self.archive;
        let prefixes = self.archive.peer_prefixes().await?;
        let mut found = BTreeSet::new();
        for prefix in &prefixes {
            found.extend(self.days(&bucket.under(prefix.clone()), filter, lineage).await?);
        }
        if found.is_empty() {
            return Ok(false);
        }

        // A peer that began as a single node has its first segments under the parent prefix.
        let own_prefix = &bucket.layout.key_prefix;
        let parent = self.archive.readable_parent(own_prefix).await?;
        if let Some(parent) =
            parent.filter(|parent| parent != own_prefix && !prefixes.contains(parent))
        {
            for node in found {
                self.days(&bucket.under(parent.clone()), &NodeFilter::Named(node), lineage).await?;
            }
        }
        Ok(true)
    }

    /// Reconciles the segments of one directory.
    async fn prefix(&mut self, prefix: &str, is_of_lineage: bool) -> Result<(), ArchiveError> {
        let Self { archive, compactor, report, .. } = *self;
        // In reverse: of two segments with the same first seq, the longer one contains the other.
        for segment in archive.bucket.segments(prefix, None).await?.iter().rev() {
            let search =
                self.search.as_ref().filter(|search| is_of_lineage && search.covers(&segment.name));
            let result = archive.reconcile_segment(compactor, segment, search).await;
            let result = archive.isolate(result).await?;

            // A corrupt name must not exhaust the seq space.
            let Seq(last) = segment.name.last;
            if last <= MAX_PLAUSIBLE_SEQ {
                report.send_modify(|report| report.highest_seq = report.highest_seq.max(last));
            }
            report.send_modify(|report| match result {
                Ok(Some(Adopted::Catalogued)) => report.catalogued += 1,
                Ok(Some(Adopted::Present)) => report.present += 1,
                Ok(Some(Adopted::Conflict)) => report.conflicts += 1,
                Ok(None) | Err(_) => report.skipped += 1,
            });
            if let Err(error) = result {
                warn!(%error, "reconcile skipped a segment");
                self.transient.keep_if_transient(error);
            }
        }
        Ok(())
    }
}

impl Archive {
    /// Catalogues every matching segment that has no row, and clears the obligations of the hooks that it holds. `report` is
    /// updated after each segment. In a restored store, the search for missing hooks runs first.
    ///
    /// # Errors
    /// A listing or a write failed, or a segment was skipped that a retry may read. The rows written until then are valid,
    /// and a repeated call continues.
    pub async fn reconcile(
        &self,
        compactor: &ArchiveHandle,
        filter: &NodeFilter,
        report: &watch::Sender<ReconcileReport>,
    ) -> Result<(), ArchiveError> {
        // A search skips the segments that are catalogued, so it runs first, and one that may follow keeps its segments.
        let is_watched = compactor.watcher.search().await;
        match self.check_replaced().await {
            // The archive lists no day, so this catalogues nothing that the check needs.
            Ok(()) | Err(ArchiveError::Interrupted(EMPTY_LISTING)) => {}
            Err(error) => return Err(error),
        }
        let search = self.present_and_future_search(is_watched)?;
        let lineage = self.registered_lineage().await?;

        report.send_modify(|report| {
            report.days = 0;
            report.days_done = 0;
        });
        let mut reconciler = Reconciler {
            archive: self,
            compactor,
            report,
            search,
            transient: DeferredError::default(),
        };
        reconciler.prefix(&self.bucket.layout.undated(), true).await?;
        let mut is_found = !reconciler.days(&self.bucket, filter, &lineage).await?.is_empty();

        // Only a peer is known to belong to this deployment, so another sibling needs its name.
        let names_other_node =
            matches!(filter, NodeFilter::Named(node) if !lineage.has(Some(node)));
        if names_other_node || *filter == NodeFilter::All {
            is_found |= reconciler.peers(filter, &lineage).await?;
        }
        if !is_found && names_other_node && self.config.search_siblings {
            for sibling in self.bucket.siblings().await? {
                reconciler.days(&sibling, filter, &lineage).await?;
            }
        }

        self.check_present(&[]).await?;
        reconciler.transient.finish()
    }

    /// Returns a search that wants the hooks of the active one, and of each fork that the restore watcher may still search.
    fn present_and_future_search(
        &self,
        is_watched: bool,
    ) -> Result<Option<ArchiveSearch>, KvError> {
        let forks = if is_watched { open_forks(&self.store)? } else { Vec::new() };
        let mut search = self.active_search()?;
        for fork in forks {
            let now_ms = self.clock.now_ms();
            search
                .get_or_insert_with(|| ArchiveSearch::new(now_ms, now_ms, None))
                .include_fork(fork);
        }
        Ok(search)
    }

    pub(super) fn active_search(&self) -> Result<Option<ArchiveSearch>, KvError> {
        let search = RestoreRecord::read(&self.store)?.search;
        Ok(search.filter(|search| search.is_active(self.clock.retention_ms())))
    }

    /// Checks a segment, and has the Compactor catalogue it. Returns `None` for a segment that is left to `search`,
    /// which must queue its hooks first.
    pub(super) async fn reconcile_segment(
        &self,
        compactor: &ArchiveHandle,
        segment: &ListedSegment,
        search: Option<&ArchiveSearch>,
    ) -> Result<Option<Adopted>, ArchiveError> {
        let ListedSegment { name, bytes } = segment;
        let key = name.key();
        let index_key = name.index_key();
        if self.is_catalogued(name.first, &key).await? {
            return Ok(Some(Adopted::Present));
        }
        let mut index = self.bucket.index(&index_key).await?;
        if search.is_some_and(|search| search.wants_any(&index)) {
            return Ok(None);
        }

        // The header and the size are checked without a download. Only the undated layout has segments of format 0.
        let SegmentHeader { format, codec_id } = self.bucket.header(&key).await?;
        let expected_bytes = Segment::object_bytes(format, index.frames_end());
        if format == 0 && name.directory().is_some() {
            return Err(ArchiveError::corrupt(&key, FormatError::BadMagic));
        }
        if bytes.is_some_and(|bytes| bytes < expected_bytes) {
            return Err(ArchiveError::corrupt(&key, FormatError::Truncated));
        }

        let settles =
            self.hooks_archived_in(&index, name.first, name.last.min(compactor.mark.get())).await?;
        let original = self.row(name.first)?;
        let is_copy = original
            .is_some_and(|original| index.id_range() == Some((&original.min_id, &original.max_id)));
        if !settles.is_empty() || is_copy {
            // The only other copy may be deleted next, so every byte is verified first.
            index = self.bucket.check_index(name, self.bucket.segment(&key).await?, index).await?;
        }

        // A segment with an unknown codec gets a row too, without a name, or a search and a replay would seem complete.
        let codec = self.bucket.codecs.by_id(codec_id).ok().map(|codec| codec.name().to_owned());
        let row = SegmentRow::new(name, &index, format, expected_bytes)
            .ok_or_else(|| ArchiveError::corrupt(&index_key, FormatError::BadIndex))?;
        let row = SegmentRow { codec, ..row };
        let adopt = |reply| CompactorMsg::Adopt { row: Box::new(row), settles, reply };
        compactor.call(adopt).await.map(Some)
    }

    /// Returns the unarchived local hooks that `index` lists under the same seq and id. Another node's segment has the same
    /// seqs with other ids, and settles nothing.
    async fn hooks_archived_in(
        &self,
        index: &Index,
        first: Seq,
        last: Seq,
    ) -> Result<BTreeSet<Seq>, ArchiveError> {
        let is_listed = |(seq, id): &(Seq, HookId)| {
            index.entries.get(id.as_str()).is_some_and(|at| at.seq == *seq)
        };
        let hooks = self.ids_of(&obligations(&self.store, first..=last).await?).await?;
        Ok(hooks.into_iter().filter(is_listed).map(|(seq, _)| seq).collect())
    }

    /// Reads the ids of the hooks that have these obligations, without the unreadable ones.
    pub(super) async fn ids_of(
        &self,
        pending: &[Obligation],
    ) -> Result<Vec<(Seq, HookId)>, ArchiveError> {
        let mut found = Vec::new();
        for chunk in pending.chunks(ID_CHUNK_HOOKS) {
            let keys = || chunk.iter().map(|(seq, _)| HookKey(*seq).encode().to_vec()).collect();
            let values = self.store.read_each(Cf::Hooks, keys).await?;
            let decode_ids = move || values.into_iter().map(id_of).collect::<Vec<_>>();
            let ids = blocking(&*self.bucket.cpu, decode_ids).await?;

            for ((seq, _), id) in chunk.iter().zip(ids) {
                if let Some(id) = id {
                    found.push((*seq, id));
                }
            }
        }
        Ok(found)
    }
}

fn id_of(value: Option<Vec<u8>>) -> Option<HookId> {
    let hook = Envelope::decode_shared(&value?.into()).ok()?;
    Some(hook.id)
}
