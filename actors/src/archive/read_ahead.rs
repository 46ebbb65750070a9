//! Downloads the next objects of a pass over the archive concurrently, with one request each.
//!
//! A search, a replay or a verification still handles one segment at a time, and names the objects that follow.
//!
//! 1. **Only bytes are read ahead.** The pass consults the catalogue and the erases when it reaches a segment, and decodes
//!    on one thread.
//! 2. **A download never fails a pass.** If one fails or is late, the others are cancelled, and the pass reads that object
//!    alone. Every error is therefore current, and a store that throttles gets fewer requests.
//! 3. **The window grows by one object per segment,** so a pass that ends early wastes little more than it has used.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::bucket::Bucket;
use super::{Archive, ArchiveError};
use crate::model::archive::{FormatError, Index, Segment};
use crate::ports::{Blob, BlobKey};

/// The first window, in objects. It does not grow if the downloads share their connections or their disk with other work.
const FIRST_WINDOW: usize = 8;
pub(super) const MAX_WINDOW: usize = 64;

/// The most bytes in the window. An object of more than half of this is read in chunks, when the pass reaches it.
const MAX_BYTES: u64 = 16 << 20;

/// The longest wait for a download. Each MiB of the object adds a second.
const MAX_WAIT: Duration = Duration::from_secs(3);

struct Download {
    key: String,
    max_bytes: u64,
    task: JoinSet<Option<Bytes>>,
    object: Option<Bytes>,
}

/// The reader of one pass. Dropping it cancels its downloads.
pub(crate) struct ReadAhead {
    bucket: Bucket,
    blob: Arc<dyn Blob>,
    downloads: VecDeque<Download>,
    window: usize,
    max_window: usize,
}

impl ReadAhead {
    pub(crate) fn new(archive: &Archive) -> Self {
        let (bucket, own) = (archive.bucket.clone(), archive.read_ahead.clone());
        let max_window = if own.is_some() { MAX_WINDOW } else { FIRST_WINDOW };
        let blob = own.unwrap_or_else(|| Arc::clone(&bucket.blob));
        Self { bucket, blob, downloads: VecDeque::new(), window: FIRST_WINDOW, max_window }
    }

    /// Moves the window to the start of `objects`: the keys that the pass reads next, each with a bound on its size.
    pub(crate) fn advance(&mut self, objects: impl Iterator<Item = (impl AsRef<str>, u64)>) {
        let (mut started, mut bytes) = (std::mem::take(&mut self.downloads), 0);
        for (key, max_bytes) in objects.take(self.window).take_while(|it| it.1 <= MAX_BYTES / 2) {
            bytes += max_bytes;
            if bytes > MAX_BYTES {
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
            // The additional byte reveals a larger object.
            let object = blob.get_range(&name.ok()?, 0, max_bytes + 1, None).await.ok()?;
            (object.len() as u64 <= max_bytes).then_some(object)
        });
        Download { key: key.to_owned(), max_bytes, task, object: None }
    }

    /// Returns an object of the window; `None` if it is outside the window, late, unreadable or corrupt.
    pub(super) async fn decoded<T: Send + 'static>(
        &mut self,
        key: &str,
        decode: fn(&Bytes) -> Result<T, FormatError>,
    ) -> Option<T> {
        let download = self.downloads.iter_mut().find(|it| it.key == key)?;
        let wait = MAX_WAIT + Duration::from_secs(download.max_bytes >> 20);
        if let Ok(Some(Ok(object))) = timeout(wait, download.task.join_next()).await {
            download.object = object;
        }
        let Some(object) = download.object.clone() else {
            (self.downloads, self.window) = (VecDeque::new(), 1);
            return None;
        };
        self.bucket.cpu.run_bulk(move || decode(&object).ok()).await?
    }

    /// Reads any segment, and verifies its digest and checksums.
    pub(super) async fn segment(&mut self, key: &str) -> Result<Segment, ArchiveError> {
        match self.decoded(key, Segment::decode).await {
            Some(segment) => Ok(segment),
            None => self.bucket.segment(key).await,
        }
    }

    pub(super) async fn index(&mut self, key: &str) -> Result<Index, ArchiveError> {
        match self.decoded(key, |object| Index::decode(object)).await {
            Some(index) => Ok(index),
            None => self.bucket.index(key).await,
        }
    }
}
