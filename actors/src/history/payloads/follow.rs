//! Following: reads the hooks after a *position* by ascending seq, so that each new hook is read once.
//!
//! The reader keeps its position, and the node keeps nothing between two requests. A hook is read from this store's segment
//! if one covers its seq, and otherwise from the store. A hook is deleted only after its segment is catalogued, so a read of
//! the store and then of the catalogue cannot miss it.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::timeout;

use super::criteria::{ExaminedHooks, PayloadCriteria, PayloadHit};
use super::segments::OBJECT_TIMEOUT;
use super::{LOCAL_PAGE_BYTES, hash_of_last_restore};
use crate::archive::{Archive, ArchiveError, ArchiveHandle, HookMatcher};
use crate::history::HistoryQuery;
use crate::model::archive::SegmentRow;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::filter::HookFilter;
use crate::model::ids::Seq;
use crate::model::keys::{ArchiveKey, DeliveryKey, HookKey, is_sentinel};
use crate::ports::{KvError, Scan};
use crate::sources::SourceSet;
use crate::store::scan;

/// The point up to which a reader has read the hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowPosition {
    /// Identifies the store's last restore, after which the seqs can belong to other hooks.
    store: u64,
    pub(crate) seq: Seq,
    /// The last time at which the reader had every hook, in Unix milliseconds. It begins any gap.
    pub(crate) caught_up_ms: u64,
}

impl FollowPosition {
    /// Returns the position after the newest durable hook.
    pub(crate) fn newest(handle: &ArchiveHandle, now_ms: u64) -> Result<Self, KvError> {
        let store = hash_of_last_restore(handle.store())?;
        Ok(Self { store, seq: handle.synced_through(), caught_up_ms: now_ms })
    }

    /// Whether the store whose newest position is `newest` can have issued this one.
    pub(crate) fn leads_to(self, newest: Self) -> bool {
        self.store == newest.store && self.seq <= newest.seq
    }

    /// Returns this position, moved to `seq`.
    pub(crate) fn moved_to(self, seq: Seq, newest: Self) -> Self {
        Self { seq, ..if seq >= newest.seq { newest } else { self } }
    }
}

impl fmt::Display for FollowPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}.{}.{}", self.store, self.seq.0, self.caught_up_ms)
    }
}

impl FromStr for FollowPosition {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let numbers = text.strip_prefix('f').unwrap_or_default().split('.').map(str::parse);
        match numbers.collect::<Result<Vec<u64>, _>>().as_deref() {
            Ok(&[store, seq, caught_up_ms]) => Ok(Self { store, seq: Seq(seq), caught_up_ms }),
            Ok(_) | Err(_) => Err("must be `now`, or the `position` of an earlier page"),
        }
    }
}

/// One read: a page of the store, or the rest of a segment.
struct StoredHooks {
    /// Ascending.
    values: Vec<(Seq, Bytes)>,
    /// The last seq that the read covers.
    through: Seq,
    /// The reason that a segment's hooks are left out.
    defect: Option<String>,
}

/// The hooks of one read that may match.
pub(crate) struct FollowedHits {
    /// Ascending.
    pub(crate) hits: Vec<(Seq, PayloadHit)>,
    /// The last seq that the read covers.
    pub(crate) through: Seq,
    /// A covered seq has no hook. That is a loss only within a coverage gap: usually it was a replayed copy.
    pub(crate) has_holes: bool,
    /// The reason that some hooks cannot be read.
    pub(crate) defect: Option<String>,
    pub(crate) scanned_bytes: u64,
}

/// The work of one request.
pub(crate) struct FollowScan<'a> {
    handle: &'a ArchiveHandle,
    /// New hooks get an archive obligation.
    archives: bool,
    criteria: Arc<PayloadCriteria>,
}

impl<'a> FollowScan<'a> {
    pub(crate) fn new(
        handle: &'a ArchiveHandle,
        archives: bool,
        sources: Arc<SourceSet>,
        query: HistoryQuery,
        filter: Option<HookFilter>,
    ) -> Self {
        let matcher = filter.map(|filter| HookMatcher::new(filter, Arc::clone(&sources)));
        let store = handle.store().clone();
        Self {
            handle,
            archives,
            criteria: Arc::new(PayloadCriteria { query, matcher, sources, store }),
        }
    }

    /// Reads some of the hooks after the seq `after`, which must be below the synced mark `synced`.
    pub(crate) async fn read(&self, after: Seq, synced: Seq) -> Result<FollowedHits, ArchiveError> {
        let first = after.plus(1);
        let StoredHooks { values, through, defect } = self.read_stored(first, synced).await?;
        let has_holes = after.plus(values.len() as u64) < through;
        let scanned_bytes = values.iter().map(|(_, value)| value.len() as u64).sum();

        let criteria = Arc::clone(&self.criteria);
        let examined = self.handle.cpu().run_bulk(move || criteria.examine(values)).await;
        let ExaminedHooks { hits, undecodable } =
            examined.ok_or(ArchiveError::Interrupted("a background task failed"))??;

        let undecodable =
            (undecodable > 0).then(|| format!("hooks that cannot be decoded: {undecodable}"));
        Ok(FollowedHits { hits, through, has_holes, defect: defect.or(undecodable), scanned_bytes })
    }

    async fn read_stored(&self, first: Seq, synced: Seq) -> Result<StoredHooks, ArchiveError> {
        let mut local = self.read_local(first, synced).await?;

        // The catalogue comes second, so that it has every hook that the read of the store has missed.
        let Some(archive) = self.handle.archive() else { return Ok(local) };
        let Some(segment) = archive.own_segment_from(first).await? else { return Ok(local) };
        if segment.first_seq <= first {
            return read_segment(archive, &segment, first).await;
        }

        local.values.retain(|(seq, _)| *seq < segment.first_seq);
        local.through = local.through.min(Seq(segment.first_seq.0 - 1));
        Ok(local)
    }

    /// Reads a page of the local hooks from `first` through `last`, without the replayed copies.
    async fn read_local(&self, first: Seq, last: Seq) -> Result<StoredHooks, KvError> {
        let hooks = scan(Cf::Hooks, HookKey::between(first, last.plus(1)), usize::MAX);
        let page = self.criteria.store.scan(Scan { max_bytes: LOCAL_PAGE_BYTES, ..hooks }).await?;
        let rows: Vec<_> = page
            .pairs
            .into_iter()
            .filter(|(key, value)| !is_sentinel(Cf::Hooks, key, value))
            .filter_map(|(key, value)| Some((HookKey::decode(&key)?.0, Bytes::from(value))))
            .collect();
        let through = match rows.last() {
            Some((seq, _)) if page.more => *seq,
            Some(_) | None => last,
        };

        // A copy has no archive obligation, which spares most hooks the read of their delivery rows.
        let keys = rows.iter().map(|(seq, _)| ArchiveKey(*seq).encode().to_vec()).collect();
        let obligations = self.criteria.store.multi_get(Cf::Index, keys).await?;
        let mut values = Vec::new();
        for ((seq, value), obligation) in rows.into_iter().zip(obligations) {
            if obligation.is_some() || !self.is_copy(seq).await? {
                values.push((seq, value));
            }
        }
        Ok(StoredHooks { values, through, defect: None })
    }

    /// Decides for a hook without an archive obligation. If it has no delivery row either, it is being deleted. An archive
    /// then has any original in a segment.
    async fn is_copy(&self, seq: Seq) -> Result<bool, KvError> {
        let rows = self.criteria.store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), 1));
        Ok(match rows.await?.pairs.first() {
            Some((_, row)) => DeliveryRow::decode(row).is_ok_and(|row| row.replay.is_some()),
            None => self.archives,
        })
    }
}

/// Reads the hooks of a segment from the seq `first` on. A corrupt or missing segment is skipped. Any other failure is an
/// error, so that the reader tries again: it never returns to a segment that it has passed.
async fn read_segment(
    archive: &Archive,
    segment: &SegmentRow,
    first: Seq,
) -> Result<StoredHooks, ArchiveError> {
    let read = timeout(OBJECT_TIMEOUT, archive.hooks_by_seq(segment)).await;

    let through = segment.last_seq;
    match read.unwrap_or(Err(ArchiveError::Interrupted("the object store timed out"))) {
        Ok(mut hooks) => Ok(StoredHooks {
            values: Vec::from_iter(hooks.split_off(&first)),
            through,
            defect: None,
        }),
        Err(defect @ ArchiveError::Corrupt { .. }) => {
            Ok(StoredHooks { values: Vec::new(), through, defect: Some(defect.to_string()) })
        }
        Err(error) => Err(error),
    }
}
