//! `head`, and reads that are pinned to one version of an object.

use std::sync::Arc;

use super::{BlobTrial, len, noise};
use crate::ports::blob_reader::READ_CHUNK_BYTES;
use crate::ports::{BlobError, BlobMeta, BlobReader};

impl BlobTrial {
    pub(super) async fn head(&self, key: &str) -> Result<BlobMeta, BlobError> {
        self.store.head(&self.key(key), None).await
    }

    async fn reader(&self, key: &str, offset: u64, length: u64) -> Result<BlobReader, BlobError> {
        BlobReader::open_range(Arc::clone(&self.store), self.key(key), offset, length).await
    }
}

async fn rest(mut reader: BlobReader) -> Result<Vec<u8>, BlobError> {
    let mut read = Vec::new();
    while let Some(chunk) = reader.next().await? {
        assert!((1..=READ_CHUNK_BYTES).contains(&len(chunk.len())));
        read.extend_from_slice(&chunk);
    }
    Ok(read)
}

pub async fn head_returns_the_size(trial: &BlobTrial) {
    trial.put("d/k", &b"123"[..]).await;
    trial.put("empty", &b""[..]).await;
    let meta = trial.head("d/k").await.unwrap();
    assert_eq!((meta.bytes, trial.head("empty").await.unwrap().bytes), (3, 0));
    assert_eq!(trial.head("d/k").await, Ok(meta), "the version is stable");
    for key in ["missing", "d/k2", "empt"] {
        assert_eq!(trial.head(key).await, Err(BlobError::NotFound), "{key}");
        assert_eq!(trial.reader(key, 0, 1).await.err(), Some(BlobError::NotFound), "{key}");
    }
}

pub async fn a_reader_returns_its_range(trial: &BlobTrial) {
    let large = noise(trial.large_bytes);
    let end = large.len();
    trial.put("k", large.clone()).await;
    for (offset, length, part) in [
        (0, u64::MAX, &large[..]),
        (3, len(end - 4), &large[3..end - 1]),
        (len(end - 1), 5, &large[end - 1..]),
        (len(end), 5, &[]),
        (u64::MAX, u64::MAX, &[]),
        (1, 0, &[]),
    ] {
        let reader = trial.reader("k", offset, length).await.unwrap();
        assert_eq!(reader.bytes(), len(part.len()), "{offset}+{length}");
        assert!(rest(reader).await.unwrap() == part, "{offset}+{length}");
    }
    trial.put("empty", &b""[..]).await;
    assert_eq!(rest(trial.reader("empty", 0, 9).await.unwrap()).await, Ok(Vec::new()));
}

pub async fn a_reader_never_mixes_versions(trial: &BlobTrial) {
    for replacement in [Some(&b"BBBB"[..]), Some(b"BBBBBB"), Some(b"B"), Some(b""), None] {
        trial.put("k", &b"AAAA"[..]).await;
        let version = trial.head("k").await.unwrap().version;
        let reader = trial.reader("k", 0, u64::MAX).await.unwrap();
        match replacement {
            Some(bytes) => trial.put("k", bytes).await,
            None => trial.delete("k").await,
        }
        let read = rest(reader).await;
        let is_right = match (version, &read) {
            // Without versions, the reader has buffered the object.
            (None, _) => read.as_deref() == Ok(b"AAAA"),
            (Some(_), Err(BlobError::NotFound)) => replacement.is_none(),
            (Some(_), _) => read == Err(BlobError::replaced(&trial.key("k"))),
        };
        assert!(is_right, "{replacement:?}: {read:?}");
    }
}

/// Not part of [`BLOB_CONTRACT`](super::BLOB_CONTRACT), because the default `head` returns no version.
pub async fn head_returns_a_version(trial: &BlobTrial) {
    trial.put("versioned", &b"1"[..]).await;
    assert!(trial.head("versioned").await.unwrap().version.is_some());
}
