//! `m:incarnation`: the restores of a store.
//!
//! A restored audit trail reissues the seqs that the lost node used after its backup. Each restore therefore begins an
//! *incarnation*, whose id distinguishes its events from those of the lost node.

use serde::{Deserialize, Serialize};

/// The maximum size of a value that is decoded, in bytes: about 25,000 restores.
const MAX_VALUE_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Incarnation {
    /// Its first audit seq.
    from: u64,
    id: String,
}

/// The history, newest first. The value is a JSON array of `{"from", "id"}`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnations(Vec<Incarnation>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("bad_incarnation: the history of restores, m:incarnation, is malformed")]
pub struct BadIncarnation;

impl Incarnations {
    /// Decodes the value. A store that was never restored has none.
    ///
    /// # Errors
    /// The value is malformed.
    pub fn decode(value: Option<&[u8]>) -> Result<Self, BadIncarnation> {
        match value {
            None => Ok(Self::default()),
            Some(value) if value.len() > MAX_VALUE_BYTES => Err(BadIncarnation),
            Some(value) => serde_json::from_slice(value).map(Self).map_err(|_| BadIncarnation),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        // Numbers and strings always serialize.
        serde_json::to_vec(&self.0).unwrap_or_default()
    }

    /// Begins an incarnation at the audit seq `from`.
    pub fn begin(&mut self, from: u64, id: &str) {
        self.0.insert(0, Incarnation { from, id: id.to_owned() });
    }

    pub fn contains(&self, id: &str) -> bool {
        self.0.iter().any(|entry| entry.id == id)
    }

    /// Returns the id of the incarnation that issued an audit seq; `None` if it precedes every restore.
    pub fn of(&self, seq: u64) -> Option<&str> {
        self.0.iter().find(|entry| entry.from <= seq).map(|entry| entry.id.as_str())
    }
}
