//! Reads history, newest first. Hooks past the synced mark and those of erased tenants are left out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::Outcome;
use super::chunk::{HookChunk, seqs_of};
use super::entry::{HistoryEntry, HookRows};
use super::query::{EntryPage, HistoryCursor, HistoryQuery, HistoryValues, Unreadable};
use crate::dispatch::rows::stored::decode_row;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::erase::Erased;
use crate::model::erase_job::LastErased;
use crate::model::failure::FailureClass;
use crate::model::history::{Attempt, End, FAMILY, HistoryKey, Part, Summary};
use crate::model::ids::{DEFAULT_TENANT, HookId, Seq};
use crate::model::keys::{DedupeKey, DeliveryKey, Held, HookKey, TenantKey};
use crate::ports::{Direction, KvError, Moment, Pair};
use crate::queue::is_id_erased_at;
use crate::sources::SourceSet;
use crate::store::scan;
use crate::store::skipped::SkippedDelivery;

/// Rows read at a time. A corrupt row hides the rest of its chunk.
const CHUNK_ROWS: usize = 256;

/// The work after which a page ends with a cursor. A hook counts once, and [`ENTRY_COST`] times if its outcome is read.
const PAGE_COST: usize = 200_000;
const ENTRY_COST: usize = 8;

/// The newest hooks, whose values are offered for the filters.
const VALUES_HOOKS: usize = 10_000;

/// The most dedupe keys that a lookup reads.
const MAX_LOOKUPS: usize = 4_096;

/// The most unreadable hooks that a page names one by one. It names the rest as one range.
const MAX_UNREADABLE: usize = 20;

/// The most bytes of hooks that are read to identify delivery rows.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The oldest delivery rows, which can outlast the history of their hooks.
#[derive(Default)]
pub(crate) struct QueuedRows {
    pub(crate) by_hook: BTreeMap<HookId, Vec<(DeliveryKey, DeliveryRow)>>,
    /// Whether the store has no other row.
    pub(crate) is_complete: bool,
}

/// The inputs of a read, other than the store.
pub(crate) struct HistoryView {
    pub(crate) mark: Seq,
    pub(crate) erased: Erased,
    pub(crate) last_erased: LastErased,
    pub(crate) sources: Arc<SourceSet>,
    /// False if the list of skipped deliveries is empty, which saves a read for each hook.
    pub(crate) has_skips: bool,
}

impl HistoryView {
    /// Reads each row's hook too, because a row does not have its id.
    pub(crate) fn queued_rows(
        &self,
        store: &dyn Moment,
        limit: usize,
    ) -> Result<QueuedRows, KvError> {
        let start = DeliveryKey::of_hook(Seq::FIRST).start;
        let end = DeliveryKey::of_hook(self.mark.plus(1)).start;
        let page = store.scan(scan(Cf::Deliveries, start..end, limit))?;

        let mut rows = QueuedRows::default();
        let mut bytes = 0;
        for (key, row) in &page.pairs {
            let Some(key) = DeliveryKey::decode(key) else { continue };
            let hook = store.get(Cf::Hooks, &HookKey(key.seq).encode())?.unwrap_or_default();
            bytes += hook.len();
            // Either return leaves `is_complete` false.
            if bytes > MAX_QUEUED_BYTES {
                return Ok(rows);
            }
            let Ok(hook) = Envelope::decode(&hook) else { return Ok(rows) };
            rows.by_hook.entry(hook.id).or_default().push((key, decode_row(row)));
        }
        Ok(QueuedRows { is_complete: !page.more, ..rows })
    }

    pub(crate) fn hook(
        &self,
        store: &dyn Moment,
        id: HookId,
    ) -> Result<Option<HistoryEntry>, KvError> {
        let rows = rows_of_hook(store, id)?;
        self.entry(store, id, self.decode(id, &rows))
    }

    /// Like [`Self::hook`] for each id, with one read for hooks that arrived close together.
    pub(crate) fn hooks(
        &self,
        store: &dyn Moment,
        ids: &[HookId],
    ) -> Result<Vec<Option<HistoryEntry>>, KvError> {
        let mut unread: BTreeSet<_> = ids.iter().copied().collect();
        let mut entries = BTreeMap::new();
        while let (Some(first), Some(last)) = (unread.first(), unread.last()) {
            let mut range = HistoryKey::of_hook(*first).start..HistoryKey::of_hook(*last).end;
            let chunk = HookChunk::take(store, &mut range, Direction::Forward, CHUNK_ROWS)?;

            let ahead = chunk.read_ahead(store);
            for (id, rows) in chunk.hooks().filter(|(id, _)| unread.contains(id)) {
                entries.insert(id, self.entry(&ahead, id, self.decode(id, rows))?);
            }

            // History lacks the other ids that the chunk has passed.
            while let Some(id) = unread.first().copied()
                && HistoryKey::of_hook(id).start < range.start
            {
                unread.remove(&id);
                entries.entry(id).or_insert(None);
            }
        }

        // An id that occurs twice is read again.
        ids.iter().map(|id| entries.remove(id).map_or_else(|| self.hook(store, *id), Ok)).collect()
    }

    pub(super) fn entry(
        &self,
        store: &dyn Moment,
        id: HookId,
        mut rows: HookRows<'_>,
    ) -> Result<Option<HistoryEntry>, KvError> {
        if self.has_skips {
            rows.skips = SkippedDelivery::read_of_hook(store, id)?;
        }
        let mut entry = HistoryEntry::read(store, &self.sources, id, &rows)?;
        if let Some(entry) = &mut entry
            && is_id_erased_at(store, self.last_erased, id)?
        {
            entry.erase();
        }
        Ok(entry)
    }

    /// A search by key first returns the hooks that point reads find. Its scan then skips them.
    pub(crate) fn page(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        cursor: Option<HistoryCursor>,
        limit: usize,
    ) -> Result<EntryPage, KvError> {
        let mut page = EntryPage::default();
        let looked_up = self.look_up(store, query, limit)?;
        if cursor.is_none() {
            for id in looked_up.iter().rev() {
                self.add(store, query, *id, &rows_of_hook(store, *id)?, &mut page)?;
            }
            if !page.hooks.is_empty() {
                // Unless the key is the id of a found hook, the next page scans for further matches.
                if !page.hooks.iter().any(|hook| query.names(hook.id)) {
                    page.next_cursor = Some(HistoryCursor { before: None });
                }
                return Ok(page);
            }
        }

        let (since_ms, until_ms) = query.times().into_inner();
        let mut range = HistoryKey::between(since_ms, until_ms);
        if let Some(before) = cursor.and_then(|cursor| cursor.before) {
            range.end = range.end.min(HistoryKey::of_hook(before).start);
        }

        let mut cost = 0;
        let mut reached_ms = None;
        let scanned = each_hook(store, range, |store, id, rows| {
            reached_ms = Some(id.at_ms());
            if !looked_up.contains(&id) {
                cost += self.add(store, query, id, rows, &mut page)?;
            }
            Ok(stop_if(page.hooks.len() >= limit || cost >= PAGE_COST))
        });

        match (scanned, reached_ms) {
            (Ok(stopped_at), _) => {
                page.next_cursor = stopped_at.map(|id| HistoryCursor { before: Some(id) });
            }
            // Keep the hooks that were read before the corrupt row, and report all older ones as unreadable.
            (Err(error), Some(reached_ms)) if error.class == FailureClass::Corruption => {
                page.unreadable.push(Unreadable::new(since_ms, reached_ms, error.to_string()));
            }
            (Err(error), _) => return Err(error),
        }
        Ok(page)
    }

    /// Returns the sources, tenants, event types and sinks of the newest hooks.
    pub(crate) fn values(&self, store: &dyn Moment) -> Result<HistoryValues, KvError> {
        let mut values = HistoryValues::default();
        let mut hooks = 0;
        each_hook(store, HistoryKey::all(), |_, id, rows| {
            if let Some((_, hook)) = self.decode(id, rows).summaries.first() {
                values.sources.insert(hook.source_id.to_owned());
                values.tenants.insert(hook.tenant.to_owned());
                values.event_types.extend(hook.event_type.map(str::to_owned));
                values.sinks.extend(hook.sinks.iter().map(|sink| sink.id.to_string()));
            }
            hooks += 1;
            Ok(stop_if(hooks >= VALUES_HOOKS))
        })?;
        Ok(values)
    }

    /// Adds the hook to the page if it matches. Returns the cost.
    fn add(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        id: HookId,
        rows: &[Pair],
        page: &mut EntryPage,
    ) -> Result<usize, KvError> {
        // Testing the queue costs much less than assembling the hook.
        if let Some(wanted) = query.outcome.filter(|_| query.wants_unfinished())
            && !has_queued_row(store, rows, wanted)?
        {
            return Ok(1);
        }

        let Some(rows) = self.decode_admitted(query, id, rows, &mut page.unreadable) else {
            return Ok(1);
        };
        let entry = self.entry(store, id, rows)?;
        page.hooks.extend(entry.filter(|entry| entry.has_deliveries(query, &self.sources)));
        Ok(ENTRY_COST)
    }

    /// Returns `None` if the hook's summary does not match. A hook that may match and has an undecodable row is added to
    /// `unreadable`.
    pub(super) fn decode_admitted<'a>(
        &self,
        query: &HistoryQuery,
        id: HookId,
        rows: &'a [Pair],
        unreadable: &mut Vec<Unreadable>,
    ) -> Option<HookRows<'a>> {
        let rows = self.decode(id, rows);
        if rows.summaries.first().is_some_and(|(_, summary)| !query.admits(id, summary)) {
            return None;
        }

        if rows.has_undecodable {
            report_unreadable(id, unreadable);
        }
        Some(rows)
    }

    /// Decodes the visible rows of a hook.
    fn decode<'a>(&self, id: HookId, rows: &'a [Pair]) -> HookRows<'a> {
        let mut hook = HookRows::default();
        for (key, value) in rows {
            if let Some((seq, part)) = HistoryKey::decode_after_id(key)
                && seq <= self.mark
                && add_row(&mut hook, seq, part, value).is_none()
            {
                hook.has_undecodable = true;
            }
        }
        hook.summaries.retain(|(_, summary)| !self.erased.covers(summary.tenant, id.at_ms()));
        hook
    }

    /// Returns the hooks that the query's key names as an id, or as a dedupe key that is still stored.
    fn look_up(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        limit: usize,
    ) -> Result<BTreeSet<HookId>, KvError> {
        let Some(typed) = query.key.as_deref().map(str::trim) else { return Ok(BTreeSet::new()) };
        let keys = self.possible_dedupe_keys(store, query, typed)?;

        let mut ids = BTreeSet::from_iter(typed_id(query));
        for value in store.multi_get(Cf::Index, &keys)? {
            if let Held::By(holder) = Held::read(value.as_deref()) {
                ids.insert(holder.original);
            }
        }
        // The scan finds every one that does not fit in a page.
        Ok(ids.into_iter().rev().take(limit).collect())
    }

    /// Returns the index keys under which `typed` could be stored.
    fn possible_dedupe_keys(
        &self,
        store: &dyn Moment,
        query: &HistoryQuery,
        typed: &str,
    ) -> Result<Vec<Vec<u8>>, KvError> {
        let encode = |tenant: &str, source_id: &str, key: &str| {
            DedupeKey::new(tenant, source_id, key.as_bytes()).map(|key| key.encode())
        };

        // An idempotency key names its tenant and its source.
        let mut keys = Vec::new();
        if let [tenant, source_id, key] = *typed.splitn(3, ':').collect::<Vec<_>>() {
            keys.extend(encode(tenant, source_id, key));
        }

        // A plain dedupe key can belong to any source that deduplicates.
        let tenants = match &query.tenant_id {
            Some(tenant) => vec![tenant.clone()],
            None => stored_tenants(store)?,
        };
        let sources = || {
            self.sources.sources.iter().filter(|source| {
                source.dedupe.is_some()
                    && query.source_id.as_ref().is_none_or(|id| *id == source.id)
            })
        };

        // First each source's own tenant, and then those that a URL can name.
        let own = sources().map(|source| (source.tenant.as_str(), source));
        let shared = sources().filter(|source| source.tenant == DEFAULT_TENANT);
        let named =
            shared.flat_map(|source| tenants.iter().map(move |tenant| (tenant.as_str(), source)));
        for (tenant, source) in own.chain(named).take(MAX_LOOKUPS) {
            keys.extend(encode(tenant, &source.id, typed));
        }
        Ok(keys)
    }
}

/// Whether the hook with these rows of history has a delivery in the queue with this outcome.
fn has_queued_row(store: &dyn Moment, rows: &[Pair], wanted: Outcome) -> Result<bool, KvError> {
    let mut previous = None;
    for seq in seqs_of(rows).filter(|seq| previous.replace(*seq) != Some(*seq)) {
        let queued = store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), usize::MAX))?;
        if queued.pairs.iter().any(|(_, row)| Outcome::of_row(&decode_row(row)) == wanted) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn rows_of_hook(store: &dyn Moment, id: HookId) -> Result<Vec<Pair>, KvError> {
    Ok(store.scan(scan(FAMILY, HistoryKey::of_hook(id), usize::MAX))?.pairs)
}

/// Decodes one row into `hook`. Returns `None` if it cannot be decoded.
fn add_row<'a>(hook: &mut HookRows<'a>, seq: Seq, part: Part, value: &'a [u8]) -> Option<()> {
    match part {
        Part::Summary => hook.summaries.push((seq, Summary::decode(value)?)),
        Part::End { sink } => {
            hook.ends.push((
                DeliveryKey { seq, sink },
                End::decode(value)?,
                End::successor_in(value),
            ));
        }
        Part::Attempt { sink, .. } => {
            hook.attempts.push((DeliveryKey { seq, sink }, Attempt::decode(value)?));
        }
    }
    Some(())
}

fn typed_id(query: &HistoryQuery) -> Option<HookId> {
    HookId::parse_typed(query.key.as_deref()?)
}

/// Returns the first tenants that have had a hook in the queue.
pub(crate) fn stored_tenants(store: &dyn Moment) -> Result<Vec<String>, KvError> {
    let rows = store.scan(scan(Cf::Tenants, TenantKey::all(), MAX_LOOKUPS))?.pairs;
    Ok(rows.into_iter().filter_map(|(_, id)| String::from_utf8(id).ok()).collect())
}

fn report_unreadable(id: HookId, ranges: &mut Vec<Unreadable>) {
    if ranges.len() >= MAX_UNREADABLE
        && let Some(last) = ranges.last_mut()
    {
        last.from = last.from.min(id.at_ms());
        last.to = last.to.max(id.at_ms());
        "the history of several hooks cannot be decoded".clone_into(&mut last.reason);
    } else {
        let reason = format!("the history of hook {id} cannot be decoded");
        ranges.push(Unreadable::new(id.at_ms(), id.at_ms(), reason));
    }
}

const fn stop_if(stops: bool) -> ControlFlow<()> {
    if stops { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

/// Visits the rows of each hook in `range`, from the newest hook. Returns the hook at which `visit` stopped, unless it is
/// the last one.
fn each_hook(
    store: &dyn Moment,
    mut range: Range<Vec<u8>>,
    mut visit: impl FnMut(&dyn Moment, HookId, &[Pair]) -> Result<ControlFlow<()>, KvError>,
) -> Result<Option<HookId>, KvError> {
    while !range.is_empty() {
        let chunk = HookChunk::take(store, &mut range, Direction::Reverse, CHUNK_ROWS)?;
        let ahead = chunk.read_ahead(store);
        let mut hooks = chunk.hooks().rev();
        while let Some((id, rows)) = hooks.next() {
            if visit(&ahead, id, rows)?.is_break() {
                let is_last = range.is_empty() && hooks.next().is_none();
                return Ok((!is_last).then_some(id));
            }
        }
    }
    Ok(None)
}
