//! JSON Web Tokens (RFC 7519) in a header: every check that does not depend on the key.
//!
//! A token covers the body only through a claim with its hash. The header members that name or contain a key (`jku`, `x5u`,
//! `jwk` and `x5c`) are ignored.

use serde_json::{Map, Value};

use super::super::credential::{BearerVerifier, digest};
use super::super::secrets::from_base64url;
use super::key_set::algorithm;
use super::{Content, KeyUrl, Reason, Request, Signed, Window};
use crate::model::digest::sha256;

/// The maximum length of a token, in bytes.
const MAX_TOKEN_BYTES: usize = 16 << 10;

/// The requirements for the claims of a token.
#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// Each required claim, including `iss` and `aud`, with its accepted values.
    pub(super) claims: Vec<(String, Vec<String>)>,
    /// The claim with the SHA-256 of the body.
    pub(super) body_hash_claim: Option<String>,
    pub(super) needs_expiry: bool,
}

impl Rules {
    /// Checks everything except the signature. `algorithm` looks up an `alg` among those of the source's keys.
    pub(super) fn read<'a, A>(
        &self,
        token: &'a [u8],
        body: &[u8],
        window: Window,
        algorithm: impl Fn(&str) -> Option<A>,
    ) -> Result<(Token<'a>, A), Reason> {
        let token = Token::parse(token).ok_or(Reason::MalformedSignature)?;
        // `crit` lists extensions that must be understood, and none is.
        let name = token.header.get("alg").filter(|_| !token.header.contains_key("crit"));
        let algorithm = name.and_then(Value::as_str).and_then(algorithm);
        let algorithm = algorithm.ok_or(Reason::MalformedSignature)?;
        self.check_times(&token.claims, window)?;
        let has = |(name, accepted): &(String, Vec<String>)| {
            token.claims.get(name).is_some_and(|value| is_accepted(value, accepted))
        };
        let has_hash = |name: &String| {
            let sent = token.claims.get(name).and_then(Value::as_str);
            sent.is_some_and(|sent| digest(sent) == Ok(sha256(body)))
        };
        let is_valid = self.claims.iter().all(has) && self.body_hash_claim.iter().all(has_hash);
        if is_valid { Ok((token, algorithm)) } else { Err(Reason::NoMatch) }
    }

    /// Checks `nbf` and `exp`, which may have a fraction. A token without `exp` expires at its `iat`, if it has one.
    fn check_times(&self, claims: &Map<String, Value>, window: Window) -> Result<(), Reason> {
        let starts = claims.get("nbf").map_or(Some(f64::MIN), Value::as_f64);
        let expires = match claims.get("exp") {
            None if !self.needs_expiry => claims.get("iat").map_or(Some(f64::MAX), Value::as_f64),
            expires => expires.and_then(Value::as_f64),
        };
        let (starts, expires) = starts.zip(expires).ok_or(Reason::MalformedSignature)?;
        let (now, tolerance) = (window.now_unix_s as f64, window.tolerance_seconds as f64);
        let is_current = (starts - tolerance..expires + tolerance).contains(&now);
        is_current.then_some(()).ok_or(Reason::TimestampOutOfTolerance)
    }
}

/// The check of tokens that are signed with a key of a fetched key set.
#[derive(Clone, Debug)]
pub(super) struct FetchedJwt {
    pub(super) url: KeyUrl,
    /// Finds the token in a request.
    pub(super) bearer: BearerVerifier,
    pub(super) rules: Rules,
}

impl FetchedJwt {
    pub(super) fn read<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        window: Window,
    ) -> Result<Signed, Reason> {
        let token = self.bearer.token(request)?;
        let (token, algorithm) = self.rules.read(token, request.body, window, algorithm)?;
        Ok(Signed {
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

pub(super) struct Token<'a> {
    header: Map<String, Value>,
    claims: Map<String, Value>,
    /// The part that is signed.
    pub(super) text: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Token<'a> {
    fn parse(token: &'a [u8]) -> Option<Self> {
        let token = std::str::from_utf8(token).ok().filter(|it| it.len() <= MAX_TOKEN_BYTES)?;
        let (text, signature) = token.rsplit_once('.')?;
        let (header, claims) = text.split_once('.')?;
        let object = |part: &str| -> Option<Map<String, Value>> {
            serde_json::from_slice(&from_base64url(part)?).ok()
        };
        let signature = from_base64url(signature).filter(|it| !it.is_empty())?;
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
