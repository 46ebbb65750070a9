//! Handshakes, with which a provider validates a URL before sending hooks to it, and custom responses to accepted hooks.
//!
//! A handshake stores nothing, so it is recognized by parsing, and only in a form that no hook of its provider has. A
//! request passes three stages, and each handshake belongs to one: [`Handshake::on_head`], [`Handshake::on_unverified`]
//! and [`Handshake::on_verified_request`].
//!
//! * A value from the request is echoed only if it is short and has only safe characters, and only in a form that no
//!   browser interprets. An attacker who can make a user open a URL of this node must not control what the page displays.
//! * A response that contains an HMAC must not be usable as the signature of a hook. X's is excluded by
//!   [`Handshake::may_have_signed`], Standard Webhooks uses a derived key, LinkedIn's is for a code that cannot be a signed
//!   text, and Zoom's is given only to a verified request, for such a token.

mod bodies;
mod heads;
mod response;
mod spec;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::verify::{Request, Secrets, Tokens, Verifier, fields};

pub use bodies::slack_ssl_check;
pub use response::{MAX_RESPONSE_BYTES, Response, ResponseSpec};
pub use spec::{HandshakeSpec, HandshakeType};

/// The maximum length of an echoed request value, in bytes.
pub const MAX_CHALLENGE_BYTES: usize = 1_024;

/// A body longer than this is not a handshake, and is not inspected.
pub const MAX_HANDSHAKE_BODY_BYTES: usize = 4_096;

pub(super) const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// The handshake of one source.
#[derive(Clone, Debug)]
pub enum Handshake {
    Discord,
    Meta(Tokens),
    MicrosoftGraph,
    Slack,
    TwitterCrc(Secrets),
    Asana,
    Cloudevents,
    Dropbox,
    EventGrid,
    Mailchimp,
    Okta,
    /// The key derived from the newest secret.
    StandardWebhooks(Secrets),
    Trello,
    Woocommerce,
    /// Each secret on its own, newest first.
    Zoom(Vec<Secrets>),
    Linkedin(Secrets),
    Monday,
    Strava(Tokens),
    Twitch,
}

/// The response to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    pub status: u16,
    pub content_type: &'static str,
    pub body: String,
}

/// The reason that a handshake is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeRefusal {
    /// The request is not a valid handshake, or its challenge is unsafe to echo.
    Malformed,
    /// The token does not match.
    Forbidden,
}

/// A [`Reply`] with its additional headers, whose values are visible ASCII or spaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FullReply {
    pub reply: Reply,
    pub headers: Vec<(&'static str, String)>,
}

impl From<Reply> for FullReply {
    fn from(reply: Reply) -> Self {
        Self { reply, headers: Vec::new() }
    }
}

impl Reply {
    /// Creates a response without a body.
    pub const fn empty(status: u16) -> Self {
        Self { status, content_type: TEXT, body: String::new() }
    }

    fn json(body: &serde_json::Value) -> Self {
        Self { status: 200, content_type: JSON, body: body.to_string() }
    }
}

impl Handshake {
    /// Returns the method of this handshake, unless it is POST. Every such request to the source is a handshake.
    pub const fn method(&self) -> Option<&'static str> {
        match self {
            Self::Dropbox
            | Self::Linkedin(_)
            | Self::Mailchimp
            | Self::Meta(_)
            | Self::Okta
            | Self::Strava(_)
            | Self::TwitterCrc(_) => Some("GET"),
            Self::Trello => Some("HEAD"),
            Self::Cloudevents | Self::EventGrid => Some("OPTIONS"),
            Self::Asana
            | Self::Discord
            | Self::MicrosoftGraph
            | Self::Monday
            | Self::Slack
            | Self::StandardWebhooks(_)
            | Self::Twitch
            | Self::Woocommerce
            | Self::Zoom(_) => None,
        }
    }

    /// Returns whether this handshake uses GET.
    pub const fn answers_get(&self) -> bool {
        match self.method() {
            Some(method) => matches!(method.as_bytes(), b"GET"),
            None => false,
        }
    }

    /// Returns whether any client could have had this body signed by a handshake, in which case its signature proves
    /// nothing.
    pub fn may_have_signed(&self, body: &[u8]) -> bool {
        matches!(self, Self::TwitterCrc(_)) && safe(body, is_token).is_some()
    }

    /// Like [`Self::may_have_signed`], for the body in the form that `verifier` checks, which may be the decompressed one.
    pub fn may_have_signed_request<H: AsRef<[u8]>>(
        &self,
        verifier: &Verifier,
        request: &Request<'_, H, H>,
    ) -> bool {
        // A body that inflates to more than a challenge is not one.
        matches!(self, Self::TwitterCrc(_))
            && verifier
                .signed_body(request, MAX_CHALLENGE_BYTES)
                .is_some_and(|body| self.may_have_signed(&body))
    }
}

/// Returns a request value if it is safe to echo.
fn safe(text: &[u8], is_plain: fn(u8) -> bool) -> Option<&str> {
    let is_short = (1..=MAX_CHALLENGE_BYTES).contains(&text.len());
    if !is_short || !text.iter().all(|byte| is_plain(*byte)) {
        return None;
    }
    str::from_utf8(text).ok()
}

/// Echoes a request value as plain text, if that is safe.
fn echo(text: &[u8], is_plain: fn(u8) -> bool) -> Option<Reply> {
    Some(Reply { status: 200, content_type: TEXT, body: safe(text, is_plain)?.to_owned() })
}

/// Returns the HMAC of `text` under the newest secret, in hex.
fn hex_hmac(secret: &Secrets, text: &[u8]) -> Option<String> {
    BASE64_STANDARD.decode(secret.sign_newest(text)?).ok().map(hex::encode)
}

const fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~' | b'=' | b'+' | b'/')
}

const fn is_printable(byte: u8) -> bool {
    matches!(byte, 0x20..=0x7e)
}

/// Returns the decoded value of the first query field with this name.
fn field(query: Option<&str>, name: &str) -> Option<Vec<u8>> {
    let (_, value) = fields(query?.as_bytes()).find(|(key, _)| key.as_ref() == name.as_bytes())?;
    Some(value.into_owned())
}

/// Returns the first value of a header.
fn header<'a, H: AsRef<[u8]>>(request: &Request<'a, H, H>, name: &str) -> Option<&'a [u8]> {
    let named = |(key, _): &&(H, H)| key.as_ref().eq_ignore_ascii_case(name.as_bytes());
    request.headers.iter().find(named).map(|(_, value)| value.as_ref())
}
