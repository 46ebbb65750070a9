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
use super::format::{DataFile, ReadAt, Value, Version, log_reader};
use super::gaps::{Gap, Origin};
use super::{FileDamage, PerFamily, Scan};
use crate::rocks::guard::batch::{self, Change};
use crate::rocks::guard::log::{BLOCK_BYTES, Damage, HEADER_BYTES, LogItem};
use crate::rocks::guard::seal::State;

/// A lower bound of the bytes that a stored hook takes in the WAL: its field names and its id.
const HOOK_MIN_BYTES: u64 = 150;

/// Every readable version of the keys that bound a gap, by sequence number.
#[derive(Default)]
pub(super) struct Marks {
    next_seq: BTreeMap<u64, u64>,
    synced: BTreeMap<u64, u64>,
    /// The seq of the first hook of each WAL record.
    first_hook: BTreeMap<u64, u64>,
}

impl Marks {
    pub(super) fn observe(&mut self, cf: Cf, key: &[u8], version: &Version) {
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
        let last = self.synced.range(..sequence).next_back().map(|(at, _)| *at);
        last.is_some_and(|at| at >= known_from.max(1) && self.next_seq.contains_key(&(at - 1)))
    }

    /// Returns the seqs that were assigned within `sequences`. `final_next_seq` applies if nothing follows.
    fn commits(&self, sequences: &Range<u64>, final_next_seq: u64) -> Range<u64> {
        let first = self.next_seq.range(..sequences.start).next_back().map_or(1, |(_, seq)| *seq);
        let next = |versions: &BTreeMap<u64, u64>, plus: u64| {
            let found = versions.range(sequences.end..).next();
            found.map(|(at, seq)| (*at, seq.saturating_add(plus)))
        };
        let ends = [next(&self.first_hook, 0), next(&self.next_seq, 0), next(&self.synced, 1)];
        first..ends.into_iter().flatten().min().map_or(final_next_seq, |(_, end)| end)
    }
}

/// The start of unreadable bytes, until an intact record ends them.
struct Corruption {
    file: u64,
    damage: Damage,
}

/// Records that are missing between two intact ones.
struct Lost {
    sequences: Range<u64>,
    /// The highest number of a WAL file that may have contained them.
    last_file: u64,
    is_one_record: bool,
    /// Their size, if all their bytes still exist.
    bytes: Option<u64>,
}

struct Replay<'a> {
    catalog: &'a Catalog,
    scan: &'a mut Scan,
    /// For each column family, the oldest WAL file to replay.
    first_logs: PerFamily<u64>,
    /// The sequence number of the first intact record.
    start: Option<u64>,
    /// The file of the last intact record, and the sequence number after that record.
    previous: Option<(u64, u64)>,
    corruption: Option<Corruption>,
    lost: Vec<Lost>,
}

pub(super) fn read(catalog: &Catalog, scan: &mut Scan) -> io::Result<()> {
    // The WAL may still have the rows of a corrupt table.
    let first_logs = Cf::ALL
        .map(|cf| if scan.gaps.touch((cf, &[])) { 0 } else { catalog.first_logs[cf.index()] });
    let (start, previous, corruption, lost) = (None, None, None, Vec::new());
    let mut replay = Replay { catalog, scan, first_logs, start, previous, corruption, lost };
    let mut newest = None;
    for (number, path) in &catalog.files.logs {
        let file = DataFile::open(path)?;
        replay.file(*number, &file)?;
        newest = Some((*number, file));
    }
    replay.check_tail(newest);
    replay.record_gaps();
    Ok(())
}

impl Replay<'_> {
    fn file(&mut self, number: u64, file: &DataFile) -> io::Result<()> {
        let mut log = log_reader(file);
        while let Some(item) = log.next()? {
            let damage = match item {
                LogItem::Record { start, bytes, .. } => {
                    if self.record(number, file, start, &bytes).is_some() {
                        continue;
                    }
                    Damage { at: start, is_torn_tail: false, why: "invalid write batch record" }
                }
                LogItem::Damage(damage) => damage,
            };
            if self.corruption.is_none() {
                let problem = format!("corrupt at byte {} ({})", damage.at, damage.why);
                self.report(format!("{number:06}.log"), problem, number);
                self.corruption = Some(Corruption { file: number, damage });
            }
        }
        Ok(())
    }

    /// Reports lost records of the WAL files up to `last_file`, with the column families that had not flushed them.
    fn report(&mut self, name: String, problem: String, last_file: u64) {
        let mut damage = FileDamage::new(name, problem);
        let needed = Cf::ALL.into_iter().filter(|cf| self.first_logs[cf.index()] <= last_file);
        damage.column_families.extend(needed.map(Cf::name));
        self.scan.damage.push(damage);
    }

    /// Applies a record at byte `at`. Returns `None` if it is not a valid batch for this position.
    fn record(&mut self, number: u64, file: &DataFile, at: u64, record: &[u8]) -> Option<()> {
        let (sequence, count, changes) = batch::parse(record)?;
        let changes = changes.map(|change| Some((self.catalog.family(change.family)?, change)));
        let changes: Vec<_> = changes.collect::<Option<_>>()?;
        let end = sequence
            .checked_add(count.into())
            .filter(|_| changes.len() as u64 == u64::from(count))?;
        if let Some((previous_file, expected)) = self.previous {
            // A corrupt record's payload may contain bytes that look like a record. Each lost change took several bytes.
            let skipped = sequence.checked_sub(expected)?;
            let lost_bytes = self.corruption.as_ref().map(|it| at.saturating_sub(it.damage.at));
            if previous_file == number && lost_bytes.is_some_and(|bytes| skipped > bytes) {
                return None;
            }
        }
        self.check_continuity(number, file, at, sequence);
        self.start.get_or_insert(sequence);
        self.previous = Some((number, end));
        let is_hook = |(cf, change): &&(Cf, Change<'_>)| *cf == Cf::Hooks && change.value.is_some();
        let first_hook = changes.iter().find(is_hook).and_then(|(_, it)| HookKey::decode(it.key));
        self.scan.marks.first_hook.extend(first_hook.map(|HookKey(seq)| (sequence, seq.0)));
        for (sequence, (cf, Change { key, value, .. })) in (sequence..end).zip(changes) {
            let value =
                value.map_or(Value::Deleted, |it| Value::Inline(Bytes::copy_from_slice(it)));
            let version = Version { sequence, value };
            self.scan.marks.observe(cf, key, &version);
            if self.first_logs[cf.index()] <= number {
                self.scan.rows.insert(cf, key.to_vec(), version);
            } else {
                self.scan.rows.insert_flushed(cf, key, version);
            }
        }
        Some(())
    }

    /// Records the gap, if any, before the intact record at byte `at`.
    fn check_continuity(&mut self, number: u64, file: &DataFile, at: u64, sequence: u64) {
        let Catalog { wal_start, table_ends, first_log, .. } = self.catalog;
        let corruption = self.corruption.take();
        let expected = match self.previous {
            Some((_, expected)) => expected,
            None if corruption.is_none() && number == *first_log => sequence,
            None if corruption.is_none() || *wal_start < sequence => *wal_start,
            None => table_ends.range(..sequence).next_back().map_or(0, |end| *end),
        };
        if sequence <= expected {
            return;
        }
        let starts_in_this_file = self.previous.is_none_or(|(previous, _)| previous == number);
        let bytes = corruption.as_ref().filter(|it| it.file == number).map(|it| it.damage.at..at);
        let last_file = if at == 0 { number.saturating_sub(1) } else { number };
        if corruption.is_none() {
            let problem = format!("records are missing before byte {at} of {number:06}.log");
            self.report("WAL".to_owned(), problem, last_file);
        }
        let is_one_record = bytes.as_ref().is_some_and(|bytes| {
            let declared = declared_sequences(file, bytes.start);
            declared == Some(expected..sequence)
                || (starts_in_this_file || declared.is_some_and(|it| it.start == expected))
                    && spans_one_record(file, bytes)
        });
        let bytes = bytes.filter(|_| starts_in_this_file).map(|bytes| bytes.end - bytes.start);
        self.lost.push(Lost { sequences: expected..sequence, last_file, is_one_record, bytes });
    }

    /// Records the gap, if any, after the last intact record.
    fn check_tail(&mut self, newest: Option<(u64, DataFile)>) {
        let Catalog { wal_start, first_logs, seal, .. } = self.catalog;
        let expected = self.previous.map_or(*wal_start, |(_, expected)| expected);
        let mut lost = Lost {
            sequences: expected..u64::MAX,
            last_file: u64::MAX,
            is_one_record: false,
            bytes: None,
        };
        let size = newest.as_ref().map(|(number, file)| (*number, file.size()));
        let is_short = seal.as_ref().is_some_and(|seal| match &seal.state {
            State::Closed { logs, .. } if logs.last().is_some_and(|last| Some(*last) > size) => {
                true
            }
            State::Closed { .. } | State::Opening { .. } | State::Open => {
                let is_unexplained = self.corruption.is_none() && self.lost.is_empty();
                is_unexplained
                    && seal.next_seq > self.scan.marks.next_seq()
                    && !self.scan.gaps.touch((Cf::Default, META_NEXT_SEQ))
                    && self.catalog.is_complete
            }
        });
        let is_missing = size.is_none_or(|(newest, _)| first_logs.iter().any(|log| *log > newest));
        match (self.corruption.take(), newest) {
            _ if is_short || is_missing => {
                let problem = "its last records or files are missing".to_owned();
                self.report("WAL".to_owned(), problem, u64::MAX);
            }
            (Some(Corruption { file: number, damage }), Some((newest, file)))
                if number == newest =>
            {
                let bytes = damage.at..file.size();
                lost.is_one_record = damage.is_torn_tail || spans_one_record(&file, &bytes);
                lost.bytes = (!damage.is_torn_tail).then_some(bytes.end - bytes.start);
            }
            (Some(_), _) => {}
            (None, _) => return,
        }
        self.lost.push(lost);
    }

    fn record_gaps(self) {
        let Scan { gaps, marks, .. } = self.scan;
        let final_next_seq = match &self.catalog.seal {
            Some(seal) if seal.state != State::Open => seal.next_seq,
            Some(_) | None => u64::MAX,
        };
        // A table has only the last of the marks that it flushed, so an older one may not be the last before a gap.
        let first_lost = self.lost.first().map_or(0, |lost| lost.sequences.start);
        let default_log = self.catalog.first_logs[Cf::Default.index()];
        let oldest_log = self.catalog.files.logs.keys().next().copied().unwrap_or(0);
        let are_tables_exact = self.catalog.is_complete
            && default_log <= oldest_log
            && !gaps.touch((Cf::Default, &[]));
        let wal_start = self.start.unwrap_or(u64::MAX);
        let mut known_from = if are_tables_exact { 0 } else { first_lost.min(wal_start) };
        gaps.0.retain_mut(|gap| {
            gap.fences_from = marks.first_unsynced(gap.sequences.start);
            gap.sequences.end = gap.sequences.end.min(wal_start);
            !gap.sequences.is_empty()
        });
        for Lost { sequences, last_file, is_one_record, bytes } in self.lost {
            let is_too_small = bytes.is_some_and(|bytes| bytes < HOOK_MIN_BYTES);
            let commits =
                if is_too_small { 0..0 } else { marks.commits(&sequences, final_next_seq) };
            let is_no_fence = is_one_record && marks.follows_group(sequences.start, known_from);
            let fences_from =
                if is_no_fence { u64::MAX } else { marks.first_unsynced(sequences.start) };
            known_from = sequences.end;
            let gap = Gap { cf: Cf::Default, origin: Origin::Wal, sequences, commits, fences_from };
            let needed = Cf::ALL.into_iter().filter(|cf| self.first_logs[cf.index()] <= last_file);
            gaps.0.extend(needed.map(|cf| Gap { cf, ..gap.clone() }));
        }
    }
}

/// Returns the sequence numbers in the batch header of the corrupt record at byte `at`.
fn declared_sequences(file: &impl ReadAt, at: u64) -> Option<Range<u64>> {
    let header = file.range(at + HEADER_BYTES as u64, 12)?;
    let (sequence, count, _) = batch::parse(&header)?;
    Some(sequence..sequence.checked_add(count.into())?)
}

/// Whether the fragment headers in the corrupt range `bytes` describe exactly one record.
fn spans_one_record(file: &impl ReadAt, bytes: &Range<u64>) -> bool {
    let (block, header) = (BLOCK_BYTES as u64, HEADER_BYTES as u64);
    let mut at = bytes.start;
    while let Some(&[.., low, high, kind]) = file.range(at, header).as_deref() {
        let is_first = at == bytes.start;
        let end = at + header + u64::from(u16::from_le_bytes([low, high]));
        match (is_first, kind) {
            // A full record or a last fragment. Only the padding of its block may follow.
            (true, 1) | (false, 4) => return (end..end + header).contains(&bytes.end),
            (true, 2) | (false, 3) if end.is_multiple_of(block) => at = end,
            _other => return false,
        }
    }
    false
}
