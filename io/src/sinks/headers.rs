//! Builds the headers of one delivery, in this order: forwarded provider headers, the node's own, the signatures, and the
//! configured headers. A later header replaces an earlier one of the same name, except that the hook's
//! `content-encoding` is never replaced. With a `transform`, its rendered headers take the place of the provider's.

use std::fmt::{Display, Write};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use http::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue,
};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use ankusa_actors::model::digest::sha256;
use ankusa_actors::model::envelope::{Envelope, VerificationTerm};
use ankusa_actors::model::filter::EVENT_TYPE_HEADER;
use ankusa_actors::model::forward::{self, DropReason};
use ankusa_actors::model::idempotency::{dedupe_key, header_form, idempotency_key_parts};
use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkSpecError};
use ankusa_actors::model::standard_webhooks::Signer;
use ankusa_actors::model::subpath::SUBPATH_HEADER;
use ankusa_actors::model::transform::Rendered;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::{Clock, Delivery, DispatchEvent, Event, Events};

use super::as_provider::ProviderRequest;
use super::auth::reserved_headers;

static X_ID: HeaderName = HeaderName::from_static("x-ankusa-id");
static X_IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("x-ankusa-idempotency-key");
static X_SOURCE: HeaderName = HeaderName::from_static("x-ankusa-source");
static X_TENANT: HeaderName = HeaderName::from_static("x-ankusa-tenant");
static X_METHOD: HeaderName = HeaderName::from_static("x-ankusa-method");
static X_QUERY: HeaderName = HeaderName::from_static("x-ankusa-query");
static X_DEDUPE_KEY: HeaderName = HeaderName::from_static("x-ankusa-dedupe-key");
static X_ORDERING_KEY: HeaderName = HeaderName::from_static("x-ankusa-ordering-key");
static X_REPLAY_ID: HeaderName = HeaderName::from_static("x-ankusa-replay-id");
static X_RECEIVED_AT: HeaderName = HeaderName::from_static("x-ankusa-received-at");
static X_BODY_SHA256: HeaderName = HeaderName::from_static("x-ankusa-body-sha256");
static X_VERIFICATION: HeaderName = HeaderName::from_static("x-ankusa-verification");
static X_VERIFICATION_FLAGGED: HeaderName =
    HeaderName::from_static("x-ankusa-verification-flagged");

/// The three headers of a Standard Webhooks signature.
struct SignatureHeaders {
    id: HeaderName,
    timestamp: HeaderName,
    signature: HeaderName,
}

impl SignatureHeaders {
    const fn all(&self) -> [&HeaderName; 3] {
        [&self.id, &self.timestamp, &self.signature]
    }
}

static STANDARD: SignatureHeaders = SignatureHeaders {
    id: HeaderName::from_static("webhook-id"),
    timestamp: HeaderName::from_static("webhook-timestamp"),
    signature: HeaderName::from_static("webhook-signature"),
};

/// The names that Svix's libraries prefer to the standard ones.
static SVIX: SignatureHeaders = SignatureHeaders {
    id: HeaderName::from_static("svix-id"),
    timestamp: HeaderName::from_static("svix-timestamp"),
    signature: HeaderName::from_static("svix-signature"),
};

static OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");
static TRUE: HeaderValue = HeaderValue::from_static("true");

/// The maximum number of headers that the node sets itself.
const OWN_HEADERS: usize = 18;

/// The maximum number of forwarded provider headers. HTTP servers do not accept more by default.
const MAX_FORWARDED: usize = 256;

/// The initial buffer capacity for a delivery's header values. The buffer grows if a key is long.
const VALUE_BYTES: usize = 448;

/// Message framing headers. They belong to the connection and cannot be configured.
const FRAMING: [&str; 9] = [
    "connection",
    "content-length",
    "expect",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The verification result that is sent to the worker.
#[derive(Clone, Copy)]
struct SentVerification {
    status: &'static str,
    flagged: bool,
}

impl SentVerification {
    fn read(term: &[u8]) -> Option<Self> {
        let term = VerificationTerm::decode(term).ok()?;
        Some(Self { status: term.status.as_str(), flagged: term.flagged })
    }
}

/// The configured headers and the signer of a sink.
pub(super) struct SinkHeaders {
    configured: HeaderMap,
    signer: Option<Signer>,
    /// Whether the sink's `auth` excludes a provider's header.
    is_reserved: fn(&HeaderName) -> bool,
    ordered: Option<OrderBy>,
    /// The first verification term seen, and its decoded form. Nearly all hooks of a source have the same one.
    first_verification: OnceLock<(Vec<u8>, Option<SentVerification>)>,
    events: Option<Arc<dyn Events>>,
}

impl SinkHeaders {
    /// Validates the headers and secrets of `spec`. `authorization` is derived from the URL's credentials; a configured
    /// header of that name takes precedence.
    ///
    /// # Errors
    /// The first header that is invalid or reserved for the node, or the first invalid signing secret.
    pub(super) fn new(
        spec: &HttpSinkSpec,
        authorization: Option<HeaderValue>,
        events: Option<Arc<dyn Events>>,
    ) -> Result<Self, SinkSpecError> {
        let mut configured = HeaderMap::with_capacity(spec.headers.len());
        for (name, value) in &spec.headers {
            let invalid = |problem: &str| SinkSpecError::new(format!("headers.{name}"), problem);
            let parsed = configurable(name).map_err(invalid)?;
            let value = HeaderValue::from_bytes(value.as_bytes());
            let mut value = value.map_err(|_| invalid("has a value with a control character"))?;
            value.set_sensitive(true);
            if configured.insert(parsed, value).is_some() {
                return Err(invalid("is set twice, in different case"));
            }
        }
        if let Some(authorization) = authorization {
            configured.entry(AUTHORIZATION).or_insert(authorization);
        }

        Ok(Self {
            configured,
            signer: spec.signer()?,
            is_reserved: reserved_headers(spec.auth.as_deref()),
            ordered: spec.ordered.clone().map(|ordered| ordered.by),
            first_verification: OnceLock::new(),
            events,
        })
    }

    /// Whether the sink sets its own `host` header.
    pub(super) fn overrides_host(&self) -> bool {
        self.configured.contains_key(HOST)
    }

    /// Returns the headers of a delivery that is sent now, except `host`, `content-length` and the defaults of `accept` and
    /// `user-agent`.
    ///
    /// Invalid header values, such as a provider header with a control character, are omitted.
    pub(super) fn of(
        &self,
        delivery: &Delivery,
        rendered: Option<&Rendered>,
        provider: Option<&ProviderRequest<'_>>,
        clock: &dyn Clock,
        values: &mut HeaderValues,
    ) -> HeaderMap {
        let names =
            delivery.forwarded.len().min(MAX_FORWARDED) + OWN_HEADERS + self.configured.len();
        let mut headers = HeaderMap::with_capacity(names);

        let hook = &delivery.envelope;
        let (body, content_type) = if let Some(rendered) = rendered {
            add_rendered(delivery, rendered, &mut headers);
            (&rendered.body, Some(rendered.content_type.clone().into()))
        } else {
            self.forward(delivery, &mut headers);
            (&hook.body, hook.content_type.clone())
        };
        add_metadata(delivery, body, content_type, values, &mut headers);
        if let Some(by) = &self.ordered
            && let Some(key) = values.of(&header_form(&by.delivered_key(hook)))
        {
            headers.insert(&X_ORDERING_KEY, key);
        }
        self.add_verification(hook, &mut headers);

        // The provider's proof comes before the node's signature, which may extend its headers.
        if let Some(provider) = provider {
            // `add_metadata` has set a default that the provider did not send.
            if hook.content_type.is_none() {
                headers.remove(CONTENT_TYPE);
            }
            provider.add_proof(&mut headers);
        }
        self.add_signatures(hook, body, provider, clock, values, &mut headers);

        for (name, value) in &self.configured {
            if name != CONTENT_ENCODING || !headers.contains_key(name) {
                headers.insert(name, value.clone());
            }
        }
        headers
    }

    fn add_verification(&self, hook: &Envelope, headers: &mut HeaderMap) {
        let Some(term) = hook.verification.as_deref() else { return };
        let Some(SentVerification { status, flagged }) = self.verified(term) else { return };
        headers.insert(&X_VERIFICATION, HeaderValue::from_static(status));
        if flagged {
            headers.insert(&X_VERIFICATION_FLAGGED, TRUE.clone());
        }
    }

    /// Adds the node's own signature, if the sink has a secret.
    fn add_signatures(
        &self,
        hook: &Envelope,
        body: &[u8],
        provider: Option<&ProviderRequest<'_>>,
        clock: &dyn Clock,
        values: &mut HeaderValues,
        headers: &mut HeaderMap,
    ) {
        let Some(signer) = &self.signer else { return };
        if let Some(provider) = provider
            && provider.signer.is_ok_and(Resigner::displaces_own_signature)
        {
            return;
        }

        let sent_s = clock.now_ms() / 1_000;
        sign(signer, &STANDARD, hook, body, sent_s, values, headers);

        if let Some(provider) = provider
            && provider.is_svix
        {
            // The node's signature must not cover an id and a time that it has not verified.
            if provider.signer.is_err() {
                for name in SVIX.all() {
                    headers.remove(name);
                }
            }
            sign(signer, &SVIX, hook, body, sent_s, values, headers);
        }
    }

    fn verified(&self, term: &[u8]) -> Option<SentVerification> {
        let (first, decoded) =
            self.first_verification.get_or_init(|| (term.to_vec(), SentVerification::read(term)));
        if first == term { *decoded } else { SentVerification::read(term) }
    }

    /// Adds the provider's headers, and reports each one that the worker does not receive.
    fn forward(&self, delivery: &Delivery, headers: &mut HeaderMap) {
        let report = |reason| {
            if let Some(events) = &self.events {
                events.emit(&Event::Dispatch(DispatchEvent::HeadersDropped { reason, headers: 1 }));
            }
        };

        forward::dropped(&delivery.envelope, &delivery.forwarded).for_each(report);
        for (name, value) in &delivery.forwarded {
            match self.forwardable(name, value, headers.len()) {
                Ok((name, value)) => drop(headers.insert(name, value)),
                Err(reason) => report(reason),
            }
        }
    }

    /// Checks a provider's header for a request that already has `count` of them.
    fn forwardable(
        &self,
        name: &Bytes,
        value: &Bytes,
        count: usize,
    ) -> Result<(HeaderName, HeaderValue), DropReason> {
        let name = HeaderName::from_bytes(name).map_err(|_| DropReason::Invalid)?;
        let value = HeaderValue::from_maybe_shared(value.clone());
        let value = value.map_err(|_| DropReason::Invalid)?;

        if name == CONTENT_ENCODING || name == EVENT_TYPE_HEADER || name == SUBPATH_HEADER {
            Ok((name, value))
        } else if self.configured.contains_key(&name)
            || (self.is_reserved)(&name)
            || (self.signer.is_some() && is_signature(&name))
        {
            Err(DropReason::Replaced)
        } else if count >= MAX_FORWARDED {
            Err(DropReason::Count)
        } else {
            Ok((name, value))
        }
    }
}

/// Parses the name of a header that a sink's configuration sets.
pub(super) fn configurable(name: &str) -> Result<HeaderName, &'static str> {
    let parsed: HeaderName = name.parse().map_err(|_| "is not a header name")?;
    if FRAMING.contains(&parsed.as_str()) {
        Err("cannot be set: it controls message framing")
    } else if is_signature(&parsed) || parsed.as_str().starts_with("x-ankusa-") {
        Err("cannot be set: the node sets it itself")
    } else {
        Ok(parsed)
    }
}

/// Adds the event type, the subpath and the headers of a `transform`.
fn add_rendered(delivery: &Delivery, rendered: &Rendered, headers: &mut HeaderMap) {
    let of_templates = rendered.headers.iter().map(|(name, value)| (&**name, &**value));
    let event_type = delivery.event_type().map(|event_type| (EVENT_TYPE_HEADER, event_type));
    let subpath = delivery.subpath().map(|subpath| (SUBPATH_HEADER, subpath.as_str()));
    for (name, value) in of_templates.chain(event_type).chain(subpath) {
        if let Ok(name) = HeaderName::try_from(name)
            && let Some(mut value) = owned(value.to_owned())
        {
            value.set_sensitive(true);
            headers.insert(name, value);
        }
    }
}

fn is_signature(name: &HeaderName) -> bool {
    STANDARD.all().contains(&name)
}

/// Adds the hook's metadata headers.
fn add_metadata(
    delivery: &Delivery,
    body: &[u8],
    content_type: Option<Bytes>,
    values: &mut HeaderValues,
    headers: &mut HeaderMap,
) {
    let envelope = &delivery.envelope;
    let mut set = |name: &'static HeaderName, value: Option<HeaderValue>| {
        if let Some(value) = value {
            headers.insert(name, value);
        }
    };

    let key = dedupe_key(envelope).map(header_form);
    set(&X_ID, values.of(envelope.id.as_str().as_bytes()));
    set(&X_IDEMPOTENCY_KEY, values.joined(&idempotency_key_parts(envelope, key.as_deref())));
    set(&X_SOURCE, values.of(envelope.source_id.as_bytes()));

    let content_type = content_type.and_then(|text| HeaderValue::from_maybe_shared(text).ok());
    set(&CONTENT_TYPE, Some(content_type.unwrap_or_else(|| OCTET_STREAM.clone())));

    if let Some(tenant) = &envelope.tenant_id {
        set(&X_TENANT, values.of(tenant.as_bytes()));
    }
    if envelope.method != "POST" {
        set(&X_METHOD, values.of(envelope.method.as_bytes()));
    }
    if let Some(query) = &envelope.query {
        // Many servers reject or misread non-ASCII header bytes. Percent-encoding them does not change the query's meaning.
        set(&X_QUERY, values.text(utf8_percent_encode(query, CONTROLS)));
    }
    if let Some(key) = &key {
        set(&X_DEDUPE_KEY, values.of(key));
    }
    if let Some(id) = &delivery.replay_id {
        set(&X_REPLAY_ID, values.of(id.as_bytes()));
    }

    set(&X_RECEIVED_AT, values.text(envelope.received_at_ms));
    set(&X_BODY_SHA256, values.sha256_hex(body));
}

/// Adds the three Standard Webhooks headers. If `as_provider` has set them, both signatures share its id and its time.
fn sign(
    signer: &Signer,
    names: &SignatureHeaders,
    envelope: &Envelope,
    body: &[u8],
    sent_s: u64,
    values: &mut HeaderValues,
    headers: &mut HeaderMap,
) {
    let id = headers.remove(&names.id).or_else(|| values.of(envelope.id.as_str().as_bytes()));
    let timestamp = headers.remove(&names.timestamp).or_else(|| values.text(sent_s));

    // The list of signatures grows in `values` until `take`. The provider's comes first, because a hand-written handler may
    // read only one.
    if let Some(of_provider) = headers.get(&names.signature) {
        values.0.extend_from_slice(of_provider.as_bytes());
        values.0.extend_from_slice(b" ");
    }

    // Base64, spaces, digits and a UUID are always valid header values. The worker would reject an unsigned request.
    let Some(id) = id else { return };
    let Some(timestamp) = timestamp else { return };
    let id_text = String::from_utf8_lossy(id.as_bytes());
    if signer.sign_into(&id_text, timestamp.as_bytes(), body, &mut values.0).is_ok()
        && let Some(signature) = values.take()
    {
        headers.insert(&names.id, id);
        headers.insert(&names.timestamp, timestamp);
        headers.insert(&names.signature, signature);
    }
}

/// Converts `text` to a header value without copying it.
fn owned(text: String) -> Option<HeaderValue> {
    HeaderValue::from_maybe_shared(Bytes::from(text)).ok()
}

/// Header values that share one allocation. Each method returns `None` for a value that is not valid in a header.
pub(super) struct HeaderValues(BytesMut);

impl HeaderValues {
    pub(super) fn new() -> Self {
        Self(BytesMut::with_capacity(VALUE_BYTES))
    }

    fn of(&mut self, bytes: &[u8]) -> Option<HeaderValue> {
        self.joined(&[bytes])
    }

    fn joined(&mut self, parts: &[&[u8]]) -> Option<HeaderValue> {
        parts.iter().for_each(|part| self.0.extend_from_slice(part));
        self.take()
    }

    pub(super) fn text(&mut self, value: impl Display) -> Option<HeaderValue> {
        write!(self.0, "{value}").ok()?;
        self.take()
    }

    fn sha256_hex(&mut self, bytes: &[u8]) -> Option<HeaderValue> {
        let mut digits = [0; 64];
        hex::encode_to_slice(sha256(bytes), &mut digits).ok()?;
        self.of(&digits)
    }

    /// Returns what was appended since the last value.
    fn take(&mut self) -> Option<HeaderValue> {
        HeaderValue::from_maybe_shared(self.0.split().freeze()).ok()
    }
}
