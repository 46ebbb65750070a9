//! Signs a request as its provider would. It is the inverse of [`Verifier::check`], and builds the signed text with the
//! same code. It signs any request, so the caller decides what deserves a signature.

use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use percent_encoding::utf8_percent_encode;

use super::descriptor::{Descriptor, Encoding, Parse, TimestampFormat, TimestampSource};
use super::secrets::{EncodedSignature, from_base64};
use super::signed_time::{SignedTime, names_a_time};
use super::template::Piece;
use super::variants::{COMPONENT, Variants};
use super::{
    BearerVerifier, CUSTOM_SCHEME, Keys, Request, SignatureVerifier, Verifier, VerifyType, form,
    signature,
};

/// The reason that a verifier's configuration is not enough to sign a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    #[error("it verifies with a public key, and only the provider has the private key")]
    PublicKey,
    #[error("it verifies a client certificate, and only the provider has its private key")]
    ClientCertificate,
    #[error("it has no usable secret or scheme")]
    Unusable,
}

/// The changes that authenticate a request. It has no `Debug`, because it may contain a token.
#[derive(Default)]
pub struct Proof<'a> {
    /// Each replaces all headers of its name.
    pub headers: Vec<(&'a str, Bytes)>,
    /// Replaces the query.
    pub query: Option<String>,
    /// The tokens and passwords in the other fields.
    pub secrets: Vec<String>,
}

/// Whether the provider sends one signature for each secret, and its libraries accept any of them.
pub(super) fn lists_signatures(scheme: &str) -> bool {
    let presets = [VerifyType::StandardWebhooks, VerifyType::Stripe, VerifyType::Svix];
    presets.iter().any(|preset| preset.as_str() == scheme)
}

/// Signs with the newest secret, or with each if the scheme lists signatures. `url` replaces the registered URL.
pub(super) fn sign<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &'a Verifier,
    request: &Request<'_, N, V>,
    url: Option<&str>,
    now_ms: u64,
) -> Result<Proof<'a>, SignError> {
    match verifier {
        Verifier::None => Ok(Proof::default()),
        Verifier::Mtls(_) => Err(SignError::ClientCertificate),
        Verifier::Bearer(verifier) => credential(verifier, request, now_ms / 1_000),
        Verifier::Signature(verifier) => hmac(verifier, request, url, now_ms),
    }
}

/// Returns the proof of a source with tokens or Basic credentials.
fn credential<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &'a BearerVerifier,
    request: &Request<'_, N, V>,
    now_unix_s: u64,
) -> Result<Proof<'a>, SignError> {
    if let Some((name, token)) = verifier.query_credential() {
        let escaped = utf8_percent_encode(token, COMPONENT).to_string();
        let query = Some(form::with_field(request.query, name, &escaped));
        return Ok(Proof { headers: Vec::new(), query, secrets: vec![token.to_owned(), escaped] });
    }

    let error = if verifier.is_jwt() { SignError::PublicKey } else { SignError::Unusable };
    let sent = verifier.token(request).ok();
    let (name, value) = verifier.credential(sent, request.body, now_unix_s).ok_or(error)?;
    let secrets = secrets_in(verifier, &value);
    Ok(Proof { headers: vec![(name, value.into())], query: None, secrets })
}

/// Returns the tokens and passwords in the value of a credential's header.
fn secrets_in(verifier: &BearerVerifier, value: &str) -> Vec<String> {
    let token = value.split_once(' ').map_or(value, |(_scheme, token)| token);
    let mut secrets = Vec::new();

    // In another header than `Authorization`, the first word may be a part of the token.
    if verifier.header.is_some() && token != value {
        secrets.push(value.to_owned());
    }
    secrets.push(token.to_owned());

    // Some providers use an API key as the user name, so it is as secret as the password.
    if verifier.is_basic()
        && let Some(login) = from_base64(token)
    {
        secrets.extend(String::from_utf8_lossy(&login).splitn(2, ':').map(str::to_owned));
    }
    secrets
}

/// Returns the proof of a scheme that a descriptor describes.
fn hmac<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &'a SignatureVerifier,
    request: &Request<'_, N, V>,
    url: Option<&str>,
    now_ms: u64,
) -> Result<Proof<'a>, SignError> {
    let Keys::Hmac(secrets) = &verifier.keys else { return Err(SignError::PublicKey) };
    let descriptor = &verifier.descriptor;
    let variants = Variants { scheme: &verifier.scheme };

    // Complete the inputs of the signed text. `{form}` covers a body that is no form through a digest in the query.
    let signs_form = descriptor.signed.pieces.contains(&Piece::Form);
    let query = if signs_form { form::query_with_digest(request) } else { None };
    let request = &Request { query: query.as_deref().or(request.query), ..*request };
    let timestamp = descriptor.timestamp.as_ref().map(|timestamp| {
        timestamp_as_sent(verifier, request, now_ms)
            .unwrap_or_else(|| timestamp_text(timestamp.format, now_ms))
    });

    // Sign with the newest key of the selected hash function, or with each if the scheme lists signatures.
    let hash = variants.hash(request).map_err(|_| SignError::Unusable)?;
    let max_keys = if lists_signatures(&verifier.scheme) { usize::MAX } else { 1 };
    let keys = secrets.keys_with(hash).take(max_keys);
    let signatures = signature::with_text(verifier, request, url, timestamp.as_deref(), |text| {
        keys.map(|key| key.sign(text, descriptor.encoding)).collect::<Vec<_>>()
    });
    let signatures = signatures.map_err(|_| SignError::Unusable)?;
    let newest = signatures.first().ok_or(SignError::Unusable)?;

    // A generic scheme does not define the exact form of its header, so keep the form that the provider sent.
    let timestamp = timestamp.unwrap_or_default();
    let value = if verifier.scheme == CUSTOM_SCHEME
        && let Some(sent) = request.value(&descriptor.signature_header)
        && let Some(value) = in_form_of(sent, descriptor, &timestamp, newest)
    {
        value
    } else {
        header_value(descriptor, &timestamp, &signatures)
    };

    let headers = proof_headers(verifier, request, value.into(), timestamp);
    Ok(Proof { headers, query, secrets: Vec::new() })
}

/// Writes the present time in the form of the request's timestamp. Only a generic scheme leaves that form open.
fn timestamp_as_sent<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &SignatureVerifier,
    request: &Request<'_, N, V>,
    now_ms: u64,
) -> Option<String> {
    if verifier.scheme != CUSTOM_SCHEME {
        return None;
    }
    SignedTime::parse(signature::sent_timestamp(verifier, request)?)?.written_at(now_ms)
}

/// Returns the signature header, and the other headers that the signature depends on.
fn proof_headers<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &'a SignatureVerifier,
    request: &Request<'_, N, V>,
    signature_value: Bytes,
    timestamp: String,
) -> Vec<(&'a str, Bytes)> {
    let variants = Variants { scheme: &verifier.scheme };
    let signature_header = verifier.descriptor.signature_header.as_str();

    let mut headers = vec![(signature_header, signature_value)];
    if let Some(name) = verifier.descriptor.timestamp_header() {
        headers.push((name, timestamp.into()));
    }

    // Only the first value of a header is signed, so the others must not be sent.
    for name in verifier.input_headers().chain(variants.settings_header()) {
        if let Some(value) = variants.value(request, name) {
            headers.push((name, Bytes::copy_from_slice(value)));
        }
    }

    // If the provider has sent its signature under the alias, send each header under both of its names.
    let has_sent_alias =
        variants.alias(signature_header).is_some_and(|alias| request.value(alias).is_some());
    if has_sent_alias {
        for (name, value) in headers.clone() {
            if let Some(alias) = variants.alias(name) {
                headers.push((alias, value));
            }
        }
    }
    headers
}

impl Descriptor {
    pub(super) fn timestamp_header(&self) -> Option<&str> {
        match &self.timestamp.as_ref()?.source {
            TimestampSource::Header(name) => Some(name),
            TimestampSource::Pair(_) | TimestampSource::Json(_) => None,
        }
    }

    fn timestamp_pair(&self) -> Option<&str> {
        match &self.timestamp.as_ref()?.source {
            TimestampSource::Pair(key) => Some(key),
            TimestampSource::Header(_) | TimestampSource::Json(_) => None,
        }
    }
}

impl SignatureVerifier {
    /// Returns the headers in the signed text, other than the timestamp.
    pub(super) fn input_headers(&self) -> impl Iterator<Item = &str> {
        let timestamp = self.descriptor.timestamp_header().unwrap_or_default();
        self.descriptor.signed.pieces.iter().filter_map(|piece| {
            let Piece::Header(name) = piece else { return None };
            (!name.eq_ignore_ascii_case(timestamp)).then_some(name.as_str())
        })
    }

    /// Returns the signed headers whose time a handler may check, although the node does not. Beside the scheme's own
    /// timestamp, any but `Date` is more likely the time of the event, which must not change.
    pub(super) fn unchecked_time_headers(&self) -> impl Iterator<Item = &str> {
        let has_timestamp = self.descriptor.timestamp.is_some();
        self.input_headers().filter(move |name| {
            if has_timestamp { name.eq_ignore_ascii_case("date") } else { names_a_time(name) }
        })
    }
}

pub(super) fn timestamp_text(format: TimestampFormat, now_ms: u64) -> String {
    match format {
        TimestampFormat::Seconds => (now_ms / 1_000).to_string(),
        TimestampFormat::Milliseconds => now_ms.to_string(),
        TimestampFormat::Rfc3339 => {
            humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(now_ms))
                .to_string()
        }
    }
}

/// Writes the signature header in the usual form of its scheme, such as `sha256=SIG`, `v1,SIG v1,SIG` or `t=TIME,v1=SIG`.
fn header_value(
    descriptor: &Descriptor,
    timestamp: &str,
    signatures: &[EncodedSignature],
) -> Vec<u8> {
    let (prefix, equals, separator) = match &descriptor.parse {
        Parse::Whole { prefix } | Parse::SpaceVersions { version: prefix } => {
            (prefix.as_deref().unwrap_or_default(), "", b' ')
        }
        Parse::Pairs { key, separator } => (key.as_str(), "=", separator.byte()),
    };

    let mut value = Vec::with_capacity(128);
    let mut push_item = |key: &str, text: &[u8]| {
        for part in [key.as_bytes(), equals.as_bytes(), text, &[separator]] {
            value.extend_from_slice(part);
        }
    };
    if let Some(key) = descriptor.timestamp_pair() {
        push_item(key, timestamp.as_bytes());
    }
    for signature in signatures {
        push_item(prefix, signature.as_bytes());
    }

    // Remove the last separator.
    value.pop();
    value
}

/// Replaces the time and the signatures in the header that a provider has `sent`. The verifier accepts any order, spacing,
/// case and alphabet, but a handler may accept only its provider's. Returns `None` if the header lacks one of them.
fn in_form_of(
    sent: &[u8],
    descriptor: &Descriptor,
    timestamp: &str,
    new_signature: &EncodedSignature,
) -> Option<Vec<u8>> {
    let encoding = descriptor.encoding;
    let new = str::from_utf8(new_signature.as_bytes()).ok()?;
    let mut value = str::from_utf8(sent).ok()?.to_owned();

    // A candidate of another length is no signature of this scheme, and stays.
    let unpadded_len = encoding.unpadded(new.as_bytes()).len();
    let mut has_replaced = false;
    for old in signature::candidates(&descriptor.parse, sent).as_slice() {
        if encoding.unpadded(old).len() == unpadded_len {
            let old = str::from_utf8(old).ok()?;
            value = value.replace(old, &spelled_like(old, new, encoding));
            has_replaced = true;
        }
    }
    if !has_replaced {
        return None;
    }

    if let Some(key) = descriptor.timestamp_pair()
        && let Parse::Pairs { separator, .. } = &descriptor.parse
    {
        let start = format!("{}=", key.trim());
        let mut pairs = value.split(char::from(separator.byte())).map(str::trim);
        let old_pair = pairs.find(|pair| pair.starts_with(&start))?;
        value = value.replace(old_pair, &(start + timestamp));
    }
    Some(value.into())
}

/// Writes the signature `new` in the case, the alphabet and the padding of `old`.
fn spelled_like(old: &str, new: &str, encoding: Encoding) -> String {
    // If no character of `old` shows its alphabet, missing padding counts as a sign of the URL alphabet.
    let lacks_padding = old.len() < new.len();
    let is_url_safe = old.contains(['-', '_']) || (lacks_padding && !old.contains(['+', '/']));

    let mut spelled = match encoding {
        Encoding::Hex if old.bytes().any(|byte| byte.is_ascii_uppercase()) => new.to_uppercase(),
        Encoding::Base64 if is_url_safe => new.replace('+', "-").replace('/', "_"),
        Encoding::Hex | Encoding::Base64 => new.to_owned(),
    };
    spelled.truncate(old.len());
    spelled
}
