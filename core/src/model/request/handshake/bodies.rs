//! The handshakes that are recognized by the body of a POST.

use std::borrow::Cow;

use serde_json::{Value, json};
use subtle::ConstantTimeEq;

use super::{
    FullReply, Handshake, MAX_HANDSHAKE_BODY_BYTES, Reply, echo, header, hex_hmac, is_printable,
    is_token, safe,
};
use crate::model::json_lookup::Lookup;
use crate::model::verify::{Request, Secrets, fields};

/// Builds no tree, because every short hook of a source with a handshake is inspected.
const LOOKUP: Lookup = Lookup {
    enters_arrays: true,
    first_duplicate_wins: false,
    allows_invalid_names: false,
    allows_trailing_text: false,
};

impl Handshake {
    /// Returns whether [`Self::on_unverified`] responds to any request.
    pub const fn has_unsigned_body(&self) -> bool {
        matches!(self, Self::Asana | Self::EventGrid | Self::Monday | Self::Woocommerce)
    }

    /// Responds to a handshake that its provider does not sign. Returns `None` for any other request.
    pub fn on_unverified<H: AsRef<[u8]>>(&self, request: &Request<'_, H, H>) -> Option<FullReply> {
        if !may_be_handshake(request) {
            return None;
        }
        match self {
            Self::Asana => asana(request),
            Self::EventGrid => event_grid(request).map(FullReply::from),
            Self::Monday => monday(request.body).map(FullReply::from),
            Self::Woocommerce => woocommerce(request.body).map(FullReply::from),
            Self::Cloudevents
            | Self::Discord
            | Self::Dropbox
            | Self::Linkedin(_)
            | Self::Mailchimp
            | Self::Meta(_)
            | Self::MicrosoftGraph
            | Self::Okta
            | Self::Slack
            | Self::StandardWebhooks(_)
            | Self::Strava(_)
            | Self::Trello
            | Self::Twitch
            | Self::TwitterCrc(_)
            | Self::Zoom(_) => None,
        }
    }

    /// Responds to a verified request if it is a handshake. Returns `None` if it is a hook.
    pub fn on_verified_request<H: AsRef<[u8]>>(
        &self,
        request: &Request<'_, H, H>,
    ) -> Option<Reply> {
        if !may_be_handshake(request) {
            return None;
        }
        match self {
            Self::Slack => slack(request.body),
            Self::Discord => discord(request.body),
            Self::Twitch => twitch(request),
            Self::Zoom(secrets) => zoom(secrets, request),
            Self::Asana
            | Self::Cloudevents
            | Self::Dropbox
            | Self::EventGrid
            | Self::Linkedin(_)
            | Self::Mailchimp
            | Self::Meta(_)
            | Self::MicrosoftGraph
            | Self::Monday
            | Self::Okta
            | Self::StandardWebhooks(_)
            | Self::Strava(_)
            | Self::Trello
            | Self::TwitterCrc(_)
            | Self::Woocommerce => None,
        }
    }
}

fn may_be_handshake<H>(request: &Request<'_, H, H>) -> bool {
    request.method == "POST" && request.body.len() <= MAX_HANDSHAKE_BODY_BYTES
}

/// Responds to the unsigned form with which Slack checks the certificate of a command's URL. A command has more fields.
pub fn slack_ssl_check<H>(request: &Request<'_, H, H>) -> Option<Reply> {
    let form = || fields(request.body);
    let is_check = may_be_handshake(request)
        && form().all(|(name, _)| matches!(&*name, b"ssl_check" | b"token"))
        && form().any(|(name, value)| *name == *b"ssl_check" && *value == *b"1");
    is_check.then(|| Reply::empty(200))
}

fn slack(body: &[u8]) -> Option<Reply> {
    if string(body, &["type"])? != "url_verification" {
        return None;
    }
    echo(string(body, &["challenge"])?.as_bytes(), is_printable)
}

/// The header is not signed, so the body must be a handshake too.
fn twitch<H: AsRef<[u8]>>(request: &Request<'_, H, H>) -> Option<Reply> {
    if header(request, "twitch-eventsub-message-type")? != b"webhook_callback_verification" {
        return None;
    }
    echo(string(request.body, &["challenge"])?.as_bytes(), is_printable)
}

/// The body has no member other than the challenge, and the response repeats it.
fn monday(body: &[u8]) -> Option<Reply> {
    let challenge = string(body, &["challenge"])?;
    let reply = json!({"challenge": safe(challenge.as_bytes(), is_token)?});
    let sent: Value = serde_json::from_slice(body).ok()?;
    if sent != reply {
        return None;
    }
    Some(Reply::json(&reply))
}

/// An event ping has type 0 and an interaction ping has type 1. A real event also has type 1, but has an `event` field.
fn discord(body: &[u8]) -> Option<Reply> {
    match (LOOKUP.raw(body, &["type"])?, LOOKUP.raw(body, &["event"])) {
        ("0", None) => Some(Reply::empty(204)),
        ("1", None) => Some(Reply::json(&json!({"type": 1}))),
        _ => None,
    }
}

/// The response is an HMAC under the key that signs hooks, whose signed text is `v0:<timestamp>:<body>`. A token cannot
/// contain a colon, so the response is never the signature of a hook.
fn zoom<H: AsRef<[u8]>>(secrets: &[Secrets], request: &Request<'_, H, H>) -> Option<Reply> {
    if string(request.body, &["event"])? != "endpoint.url_validation" {
        return None;
    }
    let token = string(request.body, &["payload", "plainToken"])?;
    let token = safe(token.as_bytes(), is_token)?;

    // During a rotation, Zoom expects the secret that it signed this request with.
    let secret = zoom_signer(secrets, request).or(secrets.first())?;
    let encrypted = hex_hmac(secret, token.as_bytes())?;
    Some(Reply::json(&json!({"plainToken": token, "encryptedToken": encrypted})))
}

/// Returns the secret that has signed a request of Zoom.
fn zoom_signer<'s, H: AsRef<[u8]>>(
    secrets: &'s [Secrets],
    request: &Request<'_, H, H>,
) -> Option<&'s Secrets> {
    let timestamp = header(request, "x-zm-request-timestamp").unwrap_or_default();
    let signature = header(request, "x-zm-signature").unwrap_or_default();
    let signature = signature.trim_prefix(b"v0=").to_ascii_lowercase();
    let signed_text = [b"v0:".as_slice(), timestamp, b":", request.body].concat();

    secrets.iter().find(|secret| {
        hex_hmac(secret, &signed_text).is_some_and(|own| own.as_bytes().ct_eq(&signature).into())
    })
}

/// The header carries the secret of later hooks. It is not adopted, because any client could send one.
fn asana<H: AsRef<[u8]>>(request: &Request<'_, H, H>) -> Option<FullReply> {
    let secret = safe(header(request, "x-hook-secret")?, is_printable)?;
    let has_no_events = request.body.trim_ascii().is_empty()
        || serde_json::from_slice::<Value>(request.body)
            .is_ok_and(|body| body == json!({}) || body == json!({"events": []}));
    if !has_no_events {
        return None;
    }

    let headers = vec![("x-hook-secret", secret.to_owned())];
    Some(FullReply { reply: Reply::empty(200), headers })
}

/// A topic's publishers choose the `eventType` of their events, but not the header.
fn event_grid<H: AsRef<[u8]>>(request: &Request<'_, H, H>) -> Option<Reply> {
    if !header(request, "aeg-event-type")?.eq_ignore_ascii_case(b"SubscriptionValidation") {
        return None;
    }

    // The body is a list of events, and a handshake has exactly one.
    let body = request.body;
    if string(body, &["0", "eventType"])? != "Microsoft.EventGrid.SubscriptionValidationEvent"
        || LOOKUP.raw(body, &["1"]).is_some()
    {
        return None;
    }

    let code = string(body, &["0", "data", "validationCode"])?;
    Some(Reply::json(&json!({"validationResponse": safe(code.as_bytes(), is_token)?})))
}

/// The form has the numeric `webhook_id`, and no other field.
fn woocommerce(body: &[u8]) -> Option<Reply> {
    let mut form = fields(body);
    let (name, id) = form.next()?;
    let is_number = !id.is_empty() && id.iter().all(u8::is_ascii_digit);
    let is_handshake = *name == *b"webhook_id" && is_number && form.next().is_none();
    is_handshake.then(|| Reply::empty(200))
}

/// Returns the string at `path` in a JSON body. It is copied only if it has escapes.
fn string<'b>(body: &'b [u8], path: &[&str]) -> Option<Cow<'b, str>> {
    let raw = LOOKUP.raw(body, path)?;
    let borrowed = serde_json::from_str::<&str>(raw).map(Cow::Borrowed);
    borrowed.or_else(|_| serde_json::from_str::<String>(raw).map(Cow::Owned)).ok()
}
