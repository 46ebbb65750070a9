//! A provider's use of HTTP, apart from its signature: methods, body size, and the response that counts as success.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::handshake::{Handshake, Response, TEXT};
use super::verify::{VerifySpecError, VerifyType, invalid_key};
use crate::model::source::SourceSpec;

/// GitHub's limit on a payload, in bytes. GitHub does not retry, so a 413 loses the hook.
const GITHUB_MAX_BODY_BYTES: usize = 25 << 20;

/// Room for the largest mail with its attachments, after their encoding. It also fits a record of an intake log in a bucket.
const MAIL_MAX_BODY_BYTES: usize = 60 << 20;

/// The types of verification that any sender may use, including the services that post inbound mail.
const OPEN_TO_MAIL: [VerifyType; 5] = [
    VerifyType::None,
    VerifyType::Basic,
    VerifyType::Bearer,
    VerifyType::Hmac,
    VerifyType::Sendgrid,
];

/// The presets whose providers get 200 instead of 201 and 202.
const PRESETS_THAT_NEED_200: [&str; 5] = ["linear", "mailgun", "meta", "paddle", "twitter"];

/// The handshakes whose providers get 200 instead of 201 and 202.
const HANDSHAKES_THAT_NEED_200: [&str; 9] =
    ["asana", "dropbox", "mailchimp", "meta", "monday", "okta", "strava", "trello", "zoom"];

/// A method with which a provider sends hooks: an element of a source's `methods`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum HookMethod {
    Post,
    Put,
    Patch,
    Delete,
    Get,
}

impl HookMethod {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
            Self::Get => "GET",
        }
    }
}

/// The conventions of one source. The default is POST, the node's body limit and 201.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conventions {
    /// The methods of hooks.
    pub methods: Vec<HookMethod>,
    /// The body limit, in bytes; `None` for `http.max_body_bytes`. See [`BodyLimits::of`].
    pub max_body_bytes: Option<usize>,
    /// The status that replaces 201 and 202 if the source has no fixed response.
    pub success_status: Option<u16>,
    /// Whether a HEAD gets 200.
    pub answers_head: bool,
    /// Whether Slack's `ssl_check` gets 200.
    pub answers_ssl_check: bool,
}

impl Default for Conventions {
    fn default() -> Self {
        Self {
            methods: vec![HookMethod::Post],
            max_body_bytes: None,
            success_status: None,
            answers_head: false,
            answers_ssl_check: false,
        }
    }
}

impl Conventions {
    /// Combines the keys of a source with the defaults of its preset and its handshake.
    ///
    /// # Errors
    ///
    /// `methods` is empty, or a hook could not be told from the handshake.
    pub(in crate::model) fn new(
        spec: &SourceSpec,
        handshake: Option<&Handshake>,
    ) -> Result<Self, VerifySpecError> {
        let preset = spec.verify.kind.as_str();
        let handshake_name = spec.handshake.as_ref().map_or("", |block| block.kind.as_str());

        let methods = match &spec.methods {
            None => default_methods(preset),
            Some(methods) => {
                if methods.is_empty() {
                    return invalid_key("methods", "must list at least one method");
                }
                if methods.contains(&HookMethod::Get)
                    && handshake.is_some_and(Handshake::answers_get)
                {
                    let sentence =
                        format!("cannot list GET: the handshake {handshake_name} uses it");
                    return invalid_key("methods", sentence);
                }
                methods.clone()
            }
        };

        let needs_200 = PRESETS_THAT_NEED_200.contains(&preset)
            || HANDSHAKES_THAT_NEED_200.contains(&handshake_name);
        Ok(Self {
            // HEAD works wherever GET does, but is never a hook.
            answers_head: preset == "intercom" || methods.contains(&HookMethod::Get),
            answers_ssl_check: preset == "slack",
            methods,
            max_body_bytes: spec.max_body_bytes,
            success_status: needs_200.then_some(200),
        })
    }

    /// Whether a request with this method is a hook.
    pub fn accepts(&self, method: &str) -> bool {
        self.methods.iter().any(|listed| listed.as_str() == method)
    }
}

/// Returns the methods with which the provider of a preset sends hooks.
fn default_methods(preset: &str) -> Vec<HookMethod> {
    use HookMethod::{Delete, Get, Patch, Post, Put};
    match preset {
        "zendesk" => vec![Post, Put, Patch, Delete, Get],
        "hubspot" | "twilio" => vec![Post, Get],
        _other => vec![Post],
    }
}

/// Returns the success response of a provider that interprets the body, and so cannot be sent the usual JSON.
pub(in crate::model) fn preset_response(spec: &SourceSpec) -> Option<Response> {
    let (status, content_type, body) = match spec.verify.kind.as_str() {
        "discord" => (204, TEXT, ""),
        // Slack shows any other body to the user of a command.
        "slack" => (200, TEXT, ""),
        "twilio" => (200, "text/xml", "<Response/>"),
        _other => return None,
    };
    Some(Response { status, content_type: Bytes::from(content_type), body: Bytes::from(body) })
}

/// Returns the largest body of a preset's provider, if that exceeds the default of `http.max_body_bytes`.
pub fn sent_body_bytes(kind: VerifyType) -> Option<usize> {
    match kind.as_str() {
        "github" => Some(GITHUB_MAX_BODY_BYTES),
        "mailgun" => Some(MAIL_MAX_BODY_BYTES),
        _other => None,
    }
}

/// The node's settings that determine the body limit of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLimits {
    /// The largest body that the node's memory limits admit, in bytes.
    pub ceiling_bytes: usize,
    /// Whether the operator has set `http.max_body_bytes`, which then overrides the defaults of presets.
    pub is_global_set: bool,
}

impl BodyLimits {
    /// Returns the body limit of a source, in bytes, or `None` if `http.max_body_bytes` applies.
    pub fn of(&self, spec: &SourceSpec) -> Option<usize> {
        let kind = spec.verify.kind;
        let of_type =
            sent_body_bytes(kind).or(OPEN_TO_MAIL.contains(&kind).then_some(MAIL_MAX_BODY_BYTES));
        let limit_bytes = spec.max_body_bytes.or(of_type.filter(|_| !self.is_global_set))?;
        Some(limit_bytes.min(self.ceiling_bytes))
    }
}
