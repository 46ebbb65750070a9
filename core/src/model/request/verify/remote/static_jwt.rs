//! JSON Web Tokens whose secrets or public keys are in the configuration.
//!
//! A source has only one kind of key, and that kind selects the algorithms that a token can name. A public key is therefore
//! never used as the secret of an HMAC. A token's `kid` is ignored: every key is tried.

use aws_lc_rs::hmac::{self, HMAC_SHA256, HMAC_SHA384, HMAC_SHA512};
use aws_lc_rs::signature::ParsedPublicKey;
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Map, Value, json};

use super::super::build::invalid_key;
use super::super::secrets::from_base64url;
use super::super::spec::{SecretSpec, VerifySpec, VerifySpecError};
use super::jwt::ClaimRules;
use super::key_set::{algorithm, configured_key};
use super::{Reason, ToleranceWindow};
use crate::model::digest::{sha256, sha256_hex};

/// The lifetime of a token that the node issues, in seconds.
const LIFETIME_S: u64 = 300;

/// The check of one source.
#[derive(Debug)]
pub(in crate::model) struct StaticJwt {
    rules: ClaimRules,
    keys: StaticKeys,
    tolerance_seconds: u64,
}

/// The keys to try, newest first.
#[derive(Debug)]
enum StaticKeys {
    Secrets(SecretSpec),
    /// Each key, once for each of its algorithms.
    Public(Vec<(&'static str, ParsedPublicKey)>),
}

impl StaticJwt {
    /// [`VerifySpec::build`] must have validated the secrets.
    pub(super) fn new(verify: &VerifySpec, rules: ClaimRules) -> Result<Self, VerifySpecError> {
        let keys = match &verify.secret {
            Some(secrets) => StaticKeys::Secrets(secrets.clone()),
            None => public_keys(verify)?,
        };
        Ok(Self { rules, keys, tolerance_seconds: verify.tolerance() })
    }

    pub(in crate::model) fn check(
        &self,
        token: &[u8],
        body: &[u8],
        now_unix_s: i64,
        margin_s: u64,
    ) -> Result<(), Reason> {
        let tolerance_seconds = self.tolerance_seconds.saturating_add(margin_s);
        let window = ToleranceWindow { now_unix_s, tolerance_seconds };

        match &self.keys {
            StaticKeys::Secrets(secrets) => {
                let (token, hash) = self.rules.read(token, body, hmac_algorithm)?;
                let is_signed = secrets.as_slice().iter().any(|secret| {
                    let key = hmac::Key::new(hash, secret.as_bytes());
                    hmac::verify(&key, token.text.as_bytes(), &token.signature).is_ok()
                });
                super::verdict(is_signed, self.rules.is_current(&token, window)?)
            }
            StaticKeys::Public(keys) => {
                let (token, name) = self.rules.read(token, body, algorithm)?;
                let mut keys = keys.iter().filter(|(known, _)| *known == name);
                let is_signed = keys.any(|(_, key)| {
                    key.verify_sig(token.text.as_bytes(), &token.signature).is_ok()
                });
                super::verdict(is_signed, self.rules.is_current(&token, window)?)
            }
        }
    }

    /// Returns a token that is signed with the newest secret, or `None` if the keys are public. If tokens are bound to their
    /// body, it has the header and the claims of the token that was `sent`, with new times.
    pub(in crate::model) fn sign(
        &self,
        sent: Option<&[u8]>,
        body: &[u8],
        now_unix_s: u64,
    ) -> Option<String> {
        let StaticKeys::Secrets(secrets) = &self.keys else { return None };

        let original = match sent {
            Some(token) if self.rules.body_hash_claim.is_some() => UnsignedJwt::parse(token),
            Some(_) | None => None,
        };
        let UnsignedJwt { header, mut claims } =
            original.unwrap_or_else(|| self.minimal_token(body));

        // Renew the times that the token has. `nbf` stays: it has passed, also for a handler whose clock is behind.
        for (name, at) in [("iat", now_unix_s), ("exp", now_unix_s + LIFETIME_S)] {
            claims.entry(name).and_modify(|time| *time = json!(at));
        }

        // Only the body of a recorded hook that a developer has edited differs from its token's hash.
        if !self.rules.has_body_hash(&claims, body)
            && let Some(name) = &self.rules.body_hash_claim
            && let Some(Value::String(hash)) = claims.get_mut(name)
        {
            let in_hex = sha256_hex(body);
            let is_hex = hash.len() == in_hex.len();
            *hash = if is_hex { in_hex } else { BASE64_STANDARD.encode(sha256(body)) };
        }

        let hash = hmac_algorithm(header.get("alg")?.as_str()?)?;
        let parts = [header, Value::Object(claims)];
        let text = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let key = hmac::Key::new(hash, secrets.as_slice().first()?.as_bytes());
        let signature = BASE64_URL_SAFE_NO_PAD.encode(hmac::sign(&key, text.as_bytes()));
        Some(format!("{text}.{signature}"))
    }

    /// Returns a token with only the required claims, each with its first accepted value. [`Self::sign`] fills in `exp`.
    fn minimal_token(&self, body: &[u8]) -> UnsignedJwt {
        let mut claims = Map::new();
        for (name, accepted) in &self.rules.claims {
            claims.insert(name.clone(), json!(accepted.first()));
        }
        if let Some(name) = &self.rules.body_hash_claim {
            claims.insert(name.clone(), json!(sha256_hex(body)));
        }
        claims.insert("exp".to_owned(), Value::Null);
        UnsignedJwt { header: json!({"alg": "HS256", "typ": "JWT"}), claims }
    }
}

/// A token without its signature.
struct UnsignedJwt {
    header: Value,
    claims: Map<String, Value>,
}

impl UnsignedJwt {
    /// Parses the first two parts of a token, and ignores the rest.
    fn parse(token: &[u8]) -> Option<Self> {
        let mut parts = str::from_utf8(token).ok()?.split('.');
        let header = serde_json::from_slice(&from_base64url(parts.next()?)?).ok()?;
        let claims = serde_json::from_slice(&from_base64url(parts.next()?)?).ok()?;
        Some(Self { header, claims })
    }
}

fn public_keys(verify: &VerifySpec) -> Result<StaticKeys, VerifySpecError> {
    let spec = verify.public_key_list()?;
    let mut keys = Vec::new();
    for (index, text) in spec.as_slice().iter().enumerate() {
        match configured_key(text) {
            Ok(parsed) => keys.extend(parsed),
            Err(why) => return invalid_key(spec.key("public_key", index), why.to_string()),
        }
    }
    Ok(StaticKeys::Public(keys))
}

fn hmac_algorithm(name: &str) -> Option<hmac::Algorithm> {
    match name {
        "HS256" => Some(HMAC_SHA256),
        "HS384" => Some(HMAC_SHA384),
        "HS512" => Some(HMAC_SHA512),
        _other => None,
    }
}
