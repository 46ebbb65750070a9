//! Selects dead letters, for a listing, a replay or an eviction. Read-only: it needs no Dispatch actor.
//!
//! A page is read newest first from the node's or a tenant's dead-letter index, and its cursor is the last row examined.
//! Newer dead letters sort before the cursor and deletions do not shift it, so a client that follows the cursors sees every
//! remaining row exactly once. A page examines a bounded number of rows, so with a narrow selection it can be short or
//! empty and still have a next cursor.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;
use std::mem::take;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;

use crate::dispatch::rows::sink_ref::is_of_sink;
use crate::dispatch::rows::stored::read_hook;
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::counters;
use crate::model::counters::Field;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::Envelope;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{
    CounterKey, DeadByTenantKey, DeadKey, DeadValue, DeliveryKey, HookKey, TenantKey,
    TenantNameKey, is_sentinel,
};
use crate::model::reason::class_name;
use crate::model::sink_binding::RowSink;
use crate::ports::{Direction, KvError, Moment, Pair, Scan};
use crate::sources::SourceSet;
use crate::store::damage::read_each;
use crate::store::{StoreHandle, after, scan};

/// Dead rows read at a time.
const CHUNK: usize = 512;

/// The most dead rows examined for one page.
const MAX_SCANNED: usize = 8_192;

/// The number of examined rows after which the count of a sink's dead letters stops. No counter has that number.
const MAX_COUNTED: u64 = 100_000;

/// Entries whose hooks are in memory at a time.
const CHUNK_ENTRIES: usize = 16;

/// The row after which the next page starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadCursor(pub(in crate::dispatch) DeadKey);

impl fmt::Display for DeadCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DeadKey { at_ms, seq, sink } = self.0;
        write!(f, "{at_ms}.{}.{sink}", seq.0)
    }
}

/// The text is not a valid dead-letter cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid dead-letter cursor")]
pub struct NoDeadCursor;

impl FromStr for DeadCursor {
    type Err = NoDeadCursor;

    fn from_str(text: &str) -> Result<Self, NoDeadCursor> {
        let cursor = parse_dead_key(text).map(Self).ok_or(NoDeadCursor)?;
        // Accept only the canonical form.
        if cursor.to_string() == text { Ok(cursor) } else { Err(NoDeadCursor) }
    }
}

fn parse_dead_key(text: &str) -> Option<DeadKey> {
    let mut parts = text.split('.');
    let at_ms = parts.next()?.parse().ok()?;
    let seq = Seq(parts.next()?.parse().ok()?);
    let sink = parts.next()?.parse().ok()?;
    Some(DeadKey { at_ms, seq, sink })
}

/// A page of dead letters, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetters {
    /// The number of matches if the selection has a sink. Otherwise the dead letters of the node, or of the selection's tenant.
    pub total: u64,
    /// The count of the matches has stopped early.
    pub is_total_partial: bool,
    pub entries: Vec<DeadEntry>,
    /// The cursor of the next page; `None` on the last page.
    pub next: Option<DeadCursor>,
}

/// One dead letter, without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadEntry {
    /// Empty if the hook cannot be read.
    pub id: String,
    /// Empty if neither the hook nor the row provides it.
    pub source_id: String,
    pub tenant_id: String,
    pub seq: Seq,
    /// Unix milliseconds; `None` if the hook cannot be read.
    pub received_at_ms: Option<u64>,
    /// Unix milliseconds.
    pub dead_lettered_at_ms: u64,
    /// The size of the body in bytes, or of the stored hook if it cannot be decoded.
    pub size: u64,
    pub content_type: Option<Bytes>,
    /// The error that caused the dead-lettering.
    pub reason: String,
}

/// Up to `limit` of the dead letters that match the selection, after `after`. The total and the entries come from one snapshot.
/// The selection must have no sinks.
///
/// # Errors
/// The store cannot be read.
pub async fn dead(
    store: &StoreHandle,
    selection: &Selection,
    after: Option<DeadCursor>,
    limit: usize,
) -> Result<DeadLetters, KvError> {
    Ok(dead_with_rows(store, selection, None, after, limit).await?.0)
}

/// The sink index of a dead letter, its delivery row if that can be read, and its hook's event type.
pub(crate) type DeadRow = (u16, Option<DeliveryRow>, Option<String>);

/// Like [`dead`], and also returns the row of each entry. The selection's sinks and the event types need `sources`.
pub(crate) async fn dead_with_rows(
    store: &StoreHandle,
    selection: &Selection,
    sources: Option<Arc<SourceSet>>,
    after: Option<DeadCursor>,
    limit: usize,
) -> Result<(DeadLetters, Vec<DeadRow>), KvError> {
    let selection = selection.clone();
    store
        .read_snapshot(move |store| list(store, &selection, sources.as_deref(), after, limit))
        .await
}

fn list(
    store: &dyn Moment,
    selection: &Selection,
    sources: Option<&SourceSet>,
    after: Option<DeadCursor>,
    limit: usize,
) -> Result<(DeadLetters, Vec<DeadRow>), KvError> {
    let Some(search) = DeadLetterSearch::new(store, selection, sources, Direction::Reverse)? else {
        return Ok(Default::default());
    };
    let DeadTotal { rows: total, is_partial: is_total_partial } = search.total()?;

    let event_type =
        |hook: &Envelope| sources?.sources.get(&hook.source_id)?.selector().event_type(hook);
    let DeadPage { found, next, .. } = search.page(after, limit)?;
    let mut entries = Vec::with_capacity(found.len());
    for chunk in found.chunks(CHUNK_ENTRIES) {
        entries.extend(read_entries(store, chunk, &event_type)?);
    }
    let (entries, rows) = entries.into_iter().unzip();
    Ok((DeadLetters { total, is_total_partial, entries, next }, rows))
}

/// See [`DeadLetters::total`].
struct DeadTotal {
    rows: u64,
    is_partial: bool,
}

/// The matches among some rows of the index.
#[derive(Default)]
pub(crate) struct DeadPage {
    pub(crate) found: Vec<DeadIndexEntry>,
    /// The number of rows that were examined, and the last of them.
    pub(crate) examined: u64,
    pub(crate) last: Option<DeadCursor>,
    /// The same as `last`, if rows may follow it.
    pub(crate) next: Option<DeadCursor>,
}

/// Up to `limit` matches after `after`, read without a snapshot. Without `sources`, the selection's sinks are left to the caller.
pub(crate) async fn find(
    store: &StoreHandle,
    selection: &Selection,
    sources: Option<Arc<SourceSet>>,
    direction: Direction,
    after: Option<DeadCursor>,
    limit: usize,
) -> Result<DeadPage, KvError> {
    let selection = selection.clone();
    let page = move |store: &dyn Moment| {
        let search = DeadLetterSearch::new(store, &selection, sources.as_deref(), direction)?;
        search.map_or_else(|| Ok(DeadPage::default()), |search| search.page(after, limit))
    };
    store.read_live(page).await
}

/// Returns the index entries of those of these rows that are dead letters.
pub(crate) async fn find_rows(
    store: &StoreHandle,
    rows: &[DeliveryKey],
) -> Result<Vec<DeadIndexEntry>, KvError> {
    let keys = || rows.iter().map(|key| key.encode().to_vec()).collect();
    let values = store.read_each(Cf::Deliveries, keys).await?;
    let dead_key = |(&DeliveryKey { seq, sink }, value): (_, Option<Vec<u8>>)| {
        let row = DeliveryRow::decode(&value?).ok()?;
        (row.state == RowState::Dead).then_some(DeadKey { at_ms: row.at_ms, seq, sink })
    };
    let dead: Vec<_> = rows.iter().zip(values).filter_map(dead_key).collect();

    let keys = || dead.iter().map(|key| key.encode().to_vec()).collect();
    let values = store.read_each(Cf::Index, keys).await?;
    let entry =
        |(key, value): (_, Option<Vec<u8>>)| Some(DeadIndexEntry::new(key, Some(&value?), None));
    Ok(dead.into_iter().zip(values).filter_map(entry).collect())
}

/// The time of the newest dead letter, which bounds a replay. The current time would be wrong if the clock has been set back since.
pub(crate) async fn newest_ms(store: &StoreHandle) -> Result<u64, KvError> {
    let newest = find(store, &Selection::default(), None, Direction::Reverse, None, 1).await?;
    Ok(newest.found.first().map_or(0, |dead| dead.key.at_ms))
}

/// The index entry of a dead letter.
#[derive(Clone)]
pub(crate) struct DeadIndexEntry {
    pub(crate) key: DeadKey,
    pub(crate) source_id: String,
    /// Empty if the hook could not be read.
    pub(crate) hook_id: String,
    pub(crate) tenant: Option<TenantOrd>,
}

impl DeadIndexEntry {
    /// The cursor that resumes after this row.
    pub(crate) const fn cursor(&self) -> DeadCursor {
        DeadCursor(self.key)
    }

    /// An entry whose value is missing or undecodable still counts as a dead letter.
    fn new(key: DeadKey, value: Option<&[u8]>, tenant: Option<TenantOrd>) -> Self {
        let value = value.and_then(DeadValue::decode);
        let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
        Self {
            key,
            source_id: text(value.map(|value| value.source_id)),
            hook_id: text(value.map(|value| value.hook_id)),
            tenant: tenant.or_else(|| value.and_then(|value| value.tenant)),
        }
    }
}

/// A scan of the dead letters that match a selection.
struct DeadLetterSearch<'a> {
    store: &'a dyn Moment,
    selection: &'a Selection,
    /// Set if the search selects by sink.
    sources: Option<&'a SourceSet>,
    /// The tenant whose index is read; `None` for the node's index.
    tenant: Option<TenantOrd>,
    /// Forward is oldest first.
    direction: Direction,
}

impl<'a> DeadLetterSearch<'a> {
    /// Returns `None` for a tenant without an ordinal, which has never had a hook.
    fn new(
        store: &'a dyn Moment,
        selection: &'a Selection,
        sources: Option<&'a SourceSet>,
        direction: Direction,
    ) -> Result<Option<Self>, KvError> {
        let mut tenant = None;
        if let Some(id) = &selection.tenant_id {
            let stored = store.get(Cf::Tenants, &TenantNameKey(id).encode())?;
            tenant = stored.as_deref().and_then(TenantNameKey::read_value);
            if tenant.is_none() {
                return Ok(None);
            }
        }
        let sources = sources.filter(|_| !selection.sinks.is_empty());
        Ok(Some(Self { store, selection, sources, tenant, direction }))
    }

    fn total(&self) -> Result<DeadTotal, KvError> {
        if self.sources.is_some() {
            return self.count_matches();
        }
        let key = CounterKey { tenant: self.tenant.unwrap_or(TenantOrd::NODE), field: Field::Dead };
        let stored = self.store.get(Cf::Counters, &key.encode())?;
        let rows = stored.and_then(|stored| counters::read(&stored)).unwrap_or(0);
        Ok(DeadTotal { rows: u64::try_from(rows).unwrap_or(0), is_partial: false })
    }

    fn count_matches(&self) -> Result<DeadTotal, KvError> {
        let (mut rows, mut examined) = (0, 0);
        let mut after = None;
        loop {
            let page = self.page(after, usize::MAX)?;
            rows += page.found.len() as u64;
            examined += page.examined;
            after = page.next;
            if after.is_none() || examined >= MAX_COUNTED {
                return Ok(DeadTotal { rows, is_partial: after.is_some() });
            }
        }
    }

    /// Returns up to `limit` matches.
    fn page(&self, after: Option<DeadCursor>, limit: usize) -> Result<DeadPage, KvError> {
        let mut result = DeadPage { last: after, ..DeadPage::default() };
        let mut range = self.range(after);
        let mut scanned = 0;
        while result.found.len() < limit && scanned < MAX_SCANNED {
            // If every row matches, read no more than are needed.
            let wanted = limit - result.found.len();
            let max_rows = if self.is_selective() { CHUNK } else { CHUNK.min(wanted) };
            let forward = scan(Cf::Index, range.clone(), max_rows);
            let page = self.store.scan(Scan { direction: self.direction, ..forward })?;
            scanned += page.pairs.len();

            let rows = self.decode(&page.pairs)?;
            let matches = self.matches(&rows)?;
            for (row, is_match) in rows.into_iter().zip(matches) {
                if result.found.len() == limit {
                    return Ok(DeadPage { next: result.last, ..result });
                }
                result.examined += 1;
                result.last = Some(row.cursor());
                if is_match {
                    result.found.push(row);
                }
            }

            match page.pairs.last() {
                Some((last, _)) if page.more => self.narrow_past(&mut range, last),
                Some(_) | None => return Ok(result),
            }
        }
        Ok(DeadPage { next: result.last, ..result })
    }

    /// Whether the selection can reject rows within the key range.
    fn is_selective(&self) -> bool {
        let Selection { source_id, reason, ids, .. } = self.selection;
        source_id.is_some() || reason.is_some() || !ids.is_empty() || self.sources.is_some()
    }

    /// The key range of the rows after `after` that are within the selection's time range.
    fn range(&self, after: Option<DeadCursor>) -> Range<Vec<u8>> {
        let (from_ms, until_ms) = self.selection.times().into_inner();
        let mut range = match self.tenant {
            None => DeadKey::died_between(from_ms, until_ms),
            Some(tenant) => DeadByTenantKey::died_between(tenant, from_ms, until_ms),
        };
        if let Some(DeadCursor(key)) = after {
            let behind = match self.tenant {
                None => key.encode().to_vec(),
                Some(tenant) => key.by_tenant(tenant).encode().to_vec(),
            };
            self.narrow_past(&mut range, &behind);
        }
        range
    }

    /// Narrows `range` to the keys that follow `key` in scan order.
    fn narrow_past(&self, range: &mut Range<Vec<u8>>, key: &[u8]) {
        match self.direction {
            Direction::Forward => range.start = after(key).max(take(&mut range.start)),
            Direction::Reverse => range.end = key.to_vec().min(take(&mut range.end)),
        }
    }

    /// A tenant's index has only keys, so the values are read from the node's index.
    fn decode(&self, pairs: &[Pair]) -> Result<Vec<DeadIndexEntry>, KvError> {
        let Some(tenant) = self.tenant else {
            let real = pairs.iter().filter(|(key, value)| !is_sentinel(Cf::Index, key, value));
            let found = real.filter_map(|(key, value)| {
                Some(DeadIndexEntry::new(DeadKey::decode(key)?, Some(value), None))
            });
            return Ok(found.collect());
        };

        let keys: Vec<DeadKey> = pairs
            .iter()
            .filter_map(|(key, _)| DeadByTenantKey::decode(key).map(DeadByTenantKey::dead))
            .collect();
        let encoded: Vec<_> = keys.iter().map(|key| key.encode().to_vec()).collect();
        let values = self.store.multi_get(Cf::Index, &encoded)?;
        let found = keys.into_iter().zip(values);
        Ok(found
            .map(|(key, value)| DeadIndexEntry::new(key, value.as_deref(), Some(tenant)))
            .collect())
    }

    /// Whether each row matches the selection's source, ids, reason and sinks.
    fn matches(&self, rows: &[DeadIndexEntry]) -> Result<Vec<bool>, KvError> {
        let mut matches = Vec::with_capacity(rows.len());
        for row in rows {
            matches
                .push(self.selection.admits_source(&row.source_id) && self.has_selected_id(row)?);
        }
        if self.selection.reason.is_none() && self.sources.is_none() {
            return Ok(matches);
        }

        // The reason and the sink are only in the delivery row, which is read for the rows that still match.
        let candidates = rows.iter().zip(&matches).filter(|(_, is_match)| **is_match);
        let keys: Vec<_> = candidates.map(|(row, _)| row.key.row().encode().to_vec()).collect();
        let mut stored = read_each(self.store, Cf::Deliveries, &keys)?.into_iter();
        for (entry, is_match) in rows.iter().zip(&mut matches).filter(|(_, is_match)| **is_match) {
            let row = stored.next().flatten();
            *is_match = self.has_selected_sink(entry, row.as_deref())
                && self.selection.reason.is_none_or(|class| class_name(&reason(row)) == class);
        }
        Ok(matches)
    }

    /// A dead letter matches the sink that a listing shows for it, also if that sink is gone or the row is unreadable.
    fn has_selected_sink(&self, entry: &DeadIndexEntry, row: Option<&[u8]>) -> bool {
        let Some(sources) = self.sources else { return true };
        let row = row.and_then(|row| DeliveryRow::decode(row).ok());
        let sink = sink_of_dead_row(entry.key.sink, row.as_ref());
        self.selection.sinks.iter().any(|id| is_of_sink(sources, &entry.source_id, sink, id))
    }

    fn has_selected_id(&self, row: &DeadIndexEntry) -> Result<bool, KvError> {
        if self.selection.ids.is_empty() || !row.hook_id.is_empty() {
            return Ok(self.selection.admits_id(&row.hook_id));
        }
        // The entry of a hook that was unreadable has no id, but a restore may have repaired the hook since.
        let hook = read_hook(self.store, row.key.seq)?;
        Ok(hook.is_some_and(|hook| self.selection.admits_id(hook.id.as_str())))
    }
}

/// The sink of a dead letter. Without a readable row, only its position is known.
pub(crate) fn sink_of_dead_row(index: u16, row: Option<&DeliveryRow>) -> RowSink<'_> {
    match row {
        Some(row) => RowSink::of(index, row),
        None => RowSink { index, module: None, name: None, digest: None },
    }
}

/// Reads the rows, hooks and tenant names of these dead letters.
fn read_entries(
    store: &dyn Moment,
    found: &[DeadIndexEntry],
    event_type: &dyn Fn(&Envelope) -> Option<String>,
) -> Result<Vec<(DeadEntry, DeadRow)>, KvError> {
    let row_keys: Vec<_> = found.iter().map(|dead| dead.key.row().encode().to_vec()).collect();
    let hook_keys: Vec<_> =
        found.iter().map(|dead| HookKey(dead.key.seq).encode().to_vec()).collect();
    let rows = read_each(store, Cf::Deliveries, &row_keys);
    let hooks = read_each(store, Cf::Hooks, &hook_keys);

    let mut tenant_names = BTreeMap::new();
    for tenant in found.iter().filter_map(|dead| dead.tenant) {
        if let Entry::Vacant(name) = tenant_names.entry(tenant) {
            name.insert(store.get(Cf::Tenants, &TenantKey(tenant).encode())?);
        }
    }

    let mut entries = Vec::with_capacity(found.len());
    for ((dead, row), hook) in found.iter().zip(rows?).zip(hooks?) {
        let name = dead.tenant.and_then(|tenant| tenant_names.get(&tenant)).cloned().flatten();
        let decoded = row.as_deref().and_then(|row| DeliveryRow::decode(row).ok());
        let stored_size = hook.as_ref().map_or(0, Vec::len);
        let envelope = hook.and_then(|hook| Envelope::decode_shared(&Bytes::from(hook)).ok());
        let dead_row = (dead.key.sink, decoded, envelope.as_ref().and_then(event_type));
        entries.push((entry(dead, row, envelope, stored_size, name), dead_row));
    }
    Ok(entries)
}

/// `stored_size` and `tenant` stand in for a hook that cannot be decoded.
fn entry(
    dead: &DeadIndexEntry,
    row: Option<Vec<u8>>,
    envelope: Option<Envelope>,
    stored_size: usize,
    tenant: Option<Vec<u8>>,
) -> DeadEntry {
    let tenant = tenant.map(|tenant| String::from_utf8_lossy(&tenant).into_owned());
    let size = envelope.as_ref().map_or(stored_size, |envelope| envelope.body.len());
    DeadEntry {
        id: dead.hook_id.clone(),
        source_id: dead.source_id.clone(),
        tenant_id: match &envelope {
            Some(envelope) => envelope.tenant().to_owned(),
            None => tenant.unwrap_or_default(),
        },
        seq: dead.key.seq,
        received_at_ms: envelope.as_ref().map(|envelope| envelope.received_at_ms),
        dead_lettered_at_ms: dead.key.at_ms,
        size: u64::try_from(size).unwrap_or(u64::MAX),
        content_type: envelope.and_then(|envelope| envelope.content_type),
        reason: reason(row),
    }
}

fn reason(row: Option<Vec<u8>>) -> String {
    match row.map(|row| DeliveryRow::decode(&row)) {
        Some(Ok(row)) => row.error.unwrap_or_default(),
        Some(Err(error)) => format!("{}: {error}", error.as_str()),
        None => "its row is missing".to_owned(),
    }
}
