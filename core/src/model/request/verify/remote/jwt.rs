//! JSON Web Tokens (RFC 7519) in a header: every check that does not depend on the key.
//!
//! A token covers the body only through a claim with its hash. The header members that name or contain a key (`jku`, `x5u`,
//! `jwk` and `x5c`) are ignored.

use serde_json::{Map, Value};

use super::super::credential::{BearerVerifier, digest};
use super::super::secrets::from_base64url;
use super::key_set::algorithm;
use super::{Content, KeyUrl, Reason, Request, Signed, ToleranceWindow};
use crate::model::digest::sha256;

/// The maximum length of a token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 << 10;

/// The requirements for the claims of a token.
#[derive(Clone, Debug)]
pub(super) struct ClaimRules {
    /// Each required claim, including `iss` and `aud`, with its accepted values.
    pub(super) claims: Vec<(String, Vec<String>)>,
    /// The claim with the SHA-256 of the body.
    pub(super) body_hash_claim: Option<String>,
    pub(super) needs_expiry: bool,
}

impl ClaimRules {
    /// Checks everything except the signature and the times. `find_algorithm` looks up an `alg` among those of the source's keys.
    pub(super) fn read<'a, A>(
        &self,
        token: &'a [u8],
        body: &[u8],
        find_algorithm: impl Fn(&str) -> Option<A>,
    ) -> Result<(ParsedJwt<'a>, A), Reason> {
        let token = ParsedJwt::parse(token).ok_or(Reason::MalformedSignature)?;

        // `crit` lists extensions that must be understood, and none is.
        if token.header.contains_key("crit") {
            return Err(Reason::MalformedSignature);
        }
        let name = token.header.get("alg").and_then(Value::as_str);
        let algorithm = name.and_then(find_algorithm).ok_or(Reason::MalformedSignature)?;

        if !self.has_required_claims(&token.claims) || !self.has_body_hash(&token.claims, body) {
            return Err(Reason::NoMatch);
        }
        Ok((token, algorithm))
    }

    /// Compares `nbf` and `exp`, which may have a fraction. A token without `exp` expires at its `iat`, if it has one.
    pub(super) fn is_current(
        &self,
        token: &ParsedJwt<'_>,
        window: ToleranceWindow,
    ) -> Result<bool, Reason> {
        let time = |name: &str| match token.claims.get(name) {
            Some(value) => value.as_f64().map(Some).ok_or(Reason::MalformedSignature),
            None => Ok(None),
        };
        let starts = time("nbf")?.unwrap_or(f64::MIN);
        let expires = match time("exp")? {
            Some(expires) => expires,
            None if self.needs_expiry => return Err(Reason::MalformedSignature),
            None => time("iat")?.unwrap_or(f64::MAX),
        };

        let now = window.now_unix_s as f64;
        let tolerance = window.tolerance_seconds as f64;
        Ok((starts - tolerance..expires + tolerance).contains(&now))
    }

    fn has_required_claims(&self, sent: &Map<String, Value>) -> bool {
        self.claims.iter().all(|(name, accepted)| {
            sent.get(name).is_some_and(|value| is_accepted(value, accepted))
        })
    }

    /// Whether the claims have the hash of `body`. True if no claim must have it.
    pub(super) fn has_body_hash(&self, sent: &Map<String, Value>, body: &[u8]) -> bool {
        let Some(name) = &self.body_hash_claim else { return true };
        let Some(hash) = sent.get(name).and_then(Value::as_str) else { return false };
        digest(hash) == Ok(sha256(body))
    }
}

/// The check of tokens that are signed with a key of a fetched key set.
#[derive(Clone, Debug)]
pub(super) struct FetchedJwt {
    pub(super) url: KeyUrl,
    /// Finds the token in a request.
    pub(super) bearer: BearerVerifier,
    pub(super) rules: ClaimRules,
}

impl FetchedJwt {
    pub(super) fn read<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        window: ToleranceWindow,
    ) -> Result<Signed, Reason> {
        let token = self.bearer.token(request)?;
        let (token, algorithm) = self.rules.read(token, request.body, algorithm)?;
        Ok(Signed {
            is_current: self.rules.is_current(&token, window)?,
            url: self.url.clone(),
            key_id: token.header.get("kid").and_then(Value::as_str).map(str::to_owned),
            algorithm,
            text: token.text.into(),
            signature: token.signature,
            at_unix_s: window.now_unix_s,
            content: Content::Hook,
        })
    }
}

pub(super) struct ParsedJwt<'a> {
    header: Map<String, Value>,
    claims: Map<String, Value>,
    /// The part that is signed.
    pub(super) text: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> ParsedJwt<'a> {
    /// Parses `HEADER.CLAIMS.SIGNATURE`, each part in base64.
    fn parse(token: &'a [u8]) -> Option<Self> {
        if token.len() > MAX_TOKEN_BYTES {
            return None;
        }
        let (text, signature) = str::from_utf8(token).ok()?.rsplit_once('.')?;
        let (header, claims) = text.split_once('.')?;

        let signature = from_base64url(signature)?;
        if signature.is_empty() {
            return None;
        }

        let object = |part: &str| -> Option<Map<String, Value>> {
            serde_json::from_slice(&from_base64url(part)?).ok()
        };
        Some(Self { header: object(header)?, claims: object(claims)?, text, signature })
    }
}

/// Compares a claim as text. A list matches if one of its elements does.
fn is_accepted(value: &Value, accepted: &[String]) -> bool {
    match value {
        Value::String(text) => accepted.contains(text),
        Value::Bool(_) | Value::Number(_) => accepted.contains(&value.to_string()),
        Value::Array(values) => values.iter().any(|value| is_accepted(value, accepted)),
        Value::Null | Value::Object(_) => false,
    }
}
