//! Handshakes, with which a provider validates a URL before sending hooks to it, and custom responses to accepted hooks.
//!
//! A handshake stores nothing. If the provider signs it, the node responds only if it verifies; if the provider sends a
//! token, only if the token matches. A value from the request is echoed only if it is short and has only safe characters,
//! and only as plain text that no browser interprets. An attacker who can make a user open a URL of this node must not
//! control what the page displays.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::verify::{
    HashFunction, MAX_SECRETS, SecretDecode, SecretSpec, Secrets, Tokens, VerifySpec,
    VerifySpecError, VerifyType, fields, invalid_key,
};

/// The maximum length of an echoed request value, in bytes.
pub const MAX_CHALLENGE_BYTES: usize = 1_024;

/// A verified body longer than this is not a handshake, and is not inspected.
const MAX_HANDSHAKE_BODY_BYTES: usize = 4_096;

/// The maximum body size of a custom response, in bytes.
pub const MAX_RESPONSE_BYTES: usize = 4_096;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// The mapping under `handshake`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HandshakeSpec {
    #[serde(rename = "type")]
    pub kind: HandshakeType,
    /// Required with `meta`: the token registered with the provider, or a list of tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_token: Option<SecretSpec>,
}

/// The supported handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandshakeType {
    /// A hook `{"type":0}` or `{"type":1}`, which must verify.
    ///
    /// <https://docs.discord.com/developers/events/webhook-events#preparing-for-events>
    Discord,
    /// `GET ?hub.mode=subscribe&hub.challenge=...&hub.verify_token=...`.
    ///
    /// <https://developers.facebook.com/docs/graph-api/webhooks/getting-started#verification-requests>
    Meta,
    /// `POST ?validationToken=...`, which is unsigned.
    ///
    /// <https://learn.microsoft.com/en-us/graph/change-notifications-delivery-webhooks#notificationurl-validation>
    MicrosoftGraph,
    /// A hook `{"type":"url_verification","challenge":"..."}`, which must verify.
    ///
    /// <https://docs.slack.dev/reference/events/url_verification>
    Slack,
    /// `GET ?crc_token=...`. The response is an HMAC of the token, keyed with the secret of `verify`.
    ///
    /// <https://docs.x.com/x-api/webhooks/quickstart>
    TwitterCrc,
}

impl HandshakeType {
    /// Returns the name used in the config.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Discord => "discord",
            Self::Meta => "meta",
            Self::MicrosoftGraph => "microsoft_graph",
            Self::Slack => "slack",
            Self::TwitterCrc => "twitter_crc",
        }
    }
}

/// The handshake of one source.
#[derive(Clone, Debug)]
pub enum Handshake {
    Discord,
    Meta(Tokens),
    MicrosoftGraph,
    Slack,
    TwitterCrc(Secrets),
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

impl HandshakeSpec {
    /// Builds the handshake of a source with the given `verify` block.
    ///
    /// # Errors
    ///
    /// A key is missing, unusable or has no effect, or `verify` is not the type that this handshake requires.
    pub fn build(&self, verify: &VerifySpec) -> Result<Handshake, VerifySpecError> {
        let name = self.kind.as_str();
        if self.verify_token.is_some() && self.kind != HandshakeType::Meta {
            return invalid_key("verify_token", format!("has no effect with type {name}"));
        }
        let needs = |kind: VerifyType| {
            let sentence = format!("{name} needs verify.type {}", kind.as_str());
            if verify.kind == kind { Ok(()) } else { invalid_key("type", sentence) }
        };
        match self.kind {
            HandshakeType::Discord => needs(VerifyType::Discord).map(|()| Handshake::Discord),
            HandshakeType::Slack => needs(VerifyType::Slack).map(|()| Handshake::Slack),
            HandshakeType::MicrosoftGraph => Ok(Handshake::MicrosoftGraph),
            HandshakeType::Meta => self.tokens().map(Handshake::Meta),
            HandshakeType::TwitterCrc => {
                needs(VerifyType::Twitter)?;
                let secrets = verify.secret.as_ref().map_or(&[][..], SecretSpec::as_slice);
                Secrets::new(secrets, SecretDecode::Raw, HashFunction::Sha256)
                    .map(Handshake::TwitterCrc)
                    .or_else(|(_, why)| invalid_key("type", format!("{name}: verify.secret {why}")))
            }
        }
    }

    fn tokens(&self) -> Result<Tokens, VerifySpecError> {
        let name = "verify_token";
        let Some(spec) = &self.verify_token else {
            return invalid_key(name, "is required with type meta");
        };
        let count = spec.as_slice().len();
        if count == 0 || count > MAX_SECRETS {
            return invalid_key(name, format!("must be 1 to {MAX_SECRETS} tokens, got {count}"));
        }
        Tokens::new(spec.as_slice())
            .or_else(|(index, why)| invalid_key(spec.key(name, index), why.to_string()))
    }
}

impl Handshake {
    /// Returns whether this handshake uses GET.
    pub const fn answers_get(&self) -> bool {
        match self {
            Self::Meta(_) | Self::TwitterCrc(_) => true,
            Self::Discord | Self::MicrosoftGraph | Self::Slack => false,
        }
    }

    /// Responds to a GET.
    ///
    /// # Errors
    ///
    /// The reason that the request is rejected.
    pub fn on_get(&self, query: Option<&str>) -> Result<Reply, HandshakeRefusal> {
        match self {
            Self::Meta(tokens) => {
                let token = field(query, "hub.verify_token");
                let token = token.ok_or(HandshakeRefusal::Malformed)?;
                if field(query, "hub.mode").as_deref() != Some(b"subscribe") {
                    return Err(HandshakeRefusal::Malformed);
                }
                if !tokens.contains(&token) {
                    return Err(HandshakeRefusal::Forbidden);
                }
                let challenge = field(query, "hub.challenge").ok_or(HandshakeRefusal::Malformed)?;
                echo(&challenge, is_token).ok_or(HandshakeRefusal::Malformed)
            }
            Self::TwitterCrc(secrets) => {
                let token = field(query, "crc_token").ok_or(HandshakeRefusal::Malformed)?;
                // The response is also a valid signature for a hook whose body is the token. The allowed characters cannot
                // form a JSON object, so a client cannot get one signed here. Any body that could be signed here is not
                // accepted as a hook.
                let is_safe = self.may_have_signed(&token);
                let signed = if is_safe { secrets.sign_newest(&token) } else { None };
                let signed = signed.ok_or(HandshakeRefusal::Malformed)?;
                let body = json!({"response_token": format!("sha256={signed}")}).to_string();
                Ok(Reply { status: 200, content_type: JSON, body })
            }
            Self::Discord | Self::MicrosoftGraph | Self::Slack => Err(HandshakeRefusal::Malformed),
        }
    }

    /// Responds to a POST whose query identifies it as a handshake. Returns `None` if it is a hook.
    pub fn on_post(&self, query: Option<&str>) -> Option<Result<Reply, HandshakeRefusal>> {
        match self {
            Self::MicrosoftGraph => {
                let token = field(query, "validationToken")?;
                Some(echo(&token, is_printable).ok_or(HandshakeRefusal::Malformed))
            }
            Self::Discord | Self::Meta(_) | Self::Slack | Self::TwitterCrc(_) => None,
        }
    }

    /// Returns whether any client could have had this body signed by a handshake, in which case its signature proves
    /// nothing.
    pub fn may_have_signed(&self, body: &[u8]) -> bool {
        match self {
            Self::TwitterCrc(_) => is_short(body) && body.iter().all(|byte| is_token(*byte)),
            Self::Discord | Self::Meta(_) | Self::MicrosoftGraph | Self::Slack => false,
        }
    }

    /// Responds to a verified request if it is a handshake. Returns `None` if it is a hook.
    pub fn on_verified(&self, body: &[u8]) -> Option<Reply> {
        // Most requests are not handshakes, and a substring search rules them out without parsing.
        let mentions = |word: &[u8]| body.windows(word.len()).any(|window| window == word);
        let is_short = body.len() <= MAX_HANDSHAKE_BODY_BYTES;
        let read = || serde_json::from_slice(body).ok();
        match self {
            Self::Slack if is_short && mentions(b"url_verification") => slack(&read()?),
            Self::Discord if is_short && !mentions(br#""event""#) => discord(&read()?),
            Self::Slack
            | Self::Discord
            | Self::Meta(_)
            | Self::MicrosoftGraph
            | Self::TwitterCrc(_) => None,
        }
    }
}

fn slack(body: &Value) -> Option<Reply> {
    if body.get("type")?.as_str() != Some("url_verification") {
        return None;
    }
    echo(body.get("challenge")?.as_str()?.as_bytes(), is_printable)
}

/// An event ping has type 0 and an interaction ping has type 1. A real event also has type 1, but has an `event` field.
fn discord(body: &Value) -> Option<Reply> {
    match (body.get("type")?.as_u64()?, body.get("event")) {
        (0, None) => Some(Reply { status: 204, content_type: TEXT, body: String::new() }),
        (1, None) => {
            Some(Reply { status: 200, content_type: JSON, body: r#"{"type":1}"#.to_owned() })
        }
        _ => None,
    }
}

/// Echoes a request value, if that is safe.
fn echo(text: &[u8], is_plain: fn(u8) -> bool) -> Option<Reply> {
    let is_safe = is_short(text) && text.iter().all(|byte| is_plain(*byte));
    let body = std::str::from_utf8(text).ok().filter(|_| is_safe)?.to_owned();
    Some(Reply { status: 200, content_type: TEXT, body })
}

const fn is_short(text: &[u8]) -> bool {
    !text.is_empty() && text.len() <= MAX_CHALLENGE_BYTES
}

const fn is_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'~' | b'=' | b'+' | b'/')
}

const fn is_printable(byte: u8) -> bool {
    matches!(byte, 0x20..=0x7e)
}

/// Returns the decoded value of the first query field with this name.
fn field(query: Option<&str>, name: &str) -> Option<Vec<u8>> {
    let mut found = fields(query?.as_bytes()).filter(|(key, _)| key.as_ref() == name.as_bytes());
    found.next().map(|(_, value)| value.into_owned())
}

/// The mapping under `response`: the response that the provider receives when a hook is accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ResponseSpec {
    /// 200 to 299. Default: 200.
    #[serde(default = "default_status")]
    pub status: u16,
    /// At most [`MAX_RESPONSE_BYTES`]. Default: empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub body: String,
    /// Default: `text/plain; charset=utf-8`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
}

fn default_status() -> u16 {
    200
}

/// A custom response to accepted hooks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// A 2xx status. It is an ack, with the same guarantee as any other.
    pub status: u16,
    pub content_type: bytes::Bytes,
    pub body: bytes::Bytes,
}

impl ResponseSpec {
    /// # Errors
    ///
    /// The status is not 2xx, the body is too long or not allowed with the status, or the content type is not a valid
    /// header value.
    pub fn build(&self) -> Result<Response, VerifySpecError> {
        if !(200..=299).contains(&self.status) {
            let sentence =
                format!("must be 200 to 299, got {}: the hook was accepted", self.status);
            return invalid_key("status", sentence);
        }
        if self.body.len() > MAX_RESPONSE_BYTES {
            return invalid_key("body", format!("must be at most {MAX_RESPONSE_BYTES} bytes"));
        }
        if matches!(self.status, 204 | 205) && !self.body.is_empty() {
            return invalid_key("body", format!("must be empty with status {}", self.status));
        }
        let content_type = self.content_type.as_deref().unwrap_or(TEXT);
        if content_type.is_empty() || !content_type.bytes().all(is_printable) {
            return invalid_key("content_type", "must be a media type, as in text/plain");
        }
        Ok(Response {
            status: self.status,
            content_type: content_type.to_owned().into(),
            body: self.body.clone().into(),
        })
    }
}
