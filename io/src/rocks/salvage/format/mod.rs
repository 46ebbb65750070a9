//! Decoders for RocksDB's table and blob files, in the format that the store writes. Each returns `None` for invalid input.

pub(super) mod blob;
mod block;
pub(super) mod table;

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::Bytes;

use self::blob::BlobRef;
use crate::rocks::guard::log::{LogItem, LogReader};
use crate::rocks::guard::{batch, manifest};

/// The unit in which a disk fails to read.
const PAGE_BYTES: u64 = 4_096;

/// One version of a key.
#[derive(Clone, Debug)]
pub(crate) struct RowVersion {
    /// RocksDB's sequence number. A compaction resets it to 0 once no older version exists.
    pub(super) sequence: u64,
    pub(super) value: RowValue,
}

#[derive(Clone, Debug)]
pub(crate) enum RowValue {
    Deleted,
    Inline(Bytes),
    Blob(BlobRef),
}

impl RowVersion {
    pub(super) const fn is_deleted(&self) -> bool {
        matches!(self.value, RowValue::Deleted)
    }

    pub(super) const fn inline(&self) -> Option<&Bytes> {
        match &self.value {
            RowValue::Inline(value) => Some(value),
            RowValue::Deleted | RowValue::Blob(_) => None,
        }
    }
}

/// Random access to a file or a slice.
pub(crate) trait ReadAt {
    fn size(&self) -> u64;

    fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Option<()>;

    /// Returns `None` if the range is out of bounds or the disk cannot read it.
    fn range(&self, offset: u64, len: u64) -> Option<Vec<u8>> {
        if offset.checked_add(len)? > self.size() {
            return None;
        }
        let mut buffer = vec![0; usize::try_from(len).ok()?];
        self.read_into(offset, &mut buffer)?;
        Some(buffer)
    }
}

impl ReadAt for &[u8] {
    fn size(&self) -> u64 {
        self.len() as u64
    }

    fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Option<()> {
        let bytes = self.get(usize::try_from(offset).ok()?..)?.get(..buffer.len())?;
        buffer.copy_from_slice(bytes);
        Some(())
    }
}

/// A file opened read-only.
pub(super) struct DataFile {
    file: File,
    size: u64,
}

impl DataFile {
    /// # Errors
    /// The file system's error. A missing permission must not be mistaken for corruption.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let opened =
            File::open(path).and_then(|file| Ok(Self { size: file.metadata()?.len(), file }));
        opened.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
    }
}

impl ReadAt for DataFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Option<()> {
        self.file.read_exact_at(buffer, offset).ok()
    }
}

/// Reads a WAL or manifest file. An unreadable page reads as zeros, so it loses only the records that it contains.
pub(super) fn log_reader(file: &impl ReadAt) -> LogReader<impl Read> {
    LogReader::new(PageReader { file, offset: 0 }, file.size())
}

struct PageReader<'a, F> {
    file: &'a F,
    offset: u64,
}

impl<F: ReadAt> Read for PageReader<'_, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let rest = (PAGE_BYTES - self.offset % PAGE_BYTES).min(self.file.size() - self.offset);
        let len = usize::try_from(rest).unwrap_or(usize::MAX).min(buffer.len());
        if self.file.read_into(self.offset, &mut buffer[..len]).is_none() {
            buffer[..len].fill(0);
        }
        self.offset += len as u64;
        Ok(len)
    }
}

/// Checks every checksum of a table, a blob file or a manifest. A part that the disk cannot read is corrupt.
///
/// # Errors
/// The file cannot be opened.
pub(crate) fn is_intact(path: &Path) -> io::Result<bool> {
    let file = DataFile::open(path)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if manifest::number(&name).is_some() {
        return is_log_intact(&file);
    }
    Ok(match name.rsplit_once('.') {
        Some((_, "sst")) => table::check(&file).is_some(),
        Some((_, "blob")) => blob::check(&file).is_some(),
        Some(_) | None => true,
    })
}

fn is_log_intact(file: &DataFile) -> io::Result<bool> {
    let mut log = log_reader(file);
    while let Some(item) = log.next()? {
        if matches!(item, LogItem::Damage(_)) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Passes `bytes` to every decoder of a store's files, both with and without the enclosing checksum.
pub fn fuzz_store_files(bytes: &[u8]) {
    let layout = table::TableLayout::read(&bytes);
    for handle in &layout.blocks {
        let _ = table::rows(&bytes, layout.salt, *handle);
    }
    let _ = table::data_rows(bytes);
    let _ = table::index_handles(bytes);
    let _ = block::decompress(bytes, block::LZ4);
    let _ = block::decompress(bytes, block::ZSTD);

    for (key, blob) in blob::scan(&bytes, 0) {
        let _ = blob.read(&bytes, &key);
    }
    let _ = BlobRef::decode(bytes).map(|blob| blob.read(&bytes, b"key"));

    let _ = table::check(&bytes);
    let _ = blob::check(&bytes);

    let _ = manifest::VersionEdit::parse(bytes);
    let _ = batch::BatchRecord::parse(bytes).map(|batch| batch.changes().count());
    let mut log = log_reader(&bytes);
    while let Ok(Some(_)) = log.next() {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::guard::log::tests::file_of;

    /// A file whose second page cannot be read.
    struct BadSector(Vec<u8>);

    impl ReadAt for BadSector {
        fn size(&self) -> u64 {
            self.0.len() as u64
        }

        fn read_into(&self, offset: u64, buffer: &mut [u8]) -> Option<()> {
            let is_bad = offset < 2 * PAGE_BYTES && offset + buffer.len() as u64 > PAGE_BYTES;
            if is_bad { None } else { self.0.as_slice().read_into(offset, buffer) }
        }
    }

    #[test]
    fn an_unreadable_page_loses_only_its_own_records() {
        let file = BadSector(file_of(&[&[1; 4_000], &[2; 5_000], &[3; 100]]));
        let mut log = log_reader(&file);
        let items = std::iter::from_fn(|| log.next().unwrap()).map(|item| match item {
            LogItem::Record { bytes, .. } => Some(bytes[0]),
            LogItem::Damage(_) => None,
        });
        assert_eq!(items.collect::<Vec<_>>(), [Some(1), None, Some(3)]);
    }
}
