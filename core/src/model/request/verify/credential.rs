//! Tokens and client certificates. Any client with the credential is trusted, regardless of the body, unless it is a JSON
//! Web Token with the hash of the body.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD_NO_PAD;
use bytes::Bytes;
use subtle::{Choice, ConstantTimeEq};

use super::super::peer_identity::PeerIdentity;
use super::form::fields;
use super::remote::StaticJwt;
use super::request::Request;
use super::secrets::{SecretError, from_base64url};
use super::{Encoding, Reason};
use crate::model::digest::hmac_sha256;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;

/// The number of query parameters that are searched for a misplaced token. Each could be a guess.
const MAX_MISPLACED: usize = 8;

/// See [`BearerVerifier::evidence`].
pub const EVIDENCE_HEADER: &str = "x-ankusa-token-evidence";

/// The case-insensitive prefix of a token in the `Authorization` header.
const BEARER: &[u8] = b"bearer ";

/// The case-insensitive prefix of a user name and password in the `Authorization` header (RFC 7617).
const BASIC: &[u8] = b"basic ";

/// The accepted tokens. Never printed.
#[derive(Clone)]
pub struct Tokens {
    accepted: Vec<String>,
    kind: TokenKind,
    /// The check of JSON Web Tokens, if its keys are in the configuration.
    jwt: Option<Arc<StaticJwt>>,
    /// The query parameter that has the token, instead of a header.
    pub(super) parameter: Option<String>,
}

#[derive(Clone, Copy)]
enum TokenKind {
    /// Tokens that are compared as they are.
    Plain,
    /// Basic credentials, which are listed in base64 without padding.
    Basic,
    /// JSON Web Tokens, which are not listed.
    Jwt,
}

impl Tokens {
    /// # Errors
    ///
    /// The index of the first empty token.
    pub fn new<S: AsRef<str>>(tokens: &[S]) -> Result<Self, (usize, SecretError)> {
        if let Some(index) = tokens.iter().position(|token| token.as_ref().trim().is_empty()) {
            return Err((index, SecretError::Empty));
        }
        let accepted = tokens.iter().map(|token| token.as_ref().to_owned()).collect();
        Ok(Self { accepted, kind: TokenKind::Plain, jwt: None, parameter: None })
    }

    /// Encodes `user:password` pairs as a client sends them.
    ///
    /// # Errors
    ///
    /// The index of the first pair that has no colon, or nothing else.
    pub(super) fn basic(pairs: &[String]) -> Result<Self, usize> {
        if let Some(index) = pairs.iter().position(|pair| !pair.contains(':') || pair.trim() == ":")
        {
            return Err(index);
        }
        let accepted = pairs.iter().map(|pair| BASE64_STANDARD_NO_PAD.encode(pair)).collect();
        Ok(Self { accepted, kind: TokenKind::Basic, jwt: None, parameter: None })
    }

    pub(super) const fn jwt() -> Self {
        Self { accepted: Vec::new(), kind: TokenKind::Jwt, jwt: None, parameter: None }
    }

    /// Accepts the JSON Web Tokens that pass this check.
    pub(super) fn accept(&mut self, jwt: StaticJwt) {
        self.jwt = Some(Arc::new(jwt));
    }

    pub(super) fn newest(&self) -> Option<&str> {
        self.accepted.first().map(String::as_str)
    }

    fn unpadded<'a>(&self, token: &'a [u8]) -> &'a [u8] {
        match self.kind {
            TokenKind::Basic => Encoding::Base64.unpadded(token),
            TokenKind::Plain | TokenKind::Jwt => token,
        }
    }

    /// Returns the HMAC of a hook's id in hex, with `token` as the key.
    fn sign(&self, token: &[u8], id: HookId) -> String {
        hex::encode(hmac_sha256(self.unpadded(token), id.as_str().as_bytes()))
    }

    /// Compares `token` with every accepted token in constant time.
    pub fn contains(&self, token: &[u8]) -> bool {
        let token = self.unpadded(token);
        let mut found = Choice::from(0);
        for accepted in &self.accepted {
            found |= accepted.as_bytes().ct_eq(token);
        }
        found.into()
    }
}

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tokens({} redacted)", self.accepted.len())
    }
}

/// A token in a header or in the query, or Basic credentials.
#[derive(Clone, Debug)]
pub struct BearerVerifier {
    /// The header whose entire value is the token. `None` means `Authorization`, after the scheme.
    pub header: Option<String>,
    pub tokens: Tokens,
}

impl BearerVerifier {
    pub(super) const fn is_basic(&self) -> bool {
        matches!(self.tokens.kind, TokenKind::Basic)
    }

    pub(super) const fn is_jwt(&self) -> bool {
        matches!(self.tokens.kind, TokenKind::Jwt)
    }

    /// Returns the name of the query parameter that has the token, and the newest token, unescaped. If there is one, it
    /// replaces [`Self::credential`].
    pub(super) fn query_credential(&self) -> Option<(&str, &str)> {
        Some((self.tokens.parameter.as_deref()?, self.tokens.newest()?))
    }

    /// Returns the name and value of a header that has the newest token, or a new JSON Web Token for `body` that
    /// replaces the one that was `sent`.
    pub(super) fn credential(
        &self,
        sent: Option<&[u8]>,
        body: &[u8],
        now_unix_s: u64,
    ) -> Option<(&str, String)> {
        let token = match &self.tokens.jwt {
            Some(jwt) => jwt.sign(sent, body, now_unix_s)?,
            None => self.tokens.accepted.first()?.clone(),
        };

        Some(match &self.header {
            Some(name) => (name.as_str(), token),
            None if self.is_basic() => {
                // Restore the padding of base64: fill with `=` to a multiple of four characters.
                let padded_len = token.len().next_multiple_of(4);
                ("authorization", format!("Basic {token:=<padded_len$}"))
            }
            None => ("authorization", format!("Bearer {token}")),
        })
    }

    pub(super) fn challenge(&self) -> &'static str {
        match self.header {
            None if self.is_basic() => r#"Basic realm="ankusa", charset="UTF-8""#,
            None if self.tokens.parameter.is_none() => r#"Bearer realm="ankusa""#,
            Some(_) | None => r#"Token realm="ankusa""#,
        }
    }

    pub(super) fn check<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        now_unix_s: i64,
        margin_s: u64,
    ) -> Result<(), Reason> {
        if let Some(jwt) = &self.tokens.jwt {
            return jwt.check(self.token(request)?, request.body, now_unix_s, margin_s);
        }
        let is_listed = self.presented(request)?.any(|token| self.tokens.contains(&token));
        if is_listed { Ok(()) } else { Err(Reason::NoMatch) }
    }

    /// Whether a request has a token, valid or not. A scanner's guess at a password is no bearer token.
    pub(super) fn is_presented(&self, request: &Request<'_, Bytes, Bytes>) -> bool {
        match self.presented(request) {
            Ok(_) => true,
            Err(Reason::MissingSignature) => false,
            Err(_) => !has_basic_scheme(request),
        }
    }

    /// Returns each reading of the request's token. Only the first parameter counts, so that a request cannot try many.
    fn presented<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &'a self,
        request: &Request<'a, N, V>,
    ) -> Result<impl Iterator<Item = Cow<'a, [u8]>>, Reason> {
        let readings = match &self.tokens.parameter {
            None => [Some(Cow::Borrowed(self.token(request)?)), None],
            Some(name) => {
                let query = request.query.unwrap_or_default();
                let value = find_parameter(query, name).ok_or(Reason::MissingSignature)?;
                // A sender may not have escaped the `+` of a base64 token, which decodes to a space.
                [Some(value.decoded), Some(Cow::Borrowed(value.raw))]
            }
        };
        Ok(readings.into_iter().flatten())
    }

    /// Returns headers that show later whether a rejected request had the right token, although the token is not stored.
    /// Each is a signature of the hook's `id`, with the token as its key.
    pub fn evidence(&self, request: &Request<'_, Bytes, Bytes>, id: HookId) -> Vec<(Bytes, Bytes)> {
        let presented = if self.is_jwt() { None } else { self.presented(request).ok() };

        // A right token in the wrong parameter is not stored either.
        let values = fields(request.query.unwrap_or_default().as_bytes()).map(|(_, value)| value);
        let misplaced = values.take(MAX_MISPLACED).find(|value| self.tokens.contains(value));

        let tokens = presented.into_iter().flatten().chain(misplaced);
        tokens.map(|token| (EVIDENCE_HEADER.into(), self.tokens.sign(&token, id).into())).collect()
    }

    /// Whether a hook has the [evidence](Self::evidence) of an accepted token.
    pub fn has_evidence(&self, hook: &Envelope) -> bool {
        let request = Request::of_stored(hook);
        self.tokens.accepted.iter().any(|token| {
            let expected = self.tokens.sign(token.as_bytes(), hook.id);
            request.values(EVIDENCE_HEADER).any(|value| value == expected.as_bytes())
        })
    }

    /// Returns the token that the request presents in a header.
    pub(super) fn token<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &'a self,
        request: &Request<'a, N, V>,
    ) -> Result<&'a [u8], Reason> {
        let token = match &self.header {
            Some(name) => request.value(name).ok_or(Reason::MissingSignature)?,
            None => {
                let value = request.value("authorization").ok_or(Reason::MissingSignature)?;
                let scheme = if self.is_basic() { BASIC } else { BEARER };
                strip_scheme(value, scheme).ok_or(Reason::MalformedSignature)?.trim_ascii()
            }
        };
        if token.is_empty() { Err(Reason::MalformedSignature) } else { Ok(token) }
    }
}

/// Returns the rest of an `Authorization` value that starts with `scheme`, in any case.
fn strip_scheme<'a>(value: &'a [u8], scheme: &[u8]) -> Option<&'a [u8]> {
    let (start, rest) = value.split_at_checked(scheme.len())?;
    start.eq_ignore_ascii_case(scheme).then_some(rest)
}

fn has_basic_scheme(request: &Request<'_, Bytes, Bytes>) -> bool {
    request.value("authorization").is_some_and(|value| strip_scheme(value, BASIC).is_some())
}

/// The value of a query parameter.
struct ParameterValue<'a> {
    decoded: Cow<'a, [u8]>,
    /// As it was sent.
    raw: &'a [u8],
}

/// Finds the first `name=...` in a query.
fn find_parameter<'a>(query: &'a str, name: &str) -> Option<ParameterValue<'a>> {
    query.split('&').find_map(|pair| {
        let (_, decoded) = fields(pair.as_bytes()).find(|(key, _)| **key == *name.as_bytes())?;
        let (_, raw) = pair.split_once('=')?;
        Some(ParameterValue { decoded, raw: raw.as_bytes() })
    })
}

/// Verifies client certificates: selects which of the clients that the listener accepts may send to this source.
#[derive(Clone, Debug)]
pub struct MtlsVerifier {
    /// A client is accepted if it matches any entry.
    pub peers: Vec<Peer>,
}

impl MtlsVerifier {
    pub(super) fn check(&self, peer: Option<&PeerIdentity>) -> Result<(), Reason> {
        let peer = peer.ok_or(Reason::MissingSignature)?;
        let is_listed = self.peers.iter().any(|listed| listed.matches(peer));
        if is_listed { Ok(()) } else { Err(Reason::NoMatch) }
    }
}

/// A client, identified by one attribute of its certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Peer {
    /// `subject:`, an exact match of the full subject, most specific part first, as in `CN=billing,O=Acme`.
    Subject(String),
    /// `cn:`, an exact match of one of the subject's common names.
    CommonName(String),
    /// `dns:`, a case-insensitive match.
    Dns(String),
    /// `email:`, an exact match.
    Email(String),
    /// `uri:`, an exact match, as in `spiffe://example.org/sender`.
    Uri(String),
    /// `cert_sha256:`, the SHA-256 of the certificate, in hex or base64.
    Certificate([u8; 32]),
    /// `spki_sha256:`, the SHA-256 of its public key, in hex or base64.
    PublicKey([u8; 32]),
}

/// The reason that a `peers` entry is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("must begin with subject:, cn:, dns:, email:, uri:, cert_sha256: or spki_sha256:")]
    UnknownKind,
    #[error("must have a value after the colon")]
    Empty,
    #[error("must be the 32 bytes of a SHA-256, as hex or base64")]
    NotADigest,
}

impl Peer {
    /// # Errors
    ///
    /// The kind is unknown, or the value is invalid for its kind.
    pub(crate) fn parse(text: &str) -> Result<Self, PeerError> {
        let (kind, value) = text.split_once(':').ok_or(PeerError::UnknownKind)?;
        let owned = value.to_owned();
        let peer = match kind {
            "subject" => Self::Subject(owned),
            "cn" => Self::CommonName(owned),
            "dns" => Self::Dns(owned),
            "email" => Self::Email(owned),
            "uri" => Self::Uri(owned),
            "cert_sha256" => Self::Certificate(digest(value)?),
            "spki_sha256" => Self::PublicKey(digest(value)?),
            _other => return Err(PeerError::UnknownKind),
        };
        if value.trim().is_empty() { Err(PeerError::Empty) } else { Ok(peer) }
    }

    fn matches(&self, peer: &PeerIdentity) -> bool {
        match self {
            Self::Subject(subject) => peer.subject == *subject,
            Self::CommonName(name) => peer.common_names.contains(name),
            Self::Dns(name) => peer.dns_names.iter().any(|dns| dns.eq_ignore_ascii_case(name)),
            Self::Email(address) => peer.emails.contains(address),
            Self::Uri(uri) => peer.uris.contains(uri),
            Self::Certificate(digest) => peer.certificate_sha256 == *digest,
            Self::PublicKey(digest) => peer.public_key_sha256 == *digest,
        }
    }
}

/// Parses a SHA-256 in hex or base64. Hex may have colons between the bytes, as tools print it.
pub(super) fn digest(text: &str) -> Result<[u8; 32], PeerError> {
    let bytes = hex::decode(text.replace(':', "")).ok().or_else(|| from_base64url(text));
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or(PeerError::NotADigest)
}
