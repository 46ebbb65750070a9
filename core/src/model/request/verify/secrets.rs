//! The HMAC keys of a source. Each HMAC is keyed once, when the source is loaded, so a check only hashes the signed text.

use std::borrow::Cow;
use std::fmt;

use aws_lc_rs::hmac;
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use super::credential::Tokens;
use super::descriptor::{Encoding, HashFunction, SecretDecode};
use crate::model::digest::hmac_of;

/// The maximum number of secrets per source. Each secret is tried for every hook that the earlier ones do not match.
pub(crate) const MAX_SECRETS: usize = 8;

/// Ignores the bits after the last full byte, as other libraries do: in a hand-written test secret they are rarely zero.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The reason that a secret is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error("must not be empty")]
    Empty,
    #[error("must be base64, after a leading whsec_ if it has one")]
    NotWhsecBase64,
    #[error("must be base64")]
    NotBase64,
    #[error("must be hex")]
    NotHex,
}

/// The keys to try, newest first. Never printed.
#[derive(Clone)]
pub struct Secrets {
    keys: Vec<HmacKey>,
    /// The secrets themselves, for a scheme that sends one in the body.
    pub(super) tokens: Option<Tokens>,
}

impl Secrets {
    /// Returns an empty key list, which rejects every hook with `bad_secret`. A source with a corrupt secret then still
    /// exists, but fails closed.
    pub const fn unusable() -> Self {
        Self { keys: Vec::new(), tokens: None }
    }

    /// Keys an HMAC with each secret. One unusable secret invalidates the list, and its index is reported: otherwise, a
    /// rotation with only one working secret would go unnoticed.
    ///
    /// # Errors
    ///
    /// The index of the first secret that is empty or cannot be decoded, and why.
    pub fn new<S: AsRef<str>>(
        secrets: &[S],
        decode: SecretDecode,
        hash: HashFunction,
    ) -> Result<Self, (usize, SecretError)> {
        let mut keys = Vec::with_capacity(secrets.len());
        for (index, secret) in secrets.iter().enumerate() {
            keys.push(HmacKey::new(secret.as_ref(), decode, hash).map_err(|why| (index, why))?);
        }
        Ok(Self { keys, tokens: None })
    }

    /// Appends the keys of `other`.
    pub(super) fn chain(mut self, other: Self) -> Self {
        self.keys.extend(other.keys);
        self
    }

    /// Signs `message` with the newest secret, in base64. Returns `None` if there is no secret.
    pub(in crate::model) fn sign_newest(&self, message: &[u8]) -> Option<String> {
        let signature = self.keys.first()?.sign(&[message], Encoding::Base64);
        String::from_utf8(signature.as_bytes().to_vec()).ok()
    }

    pub(super) fn keys(&self) -> &[HmacKey] {
        &self.keys
    }

    /// Returns the keys of one hash function, or all keys for `None`.
    pub(super) fn keys_with(&self, hash: Option<HashFunction>) -> impl Iterator<Item = &HmacKey> {
        self.keys.iter().filter(move |key| hash.is_none_or(|hash| key.hash == hash))
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({} redacted)", self.keys.len())
    }
}

/// An HMAC state that has processed only its key.
#[derive(Clone)]
pub(super) struct HmacKey {
    hash: HashFunction,
    keyed: hmac::Key,
}

impl HmacKey {
    fn new(secret: &str, decode: SecretDecode, hash: HashFunction) -> Result<Self, SecretError> {
        if secret.trim().is_empty() {
            return Err(SecretError::Empty);
        }

        let bytes = match decode {
            SecretDecode::Raw => Cow::Borrowed(secret.as_bytes()),
            SecretDecode::WhsecBase64 => {
                let text = secret.trim_prefix("whsec_");
                Cow::Owned(from_base64(text).ok_or(SecretError::NotWhsecBase64)?)
            }
            SecretDecode::Base64 => {
                Cow::Owned(from_base64url(secret).ok_or(SecretError::NotBase64)?)
            }
            SecretDecode::Hex => Cow::Owned(hex::decode(secret).map_err(|_| SecretError::NotHex)?),
        };
        // A secret such as `whsec_` decodes to nothing.
        if bytes.is_empty() {
            return Err(SecretError::Empty);
        }

        let algorithm = match hash {
            HashFunction::Sha256 => hmac::HMAC_SHA256,
            HashFunction::Sha512 => hmac::HMAC_SHA512,
            HashFunction::Sha1 => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        };
        Ok(Self { hash, keyed: hmac::Key::new(algorithm, &bytes) })
    }

    /// Returns the signature of the concatenated parts, encoded as in the header.
    pub(super) fn sign(&self, parts: &[&[u8]], encoding: Encoding) -> EncodedSignature {
        let tag = hmac_of(&self.keyed, parts);
        match encoding {
            Encoding::Hex => EncodedSignature::hex(tag.as_ref()),
            Encoding::Base64 => EncodedSignature::base64(tag.as_ref()),
        }
    }
}

/// The longest HMAC is 64 bytes, or twice that in hex.
const MAX_ENCODED_BYTES: usize = 128;

/// An encoded signature that needs no heap allocation.
#[derive(Debug)]
pub(super) struct EncodedSignature {
    text: [u8; MAX_ENCODED_BYTES],
    len: usize,
}

impl EncodedSignature {
    fn hex(digest: &[u8]) -> Self {
        let mut text = [0; MAX_ENCODED_BYTES];
        let len = digest.len() * 2;
        // The buffer fits every digest: see `MAX_ENCODED_BYTES`.
        let encoded = text.get_mut(..len).and_then(|text| hex::encode_to_slice(digest, text).ok());
        Self { text, len: encoded.map_or(0, |()| len) }
    }

    fn base64(digest: &[u8]) -> Self {
        let mut text = [0; MAX_ENCODED_BYTES];
        // The buffer fits every digest: see `MAX_ENCODED_BYTES`.
        let len = BASE64.encode_slice(digest, &mut text).unwrap_or_default();
        Self { text, len }
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        self.text.get(..self.len).unwrap_or_default()
    }
}

/// Decodes base64 with the standard alphabet and any amount of padding.
pub(super) fn from_base64(text: &str) -> Option<Vec<u8>> {
    BASE64.decode(text.trim_end_matches('=')).ok()
}

/// Like [`from_base64`], for the standard or the URL alphabet.
pub(super) fn from_base64url(text: &str) -> Option<Vec<u8>> {
    from_base64(&text.replace('-', "+").replace('_', "/"))
}
