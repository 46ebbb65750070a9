//! Merges the tables and the replayed WAL into the newest readable version of each key. Tombstones are returned too.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::io;
use std::path::{Path, PathBuf};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::{SourceKey, is_sentinel};
use bytes::Bytes;

use super::PerFamily;
use super::format::table::{self, BlockHandle};
use super::format::{DataFile, RowValue, RowVersion};

pub(super) type Row = (Vec<u8>, RowVersion);

/// The intact data blocks of a table file.
pub(super) struct Table {
    pub(super) path: PathBuf,
    pub(super) salt: u32,
    pub(super) blocks: Vec<BlockHandle>,
}

impl Table {
    /// Opens the file for each block, because a store may have more tables than the process has file descriptors.
    fn rows(&self) -> impl Iterator<Item = io::Result<Row>> {
        let read = |handle: &BlockHandle| {
            table::rows(&DataFile::open(&self.path)?, self.salt, *handle).ok_or_else(|| {
                let path = self.path.display();
                io::Error::other(format!("{path} has changed; copy the store to a reliable disk"))
            })
        };
        self.blocks.iter().map(read).flat_map(|block| match block {
            Ok(rows) => rows.into_iter().map(Ok).collect::<Vec<_>>(),
            Err(error) => vec![Err(error)],
        })
    }
}

/// The result of reading the value of a row.
pub(super) struct ValueRead {
    /// `None` if the row is deleted or its value is lost.
    pub(super) value: Option<Bytes>,
    /// The number of the row's blob file, if that is corrupt or missing. The value may still have come from the WAL.
    pub(super) corrupt_blob_file: Option<u64>,
}

/// Every readable row of a store.
#[derive(Default)]
pub(super) struct ReadableRows {
    tables: PerFamily<Vec<Table>>,
    /// The rows that are in no table.
    memory: PerFamily<BTreeMap<Vec<u8>, RowVersion>>,
    /// Copies from the WAL of flushed hooks, in case their blob files are corrupt. A hook's value never changes.
    flushed: PerFamily<BTreeMap<Vec<u8>, Bytes>>,
}

impl ReadableRows {
    pub(super) fn add_table(&mut self, cf: Cf, table: Table) {
        self.tables[cf.index()].push(table);
    }

    pub(super) fn insert(&mut self, cf: Cf, key: Vec<u8>, version: RowVersion) {
        let rows = &mut self.memory[cf.index()];
        if rows.get(&key).is_none_or(|present| supersedes(&version, present)) {
            rows.insert(key, version);
        }
    }

    /// Follows a change in the WAL that a table has too, to keep a copy of a value that may be in a blob file.
    pub(super) fn insert_flushed(&mut self, cf: Cf, key: &[u8], version: RowVersion) {
        let copies = &mut self.flushed[cf.index()];
        match (cf, version.value) {
            (Cf::Hooks | Cf::Quarantine, RowValue::Inline(value)) => {
                copies.insert(key.to_vec(), value)
            }
            _other => copies.remove(key),
        };
    }

    /// Returns the rows of a column family in key order.
    pub(super) fn of(&self, cf: Cf) -> io::Result<RowMerge<'_>> {
        let memory =
            self.memory[cf.index()].iter().map(|(key, version)| Ok((key.clone(), version.clone())));
        let mut sources: Vec<RowSource<'_>> = vec![Box::new(memory)];
        for table in &self.tables[cf.index()] {
            sources.push(Box::new(table.rows()));
        }

        let versions = vec![None; sources.len()];
        let mut merge = RowMerge { cf, sources, versions, keys: BinaryHeap::new() };
        for source in 0..merge.sources.len() {
            merge.advance(source)?;
        }
        Ok(merge)
    }

    /// Reads the value of a row, from its blob file in `directory` if it has one.
    pub(super) fn value(
        &self,
        directory: &Path,
        cf: Cf,
        key: &[u8],
        version: &RowVersion,
    ) -> io::Result<ValueRead> {
        let RowValue::Blob(blob) = version.value else {
            return Ok(ValueRead { value: version.inline().cloned(), corrupt_blob_file: None });
        };
        let value = match DataFile::open(&directory.join(format!("{:06}.blob", blob.file))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            file => blob.read(&file?, key),
        };
        Ok(match value {
            Some(value) => ValueRead { value: Some(value.into()), corrupt_blob_file: None },
            None => ValueRead {
                value: self.flushed[cf.index()].get(key).cloned(),
                corrupt_blob_file: Some(blob.file),
            },
        })
    }
}

/// Whether `version` replaces `other` as the version of their key. Of two copies of one version, the inline one is known to
/// be intact.
fn supersedes(version: &RowVersion, other: &RowVersion) -> bool {
    let preference = |version: &RowVersion| match version.value {
        RowValue::Blob(_) => 0,
        RowValue::Inline(_) => 1,
        RowValue::Deleted => 2,
    };
    (version.sequence, preference(version)) > (other.sequence, preference(other))
}

type RowSource<'a> = Box<dyn Iterator<Item = io::Result<Row>> + 'a>;

/// A cursor over sorted sources.
pub(super) struct RowMerge<'a> {
    cf: Cf,
    sources: Vec<RowSource<'a>>,
    /// The version at the head of each source. Its key is in `keys`.
    versions: Vec<Option<RowVersion>>,
    /// The key at the head of each source, with the index of that source. The lowest key is on top.
    keys: BinaryHeap<Reverse<(Vec<u8>, usize)>>,
}

impl RowMerge<'_> {
    pub(super) fn peek_key(&self) -> Option<&[u8]> {
        self.keys.peek().map(|Reverse((key, _))| key.as_slice())
    }

    /// Returns the next key with its newest version, and skips its other versions.
    pub(super) fn next(&mut self) -> io::Result<Option<Row>> {
        let Some((key, mut newest)) = self.pop()? else { return Ok(None) };
        while self.peek_key() == Some(key.as_slice()) {
            if let Some((_, version)) = self.pop()?
                && supersedes(&version, &newest)
            {
                newest = version;
            }
        }
        Ok(Some((key, newest)))
    }

    /// Removes the row with the lowest key from the head of its source.
    fn pop(&mut self) -> io::Result<Option<Row>> {
        let Some(Reverse((key, source))) = self.keys.pop() else { return Ok(None) };
        let version = self.versions[source].take();
        self.advance(source)?;
        Ok(version.map(|version| (key, version)))
    }

    /// Calls `visit` with each key, its sequence number and its value. Skips tombstones and blobs.
    pub(super) fn each_inline(
        mut self,
        mut visit: impl FnMut(&[u8], u64, &Bytes) -> io::Result<()>,
    ) -> io::Result<()> {
        while let Some((key, version)) = self.next()? {
            if let Some(value) = version.inline() {
                visit(&key, version.sequence, value)?;
            }
        }
        Ok(())
    }

    /// Moves the next row of `source` to its head. Skips sentinels.
    fn advance(&mut self, source: usize) -> io::Result<()> {
        while let Some((key, version)) = self.sources[source].next().transpose()? {
            // This sentinel marks a store of the Elixir implementation. With it, the first boot migrates the new store too.
            let is_marker = self.cf == Cf::Default && key == SourceKey::PREFIX;
            let is_skipped = !is_marker
                && version.inline().is_some_and(|value| is_sentinel(self.cf, &key, value));
            if !is_skipped {
                self.versions[source] = Some(version);
                self.keys.push(Reverse((key, source)));
                break;
            }
        }
        Ok(())
    }
}
