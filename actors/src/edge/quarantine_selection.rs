//! Selects quarantined hooks by their summaries, for a listing, a release, a purge or their expiry. Read-only.

use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::etf::EtfError;
use crate::model::keys::{QuarantineKey, QuarantinePart, is_sentinel};
use crate::model::quarantine::{HeldKey, RequestFacts, StoredSummary};
use crate::ports::{Direction, KvError, Scan};
use crate::store::{StoreHandle, after, scan};

/// A summary in the time range of a selection.
pub(crate) struct ExaminedSummary {
    pub(crate) key: HeldKey,
    pub(crate) decoded: Result<(StoredSummary, RequestFacts), EtfError>,
    /// The hook's size in the quarantine. If the summary cannot be decoded, its own.
    pub(crate) bytes: u64,
    /// It has the selected source and id too.
    pub(crate) is_selected: bool,
}

impl ExaminedSummary {
    fn new(key: &[u8], value: &[u8], selection: &Selection) -> Option<Self> {
        let QuarantineKey { received_at_ms, id, .. } = QuarantineKey::decode(key)?;
        let decoded = StoredSummary::decode_judged(value);
        let summary = decoded.as_ref().ok().map(|(summary, _)| summary);

        // Of a corrupt summary only the key is known, so only a selection of every source has it. Its hook may still be intact.
        let is_selected = selection.admits_source(summary.map_or("", |summary| &summary.source_id))
            && selection.admits_id(&String::from_utf8_lossy(id));
        let bytes = summary.map_or(value.len() as u64, |summary| summary.size);
        Some(Self { key: HeldKey { received_at_ms, id: id.to_vec() }, decoded, bytes, is_selected })
    }
}

#[derive(Default)]
pub(crate) struct SummaryPage {
    pub(crate) summaries: Vec<ExaminedSummary>,
    /// The last summary, if the range has more rows.
    pub(crate) next: Option<HeldKey>,
}

/// Reads up to `rows` summaries that follow `cursor`. Forward is oldest first. `rows` must be at least 2, because one can be a sentinel.
pub(crate) async fn examine_summaries(
    store: &StoreHandle,
    selection: &Selection,
    direction: Direction,
    cursor: Option<&HeldKey>,
    rows: usize,
) -> Result<SummaryPage, KvError> {
    let (since_ms, until_ms) = selection.times().into_inner();
    let mut range = QuarantineKey::between(QuarantinePart::Summary, since_ms, until_ms);
    match (cursor.map(|key| key.of(QuarantinePart::Summary)), direction) {
        (Some(key), Direction::Forward) => range.start = range.start.max(after(&key)),
        (Some(key), Direction::Reverse) => range.end = range.end.min(key),
        (None, _) => {}
    }
    if range.start >= range.end {
        return Ok(SummaryPage::default());
    }

    let page = store.scan(Scan { direction, ..scan(Cf::Quarantine, range, rows) }).await?;
    let real = page.pairs.iter().filter(|(key, value)| !is_sentinel(Cf::Quarantine, key, value));
    let summaries =
        Vec::from_iter(real.filter_map(|(key, value)| ExaminedSummary::new(key, value, selection)));
    let next = summaries.last().filter(|_| page.more).map(|last| last.key.clone());
    Ok(SummaryPage { summaries, next })
}
