//! The warnings about a source that come from the known behaviour of particular providers, proxies and libraries.

use ankusa_actors::model::dedupe::{DEFAULT_TTL_SECONDS, DedupeBy, DedupePreset};
use ankusa_actors::model::forward::{CONTENT_ENCODING, ForwardPolicy};
use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkKind};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_headers::StoredHeaders;
use ankusa_actors::model::verify::{
    BodyForm, Piece, SignatureVerifier, TimestampSource, Verifier, VerifyType,
};
use url::Url;

use crate::config::HttpConfig;

/// The time from Linear's first attempt to its last, in seconds: it waits 1 minute, 1 hour and 6 hours.
const LINEAR_RETRY_SECONDS: u64 = 60 + 3_600 + 6 * 3_600;

const CF_CONNECTING_IP: &str = "cf-connecting-ip";

/// Domains that only Cloudflare serves.
const CLOUDFLARE_DOMAINS: [&str; 3] = [".workers.dev", ".pages.dev", ".trycloudflare.com"];

/// Some of Cloudflare's published networks. A node that trusts one of them as a proxy is behind Cloudflare.
const CLOUDFLARE_NETWORKS: [&str; 4] =
    ["173.245.48.0/20", "162.158.0.0/15", "172.64.0.0/13", "2400:cb00::/32"];

/// Providers whose only delivery id is this unsigned header, so that there is no better dedupe key.
const UNSIGNED_IDS: [(VerifyType, &str); 7] = [
    (VerifyType::Github, "x-github-delivery"),
    (VerifyType::Hmac, "x-atlassian-webhook-identifier"),
    (VerifyType::Hmac, "x-forgejo-delivery"),
    (VerifyType::Hmac, "x-gitea-delivery"),
    (VerifyType::Hmac, "x-razorpay-event-id"),
    (VerifyType::Shopify, "x-shopify-webhook-id"),
    (VerifyType::Stream, "x-webhook-id"),
];

/// Returns the warnings about a source that fails with a provider's real traffic or a worker's usual libraries. Each starts
/// with its key, relative to the source.
///
/// Each rule needs evidence in the configuration, so that the recommended source blocks cause no warning.
pub(super) fn provider_warnings(source: &SourceSpec, http: &HttpConfig) -> Vec<String> {
    // An invalid `verify` block is reported as an error.
    let Ok(verifier) = source.verify.build() else { return Vec::new() };
    let signature = match &verifier {
        Verifier::Signature(signature) => Some(signature.as_ref()),
        Verifier::None | Verifier::Bearer(_) | Verifier::Mtls(_) => None,
    };
    let stored = StoredHeaders::new(&http.store_headers, source, &verifier);
    let rules = ProviderRules { source, http, signature, stored };

    let of_source = [rules.linear_retries(), rules.unsigned_id()];
    let mut warnings: Vec<String> = of_source.into_iter().flatten().collect();
    for (index, sink) in source.sinks.iter().enumerate() {
        let SinkKind::Http(sink) = sink.kind() else { continue };
        let of_sink = [
            raw_secret(sink),
            rules.cloudflare(sink),
            rules.compression(sink),
            rules.old_signature(sink),
        ];
        // Each text continues the sink's key, so it starts with a dot or a colon.
        warnings.extend(of_sink.into_iter().flatten().map(|text| format!("sinks[{index}]{text}")));
    }
    warnings
}

/// A list that has one `whsec_` secret is a rotation to it, and the libraries accept that signature.
fn raw_secret(sink: &HttpSinkSpec) -> Option<&'static str> {
    let secrets = sink.secret.as_ref()?.secrets();
    if secrets.iter().any(|secret| secret.starts_with("whsec_")) {
        return None;
    }
    Some(
        ".secret: does not start with whsec_, so a worker that passes it to a Standard Webhooks or Svix library rejects \
         every delivery: create a secret with `ankusa secret new`, or write this one as whsec_ followed by its base64, \
         which gives the same signatures",
    )
}

struct ProviderRules<'a> {
    source: &'a SourceSpec,
    http: &'a HttpConfig,
    signature: Option<&'a SignatureVerifier>,
    stored: StoredHeaders,
}

impl ProviderRules<'_> {
    /// Whether `forward_headers` names the header.
    fn lists(&self, name: &str) -> bool {
        let mut listed = self.source.forward_headers.iter().flatten();
        listed.any(|listed| listed.eq_ignore_ascii_case(name))
    }

    fn forwards(&self, name: &str) -> bool {
        ForwardPolicy::new(self.source.forward_headers.as_deref())
            .includes(name.to_ascii_lowercase().as_bytes())
            && !self.stored.withholds(name.as_bytes())
    }

    /// Returns the header that contains the dedupe key.
    fn dedupe_header(&self) -> Option<&str> {
        match &self.source.dedupe.as_ref()?.by {
            DedupeBy::Header(name) => Some(name),
            DedupeBy::Preset(DedupePreset::Github) => Some("x-github-delivery"),
            DedupeBy::Preset(DedupePreset::Shopify) => Some("x-shopify-webhook-id"),
            DedupeBy::Preset(DedupePreset::StandardWebhooks) => Some("webhook-id"),
            DedupeBy::Preset(DedupePreset::Svix) => Some("svix-id"),
            DedupeBy::Preset(DedupePreset::Stripe) | DedupeBy::Json(_) => None,
        }
    }

    fn dedupes_by(&self, name: &str) -> bool {
        self.dedupe_header().is_some_and(|header| header.eq_ignore_ascii_case(name))
    }

    fn linear_retries(&self) -> Option<String> {
        let tolerance = self.signature?.tolerance_seconds;
        if self.source.verify.kind != VerifyType::Linear || tolerance > LINEAR_RETRY_SECONDS {
            return None;
        }
        Some(format!(
            "verify.tolerance_seconds: Linear retries for 7 hours with the original timestamp, so retries after \
             {tolerance} seconds fail verification: remove this key"
        ))
    }

    /// With a signed timestamp, the tolerance limits replays. A provider's usual id header is reported only with a TTL
    /// longer than its retries and releases need, which suggests that the TTL is meant to stop replays.
    fn unsigned_id(&self) -> Option<String> {
        let descriptor = &self.signature?.descriptor;
        let name = self.dedupe_header()?;
        let is_signed = descriptor.signed.pieces.iter().any(
            |piece| matches!(piece, Piece::Header(signed) if signed.eq_ignore_ascii_case(name)),
        );
        if is_signed || descriptor.timestamp.is_some() {
            return None;
        }

        let has_usual_id = UNSIGNED_IDS
            .iter()
            .any(|(kind, id)| *kind == self.source.verify.kind && self.dedupes_by(id));
        let has_usual_ttl = self.source.dedupe.as_ref()?.ttl_seconds <= DEFAULT_TTL_SECONDS
            || self.source.quarantines_with_401();
        if has_usual_id && has_usual_ttl {
            return None;
        }

        Some(format!(
            "dedupe: the signature covers neither the header {name} nor a timestamp, so dedupe stops retries but not \
             replays: a captured hook is accepted again with another id. If the body has an id, use dedupe.json with \
             dedupe_per_endpoint: false"
        ))
    }

    /// Needs a sign that the node or the worker is behind Cloudflare.
    fn cloudflare(&self, sink: &HttpSinkSpec) -> Option<&'static str> {
        let url = Url::parse(&sink.url).ok()?;
        let host = url.domain()?;

        let proxies = &self.http.trusted_proxies;
        let node_is_behind = self.lists(CF_CONNECTING_IP)
            || proxies.iter().any(|network| CLOUDFLARE_NETWORKS.contains(&network.as_str()));
        let is_at_risk = CLOUDFLARE_DOMAINS.iter().any(|domain| host.ends_with(domain))
            || (node_is_behind && url.scheme() == "https");
        if !is_at_risk || !self.forwards(CF_CONNECTING_IP) {
            return None;
        }
        Some(
            ": receives cf-connecting-ip from hooks that arrive through Cloudflare. If the worker is behind Cloudflare, \
             the response is 403 and the delivery is dead-lettered: leave the header out of forward_headers, or add it \
             to store_headers.drop",
        )
    }

    /// Reports a delay after which the handler gets the provider's signature with its original time.
    fn old_signature(&self, sink: &HttpSinkSpec) -> Option<&'static str> {
        // A handler that has the node's signature or credential need not check the provider's.
        let has_other_proof = !sink.as_provider && (sink.secret.is_some() || sink.auth.is_some());
        if sink.delay_ms == 0 || has_other_proof || sink.transform.is_some() {
            return None;
        }

        let descriptor = &self.signature?.descriptor;
        let is_time_in_body = self.source.verify.kind == VerifyType::Mailgun
            || matches!(descriptor.timestamp.as_ref()?.source, TimestampSource::Json(_));
        if is_time_in_body || self.source.verify.secret.is_none() {
            return Some(
                ".delay_ms: the node cannot renew the time that this provider signs, so a handler that checks that time may \
                 reject every delayed hook: keep the delay shorter than the handler's tolerance, which can be a minute",
            );
        }

        (!sink.as_provider && self.forwards(&descriptor.signature_header)).then_some(
            ".delay_ms: the handler gets the provider's signature with its original time, so a handler that checks that time \
             may reject every delayed hook: set as_provider: true, with which the node signs each attempt again",
        )
    }

    /// `content-encoding` is always forwarded, so listing it only confirms that the worker handles it.
    fn compression(&self, sink: &HttpSinkSpec) -> Option<&'static str> {
        let is_compressed = self.signature?.descriptor.body == BodyForm::Inflated;
        let is_signed_by_node = sink.secret.is_some() && !sink.as_provider;
        if !is_compressed || !is_signed_by_node || self.lists(CONTENT_ENCODING) {
            return None;
        }
        Some(
            ": receives compressed bodies, and the node signs the compressed bytes, so a worker whose framework \
             decompresses first rejects them: verify before decompressing, then confirm it by listing content-encoding \
             in forward_headers",
        )
    }
}
