//! Shared by the targets of archive objects.

use sha2::{Digest, Sha256};

/// Replaces the last 32 bytes with the SHA-256 of the rest, so that a mutated object reaches the code behind that check.
pub fn with_valid_trailer(object: &[u8]) -> Vec<u8> {
    let content = &object[..object.len().saturating_sub(32)];
    [content, Sha256::digest(content).as_slice()].concat()
}
