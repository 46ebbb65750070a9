//! Extracts dedupe keys, which distinguish a provider's retries from new events.
//!
//! A source configures the location of a hook's id, and the key's TTL. [`hook_key`] completes the id to the key. Keys are scoped
//! to a tenant and source. Only a verified hook may have a key; the edge enforces that.

mod content;
mod endpoint;
mod event_ids;
mod hook_key;
mod json_path;

use std::fmt;

use bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) use endpoint::query_content;
pub use endpoint::{ENDPOINT_SEPARATOR, endpoint_prefix, event_id};
use hook_key::EVENT_TYPE_HEADERS;
pub use hook_key::{KeyAliases, request_digest};
pub use json_path::JsonPath;
pub(crate) use json_path::PATH_EXPECTED;

use super::header_name::is_header_name;
use super::verify::{VerifyType, mailgun_token};
use crate::model::digest::sha256_hex;
use crate::model::source::SourceSpec;

/// The default TTL of a key: three days, the retry period of most providers.
pub const DEFAULT_TTL_SECONDS: u64 = 259_200;

/// The maximum TTL of a key: a leap year.
pub const MAX_TTL_SECONDS: u64 = 366 * 86_400;

/// The maximum length of a key, in bytes. A longer key is stored as its digest.
pub const MAX_KEY_BYTES: usize = 200;

/// The value of `json` that selects the complete body, as in `jq`.
pub const COMPLETE_BODY: &str = ".";

/// The key location of a well-known provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DedupePreset {
    Github,
    StandardWebhooks,
    Svix,
    Shopify,
    Stripe,
}

impl DedupePreset {
    pub const ALL: [Self; 5] =
        [Self::Github, Self::StandardWebhooks, Self::Svix, Self::Shopify, Self::Stripe];

    /// Returns its name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Github => "github",
            Self::StandardWebhooks => "standard_webhooks",
            Self::Svix => "svix",
            Self::Shopify => "shopify",
            Self::Stripe => "stripe",
        }
    }

    fn location(self) -> KeyLocation {
        let header = |name: &str| KeyLocation::Header(name.to_owned());
        match self {
            Self::Github => header("x-github-delivery"),
            Self::StandardWebhooks => header("webhook-id"),
            Self::Svix => KeyLocation::FirstOf(["svix-id", "webhook-id"]),
            Self::Shopify => KeyLocation::FirstOf(["x-shopify-webhook-id", "shopify-webhook-id"]),
            Self::Stripe => KeyLocation::Json(JsonPath::of(["id"])),
        }
    }
}

/// The configured location of a hook's key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DedupeBy {
    Preset(DedupePreset),
    /// The first value of this header.
    Header(String),
    /// The string or integer at this path in a JSON body, such as `data.id`, `/data/id` or `$.data.id`. For `.`, the
    /// digest of the body.
    Json(String),
}

/// The value of `sources.<id>.dedupe`: a preset name or a mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupeSpec {
    pub by: DedupeBy,
    /// The TTL of a key in seconds, 1 to [`MAX_TTL_SECONDS`]. A retry does not extend it. If it is too short, a late retry
    /// is stored again. Each key uses about 200 bytes of disk until it expires.
    pub ttl_seconds: u64,
}

/// Describes the valid forms, for error messages.
pub const EXPECTED: &str = "a preset (github, standard_webhooks, svix, shopify, stripe) or a mapping with exactly one of \
                            preset, header and json, and optionally ttl_seconds";

/// The mapping form of a [`DedupeSpec`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Mapping {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    preset: Option<DedupePreset>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    header: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    json: Option<String>,
    #[serde(default = "default_ttl_seconds")]
    ttl_seconds: u64,
}

const fn default_ttl_seconds() -> u64 {
    DEFAULT_TTL_SECONDS
}

impl Serialize for DedupeSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ttl_seconds = self.ttl_seconds;
        let mut mapping = Mapping { preset: None, header: None, json: None, ttl_seconds };
        match self.by.clone() {
            DedupeBy::Preset(preset) => mapping.preset = Some(preset),
            DedupeBy::Header(name) => mapping.header = Some(name),
            DedupeBy::Json(path) => mapping.json = Some(path),
        }
        mapping.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for DedupeSpec {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SpecVisitor)
    }
}

struct SpecVisitor;

impl<'de> Visitor<'de> for SpecVisitor {
    type Value = DedupeSpec;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(EXPECTED)
    }

    fn visit_str<E: Error>(self, word: &str) -> Result<Self::Value, E> {
        let preset = DedupePreset::ALL.into_iter().find(|preset| preset.as_str() == word);
        let preset = preset.ok_or_else(|| E::custom(format!("{word} is not {EXPECTED}")))?;
        Ok(DedupeSpec { by: DedupeBy::Preset(preset), ttl_seconds: DEFAULT_TTL_SECONDS })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let Mapping { preset, header, json, ttl_seconds } =
            Mapping::deserialize(MapAccessDeserializer::new(map))?;
        let by = match (preset, header, json) {
            (Some(preset), None, None) => DedupeBy::Preset(preset),
            (None, Some(name), None) => DedupeBy::Header(name),
            (None, None, Some(path)) => DedupeBy::Json(path),
            (_, _, _) => return Err(A::Error::custom(format!("must be {EXPECTED}"))),
        };
        Ok(DedupeSpec { by, ttl_seconds })
    }
}

/// An invalid dedupe spec.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key} {sentence}")]
pub struct DedupeSpecError {
    /// The configuration key, relative to `dedupe`.
    pub key: &'static str,
    pub sentence: String,
}

impl DedupeSpec {
    /// Validates the spec and builds its rule.
    ///
    /// # Errors
    /// The invalid key under `dedupe`, and the reason.
    pub fn build(&self) -> Result<DedupeRule, DedupeSpecError> {
        let invalid = |key, must: &str, got: String| {
            Err(DedupeSpecError { key, sentence: format!("must be {must}, got {got}") })
        };

        if !(1..=MAX_TTL_SECONDS).contains(&self.ttl_seconds) {
            let must = format!("1 to {MAX_TTL_SECONDS}");
            return invalid("ttl_seconds", &must, self.ttl_seconds.to_string());
        }

        let location = match &self.by {
            DedupeBy::Preset(preset) => preset.location(),
            DedupeBy::Header(name) if name.eq_ignore_ascii_case(CLOUD_EVENT_ID) => {
                KeyLocation::CloudEvent(JsonPath::of(["id"]))
            }
            DedupeBy::Header(name) if is_header_name(name) => KeyLocation::Header(name.clone()),
            DedupeBy::Header(name) => {
                return invalid("header", "the name of a header", format!("{name:?}"));
            }
            DedupeBy::Json(path) if path == COMPLETE_BODY => {
                KeyLocation::Body(JsonPath::of(["id"]))
            }
            DedupeBy::Json(path) => match JsonPath::parse(path) {
                Some(path) => KeyLocation::Json(path),
                None => return invalid("json", PATH_EXPECTED, format!("{path:?}")),
            },
        };

        // A preset or a header can name its provider. Only `DedupeRule::for_source` can recognize any other.
        let is_preset = matches!(self.by, DedupeBy::Preset(_));
        Ok(DedupeRule {
            is_event_id: is_preset || location.is_event_id_of(&SourceSpec::open(Vec::new())),
            location,
            ttl_ms: self.ttl_seconds * 1_000,
            has_changing_retries: false,
            event_type_header: None,
            endpoint_header: None,
            endpoint_fields: Vec::new(),
            is_per_endpoint: true,
        })
    }
}

const CLOUD_EVENT_ID: &str = "ce-id";

#[derive(Clone, Debug, PartialEq, Eq)]
enum KeyLocation {
    Header(String),
    /// The first of these headers that the request has.
    FirstOf([&'static str; 2]),
    Json(JsonPath),
    /// The id of a CloudEvent. The binary mode has it in a header, and the structured mode at this path.
    CloudEvent(JsonPath),
    /// The signed token of Mailgun. A JSON body has it at this path, and a form in a field.
    MailgunToken(JsonPath),
    /// The digest of the body. Test hooks differ from each other at this path.
    Body(JsonPath),
}

/// The position at which a sender puts a key.
pub(super) enum KeyPosition<'a> {
    Header(&'a str),
    Json(&'a [String]),
}

/// A source's rule for extracting dedupe keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DedupeRule {
    location: KeyLocation,
    ttl_ms: u64,
    /// See [`KeyLocation::is_event_id_of`].
    is_event_id: bool,
    /// See [`KeyLocation::has_changing_retries`].
    has_changing_retries: bool,
    /// The header that the source's `event_type` names, unless it is one of [`EVENT_TYPE_HEADERS`].
    event_type_header: Option<String>,
    /// See [`KeyLocation::endpoint_header`].
    endpoint_header: Option<&'static str>,
    /// See [`KeyLocation::endpoint_fields`].
    endpoint_fields: Vec<JsonPath>,
    is_per_endpoint: bool,
}

impl DedupeRule {
    /// Adapts the rule to its source's other settings. With `mailgun`, the path `signature.token` reads the token that was
    /// verified, so that neither a form nor another spelling of the body avoids the key.
    #[must_use]
    pub fn for_source(mut self, source: &SourceSpec) -> Self {
        let kind = source.verify.kind;
        if kind == VerifyType::Mailgun
            && let KeyLocation::Json(path) = &self.location
            && path.steps() == ["signature", "token"]
        {
            self.location = KeyLocation::MailgunToken(path.clone());
        }

        self.is_event_id |= self.location.is_event_id_of(source);
        self.has_changing_retries = self.location.has_changing_retries(kind);
        self.endpoint_header = self.location.endpoint_header(kind);
        self.endpoint_fields = self.location.endpoint_fields(kind);
        self.is_per_endpoint = source.dedupes_per_endpoint();

        let header = source.event_type.as_ref().and_then(|place| place.get("header")?.as_str());
        let header = header.map(|name| name.trim().to_ascii_lowercase());
        self.event_type_header = header.filter(|name| !EVENT_TYPE_HEADERS.contains(&name.as_str()));
        self
    }

    /// Returns a substitute for a body that is too large to keep: its length and its CRC-32.
    pub fn abridge(body: &[u8]) -> String {
        let mut crc = flate2::Crc::new();
        crc.update(body);
        format!("{} {}", body.len(), crc.sum())
    }

    /// Returns the digest of a body's [content], or `None` if a retry may have another.
    pub fn retry_content(&self, body: &[u8]) -> Option<u64> {
        (!self.has_changing_retries).then(|| content::content_digest(body))
    }

    pub(super) fn position(&self) -> KeyPosition<'_> {
        match &self.location {
            KeyLocation::Header(name) => KeyPosition::Header(name),
            KeyLocation::FirstOf([name, _]) => KeyPosition::Header(name),
            KeyLocation::CloudEvent(_) => KeyPosition::Header(CLOUD_EVENT_ID),
            KeyLocation::Json(path) | KeyLocation::MailgunToken(path) | KeyLocation::Body(path) => {
                KeyPosition::Json(path.steps())
            }
        }
    }

    /// Whether the key is known before the body is read.
    pub fn is_in_header(&self) -> bool {
        matches!(self.position(), KeyPosition::Header(_))
    }

    /// Returns the TTL of a key in milliseconds, measured from its hook's commit.
    pub const fn ttl_ms(&self) -> u64 {
        self.ttl_ms
    }

    /// Returns a hook's id, of at most [`MAX_KEY_BYTES`] bytes, for [`Self::complete_key`]. Returns `None` if the id is missing
    /// or empty; the hook is then stored without a key.
    pub fn key(&self, headers: &[(Bytes, Bytes)], body: &[u8]) -> Option<Bytes> {
        let header = |name: &str| {
            let named = |(key, _): &&(Bytes, Bytes)| key.eq_ignore_ascii_case(name.as_bytes());
            headers.iter().find(named).map(|(_, value)| value.clone())
        };

        let key = match &self.location {
            KeyLocation::Header(name) => header(name)?,
            KeyLocation::FirstOf(names) => names.iter().copied().find_map(header)?,
            KeyLocation::Json(path) => Bytes::from(path.find(body)?),
            KeyLocation::CloudEvent(path) => header(CLOUD_EVENT_ID).or_else(|| {
                let content_type = header("content-type")?.to_ascii_lowercase();
                let is_structured = content_type.starts_with(b"application/cloudevents+json");
                is_structured.then(|| path.find(body))?.map(Bytes::from)
            })?,
            KeyLocation::Body(_) if body.is_empty() => return None,
            KeyLocation::Body(_) => digest(body),
            KeyLocation::MailgunToken(_) => {
                let content_type = header("content-type").unwrap_or_default();
                Bytes::from(mailgun_token(&content_type, body)?)
            }
        };

        if key.is_empty() { None } else { Some(bounded(key)) }
    }
}

impl SourceSpec {
    /// Returns `dedupe_per_endpoint`, or else its default.
    pub fn dedupes_per_endpoint(&self) -> bool {
        self.dedupe_per_endpoint.unwrap_or_else(|| !event_ids::has_one_endpoint(&self.verify))
    }
}

/// Returns the stored form of a key: the key itself, or its digest if it is too long.
fn bounded(key: Bytes) -> Bytes {
    if key.len() <= MAX_KEY_BYTES { key } else { digest(&key) }
}

fn digest(bytes: &[u8]) -> Bytes {
    Bytes::from(format!("sha256:{}", sha256_hex(bytes)))
}

#[cfg(test)]
mod tests;
