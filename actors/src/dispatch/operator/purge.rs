//! Purges a tenant's rows on an operator's request, one chunk at a time, interleaved with other work.
//!
//! The purge runs in Dispatch, because Dispatch is the only actor that moves rows: between a scan and the batch that
//! deletes its results, no row can be claimed, settled or dead-lettered. A claim is dropped from memory before its row is
//! deleted, so the result of an attempt in progress is discarded. The sink may still receive the hook.
//!
//! A row that waits in an ordering lane counts as pending. Deleting a head advances its lane, without waiting for an
//! attempt of that head to end.
//!
//! Dispatch keeps no state for a purge. A purge scans the chosen states in rounds, and each chunk returns the cursor of the
//! next; without a cursor it restarts and deletes what remains. It deletes only rows of hooks committed before it began, so
//! it terminates under any ingest load.
//!
//! Between chunks, a row can move to a state that the round has already scanned. A round that deleted anything is therefore
//! followed by another, over the rows that dispatch wrote since the purge began, unless the round was a single chunk.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use serde_json::json;

use super::purge_cursor::{PurgeCursor, Purgeable, ranges};
use super::retry::SinkSelection;
use crate::audit::AuditHandle;
use crate::dispatch::attempt::runner::AttemptRunner;
use crate::dispatch::lanes::OrderingLanes;
use crate::dispatch::pull::leases::PullLeases;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::inflight::InflightRows;
use crate::dispatch::rows::lane_index::{heads_of, lane_of_head};
use crate::dispatch::rows::sink_ref::is_of_sink;
use crate::dispatch::rows::stored::{decode_row, read_hook, source_of};
use crate::model::audit::Entry;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::erase::Erased;
use crate::model::history::{End, Ending};
use crate::model::ids::{HookId, Seq, TenantOrd};
use crate::model::keys::{
    ClaimedKey, ClearedKey, DeadByTenantKey, DeliveryKey, HookKey, LaneKey, SizeValue, TenantKey,
};
use crate::model::ops::{Claimed, Member, Ops};
use crate::model::sink_binding::RowSink;
use crate::ports::{KvError, Moment};
use crate::queue::closed_through;
use crate::queue::received_through;
use crate::queue::reclaim::Owed;
use crate::sources::SourceSet;
use crate::store::damage::{or_empty, read_each};
use crate::store::{RowWriter, StoreHandle, after, scan};

/// Rows removed in one batch.
pub(crate) const CHUNK: usize = 500;

/// The most pages read for one chunk; rows of newer hooks may have to be skipped.
const MAX_SCANS: usize = 8;

/// The preallocation of a batch for each row, in changes and in bytes.
const CHANGES_PER_ROW: usize = 6;
const BYTES_PER_ROW: usize = 160;

/// A request for one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeStep {
    pub tenant: TenantOrd,
    pub states: BTreeSet<Purgeable>,
    /// The cursor that the previous chunk returned; `None` starts a purge.
    pub cursor: Option<PurgeCursor>,
}

/// Rows removed, by the state they were in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    pub pending: u64,
    pub inflight: u64,
    pub dead: u64,
}

/// The result of one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PurgeChunk {
    pub purged: Purged,
    /// `None` once the purge is complete.
    pub next: Option<PurgeCursor>,
}

impl Purged {
    pub(crate) const fn of(&self, state: Purgeable) -> u64 {
        match state {
            Purgeable::Pending => self.pending,
            Purgeable::Inflight => self.inflight,
            Purgeable::Dead => self.dead,
        }
    }

    pub const fn total(&self) -> u64 {
        self.pending + self.inflight + self.dead
    }

    pub fn add(&mut self, other: &Self) {
        self.pending += other.pending;
        self.inflight += other.inflight;
        self.dead += other.dead;
    }

    /// The audit entry, with the count for each of `states`, and the source, the sink and the hook if the purge names them.
    pub(crate) fn entry(
        &self,
        tenant_id: &str,
        states: &BTreeSet<Purgeable>,
        sinks: Option<&SinkSelection>,
        hook_id: Option<HookId>,
    ) -> Entry {
        let mut detail: Vec<_> =
            states.iter().map(|state| (state.as_str(), json!(self.of(*state)))).collect();
        if let Some(sinks) = sinks {
            for (key, name) in [("source_id", &sinks.source_id), ("sink", &sinks.sink_id)] {
                if !name.is_empty() {
                    detail.push((key, json!(name)));
                }
            }
        }
        detail.extend(hook_id.map(|id| ("id", json!(id.as_str()))));
        Entry::new("queue.purge", "queue").tenant(tenant_id).detail(detail.into_iter().collect())
    }
}

/// The parts of dispatch that a purge works on. Every outcome must have been written first.
pub(crate) struct Purger<'a> {
    pub(crate) writer: &'a mut RowWriter,
    pub(crate) audit: Option<&'a AuditHandle>,
    pub(crate) inflight: &'a mut InflightRows,
    pub(crate) leases: &'a mut PullLeases,
    pub(crate) attempts: &'a AttemptRunner,
    pub(crate) lanes: &'a mut OrderingLanes,
    pub(crate) sources: Arc<SourceSet>,
    /// The synced mark. Rows above it are not purged, because a fence may still roll them back.
    pub(crate) mark: Seq,
    pub(crate) now_ms: u64,
    /// The same time by the wall clock.
    pub(crate) shown_ms: u64,
}

impl Purger<'_> {
    /// Removes one chunk.
    ///
    /// # Errors
    /// The batch may have been applied. Claims that were dropped from memory but are still stored become due again when
    /// dispatch resynchronizes with the store.
    pub(crate) async fn step(&mut self, step: &PurgeStep) -> Result<PurgeChunk, KvError> {
        let Some(first) = step.states.first().copied() else { return Ok(PurgeChunk::default()) };
        let began = PurgeCursor::begin(step.tenant, first, self.mark, self.now_ms);
        let mut cursor = step.cursor.clone().unwrap_or(began);
        cursor.through = cursor.through.min(self.mark);
        // The clock may have been set back across a restart. Rows rescheduled since then must not be skipped.
        cursor.began_ms = cursor.began_ms.min(self.now_ms);
        let starts_round = cursor.is_at_start_of(step.tenant, first);

        let (mut chosen, resume_at) = choose(self.writer.store(), step, &cursor).await?;
        if let Some(sinks) = cursor.sinks.clone() {
            self.keep_only_sinks(&mut chosen, sinks).await?;
        }
        let purged = self.remove(step, chosen, &cursor).await?;

        // A round is repeated if rows can have moved behind its cursor: it has removed some, and had several chunks.
        let removed = cursor.removed || purged.total() > 0;
        let next = match resume_at {
            Some(ScanPosition { state, from }) => {
                Some(PurgeCursor { removed, state, from, ..cursor })
            }
            None if starts_round || !removed => None,
            None => Some(cursor.next_round(step.tenant, first)),
        };
        Ok(PurgeChunk { purged, next })
    }

    async fn keep_only_sinks(
        &self,
        chosen: &mut ChosenRows,
        sinks: SinkSelection,
    ) -> Result<(), KvError> {
        let rows = chosen.rows().collect();
        let sources = Arc::clone(&self.sources);
        let store = self.writer.store();
        let kept = store.read_live(move |store| of_sinks(store, rows, &sinks, &sources)).await?;
        chosen.retain(|row| kept.contains(&row));
        Ok(())
    }

    /// Deletes the chosen rows in one batch, with their audit entry.
    async fn remove(
        &mut self,
        step: &PurgeStep,
        chosen: ChosenRows,
        cursor: &PurgeCursor,
    ) -> Result<Purged, KvError> {
        if chosen.len() == 0 {
            return Ok(Purged::default());
        }

        // A hook is deleted with its last obligation.
        let seqs: BTreeSet<Seq> = chosen.rows().map(|row| row.seq).collect();
        let store = self.writer.store();
        let rows = ExistingRows::read(store, &chosen).await?;
        let obligations = Owed::look(store, &seqs).await?;
        let mut ops = Ops::with_capacity(CHUNK * CHANGES_PER_ROW, CHUNK * BYTES_PER_ROW);
        let markers = chosen.remove(step.tenant, &rows, &mut ops);
        obligations.clear(&chosen.rows().collect(), markers, &mut ops);

        // The history records the end of each row, except in an erase, which deletes the history too.
        let tenant_id = tenant_id(store, step.tenant)?;
        if store.keeps_history && closed_through(store, &tenant_id)? != Some(Erased::EVERYTHING) {
            let ids = hook_ids(store, seqs).await?;
            let end = End { ending: Ending::Purged, at_ms: self.shown_ms };
            for row in rows.sizes.keys() {
                if let Some(id) = ids.get(&row.seq) {
                    end.write(*id, *row, ops.batch_mut());
                }
            }
        }

        // Drop the claims before the write, so that no result of theirs is settled from here on.
        let keys: BTreeSet<ClaimedKey> = chosen.claimed.iter().map(Claimed::key).collect();
        self.attempts.take_queued(&keys);
        for claimed in &chosen.claimed {
            self.inflight.remove(claimed);
            self.leases.remove(claimed.row());
        }

        let hook_id = cursor.hook.as_ref().map(|hook| hook.id);
        let entry = chosen.counts().entry(&tenant_id, &step.states, cursor.sinks.as_ref(), hook_id);
        self.writer.commit_or_apply(self.audit, ops.finish(), vec![entry]).await?;
        obligations.recheck(self.writer).await;
        self.lanes.queue_check(rows.lanes);
        Ok(chosen.counts())
    }
}

/// The position at which the scan of a round continues.
struct ScanPosition {
    state: Purgeable,
    /// The first index key that has not been examined.
    from: Vec<u8>,
}

/// The index entries of the rows to remove.
#[derive(Debug, Default)]
struct ChosenRows {
    due: Vec<DueRow>,
    members: Vec<Member>,
    claimed: Vec<Claimed>,
    dead: Vec<DeadByTenantKey>,
}

impl ChosenRows {
    fn len(&self) -> usize {
        self.due.len() + self.members.len() + self.claimed.len() + self.dead.len()
    }

    fn rows(&self) -> impl Iterator<Item = DeliveryKey> {
        let due = self.due.iter().map(|due| due.key.row());
        let claimed = self.claimed.iter().map(Claimed::row);
        let members = self.members.iter().map(|member| member.key.row());
        due.chain(members).chain(claimed).chain(self.dead.iter().map(|key| key.dead().row()))
    }

    fn retain(&mut self, keeps: impl Fn(DeliveryKey) -> bool) {
        self.due.retain(|due| keeps(due.key.row()));
        self.members.retain(|member| keeps(member.key.row()));
        self.claimed.retain(|claimed| keeps(claimed.row()));
        self.dead.retain(|key| keeps(key.dead().row()));
    }

    fn counts(&self) -> Purged {
        let count = |rows: usize| u64::try_from(rows).unwrap_or(u64::MAX);
        Purged {
            pending: count(self.due.len() + self.members.len()),
            inflight: count(self.claimed.len()),
            dead: count(self.dead.len()),
        }
    }

    /// Adds the row unless its hook is newer than the purge. An undecodable entry is left in place, for a full check of the
    /// store to find.
    fn take(&mut self, state: Purgeable, key: &[u8], value: &[u8], through: Seq) {
        match state {
            Purgeable::Pending => {
                // The key is a due key or a lane member's, so at most one of these decodes it.
                let due = DueRow::decode(key, value);
                self.due.extend(due.filter(|due| due.key.seq <= through));
                let member = Member::decode(key, value);
                self.members.extend(member.filter(|member| member.key.seq <= through));
            }
            Purgeable::Inflight => {
                if let (Some(key), Some(size)) = (ClaimedKey::decode(key), SizeValue::decode(value))
                    && key.seq <= through
                {
                    self.claimed.push(Claimed::new(key, size));
                }
            }
            Purgeable::Dead => {
                let row = DeadByTenantKey::decode(key).filter(|key| key.seq <= through);
                self.dead.extend(row);
            }
        }
    }

    /// Adds the deletions to `ops`. If a row is missing, only its index key is deleted.
    fn remove(&self, tenant: TenantOrd, rows: &ExistingRows, ops: &mut Ops) -> Vec<ClearedKey> {
        let mut markers = Vec::with_capacity(self.len());
        for DueRow { key, value } in &self.due {
            if rows.sizes.contains_key(&key.row()) {
                markers.push(ops.purge_due(key, *value));
            } else {
                ops.drop_due(key, *value);
            }
        }
        for member in &self.members {
            if rows.sizes.contains_key(&member.key.row()) {
                markers.push(ops.drop_member(*member));
            } else {
                ops.drop_member_key(*member);
            }
        }
        for claimed in &self.claimed {
            if rows.sizes.contains_key(&claimed.row()) {
                markers.push(ops.purge_claimed(claimed));
            } else {
                ops.drop_claim(claimed);
            }
        }
        for key in &self.dead {
            match rows.sizes.get(&key.dead().row()) {
                Some(size) => markers.push(ops.purge_dead(&key.dead(), tenant, *size)),
                None => ops.drop_dead(&key.dead(), tenant),
            }
        }

        // A lane that loses its head gets a marker, so that its next member is promoted.
        for lane in &rows.lanes {
            ops.end_lane(*lane);
            ops.mark_lane(*lane);
        }
        markers
    }
}

/// The chosen rows that exist in the store.
struct ExistingRows {
    /// The size of each row's hook.
    sizes: BTreeMap<DeliveryKey, u32>,
    /// Lanes whose heads are among them.
    lanes: Vec<LaneKey>,
}

impl ExistingRows {
    async fn read(store: &StoreHandle, chosen: &ChosenRows) -> Result<Self, KvError> {
        let keys: Vec<DeliveryKey> = chosen.rows().collect();
        let encoded = || keys.iter().map(|key| key.encode().to_vec()).collect();
        let rows = store.read_each(Cf::Deliveries, encoded).await?;

        let mut sizes = BTreeMap::new();
        let mut lanes = BTreeMap::new();
        for (key, row) in keys.into_iter().zip(rows) {
            let Some(row) = row else { continue };
            let size = match DeliveryRow::decode(&row) {
                Ok(row) => {
                    lanes.insert(key, row.lane);
                    row.size
                }
                Err(_unreadable) => hook_size(store, key.seq)?,
            };
            sizes.insert(key, size);
        }
        Ok(Self { sizes, lanes: lanes_of(store, chosen, &lanes).await? })
    }
}

/// The ids of the hooks that can be read. A corrupt hook must not prevent its own purge.
async fn hook_ids(
    store: &StoreHandle,
    seqs: BTreeSet<Seq>,
) -> Result<BTreeMap<Seq, HookId>, KvError> {
    let read = move |store: &dyn Moment| {
        let mut ids = BTreeMap::new();
        for seq in seqs {
            if let Ok(Some(hook)) = read_hook(store, seq) {
                ids.insert(seq, hook.id);
            }
        }
        Ok(ids)
    };
    store.read_live(read).await
}

/// Returns those of `rows` that belong to `sinks`. A sink that no longer exists is selected by the id that it had.
fn of_sinks(
    store: &dyn Moment,
    rows: Vec<DeliveryKey>,
    sinks: &SinkSelection,
    sources: &SourceSet,
) -> Result<BTreeSet<DeliveryKey>, KvError> {
    let keys: Vec<_> = rows.iter().map(|key| key.encode().to_vec()).collect();
    let mut selected = BTreeSet::new();
    for (key, row) in rows.into_iter().zip(read_each(store, Cf::Deliveries, &keys)?) {
        let row = decode_row(&row.unwrap_or_default());
        if source_of(store, key.seq, &row)? == sinks.source_id
            && is_of_sink(sources, &sinks.source_id, RowSink::of(key.sink, &row), &sinks.sink_id)
        {
            selected.insert(key);
        }
    }
    Ok(selected)
}

/// The tenant's id; empty if it is missing.
pub(crate) fn tenant_id(store: &StoreHandle, tenant: TenantOrd) -> Result<String, KvError> {
    let id = store.get(Cf::Tenants, &TenantKey(tenant).encode())?.unwrap_or_default();
    Ok(String::from_utf8_lossy(&id).into_owned())
}

/// The stored size of a hook, for a row that cannot be decoded.
pub(crate) fn hook_size(store: &StoreHandle, seq: Seq) -> Result<u32, KvError> {
    let hook = or_empty(store.get(Cf::Hooks, &HookKey(seq).encode()))?;
    Ok(hook.map_or(0, |hook| u32::try_from(hook.len()).unwrap_or(u32::MAX)))
}

/// The lanes whose heads are chosen. `stored_lanes` contains the lane field of each decodable row.
async fn lanes_of(
    store: &StoreHandle,
    chosen: &ChosenRows,
    stored_lanes: &BTreeMap<DeliveryKey, Option<u128>>,
) -> Result<Vec<LaneKey>, KvError> {
    // A head is either due or claimed.
    let due_heads = chosen
        .due
        .iter()
        .filter(|due| due.value.kind.is_lane_head())
        .map(|due| ClaimedKey { tenant: due.key.tenant, seq: due.key.seq, sink: due.key.sink });
    let mut lanes = Vec::new();
    let mut rows = Vec::new();
    for key in due_heads.chain(chosen.claimed.iter().map(Claimed::key)) {
        let lane = match stored_lanes.get(&key.row()) {
            Some(lane) => lane.map(|lane| LaneKey { tenant: key.tenant, lane }),
            None => lane_of_head(store, key).await?,
        };
        if let Some(lane) = lane {
            lanes.push(lane);
            rows.push(key.row());
        }
    }

    // Keep only the lanes whose stored head is that row.
    let stored_heads = heads_of(store, &lanes).await?;
    let mut ending = Vec::new();
    for ((lane, row), stored_head) in lanes.into_iter().zip(rows).zip(stored_heads) {
        if stored_head == Some(row) {
            ending.push(lane);
        }
    }
    Ok(ending)
}

/// The remainder of the range that contains `from`, and the start of the next range.
fn range_from(
    tenant: TenantOrd,
    state: Purgeable,
    from: &[u8],
) -> (Range<Vec<u8>>, Option<Vec<u8>>) {
    let mut ranges = ranges(tenant, state);
    // The first byte of a key identifies its range.
    let at = ranges.iter().position(|range| range.start.first() == from.first()).unwrap_or(0);
    let mut left = ranges.drain(at..);
    let range = left.next().unwrap_or_default();
    let start = range.start.max(from.to_vec());
    (start..range.end, left.next().map(|next| next.start))
}

/// Returns up to a chunk of rows and the position to resume at, which is `None` at the end of the last state.
async fn choose(
    store: &StoreHandle,
    step: &PurgeStep,
    cursor: &PurgeCursor,
) -> Result<(ChosenRows, Option<ScanPosition>), KvError> {
    let (mut chosen, resume_at) = next_rows(store, step, cursor).await?;
    if let Some(hook) = &cursor.hook {
        // The seqs spare the reads of all other hooks, but only the stored id is proof.
        let candidates = chosen.rows().map(|row| row.seq).filter(|seq| hook.seqs.contains(seq));
        let candidates: BTreeSet<Seq> = candidates.collect();
        let ids = hook_ids(store, candidates).await?;
        chosen.retain(|row| ids.get(&row.seq) == Some(&hook.id));
    }
    if let Some(at_ms) = cursor.received_through_ms {
        let seqs = chosen.rows().map(|row| row.seq).collect();
        let received = received_through(store, seqs, at_ms).await?;
        chosen.retain(|row| received.contains(&row.seq));
    }
    Ok((chosen, resume_at))
}

/// Like [`choose`], without the filters on the hook and on receive times.
async fn next_rows(
    store: &StoreHandle,
    step: &PurgeStep,
    cursor: &PurgeCursor,
) -> Result<(ChosenRows, Option<ScanPosition>), KvError> {
    let mut chosen = ChosenRows::default();
    let mut position = ScanPosition { state: cursor.state, from: cursor.from.clone() };
    for _ in 0..MAX_SCANS {
        let (range, next_range_start) = range_from(step.tenant, position.state, &position.from);
        position.from.clone_from(&range.start);
        let page = store.scan(scan(Cf::Index, range, CHUNK)).await?;
        for (key, value) in &page.pairs {
            if chosen.len() >= CHUNK {
                return Ok((chosen, Some(position)));
            }
            chosen.take(position.state, key, value, cursor.through);
            position.from = after(key);
        }
        if page.more {
            continue;
        }

        // This range is complete. Continue with the state's next range, or else with the next state.
        if let Some(start) = next_range_start {
            position.from = start;
        } else if let Some(&state) = step.states.iter().find(|state| **state > position.state) {
            position = ScanPosition { state, from: cursor.start_of(step.tenant, state) };
        } else {
            return Ok((chosen, None));
        }
    }
    Ok((chosen, Some(position)))
}

/// Removes one chunk of the rows of hooks up to `through`, without an fsync, on a node without the role `dispatch`, where no
/// row is claimed or moved meanwhile.
pub(crate) async fn purge_without_dispatch(
    writer: &mut RowWriter,
    step: &PurgeStep,
    through: Seq,
) -> Result<PurgeChunk, KvError> {
    let Some(first) = step.states.first().copied() else { return Ok(PurgeChunk::default()) };
    let began = || PurgeCursor::begin(step.tenant, first, through, 0);
    let mut cursor = step.cursor.clone().unwrap_or_else(began);
    cursor.through = through;
    let store = writer.store();
    let (chosen, resume_at) = choose(store, step, &cursor).await?;

    // A hook is deleted with its last obligation.
    let seqs: BTreeSet<Seq> = chosen.rows().map(|row| row.seq).collect();
    let rows = ExistingRows::read(store, &chosen).await?;
    let obligations = Owed::look(store, &seqs).await?;
    let mut ops = Ops::default();
    let markers = chosen.remove(step.tenant, &rows, &mut ops);
    obligations.clear(&chosen.rows().collect(), markers, &mut ops);
    writer.apply(ops.finish()).await?;
    obligations.recheck(writer).await;

    // No row moves, so one round is enough.
    let next = resume_at.map(|ScanPosition { state, from }| PurgeCursor { state, from, ..cursor });
    Ok(PurgeChunk { purged: chosen.counts(), next })
}
