//! Verifies that a hook was signed by its provider.
//!
//! Nearly every scheme is a signature over the exact bytes received, before any parsing: a body that was decoded and
//! re-encoded no longer matches. Differences between providers are data ([`Descriptor`]), except for the few
//! in `variants`, `adyen`, `mailgun`, `microsoft_graph` and `remote`.
//!
//! * [`VerifySpec`] is the `verify` block of a source. It is validated when the source is loaded, not at the first hook.
//! * [`Verifier`] is built from it: keyed once, then called for every hook.
//! * [`RemoteVerifier`] replaces its check for the types whose keys are fetched.
//! * [`VerificationTerm`] is the result that is stored and delivered with the hook.
//! * [`verdict`] builds and checks in one step.

mod adyen;
mod build;
mod credential;
mod descriptor;
mod expected;
mod form;
mod generic;
mod inflate;
mod key_scope;
mod mailgun;
mod microsoft_graph;
pub mod presets;
mod public_key;
mod read_headers;
mod remote;
mod request;
mod resign;
mod rotation;
mod secrets;
mod sign;
mod signature;
mod signed_time;
mod spec;
mod template;
mod test_hook;
mod test_mark;
mod timestamp;
mod variants;

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;

pub(in crate::model) use build::invalid_key;
pub use credential::EVIDENCE_HEADER;
pub use credential::{BearerVerifier, MtlsVerifier, Peer, Tokens};
pub use descriptor::{
    BodyForm, Descriptor, Encoding, HashFunction, Parse, SecretDecode, Separator, Timestamp,
    TimestampFormat, TimestampSource,
};
pub use expected::{ExpectedPart, PartPlace};
pub use form::MAX_FORM_FIELDS;
pub(in crate::model) use form::{fields, is_form_type};
pub(in crate::model) use inflate::{detected, inflated, inflated_start};
pub(in crate::model) use mailgun::token as mailgun_token;
pub use public_key::{Algorithm, MAX_SIGNATURES, PublicKeyError, PublicKeys, RsaPadding};
pub use remote::{Content, KeySet, KeySetError, KeyUrl, RemoteVerifier, Signed};
pub use request::Request;
pub use resign::{Resigner, Target};
pub use rotation::Rotation;
pub(crate) use secrets::MAX_SECRETS;
pub use secrets::{SecretError, Secrets};
pub use sign::Proof;
pub use sign::SignError;
pub use signature::MAX_CANDIDATES;
pub use spec::{ParseName, SecretSpec, TextsSpec, VerifySpec, VerifySpecError, VerifyType};
pub use template::{Piece, Template, TemplateError};
pub use test_hook::TestHook;

pub use crate::model::date::rfc3339_unix_s;
use crate::model::envelope::{VerificationStatus, VerificationTerm};

/// The HMAC verifier's name in stored hooks. It is the module atom of Ankusa's Elixir implementation, for compatibility.
pub const HMAC_PROVIDER: &str = "Elixir.Ankusa.Verifier.Hmac";

/// The names of the other verifiers follow the same pattern.
const ED25519_PROVIDER: &str = "Elixir.Ankusa.Verifier.Ed25519";
const ECDSA_PROVIDER: &str = "Elixir.Ankusa.Verifier.Ecdsa";
const RSA_PROVIDER: &str = "Elixir.Ankusa.Verifier.Rsa";
const BEARER_PROVIDER: &str = "Elixir.Ankusa.Verifier.Bearer";
const BASIC_PROVIDER: &str = "Elixir.Ankusa.Verifier.Basic";
const JWT_PROVIDER: &str = "Elixir.Ankusa.Verifier.Jwt";
const MTLS_PROVIDER: &str = "Elixir.Ankusa.Verifier.Mtls";

/// The scheme name of a descriptor that is not a preset.
pub const CUSTOM_SCHEME: &str = "custom";

/// The default replay window, in seconds in either direction.
pub(crate) const DEFAULT_TOLERANCE_SECONDS: u64 = 300;

/// The reason that a hook failed verification. Its text is an atom in stored hooks and a label in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// A required input is missing: the signature, its timestamp, a header in the signed text, the token or the client
    /// certificate.
    MissingSignature,
    /// The header is present, but contains no parsable signature, or the timestamp cannot be parsed.
    MalformedSignature,
    /// The scheme is inconsistent. [`VerifySpec::build`] rejects such a spec, so no hook fails for this reason.
    BadScheme,
    /// The source has no usable key: see [`Secrets::unusable`].
    BadSecret,
    /// Signed too long ago, or too far in the future.
    TimestampOutOfTolerance,
    /// No signature matches a configured secret or key, or the token or certificate is not listed.
    NoMatch,
    /// The body cannot be decoded as its headers specify, for a scheme that signs the decompressed body or a form's fields.
    MalformedBody,
    /// The scheme signs the decompressed body, which exceeds the body size limit.
    InflatedBodyTooLarge,
}

impl Reason {
    /// All reasons, for registering a metric series for each.
    pub const ALL: [Self; 8] = [
        Self::MissingSignature,
        Self::MalformedSignature,
        Self::BadScheme,
        Self::BadSecret,
        Self::TimestampOutOfTolerance,
        Self::NoMatch,
        Self::MalformedBody,
        Self::InflatedBodyTooLarge,
    ];

    /// The atom's text, as in `no_match`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::MissingSignature => "missing_signature",
            Self::MalformedSignature => "malformed_signature",
            Self::BadScheme => "bad_scheme",
            Self::BadSecret => "bad_secret",
            Self::TimestampOutOfTolerance => "timestamp_out_of_tolerance",
            Self::NoMatch => "no_match",
            Self::MalformedBody => "malformed_body",
            Self::InflatedBodyTooLarge => "inflated_body_too_large",
        }
    }

    /// The atom as a printed term, as in `:no_match`. The 401 and 202 responses contain it.
    pub const fn as_term_text(self) -> &'static str {
        match self {
            Self::MissingSignature => ":missing_signature",
            Self::MalformedSignature => ":malformed_signature",
            Self::BadScheme => ":bad_scheme",
            Self::BadSecret => ":bad_secret",
            Self::TimestampOutOfTolerance => ":timestamp_out_of_tolerance",
            Self::NoMatch => ":no_match",
            Self::MalformedBody => ":malformed_body",
            Self::InflatedBodyTooLarge => ":inflated_body_too_large",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The inputs of a check other than the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Judge {
    /// The reference time of the replay window, in Unix seconds. For a quarantined hook, the time it was received.
    pub now_unix_s: i64,
    /// The maximum size of a decompressed body, in bytes: `http.max_body_bytes`.
    pub max_inflated_bytes: usize,
}

/// The check that a source applies to its hooks. Cheap to share, expensive to build.
#[derive(Clone, Debug)]
pub enum Verifier {
    /// Every hook passes, and is marked as skipped.
    None,
    Signature(Box<SignatureVerifier>),
    /// The types `bearer`, `basic` and `jwt`.
    Bearer(BearerVerifier),
    Mtls(MtlsVerifier),
}

/// One scheme with the keys of one source.
#[derive(Clone, Debug)]
pub struct SignatureVerifier {
    /// The preset's name, or [`CUSTOM_SCHEME`].
    pub scheme: String,
    pub descriptor: Descriptor,
    pub keys: Keys,
    /// The maximum difference between the signed timestamp and now, inclusive. Unused by schemes without a timestamp.
    pub tolerance_seconds: u64,
    /// The URL registered with the provider, for schemes that sign it.
    pub url: Option<String>,
}

/// The keys that verify a signature.
#[derive(Clone, Debug)]
pub enum Keys {
    Hmac(Secrets),
    Public(PublicKeys),
}

impl Keys {
    fn is_empty(&self) -> bool {
        match self {
            Self::Hmac(secrets) => secrets.keys().is_empty(),
            Self::Public(keys) => keys.is_empty(),
        }
    }

    fn provider(&self) -> &'static str {
        match self {
            Self::Hmac(_) => HMAC_PROVIDER,
            Self::Public(keys) => match keys.algorithm() {
                Algorithm::Ed25519 => ED25519_PROVIDER,
                Algorithm::EcdsaP256 => ECDSA_PROVIDER,
                Algorithm::Rsa(_) => RSA_PROVIDER,
            },
        }
    }
}

impl Verifier {
    /// Checks one hook.
    ///
    /// # Errors
    ///
    /// The first [`Reason`] found, checking in this order: scheme, signature header, timestamp, headers of the signed text,
    /// secrets, body, match.
    pub fn check<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        judge: &Judge,
    ) -> Result<(), Reason> {
        match self {
            Self::None => Ok(()),
            Self::Signature(verifier) if verifier.scheme == VerifyType::Mailgun.as_str() => {
                mailgun::check(verifier, request, judge)
            }
            Self::Signature(verifier) if verifier.scheme == VerifyType::MicrosoftGraph.as_str() => {
                microsoft_graph::check(&verifier.keys, request.body)
            }
            Self::Signature(verifier) => signature::check(verifier, request, judge),
            Self::Bearer(verifier) => verifier.check(request, judge.now_unix_s, 0),
            Self::Mtls(verifier) => verifier.check(request.peer),
        }
    }

    /// Like [`Self::check`], for a hook that arrived up to `margin_s` seconds before or after the time of `judge`.
    pub fn check_around<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'_, N, V>,
        judge: &Judge,
        margin_s: u64,
    ) -> Result<(), Reason> {
        match self {
            Self::Signature(verifier) => {
                let mut wider = verifier.clone();
                wider.tolerance_seconds = wider.tolerance_seconds.saturating_add(margin_s);
                Self::Signature(wider).check(request, judge)
            }
            Self::Bearer(verifier) => verifier.check(request, judge.now_unix_s, margin_s),
            Self::None | Self::Mtls(_) => self.check(request, judge),
        }
    }

    /// Returns the body in the form that the signature covers. Returns `None` if the scheme has no signature, or the body
    /// cannot be decompressed within `max_inflated_bytes`.
    pub(in crate::model) fn signed_body<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        request: &Request<'a, N, V>,
        max_inflated_bytes: usize,
    ) -> Option<Cow<'a, [u8]>> {
        let Self::Signature(verifier) = self else { return None };
        signature::signed_body(verifier, request, max_inflated_bytes).ok()
    }

    /// Whether the head of a request has the provider's signature or credential, valid or not. Returns `None` if a hook needs
    /// none there, because nothing is verified or the proof is in the body.
    pub fn has_credential(&self, request: &Request<'_, Bytes, Bytes>) -> Option<bool> {
        let verifier = match self {
            Self::None => return None,
            Self::Mtls(_) => return Some(request.peer.is_some()),
            Self::Bearer(bearer) => return Some(bearer.is_presented(request)),
            Self::Signature(verifier) => verifier,
        };

        // The descriptor of a scheme with its own check names no header.
        let header = match verifier.scheme.as_str() {
            "mailgun" | "microsoft_graph" => return None,
            "aws_sns" => "x-amz-sns-message-type",
            "paypal" => "paypal-transmission-sig",
            _ => &verifier.descriptor.signature_header,
        };
        let variants = variants::Variants { scheme: &verifier.scheme };
        let has_header = variants.value(request, header).is_some();

        // Adyen's payment webhooks have their signatures in the body.
        if !has_header && variants.is(VerifyType::Adyen) {
            return None;
        }
        Some(has_header)
    }

    /// Returns the `scheme` label of metrics: the `verify.type`, or `custom` for a generic one; `None` if nothing is
    /// verified.
    pub fn scheme_name(&self) -> Option<&str> {
        match self {
            Self::None => None,
            Self::Signature(verifier) => Some(&verifier.scheme),
            Self::Bearer(verifier) if verifier.is_basic() => Some(VerifyType::Basic.as_str()),
            Self::Bearer(verifier) if verifier.is_jwt() => Some(VerifyType::Jwt.as_str()),
            Self::Bearer(_) => Some(VerifyType::Bearer.as_str()),
            Self::Mtls(_) => Some(VerifyType::Mtls.as_str()),
        }
    }

    /// Returns the `WWW-Authenticate` value of a 401 response (RFC 9110, section 15.5.2).
    pub fn challenge(&self) -> &'static str {
        match self {
            Self::None | Self::Signature(_) => r#"Signature realm="ankusa""#,
            Self::Bearer(verifier) => verifier.challenge(),
            Self::Mtls(_) => r#"ClientCertificate realm="ankusa""#,
        }
    }

    /// Returns the verifier's name: the `provider` label of metrics.
    pub(crate) fn provider(&self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Signature(verifier) => Some(verifier.keys.provider()),
            Self::Bearer(verifier) if verifier.is_basic() => Some(BASIC_PROVIDER),
            Self::Bearer(verifier) if verifier.is_jwt() => Some(JWT_PROVIDER),
            Self::Bearer(_) => Some(BEARER_PROVIDER),
            Self::Mtls(_) => Some(MTLS_PROVIDER),
        }
    }

    /// The result of [`Self::check`] as it is stored and delivered with the hook, unflagged.
    pub fn verification(&self, result: Result<(), Reason>) -> VerificationTerm {
        let provider = self.provider().map(str::to_owned);
        let status = match (&provider, result) {
            (_, Err(_)) => VerificationStatus::Failed,
            (None, Ok(())) => VerificationStatus::Skipped,
            (Some(_), Ok(())) => VerificationStatus::Ok,
        };
        let scheme = self.scheme_name().map(str::to_owned);
        let reason_text = result.err().map(|reason| reason.as_str().to_owned());
        VerificationTerm { status, provider, scheme, reason_text, flagged: false }
    }

    /// Returns the encoded result that is stored and delivered with every verified hook. It is the same for all of them.
    pub fn passed(&self) -> Bytes {
        self.verification(Ok(())).encode().into()
    }
}

/// Builds a verifier from a `verify` block and checks one request, for one-off callers.
///
/// # Errors
///
/// The outer error means that the block is invalid. The inner error is the reason that the request failed verification.
pub fn verdict<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    spec: &VerifySpec,
    request: &Request<'_, N, V>,
    judge: &Judge,
) -> Result<Result<(), Reason>, VerifySpecError> {
    Ok(spec.build()?.check(request, judge))
}
