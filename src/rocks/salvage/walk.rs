//! The second pass: visits everything that a new store should contain, and builds the report.
//!
//! Counters, the index and the tenant ordinals are derived, and are not copied.

use std::collections::{BTreeMap, HashSet};
use std::io;
use std::ops::Range;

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

use super::format::Version;
use super::gaps::{Gap, Origin};
use super::hooks::{Context, Evidence, IndexEntry, Recovered, Verdict};
use super::rows::Merge;
use super::{FileDamage, HookState, SalvageReport, SeqRanges, StoreReader};

/// Hooks get their seqs in the order of receipt, give or take this many milliseconds.
const RECEIPT_SKEW_MS: u64 = 30_000;

/// Seqs to skip after any damage, because lost records may have used them. No WAL holds this many hooks.
const SEQS_SKIPPED: u64 = 1_000_000_000;

/// A part of the new store.
pub(super) enum Item<'a> {
    Tenant(&'a str),
    Hook(&'a Recovered),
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

type Visit<'a> = dyn FnMut(Item<'_>) -> io::Result<()> + 'a;

struct Walk<'a, 'v> {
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
    /// The periods in which the lost hooks were received, in Unix milliseconds.
    lost_periods: Vec<Range<u64>>,
    last_received_ms: u64,
    /// The first seq that a gap in the WAL may have taken, and the time of the last readable hook below it.
    wal_gap: Option<(u64, u64)>,
    /// The damage may have taken the deletes of an erase.
    erased: Erased,
    /// The quarantine jobs. The hooks that they released got their seqs long after they were received.
    releases: Vec<ReplayJob>,
}

/// Undecided hooks are always visited. `keep_undecided` decides whether they are counted and keep their dedupe keys.
pub(super) fn run(
    store: &StoreReader,
    keep_undecided: bool,
    visit: &mut Visit<'_>,
) -> io::Result<SalvageReport> {
    let (damage, next_seq) = (store.damage.clone(), store.next_seq);
    let in_wal = store.gaps.of((Cf::Hooks, &[])).filter(|gap| !gap.is_in_table());
    let mut walk = Walk {
        store,
        visit,
        keep_undecided,
        report: SalvageReport { damage, next_seq, ..SalvageReport::default() },
        corrupt_blobs: BTreeMap::new(),
        seen: SeqRanges::default(),
        kept: HashSet::new(),
        omitted: HashSet::new(),
        lost_periods: Vec::new(),
        last_received_ms: 0,
        wal_gap: in_wal.map(|gap| (gap.commits.start, 0)).min(),
        erased: Erased::default(),
        releases: Vec::new(),
    };
    walk.plain_rows()?;
    let context = walk.context()?;
    walk.hooks(&context)?;
    walk.quarantine()?;
    walk.dedupe_keys()?;
    Ok(walk.finish())
}

/// Returns the store's format, unless corruption hides it. Fails if a newer release has written the store. Older formats
/// differ only in the derived rows, and in the quarantine.
pub(super) fn check_format(store: &StoreReader) -> io::Result<Option<u64>> {
    let (mut stamp, mut has_early_key, mut has_later_key) = (None, false, false);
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
        None => Ok((has_early_key && !has_later_key).then_some(1)),
        Some(1..=STORE_FORMAT) => Ok(stamp),
        Some(other) => Err(io::Error::other(format!(
            "store format {other} is not supported; run the release that wrote it"
        ))),
    }
}

impl<'a> Walk<'a, '_> {
    fn plain_rows(&mut self) -> io::Result<()> {
        let derived = [META_FORMAT_VERSION, META_NEXT_SEQ, META_NEXT_ORD, META_SYNCED_THROUGH];
        let (rows, visit, releases) = (&self.store.rows, &mut *self.visit, &mut self.releases);
        for cf in [Cf::Default, Cf::Archive, Cf::Audit] {
            rows.of(cf)?.each_inline(|key, _, value| {
                if let Some(key) = EraseKey::decode(key).filter(|_| cf == Cf::Default)
                    && let Some(through_ms) = key.erases_through(value)
                {
                    self.erased.raise(key.tenant(), through_ms);
                }
                if cf == Cf::Default && key.starts_with(ReplayKey::PREFIX) {
                    let job = ReplayJob::decode(value).ok();
                    releases.extend(job.filter(|job| job.kind == JobKind::Quarantine));
                }
                let is_derived = cf == Cf::Default && derived.contains(&key);
                if is_derived { Ok(()) } else { visit(Item::Row(cf, key, value)) }
            })?;
        }
        rows.of(Cf::Tenants)?.each_inline(|key, _, value| {
            let name = TenantKey::decode(key).and_then(|_| std::str::from_utf8(value).ok());
            name.filter(|name| !name.is_empty()).map_or(Ok(()), |name| visit(Item::Tenant(name)))
        })
    }

    fn context(&mut self) -> io::Result<Context<'a>> {
        let StoreReader { rows, gaps, is_catalog_complete, .. } = self.store;
        let (mut templates, mut archived) =
            (BTreeMap::<_, BTreeMap<_, _>>::new(), SeqRanges::default());
        rows.of(Cf::Deliveries)?.each_inline(|key, _, value| {
            if let Some((key, row)) = DeliveryKey::decode(key).zip(DeliveryRow::decode(value).ok())
                && let Some(source) = row.source_id.clone()
            {
                templates.entry(source).or_default().insert(key.sink, row);
            }
            Ok(())
        })?;
        rows.of(Cf::Archive)?.each_inline(|key, _, value| {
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
        let counter = CounterKey { tenant: TenantOrd::NODE, field: Field::ArchivePending }.encode();
        let mut archives = !archived.is_empty();
        rows.of(Cf::Counters)?.each_inline(|key, _, _| {
            archives |= key == counter;
            Ok(())
        })?;
        if archives && gaps.touch((Cf::Archive, &[])) {
            // The node then rebuilds the catalogue from the object store.
            (self.visit)(Item::Row(Cf::Default, META_ARCHIVE_RECONCILE, b"pending"))?;
        }
        Ok(Context {
            gaps,
            is_catalog_complete: *is_catalog_complete,
            templates,
            archives,
            archived,
        })
    }

    /// Joins `hooks`, `deliveries` and the index by seq.
    fn hooks(&mut self, context: &Context<'_>) -> io::Result<()> {
        let rows = &self.store.rows;
        let (mut entries, mut index_rows) = (Vec::new(), rows.of(Cf::Index)?);
        while let Some((key, version)) = index_rows.next()? {
            entries.extend(IndexEntry::decode(&key, &version));
        }
        entries.sort_unstable_by_key(|entry| entry.seq);
        let (mut hooks, mut deliveries) = (rows.of(Cf::Hooks)?, rows.of(Cf::Deliveries)?);
        let mut entries = entries.as_slice();
        loop {
            let heads = [
                peek_seq(&mut hooks)?,
                peek_seq(&mut deliveries)?,
                entries.first().map(|it| it.seq),
            ];
            let Some(seq) = heads.into_iter().flatten().min() else { return Ok(()) };
            let (index, rest) = entries.split_at(entries.partition_point(|entry| entry.seq == seq));
            entries = rest;
            let mut evidence = Evidence { seq, hook: None, rows: BTreeMap::new(), index };
            while peek_seq(&mut hooks)? == Some(seq) {
                evidence.hook = hooks.next()?.map(|(_, version)| version);
            }
            while peek_seq(&mut deliveries)? == Some(seq) {
                let row = deliveries.next()?;
                evidence
                    .rows
                    .extend(row.and_then(|(key, it)| Some((DeliveryKey::decode(&key)?.sink, it))));
            }
            let value = match &evidence.hook {
                Some(version) => self.value(Cf::Hooks, &HookKey(seq).encode(), version)?,
                None => None,
            };
            let verdict = context.decide(&evidence, value);
            if evidence.hook.is_some() || matches!(verdict, Verdict::Lost) {
                self.seen.insert(seq.0..seq.plus(1).0);
            }
            if matches!(verdict, Verdict::Finished) && context.index_may_miss_fence(&evidence) {
                self.begin_lost_period();
            }
            self.hook(seq, verdict)?;
        }
    }

    fn hook(&mut self, seq: Seq, verdict: Verdict) -> io::Result<()> {
        let only = seq.0..seq.plus(1).0;
        self.report.next_seq = self.report.next_seq.max(only.end);
        let hook = match verdict {
            Verdict::Finished => return Ok(()),
            Verdict::Recovered(hook) if self.is_erased(&hook.envelope) => return Ok(()),
            Verdict::Lost => {
                self.begin_lost_period();
                self.report.lost.insert(only);
                return Ok(());
            }
            Verdict::Recovered(hook) => hook,
        };
        // A replayed hook is older than its neighbours, so it does not show when they were received.
        let is_replayed = hook.rows.iter().any(|(_, row)| row.replay.is_some())
            || self.may_be_released(&hook.envelope.source_id, hook.envelope.id);
        if !is_replayed {
            self.last_received_ms = hook.envelope.id.at_ms();
            if let Some((_, before_ms)) = self.wal_gap.as_mut().filter(|(first, _)| seq.0 < *first)
            {
                *before_ms = self.last_received_ms.saturating_sub(RECEIPT_SKEW_MS);
            }
            if let Some(period) = self.lost_periods.last_mut().filter(|it| it.end == u64::MAX) {
                period.end = self.last_received_ms + RECEIPT_SKEW_MS;
            }
        }
        match hook.state {
            HookState::Undecided => self.report.undecided.insert(only),
            HookState::Rebuilt => self.report.rebuilt.insert(only),
            HookState::Intact | HookState::Quarantined => {}
        }
        let is_kept = self.keep_undecided || hook.state != HookState::Undecided;
        self.report.hooks += u64::from(is_kept);
        if hook.envelope.dedupe_key.is_some() {
            let ids = if is_kept { &mut self.kept } else { &mut self.omitted };
            ids.insert(hook.envelope.id);
        }
        (self.visit)(Item::Hook(&hook))
    }

    fn may_be_released(&self, source_id: &str, id: HookId) -> bool {
        self.releases.iter().any(|job| job.selects(id.at_ms(), source_id, id.as_str()))
    }

    fn is_erased(&self, hook: &Envelope) -> bool {
        self.erased.covers(hook.tenant(), hook.received_at_ms)
    }

    /// The period lasts from the previous readable hook to the next one.
    fn begin_lost_period(&mut self) {
        if self.lost_periods.last().is_none_or(|period| period.end < u64::MAX) {
            self.lost_periods.push(self.last_received_ms.saturating_sub(RECEIPT_SKEW_MS)..u64::MAX);
        }
    }

    fn value(&mut self, cf: Cf, key: &[u8], version: &Version) -> io::Result<Option<Bytes>> {
        let (value, corrupt) = self.store.rows.value(&self.store.directory, (cf, key), version)?;
        if let Some(file) = corrupt {
            *self.corrupt_blobs.entry(file).or_default() += 1;
        }
        Ok(value)
    }

    fn quarantine(&mut self) -> io::Result<()> {
        let mut parts = BTreeMap::<HeldKey, [Option<Version>; 2]>::new();
        let mut rows = self.store.rows.of(Cf::Quarantine)?;
        while let Some((key, version)) = rows.next()? {
            if let Some(QuarantineKey { part, received_at_ms, id }) = QuarantineKey::decode(&key) {
                let both = parts.entry(HeldKey { received_at_ms, id: id.to_vec() }).or_default();
                both[usize::from(part == QuarantinePart::Summary)] = Some(version);
            }
        }
        for (key, [body, summary]) in parts {
            let body_key = key.of(QuarantinePart::Body);
            let may_be_deleted = |body: &Version| {
                self.store.gaps.may_hide_change((Cf::Quarantine, &body_key), body.sequence)
            };
            let is_deleted = body.iter().chain(&summary).any(Version::is_deleted);
            if is_deleted || summary.is_none() && body.as_ref().is_some_and(may_be_deleted) {
                continue;
            }
            let value = match &body {
                Some(body) => self.value(Cf::Quarantine, &body_key, body)?,
                None => None,
            };
            let summary = summary.as_ref().and_then(Version::inline);
            let converted = summary
                .zip(value.as_ref())
                .and_then(|(summary, it)| EarlyHook::of_rows(summary, it));
            let (summary, value) = match converted {
                Some(EarlyHook { summary, value, .. }) => (Some(summary), Some(value)),
                None => (summary.map(|it| it.to_vec()), value),
            };
            let Some((envelope, value)) =
                value.and_then(|it| Some((Envelope::decode(&it).ok()?, it)))
            else {
                self.report.quarantined_lost += 1;
                continue;
            };
            if self.is_erased(&envelope) {
                continue;
            }
            let summary = summary.unwrap_or_else(|| rebuild_summary(&envelope, value.len()));
            self.report.quarantined += 1;
            (self.visit)(Item::Quarantined {
                key: &key,
                summary: &summary,
                value: &value,
                envelope: &envelope,
            })?;
        }
        Ok(())
    }

    /// A key whose hook is lost, omitted or fenced would make the provider's retry a duplicate of nothing. The id of a
    /// lost hook is unknown, so every key from its period is dropped unless the key's own hook is kept.
    fn dedupe_keys(&mut self) -> io::Result<()> {
        let StoreReader { rows, gaps, .. } = self.store;
        rows.of(Cf::Index)?.each_inline(|bytes, sequence, value| {
            let Some((key, value)) = DedupeKey::decode(bytes).zip(DedupeValue::decode(value))
            else {
                return Ok(());
            };
            let id = value.original;
            if self.erased.covers(key.tenant(), id.at_ms()) {
                return Ok(());
            }
            let may_be_deleted = |gap: &Gap| gap.is_in_table() && sequence < gap.sequences.end;
            let is_suspect = self.omitted.contains(&id)
                || self.lost_periods.iter().any(|period| period.contains(&id.at_ms()))
                || !self.lost_periods.is_empty() && self.may_be_released(key.source_id(), id)
                || gaps.of((Cf::Index, bytes)).any(may_be_deleted);
            if is_suspect && !self.kept.contains(&id) {
                self.report.dedupe_keys_dropped += 1;
                return Ok(());
            }
            self.report.dedupe_keys += 1;
            (self.visit)(Item::DedupeKey(key, value))
        })
    }

    /// Adds the seqs that have left no row, and the damage that only this pass has found.
    fn finish(self) -> SalvageReport {
        let (gaps, mut report) = (&self.store.gaps, self.report);
        let has_witness = !gaps.touch((Cf::Deliveries, &[])) || !gaps.touch((Cf::Index, &[]));
        for gap in gaps.of((Cf::Hooks, &[])) {
            match &gap.origin {
                Origin::Wal if gap.commits.end < u64::MAX => {
                    report.lost.insert_except(gap.commits.clone(), &self.seen);
                }
                Origin::Wal => report.possibly_lost.insert_except(gap.commits.clone(), &self.seen),
                Origin::Table { .. } if has_witness => {}
                Origin::Table { first_key, last_key } => {
                    let seq = |key: &[u8]| HookKey::decode(key).map(|key| key.0);
                    let first = seq(first_key).unwrap_or(Seq::FIRST);
                    let end = last_key
                        .as_deref()
                        .and_then(seq)
                        .map_or(report.next_seq, |it| it.plus(1).0);
                    report.possibly_lost.insert_except(first.0..end, &self.seen);
                }
            }
        }
        // Only the hooks around a lost one show its time.
        let is_unplaced =
            report.quarantined_lost > 0 || (!has_witness && !report.possibly_lost.is_empty());
        let unplaced_ms =
            if is_unplaced { Some(0) } else { self.wal_gap.map(|(_, before_ms)| before_ms) };
        let periods =
            self.lost_periods.into_iter().chain(unplaced_ms.map(|from_ms| from_ms..u64::MAX));
        report.lost_period =
            periods.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)).unwrap_or(0..u64::MAX);
        report.damage.extend(self.corrupt_blobs.into_iter().map(|(file, values)| {
            FileDamage::new(
                format!("{file:06}.blob"),
                format!("corrupt or missing values: {values}"),
            )
        }));
        if !report.damage.is_empty() {
            report.next_seq = report.next_seq.saturating_add(SEQS_SKIPPED);
        }
        report
    }
}

/// Returns the seq that the next key starts with. Skips keys that have none.
fn peek_seq(rows: &mut Merge<'_>) -> io::Result<Option<Seq>> {
    while let Some(key) = rows.peek_key() {
        if let Some(HookKey(seq)) = key.get(..HookKey::SIZE).and_then(HookKey::decode) {
            return Ok(Some(seq));
        }
        rows.next()?;
    }
    Ok(None)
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
