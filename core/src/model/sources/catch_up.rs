//! The settings with which a source asks GitHub to redeliver the hooks that the node missed.

mod response;

use std::fmt;

use serde::{Deserialize, Serialize};
use url::Url;

pub use response::{ApiError, ApiResponse, DeliveryPage, ListedDelivery};

use crate::model::dedupe::{DedupeBy, DedupePreset, DedupeSpec};
use crate::model::digest::sha256_hex;
use crate::model::verify::VerifySpecError;

/// The time for which GitHub can redeliver a hook: three days.
pub const RETENTION_MS: u64 = 3 * 86_400_000;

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
        let Some((key, sentence)) = self.problem().or_else(|| dedupe_problem(dedupe)) else {
            return Ok(());
        };
        Err(VerifySpecError { key: key.to_owned(), sentence: sentence.to_owned() })
    }

    fn problem(&self) -> Option<(&'static str, &'static str)> {
        let is_word =
            |text: &String| !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic());
        let is_app = self.app_id.is_some() || self.private_key.is_some();
        #[rustfmt::skip]
        let rules = [
            (is_app && self.hook.is_some(), "catch_up.hook", "cannot be used with app_id or private_key: an app has one webhook, and any other needs a token"),
            (is_app && self.token.is_some(), "catch_up.token", "cannot be used with app_id or private_key"),
            (is_app && !self.app_id.as_ref().is_some_and(is_word), "catch_up.app_id", "must be the app's id or client id"),
            (is_app && self.private_key.is_none(), "catch_up.private_key", "is required with app_id"),
            (!is_app && !self.hook.as_deref().is_some_and(is_hook), "catch_up.hook", "must be repos/OWNER/REPO/hooks/ID or orgs/ORG/hooks/ID; for a GitHub App, set app_id and private_key instead"),
            (!is_app && !self.token.as_ref().is_some_and(is_word), "catch_up.token", "must be a token, without spaces, that may read and write the webhook"),
            (self.base().is_none(), "catch_up.api_url", "must be an https or http URL without credentials or a query, such as https://github.example/api/v3"),
            (self.node_id.as_ref().is_some_and(|id| !is_word(id)), "catch_up.node_id", "must be the intake.node_id or the host name of a node"),
        ];
        rules.into_iter().find(|(is_broken, _, _)| *is_broken).map(|(_, key, text)| (key, text))
    }

    fn base(&self) -> Option<Url> {
        Url::parse(self.api_url.as_deref().unwrap_or(DEFAULT_API_URL)).ok().filter(|url| {
            matches!(url.scheme(), "https" | "http")
                && url.username().is_empty()
                && [url.password(), url.query(), url.fragment()] == [None; 3]
        })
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
        let number = self.hook.as_ref().and_then(|_| self.path().rsplit('/').next());
        let (host, id) = (self.host(), number.or(self.app_id.as_deref()).unwrap_or_default());
        format!("{host} {} {id}", if number.is_some() { "hook" } else { "app" })
    }

    /// Returns the id of the webhook or the app that sent a request, if it is not the one that is polled. `header` returns a
    /// header of the request.
    #[doc(hidden)]
    pub fn other_sender<'a>(&self, header: impl Fn(&str) -> Option<&'a [u8]>) -> Option<u64> {
        let (polled, name) = match &self.app_id {
            Some(app_id) => (app_id.as_str(), "x-github-hook-installation-target-id"),
            None => (self.path().rsplit('/').next()?, "x-github-hook-id"),
        };
        let sender: u64 = std::str::from_utf8(header(name)?).ok()?.parse().ok()?;
        // An app's client id is not a number, and no header has it.
        (polled.parse::<u64>().ok()? != sender).then_some(sender)
    }

    /// The time for which this host keeps deliveries. GitHub Enterprise Server keeps them for seven days.
    #[doc(hidden)]
    pub fn retention_ms(&self) -> u64 {
        let host = self.host();
        let is_cloud = host == "api.github.com" || host.ends_with(".ghe.com");
        if is_cloud { RETENTION_MS } else { 7 * 86_400_000 }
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

fn dedupe_problem(dedupe: Option<&DedupeSpec>) -> Option<(&'static str, &'static str)> {
    let is_by_guid = dedupe.is_some_and(|dedupe| match &dedupe.by {
        DedupeBy::Preset(preset) => *preset == DedupePreset::Github,
        DedupeBy::Header(name) => name.eq_ignore_ascii_case("x-github-delivery"),
        DedupeBy::Json(_) => false,
    });
    let text = "must be github with catch_up: a delivery that GitHub records as failed may have been stored";
    (!is_by_guid).then_some(("dedupe", text))
}
