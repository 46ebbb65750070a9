//! Records kept outside the node: the clients' requests and responses, and the deliveries that the sink received.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};

/// The SHA-256 of a body.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest([u8; 32]);

impl Digest {
    /// The digest of these bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        Self(Sha256::digest(bytes).into())
    }

    /// A digest computed elsewhere.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }
}

impl FromStr for Digest {
    type Err = NotADigest;

    fn from_str(hex: &str) -> Result<Self, NotADigest> {
        hex::decode(hex).ok().and_then(|bytes| bytes.try_into().ok()).map(Self).ok_or(NotADigest)
    }
}

/// The error for a string that is not 64 hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not 64 hex digits")]
pub struct NotADigest;

impl fmt::Display for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

/// The outcome of a request, as the client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// 201, with the id of the hook.
    Acked { id: String },
    /// 202: verification failed, and the hook is quarantined.
    Held,
    /// 503 or 429: the node guarantees that the hook is not stored and never will be.
    Refused,
    /// No response: the connection was closed, or the request timed out.
    Unknown,
}

/// One client request. Its body is unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The id of the source it was posted to.
    pub source: String,
    pub body: Digest,
    pub outcome: Outcome,
}

/// One request that the sink received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The hook's id, as the node sent it.
    pub id: String,
    pub body: Digest,
    /// The number of times that the sink has seen this hook, starting at 1.
    pub attempt: u32,
    /// Whether the sink responded with 2xx. A rejected attempt does not count as delivered.
    pub accepted: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_reads_back_from_its_hex() {
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(Digest::of(b"").to_string(), empty);
        assert_eq!(empty.parse(), Ok(Digest::of(b"")));
        assert_eq!(empty[1..].parse::<Digest>(), Err(NotADigest));
        assert_eq!(empty[2..].parse::<Digest>(), Err(NotADigest));
    }
}
