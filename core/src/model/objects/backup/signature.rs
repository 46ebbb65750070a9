//! The manifest signature: HMAC-SHA256 over the canonical JSON of every other member.

use std::fmt;

use serde_json::Value;
use subtle::ConstantTimeEq;

use crate::model::digest::{hex, hmac_sha256};

pub const SIGNING_KEY_MIN_BYTES: usize = 32;

/// The first key signs, and any key verifies. A key is the configured text itself. Without keys, signing is off.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SigningKeys(Vec<String>);

impl SigningKeys {
    pub fn new(keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self(keys.into_iter().map(Into::into).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns each key by itself, in order.
    pub(in crate::model) fn each(&self) -> impl Iterator<Item = Self> {
        self.0.iter().map(|key| Self(vec![key.clone()]))
    }

    pub fn sign(&self, text: &str) -> Option<String> {
        Some(signature(self.0.first()?, text))
    }

    pub fn verifies(&self, text: &str, claimed: &str) -> bool {
        let mut signatures = self.0.iter().map(|key| signature(key, text));
        signatures.any(|own| own.as_bytes().ct_eq(claimed.as_bytes()).into())
    }
}

impl fmt::Debug for SigningKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SigningKeys({} redacted)", self.0.len())
    }
}

fn signature(key: &str, text: &str) -> String {
    hex(hmac_sha256(key.as_bytes(), text.as_bytes()).as_ref())
}

/// JSON without whitespace, with the members sorted at every depth.
pub(super) fn canonical(value: &mut Value) -> String {
    value.sort_all_objects();
    value.to_string()
}
