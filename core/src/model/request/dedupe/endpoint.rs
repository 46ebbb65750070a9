//! The *endpoint* of a hook: the subscription at its provider that it was sent for.
//!
//! Many providers send an event to each of several endpoints, with one id. The copies are different hooks, because a handler
//! can tell them apart: by the subpath or the query of the URL, by a header, or by a field of the body. A retry repeats all of these.
//!
//! Dedupe keys and the samples of collisions store digests of endpoints, and the series of a sink with `latest` store hashes of
//! queries, so their computation must not change.

use bytes::Bytes;

use super::super::verify::VerifyType;
use super::{CLOUD_EVENT_ID, DedupeRule, JsonPath, KeyLocation};
use crate::model::digest::sha256_hex;

/// Separates the event id of a key from its digest.
pub const ENDPOINT_SEPARATOR: u8 = b'@';

/// The length of that digest, in hex.
const DIGEST_CHARS: usize = 16;

/// The part of that length that only depends on the endpoint's header, if the hook has one.
const HEADER_CHARS: usize = 8;

/// The query parameters that a retry changes. Any other one may be the user's name for an endpoint, however it is spelled.
const ATTEMPT_PARAMETERS: [&str; 3] = ["attempt", "retry", "timestamp"];

/// Returns the sorted parameters of a query, without those of the attempt.
pub(crate) fn query_content(query: &str) -> Vec<u8> {
    let is_of_attempt = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, _)| ATTEMPT_PARAMETERS.contains(&name))
    };
    let mut parameters: Vec<_> =
        query.split('&').filter(|parameter| !is_of_attempt(parameter)).collect();
    parameters.sort_unstable();
    parameters.join("&").into_bytes()
}

/// Returns the start of the digest of each endpoint whose header has this value. Catch-up knows no other part of an endpoint.
pub fn endpoint_prefix(header: &[u8]) -> String {
    sha256_hex(header)[..HEADER_CHARS].to_owned()
}

impl KeyLocation {
    /// Returns the header's name or the path, or an empty text for any other location.
    pub(super) fn id_name(&self) -> String {
        match self {
            Self::Header(name) => name.to_ascii_lowercase(),
            Self::Json(path) => path.steps().join("."),
            Self::CloudEvent(_) => CLOUD_EVENT_ID.to_owned(),
            Self::FirstOf(_) | Self::MailgunToken(_) | Self::Body(_) => String::new(),
        }
    }

    /// Returns the header in which the copies of one event differ, if this is the event id of a known provider.
    pub(super) fn endpoint_header(&self, kind: VerifyType) -> Option<&'static str> {
        match (kind, self.id_name().as_str()) {
            (_, CLOUD_EVENT_ID) => Some("ce-source"),
            (_, "x-github-delivery") => Some("x-github-hook-id"),
            (VerifyType::Square, "event_id") => Some("square-subscription-id"),
            (_, _) => None,
        }
    }

    /// Returns the fields in which the copies of one event differ, if this is the event id of a known provider.
    pub(super) fn endpoint_fields(&self, kind: VerifyType) -> Vec<JsonPath> {
        let fields: &[&str] = match (kind, self.id_name().as_str()) {
            (VerifyType::Github, "x-github-delivery") => &["installation.id"],
            (VerifyType::Paddle, "event_id") => &["notification_id"],
            (VerifyType::Slack, "event_id") => &["api_app_id"],
            (VerifyType::Stripe, "id") => &["api_version"],
            // Okta, Notion, Trello and Google Pub/Sub have no presets.
            (VerifyType::Basic, "eventId") => &["source"],
            (VerifyType::Hmac, "id") => &["subscription_id"],
            (VerifyType::Hmac, "action.id") => &["model.id", "webhook.id"],
            (VerifyType::Jwt, "message.messageId") => &["subscription"],
            (_, _) => &[],
        };
        fields.iter().copied().filter_map(JsonPath::parse).collect()
    }
}

impl DedupeRule {
    /// Sets `dedupe_per_endpoint`, for a rule without a [`SourceSpec`](crate::model::source::SourceSpec).
    #[must_use]
    pub const fn per_endpoint(mut self, is_per_endpoint: bool) -> Self {
        self.is_per_endpoint = is_per_endpoint;
        self
    }

    /// Returns the value of the header that names a hook's endpoint.
    pub fn endpoint_header<'a>(&self, headers: &'a [(Bytes, Bytes)]) -> Option<&'a Bytes> {
        let wanted = self.endpoint_header?.as_bytes();
        headers.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value)
    }

    /// Returns the digest of a hook's endpoint, or `None` if the request shows nothing about it. The
    /// [header](Self::endpoint_header) and the query are the stored ones, so that a hook has the same endpoint when it leaves
    /// the quarantine.
    pub fn endpoint(
        &self,
        header: Option<&Bytes>,
        subpath: Option<&str>,
        query: Option<&str>,
        body: &[u8],
    ) -> Option<String> {
        // A query has no line break, and neither have the providers' ids.
        let mut text = query.map(query_content).unwrap_or_default();
        let present = self.endpoint_fields.iter().filter(|field| field.may_be_in(body));
        for value in present.filter_map(|field| field.find(body)) {
            text.push(b'\n');
            text.extend(value.bytes());
        }
        if let Some(subpath) = subpath {
            text.push(b'\r');
            text.extend(subpath.bytes());
        }
        if header.is_none() && text.is_empty() {
            return None;
        }

        let mut digest = header.map(|value| endpoint_prefix(value)).unwrap_or_default();
        digest.push_str(&sha256_hex(&text)[digest.len()..DIGEST_CHARS]);
        Some(digest)
    }
}

/// Returns a stored key without its digest.
pub fn event_id(key: &[u8]) -> &[u8] {
    match key.split_last_chunk::<DIGEST_CHARS>() {
        Some(([id @ .., ENDPOINT_SEPARATOR], digest))
            if digest.iter().all(u8::is_ascii_hexdigit) =>
        {
            id
        }
        Some(_) | None => key,
    }
}
