//! Finds and reads the segments of a restored store's lineage that its catalogue lacks, for a [search](crate::restore).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::watch;

use super::boot::MAX_DAYS;
use super::bucket::Listed;
use super::catalogue::SHARED_SLOTS;
use super::compactor::obligations;
use super::error::unless_corrupt;
use super::lineage::Lineage;
use super::reconcile::MAX_PLAUSIBLE_SEQ;
use super::{Archive, ArchiveError, ArchiveHandle, Catalogued, ReconcileReport, blocking};
use crate::model::archive::{
    Day, FormatError, Index, Segment, SegmentName, SegmentRow, decode_hook,
};
use crate::model::cf::Cf;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{ArchiveKey, META_ARCHIVE_RECONCILE, SegmentKey};
use crate::ports::KvError;
use crate::queue::Survivor;
use crate::store::gaps::OtherCopy;
use crate::store::restore_record::{ArchiveSearch, RestoreRecord};
use crate::store::scan;

const CONCURRENT_REQUESTS: usize = 16;

/// The newest days in which a start looks for another copy's segments. This store may have added one or two since.
const LAST_DAYS: usize = 3;

pub(super) const EMPTY_LISTING: &str = "the archive lists none of the store's segments";

/// A hook of a segment.
pub(crate) struct ArchivedHook {
    /// The number of frames before it.
    pub(crate) position: usize,
    pub(crate) seq: Seq,
    /// Without an index, `seq` may be only a lower bound.
    pub(crate) is_seq_exact: bool,
    pub(crate) survivor: Survivor,
}

/// The hooks of a segment that a search wants.
#[derive(Default)]
pub(crate) struct Wanted {
    pub(crate) hooks: Vec<ArchivedHook>,
    /// Set if the segment is corrupt: the hooks whose own frames are.
    pub(crate) damaged: Option<Vec<HookId>>,
}

/// The hooks that the store has committed, as far as a search can meet them.
pub(crate) struct KnownHooks {
    unarchived: BTreeSet<HookId>,
    segments: Catalogued,
}

impl KnownHooks {
    pub(crate) fn has_unarchived(&self, id: HookId) -> bool {
        self.unarchived.contains(&id)
    }

    pub(crate) fn add_hook(&mut self, id: HookId) {
        self.unarchived.insert(id);
    }

    pub(crate) fn add_segment(&mut self, row: SegmentRow) {
        self.segments.add(row);
    }

    /// Reads the catalogue for [`Self::remove_from`].
    pub(crate) async fn load(&mut self, hooks: &[ArchivedHook]) -> Result<(), ArchiveError> {
        self.segments.load(&hooks.iter().map(|hook| hook.survivor.envelope.id).collect()).await
    }

    /// A hook that cannot be checked stays, because a second delivery is better than none.
    pub(crate) async fn remove_from(
        &mut self,
        hooks: &mut Vec<ArchivedHook>,
    ) -> Result<(), ArchiveError> {
        let id = |hook: &ArchivedHook| hook.survivor.envelope.id;
        hooks.retain(|hook| !self.unarchived.contains(&id(hook)));
        let archived = self.segments.among(&hooks.iter().map(id).collect()).await?;
        hooks.retain(|hook| !archived.contains(&id(hook)));
        Ok(())
    }
}

impl ArchiveSearch {
    /// Whether every pass lists this day. A segment is in the directory of its oldest hook, whose host's clock may have been
    /// ahead by any time.
    fn lists(&self, day: Day) -> bool {
        Day::of_ms(self.days.from_ms).previous() <= day
    }

    /// Whether the next pass lists this segment of the lineage.
    pub(super) fn covers(&self, name: &SegmentName) -> bool {
        let is_listed = name.directory().is_some_and(|directory| self.lists(directory.day))
            || self.list_from_seq.is_some_and(|from| name.first.0 >= from);
        is_listed && !self.uncatalogued.contains(&name.key())
    }

    pub(super) fn wants_any(&self, index: &Index) -> bool {
        index
            .entries
            .iter()
            .any(|(id, at)| HookId::parse(id).is_some_and(|id| self.wants(id, at.seq)))
    }
}

impl Archive {
    /// Returns the lowest unarchived seq and `next_seq`, unless an older store may have archived higher seqs.
    pub(crate) async fn own_seqs(&self, next_seq: Seq) -> Result<Option<(Seq, Seq)>, KvError> {
        let key = |seq| SegmentKey(seq).encode().to_vec();
        let higher =
            self.store.scan(scan(Cf::Archive, key(next_seq)..key(SHARED_SLOTS), 1)).await?;
        if !higher.pairs.is_empty()
            || self.store.get(Cf::Default, META_ARCHIVE_RECONCILE)?.is_some()
        {
            return Ok(None);
        }
        let key = |seq| ArchiveKey(seq).encode().to_vec();
        let first =
            self.store.scan(scan(Cf::Index, key(Seq::FIRST)..key(next_seq), 1)).await?.pairs;
        let first = first.first().and_then(|(key, _)| ArchiveKey::decode(key));
        Ok(Some((first.map_or(next_seq, |key| key.0), next_seq)))
    }

    /// Lists the uncatalogued segments that `search` covers, oldest first, and raises `report.highest_seq` to them.
    pub(crate) async fn unseen_segments(
        &self,
        search: &ArchiveSearch,
        report: &watch::Sender<ReconcileReport>,
    ) -> Result<Vec<Listed>, ArchiveError> {
        let (lineage, mut days) = (self.registered_lineage().await?, self.bucket.days().await?);
        let mut listed = Vec::new();
        if search.list_from_seq.is_some() {
            listed = self.bucket.segments(&self.bucket.layout.undated(), None).await?;
        } else {
            days.retain(|day| search.lists(*day));
        }
        report.send_modify(|report| (report.days, report.days_done) = (days.len(), 0));
        let days: Vec<_> =
            days.into_iter().map(|day| self.list_day(day, search, &lineage)).collect();
        let mut days = stream::iter(days).buffered(CONCURRENT_REQUESTS);
        while let Some(segments) = days.try_next().await? {
            listed.extend(segments);
            report.send_modify(|report| report.days_done += 1);
        }
        let mut unseen = Vec::new();
        // A corrupt name must not exhaust the seq space.
        for segment in listed.into_iter().filter(|it| it.name.last.0 <= MAX_PLAUSIBLE_SEQ) {
            let name = &segment.name;
            report.send_modify(|report| report.highest_seq = report.highest_seq.max(name.last.0));
            if search.covers(name) && !self.is_catalogued(name.first, &name.key()).await? {
                unseen.push(segment);
            }
        }
        Ok(self.oldest_first(unseen).await)
    }

    /// Finds the segments that another copy has archived from `next_seq` on, which this store had not used at its start.
    /// Leaves out those that were reported as a loss.
    pub(crate) async fn unknown_segments(&self, next_seq: Seq) -> Result<OtherCopy, ArchiveError> {
        let (reported, mut unknown) = (OtherCopy::read(&self.store)?, OtherCopy::default());
        let (lineage, mut days) = (self.registered_lineage().await?, self.bucket.days().await?);
        let (search, mut listed) = (ArchiveSearch::default(), Vec::new());
        // An unmounted directory lists as empty.
        if days.is_empty() && self.all_rows().next().await?.is_some() {
            return Err(ArchiveError::Interrupted(EMPTY_LISTING));
        }
        days.sort_unstable();
        // Other nodes may have archived on later days.
        let mut own_days = 0;
        for day in days.into_iter().rev().take(MAX_DAYS) {
            let segments = self.list_day(day, &search, &lineage).await?;
            own_days += usize::from(!segments.is_empty());
            listed.extend(segments);
            if own_days == LAST_DAYS {
                break;
            }
        }
        // Read after the listing and before the catalogue, so that this store's own segment is in one of the two.
        let own = self.upload_in_progress()?.map(|name| name.key());
        let searched = RestoreRecord::read(&self.store)?.search.unwrap_or_default().uncatalogued;
        for Listed { name, .. } in listed {
            let (key, directory) =
                (name.key(), name.directory().map(|it| it.prefix).unwrap_or_default());
            if (next_seq.0..=MAX_PLAUSIBLE_SEQ).contains(&name.last.0)
                && reported.0.get(&directory) < Some(&name.last.0)
                && own.iter().chain(&searched).all(|known| *known != key)
                && !self.is_catalogued(name.first, &key).await?
            {
                let last = unknown.0.entry(directory).or_default();
                *last = name.last.0.max(*last);
            }
        }
        Ok(unknown)
    }

    async fn list_day(
        &self,
        day: Day,
        search: &ArchiveSearch,
        lineage: &Lineage,
    ) -> Result<Vec<Listed>, ArchiveError> {
        let (from, mut listed) = (search.list_from_seq.filter(|_| !search.lists(day)), Vec::new());
        for directory in self.bucket.directories(day).await? {
            if lineage.has(Some(&directory.node)) {
                let start_after = from.map(|from| directory.key_after(Seq(from.saturating_sub(1))));
                listed.extend(self.bucket.segments(&directory.prefix, start_after).await?);
            }
        }
        Ok(listed)
    }

    /// Sorts by seq, which no clock can disturb. If two stores have used the same seqs, sorts their directories by time.
    async fn oldest_first(&self, mut segments: Vec<Listed>) -> Vec<Listed> {
        // Of two segments with the same first seq in one directory, the longer one contains the other.
        segments.sort_by_key(|it| (it.name.first, std::cmp::Reverse(it.name.last)));
        if segments.is_sorted_by(|earlier, later| earlier.name.last < later.name.first) {
            return segments;
        }
        let oldest_id = |key: String| async move {
            self.bucket.index(&key).await.ok()?.entries.into_keys().next()
        };
        let ids: Vec<_> = segments.iter().map(|it| oldest_id(it.name.index_key())).collect();
        let ids: Vec<_> = stream::iter(ids).buffered(CONCURRENT_REQUESTS).collect().await;
        let (mut latest, mut timed) = (BTreeMap::<_, Option<String>>::new(), Vec::new());
        for (segment, id) in segments.into_iter().zip(ids) {
            let latest = latest.entry(segment.name.directory().map(|it| it.prefix)).or_default();
            *latest = latest.take().max(id);
            timed.push((latest.clone(), segment));
        }
        // A segment whose time is unknown is probably the last upload of its host.
        timed.sort_by_key(|(id, _)| (id.is_none(), id.clone()));
        timed.into_iter().map(|(_, segment)| segment).collect()
    }

    /// Reads the hooks of a segment that `search` wants. They count as archived only if the segment and the index are
    /// intact. The host may have been lost before it wrote the index.
    pub(crate) async fn wanted_hooks(
        &self,
        Listed { name, .. }: &Listed,
        search: &ArchiveSearch,
    ) -> Result<Wanted, ArchiveError> {
        let index = unless_corrupt(self.bucket.index(&name.index_key()).await)?.ok();
        if index.as_ref().is_some_and(|index| !search.wants_any(index)) {
            return Ok(Wanted::default());
        }
        let (mut wanted, owned) = (Wanted::default(), name.clone());
        match (self.bucket.segment(&name.key()).await, index) {
            (Err(ArchiveError::Corrupt { key, reason }), Some(index))
                if reason != FormatError::UnsupportedFormat =>
            {
                let damaged = wanted.damaged.insert(Vec::new());
                for (position, (id, at, hook)) in
                    self.bucket.salvage(&key, index).await?.into_iter().enumerate()
                {
                    let Some((envelope, value)) = hook else {
                        damaged.extend(search.wants(id, at.seq).then_some(id));
                        continue;
                    };
                    let survivor = Survivor { envelope, value, is_archived: false };
                    wanted.hooks.push(ArchivedHook {
                        position,
                        seq: at.seq.min(name.last),
                        is_seq_exact: true,
                        survivor,
                    });
                }
            }
            (segment, index) => {
                let segment = segment?;
                wanted.hooks =
                    blocking(&*self.bucket.cpu, move || hooks_of(&owned, segment, index)).await??;
            }
        }
        wanted.hooks.retain(|hook| search.wants(hook.survivor.envelope.id, hook.seq));
        Ok(wanted)
    }

    /// The catalogue is read later than the obligations, because a hook is catalogued when its obligation is cleared.
    pub(crate) async fn known_hooks(&self) -> Result<KnownHooks, ArchiveError> {
        let pending = obligations(&self.store, Seq::FIRST..=Seq(MAX_PLAUSIBLE_SEQ)).await?;
        let unarchived = self.ids_of(&pending).await?.into_iter().map(|(_, id)| id).collect();
        Ok(KnownHooks { unarchived, segments: Catalogued::new(self) })
    }

    /// Catalogues a segment whose hooks are queued. Returns its row; `None` if it cannot have one.
    pub(crate) async fn catalogue_unseen(
        &self,
        compactor: &ArchiveHandle,
        segment: &Listed,
    ) -> Result<Option<SegmentRow>, ArchiveError> {
        if unless_corrupt(self.reconcile_segment(compactor, segment, None).await)?.is_err() {
            return Ok(None);
        }
        let found = self.find_row(segment.name.first, &segment.name.key()).await?;
        Ok(found.map(|(_, row)| row))
    }
}

fn hooks_of(
    name: &SegmentName,
    segment: Segment,
    index: Option<Index>,
) -> Result<Vec<ArchivedHook>, ArchiveError> {
    let index = index.filter(|index| segment.check_index(index).is_ok());
    let is_dense = segment.frames.len() as u64 == name.last.0 - name.first.0 + 1;
    let mut hooks = Vec::with_capacity(segment.frames.len());
    for (position, frame) in segment.frames.into_iter().enumerate() {
        let envelope = decode_hook(&frame.payload)
            .map_err(|reason| ArchiveError::corrupt(&name.key(), reason))?;
        let indexed = index.as_ref().and_then(|index| index.entries.get(envelope.id.as_str()));
        hooks.push(ArchivedHook {
            position,
            seq: indexed.map_or(name.first.plus(position as u64), |at| at.seq.min(name.last)),
            is_seq_exact: indexed.is_some() || is_dense,
            survivor: Survivor { envelope, value: frame.payload, is_archived: indexed.is_some() },
        });
    }
    Ok(hooks)
}
