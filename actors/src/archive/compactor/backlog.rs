//! The obligations that will form the next segment.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

use super::super::ArchiveError;
use super::encode::{EncodeOutcome, EncodedSegment, encode};
use crate::model::archive::Codecs;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::{ArchiveKey, ArchiveValue};
use crate::store::{StoreHandle, scan};

const PAGE_ROWS: usize = 4_096;

/// No stored hook is smaller. It sizes a page so that few rows are read beyond a full segment.
const MIN_HOOK_BYTES: u64 = 200;

pub(in crate::archive) type Obligation = (Seq, ArchiveValue);

pub(super) struct ObligationPage {
    /// In seq order.
    pub(super) obligations: Vec<Obligation>,
    pub(super) has_more: bool,
}

#[derive(Default)]
pub(super) struct SegmentBacklog {
    /// In seq order.
    pub(super) pending: Vec<Obligation>,
    bytes: u64,
    /// Every obligation at or below this seq is in `pending` or has been cleared. Scans start here, past the tombstones.
    read_through: Seq,
    /// When the first of `pending` was read.
    since: Option<Instant>,
    /// The segment of `pending`, if it was encoded ahead. Only a full backlog has one, so `pending` cannot grow meanwhile.
    pub(super) encoded: Option<EncodedSegment>,
}

impl SegmentBacklog {
    /// Reads obligations until they reach `roll_bytes`, or `mark`.
    ///
    /// `mark` must have been read before this call. After a fence the mark rises over the seqs that were rolled back, so
    /// filtering an earlier scan by a later mark could archive a hook that was answered 503.
    pub(super) async fn fill(
        &mut self,
        store: &StoreHandle,
        mark: Seq,
        roll_bytes: u64,
    ) -> Result<(), ArchiveError> {
        while !self.is_full(roll_bytes) && self.read_through < mark {
            let rows = usize::try_from((roll_bytes - self.bytes) / MIN_HOOK_BYTES + 1);
            let rows = rows.unwrap_or(PAGE_ROWS).min(PAGE_ROWS);
            let page = read_page(store, self.read_through.plus(1)..=mark, rows).await?;

            for (seq, value) in page.obligations {
                if self.is_full(roll_bytes) {
                    return Ok(());
                }
                self.since.get_or_insert_with(Instant::now);
                self.pending.push((seq, value));
                self.bytes += u64::from(value.size);
                self.read_through = seq;
            }
            if !page.has_more {
                self.read_through = mark;
            }
        }
        Ok(())
    }

    /// An empty backlog that continues after this one.
    pub(super) fn successor(&self) -> Self {
        Self { read_through: self.read_through, ..Self::default() }
    }

    /// Fills the backlog and encodes it. Returns `None` if it is not full, and after any failure: the step that reads these
    /// obligations again reports it. It reads the store, because a Compactor that is two segments behind has lost copies.
    pub(super) async fn encode_ahead(
        mut self,
        store: StoreHandle,
        mark: Seq,
        roll_bytes: u64,
        codecs: Codecs,
    ) -> Option<Self> {
        self.fill(&store, mark, roll_bytes).await.ok()?;
        if !self.is_full(roll_bytes) {
            return None;
        }

        let pending = self.pending.clone();
        let outcome = store.read_live(move |store| encode(store, &pending, &[], &codecs)).await;
        let Ok(EncodeOutcome::Segment(encoded)) = outcome else { return None };
        self.encoded = Some(encoded);
        Some(self)
    }

    pub(super) const fn is_full(&self, roll_bytes: u64) -> bool {
        self.bytes >= roll_bytes
    }

    pub(super) fn has_waited(&self, roll_ms: u64) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= Duration::from_millis(roll_ms))
    }

    pub(super) fn first(&self) -> Option<Seq> {
        self.pending.first().map(|(seq, _)| *seq)
    }

    /// Forgets the obligations that have been cleared, and the segment that may contain their hooks.
    pub(super) fn remove(&mut self, is_cleared: impl Fn(Seq) -> bool) {
        self.encoded = None;
        self.pending.retain(|(seq, _)| !is_cleared(*seq));
        self.bytes = self.pending.iter().map(|(_, value)| u64::from(value.size)).sum();
        if self.pending.is_empty() {
            self.since = None;
        }
    }
}

/// Reads every obligation in `seqs`.
pub(in crate::archive) async fn obligations(
    store: &StoreHandle,
    seqs: RangeInclusive<Seq>,
) -> Result<Vec<Obligation>, ArchiveError> {
    let mut all: Vec<Obligation> = Vec::new();
    loop {
        let from = all.last().map_or(*seqs.start(), |(seq, _)| seq.plus(1));
        let page = read_page(store, from..=*seqs.end(), PAGE_ROWS).await?;
        all.extend(page.obligations);
        if !page.has_more {
            return Ok(all);
        }
    }
}

pub(super) async fn read_page(
    store: &StoreHandle,
    seqs: RangeInclusive<Seq>,
    max_rows: usize,
) -> Result<ObligationPage, ArchiveError> {
    let key = |seq| ArchiveKey(seq).encode().to_vec();
    let range = key(*seqs.start().max(&Seq::FIRST))..key(seqs.end().plus(1));
    let page = store.scan(scan(Cf::Index, range, max_rows)).await?;

    let mut obligations = Vec::new();
    for (key, value) in &page.pairs {
        let (Some(ArchiveKey(seq)), Some(value)) =
            (ArchiveKey::decode(key), ArchiveValue::decode(value))
        else {
            return Err(ArchiveError::row(Cf::Index, key, "invalid archive obligation"));
        };
        obligations.push((seq, value));
    }
    Ok(ObligationPage { obligations, has_more: page.more })
}
