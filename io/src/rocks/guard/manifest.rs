//! Parses the manifest, which lists the files of the database. RocksDB mistakes many kinds of manifest corruption for the
//! end of the file, and then silently opens an earlier state with less data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use super::bytes::ByteReader;
use super::log::{Damage, LogItem, LogReader};

/// The tags of the fields of a [`VersionEdit`].
mod tag {
    pub(super) const COMPARATOR: u64 = 1;
    pub(super) const LOG_NUMBER: u64 = 2;
    pub(super) const NEXT_FILE_NUMBER: u64 = 3;
    pub(super) const LAST_SEQUENCE: u64 = 4;
    pub(super) const COMPACTION_CURSOR: u64 = 5;
    pub(super) const DELETED_TABLE: u64 = 6;
    pub(super) const PREVIOUS_LOG_NUMBER: u64 = 9;
    pub(super) const MIN_LOG_NUMBER: u64 = 10;
    pub(super) const ADDED_TABLE: u64 = 103;
    pub(super) const FAMILY: u64 = 200;
    pub(super) const FAMILY_CREATED: u64 = 201;
    pub(super) const FAMILY_DROPPED: u64 = 202;
    pub(super) const MAX_FAMILY: u64 = 203;
    pub(super) const IN_ATOMIC_GROUP: u64 = 300;
    pub(super) const ADDED_BLOB_FILE: u64 = 400;
    pub(super) const BLOB_GARBAGE: u64 = 401;

    /// Tags with this bit carry a length, so that readers can skip those they do not know.
    pub(super) const IGNORABLE_BIT: u64 = 1 << 13;

    /// The tags that end the custom fields of a table and of a blob file.
    pub(super) const END_OF_TABLE: u64 = 1;
    pub(super) const END_OF_BLOB_FILE: u64 = 0;
}

/// A key in a table ends with this many bytes of sequence number and type.
pub(crate) const KEY_SUFFIX_BYTES: usize = 8;

/// More than any valid `CURRENT` has.
const CURRENT_MAX_BYTES: u64 = 4_096;

/// The state recorded in a manifest, up to its first corruption or its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Manifest {
    pub(super) bytes: u64,
    pub(super) damage: Option<Damage>,
    /// Number of intact records after the corruption.
    pub(super) intact_after_damage: u64,
    /// For each column family, the number of the oldest WAL file that has rows not yet flushed to a table.
    families: BTreeMap<u64, u64>,
    min_log: u64,
    /// RocksDB's last sequence number when the last record was written.
    pub(super) last_sequence: u64,
}

impl Manifest {
    /// Returns the number of the oldest live WAL file. RocksDB ignores older ones.
    pub(super) fn first_log(&self) -> u64 {
        self.min_log.max(self.families.values().copied().min().unwrap_or(0))
    }

    /// Returns the highest WAL number up to which (exclusive) any column family has been flushed.
    pub(super) fn flushed_below(&self) -> u64 {
        self.families.values().copied().max().unwrap_or(0)
    }

    fn apply(&mut self, edit: &VersionEdit) {
        if edit.created.is_some() || edit.log.is_some() {
            self.families.insert(edit.family, edit.log.unwrap_or(0));
        }
        if edit.is_dropped {
            self.families.remove(&edit.family);
        }
        self.min_log = self.min_log.max(edit.min_log.unwrap_or(0));
        self.last_sequence = self.last_sequence.max(edit.last_sequence.unwrap_or(0));
    }
}

/// Returns the manifest name in `CURRENT`: `None` if that file is missing, and an empty string if it is malformed.
pub(crate) fn current(store: &Path) -> io::Result<Option<String>> {
    let file = File::open(store.join("CURRENT"));
    let text = match file.and_then(|file| io::read_to_string(file.take(CURRENT_MAX_BYTES))) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => String::new(),
        Err(error) => return Err(error),
    };
    match text.strip_suffix('\n') {
        Some(name) if number(name).is_some() => Ok(Some(name.to_owned())),
        _malformed => Ok(Some(String::new())),
    }
}

/// Parses the number in a manifest's file name.
pub(crate) fn number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("MANIFEST-")?;
    let is_plain = digits.len() >= 6 && digits.bytes().all(|byte| byte.is_ascii_digit());
    if is_plain { digits.parse().ok() } else { None }
}

pub(super) fn read(path: &Path) -> io::Result<Manifest> {
    let file = File::open(path)?;
    let bytes = file.metadata()?.len();
    let mut manifest = Manifest { bytes, ..Manifest::default() };

    let mut reader = LogReader::new(io::BufReader::new(file), bytes);
    while let Some(item) = reader.next()? {
        match item {
            LogItem::Damage(damage) => {
                manifest.damage.get_or_insert(damage);
            }
            LogItem::Record { .. } if manifest.damage.is_some() => {
                manifest.intact_after_damage += 1
            }
            LogItem::Record { start, bytes, .. } => {
                if let Some(edit) = VersionEdit::parse(&bytes) {
                    manifest.apply(&edit);
                } else {
                    manifest.damage = Some(Damage::corrupt(start, "invalid version edit record"));
                }
            }
        }
    }
    Ok(manifest)
}

/// One record of the manifest: a change to one column family.
#[derive(Debug, Default)]
pub(crate) struct VersionEdit {
    /// The column family's id.
    pub(crate) family: u64,
    /// The column family's name, if this edit creates it.
    pub(crate) created: Option<Vec<u8>>,
    is_dropped: bool,
    /// The oldest WAL file that the column family still needs.
    pub(crate) log: Option<u64>,
    /// The oldest WAL file that any column family still needs.
    pub(crate) min_log: Option<u64>,
    /// The highest sequence number in any table so far.
    pub(crate) last_sequence: Option<u64>,
    /// A table that moves to another level is both deleted and added.
    pub(crate) deleted_tables: Vec<u64>,
    pub(crate) added_tables: Vec<TableEntry>,
}

/// The manifest's description of a table file.
#[derive(Clone, Debug)]
pub(crate) struct TableEntry {
    pub(crate) number: u64,
    pub(crate) first_key: Vec<u8>,
    pub(crate) last_key: Vec<u8>,
    /// The RocksDB sequence numbers of its rows.
    pub(crate) sequences: Range<u64>,
}

impl VersionEdit {
    pub(crate) fn parse(record: &[u8]) -> Option<Self> {
        let mut bytes = ByteReader(record);
        let mut edit = Self::default();
        while !bytes.is_empty() {
            match bytes.varint()? {
                tag::LOG_NUMBER => edit.log = Some(bytes.varint()?),
                tag::LAST_SEQUENCE => edit.last_sequence = Some(bytes.varint()?),
                tag::DELETED_TABLE => {
                    let _level = bytes.varint()?;
                    edit.deleted_tables.push(bytes.varint()?);
                }
                tag::MIN_LOG_NUMBER => edit.min_log = Some(bytes.varint()?),
                tag::ADDED_TABLE => edit.added_tables.push(table_entry(&mut bytes)?),
                tag::FAMILY => edit.family = bytes.varint()?,
                tag::FAMILY_CREATED => edit.created = Some(bytes.slice()?.to_vec()),
                tag::FAMILY_DROPPED => edit.is_dropped = true,
                other => skip_field(other, &mut bytes)?,
            }
        }
        Some(edit)
    }
}

fn table_entry(bytes: &mut ByteReader<'_>) -> Option<TableEntry> {
    let _level = bytes.varint()?;
    let number = bytes.varint()?;
    let _size = bytes.varint()?;
    let first_key = without_suffix(bytes.slice()?);
    let last_key = without_suffix(bytes.slice()?);
    let first_sequence = bytes.varint()?;
    let last_sequence = bytes.varint()?;
    skip_custom_fields(tag::END_OF_TABLE, bytes)?;

    let sequences = first_sequence..last_sequence.saturating_add(1);
    Some(TableEntry { number, first_key, last_key, sequences })
}

fn without_suffix(key: &[u8]) -> Vec<u8> {
    key[..key.len().saturating_sub(KEY_SUFFIX_BYTES)].to_vec()
}

/// Skips a field that the checks do not need.
fn skip_field(tag: u64, bytes: &mut ByteReader<'_>) -> Option<()> {
    match tag {
        tag::NEXT_FILE_NUMBER
        | tag::PREVIOUS_LOG_NUMBER
        | tag::MAX_FAMILY
        | tag::IN_ATOMIC_GROUP => {
            bytes.varint()?;
        }
        tag::COMPARATOR => {
            let _name = bytes.slice()?;
        }
        tag::COMPACTION_CURSOR => {
            let _level = bytes.varint()?;
            let _key = bytes.slice()?;
        }
        tag::ADDED_BLOB_FILE => {
            skip_blob_counts(bytes)?;
            let _checksum_method = bytes.slice()?;
            let _checksum = bytes.slice()?;
            skip_custom_fields(tag::END_OF_BLOB_FILE, bytes)?;
        }
        tag::BLOB_GARBAGE => {
            skip_blob_counts(bytes)?;
            skip_custom_fields(tag::END_OF_BLOB_FILE, bytes)?;
        }
        ignorable if ignorable & tag::IGNORABLE_BIT != 0 => {
            bytes.slice()?;
        }
        _unknown => return None,
    }
    Some(())
}

fn skip_blob_counts(bytes: &mut ByteReader<'_>) -> Option<()> {
    let _file_number = bytes.varint()?;
    let _blobs = bytes.varint()?;
    let _blob_bytes = bytes.varint()?;
    Some(())
}

fn skip_custom_fields(end_tag: u64, bytes: &mut ByteReader<'_>) -> Option<()> {
    while bytes.varint()? != end_tag {
        bytes.slice()?;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use rocksdb::{ColumnFamilyDescriptor, DB, Options};

    use super::super::log::tests::file_of;
    use super::*;

    fn of(records: &[&[u8]]) -> Manifest {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("MANIFEST-000001");
        std::fs::write(&path, file_of(records)).unwrap();
        read(&path).unwrap()
    }

    #[test]
    fn only_a_manifest_name_has_a_number() {
        assert_eq!(number("MANIFEST-000012"), Some(12));
        assert_eq!(number("MANIFEST-1234567"), Some(1_234_567));
        for name in ["MANIFEST-12", "MANIFEST-00001x", "MANIFEST-+00001", "LANIFEST-000012", ""] {
            assert_eq!(number(name), None, "{name}");
        }
    }

    #[test]
    fn a_wal_file_is_live_until_every_column_family_has_flushed_it() {
        let first = [1, 1, b'c', 2, 7, 3, 9, 4, 50].as_slice();
        // Add a column family by id and name, then set its WAL number.
        let added = [200, 1, 3, 201, 1, 1, b'x'].as_slice();
        let later = [200, 1, 3, 2, 12, 4, 90].as_slice();
        assert_eq!(of(&[first]).first_log(), 7);
        let manifest = of(&[first, added]);
        assert_eq!((manifest.first_log(), manifest.flushed_below()), (0, 7));
        let manifest = of(&[first, added, later]);
        assert_eq!((manifest.first_log(), manifest.flushed_below()), (7, 12));
        assert_eq!((manifest.last_sequence, manifest.damage), (90, None));
        assert_eq!(of(&[first, added, later, &[10, 9]]).first_log(), 9);
        assert_eq!(of(&[first, added, later, &[200, 1, 3, 202, 1]]).first_log(), 7);
    }

    #[test]
    fn an_edit_that_cannot_be_read_is_damage() {
        let first = [2, 7].as_slice();
        for bad in [&[2][..], &[77, 1], &[1, 200], &[103, 0, 1, 2]] {
            let manifest = of(&[first, bad, first]);
            let why = "invalid version edit record";
            let at = file_of(&[first]).len() as u64;
            assert_eq!(manifest.damage, Some(Damage { at, is_torn_tail: false, why }), "{bad:?}");
            assert_eq!(manifest.intact_after_damage, 1);
        }
        // A tag that readers may skip.
        assert_eq!(of(&[&[0xff, 0x7f, 2, 1, 2]]).damage, None);
    }

    #[test]
    fn a_real_manifest_is_parsed_completely() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = Options::default();
        options.create_if_missing(true);
        options.create_missing_column_families(true);
        let family = |name: &str| {
            let mut options = Options::default();
            options.set_enable_blob_files(true);
            options.set_min_blob_size(10);
            options.set_enable_blob_gc(true);
            options.set_blob_gc_age_cutoff(1.0);
            ColumnFamilyDescriptor::new(name, options)
        };
        let db = DB::open_cf_descriptors(&options, dir.path(), [family("default"), family("x")]);
        let db = db.unwrap();
        let x = db.cf_handle("x").unwrap();
        for round in 0..4_u8 {
            for key in 0..100_u8 {
                db.put([key], [round; 50]).unwrap();
                db.put_cf(x, [key], [round; 50]).unwrap();
            }
            db.flush().unwrap();
            db.flush_cf(x).unwrap();
        }
        db.compact_range(None::<&[u8]>, None::<&[u8]>);
        db.put([1], [1]).unwrap();
        let name = current(dir.path()).unwrap().unwrap();
        let manifest = read(&dir.path().join(name)).unwrap();
        assert_eq!((manifest.damage, manifest.intact_after_damage), (None, 0));
        assert_eq!(manifest.families.len(), 2);
        let logs = super::super::wal::files(dir.path()).unwrap();
        let newest = logs.last().unwrap().number;
        assert!(manifest.first_log() <= newest && manifest.flushed_below() <= newest);
        assert!(manifest.last_sequence > 0);
        drop(db);
        assert_eq!(current(&dir.path().join("nothing")).unwrap(), None);
    }
}
