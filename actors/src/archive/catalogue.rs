//! Reads of the segment catalogue.
//!
//! The key of a row is its *slot*. A segment of the store's lineage has its first seq as its slot. Other nodes and other
//! branches of the lineage use the same seqs, so their segments get shared slots, which lie above every seq and are in seq
//! order too.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tracing::warn;

use super::error::unless_unreadable;
use super::nearby::{Nearby, Table};
use super::{Archive, ArchiveError, blocking};
use crate::model::archive::{SegmentName, SegmentRow};
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::{META_ARCHIVE_UPLOAD, SegmentKey};
use crate::store::scan;

/// The end of the catalogue's key range. The last key is a sentinel.
pub(super) const END: Seq = Seq(u64::MAX);

/// The first shared slot.
pub(super) const SHARED_SLOTS: Seq = Seq(1 << 63);

/// The shared slots for one first seq.
const SLOTS_PER_SEQ: u64 = 4_096;

/// Empty for a seq that no store can reach.
fn shared_slots(first_seq: Seq) -> Range<Seq> {
    let start = SHARED_SLOTS.0.saturating_add(first_seq.0.saturating_mul(SLOTS_PER_SEQ));
    Seq(start)..Seq(start.saturating_add(SLOTS_PER_SEQ))
}

/// A page of rows. One that cannot be decoded does not hide the others.
pub(super) type Rows = Vec<Result<SegmentRow, ArchiveError>>;

fn decode(slot: Seq, value: &[u8]) -> Result<SegmentRow, ArchiveError> {
    let key = SegmentKey(slot).encode();
    SegmentRow::decode(value).map_err(|why| ArchiveError::row(Cf::Archive, &key, why))
}

impl Archive {
    /// The row in a slot.
    pub(super) fn row(&self, slot: Seq) -> Result<Option<SegmentRow>, ArchiveError> {
        let value = self.store.get(Cf::Archive, &SegmentKey(slot).encode())?;
        value.map(|value| decode(slot, &value)).transpose()
    }

    /// The segment that the Compactor has started and not yet catalogued.
    pub(super) fn upload_in_progress(&self) -> Result<Option<SegmentName>, ArchiveError> {
        let key = self.store.get(Cf::Default, META_ARCHIVE_UPLOAD)?;
        Ok(key.and_then(|key| SegmentName::parse(std::str::from_utf8(&key).ok()?)))
    }

    /// The rows in the shared slots of `first_seq`, with their slots.
    async fn shared_rows(&self, first_seq: Seq) -> Result<Vec<(Seq, SegmentRow)>, ArchiveError> {
        let (slots, key) = (shared_slots(first_seq), |slot| SegmentKey(slot).encode().to_vec());
        let rows = self.store.scan(scan(Cf::Archive, key(slots.start)..key(slots.end), usize::MAX));
        let row = |(key, value): &(Vec<u8>, Vec<u8>)| {
            Some((SegmentKey::decode(key)?.0, SegmentRow::decode(value).ok()?))
        };
        Ok(rows.await?.pairs.iter().filter_map(row).collect())
    }

    /// Returns the slot and the row of the segment with this first seq and key.
    pub(super) async fn find_row(
        &self,
        first_seq: Seq,
        key: &str,
    ) -> Result<Option<(Seq, SegmentRow)>, ArchiveError> {
        // In this order: the Compactor moves a row to a shared slot, and never back.
        if let Some(row) = self.row(first_seq)?.filter(|row| row.key == key) {
            return Ok(Some((first_seq, row)));
        }
        Ok(self.shared_rows(first_seq).await?.into_iter().find(|(_, row)| row.key == key))
    }

    /// Whether the segment has a row, or the Compactor is uploading it.
    pub(super) async fn is_catalogued(
        &self,
        first_seq: Seq,
        key: &str,
    ) -> Result<bool, ArchiveError> {
        // In this order: the row replaces the upload marker.
        Ok(self.upload_in_progress()?.is_some_and(|name| name.key() == key)
            || self.find_row(first_seq, key).await?.is_some())
    }

    pub(super) async fn free_shared_slot(
        &self,
        first_seq: Seq,
    ) -> Result<Option<Seq>, ArchiveError> {
        let (slots, rows) = (shared_slots(first_seq), self.shared_rows(first_seq).await?);
        let next = rows.last().map_or(slots.start, |(slot, _)| slot.plus(1));
        Ok(slots.contains(&next).then_some(next))
    }

    /// Returns the slot for a segment that was found in the bucket; `None` if a longer upload of the same hooks has a row.
    /// A copy takes the slot of its original once that is gone, or is not under this node's prefix.
    pub(super) async fn slot_for(&self, row: &SegmentRow) -> Result<Option<Seq>, ArchiveError> {
        let (own, shared) = (self.row(row.first_seq)?, self.shared_rows(row.first_seq).await?);
        let contains = |other: &SegmentRow| {
            (&other.node, &other.min_id) == (&row.node, &row.min_id)
                && other.last_seq >= row.last_seq
        };
        let mut rows = own
            .iter()
            .map(|it| (row.first_seq, it))
            .chain(shared.iter().map(|(slot, it)| (*slot, it)));
        if let Some((slot, other)) = rows.find(|(_, other)| contains(other)) {
            let has_moved = other.last_seq == row.last_seq
                && ((self.is_under_prefix(row) && !self.is_under_prefix(other))
                    || self.is_missing(other).await?);
            return Ok(has_moved.then_some(slot));
        }
        if own.is_none()
            && row.first_seq < SHARED_SLOTS
            && self.lineage().await?.has(row.node.as_deref())
        {
            return Ok(Some(row.first_seq));
        }
        self.free_shared_slot(row.first_seq).await
    }

    /// A scan of all rows in slot order.
    pub(super) fn all_rows(&self) -> Nearby {
        Nearby::at(&self.store, Table::Catalogue, Seq::FIRST, END)
    }

    /// Decodes the next page of `scan`.
    pub(super) async fn next_rows(&self, scan: &mut Nearby) -> Result<Option<Rows>, ArchiveError> {
        let Some(page) = scan.next().await? else { return Ok(None) };
        let rows = move || page.iter().map(|(seq, value)| decode(*seq, value)).collect();
        blocking(&*self.bucket.cpu, rows).await.map(Some)
    }

    /// Adds to `archived` the hooks that are listed in the index of a catalogued segment. A replayed copy has a higher seq
    /// than its archived original, so hooks are matched by id.
    pub(super) async fn find_archived(
        &self,
        hooks: &[(Seq, String)],
        archived: &mut BTreeSet<Seq>,
    ) -> Result<(), ArchiveError> {
        let mut wanted: BTreeMap<Seq, &str> =
            hooks.iter().map(|(seq, id)| (*seq, id.as_str())).collect();
        let Some(end) = wanted.keys().next_back().map(|seq| seq.plus(1)) else { return Ok(()) };
        // Downward: the nearest row may be another node's, with the same seqs.
        let mut scan = Nearby::at(&self.store, Table::Catalogue, end, end);
        while !wanted.is_empty()
            && let Some(rows) = self.next_rows(&mut scan).await?
        {
            for row in rows.into_iter().flatten().filter(|row| row.first_seq <= row.last_seq) {
                let covered: Vec<(Seq, &str)> = wanted
                    .range(row.first_seq..)
                    .filter(|(_, id)| row.may_hold(id))
                    .map(|(seq, id)| (*seq, *id))
                    .collect();
                if covered.is_empty() {
                    continue;
                }
                match unless_unreadable(self.bucket.index(&row.idx_key).await)? {
                    Ok(index) => {
                        let listed =
                            covered.iter().filter(|(_, id)| index.entries.contains_key(*id));
                        archived.extend(listed.map(|(seq, _)| *seq));
                    }
                    Err(error) => warn!(%error, "unreadable index; its hooks count as unarchived"),
                }
                wanted.retain(|seq, _| !archived.contains(seq));
            }
        }
        Ok(())
    }
}
