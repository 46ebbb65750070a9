//! Signs outgoing deliveries per Standard Webhooks: `webhook-signature` over `id.timestamp.body`.

use std::fmt;

use aws_lc_rs::hmac::{HMAC_SHA256, Key};
use base64::Engine;
use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;

use crate::model::digest::hmac_of;

/// The rest of a secret with this prefix is base64. Any other secret is used as raw bytes.
const ENCODED_PREFIX: &str = "whsec_";

/// The length of one entry: `v1,` and 32 bytes in base64.
const ENTRY_CHARS: usize = 3 + 44;

/// The reason that a secret is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSecret {
    #[error("must not be empty")]
    Empty,
    #[error("must be base64 after whsec_, with its padding")]
    NotBase64,
}

/// The keys of one sink, each as an already keyed HMAC state, so that signing only hashes the message.
#[derive(Clone)]
pub struct Signer {
    keyed: Vec<Key>,
}

impl Signer {
    /// Creates a signer. Signatures are sent in the order of `secrets`.
    ///
    /// # Errors
    ///
    /// The index of the first unusable secret, and the reason.
    pub fn new<S: AsRef<str>>(secrets: &[S]) -> Result<Self, (usize, BadSecret)> {
        let mut keyed = Vec::new();
        for (index, secret) in secrets.iter().enumerate() {
            keyed.push(key(secret.as_ref()).map_err(|why| (index, why))?);
        }
        Ok(Self { keyed })
    }

    /// Returns the value of `webhook-signature`: one `v1,` entry per secret, separated by spaces.
    pub fn sign(&self, id: &str, unix_s: u64, body: &[u8]) -> String {
        let mut signature = String::with_capacity(self.keyed.len() * (ENTRY_CHARS + 1));
        // Writing to a `String` cannot fail.
        let _ = self.sign_into(id, unix_s.to_string().as_bytes(), body, &mut signature);
        signature
    }

    /// Like [`Self::sign`], but appends to `out`. `timestamp` is the value of `webhook-timestamp`.
    ///
    /// # Errors
    ///
    /// The error of `out`.
    pub fn sign_into(
        &self,
        id: &str,
        timestamp: &[u8],
        body: &[u8],
        out: &mut impl fmt::Write,
    ) -> fmt::Result {
        for (index, keyed) in self.keyed.iter().enumerate() {
            let tag = hmac_of(keyed, &[id.as_bytes(), b".", timestamp, b".", body]);
            out.write_str(if index == 0 { "v1," } else { " v1," })?;
            write!(out, "{}", Base64Display::new(tag.as_ref(), &STANDARD))?;
        }
        Ok(())
    }
}

fn key(secret: &str) -> Result<Key, BadSecret> {
    if secret.trim().is_empty() {
        return Err(BadSecret::Empty);
    }

    let decoded;
    let bytes = match secret.strip_prefix(ENCODED_PREFIX) {
        Some(encoded) => {
            decoded = STANDARD.decode(encoded).map_err(|_| BadSecret::NotBase64)?;
            decoded.as_slice()
        }
        None => secret.as_bytes(),
    };
    if bytes.is_empty() {
        return Err(BadSecret::Empty);
    }
    Ok(Key::new(HMAC_SHA256, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_secret_signs_in_its_turn() {
        let signer =
            Signer::new(&["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "a raw shared secret"])
                .ok()
                .unwrap();
        let signature =
            signer.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#);
        assert_eq!(
            signature,
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE= v1,RygtTnLIGTWu8Cyl+ruiz7FHMf3vABxz89IvBzGpYW4="
        );
    }

    #[test]
    fn a_secret_that_cannot_sign_is_named_by_its_place() {
        let refused = |secrets: &[&str]| Signer::new(secrets).err();
        assert_eq!(refused(&["raw", ""]), Some((1, BadSecret::Empty)));
        assert_eq!(refused(&[" \t"]), Some((0, BadSecret::Empty)));
        assert_eq!(refused(&["whsec_"]), Some((0, BadSecret::Empty)));
        assert_eq!(refused(&["raw", "whsec_AAEC", "whsec_!!!"]), Some((2, BadSecret::NotBase64)));
        assert_eq!(refused(&["whsec_AAE"]), Some((0, BadSecret::NotBase64)));
        assert_eq!(refused(&["whsec_AAECAw=="]), None);
        assert_eq!(refused(&[]), None);
    }
}
