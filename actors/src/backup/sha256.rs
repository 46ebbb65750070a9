//! The SHA-256 of a file that is read in chunks.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;

use super::BackupError;
use crate::model::digest::hex;
use crate::ports::Cpu;

/// The size of one read, from the disk or from a target.
pub(super) const CHUNK_BYTES: u64 = 4 << 20;

pub(super) struct Sha256(Context);

impl Sha256 {
    pub(super) fn new() -> Self {
        Self(Context::new(&SHA256))
    }

    /// Hashes the next chunk off the runtime.
    pub(super) async fn update(mut self, cpu: &dyn Cpu, chunk: Bytes) -> Result<Self, BackupError> {
        let hashed = cpu.run_bulk(move || {
            self.0.update(&chunk);
            self
        });
        hashed.await.ok_or(BackupError::Interrupted("a background task failed"))
    }

    pub(super) fn hex(self) -> String {
        hex(self.0.finish().as_ref())
    }
}
