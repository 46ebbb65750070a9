//! Finds the hooks that have waiting deliveries or dead letters. The queue has them even if history does not.

use std::ops::Range;

use super::read::HistoryView;
use super::{HistoryEntry, HistoryQuery, Outcome};
use crate::dispatch::rows::sink_ref::is_of_sink;
use crate::dispatch::rows::stored::{RowCursor, read_hook, source_of};
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::history::Summary;
use crate::model::ids::Seq;
use crate::model::keys::DeliveryKey;
use crate::model::sink_binding::RowSink;
use crate::ports::{KvError, Moment};
use crate::queue::is_id_erased_at;

/// The bytes of bodies after which a page ends.
const PAGE_BYTES: usize = 2 << 20;

pub(crate) struct QueuedMatch {
    pub(crate) seq: Seq,
    pub(crate) entry: HistoryEntry,
    pub(crate) hook: Envelope,
}

/// It can be empty and still have a successor.
#[derive(Default)]
pub(crate) struct QueuedPage {
    pub(crate) matches: Vec<QueuedMatch>,
    pub(crate) next: Option<Seq>,
    /// A hook that may match is unreadable, or lacks the history that the query tests.
    pub(crate) is_incomplete: bool,
}

impl HistoryView {
    /// Returns up to `limit` matches among the hooks with these seqs. A hook matches at the seq of each of its copies that
    /// has a selected row.
    pub(crate) fn queued_page(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        seqs: Range<Seq>,
        limit: usize,
    ) -> Result<QueuedPage, KvError> {
        let start = seqs.start;
        let (rows, rest) =
            RowCursor::over(seqs).before(self.mark.plus(1)).read_past_damage(store)?;
        let next = rest.map(|rest| rest.seq().max(start.plus(1)));
        let mut page = QueuedPage { next, ..QueuedPage::default() };

        let mut selected = Vec::new();
        let mut bytes = 0;
        for rows in rows.chunk_by(|(a, _), (b, _)| a.seq == b.seq) {
            // The chunk can end within the rows of its last hook, which the next page then reads again.
            let seq = rows[0].0.seq;
            if selected.len() >= limit || bytes >= PAGE_BYTES || next == Some(seq) {
                page.next = Some(seq);
                break;
            }
            if !self.selects_a_row(store, query, rows)? {
                continue;
            }

            let Some(hook) = read_hook(store, seq)? else {
                page.is_incomplete = true;
                continue;
            };
            bytes += hook.body.len();
            selected.push((hook, rows));
        }

        let ids: Vec<_> = selected.iter().map(|(hook, _)| hook.id).collect();
        for ((hook, rows), entry) in selected.into_iter().zip(self.hooks(store, &ids)?) {
            let entry = entry.unwrap_or_else(|| self.unrecorded(&hook, rows));
            self.add_if_matching(
                store,
                query,
                QueuedMatch { seq: rows[0].0.seq, entry, hook },
                &mut page,
            )?;
        }
        Ok(page)
    }

    /// Applies the parts of the query that need no read of the hook. `rows` are those of one hook.
    fn selects_a_row(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        rows: &[(DeliveryKey, DeliveryRow)],
    ) -> Result<bool, KvError> {
        let (key, row) = &rows[0];
        let source_id = source_of(store, key.seq, row)?;
        let sink = query.sink.as_deref().unwrap_or_default();
        let is_selected = |(key, row): &(DeliveryKey, DeliveryRow)| {
            query.outcome.is_none_or(|wanted| wanted == Outcome::of_row(row))
                && is_of_sink(&self.sources, &source_id, RowSink::of(key.sink, row), sink)
        };
        Ok(query.source_id.as_ref().is_none_or(|id| *id == source_id)
            && rows.iter().any(is_selected))
    }

    fn add_if_matching(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        candidate: QueuedMatch,
        page: &mut QueuedPage,
    ) -> Result<(), KvError> {
        let QueuedMatch { entry, hook, .. } = &candidate;
        let is_erased = self.erased.covers(hook.tenant(), hook.received_at_ms)
            || is_id_erased_at(store, self.last_erased, hook.id)?;
        if is_erased || !query.admits(hook.id, &Summary::of(hook, entry.event_type.as_deref())) {
            return Ok(());
        }

        if entry.has_deliveries(query, &self.sources) {
            page.matches.push(candidate);
        } else if query.statuses.is_some() && !entry.is_recorded() {
            // Only history has the statuses of the attempts.
            page.is_incomplete = true;
        }
        Ok(())
    }

    /// Returns the entry of a hook that history lacks, with these rows of the queue as its deliveries.
    pub(crate) fn unrecorded(
        &self,
        hook: &Envelope,
        rows: &[(DeliveryKey, DeliveryRow)],
    ) -> HistoryEntry {
        let source = self.sources.sources.get(&hook.source_id);
        let event_type = source.and_then(|source| source.selector().event_type(hook));
        let mut entry =
            HistoryEntry::without_history(hook.id, &Summary::of(hook, event_type.as_deref()));
        entry.add_rows(rows, &self.sources);
        entry
    }
}
