//! Decides whether a request looks like a provider's hook, and finds its event id, so that a refusal can be recorded
//! as a [missing hook](crate::tallies::missing_hooks).
//!
//! A request is *plausible* if it has its source's credential or any provider's signature header, valid or not. So is one with
//! an event id in a header, or from a public network that has sent verified hooks to the source. If the source verifies
//! nothing, or the headers are unreadable, the method of the source's hooks suffices.
//!
//! Anyone can send a plausible request, so its [`Origin`] decides whether one failure can page.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;

use super::handshake;
use super::ingest::Ingest;
use super::request_head::RequestHead;
use crate::model::client_ip::claims_to_forward;
use crate::model::dedupe::MAX_KEY_BYTES;
use crate::model::digest::sha256_hex;
use crate::model::forward::TEST_HOOK_HEADER;
use crate::model::handshake::Handshake;
use crate::model::verify::{Reason, Request, Verifier};
use crate::sources::{Source, SourceSet};
use crate::tallies::missing_hooks::{FailedRequest, Origin, RequestFailure};
use crate::tallies::{is_private, network, without_slash};

/// The headers in which providers repeat an event's id with each retry. They serve a source without `dedupe`.
const ID_HEADERS: [&str; 8] = [
    "x-github-delivery",
    "svix-id",
    "webhook-id",
    "x-shopify-webhook-id",
    "linear-delivery",
    "idempotency-key",
    "twitch-eventsub-message-id",
    "x-amz-sns-message-id",
];

/// The ends of the names of the providers' signature headers.
const SIGNATURE_HEADERS: [&str; 6] = [
    "signature",
    "-signature-256",
    "-signature-v3",
    "-signature-ed25519",
    "-hmac-sha256",
    "-transmission-sig",
];

/// The most sources with which a request with a wrong path is compared.
const COMPARED_SOURCES: usize = 256;

/// The most segments of a wrong path that are read.
const SEGMENTS: usize = 6;

/// A longer segment of a wrong path may be a token.
const SHOWN_SEGMENT_BYTES: usize = 15;

/// A string that needs no allocation, because every hook has it and few hooks need it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InlineText<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

impl<const N: usize> InlineText<N> {
    /// A text that is too long, or is not printable ASCII, is replaced by its digest.
    fn new(text: &[u8]) -> Self {
        if text.len() > N || !text.iter().all(|byte| (b' '..=b'~').contains(byte)) {
            let digest = format!("sha256:{}", sha256_hex(text));
            return Self::new(&digest.as_bytes()[..digest.len().min(N)]);
        }
        let mut bytes = [0; N];
        bytes[..text.len()].copy_from_slice(text);
        Self { bytes, len: text.len() }
    }

    pub(crate) fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..self.len]).unwrap_or_default()
    }
}

/// Returns the event id of a request. `body` is `None` if it has not been read.
pub(crate) fn event_id(
    source: Option<&Source>,
    headers: &[(Bytes, Bytes)],
    body: Option<&[u8]>,
) -> Option<InlineText<MAX_KEY_BYTES>> {
    let Some(rule) = source.and_then(|source| source.dedupe.as_ref()) else {
        return id_in_headers(headers).map(|id| InlineText::new(id));
    };
    let body: &[u8] = match body {
        Some(body) => body,
        None if rule.is_in_header() => &[],
        None => return None,
    };
    rule.key(headers, body).map(|key| InlineText::new(&key))
}

/// Returns the value of the first of [`ID_HEADERS`] that is present, unless it is empty.
fn id_in_headers(headers: &[(Bytes, Bytes)]) -> Option<&Bytes> {
    let (_, id) = ID_HEADERS.iter().find_map(|wanted| {
        headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted.as_bytes()))
    })?;
    if id.is_empty() { None } else { Some(id) }
}

pub(super) fn is_providers_header(name: &[u8]) -> bool {
    let ends_with = |end: &&str| {
        name[name.len().saturating_sub(end.len())..].eq_ignore_ascii_case(end.as_bytes())
    };
    ID_HEADERS.iter().chain(&SIGNATURE_HEADERS).any(ends_with)
}

/// The facts of a request that the health needs after its head has been consumed.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestTraits {
    /// It looks like a hook of the source's provider.
    pub(super) is_plausible: bool,
    pub(super) origin: Origin,
    /// It is never recorded as missing: a test hook or a provider's probe, or a request that is counted elsewhere.
    pub(super) is_exempt: bool,
    /// It is published in direct mode, where `store_unavailable` is the failure of a sink.
    pub(super) is_direct: bool,
    /// The address behind the trusted proxies.
    pub(super) client: Option<IpAddr>,
    /// Its network, unless the address may be that of another proxy, which also forwards scanners.
    pub(super) network: Option<IpAddr>,
    pub(super) tenant: InlineText<64>,
    event_id: Option<InlineText<MAX_KEY_BYTES>>,
    /// The length of the body, if it is known.
    bytes: Option<u64>,
}

impl RequestTraits {
    pub(super) fn event_id(&self) -> Option<&str> {
        self.event_id.as_ref().map(InlineText::as_str)
    }

    /// Whether the client has a public address, and claims to have forwarded the request.
    pub(super) fn is_forwarded(&self) -> bool {
        self.network.is_none() && self.client.is_some_and(|client| !is_private(network(client)))
    }

    /// Whether the request is a hook of the provider, which must be delivered.
    pub(super) fn is_missing_if_refused(&self) -> bool {
        self.is_plausible && !self.is_exempt && self.origin == Origin::Provider
    }

    pub(super) fn failed(
        &self,
        failure: RequestFailure,
        reason: &'static str,
        at_ms: u64,
    ) -> FailedRequest<'_> {
        let is_of_sink = self.is_direct && reason == "store_unavailable";
        let reason = if is_of_sink { "not_published" } else { reason };
        FailedRequest {
            failure,
            origin: self.origin,
            tenant: self.tenant.as_str(),
            event_id: self.event_id(),
            reason,
            at_ms,
            bytes: self.bytes,
        }
    }
}

impl Ingest {
    /// Collects the facts of a request's head.
    ///
    /// `has_method` is whether the request has the method of the source's hooks. It decides if the head cannot show a credential.
    pub(super) fn traits(
        &self,
        source: Option<&Source>,
        tenant: &str,
        head: &RequestHead,
        has_method: bool,
    ) -> RequestTraits {
        let client = self.client(head);
        let has_credential =
            source.and_then(|source| source.verifier.has_credential(&head.with_body(&[])));
        let mut traits = RequestTraits {
            is_plausible: has_credential.unwrap_or(has_method),
            // The networks of a source are forgotten with it.
            origin: source.map_or(Origin::Provider, |source| self.origin(&source.id, head, client)),
            is_exempt: head.header(TEST_HOOK_HEADER).is_some(),
            is_direct: false,
            client,
            network: client.and_then(|client| network_of_sender(head, client)),
            tenant: InlineText::new(tenant.as_bytes()),
            event_id: event_id(source, &head.headers, None),
            bytes: head.content_length,
        };

        if has_method
            && !traits.is_plausible
            && let Some(source) = source
        {
            traits.is_plausible = self.resembles_hook(&source.id, &traits, &head.headers);
        }
        traits
    }

    /// Decides by its address whether a request that is not verified is the provider's.
    pub(super) fn origin(
        &self,
        source_id: &str,
        head: &RequestHead,
        client: Option<IpAddr>,
    ) -> Origin {
        // A proxy also forwards the provider's hooks, so the node cannot tell its clients apart.
        let is_proxy = |client: &IpAddr| {
            is_private(network(*client))
                || self.config.trusted_proxies.iter().any(|proxy| proxy.contains(*client))
        };
        let Some(client) = client.filter(|client| !is_proxy(client)) else {
            return Origin::Provider;
        };

        // The client may be a proxy that is not trusted, but anyone can claim to forward a request. The claim counts if verified
        // hooks have come that way. A peer's claim also counts while no hook has shown its network.
        let tallies = self.sources.tallies();
        let is_forwarded = network_of_sender(head, client).is_none();
        let is_peer = head.remote.map(|peer| peer.to_canonical()) == Some(client.to_canonical());
        let may_be_proxy = is_peer && (is_forwarded || head.headers.is_empty());
        if tallies.has_sent(source_id, Some(network(client)))
            || (is_forwarded && tallies.has_forwarder(source_id))
            || (may_be_proxy && !tallies.knows_networks(source_id))
        {
            Origin::Provider
        } else {
            Origin::Stranger
        }
    }

    /// Whether a request without its source's credential is a provider's. The provider may lack the secret, a proxy may
    /// remove the header, or `verify.type` may be wrong.
    pub(super) fn resembles_hook(
        &self,
        source_id: &str,
        traits: &RequestTraits,
        headers: &[(Bytes, Bytes)],
    ) -> bool {
        traits.event_id.is_some()
            || headers.iter().any(|(name, _)| is_providers_header(name))
            || self.sources.tallies().has_sent(source_id, traits.network)
    }

    /// Adds the facts of the body and of its verification. Returns the dedupe key, which is not verified.
    pub(super) fn read_body(
        &self,
        traits: &mut RequestTraits,
        source: &Source,
        request: &Request<'_, Bytes, Bytes>,
        failure: Option<Reason>,
    ) -> Option<Bytes> {
        // The head could not show that this scheme's credential is missing, so only its method has counted so far.
        if failure == Some(Reason::MissingSignature)
            && source.verifier.has_credential(request).is_none()
        {
            traits.is_plausible = self.resembles_hook(&source.id, traits, request.headers);
        }
        traits.bytes.get_or_insert(request.body.len() as u64);
        if failure.is_none() {
            traits.is_plausible = true;
            traits.origin = Origin::Provider;
        }
        if failure.is_some() && is_handshake(source, request) {
            traits.is_exempt = true;
        }

        let key = source.dedupe.as_ref()?.key(request.headers, request.body)?;
        traits.event_id.get_or_insert_with(|| InlineText::new(&key));
        Some(key)
    }
}

/// Returns the network of `client`, unless that may be a proxy: its address is private, or it has forwarded the request.
fn network_of_sender(head: &RequestHead, client: IpAddr) -> Option<IpAddr> {
    let network = network(client);
    let mut headers = head.headers.iter();
    let first = headers.find(|(name, _)| name.eq_ignore_ascii_case(b"x-forwarded-for"));
    let has_forwarded = first.is_some_and(|(_, value)| claims_to_forward(client, value));
    (!is_private(network) && !has_forwarded).then_some(network)
}

/// Whether a request that failed verification would otherwise have been a handshake.
fn is_handshake(source: &Source, request: &Request<'_, Bytes, Bytes>) -> bool {
    if handshake::of_verified(source, request).is_some() {
        return true;
    }
    // Discord regularly sends its handshake with a wrong signature.
    source.verifier.scheme_name() == Some("discord")
        && Handshake::Discord.on_verified_request(request).is_some()
}

/// Returns the sources whose credential a request with a wrong path may have: the one that the path names, or else all.
pub(super) fn addressees(set: &SourceSet, head: &RequestHead) -> Vec<Arc<Source>> {
    let request = head.with_body(&[]);

    // If the head cannot show a source's credential, it may be in the body of a POST.
    let may_fit = |source: &&Arc<Source>| {
        let may_be_in_body = source.verifier.scheme_name().is_some() && head.method == "POST";
        source.verifier.has_credential(&request).unwrap_or(may_be_in_body)
    };
    let segments = head.path.split('/').take(SEGMENTS + 1);
    let named = segments.filter_map(|segment| set.sources.get(segment));
    if let Some(source) = named.filter(may_fit).last() {
        return if source.switches.is_off { Vec::new() } else { vec![Arc::clone(source)] };
    }

    set.sources
        .iter()
        .take(COMPARED_SOURCES)
        .filter(|source| !source.switches.is_off && has_own_header(&source.verifier))
        .filter(|source| source.verifier.has_credential(&request) == Some(true))
        .cloned()
        .collect()
}

/// Returns the enabled source that a path names before further segments, as in `PREFIX/ID/REST`.
pub(super) fn source_above<'a>(set: &'a SourceSet, prefix: &str, path: &str) -> Option<&'a Source> {
    let (parents, _last) = without_slash(path).strip_prefix(prefix)?.rsplit_once('/')?;
    let mut named =
        parents.split('/').take(SEGMENTS).filter_map(|segment| set.sources.get(segment));
    named.find(|source| !source.switches.is_off).map(|source| &**source)
}

/// Whether the verifier's credential is a signature, or a token in another header than `Authorization`, which scanners send too.
fn has_own_header(verifier: &Verifier) -> bool {
    match verifier {
        Verifier::Signature(_) => true,
        Verifier::Bearer(bearer) => {
            bearer.header.as_ref().is_some_and(|name| !name.eq_ignore_ascii_case("authorization"))
        }
        Verifier::None | Verifier::Mtls(_) => false,
    }
}

/// Whether a segment of a path is too short for a token, and safe in a terminal and a shell.
pub(super) fn is_word(segment: &str) -> bool {
    segment.len() <= SHOWN_SEGMENT_BYTES
        && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.%".contains(&byte))
}

/// Returns a wrong path up to its first segment that may be a token, or that a terminal or a shell would interpret.
pub(super) fn shown_path(path: &str, source_id: &str) -> String {
    let mut shown = String::new();
    let mut is_past_source = false;
    for (at, segment) in path.trim_prefix('/').split('/').enumerate() {
        let is_source = !segment.is_empty() && segment == source_id;
        if at == SEGMENTS || is_past_source || !(is_word(segment) || is_source) {
            return shown + "/...";
        }
        shown.extend(["/", segment]);
        is_past_source = is_source;
    }
    shown
}

#[cfg(test)]
#[test]
fn the_text_of_a_request_is_bounded_and_has_no_token() {
    let paths = ["", "//a", "/x/a/token", "/x/0123456789abcdef", "/$(x)", "/1/2/3/4/5/6/7"];
    let shown = ["/", "//a", "/x/a/...", "/x/...", "/...", "/1/2/3/4/5/6/..."];
    assert_eq!(paths.map(|it| shown_path(it, "a")), shown);
    for id in [&[b'a'; 201][..], b"\x1b[2J", b"\xff"] {
        assert_eq!(InlineText::<200>::new(id).as_str(), format!("sha256:{}", sha256_hex(id)));
    }
}
