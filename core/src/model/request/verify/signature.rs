//! The signature check. The order of its steps determines the reported reason, so it is externally visible: scheme,
//! signature header, timestamp, headers of the signed text, secrets, body, match.

use std::borrow::Cow;

use subtle::{Choice, ConstantTimeEq};

use super::descriptor::{
    BodyForm, Descriptor, Encoding, HashFunction, Parse, Timestamp, TimestampFormat,
    TimestampSource,
};
use super::request::{Request, SliceList};
use super::secrets::HmacKey;
use super::template::{MAX_PARTS, Piece};
use super::variants::Variants;
use super::{
    Judge, Keys, Reason, SignatureVerifier, VerifyType, adyen, form, inflate, public_key, timestamp,
};
use crate::model::subpath::Subpath;

/// The maximum number of signatures read from one request; the rest are ignored. Providers send one per active secret.
pub const MAX_CANDIDATES: usize = 32;

/// The most that `http.max_body_bytes` can be, and so the largest body that was ever verified.
pub(super) const MAX_BODY_BYTES: usize = 256 << 20;

pub(super) fn check<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &SignatureVerifier,
    request: &Request<'_, N, V>,
    judge: &Judge,
) -> Result<(), Reason> {
    let descriptor = &verifier.descriptor;
    let needs_url = descriptor.signed.covers_url();
    if !descriptor.is_consistent() || (needs_url && verifier.url.is_none()) {
        return Err(Reason::BadScheme);
    }

    let variants = Variants { scheme: &verifier.scheme };
    let separator = match &descriptor.parse {
        Parse::Pairs { separator, .. } => separator.byte(),
        Parse::Whole { .. } | Parse::SpaceVersions { .. } => b',',
    };

    // A provider may send both headers, each signed with a different secret. If both fail, the one that passed more checks
    // is reported, or else the first.
    let progress = |reason| (reason == Reason::TimestampOutOfTolerance, reason == Reason::NoMatch);
    let mut failure = None;
    for name in variants.with_alias(&descriptor.signature_header) {
        let Some(value) = request.joined(name, separator) else { continue };
        match check_header(verifier, &value, request, judge) {
            Ok(()) => return Ok(()),
            Err(reason) if failure.is_none_or(|first| progress(reason) > progress(first)) => {
                failure = Some(reason);
            }
            Err(_) => {}
        }
    }
    if let Some(reason) = failure {
        return Err(reason);
    }

    // The request has no signature header. Adyen's payment webhooks have their signatures in the body.
    if variants.is(VerifyType::Adyen)
        && let Keys::Hmac(secrets) = &verifier.keys
    {
        return adyen::check(secrets, request.body);
    }
    Err(Reason::MissingSignature)
}

/// Checks the request against `value`, the value of a signature header.
fn check_header<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &SignatureVerifier,
    value: &[u8],
    request: &Request<'_, N, V>,
    judge: &Judge,
) -> Result<(), Reason> {
    let descriptor = &verifier.descriptor;
    let variants = Variants { scheme: &verifier.scheme };

    // Everything that needs only the headers comes first, so that such a failure costs no work on the body.
    let candidates = candidates(&descriptor.parse, value);
    if candidates.as_slice().is_empty() {
        return Err(Reason::MalformedSignature);
    }
    let hash = variants.hash(request)?;
    let sent_timestamp = find_timestamp(descriptor, variants, request, value)?;
    let mut signed_at_unix_s = sent_timestamp.map(SentTimestamp::unix_s).transpose()?;
    check_signed_headers_exist(descriptor, variants, request)?;
    if verifier.keys.is_empty() {
        return Err(Reason::BadSecret);
    }

    // Try the usual form of the signed text, and only then its variants, which may allocate.
    let body = signed_body(verifier, request, judge.max_inflated_bytes)?;
    let derived = DerivedParts::new(descriptor, request, &body)?;
    let url = verifier.url.as_deref().map(|registered| called_url(registered, request));
    let usual = SignedText {
        variants,
        body: &body,
        timestamp: sent_timestamp.map(|timestamp| timestamp.text),
        url: url.as_deref(),
        complete_url: None,
        derived: &derived,
    };
    let matches = |text: SignedText<'_>| {
        let parts = text.parts(descriptor, request)?;
        is_signed(verifier, hash, parts.as_slice(), candidates.as_slice())
    };
    if !matches(usual)? && !usual.any_variant(request.query, matches)? {
        return Err(Reason::NoMatch);
    }

    // A timestamp in the body is read only now, so that an unauthenticated body is never parsed as JSON.
    if let Some(Timestamp { source: TimestampSource::Json(key), format }) = &descriptor.timestamp {
        let text = timestamp::in_json(&body, key).ok_or(Reason::MissingSignature)?;
        signed_at_unix_s = Some(SentTimestamp { text: text.as_bytes(), format: *format }.unix_s()?);
    }

    // The time is compared after the signature, so that a forgery never looks like a wrong clock.
    if signed_at_unix_s.is_some_and(|at| judge.now_unix_s.abs_diff(at) > verifier.tolerance_seconds)
    {
        return Err(Reason::TimestampOutOfTolerance);
    }
    Ok(())
}

/// Returns the URL that the provider has called, without its query.
fn called_url<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    registered: &'a str,
    request: &Request<'_, N, V>,
) -> Cow<'a, str> {
    match Subpath::in_headers(request.headers) {
        Some(subpath) if request.path.ends_with(subpath.as_str()) => {
            subpath.append_to(registered).into()
        }
        Some(_) | None => registered.into(),
    }
}

/// Returns the body in the form that the scheme signs: as received, or decompressed.
pub(super) fn signed_body<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &SignatureVerifier,
    request: &Request<'a, N, V>,
    max_inflated_bytes: usize,
) -> Result<Cow<'a, [u8]>, Reason> {
    if verifier.descriptor.body == BodyForm::Received {
        return Ok(Cow::Borrowed(request.body));
    }
    let mut encoding = request.value("content-encoding");
    if verifier.scheme == VerifyType::Stream.as_str() {
        encoding = inflate::detected(encoding, request.body);
    }
    inflate::inflated(encoding, request.body, max_inflated_bytes)
}

/// Calls `sign` with the parts of the text that a provider signs for `request`. `url` replaces the registered URL.
pub(super) fn with_text<N: AsRef<[u8]>, V: AsRef<[u8]>, T>(
    verifier: &SignatureVerifier,
    request: &Request<'_, N, V>,
    url: Option<&str>,
    timestamp: Option<&str>,
    sign: impl FnOnce(&[&[u8]]) -> T,
) -> Result<T, Reason> {
    let body = signed_body(verifier, request, MAX_BODY_BYTES)?;
    let derived = DerivedParts::new(&verifier.descriptor, request, &body)?;
    let called = verifier.url.as_deref().map(|registered| called_url(registered, request));
    let text = SignedText {
        variants: Variants { scheme: &verifier.scheme },
        body: &body,
        timestamp: timestamp.map(str::as_bytes),
        url: url.or(called.as_deref()),
        complete_url: None,
        derived: &derived,
    };
    Ok(sign(text.parts(&verifier.descriptor, request)?.as_slice()))
}

/// A signed timestamp as the request has it.
#[derive(Clone, Copy)]
struct SentTimestamp<'a> {
    text: &'a [u8],
    format: TimestampFormat,
}

impl SentTimestamp<'_> {
    fn unix_s(self) -> Result<i64, Reason> {
        timestamp::unix_s(self.text, self.format).ok_or(Reason::MalformedSignature)
    }
}

/// `hash` selects among the HMAC keys, for a scheme that has several hash functions.
fn is_signed(
    verifier: &SignatureVerifier,
    hash: Option<HashFunction>,
    parts: &[&[u8]],
    candidates: &[&[u8]],
) -> Result<bool, Reason> {
    let encoding = verifier.descriptor.encoding;
    match &verifier.keys {
        Keys::Hmac(secrets) => {
            let matches = |key: &HmacKey| {
                matches_any(key.sign(parts, encoding).as_bytes(), candidates, encoding)
            };
            Ok(secrets.keys_with(hash).any(matches))
        }
        Keys::Public(keys) => {
            let signatures = public_key::signatures(candidates, encoding);
            if signatures.is_empty() {
                return Err(Reason::MalformedSignature);
            }
            Ok(keys.verify(parts, &signatures))
        }
    }
}

/// Compares `expected` with every candidate in constant time. A candidate of a different length does not match; lengths are
/// not secret. Hex matches in either case, and base64 in either alphabet, with or without padding.
pub(super) fn matches_any(expected: &[u8], candidates: &[&[u8]], encoding: Encoding) -> bool {
    let expected = encoding.unpadded(expected);
    let mut found = Choice::from(0);
    for candidate in candidates {
        let sent = encoding.unpadded(candidate);
        let mut is_equal = sent.len().ct_eq(&expected.len());
        for (sent_byte, expected_byte) in sent.iter().zip(expected) {
            is_equal &= encoding.canonical(*sent_byte).ct_eq(expected_byte);
        }
        found |= is_equal;
    }
    found.into()
}

/// Returns the candidate signatures in the header, or an empty list if it is malformed.
pub(super) fn candidates<'a>(parse: &Parse, value: &'a [u8]) -> SliceList<'a, MAX_CANDIDATES> {
    match parse {
        Parse::SpaceVersions { .. } if value.trim_ascii().is_empty() => SliceList::new(),
        Parse::Whole { prefix } | Parse::SpaceVersions { version: prefix } => {
            let prefix = prefix.as_deref().unwrap_or_default().as_bytes();
            listed(value, |text| text.strip_prefix(prefix))
        }
        Parse::Pairs { key, .. } => listed(value, |text| after_key(text, key)),
    }
}

/// Returns the signatures in a list whose separators are commas, semicolons and spaces, none of which a signature can
/// contain. `after_prefix` removes the prefix of a signature, which may contain them, and rejects any other item.
fn listed<'a>(
    value: &'a [u8],
    after_prefix: impl Fn(&'a [u8]) -> Option<&'a [u8]>,
) -> SliceList<'a, MAX_CANDIDATES> {
    let mut signatures = SliceList::new();
    let mut rest = Some(value);
    while let Some(text) = rest {
        // Remove the prefix before splitting, because it may contain a separator, as `v1,` does.
        let Some(text) = after_prefix(text) else {
            (_, rest) = split_first_item(text);
            continue;
        };

        let (signature, after) = split_first_item(text.trim_ascii_start());
        if !signatures.push(signature) {
            break;
        }
        rest = after;
    }
    signatures
}

/// Splits a list at its first separator. The rest is `None` if there is no separator.
fn split_first_item(list: &[u8]) -> (&[u8], Option<&[u8]>) {
    match list.iter().position(|byte| matches!(byte, b',' | b';' | b' ' | b'\t')) {
        Some(at) => (&list[..at], Some(&list[at + 1..])),
        None => (list, None),
    }
}

/// Returns the text after `key=`.
fn after_key<'a>(text: &'a [u8], key: &str) -> Option<&'a [u8]> {
    text.strip_prefix(key.trim_ascii().as_bytes())?.strip_prefix(b"=")
}

/// Returns the text of a request's timestamp, if that is in a header.
pub(super) fn sent_timestamp<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &'a SignatureVerifier,
    request: &Request<'a, N, V>,
) -> Option<&'a [u8]> {
    let descriptor = &verifier.descriptor;
    let variants = Variants { scheme: &verifier.scheme };
    let signature = request.value(&descriptor.signature_header).unwrap_or_default();
    Some(find_timestamp(descriptor, variants, request, signature).ok()??.text)
}

/// Returns the timestamp as sent, if the scheme has one outside the body.
fn find_timestamp<'a, N: AsRef<[u8]>, V: AsRef<[u8]>>(
    descriptor: &'a Descriptor,
    variants: Variants<'_>,
    request: &Request<'a, N, V>,
    signature: &'a [u8],
) -> Result<Option<SentTimestamp<'a>>, Reason> {
    let Some(timestamp) = &descriptor.timestamp else { return Ok(None) };
    let found = match (&timestamp.source, &descriptor.parse) {
        (TimestampSource::Header(name), _) => {
            variants.value(request, name).filter(|text| !text.is_empty())
        }
        (TimestampSource::Pair(key), Parse::Pairs { separator, .. }) => {
            // A timestamp may contain a space.
            let mut pairs = signature.split(|byte| *byte == separator.byte());
            pairs.find_map(|pair| after_key(pair.trim_ascii(), key))
        }
        (TimestampSource::Pair(_), Parse::Whole { .. } | Parse::SpaceVersions { .. }) => None,
        (TimestampSource::Json(_), _) => return Ok(None),
    };

    let text = found.ok_or(Reason::MissingSignature)?;
    Ok(Some(SentTimestamp { text, format: timestamp.format }))
}

/// Checks that every header in the signed text is present.
fn check_signed_headers_exist<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    descriptor: &Descriptor,
    variants: Variants<'_>,
    request: &Request<'_, N, V>,
) -> Result<(), Reason> {
    for piece in &descriptor.signed.pieces {
        if let Piece::Header(name) = piece
            && variants.value(request, name).is_none()
        {
            return Err(Reason::MissingSignature);
        }
    }
    Ok(())
}

/// Parts of the signed text that must be derived from the request. Each is empty unless the template uses it.
struct DerivedParts<'a> {
    /// The text of `{form}`.
    form: Vec<u8>,
    /// The query of `{url:unescaped}`.
    query: Cow<'a, [u8]>,
}

impl<'a> DerivedParts<'a> {
    fn new<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        descriptor: &Descriptor,
        request: &Request<'a, N, V>,
        body: &[u8],
    ) -> Result<Self, Reason> {
        let pieces = &descriptor.signed.pieces;
        let mut derived = Self { form: Vec::new(), query: Cow::Borrowed(&[]) };
        if pieces.contains(&Piece::Form) {
            derived.form = form::signed_fields(request, body)?;
        }
        if pieces.contains(&Piece::UrlUnescaped) {
            derived.query = form::partly_unescaped(request.query.unwrap_or_default());
        }
        Ok(derived)
    }
}

/// The inputs of the signed text other than the request.
#[derive(Clone, Copy)]
struct SignedText<'a> {
    variants: Variants<'a>,
    body: &'a [u8],
    timestamp: Option<&'a [u8]>,
    url: Option<&'a str>,
    /// Replaces `url` and the request's query.
    complete_url: Option<&'a str>,
    derived: &'a DerivedParts<'a>,
}

impl<'a> SignedText<'a> {
    /// Returns whether `matches` accepts another form of this text.
    fn any_variant(
        self,
        query: Option<&str>,
        matches: impl Fn(SignedText<'_>) -> Result<bool, Reason>,
    ) -> Result<bool, Reason> {
        if let Some(seconds) = self.timestamp.and_then(|text| self.variants.whole_seconds(text)) {
            return matches(SignedText { timestamp: Some(seconds), ..self });
        }

        let Some(registered_url) = self.url else { return Ok(false) };
        for url in self.variants.urls(registered_url, query) {
            if matches(SignedText { complete_url: Some(&url), ..self })? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fills in the template. The signed text is the concatenation of the returned parts.
    fn parts<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        descriptor: &'a Descriptor,
        request: &Request<'a, N, V>,
    ) -> Result<SliceList<'a, MAX_PARTS>, Reason> {
        let is_timestamp = |name: &str| {
            descriptor.timestamp_header().is_some_and(|header| header.eq_ignore_ascii_case(name))
        };

        let mut parts = SliceList::new();
        for piece in &descriptor.signed.pieces {
            let part = match piece {
                Piece::Literal(text) => Some(text.as_bytes()),
                Piece::Body => Some(self.body),
                Piece::Timestamp => self.timestamp,
                // The timestamp can differ from the request's header: in a variant, and when a hook is signed again.
                Piece::Header(name) if is_timestamp(name) => self.timestamp,
                Piece::Header(name) => self.variants.value(request, name),
                Piece::Method => Some(request.method.as_bytes()),
                Piece::Path => Some(request.path.as_bytes()),
                Piece::Query => Some(request.query.unwrap_or_default().as_bytes()),
                Piece::Url | Piece::UrlUnescaped if self.complete_url.is_some() => {
                    self.complete_url.map(str::as_bytes)
                }
                Piece::Url => {
                    self.push_url_before_query(request, &mut parts);
                    Some(request.query.unwrap_or_default().as_bytes())
                }
                Piece::UrlUnescaped => {
                    self.push_url_before_query(request, &mut parts);
                    Some(self.derived.query.as_ref())
                }
                Piece::Form => Some(self.derived.form.as_slice()),
            };
            // The push cannot overflow: the template's part count was validated.
            parts.push(part.ok_or(Reason::MissingSignature)?);
        }
        Ok(parts)
    }

    /// Appends the URL registered with the provider, and `?` if a query follows.
    fn push_url_before_query<N, V>(
        &self,
        request: &Request<'a, N, V>,
        parts: &mut SliceList<'a, MAX_PARTS>,
    ) {
        parts.push(self.url.unwrap_or_default().as_bytes());
        if request.query.is_some() {
            parts.push(b"?");
        }
    }
}
