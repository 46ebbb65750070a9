//! An object store that leaves every optional method to the trait.

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::Instant;

use super::SimBlob;
use crate::ports::{Blob, BlobBody, BlobEntry, BlobError, BlobKey};

/// Implements only the required methods.
#[derive(Default)]
pub struct MinimalBlob {
    pub store: SimBlob,
    pub ignores_conditions: bool,
}

#[async_trait]
impl Blob for MinimalBlob {
    async fn put(&self, k: &BlobKey, b: BlobBody, d: Option<Instant>) -> Result<(), BlobError> {
        self.store.put(k, b, d).await
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        if self.ignores_conditions {
            return self.put(key, body, deadline).await;
        }
        self.store.put_if_absent(key, body, deadline).await
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        self.store.get(key, deadline).await
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        self.store.get_range(key, offset, length, deadline).await
    }

    async fn delete(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<(), BlobError> {
        self.store.delete(key, deadline).await
    }

    async fn list(&self, prefix: &str, d: Option<Instant>) -> Result<Vec<BlobEntry>, BlobError> {
        self.store.list(prefix, d).await
    }
}
