//! Public-key signatures: Ed25519, ECDSA P-256 and RSA.
//!
//! The keys are parsed when the source is loaded. They are not secret, but like secrets they come in several encodings.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, Digest, SHA256};
use aws_lc_rs::rsa::PublicEncryptingKey;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_FIXED, ED25519, ParsedPublicKey,
    RSA_PKCS1_2048_8192_SHA256, RSA_PSS_2048_8192_SHA256, VerificationAlgorithm,
};
use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::{Deserialize, Serialize};

use super::descriptor::Encoding;

/// The maximum number of public keys per source.
pub(crate) const MAX_PUBLIC_KEYS: usize = 8;

/// The maximum number of a request's signatures checked against each key. A check is expensive, and no provider sends more.
pub const MAX_SIGNATURES: usize = 4;

const RSA_BITS: RangeInclusive<usize> = 2_048..=8_192;

/// The longest signature: RSA with 8192 bits, in hex.
const MAX_SIGNATURE_TEXT_BYTES: usize = 2_048;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The signature algorithm. ECDSA and RSA use SHA-256.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Ed25519,
    /// The signature is ASN.1, or two 32-byte integers.
    EcdsaP256,
    Rsa(RsaPadding),
}

/// The RSA padding scheme.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RsaPadding {
    #[default]
    Pkcs1v15,
    Pss,
}

impl Algorithm {
    /// Returns one verification scheme for each accepted signature format. All use the same key.
    fn schemes(self) -> &'static [&'static dyn VerificationAlgorithm] {
        match self {
            Self::Ed25519 => &[&ED25519],
            Self::EcdsaP256 => &[&ECDSA_P256_SHA256_ASN1, &ECDSA_P256_SHA256_FIXED],
            Self::Rsa(RsaPadding::Pkcs1v15) => &[&RSA_PKCS1_2048_8192_SHA256],
            Self::Rsa(RsaPadding::Pss) => &[&RSA_PSS_2048_8192_SHA256],
        }
    }

    const fn key_name(self) -> &'static str {
        match self {
            Self::Ed25519 => "an Ed25519",
            Self::EcdsaP256 => "a P-256",
            Self::Rsa(_) => "an RSA (2048 to 8192 bits)",
        }
    }
}

/// The reason that a public key is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublicKeyError {
    #[error("must not be empty")]
    Empty,
    #[error("is a private key: use the public key, and treat this one as compromised")]
    Private,
    #[error("must be PEM, base64 or hex")]
    NotEncoded,
    #[error("must be {0} public key")]
    NotAKey(&'static str),
}

/// The keys to try, newest first.
#[derive(Clone)]
pub struct PublicKeys {
    /// Each key, parsed once for each scheme of the algorithm.
    keys: Arc<[ParsedPublicKey]>,
    algorithm: Algorithm,
    /// Whether Ed25519 signs the SHA-256 of the text instead of the text.
    signs_digest: bool,
}

impl PublicKeys {
    /// Parses every key. One unusable key invalidates the list.
    ///
    /// # Errors
    ///
    /// The index of the first unusable key, and the reason.
    pub fn new<S: AsRef<str>>(
        keys: &[S],
        algorithm: Algorithm,
    ) -> Result<Self, (usize, PublicKeyError)> {
        let mut parsed = Vec::new();
        for (index, text) in keys.iter().enumerate() {
            let bytes = key_bytes(text.as_ref()).map_err(|why| (index, why))?;
            let why = PublicKeyError::NotAKey(algorithm.key_name());
            if matches!(algorithm, Algorithm::Rsa(_)) && !has_supported_rsa_size(&bytes) {
                return Err((index, why));
            }
            for scheme in algorithm.schemes() {
                let key = ParsedPublicKey::new(*scheme, &bytes);
                parsed.push(key.map_err(|_rejected| (index, why))?);
            }
        }
        Ok(Self { keys: parsed.into(), algorithm, signs_digest: false })
    }

    /// Returns an empty list, for a scheme whose RSA keys are fetched.
    pub(super) fn unfetched() -> Self {
        let algorithm = Algorithm::Rsa(RsaPadding::Pkcs1v15);
        Self { keys: Vec::new().into(), algorithm, signs_digest: false }
    }

    pub(super) fn over_digest(self, signs_digest: bool) -> Self {
        Self { signs_digest, ..self }
    }

    pub(crate) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether any of the signatures is valid, under any key, for the concatenation of `parts`.
    pub(super) fn verify(&self, parts: &[&[u8]], signatures: &[Vec<u8>]) -> bool {
        match self.algorithm {
            Algorithm::Ed25519 if self.signs_digest => {
                let digest = sha256_of(parts);
                self.any_pair(signatures, |key, signature| {
                    key.verify_sig(digest.as_ref(), signature).is_ok()
                })
            }
            // Ed25519 hashes the text together with a prefix, so it needs the text itself rather than a digest.
            Algorithm::Ed25519 => {
                let text = match parts {
                    [only] => Cow::Borrowed(*only),
                    several => Cow::Owned(several.concat()),
                };
                self.any_pair(signatures, |key, signature| key.verify_sig(&text, signature).is_ok())
            }
            // Hash the text once for all keys and signatures.
            Algorithm::EcdsaP256 | Algorithm::Rsa(_) => {
                let digest = sha256_of(parts);
                self.any_pair(signatures, |key, signature| {
                    key.verify_digest_sig(&digest, signature).is_ok()
                })
            }
        }
    }

    /// Whether `is_valid` holds for any combination of a key and a signature.
    fn any_pair(
        &self,
        signatures: &[Vec<u8>],
        is_valid: impl Fn(&ParsedPublicKey, &[u8]) -> bool,
    ) -> bool {
        self.keys.iter().any(|key| signatures.iter().any(|signature| is_valid(key, signature)))
    }
}

fn sha256_of(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    context.finish()
}

impl fmt::Debug for PublicKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKeys({} {:?})", self.keys.len(), self.algorithm)
    }
}

/// Decodes up to [`MAX_SIGNATURES`] signatures from `candidates`, skipping those that cannot be decoded.
pub(super) fn signatures(candidates: &[&[u8]], encoding: Encoding) -> Vec<Vec<u8>> {
    let short = candidates.iter().filter(|text| text.len() <= MAX_SIGNATURE_TEXT_BYTES);
    let decoded = short.filter_map(|text| match encoding {
        Encoding::Hex => hex::decode(text).ok(),
        Encoding::Base64 => {
            let standard: Vec<u8> = text.iter().map(|byte| encoding.canonical(*byte)).collect();
            BASE64.decode(standard).ok()
        }
    });
    decoded.filter(|signature| !signature.is_empty()).take(MAX_SIGNATURES).collect()
}

/// Decodes a key from PEM, hex or base64. Standard Webhooks prefixes a public key with `whpk_` and a private key with
/// `whsk_`.
pub(super) fn key_bytes(text: &str) -> Result<Vec<u8>, PublicKeyError> {
    let text = text.trim();
    if text.is_empty() {
        return Err(PublicKeyError::Empty);
    }
    if text.starts_with("whsk_") {
        return Err(PublicKeyError::Private);
    }

    let text = text.trim_prefix("whpk_");
    if let Some(pem) = text.strip_prefix("-----BEGIN ") {
        return pem_bytes(pem);
    }
    hex::decode(text).or_else(|_| BASE64.decode(text)).map_err(|_| PublicKeyError::NotEncoded)
}

/// Returns whether the key has a size that these schemes support. A failed signature check would not reveal that it does
/// not.
pub(super) fn has_supported_rsa_size(bytes: &[u8]) -> bool {
    let key = PublicEncryptingKey::from_der(bytes).or_else(|_not_spki| {
        PublicEncryptingKey::from_der(&rsa_public_key_info(bytes).unwrap_or_default())
    });
    key.is_ok_and(|key| RSA_BITS.contains(&key.key_size_bits()))
}

/// Wraps a bare RSAPublicKey in a SubjectPublicKeyInfo: the algorithm, then the key as a bit string.
fn rsa_public_key_info(key: &[u8]) -> Option<Vec<u8>> {
    /// The AlgorithmIdentifier of `rsaEncryption`, in DER.
    const RSA_ENCRYPTION: [u8; 15] =
        [0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00];
    const BIT_STRING: u8 = 0x03;
    const SEQUENCE: u8 = 0x30;

    // A bit string starts with its number of unused bits.
    let bit_string = [&der_header(BIT_STRING, key.len() + 1)?[..], &[0], key].concat();
    let header = der_header(SEQUENCE, RSA_ENCRYPTION.len() + bit_string.len())?;
    Some([&header[..], &RSA_ENCRYPTION, &bit_string].concat())
}

/// Returns the tag and the length of a DER element. The length always has two bytes.
fn der_header(tag: u8, content_bytes: usize) -> Option<[u8; 4]> {
    const TWO_LENGTH_BYTES: u8 = 0x82;
    let [high, low] = u16::try_from(content_bytes).ok()?.to_be_bytes();
    Some([tag, TWO_LENGTH_BYTES, high, low])
}

/// Decodes the text that follows `-----BEGIN `.
fn pem_bytes(pem: &str) -> Result<Vec<u8>, PublicKeyError> {
    let (label, rest) = pem.split_once("-----").ok_or(PublicKeyError::NotEncoded)?;
    if label.contains("PRIVATE") {
        return Err(PublicKeyError::Private);
    }

    let (body, _) = rest.split_once("-----END ").ok_or(PublicKeyError::NotEncoded)?;
    let base64: String = body.chars().filter(|character| !character.is_whitespace()).collect();
    BASE64.decode(base64).map_err(|_| PublicKeyError::NotEncoded)
}
