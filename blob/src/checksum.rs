//! Checksums of request and response bodies.

use ankusa_core::ports::BlobError;
use aws_lc_rs::digest::{Context, SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};

use super::body::total;

/// Larger inputs are hashed on a blocking thread. Hashing this many bytes takes about 50 us.
const INLINE_MAX_BYTES: u64 = 64 << 10;

/// A digest algorithm that a store validates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestKind {
    Sha256,
    Md5,
}

/// Returns the digest of the concatenated `pieces`.
pub async fn digest(kind: DigestKind, pieces: &[Bytes]) -> Vec<u8> {
    if total(pieces) <= INLINE_MAX_BYTES {
        return hash(kind, pieces);
    }
    let pieces = pieces.to_vec();
    let hashed = tokio::task::spawn_blocking(move || hash(kind, &pieces)).await;
    // The task is cancelled only when the runtime shuts down. An empty digest matches no content.
    hashed.unwrap_or_default()
}

/// Returns the digest in standard padded base64, as headers require.
pub async fn base64_digest(kind: DigestKind, pieces: &[Bytes]) -> String {
    STANDARD.encode(digest(kind, pieces).await)
}

/// An incremental MD5.
#[derive(Clone, Default)]
pub(crate) struct RunningMd5(Md5);

impl RunningMd5 {
    /// Hashes the next part.
    pub(crate) async fn add(&mut self, pieces: &[Bytes]) {
        if total(pieces) <= INLINE_MAX_BYTES {
            pieces.iter().for_each(|piece| self.0.update(piece));
            return;
        }

        let mut digest = self.0.clone();
        let pieces = pieces.to_vec();
        let hashed = tokio::task::spawn_blocking(move || {
            pieces.iter().for_each(|piece| digest.update(piece));
            digest
        });
        // The task is cancelled only when the runtime shuts down.
        self.0 = hashed.await.unwrap_or_default();
    }

    /// Returns the digest of all parts so far, in standard padded base64.
    pub(crate) fn base64(&self) -> String {
        STANDARD.encode(self.0.clone().finalize())
    }
}

fn hash(kind: DigestKind, pieces: &[Bytes]) -> Vec<u8> {
    match kind {
        DigestKind::Sha256 => {
            let mut digest = Context::new(&SHA256);
            pieces.iter().for_each(|piece| digest.update(piece));
            digest.finish().as_ref().to_vec()
        }
        DigestKind::Md5 => pieces.iter().fold(Md5::new(), Md5::chain_update).finalize().to_vec(),
    }
}

/// Verifies a response body against the digest sent with it. A value that is not a base64 digest of `kind`, such as an S3
/// composite checksum, is ignored.
///
/// # Errors
/// `integrity`.
pub async fn check(
    kind: DigestKind,
    declared: Option<&str>,
    body: &Bytes,
) -> Result<(), BlobError> {
    let Some(declared) = declared.and_then(|declared| STANDARD.decode(declared).ok()) else {
        return Ok(());
    };
    let expected_len = match kind {
        DigestKind::Sha256 => 32,
        DigestKind::Md5 => 16,
    };
    if declared.len() != expected_len {
        return Ok(());
    }

    if digest(kind, std::slice::from_ref(body)).await == declared {
        return Ok(());
    }
    Err(BlobError::Integrity(format!(
        "checksum mismatch: the {} bytes received are corrupt",
        body.len()
    )))
}
