//! The database on a simulated disk.

use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::disk::{Family, Image, SimDisk};
use super::lanes::Lanes;
use crate::model::backup::CURRENT;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::ports::{
    BlobError, BlobSource, Checkpoint, Damaged, Direction, DiskRoom, Engine, Kv, KvError, Lane,
    Look, Moment, OpenError, OpenReport, Page, Scan, SharedVolume, StoreStats, Verified,
};

/// Opens databases on one disk.
#[derive(Clone, Debug)]
pub struct SimEngine {
    disk: Arc<SimDisk>,
    shared_volume: SharedVolume,
}

impl SimEngine {
    pub fn on(disk: &Arc<SimDisk>) -> Self {
        Self { disk: Arc::clone(disk), shared_volume: SharedVolume::default() }
    }

    /// Reports these object stores as being on the disk. Their objects use none of its space.
    #[must_use]
    pub fn sharing_volume(self, shared_volume: SharedVolume) -> Self {
        Self { shared_volume, ..self }
    }
}

#[async_trait]
impl Engine for SimEngine {
    async fn open(&self) -> Result<Box<dyn Kv>, OpenError> {
        match self.disk.open().await {
            Ok(open) => {
                let lanes = Lanes::new(&self.disk, open);
                Ok(Box::new(SimKv { disk: Arc::clone(&self.disk), open, lanes }))
            }
            Err(KvError { class, op: _, detail }) => {
                Err(OpenError { path: PathBuf::from("sim/store"), class, detail })
            }
        }
    }

    async fn close(&self, kv: Box<dyn Kv>) {
        let is_clean = kv.barrier().await.is_ok();
        drop(kv);
        if is_clean {
            self.disk.seal();
        }
    }

    fn last_open(&self) -> OpenReport {
        OpenReport { closed_cleanly: self.disk.was_closed_cleanly(), cut: None }
    }

    async fn probe_disk(&self) -> Result<(), KvError> {
        self.disk.probe().await
    }

    async fn room(&self) -> Result<DiskRoom, KvError> {
        Ok(self.disk.room())
    }

    fn shared_volume(&self) -> SharedVolume {
        self.shared_volume
    }

    async fn set_reserve(&self, bytes: u64) -> Result<(), KvError> {
        self.disk.set_reserve(bytes)
    }
}

/// An open database on a simulated disk. Dropping it closes it, once its submitted batches are applied.
#[derive(Debug)]
pub(crate) struct SimKv {
    disk: Arc<SimDisk>,
    open: u64,
    lanes: Arc<Lanes>,
}

impl SimKv {
    /// Returns the name and the file of one column family in a checkpoint. A corrupt row changes only the file.
    fn table_file(&self, image: &Image, cf: Cf) -> (String, SimFile) {
        let intact_content = image.file(cf, |_| true);
        let mut hasher = DefaultHasher::new();
        hasher.write(&intact_content);
        let name = format!("{}.sst", hasher.finish());

        // An empty hook is a corrupt one that was restored from such a file.
        let rows = image.family(cf);
        let is_intact = self.disk.check_rows(cf, rows.keys().map(Vec::as_slice)).is_ok()
            && (cf != Cf::Hooks || rows.values().all(|hook| !hook.is_empty()));
        let mut content =
            image.file(cf, |key| is_intact || self.disk.check_rows(cf, [key].into_iter()).is_ok());
        // A flipped bit does not change the size. A restore stops at these bytes, which are no valid length.
        content.resize(intact_content.len(), u8::MAX);
        (name, SimFile { content: content.into(), is_intact })
    }
}

#[async_trait]
impl Kv for SimKv {
    async fn apply(&self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        self.lanes.apply(batch, lane).await
    }

    async fn sync(&self) -> Result<(), KvError> {
        self.disk.sync(self.open).await
    }

    async fn barrier(&self) -> Result<(), KvError> {
        self.lanes.barrier().await
    }

    fn write_position(&self) -> Option<u64> {
        Some(self.disk.write_position(self.open))
    }

    fn get(&self, cf: Cf, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.disk.check_rows(cf, [key].into_iter())?;
        self.disk.read(self.open, "get", |image| image.family(cf).get(key).cloned())
    }

    async fn multi_get(&self, cf: Cf, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        self.disk.pass_read().await;
        self.disk.check_rows(cf, keys.iter().map(Vec::as_slice))?;
        self.disk.read(self.open, "multi_get", |image| {
            keys.iter().map(|key| image.family(cf).get(key).cloned()).collect()
        })
    }

    async fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        self.disk.pass_read().await;
        checked(
            &self.disk,
            scan.cf,
            self.disk.read(self.open, "scan", |image| page(image.family(scan.cf), &scan))?,
        )
    }

    async fn verify(&self, cf: Cf, from: Vec<u8>, max_bytes: u64) -> Result<Verified, KvError> {
        self.disk.pass_read().await;
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);
        let range = from..vec![0xff; 64];
        let scan =
            Scan { cf, range, direction: Direction::Forward, max_rows: usize::MAX, max_bytes };

        match self.disk.read(self.open, "verify", |image| page(image.family(cf), &scan)) {
            Ok(Page { pairs, more }) => {
                let len = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
                let bytes = pairs.iter().map(|(key, value)| len(key.len() + value.len())).sum();
                let next = match pairs.last() {
                    Some((key, _)) if more => Some([key.as_slice(), &[0]].concat()),
                    Some(_) | None => None,
                };
                Ok(Verified { rows: len(pairs.len()), bytes, next, damage: None })
            }
            // Treat the rest of the column family as part of the corrupt file.
            Err(error) if error.class == FailureClass::Corruption => {
                let file = Some(format!("{}.sst", cf.name()));
                let damage = Some(Damaged { file, detail: error.detail });
                Ok(Verified { damage, ..Verified::default() })
            }
            Err(error) => Err(error),
        }
    }

    /// Yields between taking the snapshot and reading it, so that other tasks can write.
    async fn at_one_moment(&self, look: Look) -> Result<(), KvError> {
        let image = self.disk.read(self.open, "snapshot", Image::clone)?;
        self.disk.pass_read().await;
        look(&SimMoment { disk: &self.disk, open: self.open, image })
    }

    /// Returns one shared file per non-empty column family, named after its content. Other tasks can write before it
    /// returns.
    async fn checkpoint(&self) -> Result<Checkpoint, KvError> {
        let image = self.disk.read(self.open, "checkpoint", Image::clone)?;
        self.disk.pass_read().await;

        let mut files = Checkpoint::new();
        files.insert(CURRENT.to_owned(), Arc::new(SimFile::intact(b"MANIFEST-000001\n")));
        for cf in Cf::ALL.into_iter().filter(|cf| !image.family(*cf).is_empty()) {
            let (name, file) = self.table_file(&image, cf);
            files.insert(name, Arc::new(file));
        }
        Ok(files)
    }

    /// Adds an empty WAL file, by which a test recognizes the backup.
    async fn checkpoint_unflushed(&self) -> Result<Checkpoint, KvError> {
        let mut files = self.checkpoint().await?;
        files.insert("000001.log".to_owned(), Arc::new(SimFile::intact(b"")));
        Ok(files)
    }

    /// The image keeps no replaced values.
    async fn rewrite_files(&self, _cf: Cf) -> Result<Vec<std::path::PathBuf>, KvError> {
        self.disk.read(self.open, "rewrite", |_| Vec::new())
    }

    async fn stats(&self) -> Result<StoreStats, KvError> {
        self.disk.pass_read().await;
        let background_errors = self.disk.background_errors();
        self.disk.read(self.open, "stats", |image| {
            let rows = |cf| u64::try_from(image.family(cf).len()).unwrap_or(u64::MAX);
            let bytes = |(key, value): (&Vec<u8>, &Vec<u8>)| key.len() + value.len();
            let disk_bytes: usize =
                Cf::ALL.iter().flat_map(|cf| image.family(*cf)).map(bytes).sum();
            StoreStats {
                hooks: rows(Cf::Hooks),
                deliveries: rows(Cf::Deliveries),
                disk_bytes: u64::try_from(disk_bytes).unwrap_or(u64::MAX),
                background_errors,
                ..StoreStats::default()
            }
        })
    }
}

/// A file of a checkpoint.
struct SimFile {
    content: Bytes,
    is_intact: bool,
}

impl SimFile {
    const fn intact(content: &'static [u8]) -> Self {
        Self { content: Bytes::from_static(content), is_intact: true }
    }
}

#[async_trait]
impl BlobSource for SimFile {
    fn bytes(&self) -> u64 {
        self.content.len() as u64
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, BlobError> {
        let index = |at| usize::try_from(at).unwrap_or(usize::MAX);
        Ok(self.content.slice(index(range.start)..index(range.end)))
    }

    async fn is_intact(&self) -> Result<bool, BlobError> {
        Ok(self.is_intact)
    }
}

/// A copy of the rows. Its reads are subject to the same faults as any other read.
struct SimMoment<'a> {
    disk: &'a SimDisk,
    open: u64,
    image: Image,
}

impl Moment for SimMoment<'_> {
    fn scan(&self, scan: Scan) -> Result<Page, KvError> {
        checked(
            self.disk,
            scan.cf,
            self.disk.read(self.open, "scan", |_now| page(self.image.family(scan.cf), &scan))?,
        )
    }

    fn multi_get(&self, cf: Cf, keys: &[Vec<u8>]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
        let family = self.image.family(cf);
        self.disk.check_rows(cf, keys.iter().map(Vec::as_slice))?;
        self.disk.read(self.open, "multi_get", |_now| {
            keys.iter().map(|key| family.get(key).cloned()).collect()
        })
    }
}

fn checked(disk: &SimDisk, cf: Cf, page: Page) -> Result<Page, KvError> {
    disk.check_rows(cf, page.pairs.iter().map(|(key, _)| key.as_slice()))?;
    Ok(page)
}

fn page(family: &Family, scan: &Scan) -> Page {
    if scan.range.start >= scan.range.end {
        return Page::default();
    }
    let rows = family.range(scan.range.clone());
    match scan.direction {
        Direction::Forward => fill(rows, scan),
        Direction::Reverse => fill(rows.rev(), scan),
    }
}

fn fill<'a>(rows: impl Iterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>, scan: &Scan) -> Page {
    let mut page = Page::default();
    let mut bytes = 0;
    for (key, value) in rows {
        let full = !page.pairs.is_empty() && bytes >= scan.max_bytes;
        if full || page.pairs.len() >= scan.max_rows {
            page.more = true;
            break;
        }
        bytes += key.len() + value.len();
        page.pairs.push((key.clone(), value.clone()));
    }
    page
}
