//! Downloads the next objects of a pass over the archive concurrently, with one request each.
//!
//! A search, a replay or a verification still handles one segment at a time, and names the objects that follow.
//!
//! 1. **Only bytes are read ahead.** The pass consults the catalogue and the erases when it reaches a segment, and decodes
//!    on one thread.
//! 2. **A download never fails a pass.** If one fails or is late, the others are cancelled, and the pass reads that object
//!    alone. Every error is therefore current.
//! 3. **The window grows by one object per segment,** so a pass that ends early wastes little more than it has used.
//! 4. **Live hooks need the same store and link.** After throttling, a pass sends one request at a time. The window holds
//!    about as many bytes as the link transfers in [`TARGET_TIME`].

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::bucket::Bucket;
use super::{Archive, ArchiveError};
use crate::model::archive::{FormatError, Index, Segment};
use crate::ports::{Blob, BlobAdvice, BlobError, BlobKey};

/// The first window, in objects. It does not grow if the downloads share their connections or their disk with other work.
const FIRST_WINDOW: usize = 8;
pub(super) const MAX_WINDOW: usize = 64;

/// The range of the window's bytes. An object that exceeds the window, or half of its maximum, is read alone and in chunks.
const MIN_BYTES: u64 = 1 << 20;
const MAX_BYTES: u64 = 16 << 20;

/// A faster download adds its bytes to the window, and a slower one subtracts them.
const TARGET_TIME: Duration = Duration::from_secs(1);

/// The wait for a download. Each 64 KiB in the window add a second, because the downloads share the link.
const MIN_WAIT: Duration = Duration::from_secs(3);
const MAX_WAIT: Duration = Duration::from_secs(20);

/// A second failure within this many segments counts as throttling, which not every store names.
const PROBATION_SEGMENTS: u16 = 100;

/// The segments that are read one at a time after throttling.
const SERIAL_SEGMENTS: u16 = 1_000;

struct Download {
    key: String,
    max_bytes: u64,
    task: JoinSet<Result<(Bytes, Duration), BlobError>>,
    object: Option<Bytes>,
}

/// The reader of one pass. Dropping it cancels its downloads.
pub(crate) struct ReadAhead {
    bucket: Bucket,
    blob: Arc<dyn Blob>,
    downloads: VecDeque<Download>,
    window: usize,
    max_window: usize,
    window_bytes: u64,
    /// The segments until the last failure is forgotten. A search carries it from page to page.
    pub(crate) backoff: u16,
}

impl ReadAhead {
    pub(crate) fn new(archive: &Archive) -> Self {
        let (bucket, own) = (archive.bucket.clone(), archive.read_ahead.clone());
        let max_window = if own.is_some() { MAX_WINDOW } else { FIRST_WINDOW };
        let blob = own.unwrap_or_else(|| Arc::clone(&bucket.blob));
        let (downloads, window, window_bytes) = (VecDeque::new(), FIRST_WINDOW, MIN_BYTES);
        Self { bucket, blob, downloads, window, max_window, window_bytes, backoff: 0 }
    }

    /// The number of objects in the window.
    pub(crate) fn started(&self) -> usize {
        self.downloads.len()
    }

    /// Moves the window to the start of `objects`: the keys that the pass reads next, each with a bound on its size.
    pub(crate) fn advance(&mut self, objects: impl Iterator<Item = (impl AsRef<str>, u64)>) {
        if self.backoff > PROBATION_SEGMENTS {
            self.window = 1;
        }
        self.backoff = self.backoff.saturating_sub(1);
        let (mut started, mut bytes) = (std::mem::take(&mut self.downloads), 0);
        for (key, max_bytes) in objects.take(self.window).take_while(|it| it.1 <= MAX_BYTES / 2) {
            bytes += max_bytes;
            if bytes > self.window_bytes {
                break;
            }
            let at = started.iter().position(|it| it.key == key.as_ref());
            let download = at.and_then(|at| started.remove(at));
            let download = download.unwrap_or_else(|| self.start(key.as_ref(), max_bytes));
            self.downloads.push_back(download);
        }
        self.window = self.max_window.min(self.window + 1);
    }

    fn start(&self, key: &str, max_bytes: u64) -> Download {
        let (blob, name, mut task) = (Arc::clone(&self.blob), BlobKey::new(key), JoinSet::new());
        task.spawn(async move {
            let (name, began) = (name.map_err(|_| BlobError::NotFound)?, Instant::now());
            // The additional byte reveals a larger object.
            Ok((blob.get_range(&name, 0, max_bytes + 1, None).await?, began.elapsed()))
        });
        Download { key: key.to_owned(), max_bytes, task, object: None }
    }

    fn resize(&mut self, bytes: u64, took: Duration) {
        let change = if took < TARGET_TIME { u64::saturating_add } else { u64::saturating_sub };
        self.window_bytes = change(self.window_bytes, bytes).clamp(MIN_BYTES, MAX_BYTES);
    }

    fn back_off(&mut self, error: &BlobError) {
        let is_throttled = self.backoff > 0 || matches!(error, BlobError::Throttled { .. });
        self.backoff = PROBATION_SEGMENTS + if is_throttled { SERIAL_SEGMENTS } else { 0 };
        (self.downloads, self.window, self.window_bytes) = (VecDeque::new(), 1, MIN_BYTES);
    }

    /// Returns an object of the window; `None` if it is outside the window, late, unreadable or corrupt.
    pub(super) async fn decoded<T: Send + 'static>(
        &mut self,
        key: &str,
        decode: fn(&Bytes) -> Result<T, FormatError>,
    ) -> Option<T> {
        let bytes: u64 = self.downloads.iter().map(|it| it.max_bytes).sum();
        let wait = MAX_WAIT.min(MIN_WAIT + Duration::from_secs(bytes >> 16));
        let download = self.downloads.iter_mut().find(|it| it.key == key)?;
        match timeout(wait, download.task.join_next()).await {
            Ok(Some(Ok(Ok((object, took))))) => {
                let bytes = object.len() as u64;
                download.object = (bytes <= download.max_bytes).then_some(object);
                self.resize(bytes, took);
            }
            Ok(Some(Ok(Err(error)))) if matches!(error.advice(), BlobAdvice::Retry { .. }) => {
                self.back_off(&error)
            }
            Err(_) => self.back_off(&BlobError::Deadline),
            // It has ended before, or the defect concerns only this object.
            Ok(_) => {}
        }
        let object = self.downloads.iter().find(|it| it.key == key)?.object.clone()?;
        self.bucket.cpu.run_bulk(move || decode(&object).ok()).await?
    }

    /// Reads any segment, and verifies its digest and checksums.
    pub(super) async fn segment(&mut self, key: &str) -> Result<Segment, ArchiveError> {
        if let Some(segment) = self.decoded(key, Segment::decode).await {
            return Ok(segment);
        }
        let began = Instant::now();
        let segment = self.bucket.segment(key).await?;
        self.resize(segment.frames.iter().map(|it| it.payload.len() as u64).sum(), began.elapsed());
        Ok(segment)
    }

    pub(super) async fn index(&mut self, key: &str) -> Result<Index, ArchiveError> {
        match self.decoded(key, |object| Index::decode(object)).await {
            Some(index) => Ok(index),
            None => self.bucket.index(key).await,
        }
    }
}
