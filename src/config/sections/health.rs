//! Section `health`.

use std::collections::BTreeMap;

use ankusa_actors::direct::DirectConfig;
use ankusa_actors::health::Severity;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::sink_spec::HttpSinkSpec;
use ankusa_actors::model::transform::TransformSpec;
use ankusa_actors::model::units::millis;
use ankusa_actors::monitor::HealthSettings;
use serde::{Deserialize, Serialize};
use url::Url;

use super::Warnings;
use crate::config::key::{child, element};
use crate::config::schema::{Kind, MS, MS_OR_ZERO};
use crate::config::{Config, ConfigError, Secret};

pub(crate) const NOTIFY: &str = "health.notify";
pub(crate) const HEARTBEAT_URL: &str = "health.heartbeat_url";

/// The advice for a URL that [`is_teams_connector`] accepts.
pub(crate) const USE_TEAMS_WORKFLOW: &str = "this URL belongs to a Teams connector. Microsoft is retiring connectors, and they can drop \
    messages. In the channel's Workflows, create \"Send webhook alerts to a channel\", and use that workflow's URL";

/// The limit on the elements of `health.notify`. The notifier's record has space for this many.
const MAX_TARGETS: usize = 8;

/// The length of a target's fingerprint, in hexadecimal digits.
const FINGERPRINT_DIGITS: usize = 16;

/// Section `health`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HealthConfig {
    /// In direct mode, the time for which a sink's failed publish fails `/ready`, in milliseconds; 0 disables this.
    pub sink_error_window_ms: u64,
    /// The delivery target: the age at which unfinished work is late, in milliseconds.
    pub late_after_ms: u64,
    /// See [`HealthSettings::critical_from`].
    pub critical_from: u64,
    pub notify: Vec<NotifyTargetConfig>,
    pub heartbeat_url: Option<Secret>,
}

impl Default for HealthConfig {
    fn default() -> Self {
        let HealthSettings { late_after, critical_from, .. } = HealthSettings::default();
        Self {
            sink_error_window_ms: DirectConfig::default().sink_error_window_ms,
            late_after_ms: millis(late_after),
            critical_from,
            notify: Vec::new(),
            heartbeat_url: None,
        }
    }
}

/// An element of `health.notify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifyTargetConfig {
    url: Secret,
    #[serde(default = "every_severity")]
    pub(crate) min_severity: Severity,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, Secret>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    transform: Option<NotifyTransform>,
}

/// A sink's `transform`, except that the body is a secret too: PagerDuty expects its key there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NotifyTransform {
    body: Secret,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    content_type: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, Secret>,
}

const fn every_severity() -> Severity {
    Severity::Warning
}

fn revealed(headers: &BTreeMap<String, Secret>) -> BTreeMap<String, String> {
    headers.iter().map(|(name, value)| (name.clone(), value.reveal().to_owned())).collect()
}

impl NotifyTargetConfig {
    /// Returns the HTTP sink that sends the messages.
    pub(crate) fn sink(&self) -> HttpSinkSpec {
        let transform = self.transform.as_ref().map(|transform| {
            let mut spec = TransformSpec::new(transform.body.reveal());
            spec.content_type.clone_from(&transform.content_type);
            spec.headers = revealed(&transform.headers);
            Box::new(spec)
        });
        HttpSinkSpec {
            headers: revealed(&self.headers),
            transform,
            allow_unsigned: true,
            ..HttpSinkSpec::new(self.url.reveal())
        }
    }

    /// Whether the template is for PagerDuty's Events API, which other pagers serve too.
    pub(crate) fn has_dedup_key(&self) -> bool {
        self.transform
            .as_ref()
            .is_some_and(|transform| transform.body.reveal().contains("dedup_key"))
    }

    /// Identifies the recipient. A header or the template can select it too, as for several PagerDuty services at one URL.
    pub(crate) fn fingerprint(&self) -> String {
        let sink = self.sink();
        let parts = serde_json::json!([sink.url, sink.headers, sink.transform]);
        sha256_hex(parts.to_string().as_bytes())[..FINGERPRINT_DIGITS].to_owned()
    }
}

/// Whether a URL is an incoming webhook of the Office 365 connectors, in their current form or their first one.
pub(crate) fn is_teams_connector(url: &Url) -> bool {
    url.domain().is_some_and(|host| {
        host.ends_with(".webhook.office.com")
            || ["webhook.office.com", "outlook.office.com", "outlook.office365.com"].contains(&host)
    })
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("sink_error_window_ms", MS_OR_ZERO),
    ("late_after_ms", MS),
    ("critical_from", Kind::Whole { min: 1, max: 1_000_000 }),
    ("notify[].url", Kind::Secret),
    ("notify[].min_severity", Kind::Word(&["warning", "critical"])),
    ("notify[].headers.*", Kind::Secret),
    ("notify[].transform.body", Kind::Text),
    ("notify[].transform.content_type", Kind::TextOrNull),
    ("notify[].transform.headers.*", Kind::Secret),
    ("heartbeat_url", Kind::SecretOrNull),
];

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let targets = &config.health.notify;
    if targets.len() > MAX_TARGETS {
        let constraint = format!("a list of at most {MAX_TARGETS}");
        errors.push(ConfigError::must(NOTIFY, constraint, targets.len().to_string()));
        return;
    }

    let fingerprints: Vec<String> = targets.iter().map(NotifyTargetConfig::fingerprint).collect();
    for (index, fingerprint) in fingerprints.iter().enumerate() {
        if let Some(first) = fingerprints[..index].iter().position(|other| other == fingerprint) {
            let text =
                format!("has the same url, headers and transform as {}", element(NOTIFY, first));
            errors.push(ConfigError::at(element(NOTIFY, index), text));
        }
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    for (index, target) in config.health.notify.iter().enumerate() {
        if Url::parse(target.url.reveal()).is_ok_and(|url| is_teams_connector(&url)) {
            warnings.warn(&child(&element(NOTIFY, index), "url"), USE_TEAMS_WORKFLOW);
        }
    }
}
