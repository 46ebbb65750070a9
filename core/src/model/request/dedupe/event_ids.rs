//! The known *event ids*: the places in which a provider puts an id that no other of its events has.
//!
//! A provider is recognized by the source's `verify`, and never by `provider`, so that adding that key changes no dedupe key.
//! An entry decides the form of a source's keys, so adding or removing one changes its idempotency keys.

use super::super::verify::{VerifySpec, VerifyType};
use super::KeyLocation;
use crate::model::source::SourceSpec;

/// The headers whose name alone shows an event id.
const ID_HEADERS: [&str; 15] = [
    "idempotency-key",
    "linear-delivery",
    "shopify-webhook-id",
    "svix-id",
    "twitch-eventsub-message-id",
    "upstash-message-id",
    "webhook-id",
    "x-amz-sns-message-id",
    "x-atlassian-webhook-identifier",
    "x-forgejo-delivery",
    "x-gitea-delivery",
    "x-github-delivery",
    "x-razorpay-event-id",
    "x-shopify-webhook-id",
    "x-zendesk-webhook-invocation-id",
];

/// The JSON paths that show an event id together with the `verify.type`. Okta has `basic`, Trello `hmac`, and Google Pub/Sub
/// `jwt`.
const ID_PATHS_BY_TYPE: [(VerifyType, &str); 10] = [
    (VerifyType::AwsSns, "MessageId"),
    (VerifyType::Basic, "eventId"),
    (VerifyType::Hmac, "action.id"),
    (VerifyType::Intercom, "id"),
    (VerifyType::Jwt, "message.messageId"),
    (VerifyType::Paddle, "event_id"),
    (VerifyType::Paypal, "id"),
    (VerifyType::Slack, "event_id"),
    (VerifyType::Square, "event_id"),
    (VerifyType::Stripe, "id"),
];

/// The JSON paths that show an event id together with the header of the credential. Another sender with the same generic
/// `verify.type` can have the id of an order there.
const ID_PATHS_BY_HEADER: [(&str, &str); 6] = [
    ("typeform-signature", "event_id"),
    ("workos-signature", "id"),
    ("x-fusionauth-signature-jwt", "event.id"),
    ("x-notion-signature", "id"),
    ("x-telegram-bot-api-secret-token", "update_id"),
    ("x-vercel-signature", "id"),
];

/// The event ids of the providers whose retries can change any other field.
const IDS_OF_CHANGING_RETRIES: [(VerifyType, &str); 5] = [
    (VerifyType::Hmac, "action.id"),
    (VerifyType::Intercom, "id"),
    (VerifyType::Paddle, "event_id"),
    (VerifyType::Paypal, "id"),
    (VerifyType::Stripe, "id"),
];

impl KeyLocation {
    /// Whether this is the event id of the source's provider.
    pub(super) fn is_event_id_of(&self, source: &SourceSpec) -> bool {
        let verify = &source.verify;
        let name = self.id_name();
        let name = name.as_str();
        match self {
            Self::Header(_) => {
                ID_HEADERS.contains(&name)
                    || (verify.kind == VerifyType::Stream && name == "x-webhook-id")
            }
            Self::Json(_) => {
                let is_by_header =
                    |(header, path): &(&str, &str)| verify.reads_header(header) && *path == name;
                ID_PATHS_BY_TYPE.contains(&(verify.kind, name))
                    || ID_PATHS_BY_HEADER.iter().any(is_by_header)
                    || (is_livekit(source) && name == "id")
            }
            Self::FirstOf(_) | Self::MailgunToken(_) => true,
            Self::CloudEvent(_) | Self::Body(_) => false,
        }
    }

    /// Whether a retry with this id can differ from its original in any other field.
    pub(super) fn has_changing_retries(&self, kind: VerifyType) -> bool {
        match self {
            Self::Json(path) => IDS_OF_CHANGING_RETRIES.contains(&(kind, &path.steps().join("."))),
            Self::MailgunToken(_) => true,
            Self::Header(_) | Self::FirstOf(_) | Self::CloudEvent(_) | Self::Body(_) => false,
        }
    }
}

fn is_livekit(source: &SourceSpec) -> bool {
    source.verify.kind == VerifyType::Jwt
        && source.verify.reads_header("authorization")
        && source.verify.body_hash_claim.as_deref() == Some("sha256")
}

/// Whether the provider sends each event to a source only once. Its signatures stay valid for long, so a hook with a known id
/// and another query could only be the replay of a captured one.
pub(super) fn has_one_endpoint(verify: &VerifySpec) -> bool {
    matches!(verify.kind, VerifyType::Discord | VerifyType::Mailgun | VerifyType::Paypal)
        || verify.reads_header("x-xero-signature")
}

impl VerifySpec {
    /// Whether the block names this header as the place of its signature or token.
    pub(in crate::model) fn reads_header(&self, name: &str) -> bool {
        let mut written = self.signature_header.iter().chain(&self.token_header);
        written.any(|header| header.eq_ignore_ascii_case(name))
    }
}
