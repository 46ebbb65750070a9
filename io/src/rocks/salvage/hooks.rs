//! Decides the state of one hook from its readable rows.
//!
//! A hook has rows in `hooks`, `deliveries` and `index`, which are always written and deleted together. If a gap affects
//! only some of these column families, the others show whether it hid a put or a delete. If it affects all three, the hook
//! is undecided unless the gap cannot have contained its fence. A lost delivery result only causes a repeated delivery.

use std::collections::BTreeMap;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::{DeliveryRow, RowState};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::{
    ArchiveKey, ClaimedKey, ClearedKey, DeadKey, DeliveryKey, DueKey, EarlyClaimedKey, EarlyDueKey,
    HookKey, LaneHeadKey, LaneHeadValue, LaneMemberKey,
};
use bytes::Bytes;

use super::format::RowVersion;
use super::gaps::{Gaps, KeySet};
use super::{HookState, SeqRanges};

/// The sink type of a rebuilt row, if no other row of its source is readable.
const DEFAULT_MODULE: &str = "Elixir.Ankusa.Sink.Http";

const REBUILT_REASON: &str = "the original reason was lost with a corrupt store";

const ENTIRE_INDEX: KeySet<'static> = KeySet::all(Cf::Index);

/// An index key that refers to a hook.
#[derive(Clone, Copy, Debug)]
pub(super) struct IndexEntry {
    pub(super) seq: Seq,
    /// 0 for a key that belongs to the hook and not to one delivery.
    sink: u16,
    /// RocksDB's sequence number of the key's version.
    sequence: u64,
    kind: EntryKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EntryKind {
    Due,
    Claimed,
    InLane([u8; 16]),
    Dead {
        at_ms: u64,
    },
    Cleared,
    Archive,
    /// The tombstone of the archive obligation.
    Archived,
}

impl IndexEntry {
    /// Returns `None` for a key that refers to no hook, and for every tombstone except that of an archive obligation.
    pub(super) fn decode(key: &[u8], version: &RowVersion) -> Option<Self> {
        let of_hook = |seq| DeliveryKey { seq, sink: 0 };
        let (row, kind) = match (*key.first()?, version.inline()) {
            (ArchiveKey::TAG, None) => (of_hook(ArchiveKey::decode(key)?.0), EntryKind::Archived),
            (_, None) => return None,
            (ArchiveKey::TAG, _) => (of_hook(ArchiveKey::decode(key)?.0), EntryKind::Archive),
            (ClearedKey::TAG, _) => (of_hook(ClearedKey::decode(key)?.seq), EntryKind::Cleared),
            (DueKey::TAG, _) => (DueKey::decode(key)?.row(), EntryKind::Due),
            (ClaimedKey::TAG, _) => (ClaimedKey::decode(key)?.row(), EntryKind::Claimed),
            (EarlyDueKey::TAG, _) => (EarlyDueKey::decode(key)?.row, EntryKind::Due),
            (EarlyClaimedKey::TAG, _) => (EarlyClaimedKey::decode(key)?.0, EntryKind::Claimed),
            (DeadKey::TAG, _) => {
                let dead = DeadKey::decode(key)?;
                (dead.row(), EntryKind::Dead { at_ms: dead.at_ms })
            }
            (LaneMemberKey::TAG, _) => {
                let member = LaneMemberKey::decode(key)?;
                (member.row(), EntryKind::InLane(member.lane.to_be_bytes()))
            }
            (LaneHeadKey::TAG, Some(head)) => {
                let lane = LaneHeadKey::decode(key)?.lane;
                (LaneHeadValue::decode(head)?.row(), EntryKind::InLane(lane.to_be_bytes()))
            }
            _other => return None,
        };
        Some(Self { seq: row.seq, sink: row.sink, sequence: version.sequence, kind })
    }

    const fn is_of_delivery(&self) -> bool {
        !matches!(self.kind, EntryKind::Cleared | EntryKind::Archive | EntryKind::Archived)
    }
}

/// The newest readable version of every key of one hook.
pub(super) struct HookEvidence<'a> {
    pub(super) seq: Seq,
    pub(super) hook: Option<RowVersion>,
    pub(super) rows: BTreeMap<u16, RowVersion>,
    pub(super) index: &'a [IndexEntry],
}

impl HookEvidence<'_> {
    fn index_has(&self, kind: EntryKind) -> bool {
        self.index.iter().any(|entry| entry.kind == kind)
    }

    /// Returns the sinks whose deliveries have an index key. A sink may repeat.
    fn indexed_sinks(&self) -> impl Iterator<Item = u16> {
        self.index.iter().filter(|entry| entry.is_of_delivery()).map(|entry| entry.sink)
    }
}

/// A hook with everything that a new store needs.
pub(super) struct RecoveredHook {
    pub(super) seq: Seq,
    pub(super) state: HookState,
    pub(super) value: Bytes,
    pub(super) envelope: Envelope,
    pub(super) rows: Vec<(u16, DeliveryRow)>,
    pub(super) archive: bool,
}

pub(super) enum HookVerdict {
    /// The hook was delivered, purged or fenced.
    Finished,
    /// The hook still had an obligation, and its value cannot be read.
    Lost,
    Recovered(Box<RecoveredHook>),
}

/// The facts about the entire store that a verdict needs.
pub(super) struct VerdictContext<'a> {
    pub(super) gaps: &'a Gaps,
    pub(super) is_catalog_complete: bool,
    /// One readable row for each source and sink, as a template for lost rows.
    pub(super) templates: BTreeMap<String, BTreeMap<u16, DeliveryRow>>,
    /// Whether the store has ever had an archive obligation.
    pub(super) archives: bool,
    /// The seqs of the catalogued segments.
    pub(super) archived: SeqRanges,
}

/// The state of the delivery to one sink.
enum DeliveryState {
    Ended,
    Stored(Box<DeliveryRow>),
    /// It has not ended, but its row is lost.
    RowLost,
}

/// The deliveries of one hook, by sink.
type Deliveries = BTreeMap<u16, DeliveryState>;

fn has_unfinished(deliveries: &Deliveries) -> bool {
    deliveries.values().any(|delivery| !matches!(delivery, DeliveryState::Ended))
}

/// The state of a hook's obligation to be archived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ArchiveObligation {
    /// The hook has been archived, or never had the obligation.
    None,
    Stored,
    /// A gap may hide its key, so the obligation is assumed.
    KeyLost,
}

impl VerdictContext<'_> {
    /// `value` is the hook's stored value, if that is readable.
    pub(super) fn decide(&self, evidence: &HookEvidence<'_>, value: Option<Bytes>) -> HookVerdict {
        let Some(hook) = &evidence.hook else { return self.decide_without_hook(evidence) };
        if hook.is_deleted() {
            return HookVerdict::Finished;
        }

        // Find the hook's obligations. It is idle if it has none, and no gap can hide one.
        let mut deliveries = self.deliveries(evidence);
        let obligation = self.archive_obligation(evidence);
        let archive = obligation != ArchiveObligation::None;
        let are_rows_lost = self.may_hide_deliveries(evidence.seq);
        let is_idle = !has_unfinished(&deliveries) && !archive && !are_rows_lost;
        if is_idle && self.explains_idle_hook(evidence, hook, &deliveries) {
            return HookVerdict::Finished;
        }

        // The hook is still needed, so it is lost unless its value can be read.
        let Some(value) = value else { return HookVerdict::Lost };
        let Ok(envelope) = Envelope::decode(&value) else { return HookVerdict::Lost };

        if are_rows_lost || is_idle {
            self.assume_deliveries(&envelope, archive, &mut deliveries);
        }
        // The deliveries to all of the assumed sinks may be known to have ended.
        if !has_unfinished(&deliveries) && !archive {
            return HookVerdict::Finished;
        }

        let has_lost_row =
            deliveries.values().any(|delivery| matches!(delivery, DeliveryState::RowLost));
        // An idle hook that nothing explains violates an invariant: either its rows or its tombstone are lost.
        let state = if is_idle || self.may_be_fenced(evidence, hook, &deliveries) {
            HookState::Undecided
        } else if has_lost_row || obligation == ArchiveObligation::KeyLost {
            HookState::Rebuilt
        } else {
            HookState::Intact
        };
        let rows = self.unfinished_rows(evidence, &envelope, deliveries);
        HookVerdict::Recovered(Box::new(RecoveredHook {
            seq: evidence.seq,
            state,
            value,
            envelope,
            rows,
            archive,
        }))
    }

    /// Decides about a seq that has delivery rows or index keys, but no version in `hooks`.
    fn decide_without_hook(&self, evidence: &HookEvidence<'_>) -> HookVerdict {
        let has_obligation = has_unfinished(&self.deliveries(evidence))
            || self.archive_obligation(evidence) == ArchiveObligation::Stored;

        // If no gap can hide the hook, it was deleted, and the rows that remain have lost their tombstones.
        let key = HookKey(evidence.seq).encode();
        let may_hide_hook = !self.is_catalog_complete
            || self.gaps.may_hide_commit(KeySet::under(Cf::Hooks, &key), evidence.seq);
        let may_hide_tombstones = self.gaps.may_hide_any(ENTIRE_INDEX)
            || self.gaps.may_hide_any(KeySet::under(Cf::Deliveries, &key));
        let was_deleted = !may_hide_hook && may_hide_tombstones;

        if has_obligation && !was_deleted { HookVerdict::Lost } else { HookVerdict::Finished }
    }

    fn archive_obligation(&self, evidence: &HookEvidence<'_>) -> ArchiveObligation {
        let seq = evidence.seq;
        // The catalogue overrules an index that may have lost the obligation's tombstone.
        if self.gaps.may_hide_any(ENTIRE_INDEX) && self.archived.contains(seq.0) {
            return ArchiveObligation::None;
        }
        if evidence.index_has(EntryKind::Archive) {
            return ArchiveObligation::Stored;
        }

        let key = ArchiveKey(seq).encode();
        let is_key_lost = self.archives
            && !evidence.index_has(EntryKind::Archived)
            && self.gaps.may_hide_commit(KeySet::under(Cf::Index, &key), seq);
        if is_key_lost { ArchiveObligation::KeyLost } else { ArchiveObligation::None }
    }

    /// Whether a delivery of `seq` may have lost both its row and its index key, and so have left no trace.
    fn may_hide_deliveries(&self, seq: Seq) -> bool {
        let key = HookKey(seq).encode();
        self.gaps.may_hide_commit(KeySet::under(Cf::Deliveries, &key), seq)
            && self.gaps.may_hide_commit(ENTIRE_INDEX, seq)
    }

    /// Whether a hook without obligations has a trace of their end, or a gap may hide its tombstone.
    fn explains_idle_hook(
        &self,
        evidence: &HookEvidence<'_>,
        hook: &RowVersion,
        deliveries: &Deliveries,
    ) -> bool {
        let has_ended = !deliveries.is_empty()
            || evidence.index_has(EntryKind::Cleared)
            || evidence.index_has(EntryKind::Archived);
        let key = HookKey(evidence.seq).encode();
        has_ended || self.gaps.may_hide_change(KeySet::under(Cf::Hooks, &key), hook.sequence)
    }

    /// Adds a delivery with a lost row for each sink that other hooks of the source have. If there are none, and the hook has
    /// neither a delivery nor an archive obligation, adds one for the first sink.
    fn assume_deliveries(&self, envelope: &Envelope, archive: bool, deliveries: &mut Deliveries) {
        if let Some(templates) = self.templates.get(&envelope.source_id) {
            for sink in templates.keys() {
                deliveries.entry(*sink).or_insert(DeliveryState::RowLost);
            }
        } else if deliveries.is_empty() && !archive {
            deliveries.insert(0, DeliveryState::RowLost);
        }
    }

    /// Returns the row of each delivery that has not ended, by sink. Lost rows are rebuilt.
    fn unfinished_rows(
        &self,
        evidence: &HookEvidence<'_>,
        envelope: &Envelope,
        deliveries: Deliveries,
    ) -> Vec<(u16, DeliveryRow)> {
        let templates = self.templates.get(&envelope.source_id);
        let mut rows = Vec::new();
        for (sink, delivery) in deliveries {
            match delivery {
                DeliveryState::Ended => {}
                DeliveryState::Stored(row) => rows.push((sink, *row)),
                DeliveryState::RowLost => {
                    let template = templates.and_then(|templates| templates.get(&sink));
                    rows.push((sink, rebuild_row(envelope, sink, template, evidence.index)));
                }
            }
        }
        rows
    }

    /// Whether the index may have lost the fence of a deleted hook, and with it the deletion of the hook's dedupe key.
    pub(super) fn index_may_miss_fence(&self, evidence: &HookEvidence<'_>) -> bool {
        evidence.index.iter().any(|entry| {
            matches!(entry.kind, EntryKind::Due | EntryKind::InLane(_) | EntryKind::Archive)
                && self.gaps.may_hide_fence(ENTIRE_INDEX, entry.sequence, evidence.seq)
        })
    }

    /// Reconciles the delivery rows with the index.
    fn deliveries(&self, evidence: &HookEvidence<'_>) -> Deliveries {
        let row_key = |sink| DeliveryKey { seq: evidence.seq, sink }.encode();
        let is_index_complete = !self.gaps.may_hide_any(ENTIRE_INDEX);
        let mut deliveries = Deliveries::new();

        // A row that a complete index does not have is stale, if a gap may hide its tombstone.
        for (&sink, version) in &evidence.rows {
            let is_stale = is_index_complete
                && !evidence.indexed_sinks().any(|indexed| indexed == sink)
                && self.gaps.may_hide_change(
                    KeySet::under(Cf::Deliveries, &row_key(sink)),
                    version.sequence,
                );
            let delivery = match version.inline() {
                Some(value) if !is_stale => match DeliveryRow::decode(value) {
                    Ok(row) => DeliveryState::Stored(Box::new(row)),
                    Err(_) => DeliveryState::RowLost,
                },
                Some(_) | None => DeliveryState::Ended,
            };
            deliveries.insert(sink, delivery);
        }

        // An index key without a row is stale if only the index has a gap. Otherwise the row is lost.
        for sink in evidence.indexed_sinks() {
            let is_stale = !is_index_complete
                && !self.gaps.may_hide_any(KeySet::under(Cf::Deliveries, &row_key(sink)));
            let delivery = if is_stale { DeliveryState::Ended } else { DeliveryState::RowLost };
            deliveries.entry(sink).or_insert(delivery);
        }
        deliveries
    }

    /// Whether a gap may hide the fence's tombstone for every remaining key of the hook.
    fn may_be_fenced(
        &self,
        evidence: &HookEvidence<'_>,
        hook: &RowVersion,
        deliveries: &Deliveries,
    ) -> bool {
        // Dispatch and the archive only see synced hooks, which are never fenced.
        let was_attempted = deliveries.values().any(|delivery| {
            matches!(delivery, DeliveryState::Stored(row) if row.attempts > 0 || row.state == RowState::Dead)
        });
        if was_attempted {
            return false;
        }

        let key = HookKey(evidence.seq).encode();
        let may_hide_fence =
            |keys: KeySet<'_>, sequence| self.gaps.may_hide_fence(keys, sequence, evidence.seq);
        let in_hooks = may_hide_fence(KeySet::under(Cf::Hooks, &key), hook.sequence);
        let in_deliveries = evidence.rows.values().all(|row| {
            row.is_deleted() || may_hide_fence(KeySet::under(Cf::Deliveries, &key), row.sequence)
        });
        let in_index = evidence.index.iter().all(|entry| match entry.kind {
            EntryKind::Due | EntryKind::InLane(_) | EntryKind::Archive => {
                may_hide_fence(ENTIRE_INDEX, entry.sequence)
            }
            EntryKind::Archived => true,
            // These keys are written only after the hook has been synced.
            EntryKind::Claimed | EntryKind::Dead { .. } | EntryKind::Cleared => false,
        });
        in_hooks && in_deliveries && in_index
    }
}

/// Builds a row from the hook, its index keys and another row for the same sink.
fn rebuild_row(
    envelope: &Envelope,
    sink: u16,
    template: Option<&DeliveryRow>,
    index: &[IndexEntry],
) -> DeliveryRow {
    let mut row =
        DeliveryRow::pending(DEFAULT_MODULE, &envelope.source_id, 0, envelope.received_at_ms);
    if let Some(template) = template {
        row.module.clone_from(&template.module);
        row.sink_name.clone_from(&template.sink_name);
        row.sink_digest = template.sink_digest;
        row.unknown.clone_from(&template.unknown);
    }

    for entry in index.iter().filter(|entry| entry.sink == sink) {
        if let EntryKind::InLane(lane) = entry.kind {
            row.lane = Some(u128::from_be_bytes(lane));
        } else if let EntryKind::Dead { at_ms } = entry.kind {
            row.state = RowState::Dead;
            row.at_ms = at_ms;
            row.error = Some(REBUILT_REASON.to_owned());
        }
    }
    row
}
