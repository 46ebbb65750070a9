//! Replays the WAL into memory, past any corruption, and bounds what the lost records contained.
//!
//! Sequence numbers are contiguous, so a jump between two intact records is a gap. Two keys bound its contents. Every
//! group writes the next seq and, directly after it, the synced mark. A fence first writes the synced mark alone (its
//! barrier) and then, in later records, deletes hooks above that mark. Therefore:
//!
//! * The gap committed the seqs from the last next seq before it up to the first seq committed after it.
//! * It cannot have fenced a seq at or below the last synced mark before it.
//! * It fenced nothing if it is a single record and the last mark before it is that of a group, not a barrier.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::{HookKey, META_NEXT_SEQ, META_SYNCED_THROUGH, read_u64};
use bytes::Bytes;

use super::catalog::Catalog;
use super::format::{DataFile, ReadAt, RowValue, RowVersion, log_reader};
use super::gaps::{Gap, GapOrigin, KeySet};
use super::{FileDamage, FirstPass, PerFamily};
use crate::rocks::guard::batch::{self, BatchChange, BatchRecord};
use crate::rocks::guard::log::{
    BLOCK_BYTES, Damage, FragmentHeader, FragmentKind, HEADER_BYTES, LogItem,
};
use crate::rocks::guard::seal::{LogLength, SealState};

/// A lower bound of the bytes that a stored hook takes in the WAL: its field names and its id.
const HOOK_MIN_BYTES: u64 = 150;

/// Every readable version of the keys that bound a gap, by sequence number.
#[derive(Default)]
pub(super) struct SeqMarks {
    next_seq: BTreeMap<u64, u64>,
    synced: BTreeMap<u64, u64>,
    /// The seq of the first hook of each WAL record.
    first_hook: BTreeMap<u64, u64>,
}

impl SeqMarks {
    pub(super) fn observe(&mut self, cf: Cf, key: &[u8], version: &RowVersion) {
        let versions = match (cf, key) {
            (Cf::Default, META_NEXT_SEQ) => &mut self.next_seq,
            (Cf::Default, META_SYNCED_THROUGH) => &mut self.synced,
            _other => return,
        };
        if let Some(value) = version.inline().and_then(|value| read_u64(value)) {
            let highest = versions.entry(version.sequence).or_default();
            *highest = value.max(*highest);
        }
    }

    pub(super) fn next_seq(&self) -> u64 {
        self.next_seq.values().copied().max().unwrap_or(1)
    }

    /// Returns the lowest seq that was not known to be synced at `sequence`.
    fn first_unsynced(&self, sequence: u64) -> u64 {
        self.synced.range(..sequence).next_back().map_or(0, |(_, seq)| seq.saturating_add(1))
    }

    /// Whether the last synced mark before `sequence` is that of a group, and is not older than `known_from`.
    fn follows_group(&self, sequence: u64, known_from: u64) -> bool {
        let Some((&mark_at, _)) = self.synced.range(..sequence).next_back() else { return false };
        // A group writes the next seq directly before its mark. A barrier does not.
        mark_at >= known_from.max(1) && self.next_seq.contains_key(&(mark_at - 1))
    }

    /// Returns the seqs that were assigned within `sequences`. `final_next_seq` applies if nothing follows.
    fn commits(&self, sequences: &Range<u64>, final_next_seq: u64) -> Range<u64> {
        let first = self.next_seq.range(..sequences.start).next_back().map_or(1, |(_, seq)| *seq);

        // Three kinds of change bound the seqs from above. The earliest one after the gap applies.
        let first_after = |versions: &BTreeMap<u64, u64>| {
            versions.range(sequences.end..).next().map(|(sequence, seq)| (*sequence, *seq))
        };
        let bounds = [
            first_after(&self.first_hook),
            first_after(&self.next_seq),
            first_after(&self.synced)
                .map(|(sequence, synced)| (sequence, synced.saturating_add(1))),
        ];
        match bounds.into_iter().flatten().min() {
            Some((_sequence, end)) => first..end,
            None => first..final_next_seq,
        }
    }
}

struct WalFile {
    number: u64,
    data: DataFile,
}

/// A WAL record in which every change could be parsed.
struct IntactRecord<'a> {
    /// The offset in its file.
    at: u64,
    /// One for each change.
    sequences: Range<u64>,
    changes: Vec<(Cf, BatchChange<'a>)>,
}

/// The position after an intact record.
#[derive(Clone, Copy)]
struct RecordEnd {
    file: u64,
    next_sequence: u64,
}

/// The start of unreadable bytes, until an intact record ends them.
struct Corruption {
    file: u64,
    damage: Damage,
}

/// Records that are missing between two intact ones.
struct LostRecords {
    sequences: Range<u64>,
    /// The highest number of a WAL file that may have contained them.
    last_file: u64,
    is_one_record: bool,
    /// Their size, if all their bytes still exist.
    bytes: Option<u64>,
}

struct WalReplay<'a> {
    catalog: &'a Catalog,
    pass: &'a mut FirstPass,
    /// For each column family, the oldest WAL file to replay.
    first_logs: PerFamily<u64>,
    /// The sequence number of the first intact record.
    start: Option<u64>,
    /// The end of the last intact record.
    previous: Option<RecordEnd>,
    corruption: Option<Corruption>,
    lost: Vec<LostRecords>,
}

pub(super) fn read(catalog: &Catalog, pass: &mut FirstPass) -> io::Result<()> {
    // The WAL may still have the rows of a corrupt table.
    let first_logs = Cf::ALL.map(|cf| {
        if pass.gaps.may_hide_any(KeySet::all(cf)) { 0 } else { catalog.first_logs[cf.index()] }
    });
    let mut replay = WalReplay {
        catalog,
        pass,
        first_logs,
        start: None,
        previous: None,
        corruption: None,
        lost: Vec::new(),
    };

    let mut newest = None;
    for (&number, path) in &catalog.files.logs {
        let file = WalFile { number, data: DataFile::open(path)? };
        replay.read_file(&file)?;
        newest = Some(file);
    }

    replay.check_tail(newest.as_ref());
    replay.record_gaps();
    Ok(())
}

impl WalReplay<'_> {
    fn read_file(&mut self, file: &WalFile) -> io::Result<()> {
        let mut log = log_reader(&file.data);
        while let Some(item) = log.next()? {
            match item {
                LogItem::Record { start, bytes, .. } => match self.parse(start, &bytes) {
                    Some(record) if self.fits_position(file, &record) => {
                        self.check_continuity(file, &record);
                        self.apply(file, record);
                    }
                    Some(_) | None => self.begin_corruption(
                        file,
                        Damage::corrupt(start, "invalid write batch record"),
                    ),
                },
                LogItem::Damage(damage) => self.begin_corruption(file, damage),
            }
        }
        Ok(())
    }

    /// Reports `damage`, unless it continues earlier corruption.
    fn begin_corruption(&mut self, file: &WalFile, damage: Damage) {
        if self.corruption.is_some() {
            return;
        }
        let problem = format!("corrupt at byte {} ({})", damage.at, damage.why);
        self.report(format!("{:06}.log", file.number), problem, file.number);
        self.corruption = Some(Corruption { file: file.number, damage });
    }

    /// Reports lost records of the WAL files up to `last_file`, with the column families that had not flushed them.
    fn report(&mut self, name: String, problem: String, last_file: u64) {
        let mut damage = FileDamage::new(name, problem);
        damage.column_families.extend(unflushed_families(self.first_logs, last_file).map(Cf::name));
        self.pass.damage.push(damage);
    }

    /// Parses the record at byte `at`. Returns `None` unless it has the declared number of changes, all in known column
    /// families.
    fn parse<'r>(&self, at: u64, bytes: &'r [u8]) -> Option<IntactRecord<'r>> {
        let batch = BatchRecord::parse(bytes)?;
        let mut changes = Vec::new();
        for change in batch.changes() {
            changes.push((self.catalog.family(change.family)?, change));
        }
        if changes.len() as u64 != u64::from(batch.count) {
            return None;
        }
        let end = batch.sequence.checked_add(batch.count.into())?;
        Some(IntactRecord { at, sequences: batch.sequence..end, changes })
    }

    /// Whether `record` can follow the last intact one. A corrupt record's payload may contain bytes that look like a record.
    fn fits_position(&self, file: &WalFile, record: &IntactRecord<'_>) -> bool {
        let Some(previous) = self.previous else { return true };
        let Some(skipped_changes) = record.sequences.start.checked_sub(previous.next_sequence)
        else {
            return false;
        };
        match &self.corruption {
            // Each lost change took several bytes.
            Some(corruption) if previous.file == file.number => {
                skipped_changes <= record.at.saturating_sub(corruption.damage.at)
            }
            Some(_) | None => true,
        }
    }

    fn apply(&mut self, file: &WalFile, record: IntactRecord<'_>) {
        let IntactRecord { sequences, changes, .. } = record;
        self.start.get_or_insert(sequences.start);
        self.previous = Some(RecordEnd { file: file.number, next_sequence: sequences.end });

        let first_hook =
            changes.iter().find(|(cf, change)| *cf == Cf::Hooks && change.value.is_some());
        if let Some((_, change)) = first_hook
            && let Some(HookKey(seq)) = HookKey::decode(change.key)
        {
            self.pass.marks.first_hook.insert(sequences.start, seq.0);
        }

        for (sequence, (cf, BatchChange { key, value, .. })) in sequences.zip(changes) {
            let value = match value {
                Some(value) => RowValue::Inline(Bytes::copy_from_slice(value)),
                None => RowValue::Deleted,
            };
            let version = RowVersion { sequence, value };
            self.pass.marks.observe(cf, key, &version);
            if self.first_logs[cf.index()] <= file.number {
                self.pass.rows.insert(cf, key.to_vec(), version);
            } else {
                self.pass.rows.insert_flushed(cf, key, version);
            }
        }
    }

    /// Ends the current corruption, and notes any records that are missing before `record`.
    fn check_continuity(&mut self, file: &WalFile, record: &IntactRecord<'_>) {
        let at = record.at;
        let sequences =
            self.expected_sequence(file, record.sequences.start)..record.sequences.start;
        let corruption = self.corruption.take();
        if sequences.is_empty() {
            return;
        }

        // Records that are missing before the first byte of a file were in an earlier one.
        let last_file = if at == 0 { file.number.saturating_sub(1) } else { file.number };
        let mut lost = LostRecords { sequences, last_file, is_one_record: false, bytes: None };
        match corruption {
            None => {
                let problem =
                    format!("records are missing before byte {at} of {:06}.log", file.number);
                self.report("WAL".to_owned(), problem, last_file);
            }
            Some(corruption) if corruption.file == file.number => {
                let bytes = corruption.damage.at..at;
                let starts_in_this_file =
                    self.previous.is_none_or(|previous| previous.file == file.number);
                lost.is_one_record =
                    is_one_record(&file.data, &bytes, &lost.sequences, starts_in_this_file);
                if starts_in_this_file {
                    lost.bytes = Some(bytes.end - bytes.start);
                }
            }
            // The corruption began in an earlier file, so its extent is unknown.
            Some(_) => {}
        }
        self.lost.push(lost);
    }

    /// Returns the sequence number that the next intact record has if nothing is missing. It actually has `found`.
    fn expected_sequence(&self, file: &WalFile, found: u64) -> u64 {
        if let Some(previous) = self.previous {
            return previous.next_sequence;
        }

        // This is the first intact record of the WAL.
        let Catalog { wal_start, table_ends, first_log, .. } = self.catalog;
        if self.corruption.is_none() {
            return if file.number == *first_log { found } else { *wal_start };
        }
        if *wal_start < found {
            return *wal_start;
        }
        // The catalog's start is too late to explain the corrupt bytes, so go back to the last table end before the record.
        table_ends.range(..found).next_back().copied().unwrap_or(0)
    }

    /// Notes any records that are missing after the last intact one.
    fn check_tail(&mut self, newest: Option<&WalFile>) {
        let is_file_missing = match newest {
            Some(newest) => self.catalog.first_logs.iter().any(|log| *log > newest.number),
            None => true,
        };
        let expected =
            self.previous.map_or(self.catalog.wal_start, |previous| previous.next_sequence);
        let mut lost = LostRecords {
            sequences: expected..u64::MAX,
            last_file: u64::MAX,
            is_one_record: false,
            bytes: None,
        };

        if is_file_missing || self.is_shorter_than_sealed(newest) {
            let problem = "its last records or files are missing".to_owned();
            self.report("WAL".to_owned(), problem, u64::MAX);
            self.lost.push(lost);
            return;
        }

        let Some(Corruption { file, damage }) = self.corruption.take() else { return };
        if let Some(newest) = newest
            && newest.number == file
        {
            if damage.is_torn_tail {
                lost.is_one_record = true;
            } else {
                let bytes = damage.at..newest.data.size();
                lost.is_one_record = spans_one_record(&newest.data, &bytes);
                lost.bytes = Some(bytes.end - bytes.start);
            }
        }
        self.lost.push(lost);
    }

    /// Whether the seal proves that the WAL once had more records.
    fn is_shorter_than_sealed(&self, newest: Option<&WalFile>) -> bool {
        let Some(seal) = &self.catalog.seal else { return false };
        if let SealState::Closed { logs, .. } = &seal.state
            && let Some(sealed) = logs.last()
        {
            let found =
                newest.map(|file| LogLength { number: file.number, bytes: file.data.size() });
            if found.is_none_or(|found| found < *sealed) {
                return true;
            }
        }

        // A next seq below the sealed one proves it too, unless other damage can explain that.
        let has_other_damage = self.corruption.is_some()
            || !self.lost.is_empty()
            || self.pass.gaps.may_hide_any(KeySet::under(Cf::Default, META_NEXT_SEQ))
            || !self.catalog.is_complete;
        !has_other_damage && self.pass.marks.next_seq() < seal.next_seq
    }

    /// Narrows the gaps in the tables, and adds a gap for the lost records in each column family that needed them.
    fn record_gaps(self) {
        let wal_start = self.start.unwrap_or(u64::MAX);
        let mut known_from = self.marks_known_from(wal_start);
        let final_next_seq = match &self.catalog.seal {
            Some(seal) if seal.state != SealState::Open => seal.next_seq,
            Some(_) | None => u64::MAX,
        };
        let FirstPass { gaps, marks, .. } = self.pass;

        // The replay has restored what a table lost from the start of the WAL on.
        gaps.0.retain_mut(|gap| {
            gap.fences_from = marks.first_unsynced(gap.sequences.start);
            gap.sequences.end = gap.sequences.end.min(wal_start);
            !gap.sequences.is_empty()
        });

        // Bound the contents of the lost records, by the rules at the top of this file.
        for LostRecords { sequences, last_file, is_one_record, bytes } in self.lost {
            let is_too_small = bytes.is_some_and(|bytes| bytes < HOOK_MIN_BYTES);
            let commits =
                if is_too_small { 0..0 } else { marks.commits(&sequences, final_next_seq) };
            let is_no_fence = is_one_record && marks.follows_group(sequences.start, known_from);
            let fences_from =
                if is_no_fence { u64::MAX } else { marks.first_unsynced(sequences.start) };
            // These records may have contained a mark.
            known_from = sequences.end;

            for cf in unflushed_families(self.first_logs, last_file) {
                gaps.0.push(Gap {
                    cf,
                    origin: GapOrigin::Wal,
                    sequences: sequences.clone(),
                    commits: commits.clone(),
                    fences_from,
                });
            }
        }
    }

    /// Returns the sequence number from which a synced mark can be trusted to be the last one before the first gap. A table
    /// has only the last of the marks that it flushed, so an older one may not be the last before a gap.
    fn marks_known_from(&self, wal_start: u64) -> u64 {
        let default_log = self.catalog.first_logs[Cf::Default.index()];
        let oldest_log = self.catalog.files.logs.keys().next().copied().unwrap_or(0);
        let are_tables_exact = self.catalog.is_complete
            && default_log <= oldest_log
            && !self.pass.gaps.may_hide_any(KeySet::all(Cf::Default));
        if are_tables_exact {
            return 0;
        }
        let first_lost = self.lost.first().map_or(0, |lost| lost.sequences.start);
        first_lost.min(wal_start)
    }
}

/// Returns the column families that replay any of the WAL files up to `last_file`.
fn unflushed_families(first_logs: PerFamily<u64>, last_file: u64) -> impl Iterator<Item = Cf> {
    Cf::ALL.into_iter().filter(move |cf| first_logs[cf.index()] <= last_file)
}

/// Whether the corrupt range `bytes` is a single record that had all the `missing` sequence numbers.
fn is_one_record(
    file: &DataFile,
    bytes: &Range<u64>,
    missing: &Range<u64>,
    starts_in_this_file: bool,
) -> bool {
    let declared = declared_sequences(file, bytes.start);
    if declared.as_ref() == Some(missing) {
        return true;
    }
    // The batch header may be corrupt too. The fragment headers can decide, if no earlier file can have lost records.
    let is_first_missing =
        starts_in_this_file || declared.is_some_and(|declared| declared.start == missing.start);
    is_first_missing && spans_one_record(file, bytes)
}

/// Returns the sequence numbers in the batch header of the corrupt record at byte `at`.
fn declared_sequences(file: &impl ReadAt, at: u64) -> Option<Range<u64>> {
    let header = file.range(at + HEADER_BYTES as u64, batch::HEADER_BYTES)?;
    let BatchRecord { sequence, count, .. } = BatchRecord::parse(&header)?;
    Some(sequence..sequence.checked_add(count.into())?)
}

/// Whether the fragment headers in the corrupt range `bytes` describe exactly one record.
fn spans_one_record(file: &impl ReadAt, bytes: &Range<u64>) -> bool {
    let header_bytes = HEADER_BYTES as u64;
    let mut at = bytes.start;
    while let Some(header) = file.range(at, header_bytes).as_deref().and_then(FragmentHeader::parse)
    {
        let is_first = at == bytes.start;
        let end = at + header_bytes + u64::from(header.len);
        match (is_first, header.kind()) {
            // The record ends here. Only the padding of its block may follow.
            (true, Some(FragmentKind::Full)) | (false, Some(FragmentKind::Last)) => {
                return (end..end + header_bytes).contains(&bytes.end);
            }
            // The record continues, so this fragment must fill its block.
            (true, Some(FragmentKind::First)) | (false, Some(FragmentKind::Middle))
                if end.is_multiple_of(BLOCK_BYTES as u64) =>
            {
                at = end
            }
            _other => return false,
        }
    }
    false
}
