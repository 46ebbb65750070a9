//! The seal: a file that records the name, length and hash of the current manifest, and the next seq.
//!
//! RocksDB checks each record that it reads, but cannot detect missing records. If corruption in a manifest looks like the
//! end of the file, RocksDB opens an earlier state of the database, at worst an empty one. Comparing with the seal detects
//! this.
//!
//! The seal is in the database's own directory, under a name that RocksDB ignores. It therefore follows the store when that
//! is copied or moved, and a seal without a database proves that the database was lost. The format is `name value` lines of
//! text, so that an operator can read it when a store fails to open.

use std::fmt::Write;
use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::path::Path;

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::digest::{hex, sha256};
use aws_lc_rs::digest::{Context, SHA256};

pub(crate) const NAME: &str = "SEAL";
const TEMPORARY: &str = "SEAL.tmp";

/// Read limit, larger than any valid seal.
const MAX_BYTES: u64 = 1 << 20;

/// The state of a store when it was sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Seal {
    /// The manifest's file name, such as `MANIFEST-000012`.
    pub(crate) manifest: String,
    /// Length of the sealed prefix. An open database appends to the manifest.
    pub(crate) manifest_bytes: u64,
    /// SHA-256 of the sealed prefix, in lowercase hexadecimal.
    pub(crate) manifest_sha256: String,
    /// The seq of the next hook. It never decreases.
    pub(crate) next_seq: u64,
    pub(crate) state: SealState,
}

/// Row count of each column family, in the order of `Cf::ALL`, capped at [`row_count_cap`].
pub(crate) type RowCounts = [u64; Cf::ALL.len()];

/// The length of one WAL file. The order is that of the positions in the WAL at which the files end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogLength {
    pub(crate) number: u64,
    pub(crate) bytes: u64,
}

/// The phase of the store when it was sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SealState {
    /// Rows may have changed since.
    Open,
    /// Closed cleanly. `logs` has every live WAL file, oldest first; all of them are fully synced.
    Closed { rows: RowCounts, logs: Vec<LogLength> },
    /// An open of a cleanly closed store has not passed its checks yet. The files may have changed, but no row has.
    Opening { rows: RowCounts },
}

impl SealState {
    pub(crate) const fn rows(&self) -> Option<RowCounts> {
        match self {
            Self::Open => None,
            Self::Closed { rows, .. } | Self::Opening { rows } => Some(*rows),
        }
    }
}

/// Returns the cap on a row count. Counting reads each row, and a close must be fast. In column families with blob files,
/// it also reads each value, so for those the seal records only whether any row exists.
pub(crate) const fn row_count_cap(cf: Cf) -> u64 {
    match cf {
        Cf::Hooks | Cf::Quarantine => 1,
        Cf::Default
        | Cf::Deliveries
        | Cf::Index
        | Cf::Archive
        | Cf::Audit
        | Cf::Tenants
        | Cf::Counters => 1_000,
    }
}

impl Seal {
    /// Serializes the seal. The last line is the SHA-256 of the preceding lines.
    pub(crate) fn encode(&self) -> String {
        let Self { manifest, manifest_bytes, manifest_sha256, next_seq, state } = self;
        // Version 2 added the `Opening` state. The other states keep version 1, which older releases read.
        let version = if matches!(state, SealState::Opening { .. }) { 2 } else { 1 };
        let mut text = format!(
            "ankusa-seal {version}\nmanifest {manifest}\nmanifest_bytes {manifest_bytes}\nmanifest_sha256 {manifest_sha256}\n\
             next_seq {next_seq}\n"
        );

        // Writing to a string cannot fail.
        if let Some(rows) = state.rows() {
            for cf in Cf::ALL {
                let _ = writeln!(text, "rows.{} {}", cf.name(), rows[cf.index()]);
            }
        }
        if let SealState::Closed { logs, .. } = state {
            for LogLength { number, bytes } in logs {
                let _ = writeln!(text, "log.{number:06} {bytes}");
            }
            text.push_str("closed cleanly\n");
        }

        let sum = hex(&sha256(&text));
        let _ = writeln!(text, "sha256 {sum}");
        text
    }

    /// Parses exactly the output of [`Seal::encode`]. Returns `None` for a corrupt seal.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let seal = Self::parse(std::str::from_utf8(bytes).ok()?)?;
        // The encoding is canonical, so a difference in a single bit means corruption.
        if seal.encode().as_bytes() == bytes { Some(seal) } else { None }
    }

    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));

        // The first lines have a fixed order.
        let mut value = |expected: &str| {
            let (name, value) = lines.next()?;
            if name == expected { Some(value) } else { None }
        };
        // `decode` checks the version, by encoding the result again.
        value("ankusa-seal")?;
        let manifest = value("manifest")?.to_owned();
        let manifest_bytes = value("manifest_bytes")?.parse().ok()?;
        let manifest_sha256 = value("manifest_sha256")?.to_owned();
        let next_seq = value("next_seq")?.parse().ok()?;

        // The remaining lines determine the state.
        let mut rows = None::<RowCounts>;
        let mut logs = Vec::new();
        let mut is_closed = false;
        for (name, value) in lines {
            if let Some(family) = name.strip_prefix("rows.") {
                let cf = Cf::ALL.into_iter().find(|cf| cf.name() == family)?;
                rows.get_or_insert_default()[cf.index()] = value.parse().ok()?;
            } else if let Some(number) = name.strip_prefix("log.") {
                logs.push(LogLength { number: number.parse().ok()?, bytes: value.parse().ok()? });
            } else if name == "closed" {
                is_closed = true;
            }
        }
        let state = match rows {
            None => SealState::Open,
            Some(rows) if is_closed => SealState::Closed { rows, logs },
            Some(rows) => SealState::Opening { rows },
        };

        Some(Self { manifest, manifest_bytes, manifest_sha256, next_seq, state })
    }
}

/// The result of reading a store's seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SealFile {
    Missing,
    Corrupt,
    Valid(Seal),
}

pub(crate) fn read(store: &Path) -> io::Result<SealFile> {
    let file = match File::open(store.join(NAME)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SealFile::Missing),
        Err(error) => return Err(error),
    };
    let mut bytes = Vec::new();
    file.take(MAX_BYTES).read_to_end(&mut bytes)?;
    Ok(Seal::decode(&bytes).map_or(SealFile::Corrupt, SealFile::Valid))
}

/// Replaces the seal atomically and durably. No partial seal is ever visible, even after a power cut.
pub(crate) fn write(store: &Path, seal: &Seal) -> io::Result<()> {
    let temporary = store.join(TEMPORARY);
    let mut file = File::create(&temporary)?;
    file.write_all(seal.encode().as_bytes())?;
    file.sync_all()?;
    drop(file);
    fs::rename(&temporary, store.join(NAME))?;
    File::open(store)?.sync_all()
}

/// The hash of the first `bytes` bytes of a file.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FileHash {
    pub(crate) bytes: u64,
    /// In lowercase hexadecimal.
    pub(crate) sha256: String,
}

/// Hashes the first `len` bytes of a file, or all of a shorter file.
pub(crate) fn hash_prefix(path: &Path, len: u64) -> io::Result<FileHash> {
    hash(&File::open(path)?, len)
}

/// Hashes an entire file for a seal, and then fsyncs it. Otherwise a power cut could lose bytes that the seal covers.
pub(crate) fn hash_and_sync(path: &Path) -> io::Result<FileHash> {
    let file = File::open(path)?;
    let hash = hash(&file, u64::MAX)?;
    file.sync_all()?;
    Ok(hash)
}

fn hash(file: &File, max_bytes: u64) -> io::Result<FileHash> {
    let mut sha = Context::new(&SHA256);
    let bytes = io::copy(&mut file.take(max_bytes), &mut Hasher(&mut sha))?;
    Ok(FileHash { bytes, sha256: hex(sha.finish().as_ref()) })
}

struct Hasher<'a>(&'a mut Context);

impl io::Write for Hasher<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open() -> Seal {
        Seal {
            manifest: "MANIFEST-000012".to_owned(),
            manifest_bytes: 1_334,
            manifest_sha256: hex(&sha256(b"a manifest")),
            next_seq: 1_501,
            state: SealState::Open,
        }
    }

    const ROWS: RowCounts = [5, 1, 1_000, 1_000, 0, 0, 0, 4, 12];

    fn closed() -> Seal {
        let logs = vec![LogLength { number: 9, bytes: 70_000 }, LogLength { number: 13, bytes: 0 }];
        Seal { state: SealState::Closed { rows: ROWS, logs }, ..open() }
    }

    fn opening() -> Seal {
        Seal { state: SealState::Opening { rows: ROWS }, ..open() }
    }

    #[test]
    fn the_format_is_stable() {
        let golden = include_str!("../../../../tests/golden/seals.txt");
        assert_eq!(format!("{}\n{}", open().encode(), closed().encode()), golden);
        assert_eq!(opening().encode(), include_str!("../../../../tests/golden/seal_opening.txt"));
    }

    #[test]
    fn a_seal_round_trips_and_any_flip_or_truncation_is_detected() {
        for seal in [open(), closed(), opening()] {
            let bytes = seal.encode().into_bytes();
            assert_eq!(Seal::decode(&bytes), Some(seal));
            for bit in 0..bytes.len() * 8 {
                let mut flipped = bytes.clone();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Seal::decode(&flipped), None, "bit {bit}");
            }
            for len in 0..bytes.len() {
                assert_eq!(Seal::decode(&bytes[..len]), None, "{len} bytes");
            }
            assert_eq!(Seal::decode(&[&bytes[..], b"more 1\n"].concat()), None);
        }
    }

    #[test]
    fn a_write_replaces_the_previous_seal() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path()).unwrap(), SealFile::Missing);
        write(dir.path(), &open()).unwrap();
        write(dir.path(), &closed()).unwrap();
        assert_eq!(read(dir.path()).unwrap(), SealFile::Valid(closed()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        fs::write(dir.path().join(NAME), b"").unwrap();
        assert_eq!(read(dir.path()).unwrap(), SealFile::Corrupt);
    }

    #[test]
    fn a_prefix_ends_at_the_requested_length_or_the_end_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, b"abcdef").unwrap();
        let hashed = |bytes, text: &[u8]| FileHash { bytes, sha256: hex(&sha256(text)) };
        assert_eq!(hash_and_sync(&path).unwrap(), hashed(6, b"abcdef"));
        assert_eq!(hash_prefix(&path, 3).unwrap(), hashed(3, b"abc"));
        assert_eq!(hash_prefix(&path, 9).unwrap(), hashed(6, b"abcdef"));
    }
}
