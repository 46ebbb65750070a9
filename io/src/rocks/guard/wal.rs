//! Reads the WAL files and decides whether corruption in them affects acknowledged hooks.
//!
//! RocksDB does not know how far a WAL was synced, so it cannot distinguish a write torn by a power cut from later bit rot.
//! One of its recovery modes fails to open after an ordinary power cut, and the other silently drops acked hooks. The
//! records supply the missing information: every group stores the synced mark at the time it was built. If an intact group
//! after the corruption has a mark at or above the first affected seq, the corrupt data was durable and acked.
//!
//! Limitation: corruption in the last groups, with no later record to prove that they were synced, is indistinguishable
//! from a torn tail and is treated as one.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use super::batch;
use super::log::{Damage, LogItem, LogReader};

/// A WAL file, ordered by its number.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogFile {
    pub(super) number: u64,
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
}

/// Lists the WAL files in `store`, oldest first.
pub(super) fn files(store: &Path) -> io::Result<Vec<LogFile>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(store)? {
        let path = entry?.path();
        let is_log = path.extension().is_some_and(|extension| extension == "log");
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        if is_log && let Some(number) = number {
            let bytes = std::fs::metadata(&path)?.len();
            files.push(LogFile { number, path, bytes });
        }
    }
    files.sort();
    Ok(files)
}

/// A summary of a range of WAL records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordSummary {
    pub(super) records: u64,
    /// The seq after the last hook.
    pub(super) next_seq: Option<u64>,
    /// The highest synced mark in these records.
    pub(super) synced_through: Option<u64>,
    /// RocksDB's sequence number of the first change. `next_sequence` is the number after the last change.
    pub(super) first_sequence: Option<u64>,
    pub(super) next_sequence: Option<u64>,
}

impl RecordSummary {
    fn add(&mut self, facts: batch::BatchFacts) {
        self.records += 1;
        self.next_seq = self.next_seq.max(facts.next_seq);
        self.synced_through = self.synced_through.max(facts.synced_through);
        self.first_sequence = self.first_sequence.or(Some(facts.sequence));
        self.next_sequence = Some(facts.sequence.saturating_add(facts.changes.into()));
    }
}

/// The first corruption in the WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WalDamage {
    pub(super) file: LogFile,
    pub(super) damage: Damage,
    /// Whether a newer WAL file exists.
    pub(super) in_an_older_file: bool,
}

/// A summary of the entire WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct WalSummary {
    /// The records before the first corruption, or all records if there is none.
    pub(super) before: RecordSummary,
    pub(super) damage: Option<WalDamage>,
    /// The intact records after the first corruption.
    pub(super) after: RecordSummary,
}

impl WalSummary {
    /// Records `damage`, unless there is an earlier one.
    fn add_damage(&mut self, file: &LogFile, damage: Damage, in_an_older_file: bool) {
        if self.damage.is_none() {
            self.damage = Some(WalDamage { file: file.clone(), damage, in_an_older_file });
        }
    }

    fn add_record(&mut self, facts: batch::BatchFacts) {
        if self.damage.is_none() {
            self.before.add(facts);
        } else {
            self.after.add(facts);
        }
    }

    /// Checks the first record after the file `previous`, which has this sequence number. A gap in the numbers means that
    /// complete records are missing from the end of that file.
    fn check_continuity(&mut self, previous: &LogFile, sequence: u64) {
        if let Some(expected) = self.before.next_sequence
            && sequence > expected
        {
            let damage = Damage::corrupt(previous.bytes, "records missing from its end");
            self.add_damage(previous, damage, true);
        }
    }
}

/// Reads `files` completely. They must be sorted oldest first.
pub(super) fn read(files: &[LogFile]) -> io::Result<WalSummary> {
    let mut wal = WalSummary::default();
    for (index, file) in files.iter().enumerate() {
        let has_newer_file = index + 1 < files.len();
        // Taken at the first intact record of this file.
        let mut unchecked_previous = files[..index].last();

        let mut reader = LogReader::new(File::open(&file.path)?, file.bytes);
        while let Some(item) = reader.next()? {
            match parse_item(item) {
                Ok(facts) => {
                    if let Some(previous) = unchecked_previous.take() {
                        wal.check_continuity(previous, facts.sequence);
                    }
                    wal.add_record(facts);
                }
                Err(damage) => wal.add_damage(file, damage, has_newer_file),
            }
        }
    }
    Ok(wal)
}

/// A record that is not a write batch counts as corruption.
fn parse_item(item: LogItem) -> Result<batch::BatchFacts, Damage> {
    match item {
        LogItem::Record { start, bytes, .. } => {
            batch::read(&bytes).ok_or(Damage::corrupt(start, "invalid write batch record"))
        }
        LogItem::Damage(damage) => Err(damage),
    }
}

/// The action to take on a WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WalVerdict {
    /// Open: there is no corruption, or only a torn tail that RocksDB drops by itself.
    Open,
    /// Truncate at the corruption: nothing from there on is known to have been synced or acked.
    Truncate(WalDamage),
    /// Fail without modifying anything: acked hooks are corrupt, or may be.
    Refuse(String),
}

/// Facts about a store from its seal and manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncEvidence {
    /// The next seq when the store was last opened or closed. All lower seqs were durable then (after an open, in tables).
    pub(super) next_seq: u64,
    /// The highest WAL number up to which any column family has been flushed. All older WAL files have been synced.
    pub(super) flushed_below: u64,
    /// The store was closed cleanly, so its entire WAL was synced.
    pub(super) closed: bool,
}

/// Classifies the first corruption, using `evidence` and the records that follow it.
pub(super) fn classify(wal: &WalSummary, evidence: SyncEvidence) -> WalVerdict {
    let Some(found) = &wal.damage else { return WalVerdict::Open };
    let WalDamage { file, damage: Damage { at, why, is_torn_tail }, in_an_older_file } = found;
    // The lowest seq that the corruption can affect.
    let first = wal.before.next_seq.unwrap_or(0).max(evidence.next_seq).max(1);
    let what = format!("{} is corrupt at byte {at} ({why})", file.path.display());

    // Three facts can prove that the corrupt bytes had been synced.
    if evidence.closed {
        return WalVerdict::Refuse(format!(
            "{what}, and the store was closed cleanly, with its entire WAL synced; seqs from {first} on may be \
             corrupt"
        ));
    }
    // The exception is RocksDB's own recovery from ENOSPC, which flushes one column family after another. The node cancels it
    // when an fsync fails. If a flush was faster, the tables hold parts of the lost records, so the store must not open either.
    if evidence.flushed_below > file.number {
        return WalVerdict::Refuse(format!(
            "{what}, and tables were flushed from later records; seqs from {first} on may be corrupt. If a WAL fsync \
             had just failed, salvage with --keep-undecided"
        ));
    }
    if let Some(synced) = wal.after.synced_through
        && synced >= first
    {
        return WalVerdict::Refuse(format!(
            "{what}, and a later WAL record proves that it had been synced: acked hooks with seqs {first} to {synced} \
             are corrupt"
        ));
    }

    // RocksDB would take a torn tail of an older file for that file's end, and continue with the newer one.
    if *is_torn_tail && !in_an_older_file {
        return WalVerdict::Open;
    }
    WalVerdict::Truncate(found.clone())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::super::batch::tests::{group, other};
    use super::super::log::tests::file_of;
    use super::*;

    /// Writes WAL files with these contents.
    fn written(files: &[&[u8]]) -> (tempfile::TempDir, Vec<LogFile>) {
        let dir = tempfile::tempdir().unwrap();
        for (n, bytes) in files.iter().enumerate() {
            fs::write(dir.path().join(format!("{:06}.log", n + 9)), bytes).unwrap();
        }
        fs::write(dir.path().join("000001.sst"), b"no log").unwrap();
        fs::write(dir.path().join("notes.log"), b"no number").unwrap();
        let found = super::files(dir.path()).unwrap();
        (dir, found)
    }

    /// Returns the verdict on WAL files with these contents.
    fn verdict(files: &[&[u8]], evidence: SyncEvidence) -> String {
        let (dir, files) = written(files);
        let verdict = match classify(&read(&files).unwrap(), evidence) {
            WalVerdict::Open => "open".to_owned(),
            WalVerdict::Truncate(found) => {
                format!("cut {} at {}", found.file.number, found.damage.at)
            }
            WalVerdict::Refuse(why) => why,
        };
        verdict.replace(&format!("{}/", dir.path().display()), "")
    }

    /// Returns four groups of ten hooks and their offsets. Each was built before the previous one was known to be synced.
    fn four_groups() -> (Vec<u8>, [usize; 4]) {
        let groups: Vec<Vec<u8>> =
            (0..4).map(|n| group(1 + 4 * n, 11 + 10 * n, (10 * n).saturating_sub(10))).collect();
        let slices: Vec<&[u8]> = groups.iter().map(Vec::as_slice).collect();
        let starts = [0, 1, 2, 3].map(|n| file_of(&slices[..n]).len());
        (file_of(&slices), starts)
    }

    #[test]
    fn the_files_of_a_log_are_read_in_the_order_of_their_numbers() {
        let (_dir, files) =
            written(&[&file_of(&[&group(1, 11, 0)]), &file_of(&[&group(5, 21, 10)])]);
        assert_eq!(files.iter().map(|file| file.number).collect::<Vec<_>>(), [9, 10]);
        let wal = read(&files).unwrap();
        let expected = RecordSummary {
            records: 2,
            next_seq: Some(21),
            synced_through: Some(10),
            first_sequence: Some(1),
            next_sequence: Some(9),
        };
        assert_eq!(wal, WalSummary { before: expected, ..WalSummary::default() });
    }

    #[test]
    fn an_intact_wal_and_one_with_a_torn_tail_open() {
        let (file, starts) = four_groups();
        assert_eq!(verdict(&[], SyncEvidence::default()), "open");
        assert_eq!(verdict(&[&file], SyncEvidence::default()), "open");
        for len in 0..file.len() {
            assert_eq!(verdict(&[&file[..len]], SyncEvidence::default()), "open", "{len} bytes");
        }
        // After a clean close the entire WAL was synced, so a short file has lost data.
        let closed = SyncEvidence { closed: true, ..SyncEvidence::default() };
        let why = verdict(&[&file[..starts[3] + 9]], closed);
        assert!(why.contains("closed cleanly"), "{why}");
        assert!(why.contains("seqs from 31 on"), "{why}");
    }

    #[test]
    fn pages_written_out_of_order_are_truncated() {
        let (file, starts) = four_groups();
        // The third group's page never reached the disk. The fourth was built before the third was known to be synced.
        let mut zeros = file.clone();
        zeros[starts[2]..starts[3]].fill(0);
        assert_eq!(verdict(&[&zeros], SyncEvidence::default()), format!("cut 9 at {}", starts[2]));
        // Trailing zeros, as when the file size reached the disk but the data did not.
        let mut tail = file;
        tail[starts[3]..].fill(0);
        tail.extend_from_slice(&[0; 5_000]);
        assert_eq!(verdict(&[&tail], SyncEvidence::default()), format!("cut 9 at {}", starts[3]));
    }

    #[test]
    fn corruption_below_a_later_synced_mark_fails_and_names_the_seqs() {
        let (file, starts) = four_groups();
        for bit in 0..starts[1] * 8 {
            let mut rotten = file.clone();
            rotten[bit / 8] ^= 1 << (bit % 8);
            let why = verdict(&[&rotten], SyncEvidence::default());
            assert!(why.starts_with("000009.log is corrupt at byte 0 ("), "bit {bit}: {why}");
            assert!(why.ends_with("acked hooks with seqs 1 to 20 are corrupt"), "bit {bit}: {why}");
        }
        let mut rotten = file.clone();
        rotten[starts[1] + 30] ^= 1;
        let why = verdict(&[&rotten], SyncEvidence::default());
        assert!(why.ends_with("acked hooks with seqs 11 to 20 are corrupt"), "{why}");
        // Seqs that were already in tables at the last open are not affected.
        let evidence = SyncEvidence { next_seq: 15, ..SyncEvidence::default() };
        assert!(verdict(&[&rotten], evidence).ends_with("seqs 15 to 20 are corrupt"));
        let evidence = SyncEvidence { next_seq: 21, ..SyncEvidence::default() };
        assert_eq!(verdict(&[&rotten], evidence), format!("cut 9 at {}", starts[1]));
    }

    #[test]
    fn a_recycled_record_type_is_ordinary_corruption() {
        let (file, starts) = four_groups();
        for kind in [5, 6, 7, 8, 11, 131] {
            let mut rotten = file.clone();
            rotten[starts[1] + 6] = kind;
            assert!(verdict(&[&rotten], SyncEvidence::default()).ends_with("11 to 20 are corrupt"));
            let mut tail = file.clone();
            tail[starts[3] + 6] = kind;
            assert_eq!(
                verdict(&[&tail], SyncEvidence::default()),
                format!("cut 9 at {}", starts[3])
            );
        }
    }

    #[test]
    fn only_a_later_synced_mark_proves_durability() {
        let records = [group(1, 11, 0), other(5), group(6, 11, 10)];
        let slices: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
        let file = file_of(&slices);
        let second = file_of(&slices[..1]).len();
        let mut rotten = file.clone();
        rotten[10] ^= 1;
        assert!(verdict(&[&rotten], SyncEvidence::default()).ends_with("1 to 10 are corrupt"));
        rotten = file;
        rotten[second + 8] ^= 1;
        assert_eq!(verdict(&[&rotten], SyncEvidence::default()), format!("cut 9 at {second}"));
    }

    #[test]
    fn a_corrupt_tail_of_an_older_file_is_classified_by_the_newer_files() {
        let older = file_of(&[&group(1, 11, 0), &group(5, 21, 0)]);
        let torn = &older[..older.len() - 3];
        let at = file_of(&[&group(1, 11, 0)]).len();
        let unsynced = file_of(&[&group(9, 31, 10)]);
        assert_eq!(verdict(&[torn, &unsynced], SyncEvidence::default()), format!("cut 9 at {at}"));
        // RocksDB would treat this as the end of the older file and continue with the newer one.
        assert_eq!(verdict(&[torn, b""], SyncEvidence::default()), format!("cut 9 at {at}"));
        let synced = file_of(&[&group(9, 31, 20)]);
        assert!(
            verdict(&[torn, &synced], SyncEvidence::default()).ends_with("11 to 20 are corrupt")
        );
        let flushed_below = SyncEvidence { flushed_below: 10, ..SyncEvidence::default() };
        let why = verdict(&[torn, &unsynced], flushed_below);
        assert!(why.contains("tables were flushed from later records"), "{why}");
        assert_eq!(
            verdict(&[torn], SyncEvidence { flushed_below: 9, ..SyncEvidence::default() }),
            "open"
        );
    }

    #[test]
    fn records_that_are_missing_between_two_files_are_damage() {
        let older = file_of(&[&group(1, 11, 0)]);
        let whole = file_of(&[&group(5, 21, 10)]);
        assert_eq!(verdict(&[&older, &whole], SyncEvidence::default()), "open");
        let gap = file_of(&[&group(9, 31, 10)]);
        let at = older.len();
        assert_eq!(verdict(&[&older, &gap], SyncEvidence::default()), format!("cut 9 at {at}"));
        let synced = file_of(&[&group(9, 31, 20)]);
        assert!(
            verdict(&[&older, &synced], SyncEvidence::default()).ends_with("11 to 20 are corrupt")
        );
    }
}
