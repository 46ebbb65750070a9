//! The `verify` block of a source, in YAML or JSON.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::descriptor::{
    BodyForm, Encoding, HashFunction, SecretDecode, Separator, TimestampFormat,
};
use super::presets::{self, Preset};
use super::public_key::RsaPadding;

/// A source's `verify` block. The default verifies nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerifySpec {
    #[serde(rename = "type")]
    pub kind: VerifyType,
    /// One secret, or a list of 1 to [`super::MAX_SECRETS`], newest first. During a rotation, list both until the provider
    /// has switched. Required by every type that uses secrets. For `bearer`, these are the tokens, and for
    /// `basic`, `user:password` pairs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<SecretSpec>,
    /// The equivalent of `secret` for public-key types: up to [`super::MAX_PUBLIC_KEYS`] keys in PEM, base64 or hex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_key: Option<TextsSpec>,
    /// The maximum difference between the signed timestamp and now, in seconds. Default:
    /// [`super::DEFAULT_TOLERANCE_SECONDS`], or longer for a provider whose retries repeat the first timestamp.
    /// If it is too small, a slow network or clock drift causes valid hooks to be rejected; a larger value lets a captured
    /// hook be replayed for longer. Has no effect if the scheme signs no timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerance_seconds: Option<u64>,
    /// The URL registered with the provider, without its query. Required if the scheme signs the URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    /// Whether the signature covers the body as `received`, or after decompression (`inflated`). Defaults to the provider's
    /// behaviour. The body is always stored as received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed_body: Option<BodyForm>,

    // The keys that describe a scheme apply only to the generic types, not to presets.
    /// The header that carries the signature. Required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signature_header: Option<String>,
    /// The template of the signed text; [`super::Piece`] lists the placeholders. Default: `{body}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signed: Option<String>,
    /// The format of the header. Default: `whole`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parse: Option<ParseName>,
    /// With `parse: whole`: the prefix of the signature, as in `sha256=`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sig_prefix: Option<String>,
    /// With `parse: csv_pairs`, and required there: the key of the pairs that are signatures, as in `v1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sig_key: Option<String>,
    /// With `parse: csv_pairs`: the separator between pairs. Default: a comma.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub separator: Option<Separator>,
    /// With `parse: space_versions`: the prefix of each signature, including the delimiter, as in `v1,`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// With `hmac`: the hash function, by default `sha256`. With `ed25519`: `sha256` if the digest of the text is signed
    /// instead of the text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<HashFunction>,
    /// Default: `hex`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encoding: Option<Encoding>,
    /// With `hmac`. Default: `raw`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_decode: Option<SecretDecode>,
    /// With `rsa`. Default: `pkcs1v15`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub padding: Option<RsaPadding>,
    /// The header with the signing time, which `signed` must cover. Without this key or one of the next two, the scheme has
    /// no timestamp.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_header: Option<String>,
    /// With `parse: csv_pairs`: the key of the pair in the signature header that has the signing time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_pair: Option<String>,
    /// The key in the body's JSON object that has the signing time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_json: Option<String>,
    /// The format of the signing time. Default: `seconds`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp_format: Option<TimestampFormat>,

    /// With `bearer` and `jwt`: the header whose value is the token. Default: `Authorization: Bearer <token>`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_header: Option<String>,
    /// Required with `mtls`: the allowed clients, each identified by one attribute of its certificate (see
    /// [`super::Peer`]).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peers: Option<TextsSpec>,

    /// With `jwt`, instead of `secret` or `public_key`: the URL of the issuer's JSON Web Key Set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks_url: Option<String>,
    /// With `jwt`: the accepted values of `iss`. Required with `jwks_url`, unless `body_hash_claim` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<TextsSpec>,
    /// Like `issuer`, for `aud`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audience: Option<TextsSpec>,
    /// With `jwt`: more claims that a token must have, each with its accepted values. An empty map states that every token of the
    /// issuer is meant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<BTreeMap<String, TextsSpec>>,
    /// With `jwt`: the claim that must contain the SHA-256 of the body, in hex or base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_hash_claim: Option<String>,
    /// Required with `aws_sns`: the accepted topics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_arns: Option<TextsSpec>,
    /// Required with `paypal`: the id that PayPal assigned to the webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub webhook_id: Option<String>,
    /// With `aws_sns` and `paypal`: the origin that the node contacts instead of the provider's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<String>,
    /// With `bearer`, instead of `token_header`: the query parameter whose value is the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_query: Option<String>,
}

/// The verification types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerifyType {
    #[default]
    None,
    Adyen,
    Discord,
    Github,
    Hubspot,
    Intercom,
    Linear,
    Meta,
    Paddle,
    Sendgrid,
    Shopify,
    Slack,
    Square,
    StandardWebhooks,
    Stream,
    Stripe,
    Svix,
    Twilio,
    Twitter,
    Zendesk,
    /// A generic type: the source's config describes the scheme.
    Hmac,
    /// This type and the next two are also generic.
    Ed25519,
    EcdsaP256,
    Rsa,
    /// A token in a header.
    Bearer,
    /// A client certificate.
    Mtls,
    /// A user name and password in the `Authorization` header.
    Basic,
    /// A JSON Web Token in a header. This type can fetch its keys, and the next two do.
    Jwt,
    AwsSns,
    Paypal,
    /// An HMAC inside the body.
    Mailgun,
    /// A token inside the body: the `clientState` of each notification.
    MicrosoftGraph,
}

impl VerifyType {
    /// All types: `none`, the presets, then the rest.
    pub const ALL: [Self; 32] = [
        Self::None,
        Self::Adyen,
        Self::Discord,
        Self::Github,
        Self::Hubspot,
        Self::Intercom,
        Self::Linear,
        Self::Meta,
        Self::Paddle,
        Self::Sendgrid,
        Self::Shopify,
        Self::Slack,
        Self::Square,
        Self::StandardWebhooks,
        Self::Stream,
        Self::Stripe,
        Self::Svix,
        Self::Twilio,
        Self::Twitter,
        Self::Zendesk,
        Self::Hmac,
        Self::Ed25519,
        Self::EcdsaP256,
        Self::Rsa,
        Self::Bearer,
        Self::Mtls,
        Self::Basic,
        Self::Jwt,
        Self::AwsSns,
        Self::Paypal,
        Self::Mailgun,
        Self::MicrosoftGraph,
    ];

    /// Returns the name used in the config.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Adyen => "adyen",
            Self::Discord => "discord",
            Self::Github => "github",
            Self::Hubspot => "hubspot",
            Self::Intercom => "intercom",
            Self::Linear => "linear",
            Self::Meta => "meta",
            Self::Paddle => "paddle",
            Self::Sendgrid => "sendgrid",
            Self::Shopify => "shopify",
            Self::Slack => "slack",
            Self::Square => "square",
            Self::StandardWebhooks => "standard_webhooks",
            Self::Stream => "stream",
            Self::Stripe => "stripe",
            Self::Svix => "svix",
            Self::Twilio => "twilio",
            Self::Twitter => "twitter",
            Self::Zendesk => "zendesk",
            Self::Hmac => "hmac",
            Self::Ed25519 => "ed25519",
            Self::EcdsaP256 => "ecdsa_p256",
            Self::Rsa => "rsa",
            Self::Bearer => "bearer",
            Self::Mtls => "mtls",
            Self::Basic => "basic",
            Self::Jwt => "jwt",
            Self::AwsSns => "aws_sns",
            Self::Paypal => "paypal",
            Self::Mailgun => "mailgun",
            Self::MicrosoftGraph => "microsoft_graph",
        }
    }

    /// Returns the provider's scheme, if this type is a preset.
    pub fn preset(self) -> Option<Preset> {
        Some(match self {
            Self::None
            | Self::Hmac
            | Self::Ed25519
            | Self::EcdsaP256
            | Self::Rsa
            | Self::Bearer
            | Self::Mtls
            | Self::Basic
            | Self::Jwt
            | Self::AwsSns
            | Self::Paypal
            | Self::Mailgun
            | Self::MicrosoftGraph => return None,
            Self::Adyen => presets::adyen(),
            Self::Discord => presets::discord(),
            Self::Github => presets::github(),
            Self::Hubspot => presets::hubspot(),
            Self::Intercom => presets::intercom(),
            Self::Linear => presets::linear(),
            Self::Meta => presets::meta(),
            Self::Paddle => presets::paddle(),
            Self::Sendgrid => presets::sendgrid(),
            Self::Shopify => presets::shopify(),
            Self::Slack => presets::slack(),
            Self::Square => presets::square(),
            Self::StandardWebhooks => presets::standard_webhooks(),
            Self::Stream => presets::stream(),
            Self::Stripe => presets::stripe(),
            Self::Svix => presets::svix(),
            Self::Twilio => presets::twilio(),
            Self::Twitter => presets::twitter(),
            Self::Zendesk => presets::zendesk(),
        })
    }
}

/// The config names of the signature header formats: see [`super::Parse`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParseName {
    #[default]
    Whole,
    CsvPairs,
    SpaceVersions,
}

/// A secret or a list of them. Serialized in full, as the source store needs it; never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
// `expecting` replaces the entire error message, because serde's own would quote a secret that is, for example, a number.
#[serde(untagged, expecting = "`secret` must be a string or a list of strings")]
pub enum SecretSpec {
    One(String),
    List(Vec<String>),
}

impl SecretSpec {
    pub(in crate::model) fn as_slice(&self) -> &[String] {
        match self {
            Self::One(secret) => std::slice::from_ref(secret),
            Self::List(secrets) => secrets,
        }
    }

    /// Returns the config path of the secret at `index` under the key `name`.
    pub(in crate::model) fn key(&self, name: &str, index: usize) -> String {
        match self {
            Self::One(_) => name.to_owned(),
            Self::List(_) => format!("{name}[{index}]"),
        }
    }
}

impl std::fmt::Debug for SecretSpec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SecretSpec({} redacted)", self.as_slice().len())
    }
}

impl From<&str> for SecretSpec {
    fn from(secret: &str) -> Self {
        Self::One(secret.to_owned())
    }
}

/// A non-secret string, or a list of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "must be a string or a list of strings")]
pub enum TextsSpec {
    One(String),
    List(Vec<String>),
}

impl TextsSpec {
    pub(super) fn as_slice(&self) -> &[String] {
        match self {
            Self::One(text) => std::slice::from_ref(text),
            Self::List(texts) => texts,
        }
    }

    /// Returns the config path of the string at `index` under the key `name`.
    pub(super) fn key(&self, name: &str, index: usize) -> String {
        match self {
            Self::One(_) => name.to_owned(),
            Self::List(_) => format!("{name}[{index}]"),
        }
    }
}

/// An error in a [`VerifySpec`], printed after the path of the block: `secret[1]: must not be empty`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {sentence}")]
pub struct VerifySpecError {
    /// The key within the block. Never its value.
    pub key: String,
    pub sentence: String,
}
