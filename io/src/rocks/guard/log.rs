//! A reader for RocksDB's log format, which the WAL and the manifest share. A file consists of 32 KiB blocks that contain
//! record fragments, each with a checksum over its type and payload.
//!
//! RocksDB stops at the first bytes it cannot parse, mistakes some kinds of corruption for the end of the file, and loops
//! forever on others. This reader continues past corruption, so that the caller can classify it by what follows.

use std::io::{self, Read};

use super::bytes::ByteReader;
use super::checksum;

pub(crate) const BLOCK_BYTES: usize = 32_768;

/// Size of a fragment header: checksum, length and type.
pub(crate) const HEADER_BYTES: usize = 7;

const MISSING_LAST_FRAGMENT: &str = "missing last record fragment";

/// One item of a log file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LogItem {
    /// An intact record. `start` is the offset of its first header.
    Record {
        start: u64,
        end: u64,
        bytes: Vec<u8>,
    },
    Damage(Damage),
}

/// A range of bytes that is not a valid record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    /// The start offset. If a later fragment of a record is corrupt, this is the offset of the record's first header.
    pub(crate) at: u64,
    /// The rest of the file is only the prefix of one record. RocksDB drops such a torn tail by itself.
    pub(crate) is_torn_tail: bool,
    pub(crate) why: &'static str,
}

impl Damage {
    /// Corruption that RocksDB does not drop by itself.
    pub(crate) const fn corrupt(at: u64, why: &'static str) -> Self {
        Self { at, is_torn_tail: false, why }
    }
}

/// The part of a record that a fragment holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FragmentKind {
    Full,
    First,
    Middle,
    Last,
    /// A type that readers may skip.
    Ignorable,
}

impl FragmentKind {
    /// Rejects the record types of recycled files: the store never recycles files, and RocksDB does not survive such a
    /// record.
    const fn of(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Full),
            2 => Some(Self::First),
            3 => Some(Self::Middle),
            4 => Some(Self::Last),
            130 => Some(Self::Ignorable),
            _other => None,
        }
    }
}

/// The header of a fragment, which has not been verified.
pub(crate) struct FragmentHeader {
    checksum: u32,
    /// The length of the payload.
    pub(crate) len: u16,
    type_byte: u8,
}

impl FragmentHeader {
    /// Parses the header at the start of `bytes`. Returns `None` if they are too few.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let mut bytes = ByteReader(bytes);
        Some(Self {
            checksum: u32::from_le_bytes(bytes.array()?),
            len: u16::from_le_bytes(bytes.array()?),
            type_byte: bytes.u8()?,
        })
    }

    fn in_block(block: &[u8], at: usize) -> Option<Self> {
        Self::parse(block.get(at..)?)
    }

    pub(crate) const fn kind(&self) -> Option<FragmentKind> {
        FragmentKind::of(self.type_byte)
    }

    /// Returns the offset after a fragment that starts at `at`.
    fn end(&self, at: usize) -> usize {
        at + HEADER_BYTES + usize::from(self.len)
    }
}

/// A valid fragment in a block.
struct Fragment<'a> {
    kind: FragmentKind,
    bytes: &'a [u8],
    /// Offset of the next fragment in the block.
    end: usize,
}

/// The reason that no fragment could be parsed.
enum FragmentError {
    /// The fragment may be valid, but the file ends inside it.
    Truncated,
    Invalid(&'static str),
}

/// A record whose last fragment has not been read yet.
struct PartialRecord {
    start: u64,
    bytes: Vec<u8>,
}

/// Reads one log file, buffering one block and one record.
pub(crate) struct LogReader<R> {
    source: R,
    /// Number of bytes not yet read from `source`.
    unread: u64,
    block: Vec<u8>,
    /// File offset of `block`.
    base: u64,
    /// Offset in `block` of the next fragment.
    at: usize,
    partial: Option<PartialRecord>,
    /// Set after corruption: fragments of a record whose first fragment was lost are skipped.
    skips_orphans: bool,
}

impl<R: Read> LogReader<R> {
    /// Reads the first `len` bytes of `source`.
    pub(crate) fn new(source: R, len: u64) -> Self {
        let block = Vec::with_capacity(BLOCK_BYTES);
        Self { source, unread: len, block, base: 0, at: 0, partial: None, skips_orphans: false }
    }

    /// Returns the next item, or `None` at the end of the file.
    pub(crate) fn next(&mut self) -> io::Result<Option<LogItem>> {
        loop {
            let unparsed = self.block.len().saturating_sub(self.at);
            if unparsed >= HEADER_BYTES {
                match self.read_fragment() {
                    Some(item) => return Ok(Some(item)),
                    None => continue,
                }
            }

            // Bytes that are too few for a header are padding in a full block. In a shorter one, the file is truncated.
            if unparsed > 0 && self.block.len() < BLOCK_BYTES {
                return Ok(Some(self.skip_damage(FragmentError::Truncated)));
            }

            if !self.next_block()? {
                let Some(partial) = self.partial.take() else { return Ok(None) };
                let torn =
                    Damage { at: partial.start, is_torn_tail: true, why: MISSING_LAST_FRAGMENT };
                return Ok(Some(LogItem::Damage(torn)));
            }
        }
    }

    /// Reads the fragment at `self.at`. Returns `None` if it neither completes a record nor shows corruption.
    fn read_fragment(&mut self) -> Option<LogItem> {
        let Fragment { kind, bytes, end } = match parse_fragment(&self.block, self.at) {
            Ok(fragment) => fragment,
            Err(error) => return Some(self.skip_damage(error)),
        };

        let starts_record = matches!(kind, FragmentKind::Full | FragmentKind::First);
        if starts_record && let Some(unfinished) = self.partial.take() {
            // `self.at` does not advance: the next call parses this fragment again, as the start of a new record.
            return Some(LogItem::Damage(Damage::corrupt(unfinished.start, MISSING_LAST_FRAGMENT)));
        }

        let bytes = bytes.to_vec();
        let start_in_file = self.base + as_offset(self.at);
        let end_in_file = self.base + as_offset(end);
        self.at = end;
        self.assemble(kind, start_in_file, end_in_file, bytes)
    }

    /// Adds a fragment to the record in progress, and returns that record once it is complete.
    fn assemble(
        &mut self,
        kind: FragmentKind,
        start: u64,
        end: u64,
        bytes: Vec<u8>,
    ) -> Option<LogItem> {
        match (kind, self.partial.take()) {
            (FragmentKind::Full, _) => {
                self.skips_orphans = false;
                Some(LogItem::Record { start, end, bytes })
            }
            (FragmentKind::First, _) => {
                self.skips_orphans = false;
                self.partial = Some(PartialRecord { start, bytes });
                None
            }
            (FragmentKind::Middle, Some(mut partial)) => {
                partial.bytes.extend_from_slice(&bytes);
                self.partial = Some(partial);
                None
            }
            (FragmentKind::Last, Some(mut partial)) => {
                partial.bytes.extend_from_slice(&bytes);
                Some(LogItem::Record { start: partial.start, end, bytes: partial.bytes })
            }
            (FragmentKind::Middle | FragmentKind::Last, None) if self.skips_orphans => None,
            (FragmentKind::Middle | FragmentKind::Last, None) => {
                self.skips_orphans = true;
                Some(LogItem::Damage(Damage::corrupt(start, "missing first record fragment")))
            }
            (FragmentKind::Ignorable, partial) => {
                self.partial = partial;
                None
            }
        }
    }

    /// Reports corruption and skips to the next intact fragment of this block, or to the end of the block.
    fn skip_damage(&mut self, error: FragmentError) -> LogItem {
        // The record in progress is lost too.
        let at = match self.partial.take() {
            Some(partial) => partial.start,
            None => self.base + as_offset(self.at),
        };
        self.skips_orphans = true;

        let intact = next_intact(&self.block, self.at);
        self.at = intact.unwrap_or(self.block.len());

        LogItem::Damage(match error {
            FragmentError::Truncated => {
                let is_torn_tail = self.unread == 0 && intact.is_none();
                Damage { at, is_torn_tail, why: "a record longer than its file" }
            }
            FragmentError::Invalid(why) => Damage::corrupt(at, why),
        })
    }

    /// Reads the next block. Returns `false` at the end of the file.
    fn next_block(&mut self) -> io::Result<bool> {
        self.base += as_offset(self.block.len());
        self.at = 0;
        self.block.clear();
        let wanted = self.unread.min(as_offset(BLOCK_BYTES));
        let read = self.source.by_ref().take(wanted).read_to_end(&mut self.block)?;
        // If the file has shrunk, it ends here.
        self.unread = if as_offset(read) < wanted { 0 } else { self.unread - wanted };
        Ok(read > 0)
    }
}

fn as_offset(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}

fn parse_fragment(block: &[u8], at: usize) -> Result<Fragment<'_>, FragmentError> {
    let Some(header) = FragmentHeader::in_block(block, at) else {
        return Err(FragmentError::Truncated);
    };
    let end = header.end(at);
    let Some(bytes) = block.get(at + HEADER_BYTES..end) else {
        let is_plausible = end <= BLOCK_BYTES && header.kind().is_some();
        return Err(if is_plausible {
            FragmentError::Truncated
        } else {
            FragmentError::Invalid("record length exceeds its block")
        });
    };

    if checksum::masked(checksum::of(&[&[header.type_byte], bytes])) != header.checksum {
        return Err(FragmentError::Invalid("checksum mismatch"));
    }
    let Some(kind) = header.kind() else {
        return Err(FragmentError::Invalid("unknown record type"));
    };
    Ok(Fragment { kind, bytes, end })
}

/// Finds the next intact fragment after the corrupt one at `at`. The end given by the corrupt header is tried first: it is
/// the likeliest offset, and the only one at which the corrupt payload cannot be mistaken for a fragment.
fn next_intact(block: &[u8], at: usize) -> Option<usize> {
    if let Some(corrupt) = FragmentHeader::in_block(block, at)
        && is_intact_at(block, corrupt.end(at))
    {
        return Some(corrupt.end(at));
    }
    (at + 1..block.len()).find(|candidate| is_intact_at(block, *candidate))
}

/// Whether an intact, non-empty part of a record starts at `at`.
fn is_intact_at(block: &[u8], at: usize) -> bool {
    let Some(header) = FragmentHeader::in_block(block, at) else { return false };
    // Most bytes are not a valid type, and an empty fragment is no evidence.
    let is_part_of_record = !matches!(header.kind(), None | Some(FragmentKind::Ignorable));
    is_part_of_record && header.len > 0 && parse_fragment(block, at).is_ok()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Encodes these records as a log file.
    pub(crate) fn file_of(records: &[&[u8]]) -> Vec<u8> {
        let mut file = Vec::new();
        for record in records {
            let mut rest = *record;
            let mut first = true;
            loop {
                let free = BLOCK_BYTES - file.len() % BLOCK_BYTES;
                if free < HEADER_BYTES {
                    file.resize(file.len() + free, 0);
                    continue;
                }
                let (bytes, more) = rest.split_at(rest.len().min(free - HEADER_BYTES));
                let kind = match (first, more.is_empty()) {
                    (true, true) => 1,
                    (true, false) => 2,
                    (false, false) => 3,
                    (false, true) => 4,
                };
                let crc = checksum::masked(checksum::of(&[&[kind], bytes]));
                file.extend_from_slice(&crc.to_le_bytes());
                file.extend_from_slice(&u16::try_from(bytes.len()).unwrap().to_le_bytes());
                file.push(kind);
                file.extend_from_slice(bytes);
                (rest, first) = (more, false);
                if rest.is_empty() {
                    break;
                }
            }
        }
        file
    }

    fn items(file: &[u8]) -> Vec<LogItem> {
        let mut reader = LogReader::new(file, file.len() as u64);
        std::iter::from_fn(|| reader.next().unwrap()).collect()
    }

    /// Summarizes a file in order: the length and first byte of each record, and each corrupt range.
    fn outline(file: &[u8]) -> Vec<String> {
        let lines = items(file).into_iter().map(|item| match item {
            LogItem::Record { bytes, .. } => format!("{} of {}", bytes.len(), bytes[0]),
            LogItem::Damage(Damage { at, is_torn_tail, why }) => {
                format!("{}{at}: {why}", if is_torn_tail { "cut short at " } else { "" })
            }
        });
        lines.collect()
    }

    const A: &[u8] = &[1; 10];
    const B: &[u8] = &[2; 20];
    const C: &[u8] = &[3; 30];

    #[test]
    fn records_of_every_size_round_trip() {
        let sizes = [1, 100, 32_768 - 7, 32_768 - 8, 32_768 - 14, 40_000, 100_000, 5, 32_740];
        let records: Vec<Vec<u8>> = sizes.map(|size| vec![7; size]).into();
        let slices: Vec<&[u8]> = records.iter().map(Vec::as_slice).collect();
        let file = file_of(&slices);
        let mut end_before = 0;
        for (item, record) in items(&file).into_iter().zip(&records) {
            let LogItem::Record { start, end, bytes } = item else { panic!("{item:?}") };
            assert!(start - end_before < 7, "{start} after {end_before}");
            assert!(bytes == *record);
            end_before = end;
        }
        assert_eq!((items(&file).len(), end_before), (sizes.len(), file.len() as u64));
    }

    #[test]
    fn complete_records_are_read_wherever_the_file_ends() {
        let file = file_of(&[A, B]);
        for len in 0..file.len() {
            let cut = &file[..len];
            let expected: &[&str] = match len {
                0 => &[],
                1..17 => &["cut short at 0: a record longer than its file"],
                17 => &["10 of 1"],
                _ => &["10 of 1", "cut short at 17: a record longer than its file"],
            };
            assert_eq!(outline(cut), expected, "{len} bytes");
        }
        let long = file_of(&[A, &[9; 50_000]]);
        let expected = ["10 of 1", "cut short at 17: missing last record fragment"];
        assert_eq!(outline(&long[..BLOCK_BYTES]), expected);
    }

    #[test]
    fn no_flipped_bit_goes_unnoticed_and_none_hides_what_follows() {
        let file = file_of(&[A, B, C]);
        for bit in 0..file.len() * 8 {
            let mut flipped = file.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let found = outline(&flipped);
            assert_ne!(found, outline(&file), "bit {bit}");
            let damaged =
                [0..17, 17..44, 44..81].iter().position(|range| range.contains(&(bit / 8)));
            let damaged = damaged.unwrap();
            for (n, record) in ["10 of 1", "20 of 2", "30 of 3"].into_iter().enumerate() {
                let is_there = found.iter().any(|item| item == record);
                assert_eq!(is_there, n != damaged, "bit {bit}: {found:?}");
            }
        }
    }

    #[test]
    fn a_corrupt_fragment_loses_its_entire_record() {
        let file = file_of(&[A, &[9; 80_000], B]);
        // Zero the middle fragment.
        let mut zeros = file.clone();
        zeros[BLOCK_BYTES..2 * BLOCK_BYTES].fill(0);
        let why = "checksum mismatch";
        assert_eq!(
            outline(&zeros),
            ["10 of 1".to_owned(), format!("17: {why}"), "20 of 2".to_owned()]
        );
        // Remove the first fragment, which orphans the others.
        let mut headless = file;
        headless.drain(..BLOCK_BYTES);
        assert_eq!(outline(&headless), ["0: missing first record fragment", "20 of 2"]);
    }

    #[test]
    fn a_record_that_holds_a_record_is_one_record_even_when_it_is_damaged() {
        let inner = file_of(&[C]);
        let mut file = file_of(&[A, &inner, B]);
        file[17] ^= 1;
        let why = "17: checksum mismatch";
        assert_eq!(outline(&file), ["10 of 1", why, "20 of 2"]);
    }

    #[test]
    fn types_of_recycled_files_are_damage() {
        for kind in [5_u8, 6, 7, 8, 11, 131, 0, 99] {
            let mut file = file_of(&[A, B, C]);
            file[17 + 6] = kind;
            let crc = checksum::masked(checksum::of(&[&file[17 + 6..44]]));
            file[17..21].copy_from_slice(&crc.to_le_bytes());
            assert_eq!(outline(&file), ["10 of 1", "17: unknown record type", "30 of 3"]);
        }
    }

    #[test]
    fn random_bytes_cause_no_panic() {
        let mut state = 1_u64;
        for len in 0..40_usize {
            let noise: Vec<u8> = (0..len * 300)
                .map(|_| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    state.to_le_bytes()[5] % 8
                })
                .collect();
            let _ = items(&noise);
        }
    }
}
