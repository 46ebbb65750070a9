//! Writes and creates, as a sequence of steps on the blocking pool.

use std::sync::Arc;

use ankusa_core::ports::{BlobBody, BlobError, BlobKey};
use tokio::time::Instant;

use super::unfinished::Unfinished;
use super::{LocalFs, blocking};
use crate::body::read_in_time;

/// The chunk size for reading and writing a body, in bytes.
const CHUNK_BYTES: u64 = 4 << 20;

/// Returns the deadline of a step that starts now.
type NextDeadline<'a> = &'a (dyn Fn() -> Option<Instant> + Sync);

impl LocalFs {
    pub(super) async fn replace(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadline: NextDeadline<'_>,
    ) -> Result<(), BlobError> {
        let file = self.written(key, body, deadline).await?;
        blocking(deadline(), move || file.replace()).await
    }

    pub(super) async fn create(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadline: NextDeadline<'_>,
    ) -> Result<(), BlobError> {
        if self.already_stored(key, body, deadline).await? {
            return Ok(());
        }
        let file = self.written(key, body, deadline).await?;
        if blocking(deadline(), move || file.create()).await?
            || self.already_stored(key, body, deadline).await?
        {
            return Ok(());
        }
        Err(BlobError::Transport(format!("{key} existed but was deleted concurrently")))
    }

    /// Writes all of `body` to a temporary file in the directory of `key`.
    async fn written(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadline: NextDeadline<'_>,
    ) -> Result<Unfinished, BlobError> {
        let named = key.clone();
        let mut file = self.at(deadline(), move |root_dir| root_dir.begin(&named)).await?;
        let mut at = 0;
        while at < body.bytes() {
            let end = body.bytes().min(at + CHUNK_BYTES);
            let pieces = read_in_time(body, at..end, deadline()).await?;
            file = blocking(deadline(), move || file.with(&pieces)).await?;
            at = end;
        }
        Ok(file)
    }

    /// Returns false if there is no object, and true if it equals `body`. In that case it is also made durable.
    ///
    /// # Errors
    /// `already_exists` if the object has different content.
    async fn already_stored(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        deadline: NextDeadline<'_>,
    ) -> Result<bool, BlobError> {
        let named = key.clone();
        let object = self.at(deadline(), move |root_dir| root_dir.open_existing(&named)).await?;
        let Some(object) = object else { return Ok(false) };
        if object.bytes() != body.bytes() {
            return Err(BlobError::AlreadyExists);
        }
        let object = Arc::new(object);
        let mut at = 0;
        while at < body.bytes() {
            let end = body.bytes().min(at + CHUNK_BYTES);
            let pieces = read_in_time(body, at..end, deadline()).await?;
            let object = Arc::clone(&object);
            if !blocking(deadline(), move || object.contains_body(at, &pieces)).await? {
                return Err(BlobError::AlreadyExists);
            }
            at = end;
        }
        // The write that created it may have been interrupted before it was durable.
        let named = key.clone();
        self.at(deadline(), move |root_dir| root_dir.make_durable(&named, &object)).await?;
        Ok(true)
    }
}
