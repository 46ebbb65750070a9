//! Finds the replayed hooks that the lost node archived after its last backup. They must not be archived again, because
//! the catalogue has one segment for each seq.

use std::collections::{BTreeMap, BTreeSet};

use crate::archive::ArchiveHandle;
use crate::model::archive::{SegmentRow, is_same_node};
use crate::model::cf::Cf;
use crate::model::ids::{HookId, Seq};
use crate::model::intake::Record;
use crate::model::keys::SegmentKey;
use crate::ports::{Direction, KvError, Scan};
use crate::store::{StoreHandle, scan};

const PAGE_ROWS: usize = 16;

/// The state of a chunk's records in the archive.
#[derive(Default)]
pub(super) struct Archived {
    /// The records that a segment contains.
    pub(super) hooks: BTreeSet<HookId>,
    /// The records whose seq another hook has in a segment.
    pub(super) displaced: BTreeSet<HookId>,
}

impl Archived {
    /// Reads the bucket only for a segment that lacks some seqs of its range.
    pub(super) async fn find(
        store: &StoreHandle,
        archive: &ArchiveHandle,
        records: &[Record],
    ) -> Result<Self, KvError> {
        let (mut found, mut unsure) = (Self::default(), BTreeMap::new());
        let seqs = || records.iter().map(|record| record.seq);
        let (Some(first), Some(last), Some(archiving)) =
            (seqs().min(), seqs().max(), archive.archive())
        else {
            return Ok(found);
        };
        let segments = segments(store, &archiving.config().node, first, last).await?;
        for Record { seq, envelope, .. } in records {
            let covering = segments.iter().find(|row| (row.first_seq..=row.last_seq).contains(seq));
            let Some(row) = covering else { continue };
            let is_dense = row.count > row.last_seq.0 - row.first_seq.0;
            if !row.may_hold(envelope.id.as_str()) {
                found.displaced.extend(is_dense.then_some(envelope.id));
            } else if is_dense {
                found.hooks.insert(envelope.id);
            } else {
                unsure.insert(*seq, envelope.id);
            }
        }
        let wanted: Vec<_> = unsure.iter().map(|(seq, id)| (*seq, id.to_string())).collect();
        let listed = archive.archived(&wanted).await;
        found.hooks.extend(listed.iter().filter_map(|seq| unsure.get(seq)));
        Ok(found)
    }
}

/// Returns the catalogued segments of `node` that may cover a seq from `first` to `last`.
async fn segments(
    store: &StoreHandle,
    node: &str,
    first: Seq,
    last: Seq,
) -> Result<Vec<SegmentRow>, KvError> {
    let key = |seq| SegmentKey(seq).encode().to_vec();
    let (mut end, mut segments) = (key(last.plus(1)), Vec::new());
    loop {
        let forward = scan(Cf::Archive, key(Seq::FIRST)..end, PAGE_ROWS);
        let mut page = store.scan(Scan { direction: Direction::Reverse, ..forward }).await?;
        for row in page.pairs.iter().filter_map(|(_, value)| SegmentRow::decode(value).ok()) {
            if row.node.as_deref().is_none_or(|directory| is_same_node(directory, node)) {
                let is_lowest = row.first_seq <= first;
                segments.push(row);
                if is_lowest {
                    return Ok(segments);
                }
            }
        }
        let Some((lowest, _)) = page.pairs.pop().filter(|_| page.more) else { return Ok(segments) };
        end = lowest;
    }
}
