//! References to claims, and their signatures.
//!
//! ```text
//! urn:ankusa:claim:v1:<tenant>:<claim id>
//! urn:ankusa:claim:v2:<tenant>:<claim id>:<exp>:<signature>
//! ```
//!
//! `exp` is in Unix seconds. The signature is the HMAC-SHA256 of the text before its colon, in base64url without padding.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use subtle::ConstantTimeEq;

use super::ClaimId;
use crate::model::digest::hmac_sha256;
use crate::model::ids::is_name;

const URN: &str = "urn:ankusa:claim:";
const SIGNATURE_CHARS: usize = 43;

/// The largest `exp`, which has 12 digits.
const MAX_EXP_S: u64 = 999_999_999_999;

pub const REF_KEY_MIN_BYTES: usize = 16;

/// A reference to a claim. `Display` writes the URN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimRef {
    pub tenant: String,
    pub id: ClaimId,
    /// `None` in version 1.
    pub signature: Option<Signature>,
}

/// A well-formed signature with its expiry. [`RefKeys::verify`] checks it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The last second in which the reference is valid, in Unix seconds.
    pub exp_s: u64,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid claim reference: expected {URN}v1:<tenant>:<claim id>, or its signed v2 form")]
pub struct InvalidClaimRef;

/// The reason that a reference may not be redeemed. `Display` writes the gateway's error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RefRejection {
    #[error("unsigned_ref")]
    Unsigned,
    #[error("bad_signature")]
    BadSignature,
    #[error("ref_expired")]
    Expired,
}

impl Signature {
    /// Parses the last two fields of a URN, which are also the query parameters `exp` and `sig`.
    pub fn parse(exp: &str, text: &str) -> Option<Self> {
        // The number parser would also accept a plus sign and leading zeros.
        if !exp.bytes().all(|byte| byte.is_ascii_digit()) || exp.starts_with('0') {
            return None;
        }
        let exp_s = exp.parse().ok().filter(|exp_s| *exp_s <= MAX_EXP_S)?;

        let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if text.len() != SIGNATURE_CHARS || !text.bytes().all(is_base64url) {
            return None;
        }
        Some(Self { exp_s, text: text.to_owned() })
    }
}

impl ClaimRef {
    /// The path and query that redeem the claim at the gateway.
    pub fn path(&self) -> String {
        let Self { tenant, id, signature } = self;
        match signature {
            Some(Signature { exp_s, text }) => {
                format!("/v1/claims/{tenant}/{id}?exp={exp_s}&sig={text}")
            }
            None => format!("/v1/claims/{tenant}/{id}"),
        }
    }

    fn parse_urn(urn: &str) -> Option<Self> {
        let fields: Vec<&str> = urn.strip_prefix(URN)?.splitn(6, ':').collect();
        let (tenant, id, signature) = match fields[..] {
            ["v1", tenant, id] => (tenant, id, None),
            ["v2", tenant, id, exp, text] => (tenant, id, Some(Signature::parse(exp, text)?)),
            _ => return None,
        };
        if !is_name(tenant) {
            return None;
        }
        Some(Self { tenant: tenant.to_owned(), id: id.parse().ok()?, signature })
    }
}

impl fmt::Display for ClaimRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { tenant, id, signature } = self;
        match signature {
            Some(Signature { exp_s, text }) => write!(f, "{URN}v2:{tenant}:{id}:{exp_s}:{text}"),
            None => write!(f, "{URN}v1:{tenant}:{id}"),
        }
    }
}

impl FromStr for ClaimRef {
    type Err = InvalidClaimRef;

    fn from_str(text: &str) -> Result<Self, InvalidClaimRef> {
        Self::parse_urn(text).ok_or(InvalidClaimRef)
    }
}

/// `claim_check.ref_signing_keys`. The first key signs, and any key verifies. A key is the configured text itself.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RefKeys(Vec<String>);

impl RefKeys {
    pub fn new(keys: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self(keys.into_iter().map(Into::into).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Builds a reference that is valid through `exp_s`. Without keys, it is unsigned and never expires.
    pub fn reference(&self, tenant: &str, id: ClaimId, exp_s: u64) -> ClaimRef {
        let exp_s = exp_s.clamp(1, MAX_EXP_S);
        let text = self.0.first().map(|key| sign(key, tenant, id, exp_s));
        let signature = text.map(|text| Signature { exp_s, text });
        ClaimRef { tenant: tenant.to_owned(), id, signature }
    }

    /// Checks a reference's signature, then its expiry.
    ///
    /// # Errors
    /// No key signed the reference, it has expired, or it is unsigned while keys are set and `accept_unsigned` is not.
    pub fn verify(
        &self,
        reference: &ClaimRef,
        now_s: u64,
        accept_unsigned: bool,
    ) -> Result<(), RefRejection> {
        let Some(Signature { exp_s, text }) = &reference.signature else {
            let is_accepted = self.is_empty() || accept_unsigned;
            return if is_accepted { Ok(()) } else { Err(RefRejection::Unsigned) };
        };

        let is_signed_with = |key: &String| {
            let expected = sign(key, &reference.tenant, reference.id, *exp_s);
            bool::from(expected.as_bytes().ct_eq(text.as_bytes()))
        };
        if !self.0.iter().any(is_signed_with) {
            return Err(RefRejection::BadSignature);
        }

        if now_s > *exp_s { Err(RefRejection::Expired) } else { Ok(()) }
    }
}

impl fmt::Debug for RefKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RefKeys({} redacted)", self.0.len())
    }
}

fn sign(key: &str, tenant: &str, id: ClaimId, exp_s: u64) -> String {
    let text = format!("{URN}v2:{tenant}:{id}:{exp_s}");
    URL_SAFE_NO_PAD.encode(hmac_sha256(key.as_bytes(), text.as_bytes()))
}
