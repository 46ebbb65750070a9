//! The second pass: visits everything that a new store should contain, and builds the report.
//!
//! Counters, the index and the tenant ordinals are derived, and are not copied.

use std::collections::{BTreeMap, HashSet};
use std::io;

use ankusa_actors::model::archive::SegmentRow;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::delivery::DeliveryRow;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::erase::{EraseKey, Erased};
use ankusa_actors::model::ids::{HookId, Seq, TenantOrd};
use ankusa_actors::model::keys::{
    CounterKey, DedupeKey, DedupeValue, DeliveryKey, HookKey, META_ARCHIVE_RECONCILE,
    META_FORMAT_VERSION, META_MIGRATION, META_NEXT_ORD, META_NEXT_SEQ, META_SYNCED_THROUGH,
    QuarantineKey, QuarantinePart, ReplayKey, SegmentKey, TenantKey, read_tolerant,
};
use ankusa_actors::model::ops::STORE_FORMAT;
use ankusa_actors::model::quarantine::{EarlyHook, HeldKey, Summary};
use ankusa_actors::model::replay::{JobKind, ReplayJob};
use bytes::Bytes;

use super::format::RowVersion;
use super::gaps::{Gap, GapOrigin, KeySet};
use super::hooks::{HookVerdict, RecoveredHook, VerdictContext};
use super::join::{SeqJoin, index_entries_by_seq};
use super::periods::{LostPeriods, UNKNOWN_PERIOD};
use super::rows::ReadableRows;
use super::{FileDamage, HookState, SalvageReport, SeqRanges, StoreReader};

/// Seqs to skip after any damage, because lost records may have used them. No WAL holds this many hooks.
const SEQS_SKIPPED: u64 = 1_000_000_000;

/// A part of the new store.
pub(super) enum WalkItem<'a> {
    Tenant(&'a str),
    Hook(&'a RecoveredHook),
    Quarantined {
        key: &'a HeldKey,
        summary: &'a [u8],
        value: &'a Bytes,
        envelope: &'a Envelope,
    },
    DedupeKey(DedupeKey<'a>, DedupeValue),
    /// A row to copy unchanged.
    Row(Cf, &'a [u8], &'a [u8]),
}

type Visit<'a> = dyn FnMut(WalkItem<'_>) -> io::Result<()> + 'a;

struct StoreWalk<'a, 'v> {
    store: &'a StoreReader,
    visit: &'a mut Visit<'v>,
    keep_undecided: bool,
    report: SalvageReport,
    /// The number of unreadable values in each blob file.
    corrupt_blobs: BTreeMap<u64, u64>,
    /// The seqs that have a version in `hooks`, or are already reported as lost.
    seen: SeqRanges,
    /// The ids of the hooks with a dedupe key that the new store has, and of those that it does not have.
    kept: HashSet<HookId>,
    omitted: HashSet<HookId>,
    lost_periods: LostPeriods,
    /// The damage may have taken the deletes of an erase.
    erased: Erased,
    /// The quarantine jobs. The hooks that they released got their seqs long after they were received.
    releases: Vec<ReplayJob>,
}

/// The newest readable versions of the two rows of a quarantined hook.
#[derive(Default)]
struct QuarantineRows {
    body: Option<RowVersion>,
    summary: Option<RowVersion>,
}

/// Undecided hooks are always visited. `keep_undecided` decides whether they are counted and keep their dedupe keys.
pub(super) fn run(
    store: &StoreReader,
    keep_undecided: bool,
    visit: &mut Visit<'_>,
) -> io::Result<SalvageReport> {
    let wal_gaps = store.gaps.of(KeySet::all(Cf::Hooks)).filter(|gap| !gap.is_in_table());
    let wal_gap_seq = wal_gaps.map(|gap| gap.commits.start).min();
    let mut walk = StoreWalk {
        store,
        visit,
        keep_undecided,
        report: SalvageReport {
            damage: store.damage.clone(),
            next_seq: store.next_seq,
            ..SalvageReport::default()
        },
        corrupt_blobs: BTreeMap::new(),
        seen: SeqRanges::default(),
        kept: HashSet::new(),
        omitted: HashSet::new(),
        lost_periods: LostPeriods::new(wal_gap_seq),
        erased: Erased::default(),
        releases: Vec::new(),
    };

    // The plain rows come first: they have the erases and the quarantine jobs, which the later steps consult.
    walk.copy_plain_rows()?;
    walk.copy_tenants()?;

    let context = walk.gather_context()?;
    walk.recover_hooks(&context)?;
    walk.recover_quarantine()?;

    // Last, because a dedupe key depends on what became of its hook.
    walk.recover_dedupe_keys()?;
    Ok(walk.finish())
}

/// Returns the store's format, unless corruption hides it. Fails if a newer release has written the store. Older formats
/// differ only in the derived rows, and in the quarantine.
pub(super) fn check_format(store: &StoreReader) -> io::Result<Option<u64>> {
    let mut stamp = None;
    let mut has_early_key = false;
    let mut has_later_key = false;
    store.rows.of(Cf::Default)?.each_inline(|key, _, value| {
        match key {
            META_FORMAT_VERSION => stamp = read_tolerant(value),
            META_MIGRATION | META_NEXT_SEQ => has_early_key = true,
            META_NEXT_ORD | META_SYNCED_THROUGH => has_later_key = true,
            _other => {}
        }
        Ok(())
    })?;

    match stamp {
        // Format 1 has no stamp.
        None if has_early_key && !has_later_key => Ok(Some(1)),
        None => Ok(None),
        Some(1..=STORE_FORMAT) => Ok(stamp),
        Some(other) => Err(io::Error::other(format!(
            "store format {other} is not supported; run the release that wrote it"
        ))),
    }
}

impl<'a> StoreWalk<'a, '_> {
    /// Visits the rows that need no decision.
    fn copy_plain_rows(&mut self) -> io::Result<()> {
        let derived = [META_FORMAT_VERSION, META_NEXT_SEQ, META_NEXT_ORD, META_SYNCED_THROUGH];
        let rows = &self.store.rows;
        rows.of(Cf::Default)?.each_inline(|key, _, value| {
            self.note_erase_or_release(key, value);
            if derived.contains(&key) {
                return Ok(());
            }
            (self.visit)(WalkItem::Row(Cf::Default, key, value))
        })?;

        for cf in [Cf::Archive, Cf::Audit] {
            rows.of(cf)?
                .each_inline(|key, _, value| (self.visit)(WalkItem::Row(cf, key, value)))?;
        }
        Ok(())
    }

    /// Remembers a row of `default` if it records an erase or a quarantine job.
    fn note_erase_or_release(&mut self, key: &[u8], value: &Bytes) {
        if let Some(erase) = EraseKey::decode(key)
            && let Some(through_ms) = erase.erases_through(value)
        {
            self.erased.raise(erase.tenant(), through_ms);
        }
        if key.starts_with(ReplayKey::PREFIX)
            && let Ok(job) = ReplayJob::decode(value)
            && job.kind == JobKind::Quarantine
        {
            self.releases.push(job);
        }
    }

    fn copy_tenants(&mut self) -> io::Result<()> {
        self.store.rows.of(Cf::Tenants)?.each_inline(|key, _, value| {
            if TenantKey::decode(key).is_some()
                && let Ok(name) = std::str::from_utf8(value)
                && !name.is_empty()
            {
                (self.visit)(WalkItem::Tenant(name))?;
            }
            Ok(())
        })
    }

    /// Collects the facts about the entire store that the verdicts need.
    fn gather_context(&mut self) -> io::Result<VerdictContext<'a>> {
        let StoreReader { rows, gaps, is_catalog_complete, .. } = self.store;
        let templates = delivery_templates(rows)?;
        let archived = self.archived_seqs()?;
        let archives = has_archive_counter(rows)? || !archived.is_empty();

        if archives && gaps.may_hide_any(KeySet::all(Cf::Archive)) {
            // The node then rebuilds the catalogue from the object store.
            (self.visit)(WalkItem::Row(Cf::Default, META_ARCHIVE_RECONCILE, b"pending"))?;
        }
        Ok(VerdictContext {
            gaps,
            is_catalog_complete: *is_catalog_complete,
            templates,
            archives,
            archived,
        })
    }

    /// Returns the seqs of the catalogued segments, and raises the next seq above them.
    fn archived_seqs(&mut self) -> io::Result<SeqRanges> {
        let mut archived = SeqRanges::default();
        self.store.rows.of(Cf::Archive)?.each_inline(|key, _, value| {
            // A row under another key describes the seqs of another store.
            if let Ok(segment) = SegmentRow::decode(value)
                && key == SegmentKey(segment.first_seq).encode()
            {
                let end = segment.last_seq.plus(1).0;
                archived.insert(segment.first_seq.0..end);
                self.report.next_seq = self.report.next_seq.max(end);
            }
            Ok(())
        })?;
        Ok(archived)
    }

    /// Decides about every seq that has a row, in seq order.
    fn recover_hooks(&mut self, context: &VerdictContext<'_>) -> io::Result<()> {
        let rows = &self.store.rows;
        let index = index_entries_by_seq(rows)?;
        let mut join = SeqJoin::new(rows, &index)?;

        while let Some(evidence) = join.next()? {
            let seq = evidence.seq;
            let value =
                self.read_value(Cf::Hooks, &HookKey(seq).encode(), evidence.hook.as_ref())?;
            let verdict = context.decide(&evidence, value);

            let only_seq = seq.0..seq.plus(1).0;
            self.report.next_seq = self.report.next_seq.max(only_seq.end);
            if evidence.hook.is_some() || matches!(verdict, HookVerdict::Lost) {
                self.seen.insert(only_seq.clone());
            }

            match verdict {
                // The dedupe key of a fenced hook must be dropped, like that of a lost one.
                HookVerdict::Finished if context.index_may_miss_fence(&evidence) => {
                    self.lost_periods.add_lost_hook()
                }
                HookVerdict::Finished => {}
                HookVerdict::Lost => {
                    self.lost_periods.add_lost_hook();
                    self.report.lost.insert(only_seq);
                }
                HookVerdict::Recovered(hook) => self.add_recovered(&hook)?,
            }
        }
        Ok(())
    }

    /// Counts and visits a readable hook, unless it has been erased.
    fn add_recovered(&mut self, hook: &RecoveredHook) -> io::Result<()> {
        let envelope = &hook.envelope;
        if self.is_erased(envelope) {
            return Ok(());
        }

        // A replayed hook is older than its neighbours, so it does not show when they were received.
        let is_replayed = hook.rows.iter().any(|(_, row)| row.replay.is_some())
            || self.may_be_released(&envelope.source_id, envelope.id);
        if !is_replayed {
            self.lost_periods.add_readable_hook(hook.seq, envelope.id.at_ms());
        }

        let only_seq = hook.seq.0..hook.seq.plus(1).0;
        match hook.state {
            HookState::Undecided => self.report.undecided.insert(only_seq),
            HookState::Rebuilt => self.report.rebuilt.insert(only_seq),
            HookState::Intact | HookState::Quarantined => {}
        }

        let is_kept = self.keep_undecided || hook.state != HookState::Undecided;
        if is_kept {
            self.report.hooks += 1;
        }
        if envelope.dedupe_key.is_some() {
            let ids = if is_kept { &mut self.kept } else { &mut self.omitted };
            ids.insert(envelope.id);
        }
        (self.visit)(WalkItem::Hook(hook))
    }

    fn may_be_released(&self, source_id: &str, id: HookId) -> bool {
        self.releases.iter().any(|job| job.selects(id.at_ms(), source_id, id.as_str()))
    }

    fn is_erased(&self, hook: &Envelope) -> bool {
        self.erased.covers(hook.tenant(), hook.received_at_ms)
    }

    /// Reads the value of a row, if it has a version. Counts it if its blob is corrupt.
    fn read_value(
        &mut self,
        cf: Cf,
        key: &[u8],
        version: Option<&RowVersion>,
    ) -> io::Result<Option<Bytes>> {
        let Some(version) = version else { return Ok(None) };
        let read = self.store.rows.value(&self.store.directory, cf, key, version)?;
        if let Some(file) = read.corrupt_blob_file {
            *self.corrupt_blobs.entry(file).or_default() += 1;
        }
        Ok(read.value)
    }

    fn recover_quarantine(&mut self) -> io::Result<()> {
        for (key, rows) in quarantine_rows(&self.store.rows)? {
            if !self.has_left_quarantine(&key, &rows) {
                self.recover_quarantined_hook(&key, &rows)?;
            }
        }
        Ok(())
    }

    /// Whether the hook was deleted. A body without a summary counts as deleted if a gap may hide its tombstone.
    fn has_left_quarantine(&self, key: &HeldKey, rows: &QuarantineRows) -> bool {
        if rows.body.iter().chain(&rows.summary).any(RowVersion::is_deleted) {
            return true;
        }
        let QuarantineRows { body: Some(body), summary: None } = rows else { return false };
        let body_key = key.of(QuarantinePart::Body);
        self.store.gaps.may_hide_change(KeySet::under(Cf::Quarantine, &body_key), body.sequence)
    }

    fn recover_quarantined_hook(&mut self, key: &HeldKey, rows: &QuarantineRows) -> io::Result<()> {
        let body_key = key.of(QuarantinePart::Body);
        let Some(mut value) = self.read_value(Cf::Quarantine, &body_key, rows.body.as_ref())?
        else {
            self.report.quarantined_lost += 1;
            return Ok(());
        };
        let mut summary =
            rows.summary.as_ref().and_then(RowVersion::inline).map(|bytes| bytes.to_vec());

        // Convert the rows of an older format, in which the body is not an envelope.
        if let Some(stored) = &summary
            && let Some(converted) = EarlyHook::of_rows(stored, &value)
        {
            summary = Some(converted.summary);
            value = converted.value;
        }

        let Ok(envelope) = Envelope::decode(&value) else {
            self.report.quarantined_lost += 1;
            return Ok(());
        };
        if self.is_erased(&envelope) {
            return Ok(());
        }

        let summary = summary.unwrap_or_else(|| rebuild_summary(&envelope, value.len()));
        self.report.quarantined += 1;
        (self.visit)(WalkItem::Quarantined {
            key,
            summary: &summary,
            value: &value,
            envelope: &envelope,
        })
    }

    /// A key whose hook is lost, omitted or fenced would make the provider's retry a duplicate of nothing. The id of a
    /// lost hook is unknown, so every key from its period is dropped unless the key's own hook is kept.
    fn recover_dedupe_keys(&mut self) -> io::Result<()> {
        let StoreReader { rows, gaps, .. } = self.store;
        rows.of(Cf::Index)?.each_inline(|key_bytes, sequence, value| {
            let Some(key) = DedupeKey::decode(key_bytes) else { return Ok(()) };
            let Some(value) = DedupeValue::decode(value) else { return Ok(()) };
            let id = value.original;
            if self.erased.covers(key.tenant(), id.at_ms()) {
                return Ok(());
            }

            let may_hide_tombstone = |gap: &Gap| gap.is_in_table() && sequence < gap.sequences.end;
            let is_suspect = self.omitted.contains(&id)
                || self.may_be_lost(key.source_id(), id)
                || gaps.of(KeySet::under(Cf::Index, key_bytes)).any(may_hide_tombstone);
            if is_suspect && !self.kept.contains(&id) {
                self.report.dedupe_keys_dropped += 1;
                return Ok(());
            }

            self.report.dedupe_keys += 1;
            (self.visit)(WalkItem::DedupeKey(key, value))
        })
    }

    /// Whether `id` may be that of a lost hook. A hook that was released from quarantine may be outside every period.
    fn may_be_lost(&self, source_id: &str, id: HookId) -> bool {
        self.lost_periods.contains(id.at_ms())
            || (!self.lost_periods.is_empty() && self.may_be_released(source_id, id))
    }

    /// Adds the seqs that have left no row, and the damage that only this pass has found.
    fn finish(mut self) -> SalvageReport {
        // If either of these column families is intact, every hook with an obligation has left a row in it.
        let gaps = &self.store.gaps;
        let are_obligations_known = !gaps.may_hide_any(KeySet::all(Cf::Deliveries))
            || !gaps.may_hide_any(KeySet::all(Cf::Index));
        for gap in gaps.of(KeySet::all(Cf::Hooks)) {
            self.report_seqs_without_rows(gap, are_obligations_known);
        }
        let mut report = self.report;

        // Only the hooks around a lost one show its time.
        let is_unplaced = report.quarantined_lost > 0
            || (!are_obligations_known && !report.possibly_lost.is_empty());
        report.lost_period = if is_unplaced { UNKNOWN_PERIOD } else { self.lost_periods.overall() };

        for (file, values) in self.corrupt_blobs {
            let problem = format!("corrupt or missing values: {values}");
            report.damage.push(FileDamage::new(format!("{file:06}.blob"), problem));
        }
        if !report.damage.is_empty() {
            report.next_seq = report.next_seq.saturating_add(SEQS_SKIPPED);
        }
        report
    }

    /// Reports the seqs that a gap in `hooks` may hide, except those that the walk has seen.
    fn report_seqs_without_rows(&mut self, gap: &Gap, are_obligations_known: bool) {
        let report = &mut self.report;
        match &gap.origin {
            // A later record or the seal bounds the seqs that the lost records assigned.
            GapOrigin::Wal if gap.commits.end < u64::MAX => {
                report.lost.insert_except(gap.commits.clone(), &self.seen);
            }
            GapOrigin::Wal => report.possibly_lost.insert_except(gap.commits.clone(), &self.seen),
            GapOrigin::Table { .. } if are_obligations_known => {}
            GapOrigin::Table { first_key, last_key } => {
                let seq_of = |key: &[u8]| HookKey::decode(key).map(|HookKey(seq)| seq);
                let first = seq_of(first_key).unwrap_or(Seq::FIRST);
                let end = match last_key.as_deref().and_then(seq_of) {
                    Some(last) => last.plus(1).0,
                    None => report.next_seq,
                };
                report.possibly_lost.insert_except(first.0..end, &self.seen);
            }
        }
    }
}

/// Returns the last readable delivery row of each source and sink.
fn delivery_templates(
    rows: &ReadableRows,
) -> io::Result<BTreeMap<String, BTreeMap<u16, DeliveryRow>>> {
    let mut templates = BTreeMap::<_, BTreeMap<_, _>>::new();
    rows.of(Cf::Deliveries)?.each_inline(|key, _, value| {
        if let Some(key) = DeliveryKey::decode(key)
            && let Ok(row) = DeliveryRow::decode(value)
            && let Some(source) = row.source_id.clone()
        {
            templates.entry(source).or_default().insert(key.sink, row);
        }
        Ok(())
    })?;
    Ok(templates)
}

/// Whether the store has ever counted an archive obligation.
fn has_archive_counter(rows: &ReadableRows) -> io::Result<bool> {
    let counter = CounterKey { tenant: TenantOrd::NODE, field: Field::ArchivePending }.encode();
    let mut exists = false;
    rows.of(Cf::Counters)?.each_inline(|key, _, _| {
        exists |= key == counter;
        Ok(())
    })?;
    Ok(exists)
}

/// Pairs the body and the summary of each quarantined hook, which have separate keys.
fn quarantine_rows(rows: &ReadableRows) -> io::Result<BTreeMap<HeldKey, QuarantineRows>> {
    let mut hooks = BTreeMap::<HeldKey, QuarantineRows>::new();
    let mut quarantine = rows.of(Cf::Quarantine)?;
    while let Some((key, version)) = quarantine.next()? {
        let Some(QuarantineKey { part, received_at_ms, id }) = QuarantineKey::decode(&key) else {
            continue;
        };
        let hook = hooks.entry(HeldKey { received_at_ms, id: id.to_vec() }).or_default();
        if part == QuarantinePart::Summary {
            hook.summary = Some(version);
        } else {
            hook.body = Some(version);
        }
    }
    Ok(hooks)
}

fn rebuild_summary(envelope: &Envelope, envelope_bytes: usize) -> Vec<u8> {
    let summary = Summary {
        id: envelope.id.to_string(),
        source_id: envelope.source_id.clone(),
        tenant_id: envelope.tenant_id.clone(),
        received_at_ms: envelope.received_at_ms,
        reason: "unknown",
    };
    summary.encode(envelope_bytes).0
}
