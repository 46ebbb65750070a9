//! The schemes of well-known providers, as data.
//!
//! Each preset links to the provider documentation that it was checked against. The secret's encoding is part of a preset:
//! several providers issue secrets that start with `whsec_`, and not all of those are base64.

use super::descriptor::{
    BodyForm, Descriptor, Encoding, HashFunction, Parse, SecretDecode, Separator, Timestamp,
    TimestampFormat, TimestampSource,
};
use super::public_key::Algorithm;
use super::template::{Piece, Template};

/// A provider's scheme.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preset {
    pub descriptor: Descriptor,
    pub signer: Signer,
}

/// The signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signer {
    Hmac(HashFunction, SecretDecode),
    Key(Algorithm),
}

/// The algorithm of most providers.
const HMAC_SHA256: Signer = Signer::Hmac(HashFunction::Sha256, SecretDecode::Raw);

/// Describes a single signature over the body, in a header, without a timestamp.
fn body_signature(header: &str, prefix: &str, encoding: Encoding) -> Descriptor {
    let prefix = if prefix.is_empty() { None } else { Some(prefix.to_owned()) };
    Descriptor {
        signature_header: header.to_owned(),
        parse: Parse::Whole { prefix },
        signed: Template { pieces: vec![Piece::Body] },
        encoding,
        timestamp: None,
        body: BodyForm::Received,
    }
}

fn literal(text: &str) -> Piece {
    Piece::Literal(text.to_owned())
}

fn header(name: &str) -> Piece {
    Piece::Header(name.to_owned())
}

fn signed(pieces: impl Into<Vec<Piece>>) -> Template {
    Template { pieces: pieces.into() }
}

/// A timestamp in a header, in Unix seconds.
fn header_timestamp(header: &str) -> Option<Timestamp> {
    let source = TimestampSource::Header(header.to_owned());
    Some(Timestamp { source, format: TimestampFormat::Seconds })
}

/// Stands in for a scheme that has its own check. Only the presence of a timestamp is meaningful.
pub(super) fn stand_in() -> Descriptor {
    Descriptor { timestamp: header_timestamp(""), ..body_signature("", "", Encoding::Base64) }
}

/// Adyen's platform, management and banking webhooks: `HmacSignature: <base64>` over the body, keyed with the hex-decoded
/// HMAC key. No timestamp. A request without that header is checked as a standard payment webhook, whose signatures
/// are in the body.
///
/// <https://docs.adyen.com/development-resources/webhooks/secure-webhooks/verify-hmac-signatures>
pub(crate) fn adyen() -> Preset {
    Preset {
        descriptor: body_signature("HmacSignature", "", Encoding::Base64),
        signer: Signer::Hmac(HashFunction::Sha256, SecretDecode::Hex),
    }
}

/// Discord: `X-Signature-Ed25519: <hex>` over `<timestamp><body>`, verified with the application's public key. The
/// timestamp is in `X-Signature-Timestamp`.
///
/// <https://docs.discord.com/developers/interactions/overview#setting-up-an-endpoint-validating-security-request-headers>
pub(crate) fn discord() -> Preset {
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Timestamp, Piece::Body]),
            timestamp: header_timestamp("X-Signature-Timestamp"),
            ..body_signature("X-Signature-Ed25519", "", Encoding::Hex)
        },
        signer: Signer::Key(Algorithm::Ed25519),
    }
}

/// GitHub: `X-Hub-Signature-256: sha256=<hex>` over the body. No timestamp.
///
/// <https://docs.github.com/en/webhooks/using-webhooks/validating-webhook-deliveries>
pub fn github() -> Preset {
    let descriptor = body_signature("X-Hub-Signature-256", "sha256=", Encoding::Hex);
    Preset { descriptor, signer: HMAC_SHA256 }
}

/// HubSpot, version 3: `X-HubSpot-Signature-v3: <base64>` over `<method><url><body><timestamp>`, keyed with the app's
/// client secret. The timestamp is in `X-HubSpot-Request-Timestamp`, in milliseconds. Some escapes in the query are decoded
/// before signing.
///
/// <https://developers.hubspot.com/docs/apps/developer-platform/build-apps/authentication/request-validation>
pub(crate) fn hubspot() -> Preset {
    let source = TimestampSource::Header("X-HubSpot-Request-Timestamp".to_owned());
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Method, Piece::UrlUnescaped, Piece::Body, Piece::Timestamp]),
            timestamp: Some(Timestamp { source, format: TimestampFormat::Milliseconds }),
            ..body_signature("X-HubSpot-Signature-v3", "", Encoding::Base64)
        },
        signer: HMAC_SHA256,
    }
}

/// Intercom: `X-Hub-Signature: sha1=<hex>`, an HMAC-SHA1 over the body, keyed with the app's client secret. No timestamp.
///
/// <https://developers.intercom.com/docs/references/webhooks/webhook-models>
pub(crate) fn intercom() -> Preset {
    Preset {
        descriptor: body_signature("X-Hub-Signature", "sha1=", Encoding::Hex),
        signer: Signer::Hmac(HashFunction::Sha1, SecretDecode::Raw),
    }
}

/// Linear: `Linear-Signature: <hex>` over the body. The timestamp is the body's `webhookTimestamp`, in milliseconds.
///
/// <https://linear.app/developers/webhooks>
pub(crate) fn linear() -> Preset {
    let source = TimestampSource::Json("webhookTimestamp".to_owned());
    Preset {
        descriptor: Descriptor {
            timestamp: Some(Timestamp { source, format: TimestampFormat::Milliseconds }),
            ..body_signature("Linear-Signature", "", Encoding::Hex)
        },
        signer: HMAC_SHA256,
    }
}

/// Meta (Facebook, Instagram, WhatsApp): `X-Hub-Signature-256: sha256=<hex>` over the body, keyed with the app secret.
/// No timestamp.
///
/// <https://developers.facebook.com/docs/graph-api/webhooks/getting-started#validate-payloads>
pub(crate) fn meta() -> Preset {
    let descriptor = body_signature("X-Hub-Signature-256", "sha256=", Encoding::Hex);
    Preset { descriptor, signer: HMAC_SHA256 }
}

/// Paddle Billing: `Paddle-Signature: ts=<timestamp>;h1=<hex>[;h1=<hex>]` over `<timestamp>:<body>`, keyed with the secret
/// exactly as Paddle displays it.
///
/// <https://developer.paddle.com/webhooks/about/signature-verification>
pub(crate) fn paddle() -> Preset {
    let source = TimestampSource::Pair("ts".to_owned());
    Preset {
        descriptor: Descriptor {
            parse: Parse::Pairs { key: "h1".to_owned(), separator: Separator::Semicolon },
            signed: signed([Piece::Timestamp, literal(":"), Piece::Body]),
            timestamp: Some(Timestamp { source, format: TimestampFormat::Seconds }),
            ..body_signature("Paddle-Signature", "", Encoding::Hex)
        },
        signer: HMAC_SHA256,
    }
}

/// SendGrid's event webhook: `X-Twilio-Email-Event-Webhook-Signature: <base64>`, ECDSA P-256 over `<timestamp><body>`,
/// checked with SendGrid's verification key. The timestamp is in `X-Twilio-Email-Event-Webhook-Timestamp`.
///
/// <https://www.twilio.com/docs/sendgrid/for-developers/tracking-events/getting-started-event-webhook-security-features>
pub(crate) fn sendgrid() -> Preset {
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Timestamp, Piece::Body]),
            timestamp: header_timestamp("X-Twilio-Email-Event-Webhook-Timestamp"),
            ..body_signature("X-Twilio-Email-Event-Webhook-Signature", "", Encoding::Base64)
        },
        signer: Signer::Key(Algorithm::EcdsaP256),
    }
}

/// Shopify: `X-Shopify-Hmac-SHA256: <base64>` over the body, keyed with the app's client secret. No timestamp.
///
/// <https://shopify.dev/docs/apps/build/webhooks/verify-deliveries>
pub fn shopify() -> Preset {
    let descriptor = body_signature("X-Shopify-Hmac-SHA256", "", Encoding::Base64);
    Preset { descriptor, signer: HMAC_SHA256 }
}

/// Slack: `X-Slack-Signature: v0=<hex>` over `v0:<timestamp>:<body>`. The timestamp is in `X-Slack-Request-Timestamp`.
///
/// <https://docs.slack.dev/authentication/verifying-requests-from-slack>
pub fn slack() -> Preset {
    Preset {
        descriptor: Descriptor {
            signed: signed([literal("v0:"), Piece::Timestamp, literal(":"), Piece::Body]),
            timestamp: header_timestamp("X-Slack-Request-Timestamp"),
            ..body_signature("X-Slack-Signature", "v0=", Encoding::Hex)
        },
        signer: HMAC_SHA256,
    }
}

/// Square: `x-square-hmacsha256-signature: <base64>` over `<url><body>`, keyed with the signature key of the subscription.
/// No timestamp.
///
/// <https://developer.squareup.com/docs/webhooks/step3validate>
pub(crate) fn square() -> Preset {
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Url, Piece::Body]),
            ..body_signature("x-square-hmacsha256-signature", "", Encoding::Base64)
        },
        signer: HMAC_SHA256,
    }
}

/// Standard Webhooks, symmetric: `webhook-signature: v1,<base64> ...` over `<webhook-id>.<webhook-timestamp>.<body>`.
/// Signatures of other versions, such as the asymmetric `v1a`, are ignored. The secret is base64 after its `whsec_`.
///
/// <https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md>
pub fn standard_webhooks() -> Preset {
    named_standard("webhook")
}

/// Stream: `X-Signature: <hex>` over the body, after decompression if it is compressed. No timestamp.
///
/// <https://getstream.io/chat/docs/node/webhooks_overview/>
pub fn stream() -> Preset {
    let descriptor =
        Descriptor { body: BodyForm::Inflated, ..body_signature("X-Signature", "", Encoding::Hex) };
    Preset { descriptor, signer: HMAC_SHA256 }
}

/// Stripe: `Stripe-Signature: t=<timestamp>,v1=<hex>[,v1=<hex>]` over `<timestamp>.<body>`. Pairs of other schemes, such as
/// `v0`, are ignored. The key is the endpoint's secret exactly as displayed, including `whsec_`.
///
/// <https://docs.stripe.com/webhooks#verify-manually>
pub fn stripe() -> Preset {
    let source = TimestampSource::Pair("t".to_owned());
    Preset {
        descriptor: Descriptor {
            parse: Parse::Pairs { key: "v1".to_owned(), separator: Separator::Comma },
            signed: signed([Piece::Timestamp, literal("."), Piece::Body]),
            timestamp: Some(Timestamp { source, format: TimestampFormat::Seconds }),
            ..body_signature("Stripe-Signature", "", Encoding::Hex)
        },
        signer: HMAC_SHA256,
    }
}

/// Svix: Standard Webhooks with different header names. The white-labelled `webhook-*` names are also
/// accepted.
///
/// <https://docs.svix.com/receiving/verifying-payloads/how-manual>
pub(crate) fn svix() -> Preset {
    named_standard("svix")
}

/// Twilio: `X-Twilio-Signature: <base64>`, an HMAC-SHA1 over the URL with its query and the form's fields, keyed with the
/// account's auth token, or an HMAC-SHA256 with a shared key. For a non-form body, the query contains the body's SHA-256.
/// No timestamp.
///
/// <https://www.twilio.com/docs/usage/security#validating-requests>
pub(crate) fn twilio() -> Preset {
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Url, Piece::Form]),
            ..body_signature("X-Twilio-Signature", "", Encoding::Base64)
        },
        signer: Signer::Hmac(HashFunction::Sha1, SecretDecode::Raw),
    }
}

/// X: `x-twitter-webhooks-signature: sha256=<base64>` over the body, keyed with the consumer secret. No timestamp.
///
/// <https://docs.x.com/x-api/webhooks/quickstart>
pub(crate) fn twitter() -> Preset {
    let descriptor = body_signature("x-twitter-webhooks-signature", "sha256=", Encoding::Base64);
    Preset { descriptor, signer: HMAC_SHA256 }
}

/// Zendesk: `X-Zendesk-Webhook-Signature: <base64>` over `<timestamp><body>`, keyed with the signing secret exactly as
/// displayed. The timestamp is in `X-Zendesk-Webhook-Signature-Timestamp`, in RFC 3339 format.
///
/// <https://developer.zendesk.com/documentation/webhooks/verifying/>
pub(crate) fn zendesk() -> Preset {
    let source = TimestampSource::Header("X-Zendesk-Webhook-Signature-Timestamp".to_owned());
    Preset {
        descriptor: Descriptor {
            signed: signed([Piece::Timestamp, Piece::Body]),
            timestamp: Some(Timestamp { source, format: TimestampFormat::Rfc3339 }),
            ..body_signature("X-Zendesk-Webhook-Signature", "", Encoding::Base64)
        },
        signer: HMAC_SHA256,
    }
}

/// Returns the scheme of Standard Webhooks, with header names that start with `prefix`.
fn named_standard(prefix: &str) -> Preset {
    let name = |suffix: &str| format!("{prefix}-{suffix}");
    let id = name("id");
    let timestamp = name("timestamp");

    Preset {
        descriptor: Descriptor {
            parse: Parse::SpaceVersions { version: Some("v1,".to_owned()) },
            signed: signed([
                header(&id),
                literal("."),
                header(&timestamp),
                literal("."),
                Piece::Body,
            ]),
            timestamp: header_timestamp(&timestamp),
            ..body_signature(&name("signature"), "", Encoding::Base64)
        },
        signer: Signer::Hmac(HashFunction::Sha256, SecretDecode::WhsecBase64),
    }
}
