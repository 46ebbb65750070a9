//! Validates a `verify` block and builds a verifier from it.
//!
//! A key that would have no effect is also rejected, because its author expects a check that would not happen.

use super::credential::{BearerVerifier, MtlsVerifier, Peer, Tokens};
use super::descriptor::{Descriptor, HashFunction, SecretDecode};
use super::key_scope::KeyScope;
use super::presets::{self, Preset, Signer};
use super::public_key::{Algorithm, MAX_PUBLIC_KEYS, PublicKeys};
use super::secrets::{MAX_SECRETS, Secrets};
use super::spec::{SecretSpec, TextsSpec, VerifySpec, VerifySpecError, VerifyType};
use super::{CUSTOM_SCHEME, DEFAULT_TOLERANCE_SECONDS, Keys, SignatureVerifier, Verifier};
use crate::model::header_name::is_header_name;

/// The maximum number of clients that a source may list.
const MAX_PEERS: usize = 64;

/// The maximum length of the URL registered with a provider, in bytes.
const MAX_URL_BYTES: usize = 2_048;

/// The default tolerances that exceed a provider's retries, which may repeat the first timestamp. In seconds.
const LONG_TOLERANCES: [(VerifyType, u64); 6] = [
    (VerifyType::AwsSns, 86_400),
    (VerifyType::Discord, 900),
    (VerifyType::Linear, 8 * 3_600),
    (VerifyType::Mailgun, 9 * 3_600),
    (VerifyType::Paypal, 4 * 86_400),
    (VerifyType::Sendgrid, 86_400),
];

/// The generic types, whose block describes the signature scheme.
const GENERIC: KeyScope = KeyScope {
    types: &[VerifyType::Hmac, VerifyType::Ed25519, VerifyType::EcdsaP256, VerifyType::Rsa],
    text: "types hmac, ed25519, ecdsa_p256 and rsa",
};
const HMAC_AND_ED25519: KeyScope =
    KeyScope { types: &[VerifyType::Hmac, VerifyType::Ed25519], text: "types hmac and ed25519" };
const HMAC: KeyScope = KeyScope { types: &[VerifyType::Hmac], text: "type hmac" };
const RSA: KeyScope = KeyScope { types: &[VerifyType::Rsa], text: "type rsa" };
const BEARER_AND_JWT: KeyScope =
    KeyScope { types: &[VerifyType::Bearer, VerifyType::Jwt], text: "types bearer and jwt" };
const MTLS: KeyScope = KeyScope { types: &[VerifyType::Mtls], text: "type mtls" };

pub(in crate::model) fn invalid_key<T>(
    key: impl Into<String>,
    sentence: impl Into<String>,
) -> Result<T, VerifySpecError> {
    Err(VerifySpecError { key: key.into(), sentence: sentence.into() })
}

impl VerifySpec {
    /// Builds the verifier and reads its secrets and keys. For `jwt`, `aws_sns` and `paypal`, it only describes the
    /// scheme and accepts no hook: use [`crate::model::source::SourceSpec::protocol`].
    ///
    /// # Errors
    ///
    /// The first key that is missing, unusable or without effect.
    pub fn build(&self) -> Result<Verifier, VerifySpecError> {
        self.reject_unused_inputs()?;
        self.reject_keys_of_other_types()?;

        if self.kind == VerifyType::None {
            Ok(Verifier::None)
        } else if matches!(self.kind, VerifyType::Bearer | VerifyType::Jwt) {
            self.with_token_keys(Verifier::Bearer(self.bearer()?))
        } else if self.kind == VerifyType::Basic {
            self.basic().map(Verifier::Bearer)
        } else if self.kind == VerifyType::Mtls {
            self.mtls().map(Verifier::Mtls)
        } else if matches!(self.kind, VerifyType::AwsSns | VerifyType::Paypal) {
            Ok(self.with_own_check(Keys::Public(PublicKeys::unfetched())))
        } else if self.kind == VerifyType::Mailgun {
            let secrets = self.secrets(SecretDecode::Raw, HashFunction::Sha256)?;
            Ok(self.with_own_check(Keys::Hmac(secrets)))
        } else if self.kind == VerifyType::MicrosoftGraph {
            // Nothing is signed: the body repeats a secret, which is compared like a token.
            let mut secrets = self.secrets(SecretDecode::Raw, HashFunction::Sha256)?;
            secrets.tokens = Some(self.bearer()?.tokens);
            Ok(self.with_own_check(Keys::Hmac(secrets)))
        } else {
            self.signature()
        }
    }

    /// Returns `tolerance_seconds` or its default.
    pub(super) fn tolerance(&self) -> u64 {
        let default_seconds = match LONG_TOLERANCES.iter().find(|(kind, _)| *kind == self.kind) {
            Some((_, seconds)) => *seconds,
            None => DEFAULT_TOLERANCE_SECONDS,
        };
        self.tolerance_seconds.unwrap_or(default_seconds)
    }

    /// Builds the verifier of a scheme that no descriptor can express.
    fn with_own_check(&self, keys: Keys) -> Verifier {
        let mut descriptor = presets::stand_in();
        if self.kind == VerifyType::MicrosoftGraph {
            descriptor.timestamp = None;
        }

        Verifier::Signature(Box::new(SignatureVerifier {
            scheme: self.kind.as_str().to_owned(),
            descriptor,
            keys,
            tolerance_seconds: self.tolerance(),
            url: None,
        }))
    }

    /// Builds the verifier of a preset or of a generic type.
    fn signature(&self) -> Result<Verifier, VerifySpecError> {
        let (scheme, preset) = match self.kind.preset() {
            Some(preset) => (self.kind.as_str(), preset),
            None => (CUSTOM_SCHEME, self.generic_scheme()?),
        };
        let Preset { mut descriptor, signer } = preset;
        if let Some(body) = self.signed_body {
            descriptor.body = body;
        }

        let keys = match signer {
            // Each request selects SHA-1 or SHA-256.
            Signer::Hmac(hash, decode) if self.kind == VerifyType::Twilio => {
                let sha256 = self.secrets(decode, HashFunction::Sha256)?;
                Keys::Hmac(self.secrets(decode, hash)?.chain(sha256))
            }
            Signer::Hmac(hash, decode) => Keys::Hmac(self.secrets(decode, hash)?),
            Signer::Key(algorithm) => Keys::Public(self.public_keys(algorithm)?),
        };

        Ok(Verifier::Signature(Box::new(SignatureVerifier {
            scheme: scheme.to_owned(),
            keys,
            url: self.url_of(&descriptor)?,
            descriptor,
            tolerance_seconds: self.tolerance(),
        })))
    }

    /// Rejects a secret, a public key or an input of the signed text that the type does not use.
    fn reject_unused_inputs(&self) -> Result<(), VerifySpecError> {
        let kind = self.kind;
        let has_descriptor = kind.preset().is_some() || GENERIC.types.contains(&kind);
        let signs_with_private_key = matches!(
            kind,
            VerifyType::Ed25519
                | VerifyType::EcdsaP256
                | VerifyType::Rsa
                | VerifyType::Discord
                | VerifyType::Sendgrid
        );
        let uses_public_key = signs_with_private_key || kind == VerifyType::Jwt;
        let uses_secret = (has_descriptor && !signs_with_private_key)
            || matches!(kind, VerifyType::Bearer | VerifyType::Basic | VerifyType::Jwt)
            || matches!(kind, VerifyType::Mailgun | VerifyType::MicrosoftGraph);

        let no_effect =
            |key| invalid_key(key, format!("has no effect with type {}", kind.as_str()));
        if self.secret.is_some() && !uses_secret {
            return no_effect("secret");
        }
        if self.public_key.is_some() && !uses_public_key {
            return no_effect("public_key");
        }
        if self.signed_body.is_some() && !has_descriptor {
            return no_effect("signed_body");
        }
        if self.url.is_some() && !has_descriptor {
            return no_effect("url");
        }
        Ok(())
    }

    fn reject_keys_of_other_types(&self) -> Result<(), VerifySpecError> {
        let kind = self.kind;
        GENERIC.check(kind, "signature_header", self.signature_header.is_some())?;
        GENERIC.check(kind, "signed", self.signed.is_some())?;
        GENERIC.check(kind, "parse", self.parse.is_some())?;
        GENERIC.check(kind, "sig_prefix", self.sig_prefix.is_some())?;
        GENERIC.check(kind, "sig_key", self.sig_key.is_some())?;
        GENERIC.check(kind, "separator", self.separator.is_some())?;
        GENERIC.check(kind, "version", self.version.is_some())?;

        HMAC_AND_ED25519.check(kind, "hash", self.hash.is_some())?;
        GENERIC.check(kind, "encoding", self.encoding.is_some())?;
        HMAC.check(kind, "secret_decode", self.secret_decode.is_some())?;
        RSA.check(kind, "padding", self.padding.is_some())?;

        GENERIC.check(kind, "timestamp_header", self.timestamp_header.is_some())?;
        GENERIC.check(kind, "timestamp_pair", self.timestamp_pair.is_some())?;
        GENERIC.check(kind, "timestamp_json", self.timestamp_json.is_some())?;
        GENERIC.check(kind, "timestamp_format", self.timestamp_format.is_some())?;

        BEARER_AND_JWT.check(kind, "token_header", self.token_header.is_some())?;
        MTLS.check(kind, "peers", self.peers.is_some())
    }

    fn secrets(
        &self,
        decode: SecretDecode,
        hash: HashFunction,
    ) -> Result<Secrets, VerifySpecError> {
        let secret = self.secret_list()?;
        Secrets::new(secret.as_slice(), decode, hash)
            .or_else(|(index, why)| invalid_key(secret.key("secret", index), why.to_string()))
    }

    fn secret_list(&self) -> Result<&SecretSpec, VerifySpecError> {
        let Some(secret) = &self.secret else {
            return invalid_key("secret", format!("is required with type {}", self.kind.as_str()));
        };
        let count = secret.as_slice().len();
        if count == 0 || count > MAX_SECRETS {
            return invalid_key(
                "secret",
                format!("must be 1 to {MAX_SECRETS} secrets, got {count}"),
            );
        }
        Ok(secret)
    }

    pub(super) fn public_key_list(&self) -> Result<&TextsSpec, VerifySpecError> {
        let Some(keys) = &self.public_key else {
            return invalid_key(
                "public_key",
                format!("is required with type {}", self.kind.as_str()),
            );
        };
        let count = keys.as_slice().len();
        if count == 0 || count > MAX_PUBLIC_KEYS {
            let sentence = format!("must be 1 to {MAX_PUBLIC_KEYS} keys, got {count}");
            return invalid_key("public_key", sentence);
        }
        Ok(keys)
    }

    fn public_keys(&self, algorithm: Algorithm) -> Result<PublicKeys, VerifySpecError> {
        let keys = self.public_key_list()?;

        // Of the types with a public key, only `ed25519` accepts `hash`. It means that the digest of the text is signed.
        if self.hash.is_some_and(|hash| hash != HashFunction::Sha256) {
            return invalid_key("hash", "must be sha256 with type ed25519");
        }
        PublicKeys::new(keys.as_slice(), algorithm)
            .map(|keys| keys.over_digest(self.hash.is_some()))
            .or_else(|(index, why)| invalid_key(keys.key("public_key", index), why.to_string()))
    }

    pub(super) fn bearer(&self) -> Result<BearerVerifier, VerifySpecError> {
        if self.token_header.as_ref().is_some_and(|name| !is_header_name(name)) {
            return invalid_key("token_header", "must be the name of a header");
        }

        if self.kind == VerifyType::Jwt {
            self.check_jwt_secrets()?;
            return Ok(BearerVerifier { header: self.token_header.clone(), tokens: Tokens::jwt() });
        }

        let secret = self.secret_list()?;
        let tokens = Tokens::new(secret.as_slice())
            .or_else(|(index, why)| invalid_key(secret.key("secret", index), why.to_string()))?;
        Ok(BearerVerifier { header: self.token_header.clone(), tokens })
    }

    fn check_jwt_secrets(&self) -> Result<(), VerifySpecError> {
        let Some(secret) = &self.secret else { return Ok(()) };
        // Anyone who has a public key could sign with it as a secret.
        if let Some(index) = secret.as_slice().iter().position(|text| text.contains("-----BEGIN "))
        {
            let sentence = "is a key in PEM: write a public key as verify.public_key";
            return invalid_key(secret.key("secret", index), sentence);
        }
        self.secrets(SecretDecode::Raw, HashFunction::Sha256).map(drop)
    }

    fn basic(&self) -> Result<BearerVerifier, VerifySpecError> {
        let secret = self.secret_list()?;
        let tokens = Tokens::basic(secret.as_slice())
            .or_else(|index| invalid_key(secret.key("secret", index), "must be user:password"))?;
        Ok(BearerVerifier { header: None, tokens })
    }

    fn mtls(&self) -> Result<MtlsVerifier, VerifySpecError> {
        let Some(peers) = &self.peers else {
            return invalid_key("peers", "is required with type mtls");
        };
        let count = peers.as_slice().len();
        if count == 0 || count > MAX_PEERS {
            return invalid_key("peers", format!("must be 1 to {MAX_PEERS} clients, got {count}"));
        }

        let parsed = peers.as_slice().iter().enumerate().map(|(index, text)| {
            Peer::parse(text).or_else(|why| invalid_key(peers.key("peers", index), why.to_string()))
        });
        Ok(MtlsVerifier { peers: parsed.collect::<Result<_, _>>()? })
    }

    /// Returns the URL registered with the provider, which must be configured if and only if the scheme signs it.
    fn url_of(&self, descriptor: &Descriptor) -> Result<Option<String>, VerifySpecError> {
        let is_signed = descriptor.signed.covers_url();
        let Some(url) = &self.url else {
            if is_signed {
                let sentence =
                    format!("is required with type {}: the URL is signed", self.kind.as_str());
                return invalid_key("url", sentence);
            }
            return Ok(None);
        };

        if !is_signed {
            return invalid_key("url", "has no effect: the URL is not signed");
        }
        if url.contains('#') {
            return invalid_key("url", "must not have a fragment: the part from # is not signed");
        }
        if url.contains('?') {
            return invalid_key(
                "url",
                "must not have a query: each request's query is appended to it",
            );
        }
        if !is_url(url) {
            return invalid_key(
                "url",
                "must be the URL the provider was given, as in https://host/path",
            );
        }
        Ok(Some(url.clone()))
    }
}

/// Validates the URL exactly as it enters the signed text, without normalization.
fn is_url(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://")) else {
        return false;
    };
    let host = rest.split('/').next().unwrap_or_default();
    !host.is_empty()
        && text.len() <= MAX_URL_BYTES
        && text.bytes().all(|byte| byte.is_ascii_graphic())
}
