//! Completes a hook's id to its dedupe key.
//!
//! | The id | The key |
//! | --- | --- |
//! | With `dedupe_per_endpoint: false` | The id |
//! | A [known event id](super::event_ids), which implies the event's type and content | The id, and any [endpoint](super::endpoint) |
//! | Any other, such as an order's number | The id, and one digest of the endpoint, the event type and the [content](super::content) |
//!
//! A key depends only on the hook and its source's settings, and never on the stored keys. So a repeat has the idempotency key
//! of its original on every node and after the key has expired, and another event never has it.
//!
//! The key that a hook would have under another row of the table is an *alias*. Its original may hold that key, if it arrived
//! before an upgrade or a change of the settings.

use bytes::Bytes;

use super::super::filter::decoded_body;
use super::content::{chain, content_digest};
use super::{DedupeRule, ENDPOINT_SEPARATOR, KeyLocation, bounded, query_content};
use crate::model::envelope::Envelope;
use crate::model::subpath::Subpath;

/// The headers in which providers name the event type. They count whatever the source's `event_type` is, which `provider` can
/// set. A type in the body is part of the content, and one in the query is part of the endpoint.
pub(super) const EVENT_TYPE_HEADERS: [&str; 10] = [
    "ce-type",
    "linear-event",
    "x-event-key",
    "x-forgejo-event",
    "x-gitea-event",
    "x-github-event",
    "x-gitlab-event",
    "x-netlify-event",
    "x-shopify-topic",
    "x-wc-webhook-topic",
];

/// The relation of a hook's dedupe key to the keys of other settings and of earlier releases.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyAliases {
    /// The hook is also a duplicate if another hook holds one of these keys, unless that key is exact.
    pub keys: Vec<Bytes>,
    /// The hook's own key is the plain id only because the hook shows no endpoint. It must not match as the alias of another
    /// endpoint's copy.
    pub is_exact: bool,
}

impl DedupeRule {
    /// Replaces the result of [`Self::key`] in `hook.dedupe_key` by the key to store. The hook must have its stored headers and
    /// query, so that it gets the same key when it leaves the quarantine.
    pub fn complete_key(&self, hook: &mut Envelope) -> KeyAliases {
        let Some(id) = hook.dedupe_key.take() else { return KeyAliases::default() };
        let (key, aliases) = self.key_and_aliases(id, hook);
        hook.dedupe_key = Some(key);
        aliases
    }

    /// Whether the key of a stored hook [is exact](KeyAliases::is_exact).
    pub fn has_exact_key(&self, hook: &Envelope) -> bool {
        hook.dedupe_key.clone().is_some_and(|key| self.key_and_aliases(key, hook).1.is_exact)
    }

    fn key_and_aliases(&self, id: Bytes, hook: &Envelope) -> (Bytes, KeyAliases) {
        let header = self.endpoint_header(&hook.headers);
        let subpath = Subpath::in_headers(&hook.headers).map(Subpath::as_str);
        let endpoint = self.endpoint(header, subpath, hook.query.as_deref(), &hook.body);

        // The keys with a suffix, from the least specific to the most.
        let mut keys = Vec::from_iter(endpoint.iter().map(|digest| with_suffix(&id, digest)));
        if !self.is_event_id {
            let digests = self.event_digests(endpoint.as_deref().unwrap_or_default(), hook);
            keys.extend(digests.map(|digest| with_suffix(&id, &format!("{digest:016x}"))));
        }

        if !self.is_per_endpoint {
            return (id, KeyAliases { keys, is_exact: false });
        }
        let Some(key) = keys.pop() else { return (id, KeyAliases { keys, is_exact: true }) };
        keys.push(id);
        (key, KeyAliases { keys, is_exact: false })
    }

    /// Returns the digest of an event without the header of a written `event_type`, and then the digest with it.
    fn event_digests(&self, endpoint: &str, hook: &Envelope) -> impl Iterator<Item = u64> + use<> {
        let types = || EVENT_TYPE_HEADERS.into_iter().filter_map(|name| hook.header(name));

        // An id that is the digest of the body already covers the content.
        let is_of_body = matches!(self.location, KeyLocation::Body(_));
        let content = if is_of_body { 0 } else { decoded_content(hook) };
        let untyped = chain(content, endpoint.as_bytes());
        let digest = types().fold(untyped, |digest, value| chain(digest, value));

        let written_type = self.event_type_header.as_deref().and_then(|name| hook.header(name));
        let without_written = (!is_of_body || types().next().is_some()).then_some(digest);
        without_written.into_iter().chain(written_type.map(|value| chain(digest, value)))
    }
}

/// Returns a digest of a hook's query and content, which its repeats share. Stored rows contain it.
pub fn request_digest(hook: &Envelope) -> u64 {
    chain(decoded_content(hook), &hook.query.as_deref().map(query_content).unwrap_or_default())
}

fn decoded_content(hook: &Envelope) -> u64 {
    content_digest(decoded_body(hook).as_deref().unwrap_or(&hook.body[..]))
}

fn with_suffix(id: &[u8], digest: &str) -> Bytes {
    bounded([id, &[ENDPOINT_SEPARATOR], digest.as_bytes()].concat().into())
}
