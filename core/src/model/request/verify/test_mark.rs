//! The value of the header that marks a test hook.
//!
//! A test hook cannot page, and no provider's signature covers the header. Anyone who has seen a signed hook could add the
//! header to a copy, and the real hook would then be dropped as its duplicate. So the value proves knowledge of the secret.
//! A source without signatures needs no proof, because a client that passes its check can send any hook.

use bytes::Bytes;

use super::descriptor::Encoding;
use super::secrets::HmacKey;
use super::signature::matches_any;
use super::{Keys, Verifier};
use crate::model::digest::sha256_hex;
use crate::model::forward::TEST_HOOK_HEADER;

/// The value for a source without an HMAC secret.
const UNPROVEN: &str = "1";

/// The HMAC is hashed again, because it would be the valid signature of a longer body.
fn mark(key: &HmacKey, body: &[u8]) -> String {
    sha256_hex(key.sign(&[TEST_HOOK_HEADER.as_bytes(), body], Encoding::Hex).as_bytes())
}

impl Verifier {
    /// Returns the value that marks a hook with this body as a test.
    pub fn test_mark(&self, body: &[u8]) -> String {
        let key = self.hmac_keys().and_then(<[HmacKey]>::first);
        key.map_or_else(|| UNPROVEN.to_owned(), |key| mark(key, body))
    }

    /// Removes the headers that mark a hook as a test without proof.
    pub fn remove_false_test_marks(&self, headers: &mut Vec<(Bytes, Bytes)>, body: &[u8]) {
        let Some(keys) = self.hmac_keys() else { return };
        let is_proof = |sent: &[u8]| {
            keys.iter().any(|key| matches_any(mark(key, body).as_bytes(), &[sent], Encoding::Hex))
        };

        // Each proof costs an HMAC of the body, so only the last header is checked.
        let is_mark = |name: &Bytes| name.eq_ignore_ascii_case(TEST_HOOK_HEADER.as_bytes());
        let last = headers.iter().rfind(|(name, _)| is_mark(name));
        if last.is_some_and(|(_, value)| !is_proof(value)) {
            headers.retain(|(name, _)| !is_mark(name));
        }
    }

    /// Returns `None` if the source checks no signature, and no keys if it checks one with public keys.
    fn hmac_keys(&self) -> Option<&[HmacKey]> {
        let Self::Signature(verifier) = self else { return None };
        match &verifier.keys {
            Keys::Hmac(secrets) => Some(secrets.keys()),
            Keys::Public(_) => Some(&[]),
        }
    }
}
