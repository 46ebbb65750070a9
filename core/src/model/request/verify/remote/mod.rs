//! The types whose public keys are fetched: `jwt`, `aws_sns` and `paypal`. A `jwt` source can instead have its keys in the
//! configuration: see `static_jwt`.
//!
//! A check has two pure steps, and the caller finds the keys between them. [`RemoteVerifier::read`] checks everything that
//! needs no key, so that most forgeries cause no fetch. [`Signed::check`] then checks the signature.
//!
//! A request can name a certificate, but only a file of a fixed form on a host that follows from the configuration.

mod jwt;
mod key_set;
mod paypal;
mod sns;
mod spec;
mod static_jwt;

pub use key_set::{KeySet, KeySetError};
pub(super) use paypal::HEADERS as PAYPAL_HEADERS;
pub(super) use static_jwt::StaticJwt;

use super::{Reason, Request};
use crate::model::date::rfc3339_unix_s;

/// The maximum length of a certificate's name in its URL, in bytes.
const MAX_NAME_BYTES: usize = 128;

/// The check of one source.
#[derive(Clone, Debug)]
pub struct RemoteVerifier {
    scheme: RemoteScheme,
    tolerance_seconds: u64,
    /// The origin that replaces the provider's in every request of the node.
    endpoint: Option<String>,
}

#[derive(Clone, Debug)]
enum RemoteScheme {
    Jwt(jwt::FetchedJwt),
    Sns(Vec<sns::SnsTopic>),
    Paypal { webhook_id: String },
}

/// The location of public keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUrl {
    origin: String,
    /// The path and the query.
    target: String,
    is_certificate: bool,
}

/// The fixed text before and after the name in the path of a provider's certificates.
#[derive(Clone, Copy)]
struct CertificatePath {
    prefix: &'static str,
    suffix: &'static str,
}

/// A request that is valid if its signature and its time are.
pub struct Signed {
    url: KeyUrl,
    /// The token's `kid`.
    key_id: Option<String>,
    algorithm: &'static str,
    text: Vec<u8>,
    signature: Vec<u8>,
    /// The time at which the key must not have expired, in Unix seconds.
    at_unix_s: i64,
    /// Whether its signed times are within the tolerance.
    is_current: bool,
    content: Content,
}

/// The meaning of a verified request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    Hook,
    /// SNS sends no hooks of this topic until the node requests `url`, which contains a token.
    Subscription {
        topic: String,
        url: String,
    },
    /// SNS sends no more hooks of this topic.
    Unsubscription {
        topic: String,
    },
}

impl RemoteVerifier {
    /// Checks the form of a request. [`Signed::check`] checks its signature, and its time against `now_unix_s`.
    ///
    /// # Errors
    /// The reason that the request is invalid under any key.
    pub fn read<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        now_unix_s: i64,
    ) -> Result<Signed, Reason> {
        self.read_around(request, now_unix_s, 0)
    }

    /// Like [`Self::read`], for a request that arrived up to `margin_s` seconds before or after that time.
    pub fn read_around<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        now_unix_s: i64,
        margin_s: u64,
    ) -> Result<Signed, Reason> {
        let tolerance_seconds = self.tolerance_seconds.saturating_add(margin_s);
        let window = ToleranceWindow { now_unix_s, tolerance_seconds };
        let endpoint = self.endpoint.as_deref();
        match &self.scheme {
            RemoteScheme::Jwt(jwt) => jwt.read(request, window),
            RemoteScheme::Sns(topics) => sns::read(topics, endpoint, request.body, window),
            RemoteScheme::Paypal { webhook_id } => {
                paypal::read(webhook_id, endpoint, request, window)
            }
        }
    }

    /// Whether a request can need the keys at `url`.
    pub fn uses(&self, url: &KeyUrl) -> bool {
        match (&self.scheme, &self.endpoint) {
            (RemoteScheme::Jwt(jwt), _) => jwt.url == *url,
            _ if !url.is_certificate => false,
            (_, Some(endpoint)) => *endpoint == url.origin,
            (RemoteScheme::Sns(topics), None) => {
                topics.iter().any(|topic| topic.origin == url.origin)
            }
            (RemoteScheme::Paypal { .. }, None) => paypal::ORIGINS.contains(&url.origin.as_str()),
        }
    }
}

impl KeyUrl {
    /// Accepts `url` only if it is exactly `origin` and `path`, with a name of letters, digits and hyphens.
    fn certificate(
        url: &str,
        origin: &str,
        path: CertificatePath,
        endpoint: Option<&str>,
    ) -> Option<Self> {
        let target = url.strip_prefix(origin)?;
        let name = target.strip_circumfix(path.prefix, path.suffix)?;
        if name.len() > MAX_NAME_BYTES || !is_label(name) {
            return None;
        }

        Some(Self {
            origin: endpoint.unwrap_or(origin).to_owned(),
            target: target.to_owned(),
            is_certificate: true,
        })
    }

    /// Returns the scheme, host and port.
    pub fn origin(&self) -> &str {
        &self.origin
    }

    /// Returns the complete URL. Its query may be a secret.
    pub fn text(&self) -> String {
        format!("{}{}", self.origin, self.target)
    }

    /// Whether this is a certificate, which a request has named and which never changes. Otherwise it is the configured
    /// JSON Web Key Set.
    pub const fn is_certificate(&self) -> bool {
        self.is_certificate
    }

    /// Parses the document at this URL.
    ///
    /// # Errors
    /// It has no usable key.
    pub fn parse(&self, document: &[u8]) -> Result<KeySet, KeySetError> {
        if self.is_certificate { KeySet::of_pem(document) } else { KeySet::of_jwks(document) }
    }
}

impl Signed {
    pub const fn url(&self) -> &KeyUrl {
        &self.url
    }

    /// Checks the signature with the keys of [`Self::url`], and then the time. Returns `None` if they lack the key.
    pub fn check(&self, keys: &KeySet) -> Option<Result<Content, Reason>> {
        let is_valid = keys.verifies(self)?;
        Some(verdict(is_valid, self.is_current).map(|()| self.content.clone()))
    }
}

/// The times that count as now.
#[derive(Clone, Copy)]
struct ToleranceWindow {
    now_unix_s: i64,
    tolerance_seconds: u64,
}

impl ToleranceWindow {
    const fn contains(self, at_unix_s: i64) -> bool {
        self.now_unix_s.abs_diff(at_unix_s) <= self.tolerance_seconds
    }
}

/// The signature counts before the time, so that a forgery never looks like a wrong clock.
const fn verdict(is_signed: bool, is_current: bool) -> Result<(), Reason> {
    match (is_signed, is_current) {
        (false, _) => Err(Reason::NoMatch),
        (true, false) => Err(Reason::TimestampOutOfTolerance),
        (true, true) => Ok(()),
    }
}

/// Parses a signed RFC 3339 timestamp into Unix seconds.
fn signed_time(timestamp: &str) -> Result<i64, Reason> {
    rfc3339_unix_s(timestamp.as_bytes()).ok_or(Reason::MalformedSignature)
}

/// Whether `text` consists of letters, digits and hyphens, and so cannot change the structure of a URL.
fn is_label(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}
