//! The settings with which a source asks GitHub to redeliver the hooks that the node missed.

mod response;

use std::fmt;

use serde::{Deserialize, Serialize};
use url::Url;

pub use response::{ApiError, ApiResponse, DeliveryPage, ListedDelivery};

use crate::model::dedupe::{DedupeBy, DedupePreset, DedupeSpec};
use crate::model::digest::sha256_hex;
use crate::model::units::DAY_MS;
use crate::model::verify::VerifySpecError;

/// The time for which GitHub can redeliver a hook: three days.
pub const RETENTION_MS: u64 = 3 * DAY_MS;

/// The same on GitHub Enterprise Server.
const ENTERPRISE_SERVER_RETENTION_MS: u64 = 7 * DAY_MS;

const DEFAULT_API_URL: &str = "https://api.github.com";

/// The provider whose deliveries are listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Provider {
    #[default]
    Github,
}

/// The mapping under `sources.<id>.catch_up`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CatchUpSpec {
    #[serde(default, rename = "type")]
    provider: Provider,
    /// The API path of a repository's or an organization's webhook.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hook: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The id or client id of a GitHub App, whose own webhook is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_id: Option<String>,
    /// The app's RSA key, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub private_key: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    api_url: Option<String>,
    /// The only node that polls. Default: every node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_id: Option<String>,
}

/// A request to GitHub's API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ApiRequest {
    /// A page of deliveries. Without a cursor, the newest.
    List {
        cursor: Option<String>,
    },
    Redeliver {
        delivery_id: u64,
    },
}

impl fmt::Debug for CatchUpSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatchUpSpec")
            .field("hook", &self.hook)
            .field("app_id", &self.app_id)
            .field("node_id", &self.node_id)
            .finish_non_exhaustive()
    }
}

impl CatchUpSpec {
    /// Checks the keys against each other, and against the source's `dedupe`.
    pub(super) fn check(&self, dedupe: Option<&DedupeSpec>) -> Result<(), VerifySpecError> {
        if self.app_id.is_some() || self.private_key.is_some() {
            self.check_app()?;
        } else {
            self.check_hook_and_token()?;
        }
        require(
            self.base().is_some(),
            "catch_up.api_url",
            "must be an https or http URL without credentials or a query, such as https://github.example/api/v3",
        )?;
        require(
            self.node_id.as_deref().is_none_or(is_word),
            "catch_up.node_id",
            "must be the intake.node_id or the host name of a node",
        )?;
        require(
            dedupe.is_some_and(is_by_delivery_guid),
            "dedupe",
            "must be github with catch_up: a delivery that GitHub records as failed may have been stored",
        )
    }

    /// Checks the keys for the webhook of a GitHub App.
    fn check_app(&self) -> Result<(), VerifySpecError> {
        require(
            self.hook.is_none(),
            "catch_up.hook",
            "cannot be used with app_id or private_key: an app has one webhook, and any other needs a token",
        )?;
        require(
            self.token.is_none(),
            "catch_up.token",
            "cannot be used with app_id or private_key",
        )?;
        require(
            self.app_id.as_deref().is_some_and(is_word),
            "catch_up.app_id",
            "must be the app's id or client id",
        )?;
        require(self.private_key.is_some(), "catch_up.private_key", "is required with app_id")
    }

    /// Checks the keys for the webhook of a repository or an organization.
    fn check_hook_and_token(&self) -> Result<(), VerifySpecError> {
        require(
            self.hook.as_deref().is_some_and(is_hook),
            "catch_up.hook",
            "must be repos/OWNER/REPO/hooks/ID or orgs/ORG/hooks/ID; for a GitHub App, set app_id and private_key instead",
        )?;
        require(
            self.token.as_deref().is_some_and(is_word),
            "catch_up.token",
            "must be a token, without spaces, that may read and write the webhook",
        )
    }

    /// Returns the URL of the API; `None` if `api_url` is invalid.
    fn base(&self) -> Option<Url> {
        let url = Url::parse(self.api_url.as_deref().unwrap_or(DEFAULT_API_URL)).ok()?;
        let is_valid = matches!(url.scheme(), "https" | "http")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none();
        is_valid.then_some(url)
    }

    /// Returns the `x-github-hook-id` of the polled webhook. That of an app is unknown.
    pub fn webhook_id(&self) -> Option<&str> {
        self.hook.is_some().then(|| self.hook_id())
    }

    /// Returns the id at the end of `hook`.
    fn hook_id(&self) -> &str {
        self.path().rsplit('/').next().unwrap_or_default()
    }

    fn path(&self) -> &str {
        self.hook.as_deref().map_or("app/hook", |hook| hook.trim_matches('/'))
    }

    /// Returns the URL of a request; `None` if `api_url` is invalid.
    pub fn url(&self, request: &ApiRequest) -> Option<Url> {
        let mut url = self.base()?;
        let path = format!("{}/{}/deliveries", url.path().trim_end_matches('/'), self.path());
        match request {
            ApiRequest::List { cursor } => {
                url.set_path(&path);
                let cursor = cursor.as_deref().map(|cursor| ("cursor", cursor));
                url.query_pairs_mut().append_pair("per_page", "100").extend_pairs(cursor);
            }
            ApiRequest::Redeliver { delivery_id } => {
                url.set_path(&format!("{path}/{delivery_id}/attempts"));
            }
        }
        Some(url)
    }

    /// Identifies the webhook. It does not change if the repository is renamed or the credentials are rotated.
    pub fn webhook(&self) -> String {
        let host = self.host();
        if self.hook.is_some() {
            format!("{host} hook {}", self.hook_id())
        } else {
            format!("{host} app {}", self.app_id.as_deref().unwrap_or_default())
        }
    }

    /// Returns the id of the webhook or the app that sent a request, if it is not the one that is polled. `header` returns a
    /// header of the request.
    pub fn other_sender<'a>(&self, header: impl Fn(&str) -> Option<&'a [u8]>) -> Option<u64> {
        let (polled, name) = match &self.app_id {
            Some(app_id) => (app_id.as_str(), "x-github-hook-installation-target-id"),
            None => (self.hook_id(), "x-github-hook-id"),
        };
        let sender: u64 = std::str::from_utf8(header(name)?).ok()?.parse().ok()?;
        // An app's client id is not a number, and no header has it.
        let polled: u64 = polled.parse().ok()?;
        if sender == polled { None } else { Some(sender) }
    }

    /// The time for which this host keeps deliveries. GitHub Enterprise Server keeps them for seven days.
    pub fn retention_ms(&self) -> u64 {
        let host = self.host();
        let is_cloud = host == "api.github.com" || host.ends_with(".ghe.com");
        if is_cloud { RETENTION_MS } else { ENTERPRISE_SERVER_RETENTION_MS }
    }

    /// Identifies the credentials, to which GitHub's rate limits apply.
    pub fn account(&self) -> String {
        let secret = self.token.as_deref().or(self.private_key.as_deref()).unwrap_or_default();
        sha256_hex(format!("{} {secret}", self.host()).as_bytes())
    }

    fn host(&self) -> String {
        self.base().and_then(|url| url.host_str().map(str::to_owned)).unwrap_or_default()
    }
}

fn require(is_valid: bool, key: &str, sentence: &str) -> Result<(), VerifySpecError> {
    if is_valid {
        return Ok(());
    }
    Err(VerifySpecError { key: key.to_owned(), sentence: sentence.to_owned() })
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Whether `hook` is the API path of a webhook. No part may be empty or only dots, so the path cannot lead elsewhere.
fn is_hook(hook: &str) -> bool {
    let is_name = |name: &str| {
        !name.bytes().all(|byte| byte == b'.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let parts: Vec<&str> = hook.trim_matches('/').split('/').collect();
    let (["repos", _, _, "hooks", id] | ["orgs", _, "hooks", id]) = parts.as_slice() else {
        return false;
    };
    id.parse::<u64>().is_ok() && parts.iter().copied().all(is_name)
}

fn is_by_delivery_guid(dedupe: &DedupeSpec) -> bool {
    match &dedupe.by {
        DedupeBy::Preset(preset) => *preset == DedupePreset::Github,
        DedupeBy::Header(name) => name.eq_ignore_ascii_case("x-github-delivery"),
        DedupeBy::Json(_) => false,
    }
}
