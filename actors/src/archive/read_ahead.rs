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
use crate::model::archive::{Index, Segment};
use crate::model::erase::Erased;
use crate::ports::{Blob, BlobAdvice, BlobError, BlobKey};

/// The first window, in objects. It does not grow if the downloads share their connections or their disk with other work.
const FIRST_WINDOW: usize = 8;
pub(super) const MAX_WINDOW: usize = 64;

/// The range of the window's bytes. An object that exceeds the window, or half of its maximum, is read alone and in chunks.
const MIN_BYTES: u64 = 1 << 20;
const MAX_BYTES: u64 = 16 << 20;

/// A faster download adds its bytes to the window, and a slower one subtracts them.
const TARGET_TIME: Duration = Duration::from_secs(1);

/// The range of the wait for a download.
const MIN_WAIT: Duration = Duration::from_secs(3);
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Each this many bytes in the window add a second to that wait, because the downloads share the link.
const WAIT_BYTES_PER_SECOND: u64 = 64 << 10;

/// A second failure within this many segments counts as throttling, which not every store names.
const PROBATION_SEGMENTS: u16 = 100;

/// The segments that are read one at a time after throttling.
const SERIAL_SEGMENTS: u16 = 1_000;

struct PendingDownload {
    key: String,
    max_bytes: u64,
    /// One task.
    task: JoinSet<Result<DownloadedObject, BlobError>>,
    /// Set once the task has returned an object within `max_bytes`.
    object: Option<Bytes>,
}

struct DownloadedObject {
    object: Bytes,
    took: Duration,
}

/// The reader of one pass. Dropping it cancels its downloads.
pub(crate) struct ReadAhead {
    bucket: Bucket,
    blob: Arc<dyn Blob>,
    downloads: VecDeque<PendingDownload>,
    window: usize,
    max_window: usize,
    window_bytes: u64,
    /// The segments until the last failure is forgotten. A search carries it from page to page.
    pub(crate) backoff: u16,
    /// The erases of the peers, once the pass has reached a segment of another node.
    pub(super) peer_erases: Option<Erased>,
}

impl ReadAhead {
    pub(crate) fn new(archive: &Archive) -> Self {
        let (blob, max_window) = match &archive.read_ahead {
            Some(own_connections) => (own_connections, MAX_WINDOW),
            None => (&archive.bucket.blob, FIRST_WINDOW),
        };
        Self {
            bucket: archive.bucket.clone(),
            blob: Arc::clone(blob),
            downloads: VecDeque::new(),
            window: FIRST_WINDOW,
            max_window,
            window_bytes: MIN_BYTES,
            backoff: 0,
            peer_erases: None,
        }
    }

    /// The number of objects in the window.
    pub(crate) fn started(&self) -> usize {
        self.downloads.len()
    }

    /// Moves the window to the start of `objects`: the keys that the pass reads next, each with a bound on its size.
    pub(crate) fn advance(&mut self, objects: impl Iterator<Item = (impl AsRef<str>, u64)>) {
        let is_throttled = self.backoff > PROBATION_SEGMENTS;
        if is_throttled {
            self.window = 1;
        }
        self.backoff = self.backoff.saturating_sub(1);

        // A download that is still wanted continues. Dropping `started` cancels the others.
        let mut started = std::mem::take(&mut self.downloads);
        let mut bytes = 0;
        for (key, max_bytes) in objects.take(self.window) {
            if max_bytes > MAX_BYTES / 2 {
                break;
            }
            bytes += max_bytes;
            if bytes > self.window_bytes {
                break;
            }

            let index = started.iter().position(|download| download.key == key.as_ref());
            let download = match index.and_then(|index| started.remove(index)) {
                Some(download) => download,
                None => self.start(key.as_ref(), max_bytes),
            };
            self.downloads.push_back(download);
        }

        self.window = self.max_window.min(self.window + 1);
    }

    fn start(&self, key: &str, max_bytes: u64) -> PendingDownload {
        let blob = Arc::clone(&self.blob);
        let blob_key = BlobKey::new(key);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let blob_key = blob_key.map_err(|_| BlobError::NotFound)?;
            let began = Instant::now();
            // The additional byte reveals a larger object.
            let object = blob.get_range(&blob_key, 0, max_bytes + 1, None).await?;
            Ok(DownloadedObject { object, took: began.elapsed() })
        });
        PendingDownload { key: key.to_owned(), max_bytes, task, object: None }
    }

    fn resize(&mut self, bytes: u64, took: Duration) {
        let window_bytes = if took < TARGET_TIME {
            self.window_bytes.saturating_add(bytes)
        } else {
            self.window_bytes.saturating_sub(bytes)
        };
        self.window_bytes = window_bytes.clamp(MIN_BYTES, MAX_BYTES);
    }

    /// Cancels the downloads, and continues with the smallest window.
    fn back_off(&mut self, error: &BlobError) {
        let is_throttled = self.backoff > 0 || matches!(error, BlobError::Throttled { .. });
        self.backoff = PROBATION_SEGMENTS + if is_throttled { SERIAL_SEGMENTS } else { 0 };
        self.downloads = VecDeque::new();
        self.window = 1;
        self.window_bytes = MIN_BYTES;
    }

    /// Returns an object of the window; `None` if it is outside the window, late, unreadable or corrupt.
    pub(super) async fn decoded<T: Send + 'static, E>(
        &mut self,
        key: &str,
        decode: impl FnOnce(&Bytes) -> Result<T, E> + Send + 'static,
    ) -> Option<T> {
        let object = self.await_object(key).await?;
        self.bucket.cpu.run_bulk(move || decode(&object).ok()).await?
    }

    /// Waits for the download of `key`, and adapts the window to its result.
    async fn await_object(&mut self, key: &str) -> Option<Bytes> {
        let bytes_in_window: u64 = self.downloads.iter().map(|download| download.max_bytes).sum();
        let wait =
            MAX_WAIT.min(MIN_WAIT + Duration::from_secs(bytes_in_window / WAIT_BYTES_PER_SECOND));
        let download = self.downloads.iter_mut().find(|download| download.key == key)?;

        let Ok(joined) = timeout(wait, download.task.join_next()).await else {
            self.back_off(&BlobError::Deadline);
            return None;
        };
        match joined {
            Some(Ok(Ok(DownloadedObject { object, took }))) => {
                let bytes = object.len() as u64;
                download.object = if bytes <= download.max_bytes { Some(object) } else { None };
                let object = download.object.clone();
                self.resize(bytes, took);
                object
            }
            Some(Ok(Err(error))) if matches!(error.advice(), BlobAdvice::Retry { .. }) => {
                self.back_off(&error);
                None
            }
            // It has ended before, or the defect concerns only this object.
            Some(_) | None => download.object.clone(),
        }
    }

    /// Reads any segment, and verifies its digest and checksums. `codec_name` is from its row.
    pub(super) async fn segment(
        &mut self,
        key: &str,
        codec_name: Option<&str>,
    ) -> Result<Segment, ArchiveError> {
        let decode = self.bucket.decoder(codec_name);
        if let Some(segment) = self.decoded(key, decode).await {
            return Ok(segment);
        }

        let began = Instant::now();
        let segment = self.bucket.segment_with(key, codec_name).await?;
        let bytes = segment.frames.iter().map(|frame| frame.payload.len() as u64).sum();
        self.resize(bytes, began.elapsed());
        Ok(segment)
    }

    pub(super) async fn index(&mut self, key: &str) -> Result<Index, ArchiveError> {
        match self.decoded(key, |object: &Bytes| Index::decode(object)).await {
            Some(index) => Ok(index),
            None => self.bucket.index(key).await,
        }
    }
}
